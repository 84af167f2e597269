//! Change of the special use of an existing mailbox (RFC 6154 §4, RFC 8621 §2.5).

use mailrook_types::{MailboxId, MailboxName, SpecialUse};

use crate::{
    AccountOperationReply, CommandRefusal,
    mailbox_edit::MailboxEdit,
    mailbox_names,
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    id: MailboxId,
    special_use: Option<SpecialUse>,
) -> HandlerResult<AccountOperationReply> {
    let mut mailbox = MailboxEdit::open(account, id)?;
    let old_use = mailbox.record.special_use;
    if old_use == special_use {
        return Ok(AccountOperationReply::Done);
    }
    if id == mailbox_names::require_mailbox(account, &MailboxName::inbox())? {
        return Err(CommandRefusal::InboxIsFixed.into());
    }
    let mut uses = account.record.special_uses.iter();
    let holder = uses.find(|(used, _)| Some(*used) == special_use);
    let holder = holder.map(|(_, holder)| *holder);
    if let Some(holder) = holder {
        let mut holder = MailboxEdit::open(account, holder)?;
        holder.record.special_use = None;
        holder.commit(account);
    }
    mailbox.record.special_use = special_use;
    mailbox.commit(account);
    let is_changed = |mailbox: MailboxId| mailbox == id || Some(mailbox) == holder;
    let uses = &mut account.record.special_uses;
    uses.retain(|(_, mailbox)| !is_changed(*mailbox));
    uses.extend(special_use.map(|used| (used, id)));
    account.modseq();
    // `unreadThreads` of every mailbox depends on which one is the trash (RFC 8621 §2).
    let affects_all = [old_use, special_use].contains(&Some(SpecialUse::Trash));
    for (name, mailbox) in mailbox_names::all(account.view.as_read_view(), account.id)? {
        if affects_all || is_changed(mailbox) {
            mailbox_names::note_name_change(account, &name)?;
        }
    }
    Ok(AccountOperationReply::Done)
}

#[cfg(test)]
mod tests {
    use mailrook_types::{FlagUpdate, Flags, MailboxId, SpecialUse};

    use crate::{AccountOperation, CommandRefusal, ShardAnswer, ShardQuery, testing::*};

    fn uses(world: &World) -> Vec<Option<SpecialUse>> {
        match world.ask(&ShardQuery::Mailboxes { account: ACCOUNT }) {
            ShardAnswer::Mailboxes(list) => {
                list.mailboxes.iter().map(|info| info.special_use).collect()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Logs and backups contain these bytes.
    #[test]
    fn stored_operations_of_level_13_are_read() {
        let read = |bytes: &[u8]| postcard::from_bytes::<AccountOperation>(bytes).unwrap();
        let set_use = AccountOperation::SetSpecialUse {
            mailbox: MailboxId(7),
            special_use: Some(SpecialUse::Sent),
        };
        assert_eq!(read(&[21, 7, 1, 3]), set_use);
        let undelete = AccountOperation::StoreFlagsWithUndelete {
            mailbox: MailboxId(7),
            uids: set("2:5"),
            unchanged_since: None,
            update: FlagUpdate::Replace,
            flags: Flags::default(),
        };
        assert_eq!(read(&[22, 7, 1, 2, 5, 0, 0, 0, 0]), undelete);
    }

    #[test]
    fn a_special_use_moves_between_mailboxes() {
        let mut world = World::new();
        let (a, b) = (world.create("a").unwrap(), world.create("b").unwrap());
        let set = |mailbox, special_use| AccountOperation::SetSpecialUse { mailbox, special_use };
        let (sent, junk) = (Some(SpecialUse::Sent), Some(SpecialUse::Junk));
        for (mailbox, special_use, expected) in [
            (a, sent, [None, sent, None]),
            (b, junk, [None, sent, junk]),
            (b, sent, [None, None, sent]),
            (a, junk, [None, junk, sent]),
            (b, None, [None, junk, None]),
        ] {
            world.change(set(mailbox, special_use)).unwrap();
            assert_eq!(uses(&world), expected);
        }
        let refused = world.change(set(INBOX, junk));
        assert_eq!(refused, Err(CommandRefusal::InboxIsFixed));
        let refused = world.change(set(MailboxId(99), junk));
        assert_eq!(refused, Err(CommandRefusal::NoSuchMailbox));
        assert_eq!(uses(&world), [None, junk, None]);
    }
}
