//! Changes to entries of the cluster-wide tables.

use std::collections::BTreeSet;

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::Timestamp;

use crate::{
    CommandRefusal, MovedTableEntry, ShardReply, SharedTableCommand, SharedTableId, SharedTableOp,
    SharedTableReply,
    key::{self, ExpiringEntry},
    record::{CachedReply, PRESENT, SharedTableRecord},
    reply_cache::{self, OperationLookup},
    slot_of_table_key, table_index, table_slots,
    transaction::{ShardTransaction, WriteView},
};

/// Applies the table changes, exactly once.
pub(crate) fn apply(
    tx: &mut ShardTransaction<'_>,
    command: &SharedTableCommand,
) -> Result<Result<Vec<SharedTableReply>, CommandRefusal>, KvError> {
    let cache = match reply_cache::look_up_for_tables(tx, &command.op)? {
        OperationLookup::New(cache) => cache,
        OperationLookup::Refused(refusal) => return Ok(Err(refusal)),
        OperationLookup::Repeated(kept) => return decode_cached_reply(kept),
    };
    // A refusal is cached like any other reply. Otherwise, if the slot moved back, a delayed retry
    // would be executed here although the client has since applied the change on the other shard.
    let outcome = match find_missing_slot(tx, command)? {
        Some(slot) => Err(CommandRefusal::SlotNotHere(slot)),
        None => Ok(change_all(tx, command)?),
    };
    let reply = ShardReply::Table(outcome.clone()).encode();
    cache.store_table_reply(tx, &command.op, CachedReply::Reply(reply));
    Ok(outcome)
}

/// Returns a table slot that the command uses but that is not on this shard, if there is one.
fn find_missing_slot(
    tx: &ShardTransaction<'_>,
    command: &SharedTableCommand,
) -> Result<Option<u16>, KvError> {
    let keys = command.ops.iter();
    let slots: BTreeSet<u16> = keys.map(|(table, key, _)| slot_of_table_key(*table, key)).collect();
    for slot in slots {
        if !table_slots::is_here(tx.view.as_read_view(), slot)? {
            return Ok(Some(slot));
        }
    }
    Ok(None)
}

/// Writes a table entry that was received in a slot move.
pub(super) fn install(
    view: &mut dyn WriteView,
    now: i64,
    coming: &MovedTableEntry,
) -> Result<(), KvError> {
    let mut entry = TableEntryEdit::open(view, now, coming.table, &coming.key)?;
    entry.set(coming.value.clone(), coming.expires);
    entry.commit(view, now);
    Ok(())
}

/// Returns the value of an entry, unless it has expired. The slot must be on this shard.
pub(super) fn current_value(
    tx: &ShardTransaction<'_>,
    table: SharedTableId,
    key: &[u8],
) -> Result<Option<Vec<u8>>, KvError> {
    let entry = TableEntryEdit::open(tx.view, tx.now, table, key)?;
    Ok(entry.live.map(|record| record.value))
}

/// Sets an entry. The slot must be on this shard.
pub(super) fn set(
    tx: &mut ShardTransaction<'_>,
    table: SharedTableId,
    key: &[u8],
    value: Vec<u8>,
    expires: Timestamp,
) -> Result<(), KvError> {
    let mut entry = TableEntryEdit::open(tx.view, tx.now, table, key)?;
    entry.set(value, Some(expires));
    entry.commit(tx.view, tx.now);
    Ok(())
}

/// Removes an entry. The slot must be on this shard.
pub(super) fn remove(
    tx: &mut ShardTransaction<'_>,
    table: SharedTableId,
    key: &[u8],
) -> Result<(), KvError> {
    let mut entry = TableEntryEdit::open(tx.view, tx.now, table, key)?;
    entry.live = None;
    entry.commit(tx.view, tx.now);
    Ok(())
}

/// Decodes the cached reply from an operation's first execution.
fn decode_cached_reply(
    kept: CachedReply,
) -> Result<Result<Vec<SharedTableReply>, CommandRefusal>, KvError> {
    if let CachedReply::Reply(bytes) = kept
        && let ShardReply::Table(outcome) = ShardReply::decode(&bytes)?
    {
        return Ok(outcome);
    }
    let text = "a cached reply to a table change has the wrong type";
    Err(KvError::Damaged(text.to_owned()))
}

