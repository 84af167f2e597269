//! Start time of a client's transmission, which distinguishes a delayed duplicate from a new
//! message.

use std::time::Duration;

use mailrook_types::{Timestamp, millis};
use tokio::time::Instant;

/// Moment at which a client started to transmit a message, no later than the server's prompt for
/// the message data.
///
/// Node clocks may differ, so the moment is not sent as wall-clock time: a front end reads the Raft
/// log's time, and subtracts the time that has elapsed on its own clock.
#[derive(Clone, Copy, Debug)]
pub struct TransmissionBegin {
    at: Instant,
    clock: Timestamp,
}

/// Minimum divergence between the monotonic clock and the wall clock that indicates that the
/// machine was suspended. The monotonic clock does not count suspended time, whereas the wall clock
/// is corrected.
const STOOD_STILL_MIN: Duration = Duration::from_secs(1);

/// Transmissions younger than this are treated as starting now. A shard's new leader may have a
/// clock behind the previous leader's, which would yield too early a start time and lose a message.
/// A delayed duplicate is never this young: its client has waited for a reply and retransmitted.
const YOUNG_MAX: Duration = Duration::from_millis(200);

impl TransmissionBegin {
    /// The current moment.
    pub fn now() -> TransmissionBegin {
        TransmissionBegin { at: Instant::now(), clock: Timestamp::now() }
    }

    /// Time elapsed since the start.
    pub fn elapsed(self) -> Duration {
        let steady = self.at.elapsed();
        let by_clock = Timestamp::now().saturating_since(self.clock);
        match by_clock > steady + STOOD_STILL_MIN {
            true => by_clock,
            false => steady,
        }
    }

    /// Converts a transmission's start to log time. `elapsed` is the transmission's age when the
    /// log time `now` was requested. The result is never earlier than the true start, and is later
    /// by at most the latency of that request.
    pub fn log_time(elapsed: Duration, now: Timestamp) -> Timestamp {
        if elapsed < YOUNG_MAX {
            return now;
        }
        let elapsed_ms = millis(elapsed);
        Timestamp(now.0.saturating_sub(elapsed_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_log_time_of_the_begin_is_told_by_what_has_passed() {
        let begun = TransmissionBegin::now();
        let log_time = |now_ms| TransmissionBegin::log_time(begun.elapsed(), Timestamp(now_ms));
        assert_eq!(log_time(50_000), Timestamp(50_000));
        tokio::time::sleep(Duration::from_secs(20)).await;
        let told = log_time(50_000).0;
        assert!((29_000..=30_000).contains(&told), "{told}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_that_stood_still_goes_by_the_time_of_day() {
        let begun =
            TransmissionBegin { at: Instant::now(), clock: Timestamp(Timestamp::now().0 - 60_000) };
        assert!(begun.elapsed() >= Duration::from_secs(60));
    }
}
