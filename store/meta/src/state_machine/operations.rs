//! Cached replies, which make a repeated operation return the same reply without a second effect.
//!
//! As in a shard, each operation sequence caches the replies that its client has not acknowledged,
//! and is removed [`REPLY_RETENTION`] after its last operation. Clients give up within minutes, so
//! no retry arrives after that. Refusals are cached too: otherwise a delayed retry could apply a
//! command that its client saw refused.

use std::time::Duration;

use mailrook_kv::KvError;
use mailrook_types::OperationId;

use super::{CommandHandler, ReplyAndChanges, limit};
use crate::{
    MetaCommand, MetaRefusal, MetaReply, key,
    tables::{CachedRepliesExpiry, CachedRepliesRow, delete, put},
};

/// Maximum number of unanswered operations per sequence, the same as in a shard.
pub const UNANSWERED_MAX: usize = 64;
/// Time for which replies are kept after a sequence's last operation: 24 hours of log time, far longer than any retry.
pub const REPLY_RETENTION: Duration = Duration::from_secs(24 * 3600);
/// Number of sequences checked for expiry per operation. It exceeds the one sequence that an
/// operation can add.
const SWEPT: usize = 2;

/// Expiry of a sequence last used at `last_used_ms`.
fn expiry_ms(last_used_ms: i64) -> i64 {
    last_used_ms.saturating_add(REPLY_RETENTION.as_millis() as i64)
}

/// State of an operation in its sequence.
enum OperationLookup {
    /// The operation was already executed, with this reply.
    Repeat(MetaReply),
    /// The operation is new; its reply will be added to the sequence's cache.
    New(CachedRepliesRow),
}

impl CommandHandler<'_, '_> {
    /// Executes a command, unless its operation was already executed.
    pub(super) fn run_once(
        &mut self,
        op: &OperationId,
        command: MetaCommand,
    ) -> Result<ReplyAndChanges, KvError> {
        let told_nobody = |reply| Ok((reply, Vec::new()));
        let mut sequence = match self.look_up(op) {
            Ok(OperationLookup::New(sequence)) => sequence,
            Ok(OperationLookup::Repeat(reply)) => return told_nobody(reply),
            Err(super::HandlerError::Refused(refusal)) => {
                return told_nobody(MetaReply::Refused(refusal));
            }
            Err(super::HandlerError::Failed(error)) => return Err(error),
        };
        let (reply, touched) = self.apply_command(command)?;
        let at = sequence.kept.partition_point(|(n, _)| *n < op.number);
        sequence.kept.insert(at, (op.number, reply.clone()));
        put(self.view, key::cached_replies(op.client, op.sequence), &sequence);
        self.remove_expired_replies()?;
        Ok((reply, touched))
    }

    /// Looks an operation up, and schedules the expiry of a new sequence.
    fn look_up(&mut self, op: &OperationId) -> Result<OperationLookup, super::HandlerError> {
        let now = self.now.0;
        let stored = self.tables().cached_replies(op.client, op.sequence)?;
        let is_new = stored.is_none();
        let mut sequence = stored
            .filter(|sequence| expiry_ms(sequence.last_used_ms) > now)
            .unwrap_or(CachedRepliesRow { lowest: 0, last_used_ms: now, kept: Vec::new() });
        if op.number < sequence.lowest.max(op.lowest_unanswered) {
            return Err(MetaRefusal::StaleOperation.into());
        }
        if let Some(at) = sequence.kept.iter().position(|(n, _)| *n == op.number) {
            return Ok(OperationLookup::Repeat(sequence.kept.swap_remove(at).1));
        }
        sequence.last_used_ms = now;
        sequence.lowest = sequence.lowest.max(op.lowest_unanswered);
        let lowest = sequence.lowest;
        sequence.kept.retain(|(n, _)| *n >= lowest);
        if sequence.kept.len() >= UNANSWERED_MAX {
            return Err(limit(format!("{UNANSWERED_MAX} unanswered operations in a lane")));
        }
        if is_new {
            self.schedule_expiry(CachedRepliesExpiry {
                expires_ms: expiry_ms(now),
                client: op.client,
                sequence: op.sequence,
            });
        }
        Ok(OperationLookup::New(sequence))
    }

    fn schedule_expiry(&mut self, queued: CachedRepliesExpiry) {
        let CachedRepliesExpiry { expires_ms: at_ms, client, sequence } = queued;
        put(self.view, key::cached_replies_expiry(at_ms, client, sequence), &queued);
    }

    /// Removes some of the expired sequences.
    fn remove_expired_replies(&mut self) -> Result<(), KvError> {
        for queued in self.tables().next_expiring_replies(SWEPT)? {
            let CachedRepliesExpiry { expires_ms: at_ms, client, sequence } = queued;
            if at_ms > self.now.0 {
                break;
            }
            delete(self.view, key::cached_replies_expiry(at_ms, client, sequence));
            let Some(row) = self.tables().cached_replies(client, sequence)? else {
                continue;
            };
            let forgotten = expiry_ms(row.last_used_ms);
            if forgotten <= self.now.0 {
                delete(self.view, key::cached_replies(client, sequence));
            } else {
                // The sequence was used since. Its expiry is postponed only here, so that using it costs no write.
                self.schedule_expiry(CachedRepliesExpiry { expires_ms: forgotten, ..queued });
            }
        }
        Ok(())
    }
}
