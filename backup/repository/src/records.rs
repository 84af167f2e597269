//! Content-defined chunking of sorted records into runs, so that unchanged records produce
//! identical runs.
//!
//! The checksum of a record's key decides whether a run ends after it, which happens every 64 KiB
//! on average. A change therefore affects only its own run, and the next backup finds all other
//! runs already stored. The first key and id of each run form a record in the level above, which is
//! chunked the same way, up to a single root run.
//!
//! A run contains, for each record: key length, key, value length, value. Lengths are LEB128. A
//! stored run is prefixed by one byte: 1 if it is LZ4-compressed, otherwise 0.

use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};

use crate::{BackupError, secrets::ObjectId};

/// Mean length of a run of records, and thus the approximate upload size for each isolated change.
const RUN_BYTES: u64 = 64 * 1024;
const RUN_BYTES_MIN: usize = 16 * 1024;
const RUN_BYTES_MAX: usize = 512 * 1024;
/// Maximum record length. A record longer than [`RUN_BYTES_MAX`] ends its run.
const RECORD_BYTES_MAX: usize = 1024 * 1024 * 1024;

const PLAIN: u8 = 0;
const LZ4: u8 = 1;

/// Root run of a key space's record tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordRoot {
    pub(crate) run: [u8; 16],
    /// Height of the record tree: 0 if the root run holds the records themselves.
    pub(crate) height: u8,
}

/// Stores runs of records and assigns their IDs.
pub(crate) trait RunStore {
    fn store_run(&mut self, run: &[u8]) -> Result<ObjectId, BackupError>;
}

/// Builds the tree of record runs for one key space.
#[derive(Default)]
pub(crate) struct RecordTree {
    levels: Vec<Run>,
}

#[derive(Default)]
struct Run {
    first_key: Vec<u8>,
    content: Vec<u8>,
    records: usize,
}

impl RecordTree {
    /// Adds a record. Its key must sort after all previous keys.
    pub(crate) fn push(
        &mut self,
        key: &[u8],
        value: &[u8],
        store: &mut impl RunStore,
    ) -> Result<(), BackupError> {
        self.push_at(0, key, value, store)
    }

    fn push_at(
        &mut self,
        level: usize,
        key: &[u8],
        value: &[u8],
        store: &mut impl RunStore,
    ) -> Result<(), BackupError> {
        if self.levels.len() == level {
            self.levels.push(Run::default());
        }
        let run = &mut self.levels[level];
        if run.records == 0 {
            run.first_key.clear();
            run.first_key.extend_from_slice(key);
        }
        run.records += 1;
        let before = run.content.len();
        push_bytes(&mut run.content, key);
        push_bytes(&mut run.content, value);
        let len = run.content.len();
        let ends =
            u64::from(crc32fast::hash(key)) < (len - before) as u64 * ((1 << 32) / RUN_BYTES);
        if len >= RUN_BYTES_MAX || (ends && len >= RUN_BYTES_MIN) {
            self.end_run(level, store)?;
        }
        Ok(())
    }

    /// Stores the current record run of one tree level, and references it from the level above.
    fn end_run(&mut self, level: usize, store: &mut impl RunStore) -> Result<(), BackupError> {
        let mut run = std::mem::take(&mut self.levels[level]);
        let id = store.store_run(&run.content)?;
        self.push_at(level + 1, &run.first_key, &id.0, store)?;
        // Reuse the buffer for the next run.
        run.content.clear();
        run.records = 0;
        self.levels[level] = run;
        Ok(())
    }

    /// Stores the remaining runs. Returns `None` if there were no records.
    pub(crate) fn finish(
        mut self,
        store: &mut impl RunStore,
    ) -> Result<Option<RecordRoot>, BackupError> {
        let mut level = 0;
        while level < self.levels.len() {
            let run = &self.levels[level];
            let top = level + 1 == self.levels.len();
            if top && level > 0 && run.records == 1 {
                // The run below is the only one of its level.
                let (_, id) =
                    read_record(&mut &run.content[..]).expect("the record was just encoded");
                return Ok(Some(RecordRoot {
                    run: id.try_into().expect("the value has the length of an object id"),
                    height: (level - 1) as u8,
                }));
            }
            if top && run.records > 0 {
                return Ok(Some(RecordRoot {
                    run: store.store_run(&run.content)?.0,
                    height: level as u8,
                }));
            }
            if run.records > 0 {
                self.end_run(level, store)?;
            }
            level += 1;
        }
        Ok(None)
    }
}

/// Callback that receives keys and values until it breaks.
pub(crate) type RecordVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Calls `visit` for each record of a run. Returns `None` if the run is corrupt.
pub(crate) fn visit_run(mut run: &[u8], visit: &mut RecordVisitor<'_>) -> Option<()> {
    while !run.is_empty() {
        let (key, value) = read_record(&mut run)?;
        if visit(key, value).is_break() {
            break;
        }
    }
    Some(())
}

