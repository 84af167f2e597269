//! Logins in a browser, app passwords and second factors, over the in-memory store.

use std::{
    net::IpAddr,
    sync::{Arc, LazyLock},
    time::Duration,
};

use mailrook_net::{BlockingPool, LoginThrottle, LoginThrottleSettings};
use mailrook_sasl::{
    ChannelBindings, FakeSaltKey, Password, PasswordCache, PasswordSalt, PasswordVerifier,
};
use mailrook_store_api::{
    AccountDirectory, SharedTables,
    meta::{Credential, CredentialScope, MetaCommand, MetaReply, NewAccount, TotpKey},
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, Domain, Timestamp};

use crate::{
    AccountChangeError, BrowserLogin, BrowserLoginFailure, BrowserLogins, LoginContext,
    LoginDriver, LoginFailure, LoginServices, LoginStep, PasswordProof, RequestUser,
    RevocationWatcher, SESSION_IDLE_MAX, SESSIONS_PER_ACCOUNT_MAX,
    browser_sessions::{TRUSTED_FOR, backdate},
    totp,
};

const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 7));

/// Proof by the recent login alone.
pub(crate) const FRESH: PasswordProof<'static> = PasswordProof { password: None, address: None };

/// Front end of a cluster with the user `u@a.test`.
pub(crate) struct Front {
    pub(crate) cluster: MemoryCluster,
    pub(crate) services: LoginServices,
    pub(crate) logins: Arc<BrowserLogins>,
    pub(crate) revocations: Arc<RevocationWatcher>,
}

pub(crate) fn user() -> Address {
    Address::parse("u@a.test").unwrap()
}

pub(crate) fn main_password(text: &str) -> Credential {
    let password = Password::prepare(text.as_bytes()).unwrap();
    Credential {
        name: "main".to_owned(),
        scopes: Vec::new(),
        verifier: PasswordVerifier::new(&password, PasswordSalt::from_bytes([5; 16])).to_bytes(),
        version: 0,
        created: Timestamp(0),
    }
}

pub(crate) async fn change(cluster: &MemoryCluster, command: MetaCommand) {
    if let MetaReply::Refused(refusal) = cluster.command(command).await.unwrap() {
        panic!("{refusal}");
    }
}

pub(crate) async fn cluster() -> MemoryCluster {
    // Hashed once for all tests.
    static SECRET: LazyLock<Credential> = LazyLock::new(|| main_password("secret"));
    let cluster = MemoryCluster::new();
    change(&cluster, MetaCommand::AddDomain(Domain::parse("a.test").unwrap())).await;
    let new = NewAccount {
        address: user(),
        credential: Some(SECRET.clone()),
        quota_storage_bytes: None,
        quota_messages: None,
    };
    change(&cluster, MetaCommand::AddAccount(new)).await;
    cluster
}

impl Front {
    pub(crate) fn new(cluster: &MemoryCluster) -> Front {
        let cluster = cluster.connect_process();
        let throttle = LoginThrottleSettings {
            failures_without_delay: 1_000,
            account_failures_without_delay: 1_000,
            ..LoginThrottleSettings::default()
        };
        let services = LoginServices {
            cache: Arc::new(PasswordCache::new(10, Duration::from_secs(60)).unwrap()),
            fake_salts: FakeSaltKey::new([7; 32]),
            throttle: Arc::new(LoginThrottle::new(throttle)),
            hashing: BlockingPool::new(2, 10),
            tokens: None,
            config: Arc::default(),
            app_password_uses: Arc::default(),
            history: Arc::default(),
            foreign_passwords: Arc::default(),
        };
        let revocations = Arc::<RevocationWatcher>::default();
        let (directory, tables) = (Arc::new(cluster.clone()), Arc::new(cluster.clone()));
        let logins = BrowserLogins::new(services.clone(), directory, tables, revocations.clone());
        Front { cluster, services, logins, revocations }
    }

    pub(crate) async fn log_in(
        &self,
        password: &str,
        code: Option<&str>,
    ) -> Result<String, BrowserLoginFailure> {
        let form = BrowserLogin {
            username: "u@a.test",
            password,
            code,
            device: "Firefox\u{7}",
            address: Some(CLIENT),
        };
        self.logins.log_in(form).await
    }

