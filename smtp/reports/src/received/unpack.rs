//! Finds reports in messages, archives and plain files. Formats are recognised by their content,
//! because senders get file names and media types wrong.

use std::io::Read;

use flate2::bufread::{DeflateDecoder, GzDecoder};
use mailrook_mime::{
    body_range, decode_or_guess_charset, decode_transfer, parse_structure, slice_range,
};
use rawzip::{CompressionMethod, ZipArchive};

use super::{
    dmarc::DmarcReports,
    message::leaf_parts,
    report::{ReceivedReport, ReportError, bounded_line},
    tls,
};

/// Maximum size of all decompressed data of one input: about 60,000 DMARC records.
const UNPACKED_BYTES_MAX: usize = 32 << 20;
/// Maximum number of files, parts and reports in one input.
const ITEMS_MAX: usize = 1000;
/// Maximum nesting of messages and archives.
const NESTING_MAX: usize = 4;

const GZIP: &[u8] = b"\x1f\x8b";
const ZIP: &[u8] = b"PK\x03\x04";

/// Reads all reports in a file or a message. The result is never empty, and a damaged report does
/// not hide the others. This may take a second of CPU time.
pub fn read_reports(input: &[u8]) -> Vec<Result<ReceivedReport, ReportError>> {
    let mut unpacker =
        Unpacker { bytes_left: UNPACKED_BYTES_MAX, items_left: ITEMS_MAX, found: Vec::new() };
    unpacker.visit(input, 0);
    if unpacker.found.is_empty() {
        unpacker.found.push(Err(ReportError::NoReport));
    }
    unpacker.found
}

struct Unpacker {
    bytes_left: usize,
    items_left: usize,
    found: Vec<Result<ReceivedReport, ReportError>>,
}

impl Unpacker {
    fn visit(&mut self, input: &[u8], depth: usize) {
        if let Err(error) = self.read(input, depth) {
            self.fail(error);
        }
    }

    /// Records an error, unless it equals the previous one, as happens once a limit is exceeded.
    fn fail(&mut self, error: ReportError) {
        let error = Err(error);
        if self.found.last() != Some(&error) {
            self.found.push(error);
        }
    }

    fn read(&mut self, input: &[u8], depth: usize) -> Result<(), ReportError> {
        if depth > NESTING_MAX {
            return Err(ReportError::TooLarge(NESTING_MAX, "nested archives"));
        }
        if input.starts_with(GZIP) {
            let content = self.gunzip(input)?;
            return self.read(&content, depth + 1);
        }
        if input.starts_with(ZIP) {
            return self.read_zip(input, depth);
        }
        let (charset, content) = match input {
            [0xff, 0xfe, rest @ ..] => ("utf-16le", rest),
            [0xfe, 0xff, rest @ ..] => ("utf-16be", rest),
            [0xef, 0xbb, 0xbf, rest @ ..] => ("utf-8", rest.trim_ascii_start()),
            _ => ("utf-8", input.trim_ascii_start()),
        };
        if charset == "utf-8" && !matches!(content, [b'<' | b'{', ..]) {
            return self.read_message(content, depth);
        }
        self.read_document(decode_or_guess_charset(charset, content).trim_start())
    }

    fn read_document(&mut self, text: &str) -> Result<(), ReportError> {
        if text.starts_with('{') {
            let mut reports = tls::parse(text)?.into_iter();
            reports.try_for_each(|report| self.add(report))
        } else {
            DmarcReports::new(text).try_for_each(|report| self.add(report?))
        }
    }

    fn add(&mut self, report: ReceivedReport) -> Result<(), ReportError> {
        self.count_item()?;
        self.found.push(Ok(report));
        Ok(())
    }

    fn read_message(&mut self, raw: &[u8], depth: usize) -> Result<(), ReportError> {
        let (envelope, structure) = parse_structure(raw);
        if envelope.from.is_empty() && envelope.subject.is_none() {
            return Ok(());
        }
        if raw.starts_with(b"From ") {
            // Only its first message would be read.
            return Err(malformed("message", &"this is an mbox in an archive; extract it first"));
        }
        for part in leaf_parts(&structure) {
            self.count_item()?;
            let body = slice_range(raw, body_range(part));
            match decode_transfer(&part.fields.encoding, body) {
                Ok(decoded) => self.visit(&decoded, depth + 1),
                Err(_) => self.visit(body, depth + 1),
            }
        }
        Ok(())
    }

    fn read_zip(&mut self, input: &[u8], depth: usize) -> Result<(), ReportError> {
        let damaged = |error: rawzip::Error| malformed("zip", &error);
        let archive = ZipArchive::from_slice(input).map_err(damaged)?;
        for header in archive.entries() {
            self.count_item()?;
            let header = header.map_err(damaged)?;
            let entry = archive.get_entry(header.wayfinder()).map_err(damaged)?;
            // Entries can overlap, so their compressed data counts as well.
            self.count_bytes(entry.data().len())?;
            let (method, mut content) = (header.compression_method(), Vec::new());
            let read = if method == CompressionMethod::DEFLATE {
                let decoder = DeflateDecoder::new(entry.data());
                self.decompress("zip", entry.verifying_reader(decoder), &mut content)
            } else if method == CompressionMethod::STORE {
                self.decompress("zip", entry.verifying_reader(entry.data()), &mut content)
            } else {
                let cause = "only unencrypted Deflate compression is supported";
                Err(malformed("zip", &cause))
            };
            match read {
                Ok(()) => self.visit(&content, depth + 1),
                Err(error) => self.fail(error),
            }
        }
        Ok(())
    }

    /// Decompresses all gzip members. Ignores trailing data, as some senders append a newline.
    fn gunzip(&mut self, mut input: &[u8]) -> Result<Vec<u8>, ReportError> {
        let mut content = Vec::new();
        while input.starts_with(GZIP) {
            self.count_item()?;
            self.decompress("gzip", GzDecoder::new(&mut input), &mut content)?;
        }
        Ok(content)
    }

    fn decompress(
        &mut self,
        format: &'static str,
        decoder: impl Read,
        content: &mut Vec<u8>,
    ) -> Result<(), ReportError> {
        let before = content.len();
        let read = decoder.take(self.bytes_left as u64 + 1).read_to_end(content);
        self.count_bytes(content.len() - before)?;
        read.map(drop).map_err(|error| malformed(format, &error))
    }

    fn count_bytes(&mut self, bytes: usize) -> Result<(), ReportError> {
        let fits = bytes <= self.bytes_left;
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        let too_large = ReportError::TooLarge(UNPACKED_BYTES_MAX >> 20, "MiB when decompressed");
        fits.then_some(()).ok_or(too_large)
    }

    fn count_item(&mut self) -> Result<(), ReportError> {
        let left = self.items_left.checked_sub(1);
        self.items_left = left.ok_or(ReportError::TooLarge(ITEMS_MAX, "files and reports"))?;
        Ok(())
    }
}

fn malformed(format: &'static str, cause: &dyn std::fmt::Display) -> ReportError {
    ReportError::Malformed(format, bounded_line(&cause.to_string(), 120))
}
