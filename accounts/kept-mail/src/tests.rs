//! Listing and restoring over the in-memory store, in pages of four messages.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_limits::retention::{Autoexpunge, LegalHold, apply_retention};
use mailrook_namespaces::{NamespaceLayout, NamespacePolicy};
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_sharing::delegation::{Share, grant_key};
use mailrook_store_api::{
    AppendRequest, DirectoryCalls, PreparedMessage,
    meta::{MetaCommand, NewAccount, PolicyKey, meta_command},
    shard::{
        AccountAdminOperation, AccountOperation, AclGrantee, CommandRefusal, KEPT_MAILBOX_ID,
        MailboxRef, NewMailbox, QuotaLimit, RetentionOperation, account_operation,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{
    Address, Domain, Flags, MailboxId, Rights, RightsUpdate, SpecialUse, Uid, UidSet,
};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

struct Rig {
    cluster: MemoryCluster,
    owner: AccountRecord,
    namespaces: NamespaceCache,
    ahead: Duration,
}

fn name(text: &str) -> MailboxName {
    MailboxName::parse(text).unwrap()
}

fn message(subject: &str) -> PreparedMessage {
    PreparedMessage::new(format!("From: a@b.test\r\nSubject: {subject}\r\n\r\n").as_bytes())
        .unwrap()
}

fn all() -> UidSet {
    UidSet::from_range(Uid::MIN..=Uid::MAX)
}

async fn add_account(cluster: &MemoryCluster, address: &str) -> AccountRecord {
    let add = meta_command::add_account(NewAccount {
        address: Address::parse(address).unwrap(),
        credential: None,
        quota_storage_bytes: None,
        quota_messages: None,
    });
    *cluster.write(add).await.unwrap().unwrap()
}

impl Rig {
    /// Creates an account that keeps deleted mail for 14 days.
    async fn new() -> Rig {
        let cluster = MemoryCluster::new();
        for domain in ["a.test", "c.test"] {
            let add = meta_command::any(MetaCommand::AddDomain(Domain::parse(domain).unwrap()));
            cluster.write(add).await.unwrap().unwrap();
        }
        let owner = add_account(&cluster, "alice@a.test").await;
        let rig = Rig { cluster, owner, namespaces: Default::default(), ahead: Duration::ZERO };
        rig.set(&Autoexpunge { keep_deleted_days: Some(14), ..Default::default() }).await;
        rig
    }

    fn store(&self) -> &(dyn Mailstore + 'static) {
        &self.cluster
    }

    async fn set<P: Policy>(&self, policy: &P) {
        let put =
            policies::put(PolicyKey::of(P::KIND, PolicySubject::Account(self.owner.id)), policy);
        policies::change(&self.cluster, vec![put]).await.unwrap().unwrap();
        apply_retention(&self.cluster, &self.cluster, self.owner.id).await.unwrap();
    }

    fn wait(&mut self, time: Duration) {
        self.cluster.advance_log_time(time);
        self.ahead += time;
    }

    fn now(&self) -> Timestamp {
        Timestamp::now().saturating_add(self.ahead)
    }

    /// Executes an operation. Each one also purges a few dozen messages.
    async fn operate(&self, operation: AccountOperation) {
        let mut sequence = self.cluster.open_operation_sequence().await.unwrap();
        let reply = self.cluster.execute_operation(&mut sequence, self.owner.id, operation);
        reply.await.unwrap().unwrap();
    }

    /// Returns a mailbox, which is created if necessary.
    async fn folder(&self, path: &str) -> MailboxId {
        let find = || self.store().status(self.owner.id, MailboxRef::Name(name(path)));
        if find().await.unwrap().is_none() {
            let new = NewMailbox { name: name(path), special_use: None, subscribed: false };
            self.operate(AccountOperation::CreateMailbox(new)).await;
        }
        find().await.unwrap().unwrap().id
    }

    /// Adds a message for each word.
    async fn add(&self, path: &str, subjects: &str) {
        let new = |subject: &str| (Arc::new(message(subject)), Flags::default(), Timestamp(0));
        let mailbox = MailboxRef::Id(self.folder(path).await);
        let append = AppendRequest { mailbox, messages: subjects.split(' ').map(new).collect() };
        let mut sequence = self.cluster.open_operation_sequence().await.unwrap();
        self.store().append(&mut sequence, self.owner.id, append).await.unwrap().unwrap();
    }

    async fn empty(&self, path: &str) {
        self.operate(account_operation::remove(self.folder(path).await, all()).request).await;
    }

    async fn add_and_delete(&self, path: &str, subjects: &str) {
        self.add(path, subjects).await;
        self.empty(path).await;
    }

    async fn rename(&self, from: &str, to: &str) {
        self.operate(account_operation::rename_mailbox(name(from), name(to)).request).await;
    }

    async fn grant(&self, path: &str, grantee: AclGrantee, letters: &str) {
        let (mailbox, rights) = (MailboxRef::Name(name(path)), Rights::parse(letters).unwrap());
        let set = account_operation::set_acl(mailbox, grantee, RightsUpdate::Replace, rights);
        self.operate(set.request).await;
    }

    async fn open(&self) -> KeptMail<'_> {
        let services = KeptMailServices {
            directory: &self.cluster,
            mailstore: &self.cluster,
            tables: &self.cluster,
            namespaces: &self.namespaces,
        };
        KeptMail::open(services, &self.owner, self.now()).await.unwrap()
    }

    /// Lists all pages, with `folder:subject` for each message.
    async fn listed(&self, selection: &Selection) -> String {
        let (mut words, mut cursor) = (Vec::new(), None);
        loop {
            let page = self.open().await.list(selection, cursor, 2).await.unwrap();
            for ListedMessage { folder, subject, .. } in page.items {
                words.push(format!("{folder}:{}", String::from_utf8_lossy(&subject.unwrap())));
            }
            cursor = page.next;
            if cursor.is_none() {
                return words.join(" ");
            }
        }
    }

    /// Restores all pages, and returns the numbers restored, present, diverted and over the quota.
    async fn restore(&self, selection: &Selection, dry_run: bool) -> [u64; 4] {
        let (mut sums, mut cursor) = ([0; 4], None);
        loop {
            let page = self.open().await.restore(selection, cursor, dry_run).await.unwrap();
            for of in page.items.into_values() {
                assert_eq!(of.failure, None);
                let counts = [of.restored, of.present, of.diverted, of.over_quota];
                sums.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
            }
            cursor = page.next;
            if cursor.is_none() {
                return sums;
            }
        }
    }

    async fn restore_all(&self) -> [u64; 4] {
        self.restore(&Selection::default(), false).await
    }

    /// Lists the mailboxes that have messages, as `name:count`.
    async fn filled(&self) -> String {
        let mailboxes = self.store().mailboxes(self.owner.id).await.unwrap().unwrap().mailboxes;
        let counts =
            BTreeMap::from_iter(mailboxes.into_iter().map(|of| (of.name, of.status.messages)));
        let filled = counts.iter().filter(|(_, count)| **count > 0);
        Vec::from_iter(filled.map(|(name, count)| format!("{name}:{count}"))).join(" ")
    }
}

#[tokio::test(start_paused = true)]
async fn mail_returns_to_its_former_folder_without_inherited_rights() {
    let rig = Rig::new().await;
    rig.add("Work/Projects/Old", "a b c d e").await;
    rig.rename("Work/Projects", "Trash/Projects").await;
    rig.empty("Trash/Projects/Old").await;
    rig.grant("Work", AclGrantee::Anyone, "lr").await;
    rig.add_and_delete("Bills", "f").await;
    rig.rename("Bills", "Invoices").await;

    assert_eq!(rig.restore(&Selection::default(), true).await, [6, 0, 0, 0]);
    assert_eq!(rig.filled().await, "");
    assert_eq!(rig.restore_all().await, [6, 0, 0, 0]);
    assert_eq!(rig.filled().await, "Invoices:1 Work/Projects/Old:5");
    assert_eq!(rig.restore_all().await, [0; 4]);
    let list = rig.store().mailboxes(rig.owner.id).await.unwrap().unwrap();
    for path in ["Work/Projects", "Work/Projects/Old"] {
        assert!(list.subscriptions.contains(&name(path)), "{path}");
        let acl = rig.store().access_list(rig.owner.id, MailboxRef::Name(name(path))).await;
        assert_eq!(acl.unwrap(), Some(Vec::new()), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn selection_narrows_by_folder_time_and_id() {
    let mut rig = Rig::new().await;
    rig.add_and_delete("A", "a b c").await;
    rig.add_and_delete("AB", "d").await;
    rig.wait(DAY);
    let noon = Some(rig.now());
    rig.wait(DAY);
    rig.add_and_delete("A/B", "e f").await;

    let any = Selection::default();
    let folder = Selection { folder: Some(name("A")), ..any.clone() };
    for (selection, expected) in [
        (any.clone(), "A/B:f A/B:e AB:d A:c A:b A:a"),
        (folder.clone(), "A:c A:b A:a"),
        (Selection { with_subfolders: true, ..folder }, "A/B:f A/B:e A:c A:b A:a"),
        (Selection { since: noon, ..any.clone() }, "A/B:f A/B:e"),
        (Selection { until: noon, ..any.clone() }, "AB:d A:c A:b A:a"),
    ] {
        assert_eq!(rig.listed(&selection).await, expected);
    }
    let first = rig.open().await.count(None).await.unwrap();
    assert_eq!(first.items, BTreeMap::from([(name("A"), 3), (name("AB"), 1)]));
    let chosen = Selection { messages: Some(vec![first.next.unwrap()]), ..any.clone() };
    assert_eq!(rig.restore(&chosen, false).await, [1, 0, 0, 0]);
    assert_eq!(rig.listed(&any).await, "A/B:f AB:d A:c A:b A:a");
}

#[tokio::test(start_paused = true)]
async fn legal_hold_shows_in_no_list_restore_or_cursor() {
    let mut rig = Rig::new().await;
    rig.set(&LegalHold::default()).await;
    rig.add_and_delete("INBOX", "old1 old2 old3 old4 old5").await;
    rig.wait(DAY * 15);
    rig.add_and_delete("INBOX", "a").await;
    rig.add_and_delete("Drafts", "draft").await;
    let mark = RetentionOperation::MarkRemoved(vec![message("phish").hash()]);
    rig.operate(AccountOperation::Retention(mark)).await;
    rig.add_and_delete("INBOX", "phish b").await;
    let kept = rig.store().index(rig.owner.id, KEPT_MAILBOX_ID, all(), 99).await.unwrap().unwrap();
    let mut hidden = Vec::from_iter(kept.iter().map(|entry| entry.message));
    assert_eq!(hidden.len(), 9);
    hidden.remove(8);
    hidden.remove(5);

    assert_eq!(rig.listed(&Selection::default()).await, "INBOX:b INBOX:a");
    for cursor in &hidden {
        let page = rig.open().await.count(Some(*cursor)).await.unwrap();
        assert_eq!((page.items[&name("INBOX")], page.next), (2, None));
    }
    let named = Selection { messages: Some(hidden), ..Selection::default() };
    assert_eq!(rig.restore(&named, false).await, [0; 4]);
    rig.set(&Autoexpunge { keep_deleted_days: Some(0), ..Default::default() }).await;
    assert_eq!(rig.restore_all().await, [0; 4]);
}

#[tokio::test(start_paused = true)]
async fn restore_right_after_a_large_deletion_is_complete() {
    let rig = Rig::new().await;
    rig.add("Big", &Vec::from_iter((0..200).map(|number| number.to_string())).join(" ")).await;
    rig.operate(AccountOperation::DeleteMailbox(name("Big"))).await;
    let last = Selection { messages: Some(vec![MessageId(200)]), ..Selection::default() };
    assert_eq!(rig.restore(&last, false).await, [1, 0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn downtime_hides_no_mail() {
    let mut rig = Rig::new().await;
    rig.add_and_delete("INBOX", "a").await;
    ExpiryClock::advance(&rig.cluster, rig.now()).await.unwrap();
    rig.wait(DAY * 20);
    assert_eq!(rig.listed(&Selection::default()).await, "INBOX:a");
}

#[tokio::test(start_paused = true)]
async fn mail_that_the_account_has_is_skipped() {
    let rig = Rig::new().await;
    rig.add_and_delete("INBOX", "twice twice filed trashed twice").await;
    rig.add_and_delete("Trash", "rubbish").await;
    rig.add("Archive", "filed").await;
    rig.add("Trash", "trashed rubbish").await;
    assert_eq!(rig.restore_all().await, [2, 4, 0, 0]);
    assert_eq!(rig.restore_all().await, [0, 4, 0, 0]);
    assert_eq!(rig.filled().await, "Archive:1 INBOX:2 Trash:2");
}

#[tokio::test(start_paused = true)]
async fn last_deleted_copy_returns_from_any_page() {
    for between in ["a", "a b c d e f g h i"] {
        let rig = Rig::new().await;
        for subjects in ["twice", between, "twice"] {
            rig.add_and_delete("INBOX", subjects).await;
        }
        let count = between.split(' ').count() as u64 + 1;
        for dry_run in [true, false] {
            assert_eq!(rig.restore(&Selection::default(), dry_run).await, [count, 1, 0, 0]);
        }
        let left = rig.open().await.list(&Selection::default(), None, 2).await.unwrap().items;
        assert_eq!(Vec::from_iter(left.iter().map(|kept| kept.id)), [MessageId(1)]);
    }
}

#[tokio::test(start_paused = true)]
async fn folder_with_new_readers_gets_no_mail() {
    let rig = Rig::new().await;
    let mut users = Vec::new();
    for address in ["bob@a.test", "carol@c.test", "deputy@a.test"] {
        users.push(add_account(&rig.cluster, address).await.id);
    }
    let [owner, deputy] = [rig.owner.id, users[2]].map(PolicySubject::Account);
    let whole =
        policies::put(grant_key(Share::KIND, &owner, &deputy), &Share::Account(Rights::READ));
    policies::change(&rig.cluster, vec![whole]).await.unwrap().unwrap();
    let [bob, carol, deputy] = [0, 1, 2].map(|at| AclGrantee::Account(users[at]));
    let anyone = AclGrantee::Anyone;
    let cases = [
        ((bob, "lr"), (bob, "lrw"), false),
        ((bob, "l"), (bob, "lr"), true),
        ((bob, "lr"), (carol, "la"), true),
        ((bob, "lr"), (carol, "li"), false),
        ((bob, "lr"), (anyone, "lr"), true),
        ((anyone, "lr"), (bob, "lr"), false),
        ((anyone, "lr"), (carol, "lr"), true),
        ((bob, "l"), (deputy, "lr"), false),
    ];
    for (at, (before, after, is_diverted)) in cases.into_iter().enumerate() {
        let path = format!("F{at}");
        rig.add(&path, &path).await;
        rig.grant(&path, before.0, before.1).await;
        rig.empty(&path).await;
        rig.grant(&path, after.0, after.1).await;
        let selection = Selection { folder: Some(name(&path)), ..Selection::default() };
        let expected = if is_diverted { [1, 0, 1, 0] } else { [1, 0, 0, 0] };
        for dry_run in [true, false] {
            assert_eq!(rig.restore(&selection, dry_run).await, expected, "{before:?} {after:?}");
        }
    }
    let private = "Recovered/F1:1 Recovered/F2:1 Recovered/F4:1 Recovered/F6:1";
    assert_eq!(rig.filled().await, format!("F0:1 F3:1 F5:1 F7:1 {private}"));
}

#[tokio::test(start_paused = true)]
async fn diverted_mail_avoids_a_shared_folder() {
    let rig = Rig::new().await;
    rig.add_and_delete("Work", "a").await;
    rig.folder("Recovered/Work").await;
    for path in ["Work", "Recovered", "Recovered/Work"] {
        rig.grant(path, AclGrantee::Anyone, "lr").await;
    }
    assert_eq!(rig.restore_all().await, [1, 0, 1, 0]);
    assert_eq!(rig.filled().await, "Recovered/Recovered/Work:1");
    let private = MailboxRef::Name(name("Recovered/Recovered/Work"));
    assert_eq!(rig.store().access_list(rig.owner.id, private).await.unwrap(), Some(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn full_quota_restores_what_fits_and_keeps_the_rest() {
    let rig = Rig::new().await;
    rig.add_and_delete("INBOX", "a b c d e f").await;
    for (limit, expected) in [(3, [3, 0, 0, 3]), (6, [3, 0, 0, 0])] {
        let quota = QuotaLimit { storage_bytes: None, messages: Some(limit) };
        rig.operate(AccountOperation::Account(AccountAdminOperation::SetQuota(quota))).await;
        assert_eq!(rig.restore_all().await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn unusable_destinations_are_replaced() {
    let rig = Rig::new().await;
    for path in ["Shared/Plans", "Up/.."] {
        rig.add(path, path).await;
        rig.operate(AccountOperation::DeleteMailbox(name(path))).await;
    }
    let (later, scheduled) = (rig.folder("Later").await, Some(SpecialUse::Scheduled));
    rig.operate(account_operation::set_special_use(later, scheduled).request).await;
    rig.add_and_delete("Later", "unsent").await;
    rig.set(&NamespacePolicy::Layout(NamespaceLayout {
        separator: '/',
        personal: String::new(),
        other_users: "Shared/".to_owned(),
        short_owners: false,
        explicit_inbox: false,
        public: None,
    }))
    .await;
    assert_eq!(rig.restore_all().await, [3, 0, 0, 0]);
    assert_eq!(rig.filled().await, "Drafts:1 Shared_/Plans:1 _Up___:1");
}

#[tokio::test]
async fn refused_purge_step_is_no_completion() {
    let rig = Rig::new().await;
    rig.add_and_delete("INBOX", &["m"; 300].join(" ")).await;
    rig.cluster.refuse_next_operation(CommandRefusal::StaleOperation);
    let error = complete_purge(rig.store(), rig.owner.id).await.unwrap_err();
    assert!(error.to_string().contains("cannot complete"), "{error}");
    complete_purge(rig.store(), rig.owner.id).await.unwrap();
}
