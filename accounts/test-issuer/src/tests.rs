//! Tokens against an issuer on loopback: its keys change, it becomes unreachable and comes back, and it answers
//! nonsense.

mod oidc;

use std::{sync::Arc, time::Duration};

use mailrook_config::{
    JwksConfig, JwksSourceConfig, OauthConfig, TimeSpan, TokenVerificationConfig,
};
use mailrook_oauth::{
    HttpUrl, JwtAlgorithm, JwtKeySet, KEYS_BYTES_MAX, TokenIdentity, TokenRefusal,
    TokenVerificationError, TokenVerifier, TokenVerifierSetupError,
};
use rcgen::generate_simple_self_signed;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    time::Instant,
};
use tokio_rustls::TlsAcceptor;

use crate::{TestIssuer, TestSigningKey};

const USER: &str = "user1@example.test";

fn verifier(settings: OauthConfig) -> TokenVerifier {
    TokenVerifier::new(settings).unwrap()
}

fn jwks_config(settings: &mut OauthConfig) -> &mut JwksConfig {
    match &mut settings.source {
        TokenVerificationConfig::Keys(config) => config,
        TokenVerificationConfig::Introspection(_) => panic!("introspection uses no keys"),
    }
}

/// `settings` with other times between readings.
fn with_times(mut settings: OauthConfig, refreshed: Duration, retried: Duration) -> OauthConfig {
    let jwks = jwks_config(&mut settings);
    jwks.jwks_refresh = TimeSpan(refreshed);
    jwks.jwks_retry = TimeSpan(retried);
    settings
}

#[track_caller]
fn assert_refused(got: Result<TokenIdentity, TokenVerificationError>, expected: TokenRefusal) {
    match got {
        Err(TokenVerificationError::Refused(refusal)) => assert_eq!(refusal, expected),
        other => panic!("{other:?} and not {expected:?}"),
    }
}

#[track_caller]
fn assert_unavailable(got: Result<TokenIdentity, TokenVerificationError>) {
    assert!(matches!(got, Err(TokenVerificationError::Unavailable(_))), "{got:?}");
}

#[tokio::test]
async fn a_signed_token_names_its_account() {
    let keys = [TestSigningKey::es256("a"), TestSigningKey::ed25519("b")];
    let issuer = TestIssuer::new(&[&keys[0], &keys[1]]).await;
    let verifier = verifier(issuer.settings());
    for key in &keys {
        let token = key.sign(&issuer.claims(USER));
        assert_eq!(verifier.verify_token(&token, None).await.unwrap().account, USER);
    }
    assert_eq!(issuer.requests(), 1, "the keys are kept");
    let expected = format!("{}/.well-known/openid-configuration", issuer.url(""));
    assert_eq!(verifier.openid_configuration(), expected);
    assert_eq!(verifier.scope(), Some("mail"));
}

#[tokio::test]
async fn what_is_not_permitted_is_not_taken() {
    let key = TestSigningKey::es256("a");
    let issuer = TestIssuer::new(&[&key]).await;
    let mut settings = issuer.settings();
    jwks_config(&mut settings).algorithms = vec![JwtAlgorithm::Rs256];
    let token = key.sign(&issuer.claims(USER));
    let only_rsa = verifier(settings);
    assert_refused(only_rsa.verify_token(&token, None).await, TokenRefusal::Algorithm);

    let verifier = verifier(issuer.settings());
    let mut claims = issuer.claims(USER);
    claims["aud"] = json!("other");
    let token = key.sign(&claims);
    assert_refused(verifier.verify_token(&token, None).await, TokenRefusal::Audience);
    // Another key of that name.
    let forged = TestSigningKey::es256("a").sign(&issuer.claims(USER));
    assert_refused(verifier.verify_token(&forged, None).await, TokenRefusal::WrongSignature);
    assert_refused(verifier.verify_token("opaque", None).await, TokenRefusal::Malformed);
}

