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
        let compressor =
            self.compressor.get_or_insert_with(|| Compress::new(Compression::fast(), false));
        let mut compressed = Vec::with_capacity(output.len() / 2 + 64);
        consume(compressor, output, &mut compressed)?;
        while last && !sync_flush(compressor, &mut compressed)? {
            consume(compressor, &[], &mut compressed)?;
        }
        Ok(compressed)
    }

    /// Frees buffers that an idle session does not need. Call only after flushing with `last`.
    pub(super) fn release(&mut self) {
        self.compressor = None;
        if self.compressed.is_empty() {
            self.compressed = Vec::new();
        }
    }
}

/// Passes all of `plain` to the compressor, and appends every finished block to `compressed`, which
/// is left with spare capacity.
fn consume(compressor: &mut Compress, plain: &[u8], compressed: &mut Vec<u8>) -> io::Result<()> {
    let start = compressor.total_in();
    let mut used = 0;
    loop {
        if compressed.len() == compressed.capacity() {
            compressed.reserve(compressed.len());
        }
        compressor
            .compress_vec(&plain[used..], compressed, FlushCompress::None)
            .map_err(|_| damaged())?;
        used = usize::try_from(compressor.total_in() - start).map_err(|_| damaged())?;
        if used == plain.len() && compressed.len() < compressed.capacity() {
            return Ok(());
        }
    }
}

/// Attempts a sync flush. Returns false if `compressed` filled up, so that it may be incomplete.
///
/// Must follow [`consume`]. While miniz_oxide holds part of a finished block, a call only hands out
/// that part and ignores the flush, so spare capacity would prove nothing.
fn sync_flush(compressor: &mut Compress, compressed: &mut Vec<u8>) -> io::Result<bool> {
    compressor.compress_vec(&[], compressed, FlushCompress::Sync).map_err(|_| damaged())?;
    Ok(compressed.len() < compressed.capacity())
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "corrupt DEFLATE stream")
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    /// Returns pseudo-random bytes with `bits` bits of entropy each: 6 is base64, 8 incompressible.
    fn noise(mut state: u64, len: usize, bits: u32) -> Vec<u8> {
        let mask = u64::from_ne_bytes([u8::MAX >> (8 - bits); 8]);
        let mut bytes = Vec::with_capacity(len + 8);
        while bytes.len() < len {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            bytes.extend_from_slice(&(state & mask).to_le_bytes());
        }
        bytes.truncate(len);
        bytes
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// The lengths span two of the compressor's blocks, which hold about 58 KB of noise each.
        #[test]
        fn flush_delivers_everything_written(
            seed in 1u64..,
            bits in prop_oneof![Just(6u32), Just(8), 1..=8u32],
            responses in vec((vec(prop_oneof![0..300usize, 0..130_000usize], 1..3), any::<bool>()), 1..3),
            segment in 500..70_000usize,
        ) {
            let (mut server, mut client) = (Deflate::new(Vec::new()), Deflate::new(Vec::new()));
            for (writes, goes_idle) in responses {
                let (mut sent, mut received) = (Vec::new(), Vec::new());
                for (index, &len) in writes.iter().enumerate() {
                    let plain = noise(seed.rotate_left(len as u32), len, bits);
                    let compressed = server.deflate(&plain, index + 1 == writes.len()).unwrap();
                    sent.extend_from_slice(&plain);
                    for piece in compressed.chunks(segment) {
                        client.compressed().extend_from_slice(piece);
                        while client.inflate(&mut received).unwrap() {}
                    }
                }
                prop_assert_eq!(received.len(), sent.len());
                prop_assert!(received == sent);
                if goes_idle {
                    server.release();
                }
            }
        }
    }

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
