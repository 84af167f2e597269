//! Examples of kept mail. `tests/model/kept` generates the combinations.

use mailrook_kv::{KeySpace, KvStore};
use mailrook_types::{
    FlagUpdate, Flags, Keyword, MailboxId, Rights, RightsUpdate, SpecialUse, SystemFlags,
};

use crate::{
    AccountOperation, AclGrantee, KeptMessage, MailboxRef, NewMailbox, Retention, RetentionAnswer,
    ShardAnswer, ShardCommand,
    limits::{KEYWORDS_MAX, PURGED_MESSAGES_PER_COMMAND},
    mailboxes_awaiting_purge, retention_call, stored_messages,
    testing::*,
};

const ALL: &str = "1:4294967295";
const TRASH: MailboxId = MailboxId(2);
const WORK: MailboxId = MailboxId(3);

/// Creates an account that keeps deleted mail, with a trash and one message in `Work`.
fn world() -> World {
    let mut world = World::new();
    let (special_use, subscribed) = (Some(SpecialUse::Trash), false);
    let trash = NewMailbox { name: name("Bin"), special_use, subscribed };
    world.change(AccountOperation::CreateMailbox(trash)).unwrap();
    assert_eq!(world.create("Work"), Ok(WORK));
    world.change(append(MailboxRef::Id(WORK), 1)).unwrap();
    let retention = Retention { keeps_deleted: true, ..Retention::default() };
    world.change(retention_call::set(retention, 0).request).unwrap();
    world
}

impl World {
    fn copy_all(&mut self, mailbox: MailboxId, to: MailboxId, remove_originals: bool) {
        let (uids, to) = (set(ALL), MailboxRef::Id(to));
        self.change(AccountOperation::Copy { mailbox, uids, to, remove_originals }).unwrap();
    }

    fn remove_all(&mut self, mailbox: MailboxId) {
        self.change(AccountOperation::Remove { mailbox, uids: set(ALL) }).unwrap();
    }

    fn replace_flags(&mut self, mailbox: MailboxId, flags: Flags) {
        let (uids, update, unchanged_since) = (set(ALL), FlagUpdate::Replace, None);
        let store = AccountOperation::StoreFlags { mailbox, uids, unchanged_since, update, flags };
        self.change(store).unwrap();
    }

    fn rename_to(&mut self, from: &str, to: &str) {
        self.change(AccountOperation::RenameMailbox { from: name(from), to: name(to) }).unwrap();
    }

    /// Holds up the purges of the next three commands with that of INBOX, which comes first.
    fn delay_purges(&mut self) {
        self.append(4 * PURGED_MESSAGES_PER_COMMAND);
        self.remove_all(INBOX);
    }

    /// Completes the purges, and lists the kept mail that was not in INBOX.
    fn kept_mail(&mut self) -> Vec<KeptMessage> {
        self.apply(&ShardCommand::Tick);
        assert_eq!(mailboxes_awaiting_purge(&self.store.snapshot()).unwrap(), 0);
        match self.ask(&retention_call::messages(ACCOUNT, set(ALL), 1_000).request) {
            ShardAnswer::Retention(RetentionAnswer::Messages(kept)) => {
                kept.into_iter().filter(|kept| !kept.folder.name.is_inbox()).collect()
            }
            other => panic!("not kept mail: {other:?}"),
        }
    }

    fn kept_folders(&mut self) -> Vec<String> {
        self.kept_mail().iter().map(|kept| kept.folder.name.to_string()).collect()
    }
}

fn keywords(names: impl IntoIterator<Item = String>) -> Flags {
    let keywords = names.into_iter().map(|name| Keyword::parse(&name).unwrap()).collect();
    Flags { system: SystemFlags::NONE, keywords }
}

#[test]
fn kept_mail_has_its_folder_from_before_the_trash() {
    for is_move in [true, false] {
        let mut world = world();
        world.copy_all(WORK, TRASH, is_move);
        world.remove_all(WORK);
        assert_eq!(world.kept_mail(), [], "the trash still has it");
        world.remove_all(TRASH);
        assert_eq!(world.kept_folders(), ["Work"]);
    }
}

