//! Duty cycle that limits background work while the node is storing mail.
//!
//! A fixed byte rate is too high for a small or busy machine, and a low thread priority has no
//! effect on disk I/O. Pausing in proportion to the duration of the work handles both cases: when
//! the CPU or disk is contended, the work takes longer, and so does the pause.

use std::time::Duration;

/// Ratio of pause time to work time. Even if the work blocks all deliveries while it runs, they can
/// proceed 80 % of the time.
const PAUSE_PER_WORK: u32 = 4;

/// Least time that an append counts for, roughly a delivery's CPU time. On a fast disk, the CPU
/// saturates while the log is mostly idle.
const APPEND_SECONDS_MIN: f64 = 0.001;

/// Share of the time in log writes from which a node counts as fully loaded. Clients that wait for
/// each reply cannot keep the log busy all the time.
const FULL_LOAD_SHARE: f64 = 0.5;

/// Returns the load from mail, from 0 to 1, given the Raft log's appends and write time during `work`.
pub(crate) fn load(work: Duration, appends: u64, write_time: Duration) -> f64 {
    let busy = write_time.as_secs_f64().max(appends as f64 * APPEND_SECONDS_MIN);
    match appends {
        0 => 0.0,
        _ => (busy / (work.as_secs_f64() * FULL_LOAD_SHARE)).min(1.0),
    }
}

/// Returns the pause to take at full load, after background work of the given duration.
pub(crate) fn pause_after(work: Duration) -> Duration {
    work.saturating_mul(PAUSE_PER_WORK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_follows_the_busier_of_disk_and_cpu() {
        for (case, work_ms, appends, write_ms, percent) in [
            ("only probes", 10_000, 0, 500, 0.0),
            ("one append", 10_000, 1, 2, 0.0),
            ("light traffic", 10_000, 200, 500, 10.0),
            ("saturated slow disk", 10_000, 200, 9_000, 100.0),
            ("saturated CPU", 10_000, 20_000, 500, 100.0),
            ("empty step", 0, 0, 0, 0.0),
            ("empty step with an append", 0, 1, 0, 100.0),
        ] {
            let [work, write_time] = [work_ms, write_ms].map(Duration::from_millis);
            assert_eq!((load(work, appends, write_time) * 100.0).round(), percent, "{case}");
        }
    }
}
