//! Dot-stuffing of message data for multi-line replies (RFC 1939 §3).

/// Number of bytes that are checked at once. Only a block that needs a change is split into lines.
const BLOCK_LEN: usize = 2048;

/// Streaming dot-stuffing encoder. It doubles a dot at the start of a line and converts bare LF to
/// CRLF, because clients disagree on whether a bare LF ends a line, and hence on where the message
/// ends.
#[derive(Debug)]
pub struct DotStuffer {
    /// Last byte written; LF before the first one, as at the start of a line.
    last: u8,
}

/// Truncates a message body to a number of lines, for TOP.
#[derive(Debug)]
pub struct TopLineLimiter {
    left: u32,
}

impl Default for DotStuffer {
    fn default() -> DotStuffer {
        DotStuffer::new()
    }
}

impl DotStuffer {
    /// Creates an encoder positioned at the start of a message.
    pub const fn new() -> DotStuffer {
        DotStuffer { last: b'\n' }
    }

    /// Appends the next piece of the message to `out`.
    pub fn encode(&mut self, piece: &[u8], out: &mut Vec<u8>) {
        // Leave room for the end of the reply, which would otherwise reallocate the buffer.
        out.reserve(piece.len() + b"\r\n.\r\n".len());
        for block in piece.chunks(BLOCK_LEN) {
            match needs_encoding(self.last, block) {
                true => self.encode_lines(block, out),
                false => out.extend_from_slice(block),
            }
            self.last = block[block.len() - 1];
        }
    }

    /// Advances past the next piece if the caller can send it unchanged. Otherwise returns false.
    pub fn try_pass(&mut self, piece: &[u8]) -> bool {
        let mut last = self.last;
        for block in piece.chunks(BLOCK_LEN) {
            if needs_encoding(last, block) {
                return false;
            }
            last = block[block.len() - 1];
        }
        self.last = last;
        true
    }

    /// Encodes a non-empty piece line by line.
    fn encode_lines(&self, piece: &[u8], out: &mut Vec<u8>) {
        if self.last == b'\n' && piece[0] == b'.' {
            out.push(b'.');
        }
        // Copy in runs up to the next inserted byte.
        let mut copied = 0;
        for at in memchr::memchr_iter(b'\n', piece) {
            let before = if at == 0 { self.last } else { piece[at - 1] };
            if before != b'\r' {
                out.extend_from_slice(&piece[copied..at]);
                out.push(b'\r');
                copied = at;
            }
            if piece.get(at + 1) == Some(&b'.') {
                out.extend_from_slice(&piece[copied..=at]);
                out.push(b'.');
                copied = at + 1;
            }
        }
        out.extend_from_slice(&piece[copied..]);
    }

    /// Terminates the reply, adding a line ending if the message lacks one.
    pub fn finish(self, out: &mut Vec<u8>) {
        match self.last {
            b'\n' => {}
            b'\r' => out.push(b'\n'),
            _ => out.extend_from_slice(b"\r\n"),
        }
        out.extend_from_slice(b".\r\n");
    }
}

/// True if a non-empty block that follows the byte `last` needs any insertion.
#[inline]
fn needs_encoding(last: u8, block: &[u8]) -> bool {
    // Without branches, the compiler vectorizes this loop.
    let pairs = block.iter().zip(&block[1..]);
    let first = needs_insertion(last, block[0]);
    pairs.fold(first, |found, (a, b)| found | needs_insertion(*a, *b))
}

/// True if a dot or a CR must be inserted between two bytes.
#[inline]
fn needs_insertion(before: u8, byte: u8) -> bool {
    ((before == b'\n') & (byte == b'.')) | ((before != b'\r') & (byte == b'\n'))
}

impl TopLineLimiter {
    /// Returns a limiter that stops after `lines` lines.
    pub const fn new(lines: u32) -> TopLineLimiter {
        TopLineLimiter { left: lines }
    }

