//! DELETE (RFC 9051 §6.3.5). Child mailboxes and the subscription are kept.

use mailrook_types::{MailboxId, MailboxName};

use crate::{
    AccountOperationReply, CommandRefusal,
    mailbox_edit::MailboxEdit,
    mailbox_names,
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    name: &MailboxName,
) -> HandlerResult<AccountOperationReply> {
    if name.is_inbox() {
        return Err(CommandRefusal::InboxIsFixed.into());
    }
    let id = mailbox_names::require_mailbox(account, name)?;
    let mailbox = MailboxEdit::open(account, id)?;
    mailbox_names::delete(account, name, mailbox)?;
    Ok(AccountOperationReply::Done)
}

/// Deletes a mailbox, provided that it is still the mailbox that the client saw.
pub(crate) fn destroy(
    account: &mut AccountEdit<'_>,
    name: &MailboxName,
    mailbox: MailboxId,
    removes_messages: bool,
) -> HandlerResult<AccountOperationReply> {
    if mailbox_names::require_mailbox(account, name)? != mailbox {
        return Err(CommandRefusal::NoSuchMailbox.into());
    }
    let record = MailboxEdit::open(account, mailbox)?.record;
    if record.messages > record.deleted && !removes_messages {
        return Err(CommandRefusal::MailboxHasMessages.into());
    }
    apply(account, name)
}

#[cfg(test)]
mod tests {
    use mailrook_types::{FlagUpdate, Flags, MailboxId, SystemFlags};

    use crate::{
        AccountOperation, CommandRefusal, MailboxRef, QuotaUsage, ShardAnswer, ShardCommand,
        ShardQuery, testing::*,
    };

    #[test]
    fn destroys_what_the_client_has_seen() {
        let mut world = World::new();
        let destroy = |mailbox: MailboxId, removes_messages| AccountOperation::DestroyMailbox {
            name: name("a"),
            mailbox,
            removes_messages,
        };
        let first = world.create("a").unwrap();
        world.change(append(MailboxRef::Id(first), 1)).unwrap();
        assert_eq!(world.change(destroy(first, false)), Err(CommandRefusal::MailboxHasMessages));
        world.change(destroy(first, true)).unwrap();
        let second = world.create("a").unwrap();
        assert_eq!(world.change(destroy(first, true)), Err(CommandRefusal::NoSuchMailbox));
        // IMAP has marked its message as deleted.
        world.change(append(MailboxRef::Id(second), 1)).unwrap();
        let mark = AccountOperation::StoreFlags {
            mailbox: second,
            uids: set("1"),
            unchanged_since: None,
            update: FlagUpdate::Add,
            flags: Flags::system(SystemFlags::DELETED),
        };
        world.change(mark).unwrap();
        world.change(destroy(second, false)).unwrap();
        assert_eq!(world.names(), ["INBOX"]);
    }

    #[test]
    fn takes_the_messages_but_not_the_children() {
        let mut world = World::new();
        world.create("a/b").unwrap();
        world.change(append(MailboxRef::Name(name("a")), 3)).unwrap();
        world.change(AccountOperation::DeleteMailbox(name("a"))).unwrap();
        assert_eq!(world.names(), ["INBOX", "a/b"]);
        assert_eq!(
            world.change(AccountOperation::DeleteMailbox(name("a"))),
            Err(CommandRefusal::NoSuchMailbox)
        );
        assert_eq!(
            world.change(AccountOperation::DeleteMailbox(name("inbox"))),
            Err(CommandRefusal::InboxIsFixed)
        );
        let usage = world.ask(&ShardQuery::Quota { account: ACCOUNT });
        assert_eq!(usage, ShardAnswer::Quota(QuotaUsage::default()));
    }

    #[test]
    fn a_large_one_is_removed_in_steps() {
        let mut world = World::new();
        let id = world.create("large").unwrap();
        let before = world.pairs();
        for _ in 0..10 {
            world.change(append(MailboxRef::Id(id), 20)).unwrap();
        }
        world.change(AccountOperation::DeleteMailbox(name("large"))).unwrap();
        for _ in 0..3 {
            world.apply(&ShardCommand::Tick);
        }
        world.now += 2 * 3_600_000;
        world.apply(&ShardCommand::Tick);
        assert!(world.pairs() < before);
    }
}
