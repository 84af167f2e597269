//! Table `[smtp]`: limits of SMTP and LMTP.

use serde::Serialize;

use super::{
    ConnectionsConfig,
    reader::TableReader,
    value::{self, ByteSize},
};

/// Limits of SMTP and LMTP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SmtpConfig {
    /// Maximum message size.
    pub message_size_max: ByteSize,
    /// Maximum recipients per message.
    pub recipients_max: u64,
    /// Maximum messages per connection.
    pub messages_per_connection_max: u64,
    /// Handling of a bare CR or LF.
    pub bare_newlines: BareNewlineConfig,
    /// Memory limit for buffered messages, shared by all sessions.
    pub memory_max: ByteSize,
    /// Maximum connections per client on port 25, cluster-wide; 0 means no limit.
    pub client_connections_max: u64,
    /// Maximum messages per client and minute on port 25, cluster-wide; 0 means no limit.
    pub client_messages_per_minute: u64,
    /// Maximum total recipients in the same period; 0 means no limit.
    pub client_recipients_per_minute: u64,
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

pub(super) fn read(section: &TableReader<'_, '_>, connections: &ConnectionsConfig) -> SmtpConfig {
    let newlines = &[
        ("refuse", BareNewlineConfig::Refuse),
        ("normalise", BareNewlineConfig::Normalise),
    ];
    let smtp = SmtpConfig {
        message_size_max: section.get_or(
            "message_size_max",
            ByteSize(50_000_000),
            value::size("64KB", "1GB"),
        ),
        // RFC 5321 §4.5.3.1.8: at least 100.
        recipients_max: section.get_or("recipients_max", 1000, value::number(100, 10_000)),
        messages_per_connection_max: section.get_or(
            "messages_per_connection_max",
            10_000,
            value::number(1, 1_000_000),
        ),
        bare_newlines: section.get_or(
            "bare_newlines",
            BareNewlineConfig::Refuse,
            value::choice(newlines),
        ),
        memory_max: section.get_or(
            "memory_max",
            ByteSize(1_000_000_000),
            value::size("64MB", "1TB"),
        ),
        // Defaults to the per-address limit, so a client gains nothing by connecting to several
        // nodes.
        client_connections_max: section.get_or(
            "client_connections_max",
            connections.per_address_max,
            value::number(0, 10_000_000),
        ),
        // A large provider sends thousands of messages a minute from one address.
        client_messages_per_minute: section.get_or(
            "client_messages_per_minute",
            0,
            value::number(0, 10_000_000),
        ),
        client_recipients_per_minute: section.get_or(
            "client_recipients_per_minute",
            0,
            value::number(0, 10_000_000),
        ),
    };
    section.report_unknown_keys();
    smtp
}
