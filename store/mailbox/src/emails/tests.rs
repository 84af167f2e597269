//! A JMAP client that follows the changes of an account knows what a reader of all mailboxes finds,
//! whatever happens, and also if the account is from before feature level 12.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_types::{
    FlagUpdate, Flags, Keyword, MailboxId, MailboxName, MessageId, ModSeq, SystemFlags, ThreadId,
    Uid, UidSet,
};
use proptest::prelude::*;

use crate::{
    AccountOperation, AccountOperationReply, AppendBatch, EmailChanges, EmailRecord, EmailUpdate,
    MailboxInfo, MailboxListChanges, MailboxRef, MailboxesUpdate, NewMessage, ShardAnswer,
    ShardCommand, ShardQuery, limits::THREAD_MESSAGES_MAX, testing::*,
};

/// Appends a message with these thread keys, as proposers send it since feature level 12.
fn append_to(mailbox: MailboxId, thread_keys: Option<&[u64]>, date: i64) -> AccountOperation {
    let mut body = body(date as u8);
    if let Some(thread_keys) = thread_keys {
        body.detail = vec![2, 8 * thread_keys.len() as u8];
        let bytes = thread_keys.iter().flat_map(|key| key.to_le_bytes());
        body.detail.extend(bytes);
    }
    AccountOperation::Append(AppendBatch {
        mailbox: MailboxRef::Id(mailbox),
        messages: vec![NewMessage {
            body,
            prefix: Vec::new(),
            internal_date: mailrook_types::Timestamp(date),
            flags: Flags::default(),
        }],
    })
}

fn emails(world: &World, messages: Vec<MessageId>) -> Vec<EmailRecord> {
    match world.ask(&ShardQuery::Emails { account: ACCOUNT, messages, with_details: false }) {
        ShardAnswer::Emails(emails) => emails,
        other => panic!("{other:?}"),
    }
}

fn threads(world: &World, threads: Vec<ThreadId>) -> Vec<(ThreadId, Vec<MessageId>)> {
    match world.ask(&ShardQuery::Threads { account: ACCOUNT, threads }) {
        ShardAnswer::Threads(threads) => threads,
        other => panic!("{other:?}"),
    }
}

fn mailboxes(world: &World) -> Vec<MailboxInfo> {
    match world.ask(&ShardQuery::Mailboxes { account: ACCOUNT }) {
        ShardAnswer::Mailboxes(list) => list.mailboxes,
        other => panic!("{other:?}"),
    }
}

fn modseq(world: &World) -> ModSeq {
    let since = ModSeq(u64::MAX);
    match world.ask(&ShardQuery::AccountChanges { account: ACCOUNT, since }) {
        ShardAnswer::AccountChanges(changes) => changes.modseq,
        other => panic!("{other:?}"),
    }
}

/// Copies of all emails, read mailbox by mailbox.
fn all_copies(world: &World) -> BTreeMap<MessageId, Vec<(MailboxId, Uid, Flags)>> {
    let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let ids: BTreeSet<_> = mailboxes(world).iter().map(|info| info.status.id).collect();
    for mailbox in ids {
        for entry in world.index(mailbox) {
            let copies = found.entry(entry.message).or_default();
            copies.push((mailbox, entry.uid, entry.flags));
        }
    }
    found
}

/// Step of the carrying over, with the keys that these messages have. Returns true after the last one.
fn carry_over(world: &mut World, thread_keys: &BTreeMap<u64, Vec<u64>>) -> bool {
    let ShardAnswer::UnindexedEmails { emails: next, .. } =
        world.ask(&ShardQuery::UnindexedEmails { account: ACCOUNT })
    else {
        panic!("no list of emails");
    };
    let keys_of = |message: MessageId| thread_keys.get(&message.0).cloned().unwrap_or_default();
    let next = next.iter().map(|(message, _)| (*message, keys_of(*message)));
    match world.change(AccountOperation::IndexEmails(next.collect())) {
        Ok(AccountOperationReply::EmailsIndexed { is_complete }) => is_complete,
        other => panic!("{other:?}"),
    }
}

/// Client that reads the account once, and then only its changes.
#[derive(Default)]
struct Client {
    state: Option<ModSeq>,
    emails: BTreeMap<MessageId, EmailRecord>,
    threads: BTreeMap<ThreadId, Vec<MessageId>>,
    mailboxes: BTreeMap<MailboxId, (MailboxName, u64, u64)>,
}

