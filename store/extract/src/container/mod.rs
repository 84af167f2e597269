//! Files that hold other files: ZIP archives, `winmail.dat` and Outlook's `.msg`.
//!
//! They are read one level deep. Each member is a [step](TextOutput::step) of its own, and small
//! members come first, so that a bad or huge one costs only its own text.

pub(crate) mod msg;
mod property;
#[cfg(test)]
mod tests;
mod text_file;
pub(crate) mod tnef;
pub(crate) mod zip;

use std::io::Read;

use flate2::read::DeflateDecoder;

use crate::{
    DOCUMENT_BYTES_MAX, SNIFF_BYTES, TEXT_BYTES_MAX, format,
    output::{ReadError, ReadResult, TextOutput},
};

/// Maximum number of members that are listed, which bounds the memory for the list.
const MEMBERS_MAX: usize = 20_000;

/// Maximum size of all members that are read, the same as for the parts of an Office file.
const MEMBER_BYTES_MAX: u64 = 256 << 20;

/// File in a container, or property of a message.
struct Member<'d> {
    kind: MemberKind,
    /// Declared size after decompression. No more is read.
    size: u64,
    content: Box<dyn Read + 'd>,
}

enum MemberKind {
    /// The name is a hint for the format, and may be empty.
    File {
        name: String,
        is_deflated: bool,
    },
    Text {
        is_wide: bool,
    },
    Html,
    CompressedRtf,
}

/// Writes the text of the members. `code_page` is that of 8-bit text properties.
fn read_members(mut members: Vec<Member<'_>>, code_page: Option<u32>, output: &mut TextOutput<'_>) {
    if output.is_in_step() {
        members.retain(|member| !matches!(member.kind, MemberKind::File { .. }));
    }
    members.sort_by_key(|member| member.size);
    let (count, mut bytes) = (members.len(), 0);
    for (number, member) in (1..).zip(members) {
        bytes += member.size.min(DOCUMENT_BYTES_MAX as u64);
        if bytes > MEMBER_BYTES_MAX {
            break;
        }
        output.step(number == count, |output| member.read(code_page, output));
    }
}

impl Member<'_> {
    fn read(mut self, code_page: Option<u32>, output: &mut TextOutput<'_>) -> ReadResult {
        if let MemberKind::File { is_deflated: true, .. } = self.kind {
            self.content = Box::new(DeflateDecoder::new(self.content));
        }
        let mut bytes = Vec::new();
        self.fill(&mut bytes, SNIFF_BYTES)?;
        let is_document = matches!(self.kind, MemberKind::CompressedRtf)
            || (matches!(self.kind, MemberKind::File { .. }) && format::may_be_document(&bytes));
        if is_document && self.size > DOCUMENT_BYTES_MAX as u64 {
            return Err(ReadError::Unsupported);
        }
        self.fill(&mut bytes, if is_document { DOCUMENT_BYTES_MAX } else { TEXT_BYTES_MAX })?;
        match self.kind {
            MemberKind::File { .. } if is_document => format::read_into(bytes, output),
            MemberKind::File { name, .. } => text_file::read(&name, &bytes, code_page, output),
            MemberKind::Html => text_file::read("body.html", &bytes, None, output),
            MemberKind::Text { is_wide } => property::read_text(&bytes, is_wide, code_page, output),
            MemberKind::CompressedRtf => property::read_rtf(&bytes, output),
        }
    }

    /// Reads until `bytes` has `length_max` bytes, or the content ends or is damaged.
    fn fill(&mut self, bytes: &mut Vec<u8>, length_max: usize) -> ReadResult {
        let missing = self.size.min(length_max as u64) - bytes.len() as u64;
        bytes.try_reserve_exact(missing as usize).map_err(|_| ReadError::Unsupported)?;
        let _ = self.content.by_ref().take(missing).read_to_end(bytes);
        Ok(())
    }
}
