//! Stand-ins for committed entries on their way through openraft to the state machine.
//!
//! openraft collects a committed range in memory before it applies any of it. After a crash, that
//! range is the entire log. So it gets *markers* instead, which have no commands, and the state
//! machine reads the entries from the log in bounded batches. The markers give the bounds of the
//! range, and the entries to which openraft may attach a proposer's responder.

use std::{collections::VecDeque, ops::Range};

use openraft::EntryPayload;

use super::types::Entry;
use crate::log::log_id;

/// Markers of the entries that this node has proposed, and that openraft has yet to read.
#[derive(Default)]
pub(super) struct ApplyMarkers(VecDeque<Entry>);

impl ApplyMarkers {
    /// Records an entry that this node has created. Indexes must ascend.
    pub(super) fn push_proposal(&mut self, entry: &Entry) {
        let payload = match &entry.payload {
            // openraft returns the membership to the proposer.
            EntryPayload::Membership(_) => entry.payload.clone(),
            EntryPayload::Blank | EntryPayload::Normal(_) => EntryPayload::Blank,
        };
        self.0.push_back(Entry { log_id: entry.log_id, payload });
    }

    /// Drops the markers from `index` on, when the log is truncated.
    pub(super) fn drop_from(&mut self, index: u64) {
        self.0.truncate(self.count_before(index));
    }

    /// Removes and returns the markers of `range`, including one for its first and its last index.
    /// A marker that is only a bound has no valid term or leader.
    pub(super) fn take(&mut self, range: Range<u64>) -> VecDeque<Entry> {
        // A snapshot has replaced these.
        self.0.drain(..self.count_before(range.start));
        let mut markers: VecDeque<Entry> = self.0.drain(..self.count_before(range.end)).collect();
        if range.is_empty() {
            return markers;
        }
        let bound = |index| Entry { log_id: log_id(0, 0, index), payload: EntryPayload::Blank };
        if markers.front().is_none_or(|first| first.log_id.index > range.start) {
            markers.push_front(bound(range.start));
        }
        if markers.back().is_none_or(|last| last.log_id.index < range.end - 1) {
            markers.push_back(bound(range.end - 1));
        }
        markers
    }

    fn count_before(&self, index: u64) -> usize {
        self.0.partition_point(|marker| marker.log_id.index < index)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::group::raft::LogCommand;

    fn propose(markers: &mut ApplyMarkers, term: u64, indexes: Range<u64>) {
        for index in indexes {
            let command = LogCommand { time_ms: 0, bytes: Bytes::from_static(b"APPEND") };
            let payload = EntryPayload::Normal(command);
            markers.push_proposal(&Entry { log_id: log_id(term, 1, index), payload });
        }
    }

    /// Returns the term and index of each marker.
    fn take(markers: &mut ApplyMarkers, range: Range<u64>) -> Vec<(u64, u64)> {
        let taken = markers.take(range);
        assert!(taken.iter().all(|marker| marker.payload == EntryPayload::Blank));
        taken.iter().map(|marker| (marker.log_id.leader_id.term, marker.log_id.index)).collect()
    }

    #[test]
    fn range_is_reduced_to_its_bounds_and_proposals() {
        let mut markers = ApplyMarkers::default();
        propose(&mut markers, 2, 1_000_000..1_000_004);
        let replay = take(&mut markers, 1..1_000_002);
        assert_eq!(replay, [(0, 1), (2, 1_000_000), (2, 1_000_001)]);
        assert_eq!(take(&mut markers, 1_000_002..1_000_003), [(2, 1_000_002)]);
        assert_eq!(take(&mut markers, 1_000_003..1_000_009), [(2, 1_000_003), (0, 1_000_008)]);
        assert_eq!(take(&mut markers, 1_000_009..1_000_010), [(0, 1_000_009)]);
    }

    #[test]
    fn truncated_and_replaced_proposals_leave_no_markers() {
        let mut markers = ApplyMarkers::default();
        propose(&mut markers, 2, 1..9);
        markers.drop_from(5);
        propose(&mut markers, 4, 6..7);
        assert_eq!(take(&mut markers, 4..9), [(2, 4), (4, 6), (0, 8)]);
    }
}
