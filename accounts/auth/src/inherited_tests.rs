//! Imported hashes, passwords at back ends and master logins, over the in-memory store.

use std::{net::IpAddr, sync::Arc};

use futures::future::BoxFuture;
use mailrook_config::LoginConfig;
use mailrook_directory::restored as restored_accounts;
use mailrook_net::{
    BlockingPool, ClientConnection, ConnectionLimiter, ConnectionLimits, LoginAttemptFacts,
    LoginNameHash, LoginThrottleSettings, PeerAddress, SessionId, SessionRegistry, ShutdownSignal,
    Stream,
};
use mailrook_sasl::{ChannelBindings, Password};
use mailrook_store_api::{
    AccountDirectory,
    meta::{
        AccountHome, AccountRecord, Backend, BackendEndpoint, BackendRecord, BackendTls,
        Credential,
        CredentialScope::{self, Browser, Imap, Jmap, Pop3, Smtp},
        ExternalHome, MetaCommand, MetaReply, NewAccount,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, Domain};
use parking_lot::Mutex;

use crate::{
    BackendPasswordChecker, ForeignPasswords, LoggedInUser, LoginContext, LoginDriver,
    LoginFailure::{self, Credentials, Unavailable},
    LoginServices, LoginStep, REVOCATION_DELAY_MAX, RevocationWatcher,
    backend_passwords::RECHECK_INTERVAL,
    browser_tests::{Front, change, cluster, main_password},
    confirm_login, import_hash, learn_password,
    password_changes::RENEWALS_MAX,
};

/// SHA-1 of `ﬁle`, whose ligature SASLprep would replace.
const HASH: &str = "{SHA.HEX}94e1ecc747d471ab9ddd69fcf2e2d2899d39aa7b";
const ANN: &str = "ann@a.test";

/// Back end with the user `ann`.
#[derive(Clone, Default)]
struct OldServer(Arc<Mutex<OldState>>);

#[derive(Default)]
struct OldState {
    /// `None` while the server is down.
    password: Option<&'static str>,
    checks: usize,
    /// Command that is applied while a check is in progress.
    meanwhile: Option<(MemoryCluster, MetaCommand)>,
}

impl BackendPasswordChecker for OldServer {
    fn check<'a>(
        &'a self,
        _: &'a BackendRecord,
        login: &'a str,
        password: &'a str,
        _: Option<IpAddr>,
    ) -> BoxFuture<'a, Result<bool, String>> {
        let mut state = self.0.lock();
        state.checks += 1;
        let (known, meanwhile) = (state.password, state.meanwhile.take());
        Box::pin(async move {
            if let Some((cluster, command)) = meanwhile {
                change(&cluster, command).await;
            }
            let known = known.ok_or_else(|| "connection refused".to_owned())?;
            Ok(login == "ann" && password == known)
        })
    }
}

/// Cluster with the master `u@a.test` and the back end `old`.
struct Site {
    cluster: MemoryCluster,
    services: LoginServices,
    old: OldServer,
}

fn address(text: &str) -> Address {
    Address::parse(text).unwrap()
}

fn at_old() -> AccountHome {
    AccountHome::Backend(ExternalHome { backend: "old".to_owned(), login: None })
}

fn set_password(user: &str, text: &str) -> MetaCommand {
    MetaCommand::PutCredential { address: address(user), credential: main_password(text) }
}

fn outcome(step: LoginStep) -> Result<Box<LoggedInUser>, LoginFailure> {
    match step {
        LoginStep::Done(user) => Ok(user),
        LoginStep::Failed(failure) => Err(failure),
        _ => panic!("the login should end here"),
    }
}

impl Site {
    async fn new() -> Site {
        let (cluster, old) = (cluster().await, OldServer::default());
        let mut backend = Box::new(Backend::new("old"));
        backend.login_format = "%n".to_owned();
        backend.imap = Some(BackendEndpoint {
            host: "old.test".to_owned(),
            port: 993,
            tls: BackendTls::Implicit,
        });
        let epoch_before = 0;
        change(&cluster, MetaCommand::PutBackend { backend, epoch_before }).await;
        let services = LoginServices {
            foreign_passwords: Arc::new(ForeignPasswords::new(
                Arc::new(old.clone()),
                Arc::new(cluster.clone()),
                BlockingPool::new(1, 10),
            )),
            config: Arc::new(LoginConfig {
                masters: vec![address("U@a.test")],
                ..LoginConfig::default()
            }),
            ..Front::new(&cluster).services
        };
        let site = Site { cluster, services, old };
        site.set_old_password(Some("first"));
        site
    }

