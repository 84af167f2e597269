//! Clock for the age of mail, which counts only time during which the cluster was running.
//!
//! The sweep records the time every few minutes. A much longer step is downtime or a clock that
//! jumped. The two cannot be told apart, so neither counts towards any message's age.

use std::time::Duration;

use mailrook_shared_state::{Codec, Table, table_ids::QUOTA_SWEEP};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{Timestamp, millis};
use serde::{Deserialize, Serialize};

const KEY: &[u8] = b"expiry-clock";
const CLOCK: Table<ExpiryClock> = Table::new(QUOTA_SWEEP, Codec::JSON);

/// Interval at which the time is recorded.
const RECORD_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Longest interval between two recorded times that counts as elapsed time.
const STEP_MAX: Duration = Duration::from_secs(3_600);
/// Maximum number of stored gaps. Beyond that, the oldest two are merged, which only delays expiry.
const GAPS_MAX: usize = 256;

/// Last recorded time, and the periods that do not count towards a message's age.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiryClock {
    seen: Timestamp,
    /// Start and end of each period of downtime or clock jump, in ascending order.
    gaps: Vec<(Timestamp, Timestamp)>,
}

impl ExpiryClock {
    /// Reads the clock, and advances it to `now`.
    pub async fn advance(
        tables: &dyn SharedTables,
        now: Timestamp,
    ) -> Result<ExpiryClock, StoreError> {
        let mut clock = match CLOCK.get(tables, KEY).await? {
            Some(clock) if now.distance(clock.seen) < RECORD_INTERVAL => return Ok(clock),
            Some(clock) => clock,
            None => ExpiryClock { seen: now, gaps: Vec::new() },
        };
        clock.observe(now);
        CLOCK.put(KEY, &clock, None).apply(tables).await?;
        Ok(clock)
    }

    /// Reads the clock as it would be at `now`, without recording that time.
    pub async fn read(
        tables: &dyn SharedTables,
        now: Timestamp,
    ) -> Result<ExpiryClock, StoreError> {
        let stored = CLOCK.get(tables, KEY).await?;
        let mut clock = stored.unwrap_or(ExpiryClock { seen: now, gaps: Vec::new() });
        clock.observe(now);
        Ok(clock)
    }

    /// Deletes the clock while no autoexpunge is configured, so that this period does not become a
    /// gap.
    pub async fn stop(tables: &dyn SharedTables) -> Result<(), StoreError> {
        match CLOCK.get(tables, KEY).await? {
            Some(_) => CLOCK.delete(KEY).apply(tables).await,
            None => Ok(()),
        }
    }

    /// Last recorded time.
    pub fn now(&self) -> Timestamp {
        self.seen
    }

    /// Returns the time before which a message must have been saved to have reached `age`.
    pub fn cutoff(&self, age: Duration) -> Timestamp {
        // This covers a jump before the first record.
        let age = age.saturating_add(Timestamp::unconfirmed_jump());
        let mut cutoff = self.seen.0.saturating_sub(millis(age));
        for (start, end) in self.gaps.iter().rev() {
            if cutoff < end.0 {
                cutoff = cutoff.saturating_sub(millis(end.saturating_since(*start)));
            }
        }
        Timestamp(cutoff)
    }

    fn observe(&mut self, now: Timestamp) {
        // After a clock was set back, gaps may lie in the future.
        self.gaps.retain(|(start, _)| *start < now);
        if let Some((_, end)) = self.gaps.last_mut() {
            *end = now.min(*end);
        }
        if now.saturating_since(self.seen) > STEP_MAX {
            self.gaps.push((self.seen, now));
        }
        if self.gaps.len() > GAPS_MAX {
            let (start, _) = self.gaps.remove(0);
            self.gaps[0].0 = start;
        }
        self.seen = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    fn day(number: i64) -> Timestamp {
        Timestamp::from_secs(number * 86_400)
    }

    fn run_until(clock: &mut ExpiryClock, end: Timestamp) {
        while clock.seen < end {
            clock.observe(clock.seen.saturating_add(STEP_MAX));
        }
    }

    #[test]
    fn jumps_do_not_count_whether_or_not_they_are_corrected() {
        let mut clock = ExpiryClock { seen: day(100), gaps: Vec::new() };
        assert_eq!(clock.cutoff(DAY * 30), day(70));
        clock.observe(day(500));
        assert_eq!(clock.cutoff(DAY * 30), day(70));
        run_until(&mut clock, day(510));
        assert_eq!(clock.cutoff(DAY * 30), day(80));

        let mut corrected = clock.clone();
        corrected.observe(day(110));
        assert_eq!(corrected.cutoff(DAY * 30), day(70));
        run_until(&mut corrected, day(141));
        assert_eq!(corrected.cutoff(DAY * 30), day(111));

        run_until(&mut clock, day(531));
        assert_eq!(clock.cutoff(DAY * 30), day(501));
    }

    #[test]
    fn gaps_are_bounded_and_stay_excluded() {
        let mut clock = ExpiryClock { seen: day(100), gaps: Vec::new() };
        (101..1000).for_each(|number| clock.observe(day(number)));
        assert_eq!(clock.gaps.len(), GAPS_MAX);
        assert_eq!(clock.cutoff(DAY), day(99));
    }
}
