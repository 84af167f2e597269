//! Histories in the backup, which `mailrook recover` merges with the key.

use std::{collections::BTreeMap, sync::mpsc, thread, time::Duration};

use mailrook_backup::{BackupCatalog, BackupError, BackupTarget};
use mailrook_recovery_state::AbandonedHistory;
use mailrook_restore::{
    admin_connection::AdminConnection, error::RestoreError, observer::RestoreObserver,
    repository::RepositorySource, source::GroupSource,
};
use mailrook_types::{ShardId, Timestamp};

use crate::{
    MergeReport,
    fork::{Activity, Fork, last_position},
    history::{ForkPoint, History, Merge},
};

/// Time for which [`pending`] waits for the repository, whose client retries for minutes.
const REPOSITORY_TIMEOUT: Duration = Duration::from_secs(10);

/// Merge of a history in the backup.
pub struct BackupMerge<'a> {
    /// The running site.
    pub server: &'a AdminConnection,
    /// Its repository.
    pub target: &'a BackupTarget,
    /// The repository, read up to the history's end.
    pub source: &'a RepositorySource,
    /// Receiver of the progress.
    pub observer: &'a dyn RestoreObserver,
    /// True to change nothing.
    pub dry_run: bool,
}

impl BackupMerge<'_> {
    /// Merges the history. Unless this is a dry run or the report is incomplete, also forgets it.
    pub fn run(&self, history: &AbandonedHistory) -> Result<MergeReport, RestoreError> {
        let BackupMerge { server, target, source: end, observer, dry_run } = *self;
        let (mut found, mut activity) = (BTreeMap::new(), Activity::default());
        for shard in end.shards() {
            observer.progress(&format!("shard {shard}: reading the backup"));
            let fork = match found.get(&ShardId::META) {
                // The shard was created after the fork.
                Some(Fork::At(point)) if !point.source.shards().contains(&shard) => Fork::Unknown,
                // It may have been.
                Some(Fork::Unknown) if history.forks.keys().all(|known| *known < shard) => {
                    Fork::Unknown
                }
                _ => Fork::find(end, history, shard)?,
            };
            if shard != ShardId::META {
                activity.add(end, shard, &fork)?;
            }
            found.insert(shard, fork);
        }
        let shared_until = Timestamp(last_position(end, ShardId::META)?.position.time_ms);
        let forks = found.iter().filter_map(|(shard, fork)| match fork {
            Fork::Absent => Some((*shard, ForkPoint::new(end, shared_until, true))),
            Fork::At(at) => Some((*shard, ForkPoint::new(&at.source, at.time(), false))),
            Fork::Unknown => None,
        });
        let merged = History {
            end,
            forks: forks.collect(),
            shared_until: Some(shared_until),
            has_changed: &|account| activity.has_changed(account),
            removed_node: None,
        };
        let is_pending = || {
            let all = [server.histories()?.0, held(target)?].concat();
            Ok(all.iter().any(|other| other.end_ms == history.end_ms))
        };
        let mut report = MergeReport { dry_run, ..MergeReport::default() };
        Merge { server, observer, is_pending: &is_pending }.run(&merged, &mut report)?;
        report.notes.insert(format!(
            "Mail and revocations that had not reached the backup by {} cannot be listed. They are lost, \
             unless a node that has them returns.",
            end.target_time().rfc3339()
        ));
        report.notes.extend(end.damage_warnings());
        if !dry_run && report.is_complete() {
            forget(server, target, history.end_ms)?;
        }
        Ok(report)
    }
}

/// Lists the histories that wait for a merge, oldest first. Those that only an unreachable repository
/// records are left out.
pub fn pending(
    server: &AdminConnection,
    target: Option<&BackupTarget>,
) -> Result<Vec<AbandonedHistory>, RestoreError> {
    let (mut histories, _) = server.histories()?;
    if let Some(target) = target.cloned() {
        let (sender, read) = mpsc::channel();
        thread::spawn(move || drop(sender.send(held(&target))));
        histories.extend(read.recv_timeout(REPOSITORY_TIMEOUT).into_iter().flatten().flatten());
    }
    // The sort is stable, so the directory's record stays.
    histories.sort_by_key(|history| history.end_ms);
    histories.dedup_by_key(|history| history.end_ms);
    Ok(histories)
}

/// Forgets a merged history, and lets it expire from the repository.
pub(crate) fn forget(
    server: &AdminConnection,
    target: &BackupTarget,
    end_ms: i64,
) -> Result<(), RestoreError> {
    let catalog = BackupCatalog::open(target)?;
    // A hold without its record would be merged again, with an unknown fork. The server may place
    // the hold until it sees that the record is gone.
    catalog.release_abandoned(end_ms)?;
    server.forget_history(Some(end_ms))?;
    Ok(catalog.release_abandoned(end_ms)?)
}

/// Lists the histories that the repository keeps from pruning. It does not know their forks.
fn held(target: &BackupTarget) -> Result<Vec<AbandonedHistory>, BackupError> {
    let catalog = BackupCatalog::open(target)?;
    let mut histories = Vec::new();
    for end_ms in catalog.abandoned_ends()? {
        let groups = catalog.snapshots()?.into_iter().flat_map(|snapshot| snapshot.groups);
        let forks = groups.map(|group| (ShardId(group.group), Vec::new())).collect();
        histories.push(AbandonedHistory { end_ms, forks });
    }
    Ok(histories)
}