impl Client {
    fn read_all(&mut self, world: &World) {
        let ids = all_copies(world).into_keys().collect();
        let emails = emails(world, ids).into_iter();
        self.emails = emails.map(|email| (email.message, email)).collect();
        let ids: BTreeSet<_> = self.emails.values().map(|email| email.thread).collect();
        self.threads = threads(world, ids.into_iter().collect()).into_iter().collect();
        self.mailboxes.clear();
        self.read_mailboxes(world, |_| true);
        self.state = Some(modseq(world));
    }

    fn read_mailboxes(&mut self, world: &World, is_wanted: impl Fn(MailboxId) -> bool) {
        for info in mailboxes(world) {
            let status = info.status;
            if is_wanted(status.id) {
                let of = (info.name, status.messages, status.unseen);
                self.mailboxes.insert(status.id, of);
            }
        }
    }

    /// Follows the changes, a few emails at a time. Returns false if it had to read everything.
    fn follow(&mut self, world: &World, limit: u32) -> bool {
        let Some(start) = self.state else {
            self.read_all(world);
            return false;
        };
        let query = ShardQuery::MailboxListChanges { account: ACCOUNT, since: start };
        match world.ask(&query) {
            ShardAnswer::MailboxListChanges(Some(changes)) => {
                self.take_mailboxes(world, &changes);
            }
            ShardAnswer::MailboxListChanges(None) => {
                self.read_all(world);
                return false;
            }
            other => panic!("{other:?}"),
        }
        let mut since = start;
        loop {
            let query = ShardQuery::EmailChanges { account: ACCOUNT, since, limit };
            let ShardAnswer::EmailChanges(changes) = world.ask(&query) else {
                panic!("no changes");
            };
            let Some(changes) = changes else {
                self.read_all(world);
                return false;
            };
            let count = changes.created.len() + changes.updated.len() + changes.destroyed.len();
            assert!(count <= limit as usize, "{changes:?}");
            self.take_emails(world, &changes);
            since = changes.modseq;
            if changes.is_complete {
                self.state = Some(since);
                return true;
            }
        }
    }

    fn take_mailboxes(&mut self, world: &World, changes: &MailboxListChanges) {
        for gone in &changes.destroyed {
            self.mailboxes.remove(gone);
        }
        for (list, is_known) in [(&changes.created, false), (&changes.updated, true)] {
            for mailbox in list {
                assert_eq!(self.mailboxes.contains_key(mailbox), is_known);
            }
            self.read_mailboxes(world, |mailbox| list.contains(&mailbox));
        }
    }

    fn take_emails(&mut self, world: &World, changes: &EmailChanges) {
        for gone in &changes.destroyed {
            self.emails.remove(gone);
        }
        for (list, is_known) in [(&changes.created, false), (&changes.updated, true)] {
            for message in list {
                assert_eq!(self.emails.contains_key(message), is_known, "{message} {changes:?}");
            }
            for email in emails(world, list.clone()) {
                self.emails.insert(email.message, email);
            }
        }
        for gone in &changes.threads_destroyed {
            self.threads.remove(gone);
        }
        for list in [&changes.threads_created, &changes.threads_updated] {
            self.threads.extend(threads(world, list.clone()));
        }
    }

    /// Compares what the client knows with all mailboxes.
    fn compare(&self, world: &World) {
        let known = self.emails.iter().map(|(message, email)| {
            let copies = email.locations.iter();
            let copies = copies.map(|copy| (copy.mailbox, copy.uid, copy.flags.clone()));
            (*message, copies.collect::<Vec<_>>())
        });
        assert_eq!(known.collect::<BTreeMap<_, _>>(), all_copies(world));
        let mut members: BTreeMap<ThreadId, BTreeSet<MessageId>> = BTreeMap::new();
        for email in self.emails.values() {
            members.entry(email.thread).or_default().insert(email.message);
        }
        let known = self.threads.iter();
        let known = known.map(|(thread, emails)| (*thread, emails.iter().copied().collect()));
        assert_eq!(known.collect::<BTreeMap<_, _>>(), members);
        let listed = mailboxes(world).into_iter();
        let listed = listed.map(|info| {
            let status = info.status;
            (status.id, (info.name, status.messages, status.unseen))
        });
        assert_eq!(self.mailboxes, listed.collect());
    }
}

