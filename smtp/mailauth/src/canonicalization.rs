//! Canonicalization of header fields and bodies (RFC 6376 §3.4).
//!
//! Only CRLF ends a line, as on the wire. A bare CR or LF is treated as an ordinary octet.

use aws_lc_rs::digest::{Context, SHA256};
use mailrook_mime::HeaderField;
use memchr::{memchr2, memmem};
use tokio::task::yield_now;

use crate::limits::HASH_BYTES_AT_ONCE;

/// SHA-256 digest.
pub(crate) type Sha256Digest = [u8; 32];

/// Canonicalization algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Canonicalization {
    /// No change.
    Simple,
    /// White space and case are normalized, as mail systems tend to change them.
    Relaxed,
}

impl Canonicalization {
    pub(crate) fn parse(name: &str) -> Option<Canonicalization> {
        match name {
            "simple" => Some(Canonicalization::Simple),
            "relaxed" => Some(Canonicalization::Relaxed),
            _ => None,
        }
    }

    /// Appends a field with its line end.
    pub(crate) fn write_field(self, field: &HeaderField<'_>, out: &mut Vec<u8>) {
        match self {
            Canonicalization::Simple => out.extend_from_slice(field.raw),
            Canonicalization::Relaxed => relaxed_field(field.name, field.value, out),
        }
    }

    /// Appends the signature field itself, with its value replaced and without the trailing CRLF
    /// (RFC 6376 §3.7).
    pub(crate) fn write_signature_field(
        self,
        field: &HeaderField<'_>,
        value: &[u8],
        out: &mut Vec<u8>,
    ) {
        match self {
            Canonicalization::Simple => {
                let colon = field.raw.iter().position(|byte| *byte == b':');
                out.extend_from_slice(&field.raw[..colon.map_or(0, |at| at + 1)]);
                out.extend_from_slice(value);
            }
            Canonicalization::Relaxed => {
                relaxed_field(field.name, value, out);
                out.truncate(out.len() - b"\r\n".len());
            }
        }
    }
}

/// Appends a field in relaxed form (RFC 6376 §3.4.2).
pub(crate) fn relaxed_field(name: &[u8], value: &[u8], out: &mut Vec<u8>) {
    out.extend(name.iter().map(u8::to_ascii_lowercase));
    out.push(b':');
    let mut spaced = false;
    let start = out.len();
    for &byte in value {
        match byte {
            b' ' | b'\t' => spaced = true,
            b'\r' | b'\n' => {}
            _ => {
                if spaced && out.len() > start {
                    out.push(b' ');
                }
                spaced = false;
                out.push(byte);
            }
        }
    }
    out.extend_from_slice(b"\r\n");
}

/// Hash of a canonicalized body, and of its prefixes for signatures with `l=`.
pub(crate) struct BodyHash {
    /// Hash of the whole body.
    pub(crate) whole: Sha256Digest,
    /// Length of the canonical form.
    pub(crate) length: u64,
    prefixes: Vec<(u64, Sha256Digest)>,
}

impl BodyHash {
    /// Hash of the first `length` octets, if it was requested and the body is long enough.
    pub(crate) fn prefix_hash(&self, length: u64) -> Option<&Sha256Digest> {
        let cut = self.prefixes.iter().find(|(at, _)| *at == length);
        cut.map(|(_, hash)| hash)
    }

    /// Hashes a body in one go.
    pub(crate) fn compute(body: &[u8], canonicalization: Canonicalization) -> BodyHash {
        let mut hasher = BodyHasher::new(canonicalization, Vec::new());
        hasher.update_lines(body, usize::MAX);
        hasher.finish()
    }

    /// Hashes a body and its prefixes of the given lengths, yielding to other tasks periodically.
    pub(crate) async fn compute_with_prefixes(
        mut body: &[u8],
        canonicalization: Canonicalization,
        prefixes: Vec<u64>,
    ) -> BodyHash {
        let mut hasher = BodyHasher::new(canonicalization, prefixes);
        loop {
            body = hasher.update_lines(body, HASH_BYTES_AT_ONCE);
            if body.is_empty() {
                return hasher.finish();
            }
            yield_now().await;
        }
    }
}

