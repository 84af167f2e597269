//! Immutable file with the terms of some of an account's messages.
//!
//! ```text
//! texts     one frame for each message with extracted text
//! blocks    two frames each: sorted terms, and their posting lists
//! entries   one frame: the messages, ascending
//! FST       one frame: the offset of each block, by its last term
//! trailer   offset of the entries (u64), format version (u32), version of the terms (u32)
//! ```
//!
//! A frame is a length (u32), a CRC-32 that starts from the frame's offset, and zstd data. A term
//! is the length of the prefix shared with its predecessor (u8), the length of the rest (u8), and
//! the rest. A posting list has the gaps between message IDs in LEB128, and ends with a zero.
//! Numbers are little-endian.
//!
//! A read that meets damage deletes the file, and fails with [`io::ErrorKind::InvalidData`].

use std::{
    cell::RefCell,
    collections::BTreeMap,
    fs::{self, File},
    io,
    num::NonZeroU64,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use fst::{IntoStreamer, Streamer};
use mailrook_search_text::{TERMS_VERSION, TermPattern};
use mailrook_store_api::AttachmentTexts;
use parking_lot::Mutex;
use roaring::RoaringTreemap;
use rustix::fs::{Advice, fadvise};
use serde::{Deserialize, Serialize};
use zstd_safe::DCtx;

use crate::{block_filter::BlockFilter, checkpoint::SegmentSummary};

/// Version of this format and of the terms, as in the trailer.
pub(crate) const VERSIONS: u64 = 1 | ((TERMS_VERSION as u64) << 32);

/// Maximum size of a frame, compressed or not.
const FRAME_BYTES_MAX: u64 = 32 << 20;

/// Maximum size of adjacent blocks in one hint. Linux cuts a hint to the device's read-ahead size.
const PREFETCH_BYTES_MAX: u64 = 128 << 10;

thread_local! {
    // Reused, because a lookup reads many small frames.
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// Text that a segment covers. Each kind has its own background job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Header fields, visible text and file names.
    Words,
    /// Text that is extracted from documents.
    Attachments,
}

impl Content {
    /// Both kinds, in the order of their declaration.
    pub const ALL: [Content; 2] = [Content::Words, Content::Attachments];

    /// File extension, and label in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Content::Words => "words",
            Content::Attachments => "attachments",
        }
    }
}

/// Message in a segment.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) id: u64,
    pub(crate) fingerprint: [u8; 8],
    pub(crate) has_binary_parts: bool,
    pub(crate) text_offset: Option<u64>,
}

/// Summary of a segment in memory. It holds no file descriptor.
pub(crate) struct Segment {
    pub(crate) path: PathBuf,
    pub(crate) bytes: u64,
    /// Number of entries, live or not.
    pub(crate) entry_count: u64,
    /// Messages that the replica had at the last comparison.
    pub(crate) live: RoaringTreemap,
    pub(crate) with_binary_parts: RoaringTreemap,
    text_offsets: Vec<(u64, u64)>,
    /// ID from which the first gap of each posting list counts.
    base: u64,
    /// Length and checksum of the entries, which identify the segment in a checkpoint.
    entries_head: u64,
    blocks: fst::Map<Vec<u8>>,
    /// Filters of the blocks that searches have read, by offset.
    filters: Mutex<BTreeMap<u64, Box<BlockFilter>>>,
}

impl Segment {
    pub(crate) fn open(path: PathBuf, is_live: &dyn Fn(&Entry) -> bool) -> io::Result<Segment> {
        let file = SegmentFile::open(&path)?;
        let (entries, next) = file.entries()?;
        let blocks = fst::Map::new(file.frame(next)?.0).map_err(|_| file.discard())?;
        let live = || entries.iter().filter(|entry| is_live(entry));
        let binary = live().filter(|entry| entry.has_binary_parts);
        let texts = live().filter_map(|entry| Some((entry.id, entry.text_offset?)));
        Ok(Segment {
            path,
            bytes: file.bytes,
            entry_count: entries.len() as u64,
            live: live().map(|entry| entry.id).collect(),
            with_binary_parts: binary.map(|entry| entry.id).collect(),
            text_offsets: texts.collect(),
            base: base_id(&entries),
            entries_head: file.entries_head()?.1,
            blocks,
            filters: Mutex::default(),
        })
    }

    /// Opens a segment without reading its entries, if it is among `known`. Only messages in
    /// `wanted` stay live.
    pub(crate) fn open_known(
        path: &Path,
        known: &[SegmentSummary],
        wanted: &RoaringTreemap,
    ) -> io::Result<Option<Segment>> {
        if known.is_empty() {
            return Ok(None);
        }
        let file = SegmentFile::open(path)?;
        let (offset, entries_head) = file.entries_head()?;
        let Some(summary) = known.iter().find(|one| one.entries_head == entries_head) else {
            return Ok(None);
        };
        let (blocks, _) = file.frame(offset + 8 + (entries_head & 0xffff_ffff))?;
        Ok(Some(Segment {
            path: path.to_owned(),
            bytes: file.bytes,
            entry_count: summary.entry_count,
            live: &summary.live & wanted,
            with_binary_parts: &summary.with_binary_parts & wanted,
            text_offsets: summary.text_offsets.clone(),
            base: summary.base,
            entries_head,
            blocks: fst::Map::new(blocks).map_err(|_| file.discard())?,
            filters: Mutex::default(),
        }))
    }

