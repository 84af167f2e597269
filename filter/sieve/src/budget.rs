//! Accounting of a run's work.
//!
//! Charges depend only on the script and the message, never on a clock or on what is cached, so a
//! script that fails on one node fails on all.

use std::cell::Cell;

/// Result of a step of a run; the error is the cause of a [`RuntimeError`](crate::RuntimeError).
pub(crate) type Fallible<T> = Result<T, String>;

/// Steps for a command, a test, or anything else that allocates.
pub(crate) const OPERATION_STEPS: usize = 100;

/// Steps for each byte that is parsed or copied one at a time.
pub(crate) const PARSED_BYTE_STEPS: usize = 16;

/// Steps for compiling a regular expression, for each byte of memory that it takes.
pub(crate) const REGEX_BYTE_STEPS: usize = 4;

/// Steps used and allowed.
#[derive(Debug)]
pub(crate) struct Budget {
    used: Cell<u64>,
    max: u64,
}

impl Budget {
    pub fn new(max: u64) -> Self {
        Self { used: Cell::new(0), max }
    }

    pub fn used(&self) -> u64 {
        self.used.get().min(self.max)
    }

    /// Charges for work, before it is done.
    pub fn charge(&self, steps: usize) -> Fallible<()> {
        self.used.set(self.used.get().saturating_add(steps as u64));
        if self.used.get() > self.max {
            return Err(format!(
                "the script needs more than {} steps for this message; simplify its tests",
                self.max
            ));
        }
        Ok(())
    }

    /// Charges for parsing or rewriting a string.
    pub fn charge_parsing(&self, len: usize) -> Fallible<()> {
        self.charge(len.saturating_mul(PARSED_BYTE_STEPS).saturating_add(OPERATION_STEPS))
    }
}
