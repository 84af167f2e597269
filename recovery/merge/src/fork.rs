//! Last state of a group that the site shares with a history in the backup, and what followed it.

use std::{collections::HashSet, ops::ControlFlow};

use mailrook_cluster::ImportPosition;
use mailrook_recovery_state::{AbandonedHistory, ForkCandidate};
use mailrook_store_api::{meta::AccountRecord, shard::ShardCommand};
use mailrook_types::{AccountId, ShardId, Timestamp};

use mailrook_restore::{
    error::RestoreError,
    log_replay::{decode, visit_until_gap},
    repository::RepositorySource,
    source::GroupSource,
};

/// Relation of a group's abandoned history to the cluster's own.
pub(crate) enum Fork {
    /// The cluster has all that the backup has.
    Absent,
    /// The backup confirms no candidate.
    Unknown,
    At(Box<BackupPoint>),
}

/// Confirmed fork of a group.
pub(crate) struct BackupPoint {
    /// Source whose target time gives the group's state at the fork.
    pub(crate) source: RepositorySource,
    position: ImportPosition,
}

/// End of a group's log in a source.
pub(crate) struct LogEnd {
    /// Last position, with the log time.
    pub(crate) position: ImportPosition,
    /// Index of the last command after the snapshot; 0 for none.
    last_command: u64,
    is_intact: bool,
}

/// Accounts that have changed after the forks of their shards.
#[derive(Default)]
pub(crate) struct Activity {
    /// Shards on which any account may have changed.
    unknown: HashSet<ShardId>,
    changed: HashSet<AccountId>,
}

impl Fork {
    /// Finds the first candidate that the backup confirms. `end` reads the whole history.
    pub(crate) fn find(
        end: &RepositorySource,
        history: &AbandonedHistory,
        shard: ShardId,
    ) -> Result<Fork, RestoreError> {
        let Some(candidates) = history.forks.get(&shard) else {
            return Ok(Fork::Absent);
        };
        for candidate in candidates {
            // An idle group may have been at that position since before the oldest snapshot.
            let time = Timestamp(candidate.time_ms);
            let times = [time].into_iter().chain(end.snapshot_after(time)?);
            for until in times.filter(|until| until.0 <= history.end_ms) {
                let read = end.at(until).and_then(|at| Ok((last_position(&at, shard)?, at)));
                match read {
                    Ok((last, source)) if last.confirms(*candidate) => {
                        let position = last.position;
                        return Ok(Fork::At(Box::new(BackupPoint { source, position })));
                    }
                    Ok(_) => break,
                    Err(error @ RestoreError::Unavailable(_)) => return Err(error),
                    // The backup does not cover that time.
                    Err(_) => {}
                }
            }
        }
        let last = last_position(end, shard)?;
        let is_ahead = |earliest: &ForkCandidate| {
            earliest.index >= last.position.index && earliest.time_ms >= last.position.time_ms
        };
        Ok(match last.is_intact && candidates.last().is_some_and(is_ahead) {
            true => Fork::Absent,
            false => Fork::Unknown,
        })
    }
}

impl BackupPoint {
    /// Log time of the fork.
    pub(crate) fn time(&self) -> Timestamp {
        Timestamp(self.position.time_ms)
    }
}

/// Reads a group's log up to the source's target time.
pub(crate) fn last_position(
    source: &dyn GroupSource,
    shard: ShardId,
) -> Result<LogEnd, RestoreError> {
    let start = source.position(shard)?;
    let (mut position, mut last_command) = (start, 0);
    let gap = visit_until_gap(source, shard, start, &mut |entry| {
        (position.index, position.term) = (entry.index, entry.term);
        // Only a command has a time of its own.
        if !entry.command.is_empty() {
            (last_command, position.time_ms) = (entry.index, position.time_ms.max(entry.time_ms));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(LogEnd { position, last_command, is_intact: gap.is_none() })
}

impl LogEnd {
    /// True if this is the candidate's state. Elections may follow it in either history.
    pub(crate) fn confirms(&self, candidate: ForkCandidate) -> bool {
        self.is_intact
            && self.position.time_ms == candidate.time_ms
            && self.last_command <= candidate.index
    }
}

impl Activity {
    /// Reads a shard's log after its fork.
    pub(crate) fn add(
        &mut self,
        end: &dyn GroupSource,
        shard: ShardId,
        fork: &Fork,
    ) -> Result<(), RestoreError> {
        let is_known = match fork {
            Fork::Absent => true,
            Fork::Unknown => false,
            Fork::At(point) => {
                let gap = visit_until_gap(end, shard, point.position, &mut |entry| {
                    decode(&entry)?.iter().for_each(|command| self.note(command));
                    Ok(ControlFlow::Continue(()))
                });
                gap?.is_none()
            }
        };
        self.unknown.extend((!is_known).then_some(shard));
        Ok(())
    }

    pub(crate) fn has_changed(&self, account: &AccountRecord) -> bool {
        self.unknown.contains(&account.shard) || self.changed.contains(&account.id)
    }

    fn note(&mut self, command: &ShardCommand) {
        match command {
            ShardCommand::Account(command) => self.changed.extend([command.account]),
            ShardCommand::MoveAccount(command) => self.changed.extend([command.account]),
            ShardCommand::Deliver(delivery)
            | ShardCommand::DeliverTransmission { delivery, .. }
            | ShardCommand::DeliverWithSieve { delivery, .. } => {
                self.changed.extend(delivery.recipients.iter().map(|to| to.account));
            }
            _ => {}
        }
    }
}
