//! Settings of the SMTP server, with the reasons for their defaults.

use std::time::Duration;

use mailrook_smtp_proto::{BareNewlinePolicy, limits};
use mailrook_types::{Address, Domain};

use crate::{
    RelayPermission,
    outgoing::SendingLimits,
    policy::{AddressRewriteRule, AuthorAddressPolicy, ClientRateLimits},
};

/// Settings for all endpoints.
#[derive(Clone, Debug)]
pub struct SmtpServerSettings {
    /// Host name in the greeting and in `Received`.
    pub hostname: Domain,
    /// This machine's names in the operating system, which local programs use in addresses.
    pub system_names: Vec<Domain>,
    /// Maximum message size in octets.
    pub size_max: u64,
    /// Maximum number of recipients per message.
    pub rcpt_max: u32,
    /// Maximum number of messages per connection.
    pub mail_max: u32,
    /// Handling of a bare CR or LF in mail from remote hosts. Mail from users and devices is always
    /// normalised.
    pub bare_newlines: BareNewlinePolicy,
    /// Cluster-wide rate limits for one client on port 25.
    pub client_rate_limits: ClientRateLimits,
    /// Author addresses that users may write in the header.
    pub author_policy: AuthorAddressPolicy,
    /// Rules for rewriting addresses.
    pub rewrite_rules: Vec<AddressRewriteRule>,
    /// Limits for each user's mail.
    pub sending_limits: SendingLimits,
    /// Permissions to send without a login. The first that matches the client applies.
    pub relay_permissions: Vec<RelayPermission>,
    /// Address that receives mail for this machine's own users, such as `root`. Default: the postmaster.
    pub local_mail_to: Option<Address>,
    /// Total octets of messages that all sessions may hold in memory. A session that needs more
    /// waits, and after [`SmtpSessionTimeouts::memory`] its message is deferred with 452. One user,
    /// or one unauthenticated network, may hold at most an eighth of the total, or one message of
    /// maximum size.
    pub memory_max: u64,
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
    /// Timeout for reserving memory within [`SmtpServerSettings::memory_max`].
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
            size_max: limits::SIZE_MAX_DEFAULT,
            rcpt_max: limits::RCPT_MAX_DEFAULT,
            mail_max: limits::MAIL_MAX_DEFAULT,
            bare_newlines: BareNewlinePolicy::default(),
            client_rate_limits: ClientRateLimits::default(),
            author_policy: AuthorAddressPolicy::default(),
            rewrite_rules: Vec::new(),
            sending_limits: SendingLimits::default(),
            relay_permissions: Vec::new(),
            local_mail_to: None,
            // 1 GB: twenty concurrent messages of maximum size, or 200,000 typical ones.
            memory_max: 1_000_000_000,
            timeouts: SmtpSessionTimeouts::default(),
        }
    }
}
