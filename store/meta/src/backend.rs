//! External back ends: other mail servers that hold the mail of some of the cluster's users.

use std::{fmt, path::Path};

use mailrook_types::Address;
use serde::{Deserialize, Serialize};

/// Maximum number of external back ends: enough for a relay with one back end per customer.
pub const BACKENDS_MAX: u64 = 1000;

/// Maximum encoded size of a back end, with its CA certificates and credentials.
pub const BACKEND_BYTES_MAX: usize = 64 << 10;

/// Maximum length of a back end's name.
pub const BACKEND_NAME_BYTES_MAX: usize = 64;

/// Maximum length of a login name at a back end: that of an address (RFC 5321 §4.5.3.1).
pub const BACKEND_LOGIN_BYTES_MAX: usize = 320;

/// External back end, as stored in the directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendRecord {
    /// The administrator's settings.
    pub backend: Backend,
    /// Version of the settings. It increases with every change, and is never reused.
    pub epoch: u64,
    /// Number of accounts whose mail is on this back end, including accounts that are switching to
    /// or from it.
    pub accounts: u64,
    /// Number of domains whose unknown users are routed to this back end.
    pub domains: u64,
}

/// Settings of an external back end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    /// Unique name, of lower-case ASCII letters, digits, `.`, `-` and `_`.
    pub name: String,
    /// IMAP server, for proxied logins and migration.
    pub imap: Option<BackendEndpoint>,
    /// POP3 server.
    pub pop3: Option<BackendEndpoint>,
    /// ManageSieve server.
    pub managesieve: Option<BackendEndpoint>,
    /// Server that accepts mail for the back end's users.
    pub delivery: Option<BackendDelivery>,
    /// Trusted CA certificates in PEM, used instead of the system's CAs.
    pub ca_pem: Option<String>,
    /// Name that the servers' certificates must match, instead of each endpoint's host name.
    pub tls_name: Option<String>,
    /// Method of forwarding the client's IP address.
    pub client_address: ClientAddressForwarding,
    /// Template of login names: `%u` is the address, `%n` its local part, `%d` its domain and `%%`
    /// a percent sign.
    pub login_format: String,
    /// Credentials with which the cluster can log in as any user.
    pub credentials: Option<BackendCredentials>,
}

/// Address of one of a back end's servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendEndpoint {
    /// Host name, or IP address without brackets; for LMTP also the absolute path of a Unix socket.
    pub host: String,
    /// TCP port; 0 for a Unix socket.
    pub port: u16,
    /// Encryption of the connection.
    pub tls: BackendTls,
}

/// Encryption of connections to a back end. With TLS, the certificate is always verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackendTls {
    /// Implicit TLS: the handshake precedes the greeting (RFC 8314 §3).
    Implicit,
    /// STARTTLS or STLS is required.
    StartTls,
    /// No encryption.
    Plaintext,
}

/// Server that accepts mail for a back end's users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendDelivery {
    /// Protocol of the server.
    pub protocol: DeliveryProtocol,
    /// Address of the server.
    pub endpoint: BackendEndpoint,
    /// True to ask the server whether a recipient exists before accepting mail for it.
    pub verify_recipients: bool,
}

/// Protocol for delivery to a back end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveryProtocol {
    /// LMTP (RFC 2033).
    Lmtp,
    /// SMTP (RFC 5321).
    Smtp,
    /// SMTP as a backup MX (RFC 5321 §5.1). The endpoint's host is a mail domain, and the servers
    /// are those of its MX hosts that are more preferred than this cluster. TLS follows the
    /// domain's DANE and MTA-STS policies, not the endpoint.
    BackupMx,
}

/// Method of forwarding the client's IP address to a back end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientAddressForwarding {
    /// IMAP `ID` or `XCLIENT`, if the server announces it.
    InBand,
    /// Every connection begins with a PROXY protocol header, including connections that have no
    /// client.
    ProxyProtocol,
    /// The address is not forwarded.
    Off,
}

