//! Detection of a document's format by content: senders often mislabel attachments.

use std::io::Write;

use memchr::memmem;

use crate::{
    container::tnef,
    legacy,
    output::{ReadError, ReadResult, TextOutput},
    package, pdf, rtf,
    xml::{self, Dialect},
};

/// Length of the prefix that determines the format. Viewers accept a PDF header anywhere in it.
pub const SNIFF_BYTES: usize = 1024;

enum Format {
    Package,
    CompoundFile,
    Tnef,
    Rtf,
    Pdf,
    FlatOpenDocument,
}

/// Returns true if a file that begins with `start` is worth an extraction.
pub fn may_be_document(start: &[u8]) -> bool {
    detect(start).is_some()
}

/// Writes the text of `document`, without that of its first `skipped_steps`.
pub(crate) fn read(document: Vec<u8>, skipped_steps: u64, writer: &mut dyn Write) -> ReadResult {
    read_into(document, &mut TextOutput::new(writer, skipped_steps))
}

/// Adds the text of `document` to `output`.
pub(crate) fn read_into(document: Vec<u8>, output: &mut TextOutput<'_>) -> ReadResult {
    match detect(&document).ok_or(ReadError::Unsupported)? {
        Format::Package => package::read(&document, output),
        Format::CompoundFile => legacy::read(&document, output),
        Format::Tnef => tnef::read(&document, output),
        Format::Rtf => rtf::read(&document, output),
        Format::Pdf => pdf::read(document, output),
        Format::FlatOpenDocument => xml::read(&mut &document[..], Dialect::OpenDocument, output),
    }
}

fn detect(document: &[u8]) -> Option<Format> {
    let start = &document[..document.len().min(SNIFF_BYTES)];
    if start.starts_with(b"PK\x03\x04") {
        Some(Format::Package)
    } else if start.starts_with(b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1") {
        Some(Format::CompoundFile)
    } else if start.starts_with(tnef::SIGNATURE) {
        Some(Format::Tnef)
    } else if start.starts_with(b"{\\rtf") {
        Some(Format::Rtf)
    } else if memmem::find(start, b"%PDF-").is_some() {
        Some(Format::Pdf)
    } else {
        memmem::find(start, b"<office:document").map(|_| Format::FlatOpenDocument)
    }
}
