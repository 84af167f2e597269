//! Streaming encoder for message data (RFC 5321 §4.5.2, §2.3.8): normalizes line endings and
//! applies dot-stuffing.
//!
//! A bare CR or LF becomes `<CR><LF>`, and each resulting line is dot-stuffed. The data therefore
//! never contains a lone dot, whatever the remote host treats as a line ending (SMTP smuggling). A
//! missing final `<CR><LF>` is added. Everything else is unchanged, including NUL and lines longer
//! than 998 octets, because folding them would break signatures.

use memchr::memchr2;

/// Encoder state before the next octet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EncoderState {
    LineStart,
    Text,
    /// After a CR that is held back until the next octet.
    Cr,
}

/// Framing of the message data on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BodyFraming {
    /// DATA: dots are stuffed.
    DotStuffed,
    /// BDAT: only line endings are normalized.
    Chunked,
    /// BDAT with BINARYMIME: unchanged.
    Binary,
}

/// Streaming encoder for the data of one message.
#[derive(Debug)]
pub(super) struct BodyEncoder {
    state: EncoderState,
    framing: BodyFraming,
}

impl BodyEncoder {
    pub(super) fn new(form: BodyFraming) -> BodyEncoder {
        BodyEncoder { state: EncoderState::LineStart, framing: form }
    }

    /// Appends `input`, encoded, to `out`.
    pub(super) fn encode(&mut self, mut input: &[u8], out: &mut Vec<u8>) {
        if self.framing == BodyFraming::Binary {
            out.extend_from_slice(input);
            return;
        }
        while let Some(&first) = input.first() {
            match self.state {
                EncoderState::Cr => {
                    out.extend_from_slice(b"\r\n");
                    self.state = EncoderState::LineStart;
                    input = &input[usize::from(first == b'\n')..];
                    continue;
                }
                EncoderState::LineStart
                    if first == b'.' && self.framing == BodyFraming::DotStuffed =>
                {
                    out.push(b'.')
                }
                _ => {}
            }
            let Some(end) = memchr2(b'\r', b'\n', input) else {
                out.extend_from_slice(input);
                self.state = EncoderState::Text;
                return;
            };
            out.extend_from_slice(&input[..end]);
            self.state = EncoderState::Cr;
            if input[end] == b'\n' {
                out.extend_from_slice(b"\r\n");
                self.state = EncoderState::LineStart;
            }
            input = &input[end + 1..];
        }
    }

    /// Terminates the last line if it has no line ending.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>) {
        if self.state != EncoderState::LineStart {
            out.extend_from_slice(b"\r\n");
            self.state = EncoderState::LineStart;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encode(form: BodyFraming, pieces: &[&[u8]]) -> Vec<u8> {
        let mut encoder = BodyEncoder::new(form);
        let mut out = Vec::new();
        pieces.iter().for_each(|piece| encoder.encode(piece, &mut out));
        encoder.finish(&mut out);
        out
    }

    #[test]
    fn ends_lines_and_stuffs_dots() {
        for (text, wire) in [
            (&b""[..], &b""[..]),
            (b"a", b"a\r\n"),
            (b"a\r\n", b"a\r\n"),
            (b".", b"..\r\n"),
            (b".\r\n..\r\na.\r\n", b"..\r\n...\r\na.\r\n"),
            (b"a\n.\nb\r.\rc\r\r\n", b"a\r\n..\r\nb\r\n..\r\nc\r\n\r\n"),
            (b"a\r\n.\n\r.", b"a\r\n..\r\n\r\n..\r\n"),
            (b"\0\xff", b"\0\xff\r\n"),
        ] {
            assert_eq!(encode(BodyFraming::DotStuffed, &[text]), wire, "{}", text.escape_ascii());
        }
        assert_eq!(encode(BodyFraming::Chunked, &[b".\n.\r"]), b".\r\n.\r\n");
        assert_eq!(encode(BodyFraming::Binary, &[b".\n.\r"]), b".\n.\r");
    }

    proptest! {
        #[test]
        fn no_end_of_data_is_within(
            text in prop::collection::vec(prop::sample::select(b"a.\r\n\0".to_vec()), 0..60),
            cut in 0usize..60,
        ) {
            let whole = encode(BodyFraming::DotStuffed, &[&text]);
            let (first, second) = text.split_at(cut.min(text.len()));
            prop_assert_eq!(&encode(BodyFraming::DotStuffed, &[first, second]), &whole);
            let wire = [b"\r\n", &whole[..]].concat();
            // When CRLF is the only line end in the text, no host can read a line of one dot in it.
            let lines: Vec<&[u8]> = wire.split(|byte| matches!(byte, b'\r' | b'\n')).collect();
            prop_assert!(lines.iter().all(|line| *line != b"."));
            let text = String::from_utf8(wire).unwrap().replace("\r\n", "");
            prop_assert!(!text.contains(['\r', '\n']));
        }
    }
}
