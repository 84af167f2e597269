//! Decoder for message data: finds the end of data, undoes dot-stuffing and checks line endings
//! (RFC 5321 §4.5.2, §2.3.8).
//!
//! The decoder accepts chunks of any size and is zero-copy: it returns slices of the input where
//! possible. A CR or a leading dot at the end of a chunk is recorded in the state, not buffered.
//! The cost is linear: most bytes are examined once, in blocks, and the others by `memchr`.
//!
//! Only `<CR><LF>.<CR><LF>` ends the data. A bare CR or LF does not start a line, so a dot after it
//! is neither removed nor treated as the end of data: a sequence that another server might read as
//! the end stays part of the message.

use memchr::memchr2;

use crate::config::BareNewlinePolicy;

/// Number of bytes that are checked together for bare line endings and leading dots.
const BLOCK_LEN: usize = 128;

/// Decoder state before the next byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DecoderState {
    /// At the start of the data, or after `<CR><LF>`.
    LineStart,
    /// After any other byte.
    Text,
    /// After a CR that has not been emitted yet.
    Cr,
    /// After a leading dot that has not been emitted yet.
    Dot,
    /// After a leading dot and a CR, neither emitted yet.
    DotCr,
}

/// Result of decoding part of the input.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DecodedPart<'a> {
    /// Message data.
    Text(&'a [u8]),
    /// A bare CR or LF that the policy rejects.
    BareNewline,
    /// End of data.
    End,
}

/// Streaming decoder for the data of one message.
#[derive(Debug)]
pub(crate) struct BodyDecoder {
    state: DecoderState,
    policy: BareNewlinePolicy,
    /// True for DATA. BDAT has no stuffed dots and no end marker (RFC 3030 §2).
    dots: bool,
}

impl BodyDecoder {
    /// Creates a decoder for DATA.
    pub(crate) fn for_data(policy: BareNewlinePolicy) -> BodyDecoder {
        BodyDecoder { state: DecoderState::LineStart, policy, dots: true }
    }

    /// Creates a decoder for BDAT without BINARYMIME, which only checks line endings.
    pub(crate) fn for_bdat(policy: BareNewlinePolicy) -> BodyDecoder {
        BodyDecoder { state: DecoderState::LineStart, policy, dots: false }
    }

