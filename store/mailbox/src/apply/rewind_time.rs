//! Rewinding of the log time after a clock ran ahead.
//!
//! Deadlines set by the wrong clock would expire far too late: a one-minute lock would last for
//! days. They are therefore moved back by the same amount as the log time, a bounded number per
//! command. A deadline that is further away than the length of the rewind is kept: it may be
//! correct, and at worst its remaining time doubles. This also keeps adjusted entries out of the
//! range that is still to be scanned.
//!
//! Cached replies, uploads and maildrop locks are not adjusted. The first two are few and only take
//! space, and locks limit their own leases.

use std::time::Duration;

use mailrook_kv::{KeySpace, KvError, ReadView, StateView};
use serde::{Deserialize, Serialize};

use super::queue::rewind_time::adjust_messages;
use crate::{
    QueuedMessageId, body,
    key::{self, ExpiringEntry},
    limits::{EXPIRY_INTERVAL, EXPIRY_UNITS_PER_COMMAND, millis},
    queue::edit,
    record::{DeduplicationRecord, PRESENT, SharedTableRecord, versioned},
    replay::CLEANED_UNTIL_MS,
    scan::first_keys,
    transaction::ShardTransaction,
};

/// Maximum distance of a deadline that a rewind adjusts: long enough for sessions and the greylist.
/// Later deadlines belong to data that is costly to lose, such as spam training data, and may
/// predate the wrong clock.
const HORIZON: Duration = Duration::from_secs(45 * 24 * 3600);

versioned!(TimeRewindRecord);

/// Record of the last rewind of the log time. It is kept after the rewind has finished, to detect a
/// retried command and for [`has_rewound`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct TimeRewindRecord {
    from_ms: i64,
    to_ms: i64,
    /// Next expiry queue key to adjust; `None` once the expiry queue is done.
    next_expiry: Option<Vec<u8>>,
    /// Next queued message to adjust; `None` once the mail queue is done.
    next_message: Option<QueuedMessageId>,
    /// First message that was queued after the rewind.
    end_message: QueuedMessageId,
}

impl TimeRewindRecord {
    fn read(view: &dyn ReadView) -> Result<Option<TimeRewindRecord>, KvError> {
        let stored = view.get(KeySpace::Index, &[key::TIME_REWIND])?;
        Ok(stored.map(|bytes| TimeRewindRecord::decode(&bytes)).transpose()?)
    }

    /// Encodes a rewind record with no deadlines left to adjust.
    fn finished() -> Vec<u8> {
        let record = TimeRewindRecord {
            from_ms: i64::MIN,
            to_ms: i64::MIN,
            next_expiry: None,
            next_message: None,
            end_message: QueuedMessageId(0),
        };
        record.encode()
    }

    fn is_unfinished(&self) -> bool {
        self.next_expiry.is_some() || self.next_message.is_some()
    }
}

/// True if a rewind of the log time still has deadlines to adjust.
pub(crate) fn is_unfinished(view: &dyn ReadView) -> Result<bool, KvError> {
    Ok(TimeRewindRecord::read(view)?.is_some_and(|rewind| rewind.is_unfinished()))
}

/// True if the shard has ever applied a rewind.
pub(crate) fn has_rewound(view: &dyn ReadView) -> Result<bool, KvError> {
    Ok(view.get(KeySpace::Index, &[key::TIME_REWIND])?.is_some())
}

/// Abandons the remaining deadline adjustments, for a partial replay.
pub(crate) fn abandon(view: &mut StateView<'_>) -> Result<(), KvError> {
    if is_unfinished(&*view)? {
        let key = vec![key::TIME_REWIND];
        view.put(KeySpace::Index, key, TimeRewindRecord::finished());
    }
    Ok(())
}

/// Starts adjusting deadlines, immediately after the log time was rewound from `from_ms`.
pub(super) fn begin(tx: &mut ShardTransaction<'_>, from_ms: i64) -> Result<(), KvError> {
    let is_partial_replay = tx.shard.expired_until_ms == CLEANED_UNTIL_MS;
    if !is_partial_replay {
        tx.shard.expired_until_ms = tx.shard.expired_until_ms.min(tx.now);
    }
    let last = TimeRewindRecord::read(tx.view.as_read_view())?;
    let is_repeated = last.as_ref().is_some_and(|last| last.from_ms == from_ms);
    if is_partial_replay || is_repeated || first_moved_ms(from_ms) <= tx.now {
        if last.is_none() {
            let (key, record) = (vec![key::TIME_REWIND], TimeRewindRecord::finished());
            tx.view.put(KeySpace::Index, key, record);
        }
        return Ok(());
    }
    let view = tx.view.as_read_view();
    let rewind = TimeRewindRecord {
        from_ms,
        to_ms: tx.now,
        next_expiry: Some(key::expiry_from(first_moved_ms(from_ms))),
        next_message: Some(QueuedMessageId(0)),
        end_message: QueuedMessageId(edit::summary(view)?.next_message),
    };
    step(tx, rewind)
}