    /// User of a new session.
    pub(crate) async fn user(&self) -> RequestUser {
        let cookie = self.log_in("secret", None).await.unwrap();
        self.logins.user_of_cookie(&cookie).await.unwrap()
    }

    /// Logs in as a mail program does.
    async fn mail_login(&self, scope: CredentialScope, password: &str) -> Option<LoginFailure> {
        let context = LoginContext {
            logins: &self.services,
            directory: &self.cluster,
            scope,
            ip: Some(CLIENT),
            originating_ip: None,
            bindings: ChannelBindings::default(),
        };
        match LoginDriver::with_password(b"u@a.test", password.as_bytes(), context).await {
            LoginStep::Done(_) => None,
            LoginStep::Failed(failure) => Some(failure),
            LoginStep::Forward(_) => panic!("the user lives here"),
            LoginStep::Challenge(_) => panic!("a plain password needs no challenge"),
        }
    }

    /// Turns the second factor on, and returns its key and the recovery codes.
    pub(crate) async fn turn_on_second_factor(&self, user: &RequestUser) -> (TotpKey, Vec<String>) {
        let offered = self.logins.new_totp_key(user).unwrap();
        let key = totp::parse_key(&offered.text).unwrap();
        let code = totp::present_code(&key, Timestamp::now());
        let codes = self.logins.turn_on_second_factor(user, &offered.text, &code, FRESH);
        (key, codes.await.unwrap())
    }
}

fn refusal<T>(result: Result<T, AccountChangeError>) -> String {
    match result {
        Err(AccountChangeError::Refused(text)) => text,
        Err(AccountChangeError::Credential(refusal)) => refusal.to_string(),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("it was done"),
    }
}

#[tokio::test]
async fn session_is_known_at_every_front_end_until_it_ends() {
    let cluster = cluster().await;
    let (first, second) = (Front::new(&cluster), Front::new(&cluster));
    let wrong = first.log_in("wrong", None).await;
    assert_eq!(wrong, Err(BrowserLoginFailure::Credentials));
    let cookie = first.log_in("secret", None).await.unwrap();
    let user = second.logins.user_of_cookie(&cookie).await.unwrap();
    assert_eq!(user.address.to_string(), "u@a.test");
    let sessions = second.logins.sessions(&user).await.unwrap();
    assert_eq!(sessions.len(), 1);
    assert_eq!(Some(sessions[0].id), user.session);
    assert_eq!(sessions[0].device, "Firefox");
    assert_eq!(sessions[0].address, Some(CLIENT));

    let other = first.log_in("secret", None).await.unwrap();
    second.logins.end_other_sessions(&user).await.unwrap();
    let over = Err(BrowserLoginFailure::Credentials);
    assert_eq!(first.logins.user_of_cookie(&other).await, over);
    assert!(first.logins.user_of_cookie(&cookie).await.is_ok());
    let session = user.session.unwrap();
    second.logins.end_session(&user, session).await.unwrap();
    assert_eq!(second.logins.user_of_cookie(&cookie).await, over);
    for odd in ["", ".", "1.", "x.y", "1.AAAA", &cookie[..cookie.len() - 1]] {
        assert_eq!(second.logins.user_of_cookie(odd).await, over, "{odd}");
    }
}

#[tokio::test]
async fn session_ends_with_its_password_and_with_the_account() {
    let cluster = cluster().await;
    let front = Front::new(&cluster);
    let over = Err(BrowserLoginFailure::Credentials);
    let first = front.log_in("secret", None).await.unwrap();
    change(
        &cluster,
        MetaCommand::PutCredential { address: user(), credential: main_password("newer") },
    )
    .await;
    assert_eq!(front.logins.user_of_cookie(&first).await, over);

    let put = |credential| MetaCommand::PutCredential { address: user(), credential };
    let phone = Credential {
        name: "phone".to_owned(),
        scopes: vec![CredentialScope::Imap],
        ..main_password("of the phone")
    };
    change(&cluster, put(phone)).await;
    let second = front.log_in("newer", None).await.unwrap();
    for enabled in [false, true] {
        let address = user();
        change(&cluster, MetaCommand::SetEnabled { address, enabled }).await;
    }
    assert_eq!(front.logins.user_of_cookie(&second).await, over);
    // No other password keeps the next session alive.
    let third = front.log_in("newer", None).await.unwrap();
    change(&cluster, put(main_password("newest"))).await;
    assert_eq!(front.logins.user_of_cookie(&third).await, over);
}

