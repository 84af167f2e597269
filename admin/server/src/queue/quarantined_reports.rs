//! Finds the journal reports that a hook's quarantine holds along with their messages.
//!
//! A report is a queued message of its own, in any shard. It has the same hold as its message, and
//! that message's log ID with a suffix.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt;
use mailrook_admin_api::QueuedMessageName;
use mailrook_sender::{hook_hold, is_journal_report, job_pages};
use mailrook_shared_state::policies::Policy;
use mailrook_smtp_server::Journal;
use mailrook_store_api::StoreError;
use mailrook_types::{ShardId, Timestamp};

use super::NamedJob;
use crate::request_handler::RequestHandler;

/// Identity that the copies and reports of a quarantined message share.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QuarantineId {
    since: Timestamp,
    log_id: String,
}

impl QuarantineId {
    pub(super) fn of(job: &NamedJob) -> Option<QuarantineId> {
        let since = hook_hold(&job.info)?.since;
        let log_id = match is_journal_report(&job.info) {
            true => job.envelope.log_id.rsplit_once('-')?.0.to_owned(),
            false => job.envelope.log_id.clone(),
        };
        Some(QuarantineId { since, log_id })
    }
}

impl RequestHandler {
    /// Finds the held reports of these messages. With `only_orphans`, it skips the messages that
    /// still have a copy in quarantine.
    pub(super) async fn quarantined_reports(
        &self,
        ids: &BTreeSet<QuarantineId>,
        only_orphans: bool,
    ) -> Result<BTreeMap<ShardId, Vec<NamedJob>>, StoreError> {
        let mut by_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
        // The setting exists if the site has ever had a journal.
        let version = Journal::KIND.version_setting();
        if ids.is_empty() || self.directory.setting(&version).await?.is_none() {
            return Ok(by_shard);
        }
        let times = BTreeSet::from_iter(ids.iter().map(|id| id.since));
        let jobs = self.jobs_of(self.quarantined_at(&times).await?).await?;
        let (reports, copies): (Vec<_>, Vec<_>) =
            jobs.into_iter().partition(|job| is_journal_report(&job.info));
        let still_held = BTreeSet::from_iter(copies.iter().filter_map(QuarantineId::of));
        for report in reports {
            if let Some(id) = QuarantineId::of(&report)
                && ids.contains(&id)
                && !(only_orphans && still_held.contains(&id))
            {
                by_shard.entry(report.name.shard).or_default().push(report);
            }
        }
        Ok(by_shard)
    }

    /// Scans the queue for the messages that hooks quarantined at these times.
    async fn quarantined_at(
        &self,
        times: &BTreeSet<Timestamp>,
    ) -> Result<BTreeSet<QueuedMessageName>, StoreError> {
        let (queue, mut messages) = (&self.queue, BTreeSet::new());
        for shard in queue.shards().await? {
            let mut pages = job_pages(&**queue, shard, None);
            while let Some(jobs) = pages.try_next().await? {
                for job in jobs {
                    if hook_hold(&job).is_some_and(|hold| times.contains(&hold.since)) {
                        let id = job.id.message;
                        messages.insert(QueuedMessageName { shard, id });
                    }
                }
            }
        }
        Ok(messages)
    }
}
