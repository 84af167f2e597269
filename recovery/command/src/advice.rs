//! Advice for `mailrook cluster recover`: changes that the replicas lack and the backup has.

use std::{sync::mpsc, thread, time::Duration};

use mailrook_admin_cli::{CliError, Context, shard_name};
use mailrook_backup::BackupCatalog;
use mailrook_cluster::ReplicaReport;
use mailrook_recovery_state::{AbandonedHistory, ForkCandidate};
use mailrook_types::{ShardId, Timestamp};
use serde::Serialize;

use mailrook_restore::command::backup::{refused, target};
use mailrook_restore::point_in_time;

/// Timeout for reading the repository. It may have failed together with the lost nodes, and must
/// not delay their recovery.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Instructions for restoring the changes that a quorum recovery loses.
#[derive(Debug, Serialize)]
pub(crate) struct RecoveryAdvice {
    /// Shards for which the backup is ahead of the replica.
    newer_shards: Vec<u32>,
    /// Reason why the repository could not be read.
    error: Option<String>,
    /// Value for `--at`: the time of the recovery. New timelines begin only after the next start.
    restore_at: String,
}

impl RecoveryAdvice {
    /// Compares replicas, as they were before their recovery, with the configured repository.
    /// Returns `None` if there is no repository, or if it has nothing newer.
    pub(crate) fn find(replicas: &[&ReplicaReport], context: &Context) -> Option<RecoveryAdvice> {
        context.config().ok()?.backup.to?;
        let (newer_shards, error) = match newer_shards(replicas, context) {
            Ok(shards) if shards.is_empty() => return None,
            Ok(shards) => (shards, None),
            Err(error) => (Vec::new(), Some(error.to_string())),
        };
        Some(RecoveryAdvice {
            newer_shards,
            error,
            restore_at: point_in_time::argument(Timestamp::now()),
        })
    }

    /// Formats the advice as a paragraph that follows other output.
    pub(crate) fn text(&self) -> String {
        let shards = self.newer_shards.iter().copied().map(ShardId);
        let finding = match &self.error {
            Some(error) => format!("The backup may hold newer mail, but cannot be read: {error}"),
            None => format!(
                "The backup holds newer mail or other changes for: {}",
                Vec::from_iter(shards.map(shard_name)).join(", ")
            ),
        };
        format!(
            "\n\n{finding}.\nOnce the lost nodes are replaced, add them: mailrook recover --key backup.key"
        )
    }

    /// Returns the history that the recovery of `replicas` may abandon.
    pub(crate) fn abandoned(&self, replicas: &[&ReplicaReport]) -> AbandonedHistory {
        let may_lack =
            |of: &&&ReplicaReport| self.error.is_some() || self.newer_shards.contains(&of.shard.0);
        let fork = |of: &&ReplicaReport| {
            (of.shard, vec![ForkCandidate { index: of.applied.index, time_ms: of.applied.time_ms }])
        };
        let forks = replicas.iter().filter(may_lack).map(fork).collect();
        AbandonedHistory { end_ms: Timestamp::now().0, forks }
    }
}

fn newer_shards(replicas: &[&ReplicaReport], context: &Context) -> Result<Vec<u32>, CliError> {
    let target = target(None, context)?;
    let replicas: Vec<ReplicaReport> = replicas.iter().copied().cloned().collect();
    let compare = move || {
        let catalog = BackupCatalog::open(&target)?;
        let snapshots = catalog.snapshots()?;
        let mut newer = Vec::new();
        for replica in replicas {
            let end = catalog.timeline_ends(replica.shard.0, &snapshots)?.pop();
            let last = (replica.last_term, replica.last_index);
            if end.is_some_and(|end| (end.term, end.index) > last) {
                newer.push(replica.shard.0);
            }
        }
        Ok::<_, mailrook_backup::BackupError>(newer)
    };
    let (sender, result) = mpsc::channel();
    thread::spawn(move || sender.send(compare()).is_ok());
    match result.recv_timeout(READ_TIMEOUT) {
        Ok(newer) => newer.map_err(refused),
        Err(_) => Err(refused(format!("no response within {READ_TIMEOUT:?}"))),
    }
}
