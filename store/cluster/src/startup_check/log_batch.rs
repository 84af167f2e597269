//! Standalone parser for the file format of raft-engine 0.4.2.
//!
//! raft-engine writes files in its format version 2. If a crash destroys a file's header,
//! raft-engine rewrites the file in version 1, which has no alignment and does not mix the file
//! number into the checksums.
//!
//! ```text
//! file   = magic, version u64, alignment u64 (0), batch*
//! batch  = length u56 and compression u8, footer's offset u64, entries, footer
//! entries: may be empty, else ends in the CRC-32 of the rest, little-endian
//! footer : ends in the CRC-32 of the rest XOR the low 32 bits of the file's number, little-endian
//! ```
//!
//! Numbers are big-endian unless stated otherwise.

const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
const BATCH_HEADER_BYTES: usize = 16;
const CRC_BYTES: usize = 4;
/// No compression, or LZ4.
const COMPRESSIONS: std::ops::RangeInclusive<u64> = 0..=1;

/// Format of a log file, as specified by its header.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogFileFormat {
    /// Offset of the first batch.
    pub(super) first_batch: usize,
    /// Value that is mixed into the footers' checksums.
    signature: u32,
}

impl LogFileFormat {
    /// Parses the header of the file with this number; `None` if it is damaged.
    pub(super) fn read_header(file: &[u8], file_number: u64) -> Option<LogFileFormat> {
        let version = file.starts_with(MAGIC).then(|| u64_at(file, MAGIC.len()))??;
        let versioned = MAGIC.len() + 8;
        match version {
            1 => Some(LogFileFormat { first_batch: versioned, signature: 0 }),
            2 if u64_at(file, versioned) == Some(0) => Some(LogFileFormat::newest(file_number)),
            _ => None,
        }
    }

    /// Returns the format in which raft-engine writes new files.
    pub(super) fn newest(file_number: u64) -> LogFileFormat {
        LogFileFormat {
            first_batch: MAGIC.len() + 16,
            // The low 32 bits.
            signature: file_number as u32,
        }
    }
}

/// Offsets of a batch's parts.
#[derive(Clone, Copy, Debug)]
pub(super) struct LogBatchSpan {
    start: usize,
    footer: usize,
    /// Offset of the next batch.
    pub(super) end: usize,
}

impl LogBatchSpan {
    /// Parses the batch at `start`, if the bytes there form a plausible batch header.
    pub(super) fn at(file: &[u8], start: usize) -> Option<LogBatchSpan> {
        let len_and_type = u64_at(file, start)?;
        let footer = u64_at(file, start + 8)?;
        let len = len_and_type >> 8;
        let plausible = COMPRESSIONS.contains(&(len_and_type & 0xff))
            && footer >= BATCH_HEADER_BYTES as u64
            && len.checked_sub(footer)? > CRC_BYTES as u64
            && len <= (file.len() - start) as u64;
        // Both are at most the file's length, which is a usize.
        plausible.then(|| LogBatchSpan {
            start,
            footer: start + footer as usize,
            end: start + len as usize,
        })
    }

    /// Number of bytes that [`LogBatchSpan::footer_is_valid`] reads.
    pub(super) fn footer_bytes(&self) -> usize {
        self.end - self.footer
    }

    /// True if the batch's index is intact and belongs to this file.
    pub(super) fn footer_is_valid(&self, file: &[u8], format: LogFileFormat) -> bool {
        crc_matches(&file[self.footer..self.end], format.signature)
    }

    /// True if the entries are intact.
    pub(super) fn entries_are_valid(&self, file: &[u8]) -> bool {
        let entries = &file[self.start + BATCH_HEADER_BYTES..self.footer];
        entries.is_empty() || crc_matches(entries, 0)
    }
}

fn crc_matches(bytes: &[u8], signature: u32) -> bool {
    bytes.split_last_chunk::<CRC_BYTES>().is_some_and(|(content, crc)| {
        crc32fast::hash(content) == u32::from_le_bytes(*crc) ^ signature
    })
}

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    let bytes = bytes.get(offset..)?.first_chunk::<8>()?;
    Some(u64::from_be_bytes(*bytes))
}
