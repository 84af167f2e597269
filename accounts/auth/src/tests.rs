//! Logins against a directory that says what the test wants.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use mailrook_config::LoginConfig;
use mailrook_net::{
    BlockingPool, LoginAttemptFacts, LoginNameHash, LoginThrottle, LoginThrottleSettings,
    LoginThrottleUpdate,
};
use mailrook_oauth::TokenVerifier;
use mailrook_sasl::{
    ChannelBindings, FakeSaltKey, Password, PasswordCache, PasswordSalt, PasswordVerifier,
};
use mailrook_store_api::{
    AccountDirectory, StoreError, StoreFuture,
    meta::{
        AccountHome, AccountRecord, Credential, CredentialScope, LoginAccount, MetaAnswer,
        MetaCommand, MetaQuery, MetaReply,
    },
};
use mailrook_test_issuer::{TestIssuer, TestSigningKey};
use mailrook_types::{AccountId, Address, Domain, ShardId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::{
    ConnectionFailedLogins, FailedLoginAction, FailedLoginLimits, LoginContext, LoginDriver,
    LoginFailure, LoginServices, LoginStep,
};

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

/// Directory with one account; with `None` it cannot be reached.
struct One(Option<LoginAccount>);

impl AccountDirectory for One {
    fn command(&self, command: MetaCommand) -> StoreFuture<'_, MetaReply> {
        let MetaCommand::ChangePolicies(changes) = command else {
            unreachable!("a login only binds a token's subject")
        };
        Box::pin(async move { Ok(MetaReply::PoliciesChanged(vec![true; changes.len()])) })
    }

    fn query(&self, query: MetaQuery) -> StoreFuture<'_, MetaAnswer> {
        let answer = match (&self.0, query) {
            (None, _) => Err(StoreError::Unavailable("for the test".to_owned())),
            (Some(one), MetaQuery::Login(name)) => {
                let found = one.record.address.to_string() == name;
                let account = found.then(|| Box::new(one.clone()));
                Ok(MetaAnswer::Login(account))
            }
            (_, MetaQuery::Setting(_)) => Ok(MetaAnswer::Setting(None)),
            (_, MetaQuery::Policies { .. }) => Ok(MetaAnswer::Policies(Vec::new())),
            (_, MetaQuery::ClusterSettings) => Ok(MetaAnswer::ClusterSettings(Default::default())),
            (_, MetaQuery::CanonicalAddress(address)) => Ok(MetaAnswer::Address(address)),
            (_, other) => panic!("{other:?}"),
        };
        Box::pin(async move { answer })
    }
}

/// Directory with `u@a.test`, whose password `secret` opens `scopes`.
fn directory(enabled: bool, scopes: &[CredentialScope]) -> One {
    let address = Address::parse("u@a.test").unwrap();
    let password = Password::prepare(b"secret").unwrap();
    let verifier = PasswordVerifier::new(&password, PasswordSalt::random().unwrap());
    let credential = Credential {
        name: "main".to_owned(),
        scopes: scopes.to_vec(),
        verifier: verifier.to_bytes(),
        version: 1,
        created: Timestamp(0),
    };
    One(Some(LoginAccount {
        senders: vec![address.clone()],
        record: AccountRecord {
            id: AccountId(1),
            address,
            shard: ShardId(1),
            enabled,
            quota_storage_bytes: None,
            quota_messages: None,
            credentials: vec![credential],
            credentials_version: 1,
            home: AccountHome::Here,
            home_epoch: 0,
            created: Timestamp(0),
        },
    }))
}

/// Delay after a failure, for the next login of the same address.
const LATE: Duration = Duration::from_millis(100);

