//! Settings of a client connection: protocol, TLS, login, timeouts.

use std::{fmt, net::IpAddr, time::Duration};

use mailrook_types::Domain;
use zeroize::Zeroizing;

/// Protocol that the remote speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemoteProtocol {
    /// SMTP (RFC 5321).
    Smtp,
    /// LMTP (RFC 2033), with one reply for each recipient.
    Lmtp,
}

/// Security of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionSecurity {
    /// Plaintext.
    Off,
    /// Encrypted, but the remote host is not authenticated.
    Unverified,
    /// Encrypted, and the remote host is authenticated (by DANE, MTA-STS, or a relay host's
    /// certificate).
    Verified,
}

/// Use of STARTTLS (RFC 3207).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartTlsPolicy {
    /// Not used.
    Never,
    /// Used when offered. If the remote host offers STARTTLS and then rejects it, mail is sent in
    /// plaintext (RFC 7435).
    Opportunistic,
    /// Required: nothing is sent without it.
    Required,
}

/// Credentials for a relay host. They are only sent over TLS.
#[derive(Clone)]
pub struct SmtpCredentials {
    /// User name.
    pub user: String,
    /// Password. It is wiped after use and never logged.
    pub password: Zeroizing<String>,
}

impl fmt::Debug for SmtpCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(…)")
    }
}

/// Settings of one client connection.
#[derive(Clone, Debug)]
pub struct SmtpClientConfig {
    /// Protocol that the remote speaks.
    pub protocol: RemoteProtocol,
    /// HELO name: the name of this host (RFC 5321 §4.1.4).
    pub hostname: Domain,
    /// Security of the connection when it is opened.
    pub tls: ConnectionSecurity,
    /// Use of STARTTLS on a connection that starts in plaintext.
    pub starttls: StartTlsPolicy,
    /// Credentials. If set, no message is sent until authentication has succeeded.
    pub credentials: Option<SmtpCredentials>,
    /// Address of the original client, which is passed on if the remote offers
    /// [XCLIENT](https://www.postfix.org/XCLIENT_README.html).
    pub original_client: Option<IpAddr>,
    /// Uses BDAT when the remote offers it.
    pub chunking: bool,
    /// Timeouts for the remote's replies.
    pub timeouts: SmtpClientTimeouts,
}

impl SmtpClientConfig {
    /// Settings for port 25 with opportunistic TLS.
    pub fn new(protocol: RemoteProtocol, hostname: Domain) -> SmtpClientConfig {
        SmtpClientConfig {
            protocol,
            hostname,
            tls: ConnectionSecurity::Off,
            starttls: StartTlsPolicy::Opportunistic,
            credentials: None,
            original_client: None,
            chunking: true,
            timeouts: SmtpClientTimeouts::default(),
        }
    }
}

/// Timeouts for the remote's replies. The defaults are those of RFC 5321 §4.5.3.2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SmtpClientTimeouts {
    /// Timeout for the greeting: 5 minutes (§4.5.3.2.1).
    pub greeting: Duration,
    /// Timeout for EHLO, RSET, STARTTLS with its handshake, and AUTH: 5 minutes, as for MAIL. The
    /// RFC gives no value for them.
    pub command: Duration,
    /// Timeout for the reply to MAIL: 5 minutes (§4.5.3.2.2).
    pub mail: Duration,
    /// Timeout for the reply to RCPT: 5 minutes (§4.5.3.2.3).
    pub rcpt: Duration,
    /// Timeout for the 354 reply to DATA: 2 minutes (§4.5.3.2.4).
    pub data: Duration,
    /// Timeout for sending a block of data, or for the reply to a non-final BDAT: 3 minutes
    /// (§4.5.3.2.5).
    pub data_block: Duration,
    /// Timeout for the reply to the final dot or BDAT LAST: 10 minutes (§4.5.3.2.6).
    pub end_of_message: Duration,
    /// Timeout for the reply to QUIT: 10 seconds, as nothing depends on it.
    pub quit: Duration,
}

impl Default for SmtpClientTimeouts {
    fn default() -> SmtpClientTimeouts {
        let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
        SmtpClientTimeouts {
            greeting: minutes(5),
            command: minutes(5),
            mail: minutes(5),
            rcpt: minutes(5),
            data: minutes(2),
            data_block: minutes(3),
            end_of_message: minutes(10),
            quit: Duration::from_secs(10),
        }
    }
}
