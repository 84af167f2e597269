//! Logins of synced accounts, over the in-memory store and an in-memory source.

mod accounts;
mod changes;
mod lockout;

use std::{net::IpAddr, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_net::BlockingPool;
use mailrook_sasl::ChannelBindings;
use mailrook_shared_state::table_ids::LDAP_PASSWORDS;
use mailrook_store_api::{
    AccountDirectory, SharedTables,
    meta::{
        AccountRecord, Credential,
        CredentialScope::{self, Imap},
        MetaCommand, NewAccount,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_test_ldap::MemorySource;
use mailrook_types::{Address, Timestamp};
use tokio::time::{Instant, sleep};

use super::{
    KNOWN_PASSWORD_WAIT, LdapLoginSettings, LdapLogins, OUTAGE_WAIT, forget_ldap_passwords, row_key,
};
use crate::{
    ForeignPasswords, LoginContext, LoginDriver,
    LoginFailure::{self, Credentials, Unavailable},
    LoginServices, LoginStep, account_logins,
    browser_tests::{Front, change, cluster},
};

const ANN: &str = "ann@a.test";
const BOB: &str = "bob@a.test";
const HOME: [u8; 4] = [192, 0, 2, 7];
const MINUTE: Duration = Duration::from_secs(60);

/// Cluster with the local user `u@a.test`, and Ann and Bob, whose LDAP passwords are `first`.
struct Site {
    cluster: MemoryCluster,
    source: Arc<MemorySource>,
    settings: LdapLoginSettings,
    start: (Timestamp, Instant),
}

struct Node {
    cluster: MemoryCluster,
    /// Connection that only the LDAP logins use.
    tables: MemoryCluster,
    services: LoginServices,
}

fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

impl Site {
    async fn new() -> Site {
        let site = Site {
            cluster: cluster().await,
            source: Arc::new(MemorySource::new()),
            settings: LdapLoginSettings::default(),
            start: (Timestamp::now(), Instant::now()),
        };
        for (id, user) in [("id-ann", ANN), ("id-bob", BOB)] {
            (site.source).update(|all| all.users.push(mailrook_test_ldap::user(id, user)));
            site.source.set_password(id, "first");
            let new = NewAccount {
                address: address(user),
                credential: Some(Credential::ldap(id)),
                quota_storage_bytes: None,
                quota_messages: None,
            };
            change(&site.cluster, MetaCommand::AddAccount(new)).await;
        }
        site
    }

    /// Starts a node, whose clock follows the paused time.
    fn node(&self) -> Node {
        let (tables, (start, started)) = (self.cluster.connect_process(), self.start);
        let source = Arc::clone(&self.source);
        let store = Arc::new(tables.clone());
        let mut ldap = LdapLogins::new(source, Arc::clone(&store) as _, store, self.settings);
        ldap.clock = Box::new(move || start.saturating_add(started.elapsed()));
        let front = Front::new(&self.cluster);
        let services = LoginServices {
            foreign_passwords: Arc::new(ForeignPasswords::default()),
            ..front.services
        };
        services.foreign_passwords.set_ldap(Some(ldap));
        Node { cluster: front.cluster, tables, services }
    }

    async fn record(&self, user: &str) -> Box<AccountRecord> {
        let record = self.cluster.account_by_address(&address(user)).await;
        record.unwrap().unwrap()
    }
}

impl Node {
    async fn step(&self, scope: CredentialScope, ip: [u8; 4], user: &str, text: &str) -> LoginStep {
        let context = LoginContext {
            logins: &self.services,
            directory: &self.cluster,
            scope,
            ip: Some(IpAddr::from(ip)),
            originating_ip: None,
            bindings: ChannelBindings::default(),
        };
        LoginDriver::with_password(user.as_bytes(), text.as_bytes(), context).await
    }

    /// Returns the address of the account that the login opens.
    async fn open(&self, user: &str, password: &str) -> Result<String, LoginFailure> {
        opened(self.step(Imap, HOME, user, password).await)
    }

    /// Logs in as Ann.
    async fn log_in(&self, password: &str) -> Result<(), LoginFailure> {
        self.open(ANN, password).await.map(drop)
    }

    fn logins(&self, label: &str) -> u64 {
        let stats = self.services.foreign_passwords.ldap_stats().unwrap();
        let found = stats.logins().into_iter().find(|(name, _)| *name == label);
        found.unwrap().1
    }
}

fn opened(step: LoginStep) -> Result<String, LoginFailure> {
    match step {
        LoginStep::Done(user) => Ok(user.account.record.address.to_string()),
        LoginStep::Failed(failure) => Err(failure),
        _ => panic!("the login should end here"),
    }
}

#[tokio::test(start_paused = true)]
async fn password_goes_to_ldap_as_sent_and_leaves_the_account_unchanged() {
    let site = Site::new().await;
    let (node, before) = (site.node(), site.record(ANN).await);
    site.source.set_password("id-ann", "ﬁle");
    assert_eq!(node.log_in("").await, Err(Credentials));
    assert_eq!(site.source.requests(), 0);
    for scope in CredentialScope::ALL {
        let step = node.step(scope, HOME, ANN, "ﬁle").await;
        assert_eq!(opened(step).as_deref(), Ok(ANN));
    }
    assert_eq!(node.log_in("file").await, Err(Credentials));
    assert_eq!(site.record(ANN).await, before);
    assert_eq!(site.source.binds(), 2);
    node.services.foreign_passwords.refresh(&node.cluster).await;
    assert!(node.services.foreign_passwords.needs_plaintext());
}

#[tokio::test(start_paused = true)]
async fn repeated_login_needs_no_ldap_no_hash_and_no_table() {
    let site = Site::new().await;
    let mut node = site.node();
    assert_eq!(node.log_in("first").await, Ok(()));
    let pool = BlockingPool::new(1, 0);
    node.services.hashing = pool.clone();
    let (release, blocked) = std::sync::mpsc::channel::<()>();
    let mut busy = Box::pin(pool.run(move || blocked.recv()));
    assert!(futures::poll!(busy.as_mut()).is_pending());
    node.tables.set_reachable(false);
    assert_eq!(node.log_in("first").await, Ok(()));
    drop(release);
    assert!(busy.await.is_ok());
    // Another node relies on the same bind.
    assert_eq!(site.node().log_in("first").await, Ok(()));
    assert_eq!((site.source.requests(), node.logins("cached")), (1, 1));
    assert_eq!(node.open(BOB, "first").await, Err(Unavailable));
}

#[tokio::test(start_paused = true)]
async fn verdicts_from_before_a_change_of_settings_are_checked_again() {
    let mut site = Site::new().await;
    for refusal in [None, Some("not in the filter"), None] {
        sleep(Duration::from_secs(2)).await;
        site.source.set_refusal("id-ann", refusal);
        site.settings.changed_at = site.start.0.saturating_add(site.start.1.elapsed());
        assert_eq!(site.node().log_in("first").await.is_ok(), refusal.is_none());
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_logins_share_one_bind() {
    let site = Site::new().await;
    let nodes = [site.node(), site.node(), site.node()];
    site.source.set_delay(Duration::from_secs(1));
    for (password, result) in [("first", Ok(())), ("wrong", Err(Credentials))] {
        let logins = nodes.iter().cycle().take(60);
        let results = join_all(logins.map(|node| node.log_in(password))).await;
        assert_eq!(results, [result; 60]);
    }
    assert_eq!(site.source.requests(), 2);
}

#[tokio::test(start_paused = true)]
async fn new_password_works_at_once_and_the_old_one_ends_with_the_cache() {
    let site = Site::new().await;
    let (one, two) = (site.node(), site.node());
    assert_eq!(one.log_in("first").await, Ok(()));
    site.source.set_password("id-ann", "second");
    // The lifetime counts from the bind, at whichever node.
    sleep(4 * MINUTE).await;
    assert_eq!(two.log_in("first").await, Ok(()));
    sleep(MINUTE).await;
    assert_eq!(two.log_in("first").await, Err(Credentials));
    assert_eq!(one.log_in("first").await, Err(Credentials));
    assert_eq!(one.log_in("second").await, Ok(()));
    site.source.set_password("id-ann", "third");
    assert_eq!(one.log_in("third").await, Ok(()));
    assert_eq!(one.log_in("second").await, Err(Credentials));
}

#[tokio::test(start_paused = true)]
async fn last_good_password_works_in_an_outage_at_a_new_node() {
    let site = Site::new().await;
    assert_eq!(site.node().log_in("first").await, Ok(()));
    site.source.set_outage(true);
    sleep(site.settings.outage_lifetime - 10 * MINUTE).await;
    let node = site.node();
    assert_eq!(node.log_in("first").await, Ok(()));
    assert_eq!(node.logins("outage"), 1);
    assert!(node.open("u@a.test", "secret").await.is_ok());
    // All failures look alike, and are throttled.
    for (user, text) in [(ANN, "a"), (BOB, "first"), ("u@a.test", "a"), ("x@a.test", "a")] {
        assert_eq!(node.open(user, text).await, Err(Unavailable), "{user}");
    }
    assert_eq!(node.services.throttle.stats().failures, 4);
    sleep(10 * MINUTE).await;
    assert_eq!(node.log_in("first").await, Err(Unavailable));
    site.source.set_outage(false);
    assert_eq!(node.log_in("first").await, Ok(()));
    assert_eq!(node.open("x@a.test", "a").await, Err(Credentials));
}

#[tokio::test(start_paused = true)]
async fn refused_or_replaced_password_stays_out_in_an_outage() {
    for case in ["changed", "replaced", "locked"] {
        let site = Site::new().await;
        let node = site.node();
        assert_eq!(node.log_in("first").await, Ok(()));
        sleep(5 * MINUTE).await;
        match case {
            "locked" => site.source.set_refusal("id-ann", Some("locked")),
            _ => site.source.set_password("id-ann", "second"),
        }
        match case {
            "replaced" => assert_eq!(node.log_in("second").await, Ok(())),
            _ => assert_eq!(node.log_in("first").await, Err(Credentials)),
        }
        site.source.set_outage(true);
        sleep(60 * MINUTE).await;
        assert_eq!(site.node().log_in("first").await, Err(Unavailable), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn hanging_server_delays_only_the_first_logins() {
    let site = Site::new().await;
    let node = site.node();
    assert_eq!(node.log_in("first").await, Ok(()));
    sleep(5 * MINUTE).await;
    site.source.set_delay(600 * MINUTE);
    let timed = async |user, result: Result<(), LoginFailure>| {
        let start = Instant::now();
        assert_eq!(node.open(user, "first").await.map(drop), result);
        start.elapsed()
    };
    assert!(timed(ANN, Ok(())).await < KNOWN_PASSWORD_WAIT + OUTAGE_WAIT);
    sleep(MINUTE).await;
    assert!(timed(ANN, Ok(())).await < 2 * OUTAGE_WAIT);
    assert!(timed(BOB, Err(Unavailable)).await < 3 * OUTAGE_WAIT);
    assert_eq!(site.source.requests(), 3);
}

#[tokio::test(start_paused = true)]
async fn cached_passwords_do_not_outlive_a_disable_or_an_unlink() {
    let enable = |enabled| MetaCommand::SetEnabled { address: address(ANN), enabled };
    let unlink = MetaCommand::RemoveCredential { address: address(ANN), name: "main".to_owned() };
    let link = MetaCommand::PutCredential {
        address: address(ANN),
        credential: Credential::ldap("id-ann"),
    };
    for (end, resume) in [(enable(false), enable(true)), (unlink, link)] {
        let site = Site::new().await;
        let node = site.node();
        assert_eq!(node.log_in("first").await, Ok(()));
        change(&site.cluster, end).await;
        assert_eq!(node.log_in("first").await, Err(Credentials));
        assert_eq!(site.source.requests(), 1);
        change(&site.cluster, resume).await;
        site.source.set_outage(true);
        assert_eq!(node.log_in("first").await, Err(Unavailable));

        let ann = site.record(ANN).await.id;
        site.source.set_outage(false);
        assert_eq!(node.log_in("first").await, Ok(()));
        forget_ldap_passwords(&site.cluster, ann).await.unwrap();
        let row = site.cluster.get(LDAP_PASSWORDS, row_key(ann).to_vec()).await;
        assert_eq!(row.unwrap(), None);
    }
}

#[tokio::test(start_paused = true)]
async fn failures_take_equally_long_and_the_history_has_their_causes() {
    let site = Site::new().await;
    let node = site.node();
    site.source.set_delay(Duration::from_millis(300));
    for user in [ANN, "u@a.test", "nobody@a.test"] {
        let start = Instant::now();
        assert_eq!(node.open(user, "wrong").await, Err(Credentials));
        assert_eq!(start.elapsed(), Duration::from_secs(1), "{user}");
    }
    site.source.set_refusal("id-ann", Some("locked"));
    assert_eq!(node.log_in("first").await, Err(Credentials));
    site.source.set_outage(true);
    assert_eq!(node.log_in("other").await, Err(Unavailable));
    node.services.history.write(&site.cluster).await.unwrap();
    let logins = account_logins(&site.cluster, site.record(ANN).await.id).await;
    let mut causes: Vec<_> = logins.unwrap().failed.into_iter().map(|f| f.detail).collect();
    causes.sort();
    let expected = ["LDAP is unavailable", "refused by LDAP: locked", "wrong password"];
    assert_eq!(causes, expected);
    let stats = node.services.foreign_passwords.ldap_stats().unwrap();
    assert_eq!(stats.binds().map(|(_, count)| count), [0, 1, 1, 1]);
}

#[tokio::test(start_paused = true)]
async fn node_without_ldap_defers() {
    let site = Site::new().await;
    let mut node = site.node();
    node.services.foreign_passwords = Arc::default();
    assert_eq!(node.log_in("first").await, Err(Unavailable));
}

#[tokio::test(start_paused = true)]
async fn users_without_an_entry_are_reported_but_wrong_passwords_are_not() {
    let site = Site::new().await;
    let node = site.node();
    let missing = || node.services.foreign_passwords.users_missing_in_ldap();
    let users = ["m1", "m2", "m3", "m4", "m5"].map(|id| (id, format!("{id}@a.test")));
    for (id, user) in &users {
        (site.source).update(|all| all.users.push(mailrook_test_ldap::user(id, user)));
        let new = NewAccount {
            address: address(user),
            credential: Some(Credential::ldap(id)),
            quota_storage_bytes: None,
            quota_messages: None,
        };
        change(&site.cluster, MetaCommand::AddAccount(new)).await;
        assert_eq!(node.open(user, "guess").await, Err(Credentials));
    }
    assert_eq!(missing(), None);
    // Only Ann and Bob still match the filter.
    site.source.update(|all| all.users.truncate(2));
    sleep(60 * MINUTE).await;
    for (_, user) in &users {
        assert_eq!(missing(), None);
        assert_eq!(node.open(user, "first").await, Err(Credentials));
    }
    assert_eq!(node.log_in("first").await, Ok(()));
    assert_eq!(missing(), Some(5));
    sleep(15 * MINUTE).await;
    assert_eq!(missing(), None);
}