pub(crate) fn logins() -> LoginServices {
    let throttle = LoginThrottleSettings {
        failures_without_delay: 0,
        delay_first: LATE,
        delay_max: LATE,
        ..LoginThrottleSettings::default()
    };
    LoginServices {
        cache: Arc::new(PasswordCache::new(10, Duration::from_secs(60)).unwrap()),
        fake_salts: FakeSaltKey::new([7; 32]),
        throttle: Arc::new(LoginThrottle::new(throttle)),
        hashing: BlockingPool::new(1, 10),
        tokens: None,
        config: Arc::default(),
        app_password_uses: Arc::default(),
        history: Arc::default(),
        foreign_passwords: Arc::default(),
    }
}

fn place<'a>(
    logins: &'a LoginServices,
    directory: &'a One,
    scope: CredentialScope,
) -> LoginContext<'a> {
    LoginContext {
        logins,
        directory,
        scope,
        ip: Some(CLIENT),
        originating_ip: None,
        bindings: ChannelBindings::default(),
    }
}

async fn plain(logins: &LoginServices, directory: &One, user: &str, password: &str) -> LoginStep {
    let place = place(logins, directory, CredentialScope::Imap);
    LoginDriver::with_password(user.as_bytes(), password.as_bytes(), place).await
}

#[track_caller]
fn assert_failed(step: LoginStep, expected: LoginFailure) {
    match step {
        LoginStep::Failed(failure) => assert_eq!(failure, expected),
        LoginStep::Done(_) | LoginStep::Forward(_) => panic!("it was let in"),
        LoginStep::Challenge(_) => panic!("it was asked for more"),
    }
}

#[tokio::test]
async fn a_right_password_is_hashed_once() {
    let (logins, directory) = (logins(), directory(true, &[]));
    let step = plain(&logins, &directory, "u@a.test", "secret").await;
    assert!(matches!(step, LoginStep::Done(user) if user.account.record.id == AccountId(1)));
    // While no password can be hashed, cached ones still log in, and others are told to wait.
    let logins = LoginServices { hashing: BlockingPool::new(1, 0), ..logins };
    let (release, released) = mpsc::channel::<()>();
    let (begun, beginning) = oneshot::channel();
    let pool = logins.hashing.clone();
    let busy = tokio::spawn(async move {
        let occupy = move || {
            let _ = begun.send(());
            let _ = released.recv();
        };
        pool.run(occupy).await
    });
    beginning.await.unwrap();
    let step = plain(&logins, &directory, "u@a.test", "secret").await;
    assert!(matches!(step, LoginStep::Done(_)));
    let step = plain(&logins, &directory, "u@a.test", "wrong").await;
    assert_failed(step, LoginFailure::Unavailable);
    drop(release);
    busy.await.unwrap().unwrap();
}

/// Checks that a wrong password, an unknown user, a disabled one and a password for something else look the same, and
/// count.
#[tokio::test]
async fn who_is_not_let_in_does_not_learn_why() {
    for (user, password, directory) in [
        ("u@a.test", "wrong", directory(true, &[])),
        ("x@a.test", "secret", directory(true, &[])),
        ("u@a.test", "secret", directory(false, &[])),
        ("u@a.test", "secret", directory(true, &[CredentialScope::Smtp])),
    ] {
        let logins = logins();
        let step = plain(&logins, &directory, user, password).await;
        assert_failed(step, LoginFailure::Credentials);
        assert_eq!(logins.throttle.delay(LoginAttemptFacts::at(CLIENT)), LATE);
    }
    let (logins, directory) = (logins(), directory(true, &[CredentialScope::Imap]));
    let step = plain(&logins, &directory, "u@a.test", "secret").await;
    assert!(matches!(step, LoginStep::Done(_)));
}

