//! Settings of the SMTP server, with the reasons for their defaults.

use std::time::Duration;

use mailrook_config::{RewriteConfig, SmtpClientConfig, SmtpConfig, SubmissionConfig};
use mailrook_types::{Address, Domain};

use crate::outgoing::SendingLimits;

/// Settings for all endpoints.
#[derive(Clone, Debug)]
pub struct SmtpServerSettings {
    /// Host name in the greeting and in `Received`.
    pub hostname: Domain,
    /// This machine's names in the operating system, which local programs use in addresses.
    pub system_names: Vec<Domain>,
    /// Table `[smtp]`.
    pub smtp: SmtpConfig,
    /// Default sending limits of users.
    pub submission: SubmissionConfig,
    /// Rules for rewriting addresses.
    pub rewrite_rules: Vec<RewriteConfig>,
    /// Client table. The first entry that matches a client applies.
    pub clients: Vec<SmtpClientConfig>,
    /// Address that receives mail for this machine's own users, such as `root`. Default: the postmaster.
    pub local_mail_to: Option<Address>,
    /// Timeouts of a session.
    pub timeouts: SmtpSessionTimeouts,
}

/// Timeouts of a session.
#[derive(Clone, Copy, Debug)]
pub struct SmtpSessionTimeouts {
    /// Timeout for the next command: at least 5 minutes (RFC 5321 §4.5.3.2.7).
    pub command: Duration,
    /// Timeout for further message data. RFC 5321 §4.5.3.2.5 gives the client 3 minutes per block.
    pub text: Duration,
    /// Timeout for an entire message: 1 hour is enough for 50 MB at 15 KB/s.
    pub message: Duration,
    /// Timeout for writing a reply to the client.
    pub reply: Duration,
    /// Time without progress in the memory pool after which a waiting message is deferred.
    pub memory: Duration,
    /// Timeout for the filter to evaluate a connection or a command.
    pub filter_step: Duration,
    /// Timeout for the filter's verdict on a message. Under RFC 5321 §4.5.3.2.6, the client waits
    /// 10 minutes.
    pub filter_message: Duration,
}

impl Default for SmtpSessionTimeouts {
    fn default() -> SmtpSessionTimeouts {
        SmtpSessionTimeouts {
            command: Duration::from_secs(300),
            text: Duration::from_secs(300),
            message: Duration::from_secs(3600),
            reply: Duration::from_secs(300),
            memory: Duration::from_secs(30),
            filter_step: Duration::from_secs(30),
            filter_message: Duration::from_secs(120),
        }
    }
}

impl SmtpServerSettings {
    /// Creates the default settings for this host name.
    pub fn new(hostname: Domain) -> SmtpServerSettings {
        SmtpServerSettings {
            hostname,
            system_names: Vec::new(),
            smtp: SmtpConfig::default(),
            submission: SubmissionConfig::default(),
            rewrite_rules: Vec::new(),
            clients: Vec::new(),
            local_mail_to: None,
            timeouts: SmtpSessionTimeouts::default(),
        }
    }

    /// Returns the limits for each user's mail.
    pub fn sending_limits(&self) -> SendingLimits {
        SendingLimits::from(&self.submission)
    }
}
