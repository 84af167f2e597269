//! Saved result of comparing a large account's segments with its replica, so that loading reads
//! neither all message records nor all entries. It holds no words.
//!
//! The file is a CRC-32 (little-endian) followed by the encoded [`Checkpoint`].

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::Path,
};

use mailrook_kv::{decode, encode};
use roaring::RoaringTreemap;
use serde::{Deserialize, Serialize};

use crate::segment::{VERSIONS, checksum};

const FILE_NAME: &str = "checkpoint";

/// Number of newest messages that identify an account's history, and of those that must remain.
pub(crate) const NEWEST_MAX: usize = if cfg!(test) { 4 } else { 32 };
const NEWEST_MIN: usize = if cfg!(test) { 2 } else { 4 };

/// ID and fingerprint of a message.
pub(crate) type MessageKey = (u64, [u8; 8]);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// Newest messages, ascending.
    pub(crate) newest: Vec<MessageKey>,
    #[serde(with = "bitmap")]
    pub(crate) stored: RoaringTreemap,
    pub(crate) segments: Vec<SegmentSummary>,
}

/// Fields of a [`Segment`](crate::segment::Segment) that derive from its entries.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SegmentSummary {
    pub(crate) entries_head: u64,
    pub(crate) entry_count: u64,
    pub(crate) base: u64,
    #[serde(with = "bitmap")]
    pub(crate) live: RoaringTreemap,
    #[serde(with = "bitmap")]
    pub(crate) with_binary_parts: RoaringTreemap,
    pub(crate) text_offsets: Vec<(u64, u64)>,
}

impl Checkpoint {
    /// Returns `None` if the file is missing, damaged or outdated.
    pub(crate) fn read(dir: &Path) -> Option<Checkpoint> {
        let bytes = fs::read(dir.join(FILE_NAME)).ok()?;
        let (expected, content) = bytes.split_first_chunk::<4>()?;
        if checksum(VERSIONS, content) != u32::from_le_bytes(*expected) {
            return None;
        }
        decode(content).ok()
    }

    pub(crate) fn write(&self, dir: &Path) -> io::Result<()> {
        Checkpoint::remove(dir)?;
        let content = encode(self);
        let mut file =
            File::options().write(true).create_new(true).mode(0o600).open(dir.join(FILE_NAME))?;
        file.write_all(&checksum(VERSIONS, &content).to_le_bytes())?;
        file.write_all(&content)
    }

    pub(crate) fn remove(dir: &Path) -> io::Result<()> {
        match fs::remove_file(dir.join(FILE_NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// ID from which messages are compared with the replica; 0 for the default, which knows none.
    pub(crate) fn first_compared(&self) -> u64 {
        self.newest.first().map_or(0, |(id, _)| *id)
    }

    /// True if the replica's messages from [`Checkpoint::first_compared`] on continue this history.
    pub(crate) fn agrees_with(&self, messages: &[MessageKey]) -> bool {
        let Some((last, _)) = self.newest.last() else {
            return true;
        };
        let common = &messages[..messages.partition_point(|(id, _)| id <= last)];
        common.len() >= NEWEST_MIN && common.iter().all(|key| self.newest.contains(key))
    }
}

/// Encodes a set as runs: the gap after the previous run, and the length.
mod bitmap {
    use roaring::RoaringTreemap;
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    /// Maximum size of a decoded set: 16 MiB as bits. A larger account loads without a checkpoint.
    pub(super) const IDS_MAX: u64 = 1 << 27;

    pub(super) fn serialize<S: Serializer>(set: &RoaringTreemap, to: S) -> Result<S::Ok, S::Error> {
        let (mut runs, mut end) = (Vec::<(u64, u64)>::new(), 0_u64);
        for id in set {
            match runs.last_mut() {
                Some((_, len)) if id == end => *len += 1,
                _ => runs.push((id - end, 1)),
            }
            end = id + 1;
        }
        runs.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<RoaringTreemap, D::Error> {
        let (mut set, mut end) = (RoaringTreemap::new(), 0_u64);
        let mut count = 0_u64;
        for (gap, len) in Vec::<(u64, u64)>::deserialize(from)? {
            count = count.saturating_add(len);
            if count > IDS_MAX {
                return Err(D::Error::custom("too many message IDs"));
            }
            let start = end.saturating_add(gap);
            end = start.saturating_add(len);
            set.insert_range(start..end);
        }
        Ok(set)
    }
}

#[cfg(test)]
mod tests {
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    #[test]
    fn overlong_runs_are_refused() {
        for (len, is_valid) in [(1, true), (bitmap::IDS_MAX, false)] {
            let (none, runs) = (Vec::<u64>::new(), vec![(0_u64, 1_u64), (1, len)]);
            let decoded = decode::<Checkpoint>(&encode(&(&none, runs, &none)));
            assert_eq!(decoded.is_ok(), is_valid);
        }
    }

    #[test]
    fn checkpoint_is_read_as_written_or_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let (dir, path) = (directory.path(), directory.path().join(FILE_NAME));
        for seed in 0..300_u64 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut written = Checkpoint::default();
            for _ in 0..seed % 8 {
                let start = random.random::<u64>() >> random.random_range(1..64_u32);
                written.stored.extend(start..start + random.random_range(1..40_u64));
                written.newest.push((start, random.random()));
            }
            written.write(dir).unwrap();
            let read = Checkpoint::read(dir).unwrap();
            assert!(read.stored.iter().eq(written.stored.iter()), "seed {seed}");
            assert_eq!(read.newest, written.newest, "seed {seed}");

            let mut bytes = fs::read(&path).unwrap();
            let at = random.random_range(0..bytes.len());
            match seed % 3 {
                0 => bytes[at] ^= random.random_range(1..=u8::MAX),
                1 => bytes.truncate(at),
                _ => bytes.fill_with(|| random.random()),
            }
            fs::write(&path, bytes).unwrap();
            assert!(Checkpoint::read(dir).is_none(), "seed {seed}");
        }
    }
}