/// Everything that is written to the log.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Checks that the client's address is where fail2ban looks for it, and that no password is logged.
#[tokio::test]
async fn the_operator_learns_who_failed_and_why() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .without_time()
        .with_target(false)
        .with_writer(move || writer.clone())
        .finish();
    // The subscriber serves all tests: lines of others are told apart by the client.
    tracing::subscriber::set_global_default(subscriber).unwrap();
    let ip = Some(IpAddr::from([192, 0, 2, 99]));
    let key = TestSigningKey::es256("a");
    let (with_tokens, issuer) = with_tokens(&key).await;
    let forged = TestSigningKey::es256("a").sign(&issuer.claims("u@a.test"));

    let (open, closed) = (directory(true, &[]), directory(false, &[]));
    let smtp_only = directory(true, &[CredentialScope::Smtp]);
    let forger = "x\" client=192.0.2.1";
    for (directory, user) in [
        (&open, "u@a.test"),
        (&open, forger),
        (&open, "new\nline"),
        (&closed, "u@a.test"),
        (&smtp_only, "u@a.test"),
    ] {
        let logins = logins();
        let place = LoginContext { ip, ..place(&logins, directory, CredentialScope::Imap) };
        let step = LoginDriver::with_password(user.as_bytes(), b"sercet", place).await;
        assert_failed(step, LoginFailure::Credentials);
    }
    let start = async |mechanism, initial: &[u8]| {
        let place = LoginContext { ip, ..place(&with_tokens, &open, CredentialScope::Smtp) };
        LoginDriver::start(mechanism, Some(initial), place).await
    };
    // Answered or not, it is one failure.
    let (login, _) = start("OAUTHBEARER", &oauthbearer(&forged)).await;
    let step = login.unwrap().respond(b"\x01", &with_tokens, &open).await;
    assert_failed(step, LoginFailure::Credentials);
    start("CRAM-MD5", b"").await;
    start("PLAIN", b"sercet").await;

    let masters = vec![Address::parse("u@a.test").unwrap()];
    let config = Arc::new(LoginConfig { masters, ..LoginConfig::default() });
    let logins = LoginServices { config, ..logins() };
    let front_end = |scope| LoginContext {
        ip,
        originating_ip: Some(IpAddr::from([203, 0, 113, 9])),
        ..place(&logins, &open, scope)
    };
    let submission = LoginContext { originating_ip: None, ..front_end(CredentialScope::Smtp) };
    let step = LoginDriver::with_password(b"v@a.test*u@a.test", b"secret", submission).await;
    assert_failed(step, LoginFailure::Credentials);
    LoginDriver::with_password(b"u@a.test", b"sercet", front_end(CredentialScope::Imap)).await;

    let text = String::from_utf8(log.0.lock().clone()).unwrap();
    let failures: Vec<&str> = text
        .lines()
        .filter_map(|line| line.split_once("login failed client=192.0.2.99 "))
        .map(|(_, rest)| rest)
        .collect();
    assert_eq!(
        failures,
        [
            r#"protocol="imap" reason="wrong password" user="u@a.test""#,
            r#"protocol="imap" reason="no such user" user="x\" client=192.0.2.1""#,
            r#"protocol="imap" reason="invalid user name or password syntax" user="new\nline""#,
            r#"protocol="imap" reason="account disabled" user="u@a.test""#,
            r#"protocol="imap" reason="no password for this protocol" user="u@a.test""#,
            r#"protocol="smtp" reason="token refused" user="-""#,
            r#"protocol="smtp" reason="mechanism not offered" user="-""#,
            r#"protocol="smtp" reason="malformed response" user="-""#,
            r#"protocol="smtp" reason="master is not in login.smtp_masters" user="v@a.test*u@a.test""#,
            r#"protocol="imap" reason="wrong password" originating_ip=203.0.113.9 user="u@a.test""#,
        ]
    );
    assert!(!text.contains("sercet") && !text.contains(&forged));
}