#[tokio::test]
async fn an_unknown_key_is_asked_for_once_in_a_while() {
    let (old, new, never) =
        (TestSigningKey::es256("old"), TestSigningKey::es256("new"), TestSigningKey::es256("x"));
    let issuer = TestIssuer::new(&[&old]).await;
    let token = |key: &TestSigningKey| key.sign(&issuer.claims(USER));
    let eager = verifier(issuer.settings());
    assert!(eager.verify_token(&token(&old), None).await.is_ok());
    issuer.publish(&[&new]);
    assert!(eager.verify_token(&token(&new), None).await.is_ok());
    assert_eq!(issuer.requests(), 2);
    // The old one is gone with that.
    assert_refused(eager.verify_token(&token(&old), None).await, TokenRefusal::UnknownKey);

    let hour = Duration::from_secs(3600);
    let patient = verifier(with_times(issuer.settings(), hour, hour));
    let before = issuer.requests();
    // The key may be new: no token can be refused before the keys are read again.
    for _ in 0..10 {
        assert_unavailable(patient.verify_token(&token(&never), None).await);
    }
    assert_eq!(issuer.requests(), before + 1, "strangers' tokens cost the issuer nothing");
}

/// Checks that no keys are read for a token that would be refused with any key.
#[tokio::test]
async fn no_keys_are_read_for_strangers() {
    let (key, unknown) = (TestSigningKey::es256("a"), TestSigningKey::es256("x"));
    let issuer = TestIssuer::new(&[&key]).await;
    let verifier = verifier(issuer.settings());
    let strange = [
        ("iss", json!("https://other.test"), TokenRefusal::Issuer),
        ("aud", json!("other"), TokenRefusal::Audience),
        ("exp", json!(1_000_000_000), TokenRefusal::Expired),
        ("nbf", json!(99_999_999_999_u64), TokenRefusal::NotYetValid),
    ];
    for requests in [0, 1] {
        for (name, value, refusal) in &strange {
            let mut claims = issuer.claims(USER);
            claims[*name] = value.clone();
            let got = verifier.verify_token(&unknown.sign(&claims), None).await;
            assert_refused(got, *refusal);
        }
        assert_eq!(issuer.requests(), requests);
        assert_eq!(verifier.probe().await, None);
    }
    let got = verifier.verify_token(&unknown.sign(&issuer.claims(USER)), None).await;
    assert_refused(got, TokenRefusal::UnknownKey);
    assert_eq!(issuer.requests(), 2);
}

/// Checks that revoked keys expire, even if the issuer cannot be reached.
#[tokio::test]
async fn keys_do_not_hold_for_ever() {
    let (old, new) = (TestSigningKey::es256("old"), TestSigningKey::es256("new"));
    let issuer = TestIssuer::new(&[&old]).await;
    let mut settings = issuer.settings();
    jwks_config(&mut settings).jwks_keep = TimeSpan(Duration::ZERO);
    let verifier = verifier(settings);
    let token = |key: &TestSigningKey| key.sign(&issuer.claims(USER));
    for _ in 0..2 {
        assert!(verifier.verify_token(&token(&old), None).await.is_ok());
    }
    issuer.set_unreachable(true);
    assert_unavailable(verifier.verify_token(&token(&old), None).await);
    issuer.set_unreachable(false);
    issuer.publish(&[&new]);
    assert_refused(verifier.verify_token(&token(&old), None).await, TokenRefusal::UnknownKey);
    assert!(verifier.verify_token(&token(&new), None).await.is_ok());
}

/// ID tokens are signed by the same keys, and may even have the same audience.
#[tokio::test]
async fn an_id_token_is_no_access_token() {
    let dir = tempfile::tempdir().unwrap();
    let key = TestSigningKey::es256("a");
    let issuer = TestIssuer::new(&[&key]).await;
    let by_keys = verifier(issuer.settings());
    let by_asking = verifier(issuer.introspection_settings(dir.path()));
    let header = json!({"alg": "ES256", "typ": "JWT", "kid": "a"});
    for (name, value, refusal) in [
        ("nonce", json!("n-0S6_WzA2Mj"), TokenRefusal::LooksLikeIdToken),
        ("at_hash", json!("77QmUPtjPfzWtF2AnpK9RQ"), TokenRefusal::LooksLikeIdToken),
        ("c_hash", json!("LDktKdoQak3Pk0cnXxCltA"), TokenRefusal::WrongType),
        ("typ", json!("ID"), TokenRefusal::WrongType),
        ("typ", json!("Refresh"), TokenRefusal::WrongType),
    ] {
        let mut claims = issuer.claims(USER);
        // RFC 9068 §2.2.3: access tokens say what they are good for.
        claims.as_object_mut().unwrap().remove("scope");
        claims[name] = value;
        let token = key.sign_with(&header, &claims);
        assert_refused(by_keys.verify_token(&token, None).await, refusal);
        issuer.set_introspection_response("opaque", &claims);
        assert_refused(by_asking.verify_token("opaque", None).await, refusal);
    }
    let header = json!({"alg": "ES256", "typ": "id+jwt", "kid": "a"});
    let token = key.sign_with(&header, &issuer.claims(USER));
    assert_refused(by_keys.verify_token(&token, None).await, TokenRefusal::WrongType);
}

