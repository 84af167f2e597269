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

    fn record_progress(&self) {
        self.operation.progress();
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
        self.view.scan(space, start, end, direction, &mut |key, value| {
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
        self.view.skip_scan(space, start, end, direction, &mut |key, value| {
            self.operation.progress();
            visit(key, value)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mailrook_kv::{CostLimitedView, KvStore, MemoryStore, WriteOverlay};
    use tokio::time::{Instant, advance};

    use super::*;
    use crate::health::ProgressTimer;

    #[tokio::test(start_paused = true)]
    async fn work_within_the_overlay_counts_as_progress() {
        let (timer, store) = (ProgressTimer::default(), MemoryStore::new());
        let (view, operation) = (&store.snapshot(), &timer.start());
        let view = ProgressView { view, operation };
        let limited = CostLimitedView::new(&view, u32::MAX);
        let mut overlay = WriteOverlay::new(&limited);
        for step in 0..3 {
            advance(Duration::from_secs(20)).await;
            match step {
                0 => overlay.put(KeySpace::Index, vec![1], vec![2]),
                1 => assert!(overlay.get(KeySpace::Index, &[1]).unwrap().is_some()),
                _ => overlay.delete(KeySpace::Index, vec![1]),
            }
            assert_eq!(timer.sample_ms(Instant::now()), 0, "step {step}");
        }
    }
}