    pub(crate) fn summary(&self) -> SegmentSummary {
        SegmentSummary {
            entries_head: self.entries_head,
            entry_count: self.entry_count,
            base: self.base,
            live: self.live.clone(),
            with_binary_parts: self.with_binary_parts.clone(),
            text_offsets: self.text_offsets.clone(),
        }
    }

    /// ID of the first entry, live or not.
    pub(crate) fn first_id(&self) -> u64 {
        self.base + 1
    }

    /// Approximate size of this summary.
    pub(crate) fn memory_bytes(&self) -> usize {
        let sets = 4 * self.entry_count as usize;
        let filters = self.filters.lock().len() * (32 + size_of::<BlockFilter>());
        768 + sets + filters + 16 * self.text_offsets.len() + self.blocks.as_fst().size()
    }

    /// Returns the offsets of the blocks that may have terms with one of these sorted prefixes and
    /// one of the infixes, and lets the kernel start reading them.
    pub(crate) fn prefetch(
        &self,
        prefixes: &[Vec<u8>],
        infixes: &[Vec<u8>],
    ) -> io::Result<Vec<u64>> {
        let file = File::open(&self.path)?;
        let filters = self.filters.lock();
        let mut extents: Vec<(u64, u64)> = Vec::new();
        for prefix in prefixes {
            let mut blocks = self.blocks.range().ge(prefix).into_stream();
            let mut next_block = || {
                let (last_term, offset) = blocks.next()?;
                Some((offset, last_term.starts_with(prefix)))
            };
            let mut block = next_block();
            while let Some((start, continues)) = block {
                block = next_block();
                if filters.get(&start).is_none_or(|filter| filter.may_contain(infixes)) {
                    extents.push((start, block.map_or(self.bytes, |(end, _)| end)));
                }
                if !continues {
                    break;
                }
            }
        }
        extents.dedup();
        let offsets: Vec<u64> = extents.iter().map(|(start, _)| *start).collect();
        extents.dedup_by(|next, run| {
            let joins = run.1 == next.0 && next.1.saturating_sub(run.0) <= PREFETCH_BYTES_MAX;
            if joins {
                run.1 = next.1;
            }
            joins
        });
        for (start, end) in extents {
            let len = NonZeroU64::new(end.saturating_sub(start));
            let _ = fadvise(&file, start, len, Advice::WillNeed);
        }
        Ok(offsets)
    }

    /// Returns the live messages that have a matching term in the blocks at `offsets`.
    pub(crate) fn find(
        &self,
        pattern: &TermPattern,
        offsets: &[u64],
    ) -> io::Result<RoaringTreemap> {
        let (prefixes, infixes) = (pattern.prefixes(), pattern.infixes());
        let mut filters = self.filters.lock();
        let file = SegmentFile::open(&self.path)?;
        let (mut found, mut hits) = (RoaringTreemap::new(), Vec::new());
        for offset in offsets {
            let (terms, next) = file.frame(*offset)?;
            let filter = filters.entry(*offset).or_insert_with(|| {
                let mut filter = Box::<BlockFilter>::default();
                for_each_term(&terms, |term, shared| filter.add(term, shared));
                filter
            });
            if !filter.may_contain(&infixes) {
                continue;
            }
            hits.clear();
            for_each_term(&terms, |term, _| {
                // The first byte excludes most prefixes without a call of `memcmp`.
                let is_in_range = (prefixes.iter())
                    .any(|prefix| term.first() == prefix.first() && term.starts_with(prefix));
                hits.push(is_in_range && pattern.matches(term));
            });
            if let Some(last) = hits.iter().rposition(|is_hit| *is_hit) {
                let (postings, _) = file.frame(next)?;
                let lists = postings.split(|byte| *byte == 0).zip(&hits[..=last]);
                for (list, _) in lists.filter(|(_, is_hit)| **is_hit) {
                    found.extend(self.live_ids(list));
                }
            }
        }
        Ok(found)
    }

    /// Returns the extracted text of a message.
    pub(crate) fn texts(&self, id: u64) -> io::Result<AttachmentTexts> {
        let Ok(at) = self.text_offsets.binary_search_by_key(&id, |(id, _)| *id) else {
            return Ok(Vec::new());
        };
        let file = SegmentFile::open(&self.path)?;
        let (bytes, _) = file.frame(self.text_offsets[at].1)?;
        mailrook_kv::decode(&bytes).map_err(|_| file.discard())
    }

    pub(crate) fn live_entries(&self) -> io::Result<Vec<Entry>> {
        let (mut entries, _) = SegmentFile::open(&self.path)?.entries()?;
        entries.retain(|entry| self.live.contains(entry.id));
        Ok(entries)
    }