#[tokio::test]
async fn user_changes_the_password_and_stays() {
    let cluster = cluster().await;
    let front = Front::new(&cluster);
    let other = front.log_in("secret", None).await.unwrap();
    let user = front.user().await;
    let change = async |present, new| {
        let logins = &front.logins;
        logins.change_password(&user, present, new, "", None, None).await
    };
    let wrong = change("wrong", "long enough").await;
    assert_eq!(refusal(wrong), "the current password is incorrect");
    let short = change("secret", "short").await;
    assert_eq!(refusal(short), "a password must have at least 8 characters");
    for common in ["password", "12345678"] {
        assert!(refusal(change("secret", common).await).contains("common"));
    }
    let cookie = change("secret", "long enough").await.unwrap();
    assert!(front.logins.user_of_cookie(&cookie).await.is_ok());
    let over = Err(BrowserLoginFailure::Credentials);
    assert_eq!(front.logins.user_of_cookie(&other).await, over);
    assert_eq!(front.log_in("secret", None).await, Err(BrowserLoginFailure::Credentials));
    assert!(front.log_in("long enough", None).await.is_ok());
}

#[tokio::test]
async fn unreachable_store_ends_no_session() {
    let cluster = cluster().await;
    let front = Front::new(&cluster);
    let cookie = front.log_in("secret", None).await.unwrap();
    tokio::time::pause();
    front.cluster.set_reachable(false);
    let unavailable = Err(BrowserLoginFailure::Unavailable);
    assert_eq!(front.logins.user_of_cookie(&cookie).await, unavailable);
    front.cluster.set_reachable(true);
    assert!(front.logins.user_of_cookie(&cookie).await.is_ok());
    // A front end trusts it for a moment.
    front.cluster.set_reachable(false);
    assert!(front.logins.user_of_cookie(&cookie).await.is_ok());
    assert!(TRUSTED_FOR < crate::REVOCATION_DELAY_MAX);
}

#[tokio::test]
async fn unused_sessions_end_and_the_oldest_make_room() {
    let cluster = cluster().await;
    let front = Front::new(&cluster);
    let first = front.log_in("secret", None).await.unwrap();
    for _ in 0..SESSIONS_PER_ACCOUNT_MAX {
        tokio::time::sleep(Duration::from_millis(2)).await;
        front.log_in("secret", None).await.unwrap();
    }
    let over = Err(BrowserLoginFailure::Credentials);
    assert_eq!(front.logins.user_of_cookie(&first).await, over);
    let last = front.log_in("secret", None).await.unwrap();
    let user = front.logins.user_of_cookie(&last).await.unwrap();
    let sessions = front.logins.sessions(&user).await.unwrap();
    assert_eq!(sessions.len(), SESSIONS_PER_ACCOUNT_MAX);
    cluster.advance_log_time(2 * SESSION_IDLE_MAX);
    let other = Front::new(&cluster);
    assert_eq!(other.logins.user_of_cookie(&last).await, over);
}

