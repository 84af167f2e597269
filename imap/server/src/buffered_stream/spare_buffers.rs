//! Buffers that idle sessions have released, for the next command on the same thread.
//!
//! Otherwise each command would allocate its input buffer twice, and grow its output from nothing.

use std::{cell::RefCell, ops::RangeInclusive};

use super::{FLUSH_LEN, READ_LEN};

/// Maximum number of spare buffers of each kind per thread: just over a megabyte in all.
const SPARE_MAX: usize = 8;

/// Capacity of a new output buffer, which is enough for most commands.
const OUTPUT_LEN: usize = 4 << 10;

thread_local! {
    static SPARE: RefCell<[Vec<Vec<u8>>; 2]> = const { RefCell::new([Vec::new(), Vec::new()]) };
}

/// Purpose of a buffer. The kinds are kept apart, because the capacity of the input buffer limits
/// how much client input is read at a time.
#[derive(Clone, Copy)]
pub(super) enum BufferKind {
    Input,
    Output,
}

impl BufferKind {
    /// Gives `buffer` a spare or new allocation, if it has none.
    #[inline]
    pub(super) fn acquire(self, buffer: &mut Vec<u8>) {
        if buffer.capacity() == 0 {
            let spare = SPARE.with_borrow_mut(|spare| spare[self as usize].pop());
            *buffer = spare.unwrap_or_else(|| Vec::with_capacity(*self.capacities().start()));
        }
    }

    /// Reclaims the allocation of `buffer`, if it is empty.
    pub(super) fn release(self, buffer: &mut Vec<u8>) {
        if !buffer.is_empty() {
            return;
        }
        let buffer = std::mem::take(buffer);
        if self.capacities().contains(&buffer.capacity()) {
            SPARE.with_borrow_mut(|spare| {
                let spare = &mut spare[self as usize];
                if spare.len() < SPARE_MAX {
                    spare.push(buffer);
                }
            });
        }
    }

    /// Capacities of the buffers that are kept.
    fn capacities(self) -> RangeInclusive<usize> {
        match self {
            BufferKind::Input => READ_LEN..=READ_LEN,
            BufferKind::Output => OUTPUT_LEN..=2 * FLUSH_LEN,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acquired_capacity(kind: BufferKind) -> usize {
        let mut buffer = Vec::new();
        kind.acquire(&mut buffer);
        assert!(buffer.is_empty());
        buffer.capacity()
    }

    #[test]
    fn only_a_few_empty_buffers_of_bounded_size_are_kept() {
        SPARE.take();
        let mut in_use = vec![7; FLUSH_LEN];
        BufferKind::Output.release(&mut in_use);
        assert_eq!(in_use.len(), FLUSH_LEN);
        BufferKind::Output.release(&mut Vec::with_capacity(4 * FLUSH_LEN));
        BufferKind::Input.release(&mut Vec::with_capacity(FLUSH_LEN));
        for _ in 0..2 * SPARE_MAX {
            let mut buffer = Vec::with_capacity(FLUSH_LEN);
            BufferKind::Output.release(&mut buffer);
            assert_eq!(buffer.capacity(), 0);
        }
        assert_eq!(acquired_capacity(BufferKind::Input), READ_LEN);
        for _ in 0..SPARE_MAX {
            assert_eq!(acquired_capacity(BufferKind::Output), FLUSH_LEN);
        }
        assert_eq!(acquired_capacity(BufferKind::Output), OUTPUT_LEN);
    }
}
