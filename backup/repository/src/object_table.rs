//! Multimap from object ids to values in bounded memory: a log-structured merge tree of temporary
//! files, without deletions.
//!
//! A file replaces its sources only once it is complete, so a failed call loses no entry.

use std::{cmp::Reverse, collections::BinaryHeap, io};

use crate::{
    scratch::ScratchSpace,
    sorted_file::{Entry, ID_BYTES, SortedFile, find_sorted},
};

/// Number of entries in memory at which they are written to a file: 7 MB. Small in this crate's
/// unit tests, so that they use files.
pub(crate) const MEMORY_ENTRIES_MAX: usize = if cfg!(test) { 256 } else { 250_000 };
/// An insertion merges a file with all newer ones once they are this many times its size. Loading
/// a billion entries then writes each about four times.
const LOAD_RATIO: u64 = 15;
/// After a compaction, each file is at least this many times the size of all newer ones.
const COMPACT_RATIO: u64 = 8;

/// Set of entries that can be looked up by id.
#[derive(Default)]
pub(crate) struct ObjectTable {
    pub(crate) scratch: ScratchSpace,
    /// Entries that are in no file, sorted.
    recent: Vec<Entry>,
    /// Files, oldest first.
    files: Vec<SortedFile>,
}

impl ObjectTable {
    /// Adds entries. After an error they remain in memory.
    pub(crate) fn insert(&mut self, mut entries: Vec<Entry>) -> io::Result<()> {
        entries.sort_unstable();
        merge_in_place(&mut self.recent, &entries);
        if self.recent.len() < MEMORY_ENTRIES_MAX {
            return Ok(());
        }
        let (len, mut recent) = (self.recent.len() as u64, self.recent.iter().copied());
        let file = SortedFile::write(&self.scratch, len, || Ok(recent.next()))?;
        self.files.push(file);
        self.recent.clear();
        self.merge_files(|len, newer| len * LOAD_RATIO <= newer)
    }

    /// Reduces the number of files, because a lookup reads from each.
    pub(crate) fn compact(&mut self) -> io::Result<()> {
        self.merge_files(|len, newer| len < newer * COMPACT_RATIO)
    }

    /// Returns the distinct entries of `id`, in ascending order.
    pub(crate) fn find(&self, id: &[u8; ID_BYTES]) -> io::Result<Vec<Entry>> {
        let mut found = Vec::new();
        find_sorted(&self.recent, id, &mut found);
        for file in &self.files {
            file.find(id, &mut found)?;
        }
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }

    /// Largest number of entries for which memory was ever allocated.
    #[cfg(test)]
    pub(crate) fn peak_entries(&self) -> usize {
        self.recent.capacity()
    }

    /// Merges the oldest file that is due with all newer ones. `is_due` receives the number of
    /// entries in a file, and in all newer ones.
    fn merge_files(&mut self, is_due: impl Fn(u64, u64) -> bool) -> io::Result<()> {
        let mut newer: u64 = self.files.iter().map(|file| file.len).sum();
        let first = self.files.iter().position(|file| {
            newer -= file.len;
            is_due(file.len, newer)
        });
        if let Some(first) = first {
            let merged = merge(&self.scratch, &self.files[first..])?;
            self.files.truncate(first);
            self.files.push(merged);
        }
        Ok(())
    }
}

/// Merges the sorted `new` into `sorted`, from the end, so that each entry moves once.
fn merge_in_place(sorted: &mut Vec<Entry>, new: &[Entry]) {
    let mut end = sorted.len();
    sorted.extend_from_slice(new);
    for (preceding, entry) in new.iter().enumerate().rev() {
        let at = sorted[..end].partition_point(|other| other < entry);
        sorted.copy_within(at..end, at + preceding + 1);
        sorted[at + preceding] = *entry;
        end = at;
    }
}

fn merge(scratch: &ScratchSpace, files: &[SortedFile]) -> io::Result<SortedFile> {
    let mut cursors: Vec<_> = files.iter().map(SortedFile::cursor).collect();
    let mut heads = BinaryHeap::new();
    for (source, cursor) in cursors.iter_mut().enumerate() {
        heads.extend(cursor.advance()?.map(|entry| Reverse((entry, source))));
    }
    SortedFile::write(scratch, files.iter().map(|file| file.len).sum(), || {
        let Some(Reverse((entry, source))) = heads.pop() else {
            return Ok(None);
        };
        if let Some(next) = cursors[source].advance()? {
            heads.push(Reverse((next, source)));
        }
        Ok(Some(entry))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::support::Numbers;

    /// Random id. Some repeat often enough to fill several pages, also at both ends of a file.
    fn random_id(numbers: &mut Numbers) -> [u8; ID_BYTES] {
        match numbers.below(10) {
            0 => [numbers.below(4) as u8 * 85; ID_BYTES],
            _ => ((u128::from(numbers.next()) << 64) | 1).to_be_bytes(),
        }
    }

    #[test]
    fn table_equals_a_map_despite_failed_writes() {
        for seed in 0..4 {
            let mut numbers = Numbers(seed);
            let mut table = ObjectTable::default();
            let mut model: BTreeMap<_, BTreeSet<Entry>> = BTreeMap::new();
            for _ in 0..60 {
                let mut entries = vec![[0; 28]; numbers.below(300) as usize];
                for entry in &mut entries {
                    let id = random_id(&mut numbers);
                    entry[..ID_BYTES].copy_from_slice(&id);
                    entry[ID_BYTES..][..8].copy_from_slice(&numbers.below(1000).to_be_bytes());
                    model.entry(id).or_default().insert(*entry);
                }
                model.entry(random_id(&mut numbers)).or_default();
                let has_disk = numbers.below(5) > 0;
                table.scratch = match has_disk {
                    true => ScratchSpace::default(),
                    false => ScratchSpace::unusable(),
                };
                assert!(table.insert(entries).is_ok() || !has_disk);
                assert!(table.files.len() < 24, "seed {seed}");
                if numbers.below(8) < seed && table.compact().is_ok() {
                    assert!(table.files.len() <= 2, "seed {seed}");
                }
            }
            for (id, entries) in model {
                assert_eq!(table.find(&id).unwrap(), Vec::from_iter(entries), "seed {seed}");
            }
        }
    }
}
