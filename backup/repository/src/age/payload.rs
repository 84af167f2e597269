//! Payload of an age file: 64 KiB chunks, each with an authentication tag.

use std::ops::Range;

use aws_lc_rs::aead::{Aad, LessSafeKey, Nonce};

use super::{AgeError, Recipient, header::new_header};

/// Plaintext bytes per chunk; only the last chunk may be shorter.
pub(crate) const CHUNK_BYTES: usize = 64 * 1024;
const TAG_BYTES: usize = 16;
const SEALED_CHUNK_BYTES: usize = CHUNK_BYTES + TAG_BYTES;

/// Typical length of an age header for a single recipient, including the nonce.
const HEADER_BYTES: usize = 256;

/// Key that encrypts one file's payload.
pub(crate) struct PayloadKey(LessSafeKey);

impl PayloadKey {
    pub(super) fn new(key: LessSafeKey) -> PayloadKey {
        PayloadKey(key)
    }

    /// Decrypts a whole payload.
    pub(crate) fn open_all(&self, sealed: &[u8]) -> Result<Vec<u8>, AgeError> {
        let chunks = count_chunks(sealed)?;
        let mut content = Vec::with_capacity(sealed.len());
        for (at, chunk) in sealed.chunks(SEALED_CHUNK_BYTES).enumerate() {
            let begin = content.len();
            content.extend_from_slice(chunk);
            let len = self.open_chunk(at as u64, at + 1 == chunks, &mut content[begin..])?;
            content.truncate(begin + len);
        }
        Ok(content)
    }

    /// Decrypts `buffer` in place. It consists of complete chunks starting at chunk number `first`.
    pub(crate) fn open_range(
        &self,
        first: u64,
        mut buffer: Vec<u8>,
        to_end: bool,
    ) -> Result<DecryptedChunks, AgeError> {
        let chunks = count_chunks(&buffer)?;
        for (at, chunk) in buffer.chunks_mut(SEALED_CHUNK_BYTES).enumerate() {
            self.open_chunk(first + at as u64, to_end && at + 1 == chunks, chunk)?;
        }
        Ok(DecryptedChunks { first, buffer })
    }

    /// Decrypts a chunk in place, and returns the length of its plaintext.
    fn open_chunk(&self, number: u64, last: bool, chunk: &mut [u8]) -> Result<usize, AgeError> {
        match self.0.open_in_place(nonce(number, last), Aad::empty(), chunk) {
            Ok(plain) => Ok(plain.len()),
            Err(_) => Err(AgeError::Damaged),
        }
    }
}

fn count_chunks(sealed: &[u8]) -> Result<usize, AgeError> {
    match sealed.len().div_ceil(SEALED_CHUNK_BYTES) {
        0 => Err(AgeError::Damaged),
        chunks => Ok(chunks),
    }
}

/// Consecutive chunks of a payload, decrypted in place: each is still followed by its tag.
pub(crate) struct DecryptedChunks {
    /// Number of the first chunk.
    first: u64,
    buffer: Vec<u8>,
}

impl DecryptedChunks {
    /// Copies a range of the file's plaintext, which must lie within these chunks.
    pub(crate) fn copy_range(&self, plain: Range<u64>) -> Vec<u8> {
        let skipped = self.first * CHUNK_BYTES as u64;
        let mut at = (plain.start - skipped) as usize;
        let end = (plain.end - skipped) as usize;
        let mut content = Vec::with_capacity(end - at);
        while at < end {
            let (chunk, offset) = (at / CHUNK_BYTES, at % CHUNK_BYTES);
            let len = (CHUNK_BYTES - offset).min(end - at);
            let begin = chunk * SEALED_CHUNK_BYTES + offset;
            content.extend_from_slice(&self.buffer[begin..begin + len]);
            at += len;
        }
        content
    }
}

