//! Issuer on loopback, for tests: it publishes keys, signs tokens, and answers introspection requests. It can be
//! unreachable, or answer anything.
//!
//! *Architecture Invariant:* only tests depend on this crate, and it uses only the public interface
//! of `mailrook-oauth`.

mod sign_in;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    convert::Infallible,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use aws_lc_rs::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _},
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response, body::Incoming, header, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use mailrook_config::{
    IntrospectionConfig, JwksConfig, JwksSourceConfig, OauthConfig, TimeSpan,
    TokenVerificationConfig,
};
use mailrook_oauth::{HttpUrl, JwtAlgorithm};
use mailrook_types::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinHandle};

/// Signing key.
pub struct TestSigningKey {
    id: String,
    pair: SigningKeyPair,
}

enum SigningKeyPair {
    Es256(EcdsaKeyPair),
    EdDsa(Ed25519KeyPair),
}

/// Running issuer; it ends when it is dropped.
pub struct TestIssuer {
    address: SocketAddr,
    state: Arc<State>,
    task: JoinHandle<()>,
}

#[derive(Default)]
struct State {
    is_unreachable: Mutex<bool>,
    keys: Mutex<Vec<Value>>,
    tokens: Mutex<HashMap<String, Value>>,
    /// Answer to every request, in place of the right one.
    fixed_response: Mutex<Option<(u16, Vec<u8>)>>,
    requests: AtomicUsize,
    sign_in: Mutex<sign_in::SignInState>,
}

/// Client id and secret that introspection requires.
const CLIENT: (&str, &str) = ("mailrook", "s3cret & more");

impl TestSigningKey {
    /// Key for ES256.
    ///
    /// # Panics
    /// The machine has no random bytes.
    pub fn es256(id: &str) -> TestSigningKey {
        let (random, kind) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
        let document = EcdsaKeyPair::generate_pkcs8(kind, &random).expect("random bytes");
        let pair = EcdsaKeyPair::from_pkcs8(kind, document.as_ref());
        TestSigningKey {
            id: id.to_owned(),
            pair: SigningKeyPair::Es256(pair.expect("what was made can be read")),
        }
    }

