//! Tests of [`AccountMail`] on the in-memory store.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use mailrook_sharing::{ShareAudience, SharingOwners};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{NewAccount, meta_command},
    shard::limits::{ACCESS_ENTRIES_MAX, KEYWORDS_MAX, MAILBOXES_MAX},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{
    AccountId, Address, Domain, Flags, MailboxName, ModSeq, Rights, SystemFlags, Timestamp, Uid,
    UidSet, UidValidity,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{
    request::{Request, WireRequest},
    *,
};

const FENCE: MigrationFence = MigrationFence { token: 1, is_exclusive: true };

fn address(user: &str) -> Address {
    Address::parse(&format!("{user}@example.test")).unwrap()
}

async fn add_account(cluster: &MemoryCluster, user: &str) -> AccountId {
    let new = meta_command::add_account(NewAccount {
        address: address(user),
        credential: None,
        quota_storage_bytes: Some(1),
        quota_messages: None,
    });
    cluster.write(new).await.unwrap().unwrap().id
}

async fn start() -> (MemoryCluster, Stores, AccountId) {
    let cluster = MemoryCluster::new();
    let domain = meta_command::add_domain(Domain::parse("example.test").unwrap());
    cluster.write(domain).await.unwrap().unwrap();
    let account = add_account(&cluster, "alice").await;
    let stores = Stores {
        mailstore: Arc::new(cluster.clone()),
        directory: Arc::new(cluster.clone()),
        tables: Arc::new(cluster.clone()),
    };
    (cluster, stores, account)
}

async fn open_inbox(mail: &AccountMail) -> Result<Folder, MailError> {
    let numbers = ForeignNumbers {
        uid_validity: UidValidity::MIN,
        uid_next: Uid::new(5_000).unwrap(),
        highest_modseq: ModSeq::ZERO,
    };
    let inbox = MailboxName::inbox();
    Ok(mail.open_folder(&inbox, None, Some(numbers)).await?.folder)
}

/// Message that does not compress.
fn message(uid: u32, len: usize) -> ForeignMessage {
    let mut content = vec![0; len];
    let mut hasher = blake3::Hasher::new();
    hasher.update(&uid.to_le_bytes()).finalize_xof().fill(&mut content);
    ForeignMessage {
        uid: UidChoice::Keep(Uid::new(uid).unwrap()),
        flags: Flags::default(),
        date: Some(Timestamp::from_secs(uid.into())),
        content,
    }
}

async fn read_all(mail: &AccountMail, folder: &Folder) -> Vec<StoredMessage> {
    let (mut left, mut all) = (UidSet::from_range(Uid::MIN..=Uid::MAX), Vec::new());
    loop {
        let page = mail.read_messages(folder, left.clone()).await.unwrap();
        let Some(last) = page.last() else {
            return all;
        };
        left = left.difference(&UidSet::from_range(Uid::MIN..=last.entry.uid));
        all.extend(page);
    }
}

#[tokio::test]
async fn a_batch_arrives_once_and_byte_for_byte_although_replies_are_lost() {
    let (cluster, stores, account) = start().await;
    let mail = AccountMail::claim(stores, account, FENCE).await.unwrap();
    let inbox = open_inbox(&mail).await.unwrap();
    // Two inline bodies fill a command, in which an uploaded one takes no room.
    let lens = [125_000, 0, 1_100_000, 125_000, 125_000];
    let mut batch: Vec<_> = (1..).zip(lens).map(|(n, len)| message(n * 900, len)).collect();
    for message in batch.iter_mut().filter(|of| !of.content.is_empty()) {
        let header = b"Content-Type: image/png\r\n\r\n";
        message.content[..header.len()].copy_from_slice(header);
    }
    cluster.set_loses_replies(true);
    let lost = mail.add_messages(&inbox, batch.clone()).await;
    assert!(matches!(lost, Err(MailError::Unavailable(_))), "{lost:?}");
    cluster.set_loses_replies(false);
    let outcomes = mail.add_messages(&inbox, batch.clone()).await.unwrap().outcomes;
    let is_added = |outcome: &AddOutcome| matches!(outcome, AddOutcome::Added(_));
    let added: Vec<_> = outcomes.iter().map(is_added).collect();
    assert_eq!(added, [false, false, false, false, true]);
    let stored = read_all(&mail, &inbox).await.into_iter().map(|of| ForeignMessage {
        uid: UidChoice::Keep(of.entry.uid),
        flags: of.entry.flags,
        date: Some(of.entry.internal_date),
        content: of.content,
    });
    assert!(stored.eq(batch));
}

#[tokio::test]
async fn flags_expunges_and_uidls_span_several_commands() {
    let (_, stores, account) = start().await;
    let mail = AccountMail::claim(stores, account, FENCE).await.unwrap();
    let inbox = open_inbox(&mail).await.unwrap();
    let batch = [1, 2, 3, 4_001].map(|uid| message(uid, 10));
    mail.add_messages(&inbox, batch.into()).await.unwrap();
    let uids = || (1..12_000).filter_map(Uid::new);
    let seen = |uid: Uid| Flags::system(SystemFlags::from_bits(uid.get() as u8));
    let flags = uids().map(|uid| (uid, seen(uid))).collect();
    assert_eq!(mail.set_flags(&inbox, flags).await, Ok(Vec::new()));
    let uidl = |uid| StoredUidl { uid, order: 0, uidl: Uidl::derived(UidValidity::MAX, uid) };
    mail.set_uidls(&inbox, uids().map(uidl).collect()).await.unwrap();
    assert_eq!(mail.uidls(&inbox, None).await.unwrap().len(), 4);
    let index = mail.index(&inbox, uids().collect()).await.unwrap();
    assert!(index.len() == 4 && index.iter().all(|of| of.flags == seen(of.uid)));
    mail.expunge(&inbox, uids().step_by(2).collect()).await.unwrap();
    assert_eq!(mail.uids(&inbox).await.unwrap().to_string(), "2");
}

#[tokio::test]
async fn an_acl_is_replaced_and_unknown_users_are_named() {
    let (cluster, stores, account) = start().await;
    let bob = add_account(&cluster, "bob").await;
    let mail = AccountMail::claim(stores, account, FENCE).await.unwrap();
    let inbox = open_inbox(&mail).await.unwrap();
    let anyone = vec![(Grantee::Anyone, Rights::LOOKUP)];
    assert_eq!(mail.set_acl(&inbox, anyone).await, Ok(Vec::new()));
    let entry = |user: &str| (Grantee::User(address(user)), Rights::READ);
    let skipped = mail.set_acl(&inbox, ["alice", "bob", "carol"].map(entry).into());
    let skipped: Vec<_> = skipped.await.unwrap().into_iter().map(|of| of.0).collect();
    assert_eq!(skipped, [entry("carol").0]);
    assert_eq!(mail.acl(&inbox).await, Ok(vec![entry("bob")]));
    let audience = ShareAudience::Account(bob);
    let owners = SharingOwners::read(&cluster, &audience).await.unwrap();
    assert!(owners.owners().eq([account]));
}

#[tokio::test]
async fn a_deposed_worker_and_an_import_are_refused() {
    let (_, stores, account) = start().await;
    let deposed = AccountMail::claim(stores.clone(), account, FENCE).await.unwrap();
    let later = MigrationFence { token: 2, ..FENCE };
    AccountMail::claim(stores.clone(), account, later).await.unwrap();
    assert_eq!(open_inbox(&deposed).await, Err(MailError::Superseded));
    let import = AccountMail::open(stores, account);
    assert_eq!(import.fence().await, Ok(Some(later)));
    let refused = open_inbox(&import).await.unwrap_err().to_string();
    assert!(refused.contains("being migrated"), "{refused}");
}

#[tokio::test]
async fn pipelined_batches_commit_in_order_and_stop_at_a_failure() {
    let (_, stores, account) = start().await;
    let mail = AccountMail::open(stores.clone(), account);
    let inbox = open_inbox(&mail).await.unwrap();
    let pipelines = Pipelines::default();
    let mut position = pipelines.open();
    let mut requests = Vec::new();
    for uid in 1..=6 {
        let mut folder = inbox.clone();
        if uid == 5 {
            folder.uid_validity = UidValidity::MAX;
        }
        let request = WireRequest {
            user: address("alice"),
            request: Request::AddPipelined(position.advance(), folder, vec![message(uid, 10)]),
            purpose: request::Purpose::Transfer,
        };
        requests.push(MailRequest::decode(&request.encode()).serve(stores.clone(), &pipelines));
    }
    // The last batch arrives first.
    let responses = futures::future::join_all(requests.into_iter().rev()).await;
    let failed = responses.iter().rev().map(|of| response_error(of).is_some());
    assert!(failed.eq([false, false, false, false, true, true]));
    let uids = mail.uids(&inbox).await.unwrap();
    assert!(uids.iter().map(|uid| uid.get()).eq(1..=4), "{uids}");
}

#[tokio::test]
async fn new_folders_inherit_no_acl_wherever_their_creation_is_interrupted() {
    let name = |text| MailboxName::parse(text).unwrap();
    // Three commands have six steps, so the last rounds are not interrupted.
    for (step, is_migration) in (1..=8).flat_map(|step| [(step, false), (step, true)]) {
        let (cluster, stores, account) = start().await;
        let open = async || match is_migration {
            true => AccountMail::claim(stores.clone(), account, FENCE).await.unwrap(),
            false => AccountMail::open(stores.clone(), account),
        };
        let mail = open().await;
        let staff = mail.open_folder(&name("Staff"), None, None).await.unwrap();
        let shared = vec![(Grantee::Anyone, Rights::READ)];
        mail.set_acl(&staff.folder, shared.clone()).await.unwrap();
        let count_private = async || {
            assert_eq!(mail.acl(&staff.folder).await.unwrap(), shared);
            let mut folders = mail.folders().await.unwrap().folders;
            folders.retain(|folder| folder.id != staff.folder.id);
            for folder in &folders {
                let acl = mail.acl(folder).await.unwrap();
                assert_eq!(acl, [], "{} at step {step}", folder.name);
            }
            folders.len()
        };
        let before = count_private().await;

        let pay = name("Staff/Pay/2026");
        cluster.disconnect_at(step);
        let first = mail.open_folder(&pay, None, None).await;
        assert!(step > 4 || first.is_err());
        cluster.disconnect_at(0);
        cluster.set_reachable(true);
        count_private().await;

        let rerun = open().await;
        for folder in [&pay, &staff.folder.name] {
            rerun.open_folder(folder, None, None).await.unwrap();
        }
        assert_eq!(count_private().await, before + 2, "step {step}");
    }
}

#[tokio::test]
async fn recreated_folder_has_exactly_its_acl_after_any_interruption() {
    let name = |text| MailboxName::parse(text).unwrap();
    let (staff, pay) = (name("Staff"), name("Staff/Pay/2026"));
    let only = |user: &str| vec![(Grantee::User(address(user)), Rights::READ)];
    for (step, is_migration) in (1..=10).flat_map(|step| [(step, false), (step, true)]) {
        let (cluster, stores, account) = start().await;
        add_account(&cluster, "bob").await;
        add_account(&cluster, "cy").await;
        let mail = match is_migration {
            true => AccountMail::claim(stores, account, FENCE).await.unwrap(),
            false => AccountMail::open(stores, account),
        };
        let public = vec![(Grantee::Anyone, Rights::READ)];
        assert_eq!(mail.recreate_folder(&staff, public.clone()).await, Ok(true));
        cluster.disconnect_at(step);
        let _ = mail.recreate_folder(&pay, only("bob")).await;
        cluster.disconnect_at(0);
        cluster.set_reachable(true);
        let is_new = mail.recreate_folder(&pay, only("cy")).await.unwrap();
        for folder in mail.folders().await.unwrap().folders {
            let expected = match folder.name.as_str() {
                "Staff" => public.clone(),
                "Staff/Pay/2026" => only(if is_new { "cy" } else { "bob" }),
                _ => Vec::new(),
            };
            assert_eq!(mail.acl(&folder).await, Ok(expected), "{} at step {step}", folder.name);
        }
    }
}

#[tokio::test]
async fn identity_leads_to_no_successor_and_means_nothing_at_another_site() {
    let (cluster, stores, account) = start().await;
    let (mail, bob) = (AccountMail::open(stores, account), address("bob"));
    add_account(&cluster, "bob").await;
    let identity = mail.identify(&bob).await.unwrap().unwrap();
    let locate = async |identity: &str| {
        let located = mail.locate([(bob.clone(), identity.to_owned())].into());
        located.await.unwrap().remove(&bob)
    };
    assert_eq!(locate(&identity).await, Some(Some(bob.clone())));
    assert_eq!(locate(&format!("{}-77-77", account.0)).await, None);
    let remove = meta_command::remove_account(bob.clone());
    cluster.write(remove).await.unwrap().unwrap();
    add_account(&cluster, "bob").await;
    assert_eq!(locate(&identity).await, Some(None));
}

#[tokio::test]
async fn draft_has_room_only_for_the_folders_and_shares_that_its_account_lacks() {
    let (_, stores, account) = start().await;
    let list = AccountMail::open(stores, account).folders().await.unwrap();
    let shares = HashMap::from([("Sent".to_owned(), ACCESS_ENTRIES_MAX)]);
    let draft = AccountDraft::new(&address("alice"), &list, &shares).await.unwrap();
    let mail = draft.mail();

    draft.add_user(&address("bob")).await.unwrap();
    let bob = (Grantee::User(address("bob")), Rights::ALL);
    for (name, skipped) in [("Sent", 1), ("INBOX", 0)] {
        let name = MailboxName::parse(name).unwrap();
        let folder = mail.open_folder(&name, None, None).await.unwrap().folder;
        let acl = [mail.acl(&folder).await.unwrap(), vec![bob.clone()]].concat();
        assert_eq!(mail.set_acl(&folder, acl).await.unwrap().len(), skipped, "{name}");
    }

    // Each name makes 100 folders, so the last does not fit beside the default ones.
    let count = MAILBOXES_MAX as usize / MailboxName::DEPTH_MAX;
    for number in 1..=count {
        let name = format!("{number}{}", "/a".repeat(MailboxName::DEPTH_MAX - 1));
        let opened = mail.open_folder(&MailboxName::parse(&name).unwrap(), None, None).await;
        assert_eq!(matches!(opened, Err(MailError::Refused(_))), number == count, "{number}");
    }
}

/// Generates a folder name, often at the limit of levels.
fn any_name(rng: &mut StdRng) -> MailboxName {
    let depth =
        if rng.random_ratio(1, 8) { 0 } else { MailboxName::DEPTH_MAX - rng.random_range(1..4) };
    let name = format!("{}{}", rng.random_range(0..1_000), "/a".repeat(depth));
    MailboxName::parse(&name).unwrap()
}

fn keywords(numbers: impl Iterator<Item = usize>) -> Flags {
    map_flags(numbers.map(|number| format!("k{number}"))).flags
}

fn user(number: usize) -> Address {
    address(&format!("u{number}"))
}

/// Adds users to a folder's ACL, and returns those that were left out.
async fn share(
    mail: &AccountMail,
    name: &MailboxName,
    users: &[Address],
) -> Vec<(Grantee, String)> {
    let folder = mail.open_folder(name, None, None).await.unwrap().folder;
    let mut acl = mail.acl(&folder).await.unwrap();
    acl.extend(users.iter().map(|user| (Grantee::User(user.clone()), Rights::ALL)));
    mail.set_acl(&folder, acl).await.unwrap()
}

#[tokio::test]
async fn draft_refuses_what_its_account_refuses_on_seeded_input() {
    let seeds = if std::env::var_os("MAILROOK_LONG").is_some() { 5 } else { 1 };
    for seed in 0..seeds {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (cluster, stores, account) = start().await;
        let (real, inbox) = (AccountMail::open(stores, account), MailboxName::inbox());
        for _ in 0..rng.random_range(1..4) {
            real.open_folder(&any_name(rng), None, None).await.unwrap();
        }
        let users = Vec::from_iter((0..ACCESS_ENTRIES_MAX + 4).map(user));
        for user in &users {
            add_account(&cluster, user.local.as_str()).await;
        }
        let (sharers, others) = users.split_at(ACCESS_ENTRIES_MAX - rng.random_range(1..4));
        assert!(share(&real, &inbox, sharers).await.is_empty());
        let (folder, mut uids) = (open_inbox(&real).await.unwrap(), 1..);
        let mut add = async |flags: Flags| {
            let message = ForeignMessage { flags, ..message(uids.next().unwrap(), 8) };
            real.add_messages(&folder, vec![message]).await.unwrap().dropped_keywords
        };
        let used = Vec::from_iter(0..KEYWORDS_MAX - rng.random_range(1..9));
        let used = Vec::from_iter(used.chunks(16).map(|some| keywords(some.iter().copied())));
        for flags in &used {
            assert!(add(flags.clone()).await.is_empty());
        }

        let shares = HashMap::from([(inbox.to_string(), sharers.len())]);
        let list = real.folders().await.unwrap();
        let mut draft = AccountDraft::new(&address("alice"), &list, &shares).await.unwrap();
        draft.add_keywords(&inbox, used).await.unwrap();

        // An import warns of each dropped keyword once.
        let (mut predicted, mut dropped) = (BTreeSet::new(), BTreeSet::new());
        for _ in 0..12 {
            let flags = keywords((0..3).map(|_| KEYWORDS_MAX - 12 + rng.random_range(0..32)));
            let left_out = draft.add_keywords(&inbox, vec![flags.clone()]).await.unwrap();
            predicted.extend(left_out.iter().map(ToString::to_string));
            dropped.extend(add(flags).await.iter().map(ToString::to_string));
            assert_eq!(predicted, dropped, "seed {seed}");
        }
        assert!(!dropped.is_empty(), "seed {seed}");

        let mut grantees = others.to_vec();
        grantees.insert(rng.random_range(0..others.len()), address("nobody"));
        for user in others {
            draft.add_user(user).await.unwrap();
        }
        let skipped = share(&real, &inbox, &grantees).await;
        assert_eq!(share(draft.mail(), &inbox, &grantees).await, skipped, "seed {seed}");
        assert_eq!(skipped.len(), 5, "seed {seed}");

        let mut refusals = 0;
        while refusals < 5 {
            let name = any_name(rng);
            let open = async |mail: &AccountMail| {
                mail.open_folder(&name, None, None).await.err().map(|error| error.to_string())
            };
            let refusal = open(&real).await;
            assert_eq!(open(draft.mail()).await, refusal, "seed {seed}: {name}");
            refusals += usize::from(refusal.is_some());
        }
    }
}
