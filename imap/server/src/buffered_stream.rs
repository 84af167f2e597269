//! Buffered session connection, with TLS and DEFLATE. Buffers are released while the session is
//! idle.

mod deflate;
mod spare_buffers;

use std::{
    io::{self, IoSlice},
    time::Duration,
};

use mailrook_net::{SessionEndSignal, Stream, TlsAcceptor};
use mailrook_sasl::ChannelBindings;
use mailrook_store_api::call_context::SharedBarrier;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};

use crate::RelayedClient;
use deflate::Deflate;
use spare_buffers::BufferKind;

/// Number of bytes to read at a time: a full TLS record (RFC 8446 §5.1).
const READ_LEN: usize = 16 * 1024;

/// Output is flushed once it reaches this size, even if more follows. Large enough to amortize
/// system calls, and small enough that 1,000 stalled clients use little memory.
pub(crate) const FLUSH_LEN: usize = 64 * 1024;

/// Ends the session's shared read barrier when a wait for input ends or is cancelled. The barrier
/// covers neither new commands nor the change that interrupts IDLE.
struct BarrierReset;

impl Drop for BarrierReset {
    fn drop(&mut self) {
        SharedBarrier::reset();
    }
}

/// A session's connection, with its input and output buffers.
pub struct BufferedStream {
    /// `None` only during a TLS handshake, and after a failed one.
    stream: Option<Stream>,
    input: Vec<u8>,
    used: usize,
    output: Vec<u8>,
    /// True if the TLS or DEFLATE layer may still hold unflushed data.
    unflushed: bool,
    /// True while a write is in progress, and after one was aborted.
    is_sending: bool,
    /// Bytes written since the session last yielded or waited for input.
    burst_len: usize,
    deflate: Option<Box<Deflate>>,
    write_timeout: Duration,
}

impl BufferedStream {
    pub(crate) fn new(stream: Stream, write_timeout: Duration) -> BufferedStream {
        BufferedStream {
            stream: Some(stream),
            input: Vec::new(),
            used: 0,
            output: Vec::new(),
            unflushed: false,
            is_sending: false,
            burst_len: 0,
            deflate: None,
            write_timeout,
        }
    }

    /// Bytes that were read and not yet consumed.
    pub fn input(&self) -> &[u8] {
        &self.input[self.used..]
    }

    /// Marks the first `count` bytes of [`BufferedStream::input`] as consumed.
    pub fn consume(&mut self, count: usize) {
        self.used += count;
        debug_assert!(self.used <= self.input.len(), "consumed more bytes than were read");
        if self.used >= self.input.len() {
            self.input.clear();
            self.used = 0;
        }
    }

    /// Waits for more input, and reads it. Returns false at the end of the stream. Cancel-safe.
    ///
    /// The caller must have consumed all complete commands; the rest moves to the front of the
    /// buffer.
    pub(crate) async fn fill(&mut self) -> io::Result<bool> {
        let _reset = BarrierReset;
        self.burst_len = 0;
        if self.used > 0 {
            self.input.drain(..self.used);
            self.used = 0;
        }
        if let Some(deflate) = &mut self.deflate
            && deflate.inflate(&mut self.input)?
        {
            return Ok(true);
        }
        BufferKind::Output.release(&mut self.output);
        if self.input.is_empty() {
            self.release();
        }
        let stream = self.stream.as_mut().ok_or_else(closed)?;
        match &mut self.deflate {
            None => {
                let acquire = |buffer: &mut Vec<u8>| {
                    BufferKind::Input.acquire(buffer);
                    buffer.reserve(READ_LEN);
                };
                let release = |buffer: &mut Vec<u8>| BufferKind::Input.release(buffer);
                Ok(stream.read_into(&mut self.input, acquire, release).await? > 0)
            }
            Some(deflate) => loop {
                stream.wait_readable().await?;
                if stream.read_buf(deflate.compressed()).await? == 0 {
                    return Ok(false);
                }
                if deflate.inflate(&mut self.input)? {
                    return Ok(true);
                }
            },
        }
    }

    /// Releases the input and DEFLATE buffers, which an idle session does not need.
    fn release(&mut self) {
        BufferKind::Input.release(&mut self.input);
        if let Some(deflate) = &mut self.deflate
            && !self.unflushed
        {
            deflate.release();
        }
    }

    /// True if a write to the client has not completed.
    pub(crate) fn is_sending(&self) -> bool {
        self.is_sending
    }