#[test]
fn folder_that_thunderbird_deletes_keeps_its_name() {
    let mut world = world();
    world.rename_to("Work", "Bin/Work");
    world.rename_to("Bin", "Wastebasket");
    world.change(AccountOperation::DeleteMailbox(name("Wastebasket/Work"))).unwrap();
    assert_eq!(world.kept_folders(), ["Work"]);
}

#[test]
fn subfolder_of_the_trash_counts_as_the_trash() {
    let mut world = world();
    let subfolder = world.create("Bin/2026").unwrap();
    world.copy_all(WORK, subfolder, true);
    world.remove_all(subfolder);
    assert_eq!(world.kept_folders(), ["Work"]);
}

#[test]
fn share_after_the_expunge_does_not_cover_kept_mail() {
    let mut world = world();
    world.delay_purges();
    world.remove_all(WORK);
    let share = AccountOperation::SetAcl {
        mailbox: MailboxRef::Id(WORK),
        grantee: AclGrantee::Anyone,
        update: RightsUpdate::Add,
        rights: Rights::ALL,
    };
    world.change(share).unwrap();
    assert_eq!(mailboxes_awaiting_purge(&world.store.snapshot()).unwrap(), 2);
    assert_eq!(world.kept_mail()[0].folder.acl, []);
}

#[test]
fn kept_mail_has_the_flags_of_the_copy_that_was_removed_last() {
    let mut world = world();
    world.delay_purges();
    world.copy_all(WORK, TRASH, true);
    world.replace_flags(TRASH, Flags::system(SystemFlags::SEEN));
    // The trash has the lower ID, and is purged first.
    world.remove_all(TRASH);
    assert_eq!(world.kept_mail()[0].flags, Flags::system(SystemFlags::SEEN));
}

#[test]
fn keywords_survive_a_reclaim_before_the_purge() {
    let mut world = world();
    world.replace_flags(WORK, keywords((0..KEYWORDS_MAX / 2).map(|at| format!("k{at}"))));
    world.replace_flags(WORK, keywords(["k7".to_owned()]));
    world.delay_purges();
    world.remove_all(WORK);
    world.change(AccountOperation::ReclaimKeywords).unwrap();
    assert_eq!(world.kept_mail()[0].flags, keywords(["k7".to_owned()]));
}

#[test]
fn kept_keywords_are_bounded() {
    let mut world = world();
    world.replace_flags(WORK, keywords((0..100).map(|at| format!("{at:0128}"))));
    world.remove_all(WORK);
    assert_eq!(world.kept_mail()[0].flags.keywords.len(), 64);
}

#[test]
fn keeping_and_restoring_copy_no_body() {
    let bodies = |world: &World| -> Vec<_> {
        let snapshot = world.store.snapshot();
        let chunks = snapshot.pairs().filter(|(space, ..)| *space == KeySpace::Body);
        chunks.map(|(_, key, value)| (key.to_vec(), value.to_vec())).collect()
    };
    let mut world = world();
    let before = bodies(&world);
    world.remove_all(WORK);
    // An unreferenced body would expire by now.
    world.now += 86_400_000;
    let kept = world.kept_mail().remove(0);
    assert_eq!(bodies(&world), before);
    world.change(retention_call::restore(vec![kept.message], WORK).request).unwrap();
    world.now += 86_400_000;
    assert_eq!((world.kept_mail(), world.uids(WORK)), (Vec::new(), "2".to_owned()));
    assert_eq!(bodies(&world), before);
}

/// The word index reloads an account whenever it knows of many more messages than this count.
#[test]
fn message_counter_includes_kept_mail() {
    let mut world = world();
    world.remove_all(WORK);
    let counters = stored_messages::counters(&world.store.snapshot(), ACCOUNT).unwrap();
    assert_eq!(counters.unwrap().copies, 1);
}
