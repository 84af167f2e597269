//! Whole conversations, with a client on the other side.

use std::{sync::LazyLock, time::Duration};

use mailrook_types::AccountId;
use proptest::prelude::*;

use super::*;
use crate::{PasswordCache, PasswordSalt, PasswordVerifier, SaslClient};

static CACHE: LazyLock<PasswordCache> =
    LazyLock::new(|| PasswordCache::new(0, Duration::ZERO).unwrap());

/// Passwords of `user@example.test`: `pencil` and `rubber`.
static KNOWN: LazyLock<AccountPasswords> = LazyLock::new(|| {
    let verifier = |text: &[u8]| {
        PasswordVerifier::new(&Password::prepare(text).unwrap(), PasswordSalt::from_bytes([4; 16]))
    };
    AccountPasswords {
        account: AccountId(1),
        version: 1,
        verifiers: vec![verifier(b"pencil"), verifier(b"rubber")],
    }
});

fn context(bindings: &ChannelBindings) -> SaslContext {
    SaslContext {
        bindings: bindings.clone(),
        fake_salts: FakeSaltKey::new([8; 32]),
        tokens: None,
        default_domain: None,
    }
}

fn tls() -> ChannelBindings {
    ChannelBindings { tls_exporter: Some([5; 32]), tls_server_end_point: Some(vec![6; 32]) }
}

/// Does what the exchange asks of its driver, until it asks the client something, or ends.
fn settle(exchange: &mut SaslExchange, mut step: SaslStep) -> SaslStep {
    loop {
        step = match step {
            SaslStep::Lookup(user) => {
                exchange.provide_credentials((user == "user@example.test").then(|| KNOWN.clone()))
            }
            SaslStep::Check(check) => exchange.provide_password_verdict(check.check_hash(&CACHE)),
            other => return other,
        }
    }
}

fn converse(
    mut client: SaslClient,
    mechanism: Mechanism,
    early: bool,
    bindings: &ChannelBindings,
) -> Result<SaslSuccess, SaslFailure> {
    let initial = if early { client.initial_response() } else { None };
    let (mut exchange, mut step) =
        SaslExchange::start(mechanism, initial.as_deref(), context(bindings));
    loop {
        match settle(&mut exchange, step) {
            SaslStep::Challenge(challenge) => {
                let response = client.respond(&challenge).expect("the server makes sense");
                step = exchange.respond(&response);
            }
            SaslStep::Done(success) => return Ok(success),
            SaslStep::Failed(failure) => return Err(failure),
            other => panic!("{other:?} is settled"),
        }
    }
}

#[test]
fn each_mechanism_lets_the_right_password_in() {
    for mechanism in Mechanism::PASSWORD {
        for early in [true, false] {
            let login = |user: &str, password: &str| {
                converse(
                    SaslClient::new(mechanism, user, password, &tls()),
                    mechanism,
                    early,
                    &tls(),
                )
            };
            let success = login("user@example.test", "pencil").unwrap();
            assert_eq!(
                (success.user.as_str(), success.credential),
                ("user@example.test", Some(0)),
                "{mechanism}"
            );
            assert_eq!(success.mechanism, Some(mechanism));
            assert_eq!(
                login("user@example.test", "rubber").unwrap().credential,
                Some(1),
                "{mechanism}"
            );
            assert_eq!(
                login("user@example.test", "eraser"),
                Err(SaslFailure::Credentials),
                "{mechanism}"
            );
            assert_eq!(
                login("nobody@example.test", "pencil"),
                Err(SaslFailure::Credentials),
                "{mechanism}"
            );
        }
    }
}

