//! Context of one round: the host's services in the form that the jobs use, and their timers.

use std::{
    cell::Cell,
    collections::BTreeMap,
    ops::{ControlFlow, Range},
};

use mailrook_cold::{TierError, read_parts};
use mailrook_kv::{KvError, ReadView};
use mailrook_mailbox::{
    ColdCommand, PackId,
    cold::{StoredPart, visit_parts},
};
use mailrook_types::millis;

use crate::{Interruption, TierHost, TierPolicy};

/// Maximum number of packs that a job handles in one round, or for which it lists the parts.
pub(crate) const BATCH_PACKS_MAX: usize = 64;

/// Maximum size of a read from the tier.
pub(crate) const REQUEST_BYTES_MAX: u64 = 8 << 20;

/// Number of part records in one read of the replica.
const PAGE_PARTS: usize = if cfg!(test) { 8 } else { 16_384 };

pub(crate) struct Round<'a> {
    pub(crate) host: &'a dyn TierHost,
    pub(crate) policy: &'a TierPolicy,
    /// Set by every command, even one that fails.
    pub(crate) has_proposed: Cell<bool>,
    /// Set once the host has ended the round.
    pub(crate) has_ended: Cell<bool>,
}

impl Round<'_> {
    pub(crate) fn now_ms(&self) -> i64 {
        self.host.now_ms()
    }

    /// Time between two searches for due parts.
    pub(crate) fn pass_interval_ms(&self) -> i64 {
        (millis(self.policy.after) / 30).clamp(1_000, 86_400_000)
    }

    /// Time between two scrubs.
    pub(crate) fn scrub_interval_ms(&self) -> i64 {
        (millis(self.policy.after) / 30).clamp(2_000, 600_000)
    }

    pub(crate) fn pause(&self) -> Result<(), Interruption> {
        self.host.pause().inspect_err(|_| self.has_ended.set(true))
    }

    pub(crate) fn propose(&self, command: ColdCommand) -> Result<(), Interruption> {
        self.has_proposed.set(true);
        self.host.propose(command)
    }

    pub(crate) fn read<T>(
        &self,
        mut read: impl FnMut(&dyn ReadView) -> Result<T, KvError>,
    ) -> Result<T, Interruption> {
        let mut result = Err(KvError::Engine("the replica is not open".to_owned()));
        self.host.read(&mut |view| result = read(view))?;
        result.map_err(|error| Interruption::Failed(format!("cannot read the shard: {error}")))
    }

    /// Visits the record of every part, in short reads.
    pub(crate) fn scan_parts(&self, mut each: impl FnMut(StoredPart)) -> Result<(), Interruption> {
        let mut next = Some([0; 32]);
        while let Some(first) = next.take() {
            let mut count = 0;
            self.read(|view| {
                visit_parts(view, &first, &mut |part| {
                    if count == PAGE_PARTS {
                        next = Some(part.digest);
                        return ControlFlow::Break(());
                    }
                    count += 1;
                    each(part);
                    ControlFlow::Continue(())
                })
            })?;
            self.pause()?;
        }
        Ok(())
    }

    /// Lists the parts of the first [`BATCH_PACKS_MAX`] of these packs, by offset. No index leads
    /// from a pack to its parts, so they share one scan.
    pub(crate) fn list_parts(
        &self,
        packs: impl Iterator<Item = PackId>,
    ) -> Result<BTreeMap<PackId, Vec<StoredPart>>, Interruption> {
        let mut found: BTreeMap<PackId, Vec<StoredPart>> =
            packs.take(BATCH_PACKS_MAX).map(|pack| (pack, Vec::new())).collect();
        if !found.is_empty() {
            self.scan_parts(|part| {
                if let Some(parts) = part.location.and_then(|at| found.get_mut(&at.pack)) {
                    parts.push(part);
                }
            })?;
        }
        for parts in found.values_mut() {
            parts.sort_by_key(|part| part.location.map(|at| at.offset));
        }
        Ok(found)
    }

    /// Downloads and checks parts, all of which must be cold.
    pub(crate) fn download(&self, parts: &[StoredPart]) -> Result<Vec<Vec<u8>>, TierError> {
        let cold = Vec::from_iter(parts.iter().filter_map(StoredPart::cold));
        read_parts(self.host.store(), &cold, REQUEST_BYTES_MAX)
    }
}

/// Period in which a job does not run. It also ends if the clock is set back.
#[derive(Default)]
pub(crate) struct Timer(Range<i64>);

impl Timer {
    pub(crate) fn is_running(&self, now_ms: i64) -> bool {
        self.0.contains(&now_ms)
    }

    pub(crate) fn start(&mut self, now_ms: i64, duration_ms: i64) {
        self.0 = now_ms..now_ms.saturating_add(duration_ms);
    }

    /// Starts a period twice as long as the last one, within these bounds.
    pub(crate) fn back_off(&mut self, now_ms: i64, min_ms: i64, max_ms: i64) {
        self.start(now_ms, (2 * (self.0.end - self.0.start)).clamp(min_ms, max_ms));
    }
}

impl From<TierError> for Interruption {
    fn from(error: TierError) -> Interruption {
        Interruption::Failed(error.to_string())
    }
}
