//! Approximate set of message bodies in fixed memory.

/// Number of bits: 2 MiB. With 170,000 members, one lookup in a hundred is a false positive.
const BITS: usize = 1 << 24;

/// Bloom filter of body record keys. They end in a digest, which serves as the only hash function.
pub(super) struct BodyFilter(Vec<u8>);

impl BodyFilter {
    pub(super) fn new() -> BodyFilter {
        BodyFilter(vec![0; BITS / 8])
    }

    pub(super) fn insert(&mut self, key: &[u8]) {
        let (byte, mask) = position(key);
        self.0[byte] |= mask;
    }

    /// True for every inserted key, and for some others.
    pub(super) fn may_contain(&self, key: &[u8]) -> bool {
        let (byte, mask) = position(key);
        self.0[byte] & mask != 0
    }
}

fn position(key: &[u8]) -> (usize, u8) {
    let bit = key.last_chunk().copied().map_or(0, usize::from_be_bytes) % BITS;
    (bit / 8, 1 << (bit % 8))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_tells_members_from_other_keys() {
        let key = |number: u64| (number * 1_000_003).to_be_bytes();
        let mut filter = BodyFilter::new();
        for number in 0..1000 {
            filter.insert(&key(number));
        }
        for number in 0..2000 {
            assert_eq!(filter.may_contain(&key(number)), number < 1000);
        }
    }
}
