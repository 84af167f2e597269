//! Uses of memory, and the report on them.

use std::time::Duration;

use crate::ResourceOwner;

/// Purpose of a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MemoryUse {
    /// Mail received by SMTP, LMTP or submission.
    Smtp,
    /// APPEND, REPLACE, and COPY between accounts.
    Imap,
    /// JMAP requests, responses, uploads and new emails.
    Jmap,
    /// Local delivery from the queue.
    Queue,
    /// Searching, sorting and threading.
    Search,
    /// Bodies that are read before a client needs them.
    ReadAhead,
    /// An attachment, and the process that extracts its text.
    Extraction,
}

impl MemoryUse {
    /// All uses, in the order of their declaration.
    pub const ALL: [MemoryUse; 7] = [
        MemoryUse::Smtp,
        MemoryUse::Imap,
        MemoryUse::Jmap,
        MemoryUse::Queue,
        MemoryUse::Search,
        MemoryUse::ReadAhead,
        MemoryUse::Extraction,
    ];

    /// Name in reports and metrics.
    pub fn name(self) -> &'static str {
        match self {
            MemoryUse::Smtp => "smtp",
            MemoryUse::Imap => "imap",
            MemoryUse::Jmap => "jmap",
            MemoryUse::Queue => "queue",
            MemoryUse::Search => "search",
            MemoryUse::ReadAhead => "read_ahead",
            MemoryUse::Extraction => "extraction",
        }
    }
}

/// Snapshot of a pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PoolUsage {
    /// Size of the pool in bytes.
    pub total: u64,
    /// Reserved bytes.
    pub used: u64,
    /// Number of waiting requests.
    pub waiting: u64,
    /// Figures of each use, in the order of [`MemoryUse::ALL`].
    pub uses: Vec<UseUsage>,
    /// The five owners with the most bytes, largest first.
    pub top_owners: Vec<(ResourceOwner, u64)>,
}

/// Snapshot of one use of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UseUsage {
    /// The use.
    pub memory_use: MemoryUse,
    /// Reserved bytes.
    pub used: u64,
    /// Number of waiting requests.
    pub waiting: u64,
    /// Requests that were refused or evicted since startup.
    pub refusals: u64,
    /// Time since the last refusal.
    pub since_refusal: Option<Duration>,
    /// Owner of the last upload that was evicted, and the time since then.
    pub last_eviction: Option<(ResourceOwner, Duration)>,
}