/// Operation that the dice choose, in an account with a few mailboxes.
fn operation(dice: [u8; 4], with_keys: bool, date: i64) -> AccountOperation {
    let [kind, one, two, three] = dice;
    let mailbox = MailboxId(u64::from(one % 6) + 1);
    let other = MailboxId(u64::from(two % 6) + 1);
    let folder = |dice: u8| name(["a", "a/b", "c", "d"][usize::from(dice % 4)]);
    let first = Uid::new(u32::from(two % 9) + 1).unwrap();
    let last = Uid::new(first.get() + u32::from(three % 4)).unwrap();
    let uids = UidSet::from_range(first..=last);
    let flags = Flags {
        system: SystemFlags::from_bits(two & 0x1f),
        keywords: match three % 3 {
            0 => vec![Keyword::parse("Work").unwrap()],
            _ => Vec::new(),
        },
    };
    let update = [FlagUpdate::Add, FlagUpdate::Remove, FlagUpdate::Replace][usize::from(one % 3)];
    match kind % 20 {
        0..=5 => {
            let thread_keys = [u64::from(two % 5), u64::from(three % 5) + 3];
            let thread_keys = &thread_keys[..usize::from(three % 3).min(2)];
            append_to(mailbox, with_keys.then_some(thread_keys), date)
        }
        6..=7 => {
            AccountOperation::StoreFlags { mailbox, uids, unchanged_since: None, update, flags }
        }
        8..=10 => AccountOperation::Copy {
            mailbox,
            uids,
            to: MailboxRef::Id(other),
            remove_originals: three % 2 == 0,
        },
        11..=12 => AccountOperation::Remove { mailbox, uids },
        13 => AccountOperation::DeleteMailbox(folder(one)),
        14 => AccountOperation::RenameMailbox { from: folder(one), to: folder(two) },
        15..=16 => AccountOperation::CreateMailbox(crate::NewMailbox {
            name: folder(one),
            special_use: None,
            subscribed: two % 2 == 0,
        }),
        17 => AccountOperation::Subscribe { name: folder(one), subscribed: two % 2 == 0 },
        _ => AccountOperation::UpdateEmails(
            (0..u64::from(three % 3) + 1)
                .map(|more| EmailUpdate {
                    message: MessageId(u64::from(one % 12) + more),
                    flags: (two % 2 == 0).then(|| vec![(update, flags.clone())]),
                    mailboxes: match two % 3 {
                        0 => None,
                        1 => Some(MailboxesUpdate::Set(vec![other])),
                        _ => Some(MailboxesUpdate::Change {
                            add: vec![other],
                            remove: vec![mailbox],
                        }),
                    },
                })
                .collect(),
        ),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    #[test]
    fn changes_lead_to_the_same_emails(
        steps in prop::collection::vec(any::<[u8; 4]>(), 1..90),
        old in 0usize..60,
        limit in 1u32..9,
    ) {
        // Until then, proposers are below feature level 12.
        let old = old.saturating_sub(20);
        let mut world = World::new();
        let (mut eager, mut lazy) = (Client::default(), Client::default());
        let mut is_complete = old == 0;
        for (at, dice) in steps.into_iter().enumerate() {
            if at >= old && !is_complete {
                is_complete = carry_over(&mut world, &BTreeMap::new());
            }
            match dice[0] {
                250.. => {
                    world.apply(&ShardCommand::SkipNumbers);
                }
                240.. => {
                    world.apply(&ShardCommand::Tick);
                }
                _ => {
                    let is_update = matches!(dice[0] % 20, 18 | 19);
                    if !(at < old && is_update) {
                        let _ = world.change(operation(dice, at >= old, at as i64));
                    }
                }
            }
            while !is_complete && at >= old + 10 {
                is_complete = carry_over(&mut world, &BTreeMap::new());
            }
            if is_complete {
                // Messages that came while others were carried over may still need it.
                while matches!(
                    world.ask(&ShardQuery::Threads { account: ACCOUNT, threads: Vec::new() }),
                    ShardAnswer::EmailsNotIndexed
                ) {
                    carry_over(&mut world, &BTreeMap::new());
                }
                eager.follow(&world, 50);
                eager.compare(&world);
                if at % 16 == 15 {
                    lazy.follow(&world, limit);
                    lazy.compare(&world);
                }
            }
        }
    }
}

#[test]
fn few_records_are_read_after_one_new_message() {
    let mut world = World::new();
    world.change(append_to(INBOX, Some(&[1]), 1)).unwrap();
    for number in 0..30 {
        let mailbox = world.create(&format!("m{number}")).unwrap();
        world.change(append_to(mailbox, Some(&[number]), 2)).unwrap();
    }
    let since = modseq(&world);
    world.change(append_to(INBOX, Some(&[99]), 3)).unwrap();
    let snapshot = mailrook_kv::KvStore::snapshot(&world.store);
    let view = CountingView::new(&snapshot);
    let query = ShardQuery::EmailChanges { account: ACCOUNT, since, limit: 100 };
    let answer = crate::execute_query(&view, world.now, &query).unwrap();
    let ShardAnswer::EmailChanges(Some(changes)) = answer else {
        panic!("{answer:?}");
    };
    assert_eq!(changes.created, [MessageId(32)]);
    assert_eq!(changes.threads_created, [ThreadId(32)]);
    assert!(view.records.get() < 20, "{} records", view.records.get());
}

/// Thread of each message, in the order in which they came.
fn threads_of(world: &World) -> Vec<u64> {
    let ShardAnswer::ThreadIds(threads) = world.ask(&ShardQuery::ThreadIds {
        account: ACCOUNT,
        first: MessageId(0),
        limit: u32::MAX,
    }) else {
        panic!("no threads");
    };
    threads.iter().map(|(_, thread)| thread.0).collect()
}

const CONVERSATIONS: [&[u64]; 9] = [
    &[1],
    &[2],
    &[3, 1],
    &[],
    &[4, 3, 2],
    &[5, 4],
    // Two that answer a message which is not there.
    &[6, 9],
    &[7, 9],
    &[],
];
const THREADS: [u64; 9] = [1, 2, 1, 4, 1, 1, 7, 7, 9];

#[test]
fn emails_join_the_thread_that_they_refer_to() {
    let mut world = World::new();
    for thread_keys in CONVERSATIONS {
        world.change(append_to(INBOX, Some(thread_keys), 1)).unwrap();
    }
    assert_eq!(threads_of(&world), THREADS);
    // Its first email is gone, and a reply to that still joins the thread.
    for uids in ["1", "7:8"] {
        let (mailbox, uids) = (INBOX, set(uids));
        world.change(AccountOperation::Remove { mailbox, uids }).unwrap();
    }
    for thread_keys in [[20, 1], [21, 9]] {
        world.change(append_to(INBOX, Some(&thread_keys), 1)).unwrap();
    }
    assert_eq!(threads_of(&world), [2, 1, 4, 1, 1, 9, 1, 11]);
}

#[test]
fn an_old_account_gets_the_same_threads_while_it_is_used() {
    let mut world = World::new();
    let mut thread_keys = BTreeMap::new();
    for (message, keys) in (1..).zip(&CONVERSATIONS[..7]) {
        world.change(append_to(INBOX, None, 1)).unwrap();
        thread_keys.insert(message, keys.to_vec());
    }
    let query =
        ShardQuery::Emails { account: ACCOUNT, messages: vec![MessageId(1)], with_details: false };
    assert_eq!(world.ask(&query), ShardAnswer::EmailsNotIndexed);
    assert!(!carry_over(&mut world, &thread_keys));
    for (message, keys) in (8..).zip(&CONVERSATIONS[7..]) {
        world.change(append_to(INBOX, Some(keys), 1)).unwrap();
        thread_keys.insert(message, keys.to_vec());
        carry_over(&mut world, &thread_keys);
    }
    while !carry_over(&mut world, &thread_keys) {}
    assert_eq!(threads_of(&world), THREADS);
    assert_eq!(emails(&world, vec![MessageId(1)]).len(), 1);
}

#[test]
fn a_long_thread_goes_on_in_another() {
    let mut world = World::new();
    let count = THREAD_MESSAGES_MAX as u64 + 5;
    for message in 0..count {
        let thread_keys = [100 + message, 1];
        world.change(append_to(INBOX, Some(&thread_keys), 1)).unwrap();
    }
    let threads = threads_of(&world);
    let (first, second) = threads.split_at(THREAD_MESSAGES_MAX);
    assert!(first.iter().all(|thread| *thread == 1));
    assert!(second.iter().all(|thread| *thread == count - 4));
}

#[test]
fn nothing_of_a_removed_account_is_left() {
    let mut world = World::new();
    for thread_keys in CONVERSATIONS {
        world.change(append_to(INBOX, Some(thread_keys), 1)).unwrap();
    }
    let (mailbox, uids) = (INBOX, set("2:4"));
    world.change(AccountOperation::Remove { mailbox, uids }).unwrap();
    world.create("a").unwrap();
    world.change(AccountOperation::DeleteMailbox(name("a"))).unwrap();
    let delete = crate::AccountAdminOperation::Delete;
    world.change(AccountOperation::Account(delete)).unwrap();
    for days in [0, 1, 400] {
        world.now += days * 86_400_000;
        for _ in 0..3 {
            world.apply(&ShardCommand::Tick);
        }
    }
    assert_eq!(world.pairs(), 2, "the tombstone, and the expiry's progress");
}
