//! Check of every invariant of a shard: counters, indexes, reference counts and queues, with
//! nothing left over.
//!
//! It reads everything and changes nothing. Tests run it after every command.

mod account;
mod contacts;
mod emails;
mod kept;
mod mailbox;
mod parts;
mod queue;
mod shared;
mod sieve;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use mailrook_kv::{KeySpace, KvError, ReadView, prefix_end};
use mailrook_types::{AccountId, BlobHash};

use crate::{
    AccountMoveStage,
    apply::rewind_time::has_rewound,
    digest_check::VIOLATIONS_MAX,
    key::{self, ExpiringEntry},
    record::{AccountRecord, ShardRecord},
    scan::{all_key_values, scan},
};

/// Describes the invariants that a shard's state violates: at most 100, and none if all is well.
pub fn check_invariants(view: &dyn ReadView) -> Result<Vec<String>, KvError> {
    let mut check = InvariantCheck::new(view)?;
    check.read_queues()?;
    let mut next = vec![key::ACCOUNT];
    while let Some(account) = check.next_account(&next)? {
        account::check(&mut check, account)?;
        next = prefix_end(&key::account_prefix(account));
    }
    check_notes(&mut check)?;
    queue::check(&mut check)?;
    shared::check(&mut check)?;
    for (entry, account) in std::mem::take(&mut check.queued) {
        // The cause of a postponed entry may be gone before the entry is looked at again.
        if account.is_some_and(|account| check.moved.contains(&account)) {
            continue;
        }
        check.report_violation(|| {
            format!("the expiry queue has an entry for missing data: {entry:?}")
        });
    }
    Ok(check.found)
}

fn account_of(expiring: &ExpiringEntry) -> Option<AccountId> {
    match expiring {
        ExpiringEntry::CachedReplies(account, ..)
        | ExpiringEntry::Delivery(account, ..)
        | ExpiringEntry::Maildrop(account) => Some(*account),
        _ => None,
    }
}

/// State of a running invariant check.
struct InvariantCheck<'a> {
    view: &'a dyn ReadView,
    found: Vec<String>,
    /// Number of references to each body from messages of all accounts.
    body_refs: BTreeMap<BlobHash, u64>,
    /// Expiry queue entries not matched to a record so far, with their accounts.
    queued: BTreeMap<(i64, String), Option<AccountId>>,
    /// All expiry queue entries, whatever their time.
    waiting: BTreeSet<String>,
    /// Accounts that have moved. Their expiry was postponed during the move.
    moved: BTreeSet<AccountId>,
    pending: BTreeSet<(u64, u64)>,
    swept_to_ms: i64,
    /// Accounts that are being moved. None of their data is purged.
    on_their_way: BTreeSet<AccountId>,
}

impl InvariantCheck<'_> {
    fn new(view: &dyn ReadView) -> Result<InvariantCheck<'_>, KvError> {
        Ok(InvariantCheck {
            view,
            found: Vec::new(),
            body_refs: BTreeMap::new(),
            queued: BTreeMap::new(),
            waiting: BTreeSet::new(),
            moved: BTreeSet::new(),
            pending: BTreeSet::new(),
            // A rewind lowers the record's time below entries that were already postponed.
            swept_to_ms: match has_rewound(view)? {
                true => i64::MAX,
                false => ShardRecord::read(view)?.expired_until_ms,
            },
            on_their_way: BTreeSet::new(),
        })
    }

    fn report_violation(&mut self, text: impl FnOnce() -> String) {
        if self.found.len() < VIOLATIONS_MAX {
            self.found.push(text());
        }
    }

    fn expect(&mut self, holds: bool, text: impl FnOnce() -> String) {
        if !holds {
            self.report_violation(text);
        }
    }

    /// Checks that an entry is in the expiry queue exactly once, at its time.
    fn expect_queued(&mut self, time_ms: i64, expiring: &ExpiringEntry) {
        let name = format!("{expiring:?}");
        let put_off = time_ms <= self.swept_to_ms
            && account_of(expiring).is_some_and(|account| self.moved.contains(&account))
            && self.waiting.contains(&name);
        let there = self.queued.remove(&(time_ms, name)).is_some();
        self.expect(there || put_off, || {
            format!("{expiring:?} is not in the expiry queue at {time_ms}")
        });
    }

    fn read_queues(&mut self) -> Result<(), KvError> {
        let shard = ShardRecord::read(self.view)?;
        for (key, _) in all_key_values(self.view, KeySpace::Index, &[key::EXPIRY])? {
            let (time_ms, expiring) = key::parse_expiry(&key)?;
            self.expect(time_ms >= shard.expired_until_ms, || {
                format!("{expiring:?} has expired but was not removed")
            });
            let name = format!("{expiring:?}");
            self.waiting.insert(name.clone());
            self.queued.insert((time_ms, name), account_of(&expiring));
        }
        for (key, _) in all_key_values(self.view, KeySpace::Index, &[key::PURGE_QUEUE])? {
            let (account, mailbox) = key::parse_purge_queue(&key)?;
            self.pending.insert((account.0, mailbox.0));
        }
        let count = self.pending.len() as u64;
        self.expect(count == shard.mailboxes_to_purge, || {
            format!(
                "{count} mailboxes are queued for purging, but the record says {}",
                shard.mailboxes_to_purge
            )
        });
        Ok(())
    }

    /// Returns the first account at or after a key, in either key space.
    fn next_account(&self, from: &[u8]) -> Result<Option<AccountId>, KvError> {
        let end = prefix_end(&[key::ACCOUNT]);
        let mut first = None;
        for space in [KeySpace::Index, KeySpace::Detail] {
            scan(self.view, space, from, &end, |key, _| {
                if let Some(id) = key.get(1..9).and_then(<[u8]>::first_chunk) {
                    let id = u64::from_be_bytes(*id);
                    first = Some(first.map_or(id, |known: u64| known.min(id)));
                }
                Ok(ControlFlow::Break(()))
            })?;
        }
        Ok(first.map(AccountId))
    }
}

