//! Changes, from any state to the present one.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_store_api::shard::{AccountOperation, MailboxRef};
use mailrook_types::{
    AccountId, FlagUpdate, Flags, MailboxId, MailboxName, ModSeq, SystemFlags, Uid, UidSet,
};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::rig::{Rig, strings};

const MAILBOXES: [&str; 3] = ["INBOX", "Archive", "Trash"];

/// Step of somebody who uses the account by IMAP or JMAP.
#[derive(Clone, Debug)]
enum Step {
    Append {
        mailbox: usize,
        answers: bool,
    },
    /// Changes messages of a mailbox by IMAP.
    StoreFlags {
        mailbox: usize,
        uids: (u32, u32),
        flag: SystemFlags,
        add: bool,
    },
    Copy {
        from: usize,
        to: usize,
        uids: (u32, u32),
        moves: bool,
    },
    Expunge {
        mailbox: usize,
    },
    /// Changes emails by JMAP.
    SetKeyword {
        emails: usize,
        add: bool,
    },
    SetMailboxes {
        emails: usize,
        mailboxes: BTreeSet<usize>,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let mailbox = || 0..MAILBOXES.len();
    let uids = || (1_u32..8, 0_u32..4).prop_map(|(first, more)| (first, first + more));
    let flags = vec![SystemFlags::SEEN, SystemFlags::DELETED, SystemFlags::FLAGGED];
    prop_oneof![
        4 => (mailbox(), any::<bool>()).prop_map(|(mailbox, answers)| Step::Append { mailbox, answers }),
        2 => (mailbox(), uids(), prop::sample::select(flags), any::<bool>())
            .prop_map(|(mailbox, uids, flag, add)| Step::StoreFlags { mailbox, uids, flag, add }),
        2 => (mailbox(), mailbox(), uids(), any::<bool>())
            .prop_map(|(from, to, uids, moves)| Step::Copy { from, to, uids, moves }),
        1 => mailbox().prop_map(|mailbox| Step::Expunge { mailbox }),
        1 => (1..4_usize, any::<bool>()).prop_map(|(emails, add)| Step::SetKeyword { emails, add }),
        2 => (1..3_usize, prop::collection::btree_set(mailbox(), 0..3))
            .prop_map(|(emails, mailboxes)| Step::SetMailboxes { emails, mailboxes }),
    ]
}

/// Emails of the account by their ids, with what of them can change.
type Known = BTreeMap<String, Value>;

struct User {
    rig: Rig,
    mailboxes: Vec<String>,
    appended: u32,
}

impl User {
    async fn new() -> User {
        let rig = Rig::new().await;
        let mut mailboxes = Vec::new();
        for name in ["Inbox", "Archive", "Trash"] {
            mailboxes.push(rig.mailbox(name).await);
        }
        User { rig, mailboxes, appended: 0 }
    }

    fn id(&self, mailbox: usize) -> MailboxId {
        MailboxId::parse(&self.mailboxes[mailbox]).unwrap()
    }

    async fn take(&mut self, step: &Step) {
        let uids = |(first, last): (u32, u32)| {
            UidSet::from_range(Uid::new(first).unwrap()..=Uid::new(last).unwrap())
        };
        match step {
            Step::Append { mailbox, answers } => {
                self.appended += 1;
                let (number, before) = (self.appended, self.appended - 1);
                let answered =
                    if *answers { format!("In-Reply-To: <{before}@x>\r\n") } else { String::new() };
                let raw = format!("Subject: Re: s\r\nMessage-ID: <{number}@x>\r\n{answered}\r\n");
                self.rig
                    .append(MAILBOXES[*mailbox], &raw, i64::from(number % 5), SystemFlags::NONE)
                    .await;
            }
            Step::StoreFlags { mailbox, uids: range, flag, add } => {
                let store = AccountOperation::StoreFlagsWithUndelete {
                    mailbox: self.id(*mailbox),
                    uids: uids(*range),
                    unchanged_since: None,
                    update: if *add { FlagUpdate::Add } else { FlagUpdate::Remove },
                    flags: Flags::system(*flag),
                };
                self.rig.operate(store).await;
            }
            Step::Copy { from, to, uids: range, moves } => {
                let copy = AccountOperation::Copy {
                    mailbox: self.id(*from),
                    uids: uids(*range),
                    to: MailboxRef::Name(MailboxName::parse(MAILBOXES[*to]).unwrap()),
                    remove_originals: *moves,
                };
                self.rig.operate(copy).await;
            }
            Step::Expunge { mailbox } => {
                let expunge = AccountOperation::Expunge { mailbox: self.id(*mailbox), uids: None };
                self.rig.operate(expunge).await;
            }
            Step::SetKeyword { emails, add } => {
                let value = if *add { json!(true) } else { json!(null) };
                self.update(*emails, json!({"keywords/work": value})).await;
            }
            Step::SetMailboxes { emails, mailboxes } if mailboxes.is_empty() => {
                let ids: Vec<String> = self.rig.query(json!({"limit": emails})).await;
                self.rig.try_call("Email/set", json!({"destroy": ids})).await.unwrap();
            }
            Step::SetMailboxes { emails, mailboxes } => {
                let ids =
                    mailboxes.iter().map(|mailbox| (self.mailboxes[*mailbox].clone(), json!(true)));
                let ids: serde_json::Map<String, Value> = ids.collect();
                self.update(*emails, json!({"mailboxIds": ids})).await;
            }
        }
    }