#[tokio::test]
async fn app_password_opens_its_protocols_until_it_is_removed() {
    use CredentialScope::{Browser, Imap, Jmap, Pop3, Smtp};
    let cluster = cluster().await;
    let front = Front::new(&cluster);
    let user = front.user().await;
    let add = async |name, scopes| front.logins.add_app_password(&user, name, scopes, FRESH).await;
    let phone = add("Old phone", &[Imap]).await.unwrap();
    let laptop = add("Laptop", &[]).await.unwrap();
    let twice = refusal(add("Laptop", &[]).await);
    assert!(twice.contains("already has a password named \"Laptop\""), "{twice}");
    let wrong = Some(LoginFailure::Credentials);
    for (scope, with_phone, with_laptop) in [
        (Imap, None, None),
        (Pop3, None, None),
        (Smtp, wrong, None),
        (Jmap, wrong, None),
        (Browser, wrong, wrong),
    ] {
        assert_eq!(front.mail_login(scope, &phone).await, with_phone, "{scope:?}");
        assert_eq!(front.mail_login(scope, &laptop).await, with_laptop, "{scope:?}");
        // The main password works as before.
        assert_eq!(front.mail_login(scope, "secret").await, None, "{scope:?}");
    }
    let tables: &dyn SharedTables = &front.cluster;
    front.services.app_password_uses.write(tables).await.unwrap();
    let list = front.logins.app_passwords(&user).await.unwrap();
    let names: Vec<_> = list.iter().map(|password| &*password.name).collect();
    assert_eq!(names, ["Old phone", "Laptop"]);
    assert_eq!(list[0].scopes, [Imap, Pop3]);
    assert_eq!(list[1].scopes, [Imap, Pop3, Smtp, Jmap]);
    let last = list[0].last_use.unwrap();
    assert_eq!((last.protocol, last.network), (Imap, Some(CLIENT)));

    front.logins.remove_app_password(&user, "Old phone").await.unwrap();
    assert_eq!(front.mail_login(Imap, &phone).await, wrong);
    assert_eq!(front.mail_login(Imap, &laptop).await, None);
    let main = refusal(front.logins.remove_app_password(&user, "main").await);
    assert_eq!(main, "u@a.test has no app password named \"main\"");
}

#[tokio::test]
async fn second_factor_leaves_mail_programs_to_app_passwords() {
    use CredentialScope::{Imap, Jmap, Pop3, Smtp};
    let cluster = cluster().await;
    let front = Front::new(&cluster);
    let user = front.user().await;
    let phone = front.logins.add_app_password(&user, "Phone", &[], FRESH).await.unwrap();
    let key = front.logins.new_totp_key(&user).unwrap();
    let wrong = front.logins.turn_on_second_factor(&user, &key.text, "12345", FRESH);
    assert!(refusal(wrong.await).starts_with("the code is incorrect"));
    assert_eq!(front.logins.recovery_codes_left(&user).await.unwrap(), None);
    let (key, codes) = front.turn_on_second_factor(&user).await;
    assert_eq!(front.logins.recovery_codes_left(&user).await.unwrap(), Some(codes.len()));

    for scope in [Imap, Pop3, Smtp, Jmap] {
        let needed = Some(LoginFailure::AppPasswordNeeded);
        assert_eq!(front.mail_login(scope, "secret").await, needed);
        let wrong = Some(LoginFailure::Credentials);
        assert_eq!(front.mail_login(scope, "wrong").await, wrong);
        assert_eq!(front.mail_login(scope, &phone).await, None);
    }
    // A new main password is no way around it.
    let (address, credential) = (user.address.clone(), main_password("newer"));
    let command = MetaCommand::PutCredential { address, credential };
    change(&cluster, command).await;
    let needed = Some(LoginFailure::AppPasswordNeeded);
    assert_eq!(front.mail_login(Imap, "newer").await, needed);

    let required = Err(BrowserLoginFailure::CodeRequired);
    assert_eq!(front.log_in("newer", None).await, required);
    let wrong = Err(BrowserLoginFailure::Credentials);
    assert_eq!(front.log_in("wrong", Some("123456")).await, wrong);
    // Each code opens once, at whichever front end.
    let next_step = Timestamp::now().saturating_add(Duration::from_secs(30));
    let code = totp::present_code(&key, next_step);
    let cookie = front.log_in("newer", Some(&code)).await.unwrap();
    let user = front.logins.user_of_cookie(&cookie).await.unwrap();
    let other = Front::new(&cluster);
    assert_eq!(other.log_in("newer", Some(&code)).await, required);
    let recovery = codes[0].replace('-', " ").to_uppercase();
    assert!(other.log_in("newer", Some(&recovery)).await.is_ok());
    assert_eq!(front.log_in("newer", Some(&codes[0])).await, required);
    let left = front.logins.recovery_codes_left(&user).await.unwrap();
    assert_eq!(left, Some(codes.len() - 1));

    let key = totp::key_text(&key);
    let again = front.logins.turn_on_second_factor(&user, &key, &code, FRESH);
    assert!(refusal(again.await).starts_with("the second factor is already on"));
    let off = front.logins.turn_off_second_factor(&user, &code).await;
    assert_eq!(refusal(off), "the code is incorrect or has already been used");
    front.logins.turn_off_second_factor(&user, &codes[1]).await.unwrap();
    assert_eq!(front.mail_login(Imap, "newer").await, None);
    assert!(front.log_in("newer", None).await.is_ok());
}

