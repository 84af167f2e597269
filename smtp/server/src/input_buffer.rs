//! Buffer for bytes that were read from the client and not consumed by the session.

use std::io;

use mailrook_net::Stream;
use tokio::io::AsyncReadExt;

/// Read size for commands: a pipelined group usually fits.
const COMMAND_READ_LEN: usize = 4 * 1024;
/// Read size for message data. A fast client sends segments of at most this size; larger reads
/// bring no measurable gain.
const BODY_READ_LEN: usize = 32 * 1024;

/// Input buffer that is allocated only while it holds bytes or message data is expected.
#[derive(Default)]
pub(crate) struct InputBuffer {
    buffer: Vec<u8>,
    /// Number of leading bytes of `buffer` that the session has consumed.
    start: usize,
    /// True once the client is known to send nothing more.
    has_ended: bool,
}

impl InputBuffer {
    /// Bytes that the session has not consumed.
    pub(crate) fn unread(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    /// True if [`InputBuffer::read_ready`] has found the end of the connection.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Removes `count` bytes that the session has consumed.
    pub(crate) fn consume(&mut self, count: usize) {
        self.start += count;
        if self.start == self.buffer.len() {
            self.buffer.clear();
            self.start = 0;
        }
    }

    /// Reads more input once all bytes are consumed. Returns zero at the end of the connection. No
    /// buffer is allocated while waiting for a command.
    pub(crate) async fn read(&mut self, stream: &mut Stream, text: bool) -> io::Result<usize> {
        let len = if text { BODY_READ_LEN } else { COMMAND_READ_LEN };
        let acquire = move |buffer: &mut Vec<u8>| {
            if buffer.is_empty() && buffer.capacity() < len {
                *buffer = Vec::with_capacity(len);
            }
        };
        let release = move |buffer: &mut Vec<u8>| {
            if !text {
                *buffer = Vec::new();
            }
        };
        stream.read_into(&mut self.buffer, acquire, release).await
    }

    /// Reads the bytes that have already arrived, without waiting. Returns true if it read all of
    /// them. It stops at the size of a pipelined group, so that a client that never waits for
    /// replies cannot grow the buffer.
    pub(crate) async fn read_ready(&mut self, stream: &mut Stream) -> bool {
        self.buffer.drain(..self.start);
        self.start = 0;
        while self.buffer.len() < COMMAND_READ_LEN {
            let room = COMMAND_READ_LEN - self.buffer.len();
            self.buffer.reserve_exact(room);
            let read = tokio::select! {
                biased;
                read = stream.read_buf(&mut self.buffer) => read,
                () = std::future::ready(()) => return true,
            };
            match read {
                Ok(1..) => {}
                // The next read returns the same error.
                Ok(0) | Err(_) => {
                    self.has_ended = true;
                    return true;
                }
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn who_never_waits_is_not_kept_more_and_more_of() {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let (mut input, mut stream) = (InputBuffer::default(), Stream::from(server));
        client.write_all(b"NOOP\r\n").await.unwrap();
        assert!(input.read_ready(&mut stream).await);
        assert_eq!(input.unread(), b"NOOP\r\n");
        client.write_all(&[b'x'; 1 << 20]).await.unwrap();
        for _ in 0..100 {
            assert!(!input.read_ready(&mut stream).await);
            input.consume(100);
        }
        assert!(input.buffer.capacity() <= BODY_READ_LEN);
    }

    #[tokio::test]
    async fn waiting_for_a_command_holds_no_buffer() {
        let (mut client, server) = tokio::io::duplex(1 << 20);
        let (mut input, mut stream) = (InputBuffer::default(), Stream::from(server));
        client.write_all(&[b'x'; BODY_READ_LEN]).await.unwrap();
        assert_eq!(input.read(&mut stream, true).await.unwrap(), BODY_READ_LEN);
        input.consume(BODY_READ_LEN);
        assert!(input.read(&mut stream, false).now_or_never().is_none());
        assert_eq!(input.buffer.capacity(), 0);
        client.write_all(b"QUIT\r\n").await.unwrap();
        assert_eq!(input.read(&mut stream, false).await.unwrap(), 6);
        assert_eq!(input.unread(), b"QUIT\r\n");
        input.consume(6);
        drop(client);
        assert_eq!(input.read(&mut stream, false).await.unwrap(), 0);
    }
}
