//! Large messages that neither compress nor share attachment parts.
//!
//! They are put together from blocks of encoded random data, because encoding each byte would take
//! an unoptimised build longer than the server needs to store it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

/// Bytes that make a line of 76 characters (RFC 2045 §6.8).
const LINE_DATA_BYTES: usize = 57;
/// Lines of a block: 5 KB, far less than an attachment part.
const BLOCK_LINES: usize = 64;
/// Different blocks: 5 MB, more than the window of zstd at its default level.
const BLOCKS: usize = 1024;

/// Generator of large messages.
pub struct LargeMail {
    blocks: Vec<String>,
    size_bytes: usize,
}

impl LargeMail {
    /// A generator of messages of this size, rounded up to a block.
    pub fn new(size_bytes: usize) -> Self {
        let mut random = SmallRng::seed_from_u64(1);
        let mut line = || {
            let mut data = [0; LINE_DATA_BYTES];
            random.fill_bytes(&mut data);
            BASE64.encode(data) + "\r\n"
        };
        let blocks = (0..BLOCKS).map(|_| (0..BLOCK_LINES).map(|_| line()).collect::<String>());
        Self { blocks: blocks.collect(), size_bytes }
    }

    /// The message with this number. No line begins with a dot.
    pub fn message(&self, number: usize) -> Vec<u8> {
        let mut message = format!(
            "From: sender@remote.test\r\nTo: user@example.test\r\nDate: Thu, 1 Jan 2026 00:00:00 +0000\r\n\
             Message-ID: <large-{number}@remote.test>\r\nSubject: large {number}\r\nMIME-Version: 1.0\r\n\
             Content-Type: application/octet-stream\r\nContent-Transfer-Encoding: base64\r\n\r\n"
        );
        message.reserve(self.size_bytes + self.blocks[0].len());
        let mut index = SmallRng::seed_from_u64(number as u64).next_u32() as usize % BLOCKS;
        while message.len() < self.size_bytes {
            // Hexadecimal digits are valid base64, and make each block unique.
            let stamp = format!("{number:08x}{index:08x}");
            message += &stamp;
            message += &self.blocks[index % BLOCKS][stamp.len()..];
            index += 1;
        }
        message.into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn large_messages_are_valid_base64_and_repeat_no_block() {
        let (mail, mut seen) = (LargeMail::new(6_000_000), HashSet::new());
        for number in 0..2 {
            let message = String::from_utf8(mail.message(number)).unwrap();
            assert!((6_000_000..6_005_000).contains(&message.len()));
            let (_, body) = message.split_once("\r\n\r\n").unwrap();
            for line in body.lines().step_by(BLOCK_LINES) {
                assert_eq!(BASE64.decode(line).unwrap().len(), LINE_DATA_BYTES);
                assert!(seen.insert(line.to_owned()));
            }
        }
    }
}
