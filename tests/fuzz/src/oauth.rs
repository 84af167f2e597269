//! Bearer tokens and key sets: only the signed token is accepted, and no key set causes a failure.

use std::{sync::OnceLock, time::Duration};

use mailrook_config::{
    JwksConfig, JwksSourceConfig, OauthConfig, TimeSpan, TokenVerificationConfig,
};
use mailrook_oauth::{HttpUrl, JwtKeySet, TokenVerifier};
use mailrook_test_issuer::TestSigningKey;
use serde_json::json;
use tokio::runtime::Runtime;

use crate::Target;

pub(crate) const OAUTH_TOKEN: Target = Target {
    name: "oauth_token",
    run: oauth_token,
    seeds: || {
        vec![
            signed().into(),
            b"eyJhbGciOiJub25lIn0.eyJpc3MiOiJodHRwczovL2lkLnRlc3QifQ.".to_vec(),
            json!({"keys": [key().jwk()]}).to_string().into_bytes(),
            json!({"keys": [TestSigningKey::ed25519_of("x", [1; 32]).jwk(), {"kty": "RSA", "n": "AQAB", "e": "AQAB"}]})
                .to_string()
                .into_bytes(),
            b"https://id.example.org:443/realms/mail?x=1".to_vec(),
            b"http://[::1]:8080/".to_vec(),
        ]
    },
    dictionary: &[
        b".",
        b"eyJhbGciOiJub25lIn0",
        b"eyJhbGciOiJFZERTQSJ9",
        b"{\"keys\":[",
        b"\"kty\":\"EC\"",
        b"\"crv\":\"P-256\"",
        b"\"x\":\"",
        b"\"kid\":null",
        b"https://",
        b"http://127.0.0.1",
        b"@",
        b"[::1]",
        b":0",
    ],
    len_max: 2_000,
    rounds: 60_000,
};

const ACCOUNT: &str = "u@a.test";

fn key() -> &'static TestSigningKey {
    static KEY: OnceLock<TestSigningKey> = OnceLock::new();
    KEY.get_or_init(|| TestSigningKey::ed25519_of("a", [7; 32]))
}

/// A token that is valid until the year 5138.
fn signed() -> String {
    key().sign(&json!({
        "iss": "https://id.test",
        "aud": "mail",
        "exp": 99_999_999_999u64,
        "email": ACCOUNT,
        "email_verified": true,
    }))
}

struct Checker {
    verifier: TokenVerifier,
    runtime: Runtime,
}

impl Checker {
    fn identify(&self, token: &str) -> Option<String> {
        let identified = self.verifier.verify_token(token, None);
        Some(self.runtime.block_on(identified).ok()?.account)
    }
}

/// Verifier that is made once, as it reads its keys from a file.
fn checker() -> &'static Checker {
    static CHECKER: OnceLock<Checker> = OnceLock::new();
    CHECKER.get_or_init(|| {
        let folder = tempfile::tempdir().expect("a directory that can be made");
        let path = folder.path().join("keys.json");
        let keys = json!({"keys": [key().jwk()]}).to_string();
        std::fs::write(&path, keys).expect("a file that can be written");
        // The file exists for the first read alone, and a run may take long.
        let a_year = TimeSpan(Duration::from_secs(365 * 86_400));
        let verifier = TokenVerifier::new(OauthConfig {
            audience: vec!["mail".to_owned()],
            source: TokenVerificationConfig::Keys(JwksConfig {
                source: JwksSourceConfig::File { jwks_file: path },
                jwks_refresh: a_year,
                jwks_keep: a_year,
                jwks_retry: a_year,
                ..JwksConfig::default()
            }),
            ..OauthConfig::new(HttpUrl::parse("https://id.test").expect("a URL"))
        });
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let checker = Checker {
            verifier: verifier.expect("the keys are there"),
            runtime: runtime.expect("a runtime"),
        };
        // Read while the file exists.
        assert_eq!(checker.runtime.block_on(checker.verifier.probe()), None);
        // If this token were refused, the reason would apply to all others, and nothing would be
        // tested.
        assert_eq!(checker.identify(&signed()).as_deref(), Some(ACCOUNT));
        checker
    })
}

/// Parses the bytes as a token, as a key set and as a URL.
///
/// # Panics
/// If another token than the signed one is accepted, if that is refused, or if a URL is accepted
/// that uses no TLS or prints as another.
pub fn oauth_token(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let checker = checker();
    // No other token was signed.
    let expected = (text == signed()).then_some(ACCOUNT);
    assert_eq!(checker.identify(&text).as_deref(), expected, "{text}");
    let _ = JwtKeySet::parse(input);
    if let Ok(url) = HttpUrl::parse(&text) {
        assert_eq!(url.as_str(), text);
        let lower = text.to_ascii_lowercase();
        let is_here = lower.starts_with("http://127.") || lower.starts_with("http://[");
        assert!(lower.starts_with("https://") || is_here, "{text}");
    }
}
