//! Search signatures: small summaries of messages, by which SEARCH skips those that cannot match.
//!
//! A signature is two bitmaps, one for the headers and one for the bodies, each with one bit set
//! for every sequence of three and of four bytes (a *gram*) in the folded text (see `folding`). If
//! a gram of the search text is missing, the message cannot match. A signature may give false
//! positives, but never false negatives. Grams consist of bytes, not characters, so two Chinese
//! characters already yield seven.
//!
//! Both lengths are needed. Of 8 KB samples of English that lack a rare six-letter word, 15 %
//! contain all its trigrams, but only 1 % all its tetragrams. With a 1 KiB bitmap, trigrams alone
//! give 20 % false positives and both together 8 % (for eight letters: 8 % and 3 %), although they
//! fill nearly half the bitmap. Search texts of three bytes need the trigrams.
//!
//! Stored form: a byte of version, a byte for the size of each bitmap (0: no text at all; n: 2^n bytes), the bitmaps.
//! A bitmap has the smallest power of two of bytes in which at most one bit in [`SPARSE_SHARE`] is set. Hashes are
//! fixed: the same text gives the same signature on every node. Messages keep the signature that they were stored
//! with: `version1` and `NgramHashes::without_entities` read the older ones.

mod version1;

use std::ops::ControlFlow;

use mailrook_mime::{
    SearchScope, TextSink, limits::HEADER_BYTES_MAX, read_bodies, read_headers, total_header_bytes,
};
use mailrook_types::{BodyPart, PartContent, PartFields};
use serde::{Deserialize, Serialize};
use unicode_normalization::UnicodeNormalization;

use self::version1::Version1Ngrams;
use crate::folding::{fold_for_search, fold_into};

/// Version, stored first; a signature of an unknown version excludes nothing. It changes with the hash, the folding
/// and the selection of searched text. No release wrote version 3.
pub(crate) const VERSION: u8 = 4;

/// Signature version in which only some HTML entities were decoded.
const VERSION_2: u8 = 2;

/// Signature version in which only case was folded.
const VERSION_1: u8 = 1;

/// Maximum number of a search string's trigrams and tetragrams that are compared with a signature.
/// More would barely reduce false positives.
const SEARCH_NGRAMS_MAX: usize = 64;

/// Maximum bytes of folded text in a signature, for headers and for bodies. A longer text contains
/// almost every gram of its language, so its signature excludes nothing and further hashing is
/// skipped.
const SIGNATURE_TEXT_BYTES_MAX: usize = 8 << 20;

/// Length of a tetragram.
const NGRAM_BYTES_MAX: usize = 4;

/// Length of a signature's header: the version and the bitmap sizes.
const PREFIX_BYTES: usize = 3;

/// Base-2 logarithm of the largest bitmap's size in bytes. 4 KiB is enough for 60 KB of plain text;
/// with more text the bitmap fills up, but still excludes long search strings.
const SIZE_LOG2_MAX: u32 = 12;

/// Base-2 logarithm of the smallest bitmap's size, 64 bytes.
const SIZE_LOG2_MIN: u32 = 6;

/// Number of bits of the largest bitmap.
const BITMAP_BITS_MAX: usize = 8 << SIZE_LOG2_MAX;

/// Number of bits of the smallest bitmap.
const BITMAP_BITS_MIN: usize = 8 << SIZE_LOG2_MIN;

/// A bitmap is sparse if at most one in this many bits is set; one in two is the most selective
/// density for a given size. With half the size, false positives cost more than the smaller
/// signatures save; with twice the size, each search reads more extra data than one message in
/// eight.
const SPARSE_SHARE: usize = 2;

/// Search signature of one message, in its stored form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchSignature(Box<[u8]>);

/// N-grams of a search string, for all signature versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchNgrams {
    ngrams: NgramHashes,
    version2_body: NgramHashes,
    version1: Version1Ngrams,
}

/// Hashes of n-grams, at most [`SEARCH_NGRAMS_MAX`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct NgramHashes(Vec<u16>);

/// Kind of a signature's bitmap, which determines the n-grams to look up in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum BitmapKind {
    Header,
    Body,
    Version2Body,
}

