//! Reply cache, which lets a retried operation return its first reply instead of being executed
//! again.
//!
//! A sequence's replies are dropped [`REPLY_RETENTION`] after its last operation. No retry arrives
//! that late, because clients give up within minutes.

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::OperationId;

use crate::{
    CommandRefusal,
    key::{self, ExpiringEntry},
    limits::{REPLY_RETENTION, UNANSWERED_OPERATIONS_MAX, millis},
    record::{CachedReply, PRESENT, ReplyCacheRecord},
    transaction::{AccountEdit, ShardTransaction, WriteView},
};

/// Result of looking up an operation.
pub(crate) enum OperationLookup {
    /// The operation was already executed, with this reply.
    Repeated(CachedReply),
    /// The operation is too old, or the sequence has too many unanswered operations.
    Refused(CommandRefusal),
    /// The operation is new. Its reply must be stored in this cache.
    New(ReplyCache),
}

/// Cached replies of one operation sequence, loaded in order to add a new reply.
pub(crate) struct ReplyCache {
    key: Vec<u8>,
    stored: Option<Vec<u8>>,
    record: ReplyCacheRecord,
}

/// Looks up an operation on an account. Writes nothing.
pub(crate) fn look_up(
    account: &AccountEdit<'_>,
    op: &OperationId,
) -> Result<OperationLookup, KvError> {
    let key = key::cached_replies(account.id, op.client, op.sequence);
    let stored = account.get(&key)?;
    look_up_in(key, stored, account.now, op)
}

/// Looks up an operation on the tables, which belong to no account. Writes nothing.
pub(crate) fn look_up_for_tables(
    tx: &ShardTransaction<'_>,
    op: &OperationId,
) -> Result<OperationLookup, KvError> {
    let key = key::table_cached_replies(op.client, op.sequence);
    let stored = tx.view.get(KeySpace::Index, &key)?;
    look_up_in(key, stored, tx.now, op)
}

fn look_up_in(
    key: Vec<u8>,
    stored: Option<Vec<u8>>,
    now: i64,
    op: &OperationId,
) -> Result<OperationLookup, KvError> {
    let queued_ms = now.saturating_add(millis(REPLY_RETENTION));
    let mut record = ReplyCacheRecord { lowest: 0, last_used_ms: now, queued_ms, kept: Vec::new() };
    if let Some(bytes) = &stored {
        let known = ReplyCacheRecord::decode(bytes)?;
        if known.last_used_ms.saturating_add(millis(REPLY_RETENTION)) > now {
            record = known;
        } else {
            record.queued_ms = known.queued_ms;
        }
    }
    if op.number < record.lowest.max(op.lowest_unanswered) {
        return Ok(OperationLookup::Refused(CommandRefusal::StaleOperation));
    }
    if let Some(at) = record.kept.iter().position(|(n, _)| *n == op.number) {
        return Ok(OperationLookup::Repeated(record.kept.swap_remove(at).1));
    }
    record.lowest = record.lowest.max(op.lowest_unanswered);
    let lowest = record.lowest;
    record.kept.retain(|(n, _)| *n >= lowest);
    if record.kept.len() >= UNANSWERED_OPERATIONS_MAX {
        let text = format!("{UNANSWERED_OPERATIONS_MAX} unanswered operations in a lane");
        return Ok(OperationLookup::Refused(CommandRefusal::Limit(text)));
    }
    Ok(OperationLookup::New(ReplyCache { key, stored, record }))
}

impl ReplyCache {
    /// Stores the reply to a new operation on an account.
    pub(crate) fn store_reply(
        mut self,
        account: &mut AccountEdit<'_>,
        op: &OperationId,
        reply: CachedReply,
    ) {
        let expiring = ExpiringEntry::CachedReplies(account.id, op.client, op.sequence);
        self.add(&mut *account.view, account.now, op, reply, &expiring);
        account.put(self.key, self.stored.as_deref(), self.record.encode());
    }

