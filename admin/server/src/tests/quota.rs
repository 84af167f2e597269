//! Default quotas, warnings and autoexpunge, with a sweep whose clock the test turns.

mod kept_mail;

use std::{sync::Arc, time::Duration};

use mailrook_admin_api::{AdminRequest, Severity};
use mailrook_net::BlockingPool;
use mailrook_quota_sweep::{QuotaSweeper, quota_summary};
use mailrook_shared_state::policies;
use mailrook_shared_state::table_ids::QUOTA_WARNINGS;
use mailrook_store_api::{
    AccountDirectory, AppendRequest, PreparedMessage, SharedTables,
    meta::{PolicyChange, PolicyKey, PolicyKind, PolicySubject, RENAME_STEP_RECORDS},
    shard::{
        AccountOperation, AdoptionChange, AdoptionOperation, MailboxRef, MailboxStatus,
        SharedTableOp,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Address, Domain, Flags, MailboxName, Timestamp, Uid, UidSet};
use serde_json::{Value, json};

use super::{StillHost, sieve_store};
use crate::{RequestHandler, unfinished_renames};

const ANN: &str = "ann@a.test";
const BOB: &str = "bob@b.test";
const HOUR: Duration = Duration::from_secs(3_600);

struct Site {
    admin: RequestHandler,
    store: MemoryCluster,
    now: Timestamp,
}

impl Site {
    async fn new() -> Site {
        Site::on(MemoryCluster::new()).await
    }

    async fn on(store: MemoryCluster) -> Site {
        let admin = RequestHandler {
            sieve: sieve_store(&store),
            directory: Arc::new(store.clone()),
            mailstore: Arc::new(store.clone()),
            tables: Arc::new(store.clone()),
            queue: Arc::new(store.clone()),
            display_names: Arc::default(),
            dkim_lock: Arc::default(),
            drafts: Arc::default(),
            hashing: BlockingPool::new(1, 1),
            bayes: mailrook_bayes::JunkClassifier::new(Arc::new(store.clone())),
            host: Arc::new(StillHost),
        };
        let now = Timestamp::now();
        let site = Site { admin, store, now };
        for (domain, user) in [("a.test", ANN), ("b.test", BOB)] {
            let add = json!({"command": "domain-add", "domain": domain, "without_keys": true});
            site.ask(add).await;
            site.add(user).await;
        }
        site
    }

    async fn ask(&self, request: Value) -> Value {
        let request: AdminRequest = serde_json::from_value(request).unwrap();
        match self.admin.handle(request).await {
            Ok(reply) => serde_json::to_value(reply).unwrap(),
            Err(error) => json!({"error": error.to_string()}),
        }
    }

    async fn add(&self, user: &str) {
        let add = json!({"command": "account-add", "address": user, "password": null});
        assert_eq!(self.ask(add).await["account"]["user"], user);
    }

    async fn quota(&self, operation: &str, mut request: Value) -> Value {
        (request["command"], request["operation"]) = ("quota".into(), operation.into());
        self.ask(request).await
    }

    async fn set(&self, operation: &str, request: Value) {
        let reply = self.quota(operation, request).await;
        let changed = &reply["quota_reply"][operation.replace('-', "_")]["changed"];
        assert_eq!(*changed, true, "{reply}");
    }

    async fn id(&self, user: &str) -> AccountId {
        let user = Address::parse(user).unwrap();
        let record = self.store.account_by_address(&user).await;
        record.unwrap().unwrap().id
    }

    /// Storage and message limits that the shard enforces.
    async fn enforced(&self, user: &str) -> (Option<u64>, Option<u64>) {
        let usage = self.admin.mailstore.quota(self.id(user).await).await;
        let limit = usage.unwrap().unwrap().limit;
        (limit.storage_bytes, limit.messages)
    }

    async fn status(&self, user: &str, mailbox: &str) -> MailboxStatus {
        let id = self.id(user).await;
        let status = self.admin.mailstore.status(id, named(mailbox)).await;
        status.unwrap().unwrap()
    }

    async fn count(&self, user: &str, mailbox: &str) -> u64 {
        self.status(user, mailbox).await.messages
    }

    /// Appends messages that were received in 1970.
    async fn append(&self, user: &str, mailbox: &str, count: usize) {
        let message = Arc::new(PreparedMessage::new(b"Subject: old\r\n\r\n").unwrap());
        let append = AppendRequest {
            mailbox: named(mailbox),
            messages: vec![(message, Flags::default(), Timestamp(0)); count],
        };
        let (store, id) = (&self.admin.mailstore, self.id(user).await);
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let appended = store.append(&mut sequence, id, append).await;
        appended.unwrap().unwrap();
    }

    async fn change(&self, user: &str, change: AccountOperation) {
        let (store, id) = (&self.admin.mailstore, self.id(user).await);
        let mut sequence = store.open_operation_sequence().await.unwrap();
        let changed = store.execute_operation(&mut sequence, id, change).await;
        changed.unwrap().unwrap();
    }

    /// Visits one page, as a leader that has just been elected.
    async fn sweep(&self) -> Option<Result<(), String>> {
        let result = QuotaSweeper::default().tick(self.admin.quota_services(), self.now).await;
        result.map(|result| result.map_err(|error| error.to_string()))
    }

    fn jump(&mut self, by: Duration) {
        self.store.advance_log_time(by);
        self.now = self.now.saturating_add(by);
    }

    async fn run_hours(&mut self, hours: u32) {
        let mut sweeper = QuotaSweeper::default();
        for _ in 0..hours {
            self.jump(HOUR);
            sweeper.tick(self.admin.quota_services(), self.now).await.unwrap().unwrap();
        }
    }
}

fn named(mailbox: &str) -> MailboxRef {
    MailboxRef::Name(MailboxName::parse(mailbox).unwrap())
}

fn all_uids() -> UidSet {
    UidSet::from_range(Uid::MIN..=Uid::MAX)
}

#[tokio::test]
async fn limits_are_inherited_separately_and_follow_the_account() {
    let site = Site::new().await;
    let default = json!({"bytes": 1000, "messages": 10});
    site.set("default-set", default.clone()).await;
    let again = site.quota("default-set", default).await;
    assert_eq!(again["quota_reply"]["default_set"]["changed"], false);
    let of_domain = json!({"domain": "b.test", "bytes": "none"});
    site.set("default-set", of_domain).await;
    let applied = site.quota("apply", json!({})).await;
    let bob = &applied["quota_reply"]["usage"]["accounts"][1];
    let expected = json!({
        "bytes": {"limit": null, "source": "domain"},
        "messages": {"limit": 10, "source": "site"},
    });
    assert_eq!(bob["effective_quota"], expected);
    assert_eq!(site.enforced(ANN).await, (Some(1000), Some(10)));
    assert_eq!(site.enforced(BOB).await, (None, Some(10)));

    let rename = json!({"command": "lifecycle", "operation": "account-rename", "from": BOB, "to": "bob@a.test"});
    site.ask(rename).await;
    assert_eq!(site.enforced("bob@a.test").await, (Some(1000), Some(10)));
    let accounts = json!([{"address": "new@a.test", "quota_messages": 0}]);
    let import = json!({"command": "account-import", "accounts": accounts, "dry_run": false});
    site.ask(import).await;
    assert_eq!(site.enforced("new@a.test").await, (Some(1000), None));

    for (wrong, why) in [
        (json!({"bytes": 0}), "\"none\""),
        (json!({"domain": "typo.test", "bytes": "default"}), "typo"),
    ] {
        let reply = site.quota("default-set", wrong).await;
        assert!(reply["error"].as_str().unwrap().contains(why), "{reply}");
    }
}

#[tokio::test]
async fn successive_leaders_apply_a_default_that_never_reached_the_shards() {
    let site = Site::new().await;
    for number in 0..500 {
        site.add(&format!("u{number}@a.test")).await;
    }
    site.set("default-set", json!({"bytes": 1000})).await;
    assert_eq!(site.sweep().await, None);
    assert_eq!(site.enforced(ANN).await, (Some(1000), None));
    assert_eq!(site.enforced(BOB).await, (None, None));
    assert_eq!(site.sweep().await, Some(Ok(())));
    assert_eq!(site.enforced(BOB).await, (Some(1000), None));

    site.set("default-set", json!({"bytes": "none"})).await;
    site.sweep().await;
    assert_eq!(site.enforced(ANN).await, (None, None));
}

#[tokio::test]
async fn each_warning_is_stored_once_even_in_a_full_mailbox() {
    let site = Site::new().await;
    site.set("default-set", json!({"messages": 100})).await;
    site.append(ANN, "Archive", 80).await;
    for _ in 0..2 {
        assert_eq!(site.sweep().await, Some(Ok(())));
        assert_eq!(site.count(ANN, "INBOX").await, 1);
    }

    // The node died after it stored the warning, and before it recorded that.
    let key = site.id(ANN).await.0.to_be_bytes().to_vec();
    let stored = site.store.get(QUOTA_WARNINGS, key.clone()).await.unwrap();
    let mut state: Value = serde_json::from_slice(&stored.unwrap()).unwrap();
    state["is_pending"] = true.into();
    let (value, expires) = (state.to_string().into_bytes(), None);
    let put = (QUOTA_WARNINGS, key, SharedTableOp::Put { value, expires });
    site.store.update(vec![put]).await.unwrap();
    assert_eq!(site.sweep().await, Some(Ok(())));
    assert_eq!(site.count(ANN, "INBOX").await, 1);

    site.append(ANN, "Archive", 19).await;
    for _ in 0..2 {
        assert_eq!(site.sweep().await, Some(Ok(())));
        assert_eq!(site.count(ANN, "INBOX").await, 2);
    }
    assert_eq!(site.count(BOB, "INBOX").await, 0);
    let summary = quota_summary(&site.store).await.unwrap();
    assert_eq!((summary.full, summary.nearly_full), (1, 0));
    let finding = summary.finding(&Domain::parse("m.test").unwrap()).unwrap();
    assert_eq!(finding.severity, Severity::Advice);
    assert!(finding.found.contains("ann@a.test (101%)"), "{finding:?}");
}

#[tokio::test]
async fn age_counts_from_the_move_and_not_across_a_clock_jump() {
    let mut site = Site::new().await;
    site.set("autoexpunge-set", json!({"trash_days": 2})).await;
    let exempt = json!({"account": BOB, "trash_days": "none"});
    site.set("autoexpunge-set", exempt).await;
    let of_domain = json!({"domain": "b.test", "junk_days": 1});
    site.set("autoexpunge-set", of_domain).await;
    for user in [ANN, BOB] {
        site.append(user, "INBOX", 1).await;
        site.append(user, "Trash", 40).await;
        site.append(user, "Junk", 1).await;
    }
    site.run_hours(30).await;
    let delete = AccountOperation::Copy {
        mailbox: site.status(ANN, "INBOX").await.id,
        uids: all_uids(),
        to: named("Trash"),
        remove_originals: true,
    };
    site.change(ANN, delete).await;

    site.jump(HOUR * 24 * 365);
    site.run_hours(17).await;
    assert_eq!(site.count(ANN, "Trash").await, 41);
    site.run_hours(4).await;
    assert_eq!(site.count(ANN, "Trash").await, 1);
    site.run_hours(30).await;
    for (user, mailbox, count) in [
        (ANN, "Trash", 0),
        (ANN, "Junk", 1),
        (BOB, "Trash", 40),
        (BOB, "Junk", 0),
        (BOB, "INBOX", 1),
    ] {
        assert_eq!(site.count(user, mailbox).await, count, "{user} {mailbox}");
    }
}

#[tokio::test]
async fn age_counts_from_a_change_of_special_use_but_not_of_name() {
    let mut site = Site::new().await;
    for mailbox in ["Archive", "Junk", "Trash"] {
        site.append(ANN, mailbox, 1).await;
    }
    site.run_hours(30).await;
    let (archive, trash) =
        (site.status(ANN, "Archive").await.id, site.status(ANN, "Trash").await.id);
    let make_trash = |mailbox| AccountOperation::SetSpecialUse {
        mailbox,
        special_use: Some(mailrook_types::SpecialUse::Trash),
    };
    site.change(ANN, make_trash(archive)).await;
    for (from, to) in [("Trash", "Old"), ("Archive", "Trash"), ("Junk", "Spam")] {
        let [from, to] = [from, to].map(|name| MailboxName::parse(name).unwrap());
        site.change(ANN, AccountOperation::RenameMailbox { from, to }).await;
    }
    site.set("autoexpunge-set", json!({"trash_days": 1, "junk_days": 1})).await;
    site.run_hours(1).await;
    assert_eq!(site.count(ANN, "Spam").await, 0);
    for (id, name) in [(archive, "Trash"), (trash, "Old")] {
        site.change(ANN, make_trash(id)).await;
        site.run_hours(22).await;
        assert_eq!(site.count(ANN, name).await, 1, "{name}");
        site.run_hours(5).await;
        assert_eq!(site.count(ANN, name).await, 0, "{name}");
    }
}

#[tokio::test]
async fn regained_special_use_restarts_the_age_but_a_repeated_one_does_not() {
    let ann = Address::parse(ANN).unwrap();
    for has_rule in [false, true] {
        let mut site = Site::new().await;
        site.append(ANN, "Trash", 1).await;
        if has_rule {
            site.set("autoexpunge-set", json!({"trash_days": 9})).await;
        }
        site.run_hours(30).await;
        for name in ["Archive", "Trash"] {
            site.admin.set_special_use(&ann, name, Some("\\Trash")).await.unwrap();
        }
        site.set("autoexpunge-set", json!({"trash_days": 1})).await;
        for (hours, count) in [(22, 1), (5, 0)] {
            site.run_hours(hours).await;
            assert_eq!(site.count(ANN, "Trash").await, count);
            site.admin.set_special_use(&ann, "Trash", Some("\\Trash")).await.unwrap();
        }
    }
}

#[tokio::test]
async fn a_failing_account_is_named_and_does_not_stop_the_others() {
    let mut site = Site::new().await;
    site.append(ANN, "Trash", 1).await;
    site.append(BOB, "Trash", 1).await;
    let fence =
        AdoptionOperation { token: Some(1), change: AdoptionChange::Claim { is_exclusive: true } };
    site.change(ANN, AccountOperation::Adopt(fence)).await;
    site.run_hours(25).await;
    assert_eq!(site.count(BOB, "Trash").await, 1, "off by default");

    site.set("autoexpunge-set", json!({"trash_days": 1})).await;
    let error = site.sweep().await.unwrap().unwrap_err();
    assert!(error.starts_with("ann@a.test: cannot expunge"), "{error}");
    assert_eq!(site.count(BOB, "Trash").await, 0);

    // Once the account is known to live elsewhere, it is skipped.
    let settings = json!({"imap": {"host": "old.test", "port": 993, "security": "tls"}});
    let backend = json!({"command": "backend-add", "name": "old", "settings": settings});
    assert!(site.ask(backend).await["error"].is_null());
    let home = json!({"command": "account-home", "address": ANN, "backend": "old", "force": true});
    let reply = site.ask(home).await;
    assert!(reply["error"].is_null(), "{reply}");
    assert_eq!(site.sweep().await, Some(Ok(())));
    assert_eq!(site.count(ANN, "Trash").await, 1);
}

#[tokio::test]
async fn an_interrupted_domain_rename_is_reported_and_expires_no_exempt_mail() {
    let mut site = Site::new().await;
    site.set("autoexpunge-set", json!({"trash_days": 1})).await;
    let exempt = json!({"domain": "a.test", "trash_days": "none", "keep_deleted_days": 9});
    site.set("autoexpunge-set", exempt).await;
    site.quota("apply", json!({})).await;
    site.delete(ANN, "Sent", 1).await;
    site.append(ANN, "Trash", 1).await;
    site.append(BOB, "Trash", 1).await;
    // These records fill the first step, so it moves the exemption but no account.
    let owner = PolicySubject::Domain(Domain::parse("a.test").unwrap());
    let filler = |number: usize| PolicyChange {
        key: PolicyKey {
            name: number.to_string(),
            ..PolicyKey::of(PolicyKind(200), owner.clone())
        },
        version_before: None,
        value: Some(Vec::new()),
    };
    let fillers: Vec<_> = (0..RENAME_STEP_RECORDS).map(filler).collect();
    for some in fillers.chunks(500) {
        let added = policies::change(&site.store, some.to_vec()).await;
        added.unwrap().unwrap();
    }
    let step = json!({"command": "lifecycle", "operation": "domain-rename", "from": "a.test",
                      "to": "c.test"});
    let reply = site.ask(step.clone()).await;
    let progress = &reply["lifecycle_reply"]["domain_rename"];
    assert_eq!(progress["moved"]["accounts"], 0, "{reply}");
    let problems = unfinished_renames(&site.store).await;
    assert!(problems[0].found.contains("a.test to c.test"), "{problems:?}");

    site.run_hours(26).await;
    assert_eq!(site.count(ANN, "Trash").await, 1);
    assert_eq!(site.count(BOB, "Trash").await, 0);
    site.delete(ANN, "Sent", 1).await;
    assert_eq!(site.retention(ANN).await.messages, 2);
    site.ask(step).await;
    assert!(unfinished_renames(&site.store).await.is_empty());
    site.run_hours(2).await;
    assert_eq!(site.count("ann@c.test", "Trash").await, 1);
}

#[test]
fn the_audit_log_tells_an_unlimited_quota_from_the_default() {
    let request = AdminRequest::AccountQuota {
        address: Address::parse(ANN).unwrap(),
        quota_bytes: Some(None),
        quota_messages: Some(Some(mailrook_admin_api::QUOTA_UNLIMITED)),
    };
    let subject = request.audit_subject().unwrap();
    assert_eq!(subject, "ann@a.test: bytes default, messages none");
}

#[tokio::test(start_paused = true)]
async fn simultaneous_changes_of_two_limits_both_last() {
    let site = Site::new().await;
    let (handler, ann) = (&site.admin, Address::parse(ANN).unwrap());
    let change = |quota_bytes, quota_messages| {
        handler.handle(AdminRequest::AccountQuota {
            address: ann.clone(),
            quota_bytes,
            quota_messages,
        })
    };
    futures::try_join!(change(Some(Some(5)), None), change(None, Some(Some(7)))).unwrap();
    let after = handler.known_account(&ann).await.unwrap();
    assert_eq!((after.quota_storage_bytes, after.quota_messages), (Some(5), Some(7)));
}

#[tokio::test(start_paused = true)]
async fn account_quota_keeps_an_omitted_limit_and_clears_a_null_one() {
    let site = Site::new().await;
    for (mut request, expected) in [
        (json!({"quota_bytes": 5, "quota_messages": 7}), json!([5, 7])),
        (json!({"quota_bytes": 6}), json!([6, 7])),
        (json!({"quota_messages": 8}), json!([6, 8])),
        (json!({"quota_bytes": null}), json!([null, 8])),
    ] {
        (request["command"], request["address"]) = ("account-quota".into(), ANN.into());
        let account = site.ask(request).await["account"].take();
        assert_eq!(json!([account["quota_bytes"], account["quota_messages"]]), expected);
    }
}
