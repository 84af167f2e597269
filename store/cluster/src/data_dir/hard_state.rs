//! Hard state file: a small, fsynced record of the votes and log positions that the Raft log and
//! the state stores must have reached.
//!
//! A log that has lost its tail is indistinguishable from a shorter log. To detect this, the file
//! stores each group's vote and the position that its log had reached about a second ago. Both are
//! monotonic when ordered by term and index, because an entry that overwrites others has a higher
//! term. The file also lists the node's replicas, and keeps the votes of dropped replicas, which
//! remain binding if the replica is added again.
//!
//! Each write increments the `generation`, which is reported to peers. A data directory restored
//! from an old copy has a lower generation than the peers have seen. The generation is also
//! incremented whenever a cluster node starts, and periodically on an idle node, so that no older
//! copy can have the latest reported generation.
//!
//! On-disk format: [`HardState`] as a versioned record, followed by its little-endian CRC-32. The
//! file is named `witness`.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use mailrook_kv::{decode, encode};
use mailrook_types::ShardId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{damage_error, read_error, replace_file};
use crate::NodeOpenError;

/// Increment of a generation that was reported to peers. Other writes add 1, so an old copy cannot
/// catch up by restarting while it is cut off.
const REPORTED_GENERATION_STEP: u64 = 1 << 16;

/// A Raft vote, ordered by term, then by node, with a committed vote above an uncommitted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SavedVote {
    pub(crate) term: u64,
    pub(crate) node: u64,
    pub(crate) committed: bool,
}

/// Position of a log entry, ordered as in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogPosition {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

/// Hard state of one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct GroupHardState {
    /// Highest saved vote; `None` before the group's first start.
    pub(crate) vote: Option<SavedVote>,
    /// Last log entry that is known to be durable.
    pub(crate) last_durable: Option<LogPosition>,
    /// True if this replica joined an existing group, and therefore must not bootstrap it.
    pub(crate) joined_later: bool,
    /// Position that the replica's log must reach before it may become leader; `None` for the
    /// group's first replica.
    pub(crate) leadership_floor: Option<LogPosition>,
}

/// Version 1 of the [`GroupHardState`] format.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct GroupHardStateV1 {
    vote: Option<SavedVote>,
    last_durable: Option<LogPosition>,
}

/// Version 2 of the [`HardState`] format.
#[derive(Serialize, Deserialize)]
struct HardStateV2 {
    generation: u64,
    groups: BTreeMap<ShardId, (GroupHardStateV1, bool)>,
    dropped_votes: BTreeMap<ShardId, Option<SavedVote>>,
}

/// Version 3 of the [`GroupHardState`] format.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct GroupHardStateV3 {
    vote: Option<SavedVote>,
    last_durable: Option<LogPosition>,
    joined_later: bool,
    leadership_floor: Option<LogPosition>,
}

/// Version 3 of the [`HardState`] format.
#[derive(Serialize, Deserialize)]
struct HardStateV3 {
    generation: u64,
    groups: BTreeMap<ShardId, GroupHardStateV3>,
    dropped_votes: BTreeMap<ShardId, Option<SavedVote>>,
}

#[derive(Serialize, Deserialize)]
enum StoredHardState {
    V1(BTreeMap<ShardId, GroupHardStateV1>),
    V2(HardStateV2),
    V3(HardStateV3),
}

/// Contents of the hard state file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HardState {
    /// Counter that rises with each write of the file.
    pub(crate) generation: u64,
    /// Groups with a replica on this node.
    pub(crate) groups: BTreeMap<ShardId, GroupHardState>,
    /// Highest vote of each replica that was dropped from this node.
    pub(crate) dropped_votes: BTreeMap<ShardId, Option<SavedVote>>,
}

impl From<StoredHardState> for HardState {
    fn from(stored: StoredHardState) -> HardState {
        let from_v1 = |GroupHardStateV1 { vote, last_durable }, joined_later| GroupHardState {
            vote,
            last_durable,
            joined_later,
            leadership_floor: None,
        };
        match stored {
            StoredHardState::V1(groups) => HardState {
                groups: (groups.into_iter())
                    .map(|(shard, group)| (shard, from_v1(group, false)))
                    .collect(),
                ..HardState::default()
            },
            StoredHardState::V2(stored) => HardState {
                generation: stored.generation,
                groups: (stored.groups.into_iter())
                    .map(|(shard, (group, joined_later))| (shard, from_v1(group, joined_later)))
                    .collect(),
                dropped_votes: stored.dropped_votes,
            },
            StoredHardState::V3(stored) => HardState {
                generation: stored.generation,
                groups: (stored.groups.into_iter())
                    .map(|(shard, group)| (shard, group.into()))
                    .collect(),
                dropped_votes: stored.dropped_votes,
            },
        }
    }
}

