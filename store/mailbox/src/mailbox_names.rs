//! Mailbox names and subscriptions, and creation and deletion of mailboxes.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, decrease_counter};
use mailrook_types::{AccountId, MailboxId, MailboxName, ModSeq, SpecialUse, UidValidity};

use crate::{
    CommandRefusal, MailboxRef, access, emails, kept,
    key::{self, account_table},
    limits::{DELETED_MAILBOXES_MAX, MAILBOXES_MAX, SUBSCRIPTIONS_MAX},
    mailbox_edit::MailboxEdit,
    record::{MailboxRecord, NameHistory, NameRecord, PRESENT},
    scan::scan_prefix,
    transaction::{AccountEdit, HandlerResult},
};

/// Returns the ID of the mailbox with this name.
pub(crate) fn find(
    view: &dyn ReadView,
    account: AccountId,
    name: &MailboxName,
) -> Result<Option<MailboxId>, KvError> {
    match view.get(KeySpace::Index, &key::name(account, name))? {
        Some(bytes) => Ok(Some(NameRecord::decode(&bytes)?.mailbox)),
        None => Ok(None),
    }
}

/// Returns the ID of the mailbox with this name, or refuses if there is none.
pub(crate) fn require_mailbox(
    account: &AccountEdit<'_>,
    name: &MailboxName,
) -> HandlerResult<MailboxId> {
    let found = find(account.view.as_read_view(), account.id, name)?;
    Ok(found.ok_or(CommandRefusal::NoSuchMailbox)?)
}

/// Refuses if a mailbox with this name already exists.
pub(crate) fn require_free(account: &AccountEdit<'_>, name: &MailboxName) -> HandlerResult<()> {
    match find(account.view.as_read_view(), account.id, name)? {
        None => Ok(()),
        Some(_) => Err(CommandRefusal::MailboxExists.into()),
    }
}

/// Opens a mailbox for changes.
pub(crate) fn open_mailbox(
    account: &AccountEdit<'_>,
    mailbox: &MailboxRef,
) -> HandlerResult<MailboxEdit> {
    let id = match mailbox {
        MailboxRef::Id(id) => *id,
        MailboxRef::Name(name) => require_mailbox(account, name)?,
        MailboxRef::Kept { .. } => return Err(CommandRefusal::NoSuchMailbox.into()),
    };
    MailboxEdit::open(account, id)
}

/// Lists the mailboxes below `ancestor`, ascending by name.
pub(crate) fn descendants(
    account: &AccountEdit<'_>,
    ancestor: &MailboxName,
) -> Result<Vec<(MailboxName, MailboxId)>, KvError> {
    list(account.view.as_read_view(), account.id, &key::names_below(account.id, ancestor))
}

/// Lists all mailboxes, ascending by name.
pub(crate) fn all(
    view: &dyn ReadView,
    account: AccountId,
) -> Result<Vec<(MailboxName, MailboxId)>, KvError> {
    by_prefix(view, account, "")
}

/// Lists the mailboxes whose names begin with `prefix`, ascending by name.
pub(crate) fn by_prefix(
    view: &dyn ReadView,
    account: AccountId,
    prefix: &str,
) -> Result<Vec<(MailboxName, MailboxId)>, KvError> {
    let mut key = key::account_table_prefix(account, account_table::NAME);
    key.extend_from_slice(prefix.as_bytes());
    list(view, account, &key)
}