    /// Stores the reply to a new operation on the tables.
    pub(crate) fn store_table_reply(
        mut self,
        tx: &mut ShardTransaction<'_>,
        op: &OperationId,
        reply: CachedReply,
    ) {
        let expiring = ExpiringEntry::TableCachedReplies(op.client, op.sequence);
        self.add(&mut *tx.view, tx.now, op, reply, &expiring);
        tx.view.put(KeySpace::Index, self.key, self.record.encode());
    }

    fn add(
        &mut self,
        view: &mut dyn WriteView,
        now: i64,
        op: &OperationId,
        reply: CachedReply,
        expiring: &ExpiringEntry,
    ) {
        let at = self.record.kept.partition_point(|(n, _)| *n < op.number);
        self.record.kept.insert(at, (op.number, reply));
        self.record.last_used_ms = now;
        if self.stored.is_none() {
            let queue_key = key::expiry(self.record.queued_ms, expiring);
            view.put(KeySpace::Index, queue_key, PRESENT.to_vec());
        }
    }
}

/// Called when the expiry queue entry is due. Returns `None` if the sequence has been idle long
/// enough to expire, otherwise the record with its new time. The entry is moved only here, so that
/// an operation need not write to the expiry queue.
pub(crate) fn reschedule_expiry(
    mut record: ReplyCacheRecord,
    now: i64,
) -> Option<ReplyCacheRecord> {
    record.queued_ms = record.last_used_ms.saturating_add(millis(REPLY_RETENTION));
    (record.queued_ms > now).then_some(record)
}

#[cfg(test)]
mod tests {
    use mailrook_types::{OperationId, StoreClientId};

    use crate::{CommandRefusal, MailboxRef, limits::UNANSWERED_OPERATIONS_MAX, testing::*};

    fn op(n: u64, lowest_unanswered: u64) -> OperationId {
        OperationId { client: StoreClientId(2), sequence: 5, number: n, lowest_unanswered }
    }

    #[test]
    fn a_repeat_answers_as_before_and_changes_nothing() {
        let mut world = World::new();
        let append = append(MailboxRef::Id(INBOX), 1);
        let first = world.change_as(op(1, 1), append.clone());
        assert_eq!(world.change_as(op(1, 1), append.clone()), first);
        let second = world.change_as(op(2, 1), append.clone());
        assert_eq!(world.change_as(op(1, 1), append.clone()), first);
        assert_eq!(world.change_as(op(2, 2), append.clone()), second);
        assert_eq!(world.uids(INBOX), "1:2");
        // Once the client has said that it has seen the first two replies, these operations are
        // refused, not executed.
        world.change_as(op(3, 3), append.clone()).unwrap();
        assert_eq!(world.change_as(op(1, 1), append), Err(CommandRefusal::StaleOperation));
        assert_eq!(world.uids(INBOX), "1:3");
    }

    #[test]
    fn refusals_are_kept_too() {
        let mut world = World::new();
        let lost = append(MailboxRef::Name(name("later")), 1);
        assert_eq!(world.change_as(op(1, 1), lost.clone()), Err(CommandRefusal::NoSuchMailbox));
        world.create("later").unwrap();
        assert_eq!(world.change_as(op(1, 1), lost), Err(CommandRefusal::NoSuchMailbox));
    }

    #[test]
    fn a_lane_has_a_bounded_number_of_replies() {
        let mut world = World::new();
        let append = append(MailboxRef::Id(INBOX), 0);
        for n in 1..=UNANSWERED_OPERATIONS_MAX as u64 {
            world.change_as(op(n, 1), append.clone()).unwrap();
        }
        let next = UNANSWERED_OPERATIONS_MAX as u64 + 1;
        assert!(matches!(
            world.change_as(op(next, 1), append.clone()),
            Err(CommandRefusal::Limit(_))
        ));
        assert!(world.change_as(op(next, 2), append).is_ok());
    }
}
