//! Streaming decoders for transfer encodings (RFC 2045 §6). Memory use is independent of the part's
//! size.
//!
//! Malformed input is decoded as far as possible, as §6.7 and §6.8 advise: bytes outside the base64
//! alphabet are skipped, and an `=` that does not start an escape is literal.

use thiserror::Error;

/// Unknown transfer encoding: `[UNKNOWN-CTE]` (RFC 9051 §7.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("unknown content transfer encoding")]
pub struct UnknownTransferEncoding;

/// Maximum run of trailing white space removed from a line (RFC 2045 §6.7, rule 3); longer runs are
/// kept. A valid quoted-printable line has at most 76 bytes.
const PENDING_SPACE_BYTES_MAX: usize = 1024;

/// Decoder of one part.
#[derive(Clone, Debug)]
pub struct TransferDecoder(TransferKind);

#[derive(Clone, Debug)]
enum TransferKind {
    Identity,
    Base64 { bits: u32, count: u32 },
    QuotedPrintable(QuotedPrintable),
}

impl TransferDecoder {
    /// Decoder for a value of `Content-Transfer-Encoding`.
    pub fn new(encoding: &str) -> Result<Self, UnknownTransferEncoding> {
        let is = |name: &str| encoding.eq_ignore_ascii_case(name);
        Ok(TransferDecoder(if is("7bit") || is("8bit") || is("binary") || encoding.is_empty() {
            TransferKind::Identity
        } else if is("base64") {
            TransferKind::Base64 { bits: 0, count: 0 }
        } else if is("quoted-printable") {
            TransferKind::QuotedPrintable(QuotedPrintable::default())
        } else {
            return Err(UnknownTransferEncoding);
        }))
    }

    /// Decoder that changes nothing.
    pub fn identity() -> Self {
        TransferDecoder(TransferKind::Identity)
    }

    /// True if decoding leaves the bytes unchanged.
    pub fn is_identity(&self) -> bool {
        matches!(self.0, TransferKind::Identity)
    }

    /// Decodes `input` and appends at most `input.len()` plus 1 KiB to `out`.
    pub fn push(&mut self, input: &[u8], out: &mut Vec<u8>) {
        match &mut self.0 {
            TransferKind::Identity => out.extend_from_slice(input),
            TransferKind::Base64 { bits, count } => decode_base64(bits, count, input, out),
            TransferKind::QuotedPrintable(decoder) => decoder.push(input, out),
        }
    }

    /// Flushes any buffered input to `out`.
    pub fn finish(self, out: &mut Vec<u8>) {
        match self.0 {
            TransferKind::Identity => {}
            TransferKind::Base64 { bits, count } => finish_base64(bits, count, out),
            TransferKind::QuotedPrintable(decoder) => decoder.finish(out),
        }
    }
}

/// Decodes a part all at once.
pub fn decode_transfer(encoding: &str, bytes: &[u8]) -> Result<Vec<u8>, UnknownTransferEncoding> {
    let mut decoder = TransferDecoder::new(encoding)?;
    let mut out = Vec::with_capacity(bytes.len());
    decoder.push(bytes, &mut out);
    decoder.finish(&mut out);
    Ok(out)
}

/// Returns the decoded length for `BINARY.SIZE`, without buffering the decoded data.
pub fn decoded_size(encoding: &str, bytes: &[u8]) -> Result<u64, UnknownTransferEncoding> {
    let mut decoder = TransferDecoder::new(encoding)?;
    if decoder.is_identity() {
        return Ok(bytes.len() as u64);
    }
    let mut out = Vec::new();
    let mut size = 0;
    for chunk in bytes.chunks(crate::limits::CHUNK_BYTES) {
        decoder.push(chunk, &mut out);
        size += out.len() as u64;
        out.clear();
    }
    decoder.finish(&mut out);
    Ok(size + out.len() as u64)
}

/// Table entry for bytes outside the base64 alphabet.
const NONE: u8 = 0xff;
const PADDING: u8 = 0xfe;

const BASE64_VALUES: [u8; 256] = {
    let alphabet = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut values = [NONE; 256];
    let mut at = 0;
    while at < 64 {
        values[alphabet[at] as usize] = at as u8;
        at += 1;
    }
    values[b'=' as usize] = PADDING;
    values
};

