//! Duty cycle that limits background work while the node is storing mail.
//!
//! A fixed byte rate is too high for a small or busy machine, and a low thread priority has no
//! effect on disk I/O. Pausing in proportion to the duration of the work handles both cases: when
//! the CPU or disk is contended, the work takes longer, and so does the pause.

use std::time::Duration;

/// Ratio of pause time to work time. Even if the work blocks all deliveries while it runs, they can
/// proceed 80 % of the time.
const PAUSE_PER_WORK: u32 = 4;

/// Returns the pause to take after background work of the given duration.
pub(crate) fn pause_after(work: Duration) -> Duration {
    work.saturating_mul(PAUSE_PER_WORK)
}