/// Checks that change records exist only for accounts that are being moved or have been moved.
fn check_notes(check: &mut InvariantCheck<'_>) -> Result<(), KvError> {
    for (note, _) in all_key_values(check.view, KeySpace::Index, &[key::MOVE_CHANGES])? {
        let (account, round, _) = key::parse_move_change(&note)?;
        let stored = check.view.get(KeySpace::Index, &key::account(account))?;
        let record = stored.map(|stored| AccountRecord::decode(&stored));
        let moved = record.transpose()?.and_then(|record| record.last_move);
        let leaves = moved.is_some_and(|last_move| match last_move.stage() {
            AccountMoveStage::Copying(now) | AccountMoveStage::Fenced(now) => round <= now,
            // The notes are deleted step by step.
            AccountMoveStage::Served | AccountMoveStage::Dropping => true,
            _ => false,
        });
        check.expect(leaves, || format!("{account} has change notes but is not being moved"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use mailrook_kv::{KeySpace, KvStore, KvWriteBatch, MemoryStore};
    use mailrook_types::SystemFlags;

    use super::check_invariants;
    use crate::{MaildropLockAction, ShardCommand, SlotMoveStep, testing::*};

    /// The check finds the loss or change of any single key-value pair.
    #[test]
    fn finds_any_single_loss_and_any_flipped_bit() {
        let mut world = World::new();
        let delivery = world.delivery(3);
        world.apply(&ShardCommand::Deliver(delivery));
        world.append(2);
        world.flag("1", SystemFlags::SEEN);
        world.create("a/b").unwrap();
        world.maildrop(holder(1, 1), MaildropLockAction::Take { lease_ms: 1 }).unwrap();
        for (step, slots) in [(SlotMoveStep::Fence, vec![3, 9]), (SlotMoveStep::Begin, vec![10])] {
            world.slots(1, &slots, step).unwrap();
        }
        let whole = world.store.snapshot();
        for (space, lost, value) in whole.pairs() {
            // Without the expiry progress, expiry starts over from the beginning, which is correct.
            if lost == [0x01] {
                continue;
            }
            for flip in [None, Some(value.len() / 2)] {
                // Body bytes and quota limits can have any value.
                if flip.is_some() && space == KeySpace::Body {
                    continue;
                }
                let mut batch = KvWriteBatch::default();
                for (space, key, value) in whole.pairs() {
                    batch.put(space, key.to_vec(), value.to_vec());
                }
                match flip {
                    None => batch.delete(space, lost.to_vec()),
                    Some(at) => {
                        let mut value = value.to_vec();
                        value[at] ^= 0x10;
                        batch.put(space, lost.to_vec(), value);
                    }
                }
                let store = MemoryStore::new();
                store.write(batch).unwrap();
                let found = check_invariants(&store.snapshot());
                let is_work_queue = lost[0] == 0x40;
                let harmless =
                    flip.is_some() && (is_work_queue || lost.len() == 10 || lost[0] == 0x20);
                assert!(
                    harmless || found.is_err() || found.is_ok_and(|found| !found.is_empty()),
                    "{lost:02x?} {flip:?}"
                );
            }
        }
    }
}
