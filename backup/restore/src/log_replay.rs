//! Replay of a log that may have gaps.
//!
//! Commands refer to messages by UID, and a lost command shifts all later UIDs, so a later EXPUNGE
//! would remove the wrong messages. After a gap, a shard therefore applies only commands that add
//! mail: deleted messages may reappear, but none is lost. The directory stops at a gap, because
//! shifted account ids would assign mail to the wrong owner.

use std::ops::ControlFlow;

use mailrook_cluster::{ImportPosition, ImportedEntry};
use mailrook_kv::StateMachine;
use mailrook_mailbox::ShardStateMachine;
use mailrook_store_api::{
    meta::MetaStateMachine,
    shard::{
        AccountAdminOperation, AccountOperation, AdoptionChange, AdoptionOperation,
        RetentionOperation, ShardCommand,
    },
};
use mailrook_types::{ShardId, Timestamp};

use super::{
    error::RestoreError,
    losses::Losses,
    source::{EntryVisitor, GroupSource},
};

/// First range of missing or damaged entries in a log.
pub struct LogGap {
    /// Last entry before the gap.
    pub(super) position: ImportPosition,
    /// Description of the damage.
    pub cause: String,
}

impl LogGap {
    /// True if the gap is at the start of the log, so that no state before the gap is available.
    pub(super) fn is_at_start(&self) -> bool {
        self.position.index == 0
    }

    /// Describes the gap's effect on an account in the shard.
    pub(super) fn account_text(&self) -> String {
        match self.is_at_start() {
            true => "its records are damaged in every snapshot; only mail in the archived log is restored".to_owned(),
            false => format!(
                "mail that arrived after {} may be missing, and later deletions, moves and flag changes are not applied: {}",
                Timestamp(self.position.time_ms).rfc3339(),
                self.cause
            ),
        }
    }

    /// Adds the gap's effect on the directory to `losses`. Fails if the entire directory is lost.
    pub(super) fn report_for_directory(&self, losses: &mut Losses) -> Result<(), RestoreError> {
        if self.is_at_start() {
            return Err(RestoreError::Damaged(
                "the list of accounts is damaged in every snapshot, so no mail can be matched to an address. `mailrook restore mbox --to DIR` exports all mail by account id".to_owned(),
            ));
        }
        let loss = format!(
            "accounts, passwords, aliases and settings added or changed after {}: {}",
            Timestamp(self.position.time_ms).rfc3339(),
            self.cause
        );
        losses.add(Losses::DIRECTORY, loss);
        Ok(())
    }
}

/// Visits the entries after `start`, and returns the gap if it stops at one.
pub fn visit_until_gap(
    source: &dyn GroupSource,
    shard: ShardId,
    start: ImportPosition,
    visit: EntryVisitor<'_>,
) -> Result<Option<LogGap>, RestoreError> {
    let machine: &dyn StateMachine = match shard == ShardId::META {
        true => &MetaStateMachine,
        false => &ShardStateMachine,
    };
    let mut position = start;
    let read = source.visit_entries(shard, start, &mut |entry| {
        position = ImportPosition {
            index: entry.index,
            term: entry.term,
            time_ms: machine.log_time_at(position.time_ms, entry.time_ms, &entry.command),
        };
        visit(entry)
    });
    match read {
        Ok(()) => Ok(None),
        Err(RestoreError::Damaged(cause)) => Ok(Some(LogGap { position, cause })),
        Err(error) => Err(error),
    }
}

/// Visits the intact log entries that add mail, starting after a gap and skipping any further gaps.
pub(super) fn visit_additions(
    source: &dyn GroupSource,
    shard: ShardId,
    gap: &LogGap,
    visit: EntryVisitor<'_>,
) -> Result<(), RestoreError> {
    let mut position = gap.position;
    while let Some(start) = source.skip_damage(shard, position)? {
        let next_gap = visit_until_gap(source, shard, start, &mut |entry| {
            let Some(command) = decode(&entry)?.filter(is_addition) else {
                return Ok(ControlFlow::Continue(()));
            };
            visit(ImportedEntry { command: command.into_salvage().encode().into(), ..entry })
        })?;
        let Some(gap) = next_gap else { break };
        position = gap.position;
    }
    Ok(())
}

/// Decodes the command in a shard's log entry, if there is one.
pub fn decode(entry: &ImportedEntry) -> Result<Option<ShardCommand>, RestoreError> {
    let command = (!entry.command.is_empty()).then(|| ShardCommand::decode(&entry.command));
    command.transpose().map_err(|error| RestoreError::Damaged(error.to_string()))
}

/// True for commands that store mail, prepare for storing it or protect it, and name no messages by
/// UID or ID.
pub(super) fn is_addition(command: &ShardCommand) -> bool {
    match command {
        ShardCommand::Deliver(_)
        | ShardCommand::DeliverTransmission { .. }
        | ShardCommand::DeliverWithSieve { .. }
        | ShardCommand::Upload(_)
        | ShardCommand::Confirm(_) => true,
        ShardCommand::Account(command) => matches!(
            command.operation,
            AccountOperation::Account(
                AccountAdminOperation::Create { .. }
                    | AccountAdminOperation::CreateWithRetention { .. }
                    | AccountAdminOperation::SetQuota(_)
            ) | AccountOperation::CreateMailbox(_)
                | AccountOperation::CreateMailboxWithUses(_)
                | AccountOperation::Append(_)
                | AccountOperation::AppendUploaded { .. }
                | AccountOperation::RestoreMessages { .. }
                | AccountOperation::Retention(
                    RetentionOperation::Set { .. } | RetentionOperation::MarkRemoved(_)
                )
                | AccountOperation::Adopt(AdoptionOperation {
                    change: AdoptionChange::Claim { .. }
                        | AdoptionChange::OpenMailbox { .. }
                        | AdoptionChange::AddMessages { .. },
                    ..
                })
        ),
        _ => false,
    }
}