/// Checks that only guesses at a password are held against the client.
#[tokio::test]
async fn other_failures_do_not_count() {
    let logins = logins();
    let away = One(None);
    let step = plain(&logins, &away, "u@a.test", "secret").await;
    assert_failed(step, LoginFailure::Unavailable);

    let directory = directory(true, &[]);
    let start = |mechanism, initial: &'static [u8]| {
        let place = place(&logins, &directory, CredentialScope::Smtp);
        LoginDriver::start(mechanism, Some(initial), place)
    };
    let (login, step) = start("CRAM-MD5", b"").await;
    assert!(login.is_none());
    assert_failed(step, LoginFailure::NotOffered);
    // Without TLS there is nothing to bind to.
    let (_, step) = start("SCRAM-SHA-256-PLUS", b"p=tls-exporter,,n=u,r=x").await;
    assert_failed(step, LoginFailure::NotOffered);
    let (_, step) = start("PLAIN", b"no separators").await;
    assert_failed(step, LoginFailure::Malformed);
    assert_eq!(logins.throttle.delay(LoginAttemptFacts::at(CLIENT)), Duration::ZERO);
}

#[tokio::test]
async fn who_failed_waits() {
    let (logins, directory) = (logins(), directory(true, &[]));
    let step = plain(&logins, &directory, "u@a.test", "sercet").await;
    assert_failed(step, LoginFailure::Credentials);
    let begin = Instant::now();
    let step = plain(&logins, &directory, "u@a.test", "secret").await;
    assert!(matches!(step, LoginStep::Done(_)));
    assert!(begin.elapsed() >= LATE);
    assert_eq!(logins.throttle.delay(LoginAttemptFacts::at(CLIENT)), Duration::ZERO);
}

/// Guesses from a thousand addresses, each time with another spelling of the same name.
#[tokio::test]
async fn who_guesses_gains_nothing_by_spelling() {
    let (logins, directory) = (logins(), directory(true, &[]));
    let user = LoginNameHash::from_name("u@a.test");
    let free = LoginThrottleSettings::default().account_failures_without_delay;
    for n in 0..=free {
        let name = match n % 3 {
            0 => "U@A.test",
            1 => "\"u\"@a.test",
            _ => "\"\\u\"@a.test",
        };
        let place = LoginContext {
            ip: Some(IpAddr::from([10, 0, n as u8, 1])),
            ..place(&logins, &directory, CredentialScope::Imap)
        };
        let step = LoginDriver::with_password(name.as_bytes(), b"guess", place).await;
        assert_failed(step, LoginFailure::Credentials);
    }
    assert_eq!(logins.throttle.delay(LoginAttemptFacts::at(CLIENT).with_account(user)), LATE);
}

#[tokio::test]
async fn an_exchange_goes_step_by_step() {
    let (logins, directory) = (logins(), directory(true, &[]));
    let place = place(&logins, &directory, CredentialScope::Pop3);
    let (login, step) = LoginDriver::start("LOGIN", None, place).await;
    assert!(matches!(step, LoginStep::Challenge(_)));
    let mut login = login.unwrap();
    let step = login.respond(b"u@a.test", &logins, &directory).await;
    assert!(matches!(step, LoginStep::Challenge(_)));
    let step = login.respond(b"secret", &logins, &directory).await;
    assert!(matches!(step, LoginStep::Done(_)));
}

#[tokio::test]
async fn a_connection_is_answered_later_and_then_closed() {
    let limits = FailedLoginLimits { delay: LATE, ..FailedLoginLimits::default() };
    let mut attempts = ConnectionFailedLogins::default();
    let mut late = Vec::new();
    let reaction = loop {
        let begin = Instant::now();
        let reaction = attempts.record_failure(limits).await;
        late.push(begin.elapsed() >= LATE);
        if reaction == FailedLoginAction::CloseConnection {
            break reaction;
        }
    };
    assert_eq!(reaction, FailedLoginAction::CloseConnection);
    // People mistype twice; the tenth time is the last.
    let expected = [false, false, true, true, true, true, true, true, true, false];
    assert_eq!(late, expected);
}