fn decode_base64(bits: &mut u32, count: &mut u32, mut input: &[u8], out: &mut Vec<u8>) {
    let value = |byte: u8| BASE64_VALUES[usize::from(byte)];
    loop {
        // Fast path: decode eight characters at a time when at a group boundary.
        while *count == 0
            && let Some((groups, rest)) = input.split_first_chunk::<8>()
        {
            let (mut word, mut union) = (0_u64, 0);
            for &byte in groups {
                word = word << 6 | u64::from(value(byte));
                union |= value(byte);
            }
            if union >= 64 {
                break;
            }
            out.extend_from_slice(&word.to_be_bytes()[2..]);
            input = rest;
        }
        let Some((&byte, rest)) = input.split_first() else {
            return;
        };
        input = rest;
        match value(byte) {
            NONE => {}
            PADDING => {
                finish_base64(*bits, *count, out);
                (*bits, *count) = (0, 0);
            }
            letter => {
                *bits = *bits << 6 | u32::from(letter);
                *count += 1;
                if *count == 4 {
                    out.extend_from_slice(&bits.to_be_bytes()[1..]);
                    (*bits, *count) = (0, 0);
                }
            }
        }
    }
}

fn finish_base64(bits: u32, count: u32, out: &mut Vec<u8>) {
    match count {
        2 => out.push((bits >> 4) as u8),
        3 => out.extend_from_slice(&((bits >> 2) as u16).to_be_bytes()),
        _ => {}
    }
}

#[derive(Clone, Debug, Default)]
struct QuotedPrintable {
    /// Buffered white space, which is dropped if a line ending follows.
    spaces: Vec<u8>,
    escape: EscapeState,
}

/// Progress within an escape.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum EscapeState {
    #[default]
    None,
    /// After `=`.
    Equals,
    /// After `=` and the first hex digit.
    Digit(u8),
    /// `=` and white space or a CR: a soft line break if LF follows.
    LineEnd,
}

/// Fast path: decodes quoted-printable as long as no state is needed, and returns the rest.
fn decode_well_formed<'i>(mut input: &'i [u8], out: &mut Vec<u8>) -> &'i [u8] {
    let hex = |byte: u8| char::from(byte).to_digit(16);
    loop {
        let at = match input {
            [b'=', ..] => Some(0),
            _ => memchr::memchr3(b'=', b'\n', b'\r', input),
        };
        let Some(at) = at else {
            return input;
        };
        let (run, special) = input.split_at(at);
        input = match special {
            [b'\r', b'\n', rest @ ..] if !matches!(run.last(), Some(b' ' | b'\t')) => {
                out.extend_from_slice(&input[..at + 2]);
                rest
            }
            [b'=', b'\r', b'\n', rest @ ..] => {
                out.extend_from_slice(run);
                rest
            }
            [b'=', high, low, rest @ ..] => {
                let (Some(high), Some(low)) = (hex(*high), hex(*low)) else {
                    return input;
                };
                out.extend_from_slice(run);
                out.push((high << 4 | low) as u8);
                rest
            }
            _ => return input,
        };
    }
}

impl QuotedPrintable {
    fn push(&mut self, mut input: &[u8], out: &mut Vec<u8>) {
        loop {
            if self.escape == EscapeState::None && self.spaces.is_empty() {
                input = decode_well_formed(input, out);
            }
            let Some((&byte, rest)) = input.split_first() else {
                return;
            };
            if self.escape == EscapeState::None {
                let run = memchr::memchr3(b'=', b'\n', b'\r', input).unwrap_or(input.len());
                if run > 0 {
                    self.push_literal_run(&input[..run], out);
                    input = &input[run..];
                    continue;
                }
                input = rest;
                self.push_special_byte(byte, out);
            } else if self.push_escape_byte(byte, out) {
                input = rest;
            }
        }
    }

    /// Appends literal bytes; white space at their end is held back until it is clear that no line end follows.
    fn push_literal_run(&mut self, run: &[u8], out: &mut Vec<u8>) {
        let text =
            run.iter().rposition(|byte| !matches!(byte, b' ' | b'\t')).map_or(0, |at| at + 1);
        if text > 0 {
            out.append(&mut self.spaces);
            out.extend_from_slice(&run[..text]);
        }
        run[text..].iter().for_each(|&space| self.push_special_byte(space, out));
    }

    /// Reads a special byte outside of an escape.
    fn push_special_byte(&mut self, byte: u8, out: &mut Vec<u8>) {
        match byte {
            b'=' => {
                out.append(&mut self.spaces);
                self.escape = EscapeState::Equals;
            }
            b'\n' => {
                if self.spaces.last() == Some(&b'\r') {
                    out.push(b'\r');
                }
                self.spaces.clear();
                out.push(b'\n');
            }
            _ => {
                if self.spaces.last() == Some(&b'\r')
                    || self.spaces.len() >= PENDING_SPACE_BYTES_MAX
                {
                    out.append(&mut self.spaces);
                }
                self.spaces.push(byte);
            }
        }
    }