impl From<GroupHardStateV3> for GroupHardState {
    fn from(stored: GroupHardStateV3) -> GroupHardState {
        GroupHardState {
            vote: stored.vote,
            last_durable: stored.last_durable,
            joined_later: stored.joined_later,
            leadership_floor: stored.leadership_floor,
        }
    }
}

impl From<&GroupHardState> for GroupHardStateV3 {
    fn from(group: &GroupHardState) -> GroupHardStateV3 {
        GroupHardStateV3 {
            vote: group.vote,
            last_durable: group.last_durable,
            joined_later: group.joined_later,
            leadership_floor: group.leadership_floor,
        }
    }
}

impl HardState {
    /// Creates the initial hard state for groups that have not started yet.
    pub(crate) fn for_new_groups(groups: &[ShardId]) -> HardState {
        HardState {
            groups: groups.iter().map(|shard| (*shard, GroupHardState::default())).collect(),
            ..HardState::default()
        }
    }

    /// Encodes the file.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = encode(&StoredHardState::V3(HardStateV3 {
            generation: self.generation,
            groups: (self.groups.iter()).map(|(shard, group)| (*shard, group.into())).collect(),
            dropped_votes: self.dropped_votes.clone(),
        }));
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes
    }

    fn decode(path: &Path, bytes: &[u8]) -> Result<HardState, NodeOpenError> {
        let Some((record, crc)) = bytes.split_last_chunk::<4>() else {
            return Err(damage_error(path, "the file is too short"));
        };
        if crc32fast::hash(record) != u32::from_le_bytes(*crc) {
            return Err(damage_error(path, "checksum mismatch"));
        }
        let stored: StoredHardState =
            decode(record).map_err(|error| damage_error(path, error.to_string()))?;
        Ok(stored.into())
    }
}

/// The hard state file, with an in-memory copy of its contents.
#[derive(Debug)]
pub(crate) struct HardStateGuard {
    path: PathBuf,
    /// Serializes writes to the file.
    writing: Mutex<()>,
    /// In-memory copy of the hard state. The lock is never held across disk I/O, because connection
    /// reader tasks need the generation.
    content: Mutex<HardState>,
    /// Generation of the file when it was opened.
    generation_at_open: u64,
    /// Last generation that was reported to peers.
    reported_generation: AtomicU64,
    written_at: Mutex<Instant>,
}

impl HardStateGuard {
    /// Reads the file.
    pub(crate) fn open(path: PathBuf) -> Result<HardStateGuard, NodeOpenError> {
        let bytes = std::fs::read(&path).map_err(|source| read_error(&path, source))?;
        let content = HardState::decode(&path, &bytes)?;
        Ok(HardStateGuard {
            path,
            writing: Mutex::new(()),
            generation_at_open: content.generation,
            content: Mutex::new(content),
            reported_generation: AtomicU64::new(0),
            written_at: Mutex::new(Instant::now()),
        })
    }

    /// Returns the current hard state.
    pub(crate) fn content(&self) -> HardState {
        self.content.lock().clone()
    }

    /// Returns the current generation.
    pub(crate) fn generation(&self) -> u64 {
        self.content.lock().generation
    }

    /// Generation of the file when it was opened. No earlier process has reported a
    /// higher generation.
    pub(crate) fn generation_at_open(&self) -> u64 {
        self.generation_at_open
    }

    /// Returns the generation to send to peers, and marks it as reported.
    pub(crate) fn report_generation(&self) -> u64 {
        let generation = self.generation();
        self.reported_generation.store(generation, Ordering::Release);
        generation
    }

    /// True if the current generation has been reported and nothing has been written for `time`.
    pub(crate) fn is_idle_for(&self, time: Duration) -> bool {
        let is_reported = self.reported_generation.load(Ordering::Acquire) == self.generation();
        is_reported && self.written_at.lock().elapsed() >= time
    }

    /// Durably increments the generation, without changing anything else.
    pub(crate) fn advance_generation(&self) -> io::Result<()> {
        self.update(|hard_state| hard_state.generation += 1)
    }

    /// Durably raises the generation above any that a peer may have seen up to `known`.
    pub(crate) fn raise_generation(&self, known: u64) -> io::Result<()> {
        let mut content = self.content.lock();
        content.generation = content.generation.max(known + REPORTED_GENERATION_STEP);
        drop(content);
        self.advance_generation()
    }