#[tokio::test]
async fn old_keys_hold_while_the_issuer_is_away() {
    let (old, new) = (TestSigningKey::es256("old"), TestSigningKey::es256("new"));
    let issuer = TestIssuer::new(&[&old]).await;
    let token = |key: &TestSigningKey| key.sign(&issuer.claims(USER));
    let settings = with_times(issuer.settings(), Duration::ZERO, Duration::ZERO);
    let verifier = verifier(settings);
    issuer.set_unreachable(true);
    assert_unavailable(verifier.verify_token(&token(&old), None).await);
    assert!(verifier.probe().await.is_some());
    issuer.set_unreachable(false);
    assert!(verifier.verify_token(&token(&old), None).await.is_ok());

    issuer.set_unreachable(true);
    for _ in 0..3 {
        assert!(verifier.verify_token(&token(&old), None).await.is_ok());
    }
    // An unreachable issuer may have such a key; a known key that did not sign is certain.
    assert_unavailable(verifier.verify_token(&token(&new), None).await);
    let forged = TestSigningKey::es256("old").sign(&issuer.claims(USER));
    assert_refused(verifier.verify_token(&forged, None).await, TokenRefusal::WrongSignature);
    // An answer that is nonsense settles nothing, either.
    issuer.set_unreachable(false);
    for (status, body) in [
        (500, Vec::new()),
        (302, Vec::new()),
        (200, b"<html>".to_vec()),
        (200, b"{\"keys\":[]}".to_vec()),
        (200, vec![b' '; KEYS_BYTES_MAX + 1]),
    ] {
        issuer.set_fixed_response(status, body);
        assert_unavailable(verifier.verify_token(&token(&new), None).await);
        assert!(verifier.verify_token(&token(&old), None).await.is_ok());
    }
}

#[tokio::test]
async fn a_failure_is_not_repeated_at_once() {
    let key = TestSigningKey::es256("a");
    let issuer = TestIssuer::new(&[&key]).await;
    let token = key.sign(&issuer.claims(USER));
    issuer.set_fixed_response(503, "");
    let hour = Duration::from_secs(3600);
    let verifier = verifier(with_times(issuer.settings(), hour, hour));
    for _ in 0..5 {
        assert_unavailable(verifier.verify_token(&token, None).await);
    }
    assert_eq!(issuer.requests(), 1);
}

