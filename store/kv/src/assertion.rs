//! Assertions of the state machines, which stay on in production.
//!
//! All replicas would fail alike, so a panic would stop the whole group, again at each restart. A
//! failure is therefore only logged as an error, which `status` reports, and changes no result.

use std::{ops::Sub, panic::Location, time::Duration};

use mailrook_pacing::LogLimiter;

/// Minimum time between two logged failures. One bad record may fail every command.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Logs an error unless `holds`. `invariant` says what should be true.
///
/// # Panics
/// With debug assertions, unless `holds`.
#[track_caller]
pub fn assert_or_log(holds: bool, invariant: &'static str) {
    static FAILED: LogLimiter = LogLimiter::once_per(LOG_INTERVAL);
    if !holds && FAILED.is_due() {
        let at = Location::caller();
        tracing::error!("the check \"{invariant}\" failed at {at}; please report this bug");
    }
    debug_assert!(holds, "the check \"{invariant}\" failed");
}

/// Subtracts from an unsigned counter that includes `amount`. An underflow gives zero.
///
/// # Panics
/// With debug assertions, on an underflow.
#[track_caller]
pub fn decrease_counter<T: Copy + Ord + Sub<Output = T>>(counter: T, amount: T) -> T {
    assert_or_log(amount <= counter, "no counter underflows");
    counter - amount.min(counter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_may_reach_zero() {
        assert_eq!((decrease_counter(3u32, 1), decrease_counter(3u64, 3)), (2, 0));
    }

    #[test]
    #[cfg_attr(debug_assertions, should_panic(expected = "no counter underflows"))]
    fn underflow_panics_only_with_debug_assertions() {
        assert_eq!(decrease_counter(1u32, 2), 0);
    }
}
