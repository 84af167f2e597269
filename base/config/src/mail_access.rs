//! Tables `[imap]` and `[pop3]`.

use serde::Serialize;

use super::{
    minutes,
    reader::TableReader,
    value::{self, ByteSize, TimeSpan},
};

/// Settings of IMAP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ImapConfig {
    /// Maximum message size for APPEND.
    pub append_size_max: ByteSize,
    /// Memory limit for messages being appended, shared by all sessions.
    pub memory_max: ByteSize,
    /// Size of the cache of message bodies for IMAP and POP3; zero disables it.
    pub body_cache: ByteSize,
    /// Inactivity timeout.
    pub idle_timeout: TimeSpan,
    /// Server comment that clients can display.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
}

/// Settings of POP3.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Pop3Config {
    /// Inactivity timeout.
    pub idle_timeout: TimeSpan,
}

pub(super) fn read_imap(section: &TableReader<'_, '_>) -> ImapConfig {
    let imap = ImapConfig {
        append_size_max: section.get_or(
            "append_size_max",
            ByteSize(50_000_000),
            value::size("64KB", "1GB"),
        ),
        // Room for ten messages of the maximum size, or 100,000 typical ones.
        memory_max: section.get_or(
            "memory_max",
            ByteSize(512 << 20),
            value::size("64MB", "1TB"),
        ),
        body_cache: section.get_or("body_cache", ByteSize(128 << 20), value::size("0B", "1TiB")),
        // RFC 9051 §5.4: at least 30 minutes.
        idle_timeout: section.get_or("idle_timeout", minutes(30), value::span("30m", "1d")),
        comment: section.get("comment", value::single_line),
    };
    section.report_unknown_keys();
    imap
}

pub(super) fn read_pop3(section: &TableReader<'_, '_>) -> Pop3Config {
    // RFC 1939 §3: at least 10 minutes.
    let pop3 = Pop3Config {
        idle_timeout: section.get_or("idle_timeout", minutes(10), value::span("10m", "1d")),
    };
    section.report_unknown_keys();
    pop3
}
