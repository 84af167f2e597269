//! Access control lists of mailboxes (RFC 4314).
//!
//! A list is stored under the mailbox's ID, so RENAME does not affect it, and is deleted atomically
//! with the mailbox. Accounts are listed by ID, which is never reused: a new user with a removed
//! user's address inherits none of that user's rights.

use mailrook_kv::{KeySpace, KvError, ReadView, decrease_counter};
use mailrook_types::{AccountId, MailboxId, MailboxName};

use crate::{
    AclEntry, CommandRefusal,
    key::{self, account_table},
    limits::ACCOUNT_ACCESS_ENTRIES_MAX,
    mailbox_names,
    record::{AclRecord, AclUsage},
    transaction::{AccountEdit, HandlerResult},
};

/// Returns a mailbox's ACL, sorted by grantee; empty if the mailbox is not shared.
pub(crate) fn list(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: MailboxId,
) -> Result<Vec<AclEntry>, KvError> {
    let key = key::mailbox_entry(account, account_table::ACCESS, mailbox);
    match view.get(KeySpace::Index, &key)? {
        Some(stored) => Ok(AclRecord::decode(&stored)?.0),
        None => Ok(Vec::new()),
    }
}

/// Counts the entries in all of the account's ACLs.
pub(crate) fn usage(view: &dyn ReadView, account: AccountId) -> Result<AclUsage, KvError> {
    match view.get(KeySpace::Index, &key::access_usage(account))? {
        Some(stored) => Ok(AclUsage::decode(&stored)?),
        None => Ok(AclUsage::default()),
    }
}

/// Refuses if `count` more entries would exceed the account's limit on access list entries.
pub(crate) fn require_room(account: &AccountEdit<'_>, count: usize) -> HandlerResult<()> {
    let used = usage(account.view.as_read_view(), account.id)?.0 as usize;
    if count > 0 && used + count > ACCOUNT_ACCESS_ENTRIES_MAX as usize {
        let text = format!(
            "{ACCOUNT_ACCESS_ENTRIES_MAX} users that the mailboxes of an account are shared with, each counted with each mailbox"
        );
        return Err(CommandRefusal::Limit(text).into());
    }
    Ok(())
}

/// Writes a mailbox's ACL, or removes it if it is empty.
pub(crate) fn write_list(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    entries: Vec<AclEntry>,
) -> Result<(), KvError> {
    let key = key::mailbox_entry(account.id, account_table::ACCESS, mailbox);
    let stored = account.get(&key)?;
    let before = match &stored {
        Some(stored) => AclRecord::decode(stored)?.0.len(),
        None => 0,
    };
    update_usage(account, before, entries.len())?;
    match stored {
        Some(stored) if entries.is_empty() => account.delete(key, &stored),
        None if entries.is_empty() => {}
        stored => account.put(key, stored.as_deref(), AclRecord(entries).encode()),
    }
    Ok(())
}

/// Updates the account's count of ACL entries after an ACL has changed.
fn update_usage(account: &mut AccountEdit<'_>, before: usize, after: usize) -> Result<(), KvError> {
    if before == after {
        return Ok(());
    }
    let key = key::access_usage(account.id);
    let stored = account.get(&key)?;
    let used = match &stored {
        Some(stored) => AclUsage::decode(stored)?.0,
        None => 0,
    };
    // Both numbers are within the limit of one list.
    let used = decrease_counter(used + after as u32, before as u32);
    match stored {
        Some(stored) if used == 0 => account.delete(key, &stored),
        None if used == 0 => {}
        stored => account.put(key, stored.as_deref(), AclUsage(used).encode()),
    }
    Ok(())
}

/// Refuses if the ACLs that new mailboxes inherit from their parents would exceed the account's
/// limit.
pub(crate) fn require_room_for<'n>(
    account: &AccountEdit<'_>,
    names: impl Iterator<Item = &'n MailboxName>,
) -> HandlerResult<()> {
    let (mut each, mut all) = (0, 0);
    for name in names {
        // Otherwise the parent is new as well, and has the same list.
        if let Some(entries) = parent_list(account, name)? {
            each = entries.len();
        }
        all += each;
    }
    require_room(account, all)
}

/// Copies the parent's ACL to a new mailbox, as Dovecot and Cyrus do, so that everything in a
/// shared folder is shared.
pub(crate) fn inherit_from_parent(
    account: &mut AccountEdit<'_>,
    name: &MailboxName,
    mailbox: MailboxId,
) -> Result<(), KvError> {
    match parent_list(account, name)? {
        Some(entries) if !entries.is_empty() => write_list(account, mailbox, entries),
        _ => Ok(()),
    }
}

/// Returns the ACL of the parent mailbox, if there is one.
fn parent_list(
    account: &AccountEdit<'_>,
    name: &MailboxName,
) -> Result<Option<Vec<AclEntry>>, KvError> {
    let view = account.view.as_read_view();
    let Some(parent) = name.parent() else {
        return Ok(None);
    };
    match mailbox_names::find(view, account.id, &parent)? {
        Some(parent) => list(view, account.id, parent).map(Some),
        None => Ok(None),
    }
}
