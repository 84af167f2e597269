//! Table `[smtp]`: limits of SMTP and LMTP.

use mailrook_net::IpNetwork;
use serde::Serialize;

use super::{
    ConnectionsConfig, HiddenExtension,
    declaration::{defaults, settings},
    value::{ByteSize, choice, number, size, string_list},
};

settings! {
    /// Limits of SMTP and LMTP.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct SmtpConfig(connections: &ConnectionsConfig) for Plain("smtp") {
        /// Maximum message size. A reload applies a new value only if it fits the memory that
        /// was set aside at startup.
        message_size_max: ByteSize = "50MB", size("64KB", "1GB"), reloadable, agree(Front);
        // RFC 5321 §4.5.3.1.8: at least 100.
        /// Maximum number of recipients per message.
        recipients_max: u64 = 1000, number(100, 10_000), reloadable, agree(Front);
        /// Maximum number of messages per connection.
        messages_per_connection_max: u64 = 10000, number(1, 1_000_000), reloadable;
        /// Handling of a bare CR or LF, which is invalid in mail: `"refuse"` rejects the message,
        /// `"normalise"` converts it to CRLF. Mail from users and devices is always normalised.
        bare_newlines: BareNewlineConfig = "refuse", choice(BARE_NEWLINES),
            reloadable, agree(Front);
        /// EHLO keywords to [hide](../guides/accounts/mail-clients.md) from all SMTP clients, or
        /// with `for` from an address or network.
        hidden_extensions: Vec<HiddenExtension<IpNetwork>>, string_list(HiddenExtension::parse_smtp),
            reloadable, agree(Front), example(["LIMITS", "CHUNKING for 192.0.2.0/24"]);
        // With the per-address limit as default, a client gains nothing by using several nodes.
        /// Maximum concurrent connections from one client to port 25, cluster-wide; 0 means no
        /// limit. For this and the next two limits, a client is an IPv4 address or an IPv6 /64. A
        /// client over a limit is deferred, never rejected; networks in `connections.exempt` are
        /// not limited.
        client_connections_max: u64, number(0, 10_000_000), agree(Front),
            default_is("`connections.per_address_max`"), shown(2000)
            => |_| connections.per_address_max;
        /// Maximum messages per client and minute on port 25, cluster-wide. The default, 0, means
        /// no limit, because large providers send thousands of messages a minute from one address.
        client_messages_per_minute: u64 = 0, number(0, 10_000_000), agree(Front);
        /// Maximum total recipients per client and minute on port 25, cluster-wide; 0 means no
        /// limit.
        client_recipients_per_minute: u64 = 0, number(0, 10_000_000), agree(Front);
    }
}

impl Default for SmtpConfig {
    fn default() -> SmtpConfig {
        defaults(|section| SmtpConfig::read(section, &ConnectionsConfig::default()))
    }
}

/// Handling of a bare CR or LF in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BareNewlineConfig {
    /// Rejects the message.
    Refuse,
    /// Converts the bare CR or LF to CRLF.
    Normalise,
}

const BARE_NEWLINES: &[(&str, BareNewlineConfig)] =
    &[("refuse", BareNewlineConfig::Refuse), ("normalise", BareNewlineConfig::Normalise)];
