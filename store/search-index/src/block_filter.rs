//! Bloom filter of the trigrams in a block's terms, so that a search for a part of a compound reads
//! few blocks. It exists only in memory.

/// Binary logarithm of the number of bits. A block of compounds has about 600 trigrams.
const HASH_BITS: u32 = 11;

#[derive(Default)]
pub(crate) struct BlockFilter([u64; 1 << (HASH_BITS - 6)]);

impl BlockFilter {
    /// Adds a term whose first `shared` bytes are those of a term that was added before.
    pub(crate) fn add(&mut self, term: &[u8], shared: usize) {
        for bit in bits(&term[shared.saturating_sub(2)..]) {
            self.0[bit / 64] |= 1 << (bit % 64);
        }
    }

    /// False if no term contains any of `infixes`.
    pub(crate) fn may_contain(&self, infixes: &[Vec<u8>]) -> bool {
        let is_set = |bit: usize| self.0[bit / 64] & (1 << (bit % 64)) != 0;
        infixes.iter().any(|infix| bits(infix).all(is_set))
    }
}

fn bits(text: &[u8]) -> impl Iterator<Item = usize> {
    text.windows(3).map(|bytes| {
        let trigram = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]);
        (trigram.wrapping_mul(0x9e37_79b1) >> (32 - HASH_BITS)) as usize
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_admits_every_infix_and_excludes_another_word() {
        let (mut filter, term) = (BlockFilter::default(), b"stromrechnung");
        filter.add(b"stromkabel", 0);
        filter.add(term, 5);
        for infix in (1..=term.len()).flat_map(|len| term.windows(len)) {
            assert!(filter.may_contain(&[infix.to_vec()]), "{infix:?}");
        }
        assert!(!filter.may_contain(&[b"vertrag".to_vec()]));
    }
}