    pub(crate) fn block_offsets(&self) -> Vec<u64> {
        self.blocks.stream().into_values()
    }

    /// Returns the terms of a block, each with its live messages.
    pub(crate) fn block(&self, offset: u64) -> io::Result<Vec<PostingList>> {
        let file = SegmentFile::open(&self.path)?;
        let (terms, next) = file.frame(offset)?;
        let (postings, _) = file.frame(next)?;
        let mut lists = postings.split(|byte| *byte == 0);
        let mut block = Vec::new();
        for_each_term(&terms, |term, _| {
            block.push((term.to_vec(), self.live_ids(lists.next().unwrap_or_default())));
        });
        Ok(block)
    }

    fn live_ids(&self, list: &[u8]) -> Vec<u64> {
        let (mut id, mut shift) = (self.base, 0_u32);
        let mut ids = Vec::with_capacity(list.len());
        for byte in list {
            id = id.wrapping_add(u64::from(byte & 0x7f).wrapping_shl(shift));
            shift += 7;
            if *byte < 0x80 {
                ids.push(id);
                shift = 0;
            }
        }
        if self.live.len() < self.entry_count {
            ids.retain(|id| self.live.contains(*id));
        }
        ids
    }
}

/// Term with its messages, ascending.
pub(crate) type PostingList = (Vec<u8>, Vec<u64>);

/// Returns the ID before the first entry, so that no gap is zero. IDs start at 1.
pub(crate) fn base_id(entries: &[Entry]) -> u64 {
    entries.first().map_or(0, |entry| entry.id.saturating_sub(1))
}

pub(crate) fn checksum(offset: u64, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(offset as u32);
    hasher.update(bytes);
    hasher.finalize()
}

/// Passes on each term, with the number of bytes that it shares with its predecessor.
fn for_each_term(mut bytes: &[u8], mut each: impl FnMut(&[u8], usize)) {
    let mut term: Vec<u8> = Vec::new();
    while let [shared, len, rest @ ..] = bytes
        && let Some((suffix, rest)) = rest.split_at_checked(usize::from(*len))
    {
        term.truncate(usize::from(*shared));
        term.extend_from_slice(suffix);
        each(&term, term.len() - suffix.len());
        bytes = rest;
    }
}

struct SegmentFile {
    file: File,
    path: PathBuf,
    bytes: u64,
}

impl SegmentFile {
    fn open(path: &Path) -> io::Result<SegmentFile> {
        let file = File::open(path)?;
        Ok(SegmentFile { bytes: file.metadata()?.len(), path: path.to_owned(), file })
    }

    /// Returns the offset of the entries, and the head of their frame.
    fn entries_head(&self) -> io::Result<(u64, u64)> {
        let trailer = self.bytes.saturating_sub(16);
        let offset = self.u64_at(trailer).filter(|_| self.u64_at(trailer + 8) == Some(VERSIONS));
        let found = offset.and_then(|offset| Some((offset, self.u64_at(offset)?)));
        found.ok_or_else(|| self.discard())
    }

    /// Returns the entries, and the offset of the FST.
    fn entries(&self) -> io::Result<(Vec<Entry>, u64)> {
        let (bytes, next) = self.frame(self.entries_head()?.0)?;
        let entries = mailrook_kv::decode(&bytes).map_err(|_| self.discard())?;
        Ok((entries, next))
    }

    /// Returns the content of a frame, and the offset of the next one.
    fn frame(&self, offset: u64) -> io::Result<(Vec<u8>, u64)> {
        self.intact_frame(offset).ok_or_else(|| self.discard())
    }

    fn intact_frame(&self, offset: u64) -> Option<(Vec<u8>, u64)> {
        let head = self.u64_at(offset)?;
        let (len, expected) = (head & 0xffff_ffff, (head >> 32) as u32);
        if len > FRAME_BYTES_MAX.min(self.bytes) {
            return None;
        }
        let mut compressed = vec![0_u8; len as usize];
        self.file.read_exact_at(&mut compressed, offset + 8).ok()?;
        if checksum(offset, &compressed) != expected {
            return None;
        }
        let size = zstd_safe::get_frame_content_size(&compressed).ok()??;
        let mut content = vec![0_u8; size.min(FRAME_BYTES_MAX) as usize];
        DECOMPRESSOR
            .with_borrow_mut(|context| context.decompress(content.as_mut_slice(), &compressed))
            .ok()?;
        Some((content, offset + 8 + len))
    }

    fn u64_at(&self, offset: u64) -> Option<u64> {
        let mut bytes = [0; 8];
        self.file.read_exact_at(&mut bytes, offset).ok()?;
        Some(u64::from_le_bytes(bytes))
    }

    fn discard(&self) -> io::Error {
        tracing::info!(
            file = %self.path.display(),
            "rebuilding a damaged or outdated file of the word index"
        );
        match fs::remove_file(&self.path) {
            Ok(()) => io::Error::new(io::ErrorKind::InvalidData, "a file is damaged"),
            Err(error) => error,
        }
    }
}
