//! Framing for the node-to-node protocol. All integers are big-endian.
//!
//! ```text
//! length  4   length of the rest: 9 + body
//! kind    1
//! id      8   id of the request or stream, or code of the rejection, or 0
//! body
//! ```
//!
//! | kind | | from | body |
//! |---|---|---|---|
//! | 1 | hello | both | see [`super::hello`]; the first frame each way |
//! | 2 | reject | both | text: reason for closing the connection; the last frame |
//! | 3 | join | client without a certificate | the request; the only frame |
//! | 4 | joined | server | the answer |
//! | 5 | relay | client | its hello; the id is the node to connect to; see [`super::relay`] |
//! | 6 | relayed | server | empty: all further bytes are copied to and from that node |
//! | 7 | form | client without a certificate | the request; see [`super::formation`] |
//! | 8 | recover | both | empty: one request and its reply follow; see [`super::recovery`] |
//! | 16 | request | client | the request |
//! | 17 | reply | server | the reply |
//! | 18 | failure | server | text: the handler's error |
//! | 19 | open | client | the request that opens a stream |
//! | 20 | item | both | an item of a stream |
//! | 21 | end | both | empty: no more items from the sender |
//! | 22 | credit | both | number of consumed items (4) and bytes (4); as many more may be sent |
//! | 23 | cancel | both | empty: the sender wants no reply, or no more items |
//! | 24 | ping | client | its introduction |
//! | 25 | pong | server | empty, or see [`super::link_report`] |
//!
//! IDs increase with each request and stream on a connection. An unknown frame kind closes the
//! connection, so a newer version sends new kinds only after the hellos have negotiated that
//! version.

use bytes::{BufMut, Bytes, BytesMut};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::{PeerRejection, PeerRejectionCode};

/// Kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum FrameKind {
    Hello = 1,
    Reject = 2,
    Join = 3,
    Joined = 4,
    Relay = 5,
    Relayed = 6,
    Form = 7,
    Recover = 8,
    Request = 16,
    Reply = 17,
    Failure = 18,
    Open = 19,
    Item = 20,
    End = 21,
    Credit = 22,
    Cancel = 23,
    Ping = 24,
    Pong = 25,
}

impl FrameKind {
    const ALL: [FrameKind; 18] = [
        FrameKind::Hello,
        FrameKind::Reject,
        FrameKind::Join,
        FrameKind::Joined,
        FrameKind::Relay,
        FrameKind::Relayed,
        FrameKind::Form,
        FrameKind::Recover,
        FrameKind::Request,
        FrameKind::Reply,
        FrameKind::Failure,
        FrameKind::Open,
        FrameKind::Item,
        FrameKind::End,
        FrameKind::Credit,
        FrameKind::Cancel,
        FrameKind::Ping,
        FrameKind::Pong,
    ];

    fn from_wire(number: u8) -> Option<FrameKind> {
        FrameKind::ALL.into_iter().find(|kind| *kind as u8 == number)
    }
}

/// Length of the length field.
const LENGTH_BYTES: usize = 4;

/// Combined length of the kind and ID fields.
const FIXED_BYTES: usize = 9;

/// Length of the frame header.
pub(crate) const HEADER_BYTES: usize = LENGTH_BYTES + FIXED_BYTES;

/// Bodies up to this size are copied out of the read buffer, because a slice would keep the entire
/// buffer alive.
const COPIED_BODY_MAX: usize = 16 << 10;

/// Read size: a few 16 KiB TLS records.
const READ_BYTES: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Frame {
    pub(crate) kind: FrameKind,
    pub(crate) id: u64,
    pub(crate) body: Bytes,
}

impl Frame {
    pub(crate) fn new(kind: FrameKind, id: u64, body: Bytes) -> Frame {
        Frame { kind, id, body }
    }

    /// Creates a frame whose body is human-readable text.
    pub(crate) fn text(kind: FrameKind, id: u64, text: &str) -> Frame {
        let mut end = text.len().min(TEXT_BYTES_MAX);
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        Frame::new(kind, id, Bytes::copy_from_slice(&text.as_bytes()[..end]))
    }

