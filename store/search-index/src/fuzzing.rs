//! Entry points for `mailrook-fuzz`: segment files.

use std::{collections::BTreeSet, io, path::Path};

use crate::{
    segment::{Entry, Segment},
    segment_writer::SegmentWriter,
};

/// Writes a segment of ascending terms, each with its message IDs.
pub fn write_segment(path: &Path, terms: &[(Vec<u8>, Vec<u64>)]) -> io::Result<()> {
    let mut writer = SegmentWriter::create(path.to_owned())?;
    let messages: BTreeSet<u64> = terms.iter().flat_map(|(_, ids)| ids).copied().collect();
    for id in messages {
        let entry = Entry { id, fingerprint: [0; 8], has_binary_parts: false, text_offset: None };
        writer.add_entry(entry, &Vec::new())?;
    }
    for (term, ids) in terms {
        writer.add_term(term, ids.clone())?;
    }
    writer.finish(&[]).map(drop)
}

/// Reads all terms of a segment.
pub fn read_segment(path: &Path) -> io::Result<Vec<(Vec<u8>, Vec<u64>)>> {
    let segment = Segment::open(path.to_owned(), &|_| true)?;
    let mut terms = Vec::new();
    for offset in segment.block_offsets() {
        terms.extend(segment.block(offset)?);
    }
    Ok(terms)
}
