//! Transposed signature bitmaps of one size.
//!
//! Slice `n` holds bit `n` of every bitmap, so a search reads one bit per message and n-gram, and
//! tests 64 messages per instruction.

use serde::{Deserialize, Serialize};

use super::segment_uids::{SEGMENT_WORDS, SegmentUids, set_bits};

/// Bit matrix with one row per message, stored by column.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct BitSlices {
    /// Offset of each row's UID in the segment.
    rows: Vec<u16>,
    /// All slices, each padded to whole words.
    words: Vec<u64>,
}

impl BitSlices {
    /// Returns a copy with one or more rows appended. Every bitmap is `bitmap_bytes` long, which is
    /// zero or a power of two of at least eight.
    pub(super) fn extended(&self, bitmap_bytes: usize, added: &[(u16, &[u8])]) -> BitSlices {
        let offsets = added.iter().map(|(offset, _)| offset);
        let rows: Vec<u16> = self.rows.iter().chain(offsets).copied().collect();
        let (old_rows, stride) = (self.rows.len(), rows.len().div_ceil(64));
        let mut words = vec![0; bitmap_bytes * 8 * stride];
        let old_slices = self.words.chunks(old_rows.div_ceil(64).max(1));
        for (slice, old) in words.chunks_mut(stride).zip(old_slices) {
            slice[..old.len()].copy_from_slice(old);
        }
        // Tiles of 64 by 64 bits, in an order that keeps the written slices in the CPU cache.
        for (column, slices) in words.chunks_mut(64 * stride).enumerate() {
            for word in old_rows / 64..stride {
                let mut tile = [0; 64];
                let first = old_rows.max(word * 64);
                let bitmaps = &added[first - old_rows..];
                for (row, (_, bitmap)) in tile[first % 64..].iter_mut().zip(bitmaps) {
                    *row = u64::from_le_bytes(bitmap.as_chunks().0[column]);
                }
                transpose(&mut tile);
                for (slice, bits) in slices.chunks_exact_mut(stride).zip(tile) {
                    slice[word] |= bits;
                }
            }
        }
        BitSlices { rows, words }
    }

    /// Adds the messages whose bitmaps have all n-grams to `found`.
    pub(super) fn find(&self, hashes: &[u16], found: &mut SegmentUids) {
        if self.words.is_empty() && !hashes.is_empty() {
            return;
        }
        let stride = self.rows.len().div_ceil(64);
        let slices = self.words.len() / stride.max(1);
        let left = &mut [u64::MAX; SEGMENT_WORDS][..stride];
        for &hash in hashes {
            let slice = &self.words[(usize::from(hash) & (slices - 1)) * stride..];
            let mut any = 0;
            for (left, word) in left.iter_mut().zip(slice) {
                *left &= word;
                any |= *left;
            }
            if any == 0 {
                return;
            }
        }
        for offset in set_bits(left).map_while(|row| self.rows.get(row)) {
            found.insert_offset(*offset);
        }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<BitSlices>() + size_of_val(&*self.rows) + size_of_val(&*self.words)
    }
}

/// Transposes a bit matrix by swapping ever smaller blocks across the diagonal.
fn transpose(tile: &mut [u64; 64]) {
    swap_blocks::<32>(tile);
    swap_blocks::<16>(tile);
    swap_blocks::<8>(tile);
    swap_blocks::<4>(tile);
    swap_blocks::<2>(tile);
    swap_blocks::<1>(tile);
}

fn swap_blocks<const WIDTH: usize>(tile: &mut [u64; 64]) {
    // Alternating runs of `WIDTH` ones and zeros.
    let mask = u64::MAX / ((1 << WIDTH) + 1);
    for rows in tile.chunks_exact_mut(2 * WIDTH) {
        let (upper, lower) = rows.split_at_mut(WIDTH);
        for (upper, lower) in upper.iter_mut().zip(lower) {
            let differing = ((*upper >> WIDTH) ^ *lower) & mask;
            *upper ^= differing << WIDTH;
            *lower ^= differing;
        }
    }
}
