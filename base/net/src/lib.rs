//! Network layer of the protocol servers: listeners, connection limits, TLS and a unified stream
//! type.
//!
//! A server binds a [`Listener`] and passes [`serve()`] a function that runs one session. `serve`
//! accepts connections, reads the PROXY header if expected, performs the TLS handshake, enforces
//! limits and the login timeout, gives each session an id and a tracing span, and drains sessions
//! at shutdown:
//!
//! ```text
//! let listener = Listener::bind(&BindAddress::Tcp("[::]:143".parse()?))?;
//! serve(listener, settings, shutdown, move |connection: ClientConnection| session(connection, store.clone())).await;
//! ```
//!
//! Once its ports are bound, the process drops its [`privileges`].
//!
//! For STARTTLS, a session calls [`Stream::start_tls`]. An idle session calls
//! [`Stream::wait_readable`] and holds no buffer while it waits.
//!
//! *Architecture Invariant:* this crate knows no mail protocol; the caller provides the reply for
//! refused clients. No task is spawned for a refused connection.

mod blocking;
mod certificate;
mod clock;
pub mod handshake_signature;
mod http;
mod http_server;
mod http_url;
mod limits;
mod listener;
mod network;
mod not_ready;
pub mod privileges;
pub mod proxy_protocol;
mod registry;
mod reverse_proxy;
mod secret_file;
mod serve;
mod server_trust;
mod session_id;
mod stream;
#[cfg(test)]
mod test_tls;
mod text_file;
mod throttle;
mod tls;
mod tls_provider;
mod trust;
mod unix_client;

pub use blocking::{BlockingPool, PoolOverloaded};
pub use certificate::{
    CertificateExpiry, CertificateFiles, CertificatePem, Certificates, SELF_MADE_ISSUER,
    TlsCertificateError,
};
pub use clock::TlsClock;
pub use http::{
    HttpError, HttpResponse, http_client_builder, new_http_client, new_tls_connector,
    send_http_request,
};
pub use http_server::serve_http;
pub use http_url::HttpUrl;
pub use limits::{
    ConnectionCounts, ConnectionLimiter, ConnectionLimits, ConnectionPermit, ConnectionRefusal,
    ConnectionTotals, ProcessReachability, UserSessionLimiter, UserSessionPermit, client_prefix_of,
};
pub use listener::{BindAddress, InheritedSockets, Listener, SpareListener, remove_stale_socket};
pub use mailrook_supervisor::{ShutdownSignal, ShutdownTrigger};
pub use network::{IpNetwork, IpNetworkError, is_internet_address, is_public_address};
pub use not_ready::refuse_until_ready;
pub use registry::{
    SESSION_END_TIMEOUT, STALLED_COMMANDS_KEPT_MAX, SessionEndMessage, SessionEndMessageError,
    SessionEndReason, SessionEndSignal, SessionEntry, SessionRegistration, SessionRegistry,
    StallReporter, StalledCommand,
};
pub use reverse_proxy::{ProxyConnection, ReverseProxies};
pub use secret_file::{load_secret, loaded_secret_files, read_secret};
pub use serve::{ClientConnection, ListenerSettings, PeerAddress, serve};
pub use server_trust::Trust;
pub use session_id::SessionId;
pub use stream::{Stream, TlsChannelBindings, TlsInfo};
pub use text_file::{EncodingError, decode_text, read_text, read_text_file};
pub use throttle::{
    LoginAttemptFacts, LoginNameHash, LoginThrottle, LoginThrottleSettings, LoginThrottleStats,
    LoginThrottleUpdate, SecretDigest,
};
pub use tls::{TicketKeys, TlsAcceptor, TlsChallenges, TlsError, TlsHandshakeLimits};
pub use tls_provider::tls_provider;
pub use trust::{read_ca_file, trusted_roots};
pub use unix_client::connect_unix;