/// Executes the changes in order, each independently.
fn change_all(
    tx: &mut ShardTransaction<'_>,
    command: &SharedTableCommand,
) -> Result<Vec<SharedTableReply>, KvError> {
    let mut replies = Vec::with_capacity(command.ops.len());
    for (table, key, op) in &command.ops {
        let mut entry = TableEntryEdit::open(tx.view, tx.now, *table, key)?;
        replies.push(change(&mut entry, op));
        entry.commit(tx.view, tx.now);
    }
    Ok(replies)
}

fn change(entry: &mut TableEntryEdit, op: &SharedTableOp) -> SharedTableReply {
    match op {
        SharedTableOp::Put { value, expires } => entry.set(value.clone(), *expires),
        SharedTableOp::CompareAndPut { expected, value, expires } => {
            let present = entry.live.as_ref().map(|record| &record.value);
            if present != expected.as_ref() {
                return SharedTableReply::Mismatch(present.cloned());
            }
            entry.set(value.clone(), *expires);
        }
        SharedTableOp::Add { delta, expires } => {
            let before = match &entry.live {
                None => 0,
                Some(record) => match record.value.as_slice().try_into() {
                    Ok(bytes) => i64::from_le_bytes(bytes),
                    Err(_) => return SharedTableReply::NotACounter,
                },
            };
            let after = before.saturating_add(*delta);
            entry.set(after.to_le_bytes().to_vec(), *expires);
            return SharedTableReply::Done(Some(after));
        }
        SharedTableOp::Delete => entry.live = None,
    }
    SharedTableReply::Done(None)
}

/// Table entry that a command is modifying.
struct TableEntryEdit {
    slot: u16,
    table: SharedTableId,
    key: Vec<u8>,
    stored: Option<SharedTableRecord>,
    /// Current record; `None` once it has expired.
    live: Option<SharedTableRecord>,
    /// True if writing the entry has to add it to the table index.
    needs_index_key: bool,
}

impl TableEntryEdit {
    fn open(
        view: &dyn WriteView,
        now: i64,
        table: SharedTableId,
        key: &[u8],
    ) -> Result<TableEntryEdit, KvError> {
        let slot = slot_of_table_key(table, key);
        let stored = match view.get(KeySpace::Index, &key::table_entry(slot, table, key))? {
            Some(bytes) => Some(SharedTableRecord::decode(&bytes)?),
            None => None,
        };
        let live = stored.clone().filter(|record| !record.has_expired(now));
        Ok(TableEntryEdit {
            slot,
            table,
            key: key.to_vec(),
            needs_index_key: stored.is_none()
                && table_index::is_maintained(view.as_read_view(), table)?,
            stored,
            live,
        })
    }

    fn set(&mut self, value: Vec<u8>, expires: Option<Timestamp>) {
        let expires_ms = expires.map(|at| at.0);
        self.live = Some(SharedTableRecord { value, expires_ms });
    }

