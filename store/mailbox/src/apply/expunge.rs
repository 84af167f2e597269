//! EXPUNGE, UID EXPUNGE, CLOSE (RFC 9051 §6.4.3, RFC 4315 §2.1), and what POP3's QUIT removes (RFC 1939 §6).

use mailrook_types::{MailboxId, UidSet};

use crate::{
    AccountOperationReply,
    mailbox_edit::MailboxEdit,
    mailbox_reader::UidSelection,
    transaction::{AccountEdit, HandlerResult},
};

/// Removes messages marked `\Deleted`, among `uids` if they are given.
pub(crate) fn expunge_deleted(
    account: &mut AccountEdit<'_>,
    id: MailboxId,
    uids: Option<&UidSet>,
) -> HandlerResult<AccountOperationReply> {
    let mailbox = MailboxEdit::open(account, id)?;
    let gone = match mailbox.record.deleted {
        0 => UidSelection::new(),
        _ => mailbox.source(account).select(uids, |block| block.deleted)?,
    };
    remove(account, mailbox, &gone)
}

/// Expunges messages regardless of their flags.
pub(crate) fn expunge_any(
    account: &mut AccountEdit<'_>,
    id: MailboxId,
    uids: &UidSet,
) -> HandlerResult<AccountOperationReply> {
    let mailbox = MailboxEdit::open(account, id)?;
    let gone = mailbox.source(account).existing(Some(uids))?;
    remove(account, mailbox, &gone)
}

fn remove(
    account: &mut AccountEdit<'_>,
    mut mailbox: MailboxEdit,
    gone: &UidSelection,
) -> HandlerResult<AccountOperationReply> {
    let uids = mailbox.remove(account, gone)?;
    let modseq = mailbox.record.highest_modseq;
    mailbox.commit(account);
    Ok(AccountOperationReply::Expunged { uids, modseq })
}

#[cfg(test)]
mod tests {
    use mailrook_types::{ModSeq, SystemFlags};

    use crate::{AccountOperation, AccountOperationReply, ShardCommand, testing::*};

    #[test]
    fn removes_what_is_marked_and_tells_it() {
        let mut world = World::new();
        world.append(5);
        world.flag("2:4", SystemFlags::DELETED);
        let some = AccountOperation::Expunge { mailbox: INBOX, uids: Some(set("1:2")) };
        let gone = AccountOperationReply::Expunged { uids: set("2"), modseq: ModSeq(4) };
        assert_eq!(world.change(some), Ok(gone));
        let rest = AccountOperation::Expunge { mailbox: INBOX, uids: None };
        let gone = AccountOperationReply::Expunged { uids: set("3:4"), modseq: ModSeq(5) };
        assert_eq!(world.change(rest.clone()), Ok(gone));
        let nothing = AccountOperationReply::Expunged { uids: set(""), modseq: ModSeq(5) };
        assert_eq!(world.change(rest), Ok(nothing));
        assert_eq!(world.changes(3).vanished, Some(set("2:4")));
        assert_eq!(world.changes(4).vanished, Some(set("3:4")));
    }

    #[test]
    fn pop3_removes_without_marks() {
        let mut world = World::new();
        world.append(2);
        world.change(AccountOperation::Remove { mailbox: INBOX, uids: set("1,9") }).unwrap();
        assert_eq!(world.uids(INBOX), "2");
    }

    #[test]
    fn what_remains_of_many_is_removed_in_steps() {
        let mut world = World::new();
        for _ in 0..10 {
            world.append(20);
        }
        world.change(AccountOperation::Remove { mailbox: INBOX, uids: set("1:199") }).unwrap();
        assert_eq!((world.uids(INBOX), world.index(INBOX).len()), ("200".to_owned(), 1));
        let before = world.pairs();
        world.apply(&ShardCommand::Tick);
        assert!(world.pairs() < before - 100);
        assert_eq!(world.changes(0).changed.len(), 1);
    }
}
