//! Durable evidence for skipping commands on a group's only replica.
//!
//! After a restart, the tables are back at their last flush, and any later entry may have been
//! acknowledged. So once the tables have failed, the replica keeps a *high-water mark* in the log,
//! and raises it before an entry takes effect. No client has seen an entry above the mark.
//!
//! Older releases ignore the mark. They win an election before they apply anything, so the mark
//! counts only while its term is that of the vote.

use std::{collections::BTreeSet, ops::RangeInclusive};

use mailrook_kv::{decode, encode};
use serde::{Deserialize, Serialize};

/// Number of entries after a failure or a restart for which the mark is kept, at the cost of a second
/// fsync for each batch. It bridges the time between a client's retries of a failed command.
const TRACKED_ENTRIES: u64 = 1000;

/// High-water mark and skipped entries of a replica. The caller saves it after each change.
#[derive(Debug)]
pub(crate) struct SkipLedger {
    /// Last entry that may have taken effect. While no mark is kept, this covers earlier runs only.
    high_water: u64,
    /// Entry up to which the mark is kept; `None` if none is kept.
    tracked_until: Option<u64>,
    skipped: BTreeSet<u64>,
}

#[derive(Serialize, Deserialize)]
enum StoredSkipLedger {
    V1 { term: u64, high_water: Option<u64>, skipped: BTreeSet<u64> },
}

impl SkipLedger {
    /// Loads the ledger of a log that ends at `last_index`. An unreadable record proves nothing.
    pub(crate) fn load(record: Option<&[u8]>, vote_term: u64, last_index: u64) -> SkipLedger {
        let stored: Option<StoredSkipLedger> = record.and_then(|bytes| decode(bytes).ok());
        let (term, mark, skipped) = match stored {
            Some(StoredSkipLedger::V1 { term, high_water, skipped }) => (term, high_water, skipped),
            None => (0, None, BTreeSet::new()),
        };
        SkipLedger {
            high_water: mark.filter(|_| term == vote_term).unwrap_or(last_index),
            tracked_until: mark.map(|_| last_index + TRACKED_ENTRIES),
            skipped,
        }
    }

    pub(super) fn encode(&self, vote_term: u64) -> Vec<u8> {
        encode(&StoredSkipLedger::V1 {
            term: vote_term,
            high_water: self.is_tracking().then_some(self.high_water),
            skipped: self.skipped.clone(),
        })
    }

    /// True if entries may take effect only after [`SkipLedger::raise`].
    pub(super) fn is_tracking(&self) -> bool {
        self.tracked_until.is_some()
    }

    /// Starts or prolongs the tracking.
    pub(super) fn track(&mut self, applied_index: u64, last_index: u64) {
        // During tracking, the applied index may include a skip that is not flushed.
        if !self.is_tracking() {
            self.high_water = self.high_water.max(applied_index);
        }
        self.tracked_until = Some(last_index + TRACKED_ENTRIES);
    }

    /// Records that entries are about to take effect.
    pub(super) fn raise(&mut self, entries: RangeInclusive<u64>) {
        self.high_water = self.high_water.max(*entries.end());
        self.tracked_until = self.tracked_until.filter(|until| until > entries.end());
        // A skip that was never flushed is void.
        self.skipped.retain(|index| !entries.contains(index));
    }

    /// True if an entry that awaits its turn may have taken effect before a restart.
    pub(super) fn may_be_acknowledged(&self, index: u64) -> bool {
        index <= self.high_water
    }

    /// Records a skip, and forgets those that the log no longer has.
    pub(super) fn record_skip(&mut self, index: u64, deleted_index: u64) {
        self.skipped.retain(|skipped| *skipped > deleted_index);
        self.skipped.insert(index);
    }

    pub(crate) fn is_skipped(&self, index: u64) -> bool {
        self.skipped.contains(&index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a ledger in which entry 7 took effect, and entry 8 was skipped.
    fn after_a_skip() -> SkipLedger {
        let mut ledger = SkipLedger::load(None, 2, 5);
        ledger.track(6, 9);
        ledger.raise(7..=7);
        ledger.record_skip(8, 0);
        ledger.track(8, 9);
        ledger
    }

    #[test]
    fn mark_is_void_after_an_election_that_did_not_maintain_it() {
        let record = after_a_skip().encode(3);
        assert_eq!(hex::encode(&record), "000301070108");
        for (term, expected) in [(3, [true, false, false]), (4, [true, true, false])] {
            let ledger = SkipLedger::load(Some(&record), term, 9);
            assert_eq!([7, 8, 10].map(|index| ledger.may_be_acknowledged(index)), expected);
            assert!(ledger.is_skipped(8));
        }
    }

    #[test]
    fn mark_is_withdrawn_when_the_tracking_ends() {
        let mut ledger = after_a_skip();
        ledger.raise(8..=9 + TRACKED_ENTRIES);
        let ledger = SkipLedger::load(Some(&ledger.encode(3)), 3, 5000);
        assert!(ledger.may_be_acknowledged(5000));
        assert!(!ledger.is_tracking());
        assert!(!ledger.is_skipped(8));
    }
}