impl SearchNgrams {
    /// Computes the n-grams of a search string, given both its original and its folded form.
    pub(crate) fn new(needle: &str, folded: &[u8]) -> Self {
        let mut grams = NgramHashes::default();
        grams.add(folded);
        SearchNgrams {
            ngrams: grams,
            version2_body: NgramHashes::without_entities(needle),
            version1: Version1Ngrams::new(needle),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ngrams.0.is_empty()
    }

    /// Hashes that a matching bitmap has; `None` if bitmaps of this kind are outside the scope.
    pub(crate) fn hashes(&self, kind: BitmapKind, scope: SearchScope) -> Option<&[u16]> {
        match (kind, scope) {
            (BitmapKind::Header, SearchScope::Body)
            | (BitmapKind::Body | BitmapKind::Version2Body, SearchScope::Header) => None,
            (BitmapKind::Header | BitmapKind::Body, _) => Some(&self.ngrams.0),
            (BitmapKind::Version2Body, _) => Some(&self.version2_body.0),
        }
    }
}

impl NgramHashes {
    /// Returns the grams of those pieces of a search text that a version 2 signature is certain to
    /// contain: ASCII letters and digits, and non-Latin scripts.
    ///
    /// Version 2 left most entities undecoded. A word that contains a ligature or an invisible
    /// entity (`of&filig;ce`), or is written in Cyrillic entities, is still not found in those
    /// messages: finding it would mean reading all of them for every search.
    fn without_entities(needle: &str) -> Self {
        let is_non_latin = |c| matches!(c, '\u{370}'..'\u{1e00}' | '\u{2e80}'..);
        let has_entity = |c: char| !c.is_ascii_alphanumeric() && !is_non_latin(c);
        let mut grams = NgramHashes::default();
        // Composed, since an entity stands for a letter together with its accent.
        for piece in needle.nfc().collect::<String>().split(has_entity) {
            grams.add(&fold_for_search(piece));
        }
        grams
    }

    /// Adds the n-grams of a folded text.
    fn add(&mut self, text: &[u8]) {
        let number =
            |bytes: &[u8]| bytes.iter().fold(0, |number, &byte| number << 8 | u32::from(byte));
        let tetragrams = text.windows(4).map(|bytes| tetragram_hash(number(bytes)));
        let trigrams = text.windows(3).map(|bytes| trigram_hash(number(bytes)));
        let room = SEARCH_NGRAMS_MAX - self.0.len();
        self.0.extend(tetragrams.chain(trigrams).take(room));
    }

    fn are_all_in(&self, bitmap: &[u8]) -> bool {
        if bitmap.is_empty() {
            return self.0.is_empty();
        }
        let mask = bitmap.len() * 8 - 1;
        self.0.iter().all(|&hash| {
            let bit = usize::from(hash) & mask;
            bitmap[bit / 8] & (1 << (bit % 8)) != 0
        })
    }
}

impl SearchSignature {
    /// Signature of a message. `root` must be the structure that is stored, since searches use that one.
    pub fn of_message(raw: &[u8], root: &BodyPart) -> Self {
        let mut builder = SignatureBuilder {
            header: BitmapBuilder::new(),
            body: BitmapBuilder::new(),
            folded: Vec::with_capacity(raw.len().min(2 * PIECE_BYTES)),
        };
        // The sink breaks off when a bitmap is full: then the rest of that text does not matter.
        if total_header_bytes(root) > HEADER_BYTES_MAX {
            builder.header.bytes_left = 0;
        } else {
            let _ = read_headers(raw, root, &mut builder);
        }
        let _ = read_bodies(raw, root, &mut builder);
        let mut bytes = vec![VERSION, 0, 0];
        bytes[1] = builder.header.append_to(&mut bytes);
        bytes[2] = builder.body.append_to(&mut bytes);
        SearchSignature(bytes.into())
    }

    /// Signature of the header fields that delivery added to a recipient's copy. It is not stored.
    pub fn of_prefix(prefix: &[u8]) -> Self {
        match prefix {
            [] => SearchSignature::from_bytes([VERSION, 0, 0]),
            _ => SearchSignature::of_message(prefix, &prefix_structure(prefix)),
        }
    }

    /// Signature from its stored form. Any bytes are accepted: an invalid signature excludes nothing.
    pub fn from_bytes(bytes: impl Into<Box<[u8]>>) -> Self {
        SearchSignature(bytes.into())
    }

    /// Stored form.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// True if the message may contain the search text in that scope. False only if it certainly
    /// does not.
    pub fn may_contain(&self, scope: SearchScope, needle: &SearchNgrams) -> bool {
        Self::bytes_may_contain(&self.0, scope, needle)
    }

