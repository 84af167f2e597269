//! Read view that reports progress, so that a long scan is not mistaken for a hung disk.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, ScanDirection, SkipVisitor};

use crate::health::InFlight;

/// View that counts each record as progress of an operation.
pub(crate) struct ProgressView<'a> {
    pub(crate) view: &'a dyn ReadView,
    pub(crate) operation: &'a InFlight,
}

impl ReadView for ProgressView<'_> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.operation.progress();
        self.view.get(space, key)
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.operation.progress();
        self.view
            .scan(space, start, end, direction, &mut |key, value| {
                self.operation.progress();
                visit(key, value)
            })
    }

    fn skip_scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: SkipVisitor<'_>,
    ) -> Result<(), KvError> {
        self.operation.progress();
        self.view
            .skip_scan(space, start, end, direction, &mut |key, value| {
                self.operation.progress();
                visit(key, value)
            })
    }
}