/// Maps the range `plain` of a plaintext of `plain_len` bytes to the ciphertext. Returns the first
/// chunk's number, the ciphertext range, and whether it includes the last chunk.
pub(crate) fn sealed_range(plain: Range<u64>, plain_len: u64) -> (u64, Range<u64>, bool) {
    let chunk = CHUNK_BYTES as u64;
    let first = plain.start / chunk;
    let end = plain.end.max(plain.start + 1).div_ceil(chunk);
    let to_end = end * chunk >= plain_len;
    let sealed_end = if to_end { sealed_len(plain_len) } else { end * SEALED_CHUNK_BYTES as u64 };
    (first, first * SEALED_CHUNK_BYTES as u64..sealed_end, to_end)
}

/// Ciphertext length for a plaintext of `plain_len` bytes.
pub(crate) fn sealed_len(plain_len: u64) -> u64 {
    plain_len + plain_len.div_ceil(CHUNK_BYTES as u64).max(1) * TAG_BYTES as u64
}

/// Age file that is assembled in memory and then encrypted in place.
pub(crate) struct SealedFile {
    buffer: Vec<u8>,
    header_len: usize,
    plain_len: usize,
    key: PayloadKey,
}

impl SealedFile {
    /// Starts a file that will hold about `capacity` bytes.
    pub(crate) fn new(recipients: &[Recipient], capacity: usize) -> SealedFile {
        let chunks = capacity.div_ceil(CHUNK_BYTES).max(1);
        let len = HEADER_BYTES + capacity + chunks * TAG_BYTES;
        SealedFile::in_buffer(recipients, Vec::with_capacity(len))
    }

    /// Starts a file in an empty buffer.
    pub(crate) fn in_buffer(recipients: &[Recipient], mut buffer: Vec<u8>) -> SealedFile {
        let (header, key) = new_header(recipients);
        buffer.extend_from_slice(&header);
        SealedFile { header_len: header.len(), buffer, plain_len: 0, key }
    }

    /// Header of the file, with the nonce.
    pub(crate) fn header(&self) -> &[u8] {
        &self.buffer[..self.header_len]
    }

    /// Plaintext bytes appended so far.
    pub(crate) fn plain_len(&self) -> usize {
        self.plain_len
    }

    /// Appends plaintext to the file.
    pub(crate) fn push(&mut self, mut content: &[u8]) {
        while !content.is_empty() {
            let filled = self.plain_len % CHUNK_BYTES;
            if filled == 0 && self.plain_len > 0 {
                // Reserve space for the previous chunk's tag.
                self.buffer.extend_from_slice(&[0; TAG_BYTES]);
            }
            let (now, later) = content.split_at(content.len().min(CHUNK_BYTES - filled));
            self.buffer.extend_from_slice(now);
            self.plain_len += now.len();
            content = later;
        }
    }

    /// Encrypts the contents and returns the whole file.
    pub(crate) fn seal(mut self) -> Vec<u8> {
        self.buffer.extend_from_slice(&[0; TAG_BYTES]);
        let contents = &mut self.buffer[self.header_len..];
        let chunks = contents.len().div_ceil(SEALED_CHUNK_BYTES);
        for (at, chunk) in contents.chunks_mut(SEALED_CHUNK_BYTES).enumerate() {
            let (plain, tag) = chunk.split_at_mut(chunk.len() - TAG_BYTES);
            let sealed = self
                .key
                .0
                .seal_in_place_separate_tag(nonce(at as u64, at + 1 == chunks), Aad::empty(), plain)
                .expect("a chunk is within the cipher's length limit");
            tag.copy_from_slice(sealed.as_ref());
        }
        self.buffer
    }
}

/// Chunk nonce: an 11-byte chunk counter followed by the last-chunk flag.
fn nonce(chunk: u64, last: bool) -> Nonce {
    let mut nonce = [0; 12];
    nonce[3..11].copy_from_slice(&chunk.to_be_bytes());
    nonce[11] = u8::from(last);
    Nonce::assume_unique_for_key(nonce)
}