    /// Creates a frame that carries the reason for closing the connection.
    pub(crate) fn reject(rejection: &PeerRejection) -> Frame {
        Frame::text(FrameKind::Reject, rejection.code.to_wire(), &rejection.message)
    }

    /// Decodes a frame that [`Frame::reject`] created.
    pub(crate) fn rejection(&self) -> PeerRejection {
        PeerRejection {
            code: PeerRejectionCode::from_wire(self.id),
            message: printable_text(&self.body),
        }
    }

    /// Encodes the frame header.
    pub(crate) fn header(&self) -> [u8; HEADER_BYTES] {
        let mut header = [0; HEADER_BYTES];
        // Bodies are checked against ITEM_BYTES_MAX before they become frames.
        let length = (FIXED_BYTES + self.body.len()) as u32;
        let mut rest = &mut header[..];
        rest.put_u32(length);
        rest.put_u8(self.kind as u8);
        rest.put_u64(self.id);
        header
    }
}

/// Reasons and error messages are truncated to this length.
pub(crate) const TEXT_BYTES_MAX: usize = 4 << 10;

/// Converts a body to text without control characters, for logging.
pub(crate) fn printable_text(body: &[u8]) -> String {
    let body = &body[..body.len().min(TEXT_BYTES_MAX)];
    let clean = |c: char| if c.is_control() { ' ' } else { c };
    String::from_utf8_lossy(body).chars().map(clean).collect()
}

/// Violation of the frame format.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum FrameError {
    #[error("a frame of {found} bytes exceeds the limit of {max}")]
    TooLong { found: usize, max: usize },
    #[error("a frame of {0} bytes is too short for its kind and ID")]
    TooShort(usize),
    #[error("unknown frame kind {0}; is the peer running a newer version?")]
    UnknownKind(u8),
}

