//! Reused buffers for decoded batches. The allocator reuses memory only within an arena, and batches
//! are decoded on changing threads, so a new buffer often has to be faulted in.

use mailrook_mailbox::BodyChunk;
use parking_lot::Mutex;

/// Capacity of a reused buffer: the largest batch that read-ahead requests.
const REUSED_LEN: usize = 2 * BodyChunk::RAW_LEN;

/// Maximum number of idle buffers: those of one download.
const IDLE_MAX: usize = 4;

static IDLE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

/// Buffer that is kept for another batch when it is dropped.
pub(super) struct BatchBuffer(pub(super) Vec<u8>);

impl BatchBuffer {
    /// Returns an empty buffer with room for `len` bytes, and for less than twice as many.
    pub(super) fn new(len: usize) -> BatchBuffer {
        if len <= REUSED_LEN / 2 || len > REUSED_LEN {
            return BatchBuffer(Vec::with_capacity(len));
        }
        BatchBuffer(IDLE.lock().pop().unwrap_or_else(|| Vec::with_capacity(REUSED_LEN)))
    }
}

impl AsRef<[u8]> for BatchBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for BatchBuffer {
    fn drop(&mut self) {
        let mut idle = IDLE.lock();
        if self.0.capacity() == REUSED_LEN && idle.len() < IDLE_MAX {
            self.0.clear();
            idle.push(std::mem::take(&mut self.0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_batch_buffers_are_kept_and_come_back_empty() {
        let mut buffers = Vec::from_iter((0..2 * IDLE_MAX).map(|_| BatchBuffer::new(REUSED_LEN)));
        buffers.iter_mut().for_each(|buffer| buffer.0.push(7));
        drop(buffers);
        assert_eq!(IDLE.lock().len(), IDLE_MAX);
        assert_eq!(BatchBuffer::new(100).0.capacity(), 100);
        let reused = BatchBuffer::new(REUSED_LEN - 1);
        assert!(reused.0.is_empty());
        assert_eq!(IDLE.lock().len(), IDLE_MAX - 1);
    }
}