    /// Blocks writes while the guard is held, to simulate a hung disk.
    #[cfg(test)]
    pub(crate) fn hold_writes(&self) -> parking_lot::MutexGuard<'_, ()> {
        self.writing.lock()
    }

    /// Persists `votes`, ignoring any that are not higher than the stored ones.
    pub(crate) fn raise_votes(&self, votes: &[(ShardId, SavedVote)]) -> io::Result<()> {
        self.update(|hard_state| {
            for (shard, vote) in votes {
                match hard_state.groups.get_mut(shard) {
                    Some(group) => group.vote = group.vote.max(Some(*vote)),
                    // Last vote of a replica that is being dropped.
                    None => {
                        let known = hard_state.dropped_votes.entry(*shard).or_default();
                        *known = (*known).max(Some(*vote));
                    }
                }
            }
        })
    }

    /// Persists a higher last durable log position for each of the given groups.
    pub(crate) fn raise_last_durable(&self, last: &[(ShardId, LogPosition)]) -> io::Result<()> {
        self.update(|hard_state| {
            for (shard, position) in last {
                if let Some(group) = hard_state.groups.get_mut(shard) {
                    group.last_durable = group.last_durable.max(Some(*position));
                }
            }
        })
    }

    /// Durably records a new, empty replica. `joined_later` is true if the group already exists.
    /// The vote of any previous replica is kept.
    pub(crate) fn add_replica(
        &self,
        shard: ShardId,
        joined_later: bool,
        leadership_floor: Option<LogPosition>,
    ) -> io::Result<()> {
        self.update(|hard_state| {
            let dropped = hard_state.dropped_votes.remove(&shard).flatten();
            let known = hard_state.groups.get(&shard).and_then(|group| group.vote);
            let group = GroupHardState {
                vote: dropped.max(known),
                last_durable: None,
                joined_later,
                leadership_floor,
            };
            hard_state.groups.insert(shard, group);
        })
    }

    /// Durably records that a replica was dropped, and keeps its vote.
    pub(crate) fn drop_replica(&self, shard: ShardId) -> io::Result<()> {
        self.update(|hard_state| {
            if let Some(group) = hard_state.groups.remove(&shard) {
                let known = hard_state.dropped_votes.entry(shard).or_default();
                *known = (*known).max(group.vote);
            }
        })
    }

    /// Durably forgets the vote of a dropped replica.
    pub(crate) fn forget_dropped_vote(&self, shard: ShardId) -> io::Result<()> {
        self.update(|hard_state| {
            hard_state.dropped_votes.entry(shard).and_modify(|vote| *vote = None);
        })
    }

    fn update(&self, change: impl FnOnce(&mut HardState)) -> io::Result<()> {
        let _one = self.writing.lock();
        let before = self.content();
        let mut next = before.clone();
        change(&mut next);
        if next != before {
            let reported = self.reported_generation.load(Ordering::Acquire);
            next.generation = match reported > 0 && reported == before.generation {
                true => before.generation + REPORTED_GENERATION_STEP,
                false => before.generation + 1,
            };
            replace_file(&self.path, &next.encode())?;
            *self.content.lock() = next;
            *self.written_at.lock() = Instant::now();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mailrook_types::ShardId;

    use super::{GroupHardState, HardState, HardStateGuard, LogPosition, SavedVote};
    use crate::{NodeOpenError, data_dir::replace_file};

    #[test]
    fn hard_state_only_rises_and_survives() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("witness");
        replace_file(&path, &HardState::for_new_groups(&[ShardId(3)]).encode()).unwrap();
        let file = HardStateGuard::open(path.clone()).unwrap();
        let vote = |term| SavedVote { term, node: 7, committed: true };
        file.raise_votes(&[(ShardId(3), vote(5))]).unwrap();
        file.raise_votes(&[(ShardId(3), vote(4))]).unwrap();
        // Entry 9 of term 2 replaced entry 50 of term 1.
        file.raise_last_durable(&[(ShardId(3), LogPosition { term: 1, index: 50 })]).unwrap();
        file.raise_last_durable(&[(ShardId(3), LogPosition { term: 2, index: 9 })]).unwrap();
        let read = HardStateGuard::open(path.clone()).unwrap().content();
        assert_eq!(read, file.content());
        assert_eq!(read.groups[&ShardId(3)].vote, Some(vote(5)));
        assert_eq!(read.groups[&ShardId(3)].last_durable, Some(LogPosition { term: 2, index: 9 }));
        assert_eq!(read.generation, 3, "a lower vote wrote nothing");
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[2] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert!(matches!(HardStateGuard::open(path), Err(NodeOpenError::Damaged { .. })));
    }

    #[test]
    fn generation_advances_while_idle_and_is_known_from_the_start() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("witness");
        replace_file(&path, &HardState::for_new_groups(&[ShardId(3)]).encode()).unwrap();
        let file = HardStateGuard::open(path.clone()).unwrap();
        assert!(file.report_generation() == 0 && file.is_idle_for(Duration::ZERO));
        assert!(!file.is_idle_for(Duration::from_secs(60)));
        file.advance_generation().unwrap();
        assert!(file.generation_at_open() == 0 && file.generation() == 1);
        assert!(!file.is_idle_for(Duration::ZERO), "it was not reported");
        let reopened = HardStateGuard::open(path).unwrap();
        assert_eq!((reopened.generation_at_open(), reopened.content()), (1, file.content()));
    }

    #[test]
    fn isolated_copy_does_not_catch_up_by_restarting() {
        let dir = tempfile::tempdir().unwrap();
        let [original, copy] = ["original", "copy"].map(|name| dir.path().join(name));
        replace_file(&original, &HardState::default().encode()).unwrap();
        std::fs::copy(&original, &copy).unwrap();
        let original = HardStateGuard::open(original).unwrap();
        original.advance_generation().unwrap();
        assert_eq!(original.report_generation(), 1);
        original.advance_generation().unwrap();
        for _ in 0..4 {
            let restarted = HardStateGuard::open(copy.clone()).unwrap();
            assert!(restarted.generation_at_open() < original.generation());
            restarted.advance_generation().unwrap();
        }
    }

    #[test]
    fn content_is_readable_while_the_disk_hangs() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("witness");
        replace_file(&path, &HardState::for_new_groups(&[ShardId(3)]).encode()).unwrap();
        let file = HardStateGuard::open(path).unwrap();
        let writing = file.hold_writes();
        std::thread::scope(|scope| {
            let raise =
                || file.raise_last_durable(&[(ShardId(3), LogPosition { term: 1, index: 5 })]);
            let raised = scope.spawn(raise);
            std::thread::sleep(Duration::from_millis(50));
            assert_eq!(file.generation(), 0, "it is not durable yet");
            assert_eq!(file.content().groups[&ShardId(3)].last_durable, None);
            drop(writing);
            raised.join().unwrap().unwrap();
        });
        assert_eq!(file.generation(), 1);
    }

    #[test]
    fn version_1_is_readable() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("witness");
        // Version 0, one group, number 3: a vote of term 5 by node 7, committed; no last entry.
        let mut bytes = vec![0, 1, 3, 1, 5, 7, 1, 0];
        let crc = crc32fast::hash(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
        replace_file(&path, &bytes).unwrap();
        let read = HardStateGuard::open(path).unwrap().content();
        let vote = SavedVote { term: 5, node: 7, committed: true };
        assert_eq!(read.groups[&ShardId(3)].vote, Some(vote));
        assert!(!read.groups[&ShardId(3)].joined_later);
    }

    #[test]
    fn returning_replica_keeps_its_vote() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("witness");
        replace_file(&path, &HardState::for_new_groups(&[]).encode()).unwrap();
        let file = HardStateGuard::open(path.clone()).unwrap();
        let vote = SavedVote { term: 5, node: 7, committed: false };
        let floor = Some(LogPosition { term: 4, index: 90 });
        file.add_replica(ShardId(3), true, None).unwrap();
        file.raise_votes(&[(ShardId(3), vote)]).unwrap();
        file.drop_replica(ShardId(3)).unwrap();
        assert!(file.content().groups.is_empty());
        let file = HardStateGuard::open(path.clone()).unwrap();
        file.add_replica(ShardId(3), true, floor).unwrap();
        let added = GroupHardState {
            vote: Some(vote),
            last_durable: None,
            joined_later: true,
            leadership_floor: floor,
        };
        assert_eq!(file.content().groups[&ShardId(3)], added);
        // Added again after an interruption, the replica is empty again except for its vote.
        file.raise_last_durable(&[(ShardId(3), LogPosition { term: 5, index: 95 })]).unwrap();
        file.add_replica(ShardId(3), true, floor).unwrap();
        assert_eq!(file.content().groups[&ShardId(3)], added);
        assert_eq!(HardStateGuard::open(path).unwrap().content(), file.content());
    }
}