/// Reason why no further frame can be read.
#[derive(Debug, Error)]
pub(crate) enum ReadError {
    #[error("{0}")]
    Io(#[from] std::io::Error),
    #[error("protocol violation by the peer: {0}")]
    Frame(#[from] FrameError),
    #[error("the peer closed the connection")]
    End,
}

/// Decoder that splits received bytes into frames.
pub(crate) struct FrameDecoder {
    buffer: BytesMut,
    body_max: usize,
}

impl FrameDecoder {
    /// Creates a decoder for bodies up to `body_max`.
    pub(crate) fn new(body_max: usize) -> FrameDecoder {
        let buffer = BytesMut::new();
        FrameDecoder { buffer, body_max }
    }

    /// Changes the body size limit for subsequent frames.
    pub(crate) fn set_body_max(&mut self, body_max: usize) {
        self.body_max = body_max;
    }

    /// True if bytes remain after the frames that have been returned.
    pub(crate) fn has_partial_frame(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Next frame, if it is complete.
    pub(crate) fn next(&mut self) -> Result<Option<Frame>, FrameError> {
        let Some((kind, length)) = self.peek_header()? else {
            return Ok(None);
        };
        if self.buffer.len() < LENGTH_BYTES + length {
            return Ok(None);
        }
        let whole = self.buffer.split_to(LENGTH_BYTES + length);
        let mut id = [0; 8];
        id.copy_from_slice(&whole[LENGTH_BYTES + 1..HEADER_BYTES]);
        let body = if whole.len() - HEADER_BYTES <= COPIED_BODY_MAX {
            Bytes::copy_from_slice(&whole[HEADER_BYTES..])
        } else {
            whole.freeze().slice(HEADER_BYTES..)
        };
        Ok(Some(Frame::new(kind, u64::from_be_bytes(id), body)))
    }

    /// Returns the kind and length of the next frame once they have arrived, so that they are
    /// validated before the body is buffered.
    fn peek_header(&self) -> Result<Option<(FrameKind, usize)>, FrameError> {
        let Some((length, rest)) = self.buffer.split_first_chunk::<LENGTH_BYTES>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length < FIXED_BYTES {
            return Err(FrameError::TooShort(length));
        }
        if length > FIXED_BYTES + self.body_max {
            let (found, max) = (length - FIXED_BYTES, self.body_max);
            return Err(FrameError::TooLong { found, max });
        }
        let Some(&kind) = rest.first() else {
            return Ok(None);
        };
        let kind = FrameKind::from_wire(kind).ok_or(FrameError::UnknownKind(kind))?;
        Ok(Some((kind, length)))
    }

    /// Reads more bytes into the buffer.
    pub(crate) async fn fill(
        &mut self,
        from: &mut (impl AsyncRead + Unpin),
    ) -> Result<(), ReadError> {
        // Reserve space for a large frame up front, to avoid reallocating as it arrives.
        let missing = match self.peek_header()? {
            Some((_, length)) => (LENGTH_BYTES + length).saturating_sub(self.buffer.len()),
            None => 0,
        };
        self.buffer.reserve(missing.max(READ_BYTES));
        match from.read_buf(&mut self.buffer).await? {
            0 => Err(ReadError::End),
            _ => Ok(()),
        }
    }

    /// Reads until a frame is complete.
    pub(crate) async fn read(
        &mut self,
        from: &mut (impl AsyncRead + Unpin),
    ) -> Result<Frame, ReadError> {
        loop {
            if let Some(frame) = self.next()? {
                return Ok(frame);
            }
            self.fill(from).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decode(bytes: &[u8], piece: usize, body_max: usize) -> Result<Vec<Frame>, FrameError> {
        let mut decoder = FrameDecoder::new(body_max);
        let mut frames = Vec::new();
        for piece in bytes.chunks(piece) {
            decoder.buffer.extend_from_slice(piece);
            while let Some(frame) = decoder.next()? {
                frames.push(frame);
            }
        }
        Ok(frames)
    }

    fn encode(frames: &[Frame]) -> Vec<u8> {
        let whole = |frame: &Frame| [&frame.header()[..], &frame.body].concat();
        frames.iter().flat_map(whole).collect()
    }

    #[test]
    fn frame_encoding_is_as_documented() {
        let frame = Frame::new(FrameKind::Request, 0x0102, Bytes::from_static(b"hi"));
        let wire = [0, 0, 0, 11, 16, 0, 0, 0, 0, 0, 0, 1, 2, b'h', b'i'];
        assert_eq!(encode(&[frame]), wire);
    }

    #[test]
    fn invalid_header_is_detected_before_the_body() {
        let error = |bytes: &[u8]| decode(bytes, 100, 100).unwrap_err();
        assert_eq!(error(&[0, 0, 0, 110]), FrameError::TooLong { found: 101, max: 100 });
        assert_eq!(error(&[0, 0, 0, 8]), FrameError::TooShort(8));
        assert_eq!(error(&[0, 0, 0, 20, 99]), FrameError::UnknownKind(99));
        assert_eq!(decode(&[0, 0, 0, 109, 16], 100, 100), Ok(vec![]));
    }

    #[test]
    fn text_is_truncated_between_characters_and_cleaned() {
        let frame = Frame::text(FrameKind::Reject, 0, &"ü".repeat(TEXT_BYTES_MAX));
        assert_eq!(printable_text(&frame.body), "ü".repeat(TEXT_BYTES_MAX / 2));
        assert_eq!(printable_text(b"a\r\n\x1b[0mb"), "a   [0mb");
    }

    fn frames() -> impl Strategy<Value = Vec<Frame>> {
        let kind = prop::sample::select(&FrameKind::ALL[..]);
        let body = prop_oneof![
            prop::collection::vec(any::<u8>(), 0..40),
            prop::collection::vec(any::<u8>(), COPIED_BODY_MAX - 2..COPIED_BODY_MAX + 2),
        ];
        let frame = (kind, any::<u64>(), body)
            .prop_map(|(kind, id, body)| Frame::new(kind, id, body.into()));
        prop::collection::vec(frame, 0..4)
    }

    proptest! {
        #[test]
        fn what_is_printed_is_read(frames in frames(), piece in 1usize..5000) {
            let wire = encode(&frames);
            prop_assert_eq!(decode(&wire, piece, 1 << 20).unwrap(), frames);
        }

        #[test]
        fn no_bytes_are_too_much(bytes: Vec<u8>, piece in 1usize..20) {
            if let Ok(frames) = decode(&bytes, piece, 64) {
                prop_assert!(bytes.starts_with(&encode(&frames)));
            }
        }
    }
}
