//! Batch sizes that the simulation lowers, so that its small sites need several batches too.

use std::{panic::Location, sync::OnceLock};

type Hook = dyn Fn(&Location<'_>, usize) -> usize + Send + Sync;

/// Maps the declaration and the normal value of a [`BatchSize`] to a simulated value. It must be a
/// pure function. Only the simulation sets it, before any server starts.
pub static SIMULATED_BATCH_SIZE: OnceLock<Box<Hook>> = OnceLock::new();

/// Size of a page or batch, or a threshold, for which a smaller value is only slower: down to 2
/// items, or to 1/256 of the bytes. It is never a limit, part of a format, or read by `apply`.
#[derive(Clone, Copy, Debug)]
pub struct BatchSize(&'static Location<'static>, usize);

impl BatchSize {
    /// Declares a size with its normal value.
    #[track_caller]
    pub const fn new(size: usize) -> BatchSize {
        BatchSize(Location::caller(), size)
    }

    /// Returns the normal value, or the simulated one.
    pub fn get(self) -> usize {
        SIMULATED_BATCH_SIZE.get().map_or(self.1, |hook| hook(self.0, self.1))
    }

    /// Like [`BatchSize::get`], for the limit of a store request.
    pub fn get_u32(self) -> u32 {
        u32::try_from(self.get()).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hook_tells_sizes_apart_by_their_declaration() {
        const LOWERED: (BatchSize, u32) = (BatchSize::new(100), line!());
        const OTHER: BatchSize = BatchSize::new(100);
        assert_eq!(LOWERED.0.get(), 100);
        // The hook changes no size of another test.
        let hook: Box<Hook> =
            Box::new(
                |at: &Location<'_>, size: usize| {
                    if at.file() == file!() && at.line() == LOWERED.1 { size / 50 } else { size }
                },
            );
        assert!(SIMULATED_BATCH_SIZE.set(hook).is_ok());
        assert_eq!([LOWERED.0.get_u32(), OTHER.get_u32()], [2, 100]);
    }
}
