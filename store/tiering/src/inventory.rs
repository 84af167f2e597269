//! Cached records of the packs, and the totals of the report.

use mailrook_mailbox::{
    PackId, attachment_usage,
    cold::{PackState, packs},
};

use crate::{
    Interruption, TierReport,
    round::{Round, Timer},
};

/// Maximum age of the cache. Expunges and other leaders change the records too.
const AGE_MS_MAX: i64 = 60_000;

#[derive(Default)]
pub(crate) struct Inventory {
    pub(crate) packs: Vec<(PackId, PackState)>,
    pub(crate) timer: Timer,
}

impl Inventory {
    /// Reads the records again, unless the timer is running.
    pub(crate) fn refresh(
        &mut self,
        round: &Round<'_>,
        report: &mut TierReport,
    ) -> Result<(), Interruption> {
        if self.timer.is_running(round.now_ms()) {
            return Ok(());
        }
        // Old totals could tell a recall that nothing is cold.
        report.has_totals = false;
        let (records, usage) = round.read(|view| Ok((packs(view)?, attachment_usage(view)?)))?;
        self.packs = records;
        self.packs.sort_unstable_by_key(|(pack, _)| *pack);
        self.timer.start(round.now_ms(), round.scrub_interval_ms().min(AGE_MS_MAX));
        let sizes = self.packs.iter().map(|(_, state)| match *state {
            PackState::Uploading => (0, 0),
            PackState::Stored { len, live_bytes, .. } => (len, live_bytes),
            PackState::Retired { len, .. } => (len, 0),
        });
        report.pack_bytes = sizes.clone().map(|(len, _)| len).sum();
        report.cold_bytes = sizes.map(|(_, live_bytes)| live_bytes).sum();
        report.local_bytes = usage.stored_bytes.saturating_sub(report.cold_bytes);
        report.has_totals = true;
        report.packs = self.packs.len() as u64;
        report.lost_packs = self.lost().count() as u64;
        Ok(())
    }

    /// Lists the packs whose state passes a test.
    pub(crate) fn select(&self, is_wanted: impl Fn(PackState) -> bool) -> Vec<PackId> {
        self.packs.iter().filter(|(_, state)| is_wanted(*state)).map(|(pack, _)| *pack).collect()
    }

    /// Lists the lost packs that hold parts, with the size of those.
    pub(crate) fn lost(&self) -> impl Iterator<Item = (PackId, u64)> {
        self.packs.iter().filter_map(|(pack, state)| match *state {
            PackState::Stored { live_bytes: bytes @ 1.., is_lost: true, .. } => {
                Some((*pack, bytes))
            }
            _ => None,
        })
    }
}
