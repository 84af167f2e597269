//! Memory of a clock that was behind. Mail may carry its time, and then looks older than it is.

use std::time::Duration;

use mailrook_cluster::CLOCK_JUMP_MIN;
use mailrook_types::Timestamp;
use tokio::time::Instant;

/// Smallest lag that counts, and the time for which it does after the clock's correction.
const DAY: Duration = Duration::from_secs(86_400);

/// Last reading of the clock that was furthest behind within a day.
#[derive(Default)]
pub(super) struct SlowestClock(Option<(Timestamp, Instant)>);

impl SlowestClock {
    /// Takes the earliest time that a node uses, and returns the time by which ages may be too high at `now`.
    pub(super) fn lag(&mut self, earliest: Timestamp, now: Timestamp) -> Duration {
        let remembered = (self.0.filter(|(_, read)| read.elapsed() < DAY))
            .map(|(reading, read)| reading.saturating_add(read.elapsed()))
            .filter(|slowest| earliest.saturating_since(*slowest) > CLOCK_JUMP_MIN);
        if remembered.is_none() {
            self.0 = Some((earliest, Instant::now()));
        }
        let lag = now.saturating_since(remembered.unwrap_or(earliest));
        if lag >= DAY { lag } else { Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lag_counts_until_a_day_after_the_correction() {
        // Hours since the last step, the days by which the slowest and the own clock are behind, and the lag.
        let own = [(0, 0, 0, 0), (1, 100, 100, 0), (1, 0, 0, 100), (22, 0, 0, 100), (1, 0, 0, 0)];
        let partner = [(0, 3, 0, 3), (20, 3, 0, 3), (20, 1, 0, 3), (20, 1, 0, 1), (24, 0, 0, 0)];
        for steps in [own, partner] {
            let (mut clock, started) = (SlowestClock::default(), Instant::now());
            for (hours, slowest, own, lag) in steps {
                tokio::time::sleep(DAY / 24 * hours).await;
                let time =
                    |days: u32| Timestamp(0).saturating_add(started.elapsed() + DAY * (200 - days));
                assert_eq!(clock.lag(time(slowest), time(own)), DAY * lag);
            }
        }
    }
}
