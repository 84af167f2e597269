//! Each claim, right and wrong, in a token and in an answer.

use std::time::Duration;

use mailrook_config::{IntrospectionConfig, TimeSpan};
use serde_json::json;

use super::*;
use crate::HttpUrl;

const NOW: f64 = 1_800_000_000.0;

fn settings() -> OauthConfig {
    OauthConfig {
        audience: vec!["mail".to_owned(), "https://mail.test".to_owned()],
        ..OauthConfig::new(HttpUrl::parse("https://id.test/").unwrap())
    }
}

/// Claims of a valid token, with these changes; `null` removes a claim.
fn with(changes: Value) -> Map<String, Value> {
    let good = json!({
        "iss": "https://id.test/",
        "aud": "mail",
        "exp": NOW + 10.0,
        "email": "u@a.test",
        "email_verified": true,
    });
    let (Value::Object(mut claims), Value::Object(changes)) = (good, changes) else {
        panic!("both are objects");
    };
    for (name, value) in changes {
        match value.is_null() {
            true => drop(claims.remove(&name)),
            false => drop(claims.insert(name, value)),
        }
    }
    claims
}

fn jwt(settings: &OauthConfig, changes: Value) -> Result<String, TokenRefusal> {
    let is_access_token = false;
    let origin = ClaimsSource::Jwt { is_access_token };
    check_claims(&with(changes), settings, origin, NOW).map(|identity| identity.account)
}

fn answer(settings: &OauthConfig, changes: Value) -> Result<String, TokenRefusal> {
    check_claims(&with(changes), settings, ClaimsSource::Introspection, NOW)
        .map(|identity| identity.account)
}

#[test]
fn issuer_audience_and_time_must_fit() {
    let (settings, good) = (settings(), Ok("u@a.test".to_owned()));
    for (changes, expected) in [
        (json!({}), good.clone()),
        (json!({"iss": "https://id.test"}), Err(TokenRefusal::Issuer)),
        (json!({"iss": ["https://id.test/"]}), Err(TokenRefusal::Issuer)),
        (json!({"aud": "https://mail.test"}), good.clone()),
        (json!({"aud": ["x", 5, "mail"]}), good.clone()),
        (json!({"aud": ["x"]}), Err(TokenRefusal::Audience)),
        (json!({"aud": []}), Err(TokenRefusal::Audience)),
        (json!({"aud": "mail x"}), Err(TokenRefusal::Audience)),
        (json!({"aud": {"mail": 1}}), Err(TokenRefusal::Audience)),
        (json!({"exp": NOW - 59.0}), good.clone()),
        (json!({"exp": NOW - 60.0}), Err(TokenRefusal::Expired)),
        (json!({"exp": "2030"}), Err(TokenRefusal::Expired)),
        (json!({"nbf": NOW + 60.0}), good.clone()),
        (json!({"nbf": NOW + 61.0}), Err(TokenRefusal::NotYetValid)),
        (json!({"nbf": "now"}), Err(TokenRefusal::NotYetValid)),
        (json!({"cnf": {"jkt": "x"}}), Err(TokenRefusal::KeyBound)),
        (json!({"email": 5}), Err(TokenRefusal::NoAccount)),
        (json!({"email": ""}), Err(TokenRefusal::NoAccount)),
        // There is nothing to fall back to.
        (json!({"email": null, "sub": "u@a.test"}), Err(TokenRefusal::NoAccount)),
        (json!({"email_verified": true}), good.clone()),
        (json!({"email_verified": "true"}), good.clone()),
        (json!({"email_verified": false}), Err(TokenRefusal::UnverifiedEmail)),
        (json!({"email_verified": "false"}), Err(TokenRefusal::UnverifiedEmail)),
        (json!({"email_verified": 1}), Err(TokenRefusal::UnverifiedEmail)),
        (json!({"email_verified": null}), Err(TokenRefusal::UnverifiedEmail)),
        (json!({"typ": "Bearer"}), good.clone()),
        (json!({"typ": "Offline"}), Err(TokenRefusal::WrongType)),
        (json!({"nonce": ""}), Err(TokenRefusal::LooksLikeIdToken)),
    ] {
        assert_eq!(jwt(&settings, changes.clone()), expected, "{changes}");
        assert_eq!(answer(&settings, changes.clone()), expected, "{changes}");
    }
}

