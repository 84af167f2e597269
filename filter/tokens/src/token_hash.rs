//! Token hashes.

use std::{
    fmt,
    hash::{BuildHasherDefault, Hash, Hasher},
};

use serde::{Deserialize, Serialize};

/// Version of the tokens and their hashes. It is part of every row's key, so that another version starts a new model.
pub const TOKEN_SCHEME_VERSION: u8 = 1;

/// 40-bit hash of a token, such as a word, word pair or host. With a million known tokens, an
/// unknown one collides with a probability of one in a million.
///
/// The hash is unkeyed, because colliding with a harmless word gains an attacker no more than using
/// the word itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenHash(pub(crate) [u8; 5]);

impl TokenHash {
    /// Returns the hash as a number. The numbers sort in the same order as the tokens.
    #[inline]
    pub fn number(self) -> u64 {
        let [a, b, c, d, e] = self.0;
        u64::from_be_bytes([0, 0, 0, a, b, c, d, e])
    }

    /// Token with this value; `None` if it is too large.
    pub fn from_number(number: u64) -> Option<TokenHash> {
        let [0, 0, 0, token @ ..] = number.to_be_bytes() else {
            return None;
        };
        Some(TokenHash(token))
    }
}

impl Hash for TokenHash {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.number());
    }
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010x}", self.number())
    }
}

/// Text hash before truncation to a [`TokenHash`]. Uses FNV-1a, which is simple and stable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TextHash(pub(crate) u64);

impl TextHash {
    /// Hash of the empty text.
    pub(crate) const EMPTY: TextHash = TextHash(0xcbf2_9ce4_8422_2325);

    /// Extends the hash with `more`.
    pub(crate) fn with(self, more: &str) -> TextHash {
        let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        TextHash(more.bytes().fold(self.0, step))
    }

    /// Truncates the hash to a token hash. FNV's upper bits are weak for short texts, so
    /// MurmurHash3's finaliser mixes them first.
    pub(crate) fn token(self) -> TokenHash {
        let mut hash = self.0;
        hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        let [token @ .., _, _, _] = (hash ^ (hash >> 33)).to_be_bytes();
        TokenHash(token)
    }
}

/// Hasher for maps keyed by token. A token is already a hash, so it is only spread over 64 bits.
pub type BuildTokenHasher = BuildHasherDefault<TokenHasher>;

/// See [`BuildTokenHasher`].
#[derive(Default)]
pub struct TokenHasher(u64);

impl Hasher for TokenHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0 << 8 | u64::from(*byte);
        }
    }

    fn write_u64(&mut self, token: u64) {
        self.0 = token;
    }

    fn finish(&self) -> u64 {
        self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_stays_what_it_is() {
        // These values are stored in every cluster.
        let hash = TextHash::EMPTY.with("subject:").with("offer");
        assert_eq!(hash, TextHash::EMPTY.with("subject:offer"));
        assert_eq!(hash.token().to_string(), "ec7ba539fb");
        assert_eq!(TextHash::EMPTY.token().to_string(), "efd01f60ba");
    }

    #[test]
    fn numbers_are_in_the_tokens_order() {
        let tokens = [TokenHash([0; 5]), TokenHash([0, 0, 0, 1, 0]), TokenHash([255; 5])];
        assert!(tokens.is_sorted_by_key(|token| token.number()));
        for token in tokens {
            assert_eq!(TokenHash::from_number(token.number()), Some(token));
        }
        assert_eq!(TokenHash::from_number(1 << 40), None);
    }
}
