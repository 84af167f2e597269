//! Decoded size of base64, counted without decoding.

/// Bytes counted at a time: a multiple of the SIMD width whose count fits in a byte.
const BLOCK_BYTES: usize = 128;

/// Streaming count of the bytes that a base64 [`TransferDecoder`](crate::TransferDecoder) produces.
#[derive(Clone, Copy, Debug, Default)]
pub struct Base64Counter {
    /// Decoded size up to the last padding character.
    padded: u64,
    /// Characters of the alphabet since then.
    letters: u64,
}

impl Base64Counter {
    /// Counts the next piece of the encoded text.
    pub fn push(&mut self, input: &[u8]) {
        let mut start = 0;
        // Padding ends a group even in the middle of the text.
        for at in memchr::memchr_iter(b'=', input) {
            self.letters += count_letters(&input[start..at]);
            (self.padded, self.letters, start) = (self.size(), 0, at + 1);
        }
        self.letters += count_letters(&input[start..]);
    }

    /// Decoded size of the text so far, in bytes.
    pub fn size(&self) -> u64 {
        self.padded + self.letters * 3 / 4
    }
}

/// The inner loop has no branches and a byte-sized sum, so that the compiler vectorises it.
fn count_letters(text: &[u8]) -> u64 {
    let mut total = 0;
    for block in text.chunks(BLOCK_BYTES) {
        let mut count = 0_u8;
        for &byte in block {
            let is_alphabetic = (byte | 0x20).wrapping_sub(b'a') < 26;
            let is_slash_or_digit = byte.wrapping_sub(b'/') < 11;
            let is_letter = is_alphabetic | is_slash_or_digit | (byte == b'+');
            count = count.wrapping_add(u8::from(is_letter));
        }
        total += u64::from(count);
    }
    total
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::Base64Counter;
    use crate::decode_transfer;

    proptest! {
        #[test]
        fn counter_agrees_with_the_decoder(
            text in vec(any::<u8>(), 0..2_000),
            piece_len in 1..1_000_usize,
        ) {
            let mut counter = Base64Counter::default();
            text.chunks(piece_len).for_each(|piece| counter.push(piece));
            let decoded = decode_transfer("base64", &text).unwrap();
            prop_assert_eq!(counter.size(), decoded.len() as u64);
        }
    }
}
