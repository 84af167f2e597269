//! Mailboxes that assigned UIDs between a rollback and its detection, or in entries that another leader
//! may have replaced. Clients may know other messages by those UIDs, so UIDVALIDITY must grow
//! (RFC 9051 §2.3.1.1). POP3 UIDLs derive from it.

use std::{collections::BTreeSet, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError, KvWriteBatch, ReadView, ScanDirection, WriteOp, prefix_end};
use mailrook_types::{AccountId, MailboxId, UidValidity};

use crate::{
    field_reader::Damage,
    key::{self, account_table},
    mailbox_edit::MailboxEdit,
    mailbox_names,
    record::{AccountRecord, AccountStatus, IndexRecord, ShardRecord},
    scan::{first_keys, scan_in},
    transaction::{ShardTransaction, split_refusal},
};

/// Number of times that the shard has [skipped](crate::ShardCommand::SkipNumbers) its numbers.
pub fn skip_count(view: &dyn ReadView) -> Result<u32, KvError> {
    Ok(ShardRecord::read(view)?.skips.0)
}

/// Lists the mailboxes whose last message was saved after the log time `since_ms`. A reused UID
/// whose message is gone again misleads no client. Includes accounts that are fenced for a move.
pub fn mailboxes_with_uids_since(
    view: &dyn ReadView,
    since_ms: i64,
) -> Result<Vec<(AccountId, MailboxId)>, KvError> {
    let (mut start, end) = (vec![key::ACCOUNT], [key::ACCOUNT + 1]);
    let mut found = Vec::new();
    while let Some(first) = first_keys(view, &start, &end, 1)?.pop() {
        let id = first[1..].first_chunk::<8>();
        let id = id.ok_or(Damage("a key of an account is too short"))?;
        let account = AccountId(u64::from_be_bytes(*id));
        start = prefix_end(&key::account_prefix(account));
        let Some(record) = view.get(KeySpace::Index, &key::account(account))? else {
            continue;
        };
        if !assigns_uids(&AccountRecord::decode(&record)?) {
            continue;
        }
        for (_, mailbox) in mailbox_names::by_prefix(view, account, "")? {
            if last_saved_ms(view, account, mailbox)? > Some(since_ms) {
                found.push((account, mailbox));
            }
        }
    }
    Ok(found)
}

/// Lists the mailboxes in which `writes` assign UIDs.
pub fn mailboxes_with_new_uids(
    before: &dyn ReadView,
    writes: &KvWriteBatch,
) -> Result<BTreeSet<(AccountId, MailboxId)>, KvError> {
    let mut found = BTreeSet::new();
    for (space, key, write) in writes.iter() {
        let Some(id) = key.strip_prefix(&[key::ACCOUNT]).and_then(<[u8]>::first_chunk) else {
            continue;
        };
        let account = AccountId(u64::from_be_bytes(*id));
        if space == KeySpace::Index
            && *write != WriteOp::Delete
            && key::account_table_of(account, key) == Some(account_table::INDEX)
            && before.get(space, key)?.is_none()
            // A move that copies the account here assigns none.
            && serves_account(before, account)?
        {
            found.insert((account, key::mailbox_and_uid(account, key)?.0));
        }
    }
    Ok(found)
}

/// True if the account belongs to this shard, and is not fenced for a move.
pub fn serves_account(view: &dyn ReadView, account: AccountId) -> Result<bool, KvError> {
    match view.get(KeySpace::Index, &key::account(account))? {
        Some(record) => Ok(!AccountRecord::decode(&record)?.is_moved_or_moving()),
        None => Ok(false),
    }
}

/// Applies [`RenewUidValidity`](crate::ShardCommand::RenewUidValidity).
pub(crate) fn renew_uid_validity(
    tx: &mut ShardTransaction<'_>,
    account: AccountId,
    mailbox: MailboxId,
) -> Result<(), KvError> {
    let Some(mut account) = tx.account(account)? else {
        return Ok(());
    };
    if !assigns_uids(&account.record) || account.record.is_moved_or_moving() {
        return Ok(());
    }
    let Ok(mut mailbox) = split_refusal(MailboxEdit::open(&account, mailbox))? else {
        return Ok(());
    };
    let next = mailbox_names::next_uid_validity(&mut account);
    // An adopted value can be above all that the account has assigned. Each rollback has its own count.
    let above = mailbox.record.uid_validity.get().saturating_add(account.record.skips.0.max(1));
    mailbox.record.uid_validity = UidValidity::new(next.get().max(above)).unwrap_or(next);
    // Wakes the sessions that have selected the mailbox.
    mailbox.record.highest_modseq = account.modseq();
    mailbox.commit(&mut account);
    account.commit();
    Ok(())
}

