//! Tests of adopted mail and of the fence.

use mailrook_types::{
    AccountId, Feature, Flags, Keyword, MailboxId, ModSeq, Rights, SpecialUse, SystemFlags,
    Timestamp, Uid, UidValidity,
};

use crate::{
    AccountAdminOperation, AccountOperation, AccountOperationReply, AclGrantee, AdoptedMessages,
    AdoptionAnswer, AdoptionChange, AdoptionOperation, AdoptionOutcome, AdoptionQuery,
    AdoptionReply, AppendBatch, CommandRefusal, DeliveryOutcome, ForeignNumbers, MailboxRef,
    MessageOrigin, MigrationFence, NewMailbox, NewMessage, QuotaLimit, ReplacementMessage,
    ShardAnswer, ShardCommand, ShardQuery, ShardReply, StoredUidl, UidChoice, Uidl,
    limits::KEYWORDS_MAX,
    record::{AccountRecord, MailboxRecord, OriginRecord, UidlRecord},
    testing::*,
};

type Reply = Result<AccountOperationReply, CommandRefusal>;

const IMPORT: Option<u64> = None;
const WORKER: Option<u64> = Some(1);

fn adopt(world: &mut World, token: Option<u64>, change: AdoptionChange) -> Reply {
    world.change(AccountOperation::Adopt(AdoptionOperation { token, change }))
}

fn claim(world: &mut World, token: u64, is_exclusive: bool) -> Reply {
    adopt(world, Some(token), AdoptionChange::Claim { is_exclusive })
}

fn migrating() -> World {
    let mut world = World::new();
    claim(&mut world, 1, true).unwrap();
    world
}

fn uid(number: u32) -> Uid {
    Uid::new(number).unwrap()
}

fn origin(number: u8) -> MessageOrigin {
    MessageOrigin::new(&[number])
}

/// Opens a mailbox with this UIDVALIDITY and UIDNEXT. Returns its ID and whether it keeps UIDs.
fn open(
    world: &mut World,
    token: Option<u64>,
    (text, special_use): (&str, Option<SpecialUse>),
    (uid_validity, uid_next): (u32, u32),
) -> (MailboxId, bool) {
    let change = AdoptionChange::OpenMailbox {
        name: name(text),
        special_use,
        numbers: Some(ForeignNumbers {
            uid_validity: UidValidity::new(uid_validity).unwrap(),
            uid_next: uid(uid_next),
            highest_modseq: ModSeq(5_000),
        }),
    };
    match adopt(world, token, change) {
        Ok(AccountOperationReply::Adopted(AdoptionReply::Opened {
            status, keeps_uids, ..
        })) => (status.id, keeps_uids),
        other => panic!("{other:?}"),
    }
}

const THE_INBOX: (&str, Option<SpecialUse>) = ("INBOX", None);

fn add_with_flags(
    world: &mut World,
    (token, mailbox): (Option<u64>, MailboxId),
    messages: &[(UidChoice, u8)],
    flags: &Flags,
) -> AdoptedMessages {
    let new = |(_, number): &(UidChoice, u8)| NewMessage {
        body: crate::NewMessageBody { crlf_growth: 0, ..body(*number) },
        prefix: Vec::new(),
        internal_date: Timestamp(5),
        flags: flags.clone(),
    };
    let change = AdoptionChange::AddMessages {
        messages: ReplacementMessage::Carried(AppendBatch {
            mailbox: MailboxRef::Id(mailbox),
            messages: messages.iter().map(new).collect(),
        }),
        uid_validity: world.status(mailbox).uid_validity,
        uids: messages.iter().map(|(choice, _)| *choice).collect(),
    };
    match adopt(world, token, change) {
        Ok(AccountOperationReply::Adopted(AdoptionReply::Added(added))) => added,
        other => panic!("{other:?}"),
    }
}

/// Adds messages with these body numbers, and describes the outcomes: `+3 =4 !`.
fn add(world: &mut World, to: (Option<u64>, MailboxId), messages: &[(UidChoice, u8)]) -> String {
    let added = add_with_flags(world, to, messages, &Flags::default());
    let text = |outcome: &AdoptionOutcome| match outcome {
        AdoptionOutcome::Added(uid) => format!("+{uid}"),
        AdoptionOutcome::Present(uid) => format!("={uid}"),
        AdoptionOutcome::UidUnavailable => "!".to_owned(),
    };
    added.outcomes.iter().map(text).collect::<Vec<_>>().join(" ")
}