#[tokio::test]
async fn keys_are_read_again_by_age() {
    let (old, new) = (TestSigningKey::es256("k"), TestSigningKey::es256("k"));
    let issuer = TestIssuer::new(&[&old]).await;
    let verifier = verifier(with_times(issuer.settings(), Duration::ZERO, Duration::ZERO));
    let token = old.sign(&issuer.claims(USER));
    assert!(verifier.verify_token(&token, None).await.is_ok());
    issuer.publish(&[&new]);
    // Keys are read in the background, while the old ones are used.
    let begin = Instant::now();
    while verifier.verify_token(&token, None).await.is_ok() {
        assert!(begin.elapsed() < Duration::from_secs(60), "they stay");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let token = new.sign(&issuer.claims(USER));
    assert!(verifier.verify_token(&token, None).await.is_ok());
}

#[tokio::test]
async fn new_key_under_an_old_id_is_fetched_within_the_rate_limit() {
    let (old, new) = (TestSigningKey::es256("k"), TestSigningKey::es256("k"));
    let issuer = TestIssuer::new(&[&old]).await;
    let hour = Duration::from_secs(3600);
    let eager = verifier(issuer.settings());
    let limited = verifier(with_times(issuer.settings(), hour, hour));
    assert_eq!((eager.probe().await, limited.probe().await), (None, None));
    issuer.publish(&[&new]);
    let token = new.sign(&issuer.claims(USER));
    assert!(eager.verify_token(&token, None).await.is_ok());
    let got = limited.verify_token(&token, None).await;
    assert_refused(got, TokenRefusal::WrongSignature);
    assert_eq!(issuer.requests(), 3);
}

#[tokio::test]
async fn probe_reports_missing_and_unusable_keys() {
    let issuer = TestIssuer::new(&[&TestSigningKey::es256("k")]).await;
    let hour = Duration::from_secs(3600);
    let mut settings = with_times(issuer.settings(), hour, hour);
    jwks_config(&mut settings).algorithms = vec![JwtAlgorithm::Rs256];
    let problem = verifier(settings.clone()).probe().await.unwrap();
    assert!(problem.contains("oauth.algorithms"), "{problem}");
    issuer.set_fixed_response(503, "");
    let verifier = verifier(settings);
    // The second probe is within `jwks_retry`, and still names the cause.
    for _ in 0..2 {
        assert!(verifier.probe().await.unwrap().contains("503"));
    }
}

#[tokio::test]
async fn probe_reports_failing_introspection() {
    let dir = tempfile::tempdir().unwrap();
    let issuer = TestIssuer::new(&[]).await;
    let settings = issuer.introspection_settings(dir.path());
    let working = verifier(settings);
    assert_eq!((working.probe().await, working.probe().await), (None, None));
    assert_eq!(issuer.requests(), 1);
    // Another file, since a change of the first would also reach `working`.
    let other = tempfile::tempdir().unwrap();
    let settings = issuer.introspection_settings(other.path());
    std::fs::write(other.path().join("secret"), "wrong").unwrap();
    assert!(verifier(settings).probe().await.unwrap().contains("401"));
    issuer.set_unreachable(true);
    assert_unavailable(working.verify_token("any", None).await);
    assert!(working.probe().await.is_some());
    issuer.set_unreachable(false);
    assert_eq!(working.probe().await, None);
}

#[tokio::test]
async fn an_issuer_that_does_not_answer_is_not_waited_for() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let key = TestSigningKey::es256("a");
    let issuer = TestIssuer::new(&[&key]).await;
    let mut settings = issuer.settings();
    settings.timeout = TimeSpan(Duration::from_millis(200));
    let url = format!("http://{}/keys", silent.local_addr().unwrap());
    jwks_config(&mut settings).source =
        JwksSourceConfig::Url { jwks_url: HttpUrl::parse(&url).unwrap() };
    let token = key.sign(&issuer.claims(USER));
    let verifier = verifier(settings);
    // The issuer never answers.
    let verified = verifier.verify_token(&token, None);
    let verified = tokio::time::timeout(Duration::from_secs(60), verified).await;
    assert_unavailable(verified.unwrap());
}

#[tokio::test]
async fn keys_may_stand_in_a_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("keys.json");
    let (old, new) = (TestSigningKey::es256("old"), TestSigningKey::es256("new"));
    let issuer = TestIssuer::new(&[]).await;
    let mut settings = issuer.settings();
    jwks_config(&mut settings).source = JwksSourceConfig::File { jwks_file: path.clone() };
    let refused = TokenVerifier::new(settings.clone()).unwrap_err();
    assert!(matches!(refused, TokenVerifierSetupError::KeyFile(_)), "{refused}");
    let write = |key: &TestSigningKey| {
        std::fs::write(&path, json!({"keys": [key.jwk()]}).to_string()).unwrap();
    };
    write(&old);
    let verifier = verifier(settings);
    assert!(verifier.verify_token(&old.sign(&issuer.claims(USER)), None).await.is_ok());
    write(&new);
    assert!(verifier.verify_token(&new.sign(&issuer.claims(USER)), None).await.is_ok());
    assert_eq!(issuer.requests(), 0);
}

