//! Autoconfiguration for mail clients, so that users only enter their address and password.
//!
//! Each family of clients has its own format: `autoconfig`, `autodiscover`, `apple_profile`.

pub(crate) mod apple_profile;
pub(crate) mod autoconfig;
pub(crate) mod autodiscover;
mod xml;

use mailrook_types::Domain;

/// Server that mail clients connect to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailServer {
    /// Protocol of the server.
    pub protocol: MailServerProtocol,
    /// Host name, matching the server's certificate.
    pub host: Domain,
    /// TCP port.
    pub port: u16,
    /// TLS mode.
    pub security: ConnectionSecurity,
}

/// Protocol of a [`MailServer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MailServerProtocol {
    /// IMAP.
    Imap,
    /// POP3.
    Pop3,
    /// SMTP submission.
    Submission,
}

/// TLS mode of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionSecurity {
    /// Implicit TLS.
    Tls,
    /// Upgrade with STARTTLS.
    StartTls,
}

/// Returns the first server in the list that supports `protocol`.
fn first_of(servers: &[MailServer], protocol: MailServerProtocol) -> Option<&MailServer> {
    servers.iter().find(|server| server.protocol == protocol)
}

#[cfg(test)]
fn example_servers() -> Vec<MailServer> {
    let server = |protocol, port, security| MailServer {
        protocol,
        host: Domain::parse("mail.example.net").unwrap(),
        port,
        security,
    };
    vec![
        server(MailServerProtocol::Imap, 993, ConnectionSecurity::Tls),
        server(MailServerProtocol::Imap, 143, ConnectionSecurity::StartTls),
        server(MailServerProtocol::Submission, 465, ConnectionSecurity::Tls),
    ]
}
