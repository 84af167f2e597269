//! WebSocket framing (RFC 6455 §5) within the memory budget.
//!
//! tungstenite parses and formats the frame headers. Its own socket is not used, because that
//! buffers a whole message before its caller sees any of it, and never shrinks its buffers. Here,
//! an idle socket holds only [`READ_BUFFER_BYTES`].
//!
//! A wrapper cannot fix that. The socket allocates a frame's announced length before the payload
//! arrives, and replacing it between messages would lose the input that it has read ahead.

use std::{
    io::{self, Cursor},
    time::Duration,
};

use futures::{StreamExt, stream, stream::BoxStream};
use mailrook_net::Stream;
use mailrook_types::AccountId;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader, WriteHalf},
    time::{Instant, timeout},
};
use tokio_tungstenite::tungstenite::protocol::frame::{
    FrameHeader,
    coding::{CloseCode, Control, Data, OpCode},
};

use crate::jmap::body_memory::{BodyBuffer, BodyMemory, BufferError, NO_MEMORY, RequestBuffer};

/// Timeout for the next message or pong, and for sending one; the same as for an HTTP request body.
pub(super) const MESSAGE_TIMEOUT: Duration = Duration::from_secs(300);

/// Size of the read buffer. Most sockets are idle.
const READ_BUFFER_BYTES: usize = 4 << 10;

/// Payload bytes that are copied behind the header, so that most frames take one write.
const FIRST_WRITE_BYTES: usize = 16 << 10;

/// Maximum payload of a control frame (RFC 6455 §5.5).
const CONTROL_BYTES_MAX: usize = 125;

