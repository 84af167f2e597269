//! Envelope and connection of a message, as hooks see them.

use std::net::IpAddr;

use mailrook_types::{Address, Domain, ReversePath};

/// SMTP client, as known at the first `MAIL` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HookClientInfo {
    /// Address; `None` on a Unix socket.
    pub ip: Option<IpAddr>,
    /// Port; 0 if unknown.
    pub port: u16,
    /// Forward-confirmed reverse DNS name.
    pub name: Option<String>,
    /// Name from the `HELO` or `EHLO` command.
    pub helo: String,
    /// TLS parameters, if the connection is encrypted.
    pub tls: Option<HookTlsInfo>,
    /// Authenticated user.
    pub user: Option<String>,
    /// Host name of this server.
    pub hostname: Domain,
}

/// TLS parameters of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HookTlsInfo {
    /// Protocol version, such as `TLSv1.3`.
    pub version: String,
    /// Cipher suite, such as `TLS_AES_256_GCM_SHA384`.
    pub cipher: String,
}

/// `MAIL` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailFrom {
    /// Reverse path.
    pub reverse_path: ReversePath,
    /// Parameters as sent, such as `SIZE=1000`.
    pub parameters: Vec<String>,
}

/// `RCPT` command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RcptTo {
    /// Recipient.
    pub address: Address,
    /// Parameters as sent, such as `NOTIFY=NEVER`.
    pub parameters: Vec<String>,
}

impl HookClientInfo {
    /// Returns the confirmed host name, or else the address in brackets, as in Sendmail.
    pub(crate) fn display_name(&self) -> String {
        match (&self.name, self.ip) {
            (Some(name), _) => name.clone(),
            (None, Some(ip)) => format!("[{ip}]"),
            (None, None) => "localhost".to_owned(),
        }
    }
}
