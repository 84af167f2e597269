//! Flips one bit in a stopped replica. The files are parsed, so the bit is known to lie in the
//! intended kind of data, and in its only copy there.
//!
//! The formats are those of RocksDB's `db/blob/blob_log_format.h` and
//! `table/block_based/block_builder.cc`. The keys are listed in `store/mailbox/src/key.rs`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const ACCOUNT_TAG: u8 = 0x10;
const CHUNK_TAG: u8 = 0x22;
const PART_TAG: u8 = 0x24;
/// Position of the table in an account's key, after the tag and the account ID.
const ACCOUNT_TABLE_AT: usize = 9;
const INDEX_ENTRY_TABLE: u8 = 0x07;
/// Size that only the blobs of the two large messages exceed.
const LARGE_BLOB_BYTES: usize = 8 << 10;

const BLOB_FILE_HEADER_BYTES: usize = 30;
const BLOB_HEADER_BYTES: usize = 32;
/// End of the property `rocksdb.column.family.name`, and its value.
const INDEX_FAMILY: &[u8] = b"nameindex";
const TABLE_MAGIC: [u8; 8] = 0x88e2_41b7_85f4_cff7_u64.to_le_bytes();
/// The compression type and the checksum.
const BLOCK_TRAILER_BYTES: usize = 5;
const LZ4_COMPRESSION: u8 = 4;

/// Kind of data that gets the wrong bit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The chunk of the long text message.
    Body,
    /// The decoded attachment.
    Part,
    /// A table block that holds nothing but index entries of messages.
    Index,
    /// The magic number of the table with that block, without which no block of it can be read.
    Footer,
}

impl Damage {
    pub fn is_in_table(self) -> bool {
        matches!(self, Self::Index | Self::Footer)
    }

    /// Flips the bit in the replica's directory; returns its file and offset.
    pub fn inflict(self, replica: &Path) -> io::Result<(PathBuf, usize)> {
        let mut targets = Vec::new();
        for path in files_below(replica, if self.is_in_table() { "sst" } else { "blob" })? {
            let offsets = self.offsets(&fs::read(&path)?);
            targets.extend(offsets.into_iter().map(|offset| (path.clone(), offset)));
        }
        assert_eq!(targets.len(), 1, "{self:?} in {replica:?}: {targets:?}");
        let (path, offset) = targets.remove(0);
        let mut bytes = fs::read(&path)?;
        bytes[offset] ^= 1;
        fs::write(&path, bytes)?;
        Ok((path, offset))
    }

    fn offsets(self, file: &[u8]) -> Vec<usize> {
        match self {
            Self::Body => large_blobs(file, CHUNK_TAG),
            Self::Part => large_blobs(file, PART_TAG),
            Self::Index => Vec::from_iter(index_block(file)),
            Self::Footer => Vec::from_iter(index_block(file).map(|_| file.len() - 1)),
        }
    }
}

fn files_below(directory: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            files.extend(files_below(&path, extension)?);
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push(path);
        }
    }
    Ok(files)
}

/// Returns the middle of each large value whose key has this tag.
fn large_blobs(file: &[u8], tag: u8) -> Vec<usize> {
    let (mut at, mut offsets) = (BLOB_FILE_HEADER_BYTES, Vec::new());
    // The file's footer is as long as a blob's header.
    while at + BLOB_HEADER_BYTES < file.len() {
        let key = at + BLOB_HEADER_BYTES;
        let value = key + little_endian(&file[at..at + 8]);
        let length = little_endian(&file[at + 8..at + 16]);
        if file[key] == tag && length > LARGE_BLOB_BYTES {
            offsets.push(value + length / 2);
        }
        at = value + length;
    }
    offsets
}

/// Returns the middle of the first block that holds only index entries.
fn index_block(file: &[u8]) -> Option<usize> {
    let is_index = file.windows(INDEX_FAMILY.len()).any(|run| run == INDEX_FAMILY);
    if !is_index || !file.ends_with(&TABLE_MAGIC) {
        return None;
    }
    let is_entry = |key: &Vec<u8>| {
        key.starts_with(&[ACCOUNT_TAG]) && key.get(ACCOUNT_TABLE_AT) == Some(&INDEX_ENTRY_TABLE)
    };
    let mut rest = file;
    loop {
        let start = file.len() - rest.len();
        let block = decompress(&mut rest)?;
        let end = file.len() - rest.len();
        if rest.split_off(..BLOCK_TRAILER_BYTES)?[0] != LZ4_COMPRESSION {
            return None;
        }
        if keys(&block)?.iter().all(is_entry) {
            return Some(start.midpoint(end));
        }
    }
}

/// Decodes a data block's keys, each of which shares a prefix with the one before.
fn keys(block: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (block, footer) = block.split_last_chunk::<4>()?;
    // The upper bits are flags.
    let restarts = little_endian(&footer[..2]);
    let mut rest = &block[..block.len().checked_sub(4 * restarts)?];
    let (mut key, mut keys) = (Vec::new(), Vec::new());
    while !rest.is_empty() {
        key.truncate(varint(&mut rest)?);
        let (unshared, value) = (varint(&mut rest)?, varint(&mut rest)?);
        key.extend_from_slice(rest.split_off(..unshared)?);
        rest.split_off(..value)?;
        keys.push(key.clone());
    }
    Some(keys)
}

/// Consumes a size and an LZ4 block. A library would need the compressed size, which is unknown.
fn decompress(input: &mut &[u8]) -> Option<Vec<u8>> {
    let (size, mut output) = (varint(input)?, Vec::new());
    loop {
        let token = *input.split_off_first()?;
        let literals = lz4_length(token >> 4, input)?;
        output.extend_from_slice(input.split_off(..literals)?);
        if output.len() >= size {
            return (output.len() == size).then_some(output);
        }
        let start = output.len().checked_sub(little_endian(input.split_off(..2)?))?;
        for at in start..start + 4 + lz4_length(token & 15, input)? {
            output.push(*output.get(at)?);
        }
    }
}

fn lz4_length(nibble: u8, input: &mut &[u8]) -> Option<usize> {
    let (mut length, mut has_more) = (usize::from(nibble), nibble == 15);
    while has_more {
        let byte = *input.split_off_first()?;
        length += usize::from(byte);
        has_more = byte == u8::MAX;
    }
    Some(length)
}

fn varint(input: &mut &[u8]) -> Option<usize> {
    let last = input.iter().take(4).position(|byte| *byte < 0x80)?;
    let bytes = input.split_off(..=last)?.iter();
    Some(bytes.rfold(0, |number, byte| (number << 7) | usize::from(byte & 0x7f)))
}

fn little_endian(bytes: &[u8]) -> usize {
    (bytes.iter()).rfold(0, |number, byte| (number << 8) | usize::from(*byte))
}