    /// Does the same as [`may_contain`](Self::may_contain) on the stored form, without a copy of it.
    pub fn bytes_may_contain(bytes: &[u8], scope: SearchScope, needle: &SearchNgrams) -> bool {
        let Some((version, header, body)) = bitmaps(bytes) else {
            return true;
        };
        let in_header = || match version {
            VERSION_1 => needle.version1.may_be_contained_in(header),
            _ => needle.ngrams.are_all_in(header),
        };
        let in_body = || match version {
            VERSION_1 => needle.version1.may_be_contained_in(body),
            VERSION_2 => needle.version2_body.are_all_in(body),
            _ => needle.ngrams.are_all_in(body),
        };
        match scope {
            SearchScope::Header => in_header(),
            SearchScope::Body => in_body(),
            SearchScope::Text => in_header() || in_body(),
        }
    }
}

/// Structure of a message that consists of these header fields.
pub(crate) fn prefix_structure(prefix: &[u8]) -> BodyPart {
    let end = u32::try_from(prefix.len()).unwrap_or(u32::MAX);
    BodyPart {
        header_start: 0,
        body_start: end,
        body_end: end,
        fields: PartFields::default(),
        content: PartContent::Basic,
    }
}

/// Bitmaps of a stored signature; `None` unless each is tested against a single list of n-grams.
pub(crate) fn sliceable_bitmaps(bytes: &[u8]) -> Option<[(BitmapKind, &[u8]); 2]> {
    let (version, header, body) = bitmaps(bytes)?;
    let body_kind = match version {
        VERSION => BitmapKind::Body,
        VERSION_2 => BitmapKind::Version2Body,
        _ => return None,
    };
    Some([(BitmapKind::Header, header), (body_kind, body)])
}

/// Version and bitmaps of a stored signature; `None` if its version is unknown, or it is damaged.
fn bitmaps(bytes: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&[version, header_size, body_size], rest) = bytes.split_first_chunk::<PREFIX_BYTES>()?;
    let length = |size: u8| match u32::from(size) {
        0 => Some(0),
        size @ SIZE_LOG2_MIN..=SIZE_LOG2_MAX => Some(1_usize << size),
        _ => None,
    };
    let (header, body) = rest.split_at_checked(length(header_size)?)?;
    let is_known = matches!(version, VERSION | VERSION_2 | VERSION_1);
    (is_known && body.len() == length(body_size)?).then_some((version, header, body))
}

/// Returns a 15-bit hash, a position in the largest bitmap. Multiplies by 2^32 divided by the
/// golden ratio (Knuth, vol. 3, §6.4).
fn trigram_hash(trigram: u32) -> u16 {
    (trigram.wrapping_mul(0x9e37_79b1) >> HASH_SHIFT) as u16
}

/// Hashes a tetragram. The odd multiplier (L'Ecuyer 1999) differs from the trigram multiplier, so
/// that the two kinds of hash are independent.
fn tetragram_hash(tetragram: u32) -> u16 {
    (tetragram.wrapping_mul(0xadb4_a92d) >> HASH_SHIFT) as u16
}

const HASH_SHIFT: u32 = 32 - (SIZE_LOG2_MAX + 3);

/// Approximate number of bytes folded at once, so that the folded text stays in the cache.
const PIECE_BYTES: usize = 4096;

struct SignatureBuilder {
    header: BitmapBuilder,
    body: BitmapBuilder,
    folded: Vec<u8>,
}