#[tokio::test]
async fn codes_cannot_be_guessed() {
    let cluster = cluster().await;
    let front = Front::new(&cluster);
    let user = front.user().await;
    let (key, codes) = front.turn_on_second_factor(&user).await;
    let right = totp::present_code(&key, Timestamp::now());
    let wrong = if right == "000000" { "000001" } else { "000000" };
    let mut failures = Vec::new();
    for _ in 0..11 {
        failures.push(front.log_in("secret", Some(wrong)).await.unwrap_err());
    }
    assert_eq!(failures[9], BrowserLoginFailure::CodeRequired);
    assert!(matches!(failures[10], BrowserLoginFailure::Wait(_)));
    let other = Front::new(&cluster);
    let late = other.log_in("secret", Some(&right)).await;
    assert!(matches!(late, Err(BrowserLoginFailure::Wait(_))));
    // The user is not locked out.
    assert!(other.log_in("secret", Some(&codes[0])).await.is_ok());
}

#[tokio::test]
async fn code_that_turns_the_second_factor_on_is_used_up() {
    let front = Front::new(&cluster().await);
    let user = front.user().await;
    let offered = front.logins.new_totp_key(&user).unwrap();
    let code = totp::present_code(&totp::parse_key(&offered.text).unwrap(), Timestamp::now());
    let turned_on = front.logins.turn_on_second_factor(&user, &offered.text, &code, FRESH);
    turned_on.await.unwrap();
    let again = front.log_in("secret", Some(&code)).await;
    assert_eq!(again, Err(BrowserLoginFailure::CodeRequired));
}

#[tokio::test]
async fn old_session_needs_the_password_for_new_credentials() {
    let front = Front::new(&cluster().await);
    let user = front.user().await;
    backdate(&front.cluster, &user).await;
    let add = async |password| {
        let proof = PasswordProof { password, address: Some(CLIENT) };
        front.logins.add_app_password(&user, "Phone", &[], proof).await
    };
    assert!(matches!(add(None).await, Err(AccountChangeError::PasswordRequired)));
    let factor = front.logins.turn_on_second_factor(&user, "", "", FRESH).await;
    assert!(matches!(factor, Err(AccountChangeError::PasswordRequired)));
    assert_eq!(refusal(add(Some("wrong")).await), "the current password is incorrect");
    let app_password = add(Some("secret")).await.unwrap();
    assert_eq!(refusal(add(Some(&app_password)).await), "the current password is incorrect");
}

#[tokio::test]
async fn administrator_enrols_a_second_factor_only_if_the_site_allows_it() {
    use mailrook_shared_state::policies;
    use mailrook_store_api::meta::{PolicyChange, PolicyKey, PolicyKind, PolicySubject};

    let cluster = cluster().await;
    let front = Front::new(&cluster);
    let user = front.user().await;
    let role = PolicyChange {
        key: PolicyKey::of(PolicyKind::ADMIN_ROLE, PolicySubject::Account(user.account)),
        version_before: None,
        value: Some(b"{}".to_vec()),
    };
    let stored = policies::change(&cluster, vec![role]).await;
    stored.unwrap().unwrap();
    let key = front.logins.new_totp_key(&user).unwrap().text;
    let code = totp::present_code(&totp::parse_key(&key).unwrap(), Timestamp::now());
    let enrolled = front.logins.turn_on_second_factor(&user, &key, &code, FRESH);
    assert!(refusal(enrolled.await).contains("mailrook admin second-factor"));
    let mut lenient = front.services.clone();
    Arc::make_mut(&mut lenient.config).admin_self_enrolment = true;
    let store = Arc::new(cluster.clone());
    let lenient = BrowserLogins::new(lenient, store.clone(), store, Arc::default());
    lenient.turn_on_second_factor(&user, &key, &code, FRESH).await.unwrap();
}