#[tokio::test]
async fn an_issuer_is_asked_about_each_token_once() {
    let dir = tempfile::tempdir().unwrap();
    let issuer = TestIssuer::new(&[]).await;
    let verifier = verifier(issuer.introspection_settings(dir.path()));
    issuer.set_introspection_response("good-1.opaque", &issuer.claims(USER));
    for _ in 0..3 {
        assert_eq!(verifier.verify_token("good-1.opaque", None).await.unwrap().account, USER);
    }
    assert_eq!(issuer.requests(), 1);
    // Invalid tokens are not cached.
    assert_refused(verifier.verify_token("later", None).await, TokenRefusal::Inactive);
    issuer.set_introspection_response("later", &issuer.claims(USER));
    assert!(verifier.verify_token("later", None).await.is_ok());
    let mut expired = issuer.claims(USER);
    expired["exp"] = json!(1_000_000_000);
    issuer.set_introspection_response("expired", &expired);
    assert_refused(verifier.verify_token("expired", None).await, TokenRefusal::Expired);
    let mut foreign = issuer.claims(USER);
    foreign["aud"] = json!("other");
    issuer.set_introspection_response("foreign", &foreign);
    assert_refused(verifier.verify_token("foreign", None).await, TokenRefusal::Audience);
    let mut refresh = issuer.claims(USER);
    refresh["token_type"] = json!("refresh_token");
    issuer.set_introspection_response("refresh", &refresh);
    assert_refused(verifier.verify_token("refresh", None).await, TokenRefusal::WrongType);
    // Cached tokens are valid without the issuer; others are not.
    issuer.clear_tokens();
    issuer.set_unreachable(true);
    assert!(verifier.verify_token("good-1.opaque", None).await.is_ok());
    assert_unavailable(verifier.verify_token("another", None).await);
}

#[tokio::test]
async fn an_issuer_that_does_not_know_us_is_not_the_users_fault() {
    let dir = tempfile::tempdir().unwrap();
    let issuer = TestIssuer::new(&[]).await;
    let settings = issuer.introspection_settings(dir.path());
    issuer.set_introspection_response("good", &issuer.claims(USER));
    std::fs::write(dir.path().join("secret"), "wrong").unwrap();
    assert_unavailable(verifier(settings.clone()).verify_token("good", None).await);
    for body in ["", "<html>", "[]", "null"] {
        issuer.set_fixed_response(200, body);
        assert_unavailable(verifier(settings.clone()).verify_token("good", None).await);
    }
    issuer.set_fixed_response(200, "{\"active\":\"true\"}");
    let got = verifier(settings.clone()).verify_token("good", None).await;
    assert_refused(got, TokenRefusal::Inactive);
    std::fs::remove_file(dir.path().join("secret")).unwrap();
    let refused = TokenVerifier::new(settings).unwrap_err();
    assert!(matches!(refused, TokenVerifierSetupError::SecretFile { .. }), "{refused}");
}

/// Checks that an issuer must have a certificate for its name, by the CAs that are trusted.
#[tokio::test]
async fn tls_is_verified() {
    let dir = tempfile::tempdir().unwrap();
    let key = TestSigningKey::es256("a");
    let issuer = TestIssuer::new(&[&key]).await;
    let made = generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let ca_file = dir.path().join("ca.pem");
    std::fs::write(&ca_file, made.cert.pem()).unwrap();
    let other = generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
    let other_file = dir.path().join("other.pem");
    std::fs::write(&other_file, other.cert.pem()).unwrap();

    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![made.cert.der().clone()],
            made.signing_key.serialize_der().try_into().unwrap(),
        )
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/keys?p=1", listener.local_addr().unwrap());
    let body = json!({"keys": [key.jwk()]}).to_string();
    let server = tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let Ok(mut stream) = acceptor.accept(stream).await else {
                continue;
            };
            let mut request = vec![0; 4096];
            let read = stream.read(&mut request).await.unwrap();
            assert!(request[..read].starts_with(b"GET /keys?p=1 HTTP/1.1\r\n"));
            let length = body.len();
            let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{body}");
            stream.write_all(answer.as_bytes()).await.unwrap();
        }
    });
    let with_ca = |ca_file: &std::path::Path| {
        let mut settings = issuer.settings();
        settings.ca_file = Some(ca_file.to_owned());
        jwks_config(&mut settings).source =
            JwksSourceConfig::Url { jwks_url: HttpUrl::parse(&url).unwrap() };
        settings
    };
    let token = key.sign(&issuer.claims(USER));
    assert!(verifier(with_ca(&ca_file)).verify_token(&token, None).await.is_ok());
    assert_unavailable(verifier(with_ca(&other_file)).verify_token(&token, None).await);
    let mut system = with_ca(&ca_file);
    system.ca_file = None;
    // A machine without any CA says so; any other trusts other CAs than ours.
    match TokenVerifier::new(system) {
        Ok(verifier) => assert_unavailable(verifier.verify_token(&token, None).await),
        Err(error) => assert!(matches!(error, TokenVerifierSetupError::NoSystemCas(_)), "{error}"),
    }
    for text in ["", "no certificate"] {
        std::fs::write(&ca_file, text).unwrap();
        let error = TokenVerifier::new(with_ca(&ca_file)).unwrap_err();
        assert!(matches!(error, TokenVerifierSetupError::CaFile { .. }), "{error}");
    }
    server.abort();
}