/// Checks that claims of ID tokens do not make one: several providers copy them into access tokens.
#[test]
fn access_tokens_of_common_providers_are_told_from_id_tokens() {
    let settings = settings();
    let good = Ok("u@a.test".to_owned());
    let uid = "5BJqvLwYpGm3TzK8cXn2RfHd7sVaQe9WuN4tMb6Z";
    for (claims, expected) in [
        // Keycloak before 25, and with "Nonce backwards compatible".
        (json!({"typ": "Bearer", "nonce": "n"}), good.clone()),
        (json!({"typ": "ID", "nonce": "n", "at_hash": "h"}), Err(TokenRefusal::WrongType)),
        // authentik: the access token has the claims of the ID token and two more.
        (json!({"nonce": "n", "azp": "mail", "uid": uid}), good.clone()),
        (json!({"nonce": "n", "azp": "mail", "uid": "alice"}), Err(TokenRefusal::LooksLikeIdToken)),
        (json!({"nonce": "n"}), Err(TokenRefusal::LooksLikeIdToken)),
        // RFC 9068, and those near it.
        (json!({"nonce": "n", "scope": "openid mail"}), good.clone()),
        (json!({"at_hash": "h", "scp": ["mail"]}), good.clone()),
        // Amazon Cognito.
        (json!({"token_use": "id"}), Err(TokenRefusal::WrongType)),
        (json!({"c_hash": "h", "scope": "mail"}), Err(TokenRefusal::WrongType)),
    ] {
        assert_eq!(jwt(&settings, claims.clone()), expected, "{claims}");
    }
    let origin = ClaimsSource::Jwt { is_access_token: true };
    let named = check_claims(&with(json!({"nonce": "n"})), &settings, origin, NOW);
    assert_eq!(named.map(|identity| identity.account), good);
}

/// Dex has `at_hash` and `nonce` in both kinds of tokens (`server/oauth2.go`, `newAccessToken`).
#[test]
fn tokens_of_dex_need_a_word_of_the_operator() {
    let dex = json!({"at_hash": "h", "nonce": "n", "aud": ["mail", "x"], "azp": "x"});
    assert_eq!(jwt(&settings(), dex.clone()), Err(TokenRefusal::LooksLikeIdToken));
    let settings = OauthConfig { accept_id_token_claims: true, ..settings() };
    assert!(jwt(&settings, dex).is_ok());
    for other in [json!({"typ": "ID"}), json!({"c_hash": "h"}), json!({"aud": "x"})] {
        assert!(jwt(&settings, other).is_err());
    }
}

/// Checks that all but `active` is optional in an answer (RFC 7662 §2.2), and required in a token.
#[test]
fn an_answer_may_leave_out_what_a_token_may_not() {
    let settings = settings();
    assert_eq!(jwt(&settings, json!({"iss": null})), Err(TokenRefusal::Issuer));
    assert_eq!(jwt(&settings, json!({"aud": null})), Err(TokenRefusal::Audience));
    assert_eq!(jwt(&settings, json!({"exp": null})), Err(TokenRefusal::Expired));
    assert!(answer(&settings, json!({"iss": null, "exp": null})).is_ok());
    // The audience is required, if one is configured.
    assert_eq!(answer(&settings, json!({"aud": null})), Err(TokenRefusal::Audience));
    let nothing = OauthConfig { audience: Vec::new(), ..settings };
    for changes in [json!({}), json!({"aud": null})] {
        assert_eq!(answer(&nothing, changes), Err(TokenRefusal::Audience));
    }
    let scoped = OauthConfig { scope: Some("mail".to_owned()), ..nothing.clone() };
    let with_scope = json!({"aud": null, "scope": "mail"});
    assert!(answer(&scoped, with_scope).is_ok());
    assert_eq!(answer(&scoped, json!({})), Err(TokenRefusal::Scope));
    let any = OauthConfig {
        source: TokenVerificationConfig::Introspection(IntrospectionConfig {
            introspection_url: HttpUrl::parse("https://id.test/introspect").unwrap(),
            client_id: "mailrook".to_owned(),
            client_secret_file: "secret".into(),
            any_audience: true,
            cache_lifetime: TimeSpan(Duration::ZERO),
            cache_entries: 0,
        }),
        ..nothing
    };
    assert!(answer(&any, json!({"aud": null})).is_ok());
    assert!(answer(&any, json!({"aud": "x"})).is_ok());
    assert_eq!(jwt(&any, json!({"aud": "x"})), Err(TokenRefusal::Audience));
}

