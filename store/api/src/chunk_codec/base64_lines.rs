//! Exact conversion between bytes and base64 in lines of one length (RFC 2045 §6.8).

use std::{num::NonZeroUsize, ops::Range, sync::LazyLock};

use base64::{Engine, engine};
use serde::{Deserialize, Serialize};

use super::{overlap, reuse, zeroed};

/// Longest line that RFC 2045 §6.8 allows, which most mail programs use.
const USUAL_LINE_LEN: usize = 76;

/// Accepts only canonical padding and trailing bits, so decoding loses nothing.
#[cfg(any(target_arch = "x86_64", all(target_arch = "aarch64", target_feature = "neon")))]
static BASE64: LazyLock<engine::Simd> =
    LazyLock::new(|| engine::Simd::standard(engine::general_purpose::PAD));
#[cfg(not(any(target_arch = "x86_64", all(target_arch = "aarch64", target_feature = "neon"))))]
static BASE64: LazyLock<engine::GeneralPurpose> =
    LazyLock::new(|| engine::general_purpose::STANDARD);

/// Line breaks of a piece of base64. A piece may start with a line break, but never ends with one.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct LineFormat {
    /// Characters before the first line break.
    first_len: usize,
    /// Characters per line after that.
    line_len: NonZeroUsize,
    is_crlf: bool,
}

impl LineFormat {
    /// Takes the format from the first line; `None` if that is empty.
    pub(super) fn detect(text: &[u8]) -> Option<LineFormat> {
        let end = text.iter().position(|byte| matches!(byte, b'\r' | b'\n'));
        let first_len = end.unwrap_or(text.len());
        Some(LineFormat {
            first_len,
            line_len: NonZeroUsize::new(first_len)?,
            is_crlf: text.get(first_len) == Some(&b'\r'),
        })
    }

    /// Returns the length of a piece of `chars` characters with its line breaks, and the format of
    /// the next piece.
    pub(super) fn advance(self, chars: usize) -> (usize, LineFormat) {
        let breaks = chars.saturating_sub(self.first_len).div_ceil(self.line_len.get());
        let first_len = self.first_len + breaks * self.line_len.get() - chars;
        (chars + breaks * self.line_break().len(), LineFormat { first_len, ..self })
    }

    /// Decodes a piece; `None` if it is not canonical base64 in this format.
    pub(super) fn decode(self, text: &[u8]) -> Option<Vec<u8>> {
        let line_break = self.line_break();
        let (first, rest) = text.split_at(self.first_len.min(text.len()));
        let mut chars = Vec::with_capacity(text.len());
        chars.extend_from_slice(first);
        for line in rest.chunks(line_break.len() + self.line_len.get()) {
            chars.extend_from_slice(line.strip_prefix(line_break)?);
        }
        let mut bytes = zeroed(chars.len().div_ceil(4) * 3);
        let len = BASE64.decode_slice(chars, &mut bytes).ok()?;
        bytes.truncate(len);
        Some(bytes)
    }

    /// Appends `range` of the piece that decodes to `bytes`. Returns the length of the whole piece.
    pub(super) fn encode(
        self,
        bytes: &[u8],
        range: &Range<usize>,
        scratch: &mut Vec<u8>,
        text: &mut Vec<u8>,
    ) -> usize {
        let chars = reuse(scratch, bytes.len().div_ceil(3) * 4);
        BASE64.encode_slice(bytes, chars).expect("the buffer has the padded length");
        let (first, rest) = chars.split_at(self.first_len.min(chars.len()));
        text.extend_from_slice(&first[overlap(range, 0, first.len())]);
        let (line_break, mut at) = (self.line_break(), first.len());
        for line in rest.chunks(self.line_len.get()) {
            let start = at + line_break.len();
            let end = start + line.len();
            if range.start <= at && end <= range.end {
                match self.is_crlf {
                    true => text.extend_from_slice(b"\r\n"),
                    false => text.push(b'\n'),
                }
                // A copy of constant length needs no call of `memcpy`.
                match <&[u8; USUAL_LINE_LEN]>::try_from(line) {
                    Ok(usual) => text.extend_from_slice(usual),
                    Err(_) => text.extend_from_slice(line),
                }
            } else if range.start < end && at < range.end {
                text.extend_from_slice(&line_break[overlap(range, at, line_break.len())]);
                text.extend_from_slice(&line[overlap(range, start, line.len())]);
            }
            at = end;
        }
        at
    }

    fn line_break(self) -> &'static [u8] {
        if self.is_crlf { b"\r\n" } else { b"\n" }
    }
}
