//! Digests of accounts and shards. Equal replicas have equal digests.
//!
//! The digest of an account is a sum over its key-value pairs. Every write subtracts the old pair
//! and adds the new one, so that comparing both sides of a move costs one read. Details and
//! signatures are included by the digest in their message record, bodies by their hash.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, prefix_end};
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};

use crate::key;

/// Size of the stack buffer for hashing. Most key-value pairs are shorter, and are hashed in one
/// call.
const SHORT_LEN: usize = 256;

/// Sum of the BLAKE3 hashes of key-value pairs, independent of their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairHashSum([u64; 4]);

impl PairHashSum {
    fn of(space: KeySpace, key: &[u8], value: &[u8]) -> PairHashSum {
        let tag: u32 = match space {
            KeySpace::Index => 0,
            KeySpace::Detail => 1 << 30,
            KeySpace::Body => 2 << 30,
        };
        // Keys are far shorter than 2^30 bytes, so this header marks the end of the key
        // unambiguously. With its four bytes, an index entry is one block of BLAKE3.
        let head = (key.len() as u32 | tag).to_le_bytes();
        let len = head.len() + key.len() + value.len();
        let hash = if len <= SHORT_LEN {
            let mut pair = [0; SHORT_LEN];
            let (at_key, at_value) = (head.len(), head.len() + key.len());
            pair[..at_key].copy_from_slice(&head);
            pair[at_key..at_value].copy_from_slice(key);
            pair[at_value..len].copy_from_slice(value);
            blake3::hash(&pair[..len])
        } else {
            let mut hasher = blake3::Hasher::new();
            hasher.update(&head).update(key).update(value);
            hasher.finalize()
        };
        let (words, _) = hash.as_bytes().as_chunks::<8>();
        PairHashSum(std::array::from_fn(|i| u64::from_le_bytes(words[i])))
    }

    pub(crate) fn add(&mut self, space: KeySpace, key: &[u8], value: &[u8]) {
        let pair = PairHashSum::of(space, key, value);
        *self = PairHashSum(std::array::from_fn(|i| self.0[i].wrapping_add(pair.0[i])));
    }

    pub(crate) fn remove(&mut self, space: KeySpace, key: &[u8], value: &[u8]) {
        let pair = PairHashSum::of(space, key, value);
        *self = PairHashSum(std::array::from_fn(|i| self.0[i].wrapping_sub(pair.0[i])));
    }

    fn bytes(self) -> [u8; 32] {
        let mut bytes = [0; 32];
        for (to, word) in bytes.as_chunks_mut::<8>().0.iter_mut().zip(self.0) {
            *to = word.to_le_bytes();
        }
        bytes
    }
}

/// Returns the digest of an account in constant time; zeros if the shard has never had it.
pub fn account_digest(view: &dyn ReadView, account: AccountId) -> Result<[u8; 32], KvError> {
    let key = key::account(account);
    let Some(record) = view.get(KeySpace::Index, &key)? else {
        return Ok([0; 32]);
    };
    // The record contains the sum over everything else.
    let mut sum = PairHashSum::default();
    sum.add(KeySpace::Index, &key, &record);
    Ok(sum.bytes())
}

/// Computes the digest of a whole shard. Reads everything except body bytes.
pub fn shard_digest(view: &dyn ReadView) -> Result<[u8; 32], KvError> {
    let mut sum = PairHashSum::default();
    for space in KeySpace::ALL {
        view.scan(space, &[], &prefix_end(&[0xfe]), ScanDirection::Forward, &mut |key, value| {
            // The key of a chunk identifies its content: it has the hash of the body, or an
            // upload whose chunk digests are stored.
            sum.add(space, key, if space == KeySpace::Body { &[] } else { value });
            ControlFlow::Continue(())
        })?;
    }
    Ok(sum.bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_summed_in_any_order_and_taken_off_again() {
        let long = [9; 400];
        let pairs: [(&[u8], &[u8]); 3] = [(b"a", b"bc"), (b"ab", b"c"), (b"k", &long)];
        let (mut forward, mut backward) = (PairHashSum::default(), PairHashSum::default());
        pairs.iter().for_each(|(key, value)| forward.add(KeySpace::Index, key, value));
        pairs.iter().rev().for_each(|(key, value)| backward.add(KeySpace::Index, key, value));
        assert_eq!(forward, backward);
        let (mut first, mut second) = (PairHashSum::default(), PairHashSum::default());
        first.add(KeySpace::Index, b"a", b"bc");
        second.add(KeySpace::Index, b"ab", b"c");
        assert_ne!(first, second);
        pairs.iter().for_each(|(key, value)| forward.remove(KeySpace::Index, key, value));
        assert_eq!(forward, PairHashSum::default());
    }
}