    /// Decodes the start of `input`. Returns the number of consumed bytes and the result; without a result, all input
    /// was consumed.
    pub(crate) fn next<'a>(&mut self, input: &'a [u8]) -> (usize, Option<DecodedPart<'a>>) {
        let mut taken = 0;
        while let Some(&byte) = input.get(taken) {
            let (step, piece) = match self.state {
                DecoderState::Text => self.scan(&input[taken..]),
                _ => self.resolve(byte),
            };
            taken += step;
            if piece.is_some() {
                return (taken, piece);
            }
        }
        (taken, None)
    }

    /// Finishes the last BDAT chunk. A pending CR is then known to be bare.
    pub(crate) fn finish(&mut self) -> Option<DecodedPart<'static>> {
        (self.state == DecoderState::Cr).then(|| self.bare())
    }

    /// Decodes one byte at the start of a line or after pending bytes.
    fn resolve<'a>(&mut self, byte: u8) -> (usize, Option<DecodedPart<'a>>) {
        match (self.state, byte) {
            (DecoderState::LineStart, b'.') if self.dots => self.hold(DecoderState::Dot),
            (DecoderState::LineStart, b'\r') => self.hold(DecoderState::Cr),
            (DecoderState::LineStart | DecoderState::Text, _) => {
                self.state = DecoderState::Text;
                (0, None)
            }
            (DecoderState::Cr, b'\n') => {
                self.state = DecoderState::LineStart;
                (1, Some(DecodedPart::Text(b"\r\n")))
            }
            (DecoderState::Dot, b'\r') => self.hold(DecoderState::DotCr),
            // RFC 5321 §4.5.2: if more follows on the line, the first dot is removed.
            (DecoderState::Dot, _) => {
                self.state = DecoderState::Text;
                (0, None)
            }
            (DecoderState::DotCr, b'\n') => {
                self.state = DecoderState::LineStart;
                (1, Some(DecodedPart::End))
            }
            // Do not consume the byte yet: it may be another CR.
            (DecoderState::Cr | DecoderState::DotCr, _) => (0, Some(self.bare())),
        }
    }

    fn hold<'a>(&mut self, at: DecoderState) -> (usize, Option<DecodedPart<'a>>) {
        self.state = at;
        (1, None)
    }

    /// Result for a bare CR or LF before the next byte.
    fn bare(&mut self) -> DecodedPart<'static> {
        self.state = DecoderState::Text;
        match self.policy {
            BareNewlinePolicy::Refuse => DecodedPart::BareNewline,
            BareNewlinePolicy::Normalise => DecodedPart::Text(b"\r\n"),
        }
    }

    /// Finds the longest run of data that needs no change.
    fn scan<'a>(&mut self, input: &'a [u8]) -> (usize, Option<DecodedPart<'a>>) {
        let text = |end: usize| (end, (end > 0).then(|| DecodedPart::Text(&input[..end])));
        let mut at = self.plain_len(input);
        while let Some(found) = memchr2(b'\r', b'\n', &input[at..]) {
            let newline = at + found;
            if input[newline] == b'\n' {
                return if newline == 0 { (1, Some(self.bare())) } else { text(newline) };
            }
            let after = newline + 2;
            match input.get(newline + 1) {
                Some(b'\n') if !self.dots || input.get(after).is_some_and(|next| *next != b'.') => {
                    at = after
                }
                Some(b'\n') => {
                    self.state = DecoderState::LineStart;
                    return text(after);
                }
                // A CR at the end of the input, or not followed by LF: the next byte determines how
                // it is handled.
                _ => {
                    self.state = DecoderState::Cr;
                    return (newline + 1, text(newline).1);
                }
            }
        }
        text(input.len())
    }

    /// Returns the length of a prefix without bare CRs, bare LFs and leading dots. It ends neither
    /// inside a line ending nor before a leading dot. Lines are too short for `memchr` to reach its
    /// speed, so this checks whole blocks, in a loop without branches that can be vectorized.
    fn plain_len(&self, input: &[u8]) -> usize {
        // The line ending is checked at the byte before each LF.
        if input.starts_with(b"\n") {
            return 0;
        }
        let (dots, mut len) = (self.dots, 0);
        while let Some(block) = input[len..].first_chunk::<{ BLOCK_LEN + 1 }>() {
            let mut found = 0_u8;
            for (&byte, &next) in block[..BLOCK_LEN].iter().zip(&block[1..]) {
                found |= u8::from((byte == b'\r') != (next == b'\n'));
                found |= u8::from(dots & (byte == b'\n') & (next == b'.'));
            }
            if found != 0 {
                break;
            }
            len += BLOCK_LEN;
        }
        len - usize::from(input[..len].ends_with(b"\r"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the text, whether a bare newline was seen, and the number of bytes up to the end.
    fn decode(policy: BareNewlinePolicy, pieces: &[&[u8]]) -> (Vec<u8>, bool, Option<usize>) {
        let mut decoder = BodyDecoder::for_data(policy);
        let (mut text, mut bare, mut before) = (Vec::new(), false, 0);
        for piece in pieces {
            let mut rest = *piece;
            loop {
                let (taken, out) = decoder.next(rest);
                before += taken;
                rest = &rest[taken..];
                match out {
                    Some(DecodedPart::Text(slice)) => text.extend_from_slice(slice),
                    Some(DecodedPart::BareNewline) => bare = true,
                    Some(DecodedPart::End) => return (text, bare, Some(before)),
                    None => break,
                }
            }
            assert!(rest.is_empty());
        }
        (text, bare, None)
    }

    /// Reference implementation of RFC 5321 §4.5.2: lines end in CRLF, a line of one dot ends the text, a leading dot
    /// is removed.
    fn model(input: &[u8]) -> Option<(Vec<u8>, usize)> {
        let (mut text, mut at) = (Vec::new(), 0);
        loop {
            let end = at + memchr::memmem::find(&input[at..], b"\r\n")? + 2;
            let line = &input[at..end];
            at = end;
            if line == b".\r\n" {
                return Some((text, at));
            }
            text.extend_from_slice(line.strip_prefix(b".").unwrap_or(line));
        }
    }

    #[test]
    fn unstuffs_and_ends() {
        for (wire, text) in [
            (&b".\r\n"[..], &b""[..]),
            (b"\r\n.\r\n", b"\r\n"),
            (b"a\r\n.\r\n", b"a\r\n"),
            (b"..\r\n.\r\n", b".\r\n"),
            (b"..a\r\n...\r\n.\r\n", b".a\r\n..\r\n"),
            (b".a\r\n.\r\n", b"a\r\n"),
            (b"a.\r\n.b.\r\n.\r\n", b"a.\r\nb.\r\n"),
        ] {
            assert_eq!(
                decode(BareNewlinePolicy::Refuse, &[wire]),
                (text.to_vec(), false, Some(wire.len()))
            );
        }
    }

    #[test]
    fn no_other_sequence_ends_the_text() {
        for smuggled in [
            "\n.\n",
            "\n.\r\n",
            "\r.\r\n",
            "\r.\r",
            "\r\n.\n",
            "\r\n.\r",
            "\r\n\r.\r\n",
            "\n\r.\r\n",
            "\r\n.\r\r\n",
            "\r\r\n.\n",
            "\r\n\0.\r\n",
            "\r\n.\0\r\n",
            "\n\n.\r\n",
            "\r\n.\r.\r\n",
            "\u{85}.\u{85}",
            "\r\n. \r\n",
        ] {
            let wire = format!("text{smuggled}MAIL FROM:<x@example.test>");
            for policy in [BareNewlinePolicy::Refuse, BareNewlinePolicy::Normalise] {
                let (text, _, end) = decode(policy, &[wire.as_bytes()]);
                assert_eq!(end, None, "{smuggled:?}");
                assert!(text.ends_with(b"MAIL FROM:<x@example.test>"), "{smuggled:?}");
            }
        }
    }

    #[test]
    fn normalises_to_crlf() {
        let (text, bare, end) =
            decode(BareNewlinePolicy::Normalise, &[b"a\nb\rc\r\rd\n.\ne\r\n.\r\n"]);
        assert_eq!(text, b"a\r\nb\r\nc\r\n\r\nd\r\n.\r\ne\r\n");
        assert!(!bare && end.is_some());
    }

    #[test]
    fn passes_long_stretches_whole() {
        let mut wire = b"x\r\n".repeat(1000);
        wire.splice(0..0, *b"y");
        let mut decoder = BodyDecoder::for_data(BareNewlinePolicy::Refuse);
        let (taken, piece) = decoder.next(&wire);
        assert_eq!((taken, piece), (wire.len(), Some(DecodedPart::Text(&wire))));
    }

    #[test]
    fn blocks_hide_nothing_at_any_offset() {
        let tail = [&[b'y'; BLOCK_LEN][..], b"\r\n.\r\n"].concat();
        for special in ["\r\n", "\r\n.", "\r\n.\r\n", "\r", "\n", "\r\r\n", "\r\n\n", "\n."] {
            for offset in 0..2 * BLOCK_LEN + 3 {
                let wire = ["x".repeat(offset).as_bytes(), special.as_bytes(), &tail[..]].concat();
                // Pieces shorter than a block are decoded line by line.
                let pieces: Vec<&[u8]> = wire.chunks(BLOCK_LEN / 2).collect();
                for policy in [BareNewlinePolicy::Refuse, BareNewlinePolicy::Normalise] {
                    let (whole, in_pieces) = (decode(policy, &[&wire]), decode(policy, &pieces));
                    assert_eq!(whole, in_pieces, "{special:?} at {offset}");
                }
            }
        }
    }

    proptest! {
        #[test]
        fn agrees_with_the_plain_reading(
            wire in prop::collection::vec(prop::sample::select(b"a.\r\n".to_vec()), 0..40),
            cuts in prop::collection::vec(0usize..40, 0..4),
        ) {
            let wire = [&wire[..], b"\r\n.\r\n"].concat();
            let mut cuts: Vec<usize> = cuts.into_iter().map(|cut| cut.min(wire.len())).collect();
            cuts.extend([0, wire.len()]);
            cuts.sort_unstable();
            let pieces: Vec<&[u8]> = cuts.windows(2).map(|pair| &wire[pair[0]..pair[1]]).collect();
            let whole = decode(BareNewlinePolicy::Refuse, &[&wire]);
            prop_assert_eq!(&decode(BareNewlinePolicy::Refuse, &pieces), &whole);
            let (text, bare, end) = whole;
            let (model_text, model_end) = model(&wire).expect("it ends");
            prop_assert_eq!(end, Some(model_end));
            if !bare {
                prop_assert_eq!(text, model_text);
            }
            // Neither policy lets a bare CR or LF through.
            let (normal, _, normal_end) = decode(BareNewlinePolicy::Normalise, &pieces);
            prop_assert_eq!(normal_end, Some(model_end));
            let stripped = String::from_utf8(normal).unwrap().replace("\r\n", "");
            prop_assert!(!stripped.contains(['\r', '\n']));
        }
    }
}