/// False if the account is not complete here, or takes its UIDs from the source of a migration.
fn assigns_uids(account: &AccountRecord) -> bool {
    account.status == AccountStatus::Live
        && account.last_move.is_none_or(|last| !last.is_partial())
        && account.adoption.period().is_none()
}

fn last_saved_ms(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: MailboxId,
) -> Result<Option<i64>, KvError> {
    let start = key::mailbox_entry(account, account_table::INDEX, mailbox);
    let (end, mut saved_ms) = (prefix_end(&start), None);
    let range = (start.as_slice(), end.as_slice());
    scan_in(view, KeySpace::Index, range, ScanDirection::Backward, |_, value| {
        saved_ms = Some(IndexRecord::decode(value)?.saved_ms);
        Ok(ControlFlow::Break(()))
    })?;
    Ok(saved_ms)
}

#[cfg(test)]
mod tests {
    use mailrook_kv::KvStore;
    use mailrook_types::SystemFlags;

    use super::*;
    use crate::{
        AccountMoveStep, MoveFencingToken, ShardCommand,
        testing::{ACCOUNT, INBOX, World},
    };

    const RENEW: ShardCommand = ShardCommand::RenewUidValidity { account: ACCOUNT, mailbox: INBOX };

    #[test]
    fn only_mailboxes_with_new_messages_may_have_reused_uids() {
        let mut world = World::new();
        world.create("empty").unwrap();
        world.append(2);
        let since_ms = world.now;
        let found =
            |world: &World| mailboxes_with_uids_since(&world.store.snapshot(), since_ms).unwrap();
        world.flag("2", SystemFlags::DELETED);
        assert!(found(&world).is_empty());
        world.append(1);
        assert_eq!(found(&world), [(ACCOUNT, INBOX)]);
    }

    #[test]
    fn only_writes_that_add_a_message_assign_uids() {
        let mut world = World::new();
        world.create("other").unwrap();
        world.append(2);
        let before = world.store.snapshot();
        let found = |world: &World| {
            let (after, mut writes) = (world.store.snapshot(), KvWriteBatch::default());
            let all = after.scan(
                KeySpace::Index,
                &[],
                &[0xff],
                ScanDirection::Forward,
                &mut |key, value| {
                    writes.put(KeySpace::Index, key.to_vec(), value.to_vec());
                    ControlFlow::Continue(())
                },
            );
            all.and_then(|()| mailboxes_with_new_uids(&before, &writes)).unwrap()
        };
        world.flag("2", SystemFlags::DELETED);
        assert!(found(&world).is_empty());
        world.append(1);
        assert_eq!(found(&world), [(ACCOUNT, INBOX)].into());
    }

    #[test]
    fn renewal_raises_uid_validity_and_keeps_the_messages() {
        let mut world = World::new();
        world.append(2);
        world.apply(&ShardCommand::SkipNumbers);
        assert_eq!(skip_count(&world.store.snapshot()).unwrap(), 1);
        let (before, messages) = (world.status(INBOX), world.index(INBOX));
        world.apply(&RENEW);
        let after = world.status(INBOX);
        assert!(after.uid_validity.get() > before.uid_validity.get());
        assert!(after.highest_modseq > before.highest_modseq);
        assert_eq!(world.index(INBOX), messages);
        World::empty().apply(&RENEW);
    }

    #[test]
    fn fenced_account_is_listed_and_renewed_once_it_is_served() {
        let mut world = World::new();
        world.append(1);
        let before = world.status(INBOX).uid_validity;
        let by = MoveFencingToken { move_id: 1, takeover: 0 };
        let start = AccountMoveStep::StartCopyRound { round: 1, noted_from: 1 };
        world.moving(by, start).unwrap();
        world.moving(by, AccountMoveStep::Fence).unwrap();
        let found = mailboxes_with_uids_since(&world.store.snapshot(), -1).unwrap();
        assert_eq!(found, [(ACCOUNT, INBOX)]);
        assert!(!serves_account(&world.store.snapshot(), ACCOUNT).unwrap());
        world.apply(&RENEW);
        world.moving(by, AccountMoveStep::Return).unwrap();
        assert_eq!(world.status(INBOX).uid_validity, before);
        assert!(serves_account(&world.store.snapshot(), ACCOUNT).unwrap());
        world.apply(&RENEW);
        assert_ne!(world.status(INBOX).uid_validity, before);
    }

    #[test]
    fn renewal_keeps_its_encoding() {
        assert_eq!(RENEW.encode(), [0, 16, 1, 1]);
    }
}