#[test]
fn nothing_is_offered_where_no_password_is_taken() {
    let (logins, none) = (logins(), ChannelBindings::default());
    assert_eq!(logins.offered(&none, false).count(), 0);
    let some: Vec<_> = logins.offered(&none, true).collect();
    assert!(some.contains(&"PLAIN") && !some.contains(&"SCRAM-SHA-256-PLUS"));
    assert!(logins.mechanisms().any(|name| name == "SCRAM-SHA-256-PLUS"));
    assert!(!logins.mechanisms().any(|name| name == "OAUTHBEARER"));
}

/// Services of [`logins`], and tokens by an issuer with this key.
async fn with_tokens(key: &TestSigningKey) -> (LoginServices, TestIssuer) {
    let issuer = TestIssuer::new(&[key]).await;
    let tokens = Some(Arc::new(TokenVerifier::new(issuer.settings()).unwrap()));
    let logins = LoginServices { tokens, ..logins() };
    (logins, issuer)
}

fn oauthbearer(token: &str) -> Vec<u8> {
    format!("n,,\x01auth=Bearer {token}\x01\x01").into_bytes()
}

#[tokio::test]
async fn a_token_opens_what_no_password_does() {
    let key = TestSigningKey::es256("a");
    let (logins, issuer) = with_tokens(&key).await;
    assert!(logins.mechanisms().any(|name| name == "XOAUTH2"));
    let initial = oauthbearer(&key.sign(&issuer.claims("u@a.test")));
    let login = async |directory: &One| {
        let place = place(&logins, directory, CredentialScope::Imap);
        LoginDriver::start("OAUTHBEARER", Some(&initial), place).await.1
    };
    // Its only password is for something else.
    let step = login(&directory(true, &[CredentialScope::Smtp])).await;
    assert!(matches!(step, LoginStep::Done(user) if user.account.record.id == AccountId(1)));
    let mut without = directory(true, &[]);
    if let Some(account) = &mut without.0 {
        account.record.credentials.clear();
    }
    assert!(matches!(login(&without).await, LoginStep::Done(_)));
    // A disabled account stays out all the same.
    let step = login(&directory(false, &[])).await;
    assert!(matches!(step, LoginStep::Challenge(_)));
    assert_failed(login(&One(None)).await, LoginFailure::Unavailable);
}

/// Checks that a refusal counts against the address once, whether or not the client waits for the end.
#[tokio::test]
async fn a_refused_token_counts_once_and_an_unanswered_question_never() {
    let key = TestSigningKey::es256("a");
    let (logins, issuer) = with_tokens(&key).await;
    let directory = directory(true, &[]);
    let start = async |initial: &[u8]| {
        let place = place(&logins, &directory, CredentialScope::Imap);
        LoginDriver::start("OAUTHBEARER", Some(initial), place).await
    };
    let forged = TestSigningKey::es256("a").sign(&issuer.claims("u@a.test"));
    let (login, step) = start(&oauthbearer(&forged)).await;
    assert!(matches!(step, LoginStep::Challenge(_)));
    let mut login = login.unwrap();
    assert!(login.has_failed());
    assert_eq!(logins.throttle.delay(LoginAttemptFacts::at(CLIENT)), LATE);
    let mut taken_back = LoginThrottleUpdate::default();
    taken_back.add_address(CLIENT, -1);
    logins.throttle.apply_update(&taken_back);
    let step = login.respond(b"\x01", &logins, &directory).await;
    assert_failed(step, LoginFailure::Credentials);
    assert_eq!(logins.throttle.delay(LoginAttemptFacts::at(CLIENT)), Duration::ZERO);

    // A client that asks which token is wanted has guessed at nothing.
    let (login, step) = start(b"n,,\x01auth=\x01\x01").await;
    assert!(matches!(step, LoginStep::Challenge(_)) && login.unwrap().has_failed());
    assert_eq!(logins.throttle.delay(LoginAttemptFacts::at(CLIENT)), Duration::ZERO);
    issuer.set_unreachable(true);
    let unknown = TestSigningKey::es256("b").sign(&issuer.claims("u@a.test"));
    let (_, step) = start(&oauthbearer(&unknown)).await;
    assert_failed(step, LoginFailure::Unavailable);
    assert_eq!(logins.throttle.delay(LoginAttemptFacts::at(CLIENT)), Duration::ZERO);
}

