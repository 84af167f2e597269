//! COMPRESS=DEFLATE (RFC 4978): raw DEFLATE (RFC 1951) in both directions.

use std::io;

use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress, Status};

/// Number of bytes to decompress at a time; a few bytes of input may expand a thousandfold.
const STEP: usize = 16 * 1024;

/// State of both directions of a compressed connection.
pub(super) struct Deflate {
    /// Compressor, created on demand. After a sync flush, a new compressor can continue the stream
    /// because it references no earlier data, so an idle session need not keep one.
    compressor: Option<Compress>,
    decompressor: Decompress,
    compressed: Vec<u8>,
    used: usize,
    /// True if the last decompression step filled its buffer, so that more output may follow from
    /// the same input.
    more: bool,
}

impl Deflate {
    /// Returns the state for a new stream. `compressed` is input that was read already.
    pub(super) fn new(compressed: Vec<u8>) -> Deflate {
        Deflate {
            compressor: None,
            decompressor: Decompress::new(false),
            compressed,
            used: 0,
            more: false,
        }
    }

    /// Compressed input that was not decompressed.
    pub(super) fn unread(&self) -> &[u8] {
        self.compressed.get(self.used..).unwrap_or_default()
    }

    /// Buffer for compressed input, with free capacity.
    pub(super) fn compressed(&mut self) -> &mut Vec<u8> {
        self.compressed.reserve(STEP);
        &mut self.compressed
    }

    /// Decompresses a piece into `input`. Returns false if more compressed input is needed first.
    pub(super) fn inflate(&mut self, input: &mut Vec<u8>) -> io::Result<bool> {
        while self.more || self.used < self.compressed.len() {
            input.reserve(STEP);
            let before = (self.decompressor.total_in(), self.decompressor.total_out());
            let status = self
                .decompressor
                .decompress_vec(&self.compressed[self.used..], input, FlushDecompress::Sync)
                .map_err(|_| damaged())?;
            let taken = self.decompressor.total_in() - before.0;
            let made = self.decompressor.total_out() - before.1;
            self.used += usize::try_from(taken).map_err(|_| damaged())?;
            self.more = input.len() == input.capacity();
            if self.used == self.compressed.len() {
                self.compressed.clear();
                self.used = 0;
            }
            if made > 0 {
                return Ok(true);
            }
            // The client has ended the compressed stream, or sent invalid data.
            if status == Status::StreamEnd || (taken == 0 && status == Status::Ok) {
                return Err(damaged());
            }
            if taken == 0 {
                self.more = false;
                break;
            }
        }
        Ok(false)
    }

    /// Compresses `output`. If `last` is set, flushes so that the client can decompress everything
    /// sent so far.
    pub(super) fn deflate(&mut self, output: &[u8], last: bool) -> io::Result<Vec<u8>> {
        let compressor = self
            .compressor
            .get_or_insert_with(|| Compress::new(Compression::fast(), false));
        let flush = if last {
            FlushCompress::Sync
        } else {
            FlushCompress::None
        };
        let mut compressed = Vec::with_capacity(output.len() / 2 + 64);
        let start = compressor.total_in();
        loop {
            let used = usize::try_from(compressor.total_in() - start).map_err(|_| damaged())?;
            compressor
                .compress_vec(&output[used..], &mut compressed, flush)
                .map_err(|_| damaged())?;
            let all_used = compressor.total_in() - start == output.len() as u64;
            if all_used && compressed.len() < compressed.capacity() {
                return Ok(compressed);
            }
            compressed.reserve(compressed.len().max(64));
        }
    }

    /// Frees buffers that an idle session does not need. Call only after flushing with `last`.
    pub(super) fn release(&mut self) {
        self.compressor = None;
        if self.compressed.is_empty() {
            self.compressed = Vec::new();
        }
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "corrupt DEFLATE stream")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_stream_goes_on() {
        let mut ours = Deflate::new(Vec::new());
        let mut theirs = Deflate::new(Vec::new());
        for round in 0..5usize {
            let text = format!("* {round} EXISTS\r\n").repeat(10_000 * round + 1);
            let compressed = ours.deflate(text.as_bytes(), true).unwrap();
            ours.release();
            theirs.compressed().extend_from_slice(&compressed);
            let mut read = Vec::new();
            while theirs.inflate(&mut read).unwrap() {}
            assert_eq!(read, text.as_bytes());
        }
    }

    #[test]
    fn nonsense_is_an_error() {
        let mut theirs = Deflate::new(vec![0xff; 100]);
        assert!(theirs.inflate(&mut Vec::new()).is_err());
    }
}
