//! Writes and merges segments, one block at a time. [`crate::segment`] describes the format.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, BufWriter, Write},
    mem,
    os::unix::fs::OpenOptionsExt,
    path::PathBuf,
};

use mailrook_kv::encode;
use mailrook_store_api::AttachmentTexts;

use crate::segment::{Entry, PostingList, Segment, VERSIONS, base_id, checksum};

/// Uncompressed size at which a block ends.
const BLOCK_BYTES: usize = if cfg!(test) { 128 } else { 16 << 10 };

/// Size from which a segment is synced. A smaller one is cheap to rebuild after a power failure.
const SYNC_BYTES_MIN: u64 = 256 << 10;

const ZSTD_LEVEL: i32 = 3;

/// Segment that is being written: all entries first, then the terms in ascending order. Without
/// its trailer, the file is discarded as damaged.
pub(crate) struct SegmentWriter {
    path: PathBuf,
    file: BufWriter<File>,
    offset: u64,
    entries: Vec<Entry>,
    blocks: Vec<(Vec<u8>, u64)>,
    last_term: Vec<u8>,
    terms: Vec<u8>,
    postings: Vec<u8>,
}

impl SegmentWriter {
    pub(crate) fn create(path: PathBuf) -> io::Result<SegmentWriter> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
        Ok(SegmentWriter {
            path,
            file: BufWriter::new(file),
            offset: 0,
            entries: Vec::new(),
            blocks: Vec::new(),
            last_term: Vec::new(),
            terms: Vec::new(),
            postings: Vec::new(),
        })
    }

    pub(crate) fn add_entry(
        &mut self,
        mut entry: Entry,
        texts: &AttachmentTexts,
    ) -> io::Result<()> {
        entry.text_offset = None;
        if !texts.is_empty() {
            entry.text_offset = Some(self.write_frame(&encode(texts))?);
        }
        self.entries.push(entry);
        Ok(())
    }

    /// Adds a term of at most 255 bytes, unless it has no messages.
    pub(crate) fn add_term(&mut self, term: &[u8], mut ids: Vec<u64>) -> io::Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        if self.blocks.is_empty() && self.terms.is_empty() {
            self.entries.sort_by_key(|entry| entry.id);
        }
        let pairs = term.iter().zip(&self.last_term);
        let shared = pairs.take_while(|(new, old)| new == old).count();
        self.terms.extend([shared as u8, (term.len() - shared) as u8]);
        self.terms.extend_from_slice(&term[shared..]);
        term.clone_into(&mut self.last_term);
        ids.sort();
        ids.dedup();
        let mut previous = base_id(&self.entries);
        for id in ids {
            let mut gap = id - mem::replace(&mut previous, id);
            while gap >= 0x80 {
                self.postings.push(gap as u8 | 0x80);
                gap >>= 7;
            }
            self.postings.push(gap as u8);
        }
        self.postings.push(0);
        if self.terms.len() + self.postings.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        Ok(())
    }

    /// Adds the terms of the live messages of other segments.
    pub(crate) fn merge_terms(&mut self, sources: &[Segment]) -> io::Result<()> {
        let mut offsets: Vec<_> =
            sources.iter().map(|source| source.block_offsets().into_iter()).collect();
        let mut blocks = vec![VecDeque::<PostingList>::new(); sources.len()];
        loop {
            for (at, block) in blocks.iter_mut().enumerate() {
                if block.is_empty()
                    && let Some(offset) = offsets[at].next()
                {
                    *block = sources[at].block(offset)?.into();
                }
            }
            let heads = blocks.iter().filter_map(VecDeque::front);
            let Some(term) = heads.map(|(term, _)| term).min().cloned() else {
                return Ok(());
            };
            let mut ids = Vec::new();
            for block in &mut blocks {
                if let Some((_, more)) = block.pop_front_if(|head| head.0 == term) {
                    ids.extend(more);
                }
            }
            self.add_term(&term, ids)?;
        }
    }

    /// Completes the file, and deletes the segments that it replaces.
    pub(crate) fn finish(mut self, replaced: &[Segment]) -> io::Result<Segment> {
        self.end_block()?;
        self.entries.sort_by_key(|entry| entry.id);
        let entries = encode(&self.entries);
        let offset = self.write_frame(&entries)?;
        let blocks = fst::Map::from_iter(mem::take(&mut self.blocks)).map_err(io::Error::other)?;
        self.write_frame(blocks.as_fst().as_bytes())?;
        self.file.write_all(&offset.to_le_bytes())?;
        self.file.write_all(&VERSIONS.to_le_bytes())?;
        self.file.flush()?;
        if self.offset >= SYNC_BYTES_MIN {
            self.file.get_ref().sync_data()?;
        }
        for segment in replaced {
            fs::remove_file(&segment.path)?;
        }
        Segment::open(self.path, &|_| true)
    }

    fn end_block(&mut self) -> io::Result<()> {
        let (terms, postings) = (mem::take(&mut self.terms), mem::take(&mut self.postings));
        if !terms.is_empty() {
            let offset = self.write_frame(&terms)?;
            self.write_frame(&postings)?;
            self.blocks.push((mem::take(&mut self.last_term), offset));
        }
        Ok(())
    }

    /// Returns the offset of the frame.
    fn write_frame(&mut self, content: &[u8]) -> io::Result<u64> {
        let mut compressed = vec![0_u8; zstd_safe::compress_bound(content.len())];
        let len = zstd_safe::compress(compressed.as_mut_slice(), content, ZSTD_LEVEL)
            .map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))?;
        compressed.truncate(len);
        let offset = self.offset;
        self.file.write_all(&(len as u32).to_le_bytes())?;
        self.file.write_all(&checksum(offset, &compressed).to_le_bytes())?;
        self.file.write_all(&compressed)?;
        self.offset += 8 + len as u64;
        Ok(offset)
    }
}
