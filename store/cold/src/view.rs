//! View of a shard in which cold parts have their values.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, SkipVisitor};
use mailrook_mailbox::{ColdPart, cold::find_cold_part};

use crate::TierError;

/// View that gets the value of a cold part from `fetch`. Scans list only local values.
pub struct ColdView<'a, F> {
    /// State of the shard.
    pub state: &'a dyn ReadView,
    /// Source of the bytes.
    pub fetch: F,
}

impl<F: Fn(&ColdPart) -> Result<Vec<u8>, TierError>> ReadView for ColdView<'_, F> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        match self.state.get(space, key)? {
            None if space == KeySpace::Body => {
                Ok(find_cold_part(self.state, key)?.map(|part| (self.fetch)(&part)).transpose()?)
            }
            value => Ok(value),
        }
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.state.scan(space, start, end, direction, visit)
    }

    fn skip_scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: SkipVisitor<'_>,
    ) -> Result<(), KvError> {
        self.state.skip_scan(space, start, end, direction, visit)
    }
}
