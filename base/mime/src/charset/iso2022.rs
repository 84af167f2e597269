//! Stateful 7-bit charsets: ISO-2022-JP with its extensions (RFC 1468, RFC 1554, RFC 2237),
//! ISO-2022-KR (RFC 1557), ISO-2022-CN (RFC 1922) without its rare planes, and HZ (RFC 1843).
//!
//! Each character table maps to an 8-bit charset that encoding_rs decodes. The decoder tolerates
//! consecutive escape sequences, and lines that end without switching back to ASCII.

use encoding_rs::{EUC_JP, EUC_KR, Encoding, GBK};

/// Character set that an ISO-2022 escape sequence selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CharacterTable {
    Ascii,
    /// Japanese half of JIS X 0201.
    Katakana,
    /// JIS X 0208.
    Kanji,
    /// JIS X 0212.
    MoreKanji,
    /// GB 2312.
    Chinese,
    /// KS X 1001.
    Korean,
    /// Upper half of ISO-8859-1, or of ISO-8859-7.
    Latin,
    Greek,
}

/// Escape sequences (without the ESC byte), with the shift state and table that each one selects.
const ESCAPES: [(&[u8], EscapeTarget, CharacterTable); 19] = [
    (b"(B", EscapeTarget::Plain, CharacterTable::Ascii),
    // Latin half of JIS X 0201: ASCII except for the yen sign and the overline.
    (b"(J", EscapeTarget::Plain, CharacterTable::Ascii),
    (b"(I", EscapeTarget::Plain, CharacterTable::Katakana),
    (b"$@", EscapeTarget::Plain, CharacterTable::Kanji),
    (b"$B", EscapeTarget::Plain, CharacterTable::Kanji),
    (b"$(B", EscapeTarget::Plain, CharacterTable::Kanji),
    // JIS X 0213, which has nearly all of JIS X 0208 in its first plane.
    (b"$(O", EscapeTarget::Plain, CharacterTable::Kanji),
    (b"$(Q", EscapeTarget::Plain, CharacterTable::Kanji),
    (b"$(D", EscapeTarget::Plain, CharacterTable::MoreKanji),
    (b"$A", EscapeTarget::Plain, CharacterTable::Chinese),
    (b"$(A", EscapeTarget::Plain, CharacterTable::Chinese),
    (b"$(C", EscapeTarget::Plain, CharacterTable::Korean),
    (b"$)A", EscapeTarget::Shifted, CharacterTable::Chinese),
    (b"$)C", EscapeTarget::Shifted, CharacterTable::Korean),
    (b")I", EscapeTarget::Shifted, CharacterTable::Katakana),
    (b".A", EscapeTarget::Single, CharacterTable::Latin),
    (b".F", EscapeTarget::Single, CharacterTable::Greek),
    (b"(H", EscapeTarget::Plain, CharacterTable::Ascii),
    (b"(@", EscapeTarget::Plain, CharacterTable::Ascii),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EscapeTarget {
    /// Takes effect immediately.
    Plain,
    /// Used between SO and SI.
    Shifted,
    /// Used for the single character after `ESC N`.
    Single,
}

/// Length of the longest escape sequence, excluding the ESC byte.
const ESCAPE_BYTES_MAX: usize = 3;

const ESC: u8 = 0x1b;
const SHIFT_OUT: u8 = 0x0e;
const SHIFT_IN: u8 = 0x0f;

/// Streaming decoder for one text.
pub(crate) struct Iso2022Decoder {
    plain: CharacterTable,
    shifted: CharacterTable,
    single: CharacterTable,
    /// Table for 8-bit bytes, which are invalid in these charsets but occur in practice.
    eight_bits: CharacterTable,
    is_shifted: bool,
    /// True for HZ, which switches tables with `~{` and `~}`.
    is_hz: bool,
    /// Bytes of an incomplete sequence, including its ESC or tilde.
    sequence: Vec<u8>,
    /// Lead byte of a two-byte character.
    lead: Option<u8>,
    /// Bytes buffered for decoding with `pending_encoding`.
    pending: Vec<u8>,
    pending_encoding: &'static Encoding,
}

impl Iso2022Decoder {
    fn new(shifted: CharacterTable, is_hz: bool) -> Self {
        Iso2022Decoder {
            plain: CharacterTable::Ascii,
            shifted,
            single: CharacterTable::Latin,
            eight_bits: shifted,
            is_shifted: false,
            is_hz,
            sequence: Vec::new(),
            lead: None,
            pending: Vec::new(),
            pending_encoding: EUC_JP,
        }
    }

    pub(super) fn japanese() -> Self {
        Self::new(CharacterTable::Katakana, false)
    }

    pub(super) fn korean() -> Self {
        Self::new(CharacterTable::Korean, false)
    }

    pub(super) fn chinese() -> Self {
        Self::new(CharacterTable::Chinese, false)
    }

    pub(super) fn hz() -> Self {
        Self::new(CharacterTable::Chinese, true)
    }

    /// Resets to ASCII, in which each encoded word starts (RFC 2047 §3). A character split at the
    /// end of the previous word is continued instead.
    pub(super) fn begin_encoded_word(&mut self) {
        if self.lead.is_none() {
            self.plain = CharacterTable::Ascii;
            self.is_shifted = false;
            self.sequence.clear();
        }
    }

    pub(super) fn push(&mut self, mut bytes: &[u8], last: bool, out: &mut String) {
        while let Some((&byte, rest)) = bytes.split_first() {
            if self.sequence.is_empty()
                && self.lead.is_none()
                && self.table() == CharacterTable::Ascii
            {
                // Process the longest run of plain bytes in one step.
                let special = |byte: &u8| {
                    !byte.is_ascii()
                        || matches!(*byte, ESC | SHIFT_OUT | SHIFT_IN)
                        || (self.is_hz && *byte == b'~')
                };
                let length = bytes.iter().position(special).unwrap_or(bytes.len());
                self.pending.extend_from_slice(&bytes[..length]);
                if length > 0 {
                    bytes = &bytes[length..];
                    continue;
                }
            }
            bytes = rest;
            self.byte(byte, out);
        }
        if last {
            let unfinished = !self.sequence.is_empty() || self.lead.take().is_some();
            self.sequence.clear();
            self.flush(out);
            if unfinished {
                out.push(char::REPLACEMENT_CHARACTER);
            }
        }
        self.flush(out);
    }

    fn table(&self) -> CharacterTable {
        match self.is_shifted {
            true => self.shifted,
            false => self.plain,
        }
    }

    fn byte(&mut self, byte: u8, out: &mut String) {
        if !self.sequence.is_empty() {
            return self.push_escape_byte(byte, out);
        }
        match byte {
            ESC => {
                self.lead = None;
                self.sequence.push(byte);
            }
            b'~' if self.is_hz && self.lead.is_none() => self.sequence.push(byte),
            SHIFT_OUT => self.is_shifted = true,
            SHIFT_IN => self.is_shifted = false,
            // Spaces and line endings are independent of the table.
            0..=0x20 | 0x7f => {
                self.lead = None;
                self.pending.push(byte);
            }
            byte => self.push_table_byte(self.table(), byte, out),
        }
    }

    fn push_table_byte(&mut self, table: CharacterTable, byte: u8, out: &mut String) {
        let upper = byte | 0x80;
        let encoding = match table {
            CharacterTable::Ascii if byte.is_ascii() => {
                self.lead = None;
                return self.pending.push(byte);
            }
            CharacterTable::Ascii => return self.push_table_byte(self.eight_bits, byte, out),
            CharacterTable::Katakana => {
                self.switch_encoding(EUC_JP, out);
                return self.pending.extend([0x8e, upper]);
            }
            CharacterTable::Latin | CharacterTable::Greek => {
                let encoding = match table {
                    CharacterTable::Latin => encoding_rs::WINDOWS_1252,
                    _ => encoding_rs::ISO_8859_7,
                };
                self.switch_encoding(encoding, out);
                return self.pending.push(upper);
            }
            CharacterTable::Kanji | CharacterTable::MoreKanji => EUC_JP,
            CharacterTable::Chinese => GBK,
            CharacterTable::Korean => EUC_KR,
        };
        let Some(lead) = self.lead.take() else {
            self.lead = Some(upper);
            return;
        };
        self.switch_encoding(encoding, out);
        if table == CharacterTable::MoreKanji {
            self.pending.push(0x8f);
        }
        self.pending.extend([lead, upper]);
    }

    fn push_escape_byte(&mut self, byte: u8, out: &mut String) {
        self.sequence.push(byte);
        let sequence = &self.sequence[1..];
        if self.sequence[0] == b'~' {
            match byte {
                b'{' => self.is_shifted = true,
                b'}' => self.is_shifted = false,
                b'~' => self.pending.push(b'~'),
                // RFC 1843: line continuation.
                b'\n' => {}
                byte => self.pending.extend([b'~', byte]),
            }
            return self.sequence.clear();
        }
        if sequence.first() == Some(&b'N') {
            // ESC N and the character.
            if let &[_, character] = sequence {
                self.sequence.clear();
                self.push_table_byte(self.single, character, out);
            }
            return;
        }
        if let Some((_, target, table)) = ESCAPES.iter().find(|(known, ..)| *known == sequence) {
            match target {
                EscapeTarget::Plain => self.plain = *table,
                EscapeTarget::Shifted => self.shifted = *table,
                EscapeTarget::Single => self.single = *table,
            }
            self.sequence.clear();
        } else if sequence.len() >= ESCAPE_BYTES_MAX
            || !ESCAPES.iter().any(|(known, ..)| known.starts_with(sequence))
        {
            // Unknown sequence: emit a replacement character for the ESC, and the other bytes
            // literally.
            self.flush(out);
            out.push(char::REPLACEMENT_CHARACTER);
            let bytes = std::mem::take(&mut self.sequence);
            self.pending.extend(bytes.iter().skip(1).filter(|byte| byte.is_ascii()));
        }
    }

    /// Flushes the pending bytes if their encoding differs from `encoding`.
    fn switch_encoding(&mut self, encoding: &'static Encoding, out: &mut String) {
        if self.pending_encoding != encoding {
            self.flush(out);
            self.pending_encoding = encoding;
        }
    }

    fn flush(&mut self, out: &mut String) {
        if !self.pending.is_empty() {
            let (text, _) = self.pending_encoding.decode_without_bom_handling(&self.pending);
            out.push_str(&text);
            self.pending.clear();
        }
    }
}