    /// Buffer for responses, which [`BufferedStream::flush`] sends.
    pub fn output(&mut self) -> &mut Vec<u8> {
        BufferKind::Output.acquire(&mut self.output);
        &mut self.output
    }

    /// Appends a buffer to the output, without copying if the output is empty.
    pub(crate) fn append_output(&mut self, bytes: Vec<u8>) {
        if self.output.is_empty() {
            BufferKind::Output.release(&mut self.output);
            self.output = bytes;
        } else {
            self.output.extend_from_slice(&bytes);
        }
    }

    /// Sends the output if it has reached `FLUSH_LEN`. Called between responses, to bound the
    /// memory.
    pub async fn flush_if_large(&mut self) -> io::Result<()> {
        if self.output.len() >= FLUSH_LEN {
            self.send_output(false).await?;
        }
        Ok(())
    }

    /// Sends `bytes` after the buffered output. Large slices are sent without copying.
    pub(crate) async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.deflate.is_some() || self.output.len() + bytes.len() < FLUSH_LEN {
            // Compression copies the data anyway.
            for piece in bytes.chunks(FLUSH_LEN) {
                self.output.extend_from_slice(piece);
                self.flush_if_large().await?;
            }
            return Ok(());
        }
        self.send_output(false).await?;
        self.write(bytes).await
    }

    /// Sends `head` and `bytes`, usually without a copy and in one system call. `head` is empty
    /// afterwards.
    pub(crate) async fn send_both(&mut self, head: &mut Vec<u8>, bytes: &[u8]) -> io::Result<()> {
        if self.deflate.is_some() || !self.output.is_empty() {
            self.send(head).await?;
            head.clear();
            return self.send(bytes).await;
        }
        (self.unflushed, self.is_sending) = (true, true);
        let stream = self.stream.as_mut().ok_or_else(closed)?;
        let mut written = 0;
        while written < head.len() {
            let rest = [IoSlice::new(&head[written..]), IoSlice::new(bytes)];
            written += write_within(self.write_timeout, stream.write_vectored(&rest)).await?;
        }
        self.burst_len += written;
        let rest = &bytes[written - head.len()..];
        head.clear();
        self.write(rest).await
    }

    /// Sends all output, including data buffered by TLS and DEFLATE.
    pub async fn flush(&mut self) -> io::Result<()> {
        if self.output.is_empty() && !self.unflushed {
            return Ok(());
        }
        self.send_output(true).await?;
        self.is_sending = true;
        let stream = self.stream.as_mut().ok_or_else(closed)?;
        timeout(self.write_timeout, stream.flush())
            .await
            .map_err(|_| io::ErrorKind::TimedOut)??;
        (self.unflushed, self.is_sending) = (false, false);
        Ok(())
    }

    async fn send_output(&mut self, last: bool) -> io::Result<()> {
        let mut output = std::mem::take(&mut self.output);
        match &mut self.deflate {
            None => self.write(&output).await?,
            Some(deflate) => {
                let compressed = deflate.deflate(&output, last)?;
                self.write(&compressed).await?;
            }
        }
        output.clear();
        // The buffer may have grown larger than it needs to be.
        output.shrink_to(2 * FLUSH_LEN);
        self.output = output;
        Ok(())
    }

    async fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        (self.unflushed, self.is_sending) = (true, true);
        let stream = self.stream.as_mut().ok_or_else(closed)?;
        while !bytes.is_empty() {
            let written = write_within(self.write_timeout, stream.write(bytes)).await?;
            bytes = &bytes[written..];
            self.burst_len += written;
        }
        self.is_sending = false;
        // Writes to a fast client never block, and tokio's budget allows 128 of them. If the other
        // workers are parked meanwhile, none polls the sockets of other sessions and of Raft.
        if self.burst_len >= FLUSH_LEN {
            self.burst_len = 0;
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Performs a TLS handshake. Any input that the client sent before the handshake is discarded
    /// (RFC 9051 §6.2.1, RFC 2595 §4).
    pub async fn start_tls(&mut self, acceptor: &TlsAcceptor) -> io::Result<()> {
        self.input = Vec::new();
        self.used = 0;
        BufferKind::Output.release(&mut self.output);
        let stream = self.stream.take().ok_or_else(closed)?;
        let stream = stream.start_tls(acceptor).await.map_err(io::Error::other)?;
        self.stream = Some(stream);
        Ok(())
    }

    /// Starts compression in both directions (RFC 4978). All output must have been sent; input that
    /// was read already is treated as compressed.
    pub(crate) fn start_deflate(&mut self) {
        let rest = self.input().to_vec();
        self.input = Vec::new();
        self.used = 0;
        self.deflate = Some(Box::new(Deflate::new(rest)));
    }

    /// Ends compression in both directions. All output must have been sent; input that was read
    /// after the last command is treated as uncompressed.
    pub(crate) fn end_deflate(&mut self) {
        if let Some(deflate) = self.deflate.take() {
            self.input.extend_from_slice(deflate.unread());
        }
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.deflate.is_some()
    }

    /// True once TLS is established.
    pub fn is_tls(&self) -> bool {
        self.stream.as_ref().is_some_and(Stream::is_tls)
    }

    /// Channel bindings for SCRAM-SHA-256-PLUS.
    pub fn channel_bindings(&self) -> ChannelBindings {
        let stream = self.stream.as_ref();
        stream.map(mailrook_auth::channel_bindings).unwrap_or_default()
    }

    /// Hands the connection over to a proxy. It is never compressed, as that requires a local
    /// login.
    pub(crate) fn into_relayed(
        self,
        end_signal: SessionEndSignal,
        idle_timeout: Duration,
    ) -> Option<RelayedClient> {
        Some(RelayedClient {
            unread: self.input().to_vec(),
            stream: self.stream?,
            unsent: self.output,
            end_signal,
            idle_timeout,
            write_timeout: self.write_timeout,
        })
    }

    /// Sends the remaining output and closes the stream, within `CLOSE_TIMEOUT`.
    pub async fn close(mut self) {
        self.shut_down().await;
    }

    /// After [`BufferedStream::shut_down`], discards input for up to `CLOSE_TIMEOUT` if the client is
    /// still sending. Unread input would reset the connection, and the last responses would be lost.
    pub(crate) async fn linger(mut self) {
        let Some(mut stream) = self.stream.take() else {
            return;
        };
        let is_sending = !self.input().is_empty()
            || matches!(timeout(IN_FLIGHT_TIMEOUT, stream.read_u8()).await, Ok(Ok(_)));
        if is_sending {
            // The connection is closed either way.
            let _ = timeout(CLOSE_TIMEOUT, stream.linger()).await;
        }
    }

    /// Sends the remaining output and closes the write side, within `CLOSE_TIMEOUT`.
    pub(crate) async fn shut_down(&mut self) {
        let shutdown = async {
            self.flush().await?;
            match &mut self.stream {
                Some(stream) => stream.shutdown().await,
                None => Ok(()),
            }
        };
        // The connection may be broken already.
        let _ = timeout(CLOSE_TIMEOUT, shutdown).await;
    }
}