    async fn with_ann(credential: Option<Credential>, home: AccountHome) -> Site {
        let site = Site::new().await;
        let account = NewAccount {
            address: address(ANN),
            credential,
            quota_storage_bytes: None,
            quota_messages: None,
        };
        change(&site.cluster, MetaCommand::AddAccountWithHome { account, home }).await;
        site
    }

    fn set_old_password(&self, password: Option<&'static str>) {
        self.old.0.lock().password = password;
    }

    fn checks(&self) -> usize {
        self.old.0.lock().checks
    }

    async fn ann(&self) -> Box<AccountRecord> {
        let record = self.cluster.account_by_address(&address(ANN)).await;
        record.unwrap().unwrap()
    }

    async fn cut_over(&self) {
        let ann = self.ann().await;
        let command = MetaCommand::SetHome {
            account: ann.id,
            epoch_before: ann.home_epoch,
            home: AccountHome::Here,
        };
        change(&self.cluster, command).await;
    }

    fn context(&self, scope: CredentialScope) -> LoginContext<'_> {
        LoginContext {
            logins: &self.services,
            directory: &self.cluster,
            scope,
            ip: None,
            originating_ip: None,
            bindings: ChannelBindings::default(),
        }
    }

    async fn step(&self, scope: CredentialScope, user: &str, password: &str) -> LoginStep {
        LoginDriver::with_password(user.as_bytes(), password.as_bytes(), self.context(scope)).await
    }

    /// Logs in as Ann.
    async fn log_in(&self, scope: CredentialScope, password: &str) -> Result<(), LoginFailure> {
        outcome(self.step(scope, ANN, password).await).map(drop)
    }

    async fn offers_scram(&self) -> bool {
        self.services.foreign_passwords.refresh(&self.cluster).await;
        let offered = self.services.offered(&ChannelBindings::default(), true);
        match offered.collect::<Vec<_>>()[..] {
            ["SCRAM-SHA-256", "PLAIN", "LOGIN"] => true,
            ["PLAIN", "LOGIN"] => false,
            ref other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn the_first_login_upgrades_a_hash_and_ends_no_session() {
    let site = Site::with_ann(import_hash("main", HASH).ok(), AccountHome::Here).await;
    let before = site.ann().await;
    assert_eq!(before.credentials[0].verifier, format!("3 {HASH}").as_bytes());
    assert_eq!(site.log_in(Imap, "wrong").await, Err(Credentials));
    assert_eq!(site.ann().await, before);

    assert_eq!(site.log_in(Imap, "ﬁle").await, Ok(()));
    let mut after = site.ann().await;
    assert!(after.credentials[0].verifier.starts_with(b"5 1 SCRAM-SHA-256$"));
    (after.credentials[0].verifier).clone_from(&before.credentials[0].verifier);
    assert_eq!(after, before, "no version may change");
    assert!(site.offers_scram().await);
    assert_eq!(site.log_in(Browser, "ﬁle").await, Ok(()));
    assert_eq!(site.log_in(Imap, "wrong").await, Err(Credentials));
    assert_eq!(site.checks(), 0);
    assert!(import_hash("main", "{PLAIN}secret").is_err());
}

/// Fills a pool of one thread and no queue until the result is dropped.
async fn occupy(pool: &BlockingPool) -> std::sync::mpsc::Sender<()> {
    let (release, released) = std::sync::mpsc::channel();
    let mut task = std::pin::pin!(pool.run(move || released.recv()));
    assert!(futures::poll!(&mut task).is_pending());
    release
}

/// Returns a site whose hashing pool is full, after Ann's password was verified.
async fn with_pending_conversion() -> (Site, std::sync::mpsc::Sender<()>) {
    let mut site = Site::with_ann(import_hash("main", HASH).ok(), AccountHome::Here).await;
    site.services.hashing = BlockingPool::new(1, 0);
    let occupied = occupy(&site.services.hashing).await;
    let password = Password::prepare("ﬁle".as_bytes()).unwrap();
    learn_password(&*site.ann().await, &password, None, &site.services, &site.cluster).await;
    (site, occupied)
}

async fn convert_in_an_idle_pool(site: &Site) {
    let idle = LoginServices { hashing: BlockingPool::new(1, 0), ..site.services.clone() };
    let conversions = &idle.foreign_passwords.conversions;
    conversions.convert_all(&idle, &site.cluster).await;
}

#[tokio::test]
async fn in_a_login_storm_a_verified_password_is_cached_and_converted_later() {
    let (site, _occupied) = with_pending_conversion().await;
    for is_converted in [false, true] {
        assert_eq!(site.ann().await.credentials[0].foreign().is_none(), is_converted);
        assert_eq!(site.log_in(Imap, "ﬁle").await, Ok(()));
        assert_eq!(site.log_in(Imap, "wrong").await, Err(Unavailable));
        convert_in_an_idle_pool(&site).await;
    }
}

#[tokio::test]
async fn a_pending_conversion_does_not_outlive_a_password_change() {
    let other_hash = import_hash("main", &HASH.replace("94e1", "0000")).unwrap();
    for credential in [main_password("new"), other_hash] {
        let (site, _occupied) = with_pending_conversion().await;
        let address = address(ANN);
        change(&site.cluster, MetaCommand::PutCredential { address, credential }).await;
        let changed = site.ann().await;
        assert_eq!(site.log_in(Imap, "ﬁle").await, Err(Unavailable));
        convert_in_an_idle_pool(&site).await;
        assert_eq!(site.ann().await, changed);
        assert_eq!(site.log_in(Imap, "ﬁle").await, Err(Unavailable));
    }
}

#[tokio::test]
async fn a_new_password_ends_the_sessions_of_one_that_awaits_its_conversion() {
    let (mut site, _occupied) = with_pending_conversion().await;
    site.services.hashing = BlockingPool::new(1, 0);
    let before = site.ann().await;
    let password = Password::prepare(b"second").unwrap();
    learn_password(&before, &password, None, &site.services, &site.cluster).await;
    convert_in_an_idle_pool(&site).await;
    assert!(site.ann().await.credentials[0].version > before.credentials[0].version);
    assert_eq!(site.log_in(Imap, "second").await, Ok(()));
    assert_eq!(site.log_in(Imap, "ﬁle").await, Err(Credentials));
}

#[tokio::test]
async fn only_memory_hard_hashes_use_the_narrow_pool() {
    let narrow = BlockingPool::new(1, 0);
    let _occupied = occupy(&narrow).await;
    for (kib, failure) in [(64, Credentials), (65_536, Unavailable)] {
        let digest = "A".repeat(43);
        let hash = format!("{{ARGON2ID}}$argon2id$v=19$m={kib},t=1,p=1$c29tZXNhbHQ${digest}");
        let credential = import_hash("main", &hash).unwrap();
        let mut site = Site::with_ann(Some(credential), AccountHome::Here).await;
        let passwords = ForeignPasswords::new(
            Arc::new(site.old.clone()),
            Arc::new(site.cluster.clone()),
            narrow.clone(),
        );
        site.services.foreign_passwords = Arc::new(passwords);
        assert_eq!(site.log_in(Imap, "wrong").await, Err(failure));
    }
}

#[tokio::test]
async fn imported_hash_logs_in_only_while_its_account_is_enabled() {
    let site = Site::with_ann(import_hash("main", HASH).ok(), AccountHome::Here).await;
    let enable = |enabled| MetaCommand::SetEnabled { address: address(ANN), enabled };
    change(&site.cluster, enable(false)).await;
    assert_eq!(site.log_in(Imap, "ﬁle").await, Err(Credentials));
    change(&site.cluster, enable(true)).await;
    assert_eq!(site.log_in(Imap, "ﬁle").await, Ok(()));
}

#[tokio::test]
async fn imported_hash_turns_scram_off_unless_clients_use_it() {
    for (home, is_used, by_default) in [
        (AccountHome::Here, false, false),
        (AccountHome::Here, true, true),
        (at_old(), true, false),
    ] {
        let mut site = Site::new().await;
        assert!(site.offers_scram().await);
        if is_used {
            site.services.foreign_passwords.record_scram_login();
        }
        let account = NewAccount {
            address: address(ANN),
            credential: import_hash("main", HASH).ok(),
            quota_storage_bytes: None,
            quota_messages: None,
        };
        change(&site.cluster, MetaCommand::AddAccountWithHome { account, home }).await;
        assert_eq!(site.offers_scram().await, by_default);
        Arc::make_mut(&mut site.services.config).scram = Some(!by_default);
        assert_eq!(site.offers_scram().await, !by_default);
    }
}

#[tokio::test]
async fn upgraded_site_offers_scram_only_when_its_hashes_are_gone() {
    let site = Site::with_ann(import_hash("main", HASH).ok(), AccountHome::Here).await;
    assert!(!site.offers_scram().await);
    assert_eq!(site.log_in(Imap, "ﬁle").await, Ok(()));
    assert!(site.offers_scram().await);
    let stored = site.cluster.text_setting("scram-offered").await.unwrap();
    assert_eq!(stored.as_deref(), Some("true"));
}

#[tokio::test]
async fn bound_master_survives_a_rename_and_a_restore_but_has_no_successor() {
    let site = Site::with_ann(Some(main_password("own")), AccountHome::Here).await;
    let cluster = &site.cluster;
    let id_of = async |user: &str| cluster.login_account(user).await.unwrap().unwrap().record.id;
    let add = |user: &str| {
        MetaCommand::AddAccount(NewAccount {
            address: address(user),
            credential: Some(main_password("secret")),
            quota_storage_bytes: None,
            quota_messages: None,
        })
    };
    let assert_master = async |master: &str, expected: bool| {
        for message in [format!("{ANN}\0{master}\0secret"), format!("\0{ANN}*{master}\0secret")] {
            let start = LoginDriver::start("PLAIN", Some(message.as_bytes()), site.context(Imap));
            assert_eq!(outcome(start.await.1).is_ok(), expected, "{message:?}");
        }
    };
    let (from, to) = (address("u@a.test"), address("w@a.test"));
    let id = id_of("u@a.test").await;
    let bindings =
        crate::AccountBindings::read(crate::BoundSetting::Masters, cluster).await.unwrap();
    assert!(bindings.replace(&from, Some(id), cluster).await.unwrap());
    let stored = cluster.text_setting("master-bindings").await.unwrap();
    assert_eq!(stored, Some(format!("{{\"u@a.test\":{}}}", id.0)));

    change(cluster, MetaCommand::RenameAccount { from, to }).await;
    change(cluster, add("u@a.test")).await;
    assert_master("w@a.test", true).await;
    assert_master("u@a.test", false).await;
    change(cluster, MetaCommand::RemoveAccount(address("w@a.test"))).await;
    change(cluster, add("w@a.test")).await;
    assert_master("u@a.test", false).await;
    assert_master("w@a.test", false).await;
    let restored = id_of("w@a.test").await;
    restored_accounts::link(cluster, id, restored).await.unwrap();
    assert_master("w@a.test", true).await;
}

#[tokio::test]
async fn submission_asks_the_back_end_once_and_follows_its_changes() {
    let site = Site::with_ann(None, at_old()).await;
    assert_eq!(site.ann().await.credentials[0].verifier, b"4 old");
    site.set_old_password(None);
    assert_eq!(site.log_in(Smtp, "first").await, Err(Unavailable));
    site.set_old_password(Some("first"));
    assert_eq!(site.log_in(Smtp, "wrong").await, Err(Credentials));
    assert_eq!(site.log_in(Smtp, "first").await, Ok(()));
    site.set_old_password(None);
    assert_eq!(site.log_in(Smtp, "first").await, Ok(()));
    assert_eq!(site.checks(), 3);

    site.set_old_password(Some("second"));
    assert_eq!(site.log_in(Smtp, "second").await, Ok(()));
    assert_eq!(site.log_in(Smtp, "first").await, Err(Credentials));
    assert!(!site.offers_scram().await);

    site.cut_over().await;
    site.set_old_password(Some("third"));
    assert_eq!(site.log_in(Imap, "third").await, Err(Credentials));
    assert_eq!(site.log_in(Imap, "second").await, Ok(()));
    assert!(site.offers_scram().await);
}

#[tokio::test]
async fn submission_refuses_a_stored_password_that_the_back_end_has_revoked() {
    let site = Site::with_ann(import_hash("main", HASH).ok(), at_old()).await;
    let (ann, password) = (site.ann().await, Password::prepare("ﬁle".as_bytes()).unwrap());
    learn_password(&ann, &password, None, &site.services, &site.cluster).await;
    site.services.history.write(&site.cluster).await.unwrap();
    for (at_backend, expected, checks) in [
        (Some("changed"), Err(Credentials), 2),
        (Some("ﬁle"), Ok(()), 3),
        (None, Ok(()), 4),
        (Some("changed"), Err(Credentials), 6),
    ] {
        site.set_old_password(at_backend);
        for _ in 0..2 {
            assert_eq!(site.log_in(Smtp, "ﬁle").await, expected);
        }
        assert_eq!(site.checks(), checks);
        tokio::time::pause();
        tokio::time::advance(RECHECK_INTERVAL).await;
        tokio::time::resume();
    }
}

#[tokio::test]
async fn back_end_revokes_no_password_that_it_never_accepted() {
    let site = Site::with_ann(import_hash("main", HASH).ok(), at_old()).await;
    assert_eq!(site.log_in(Smtp, "ﬁle").await, Ok(()));
    assert_eq!(site.checks(), 0);
}

#[tokio::test]
async fn wrong_guesses_are_throttled_while_the_back_end_is_down() {
    for (credential, failures) in [(import_hash("main", HASH).ok(), 1), (None, 0)] {
        let site = Site::with_ann(credential, at_old()).await;
        site.set_old_password(None);
        let context = LoginContext { ip: Some(IpAddr::from([192, 0, 2, 1])), ..site.context(Smtp) };
        let step = LoginDriver::with_password(ANN.as_bytes(), b"wrong", context).await;
        assert_eq!(outcome(step).map(drop), Err(Unavailable));
        assert_eq!(site.services.throttle.stats().failures, failures);
    }
}

#[tokio::test]
async fn a_password_is_still_learned_after_the_cutover() {
    let site = Site::with_ann(None, at_old()).await;
    site.cut_over().await;
    assert!(!site.offers_scram().await);
    let remove = || MetaCommand::RemoveBackend("old".to_owned());
    let reply = site.cluster.command(remove()).await.unwrap();
    assert!(matches!(reply, MetaReply::Refused(why) if why.to_string().contains(ANN)));
    assert_eq!(site.log_in(Imap, "first").await, Ok(()));
    change(&site.cluster, remove()).await;
    assert_eq!(site.log_in(Pop3, "first").await, Ok(()));
    assert!(site.offers_scram().await);
}

#[tokio::test]
async fn a_proxied_login_teaches_the_current_password() {
    let site = Site::with_ann(import_hash("main", HASH).ok(), at_old()).await;
    let learn = async |text: &str| {
        let password = Password::prepare(text.as_bytes()).unwrap();
        learn_password(&*site.ann().await, &password, None, &site.services, &site.cluster).await;
    };
    learn("first").await;
    learn("second").await;
    site.cut_over().await;
    assert_eq!(site.log_in(Imap, "first").await, Err(Credentials));
    assert_eq!(site.log_in(Imap, "second").await, Ok(()));
    assert_eq!(site.checks(), 0);
}

#[tokio::test]
async fn password_change_at_the_back_end_ends_the_old_sessions() {
    let site = Site::with_ann(None, at_old()).await;
    let registry = SessionRegistry::new();
    let session = async |scope: CredentialScope, password: &'static str| {
        site.set_old_password(Some(password));
        let registration = registry.register("imap", &connection());
        match site.step(scope, ANN, password).await {
            LoginStep::Forward(login) => {
                let confirmed = login.confirm(&site.services, &registration, &site.cluster);
                confirmed.await.unwrap();
            }
            step => drop(outcome(confirm_login(step, &registration, &site.cluster).await).unwrap()),
        }
        site.ann().await.credentials[0].version
    };
    let first = session(Imap, "first").await;
    assert_eq!(site.log_in(Smtp, "a guess").await, Err(Credentials));
    assert_eq!(session(Imap, "first").await, first);
    assert_eq!(session(Imap, "second").await, first + 1);
    assert_eq!(session(Smtp, "third").await, first + 2);
    // Devices with passwords of their own do not end each other's sessions forever.
    assert_eq!(session(Imap, "second").await, first + 3);
    assert_eq!(session(Imap, "third").await, first + 3);
}

#[tokio::test]
async fn concurrent_logins_with_a_new_password_count_as_one_change() {
    let site = Site::with_ann(None, at_old()).await;
    assert_eq!(site.log_in(Smtp, "first").await, Ok(()));
    let first = site.ann().await.credentials[0].version;
    for text in ["second", "third"] {
        // All connections have read the account before any of them stores the password.
        let before = site.ann().await;
        let password = Password::prepare(text.as_bytes()).unwrap();
        for _ in 0..RENEWALS_MAX {
            learn_password(&before, &password, None, &site.services, &site.cluster).await;
        }
    }
    assert_eq!(site.ann().await.credentials[0].version, first + 2);
}

#[tokio::test]
async fn a_password_that_is_set_here_is_never_replaced() {
    let site = Site::with_ann(None, at_old()).await;
    site.old.0.lock().meanwhile = Some((site.cluster.clone(), set_password(ANN, "reset")));
    let step = site.step(Smtp, ANN, "first").await;
    let registration = SessionRegistry::new().register("smtp", &connection());
    let step = confirm_login(step, &registration, &site.cluster).await;
    assert_eq!(outcome(step).map(drop), Err(Credentials));

    let password = Password::prepare(b"first").unwrap();
    learn_password(&*site.ann().await, &password, None, &site.services, &site.cluster).await;
    assert_eq!(site.log_in(Smtp, "first").await, Err(Credentials));
    assert_eq!(site.log_in(Smtp, "reset").await, Ok(()));
    assert_eq!(site.checks(), 1);
}

#[tokio::test]
async fn submission_adds_an_account_for_a_user_of_the_domains_back_end() {
    let site = Site::new().await;
    assert!(site.offers_scram().await);
    let command = MetaCommand::SetDomainBackend {
        domain: Domain::parse("a.test").unwrap(),
        backend: Some("old".to_owned()),
    };
    change(&site.cluster, command).await;
    assert!(!site.offers_scram().await);
    assert_eq!(site.log_in(Smtp, "wrong").await, Err(Credentials));
    site.set_old_password(None);
    assert_eq!(site.log_in(Smtp, "first").await, Err(Unavailable));
    assert_eq!(site.cluster.login_account(ANN).await.unwrap(), None);

    site.set_old_password(Some("first"));
    let user = outcome(site.step(Smtp, "Ann@a.test", "first").await).unwrap();
    assert_eq!(user.account.senders, [address(ANN)]);
    assert_eq!(site.ann().await.home, at_old());
    assert_eq!(site.log_in(Smtp, "first").await, Ok(()));
    assert_eq!(site.checks(), 3);
}

#[tokio::test]
async fn guesses_under_an_alias_domain_count_for_the_user() {
    let mut site = Site::new().await;
    site.services.throttle = crate::tests::logins().throttle;
    let [alias, primary] = ["b.test", "a.test"].map(|name| Domain::parse(name).unwrap());
    let (domain, backend) = (primary.clone(), Some("old".to_owned()));
    change(&site.cluster, MetaCommand::SetDomainBackend { domain, backend }).await;
    change(&site.cluster, MetaCommand::AddDomainAlias { alias, primary }).await;
    let free = LoginThrottleSettings::default().account_failures_without_delay;
    // `u` has an account; `ann` is known only to the back end.
    for (net, user) in [(1, "u"), (2, "ann")] {
        let own = LoginNameHash::from_name(&format!("{user}@a.test"));
        let next = LoginAttemptFacts::at(IpAddr::from([192, 0, 2, 7])).with_account(own);
        assert!(site.services.throttle.delay(next).is_zero(), "{user}");
        let name = format!("{user}@b.test");
        for n in 0..=free {
            let context = LoginContext {
                ip: Some(IpAddr::from([10, net, n as u8, 1])),
                ..site.context(Smtp)
            };
            let step = LoginDriver::with_password(name.as_bytes(), b"guess", context).await;
            assert_eq!(outcome(step).map(drop), Err(Credentials));
        }
        assert!(!site.services.throttle.delay(next).is_zero(), "{user}");
    }
}

#[tokio::test]
async fn only_a_listed_master_acts_as_another_user_and_only_to_read_mail() {
    let mut site = Site::with_ann(Some(main_password("own")), AccountHome::Here).await;
    let plain = async |site: &Site, scope: CredentialScope, message: &str| {
        let start = LoginDriver::start("PLAIN", Some(message.as_bytes()), site.context(scope));
        outcome(start.await.1).map(|user| user.account.record.address)
    };
    let (ann, master) = (Ok(address(ANN)), Ok(address("u@a.test")));
    for (scope, message, expected) in [
        (Imap, "ann@a.test\0u@a.test\0secret", ann.clone()),
        (Pop3, "\0ann@a.test*u@a.test\0secret", ann.clone()),
        (Imap, "\0u@a.test\0secret", master),
        (Imap, "ann@a.test\0u@a.test\0own", Err(Credentials)),
        (Imap, "\0ann@a.test*u@a.test\0own", Err(Credentials)),
        (Imap, "nobody@a.test\0u@a.test\0secret", Err(Credentials)),
        (Imap, "u@a.test\0ann@a.test\0own", Err(Credentials)),
        (Imap, "\0u@a.test*ann@a.test\0own", Err(Credentials)),
        (Smtp, "ann@a.test\0u@a.test\0secret", Err(Credentials)),
        (Jmap, "\0ann@a.test*u@a.test\0secret", Err(Credentials)),
        (Browser, "\0ann@a.test*u@a.test\0secret", Err(Credentials)),
    ] {
        assert_eq!(plain(&site, scope, message).await, expected, "{scope:?} {message:?}");
    }
    Arc::make_mut(&mut site.services.config).default_domain = Domain::parse("a.test").ok();
    assert_eq!(plain(&site, Imap, "\0ann*u\0secret").await, ann);
    Arc::make_mut(&mut site.services.config).masters.clear();
    assert_eq!(plain(&site, Imap, "ann\0u\0secret").await, Err(Credentials));
}

#[tokio::test]
async fn right_to_submit_stays_with_the_masters_account() {
    let mut site = Site::with_ann(Some(main_password("own")), AccountHome::Here).await;
    let (master, heir) = (address("u@a.test"), address(ANN));
    let config = Arc::make_mut(&mut site.services.config);
    (config.masters, config.smtp_masters) =
        (vec![master.clone(), heir.clone()], vec![heir.clone()]);
    let submits = async |name, password| outcome(site.step(Smtp, name, password).await).is_ok();
    assert!(submits("u@a.test*ann@a.test", "own").await);
    assert!(!submits("ann@a.test*u@a.test", "secret").await);
    // As if the entry had first named the other account.
    let first = site.cluster.account_by_address(&master).await.unwrap().unwrap().id;
    let bindings = crate::AccountBindings::read(crate::BoundSetting::Masters, &site.cluster).await;
    assert!(bindings.unwrap().replace(&heir, Some(first), &site.cluster).await.unwrap());
    assert!(submits("ann@a.test*u@a.test", "secret").await);
    assert!(!submits("u@a.test*ann@a.test", "own").await);
}

#[tokio::test]
async fn master_is_refused_while_a_lesser_role_may_know_its_password() {
    use mailrook_store_api::meta::{PolicyChange, PolicyKey, PolicyKind, PolicySubject};

    let site = Site::with_ann(Some(main_password("own")), AccountHome::Here).await;
    let directory = site.context(Imap).directory;
    let master = directory.account_by_address(&address("u@a.test")).await.unwrap().unwrap();
    let key = PolicyKey::of(PolicyKind::PASSWORD_SETTERS, PolicySubject::Account(master.id));
    for (value, expected) in [(Some(b"{}".to_vec()), Err(Credentials)), (None, Ok(address(ANN)))] {
        let change = PolicyChange { key: key.clone(), version_before: None, value };
        mailrook_shared_state::policies::change(directory, vec![change]).await.unwrap().unwrap();
        let message = b"ann@a.test\0u@a.test\0secret";
        let start = LoginDriver::start("PLAIN", Some(message), site.context(Imap));
        assert_eq!(outcome(start.await.1).map(|user| user.account.record.address), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_masters_password_ends_its_sessions() {
    let site = Site::with_ann(Some(main_password("own")), AccountHome::Here).await;
    let registry = SessionRegistry::new();
    let mut sessions = Vec::new();
    for (user, password) in [(ANN, "own"), ("ann@a.test*u@a.test", "secret")] {
        let registration = registry.register("imap", &connection());
        let step = site.step(Imap, user, password).await;
        outcome(confirm_login(step, &registration, &site.cluster).await).unwrap();
        sessions.push(registration);
    }
    let late = site.step(Imap, "ann@a.test*u@a.test", "secret").await;
    let watcher = RevocationWatcher::default();
    let revoke = async {
        tokio::time::sleep(REVOCATION_DELAY_MAX).await;
        change(&site.cluster, set_password("u@a.test", "new")).await;
        tokio::time::sleep(REVOCATION_DELAY_MAX).await;
    };
    tokio::select! {
        () = watcher.run(&site.cluster, &registry) => {}
        () = revoke => {}
    }
    assert_eq!(registry.list().len(), sessions.len());
    for session in registry.list() {
        assert_eq!(session.end_message.is_some(), session.master.is_some());
    }
    assert!(registry.list().iter().any(|session| session.master.is_some()));
    let late = confirm_login(late, &registry.register("imap", &connection()), &site.cluster).await;
    assert_eq!(outcome(late).map(drop), Err(Credentials));
}

fn connection() -> ClientConnection {
    let limiter = ConnectionLimiter::new(ConnectionLimits::default());
    ClientConnection {
        stream: Stream::duplex(1).0,
        peer: PeerAddress::Unix,
        id: SessionId::next(),
        permit: limiter.admit(None).unwrap(),
        shutdown: ShutdownSignal::never(),
    }
}

#[tokio::test]
async fn unknown_user_is_the_same_in_an_alias_domain() {
    let mut site = Site::new().await;
    site.services.throttle = crate::tests::logins().throttle;
    let [alias, primary] = ["b.test", "a.test"].map(|name| Domain::parse(name).unwrap());
    change(&site.cluster, MetaCommand::AddDomainAlias { alias, primary }).await;
    let mut salts = Vec::new();
    for name in ["nobody@a.test", "nobody@b.test"] {
        let first = format!("n,,n={name},r=abcdefghijklmnop");
        let start = LoginDriver::start("SCRAM-SHA-256", Some(first.as_bytes()), site.context(Smtp));
        let (_, LoginStep::Challenge(challenge)) = start.await else { panic!("{name}") };
        salts.push(String::from_utf8(challenge).unwrap().split_once(",s=").unwrap().1.to_owned());
    }
    assert_eq!(salts[0], salts[1]);
    for n in 0..=LoginThrottleSettings::default().account_failures_without_delay {
        let ip = Some(IpAddr::from([10, 1, n as u8, 1]));
        let context = LoginContext { ip, ..site.context(Smtp) };
        let step = LoginDriver::with_password(b"nobody@b.test", b"guess", context).await;
        assert_eq!(outcome(step).map(drop), Err(Credentials));
    }
    let own = LoginNameHash::from_name("nobody@a.test");
    let next = LoginAttemptFacts::at(IpAddr::from([192, 0, 2, 7])).with_account(own);
    assert!(!site.services.throttle.delay(next).is_zero());
}
