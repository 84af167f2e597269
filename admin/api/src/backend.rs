//! External back ends: other mail servers that hold the mail of some users.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Secret;

/// Changes to the settings of a back end. Omitted settings are left unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct BackendChange {
    pub imap: Option<BackendServer>,
    pub pop3: Option<BackendServer>,
    pub managesieve: Option<BackendServer>,
    pub delivery: Option<BackendDeliveryTarget>,
    /// True to verify each recipient with the delivery server. Defaults to true for a new server.
    pub verify_recipients: Option<bool>,
    /// Trusted certificates in PEM, in place of the system's CAs.
    pub ca: Option<String>,
    /// Host name to expect in the TLS certificates of the back end's servers.
    pub tls_name: Option<String>,
    pub client_address: Option<ClientAddressMethod>,
    /// Login name template: `%u` is the address, `%n` its local part and `%d` its domain.
    pub login_format: Option<String>,
    pub credentials: Option<BackendLogin>,
    /// Settings to remove before the other changes are applied.
    pub unset: Vec<BackendSetting>,
}

/// Address of one of a back end's servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BackendServer {
    /// Host name or IP address; for LMTP also the path of a Unix socket, with port 0 and `plaintext`.
    pub host: String,
    pub port: u16,
    pub security: BackendSecurity,
}

/// Encryption of connections to a back end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum BackendSecurity {
    /// Implicit TLS.
    Tls,
    /// Mandatory STARTTLS.
    StartTls,
    /// No encryption.
    Plaintext,
}

/// Destination of the mail for a back end's users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum BackendDeliveryTarget {
    Lmtp(BackendServer),
    Smtp(BackendServer),
    /// The MX hosts of the given domain that have a higher priority than this cluster.
    BackupMx(mailrook_types::Domain),
}

/// Method of passing the client's IP address to a back end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ClientAddressMethod {
    /// IMAP ID or XCLIENT, if the server announces it
    Xclient,
    /// A PROXY protocol header on every connection
    ProxyProtocol,
    /// Do not pass on the client's address
    Off,
}

/// Credentials with which the cluster can log in to a back end as any user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum BackendLogin {
    Master {
        user: String,
        password: Secret,
        /// Master login format: `plain`, `user*master` with any separator, or `master\user`.
        format: String,
    },
    /// XOAUTH2 with the client credentials grant.
    Microsoft { token_url: String, client_id: String, client_secret: Secret },
    /// XOAUTH2 with a service account.
    Google { token_url: String, client_email: String, private_key: Secret },
}

/// Optional setting of a back end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum BackendSetting {
    Imap,
    Pop3,
    Managesieve,
    Delivery,
    Ca,
    TlsName,
    Credentials,
}

/// A back end, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackendInfo {
    pub name: String,
    pub imap: Option<BackendServer>,
    pub pop3: Option<BackendServer>,
    pub managesieve: Option<BackendServer>,
    pub delivery: Option<BackendDeliveryTarget>,
    pub verify_recipients: bool,
    /// True if the back end is configured with its own trusted CA certificates.
    pub own_ca: bool,
    pub tls_name: Option<String>,
    pub client_address: ClientAddressMethod,
    pub login_format: String,
    /// Description of the master or OAuth credentials.
    pub credentials: Option<String>,
    /// Number of accounts that the back end hosts.
    pub accounts: u64,
    /// Number of domains whose unknown users are routed to the back end.
    pub domains: u64,
}

/// External back end that hosts an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AccountHomeInfo {
    pub backend: String,
    /// Login name at the back end, if it does not follow the back end's format.
    pub login: Option<String>,
    /// True during a cutover or rollback.
    pub switching: bool,
}

/// Formats the server address in the syntax that the command line accepts.
impl fmt::Display for BackendServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = match self.security {
            BackendSecurity::Tls => "tls",
            BackendSecurity::StartTls => "starttls",
            BackendSecurity::Plaintext => "plaintext",
        };
        match self.host.contains(':') {
            _ if self.host.starts_with('/') => write!(f, "unix:{}", self.host),
            true => write!(f, "{scheme}://[{}]:{}", self.host, self.port),
            false => write!(f, "{scheme}://{}:{}", self.host, self.port),
        }
    }
}

impl fmt::Display for AccountHomeInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "back end {}", self.backend)?;
        if let Some(login) = &self.login {
            write!(f, ", as {login}")?;
        }
        f.write_str(if self.switching { " (switching)" } else { "" })
    }
}
