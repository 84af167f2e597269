//! Disk under a node's log: a crash loses all writes after the last sync, or only the later ones of them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_cluster::{
    EncodedRaftEntry, RaftLogError, RaftLogRecordKey, RaftLogStore, RaftLogWrite,
};
use parking_lot::Mutex;

use crate::simulation::chance::Chance;

/// Speed of a disk's syncs.
#[derive(Clone, Copy, Debug)]
pub enum Speed {
    /// Speed of an SSD.
    Usual,
    /// Slow enough that other nodes should lead.
    Slow,
    /// Within a fifth of this many milliseconds.
    Around(u64),
    /// This many milliseconds.
    Exactly(u64),
}

#[derive(Default)]
struct Group {
    entries: BTreeMap<u64, EncodedRaftEntry>,
    records: BTreeMap<RaftLogRecordKey, Vec<u8>>,
}

struct Inner {
    groups: BTreeMap<u64, Group>,
    /// Written, and not synced.
    written: Vec<RaftLogWrite>,
    speed: Speed,
    fails: bool,
    chance: Chance,
}

/// Log of one node. Clones share it, and it survives the node's crashes.
#[derive(Clone)]
pub struct SimDisk {
    inner: Arc<Mutex<Inner>>,
}

impl SimDisk {
    /// Empty log.
    pub fn new(chance: Chance) -> SimDisk {
        SimDisk {
            inner: Arc::new(Mutex::new(Inner {
                groups: BTreeMap::new(),
                written: Vec::new(),
                speed: Speed::Usual,
                fails: false,
                chance,
            })),
        }
    }

    /// Sets the speed of later syncs.
    pub fn set_speed(&self, speed: Speed) {
        self.inner.lock().speed = speed;
    }

    /// Makes syncs fail, at most until the next crash.
    pub fn set_failing(&self, fails: bool) {
        self.inner.lock().fails = fails;
    }

    /// Loses the process or the power: unsynced writes vanish, or all but the first few.
    pub fn crash(&self) {
        let mut inner = self.inner.lock();
        inner.fails = false;
        let written = std::mem::take(&mut inner.written);
        let left = inner.chance.range(0, written.len() as u64 + 1) as usize;
        for write in written.into_iter().take(left) {
            inner.carry_out(write);
        }
    }
}

impl Inner {
    fn carry_out(&mut self, write: RaftLogWrite) {
        match write {
            RaftLogWrite::Append { group, entries } => {
                let known = &mut self.groups.entry(group).or_default().entries;
                if let Some(first) = entries.first() {
                    known.split_off(&first.index);
                    let last = known.last_key_value().map(|(last, _)| *last);
                    assert!(
                        last.is_none_or(|last| last + 1 == first.index),
                        "entry {} of group {group} comes behind {last:?}",
                        first.index
                    );
                }
                known.extend(entries.into_iter().map(|entry| (entry.index, entry)));
            }
            RaftLogWrite::PutRecord { group, key, value } => {
                let records = &mut self.groups.entry(group).or_default().records;
                records.insert(key, value);
            }
            RaftLogWrite::Compact { group, first_kept } => {
                if let Some(known) = self.groups.get_mut(&group) {
                    known.entries = known.entries.split_off(&first_kept);
                }
            }
            RaftLogWrite::DeleteGroup { group } => drop(self.groups.remove(&group)),
        }
    }
}

impl RaftLogStore for SimDisk {
    fn write_delay(&self, writes: &[RaftLogWrite]) -> Duration {
        let mut inner = self.inner.lock();
        inner.written = writes.to_vec();
        let speed = inner.speed;
        let ms = match speed {
            Speed::Usual if inner.chance.percent(2) => inner.chance.range(10, 60),
            Speed::Usual => inner.chance.range(0, 4),
            Speed::Slow => inner.chance.range(200, 3000),
            Speed::Around(ms) => inner.chance.range(ms - ms / 5, ms + ms / 5),
            Speed::Exactly(ms) => ms,
        };
        Duration::from_millis(ms)
    }

    fn write_synced(&self, writes: &[RaftLogWrite]) -> Result<(), RaftLogError> {
        let mut inner = self.inner.lock();
        if inner.fails {
            return Err(RaftLogError::other("syncing", "the disk is broken"));
        }
        inner.written.clear();
        writes.iter().for_each(|write| inner.carry_out(write.clone()));
        Ok(())
    }

    fn entry_bounds(&self, group: u64) -> Option<(u64, u64)> {
        let inner = self.inner.lock();
        let entries = &inner.groups.get(&group)?.entries;
        Some((*entries.first_key_value()?.0, *entries.last_key_value()?.0))
    }

    fn read_entries(
        &self,
        group: u64,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<EncodedRaftEntry>, RaftLogError> {
        let inner = self.inner.lock();
        let missing = || RaftLogError::corruption("reading entries", "the group is not there");
        let entries = &inner.groups.get(&group).ok_or_else(missing)?.entries;
        let mut bytes = 0;
        let fits = |(_, entry): &(&u64, &EncodedRaftEntry)| {
            let first = bytes == 0;
            bytes += entry.body.len() + entry.head.len();
            first || bytes <= bytes_max
        };
        let found = entries.range(from..to).take_while(fits);
        Ok(found.map(|(_, entry)| entry.clone()).collect())
    }

    fn read_record(&self, group: u64, key: RaftLogRecordKey) -> Option<Vec<u8>> {
        let inner = self.inner.lock();
        inner.groups.get(&group)?.records.get(&key).cloned()
    }

    fn purge_files(&self) -> Result<Vec<u64>, RaftLogError> {
        Ok(Vec::new())
    }

    fn used_bytes(&self) -> u64 {
        let inner = self.inner.lock();
        let entries = inner.groups.values().flat_map(|group| group.entries.values());
        entries.map(|entry| (entry.body.len() + entry.head.len()) as u64).sum()
    }
}
