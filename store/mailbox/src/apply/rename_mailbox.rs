//! RENAME (RFC 9051 §6.3.6). The mailboxes of a tree keep their IDs, UIDs and UIDVALIDITY; only
//! their names change.

use std::collections::BTreeSet;

use mailrook_types::{MailboxId, MailboxName};

use crate::{
    AccountOperationReply, CommandRefusal, annotation,
    apply::copy,
    field_reader::Damage,
    kept, key,
    mailbox_edit::MailboxEdit,
    mailbox_names,
    mailbox_reader::require_bulk_limit,
    record::NameRecord,
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    from: &MailboxName,
    to: &MailboxName,
) -> HandlerResult<AccountOperationReply> {
    if to.is_inbox() {
        return Err(CommandRefusal::InboxIsFixed.into());
    }
    if from.is_inbox() {
        return empty_inbox(account, to);
    }
    let id = mailbox_names::require_mailbox(account, from)?;
    mailbox_names::require_free(account, to)?;
    if to.is_below(from) {
        return Err(CommandRefusal::BelowItself.into());
    }
    let mut moving = vec![(from.clone(), id)];
    moving.extend(mailbox_names::descendants(account, from)?);
    let renamed = new_names(account, &moving, from, to)?;
    // None of these parents is being renamed, as the new name is not below the old one.
    let parents = mailbox_names::missing_parents(account, to)?;
    mailbox_names::require_room(account, parents.len())?;
    kept::folders::note_rename(account, &moving, &renamed, (from, to))?;
    let mut records = Vec::with_capacity(moving.len());
    for (name, _) in &moving {
        let key = key::name(account.id, name);
        let stored = account.get(&key)?.ok_or(Damage("a mailbox's name is missing"))?;
        records.push(NameRecord::decode(&stored)?);
        account.delete(key, &stored);
    }
    for ((name, _), record) in renamed.iter().zip(records) {
        let record = mailbox_names::changed_name(account, record);
        account.put(key::name(account.id, name), None, record.encode());
    }
    for parent in &parents {
        mailbox_names::create(account, parent, None);
    }
    account.modseq();
    Ok(AccountOperationReply::Done)
}

/// Returns the new names of a renamed mailbox and its descendants. Refuses if any name is too long
/// or already in use.
fn new_names(
    account: &AccountEdit<'_>,
    moving: &[(MailboxName, MailboxId)],
    from: &MailboxName,
    to: &MailboxName,
) -> HandlerResult<Vec<(MailboxName, MailboxId)>> {
    let leaving: BTreeSet<&MailboxName> = moving.iter().map(|(name, _)| name).collect();
    let mut renamed = Vec::with_capacity(moving.len());
    for (name, id) in moving {
        let rest = &name.as_str()[from.as_str().len()..];
        let new_name = MailboxName::parse(&format!("{to}{rest}"))
            .map_err(|error| CommandRefusal::Limit(error.to_string()))?;
        if !leaving.contains(&new_name) {
            mailbox_names::require_free(account, &new_name)?;
        }
        renamed.push((new_name, *id));
    }
    Ok(renamed)
}

/// Moves the messages of INBOX to a new mailbox. INBOX and its children stay.
fn empty_inbox(
    account: &mut AccountEdit<'_>,
    to: &MailboxName,
) -> HandlerResult<AccountOperationReply> {
    let inbox = mailbox_names::require_mailbox(account, &MailboxName::inbox())?;
    mailbox_names::require_free(account, to)?;
    let parents = mailbox_names::missing_parents(account, to)?;
    mailbox_names::require_room(account, parents.len() + 1)?;
    let source = MailboxEdit::open(account, inbox)?;
    let all = source.source(account).existing(None)?;
    require_bulk_limit(&all)?;
    // The new mailbox has the same limits as INBOX, so nothing is refused from here on.
    for parent in &parents {
        mailbox_names::create(account, parent, None);
    }
    let target = mailbox_names::create(account, to, None);
    // RFC 5464 §4.1: both mailboxes have the annotations afterwards.
    annotation::copy(account, inbox, target)?;
    let target = MailboxEdit::open(account, target)?;
    copy::copy_or_move(account, source, &all, target, copy::CopyQuota::RenamesInbox)?;
    Ok(AccountOperationReply::Done)
}

#[cfg(test)]
mod tests {
    use crate::{AccountOperation, AccountOperationReply, CommandRefusal, testing::*};

    fn rename(
        world: &mut World,
        from: &str,
        to: &str,
    ) -> Result<AccountOperationReply, CommandRefusal> {
        world.change(AccountOperation::RenameMailbox { from: name(from), to: name(to) })
    }

    #[test]
    fn takes_the_children_along() {
        let mut world = World::new();
        let child = world.create("a/b").unwrap();
        world.create("ab").unwrap();
        let before = world.status(child);
        assert_eq!(rename(&mut world, "a", "x/y"), Ok(AccountOperationReply::Done));
        assert_eq!(world.names(), ["INBOX", "ab", "x", "x/y", "x/y/b"]);
        assert_eq!(world.status(child), before);
        // This moves a mailbox one level up, to a name that its own child had.
        assert_eq!(rename(&mut world, "x/y", "z"), Ok(AccountOperationReply::Done));
        assert_eq!(world.names(), ["INBOX", "ab", "x", "z", "z/b"]);
    }

    #[test]
    fn refuses_what_would_replace_or_swallow() {
        let mut world = World::new();
        world.create("a/b").unwrap();
        world.create("c/b").unwrap();
        assert_eq!(rename(&mut world, "a", "c"), Err(CommandRefusal::MailboxExists));
        assert_eq!(rename(&mut world, "a", "a"), Err(CommandRefusal::MailboxExists));
        assert_eq!(rename(&mut world, "a", "a/c"), Err(CommandRefusal::BelowItself));
        assert_eq!(rename(&mut world, "a", "INBOX"), Err(CommandRefusal::InboxIsFixed));
        assert_eq!(rename(&mut world, "q", "r"), Err(CommandRefusal::NoSuchMailbox));
        let long = "x".repeat(999);
        assert!(matches!(rename(&mut world, "a", &long), Err(CommandRefusal::Limit(_))));
        world.change(AccountOperation::DeleteMailbox(name("c"))).unwrap();
        assert_eq!(rename(&mut world, "a", "c"), Err(CommandRefusal::MailboxExists));
    }

    #[test]
    fn inbox_gives_its_messages_away_and_stays() {
        let mut world = World::new();
        world.append(3);
        world.create("INBOX/child").unwrap();
        assert_eq!(rename(&mut world, "INBOX", "old/mail"), Ok(AccountOperationReply::Done));
        assert_eq!(world.names(), ["INBOX", "INBOX/child", "old", "old/mail"]);
        assert_eq!(world.uids(INBOX), "");
        assert_eq!(world.status(INBOX).uid_next.get(), 4);
    }
}