impl TextSink for SignatureBuilder {
    fn push_text(&mut self, scope: SearchScope, text: &str) -> ControlFlow<()> {
        let bitmap = match scope {
            SearchScope::Header => &mut self.header,
            SearchScope::Body | SearchScope::Text => &mut self.body,
        };
        let mut rest = text;
        while !rest.is_empty() {
            // Folding never looks back beyond a visible ASCII character.
            let beyond = rest.as_bytes().get(PIECE_BYTES..).unwrap_or_default();
            let split = beyond.iter().position(u8::is_ascii_graphic);
            let (piece, after) = rest.split_at(split.map_or(rest.len(), |at| PIECE_BYTES + at));
            self.folded.clear();
            fold_into(piece, &mut self.folded);
            bitmap.add(&self.folded);
            rest = after;
        }
        if bitmap.is_full() {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    fn end_text(&mut self, scope: SearchScope) {
        match scope {
            SearchScope::Header => self.header.end(),
            SearchScope::Body | SearchScope::Text => self.body.end(),
        }
    }

    fn context_bytes(&self) -> usize {
        NGRAM_BYTES_MAX - 1
    }
}

/// Builder for a signature bitmap. It uses the largest size, unless the text is short enough to be
/// buffered entirely, in which case it picks the size that fits.
struct BitmapBuilder {
    /// Folded text, while it is short. Most headers and many bodies are short, and small bitmaps
    /// are cheap to build.
    short: Vec<u8>,
    /// Ends of fields and parts in `short`.
    ends: Vec<usize>,
    /// Bitmap for a text that is too long to buffer; empty until then.
    marks: ByteBitmap,
    /// Number of bytes that may still be added.
    bytes_left: usize,
}

/// Maximum length of a text that is buffered before its bitmap is built.
const SHORT_BYTES_MAX: usize = 4096;

impl BitmapBuilder {
    fn new() -> Self {
        BitmapBuilder {
            short: Vec::with_capacity(SHORT_BYTES_MAX),
            ends: Vec::new(),
            marks: ByteBitmap::new(0),
            bytes_left: SIGNATURE_TEXT_BYTES_MAX,
        }
    }

    fn is_full(&self) -> bool {
        self.bytes_left == 0
    }

    fn add(&mut self, text: &[u8]) {
        self.bytes_left = self.bytes_left.saturating_sub(text.len());
        if self.is_full() {
            return;
        }
        if self.marks.marks.is_empty() {
            if self.short.len() + text.len() <= SHORT_BYTES_MAX {
                self.short.extend_from_slice(text);
                return;
            }
            self.build_from_short_text(BITMAP_BITS_MAX);
        }
        self.marks.add(text);
    }

    fn end(&mut self) {
        if self.marks.marks.is_empty() {
            self.ends.push(self.short.len());
        }
        self.marks.seen = 0;
    }

    fn build_from_short_text(&mut self, size: usize) {
        self.marks = ByteBitmap::new(size);
        let mut start = 0;
        for end in self.ends.drain(..) {
            self.marks.add(&self.short[start..end]);
            self.marks.seen = 0;
            start = end;
        }
        self.marks.add(&self.short[start..]);
    }

    /// Appends the bitmap, in the smallest size in which it is sparse. Returns the byte that
    /// encodes its size.
    fn append_to(mut self, out: &mut Vec<u8>) -> u8 {
        if self.is_full() {
            // All ones, in the smallest size.
            out.extend_from_slice(&[u8::MAX; 1 << SIZE_LOG2_MIN]);
            return SIZE_LOG2_MIN as u8;
        }
        if self.marks.marks.is_empty() {
            // Each byte ends two grams, so the bitmap is sparse at this size and no larger size
            // needs to be tried.
            let sparse = self.short.len() * 2 * SPARSE_SHARE;
            self.build_from_short_text(
                sparse.next_power_of_two().clamp(BITMAP_BITS_MIN, BITMAP_BITS_MAX),
            );
        }
        self.marks.append_to(out)
    }
}

/// Bitmap with one byte per bit. Setting a byte is a plain store, whereas setting a bit needs a
/// read first and takes three times as long.
struct ByteBitmap {
    /// One byte for each bit; a power of two, up to [`BITMAP_BITS_MAX`].
    marks: Vec<u8>,
    /// Last four bytes of the text, with the latest in the least significant position.
    last: u32,
    /// Number of bytes in `last` that belong to the current text, up to three.
    seen: usize,
}

impl ByteBitmap {
    fn new(size: usize) -> ByteBitmap {
        ByteBitmap { marks: vec![0; size], last: 0, seen: 0 }
    }

    fn add(&mut self, text: &[u8]) {
        let mask = self.marks.len() - 1;
        // In the largest size each hash is a place.
        if let Ok(marks) = <&mut [u8; BITMAP_BITS_MAX]>::try_from(&mut self.marks[..]) {
            let set = |bit: u16| marks[usize::from(bit) % BITMAP_BITS_MAX] = 1;
            (self.last, self.seen) = for_each_ngram(text, self.last, self.seen, set);
        } else {
            let marks = &mut self.marks[..=mask];
            let set = |bit: u16| marks[usize::from(bit) & mask] = 1;
            (self.last, self.seen) = for_each_ngram(text, self.last, self.seen, set);
        }
    }

    /// Appends the bits, folded in halves as long as they stay sparse. Returns the byte that
    /// encodes the size.
    fn append_to(mut self, out: &mut Vec<u8>) -> u8 {
        let mut marks = &mut self.marks[..];
        if !marks.contains(&1) {
            return 0;
        }
        while marks.len() > BITMAP_BITS_MIN {
            let (low, high) = marks.split_at_mut(marks.len() / 2);
            if count_ones_of_union(low, high) * SPARSE_SHARE > low.len() {
                break;
            }
            low.iter_mut().zip(high).for_each(|(low, high)| *low |= *high);
            let half = marks.len() / 2;
            marks = &mut marks[..half];
        }
        // Eight marks of 0 or 1 to a byte: the factor moves mark n to bit 56 + n, and nothing else comes there.
        let byte = |marks: &[u8; 8]| {
            (u64::from_le_bytes(*marks).wrapping_mul(0x0102_0408_1020_4080) >> 56) as u8
        };
        out.extend(marks.as_chunks().0.iter().map(byte));
        (marks.len() / 8).ilog2() as u8
    }
}

/// Passes the hashes of all grams that end in `text` to `set`, where `seen` bytes of `last` precede it. Returns both
/// for the next piece.
fn for_each_ngram(
    text: &[u8],
    mut last: u32,
    mut seen: usize,
    mut set: impl FnMut(u16),
) -> (u32, usize) {
    let (first, mut rest) = text.split_at(text.len().min(3 - seen));
    for &byte in first {
        last = last << 8 | u32::from(byte);
        seen += 1;
        if seen == 3 {
            set(trigram_hash(last & 0xff_ffff));
        }
    }
    let Some((head, _)) = rest.split_first_chunk::<3>() else {
        return (for_each_ngram_pair(rest, last, &mut set), seen);
    };
    last = for_each_ngram_pair(head, last, &mut set);
    // Eight bytes contain five complete tetragrams.
    while let Some(eight) = rest.first_chunk() {
        let eight = u64::from_be_bytes(*eight);
        for shift in [32, 24, 16, 8, 0] {
            last = (eight >> shift) as u32;
            set(trigram_hash(last & 0xff_ffff));
            set(tetragram_hash(last));
        }
        rest = &rest[5..];
    }
    (for_each_ngram_pair(&rest[3..], last, &mut set), seen)
}

/// Passes the hashes of the two grams that end in each byte, where `last` precedes them.
fn for_each_ngram_pair(text: &[u8], mut last: u32, set: &mut impl FnMut(u16)) -> u32 {
    for &byte in text {
        last = last << 8 | u32::from(byte);
        set(trigram_hash(last & 0xff_ffff));
        set(tetragram_hash(last));
    }
    last
}

/// Number of bits that are set in either bitmap.
fn count_ones_of_union(low: &[u8], high: &[u8]) -> usize {
    // Eight marks are added at once. Within a run, no byte of the sum carries into the next.
    const RUN: usize = 248 * 8;
    let run = |(low, high): (&[u8], &[u8])| -> usize {
        let words = low.as_chunks().0.iter().zip(high.as_chunks().0);
        let union = words.map(|(low, high)| u64::from_ne_bytes(*low) | u64::from_ne_bytes(*high));
        let sums = union.fold(0, u64::wrapping_add).to_ne_bytes();
        sums.into_iter().map(usize::from).sum()
    };
    low.chunks(RUN).zip(high.chunks(RUN)).map(run).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folding_in_pieces_changes_no_bitmap() {
        let bitmap = |builder: BitmapBuilder| {
            let mut bytes = Vec::new();
            builder.append_to(&mut bytes);
            bytes
        };
        let seam = "a \r\n 日本 \n語 e\u{302}\u{323}  Z";
        for before in PIECE_BYTES - seam.len()..=PIECE_BYTES {
            let text = "x".repeat(before) + seam;
            let mut pieces = SignatureBuilder {
                header: BitmapBuilder::new(),
                body: BitmapBuilder::new(),
                folded: Vec::new(),
            };
            assert!(pieces.push_text(SearchScope::Body, &text).is_continue());
            let mut whole = BitmapBuilder::new();
            whole.add(&fold_for_search(&text));
            assert_eq!(bitmap(pieces.body), bitmap(whole), "{before}");
        }
    }
}
