//! CREATE (RFC 9051 §6.3.4, RFC 6154 §3).

use crate::{
    AccountOperationReply, NewMailbox, access, mailbox_names,
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    new: &NewMailbox,
) -> HandlerResult<AccountOperationReply> {
    mailbox_names::require_free(account, &new.name)?;
    mailbox_names::require_special_use_free(account, new.special_use)?;
    let parents = mailbox_names::missing_parents(account, &new.name)?;
    mailbox_names::require_room(account, parents.len() + 1)?;
    access::require_room_for(account, parents.iter().chain([&new.name]))?;
    if new.subscribed {
        mailbox_names::require_subscriptions(account, 1)?;
    }
    for parent in &parents {
        let id = mailbox_names::create(account, parent, None);
        access::inherit_from_parent(account, parent, id)?;
    }
    let id = mailbox_names::create(account, &new.name, new.special_use);
    access::inherit_from_parent(account, &new.name, id)?;
    if new.subscribed {
        mailbox_names::subscribe(account, &new.name)?;
    }
    Ok(AccountOperationReply::Created(id))
}

#[cfg(test)]
mod tests {
    use mailrook_types::SpecialUse;

    use crate::{AccountOperation, CommandRefusal, NewMailbox, testing::*};

    #[test]
    fn makes_the_levels_above() {
        let mut world = World::new();
        world.create("a/b/c").unwrap();
        assert_eq!(world.names(), ["INBOX", "a", "a/b", "a/b/c"]);
        assert_eq!(world.create("a/b"), Err(CommandRefusal::MailboxExists));
        assert_eq!(world.create("inbox"), Err(CommandRefusal::MailboxExists));
    }

    #[test]
    fn a_special_use_is_given_once() {
        let mut world = World::new();
        let new = |text| NewMailbox {
            name: name(text),
            special_use: Some(SpecialUse::Sent),
            subscribed: true,
        };
        world.change(AccountOperation::CreateMailbox(new("Sent"))).unwrap();
        assert_eq!(
            world.change(AccountOperation::CreateMailbox(new("Sent2"))),
            Err(CommandRefusal::SpecialUseTaken)
        );
        world.change(AccountOperation::DeleteMailbox(name("Sent"))).unwrap();
        assert!(world.change(AccountOperation::CreateMailbox(new("Sent2"))).is_ok());
    }

    #[test]
    fn uidvalidity_never_comes_again() {
        let mut world = World::new();
        let mut last = 0;
        for _ in 0..5 {
            let id = world.create("again").unwrap();
            let uid_validity = world.status(id).uid_validity.get();
            assert!(uid_validity > last);
            last = uid_validity;
            world.change(AccountOperation::DeleteMailbox(name("again"))).unwrap();
        }
    }
}