/// Timeout for the final flush. A client that is reading at all accepts the data immediately.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Wait for input that a client sent before it saw the close: a slow round trip. It is short,
/// because an idle client that does not close delays a shutdown by this much.
const IN_FLIGHT_TIMEOUT: Duration = Duration::from_millis(300);

/// Waits up to `within` for a write of at least one byte.
async fn write_within(
    within: Duration,
    write: impl Future<Output = io::Result<usize>>,
) -> io::Result<usize> {
    match timeout(within, write).await {
        Ok(Ok(0)) => Err(io::ErrorKind::WriteZero.into()),
        Ok(written) => written,
        Err(_elapsed) => Err(io::ErrorKind::TimedOut.into()),
    }
}

fn closed() -> io::Error {
    io::ErrorKind::NotConnected.into()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn long_output_to_a_fast_client_yields_and_is_sent_once() {
        let (server, mut client) = Stream::duplex(4 * FLUSH_LEN);
        let mut stream = BufferedStream::new(server, Duration::from_secs(60));
        let mut sent: Vec<u8> = Vec::new();
        let mut yielded_after: Vec<usize> = Vec::new();
        for number in 0..9_u8 {
            let piece = vec![number; FLUSH_LEN / 4];
            sent.extend_from_slice(&piece);
            // A call that yields is cancelled there.
            match stream.send(&piece).now_or_never() {
                Some(result) => result.unwrap(),
                None => yielded_after.push(sent.len()),
            }
        }
        assert_eq!(yielded_after, [FLUSH_LEN, 2 * FLUSH_LEN]);
        stream.close().await;
        let mut received: Vec<u8> = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        assert!(received == sent, "{} bytes", received.len());
    }
}
