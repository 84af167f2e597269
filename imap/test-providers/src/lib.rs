//! Gmail and Microsoft 365 on loopback, without TLS, each with its token endpoint. They are built
//! from the providers' documentation and from published protocol logs, not from the real services.
//!
//! ```text
//! let gmail = MockServer::gmail().await;
//! let id = gmail.account("a@example.org", |a| a.add(&["INBOX", "Work", "\\Sent"], b"…", &["\\Seen"]));
//! let mut client = ImapClient::connect(&gmail.endpoint()).await?;
//! client.login(&gmail.login("a@example.org")).await?;
//! ```
//!
//! *Architecture Invariant:* only tests depend on this crate, and it uses only the public interface
//! of `mailrook-imap-client`.

mod account;
mod connection;
mod reader;
mod session;
#[cfg(test)]
mod tests;
mod tokens;

use std::{
    collections::{BTreeMap, HashMap},
    io,
    sync::Arc,
    time::Duration,
};

use mailrook_imap_client::{Endpoint, Login, Security, TokenSource};
use parking_lot::Mutex;
use tokio::{net::TcpListener, task::JoinSet, time::Instant};

pub use account::{Breakage, MockAccount, MockMessage};

use crate::connection::Connection;

/// Password that the Gmail mock accepts for every account. Microsoft 365 accepts none.
pub const APP_PASSWORD: &str = "abcdefghijklmnop";
/// Tenant of the Microsoft 365 mock.
pub const TENANT: &str = "example.onmicrosoft.com";
/// Id of its application.
pub const CLIENT_ID: &str = "00000000-1111-2222-3333-444444444444";
/// Secret of its application, with characters that a form must encode.
pub const CLIENT_SECRET: &str = "mock~secret+&=";

/// A running mock. Stopped, with all its connections, when dropped.
pub struct MockServer {
    state: Arc<Mutex<State>>,
    port: u16,
    _tasks: JoinSet<()>,
}

/// Counts of requests since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MockCounters {
    /// Tokens issued.
    pub tokens: u64,
    /// Tokens issued with Google's scope `gmail.imap_admin`.
    pub admin_tokens: u64,
    /// Successful logins.
    pub logins: u64,
    /// Commands after a login.
    pub commands: u64,
    /// Whole messages sent.
    pub bodies: u64,
    /// Commands refused by [`MockServer::throttle`] or [`MockServer::limit_download`], those
    /// that came before the end of a backoff time included.
    pub throttled: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Provider {
    Gmail,
    Microsoft,
}

struct State {
    provider: Provider,
    token_url: String,
    accounts: BTreeMap<String, MockAccount>,
    /// Valid tokens, with the user that each is limited to.
    tokens: HashMap<String, Option<String>>,
    token_lifetime: Duration,
    delegates_admin_scope: bool,
    /// Value of `counters.commands` at which the throttle begins, and its backoff time.
    throttle: Option<(u64, Duration)>,
    throttled_until: Option<Instant>,
    download_bytes_left: Option<u64>,
    counters: MockCounters,
}

impl MockServer {
    /// Starts Gmail. Its system folders have German names below `[Gmail]/`.
    pub async fn gmail() -> MockServer {
        MockServer::start(Provider::Gmail).await
    }

    /// Starts Microsoft 365. It has no CONDSTORE, triples RFC822.SIZE, lists `Calendar`, `Contacts`
    /// and `Files` as folders, and takes only XOAUTH2.
    pub async fn microsoft365() -> MockServer {
        MockServer::start(Provider::Microsoft).await
    }

    /// IMAP port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The IMAP endpoint.
    pub fn endpoint(&self) -> Endpoint {
        Endpoint::new("127.0.0.1", self.port, Security::Plaintext)
    }

    /// URL of the token endpoint.
    pub fn token_url(&self) -> String {
        self.state.lock().token_url.clone()
    }

    /// Key file of the service account that the Gmail mock trusts. It names the token endpoint.
    pub fn google_key_file(&self) -> String {
        tokens::google_key_file(&self.token_url())
    }

    /// Creates the site's credentials, with an empty cache.
    pub fn token_source(&self) -> Arc<TokenSource> {
        let provider = self.state.lock().provider;
        let source = match provider {
            Provider::Gmail => TokenSource::google(&self.google_key_file()),
            Provider::Microsoft => TokenSource::microsoft(TENANT, CLIENT_ID, CLIENT_SECRET.into())
                .and_then(|source| source.with_token_url(&self.token_url())),
        };
        Arc::new(source.expect("the mock's credentials are well-formed"))
    }

    /// Creates an XOAUTH2 login with a new [`MockServer::token_source`].
    pub fn login(&self, user: &str) -> Login {
        Login::OAuth { user: user.to_owned(), tokens: self.token_source() }
    }

    /// Reads or changes an account, which is created at the first call.
    pub fn account<T>(&self, user: &str, action: impl FnOnce(&mut MockAccount) -> T) -> T {
        let mut state = self.state.lock();
        let provider = state.provider;
        let account = state.accounts.entry(user.to_owned());
        action(account.or_insert_with(|| MockAccount::new(provider)))
    }

    /// Accepts `commands` more commands, then refuses all for the time `wait`, in Microsoft's words.
    pub fn throttle(&self, commands: u64, wait: Duration) {
        let mut state = self.state.lock();
        state.throttle = Some((state.counters.commands + commands, wait));
    }

    /// Limits the bytes of further messages. Beyond it, connections are closed and logins refused,
    /// in Google's words. `None` lifts the limit.
    pub fn limit_download(&self, bytes: Option<u64>) {
        self.state.lock().download_bytes_left = bytes;
    }

    /// Invalidates all tokens. A session that used one is closed at its next command.
    pub fn expire_tokens(&self) {
        self.state.lock().tokens.clear();
    }

    /// Sets the lifetime that further tokens claim to have; an hour by default.
    pub fn set_token_lifetime(&self, lifetime: Duration) {
        self.state.lock().token_lifetime = lifetime;
    }

    /// Lets the service account request the scope `gmail.imap_admin`.
    pub fn delegate_admin_scope(&self) {
        self.state.lock().delegates_admin_scope = true;
    }

    /// Counts of requests so far.
    pub fn counters(&self) -> MockCounters {
        self.state.lock().counters
    }

    async fn start(provider: Provider) -> MockServer {
        let ((imap, port), (http, http_port)) = (listen().await, listen().await);
        let state = Arc::new(Mutex::new(State {
            provider,
            token_url: format!("http://127.0.0.1:{http_port}/token"),
            accounts: BTreeMap::new(),
            tokens: HashMap::new(),
            token_lifetime: Duration::from_secs(3599),
            delegates_admin_scope: false,
            throttle: None,
            throttled_until: None,
            download_bytes_left: None,
            counters: MockCounters::default(),
        }));
        let mut tasks = JoinSet::new();
        tasks.spawn(accept(imap, state.clone(), session::serve));
        tasks.spawn(accept(http, state.clone(), tokens::serve));
        MockServer { state, port, _tasks: tasks }
    }
}

async fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").await;
    let listener = listener.expect("loopback has a free port");
    let port = listener.local_addr().expect("it is bound").port();
    (listener, port)
}

async fn accept<F>(
    listener: TcpListener,
    state: Arc<Mutex<State>>,
    serve: fn(Connection, Arc<Mutex<State>>) -> F,
) where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let mut sessions = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        let _ = stream.set_nodelay(true);
        sessions.spawn(serve(Connection::new(stream), state.clone()));
    }
}
