//! Random histories of an account in which a guest can read half of the mailboxes.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_jmap::SharedAccountSource;
use mailrook_store_api::shard::MessageIndexEntry;
use mailrook_types::{FlagUpdate, Flags, Keyword, Uid, UidSet};
use proptest::prelude::*;

use super::*;
use crate::tests::changes::splice;

/// Bob's rights to each mailbox. He can read the first [`READABLE`].
const MAILBOXES: [(&str, &str); 6] = [
    ("INBOX", "lrswite"),
    ("Archive", "lrswite"),
    ("Secret/Open", "lrswite"),
    ("Secret", ""),
    ("Trash", ""),
    ("Drop", "li"),
];
const READABLE: usize = 3;

/// More than the messages in a history.
const IDS_MAX: u64 = 48;

/// Step of Alice by IMAP, or of Bob by JMAP.
#[derive(Clone, Debug)]
enum Step {
    /// Adds a message to one of two threads.
    Append(usize, bool),
    Flag(usize, u32, usize, bool),
    Copy(usize, u32, usize, bool),
    Remove(usize, u32),
    /// Creates and renames hidden mailboxes, and shares one with Carol.
    Rearrange,
    GuestFlags(u64, bool),
    GuestFiles(u64, usize, bool),
    GuestDestroys(u64),
}

