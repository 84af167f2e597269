//! Zip packages: Office Open XML (ECMA-376 part 2) and OpenDocument (ODF 1.3 part 2).

use std::io::Read;

use flate2::bufread::DeflateDecoder;
use rawzip::{CompressionMethod, ZipArchive};

use crate::{
    container::zip,
    output::{ReadError, ReadResult, TextOutput},
    xml::{self, Dialect},
};

/// Maximum size of all parts that are read. Markup takes up to about 60 times the size of its text.
const XML_BYTES_MAX: u64 = 256 << 20;

/// Fragments of the names of parts with text, most important first. Slide masters and layouts hold
/// prompts that a reader never sees.
const PARTS: [(&str, Dialect); 17] = [
    ("/content.xml", Dialect::OpenDocument),
    ("/word/document", Dialect::Office),
    ("/xl/sharedstrings", Dialect::Office),
    ("/ppt/slides/", Dialect::Office),
    ("/word/footnotes", Dialect::Office),
    ("/word/endnotes", Dialect::Office),
    ("/word/header", Dialect::Office),
    ("/word/footer", Dialect::Office),
    ("/ppt/notesslides/", Dialect::Office),
    ("/word/comments", Dialect::Office),
    ("/xl/comments", Dialect::Office),
    ("/ppt/comments/", Dialect::Office),
    ("/xl/workbook", Dialect::Office),
    ("/xl/drawings/", Dialect::Office),
    ("/diagrams/data", Dialect::Office),
    ("/charts/chart", Dialect::Office),
    ("/xl/worksheets/", Dialect::Office),
];

/// Folders of the main parts of Office files.
const OFFICE_ROOTS: [&str; 3] = ["/word/", "/xl/", "/ppt/"];

/// Reads all parts with text. A damaged part does not hide the others. Any other ZIP file is
/// read as an archive.
pub(crate) fn read(document: &[u8], output: &mut TextOutput<'_>) -> ReadResult {
    let archive = ZipArchive::from_slice(document).map_err(|_| ReadError::Damaged)?;
    let (mut parts, mut is_office, mut has_manifest) = (Vec::new(), false, false);
    for header in archive.entries().map_while(Result::ok) {
        let name = format!("/{}", String::from_utf8_lossy(header.file_path().as_ref()));
        let name = name.to_ascii_lowercase().replace('\\', "/");
        is_office |= name == "/[content_types].xml"
            || OFFICE_ROOTS.iter().any(|root| name.starts_with(root) && name.ends_with(".xml"));
        has_manifest |= name == "/meta-inf/manifest.xml" || name == "/mimetype";
        if let Some((rank, dialect)) = rank_and_dialect(&name)
            && let Ok(entry) = archive.get_entry(header.wayfinder())
        {
            // The length puts slide 9 before slide 10.
            parts.push(((rank, name.len(), name), dialect, header.compression_method(), entry));
        }
    }
    let is_open_document = has_manifest && parts.iter().any(|part| part.0.2 == "/content.xml");
    if !is_office && !is_open_document {
        return zip::read(&archive, output);
    } else if parts.is_empty() {
        return Err(ReadError::Unsupported);
    }
    parts.sort_by(|a, b| a.0.cmp(&b.0));
    let (mut result, mut bytes_left) = (Ok(()), XML_BYTES_MAX);
    for (_, dialect, method, entry) in parts {
        let content: &mut dyn Read = if method == CompressionMethod::DEFLATE {
            &mut DeflateDecoder::new(entry.data())
        } else {
            &mut entry.data()
        };
        let mut content = content.take(bytes_left);
        match xml::read(&mut content, dialect, output) {
            Err(ReadError::Damaged) => result = Err(ReadError::Damaged),
            other => other?,
        }
        bytes_left = content.limit();
    }
    result
}

fn rank_and_dialect(name: &str) -> Option<(usize, Dialect)> {
    // OpenDocument keeps headers and footers here.
    if name == "/styles.xml" {
        return Some((PARTS.len(), Dialect::OpenDocument));
    }
    let rank = PARTS.iter().position(|(part, _)| name.contains(part))?;
    name.ends_with(".xml").then_some((rank, PARTS[rank].1))
}
