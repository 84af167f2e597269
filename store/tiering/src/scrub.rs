//! Scrub of the tier. Listings and samples only raise suspicion: a pack is lost if one of its parts
//! cannot be read.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use mailrook_mailbox::{
    ColdCommand, PackId,
    cold::{PackState, find_pack, packs, visit_parts},
};

use crate::{
    Interruption, TierReport,
    inventory::Inventory,
    round::{Round, Timer},
};

/// Number of parts that one scrub reads.
const SAMPLES: usize = 4;

/// Maximum number of records that are searched for them.
const SAMPLE_RECORDS_MAX: usize = 4_096;

/// Maximum number of scrubs between two verifications of a pack that stays doubtful.
const REVERIFY_SCRUBS_MAX: i64 = 32;

/// Maximum number of packs that reads can have waiting for verification.
const SUSPECTS_MAX: usize = 1_024;

#[derive(Default)]
pub(crate) struct Scrub {
    pub(crate) timer: Timer,
    /// Packs to verify. Listings add at most the shard's own.
    suspects: BTreeSet<PackId>,
    /// Backoff of each pack that is listed although it is lost, or is listed wrongly.
    doubtful: BTreeMap<PackId, Timer>,
    has_had_packs: bool,
    has_listed: bool,
}

impl Scrub {
    /// Ignores a pack that is known to be lost: reads keep failing on it, and it has its backoff.
    pub(crate) fn suspect(&mut self, pack: PackId, inventory: &Inventory) {
        if self.suspects.len() < SUSPECTS_MAX && inventory.lost().all(|(lost, _)| lost != pack) {
            self.suspects.insert(pack);
        }
    }

    /// Scrubs if it is time, and verifies suspects. Returns true if some are left.
    pub(crate) fn run(
        &mut self,
        round: &Round<'_>,
        inventory: &Inventory,
        report: &mut TierReport,
    ) -> Result<bool, Interruption> {
        self.has_had_packs |= !inventory.packs.is_empty() || report.unknown_packs > 0;
        if (self.has_had_packs || !self.has_listed) && !self.timer.is_running(round.now_ms()) {
            self.compare_listing(round, report)?;
            self.sample(round, inventory)?;
            self.has_listed = true;
            self.timer.start(round.now_ms(), round.scrub_interval_ms());
        }
        self.verify(round)?;
        Ok(!self.suspects.is_empty())
    }

    /// Expects the files of packs that were stored before the listing and still are. A file is known
    /// if it has a record before or after.
    fn compare_listing(
        &mut self,
        round: &Round<'_>,
        report: &mut TierReport,
    ) -> Result<(), Interruption> {
        let before = BTreeMap::from_iter(round.read(packs)?);
        let own = (round.host.cluster(), round.host.shard());
        let owners = before.keys().map(|pack| (pack.cluster, pack.shard)).chain([own]);
        let mut files = BTreeMap::new();
        for (cluster, shard) in BTreeSet::from_iter(owners) {
            let directory = PackId::directory(cluster, shard);
            let listed = round.host.store().list(&directory)?.into_iter();
            files.extend(listed.map(|(name, len)| (format!("{directory}/{name}"), len)));
        }
        let (now_ms, interval_ms) = (round.now_ms(), round.scrub_interval_ms());
        let after = round.read(packs)?;
        let mut backoffs = std::mem::take(&mut self.doubtful);
        for (pack, state) in after {
            let listed = files.remove(&pack.to_string());
            if let PackState::Stored { len, live_bytes: 1.., is_lost } = state
                && matches!(before.get(&pack), Some(PackState::Stored { .. }))
                && ((is_lost && listed.is_some()) || (!is_lost && listed != Some(len)))
            {
                let mut backoff = backoffs.remove(&pack).unwrap_or_default();
                if !backoff.is_running(now_ms) {
                    backoff.back_off(now_ms, interval_ms, REVERIFY_SCRUBS_MAX * interval_ms);
                    self.suspects.insert(pack);
                }
                self.doubtful.insert(pack, backoff);
            }
        }
        for pack in before.keys() {
            files.remove(&pack.to_string());
        }
        (report.unknown_packs, report.unknown_bytes) = (files.len() as u64, files.values().sum());
        Ok(())
    }

    /// Reads the cold parts that follow a random digest.
    fn sample(&mut self, round: &Round<'_>, inventory: &Inventory) -> Result<(), Interruption> {
        let (mut samples, mut records) = (BTreeMap::new(), 0);
        for first in [round.host.random().to_be_bytes(), [0; 8]] {
            round.read(|view| {
                visit_parts(view, &first, &mut |part| {
                    if samples.len() == SAMPLES || records == SAMPLE_RECORDS_MAX {
                        return ControlFlow::Break(());
                    }
                    records += 1;
                    samples.extend(part.location.map(|_| (part.digest, part)));
                    ControlFlow::Continue(())
                })
            })?;
        }
        for part in samples.into_values() {
            if let Err(error) = round.download(&[part]) {
                self.suspect(error.pack().ok_or(error)?, inventory);
            }
        }
        Ok(())
    }

    fn verify(&mut self, round: &Round<'_>) -> Result<(), Interruption> {
        for (pack, parts) in round.list_parts(self.suspects.iter().copied())? {
            let is_lost = match round.download(&parts) {
                Ok(_) => false,
                Err(error) if error.pack().is_some() => true,
                Err(error) => return Err(error.into()),
            };
            let state = round.read(|view| find_pack(view, pack))?;
            if matches!(state, Some(PackState::Stored { is_lost: was, .. }) if was != is_lost) {
                round.propose(ColdCommand::SetLost { pack, is_lost })?;
                tracing::warn!(%pack, is_lost, "a pack of the cold tier has changed its condition");
            }
            self.suspects.remove(&pack);
            round.pause()?;
        }
        Ok(())
    }
}
