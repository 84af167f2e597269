//! Conversations with a token, against a driver that knows two.

use super::*;
use crate::SaslClient;

const USER: &str = "user@example.test";
const GOOD: &str = "good.token";
const NARROW: &str = "narrow.token";

const MECHANISMS: [Mechanism; 2] = [Mechanism::OAuthBearer, Mechanism::XOAuth2];

fn context(scope: Option<&str>) -> SaslContext {
    SaslContext {
        bindings: ChannelBindings::default(),
        fake_salts: FakeSaltKey::new([8; 32]),
        default_domain: None,
        tokens: Some(TokenRequirements {
            scope: scope.map(str::to_owned),
            openid_configuration: "https://id.test/.well-known/openid-configuration".to_owned(),
        }),
    }
}

/// Account without any password, if it exists.
fn account(exists: bool) -> Option<AccountPasswords> {
    exists.then(|| AccountPasswords {
        account: mailrook_types::AccountId(1),
        version: 1,
        verifiers: Vec::new(),
    })
}

/// Driver that knows two tokens: [`GOOD`] is `user`'s, and so is [`NARROW`], but for something else.
fn settle(exchange: &mut SaslExchange, mut step: SaslStep, exists: bool) -> SaslStep {
    loop {
        step = match step {
            SaslStep::Token(token) => exchange.provide_token_verdict(match token.as_str() {
                GOOD => TokenVerdict::Valid("User@example.test".to_owned()),
                NARROW => TokenVerdict::InsufficientScope,
                _ => TokenVerdict::Invalid,
            }),
            SaslStep::Lookup(user) => {
                assert_eq!(user, "User@example.test");
                exchange.provide_credentials(account(exists))
            }
            other => return other,
        }
    }
}

/// Returns all non-empty challenges, and the end.
fn login(
    mechanism: Mechanism,
    user: &str,
    token: &str,
    early: bool,
    exists: bool,
) -> (String, Result<SaslSuccess, SaslFailure>) {
    let mut client = SaslClient::new(mechanism, user, token, &ChannelBindings::default());
    let initial = if early { client.initial_response() } else { None };
    let (mut exchange, mut step) =
        SaslExchange::start(mechanism, initial.as_deref(), context(Some("mail")));
    let mut challenges = String::new();
    loop {
        match settle(&mut exchange, step, exists) {
            SaslStep::Challenge(challenge) => {
                challenges.push_str(str::from_utf8(&challenge).unwrap());
                let refused = exchange.pending_failure();
                assert_eq!(refused.is_some(), !challenge.is_empty());
                step = exchange.respond(&client.respond(&challenge).unwrap());
                if let Some(refused) = refused {
                    assert!(matches!(step, SaslStep::Failed(failure) if failure == refused));
                }
            }
            SaslStep::Done(success) => return (challenges, Ok(success)),
            SaslStep::Failed(failure) => return (challenges, Err(failure)),
            other => panic!("{other:?} is settled"),
        }
    }
}

#[test]
fn a_good_token_lets_its_user_in() {
    for mechanism in MECHANISMS {
        for early in [true, false] {
            let (challenges, end) = login(mechanism, USER, GOOD, early, true);
            let success = end.unwrap();
            assert_eq!(challenges, "");
            assert_eq!((success.credential, success.mechanism), (None, Some(mechanism)));
            assert_eq!(success.user, "User@example.test");
        }
    }
    // OAUTHBEARER need not name the user.
    let (_, end) = login(Mechanism::OAuthBearer, "", GOOD, true, true);
    assert!(end.is_ok());
}

