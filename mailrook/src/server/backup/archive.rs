//! The logs of all groups on their way into the archive, so that any moment between two snapshots can be restored.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use mailrook_backup::RepositoryId;
use mailrook_types::{ShardId, Timestamp};
use tokio::task::spawn_blocking;
use tracing::warn;

use super::{
    access::BackupWorkers,
    order::BackupOrder,
    replicas::{BackedUpGroup, Replicas},
    snapshot::own_first,
    worker::ArchivedLog,
};

/// Logs that are archived at a time.
const AT_ONCE: usize = 8;

/// Interval at which an idle archive records that it is still complete. A bucket with versioning keeps each record.
const IDLE_RECORD_EVERY: Duration = Duration::from_secs(15 * 60);

/// Duration of a round from which it is a trouble. A request to a bucket that hangs fails only after minutes.
const STALLED_AFTER: Duration = Duration::from_secs(45);

/// Trouble for a round that has been running for this long.
pub fn stall(running_for: Duration) -> Option<String> {
    (running_for >= STALLED_AFTER).then(|| {
        let seconds = STALLED_AFTER.as_secs();
        format!(
            "an attempt has been running for over {seconds}s; the place is slow or does not answer"
        )
    })
}

/// State of the archive, on the node that has it in hand.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveState {
    /// Repository that all of this is about.
    repository: Option<RepositoryId>,
    /// Last archived entry of each group.
    archived: BTreeMap<ShardId, u64>,
    /// The same, as last recorded in the repository, and the time of that.
    recorded: Option<(BTreeMap<ShardId, u64>, Instant)>,
    /// Moment up to which all is archived.
    pub until: Option<Timestamp>,
    /// Groups whose log has a gap, with its first and last entry. The next snapshot closes it.
    pub gaps: BTreeMap<ShardId, (u64, u64)>,
    /// Reason why the last round failed.
    pub trouble: Option<String>,
}

impl ArchiveState {
    /// Archives what has come since the last round.
    pub async fn advance(
        &mut self,
        workers: &BackupWorkers,
        replicas: &Replicas,
        order: &BackupOrder,
    ) {
        let begun = Timestamp::now();
        let round = async {
            self.follow_repository(workers, order).await?;
            self.archive_all(workers, replicas, order).await?;
            self.record_end(workers, order, begun).await
        };
        self.trouble = match round.await {
            Ok(()) => {
                self.until = Some(begun);
                None
            }
            Err(trouble) => Some(trouble),
        };
    }

    /// Starts over if the place holds another repository than before, as after a change of disks.
    async fn follow_repository(
        &mut self,
        workers: &BackupWorkers,
        order: &BackupOrder,
    ) -> Result<(), String> {
        let (worker, order) = (Arc::clone(&workers.own), order.clone());
        let found = spawn_blocking(move || worker.repository(&order));
        let repository = Some(found.await.map_err(|error| error.to_string())??);
        if self.repository != repository {
            *self = ArchiveState {
                repository,
                ..ArchiveState::default()
            };
        }
        Ok(())
    }

    fn is_record_due(&self) -> bool {
        let recorded = self.recorded.as_ref();
        recorded.is_none_or(|(entries, at)| {
            *entries != self.archived || at.elapsed() >= IDLE_RECORD_EVERY
        })
    }

    async fn record_end(
        &mut self,
        workers: &BackupWorkers,
        order: &BackupOrder,
        until: Timestamp,
    ) -> Result<(), String> {
        if !self.is_record_due() {
            return Ok(());
        }
        let (worker, order, entries) = (
            Arc::clone(&workers.own),
            order.clone(),
            self.archived.clone(),
        );
        let recorded = spawn_blocking(move || worker.record_all_archived(&order, until, &entries));
        recorded.await.map_err(|error| error.to_string())??;
        self.recorded = Some((self.archived.clone(), Instant::now()));
        Ok(())
    }

    async fn archive_all(
        &mut self,
        workers: &BackupWorkers,
        replicas: &Replicas,
        order: &BackupOrder,
    ) -> Result<(), String> {
        // A group without a leader does not keep the others from being archived.
        let mut failure = Ok(());
        let mut groups = Vec::new();
        for group in replicas.each_group().await? {
            match group {
                Ok(group) => groups.push(group),
                Err(cause) => failure = failure.and(Err(cause)),
            }
        }
        if failure.is_ok() {
            // The log of a removed group is pruned, and must not be expected.
            self.archived
                .retain(|shard, _| groups.iter().any(|group| group.shard == *shard));
        }
        let archived = &self.archived;
        let behind = groups.iter().filter(|group| {
            let last = archived.get(&group.shard);
            last.is_none_or(|last| *last < group.committed_index)
        });
        let behind: Vec<&BackedUpGroup> = behind.collect();
        let mut results = Vec::new();
        for some in behind.chunks(AT_ONCE) {
            let work = some.iter().map(|group| {
                let after = archived.get(&group.shard).copied();
                archive_group(workers, order, group, after)
            });
            let shards = some.iter().map(|group| group.shard);
            results.extend(shards.zip(join_all(work).await));
        }
        for (shard, result) in results {
            match result {
                Ok(log) => self.note(shard, &log),
                Err(cause) => failure = failure.and(Err(cause)),
            }
        }
        failure
    }

    fn note(&mut self, shard: ShardId, log: &ArchivedLog) {
        self.archived.insert(shard, log.index);
        if let Some((first, last)) = log.gap {
            warn!(%shard, first, last, "a part of the log was purged before it could be archived: moments in it cannot be restored. The next snapshot, which follows at once, closes the gap");
            self.gaps.insert(shard, (first, last));
        }
    }
}

/// Has a node archive the log of a group; another one if it cannot.
async fn archive_group(
    workers: &BackupWorkers,
    order: &BackupOrder,
    group: &BackedUpGroup,
    after: Option<u64>,
) -> Result<ArchivedLog, String> {
    let mut cause = format!("no node has a copy of shard {} that runs", group.shard);
    for node in own_first(&group.nodes, order.only_seen_by(workers.own_id)) {
        let until = group.committed_index;
        match workers
            .archive_log(node, order, group.shard, after, until)
            .await
        {
            Ok(archived) => return Ok(archived),
            Err(error) => cause = error,
        }
    }
    Err(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_that_hangs_is_a_trouble_within_a_minute() {
        assert_eq!(stall(Duration::from_secs(10)), None);
        assert!(stall(Duration::from_secs(60) - super::super::ARCHIVE_EVERY).is_some());
    }

    #[test]
    fn an_idle_archive_does_not_rewrite_its_end() {
        let mut state = ArchiveState::default();
        assert!(state.is_record_due());
        state.recorded = Some((state.archived.clone(), Instant::now()));
        assert!(!state.is_record_due());
        state.note(
            ShardId(1),
            &ArchivedLog {
                index: 1,
                gap: None,
            },
        );
        assert!(state.is_record_due());
    }
}