fn list(
    view: &dyn ReadView,
    account: AccountId,
    prefix: &[u8],
) -> Result<Vec<(MailboxName, MailboxId)>, KvError> {
    let name_at = key::account_table_prefix(account, account_table::NAME).len();
    let mut found = Vec::new();
    scan_prefix(view, KeySpace::Index, prefix, |key, value| {
        found.push((parse(&key[name_at..])?, NameRecord::decode(value)?.mailbox));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Lists the subscribed names that begin with `prefix`, ascending.
pub(crate) fn subscriptions(
    view: &dyn ReadView,
    account: AccountId,
    prefix: &str,
) -> Result<Vec<MailboxName>, KvError> {
    let mut key_prefix = key::account_table_prefix(account, account_table::SUBSCRIPTION);
    let name_at = key_prefix.len();
    key_prefix.extend_from_slice(prefix.as_bytes());
    let mut found = Vec::new();
    scan_prefix(view, KeySpace::Index, &key_prefix, |key, _| {
        found.push(parse(&key[name_at..])?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

pub(crate) fn parse(bytes: &[u8]) -> Result<MailboxName, KvError> {
    let name = std::str::from_utf8(bytes).ok().and_then(|text| MailboxName::parse(text).ok());
    name.ok_or_else(|| KvError::Damaged("a stored mailbox name is invalid".to_owned()))
}

/// Returns the parents of `name` that do not exist, the topmost first.
pub(crate) fn missing_parents(
    account: &AccountEdit<'_>,
    name: &MailboxName,
) -> Result<Vec<MailboxName>, KvError> {
    let mut missing = Vec::new();
    let mut level = name.parent();
    while let Some(name) = level {
        level = name.parent();
        if find(account.view.as_read_view(), account.id, &name)?.is_none() {
            missing.push(name);
        }
    }
    missing.reverse();
    Ok(missing)
}

/// Refuses if the account would have too many mailboxes with `count` more.
pub(crate) fn require_room(account: &AccountEdit<'_>, count: usize) -> HandlerResult<()> {
    if account.record.mailboxes as usize + count > MAILBOXES_MAX as usize {
        return Err(
            CommandRefusal::Limit(format!("{MAILBOXES_MAX} mailboxes in an account")).into()
        );
    }
    // Each mailbox gets its own UIDVALIDITY, and the clock is ahead of all earlier ones until the
    // year 2106.
    if u64::from(account.record.last_uid_validity) + count as u64 >= u64::from(u32::MAX) {
        return Err(CommandRefusal::Limit(
            "the account has used up its UIDVALIDITY values".to_owned(),
        )
        .into());
    }
    Ok(())
}

/// Refuses if a mailbox has this special use.
pub(crate) fn require_special_use_free(
    account: &AccountEdit<'_>,
    special_use: Option<SpecialUse>,
) -> HandlerResult<()> {
    let taken = account.record.special_uses.iter().any(|(used, _)| Some(*used) == special_use);
    if taken { Err(CommandRefusal::SpecialUseTaken.into()) } else { Ok(()) }
}

/// Creates an empty mailbox. The caller has checked its name and the limits.
///
/// UIDVALIDITY is the log time in seconds, or one more than the account's previous UIDVALIDITY. It
/// is thus never reused within an account, and so never for the same mailbox name.
pub(crate) fn create(
    account: &mut AccountEdit<'_>,
    name: &MailboxName,
    special_use: Option<SpecialUse>,
) -> MailboxId {
    let id = MailboxId(account.record.next_mailbox);
    account.record.next_mailbox += 1;
    account.record.mailboxes += 1;
    let record = MailboxRecord {
        highest_modseq: account.modseq(),
        special_use,
        skips: account.record.skips,
        ..MailboxRecord::empty(next_uid_validity(account))
    };
    account.record.special_uses.extend(special_use.map(|used| (used, id)));
    let modseq = account.modseq().0;
    let name_record = NameRecord {
        mailbox: id,
        history: account
            .record
            .emails
            .is_some()
            .then_some(NameHistory { created: modseq, changed: modseq }),
    };
    account.put(key::name(account.id, name), None, name_record.encode());
    MailboxEdit::new(id, record).commit(account);
    id
}

/// Assigns a UIDVALIDITY above all that the account has assigned.
pub(crate) fn next_uid_validity(account: &mut AccountEdit<'_>) -> UidValidity {
    let clock = u32::try_from(account.time().as_secs()).unwrap_or(0).min(u32::MAX - MAILBOXES_MAX);
    account.record.last_uid_validity =
        clock.max(account.record.last_uid_validity.saturating_add(1));
    UidValidity::new(account.record.last_uid_validity).unwrap_or(UidValidity::MIN)
}

/// Deletes a mailbox. It disappears at once; its data is purged later.
pub(crate) fn delete(
    account: &mut AccountEdit<'_>,
    name: &MailboxName,
    mailbox: MailboxEdit,
) -> Result<(), KvError> {
    let (id, record) = (mailbox.id, mailbox.record);
    let modseq = account.modseq();
    account.record.mailboxes = decrease_counter(account.record.mailboxes, 1);
    account.record.messages = decrease_counter(account.record.messages, record.messages);
    account.record.storage_bytes =
        decrease_counter(account.record.storage_bytes, record.size_bytes);
    account.record.special_uses.retain(|(_, used_by)| *used_by != id);
    kept::folders::note_removal(account, id, record.special_use)?;
    let keys = [
        key::name(account.id, name),
        key::mailbox_entry(account.id, account_table::MAILBOX, id),
        key::mailbox_entry(account.id, account_table::KEYWORDS, id),
    ];
    for key in keys {
        if let Some(stored) = account.get(&key)? {
            account.delete(key, &stored);
        }
    }
    access::write_list(account, id, Vec::new())?;
    let dead = key::mailbox_entry(account.id, account_table::DELETED_MAILBOX, id);
    account.put(dead, None, emails::deletion_mark(account, modseq));
    if account.record.emails.is_some() {
        note_deletion(account, id, modseq)?;
    }
    account.queue_purge(id)
}

/// Adds a mailbox to the list of deleted mailboxes, and drops the oldest entries if the list is
/// full.
fn note_deletion(
    account: &mut AccountEdit<'_>,
    id: MailboxId,
    modseq: ModSeq,
) -> Result<(), KvError> {
    let key = key::deleted_mailboxes(account.id);
    let stored = account.get(&key)?;
    let mut deleted = emails::deleted_mailboxes(account.view.as_read_view(), account.id)?;
    deleted.mailboxes.push((modseq, id));
    if deleted.mailboxes.len() > DELETED_MAILBOXES_MAX {
        deleted.floor = deleted.mailboxes.remove(0).0;
    }
    account.put(key, stored.as_deref(), deleted.encode());
    Ok(())
}

/// Records a change to a mailbox itself, as opposed to its messages, if a mailbox with this name
/// exists.
pub(crate) fn note_name_change(
    account: &mut AccountEdit<'_>,
    name: &MailboxName,
) -> Result<(), KvError> {
    let key = key::name(account.id, name);
    if account.record.emails.is_some()
        && let Some(stored) = account.get(&key)?
    {
        let record = changed_name(account, NameRecord::decode(&stored)?);
        account.put(key, Some(&stored), record.encode());
    }
    Ok(())
}

/// Returns the updated record for a mailbox name that this command changes.
pub(crate) fn changed_name(account: &mut AccountEdit<'_>, record: NameRecord) -> NameRecord {
    let changed = account.modseq().0;
    let created = record.history.map_or(0, |history| history.created);
    NameRecord {
        history: account.record.emails.is_some().then_some(NameHistory { created, changed }),
        ..record
    }
}

/// Subscribes to a name.
pub(crate) fn subscribe(account: &mut AccountEdit<'_>, name: &MailboxName) -> HandlerResult<()> {
    let key = key::subscription(account.id, name);
    if account.get(&key)?.is_some() {
        return Ok(());
    }
    require_subscriptions(account, 1)?;
    account.record.subscriptions += 1;
    account.modseq();
    account.put(key, None, PRESENT.to_vec());
    note_name_change(account, name)?;
    Ok(())
}

/// Refuses if the account would have too many subscriptions with `count` more.
pub(crate) fn require_subscriptions(account: &AccountEdit<'_>, count: u32) -> HandlerResult<()> {
    if account.record.subscriptions.saturating_add(count) > SUBSCRIPTIONS_MAX {
        return Err(CommandRefusal::Limit(format!(
            "{SUBSCRIPTIONS_MAX} subscriptions in an account"
        ))
        .into());
    }
    Ok(())
}

/// Removes a subscription.
pub(crate) fn unsubscribe(
    account: &mut AccountEdit<'_>,
    name: &MailboxName,
) -> Result<(), KvError> {
    let key = key::subscription(account.id, name);
    if let Some(stored) = account.get(&key)? {
        account.record.subscriptions = decrease_counter(account.record.subscriptions, 1);
        account.modseq();
        account.delete(key, &stored);
        note_name_change(account, name)?;
    }
    Ok(())
}
