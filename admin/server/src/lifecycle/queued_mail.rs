//! Search for the queued and held mail that a removal affects. The queue has no index by account,
//! so this reads all jobs.

use std::collections::BTreeSet;

use futures::{TryStreamExt, future::join_all};
use mailrook_admin_api::QueuedMessageName;
use mailrook_directory::sweep::READ_TIMEOUT;
use mailrook_sender::job_pages;
use mailrook_store_api::{
    StoreError,
    shard::{DeliveryJobInfo, DeliveryJobState, QueuedMessageId, QueuedRecipient},
};
use mailrook_types::{Domain, ShardId};
use tokio::time::timeout;

use crate::request_handler::RequestHandler;

/// Maximum number of messages whose IDs are shown.
const NAMED_MAX: usize = 20;

/// Test for the recipients that a search looks for.
type Selector<'a> = &'a (dyn Fn(&QueuedRecipient) -> bool + Sync);

/// Jobs that a search has found.
pub(super) struct QueuedMail {
    /// Jobs, with only the selected recipients.
    jobs: Vec<(ShardId, DeliveryJobInfo)>,
    /// False if a shard failed.
    is_complete: bool,
}

impl RequestHandler {
    /// Finds the jobs with a selected recipient, optionally only those for one destination.
    pub(super) async fn find_queued_mail(
        &self,
        destination: Option<&Domain>,
        selects: Selector<'_>,
    ) -> QueuedMail {
        let shards = timeout(READ_TIMEOUT, self.queue.shards()).await;
        let shards = shards.ok().and_then(Result::ok);
        let mut all = QueuedMail { jobs: Vec::new(), is_complete: shards.is_some() };
        let search = |shard| async move {
            let mut jobs = Vec::new();
            let scan = self.scan_shard(shard, destination, selects, &mut jobs);
            let is_complete = scan.await.is_ok();
            QueuedMail { jobs, is_complete }
        };
        for found in join_all(shards.unwrap_or_default().into_iter().map(search)).await {
            all.jobs.extend(found.jobs);
            all.is_complete &= found.is_complete;
        }
        all
    }

    async fn scan_shard(
        &self,
        shard: ShardId,
        destination: Option<&Domain>,
        selects: Selector<'_>,
        found: &mut Vec<(ShardId, DeliveryJobInfo)>,
    ) -> Result<(), StoreError> {
        let mut pages = job_pages(&*self.queue, shard, destination.cloned());
        let silent = |_| StoreError::Unavailable(format!("shard {shard} does not answer"));
        while let Some(jobs) = timeout(READ_TIMEOUT, pages.try_next()).await.map_err(silent)?? {
            for mut job in jobs {
                job.recipients.retain(selects);
                if !job.recipients.is_empty() {
                    found.push((shard, job));
                }
            }
        }
        Ok(())
    }
}

impl QueuedMail {
    /// Describes the messages with a recipient that `selects` accepts; `None` if there are none.
    pub(super) fn describe(&self, whose: &str, selects: Selector<'_>) -> Option<String> {
        let mut messages: BTreeSet<(ShardId, QueuedMessageId)> = BTreeSet::new();
        let mut held = BTreeSet::new();
        for (shard, job) in &self.jobs {
            if job.recipients.iter().any(selects) {
                messages.insert((*shard, job.id.message));
                if job.state == DeliveryJobState::Held {
                    held.insert((*shard, job.id.message));
                }
            }
        }
        let counted = match messages.len() {
            0 => return None,
            1 => "1 queued message".to_owned(),
            count => format!("{count} queued messages"),
        };
        let mut ids = Vec::new();
        for &(shard, id) in messages.iter().take(NAMED_MAX) {
            ids.push(QueuedMessageName { shard, id }.to_string());
        }
        ids.extend((messages.len() > NAMED_MAX).then(|| "…".to_owned()));
        let (held, ids) = (held.len(), ids.join(" "));
        Some(format!("{counted} for {whose}, {held} on hold: {ids}"))
    }

    /// Warns that there may be more, if the search was cut short.
    pub(super) fn warning(&self) -> Option<String> {
        let text = "part of the queue could not be checked; see `mailrook queue list`";
        (!self.is_complete).then(|| text.to_owned())
    }
}
