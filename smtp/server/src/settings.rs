//! Settings of the SMTP server, with the reasons for their defaults.

use std::time::Duration;

use mailrook_smtp_proto::{BareNewlinePolicy, limits};
use mailrook_types::{Address, Domain};

use crate::{
    RelayPermission,
    outgoing::SendingLimits,
    policy::{AddressRewriteRule, AuthorAddressPolicy, ClientRateLimits, HelloPolicy},
};

/// Settings for all endpoints.
#[derive(Clone, Debug)]
pub struct SmtpServerSettings {
    /// Host name in the greeting and in `Received`.
    pub hostname: Domain,
    /// Names that the operating system has for this machine, from which programs build addresses.
    pub system_names: Vec<Domain>,
    /// The largest message in octets.
    pub size_max: u64,
    /// Recipients of one message.
    pub rcpt_max: u32,
    /// Messages on one connection.
    pub mail_max: u32,
    /// Treatment of a bare CR or LF in mail from other systems. That of users and devices is always normalised.
    pub bare_newlines: BareNewlinePolicy,
    /// Requirements for the name in HELO on port 25.
    pub hello_policy: HelloPolicy,
    /// Rate limits for one client of port 25, at all front ends together.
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
    /// Octets of messages that all sessions together may hold in memory. A session that needs more waits, and after
    /// [`SmtpSessionTimeouts::memory`] its message is deferred with 452. The sessions of one user, or of one network
    /// without a login, hold at most an eighth of it, or one message of the largest size.
    pub memory_max: u64,
    /// Timeouts of a session.
    pub timeouts: SmtpSessionTimeouts,
}

/// Timeouts of a session.
#[derive(Clone, Copy, Debug)]
pub struct SmtpSessionTimeouts {
    /// Next command: at least 5 minutes (RFC 5321 §4.5.3.2.7).
    pub command: Duration,
    /// More text of a message. RFC 5321 §4.5.3.2.5 gives the client 3 minutes for a block.
    pub text: Duration,
    /// The whole message: 1 hour is enough for 50 MB at 15 KB/s.
    pub message: Duration,
    /// Sending of a reply, until the client takes it.
    pub reply: Duration,
    /// Memory within [`SmtpServerSettings::memory_max`].
    pub memory: Duration,
    /// Filter step for a connection or a command.
    pub filter_step: Duration,
    /// Filter verdict on a message. RFC 5321 §4.5.3.2.6 has the client wait for 10 minutes.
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
    /// Defaults for a host name.
    pub fn new(hostname: Domain) -> SmtpServerSettings {
        SmtpServerSettings {
            hostname,
            system_names: Vec::new(),
            size_max: limits::SIZE_MAX_DEFAULT,
            rcpt_max: limits::RCPT_MAX_DEFAULT,
            mail_max: limits::MAIL_MAX_DEFAULT,
            bare_newlines: BareNewlinePolicy::default(),
            hello_policy: HelloPolicy::default(),
            client_rate_limits: ClientRateLimits::default(),
            author_policy: AuthorAddressPolicy::default(),
            rewrite_rules: Vec::new(),
            sending_limits: SendingLimits::default(),
            relay_permissions: Vec::new(),
            local_mail_to: None,
            // 1 GB: twenty messages of the largest size at once, or 200,000 of the usual one.
            memory_max: 1_000_000_000,
            timeouts: SmtpSessionTimeouts::default(),
        }
    }
}