fn keep(number: u8) -> (UidChoice, u8) {
    (UidChoice::Keep(uid(number.into())), number)
}

fn prefer(number: u8) -> (UidChoice, u8) {
    (UidChoice::Prefer(uid(number.into()), origin(number)), number)
}

fn once(number: u8) -> (UidChoice, u8) {
    (UidChoice::Once(Some(uid(number.into())), origin(number)), number)
}

fn ask(world: &World, query: AdoptionQuery) -> AdoptionAnswer {
    let account = ACCOUNT;
    match world.ask(&ShardQuery::Adoption { account, query }) {
        ShardAnswer::Adoption(answer) => answer,
        other => panic!("{other:?}"),
    }
}

fn deliver(world: &mut World, key: u8) -> DeliveryOutcome {
    let delivery = world.delivery(key);
    match world.apply(&ShardCommand::Deliver(delivery)) {
        ShardReply::Deliver(mut outcomes) => outcomes.remove(0),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_migration_keeps_uids_in_any_order_and_ignores_the_quota() {
    let mut world = migrating();
    let quota =
        AccountAdminOperation::SetQuota(QuotaLimit { storage_bytes: None, messages: Some(1) });
    world.change(AccountOperation::Account(quota)).unwrap();
    assert_eq!(open(&mut world, WORKER, THE_INBOX, (77, 20)), (INBOX, true));
    let to = (WORKER, INBOX);
    assert_eq!(add(&mut world, to, &[keep(9), keep(3), keep(9)]), "+9 +3 =9");
    assert_eq!(add(&mut world, to, &[keep(3), keep(5), keep(30)]), "=3 +5 +30");
    let other_message = (UidChoice::Keep(uid(5)), 6);
    let largest = (UidChoice::Keep(Uid::MAX), 7);
    assert_eq!(add(&mut world, to, &[other_message, largest]), "! !");
    adopt(&mut world, WORKER, AdoptionChange::Expunge(INBOX, set("5"))).unwrap();
    assert_eq!(add(&mut world, to, &[other_message]), "+5");
    let status = world.status(INBOX);
    assert_eq!((status.uid_validity.get(), status.uid_next.get()), (77, 31));
    assert_eq!(world.uids(INBOX), "3,5,9,30");
    // After the cutover, a client may know that UID 4 does not exist.
    claim(&mut world, 1, false).unwrap();
    assert_eq!(add(&mut world, to, &[keep(4)]), "!");
}

#[test]
fn a_client_of_the_old_server_learns_all_flags_and_gaps() {
    let mut world = migrating();
    open(&mut world, WORKER, THE_INBOX, (77, 10));
    add(&mut world, (WORKER, INBOX), &[keep(2), keep(4)]);
    // The old server's MODSEQs rose while the mailbox was copied.
    for known in [1, 5_000, 1_000_000] {
        let changes = world.changes(known);
        assert_eq!((changes.changed.len(), changes.vanished), (2, None));
    }
}

#[test]
fn the_fence_keeps_other_writers_and_deposed_workers_out() {
    let mut world = World::new();
    assert!(matches!(deliver(&mut world, 1), DeliveryOutcome::Delivered(_)));
    claim(&mut world, 1, true).unwrap();
    let migrating = CommandRefusal::AccountMigrating;
    assert!(matches!(deliver(&mut world, 1), DeliveryOutcome::Duplicate(_)));
    assert_eq!(deliver(&mut world, 2), DeliveryOutcome::Refused(migrating.clone()));
    assert_eq!(world.create("x"), Err(migrating.clone()));
    assert_eq!(world.change(append(MailboxRef::Id(INBOX), 1)), Err(migrating.clone()));
    let expunge = || AdoptionChange::Expunge(INBOX, set("1"));
    assert_eq!(adopt(&mut world, IMPORT, expunge()), Err(migrating));

    let stale = Err(CommandRefusal::StaleMigration);
    claim(&mut world, 2, true).unwrap();
    assert_eq!(adopt(&mut world, Some(1), expunge()), stale);
    assert_eq!(adopt(&mut world, Some(3), expunge()), stale);
    assert_eq!(claim(&mut world, 1, false), stale);
    claim(&mut world, 2, false).unwrap();
    assert_eq!(claim(&mut world, 2, true), stale, "a delayed claim");
    let reset = AdoptionChange::ResetMailbox(name("INBOX"), INBOX);
    assert_eq!(adopt(&mut world, Some(2), reset), stale);
    assert!(matches!(deliver(&mut world, 2), DeliveryOutcome::Delivered(_)));
    assert_eq!(world.uids(INBOX), "1:2");
}

#[test]
fn a_replay_across_a_gap_delivers_although_the_cutover_is_lost() {
    let mut world = migrating();
    let delivery = ShardCommand::transmission(world.delivery(1), None, Vec::new());
    world.apply(&delivery.into_salvage());
    assert_eq!(world.uids(INBOX), "1");
}

#[test]
fn shares_take_effect_at_the_cutover() {
    let mut world = migrating();
    let guest = AclGrantee::Account(AccountId(9));
    let share = AdoptionChange::SetAcl(INBOX, guest, Rights::READ);
    adopt(&mut world, WORKER, share).unwrap();
    let visible = |world: &World| {
        let (account, mailbox, subjects) = (ACCOUNT, MailboxRef::Id(INBOX), vec![guest]);
        let list = world.ask(&ShardQuery::AccessList { account, mailbox });
        let shared = world.ask(&ShardQuery::SharedMailboxes { account, subjects });
        (
            list != ShardAnswer::AccessList(Vec::new()),
            shared != ShardAnswer::SharedMailboxes(Vec::new()),
        )
    };
    assert_eq!(visible(&world), (false, false));
    assert_ne!(ask(&world, AdoptionQuery::Acl(INBOX)), AdoptionAnswer::Acl(Vec::new()));
    claim(&mut world, 1, false).unwrap();
    assert_eq!(visible(&world), (true, true));
}

#[test]
fn a_delivery_during_an_import_takes_no_uid_of_the_source() {
    let mut world = World::new();
    assert_eq!(open(&mut world, IMPORT, THE_INBOX, (77, 50)), (INBOX, true));
    let to = (IMPORT, INBOX);
    assert_eq!(add(&mut world, to, &[prefer(3)]), "+3");
    assert_eq!(world.status(INBOX).uid_next.get(), 4);
    deliver(&mut world, 1);
    assert_eq!(add(&mut world, to, &[prefer(3), prefer(7)]), "=3 +51");
    assert_eq!(open(&mut world, IMPORT, THE_INBOX, (77, 50)), (INBOX, true));
    assert_eq!(add(&mut world, to, &[prefer(3), prefer(7)]), "=3 =51");
    assert_eq!(world.uids(INBOX), "3,50:51");

    let (other, _) = open(&mut world, IMPORT, ("other", None), (77, 9));
    adopt(&mut world, IMPORT, AdoptionChange::FinishMailbox(other)).unwrap();
    assert_eq!(world.status(other).uid_next.get(), 9);
}

#[test]
fn identical_messages_arrive_once_each_and_only_an_import_brings_them_back() {
    let mut world = World::new();
    world.append(1);
    assert_eq!(open(&mut world, IMPORT, THE_INBOX, (77, 50)), (INBOX, false));
    claim(&mut world, 1, false).unwrap();
    let twins = [1, 2].map(|number| (UidChoice::New(origin(number)), 5));
    assert_eq!(add(&mut world, (IMPORT, INBOX), &twins), "+2 +3");
    assert_eq!(add(&mut world, (IMPORT, INBOX), &twins), "=2 =3");
    adopt(&mut world, IMPORT, AdoptionChange::Expunge(INBOX, set("2"))).unwrap();
    assert_eq!(add(&mut world, (WORKER, INBOX), &twins), "=2 =3");
    assert_eq!(add(&mut world, (IMPORT, INBOX), &twins), "+4 =3");
    let query = AdoptionQuery::Origins(INBOX, vec![origin(1), origin(3)]);
    assert_eq!(ask(&world, query), AdoptionAnswer::Origins(vec![Some(uid(4)), None]));
}

#[test]
fn once_does_not_add_an_expunged_message_again() {
    let mut world = World::new();
    open(&mut world, IMPORT, THE_INBOX, (77, 50));
    let (to, unnumbered) = ((IMPORT, INBOX), (UidChoice::Once(None, origin(1)), 1));
    assert_eq!(add(&mut world, to, &[once(3), once(3), once(7), unnumbered]), "+3 =3 +7 +50");
    adopt(&mut world, IMPORT, AdoptionChange::Expunge(INBOX, set("3,50"))).unwrap();
    world.apply(&ShardCommand::Tick);
    assert_eq!(add(&mut world, to, &[once(3), once(7), unnumbered]), "=3 =7 =50");
    // The source has since given the unnumbered message a UID.
    assert_eq!(add(&mut world, to, &[(UidChoice::Once(Some(uid(60)), origin(1)), 1)]), "=50");
    assert_eq!(world.uids(INBOX), "7");
}

#[test]
fn once_adds_another_message_with_a_used_or_skipped_uid() {
    let mut world = World::new();
    open(&mut world, IMPORT, THE_INBOX, (77, 50));
    let to = (IMPORT, INBOX);
    add(&mut world, to, &[once(3), once(7)]);
    adopt(&mut world, IMPORT, AdoptionChange::Expunge(INBOX, set("3"))).unwrap();
    let other = |wanted, number| (UidChoice::Once(Some(uid(wanted)), origin(number)), number);
    assert_eq!(add(&mut world, to, &[other(3, 1), once(5), other(7, 2)]), "+50 +51 +52");
}

#[test]
fn once_records_the_origin_of_a_message_that_is_present_under_its_uid() {
    let mut world = World::new();
    open(&mut world, IMPORT, THE_INBOX, (77, 50));
    let to = (IMPORT, INBOX);
    assert_eq!(add(&mut world, to, &[prefer(3)]), "+3");
    assert_eq!(add(&mut world, to, &[once(3)]), "=3");
    adopt(&mut world, IMPORT, AdoptionChange::Expunge(INBOX, set("3"))).unwrap();
    assert_eq!(add(&mut world, to, &[once(3)]), "=3");
    assert_eq!(add(&mut world, to, &[prefer(3)]), "+50");
}

#[test]
fn once_tells_identical_messages_apart_by_their_uids() {
    let mut world = World::new();
    open(&mut world, IMPORT, THE_INBOX, (77, 50));
    let twin = |wanted, number| (UidChoice::Once(Some(uid(wanted)), origin(number)), 9);
    assert_eq!(add(&mut world, (IMPORT, INBOX), &[twin(3, 1), twin(5, 2)]), "+3 +5");
    assert_eq!(add(&mut world, (IMPORT, INBOX), &[twin(5, 1)]), "=5");
}

#[test]
fn once_leaves_a_mailbox_a_mirror_until_it_assigns_a_new_uid() {
    for (wanted, is_mirror) in [(Some(uid(3)), true), (None, false)] {
        let mut world = World::new();
        open(&mut world, IMPORT, THE_INBOX, (77, 50));
        add(&mut world, (IMPORT, INBOX), &[(UidChoice::Once(wanted, origin(3)), 3)]);
        claim(&mut world, 1, true).unwrap();
        assert_eq!(open(&mut world, WORKER, THE_INBOX, (77, 50)), (INBOX, is_mirror));
    }
}

#[test]
fn once_keeps_its_encoding_and_needs_its_feature() {
    let from = MessageOrigin([8; 16]);
    let choice = UidChoice::Once(Some(uid(4)), from);
    assert_eq!(mailrook_kv::encode(&choice), [&[3, 1, 4][..], &from.0].concat());
    for (last, feature) in [(UidChoice::New(from), Feature::Base), (choice, Feature::ImportOnce)] {
        let change = AdoptionChange::AddMessages {
            messages: ReplacementMessage::Carried(AppendBatch {
                mailbox: MailboxRef::Id(INBOX),
                messages: Vec::new(),
            }),
            uid_validity: UidValidity::MIN,
            uids: vec![UidChoice::Prefer(uid(3), from), last],
        };
        assert_eq!(change.required_feature(), feature);
    }
}

#[test]
fn only_this_migrations_copies_are_dropped_for_a_new_uidvalidity() {
    let mut world = migrating();
    open(&mut world, WORKER, THE_INBOX, (77, 10));
    add(&mut world, (WORKER, INBOX), &[keep(2)]);
    claim(&mut world, 2, true).unwrap();
    let (inbox, keeps_uids) = open(&mut world, Some(2), THE_INBOX, (78, 3));
    assert!(keeps_uids && inbox != INBOX);
    assert_eq!(add(&mut world, (Some(2), inbox), &[(keep(2).0, 9)]), "+2");

    // A later migration may come from another server.
    claim(&mut world, 2, false).unwrap();
    claim(&mut world, 3, true).unwrap();
    assert_eq!(open(&mut world, Some(3), THE_INBOX, (79, 3)), (inbox, false));
    assert_eq!(open(&mut world, Some(3), THE_INBOX, (78, 3)), (inbox, true));

    // Mail that arrived here exists nowhere else.
    claim(&mut world, 3, false).unwrap();
    deliver(&mut world, 1);
    claim(&mut world, 4, true).unwrap();
    for uid_validity in [78, 79] {
        assert_eq!(open(&mut world, Some(4), THE_INBOX, (uid_validity, 9)), (inbox, false));
    }
    assert_eq!(world.uids(inbox), "2:3");
}

#[test]
fn own_uidvalidity_values_follow_adopted_ones_without_running_out() {
    let mut world = World::new();
    open(&mut world, IMPORT, ("future", None), (4_000_000_000, 1));
    open(&mut world, IMPORT, ("random", None), (u32::MAX, 1));
    let own = world.create("own").unwrap();
    assert!(world.status(own).uid_validity.get() > 4_000_000_000);
}

#[test]
fn a_special_use_replaces_only_an_unused_default_mailbox() {
    let mut world = World::new();
    for (text, special_use) in [("Sent", SpecialUse::Sent), ("Trash", SpecialUse::Trash)] {
        let new = NewMailbox { name: name(text), special_use: Some(special_use), subscribed: true };
        world.change(AccountOperation::CreateMailbox(new)).unwrap();
    }
    world.change(append(MailboxRef::Name(name("Trash")), 1)).unwrap();
    open(&mut world, IMPORT, ("Gesendet", Some(SpecialUse::Sent)), (7, 1));
    open(&mut world, IMPORT, ("Papierkorb", Some(SpecialUse::Trash)), (7, 1));
    let ShardAnswer::Mailboxes(list) = world.ask(&ShardQuery::Mailboxes { account: ACCOUNT })
    else {
        panic!("not a list");
    };
    assert_eq!(world.names(), ["Gesendet", "INBOX", "Papierkorb", "Trash"]);
    let uses: Vec<_> = list.mailboxes.iter().map(|of| of.special_use).collect();
    assert_eq!(uses, [Some(SpecialUse::Sent), None, None, Some(SpecialUse::Trash)]);
    assert_eq!(list.subscriptions, [name("Trash")]);
}

#[test]
fn surplus_keywords_are_named_and_stop_no_message() {
    let mut world = migrating();
    let keyword = |number: usize| Keyword::parse(&format!("k{number}")).unwrap();
    let flags = |keywords: Vec<Keyword>| Flags { system: SystemFlags::SEEN, keywords };
    let many = flags((0..=KEYWORDS_MAX).map(keyword).collect());
    let added = add_with_flags(&mut world, (WORKER, INBOX), &[keep(1), keep(2)], &many);
    assert_eq!(added.dropped_keywords, [keyword(KEYWORDS_MAX)]);
    let sets =
        vec![(set("1"), Flags::default()), (set("2"), flags(vec![keyword(0), keyword(999)]))];
    let dropped = AccountOperationReply::Adopted(AdoptionReply::FlagsSet(vec![keyword(999)]));
    assert_eq!(adopt(&mut world, WORKER, AdoptionChange::SetFlags(INBOX, sets)), Ok(dropped));
    let stored: Vec<_> = world.index(INBOX).into_iter().map(|of| of.flags).collect();
    assert_eq!(stored, [Flags::default(), flags(vec![keyword(0)])]);
}

#[test]
fn uidls_and_origins_go_with_their_messages_and_mailboxes() {
    let mut world = migrating();
    let uidl = |number: u32| StoredUidl {
        uid: uid(number),
        order: 9 - number,
        uidl: Uidl::parse(format!("old.{number}").as_bytes()).unwrap(),
    };
    add(&mut world, (WORKER, INBOX), &[keep(1), keep(2), (UidChoice::New(origin(1)), 3)]);
    let uidls = AdoptionChange::SetUidls(INBOX, [1, 2, 3, 4].map(uidl).into());
    adopt(&mut world, WORKER, uidls).unwrap();
    adopt(&mut world, WORKER, AdoptionChange::Expunge(INBOX, set("2"))).unwrap();
    let after = |after| ask(&world, AdoptionQuery::Uidls(INBOX, Uid::new(after)));
    assert_eq!(after(0), AdoptionAnswer::Uidls(vec![uidl(1), uidl(3)]));
    assert_eq!(after(1), AdoptionAnswer::Uidls(vec![uidl(3)]));
    // The check of the invariants finds any record that the purge leaves behind.
    adopt(&mut world, WORKER, AdoptionChange::ResetMailbox(name("INBOX"), INBOX)).unwrap();
    world.apply(&ShardCommand::Tick);
    assert_eq!(world.names(), ["INBOX"]);
    assert_eq!([&b""[..], b"a b", &[b'x'; 256]].map(Uidl::parse), [None, None, None]);
}

#[test]
fn stored_samples_stay_readable() {
    let counters = [1, 0, 2, 1, 5, 0, 0, 0, 0, 1, 0, 0];
    let digest = [0; 4];
    let account = [&[4][..], &counters, &digest, &[0, 0, 0, 1, 7, 1, 2, 9]].concat();
    let record = AccountRecord::decode(&account).unwrap();
    let fence = MigrationFence { token: 7, is_exclusive: true };
    assert_eq!((record.adoption.fence, record.adoption.period()), (Some(fence), Some(2)));
    assert_eq!((record.adoption.uidls_modseq, record.encode()), (ModSeq(9), account));

    let mailbox = [2, 77, 4, 9, 9, 0, 1, 1, 0, 100, 0, 0, 0, 50, 1, 1, 2];
    let record = MailboxRecord::decode(&mailbox).unwrap();
    assert_eq!((record.uid_next, record.first_own_uid()), (4, 50));
    assert_eq!(record.encode(), mailbox);

    let record = UidlRecord::decode(b"\x00\x05\x03abc").unwrap();
    assert_eq!((record.order, record.uidl.as_str()), (5, "abc"));
    assert_eq!(OriginRecord::decode(&[0, 3]).unwrap(), OriginRecord(uid(3)));
}

#[test]
fn logged_adoption_operations_keep_their_encoding() {
    use AdoptionChange::*;
    let (id, uid_validity) = (MailboxId(9), UidValidity::new(5).unwrap());
    let open = OpenMailbox {
        name: name("A"),
        special_use: None,
        numbers: Some(ForeignNumbers { uid_validity, uid_next: uid(6), highest_modseq: ModSeq(7) }),
    };
    let from = MessageOrigin([8; 16]);
    let add = AddMessages {
        messages: ReplacementMessage::Carried(AppendBatch {
            mailbox: MailboxRef::Id(id),
            messages: Vec::new(),
        }),
        uid_validity,
        uids: vec![UidChoice::Keep(uid(3)), UidChoice::Prefer(uid(4), from), UidChoice::New(from)],
    };
    let added = [&[8, 0, 0, 9, 0, 5, 3, 0, 3, 1, 4][..], &from.0, &[2], &from.0].concat();
    let uidl = StoredUidl { uid: uid(3), order: 4, uidl: Uidl::parse(b"A").unwrap() };
    for (change, bytes) in [
        (Claim { is_exclusive: true }, vec![0, 1]),
        (open, vec![1, 1, 65, 0, 1, 5, 6, 7]),
        (FinishMailbox(id), vec![2, 9]),
        (ResetMailbox(name("A"), id), vec![3, 1, 65, 9]),
        (DeleteMailbox(name("A"), id), vec![4, 1, 65, 9]),
        (RenameMailbox(name("A"), name("B")), vec![5, 1, 65, 1, 66]),
        (Subscribe(name("A"), true), vec![6, 1, 65, 1]),
        (SetAcl(id, AclGrantee::Anyone, Rights::READ), vec![7, 9, 1, 2]),
        (add, added),
        (SetFlags(id, Vec::new()), vec![9, 9, 0]),
        (Expunge(id, set("2")), vec![10, 9, 1, 2, 2]),
        (SetUidls(id, vec![uidl]), vec![11, 9, 1, 3, 4, 1, 65]),
    ] {
        let token = Some(7);
        let operation = AccountOperation::Adopt(AdoptionOperation { token, change });
        assert_eq!(mailrook_kv::encode(&operation), [vec![25, 1, 7], bytes].concat());
    }
}