/// Continues an unfinished rewind.
pub(super) fn resume(tx: &mut ShardTransaction<'_>) -> Result<(), KvError> {
    match TimeRewindRecord::read(tx.view.as_read_view())? {
        Some(rewind) if rewind.is_unfinished() => step(tx, rewind),
        _ => Ok(()),
    }
}

/// Returns the earliest deadline that a rewind adjusts. Entries from the last expiry interval may
/// have expired without being removed yet.
fn first_moved_ms(from_ms: i64) -> i64 {
    from_ms.saturating_sub(millis(EXPIRY_INTERVAL))
}

fn step(tx: &mut ShardTransaction<'_>, mut rewind: TimeRewindRecord) -> Result<(), KvError> {
    if let Some(first) = rewind.next_message {
        rewind.next_message = adjust_messages(tx, rewind.from_ms, first, rewind.end_message)?;
    }
    if let Some(start) = rewind.next_expiry.take() {
        let by_ms = rewind.from_ms.saturating_sub(rewind.to_ms);
        let end_ms = first_moved_ms(rewind.from_ms).saturating_add(by_ms.min(millis(HORIZON)));
        let (end, limit) = (key::expiry_from(end_ms), EXPIRY_UNITS_PER_COMMAND as usize);
        let mut keys = first_keys(tx.view.as_read_view(), &start, &end, limit + 1)?;
        if keys.len() > limit {
            rewind.next_expiry = keys.pop();
        }
        for key in keys {
            let (old_ms, expiring) = key::parse_expiry(&key)?;
            let new_ms = old_ms.saturating_sub(by_ms).max(tx.now.saturating_add(1));
            if set_deadline(tx, &expiring, old_ms, new_ms)? {
                tx.view.delete(KeySpace::Index, key);
                let moved = key::expiry(new_ms, &expiring);
                tx.view.put(KeySpace::Index, moved, PRESENT.to_vec());
            }
        }
    }
    let key = vec![key::TIME_REWIND];
    tx.view.put(KeySpace::Index, key, rewind.encode());
    Ok(())
}

