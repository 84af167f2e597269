//! The exception to linearizable reads: immutable data of messages that the session already knows.

use std::time::Duration;

tokio::task_local! {
    static ALLOWED: StaleReads;
}

/// Reads that the local replica may answer without a barrier, if it has the requested messages.
/// Applies only within a [`SharedBarrier::scope`](crate::call_context::SharedBarrier::scope).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StaleReads {
    /// All reads are linearizable.
    Never,
    /// Details and signatures, of any age. The caller learns from another read which messages exist.
    Details,
    /// Details, signatures and index entries, up to [`StaleReads::AGE_MAX`] old. The caller ignores
    /// flags and MODSEQs, and may get a message that has been expunged (RFC 2180 §4.1.1).
    ImmutableItems,
}

impl StaleReads {
    /// Time for which an expunged message may still be returned.
    pub const AGE_MAX: Duration = Duration::from_secs(1);

    /// Allows these reads while `work` runs.
    pub fn scope<F: Future>(self, work: F) -> impl Future<Output = F::Output> {
        ALLOWED.scope(self, work)
    }

    /// Returns the reads that the caller's scope allows.
    pub fn current() -> StaleReads {
        ALLOWED.try_with(|allowed| *allowed).unwrap_or(StaleReads::Never)
    }
}
