//! SETACL and DELETEACL (RFC 4314 §3.1, §3.2).

use mailrook_types::{Rights, RightsUpdate};

use crate::{
    AccountOperationReply, AclEntry, AclGrantee, CommandRefusal, MailboxRef, access,
    limits::ACCESS_ENTRIES_MAX,
    mailbox_names,
    transaction::{AccountEdit, HandlerResult},
};

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    mailbox: &MailboxRef,
    subject: AclGrantee,
    update: RightsUpdate,
    rights: Rights,
) -> HandlerResult<AccountOperationReply> {
    let mailbox = mailbox_names::open_mailbox(account, mailbox)?.id;
    let mut entries = access::list(account.view.as_read_view(), account.id, mailbox)?;
    let at = entries.binary_search_by_key(&subject, |entry| entry.grantee);
    let before = at.map_or(Rights::NONE, |at| entries[at].rights);
    let rights = before.with_update(update, rights);
    if rights == before {
        return Ok(AccountOperationReply::Done);
    }
    match at {
        Ok(at) if rights.is_empty() => {
            entries.remove(at);
        }
        Ok(at) => entries[at].rights = rights,
        Err(_) if entries.len() >= ACCESS_ENTRIES_MAX => {
            let text = format!("{ACCESS_ENTRIES_MAX} users that a mailbox is shared with");
            return Err(CommandRefusal::Limit(text).into());
        }
        Err(at) => {
            access::require_room(account, 1)?;
            entries.insert(at, AclEntry { grantee: subject, rights });
        }
    }
    access::write_list(account, mailbox, entries)?;
    // This makes sessions that have the mailbox selected check their rights at once.
    account.modseq();
    Ok(AccountOperationReply::Done)
}

#[cfg(test)]
mod tests {
    use mailrook_types::{AccountId, MailboxId, Rights, RightsUpdate};

    use crate::{
        AccountOperation, AclEntry, AclGrantee, CommandRefusal, MailboxRef, ShardAnswer,
        ShardQuery, effective_rights,
        limits::{ACCESS_ENTRIES_MAX, ACCOUNT_ACCESS_ENTRIES_MAX},
        testing::*,
    };

    const BOB: AclGrantee = AclGrantee::Account(AccountId(7));

    fn set(
        world: &mut World,
        mailbox: &str,
        subject: AclGrantee,
        update: RightsUpdate,
        letters: &str,
    ) -> Result<(), CommandRefusal> {
        let change = AccountOperation::SetAcl {
            mailbox: MailboxRef::Name(name(mailbox)),
            grantee: subject,
            update,
            rights: Rights::parse(letters).unwrap(),
        };
        world.change(change).map(|_| ())
    }

    fn list(world: &World, mailbox: &str) -> Vec<(AclGrantee, String)> {
        let query =
            ShardQuery::AccessList { account: ACCOUNT, mailbox: MailboxRef::Name(name(mailbox)) };
        match world.ask(&query) {
            ShardAnswer::AccessList(entries) => entries
                .into_iter()
                .map(|AclEntry { grantee: subject, rights }| (subject, rights.to_string()))
                .collect(),
            other => panic!("not a list: {other:?}"),
        }
    }

    fn shared(world: &World, subjects: &[AclGrantee]) -> Vec<(String, String)> {
        let query = ShardQuery::SharedMailboxes { account: ACCOUNT, subjects: subjects.to_vec() };
        match world.ask(&query) {
            ShardAnswer::SharedMailboxes(mailboxes) => mailboxes
                .into_iter()
                .map(|shared| (shared.info.name.to_string(), shared.rights.to_string()))
                .collect(),
            other => panic!("no mailboxes: {other:?}"),
        }
    }

