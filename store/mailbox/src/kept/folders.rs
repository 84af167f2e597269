//! Records of the folders that mail is deleted from.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::{MailboxId, MailboxName, SpecialUse};

use crate::{
    FormerFolder, access, effective_rights,
    field_reader::Damage,
    key::{self, account_table},
    mailbox_names,
    record::{FormerName, NameRecord, PurgeNote},
    scan::{continue_if, scan_prefix},
    transaction::AccountEdit,
};

/// Records the state of a mailbox that messages are leaving, if they may be kept. By the time of
/// their purge it may have been renamed, shared or deleted. Returns true if it has a note.
pub(crate) fn note_removal(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    special_use: Option<SpecialUse>,
) -> Result<bool, KvError> {
    if !account.record.kept.is_keeping() {
        return Ok(false);
    }
    let key = key::mailbox_entry(account.id, account_table::PURGE_NOTE, mailbox);
    let stored = account.get(&key)?;
    let acl = access::list(account.view.as_read_view(), account.id, mailbox)?;
    let (modseq, is_drafts) = (account.modseq().0, special_use == Some(SpecialUse::Drafts));
    let note = match &stored {
        Some(stored) => {
            // The note must be true of the messages of both removals.
            let mut note = PurgeNote::decode(stored)?;
            note.folder.acl.retain_mut(|entry| {
                entry.rights = entry.rights.intersection(effective_rights(&acl, &[entry.grantee]));
                !entry.rights.is_empty()
            });
            PurgeNote { is_drafts: note.is_drafts && is_drafts, modseq, ..note }
        }
        None => {
            let name = name_of(account, mailbox)?;
            let is_trash = special_use == Some(SpecialUse::Trash) || name.is_usual_trash();
            let name = match account.get(&former_name_key(account, mailbox))? {
                Some(stored) => FormerName::decode(&stored)?.0,
                None => name,
            };
            let folder = FormerFolder { mailbox: Some(mailbox), name, acl };
            PurgeNote { folder, is_trash, is_drafts, modseq }
        }
    };
    account.put(key, stored.as_deref(), note.encode());
    Ok(true)
}

/// Deletes a mailbox's note at the end of its purge.
pub(crate) fn forget_removal(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
) -> Result<(), KvError> {
    if !account.record.kept.is_used() {
        return Ok(());
    }
    account.set(key::mailbox_entry(account.id, account_table::PURGE_NOTE, mailbox), None)
}

/// Remembers the names of mailboxes that move into the trash, which is how Thunderbird deletes a
/// folder, and forgets those of mailboxes that leave it. Must precede the rename.
pub(crate) fn note_rename(
    account: &mut AccountEdit<'_>,
    moving: &[(MailboxName, MailboxId)],
    (from, to): (&MailboxName, &MailboxName),
) -> Result<(), KvError> {
    if !account.record.kept.is_used() {
        return Ok(());
    }
    let is_deleted = is_below_trash(account, to)?;
    if is_deleted && is_below_trash(account, from)? {
        return Ok(());
    }
    for (name, mailbox) in moving {
        let former = is_deleted.then(|| FormerName(name.clone()).encode());
        account.set(former_name_key(account, *mailbox), former)?;
    }
    Ok(())
}

/// True if an ancestor of `name` has the special use `\Trash`, or is a client's own trash.
pub(crate) fn is_below_trash(
    account: &AccountEdit<'_>,
    name: &MailboxName,
) -> Result<bool, KvError> {
    for ancestor in std::iter::successors(name.parent(), MailboxName::parent) {
        let found = mailbox_names::find(account.view.as_read_view(), account.id, &ancestor)?;
        let uses = &account.record.special_uses;
        if ancestor.is_usual_trash()
            || found.is_some_and(|id| uses.contains(&(SpecialUse::Trash, id)))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

fn former_name_key(account: &AccountEdit<'_>, mailbox: MailboxId) -> Vec<u8> {
    key::mailbox_entry(account.id, account_table::FORMER_NAME, mailbox)
}

/// Finds a mailbox's name. Only the name table has it, so all but INBOX take a scan.
fn name_of(account: &AccountEdit<'_>, mailbox: MailboxId) -> Result<MailboxName, KvError> {
    let view = account.view.as_read_view();
    if mailbox_names::find(view, account.id, &MailboxName::inbox())? == Some(mailbox) {
        return Ok(MailboxName::inbox());
    }
    let prefix = key::account_table_prefix(account.id, account_table::NAME);
    let mut found = None;
    scan_prefix(
        view,
        KeySpace::Index,
        &prefix,
        |key, value| -> Result<ControlFlow<()>, KvError> {
            if NameRecord::decode(value)?.mailbox == mailbox {
                found = Some(mailbox_names::parse(&key[prefix.len()..])?);
            }
            Ok(continue_if(found.is_none()))
        },
    )?;
    Ok(found.ok_or(Damage("a mailbox's name is missing"))?)
}