#[tokio::test]
async fn no_secret_is_printed() {
    let dir = tempfile::tempdir().unwrap();
    let issuer = TestIssuer::new(&[]).await;
    let verifier = verifier(issuer.introspection_settings(dir.path()));
    issuer.set_fixed_response(500, "token-that-leaks");
    let error = verifier.verify_token("token-that-leaks", None).await.unwrap_err();
    let mut printed = format!("{verifier:?} {error:?} {error}");
    // The answer quotes the token, and is no object.
    issuer.set_fixed_response(200, "\"token-that-leaks\"");
    let error = verifier.verify_token("token-that-leaks", None).await.unwrap_err();
    printed += &format!("{error:?} {error}");
    let error = JwtKeySet::parse(b"{\"keys\":\"token-that-leaks\"}").unwrap_err();
    printed += &format!("{error:?} {error}");
    assert!(!printed.contains("leaks") && !printed.contains("s3cret"), "{printed}");
}

#[tokio::test]
async fn required_claims_that_refuse_several_valid_tokens_are_reported() {
    let (key, foreign) = (TestSigningKey::es256("a"), TestSigningKey::es256("a"));
    let issuer = TestIssuer::new(&[&key]).await;
    let mut settings = issuer.settings();
    settings.required_claims = vec!["groups=mail".to_owned()];
    let verifier = verifier(settings);
    let claims = |user: u32| issuer.claims(&format!("u{user}@example.test"));
    for user in 0..5 {
        let forged = verifier.verify_token(&foreign.sign(&claims(user)), None).await;
        assert_refused(forged, TokenRefusal::WrongSignature);
    }
    for user in [0, 0, 1, 2, 3, 4] {
        assert_eq!(verifier.probe().await, None);
        let result = verifier.verify_token(&key.sign(&claims(user)), None).await;
        assert_refused(result, TokenRefusal::RequiredClaim);
    }
    assert!(verifier.probe().await.unwrap().contains("of 5 users"));
    let mut member = claims(5);
    member["groups"] = json!(["mail"]);
    assert!(verifier.verify_token(&key.sign(&member), None).await.is_ok());
    assert_eq!(verifier.probe().await, None);
}

#[tokio::test]
async fn forged_and_expired_tokens_for_another_audience_are_not_reported() {
    let (key, foreign) = (TestSigningKey::es256("a"), TestSigningKey::es256("a"));
    let issuer = TestIssuer::new(&[&key]).await;
    let verifier = verifier(issuer.settings());
    assert_eq!(verifier.probe().await, None);
    for user in 0..5 {
        let mut claims = issuer.claims(&format!("u{user}@example.test"));
        claims["aud"] = json!("wiki");
        let forged = foreign.sign(&claims);
        claims["exp"] = json!(1);
        for token in [forged, key.sign(&claims)] {
            let result = verifier.verify_token(&token, None).await;
            assert_refused(result, TokenRefusal::Audience);
        }
    }
    assert_eq!(verifier.probe().await, None);
}

#[tokio::test]
async fn claim_that_no_token_has_is_reported_with_its_setting() {
    let key = TestSigningKey::es256("a");
    let issuer = TestIssuer::new(&[&key]).await;
    let mut settings = issuer.settings();
    settings.scope = Some("mail".to_owned());
    settings.subject_claim = Some("oid".to_owned());
    for (missing, setting) in [
        ("iss", "oauth.issuer"),
        ("aud", "oauth.audience"),
        ("scope", "oauth.scope"),
        ("email", "oauth.account_claim"),
        ("email_verified", "oauth.trust_email"),
        ("oid", "oauth.subject_claim"),
    ] {
        let verifier = verifier(settings.clone());
        for user in 0..5 {
            assert_eq!(verifier.probe().await, None);
            let mut claims = issuer.claims(&format!("u{user}@example.test"));
            claims["oid"] = json!(user);
            claims.as_object_mut().unwrap().remove(missing);
            let token = key.sign(&claims);
            assert!(verifier.verify_token(&token, None).await.is_err());
        }
        let problem = verifier.probe().await.unwrap();
        assert!(problem.ends_with(setting), "{problem}");
    }
}