#[tokio::test]
async fn who_failed_waits_with_a_token_too_and_once() {
    let key = TestSigningKey::es256("a");
    let (logins, issuer) = with_tokens(&key).await;
    let directory = directory(true, &[]);
    logins.throttle.record_failure(LoginAttemptFacts::at(CLIENT));
    let initial = oauthbearer(&key.sign(&issuer.claims("u@a.test")));
    let place = place(&logins, &directory, CredentialScope::Imap);
    let begin = Instant::now();
    let (_, step) = LoginDriver::start("OAUTHBEARER", Some(&initial), place).await;
    assert!(matches!(step, LoginStep::Done(_)));
    assert!(begin.elapsed() >= LATE);
}

/// Logs in by all mechanisms, with the blank that a phone's keyboard puts behind a word, and as oneself.
#[tokio::test]
async fn a_name_without_a_domain_is_of_the_default_one() {
    let directory = directory(true, &[]);
    let logins = LoginServices {
        config: Arc::new(LoginConfig {
            default_domain: Some(Domain::parse("a.test").unwrap()),
            ..LoginConfig::default()
        }),
        ..logins()
    };
    for name in ["u", "u ", "u@a.test "] {
        let step = plain(&logins, &directory, name, "secret").await;
        assert!(matches!(step, LoginStep::Done(_)), "{name:?}");
    }
    let start = async |mechanism, initial: &[u8]| {
        let place = place(&logins, &directory, CredentialScope::Imap);
        LoginDriver::start(mechanism, Some(initial), place).await.1
    };
    let step = start("PLAIN", b"u@a.test\0u\0secret").await;
    assert!(matches!(step, LoginStep::Done(_)));
    // The salt is that of the user, by which a client proves its password.
    let salt = async |name: &str| {
        let first = format!("n,,n={name},r=nonce");
        let LoginStep::Challenge(challenge) = start("SCRAM-SHA-256", first.as_bytes()).await else {
            panic!("no challenge");
        };
        let challenge = String::from_utf8(challenge).unwrap();
        challenge.split(',').nth(1).unwrap().to_owned()
    };
    assert_eq!(salt("u").await, salt("u@a.test").await);
    // The made-up salt does not tell who exists, either.
    assert_eq!(salt("x").await, salt("x@a.test").await);
    assert_ne!(salt("x").await, salt("u").await);
    let step = plain(&logins, &directory, "u@b.test", "secret").await;
    assert_failed(step, LoginFailure::Credentials);
}

/// Repeats an old password for ever, as a phone does.
#[tokio::test]
async fn one_wrong_password_delays_only_who_repeats_it() {
    let directory = directory(true, &[]);
    let throttle = LoginThrottleSettings {
        failures_without_delay: 1,
        delay_first: LATE,
        delay_max: LATE,
        ..LoginThrottleSettings::default()
    };
    let logins = LoginServices { throttle: Arc::new(LoginThrottle::new(throttle)), ..logins() };
    for _ in 0..4 {
        let step = plain(&logins, &directory, "u@a.test", "old").await;
        assert_failed(step, LoginFailure::Credentials);
    }
    let delay = |attempt| logins.throttle.delay(attempt);
    let here = LoginAttemptFacts::at(CLIENT);
    assert_eq!(delay(here), Duration::ZERO);
    assert_eq!(delay(here.with_account(LoginNameHash::from_name("u@a.test"))), Duration::ZERO);
    let begin = Instant::now();
    let step = plain(&logins, &directory, "u@a.test", "old").await;
    assert_failed(step, LoginFailure::Credentials);
    assert!(begin.elapsed() >= LATE);
    let figures = logins.throttle.stats();
    assert_eq!((figures.failures, figures.delays, figures.delayed_addresses), (5, 3, 0));
}
