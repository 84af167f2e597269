//! Text of PDF, Office, OpenDocument and RTF files, and of the files in ZIP archives, `winmail.dat`
//! and `.msg`, for search. See docs/design/extraction.md.
//!
//! [`Extractor`] passes each document to a new process of the same program, whose `main` must begin
//! with [`run_if_child`].
//!
//! *Architecture Invariant:* this crate knows no mailbox, store or configuration. In the server's
//! process, it parses nothing but a document's signature.

mod child;
mod container;
mod extractor;
mod format;
mod legacy;
mod output;
mod package;
mod pdf;
mod rtf;
#[cfg(test)]
mod tests;
mod xml;

pub use child::run_if_child;
pub use extractor::{Extractor, ExtractorError};
pub use format::{SNIFF_BYTES, may_be_document};

/// Size of the largest document that is read: half of a child's memory on the smallest node.
pub const DOCUMENT_BYTES_MAX: usize = 32 << 20;

/// Maximum size of a document's text: about 1,500 pages. The rest is left out.
pub const TEXT_BYTES_MAX: usize = 4 << 20;

/// Final result for a document; another attempt would give the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extraction {
    /// Lines in logical order. A scan has none. Of a document that is damaged or exceeds a limit,
    /// these are the lines that could be read.
    Text(String),
    /// Reason why no text could be read.
    Unreadable(String),
}

impl Extraction {
    fn new(text: &[u8], failure: Option<&str>) -> Extraction {
        // A child may die in the middle of a character.
        let text = text.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let text = text.replace(char::from(output::STEP_MARK), "");
        match failure {
            Some(reason) if text.is_empty() => Extraction::Unreadable(reason.to_owned()),
            _ => Extraction::Text(text),
        }
    }
}

/// Extracts text without limits on time and memory, for tests and fuzzing.
pub fn extract_in_process(document: &[u8]) -> Extraction {
    let mut text = Vec::new();
    let failure = format::read(document.to_vec(), 0, &mut text).err();
    Extraction::new(&text, failure.map(output::ReadError::reason))
}
