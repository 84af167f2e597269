//! Buffer of bytes to write.

use zeroize::Zeroize;

use crate::limits;

/// Bytes to write. Written bytes are removed when the buffer is empty, so that each byte is moved only once.
#[derive(Default)]
pub(super) struct OutputBuffer {
    bytes: Vec<u8>,
    sent: usize,
    /// Bytes written since the connection's start.
    written: u64,
    /// True if the buffer contains credentials, and must be zeroized before it is freed.
    secret: bool,
}

impl OutputBuffer {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Appends credentials.
    pub(super) fn push_secret(&mut self, bytes: &[u8]) {
        // Growing the buffer would leave a copy behind, so reserve room for the line end, too.
        self.bytes.reserve_exact(bytes.len() + b"\r\n".len());
        self.secret = true;
        self.push(bytes);
    }

    /// Buffer for an encoder to append to.
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    pub(super) fn unsent(&self) -> &[u8] {
        &self.bytes[self.sent..]
    }

    /// Offset just past the last buffered byte, counted from the start of the connection.
    pub(super) fn end_offset(&self) -> u64 {
        self.written + self.unsent().len() as u64
    }

    /// Number of bytes written since the connection's start.
    pub(super) fn sent_offset(&self) -> u64 {
        self.written
    }

    pub(super) fn is_empty(&self) -> bool {
        self.sent == self.bytes.len()
    }

    pub(super) fn mark_sent(&mut self, count: usize) {
        assert!(count <= self.unsent().len(), "more bytes were sent than were buffered");
        self.sent += count;
        self.written += count as u64;
        if self.is_empty() {
            self.clear();
        }
    }

    pub(super) fn clear(&mut self) {
        if self.secret {
            self.bytes.zeroize();
        }
        self.bytes.clear();
        // An idle connection should not keep a message's buffer.
        if self.bytes.capacity() > 2 * limits::CHUNK_LEN {
            self.bytes = Vec::new();
        }
        self.sent = 0;
        self.secret = false;
    }
}

impl Drop for OutputBuffer {
    fn drop(&mut self) {
        self.clear();
    }
}