/// Tries to compress `content`. Returns the prefix byte, and the compressed data if it is shorter.
pub(crate) fn compress(content: &[u8]) -> (u8, Option<Vec<u8>>) {
    let compressed = lz4_flex::block::compress_prepend_size(content);
    if compressed.len() < content.len() { (LZ4, Some(compressed)) } else { (PLAIN, None) }
}

/// Undoes [`compress`].
pub(crate) fn decompress(stored: &[u8]) -> Option<Vec<u8>> {
    let (form, content) = stored.split_first()?;
    match *form {
        PLAIN => Some(content.to_vec()),
        LZ4 => {
            let len = u32::from_le_bytes(*content.first_chunk()?) as usize;
            // LZ4's compression ratio is at most 255.
            if len > RECORD_BYTES_MAX || len / 255 > content.len() {
                return None;
            }
            lz4_flex::block::decompress_size_prepended(content).ok()
        }
        _ => None,
    }
}

fn push_bytes(content: &mut Vec<u8>, bytes: &[u8]) {
    let mut len = bytes.len();
    while len >= 0x80 {
        content.push(len as u8 | 0x80);
        len >>= 7;
    }
    content.push(len as u8);
    content.extend_from_slice(bytes);
}

fn read_record<'a>(run: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    Some((read_bytes(run)?, read_bytes(run)?))
}

fn read_bytes<'a>(run: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut len = 0;
    for shift in (0..35).step_by(7) {
        let (byte, rest) = run.split_first()?;
        *run = rest;
        len |= usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            let (bytes, rest) = run.split_at_checked(len)?;
            *run = rest;
            return Some(bytes);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Default)]
    struct Runs(HashMap<[u8; 16], Vec<u8>>);

    impl RunStore for Runs {
        fn store_run(&mut self, run: &[u8]) -> Result<ObjectId, BackupError> {
            let mut id = [0; 16];
            id.copy_from_slice(&blake3::hash(run).as_bytes()[..16]);
            self.0.insert(id, run.to_vec());
            Ok(ObjectId(id))
        }
    }

    impl Runs {
        fn store(&mut self, records: &[(Vec<u8>, Vec<u8>)]) -> Option<RecordRoot> {
            let mut tree = RecordTree::default();
            for (key, value) in records {
                tree.push(key, value, self).unwrap();
            }
            tree.finish(self).unwrap()
        }

        fn read(&self, run: [u8; 16], height: u8, records: &mut Vec<(Vec<u8>, Vec<u8>)>) {
            let mut visit = |key: &[u8], value: &[u8]| {
                if height == 0 {
                    records.push((key.to_vec(), value.to_vec()));
                } else {
                    self.read(value.try_into().unwrap(), height - 1, records);
                }
                ControlFlow::Continue(())
            };
            assert!(visit_run(&self.0[&run], &mut visit).is_some());
        }
    }

    fn records(count: u32, value_bytes: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
        (0..count)
            .map(|at| {
                let value = blake3::hash(&at.to_be_bytes()).as_bytes().repeat(value_bytes / 32);
                (format!("account-{at:09}").into_bytes(), value)
            })
            .collect()
    }

    #[test]
    fn a_change_makes_few_new_runs() {
        let mut runs = Runs::default();
        let mut records = records(100_000, 256);
        let root = runs.store(&records).unwrap();
        assert_eq!(root.height, 1);
        let first = runs.0.len();
        assert!((200..800).contains(&first), "{first} runs of 64 KiB for 27 MB");
        records[50_000].1[0] ^= 1;
        records.remove(70_000);
        runs.store(&records).unwrap();
        let more = runs.0.len() - first;
        assert!(more <= 5, "{more} new runs");
    }

    #[test]
    fn no_records_have_no_root() {
        assert_eq!(Runs::default().store(&[]), None);
    }

    proptest! {
        #[test]
        fn records_come_back_as_they_were(
            count in 0..3000u32,
            value_bytes in prop_oneof![Just(0usize), 32..600usize, Just(100_000usize)],
        ) {
            let count = if value_bytes > 1000 { count / 100 } else { count };
            let records = records(count, value_bytes);
            let mut runs = Runs::default();
            let mut read = Vec::new();
            if let Some(root) = runs.store(&records) {
                runs.read(root.run, root.height, &mut read);
            }
            prop_assert!(read == records);
        }

        #[test]
        fn damaged_runs_are_refused(run in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = visit_run(&run, &mut |_, _| ControlFlow::Continue(()));
            let _ = decompress(&run);
        }
    }
}