    /// Processes a byte after `=`. Returns false if the byte is not part of the escape and must be
    /// processed again.
    fn push_escape_byte(&mut self, byte: u8, out: &mut Vec<u8>) -> bool {
        let hex = |byte: u8| char::from(byte).to_digit(16);
        match (self.escape, byte) {
            (EscapeState::Equals | EscapeState::LineEnd, b'\n') => {
                self.spaces.clear();
                self.escape = EscapeState::None;
                return true;
            }
            (EscapeState::Equals | EscapeState::LineEnd, b' ' | b'\t' | b'\r')
                if self.spaces.len() < PENDING_SPACE_BYTES_MAX =>
            {
                self.spaces.push(byte);
                self.escape = EscapeState::LineEnd;
                return true;
            }
            (EscapeState::Equals, _) if hex(byte).is_some() => {
                self.escape = EscapeState::Digit(byte);
                return true;
            }
            (EscapeState::Digit(high), _) => {
                self.escape = EscapeState::None;
                if let (Some(high), Some(low)) = (hex(high), hex(byte)) {
                    out.push((high << 4 | low) as u8);
                    return true;
                }
                out.extend_from_slice(&[b'=', high]);
            }
            _ => {
                self.escape = EscapeState::None;
                out.push(b'=');
                out.append(&mut self.spaces);
            }
        }
        false
    }

    /// Finishes the last line, dropping trailing white space and any soft line break.
    fn finish(self, out: &mut Vec<u8>) {
        if let EscapeState::Digit(digit) = self.escape {
            out.extend_from_slice(&[b'=', digit]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quoted(text: &str) -> String {
        String::from_utf8(decode_transfer("Quoted-Printable", text.as_bytes()).unwrap()).unwrap()
    }

    fn base64(text: &str) -> String {
        String::from_utf8(decode_transfer("BASE64", text.as_bytes()).unwrap()).unwrap()
    }

    #[test]
    fn quoted_printable() {
        assert_eq!(quoted("na=C3=AFve=3d"), "naïve=");
        // RFC 2045 §6.7
        assert_eq!(
            quoted("Now's the time =\r\nfor all folk to come=\r\n to the aid of their country."),
            "Now's the time for all folk to come to the aid of their country."
        );
        assert_eq!(
            quoted("space \t\r\nend  =20\r\nsoft= \t\r\n.\nlast "),
            "space\r\nend   \r\nsoft.\nlast"
        );
        assert_eq!(quoted("a=zz=4z== 1=\rx=4"), "a=zz=4z== 1=\rx=4");
        assert_eq!(quoted("a\rb \rc="), "a\rb \rc");
    }

    #[test]
    fn base_64() {
        assert_eq!(base64("SGVs\r\nbG8h"), "Hello!");
        assert_eq!(base64("SGVsbG8="), "Hello");
        assert_eq!(base64("S G*V.s\0bG8"), "Hello");
        assert_eq!(base64("SGk=SGk="), "HiHi");
        assert_eq!(base64("SGVsbG8"), "Hello");
        assert_eq!(decode_transfer("x-uuencode", b""), Err(UnknownTransferEncoding));
    }

    #[test]
    fn chunks_do_not_matter() {
        let text = b"=C3=AF = \r\n \t\n=4=\n=\r\n= x SGVs\r\nbG8=SGk= \r \r\n";
        for encoding in ["7bit", "base64", "quoted-printable"] {
            let whole = decode_transfer(encoding, text).unwrap();
            assert_eq!(decoded_size(encoding, text), Ok(whole.len() as u64));
            for size in 1..7 {
                let mut decoder = TransferDecoder::new(encoding).unwrap();
                let mut out = Vec::new();
                text.chunks(size).for_each(|chunk| decoder.push(chunk, &mut out));
                decoder.finish(&mut out);
                assert_eq!(out, whole, "{encoding} in chunks of {size}");
            }
        }
    }

    #[test]
    fn fast_paths_decode_like_single_bytes() {
        const PIECES: [&str; 8] = ["QUJDREVG", "a", " ", "\r", "\r\n", "=", "=4", "=C3"];
        for number in 0..PIECES.len().pow(5) {
            let piece = |place| PIECES[number / PIECES.len().pow(place) % PIECES.len()];
            let input: String = (0..5).map(piece).collect();
            for encoding in ["base64", "quoted-printable"] {
                let (mut decoder, mut expected) =
                    (TransferDecoder::new(encoding).unwrap(), Vec::new());
                input.bytes().for_each(|byte| decoder.push(&[byte], &mut expected));
                decoder.finish(&mut expected);
                assert_eq!(decode_transfer(encoding, input.as_bytes()), Ok(expected), "{input:?}");
            }
        }
    }
}
