//! Sorts the terms of new messages into a segment, in bounded memory.

use std::{io, mem, path::PathBuf};

use mailrook_search_text::SearchedText;
use mailrook_store_api::AttachmentTexts;

use crate::{
    segment::{Entry, Segment},
    segment_writer::SegmentWriter,
};

/// Size of the buffered terms at which they are spilled to a temporary segment.
const BUFFER_BYTES_MAX: usize = if cfg!(test) { 8 << 10 } else { 8 << 20 };

/// Messages for one new segment.
pub(crate) struct Batch {
    path: PathBuf,
    writer: SegmentWriter,
    entries: Vec<Entry>,
    terms: TermBuffer,
    spills: Vec<Segment>,
}

#[derive(Default)]
struct TermBuffer {
    bytes: Vec<u8>,
    occurrences: Vec<Occurrence>,
}

struct Occurrence {
    start: u32,
    end: u32,
    id: u64,
}

impl Batch {
    pub(crate) fn create(path: PathBuf) -> io::Result<Batch> {
        Ok(Batch {
            writer: SegmentWriter::create(path.clone())?,
            path,
            entries: Vec::new(),
            terms: TermBuffer::default(),
            spills: Vec::new(),
        })
    }

    /// True if another message would probably cause a spill.
    pub(crate) fn is_full(&self) -> bool {
        !self.spills.is_empty() || self.terms.size() >= BUFFER_BYTES_MAX / 4 * 3
    }

    /// Indexes `text`, and stores `kept`.
    pub(crate) fn add(
        &mut self,
        entry: Entry,
        text: &SearchedText,
        kept: &AttachmentTexts,
    ) -> io::Result<()> {
        self.writer.add_entry(entry, kept)?;
        self.entries.push(entry);
        let mut result: io::Result<()> = Ok(());
        text.for_each_term(|term| {
            if result.is_ok() {
                self.terms.push(term, entry.id);
                if self.terms.size() >= BUFFER_BYTES_MAX {
                    result = self.spill();
                }
            }
        });
        result
    }

    pub(crate) fn finish(mut self) -> io::Result<Segment> {
        if self.spills.is_empty() {
            self.terms.write(&mut self.writer)?;
        } else {
            self.spill()?;
            self.writer.merge_terms(&self.spills)?;
        }
        self.writer.finish(&self.spills)
    }

    fn spill(&mut self) -> io::Result<()> {
        let path = self.path.with_extension(format!("spill{}", self.spills.len()));
        let mut writer = SegmentWriter::create(path)?;
        for entry in &self.entries {
            writer.add_entry(*entry, &Vec::new())?;
        }
        mem::take(&mut self.terms).write(&mut writer)?;
        self.spills.push(writer.finish(&[])?);
        Ok(())
    }
}

impl TermBuffer {
    fn size(&self) -> usize {
        self.bytes.len() + size_of_val(self.occurrences.as_slice())
    }

    fn push(&mut self, term: &[u8], id: u64) {
        let start = self.bytes.len() as u32;
        self.bytes.extend_from_slice(&term[..term.len().min(usize::from(u8::MAX))]);
        let end = self.bytes.len() as u32;
        self.occurrences.push(Occurrence { start, end, id });
    }

    fn write(mut self, writer: &mut SegmentWriter) -> io::Result<()> {
        let bytes = self.bytes.as_slice();
        self.occurrences.sort_unstable_by_key(|one| one.term(bytes));
        for same in self.occurrences.chunk_by(|one, next| one.term(bytes) == next.term(bytes)) {
            writer.add_term(same[0].term(bytes), same.iter().map(|one| one.id).collect())?;
        }
        Ok(())
    }
}

impl Occurrence {
    fn term<'b>(&self, bytes: &'b [u8]) -> &'b [u8] {
        &bytes[self.start as usize..self.end as usize]
    }
}