/// Status code and reason with which a socket is closed (RFC 6455 §7.4).
#[derive(Clone, Copy)]
pub(super) struct Closing(pub(super) CloseCode, pub(super) &'static str);

pub(super) const LOST: Closing = Closing(CloseCode::Away, "the connection has failed");
const INVALID: Closing = Closing(CloseCode::Protocol, "invalid frame");
/// RFC 6455 §8.1.
const NOT_UTF8: Closing = Closing(CloseCode::Invalid, "text must be UTF-8");

/// Message or control frame from the client.
pub(super) enum Incoming {
    /// Complete message, in valid UTF-8.
    Text(BodyBuffer),
    Ping(Vec<u8>),
    Pong,
    Close(CloseCode),
}

/// Input of a socket. It ends with the client's close frame. After an error, it discards the input
/// until the client disconnects.
pub(super) type IncomingStream = BoxStream<'static, Result<Incoming, Closing>>;

/// Output of a socket.
pub(super) struct FrameWriter {
    output: WriteHalf<Stream>,
    /// True after a write has failed or was cancelled, possibly inside a frame.
    is_broken: bool,
}

struct FrameReader {
    input: BufReader<Box<dyn AsyncRead + Send + Unpin>>,
    memory: BodyMemory,
    user: AccountId,
    /// Fragments of an unfinished message, and the time of the first.
    unfinished: Option<(RequestBuffer, Instant)>,
    state: ReaderState,
}

enum ReaderState {
    Open,
    Failed,
    Closed,
}

/// Splits a connection after the handshake. `read_ahead` has been read from it already.
pub(super) fn split(
    connection: Stream,
    read_ahead: Vec<u8>,
    memory: BodyMemory,
    user: AccountId,
) -> (IncomingStream, FrameWriter) {
    let (input, output) = tokio::io::split(connection);
    let input: Box<dyn AsyncRead + Send + Unpin> = Box::new(Cursor::new(read_ahead).chain(input));
    let reader = FrameReader {
        input: BufReader::with_capacity(READ_BUFFER_BYTES, input),
        memory,
        user,
        unfinished: None,
        state: ReaderState::Open,
    };
    let writer = FrameWriter { output, is_broken: false };
    // The stream keeps the read in progress, which makes waiting for it cancel-safe.
    (stream::unfold(reader, FrameReader::advance).fuse().boxed(), writer)
}

impl FrameWriter {
    /// Sends and flushes one unfragmented frame.
    pub(super) async fn send(&mut self, opcode: OpCode, payload: &[u8]) -> Result<(), Closing> {
        if std::mem::replace(&mut self.is_broken, true) {
            return Err(LOST);
        }
        let header = FrameHeader { opcode, ..FrameHeader::default() };
        let (start, rest) = payload.split_at(payload.len().min(FIRST_WRITE_BYTES));
        let mut first: Vec<u8> = Vec::new();
        header.format(payload.len() as u64, &mut first).map_err(|_| LOST)?;
        first.extend_from_slice(start);
        let writing = async {
            self.output.write_all(&first).await?;
            self.output.write_all(rest).await?;
            self.output.flush().await
        };
        timeout(MESSAGE_TIMEOUT, writing).await.map_err(|_| LOST)??;
        self.is_broken = false;
        Ok(())
    }

    /// Sends a close frame (RFC 6455 §5.5.1).
    pub(super) async fn send_close(
        &mut self,
        Closing(code, reason): Closing,
    ) -> Result<(), Closing> {
        let mut payload = u16::from(code).to_be_bytes().to_vec();
        payload.extend_from_slice(reason.as_bytes());
        self.send(OpCode::Control(Control::Close), &payload).await
    }

    pub(super) async fn shutdown(&mut self) -> io::Result<()> {
        self.output.shutdown().await
    }
}

impl FrameReader {
    async fn advance(mut self) -> Option<(Result<Incoming, Closing>, FrameReader)> {
        match self.state {
            ReaderState::Open => {}
            ReaderState::Closed => return None,
            ReaderState::Failed => {
                let _ = tokio::io::copy_buf(&mut self.input, &mut tokio::io::sink()).await;
                return None;
            }
        }
        let incoming = self.read_incoming().await;
        self.state = match &incoming {
            Ok(Incoming::Close(_)) => ReaderState::Closed,
            Ok(_) => ReaderState::Open,
            Err(_) => ReaderState::Failed,
        };
        Some((incoming, self))
    }

    /// Reads frames up to the end of a message, or a control frame between its fragments (§5.4).
    async fn read_incoming(&mut self) -> Result<Incoming, Closing> {
        loop {
            let (header, len) = self.read_header().await?;
            // §5.1, §5.2: clients mask every frame, and no extension is negotiated.
            let mask = header.mask.ok_or(INVALID)?;
            if header.rsv1 || header.rsv2 || header.rsv3 {
                return Err(INVALID);
            }
            // Pongs keep the socket alive, but must not keep a message's memory forever.
            if let Some((_, started)) = &self.unfinished
                && started.elapsed() > MESSAGE_TIMEOUT
            {
                return Err(Closing(CloseCode::Away, "timed out reading the message"));
            }
            let (mut message, started) = match header.opcode {
                OpCode::Control(kind) if header.is_final && len <= CONTROL_BYTES_MAX => {
                    return self.read_control(kind, len, mask).await;
                }
                OpCode::Data(Data::Text) if self.unfinished.is_none() => {
                    (self.memory.request(self.user), Instant::now())
                }
                OpCode::Data(Data::Continue) => self.unfinished.take().ok_or(INVALID)?,
                OpCode::Data(Data::Binary) => {
                    return Err(Closing(
                        CloseCode::Unsupported,
                        "JMAP messages must be text frames",
                    ));
                }
                _ => return Err(INVALID),
            };
            self.read_payload(&mut message, len, mask).await?;
            if !header.is_final {
                self.unfinished = Some((message, started));
                continue;
            }
            let message = message.finish()?;
            std::str::from_utf8(message.as_ref()).map_err(|_| NOT_UTF8)?;
            return Ok(Incoming::Text(message));
        }
    }

    /// Reads a header, which has at most 14 bytes, and returns it with the payload length.
    async fn read_header(&mut self) -> Result<(FrameHeader, usize), Closing> {
        let mut bytes: Vec<u8> = Vec::new();
        loop {
            bytes.push(self.input.read_u8().await?);
            let parsed = FrameHeader::parse(&mut Cursor::new(&bytes)).map_err(|_| INVALID)?;
            if let Some((header, len)) = parsed {
                return Ok((header, usize::try_from(len).unwrap_or(usize::MAX)));
            }
        }
    }

    async fn read_payload(
        &mut self,
        message: &mut RequestBuffer,
        len: usize,
        mask: [u8; 4],
    ) -> Result<(), Closing> {
        message.check_size(len)?;
        let mut offset = 0;
        while offset < len {
            let available = self.input.fill_buf().await?;
            let count = available.len().min(len - offset);
            if count == 0 {
                return Err(LOST);
            }
            let mut piece = available[..count].to_vec();
            unmask(&mut piece, mask, offset);
            message.append(&piece)?;
            self.input.consume(count);
            offset += count;
        }
        Ok(())
    }

    async fn read_control(
        &mut self,
        kind: Control,
        len: usize,
        mask: [u8; 4],
    ) -> Result<Incoming, Closing> {
        let mut payload = vec![0_u8; len];
        self.input.read_exact(&mut payload).await?;
        unmask(&mut payload, mask, 0);
        match kind {
            Control::Ping => Ok(Incoming::Ping(payload)),
            Control::Pong => Ok(Incoming::Pong),
            Control::Close if len == 0 => Ok(Incoming::Close(CloseCode::Normal)),
            Control::Close => {
                let (code, reason) = payload.split_first_chunk::<2>().ok_or(INVALID)?;
                let code = CloseCode::from(u16::from_be_bytes(*code));
                std::str::from_utf8(reason).map_err(|_| NOT_UTF8)?;
                code.is_allowed().then_some(Incoming::Close(code)).ok_or(INVALID)
            }
            Control::Reserved(_) => Err(INVALID),
        }
    }
}

/// Unmasks the bytes at `offset` of a payload (RFC 6455 §5.3).
fn unmask(bytes: &mut [u8], mask: [u8; 4], offset: usize) {
    for (index, byte) in bytes.iter_mut().enumerate() {
        *byte ^= mask[(offset + index) % 4];
    }
}

impl From<io::Error> for Closing {
    fn from(_: io::Error) -> Closing {
        LOST
    }
}

impl From<BufferError> for Closing {
    fn from(error: BufferError) -> Closing {
        match error {
            BufferError::TooLarge => Closing(CloseCode::Size, "the message exceeds maxSizeRequest"),
            BufferError::NoMemory => Closing(CloseCode::Again, NO_MEMORY),
        }
    }
}