    /// Returns how many bytes of the piece fall within the requested lines.
    pub fn wanted_len(&mut self, piece: &[u8]) -> usize {
        if self.left == 0 {
            return 0;
        }
        for at in memchr::memchr_iter(b'\n', piece) {
            self.left -= 1;
            if self.left == 0 {
                return at + 1;
            }
        }
        piece.len()
    }

    /// True once all requested lines have been consumed.
    pub const fn is_reached(&self) -> bool {
        self.left == 0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn stuffed(pieces: &[&[u8]]) -> String {
        let (mut stuffer, mut out) = (DotStuffer::new(), Vec::new());
        pieces.iter().for_each(|piece| stuffer.encode(piece, &mut out));
        stuffer.finish(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn only_a_piece_without_insertions_passes() {
        let mut stuffer = DotStuffer::new();
        for (piece, passes) in [
            ("a\r", true),
            ("\nb\r\n", true),
            (".c", false),
            (".c", false),
            ("d\n", false),
            ("e", true),
            (".", true),
        ] {
            assert_eq!(stuffer.try_pass(piece.as_bytes()), passes, "{piece:?}");
        }
    }

    #[test]
    fn doubles_dots_at_the_start_of_lines() {
        for (message, wire) in [
            ("", ".\r\n"),
            (".", "..\r\n.\r\n"),
            ("a.b\r\n.\r\n..c\r\n", "a.b\r\n..\r\n...c\r\n.\r\n"),
            ("a\n.\nb", "a\r\n..\r\nb\r\n.\r\n"),
            ("\n", "\r\n.\r\n"),
            ("a\r", "a\r\n.\r\n"),
        ] {
            assert_eq!(stuffed(&[message.as_bytes()]), wire, "{message:?}");
        }
    }

    #[test]
    fn line_ends_are_found_across_blocks() {
        for len in BLOCK_LEN - 4..=BLOCK_LEN {
            let line = "a".repeat(len);
            for (end, wire) in [("\r\n.b", "\r\n..b"), ("\nb", "\r\nb"), ("\r\nb", "\r\nb")] {
                let message = format!("{line}{end}");
                assert_eq!(stuffed(&[message.as_bytes()]), format!("{line}{wire}\r\n.\r\n"));
            }
        }
    }

    #[test]
    fn cuts_after_lines() {
        let mut limit = TopLineLimiter::new(2);
        assert_eq!(limit.wanted_len(b"a\r\nb"), 4);
        assert_eq!(limit.wanted_len(b"b\r\nc\r\n"), 3);
        assert!(limit.is_reached());
        assert_eq!(limit.wanted_len(b"c"), 0);
        assert_eq!(TopLineLimiter::new(0).wanted_len(b"x"), 0);
    }

    proptest! {
        #[test]
        fn a_client_reads_the_message_back(message in "[.a\r\n]{0,40}", cuts in prop::collection::vec(1usize..5, 1..20)) {
            let (mut pieces, mut at, mut cuts) = (Vec::new(), 0, cuts.into_iter().cycle());
            while at < message.len() {
                let end = message.len().min(at + cuts.next().unwrap());
                pieces.push(&message.as_bytes()[at..end]);
                at = end;
            }
            let wire = stuffed(&pieces);
            prop_assert_eq!(&wire, &stuffed(&[message.as_bytes()]));
            // Decodes it like a client, line by line.
            let mut lines: Vec<&str> = wire.split_inclusive("\r\n").collect();
            prop_assert_eq!(lines.pop(), Some(".\r\n"));
            let mut read = String::new();
            for line in lines {
                prop_assert!(line != ".\r\n");
                read += line.strip_prefix('.').unwrap_or(line);
            }
            let mut normal = message.replace("\r\n", "\n").replace('\n', "\r\n");
            if !normal.is_empty() && !normal.ends_with('\n') {
                normal += if normal.ends_with('\r') { "\n" } else { "\r\n" };
            }
            prop_assert_eq!(read, normal);
        }
    }
}
