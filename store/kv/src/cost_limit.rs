//! Bounds the work of a read or a command by counting records. Unlike a timeout, this is deterministic.

use std::{cell::Cell, ops::ControlFlow};

use crate::{KeySpace, KvError, ReadView, ScanDirection, ScanStep, SkipVisitor};

/// Cost of looking up one record by its key, in scanned records.
pub const LOOK_UP_COST: u32 = 4;

/// Read view that fails once its reads exceed a cost, in scanned records.
pub struct CostLimitedView<'a> {
    state: &'a dyn ReadView,
    cost: Cell<u32>,
    cost_max: Cell<u32>,
}

impl<'a> CostLimitedView<'a> {
    /// Creates a view that allows `cost_max`. `u32::MAX` is never exceeded.
    pub fn new(state: &'a dyn ReadView, cost_max: u32) -> CostLimitedView<'a> {
        CostLimitedView { state, cost: Cell::new(0), cost_max: Cell::new(cost_max) }
    }

    /// Returns the cost so far, and starts again with a new limit.
    pub fn restart(&self, cost_max: u32) -> u32 {
        self.cost_max.set(cost_max);
        self.cost.take()
    }

    /// True if a read has failed at the limit. The reader may have ignored the error, so its result
    /// must be discarded.
    pub fn is_exhausted(&self) -> bool {
        self.cost.get() > self.cost_max.get()
    }

    fn charge(&self, cost: u32) -> Result<(), KvError> {
        self.cost.set(self.cost.get().saturating_add(cost));
        match self.is_exhausted() {
            true => Err(KvError::Engine("the read was offloaded".to_owned())),
            false => Ok(()),
        }
    }
}

impl ReadView for CostLimitedView<'_> {
    fn get(&self, space: KeySpace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.charge(LOOK_UP_COST)?;
        self.state.get(space, key)
    }

    fn record_progress(&self) {
        self.state.record_progress();
    }

    fn scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), KvError> {
        self.charge(LOOK_UP_COST)?;
        let mut paid = Ok(());
        self.state.scan(space, start, end, direction, &mut |key, value| {
            paid = self.charge(1);
            match paid {
                Ok(()) => visit(key, value),
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        paid
    }

    fn skip_scan(
        &self,
        space: KeySpace,
        start: &[u8],
        end: &[u8],
        direction: ScanDirection,
        visit: SkipVisitor<'_>,
    ) -> Result<(), KvError> {
        self.charge(LOOK_UP_COST)?;
        let mut paid = Ok(());
        let mut visit_within_cost = |key: &[u8], value: &[u8]| {
            let step = self.charge(1).and_then(|()| match visit(key, value) {
                seek @ ScanStep::Seek(_) => self.charge(LOOK_UP_COST).map(|()| seek),
                step => Ok(step),
            });
            step.unwrap_or_else(|error| {
                paid = Err(error);
                ScanStep::Stop
            })
        };
        self.state.skip_scan(space, start, end, direction, &mut visit_within_cost)?;
        paid
    }
}
