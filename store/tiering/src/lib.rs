//! Work of a shard's leader on the cold tier: it moves old attachments into packs, scrubs, rewrites
//! and deletes packs, and recalls parts.
//!
//! All durable state is in the shard's records, so a round may stop at any step, and two leaders may
//! overlap.
//!
//! *Architecture Invariant:* this crate knows no Raft, no network and no clock. It reaches the
//! cluster only through [`TierHost`].

mod host;
mod report;

pub use self::{
    host::{Interruption, TierHost, TierPolicy},
    report::{LostPack, TierReport},
};

/// State that a leader keeps between the rounds of one shard. Losing it only repeats work.
#[derive(Default)]
pub struct ShardTiering {
    report: TierReport,
}

impl ShardTiering {
    /// Does the work that is due, a bounded amount of it, and returns true if more is due at once.
    /// Cheap if nothing is due, so the caller may call it every few seconds. This call blocks.
    pub fn run_round(&mut self, _host: &dyn TierHost, _policy: &TierPolicy) -> bool {
        false
    }

    /// Has the next round verify a pack that a read has found missing or wrong.
    pub fn suspect(&mut self, _pack: mailrook_mailbox::PackId) {}

    /// Findings as of the last round.
    pub fn report(&self) -> &TierReport {
        &self.report
    }
}