/// Changes the deadline in the record of `expiring`. Returns false if the record is not changed.
fn set_deadline(
    tx: &mut ShardTransaction<'_>,
    expiring: &ExpiringEntry,
    old_ms: i64,
    new_ms: i64,
) -> Result<bool, KvError> {
    match expiring {
        ExpiringEntry::Entry(slot, table, entry) => {
            let key = key::table_entry(*slot, *table, entry);
            let Some(stored) = tx.view.get(KeySpace::Index, &key)? else {
                return Ok(false);
            };
            let mut record = SharedTableRecord::decode(&stored)?;
            record.expires_ms = Some(new_ms);
            tx.view.put(KeySpace::Index, key, record.encode());
        }
        ExpiringEntry::Body(hash) => {
            let record = body::find(tx.view.as_read_view(), hash)?;
            let Some(mut record) = record.filter(|record| record.expires_ms == Some(old_ms)) else {
                return Ok(false);
            };
            record.expires_ms = Some(new_ms);
            tx.view.put(KeySpace::Index, key::body(hash), record.encode());
        }
        ExpiringEntry::Delivery(id, mailbox, delivery) => {
            let account = tx.account(*id)?;
            let Some(mut account) = account.filter(|account| !account.record.is_moved_or_moving())
            else {
                return Ok(false);
            };
            let key = key::delivery(*id, *mailbox, delivery);
            let Some(stored) = account.get(&key)? else {
                return Ok(false);
            };
            let mut record = DeduplicationRecord::decode(&stored)?;
            if record.expires_ms != old_ms {
                return Ok(false);
            }
            record.expires_ms = new_ms;
            account.put(key, Some(stored.as_slice()), record.encode());
            account.commit();
        }
        _ => return Ok(false),
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use mailrook_kv::{KvStore, StateMachine};
    use mailrook_types::{Timestamp, Uid};

    use super::*;
    use crate::{
        AccountOperation, DeduplicationKey, DeliveryAckConfirmation, ShardCommand,
        ShardStateMachine, SharedTableCommand, SharedTableId, SharedTableOp, has_overdue_cleanup,
        testing::*,
    };

    const DAY_MS: i64 = 86_400_000;
    const TABLE: SharedTableId = SharedTableId(7);

    fn put(world: &mut World, keys: std::ops::Range<u16>, life_ms: i64) {
        let op =
            SharedTableOp::Put { value: vec![1], expires: Some(Timestamp(world.now + life_ms)) };
        let ops = keys.map(|key| (TABLE, key.to_be_bytes().to_vec(), op.clone()));
        let (op, ops) = (world.op(), ops.collect());
        world.apply(&ShardCommand::Table(SharedTableCommand { op, ops }));
    }

    fn stored(world: &World, tag: u8) -> usize {
        let keys = first_keys(&world.store.snapshot(), &[tag], &[tag + 1], usize::MAX);
        keys.unwrap().len()
    }

    fn clean_up(world: &mut World) {
        while has_overdue_cleanup(&world.store.snapshot(), world.now).unwrap() {
            world.apply(&ShardCommand::Tick);
            world.now += 1_000;
        }
    }

    fn rewind(world: &mut World, by_ms: i64) {
        let from = Timestamp(world.now);
        world.now -= by_ms;
        world.apply(&ShardCommand::RewindTime { from });
    }

    #[test]
    fn only_the_rewind_command_sets_the_time_back() {
        let from = Timestamp(9);
        let rewind = ShardCommand::RewindTime { from }.encode();
        assert_eq!(ShardStateMachine.log_time_at(9, 5, &rewind), 5);
        let tick = ShardCommand::Tick.encode();
        assert_eq!(ShardStateMachine.log_time_at(9, 5, &tick), 9);
        assert_eq!(ShardStateMachine.log_time_at(5, 9, &tick), 9);
    }

    #[test]
    fn record_of_version_1_is_read() {
        let expected = TimeRewindRecord {
            from_ms: 9,
            to_ms: 5,
            next_expiry: Some(vec![0x40]),
            next_message: None,
            end_message: QueuedMessageId(3),
        };
        let sample = [0, 18, 10, 1, 1, 0x40, 0, 3];
        assert_eq!(TimeRewindRecord::decode(&sample).unwrap(), expected);
    }

    #[test]
    fn deadlines_keep_their_spans_across_a_rewind() {
        let mut world = World::new();
        put(&mut world, 0..1, 400 * DAY_MS);
        world.now += 300 * DAY_MS;
        for first in [100, 200, 300] {
            put(&mut world, first..first + 100, 900_000);
        }
        world.append(1);
        let (mailbox, uids) = (INBOX, set("1"));
        world.change(AccountOperation::Remove { mailbox, uids }).unwrap();
        clean_up(&mut world);

        rewind(&mut world, 300 * DAY_MS);
        assert!(is_unfinished(&world.store.snapshot()).unwrap());
        clean_up(&mut world);
        // An entry with a time that the log has had before.
        put(&mut world, 1..2, 1_000);
        world.now += 600_000;
        clean_up(&mut world);
        assert_eq!((stored(&world, key::TABLE), stored(&world, key::BODY)), (301, 1));
        world.now += 200 * DAY_MS;
        clean_up(&mut world);
        assert_eq!((stored(&world, key::TABLE), stored(&world, key::BODY)), (1, 0));
    }

    #[test]
    fn message_sent_again_after_a_rewind_is_delivered() {
        let mut world = World::new();
        let transmit = |world: &mut World| {
            let (delivery, begun) = (world.delivery(7), Some(Timestamp(world.now)));
            world.apply(&ShardCommand::DeliverTransmission { delivery, begun });
        };
        world.now += 2 * DAY_MS;
        transmit(&mut world);
        world.apply(&ShardCommand::Confirm(vec![DeliveryAckConfirmation {
            account: ACCOUNT,
            mailbox: INBOX,
            uid: Uid::new(1).unwrap(),
            key: DeduplicationKey([7; 32]),
        }]));
        rewind(&mut world, 2 * DAY_MS);
        transmit(&mut world);
        assert_eq!(world.uids(INBOX), "1:2");
    }

    /// The time goes back without a rewind, as it does for an account that comes from a shard whose log is ahead.
    #[test]
    fn future_acceptance_is_stale_only_on_a_rewound_shard() {
        let mut world = World::new();
        let transmit = |world: &mut World| {
            let (delivery, begun) = (world.delivery(7), Some(Timestamp(world.now)));
            world.apply(&ShardCommand::DeliverTransmission { delivery, begun });
        };
        transmit(&mut world);
        world.now -= 1_000;
        world.apply(&ShardCommand::Confirm(vec![DeliveryAckConfirmation {
            account: ACCOUNT,
            mailbox: INBOX,
            uid: Uid::new(1).unwrap(),
            key: DeduplicationKey([7; 32]),
        }]));
        transmit(&mut world);
        assert_eq!(world.uids(INBOX), "1");
        world.apply(&ShardCommand::RewindTime { from: Timestamp(0) });
        transmit(&mut world);
        assert_eq!(world.uids(INBOX), "1:2");
    }
}
