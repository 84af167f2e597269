//! Takes everything that names an account's address through rename, a move to another domain,
//! removal, reuse and restore.

use mailrook_admin_api::{RESTORE_STAGING_PREFIX, RestoreStep};
use mailrook_auth::{AccountBindings, BoundSetting};
use mailrook_config::Config;
use mailrook_directory::former_addresses::FormerIndex;
use mailrook_sender::{RelayTls, RelayedSender, SenderRelay};
use mailrook_shared_state::policies;
use mailrook_store_api::meta::AccountRecord;
use mailrook_types::Address;

use super::{
    reuse::{is_held, site_with, sync},
    *,
};
use crate::NodeAddresses;

const ANN: &str = "ann@a.test";
const BOB: &str = "bob@a.test";
const RENAMED: &str = "rob@a.test";
const MOVED: &str = "bob@b.test";

/// Something that names [`BOB`].
#[derive(Clone, Copy, Debug)]
enum Reference {
    /// Name of a setting, and tables in which it has the value `BOB`.
    Setting(&'static str, &'static str),
    /// Rule with this condition.
    Rule(&'static str),
    /// Relay host of the sender.
    RelayHost,
}

/// Accounts that a reference acts on, as the account at [`BOB`] changes.
#[derive(Clone, Copy, Debug)]
enum Reach {
    /// Whoever has the address.
    Address,
    /// Whoever has the address, and its last owner within the domain until a release.
    FormerAddress,
    /// The first owner, under any address.
    Account,
}

const LOGINS: &str = "[[smtp_client]]\npreset = 'application'\nlogins = [BOB]";

#[rustfmt::skip]
const ROWS: &[(Reference, Reach)] = &[
    (Reference::Rule("recipient"), Reach::FormerAddress),
    (Reference::Rule("sender"), Reach::Address),
    (Reference::RelayHost, Reach::FormerAddress),
    (Reference::Setting("acme.email", "[acme]\naccept_terms = true\nemail = BOB"), Reach::Address),
    (Reference::Setting("local.mail_to", "[local]\nmail_to = BOB"), Reach::Address),
    (Reference::Setting("local.senders", "[local]\nsenders = ['@a.test', BOB]"), Reach::Address),
    (Reference::Setting("login.masters", "[login]\nmasters = [BOB]"), Reach::Account),
    (Reference::Setting("login.smtp_masters", "[login]\nmasters = [BOB]\nsmtp_masters = [BOB]"), Reach::Account),
    (Reference::Setting("outgoing.route.sender", "[[outgoing.route]]\nsender = BOB\nhost = 'h.test'"), Reach::FormerAddress),
    (Reference::Setting("reports.from", "[reports]\nfrom = BOB"), Reach::Address),
    (Reference::Setting("rewrite.from", "[[rewrite]]\nfrom = BOB\nto = '@b.test'"), Reach::Address),
    (Reference::Setting("rewrite.to", "[[rewrite]]\nfrom = '@c.test'\nto = BOB"), Reach::Address),
    (Reference::Setting("smtp_client.authors", "[[smtp_client]]\npreset = 'device'\nlogins = ['*']\nauthors = [BOB]"), Reach::Address),
    (Reference::Setting("smtp_client.logins", LOGINS), Reach::Account),
    (Reference::Setting("smtp_client.senders", "[[smtp_client]]\npreset = 'device'\nlogins = ['*']\nsenders = [BOB]"), Reach::Address),
];

impl Reference {
    async fn create(self, site: &Site) {
        match self {
            Reference::Setting(_, tables) => site.configure(&tables.replace("BOB", "'Bob@a.test'")),
            Reference::Rule(condition) => {
                let rule = json!({"conditions": {condition: BOB}, "action": "junk"});
                site.run("rule/add", json!({"rule": rule})).await;
            }
            Reference::RelayHost => {
                let relay = SenderRelay {
                    host: at("x@h.test").domain,
                    port: 25,
                    tls: RelayTls::Policy,
                    login: None,
                };
                let change = policies::put(RelayedSender::Address(at(BOB)).local_key(), &relay);
                policies::change(&*site.handler.directory, vec![change]).await.unwrap().unwrap();
            }
        }
    }

