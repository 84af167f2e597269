//! Logins of users who live at a back end.

use mailrook_sasl::ChannelBindings;
use mailrook_store_api::{
    AccountDirectory,
    meta::{
        AccountHome, Backend, BackendEndpoint, BackendTls, CredentialScope, ExternalHome,
        MetaCommand, MetaReply, NewAccount,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::Address;
use tokio::time::Instant;

use crate::{
    LoginContext, LoginDriver, LoginFailure, LoginServices, LoginStep, SWITCH_WAIT_MAX,
    app_passwords::add_app_password, hash_password, tests::logins,
};

struct Site {
    cluster: MemoryCluster,
    logins: LoginServices,
}

fn user() -> Address {
    Address::parse("u@a.test").unwrap()
}

impl Site {
    /// Site with the back end `old`, and `u@a.test` with the password `local`.
    async fn new(home: fn(ExternalHome) -> AccountHome) -> Site {
        let (cluster, logins) = (MemoryCluster::new(), logins());
        let backend = Box::new(Backend {
            imap: Some(BackendEndpoint {
                host: "old.test".to_owned(),
                port: 993,
                tls: BackendTls::Implicit,
            }),
            login_format: "%n_%d".to_owned(),
            ..Backend::new("old")
        });
        let password = hash_password(&logins.hashing, None, "main", Vec::new(), "local");
        let account = NewAccount {
            address: user(),
            credential: Some(password.await.unwrap()),
            quota_storage_bytes: None,
            quota_messages: None,
        };
        let home = home(ExternalHome { backend: "old".to_owned(), login: None });
        for command in [
            MetaCommand::AddDomain(user().domain),
            MetaCommand::PutBackend { backend, epoch_before: 0 },
            MetaCommand::AddAccountWithHome { account, home },
        ] {
            let reply = cluster.command(command).await.unwrap();
            assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
        }
        Site { cluster, logins }
    }

    async fn log_in(&self, scope: CredentialScope, password: &str) -> LoginStep {
        let context = LoginContext {
            logins: &self.logins,
            directory: &self.cluster,
            scope,
            ip: None,
            originating_ip: None,
            bindings: ChannelBindings::default(),
        };
        LoginDriver::with_password(b"u@a.test", password.as_bytes(), context).await
    }
}

#[tokio::test]
async fn a_password_is_passed_on_as_it_was_sent() {
    let site = Site::new(AccountHome::Backend).await;
    // SASLprep would turn the Roman numeral into two letters.
    let LoginStep::Forward(login) = site.log_in(CredentialScope::Pop3, "\u{2168}").await else {
        panic!("the login was not passed on");
    };
    assert_eq!(login.login_name, "u_a.test");
    assert_eq!(login.password.unwrap().as_sent(), "\u{2168}".as_bytes());
}

#[tokio::test]
async fn an_app_password_is_checked_here_and_never_passed_on() {
    let site = Site::new(AccountHome::Backend).await;
    let (hashing, scopes) = (&site.logins.hashing, [CredentialScope::Imap]);
    let added = add_app_password(&site.cluster, hashing, &user(), "phone", &scopes).await;
    let step = site.log_in(CredentialScope::Imap, added.unwrap().reveal()).await;
    assert!(matches!(step, LoginStep::Forward(login) if login.password.is_none()));
}

#[tokio::test]
async fn the_web_is_refused_with_a_reason_and_submission_works() {
    let site = Site::new(AccountHome::Backend).await;
    for scope in [CredentialScope::Browser, CredentialScope::Jmap] {
        let step = site.log_in(scope, "local").await;
        assert!(matches!(step, LoginStep::Failed(LoginFailure::HomeElsewhere)));
        // A stranger does not learn the reason.
        let step = site.log_in(scope, "guess").await;
        assert!(matches!(step, LoginStep::Failed(LoginFailure::Credentials)));
    }
    let step = site.log_in(CredentialScope::Smtp, "local").await;
    assert!(matches!(step, LoginStep::Done(_)));
}

#[tokio::test]
async fn a_switch_that_does_not_end_is_a_temporary_failure() {
    let site = Site::new(AccountHome::Switching).await;
    let step = site.log_in(CredentialScope::Smtp, "local").await;
    assert!(matches!(step, LoginStep::Done(_)));
    tokio::time::pause();
    let begun = Instant::now();
    let step = site.log_in(CredentialScope::Imap, "local").await;
    assert!(matches!(step, LoginStep::Failed(LoginFailure::Unavailable)));
    assert_eq!(begun.elapsed().as_secs(), SWITCH_WAIT_MAX.as_secs());
}
