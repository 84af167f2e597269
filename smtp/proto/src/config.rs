//! Settings of a server session.

use mailrook_types::Domain;

use crate::limits;

/// Service that a port provides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SmtpServiceKind {
    /// Inbound mail from remote hosts: SMTP on port 25 (RFC 5321).
    Mx,
    /// Mail from users: submission on ports 587 and 465 (RFC 6409).
    Submission,
    /// Mail from a local MTA: LMTP (RFC 2033), with one reply per recipient.
    Lmtp,
}

/// Treatment of a message with a bare CR or LF, which RFC 5321 §2.3.8 forbids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BareNewlinePolicy {
    /// Reads the entire message, then rejects it with 550 5.6.11.
    #[default]
    Refuse,
    /// Replaces each bare CR or LF with `<CR><LF>`. The replacement never counts as part of the
    /// end-of-data sequence.
    Normalise,
}

/// Settings of a server session: limits and offered extensions. All sessions of a listener share them.
#[derive(Clone, Debug)]
pub struct SmtpSessionConfig {
    /// Service of the port.
    pub service: SmtpServiceKind,
    /// Host name in the greeting (RFC 5321 §4.2).
    pub hostname: Domain,
    /// Maximum message size in octets (RFC 1870).
    pub size_max: u64,
    /// Maximum number of recipients per message (RFC 9422 RCPTMAX).
    pub rcpt_max: u32,
    /// Maximum number of messages per connection (RFC 9422 MAILMAX).
    pub mail_max: u32,
    /// Offers STARTTLS on connections without TLS (RFC 3207).
    pub starttls: bool,
    /// Rejects MAIL before AUTH (RFC 6409 §4.3).
    pub auth_required: bool,
    /// SASL mechanisms under TLS, in order of preference. Empty: AUTH is not offered.
    pub mechanisms_tls: Vec<String>,
    /// SASL mechanisms without TLS.
    pub mechanisms_plaintext: Vec<String>,
    /// Offers the DSN extension (RFC 3461).
    pub dsn: bool,
    /// Offers REQUIRETLS under TLS (RFC 8689). A server that accepts such a message must honour it.
    pub require_tls: bool,
    /// Treatment of a bare CR or LF in a message.
    pub bare_newlines: BareNewlinePolicy,
    /// Accepts MAIL without HELO, and MAIL parameters without EHLO, for the site's own devices.
    pub hello_optional: bool,
    /// Keywords to omit from the EHLO reply. Hidden CHUNKING, DSN and SMTPUTF8 are also refused.
    pub hidden_extensions: Vec<&'static str>,
}

impl SmtpSessionConfig {
    /// Defaults for a service: no TLS, no AUTH.
    pub fn new(service: SmtpServiceKind, hostname: Domain) -> SmtpSessionConfig {
        SmtpSessionConfig {
            service,
            hostname,
            size_max: limits::SIZE_MAX_DEFAULT,
            rcpt_max: limits::RCPT_MAX_DEFAULT,
            mail_max: limits::MAIL_MAX_DEFAULT,
            starttls: false,
            auth_required: false,
            mechanisms_tls: Vec::new(),
            mechanisms_plaintext: Vec::new(),
            dsn: false,
            require_tls: false,
            bare_newlines: BareNewlinePolicy::default(),
            hello_optional: false,
            hidden_extensions: Vec::new(),
        }
    }

    pub(crate) fn hides(&self, keyword: &str) -> bool {
        self.hidden_extensions.contains(&keyword)
    }

    pub(crate) fn offers_dsn(&self) -> bool {
        self.dsn && !self.hides("DSN")
    }

    /// SASL mechanisms for a connection with or without TLS.
    pub(crate) fn mechanisms(&self, tls: bool) -> &[String] {
        if tls { &self.mechanisms_tls } else { &self.mechanisms_plaintext }
    }
}