    async fn update(&self, emails: usize, patch: Value) {
        let ids = self.rig.query(json!({"limit": emails})).await;
        let update: serde_json::Map<String, Value> =
            ids.into_iter().map(|id| (id, patch.clone())).collect();
        let response = self.rig.try_call("Email/set", json!({"update": update})).await.unwrap();
        assert_eq!(response["notUpdated"], json!(null));
    }

    /// State and emails as a new client reads them.
    async fn read(&self) -> (String, Known) {
        let arguments = json!({"ids": null, "properties": ["mailboxIds", "keywords", "threadId"]});
        let response = self.rig.try_call("Email/get", arguments).await.unwrap();
        let emails = response["list"].as_array().unwrap().iter();
        let known = emails.map(|email| (email["id"].as_str().unwrap().to_owned(), email.clone()));
        (response["state"].as_str().unwrap().to_owned(), known.collect())
    }

    /// Brings the emails of a client up to date by the changes since its state.
    async fn catch_up(
        &self,
        mut state: String,
        mut known: Known,
        max_changes: u64,
    ) -> (String, Known) {
        loop {
            let arguments = json!({"sinceState": state, "maxChanges": max_changes});
            let changes = self.rig.try_call("Email/changes", arguments).await.unwrap();
            for id in strings(&changes["updated"]) {
                assert!(known.contains_key(&id), "{id} is new to the client");
            }
            for id in strings(&changes["destroyed"]) {
                known.remove(&id);
            }
            let changed = [strings(&changes["created"]), strings(&changes["updated"])].concat();
            assert!(changed.len() as u64 <= max_changes);
            let arguments =
                json!({"ids": changed, "properties": ["mailboxIds", "keywords", "threadId"]});
            let response = self.rig.try_call("Email/get", arguments).await.unwrap();
            for email in response["list"].as_array().unwrap() {
                known.insert(email["id"].as_str().unwrap().to_owned(), email.clone());
            }
            state = changes["newState"].as_str().unwrap().to_owned();
            if changes["hasMoreChanges"] == false {
                return (state, known);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn changes_lead_from_any_state_to_the_present(
        steps in prop::collection::vec(step(), 1..25),
        max_changes in 1_u64..30,
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut user = User::new().await;
            let query = json!({"filter": {"inMailbox": user.mailboxes[0], "notKeyword": "$seen"}, "collapseThreads": true});
            let mut states = Vec::new();
            for step in &steps {
                let (state, known) = user.read().await;
                states.push((state, known, user.rig.try_call("Email/query", query.clone()).await.unwrap()));
                user.take(step).await;
            }
            let present = user.read().await;
            let result = user.rig.query(query.clone()).await;
            for (state, known, before) in states {
                assert_eq!(user.catch_up(state, known, max_changes).await, present);
                let mut changes = query.clone();
                changes["sinceQueryState"] = before["queryState"].clone();
                let changes = user.rig.try_call("Email/queryChanges", changes).await.unwrap();
                assert_eq!(splice(strings(&before["ids"]), &changes), result);
            }
        });
    }
}

/// Result of a query after its changes.
pub(super) fn splice(mut ids: Vec<String>, changes: &Value) -> Vec<String> {
    let removed = strings(&changes["removed"]);
    ids.retain(|id| !removed.contains(id));
    for added in changes["added"].as_array().unwrap() {
        let index = usize::try_from(added["index"].as_u64().unwrap()).unwrap();
        ids.insert(index, added["id"].as_str().unwrap().to_owned());
    }
    ids
}

#[tokio::test]
async fn changes_of_a_query_lead_to_the_new_result() {
    let rig = Rig::new().await;
    for (second, mailbox) in (1..).zip(["INBOX", "INBOX", "Archive", "Trash"]) {
        rig.append(mailbox, "Subject: x\r\n\r\n", second, SystemFlags::NONE).await;
    }
    let inbox = rig.mailbox("Inbox").await;
    let all = rig.query(json!({})).await;
    let flag = json!({"update": {all[2].clone(): {"keywords/$flagged": true}}});
    rig.try_call("Email/set", flag).await.unwrap();
    let query = json!({"filter": {"inMailbox": inbox, "notKeyword": "$flagged"}});
    let before = rig.try_call("Email/query", query.clone()).await.unwrap();
    let update = json!({
        all[3].clone(): {"keywords/$flagged": true},
        all[2].clone(): {"keywords/$flagged": null},
        all[0].clone(): {"mailboxIds": {inbox.clone(): true}},
    });
    rig.try_call("Email/set", json!({"update": update})).await.unwrap();
    rig.append("INBOX", "Subject: new\r\n\r\n", 0, SystemFlags::NONE).await;

    let mut changes = query.clone();
    changes["sinceQueryState"] = before["queryState"].clone();
    changes["calculateTotal"] = json!(true);
    let response = rig.try_call("Email/queryChanges", changes.clone()).await.unwrap();
    let result = rig.query(query).await;
    assert_eq!(splice(strings(&before["ids"]), &response), result);
    assert_eq!((&response["total"], result.len()), (&json!(3), 3));
    changes["maxChanges"] = json!(1);
    let answer = rig.try_call("Email/queryChanges", changes).await;
    assert_eq!(answer, Err("tooManyChanges".to_owned()));
}

#[tokio::test]
async fn changes_tell_of_mailboxes() {
    let rig = Rig::new().await;
    let state =
        async || rig.try_call("Mailbox/get", json!({"ids": []})).await.unwrap()["state"].clone();
    let before = state().await;
    let create = json!({"create": {"a": {"name": "A"}}});
    let response = rig.try_call("Mailbox/set", create).await.unwrap();
    let created = &response["created"]["a"]["id"];
    let changes = rig.try_call("Mailbox/changes", json!({"sinceState": before})).await.unwrap();
    assert_eq!(
        (&changes["created"], &changes["updatedProperties"]),
        (&json!([created]), &json!(null))
    );
    let before = state().await;
    rig.append("INBOX", "Subject: x\r\n\r\n", 0, SystemFlags::NONE).await;
    let changes = rig.try_call("Mailbox/changes", json!({"sinceState": before})).await.unwrap();
    assert_eq!(changes["updated"], json!([rig.mailbox("Inbox").await]), "{changes}");
    assert_eq!(changes["updatedProperties"].as_array().unwrap().len(), 4);
}

async fn state(rig: &Rig) -> Value {
    rig.try_call("Email/get", json!({"ids": []})).await.unwrap()["state"].take()
}

/// Created, updated and destroyed objects of a type since a state, over all pages.
async fn changes_since(rig: &Rig, kind: &str, since: &Value, max_changes: usize) -> Value {
    let (mut since, mut all) = (since.clone(), [Vec::new(), Vec::new(), Vec::new()]);
    loop {
        let arguments = json!({"sinceState": since, "maxChanges": max_changes});
        let mut page = rig.try_call(&format!("{kind}/changes"), arguments).await.unwrap();
        let lists = ["created", "updated", "destroyed"].map(|list| strings(&page[list]));
        assert!(lists.concat().len() <= max_changes, "{page}");
        for (all, list) in all.iter_mut().zip(lists) {
            all.extend(list);
        }
        since = page["newState"].take();
        if page["hasMoreChanges"] == false {
            assert_eq!(since, state(rig).await);
            return json!(all);
        }
    }
}

/// `STORE 1:*` by IMAP.
async fn store_flag(rig: &Rig, mailbox: &str, update: FlagUpdate, flag: SystemFlags) {
    let store = AccountOperation::StoreFlagsWithUndelete {
        mailbox: MailboxId::parse(&rig.mailbox(mailbox).await).unwrap(),
        uids: UidSet::from_range(Uid::MIN..=Uid::MAX),
        unchanged_since: None,
        update,
        flags: Flags::system(flag),
    };
    rig.operate(store).await;
}

/// A read thread with `e1` in the inbox and `e2` in the archive.
async fn thread_in_two_mailboxes() -> Rig {
    let rig = Rig::new().await;
    let question = "Subject: s\r\nMessage-ID: <1@x>\r\n\r\n";
    let answer = "Subject: Re: s\r\nIn-Reply-To: <1@x>\r\n\r\n";
    rig.append("INBOX", question, 0, SystemFlags::SEEN).await;
    rig.append("Archive", answer, 1, SystemFlags::SEEN).await;
    rig
}

#[tokio::test]
async fn deleted_flag_destroys_and_its_removal_creates() {
    let rig = thread_in_two_mailboxes().await;
    let (add, remove) = (FlagUpdate::Add, FlagUpdate::Remove);
    for (mailbox, update, emails, threads) in [
        ("Inbox", add, json!([[], [], ["e1"]]), json!([[], ["t1"], []])),
        ("Archive", add, json!([[], [], ["e2"]]), json!([[], [], ["t1"]])),
        ("Archive", remove, json!([["e2"], [], []]), json!([["t1"], [], []])),
        ("Inbox", remove, json!([["e1"], [], []]), json!([[], ["t1"], []])),
    ] {
        let before = state(&rig).await;
        store_flag(&rig, mailbox, update, SystemFlags::DELETED).await;
        assert_eq!(changes_since(&rig, "Email", &before, 9).await, emails);
        assert_eq!(changes_since(&rig, "Thread", &before, 9).await, threads);
    }
}

#[tokio::test]
async fn unread_email_updates_all_mailboxes_of_its_thread() {
    let rig = thread_in_two_mailboxes().await;
    let before = state(&rig).await;
    store_flag(&rig, "Archive", FlagUpdate::Remove, SystemFlags::SEEN).await;
    let both = [rig.mailbox("Inbox").await, rig.mailbox("Archive").await];
    assert_eq!(changes_since(&rig, "Mailbox", &before, 9).await, json!([[], both, []]));
}

#[tokio::test]
async fn one_large_step_is_paged() {
    let rig = Rig::new().await;
    let empty = state(&rig).await;
    rig.append_many("INBOX", 300).await;
    let before = state(&rig).await;
    store_flag(&rig, "Inbox", FlagUpdate::Add, SystemFlags::SEEN).await;
    let ids = |prefix: &str| -> Vec<String> { (1..=300).map(|n| format!("{prefix}{n}")).collect() };
    assert_eq!(changes_since(&rig, "Email", &before, 128).await, json!([[], ids("e"), []]));
    assert_eq!(changes_since(&rig, "Thread", &empty, 128).await, json!([ids("t"), [], []]));

    // An email of the first page changes again before the second.
    let first = json!({"sinceState": before, "maxChanges": 299});
    let first = rig.try_call("Email/changes", first).await.unwrap();
    rig.try_call("Email/set", json!({"destroy": ["e1"]})).await.unwrap();
    let rest = changes_since(&rig, "Email", &first["newState"], 299).await;
    assert_eq!(rest, json!([[], ["e300"], ["e1"]]));
}

#[tokio::test]
async fn account_without_mail_has_changes() {
    let rig = Rig::new().await;
    let before = state(&rig).await;
    let create = json!({"create": {"a": {"name": "A"}, "b": {"name": "B"}}});
    rig.try_call("Mailbox/set", create).await.unwrap();
    assert_eq!(changes_since(&rig, "Email", &before, 1).await, json!([[], [], []]));
    assert_eq!(changes_since(&rig, "Mailbox", &before, 1).await, json!([["m7", "m8"], [], []]));
}

#[tokio::test]
async fn deleting_a_parent_by_imap_updates_its_child() {
    let rig = Rig::new().await;
    let create = json!({"create": {"a": {"name": "A"}, "b": {"name": "B", "parentId": "#a"}}});
    rig.try_call("Mailbox/set", create).await.unwrap();
    let before = state(&rig).await;
    rig.operate(AccountOperation::DeleteMailbox(MailboxName::parse("A").unwrap())).await;
    assert_eq!(changes_since(&rig, "Mailbox", &before, 9).await, json!([[], ["m8"], ["m7"]]));
}

/// A node reads the state first and the emails after it, so its index can be newer than its MODSEQ.
#[tokio::test]
async fn email_that_is_newer_than_the_index_leaves_it_when_destroyed() {
    let rig = Rig::new().await;
    let before = state(&rig).await;
    rig.append("INBOX", "Subject: x\r\n\r\n", 0, SystemFlags::NONE).await;
    let index = rig.methods.indexes.read(&rig.cluster, AccountId(1), None).await;
    let modseq = ModSeq(before.as_str().unwrap().parse().unwrap());
    index.unwrap().unwrap().relabel(modseq);
    rig.try_call("Email/set", json!({"destroy": ["e1"]})).await.unwrap();
    assert_eq!(rig.query(json!({})).await, [""; 0]);
    assert_eq!(changes_since(&rig, "Email", &before, 9).await, json!([[], [], ["e1"]]));
}