/// Canonicalizes and hashes a body incrementally.
struct BodyHasher {
    canonicalization: Canonicalization,
    hasher: PrefixHasher,
    /// Pending line endings, hashed only if more text follows.
    line_ends: usize,
}

/// Hashes octets, and records the hash at given lengths.
struct PrefixHasher {
    context: Context,
    length: u64,
    /// Remaining prefix lengths, in descending order.
    prefix_lengths: Vec<u64>,
    prefixes: Vec<(u64, Sha256Digest)>,
}

impl BodyHasher {
    fn new(canonicalization: Canonicalization, mut cuts: Vec<u64>) -> BodyHasher {
        cuts.sort_unstable();
        cuts.dedup();
        cuts.reverse();
        let mut sink = PrefixHasher {
            context: Context::new(&SHA256),
            length: 0,
            prefix_lengths: cuts,
            prefixes: Vec::new(),
        };
        sink.record_prefix();
        BodyHasher { canonicalization, hasher: sink, line_ends: 0 }
    }

    /// Hashes whole lines of about `about` octets. Returns the rest.
    fn update_lines<'b>(&mut self, body: &'b [u8], about: usize) -> &'b [u8] {
        let end = match body.get(about..) {
            Some(rest) => memmem::find(rest, b"\r\n").map_or(body.len(), |at| about + at + 2),
            None => body.len(),
        };
        let (now, rest) = body.split_at(end);
        match self.canonicalization {
            Canonicalization::Simple => self.update_simple(now),
            Canonicalization::Relaxed => self.update_relaxed(now),
        }
        rest
    }

    /// Hashes text unchanged, except for trailing line endings.
    fn update_simple(&mut self, lines: &[u8]) {
        let mut text = lines;
        let mut line_ends = 0;
        while let Some(shorter) = text.strip_suffix(b"\r\n") {
            text = shorter;
            line_ends += 1;
        }
        if !text.is_empty() {
            self.end_lines();
            self.hasher.write(text);
        }
        self.line_ends += line_ends;
    }

    fn update_relaxed(&mut self, mut lines: &[u8]) {
        while !lines.is_empty() {
            let end = memmem::find(lines, b"\r\n");
            let line = trim_end(&lines[..end.unwrap_or(lines.len())]);
            if !line.is_empty() {
                self.end_lines();
                self.write_relaxed_line(line);
            }
            let Some(end) = end else { return };
            self.line_ends += 1;
            lines = &lines[end + 2..];
        }
    }

    /// Hashes a line with trailing whitespace removed and each run of whitespace collapsed to one
    /// space.
    fn write_relaxed_line(&mut self, line: &[u8]) {
        let mut from = 0;
        let mut at = 0;
        while let Some(found) = memchr2(b' ', b'\t', &line[at..]) {
            let space = at + found;
            let run = line[space..].iter().take_while(|byte| is_space(**byte));
            at = space + run.count();
            if at == space + 1 && line[space] == b' ' {
                continue;
            }
            self.hasher.write(&line[from..space]);
            self.hasher.write(b" ");
            from = at;
        }
        self.hasher.write(&line[from..]);
    }

    fn end_lines(&mut self) {
        const LINE_ENDS: [u8; 1 << 10] = {
            let mut octets = [b'\r'; 1 << 10];
            let mut at = 1;
            while at < octets.len() {
                octets[at] = b'\n';
                at += 2;
            }
            octets
        };
        let mut octets = 2 * std::mem::take(&mut self.line_ends);
        while octets > 0 {
            let now = octets.min(LINE_ENDS.len());
            self.hasher.write(&LINE_ENDS[..now]);
            octets -= now;
        }
    }

    /// Adds the final CRLF. An empty body is a single CRLF in simple form, and empty in relaxed
    /// form.
    fn finish(mut self) -> BodyHash {
        if self.hasher.length > 0 || self.canonicalization == Canonicalization::Simple {
            self.hasher.write(b"\r\n");
        }
        BodyHash {
            whole: digest(self.hasher.context),
            length: self.hasher.length,
            prefixes: self.hasher.prefixes,
        }
    }
}

