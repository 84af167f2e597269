//! Work of a shard's leader on the cold tier: it moves old attachments into packs, scrubs, rewrites
//! and deletes packs, and recalls parts.
//!
//! All durable state is in the shard's records, so a round may stop at any step, and two leaders may
//! overlap.
//!
//! *Architecture Invariant:* this crate knows no Raft, no network and no clock. It reaches the
//! cluster only through [`TierHost`].

mod deletion;
mod evacuation;
mod host;
mod inventory;
mod losses;
mod packing;
mod pins;
mod report;
mod round;
mod scrub;
mod selection;
#[cfg(test)]
mod tests;
mod walk;

use mailrook_mailbox::PackId;

use self::{
    evacuation::Evacuation,
    inventory::Inventory,
    losses::LossSurvey,
    round::{Round, Timer},
    scrub::Scrub,
    selection::Selection,
};
pub use self::{
    host::{Interruption, TierHost, TierPolicy},
    report::{LostPack, TierReport},
};

/// Time before the first retry of a job.
const RETRY_MS_MIN: i64 = 1_000;

/// Lower bound of the longest backoff after a failure, which otherwise is the scrub's interval.
const FAILURE_BACKOFF_MS: i64 = 10_000;

const JOB_COUNT: usize = 6;

type Job = fn(&mut ShardTiering, &Round<'_>) -> Result<bool, Interruption>;

/// Jobs of a round. Each has its own backoff, so none holds up another. The last proposes nothing,
/// so the report covers the whole round.
const JOBS: [Job; JOB_COUNT] = [
    |state, round| state.scrub.run(round, &state.inventory, &mut state.report),
    |state, round| deletion::retire(round, &state.inventory),
    |state, round| deletion::delete(round, &state.inventory),
    |state, round| state.evacuation.run(round, &state.inventory, &mut state.scrub),
    |state, round| if round.policy.is_recalling { Ok(false) } else { state.selection.run(round) },
    |state, round| state.losses.run(round, &state.inventory, &mut state.report),
];

/// State that a leader keeps between the rounds of one shard. Losing it only repeats work.
#[derive(Default)]
pub struct ShardTiering {
    policy: Option<TierPolicy>,
    inventory: Inventory,
    scrub: Scrub,
    evacuation: Evacuation,
    selection: Selection,
    losses: LossSurvey,
    /// Backoff of each job, and the reason for it.
    retries: [(Timer, Option<Interruption>); JOB_COUNT],
    report: TierReport,
}

impl ShardTiering {
    /// Does the work that is due, a bounded amount of it, and returns true if more is due at once.
    /// Cheap if nothing is due, so the caller may call it every few seconds. This call blocks.
    pub fn run_round(&mut self, host: &dyn TierHost, policy: &TierPolicy) -> bool {
        if self.policy.replace(*policy) != Some(*policy) {
            (self.selection, self.retries, self.scrub.timer) = Default::default();
        }
        let round = Round { host, policy, has_proposed: false.into(), has_ended: false.into() };
        let mut has_more = false;
        for index in 0..JOB_COUNT {
            if !round.has_ended.get() && !self.retries[index].0.is_running(round.now_ms()) {
                has_more |= self.run_job(index, &round);
            }
        }
        self.report.is_recalling = policy.is_recalling;
        (self.report.waiting, self.report.failure) = (None, None);
        for reason in self.retries.iter().rev().filter_map(|(_, reason)| reason.clone()) {
            match reason {
                Interruption::Waiting(text) => self.report.waiting = Some(text),
                Interruption::Failed(text) => self.report.failure = Some(text),
            }
        }
        has_more && !round.has_ended.get()
    }

    /// Has the next round verify a pack that a read has found missing or wrong.
    pub fn suspect(&mut self, pack: PackId) {
        self.scrub.suspect(pack, &self.inventory);
    }

    /// Findings as of the last round.
    pub fn report(&self) -> &TierReport {
        &self.report
    }

    fn run_job(&mut self, index: usize, round: &Round<'_>) -> bool {
        let refreshed = self.inventory.refresh(round, &mut self.report);
        let result = refreshed.and_then(|()| JOBS[index](self, round));
        if round.has_proposed.take() {
            self.inventory.timer = Timer::default();
        }
        let (backoff, reason) = &mut self.retries[index];
        match &result {
            Ok(_) => (*backoff, *reason) = Default::default(),
            Err(_) if round.has_ended.get() => {}
            Err(error) => {
                let max_ms = match error {
                    Interruption::Waiting(_) => round.scrub_interval_ms(),
                    Interruption::Failed(_) => round.scrub_interval_ms().max(FAILURE_BACKOFF_MS),
                };
                backoff.back_off(round.now_ms(), RETRY_MS_MIN, max_ms);
                *reason = Some(error.clone());
            }
        }
        result == Ok(true)
    }
}