impl Step {
    fn is_hidden(&self) -> bool {
        match *self {
            Step::Append(mailbox, _) | Step::Flag(mailbox, ..) | Step::Remove(mailbox, _) => {
                mailbox >= READABLE
            }
            Step::Copy(from, _, to, moves) => to >= READABLE && (from >= READABLE || !moves),
            Step::Rearrange => true,
            Step::GuestFlags(..) | Step::GuestFiles(..) | Step::GuestDestroys(_) => false,
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let (mailbox, uid, email) = (|| 0..MAILBOXES.len(), || 1_u32..4, || 1_u64..8);
    let yes = any::<bool>;
    prop_oneof![
        3 => (mailbox(), yes()).prop_map(|(mailbox, thread)| Step::Append(mailbox, thread)),
        4 => (mailbox(), uid(), 0_usize..3, yes()).prop_map(|(at, uid, flag, add)| Step::Flag(at, uid, flag, add)),
        5 => (mailbox(), uid(), mailbox(), yes()).prop_map(|(from, uid, to, moves)| Step::Copy(from, uid, to, moves)),
        1 => (mailbox(), uid()).prop_map(|(mailbox, uid)| Step::Remove(mailbox, uid)),
        1 => Just(Step::Rearrange),
        2 => (email(), yes()).prop_map(|(email, add)| Step::GuestFlags(email, add)),
        2 => (email(), 0..READABLE, yes()).prop_map(|(email, to, moves)| Step::GuestFiles(email, to, moves)),
        1 => email().prop_map(Step::GuestDestroys),
    ]
}

struct History {
    rig: Rig,
    mailboxes: Vec<MailboxId>,
    /// Current name of the hidden parent.
    secret: String,
}

impl History {
    /// Starts with emails that have both a readable and a hidden copy, with different flags.
    async fn new() -> History {
        let rig = Rig::with_users().await;
        let mut mailboxes = Vec::new();
        for (path, letters) in MAILBOXES {
            rig.grant_bob(path, letters).await;
            mailboxes.push(rig.folder(path).await);
        }
        let mut history = History { rig, mailboxes, secret: "Secret".to_owned() };
        for mailbox in 0..MAILBOXES.len() {
            history.take(&Step::Append(mailbox, mailbox < 2)).await;
        }
        for step in [
            Step::Copy(0, 1, 4, false),
            Step::Copy(3, 1, 2, false),
            Step::Flag(4, 2, 2, true),
            Step::Flag(3, 1, 2, true),
        ] {
            history.take(&step).await;
        }
        history
    }

    async fn take(&mut self, step: &Step) {
        let one = |uid: u32| UidSet::from_iter(Uid::new(uid));
        let operation = match *step {
            Step::Append(mailbox, thread) => {
                let path = MAILBOXES[mailbox].0.replace("Secret", &self.secret);
                let raw = format!("References: <{thread}@x>\r\nSubject: Re: plan\r\n\r\nword\r\n");
                self.rig.append(&path, &raw, 1, SystemFlags::NONE).await;
                return;
            }
            Step::Flag(mailbox, uid, flag, add) => AccountOperation::StoreFlagsWithUndelete {
                mailbox: self.mailboxes[mailbox],
                uids: one(uid),
                unchanged_since: None,
                update: if add { FlagUpdate::Add } else { FlagUpdate::Remove },
                flags: match flag {
                    0 => Flags::system(SystemFlags::SEEN),
                    1 => Flags::system(SystemFlags::DELETED),
                    _ => Flags {
                        system: SystemFlags::NONE,
                        keywords: vec![Keyword::parse("work").unwrap()],
                    },
                },
            },
            Step::Copy(from, _, to, _) if from == to => return,
            Step::Copy(from, uid, to, moves) => AccountOperation::Copy {
                mailbox: self.mailboxes[from],
                uids: one(uid),
                to: MailboxRef::Id(self.mailboxes[to]),
                remove_originals: moves,
            },
            Step::Remove(mailbox, uid) => {
                AccountOperation::Remove { mailbox: self.mailboxes[mailbox], uids: one(uid) }
            }
            Step::Rearrange => {
                let from = name(&self.secret);
                self.secret.insert(0, 'A');
                let path = format!("Z{}", self.secret);
                self.rig.grant(&path, AclGrantee::Account(CAROL), "lr").await;
                let to = name(&self.secret);
                AccountOperation::RenameMailbox { from, to }
            }
            _ => return self.take_as_guest(step).await,
        };
        self.rig.operate(operation).await;
    }

    /// Checks that Bob's change has the effect that he asks for, and none on hidden mailboxes.
    async fn take_as_guest(&self, step: &Step) {
        let (before, hidden) = (self.emails().await, self.entries(READABLE..6).await);
        let (Step::GuestFlags(email, _) | Step::GuestFiles(email, ..) | Step::GuestDestroys(email)) =
            *step
        else {
            unreachable!()
        };
        let id = format!("e{email}");
        let entries = self.entries(0..READABLE).await;
        let copies = entries.iter().filter(|entry| entry.message.0 == email);
        let has_several_copies = copies.count() > 1;
        let mut expected = before.clone();
        let mut object = before.get(&id).cloned().unwrap_or_default();
        match *step {
            Step::GuestFlags(_, true) => object["keywords"]["$seen"] = json!(true),
            Step::GuestFlags(_, false) => object["keywords"] = json!({}),
            Step::GuestFiles(_, to, moves) => {
                if moves {
                    object["mailboxIds"] = json!({});
                }
                object["mailboxIds"][self.mailboxes[to].to_string()] = json!(true);
            }
            _ => object = Value::Null,
        }
        let arguments = match object {
            Value::Null => json!({"destroy": [id]}),
            _ => json!({"update": {&id: object}}),
        };
        self.rig.ask(BOB, "Email/set", arguments).await;
        assert_eq!(self.entries(READABLE..6).await, hidden);
        let after = self.emails().await;
        if before.contains_key(&id) && object.is_null() {
            expected.remove(&id);
        } else if before.contains_key(&id) {
            // Readable copies may differ in their keywords, so the set of copies decides on those.
            if has_several_copies && matches!(step, Step::GuestFiles(..)) {
                object["keywords"] = after[&id]["keywords"].clone();
            }
            expected.insert(id, object);
        }
        assert_eq!(after, expected);
    }

    async fn entries(&self, mailboxes: std::ops::Range<usize>) -> Vec<MessageIndexEntry> {
        let mut entries = Vec::new();
        for mailbox in &self.mailboxes[mailboxes] {
            let all = UidSet::from_range(Uid::MIN..=Uid::MAX);
            let index = self.rig.mailstore().index(ALICE, *mailbox, all, u32::MAX);
            entries.extend(index.await.unwrap().unwrap());
        }
        entries
    }

    /// Ids of the emails with a copy that Bob could fetch by IMAP.
    async fn readable(&self) -> BTreeSet<String> {
        let entries = self.entries(0..READABLE).await.into_iter();
        entries.map(|entry| entry.message.to_string()).collect()
    }

    /// Bob's emails by id.
    async fn emails(&self) -> BTreeMap<String, Value> {
        let get = json!({"ids": all_ids('e'), "properties": ["mailboxIds", "keywords"]});
        let response = self.rig.ask(BOB, "Email/get", get).await;
        let emails = response["list"].as_array().unwrap().iter();
        let entry = |email: &Value| (email["id"].as_str().unwrap().to_owned(), email.clone());
        emails.map(entry).collect()
    }

    /// Bob's states of emails and of mailboxes.
    async fn states(&self) -> [String; 2] {
        let source = self.rig.shared_accounts();
        let states = source.states(BOB, ALICE).await.unwrap().unwrap();
        ["Email", "Mailbox"].map(|name| states[name].clone())
    }

    /// Responses of every method that Bob can call without changing anything.
    async fn responses(&self, [emails, mailboxes]: &[String; 2]) -> Vec<Value> {
        let (ids, threads) = (all_ids('e'), all_ids('t'));
        let some = &ids[..8];
        let counts = ["totalEmails", "unreadEmails"];
        let types = ["Email", "Thread", "Mailbox"];
        let [secret, trash] = [3, 4].map(|hidden| self.mailboxes[hidden].to_string());
        let hidden = json!({
            "create": {"k": {"name": "x", "parentId": secret}},
            "update": {&secret: {"name": "y"}},
            "destroy": [trash],
        });
        let calls = json!([
            ["Email/get", {"ids": ids}],
            ["Email/get", {"properties": ["id"]}],
            ["Email/parse", {"blobIds": some, "properties": ["subject"]}],
            ["Email/query", {"collapseThreads": true, "calculateTotal": true}],
            ["Email/query", {"filter": {"text": "word"}, "sort": [{"property": "subject"}]}],
            ["Email/query", {"filter": {"inMailbox": trash}}],
            ["Email/query", {"filter": {"inMailboxOtherThan": [self.mailboxes[0].to_string()]}}],
            ["Email/query", {"filter": {"someInThreadHaveKeyword": "work"}}],
            ["Email/query", {"filter": {"allInThreadHaveKeyword": "$seen"}}],
            ["Email/queryChanges", {"collapseThreads": true, "sinceQueryState": emails}],
            ["Email/changes", {"sinceState": emails}],
            ["Thread/get", {"ids": threads}],
            ["Thread/changes", {"sinceState": emails}],
            ["SearchSnippet/get", {"emailIds": ids, "filter": {"text": "word"}}],
            ["Blob/get", {"ids": ids, "properties": ["size"]}],
            ["Blob/lookup", {"ids": ids, "typeNames": types}],
            ["Mailbox/get", {}],
            ["Mailbox/get", {"properties": counts}],
            ["Mailbox/query", {}],
            ["Mailbox/queryChanges", {"sinceQueryState": mailboxes}],
            ["Mailbox/changes", {"sinceState": mailboxes}],
            ["Mailbox/set", hidden],
        ]);
        let mut responses = Vec::new();
        for call in calls.as_array().unwrap() {
            let method = call[0].as_str().unwrap();
            let response = self.rig.ask(BOB, method, call[1].clone()).await;
            assert_eq!(response["accountId"], "a1", "{method}: {response}");
            responses.push(response);
        }
        let source = self.rig.shared_accounts();
        responses.push(json!(source.states(BOB, ALICE).await.unwrap()));
        responses
    }

    /// Takes a step that Bob may notice, and checks the changes that he gets.
    async fn take_and_check_changes(&mut self, step: &Step) {
        let (before, was_readable) = (self.emails().await, self.readable().await);
        let query = json!({"filter": {"notKeyword": "$seen"}, "collapseThreads": true});
        let found = self.rig.ask(BOB, "Email/query", query.clone()).await;
        self.take(step).await;
        let since = json!({"sinceState": found["queryState"]});
        let changes = self.rig.ask(BOB, "Email/changes", since).await;
        let [created, updated, destroyed] =
            ["created", "updated", "destroyed"].map(|list| strings(&changes[list]));
        let (after, is_readable) = (self.emails().await, self.readable().await);
        for id in all_ids('e') {
            let is_listed = [&created, &updated, &destroyed].map(|list| list.contains(&id));
            match (before.get(&id), after.get(&id)) {
                (Some(_), None) => assert_eq!(is_listed, [false, false, true], "{id}"),
                (Some(old), Some(new)) => {
                    assert!(old == new || is_listed[1], "{id}");
                    assert!(!is_listed[0] && !is_listed[2], "{id}");
                }
                (None, Some(_)) => {
                    let had_deleted_copy = was_readable.contains(&id);
                    assert!(is_listed[0] || (had_deleted_copy && is_listed[1]), "{id}");
                }
                (None, None) if was_readable.contains(&id) || is_readable.contains(&id) => {}
                (None, None) => assert_eq!(is_listed, [false; 3], "{id}"),
            }
        }
        let mut since = query.clone();
        since["sinceQueryState"] = found["queryState"].clone();
        let changes = self.rig.ask(BOB, "Email/queryChanges", since).await;
        let current = self.rig.ask(BOB, "Email/query", query).await;
        let spliced = splice(strings(&found["ids"]), &changes);
        assert_eq!(spliced, strings(&current["ids"]));
    }
}

fn all_ids(prefix: char) -> Vec<String> {
    (1..IDS_MAX).map(|id| format!("{prefix}{id}")).collect()
}

/// Number of cases of a property test.
fn cases() -> u32 {
    let is_long = std::env::var_os("MAILROOK_LONG").is_some();
    if is_long { 16 } else { 8 }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    #[test]
    fn no_response_to_a_guest_depends_on_hidden_mailboxes(
        steps in prop::collection::vec(step(), 10..30),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut history = History::new().await;
            let mut since = history.states().await;
            for step in &steps {
                if !step.is_hidden() {
                    since = history.states().await;
                    history.take_and_check_changes(step).await;
                    continue;
                }
                let before = history.responses(&since).await;
                history.take(step).await;
                for (after, before) in history.responses(&since).await.iter().zip(&before) {
                    assert_eq!(after, before, "{step:?}");
                }
            }
        });
    }
}
