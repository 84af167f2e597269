//! Address and connection settings of a server.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use crate::Trust;

/// A server's host and port, with all settings that are needed before the login.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// Host name, or IP address without brackets.
    pub host: String,
    /// TCP port.
    pub port: u16,
    /// Use of TLS.
    pub security: Security,
    /// Name to verify the certificate against, if it differs from `host`.
    pub tls_name: Option<String>,
    /// Forwarding of the proxied client's address to the server.
    pub forwarding: Forwarding,
    /// Time limits.
    pub timeouts: Timeouts,
}

/// TLS mode. A connection never falls back to another mode.
#[derive(Clone, Debug)]
pub enum Security {
    /// Implicit TLS (RFC 8314 §3).
    Tls(Trust),
    /// STARTTLS, which must succeed.
    StartTls(Trust),
    /// No TLS.
    Plaintext,
}

/// Method of passing a proxied client's address to the server.
#[derive(Clone, Debug, Default)]
pub enum Forwarding {
    /// The server sees only our address.
    #[default]
    None,
    /// Dovecot's method: `ID` in IMAP, `XCLIENT` in POP3 and ManageSieve, each only if it is
    /// announced.
    Xclient(Origin),
    /// A PROXY protocol version 1 header at the start of the connection.
    ProxyProtocol(Origin),
}

/// The connection of a proxied client.
#[derive(Clone, Debug)]
pub struct Origin {
    /// The client's address.
    pub client: SocketAddr,
    /// Local address that the client connected to.
    pub server: SocketAddr,
    /// Our session id, for the server's log. Only letters and digits are sent.
    pub session_id: String,
    /// Number of proxy hops that the session has left.
    pub ttl: u32,
}

/// Time limits of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// Timeout for everything before the login: DNS, TCP, TLS and the greeting.
    pub connect: Duration,
    /// Timeout for a single read or write. A transfer that makes progress may take any time.
    pub io: Duration,
}

impl Default for Timeouts {
    /// A server may need minutes to index a large mailbox when it is first opened.
    fn default() -> Timeouts {
        Timeouts { connect: Duration::from_secs(30), io: Duration::from_secs(300) }
    }
}

impl Endpoint {
    /// Creates an endpoint with default timeouts and no forwarding.
    pub fn new(host: impl Into<String>, port: u16, security: Security) -> Endpoint {
        Endpoint {
            host: host.into(),
            port,
            security,
            tls_name: None,
            forwarding: Forwarding::None,
            timeouts: Timeouts::default(),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl Origin {
    /// Formats the PROXY header (<https://www.haproxy.org/download/2.9/doc/proxy-protocol.txt>
    /// §2.1).
    pub(crate) fn proxy_header(&self) -> String {
        mailrook_net::proxy_protocol::v1_header(self.client, self.server)
    }

    /// Formats the XCLIENT command for POP3 and ManageSieve, without its line end.
    pub(crate) fn xclient(&self) -> String {
        let (ip, port, session) = (self.client_ip(), self.client.port(), self.session());
        let ttl = self.ttl;
        format!("XCLIENT ADDR={ip} PORT={port} SESSION={session} TTL={ttl}")
    }

    /// Formats the IMAP ID command (RFC 2971), without tag and line end.
    pub(crate) fn id(&self) -> String {
        let (ip, port, session) = (self.client_ip(), self.client.port(), self.session());
        let ttl = self.ttl;
        format!(
            "ID (\"x-originating-ip\" \"{ip}\" \"x-originating-port\" \"{port}\" \
             \"x-session-id\" \"{session}\" \"x-proxy-ttl\" \"{ttl}\")"
        )
    }

    fn client_ip(&self) -> IpAddr {
        self.client.ip().to_canonical()
    }

    fn session(&self) -> String {
        let chars = self.session_id.chars();
        chars.filter(char::is_ascii_alphanumeric).collect()
    }
}