impl PrefixHasher {
    fn write(&mut self, mut octets: &[u8]) {
        while let Some(next) = self.prefix_lengths.last()
            && let Some(before) =
                usize::try_from(next - self.length).ok().and_then(|until| octets.get(..until))
        {
            octets = &octets[before.len()..];
            self.context.update(before);
            self.length = *next;
            self.record_prefix();
        }
        self.context.update(octets);
        self.length += octets.len() as u64;
    }

    fn record_prefix(&mut self) {
        if self.prefix_lengths.last() == Some(&self.length) {
            self.prefix_lengths.pop();
            self.prefixes.push((self.length, digest(self.context.clone())));
        }
    }
}

fn digest(context: Context) -> Sha256Digest {
    let digest = context.finish();
    digest.as_ref().try_into().expect("SHA-256 has 32 octets")
}

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t')
}

fn trim_end(line: &[u8]) -> &[u8] {
    let kept = line.iter().rposition(|byte| !is_space(*byte));
    &line[..kept.map_or(0, |last| last + 1)]
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::digest::digest as hash;

    use super::*;

    fn sha256(text: &[u8]) -> Sha256Digest {
        hash(&SHA256, text).as_ref().try_into().unwrap()
    }

    #[test]
    fn bodies_in_both_forms() {
        // The first example is from RFC 6376 §3.4.5.
        for (body, simple, relaxed) in [
            (" C \r\nD \t E\r\n\r\n\r\n", " C \r\nD \t E\r\n", " C\r\nD E\r\n"),
            ("", "\r\n", ""),
            ("\r\n\r\n", "\r\n", ""),
            (" \t\r\n\r\n", " \t\r\n", ""),
            ("a", "a\r\n", "a\r\n"),
            ("a \r\n \r\nb\r\n", "a \r\n \r\nb\r\n", "a\r\n\r\nb\r\n"),
            ("a\tb  c d\r\n", "a\tb  c d\r\n", "a b c d\r\n"),
            ("a\nb\rc\r\n", "a\nb\rc\r\n", "a\nb\rc\r\n"),
        ] {
            for (form, expected) in
                [(Canonicalization::Simple, simple), (Canonicalization::Relaxed, relaxed)]
            {
                let hash = BodyHash::compute(body.as_bytes(), form);
                assert_eq!(hash.whole, sha256(expected.as_bytes()), "{body:?} {form:?}");
                assert_eq!(hash.length, expected.len() as u64);
            }
        }
    }

    #[tokio::test]
    async fn stretches_and_beginnings_are_hashed_as_the_whole_is() {
        let line = "some  text\twith space \r\n\r\n \r\n";
        let body = line.repeat(3 * HASH_BYTES_AT_ONCE / line.len());
        let relaxed =
            "some text with space\r\n\r\n\r\n".repeat(3 * HASH_BYTES_AT_ONCE / line.len());
        let relaxed = format!("{}\r\n", relaxed.trim_end());
        let end = relaxed.len() as u64;
        let prefixes = vec![end, 0, 7, 7, end + 1, 22];
        let hash =
            BodyHash::compute_with_prefixes(body.as_bytes(), Canonicalization::Relaxed, prefixes)
                .await;
        assert_eq!(hash.whole, sha256(relaxed.as_bytes()));
        for cut in [0, 7, 22, end] {
            let first = &relaxed.as_bytes()[..cut as usize];
            assert_eq!(hash.prefix_hash(cut), Some(&sha256(first)), "{cut}");
        }
        assert_eq!(hash.prefix_hash(end + 1), None);
        let whole = BodyHash::compute(body.as_bytes(), Canonicalization::Simple);
        let parts =
            BodyHash::compute_with_prefixes(body.as_bytes(), Canonicalization::Simple, Vec::new())
                .await;
        assert_eq!(whole.whole, parts.whole);
    }

    #[test]
    fn fields_in_the_relaxed_form() {
        // Example of RFC 6376 §3.4.5.
        let mut out = Vec::new();
        relaxed_field(b"A", b" X", &mut out);
        relaxed_field(b"B", b" Y\t\r\n\tZ  ", &mut out);
        assert_eq!(out, b"a:X\r\nb:Y Z\r\n");
    }
}
