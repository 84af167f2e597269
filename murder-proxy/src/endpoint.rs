//! Endpoints for mail clients, with their protocol and limits.

use std::{fmt, sync::Arc, time::Duration};

use mailrook_net::{ConnectionLimiter, ConnectionRefusal, IpNetwork, TlsAcceptor};

/// Mail access protocol, with or without implicit TLS (RFC 8314 §3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MailAccessProtocol {
    /// Port 143.
    Imap,
    /// Port 993.
    Imaps,
    /// Port 110.
    Pop3,
    /// Port 995.
    Pop3s,
    /// Port 4190.
    ManageSieve,
}

/// Settings of one port or socket for mail clients.
#[derive(Clone, Debug)]
pub struct MailAccessEndpoint {
    /// Protocol of the endpoint.
    pub protocol: MailAccessProtocol,
    /// Certificate for implicit TLS, STARTTLS or STLS; required for `imaps` and `pop3s`.
    pub tls: Option<TlsAcceptor>,
    /// True if clients on loopback addresses and Unix sockets may send passwords without TLS.
    pub plaintext_login: bool,
    /// Load balancers whose PROXY header is trusted.
    pub proxies: Vec<IpNetwork>,
    /// Connection limits; endpoints may share them.
    pub limiter: Arc<ConnectionLimiter>,
    /// Maximum duration of sessions after a shutdown is requested.
    pub drain_timeout: Duration,
}

impl MailAccessProtocol {
    /// All protocols.
    pub const ALL: [MailAccessProtocol; 5] = [
        MailAccessProtocol::Imap,
        MailAccessProtocol::Imaps,
        MailAccessProtocol::Pop3,
        MailAccessProtocol::Pop3s,
        MailAccessProtocol::ManageSieve,
    ];

    /// Service name in `[listen]`, such as `imaps`.
    pub const fn name(self) -> &'static str {
        match self {
            MailAccessProtocol::Imap => "imap",
            MailAccessProtocol::Imaps => "imaps",
            MailAccessProtocol::Pop3 => "pop3",
            MailAccessProtocol::Pop3s => "pop3s",
            MailAccessProtocol::ManageSieve => "managesieve",
        }
    }

    /// True for implicit TLS, where the handshake precedes the greeting.
    pub const fn has_implicit_tls(self) -> bool {
        matches!(self, MailAccessProtocol::Imaps | MailAccessProtocol::Pop3s)
    }

    /// Reply to a refused connection (RFC 9051 §7.1.5 with RFC 5530; RFC 1939 §3 with RFC 3206;
    /// RFC 5804 §1.2).
    pub fn refusal_reply(self) -> fn(ConnectionRefusal) -> &'static str {
        match self {
            MailAccessProtocol::Imap | MailAccessProtocol::Imaps => refuse_imap,
            MailAccessProtocol::Pop3 | MailAccessProtocol::Pop3s => refuse_pop3,
            MailAccessProtocol::ManageSieve => refuse_managesieve,
        }
    }
}

fn refuse_imap(refusal: ConnectionRefusal) -> &'static str {
    match refusal {
        ConnectionRefusal::TooManyConnections => {
            "* BYE [UNAVAILABLE] Too many connections, try again later\r\n"
        }
        ConnectionRefusal::TooManyFromAddress => {
            "* BYE [LIMIT] Too many connections from your address\r\n"
        }
        ConnectionRefusal::NotReady => {
            "* BYE [UNAVAILABLE] Server is not ready, try again later\r\n"
        }
    }
}

fn refuse_pop3(refusal: ConnectionRefusal) -> &'static str {
    match refusal {
        ConnectionRefusal::TooManyConnections => {
            "-ERR [SYS/TEMP] Too many connections, try again later\r\n"
        }
        ConnectionRefusal::TooManyFromAddress => {
            "-ERR [SYS/TEMP] Too many connections from your address\r\n"
        }
        ConnectionRefusal::NotReady => "-ERR [SYS/TEMP] Server is not ready, try again later\r\n",
    }
}

fn refuse_managesieve(refusal: ConnectionRefusal) -> &'static str {
    match refusal {
        ConnectionRefusal::TooManyConnections => {
            "BYE (TRYLATER) \"Too many connections, try again later\"\r\n"
        }
        ConnectionRefusal::TooManyFromAddress => {
            "BYE (TRYLATER) \"Too many connections from your address\"\r\n"
        }
        ConnectionRefusal::NotReady => {
            "BYE (TRYLATER) \"Server is not ready, try again later\"\r\n"
        }
    }
}

impl fmt::Display for MailAccessProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
