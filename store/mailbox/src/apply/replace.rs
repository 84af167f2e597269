//! REPLACE (RFC 8508): appends one message and expunges another, both or neither.

use std::ops::ControlFlow;

use mailrook_types::{MailboxId, Uid, UidSet};

use super::append::{self, FreedQuota};
use crate::{
    AccountOperationReply, CommandRefusal, ReplacementMessage,
    mailbox_edit::MailboxEdit,
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    from: MailboxId,
    uid: Uid,
    by: &ReplacementMessage,
) -> HandlerResult<AccountOperationReply> {
    let source = MailboxEdit::open(account, from)?;
    let uids = UidSet::from_range(uid..=uid);
    let old = source.source(account).existing(Some(&uids))?;
    // RFC 8508 §3.4: only the difference in size counts against the quota.
    let mut freed = FreedQuota::default();
    for (block, bits) in &old {
        let _ = source.source(account).entries(*block, bits, |_, _, entry| {
            freed.messages += 1;
            freed.bytes += u64::from(entry.size);
            ControlFlow::Continue(())
        })?;
    }
    if freed.messages == 0 {
        return Err(CommandRefusal::NoSuchMessage.into());
    }
    let reply = match by {
        ReplacementMessage::Carried(append) => append::apply(account, append, freed)?,
        ReplacementMessage::Uploaded { upload, digests } => {
            append::apply_uploaded(account, *upload, digests, freed)?
        }
    };
    // Open the source only now, because the new message may be in the same mailbox.
    let mut source = MailboxEdit::open(account, from)?;
    source.remove(account, &old)?;
    source.commit(account);
    Ok(reply)
}

#[cfg(test)]
mod tests {
    use mailrook_types::{ModSeq, Uid};

    use crate::{
        AccountAdminOperation, AccountOperation, AccountOperationReply, CommandRefusal, MailboxRef,
        QuotaLimit, ReplacementMessage, testing::*,
    };

    fn replace(uid: u32, to: MailboxRef) -> AccountOperation {
        let AccountOperation::Append(by) = append(to, 1) else { unreachable!() };
        AccountOperation::Replace {
            mailbox: INBOX,
            uid: Uid::new(uid).unwrap(),
            by: ReplacementMessage::Carried(by),
        }
    }

    #[test]
    fn a_draft_is_there_once_and_needs_no_more_room() {
        let mut world = World::new();
        world.append(2);
        let quota = QuotaLimit { storage_bytes: Some(200), messages: Some(2) };
        world.change(AccountOperation::Account(AccountAdminOperation::SetQuota(quota))).unwrap();
        let Ok(AccountOperationReply::Appended(appended)) =
            world.change(replace(1, MailboxRef::Id(INBOX)))
        else {
            panic!("it is refused");
        };
        assert_eq!((appended.uids, appended.modseq), (set("3"), ModSeq(3)));
        assert_eq!(world.uids(INBOX), "2:3");
        let changes = world.changes(2);
        assert_eq!(changes.vanished, Some(set("1")));
        assert_eq!(changes.changed.len(), 1);
        assert_eq!(world.status(INBOX).size_bytes, 200);
    }

    #[test]
    fn nothing_happens_without_both() {
        let mut world = World::new();
        world.append(1);
        let other = world.create("other").unwrap();
        assert_eq!(
            world.change(replace(7, MailboxRef::Id(INBOX))),
            Err(CommandRefusal::NoSuchMessage)
        );
        assert_eq!(
            world.change(replace(1, MailboxRef::Name(name("nowhere")))),
            Err(CommandRefusal::NoSuchMailbox)
        );
        assert_eq!(world.uids(INBOX), "1");
        world.change(replace(1, MailboxRef::Id(other))).unwrap();
        assert_eq!((world.uids(INBOX), world.uids(other)), (String::new(), "1".to_owned()));
    }
}