    /// Key for EdDSA.
    ///
    /// # Panics
    /// The machine has no random bytes.
    pub fn ed25519(id: &str) -> TestSigningKey {
        let document = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).expect("random bytes");
        let pair = Ed25519KeyPair::from_pkcs8(document.as_ref());
        TestSigningKey {
            id: id.to_owned(),
            pair: SigningKeyPair::EdDsa(pair.expect("what was made can be read")),
        }
    }

    /// Key for EdDSA from a seed: the same each time, and so are its signatures.
    ///
    /// # Panics
    /// Never: any seed makes a key.
    pub fn ed25519_of(id: &str, seed: [u8; 32]) -> TestSigningKey {
        let pair = Ed25519KeyPair::from_seed_unchecked(&seed);
        TestSigningKey {
            id: id.to_owned(),
            pair: SigningKeyPair::EdDsa(pair.expect("any seed makes a key")),
        }
    }

    /// Public half.
    pub fn jwk(&self) -> Value {
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        match &self.pair {
            SigningKeyPair::Es256(pair) => {
                let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
                json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": self.id, "x": encode(x), "y": encode(y)})
            }
            SigningKeyPair::EdDsa(pair) => {
                let x = encode(pair.public_key().as_ref());
                json!({"kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "kid": self.id, "x": x})
            }
        }
    }

    /// Header of its tokens.
    pub fn header(&self) -> Value {
        let algorithm = match &self.pair {
            SigningKeyPair::Es256(_) => JwtAlgorithm::Es256,
            SigningKeyPair::EdDsa(_) => JwtAlgorithm::EdDsa,
        };
        json!({"alg": algorithm.name(), "typ": "at+jwt", "kid": self.id})
    }

    /// Signs a token.
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_with(&self.header(), claims)
    }

    /// Signs a token with another header.
    ///
    /// # Panics
    /// The machine has no random bytes.
    pub fn sign_with(&self, header: &Value, claims: &Value) -> String {
        let encode = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let signed = format!("{}.{}", encode(header), encode(claims));
        let signature = match &self.pair {
            SigningKeyPair::Es256(pair) => {
                let signature = pair.sign(&SystemRandom::new(), signed.as_bytes());
                signature.expect("random bytes").as_ref().to_vec()
            }
            SigningKeyPair::EdDsa(pair) => pair.sign(signed.as_bytes()).as_ref().to_vec(),
        };
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

impl TestIssuer {
    /// Starts an issuer that publishes these keys.
    ///
    /// # Panics
    /// It cannot listen on loopback.
    pub async fn new(keys: &[&TestSigningKey]) -> TestIssuer {
        let listener = TcpListener::bind("127.0.0.1:0").await;
        let listener = listener.expect("loopback has a port");
        let address = listener.local_addr().expect("it is bound");
        let state = Arc::new(State::default());
        let task = tokio::spawn(serve(listener, Arc::clone(&state)));
        let issuer = TestIssuer { address, state, task };
        issuer.publish(keys);
        issuer
    }

    /// Publishes these keys, and no others.
    pub fn publish(&self, keys: &[&TestSigningKey]) {
        *self.state.keys.lock() = keys.iter().map(|key| key.jwk()).collect();
    }

    /// Makes it close each connection unanswered.
    pub fn set_unreachable(&self, is_away: bool) {
        *self.state.is_unreachable.lock() = is_away;
    }

    /// Sets the answer to every request from now on.
    pub fn set_fixed_response(&self, status: u16, body: impl Into<Vec<u8>>) {
        *self.state.fixed_response.lock() = Some((status, body.into()));
    }

    /// Sets the answer about a token that is no JWT.
    pub fn set_introspection_response(&self, token: &str, claims: &Value) {
        let mut claims = claims.clone();
        claims["active"] = json!(true);
        self.state.tokens.lock().insert(token.to_owned(), claims);
    }

    /// Forgets all tokens.
    pub fn clear_tokens(&self) {
        self.state.tokens.lock().clear();
    }

    /// Number of requests so far.
    pub fn requests(&self) -> usize {
        self.state.requests.load(Ordering::SeqCst)
    }

    /// URL below its own.
    ///
    /// # Panics
    /// Never: a socket's address makes a URL.
    pub fn url(&self, path: &str) -> HttpUrl {
        HttpUrl::parse(&format!("http://{}{path}", self.address)).expect("loopback is permitted")
    }

    /// Claims of a valid token of this account, for five minutes.
    pub fn claims(&self, account: &str) -> Value {
        json!({
            "iss": self.url("").as_str(),
            "aud": ["other", "mail"],
            "exp": unix_now() + 300.0,
            "nbf": unix_now(),
            "scope": "openid mail",
            "sub": subject_of(account),
            "email": account,
            "email_verified": true,
        })
    }

    /// Tokens with one mistake each, which is named. `key` is published.
    pub fn invalid_tokens(
        &self,
        key: &TestSigningKey,
        account: &str,
    ) -> Vec<(&'static str, String)> {
        let good = self.claims(account);
        let with = |name: &str, value: Value| {
            let mut claims = good.clone();
            claims[name] = value;
            key.sign(&claims)
        };
        let mut unsigned_header = key.header();
        unsigned_header["alg"] = json!("none");
        let signed = key.sign_with(&unsigned_header, &good);
        let unsigned = signed.rsplit_once('.').map_or("", |(signed, _)| signed);
        // OpenID Connect Core §2: an ID token names its user, and has no scope.
        let mut id_header = key.header();
        id_header["typ"] = json!("JWT");
        let mut id_token = good.clone();
        id_token["nonce"] = json!("n-0S6_WzA2Mj");
        if let Value::Object(claims) = &mut id_token {
            claims.remove("scope");
        }
        vec![
            ("it has expired", with("exp", json!(unix_now() - 61.0))),
            ("it is not valid yet", with("nbf", json!(unix_now() + 90.0))),
            ("it is of another issuer", with("iss", json!("https://other.test"))),
            ("it is for somebody else", with("aud", json!("other"))),
            ("it lacks the scope", with("scope", json!("openid"))),
            ("it names nobody", with("email", Value::Null)),
            ("its address is not verified", with("email_verified", Value::Null)),
            ("it is an ID token", key.sign_with(&id_header, &id_token)),
            ("it names nobody here", with("email", json!("nobody@example.test"))),
            ("it is signed by another key", TestSigningKey::es256(&key.id).sign(&good)),
            ("it is signed by an unknown key", TestSigningKey::es256("unknown").sign(&good)),
            ("it is not signed", format!("{unsigned}.")),
            ("it says that it is not signed", signed.clone()),
            ("it is no JWT", "opaque".to_owned()),
        ]
    }

    /// Settings for this issuer's keys, which are read anew as soon as one is missing.
    pub fn settings(&self) -> OauthConfig {
        OauthConfig {
            audience: vec!["mail".to_owned()],
            scope: Some("mail".to_owned()),
            source: TokenVerificationConfig::Keys(JwksConfig {
                source: JwksSourceConfig::Url { jwks_url: self.url("/keys") },
                jwks_retry: TimeSpan(Duration::ZERO),
                ..JwksConfig::default()
            }),
            ..OauthConfig::new(self.url(""))
        }
    }

    /// Settings for introspection by this issuer. The secret is written into `folder`.
    ///
    /// # Panics
    /// The file cannot be written.
    pub fn introspection_settings(&self, folder: &std::path::Path) -> OauthConfig {
        let client_secret_file = folder.join("secret");
        std::fs::write(&client_secret_file, format!("{}\n", CLIENT.1)).expect("room for a secret");
        OauthConfig {
            source: TokenVerificationConfig::Introspection(IntrospectionConfig {
                introspection_url: self.url("/introspect"),
                client_id: CLIENT.0.to_owned(),
                client_secret_file,
                any_audience: false,
                cache_entries: 100,
                cache_lifetime: TimeSpan(Duration::from_secs(60)),
            }),
            ..self.settings()
        }
    }
}

impl Drop for TestIssuer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn serve(listener: TcpListener, state: Arc<State>) {
    while let Ok((stream, _)) = listener.accept().await {
        if *state.is_unreachable.lock() {
            continue;
        }
        let state = Arc::clone(&state);
        let service = service_fn(move |request| answer(Arc::clone(&state), request));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn answer(
    state: Arc<State>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    state.requests.fetch_add(1, Ordering::SeqCst);
    let said = state.fixed_response.lock().clone();
    let (status, body) = match (said, request.uri().path()) {
        (Some(said), _) => said,
        (None, "/keys") => {
            let keys = json!({"keys": *state.keys.lock()});
            (200, keys.to_string().into_bytes())
        }
        (None, "/introspect") => introspect(&state, request).await,
        (None, _) => sign_in::answer(&state.sign_in, request).await,
    };
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status.try_into().expect("a status");
    Ok(response)
}

async fn introspect(state: &State, request: Request<Incoming>) -> (u16, Vec<u8>) {
    let said = request.headers().get(header::AUTHORIZATION).cloned();
    let expected = format!("Basic {}", STANDARD.encode("mailrook:s3cret%20%26%20more"));
    if said.is_none_or(|said| said.as_bytes() != expected.as_bytes()) {
        return (401, Vec::new());
    }
    let body = request.into_body().collect().await;
    let body = body.expect("the client sends all").to_bytes();
    let form = String::from_utf8_lossy(&body).into_owned();
    let fields = form.split('&').filter_map(|field| field.split_once('='));
    let token = fields.into_iter().find(|(name, _)| *name == "token");
    let token = token.map_or("", |(_, token)| token);
    let known = state.tokens.lock().get(token).cloned();
    let claims = known.unwrap_or_else(|| json!({"active": false}));
    (200, claims.to_string().into_bytes())
}

/// Subject of the user with this address: `4711` for `u@a.test`, who signs in by default.
fn subject_of(address: &str) -> String {
    match address.to_lowercase().as_str() {
        "u@a.test" => "4711".to_owned(),
        other => format!("id-of-{other}"),
    }
}

fn unix_now() -> f64 {
    Timestamp::now().since_epoch().as_secs_f64()
}
