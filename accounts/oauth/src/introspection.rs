//! Token introspection (RFC 7662): each token is sent to the issuer for verification, and valid
//! tokens are cached briefly. The cache stores only a token's SHA-256, which cannot be used to log
//! in. Invalid tokens are not cached.

use std::{
    collections::HashMap,
    net::IpAddr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_config::{IntrospectionConfig, OauthConfig};
use mailrook_types::percent_encode;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::{
    CLOCK_LEEWAY, HttpUrl, TokenRefusal, TokenVerificationError, TokenVerifierSetupError,
    claim_refusals::ClaimRefusals,
    claims::{self, ClaimsSource, TokenIdentity},
    http::{FetchRequest, HttpFetcher},
    json_error,
    request_slots::RequestSlots,
    verifier::unix_now,
};

/// Time after a successful request during which probes are skipped. Issuers log each probe as an
/// invalid token.
const PROBE_SKIPPED_FOR: Duration = Duration::from_secs(300);

/// Client of an issuer's introspection endpoint.
pub(crate) struct IntrospectionClient {
    url: HttpUrl,
    fetcher: HttpFetcher,
    client_id: String,
    secret: ClientSecret,
    request_slots: RequestSlots,
    cache: TokenCache,
    timeout: Duration,
    /// Time of the last request, if it succeeded.
    succeeded_at: Mutex<Option<Instant>>,
}

impl IntrospectionClient {
    /// Reads the client secret from its file.
    pub(crate) fn new(
        settings: &OauthConfig,
        config: &IntrospectionConfig,
    ) -> Result<IntrospectionClient, TokenVerifierSetupError> {
        let (url, secret_file) = (&config.introspection_url, &config.client_secret_file);
        let secret = ClientSecret::open(secret_file).map_err(|error| {
            TokenVerifierSetupError::SecretFile { path: secret_file.clone(), error }
        })?;
        Ok(IntrospectionClient {
            url: url.clone(),
            fetcher: HttpFetcher::new(url, settings.ca_file.as_deref(), settings.timeout.0)?,
            client_id: config.client_id.clone(),
            secret,
            request_slots: RequestSlots::new(),
            cache: TokenCache::new(config.cache_entries, config.cache_lifetime.0),
            timeout: settings.timeout.0,
            succeeded_at: Mutex::default(),
        })
    }

    /// Returns the reason why the endpoint cannot be used, if there is one. An invalid token is not
    /// an error (RFC 7662 §2.3).
    pub(crate) async fn probe(&self) -> Option<String> {
        let succeeded_at = *self.succeeded_at.lock();
        if succeeded_at.is_some_and(|at| at.elapsed() < PROBE_SKIPPED_FOR) {
            return None;
        }
        self.introspect("mailrook-health-probe").await.err()
    }

    /// Verifies a token and returns its account.
    pub(crate) async fn verify_token(
        &self,
        token: &str,
        from: Option<IpAddr>,
        settings: &OauthConfig,
        refusals: &ClaimRefusals,
    ) -> Result<TokenIdentity, TokenVerificationError> {
        let digest = TokenDigest::of(token);
        if let Some(identity) = self.cache.find(&digest, unix_now()) {
            return Ok(identity);
        }
        // The wait for a slot may take as long as the request itself.
        let asked = self.request_slots.run(from, self.introspect(token));
        let claims = match tokio::time::timeout(2 * self.timeout, asked).await {
            Ok(claims) => claims.map_err(TokenVerificationError::Unavailable)?,
            Err(_) => {
                let text = format!("{}: too many pending introspection requests", self.url);
                return Err(TokenVerificationError::Unavailable(text));
            }
        };
        // RFC 7662 §2.2
        if claims.get("active") != Some(&Value::Bool(true)) {
            return Err(TokenVerificationError::Refused(TokenRefusal::Inactive));
        }
        let now = unix_now();
        let identity = claims::check_claims(&claims, settings, ClaimsSource::Introspection, now);
        refusals.record(&claims, settings, &identity);
        let identity = identity.map_err(TokenVerificationError::Refused)?;
        self.cache.insert(digest, identity.clone());
        Ok(identity)
    }

    async fn introspect(&self, token: &str) -> Result<Map<String, Value>, String> {
        let claims = self.request(token).await;
        *self.succeeded_at.lock() = claims.is_ok().then(Instant::now);
        claims
    }

    async fn request(&self, token: &str) -> Result<Map<String, Value>, String> {
        let url = &self.url;
        let question = FetchRequest::Form {
            authorization: Some(
                basic_authorization(&self.client_id, &self.secret.current()).to_string(),
            ),
            body: format!("token={}&token_type_hint=access_token", percent_encode(token)),
        };
        let answer = self.fetcher.fetch(url, question).await;
        let answer = answer.map_err(|error| format!("{url}: {error}"))?;
        serde_json::from_slice(&answer).map_err(|error| {
            format!("{url}: invalid response: {}", json_error::describe_json_error(&error))
        })
    }
}

/// Builds the `Authorization` header with a client's credentials.
pub(crate) fn basic_authorization(client_id: &str, secret: &str) -> Zeroizing<String> {
    // RFC 6749 §2.3.1: client id and secret are form-encoded before they are joined.
    let secret = Zeroizing::new(percent_encode(secret));
    let pair = Zeroizing::new(format!("{}:{}", percent_encode(client_id), *secret));
    let encoded = Zeroizing::new(STANDARD.encode(pair.as_bytes()));
    Zeroizing::new(format!("Basic {}", *encoded))
}

/// Client secret in a file, which may be replaced while the server runs.
pub(crate) struct ClientSecret(PathBuf);

impl ClientSecret {
    pub(crate) fn open(path: &Path) -> Result<ClientSecret, String> {
        let loaded = mailrook_net::load_secret(path).map(Zeroizing::new);
        loaded.map_err(|error| error.to_string())?;
        Ok(ClientSecret(path.to_owned()))
    }

    pub(crate) fn current(&self) -> Zeroizing<String> {
        Zeroizing::new(mailrook_net::read_secret(&self.0).expect("`open` has loaded the file"))
    }
}

/// SHA-256 of a token.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct TokenDigest([u8; 32]);

impl TokenDigest {
    fn of(token: &str) -> TokenDigest {
        let mut bytes = [0; 32];
        // SHA-256 has 32 bytes.
        bytes.copy_from_slice(digest(&SHA256, token.as_bytes()).as_ref());
        TokenDigest(bytes)
    }
}

/// Two-generation cache of valid tokens. When the young generation is full or expires, it replaces
/// the old one. This bounds the size without scanning entries.
struct TokenCache {
    entries_max: usize,
    lifetime: Duration,
    generations: Mutex<CacheGenerations>,
}

struct CacheGenerations {
    young: HashMap<TokenDigest, CachedToken>,
    old: HashMap<TokenDigest, CachedToken>,
    rotated_at: Instant,
}

struct CachedToken {
    identity: TokenIdentity,
    asked_at: Instant,
}

impl TokenCache {
    fn new(entries: u64, lifetime: Duration) -> TokenCache {
        let generations = CacheGenerations {
            young: HashMap::new(),
            old: HashMap::new(),
            rotated_at: Instant::now(),
        };
        TokenCache {
            entries_max: usize::try_from(entries).unwrap_or(usize::MAX),
            lifetime,
            generations: Mutex::new(generations),
        }
    }

    fn find(&self, digest: &TokenDigest, now: f64) -> Option<TokenIdentity> {
        let generations = self.generations.lock();
        let entry = generations.young.get(digest).or_else(|| generations.old.get(digest))?;
        let has_expired = |expires_at: f64| now >= expires_at + CLOCK_LEEWAY.as_secs_f64();
        let is_old = entry.asked_at.elapsed() >= self.lifetime;
        if is_old || entry.identity.expires_at.is_some_and(has_expired) {
            return None;
        }
        Some(entry.identity.clone())
    }

    fn insert(&self, digest: TokenDigest, identity: TokenIdentity) {
        let half = self.entries_max / 2;
        if half == 0 || self.lifetime.is_zero() {
            return;
        }
        let mut generations = self.generations.lock();
        let full = generations.young.len() >= half;
        if full || generations.rotated_at.elapsed() >= self.lifetime {
            generations.old = std::mem::take(&mut generations.young);
            generations.rotated_at = Instant::now();
        }
        let asked_at = Instant::now();
        generations.young.insert(digest, CachedToken { identity, asked_at });
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        let generations = self.generations.lock();
        generations.young.len() + generations.old.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(account: &str, expires_at: Option<f64>) -> TokenIdentity {
        TokenIdentity { account: account.to_owned(), subject: None, expires_at }
    }

    #[test]
    fn what_was_good_is_known_for_a_while() {
        let cache = TokenCache::new(10, Duration::from_secs(60));
        let digest = TokenDigest::of("t");
        assert_eq!(cache.find(&digest, 0.0), None);
        cache.insert(digest, identity("u@a.test", Some(1_000.0)));
        assert_eq!(cache.find(&digest, 0.0).unwrap().account, "u@a.test");
        assert_eq!(cache.find(&TokenDigest::of("u"), 0.0), None);
        // An entry ends with its token, at the latest.
        assert!(cache.find(&digest, 1_059.0).is_some());
        assert_eq!(cache.find(&digest, 1_060.0), None);
        let short = TokenCache::new(10, Duration::from_millis(1));
        short.insert(digest, identity("u@a.test", None));
        std::thread::sleep(Duration::from_millis(5));
        assert_eq!(short.find(&digest, 0.0), None);
    }

    #[test]
    fn the_cache_has_a_bound() {
        let cache = TokenCache::new(10, Duration::from_secs(60));
        for n in 0..1_000 {
            let digest = TokenDigest::of(&n.to_string());
            cache.insert(digest, identity("u@a.test", None));
            assert!(cache.find(&digest, 0.0).is_some());
            assert!(cache.len() <= 10);
        }
        let none = TokenCache::new(0, Duration::from_secs(60));
        none.insert(TokenDigest::of("t"), identity("u@a.test", None));
        assert_eq!(none.len(), 0);
    }

    #[test]
    fn a_secret_is_one_line() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        let read = |text: &str| {
            std::fs::write(&path, text).unwrap();
            ClientSecret::open(&path).map(|secret| secret.current().to_string())
        };
        assert_eq!(read("s3cret: with spaces\r\n").unwrap(), "s3cret: with spaces");
        for text in ["", "\n", "two\nlines\n", &"x".repeat(4_097)] {
            assert!(read(text).is_err());
        }
        assert!(ClientSecret::open(&dir.path().join("none")).is_err());
    }
}
