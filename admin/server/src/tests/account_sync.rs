//! Manual changes to accounts and aliases that are synced from LDAP.

use mailrook_account_sync::{Outcome, Progress, RenameServices, SyncOptions, reconcile};
use mailrook_test_ldap::{MemorySource, group, user};

use super::*;

const ANN: &str = "ann@example.test";
const TEAM: &str = "team@example.test";

struct Site {
    server: Server,
    source: MemorySource,
}

impl Site {
    /// Syncs Ann with a quota, Bob, and a group of both.
    async fn new() -> Site {
        let (server, source) = (start(), MemorySource::new());
        let add = json!({"command": "domain-add", "domain": "example.test", "without_keys": true});
        server.ask(add).await;
        source.update(|snapshot| {
            snapshot.users = vec![user("1", ANN), user("2", "bob@example.test")];
            snapshot.users[0].quota_bytes = Some(1_000_000);
            snapshot.groups = vec![group("3", "team", Some(TEAM), &["1", "2"])];
        });
        let site = Site { server, source };
        site.sync().await;
        site
    }

    async fn sync(&self) {
        let (twin, options) = (&self.server.twin, SyncOptions::default());
        let renames = RenameServices::without_migrations(Arc::new(twin.clone()));
        let progress = Progress::default();
        let report = reconcile(twin, twin, &renames, &self.source, &options, &progress).await;
        assert!(matches!(report.outcome, Outcome::Completed));
    }

    async fn set_disabled_in_ldap(&self, disabled: bool) {
        (self.source).update(|snapshot| snapshot.users[0].disabled = disabled);
        self.sync().await;
    }

    async fn ann(&self) -> Value {
        let show = json!({"command": "account-show", "address": ANN});
        self.server.ask(show).await["account"].take()
    }

    async fn is_refused(&self, request: &Value) -> bool {
        let reply = self.server.ask(request.clone()).await;
        match reply["refused"].as_str() {
            Some(why) => assert!(why.contains("is synced from LDAP"), "{why}"),
            None => assert!(reply["unavailable"].is_null(), "{reply}"),
        }
        reply["refused"].is_string()
    }
}

#[tokio::test]
async fn changes_that_the_sync_would_undo_are_refused_until_the_unlink() {
    let site = Site::new().await;
    assert_eq!(site.ann().await["ldap_id"], "1");
    let message_quota = json!({"command": "account-quota", "address": ANN,
        "quota_bytes": 1_000_000, "quota_messages": 5});
    assert!(!site.is_refused(&message_quota).await);
    site.set_disabled_in_ldap(true).await;
    let changes = [
        json!({"command": "account-enable", "address": ANN, "enabled": true}),
        json!({"command": "account-quota", "address": ANN, "quota_bytes": 5, "quota_messages": 5}),
        json!({"command": "password-set", "address": ANN, "name": "main", "password": "local"}),
        json!({"command": "password-remove", "address": ANN, "name": "main"}),
        json!({"command": "alias-remove", "address": "Team@example.test", "targets": []}),
        json!({"command": "lifecycle", "operation": "account-rename", "from": ANN, "to": "a@example.test"}),
    ];
    for change in &changes {
        assert!(site.is_refused(change).await, "{change}");
    }
    let add = json!({"command": "alias-add", "address": TEAM, "targets": ["a@far.test"]});
    let reply = site.server.ask(add).await;
    assert!(reply["note"].to_string().contains("next sync"), "{reply}");

    let unlink = json!({"command": "account-sync", "operation": "unlink", "select": "all"});
    let reply = site.server.ask(unlink).await;
    let report = &reply["account_sync_reply"]["unlinked"];
    assert_eq!(report["outcome"], "completed", "{reply}");
    assert_eq!(site.ann().await["ldap_id"], Value::Null);
    for change in &changes {
        assert!(!site.is_refused(change).await, "{change}");
    }
}

#[tokio::test]
async fn an_account_that_an_administrator_closed_is_not_enabled_by_the_sync() {
    for close in [
        json!({"command": "account-enable", "address": ANN, "enabled": false}),
        json!({"command": "lifecycle", "operation": "account-offboard", "address": ANN}),
    ] {
        let site = Site::new().await;
        site.set_disabled_in_ldap(true).await;
        assert!(!site.is_refused(&close).await);
        site.set_disabled_in_ldap(false).await;
        assert_eq!(site.ann().await["enabled"], false, "{close}");
    }
}