    /// Returns the words by which a rename or removal names the reference.
    fn description(self) -> String {
        match self {
            Reference::Setting(name, _) => format!("the setting {name}"),
            Reference::Rule(condition) => format!("{condition} {BOB}"),
            Reference::RelayHost => format!("the relay host of the sender {BOB}"),
        }
    }

    /// True if the reference acts on the account at `address`. That is assumed for a setting that
    /// only compares addresses: its row tests the hold and the description.
    async fn applies_to(self, site: &Site, address: &str) -> bool {
        let directory = &*site.handler.directory;
        match self {
            Reference::Rule(_) => {
                let message = json!({"sender": address, "recipient": address});
                let reply = site.run("rule/test", json!({"message": message})).await;
                reply["rule_reply"]["destinations"][0]["action"] == "junk"
            }
            // The queue runner tries these names; its own tests check the delivery.
            Reference::RelayHost | Reference::Setting("outgoing.route.sender", _) => {
                let index = FormerIndex::cache().get(directory).await.unwrap();
                let former = index.of_address(directory, &at(address)).await.unwrap();
                address == BOB || former.contains(&at(BOB))
            }
            Reference::Setting(name, _) => {
                let id = account(site, address).await.id;
                // An SMTP master shares the binding of its entry in `login.masters`.
                let name = name.replace("smtp_masters", "masters");
                for setting in BoundSetting::ALL.into_iter().filter(|of| of.name() == name) {
                    let bindings = AccountBindings::read(setting, directory).await.unwrap();
                    if bindings.contains(&at(BOB)) {
                        return bindings.entries_of(id, directory).await.unwrap() == [at(BOB)];
                    }
                }
                address == BOB
            }
        }
    }
}

impl Reach {
    /// True if the reference acts on its first account at this new address.
    fn follows_to(self, address: &str) -> bool {
        match self {
            Reach::Address => false,
            Reach::FormerAddress => at(address).domain == at(BOB).domain,
            Reach::Account => true,
        }
    }
}

fn at(address: &str) -> Address {
    Address::parse(address).unwrap()
}

async fn account(site: &Site, address: &str) -> Box<AccountRecord> {
    site.handler.directory.account_by_address(&at(address)).await.unwrap().unwrap()
}

async fn site_naming_bob(reference: Reference) -> Site {
    let site = site_with(&[ANN, BOB]).await;
    site.run("domain-add", json!({"domain": "b.test", "without_keys": true})).await;
    reference.create(&site).await;
    let search = json!({"addresses": [BOB], "forwardings": false});
    let found = site.run("lifecycle/address-settings", search).await.to_string();
    assert!(found.contains(&reference.description()), "{reference:?}: {found}");
    site
}

async fn remove(site: &Site, address: &str) -> Box<AccountRecord> {
    let record = account(site, address).await;
    site.run("account-remove", json!({"address": address})).await;
    record
}

/// Takes the steps of `mailrook restore account`. Returns false if the address is held back.
async fn restore(site: &Site, removed: &AccountRecord) -> bool {
    let staged = format!("{RESTORE_STAGING_PREFIX}{}@a.test", removed.id);
    let create = RestoreStep::Account {
        enabled: true,
        quota_bytes: None,
        quota_messages: None,
        passwords: Vec::new(),
        second_factor: None,
    };
    let origin = format!("{}-{}", removed.id, removed.created.0);
    for step in [create, RestoreStep::MarkRestored { origin }] {
        site.run("restore", json!({"user": staged, "step": step})).await;
    }
    if is_held(site, "lifecycle/account-rename", json!({"from": staged, "to": BOB})).await {
        site.run("account-remove", json!({"address": staged})).await;
        return false;
    }
    let step = RestoreStep::RebindShares { removed: removed.id.0 };
    site.run("restore", json!({"user": BOB, "step": step})).await;
    true
}

/// Checks that nobody gets [`BOB`] before its release, and gives it to a successor.
async fn reuse(site: &Site, row: &str) {
    let account = json!({"address": BOB});
    for (id, body) in [
        ("account-add", account.clone()),
        ("lifecycle/account-rename", json!({"from": ANN, "to": BOB})),
        ("alias-add", json!({"address": BOB, "targets": [ANN]})),
        ("account-import", json!({"accounts": [account]})),
        ("apply-plan", json!({"declarations": [{"account": account}]})),
    ] {
        assert!(is_held(site, id, body).await, "{row}: {id}");
    }
    let report = format!("{:?}", sync(site, &[BOB]).await);
    assert!(report.contains("is held back"), "{row}: {report}");
    site.run("lifecycle/address-release", account.clone()).await;
    site.run("account-add", account).await;
}

#[test]
fn every_address_setting_has_a_row() {
    let rows = ROWS.iter().map(|(reference, _)| reference.description());
    let rows = BTreeSet::from_iter(rows.filter(|text| text.starts_with("the setting ")));
    let declared = Config::address_settings().iter().map(|name| format!("the setting {name}"));
    assert_eq!(rows, BTreeSet::from_iter(declared));
}

#[tokio::test]
async fn references_survive_rename_move_removal_and_reuse() {
    for &(reference, reach) in ROWS {
        for next in [Some(RENAMED), Some(MOVED), None] {
            let (site, row) =
                (site_naming_bob(reference).await, format!("{reference:?}, {next:?}"));
            assert!(reference.applies_to(&site, BOB).await, "{row}");
            if let Some(to) = next {
                site.run("lifecycle/account-rename", json!({"from": BOB, "to": to})).await;
                assert_eq!(reference.applies_to(&site, to).await, reach.follows_to(to), "{row}");
            } else {
                remove(&site, BOB).await;
            }
            reuse(&site, &row).await;
            site.handler.publish_site_addresses().await.unwrap();
            let stays = matches!(reach, Reach::Account);
            assert_eq!(reference.applies_to(&site, BOB).await, !stays, "{row}");
            if let Some(to) = next {
                assert_eq!(reference.applies_to(&site, to).await, stays, "{row}");
            }
        }
    }
}

#[tokio::test]
async fn references_return_with_a_restored_account() {
    for &(reference, _) in ROWS {
        let site = site_naming_bob(reference).await;
        let first = remove(&site, BOB).await;
        // The same backup may be restored again.
        for _ in 0..2 {
            assert!(restore(&site, &first).await, "{reference:?}");
            assert!(reference.applies_to(&site, BOB).await, "{reference:?}");
            remove(&site, BOB).await;
        }
        reuse(&site, &format!("{reference:?}")).await;
        remove(&site, BOB).await;
        let is_setting = reference.description().starts_with("the setting ");
        assert_eq!(restore(&site, &first).await, !is_setting, "{reference:?}");
    }
}

#[tokio::test]
async fn smtp_login_passes_on_only_by_command_or_a_new_entry() {
    let logins = Reference::Setting("smtp_client.logins", LOGINS);
    for is_by_command in [true, false] {
        let site = site_naming_bob(logins).await;
        site.run("lifecycle/account-rename", json!({"from": BOB, "to": RENAMED})).await;
        let found = site
            .run(
                "lifecycle/address-settings",
                json!({"addresses": [RENAMED], "forwardings": false}),
            )
            .await;
        assert!(found.to_string().contains(&logins.description()), "{found}");
        reuse(&site, "logins").await;
        if is_by_command {
            site.run("lifecycle/master-bind", json!({"address": BOB})).await;
        } else {
            site.configure("");
            for _ in 0..2 {
                site.handler.publish_site_addresses().await.unwrap();
            }
            logins.create(&site).await;
        }
        site.handler.publish_site_addresses().await.unwrap();
        assert!(logins.applies_to(&site, BOB).await && !logins.applies_to(&site, RENAMED).await);
    }
}

#[tokio::test]
async fn settings_are_published_and_bound() {
    let golden = concat!(
        r#"{"node":"m1","hostname":"m.test","masters":[],"local_mail_to":null,"#,
        r#""named":[["smtp_client.logins","bob@a.test"]]}"#
    );
    let site = site_with(&[ANN, BOB]).await;
    site.configure(&LOGINS.replace("BOB", "'bob@a.test'"));
    site.handler.publish_site_addresses().await.unwrap();
    let directory = &*site.handler.directory;
    let record = policies::get::<NodeAddresses>(directory, NodeAddresses::key("m1")).await;
    assert_eq!(serde_json::to_string(&record.unwrap().unwrap().value).unwrap(), golden);
    assert!(directory.setting("smtp-login-bindings").await.unwrap().is_some());
    remove(&site, BOB).await;
    assert!(is_held(&site, "account-add", json!({"address": BOB})).await);
    // The published record is all that another node has.
    site.configure("");
    assert!(is_held(&site, "account-add", json!({"address": BOB})).await);
}