    #[test]
    fn rights_are_given_changed_and_taken() {
        let mut world = World::new();
        let id = world.create("Projects").unwrap();
        let before = world.status(id).highest_modseq;
        set(&mut world, "Projects", BOB, RightsUpdate::Replace, "lr").unwrap();
        set(&mut world, "Projects", BOB, RightsUpdate::Add, "s").unwrap();
        let anyone = AclGrantee::Anyone;
        set(&mut world, "Projects", anyone, RightsUpdate::Replace, "lp").unwrap();
        assert_eq!(list(&world, "Projects"), [(BOB, "lrs".to_owned()), (anyone, "lp".to_owned())]);
        let pair = |name: &str, rights: &str| vec![(name.to_owned(), rights.to_owned())];
        assert_eq!(shared(&world, &[BOB]), pair("Projects", "lrs"));
        assert_eq!(shared(&world, &[anyone, BOB]), pair("Projects", "lrsp"));
        assert_eq!(shared(&world, &[AclGrantee::Account(AccountId(8))]), []);
        set(&mut world, "Projects", BOB, RightsUpdate::Remove, "lrs").unwrap();
        set(&mut world, "Projects", anyone, RightsUpdate::Replace, "").unwrap();
        assert_eq!(list(&world, "Projects"), []);
        assert_eq!(world.status(id).highest_modseq, before, "no message changed");
        assert_eq!(
            set(&mut world, "none", BOB, RightsUpdate::Replace, "l"),
            Err(CommandRefusal::NoSuchMailbox)
        );
    }

    #[test]
    fn a_list_follows_its_mailbox_and_goes_with_it() {
        let mut world = World::new();
        world.create("a").unwrap();
        set(&mut world, "a", BOB, RightsUpdate::Replace, "lrk").unwrap();
        // A new child inherits the list of its parent.
        world.create("a/b/c").unwrap();
        let rename = AccountOperation::RenameMailbox { from: name("a"), to: name("z") };
        world.change(rename).unwrap();
        world.create("a").unwrap();
        let names: Vec<_> = shared(&world, &[BOB]).into_iter().map(|of| of.0).collect();
        assert_eq!(names, ["z", "z/b", "z/b/c"]);
        world.change(AccountOperation::DeleteMailbox(name("z/b"))).unwrap();
        world.create("b").unwrap();
        assert_eq!(list(&world, "b"), []);
        assert_eq!(shared(&world, &[BOB]).len(), 2);
    }

    #[test]
    fn an_account_has_so_many_entries_in_all() {
        let mut world = World::new();
        world.create("a").unwrap();
        let user = |n: usize| AclGrantee::Account(AccountId(100 + n as u64));
        for n in 0..ACCESS_ENTRIES_MAX {
            set(&mut world, "a", user(n), RightsUpdate::Replace, "lr").unwrap();
        }
        // Each mailbox has the list of its parent.
        let mailboxes = ACCOUNT_ACCESS_ENTRIES_MAX as usize / ACCESS_ENTRIES_MAX;
        for n in 2..mailboxes {
            world.create(&format!("a/{n}")).unwrap();
        }
        let refused =
            |result: Result<(), CommandRefusal>| matches!(result, Err(CommandRefusal::Limit(_)));
        assert!(refused(world.create("a/b/c").map(drop)), "room for one");
        world.create("a/b").unwrap();
        assert!(refused(world.create("a/c").map(drop)));
        world.create("b").unwrap();
        let add = RightsUpdate::Add;
        assert!(refused(set(&mut world, "b", BOB, add, "l")));
        // Existing entries can still be changed and removed.
        set(&mut world, "a", user(0), add, "s").unwrap();
        set(&mut world, "a", user(0), RightsUpdate::Replace, "").unwrap();
        set(&mut world, "b", BOB, add, "l").unwrap();
        assert!(refused(set(&mut world, "b", user(0), add, "l")));
        world.change(AccountOperation::DeleteMailbox(name("a/b"))).unwrap();
        world.create("a/c").unwrap();
    }

    #[test]
    fn rights_of_several_are_added_up() {
        let entry = |subject, letters| AclEntry {
            grantee: subject,
            rights: Rights::parse(letters).unwrap(),
        };
        let entries = [entry(BOB, "lr"), entry(AclGrantee::Anyone, "p")];
        let of = |subjects: &[AclGrantee]| effective_rights(&entries, subjects).to_string();
        assert_eq!(of(&[BOB, AclGrantee::Anyone]), "lrp");
        assert_eq!(of(&[BOB]), "lr");
        assert_eq!(of(&[]), "");
        assert_eq!(MailboxId(1), INBOX);
    }
}