#[tokio::test]
async fn a_lockout_keeps_the_link_and_leaves_the_account_disabled() {
    let site = Site::new().await;
    let lockout = json!({"command": "account-lockout", "address": ANN, "password": "new"});
    let reply = site.server.ask(lockout).await;
    assert_eq!(reply["lockout"]["account"]["enabled"], false, "{reply}");
    site.sync().await;
    let ann = site.ann().await;
    assert_eq!(json!([ann["enabled"], ann["ldap_id"]]), json!([false, "1"]));
}

#[tokio::test]
async fn the_steps_of_a_restore_link_the_account_under_its_new_id() {
    use base64::{Engine, engine::general_purpose::STANDARD};
    use mailrook_admin_api::{RESTORE_STAGING_PREFIX, RestoreStep, RestoredPassword};
    use mailrook_store_api::meta::Credential;

    let site = Site::new().await;
    let remove = json!({"command": "account-remove", "address": ANN});
    assert!(!site.is_refused(&remove).await);
    let staged = format!("{RESTORE_STAGING_PREFIX}1@example.test");
    let step = RestoreStep::Account {
        enabled: false,
        quota_bytes: None,
        quota_messages: None,
        passwords: vec![RestoredPassword {
            name: "main".to_owned(),
            scopes: Vec::new(),
            verifier: Secret::new(STANDARD.encode(Credential::ldap("1").verifier)),
        }],
        second_factor: None,
    };
    for request in [
        json!({"command": "restore", "user": staged, "step": step}),
        json!({"command": "account-enable", "address": staged, "enabled": true}),
        json!({"command": "lifecycle", "operation": "account-rename", "from": staged, "to": ANN}),
    ] {
        // A scheduled sync may come between any two steps.
        assert!(!site.is_refused(&request).await, "{request}");
        site.sync().await;
    }
    let ann = site.ann().await;
    let state = json!([ann["enabled"], ann["ldap_id"], ann["quota_bytes"]]);
    assert_eq!(state, json!([true, "1", 1_000_000]));
}

#[tokio::test]
async fn a_node_without_ldap_shows_the_status_but_does_not_sync() {
    let server = start();
    let request = |operation: &str| json!({"command": "account-sync", "operation": operation});
    let reply = server.ask(request("start")).await;
    assert!(reply["refused"].to_string().contains("[ldap]"), "{reply}");
    let reply = server.ask(request("status")).await;
    assert_eq!(reply["account_sync_reply"]["status"]["is_stale"], false);
}

#[tokio::test]
async fn name_from_ldap_takes_precedence_and_survives_the_unlink() {
    let site = Site::new().await;
    let set_in_ldap = async |name: Option<&str>| {
        (site.source).update(|snapshot| snapshot.users[0].name = name.map(str::to_owned));
        site.sync().await;
    };
    let rename = json!({"command": "account-name", "address": ANN, "name": "Annie"});
    set_in_ldap(None).await;
    assert!(!site.is_refused(&rename).await);
    assert_eq!(site.ann().await["name"], "Annie");

    set_in_ldap(Some("Ann Berg")).await;
    assert!(site.is_refused(&rename).await);
    let import = json!({"command": "account-import", "accounts": [{"address": ANN, "name": "A"}]});
    let outcome = site.server.ask(import).await["imported_accounts"][0].take();
    assert_eq!(outcome["notes"], json!(["keeps its name from LDAP"]));
    let search = json!({"command": "account-search", "text": "berg"});
    let found = site.server.ask(search).await;
    assert_eq!(found["found_accounts"][0]["name"], "Ann Berg");

    let (twin, all) = (&site.server.twin, mailrook_account_sync::Selection::All);
    mailrook_account_sync::unlink(twin, twin, &all, false).await;
    assert_eq!(site.ann().await["name"], "Ann Berg");
    assert!(!site.is_refused(&rename).await);
}

#[tokio::test]
async fn advice_for_a_disabled_administrator_names_ldap() {
    let site = Site::new().await;
    site.set_disabled_in_ldap(true).await;
    let set = json!({"command": "administrator", "operation": "set", "address": ANN,
        "grant": {"role": "site"}});
    let reply = site.server.ask(set).await.to_string();
    assert!(reply.contains("restore it in LDAP"), "{reply}");
}