    /// Writes the entry. An entry that has already expired is not written.
    fn commit(self, view: &mut dyn WriteView, now: i64) {
        let live = self.live.filter(|record| !record.has_expired(now));
        if live == self.stored {
            return;
        }
        let expiring = ExpiringEntry::Entry(self.slot, self.table, self.key);
        let old_expiry = self.stored.as_ref().and_then(|record| record.expires_ms);
        let new_expiry = live.as_ref().and_then(|record| record.expires_ms);
        if old_expiry != new_expiry {
            if let Some(at) = old_expiry {
                view.delete(KeySpace::Index, key::expiry(at, &expiring));
            }
            if let Some(at) = new_expiry {
                view.put(KeySpace::Index, key::expiry(at, &expiring), PRESENT.to_vec());
            }
        }
        let ExpiringEntry::Entry(slot, table, key) = expiring else {
            return;
        };
        let Some(record) = live else {
            table_index::delete_entry(view, slot, table, &key);
            return;
        };
        if self.needs_index_key {
            table_index::insert(view, table, &key);
        }
        view.put(KeySpace::Index, key::table_entry(slot, table, &key), record.encode());
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::{OperationId, Timestamp};

    use crate::{
        ShardAnswer, ShardCommand, ShardQuery, ShardReply, SharedTableCommand, SharedTableId,
        SharedTableOp, SharedTableReply, testing::World,
    };

    fn run(world: &mut World, op: SharedTableOp) -> SharedTableReply {
        let command = command(world.op(), op);
        match world.apply(&command) {
            ShardReply::Table(Ok(mut replies)) => replies.remove(0),
            other => panic!("not a table's reply: {other:?}"),
        }
    }

    fn command(op: OperationId, change: SharedTableOp) -> ShardCommand {
        let ops = vec![(SharedTableId(1), b"key".to_vec(), change)];
        ShardCommand::Table(SharedTableCommand { op, ops })
    }

    fn value(world: &World) -> ShardAnswer {
        world.ask(&ShardQuery::TableGet { table: SharedTableId(1), key: b"key".to_vec() })
    }

    #[test]
    fn a_repeat_answers_as_before_and_changes_nothing() {
        let mut world = World::new();
        let add = command(world.op(), SharedTableOp::Add { delta: 2, expires: None });
        let counted = ShardReply::Table(Ok(vec![SharedTableReply::Done(Some(2))]));
        assert_eq!(world.apply(&add), counted);
        assert_eq!(world.apply(&add), counted);
        let put = |expected: Option<&[u8]>, value: &[u8]| SharedTableOp::CompareAndPut {
            expected: expected.map(<[u8]>::to_vec),
            value: value.to_vec(),
            expires: None,
        };
        let two = 2i64.to_le_bytes();
        let take = command(world.op(), put(Some(&two), b"mine"));
        let taken = ShardReply::Table(Ok(vec![SharedTableReply::Done(None)]));
        assert_eq!(world.apply(&take), taken);
        assert_eq!(world.apply(&take), taken, "it does not meet its own value");
        // A change made by another client in between is kept.
        assert_eq!(run(&mut world, put(Some(b"mine"), b"theirs")), SharedTableReply::Done(None));
        world.apply(&take);
        assert_eq!(value(&world), ShardAnswer::TableValue(Some(b"theirs".to_vec())));
    }

    #[test]
    fn kept_replies_are_forgotten() {
        let mut world = World::new();
        let before = world.pairs();
        for n in 0..10 {
            let op = OperationId { sequence: 100 + n, ..world.op() };
            world.apply(&command(op, SharedTableOp::Delete));
        }
        // The cached reply and its expiry queue entry.
        assert_eq!(world.pairs(), before + 20);
        world.now += 2 * 86_400_000;
        world.apply(&ShardCommand::Tick);
        // The entries that came with the creation of the account are gone too.
        assert_eq!(world.pairs(), before - 2);
    }

    #[test]
    fn counts_until_it_expires() {
        let mut world = World::new();
        let expires = Some(Timestamp(world.now + 100));
        let add = SharedTableOp::Add { delta: 2, expires };
        assert_eq!(run(&mut world, add.clone()), SharedTableReply::Done(Some(2)));
        assert_eq!(run(&mut world, add), SharedTableReply::Done(Some(4)));
        world.now += 100;
        let add = SharedTableOp::Add { delta: -1, expires: None };
        assert_eq!(run(&mut world, add), SharedTableReply::Done(Some(-1)));
    }

    #[test]
    fn compares_before_it_puts() {
        let mut world = World::new();
        let put = |expected: Option<&[u8]>, value: &[u8]| SharedTableOp::CompareAndPut {
            expected: expected.map(<[u8]>::to_vec),
            value: value.to_vec(),
            expires: None,
        };
        assert_eq!(run(&mut world, put(None, b"a")), SharedTableReply::Done(None));
        assert_eq!(
            run(&mut world, put(None, b"b")),
            SharedTableReply::Mismatch(Some(b"a".to_vec()))
        );
        assert_eq!(run(&mut world, put(Some(b"a"), b"b")), SharedTableReply::Done(None));
        assert_eq!(
            run(&mut world, SharedTableOp::Add { delta: 1, expires: None }),
            SharedTableReply::NotACounter
        );
    }
}