/// Checks the optional `token_type` (RFC 7662 §2.2): a refresh token may be active, too.
#[test]
fn an_answer_about_another_kind_of_token_names_nobody() {
    let settings = settings();
    for (kind, is_good) in [
        (json!("Bearer"), true),
        (json!("bearer"), true),
        (json!("refresh_token"), false),
        (json!("DPoP"), false),
        (json!(""), false),
        (json!(["Bearer"]), false),
    ] {
        let got = answer(&settings, json!({"token_type": kind}));
        assert_eq!(got.err(), (!is_good).then_some(TokenRefusal::WrongType), "{kind}");
    }
}

#[test]
fn a_scope_is_one_of_a_list() {
    let settings = OauthConfig { scope: Some("mail".to_owned()), ..settings() };
    for (changes, has) in [
        (json!({"scope": "mail"}), true),
        (json!({"scope": "openid mail profile"}), true),
        (json!({"scp": "openid mail"}), true),
        (json!({"scp": ["openid", "mail"]}), true),
        (json!({"scope": "email mailbox"}), false),
        (json!({"scope": "MAIL"}), false),
        (json!({"scope": ""}), false),
        (json!({"scope": 5}), false),
        (json!({"scope": "openid", "scp": "mail"}), false),
        (json!({}), false),
    ] {
        let got = jwt(&settings, changes.clone());
        assert_eq!(got.err(), (!has).then_some(TokenRefusal::Scope), "{changes}");
    }
}

#[test]
fn another_claim_can_name_the_account() {
    let settings = OauthConfig { account_claim: "preferred_username".to_owned(), ..settings() };
    assert_eq!(jwt(&settings, json!({})), Err(TokenRefusal::NoAccount));
    let named = json!({"preferred_username": "v@a.test", "email_verified": false});
    assert_eq!(jwt(&settings, named), Ok("v@a.test".to_owned()));
}

#[test]
fn an_issuer_may_be_trusted_with_addresses() {
    let settings = OauthConfig { trust_email: true, ..settings() };
    for verified in [Value::Null, json!(true)] {
        let got = jwt(&settings, json!({"email_verified": verified}));
        assert_eq!(got, Ok("u@a.test".to_owned()), "{verified}");
    }
    for verified in [json!(false), json!("false"), json!(0)] {
        let got = jwt(&settings, json!({"email_verified": verified}));
        assert_eq!(got, Err(TokenRefusal::UnverifiedEmail), "{verified}");
    }
}

#[test]
fn each_required_claim_needs_one_of_its_values() {
    let required = ["hd=a.test", "xms_edov=true", "hd=b.test", "acct=0"];
    let settings =
        OauthConfig { required_claims: required.map(str::to_owned).to_vec(), ..settings() };
    for (name, value, is_accepted) in [
        ("hd", json!("b.test"), true),
        ("hd", json!(["c.test", "a.test"]), true),
        ("hd", json!("c.test"), false),
        ("hd", json!([]), false),
        ("hd", Value::Null, false),
        ("xms_edov", json!("true"), true),
        ("xms_edov", json!(false), false),
        ("acct", json!(1), false),
    ] {
        let mut claims = json!({"hd": "a.test", "xms_edov": true, "acct": 0});
        claims[name] = value;
        let expected = (!is_accepted).then_some(TokenRefusal::RequiredClaim);
        assert_eq!(jwt(&settings, claims.clone()).err(), expected, "{claims}");
        assert_eq!(answer(&settings, claims.clone()).err(), expected, "{claims}");
    }
}

#[test]
fn subject_is_optional_unless_its_claim_is_configured() {
    let by_oid = OauthConfig { subject_claim: Some("oid".to_owned()), ..settings() };
    let (long, refused) = ("x".repeat(SUBJECT_BYTES_MAX + 1), TokenRefusal::NoSubject);
    for (settings, claims, expected) in [
        (&settings(), json!({}), Ok(None)),
        (&settings(), json!({"sub": "s", "oid": "o"}), Ok(Some("s"))),
        (&settings(), json!({"sub": 7}), Ok(Some("7"))),
        (&settings(), json!({"sub": ""}), Ok(None)),
        (&settings(), json!({"sub": long}), Err(refused)),
        (&by_oid, json!({"sub": "s", "oid": "o"}), Ok(Some("o"))),
        (&by_oid, json!({"sub": "s"}), Err(refused)),
    ] {
        let expected = expected.map(|subject: Option<&str>| subject.map(str::to_owned));
        assert_eq!(subject(&with(claims.clone()), settings), expected, "{claims}");
    }
}