/// Checks that a wrong token, another user's, and one of an unknown user look the same.
#[test]
fn any_other_hears_what_is_wanted_and_no_more() {
    let oauthbearer = r#"{"openid-configuration":"https://id.test/.well-known/openid-configuration","scope":"mail","status":"invalid_token"}"#;
    let xoauth2 = r#"{"schemes":"bearer","scope":"mail","status":"401"}"#;
    for (mechanism, expected) in
        [(Mechanism::OAuthBearer, oauthbearer), (Mechanism::XOAuth2, xoauth2)]
    {
        for (user, token, exists) in
            [(USER, "bad.token", true), ("boss@example.test", GOOD, true), (USER, GOOD, false)]
        {
            let (challenges, end) = login(mechanism, user, token, true, exists);
            assert_eq!(challenges, expected, "{user} {token}");
            assert_eq!(end, Err(SaslFailure::Credentials));
        }
    }
    let (challenges, end) = login(Mechanism::OAuthBearer, USER, NARROW, true, true);
    assert!(challenges.contains(r#""status":"insufficient_scope""#), "{challenges}");
    assert_eq!(end, Err(SaslFailure::Credentials));
    let (challenges, _) = login(Mechanism::XOAuth2, USER, NARROW, true, true);
    assert!(challenges.contains(r#""status":"403""#), "{challenges}");
}

/// Checks that an empty token asks for the requirements (RFC 7628 §4.3), and is not looked up.
#[test]
fn a_client_may_ask_what_is_wanted() {
    for (mechanism, asks) in [
        (Mechanism::OAuthBearer, &b"n,,\x01auth=\x01\x01"[..]),
        (Mechanism::XOAuth2, b"user=u@a.test\x01auth=Bearer \x01\x01"),
    ] {
        let (mut exchange, step) = SaslExchange::start(mechanism, Some(asks), context(None));
        let SaslStep::Challenge(challenge) = step else {
            panic!("{step:?}");
        };
        let said = String::from_utf8(challenge).unwrap();
        assert!(said.starts_with('{') && !said.contains("scope"), "{said}");
        // Any answer ends the exchange, not only that of the RFC.
        for response in [&b"\x01"[..], b"", b"n,,\x01auth=Bearer good.token\x01\x01"] {
            let step = exchange.respond(response);
            let expected = match response {
                b"\x01" => SaslFailure::NoToken,
                _ => SaslFailure::OutOfOrder,
            };
            assert!(matches!(step, SaslStep::Failed(failure) if failure == expected));
        }
    }
}

#[test]
fn what_is_not_due_ends_it() {
    let initial = b"n,,\x01auth=Bearer good.token\x01\x01";
    let start = || SaslExchange::start(Mechanism::OAuthBearer, Some(initial), context(None));
    let of = |user: &str| TokenVerdict::Valid(user.to_owned());
    let failed =
        |step: SaslStep, expected| matches!(step, SaslStep::Failed(failure) if failure == expected);

    let (mut exchange, step) = start();
    assert!(matches!(step, SaslStep::Token(_)));
    assert!(failed(exchange.respond(b""), SaslFailure::OutOfOrder));
    assert!(failed(exchange.provide_token_verdict(of(USER)), SaslFailure::OutOfOrder));
    let (mut exchange, _) = start();
    assert!(failed(exchange.provide_credentials(account(true)), SaslFailure::OutOfOrder));
    let (mut exchange, _) = SaslExchange::start(Mechanism::Plain, None, context(None));
    assert!(failed(exchange.provide_token_verdict(of(USER)), SaslFailure::OutOfOrder));
    // Claims that cannot be a user's name.
    for name in ["", "a\0b", &"u".repeat(NAME_LEN_MAX + 1)] {
        let (mut exchange, _) = start();
        assert!(matches!(exchange.provide_token_verdict(of(name)), SaslStep::Challenge(_)));
        assert_eq!(exchange.pending_failure(), Some(SaslFailure::Credentials));
    }
    // Without a token service there are no requirements to send.
    let nobody = SaslContext { tokens: None, ..context(None) };
    let (mut exchange, _) = SaslExchange::start(Mechanism::OAuthBearer, Some(initial), nobody);
    assert!(failed(
        exchange.provide_token_verdict(TokenVerdict::Invalid),
        SaslFailure::Credentials
    ));
}

#[test]
fn no_token_is_printed() {
    let message = b"n,,\x01auth=Bearer good.token\x01\x01";
    let (exchange, step) =
        SaslExchange::start(Mechanism::OAuthBearer, Some(message), context(None));
    let printed = format!("{exchange:?} {step:?}");
    assert!(!printed.contains(GOOD), "{printed}");
}