/// Credentials with which the cluster can log in to a back end as any user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackendCredentials {
    /// A master user or administrator.
    Master {
        /// Name of the master user.
        user: String,
        /// Password of the master user.
        password: BackendSecret,
        /// Syntax for specifying the user on whose behalf the master logs in.
        style: MasterLoginStyle,
    },
    /// XOAUTH2 with the client credentials grant (RFC 6749 §4.4), as for Microsoft 365.
    OAuthClient {
        /// Token endpoint.
        token_url: String,
        /// Id of the application.
        client_id: String,
        /// Secret of the application.
        client_secret: BackendSecret,
    },
    /// XOAUTH2 with a signed assertion for each user (RFC 7523 §2.1), as for Google Workspace.
    OAuthServiceAccount {
        /// Token endpoint.
        token_url: String,
        /// Issuer of the assertions.
        client_email: String,
        /// RSA key in PEM.
        private_key: BackendSecret,
    },
}

/// Syntax with which a master user specifies the user on whose behalf it logs in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MasterLoginStyle {
    /// SASL PLAIN with the user as authorization identity (RFC 4616 §2): Dovecot and Cyrus.
    Authzid,
    /// `user*master`, with this separator: Dovecot's `auth_master_user_separator`.
    UserFirst(char),
    /// `master\user`, with this separator: Exchange.
    MasterFirst(char),
}

/// Password or key for a back end. Its `Debug` output does not show it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackendSecret(String);

impl Backend {
    /// Returns a back end with default settings and no servers.
    pub fn new(name: impl Into<String>) -> Backend {
        Backend {
            name: name.into(),
            imap: None,
            pop3: None,
            managesieve: None,
            delivery: None,
            ca_pem: None,
            tls_name: None,
            client_address: ClientAddressForwarding::InBand,
            login_format: "%u".to_owned(),
            credentials: None,
        }
    }

    /// Forms the login name of `address` from [`Backend::login_format`]. For an account, use
    /// [`ExternalHome::login_name`](crate::ExternalHome::login_name).
    pub fn login_name(&self, address: &Address) -> String {
        let (local, domain) = (address.local.as_str(), address.domain.as_str());
        let expand = |part: &str| {
            let mut pieces = part.split('%');
            let mut name = pieces.next().unwrap_or_default().to_owned();
            for piece in pieces {
                match piece.split_at_checked(1) {
                    Some(("u", rest)) => name.extend([local, "@", domain, rest]),
                    Some(("n", rest)) => name.extend([local, rest]),
                    Some(("d", rest)) => name.extend([domain, rest]),
                    _ => name.extend(["%", piece]),
                }
            }
            name
        };
        let parts: Vec<String> = self.login_format.split("%%").map(expand).collect();
        parts.join("%")
    }

    /// Name that the certificate of `endpoint` must match.
    pub fn tls_name_of<'a>(&'a self, endpoint: &'a BackendEndpoint) -> &'a str {
        self.tls_name.as_deref().unwrap_or(&endpoint.host)
    }

    /// True if the back end has a server for mail clients.
    pub fn takes_logins(&self) -> bool {
        self.imap.is_some() || self.pop3.is_some() || self.managesieve.is_some()
    }
}

impl BackendRecord {
    /// True if an account or a domain refers to this back end.
    pub fn is_in_use(&self) -> bool {
        self.accounts + self.domains > 0
    }
}

impl BackendEndpoint {
    /// Path of the Unix socket, unless the server is reached by TCP.
    pub fn socket(&self) -> Option<&Path> {
        self.host.starts_with('/').then(|| Path::new(&self.host))
    }
}

/// Prints `unix:path` or `host:port`, with brackets around an IPv6 address.
impl fmt::Display for BackendEndpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            _ if self.socket().is_some() => write!(f, "unix:{}", self.host),
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl BackendSecret {
    /// Wraps a password or key.
    pub fn new(secret: impl Into<String>) -> BackendSecret {
        BackendSecret(secret.into())
    }

    /// The password or key itself.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for BackendSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BackendSecret(..)")
    }
}
