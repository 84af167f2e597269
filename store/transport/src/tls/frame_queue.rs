//! Send queue of a connection.
//!
//! Senders enqueue frames. The connection's task writes all queued frames and flushes once, so that
//! many small frames share one TLS record and system call. A sender must first acquire a permit for
//! the frame's bytes. The exceptions are pings, which are rare; cancellations, whose request had a
//! permit; and the final frame.

use std::sync::Arc;

use mailrook_budget::sizing::MemoryShare;
use tokio::{
    io::{AsyncWrite, AsyncWriteExt, BufWriter},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
};

use super::frame::{Frame, HEADER_BYTES};

/// Maximum total size of queued bodies: one to four maximum-size bodies.
fn queued_bytes_max() -> usize {
    MemoryShare::PeerQueues.as_usize() / 2
}

/// Size of the write buffer that coalesces small frames. Larger bodies bypass it without copying.
/// TLS splits the output into 16 KiB records.
const GATHERED_BYTES: usize = 64 << 10;

/// Number of frames dequeued at once.
const BATCH_FRAMES: usize = 64;

/// Error returned when the connection is closed.
#[derive(Debug)]
pub(crate) struct ConnectionClosed;

/// Permit for the bytes of one frame, released once the frame has been written.
pub(crate) struct FramePermit {
    _permit: OwnedSemaphorePermit,
}

pub(crate) struct FrameQueue {
    queue: mpsc::UnboundedSender<QueuedFrame>,
    space: Arc<Semaphore>,
}

/// Receiving end of a [`FrameQueue`].
pub(crate) struct FrameWriter {
    receiver: mpsc::UnboundedReceiver<QueuedFrame>,
}

enum QueuedFrame {
    Frame(Frame, Option<FramePermit>),
    /// Marks the end of the queue.
    Last,
}

impl FrameQueue {
    pub(crate) fn new() -> (FrameQueue, FrameWriter) {
        let (queue, receiver) = mpsc::unbounded_channel();
        let space = Arc::new(Semaphore::new(queued_bytes_max()));
        (FrameQueue { queue, space }, FrameWriter { receiver })
    }

    /// Waits for a permit for a frame with the given body length.
    pub(crate) async fn acquire_permit(
        &self,
        body_len: usize,
    ) -> Result<FramePermit, ConnectionClosed> {
        let space = Arc::clone(&self.space);
        let permit =
            space.acquire_many_owned(cost(body_len)).await.map_err(|_| ConnectionClosed)?;
        Ok(FramePermit { _permit: permit })
    }

    /// Returns a permit for a frame with the given body length, if one is available immediately.
    pub(crate) fn try_acquire_permit(&self, body_len: usize) -> Option<FramePermit> {
        let space = Arc::clone(&self.space);
        let permit = space.try_acquire_many_owned(cost(body_len)).ok()?;
        Some(FramePermit { _permit: permit })
    }

    /// Enqueues a frame, or drops it if the connection is closed.
    pub(crate) fn push(&self, frame: Frame, permit: Option<FramePermit>) {
        let _ = self.queue.send(QueuedFrame::Frame(frame, permit));
    }

    /// Stops issuing permits, and closes the connection once the queued frames have been written.
    pub(crate) fn close(&self) {
        self.space.close();
        let _ = self.queue.send(QueuedFrame::Last);
    }
}

fn cost(body_len: usize) -> u32 {
    // It fits the queue, because bodies are checked against ITEM_BYTES_MAX before.
    (HEADER_BYTES + body_len) as u32
}

impl FrameWriter {
    /// Writes queued frames until [`FrameQueue::close`].
    pub(crate) async fn write_to(mut self, output: impl AsyncWrite + Unpin) -> std::io::Result<()> {
        let mut output = BufWriter::with_capacity(GATHERED_BYTES, output);
        let mut batch = Vec::with_capacity(BATCH_FRAMES);
        while self.receiver.recv_many(&mut batch, BATCH_FRAMES).await > 0 {
            for queued in batch.drain(..) {
                let QueuedFrame::Frame(frame, _room) = queued else {
                    return output.shutdown().await;
                };
                output.write_all(&frame.header()).await?;
                output.write_all(&frame.body).await?;
            }
            if self.receiver.is_empty() {
                output.flush().await?;
            }
        }
        output.shutdown().await
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::io::AsyncReadExt;

    use super::{super::frame::FrameKind, *};

    #[test]
    fn smallest_queue_fits_the_largest_frame() {
        assert!(MemoryShare::PeerQueues.of(0) / 2 >= u64::from(cost(crate::ITEM_BYTES_MAX)));
    }

    #[tokio::test]
    async fn frames_are_written_in_order() {
        let (outbox, queue) = FrameQueue::new();
        for id in 0..200 {
            let body = Bytes::from(vec![id as u8; id * 1000]);
            let permit = outbox.acquire_permit(body.len()).await.unwrap();
            outbox.push(Frame::new(FrameKind::Item, id as u64, body), Some(permit));
        }
        outbox.close();
        outbox.push(Frame::new(FrameKind::End, 0, Bytes::new()), None);
        let (near, mut far) = tokio::io::duplex(1000);
        let writing = tokio::spawn(queue.write_to(near));
        let mut wire = Vec::new();
        far.read_to_end(&mut wire).await.unwrap();
        writing.await.unwrap().unwrap();
        let mut rest = &wire[..];
        for id in 0..200 {
            let (frame, after) = rest.split_at(HEADER_BYTES + id * 1000);
            assert_eq!(frame[5..HEADER_BYTES], (id as u64).to_be_bytes());
            rest = after;
        }
        assert!(rest.is_empty());
    }

    #[tokio::test]
    async fn queue_space_is_released_after_a_write_or_the_end() {
        let (outbox, queue) = FrameQueue::new();
        let half = queued_bytes_max() / 2 - HEADER_BYTES;
        let (first, second) = (outbox.try_acquire_permit(half), outbox.try_acquire_permit(half));
        assert!(first.is_some() && second.is_some());
        assert!(outbox.try_acquire_permit(1).is_none());
        outbox.push(Frame::new(FrameKind::Item, 1, Bytes::new()), first);
        let (near, _far) = tokio::io::duplex(1000);
        let writing = tokio::spawn(queue.write_to(near));
        outbox.acquire_permit(half).await.unwrap();
        outbox.close();
        writing.await.unwrap().unwrap();
        assert!(outbox.acquire_permit(1).await.is_err());
    }
}