#[test]
fn a_password_without_sasl() {
    let login = |user: &[u8], password: &[u8]| {
        let (mut exchange, step) = SaslExchange::with_password(user, password, context(&tls()));
        match settle(&mut exchange, step) {
            SaslStep::Done(success) => Ok((success.credential, success.mechanism)),
            SaslStep::Failed(failure) => Err(failure),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(login(b"user@example.test", b"pencil"), Ok((Some(0), None)));
    assert_eq!(login(b"user@example.test", b""), Err(SaslFailure::Credentials));
    assert_eq!(login(b"", b"pencil"), Err(SaslFailure::Credentials));
    assert_eq!(login(b"us\0er", b"pencil"), Err(SaslFailure::Credentials));
}

#[test]
fn an_account_without_passwords_is_no_account() {
    let (mut exchange, _) =
        SaslExchange::start(Mechanism::Plain, Some(b"\0user\0pencil"), context(&tls()));
    let none = AccountPasswords { account: AccountId(1), version: 1, verifiers: vec![] };
    let SaslStep::Check(check) = exchange.provide_credentials(Some(none)) else {
        panic!("no check")
    };
    assert!(matches!(
        exchange.provide_password_verdict(check.check_hash(&CACHE)),
        SaslStep::Failed(SaslFailure::Credentials)
    ));
}

#[test]
fn an_unknown_user_is_asked_with_a_salt_that_stays() {
    let ask = |user: &str| {
        let mut client =
            SaslClient::new(Mechanism::ScramSha256, user, "pencil", &ChannelBindings::default());
        let (mut exchange, step) = SaslExchange::start(
            Mechanism::ScramSha256,
            client.initial_response().as_deref(),
            context(&ChannelBindings::default()),
        );
        let SaslStep::Challenge(challenge) = settle(&mut exchange, step) else {
            panic!("no challenge")
        };
        let text = String::from_utf8(challenge).unwrap();
        text[text.find(",s=").unwrap()..].to_owned()
    };
    let (known, unknown) = (ask("user@example.test"), ask("nobody@example.test"));
    assert_eq!(unknown, ask("NOBODY@example.test"));
    assert_ne!(unknown, ask("nobody2@example.test"));
    // Only the salt differs.
    assert_eq!(known.len(), unknown.len());
    assert_eq!(known.split(",i=").nth(1), unknown.split(",i=").nth(1));
}

#[test]
fn a_downgrade_and_a_foreign_channel_are_noticed() {
    let client = |mechanism, bindings: &ChannelBindings| {
        SaslClient::new(mechanism, "user@example.test", "pencil", bindings)
    };
    // Somebody removed -PLUS from what we announced.
    let downgraded = client(Mechanism::ScramSha256, &tls()).with_gs2_header("y,,");
    assert_eq!(
        converse(downgraded, Mechanism::ScramSha256, true, &tls()),
        Err(SaslFailure::ChannelBinding)
    );
    // We did not announce it: fine.
    let honest = client(Mechanism::ScramSha256, &tls()).with_gs2_header("y,,");
    assert!(converse(honest, Mechanism::ScramSha256, true, &ChannelBindings::default()).is_ok());
    // The client's TLS connection ends elsewhere.
    let elsewhere = ChannelBindings { tls_exporter: Some([7; 32]), tls_server_end_point: None };
    let relayed = client(Mechanism::ScramSha256Plus, &elsewhere);
    assert_eq!(
        converse(relayed, Mechanism::ScramSha256Plus, true, &tls()),
        Err(SaslFailure::ChannelBinding)
    );
    // The second kind of binding.
    let by_certificate = ChannelBindings { tls_exporter: None, ..tls() };
    let bound = client(Mechanism::ScramSha256Plus, &by_certificate);
    assert!(converse(bound, Mechanism::ScramSha256Plus, true, &tls()).is_ok());
    // A binding that we have not.
    let unique = client(Mechanism::ScramSha256Plus, &tls()).with_gs2_header("p=tls-unique,,");
    assert_eq!(
        converse(unique, Mechanism::ScramSha256Plus, true, &tls()),
        Err(SaslFailure::ChannelBinding)
    );
}

#[test]
fn nobody_acts_for_somebody_else() {
    let plain = |message: &[u8]| {
        let (mut exchange, step) =
            SaslExchange::start(Mechanism::Plain, Some(message), context(&tls()));
        match settle(&mut exchange, step) {
            SaslStep::Done(success) => Ok(success.user),
            SaslStep::Failed(failure) => Err(failure),
            other => panic!("{other:?}"),
        }
    };
    assert!(plain(b"USER@example.test\0user@example.test\0pencil").is_ok());
    assert_eq!(
        plain(b"boss@example.test\0user@example.test\0pencil"),
        Err(SaslFailure::AuthzidRefused)
    );
    // Without the password the client does not hear of it.
    assert_eq!(
        plain(b"boss@example.test\0user@example.test\0wrong"),
        Err(SaslFailure::Credentials)
    );

    let scram = |header: &str| {
        let client = SaslClient::new(Mechanism::ScramSha256, "user@example.test", "pencil", &tls());
        converse(client.with_gs2_header(header), Mechanism::ScramSha256, true, &tls()).map(|_| ())
    };
    assert_eq!(scram("n,a=user@example.test,"), Ok(()));
    assert_eq!(scram("n,a=boss@example.test,"), Err(SaslFailure::AuthzidRefused));
}

#[test]
fn ends_once_and_stays_ended() {
    let (mut exchange, _) = SaslExchange::start(Mechanism::Plain, None, context(&tls()));
    assert!(matches!(
        exchange.provide_credentials(None),
        SaslStep::Failed(SaslFailure::OutOfOrder)
    ));
    assert!(matches!(
        exchange.respond(b"\0user@example.test\0pencil"),
        SaslStep::Failed(SaslFailure::OutOfOrder)
    ));

    // A message when a lookup is due.
    let (mut exchange, step) = SaslExchange::start(
        Mechanism::Plain,
        Some(b"\0user@example.test\0pencil"),
        context(&tls()),
    );
    assert!(matches!(step, SaslStep::Lookup(_)));
    assert!(matches!(exchange.respond(b""), SaslStep::Failed(SaslFailure::OutOfOrder)));
    assert!(matches!(
        exchange.provide_credentials(Some(KNOWN.clone())),
        SaslStep::Failed(SaslFailure::OutOfOrder)
    ));
    let (mut exchange, _) = SaslExchange::start(Mechanism::Login, None, context(&tls()));
    assert!(matches!(
        exchange.respond(&vec![b'x'; 20_000]),
        SaslStep::Failed(SaslFailure::Malformed)
    ));
}

#[test]
fn no_secret_is_printed() {
    let (exchange, step) = SaslExchange::start(
        Mechanism::Plain,
        Some(b"\0user@example.test\0pencil"),
        context(&tls()),
    );
    assert!(!format!("{exchange:?} {step:?}").contains("pencil"));
    let (mut exchange, _) =
        SaslExchange::with_password(b"user@example.test", b"pencil", context(&tls()));
    let step = exchange.provide_credentials(Some(KNOWN.clone()));
    let printed = format!("{exchange:?} {step:?} {:?}", *KNOWN);
    assert!(!printed.contains("pencil") && !printed.contains("SCRAM-SHA-256$"), "{printed}");
}

proptest! {
    /// Checks that any bytes at any point end in an answer.
    #[test]
    fn survives_anything(
        mechanism in 0..6usize,
        messages in proptest::collection::vec(
            prop_oneof![
                proptest::collection::vec(any::<u8>(), 0..80),
                "[nyp]=?[a-z-]{0,12},(a=[a-z=,]{0,8})?,n=[a-z=0-9]{0,8},r=[!-~]{0,20}".prop_map(String::into_bytes),
                "(n,(a=[a-z]{0,4})?,|user=[a-z]{0,4})\x01auth=(Bearer [a-z=.]{0,8})?\x01{1,2}".prop_map(String::into_bytes),
                "c=[A-Za-z+/=]{0,12},r=[!-~]{0,20},p=[A-Za-z+/=]{0,48}".prop_map(String::into_bytes),
            ],
            1..4,
        ),
    ) {
        let (mut exchange, mut step) = SaslExchange::start(Mechanism::ALL[mechanism], None, context(&tls()));
        for message in messages {
            loop {
                step = match step {
                    SaslStep::Lookup(_) => exchange.provide_credentials(None),
                    SaslStep::Token(_) => exchange.provide_token_verdict(TokenVerdict::Valid("user@example.test".to_owned())),
                    _ => break,
                };
            }
            if !matches!(step, SaslStep::Challenge(_)) {
                break;
            }
            step = exchange.respond(&message);
        }
        prop_assert!(!matches!(step, SaslStep::Done(_)));
    }
}
