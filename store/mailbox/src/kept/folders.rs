//! Records of the folders that mail is deleted from.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::{Keyword, MailboxId, MailboxName, SpecialUse};

use crate::{
    FormerFolder, access,
    field_reader::Damage,
    key::{self, account_table},
    mailbox_names,
    record::{FolderNames, KeywordTable, NameRecord, PurgeNote},
    scan::{continue_if, scan_prefix},
    transaction::AccountEdit,
};

/// Maximum total length of the keywords in a note: a full mailbox's, at 16 bytes each. Later ones are
/// not kept, because each message stores its keywords by name, outside the quota.
const KEYWORD_BYTES_MAX: usize = 16 * crate::limits::KEYWORDS_MAX;

/// Records the state of a mailbox that messages are leaving, if they may be kept. By the time of
/// their purge it may have been renamed, shared or deleted, and the retention may have changed.
pub(crate) fn note_removal(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    special_use: Option<SpecialUse>,
) -> Result<(), KvError> {
    if !account.record.kept.is_keeping() {
        return Ok(());
    }
    let names = match stored_names(account, mailbox)? {
        Some(names) => names,
        None => {
            let names = FolderNames { current: name_of(account, mailbox)?, before_trash: None };
            account.put(names_key(account, mailbox), None, names.encode());
            names
        }
    };
    let is_trash = special_use == Some(SpecialUse::Trash)
        || names.current.is_usual_trash()
        || names.before_trash.is_none() && is_below_trash(account, &names.current)?;
    let note = PurgeNote {
        folder: FormerFolder {
            mailbox: Some(mailbox),
            name: names.before_trash.unwrap_or(names.current),
            acl: access::list(account.view.as_read_view(), account.id, mailbox)?,
        },
        is_trash,
        is_drafts: special_use == Some(SpecialUse::Drafts),
        has_legal_hold: account.record.kept.retention.has_legal_hold,
        keywords: keywords(account, mailbox)?,
    };
    let modseq = account.modseq().0;
    account.set(key::purge_note(account.id, mailbox, modseq), Some(note.encode()))
}

/// Deletes the note of a removal whose messages are purged.
pub(crate) fn forget_removal(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    modseq: u64,
) -> Result<(), KvError> {
    if !account.record.kept.is_used() {
        return Ok(());
    }
    account.set(key::purge_note(account.id, mailbox, modseq), None)
}

/// Records the new names of mailboxes, and the old names of those that move into the trash, which
/// is how Thunderbird deletes a folder. Must precede the rename.
pub(crate) fn note_rename(
    account: &mut AccountEdit<'_>,
    moving: &[(MailboxName, MailboxId)],
    renamed: &[(MailboxName, MailboxId)],
    (from, to): (&MailboxName, &MailboxName),
) -> Result<(), KvError> {
    if !account.record.kept.is_used() {
        return Ok(());
    }
    let below_trash = (is_below_trash(account, from)?, is_below_trash(account, to)?);
    for ((old, mailbox), (new, _)) in moving.iter().zip(renamed) {
        let before_trash = match below_trash {
            (false, true) => Some(old.clone()),
            (true, false) => None,
            _ => stored_names(account, *mailbox)?.and_then(|names| names.before_trash),
        };
        let names = FolderNames { current: new.clone(), before_trash };
        account.set(names_key(account, *mailbox), Some(names.encode()))?;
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

fn names_key(account: &AccountEdit<'_>, mailbox: MailboxId) -> Vec<u8> {
    key::mailbox_entry(account.id, account_table::FOLDER_NAMES, mailbox)
}

fn stored_names(
    account: &AccountEdit<'_>,
    mailbox: MailboxId,
) -> Result<Option<FolderNames>, KvError> {
    let stored = account.get(&names_key(account, mailbox))?;
    Ok(stored.map(|stored| FolderNames::decode(&stored)).transpose()?)
}

fn keywords(account: &AccountEdit<'_>, mailbox: MailboxId) -> Result<Vec<Keyword>, KvError> {
    let stored = account.get(&key::mailbox_entry(account.id, account_table::KEYWORDS, mailbox))?;
    let table = stored.map(|stored| KeywordTable::decode(&stored)).transpose()?;
    let (mut keywords, mut bytes) = (table.unwrap_or_default().0, 0);
    keywords.retain(|keyword| {
        bytes += keyword.as_str().len();
        bytes <= KEYWORD_BYTES_MAX
    });
    Ok(keywords)
}

/// Finds a mailbox's name by a scan of the name table.
fn name_of(account: &AccountEdit<'_>, mailbox: MailboxId) -> Result<MailboxName, KvError> {
    let view = account.view.as_read_view();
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
