//! Delay before the feature level rises.
//!
//! The directory stores how long the new version has run, so the delay survives restarts and
//! failovers. A stored deadline would not do: it would pass while the site is back on the previous
//! version, which does not know of it, or when a clock jumps.

use std::time::Duration;

use mailrook_admin_server::UPGRADE_AFTER_MS;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError, meta::SETTING_UPGRADE_PROGRESS};
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Default delay: an upgrade on a Friday can still be undone on Monday.
const DELAY_DEFAULT: Duration = Duration::from_secs(3 * 24 * 3600);
/// Time for which all nodes must have been healthy when the level rises.
const HEALTHY_MIN: Duration = Duration::from_secs(10 * 60);
/// Interval at which the progress is stored.
const SAVE_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// Longest gap between two saves that counts as running time. It leaves ten minutes for a reboot.
const GAP_MAX: Duration = Duration::from_secs(15 * 60);
/// Gap that restarts the delay, because the site has probably run the previous version meanwhile.
const DOWNGRADE_GAP: Duration = Duration::from_secs(24 * 3600);

const VERSION: &str = env!("CARGO_PKG_VERSION");

const PROGRESS: Setting<Progress> = Setting::new(SETTING_UPGRADE_PROGRESS, Codec::JSON);

/// Time for which all nodes have supported a level. Another version starts from zero.
#[derive(Serialize, Deserialize)]
struct Progress {
    level: u32,
    version: String,
    elapsed: Duration,
    saved: Timestamp,
}

impl Progress {
    async fn read(directory: &dyn AccountDirectory, to: u32) -> Result<Option<Self>, StoreError> {
        let stored = PROGRESS.get(directory).await?;
        Ok(stored.filter(|progress| progress.level == to && progress.version == VERSION))
    }

    fn elapsed_at(&self, now: Timestamp) -> Duration {
        match now.saturating_since(self.saved) {
            gap if gap <= GAP_MAX => self.elapsed.saturating_add(gap),
            gap if gap < DOWNGRADE_GAP => self.elapsed,
            _ => Duration::ZERO,
        }
    }
}

/// Soft state of the meta group's leader; a new leader observes the nodes' health anew.
#[derive(Debug, Default)]
pub struct UpgradeTimer {
    healthy_since: Option<Instant>,
}

impl UpgradeTimer {
    /// Records that all nodes support level `to`, and returns true if it is due.
    pub(super) async fn advance(
        &mut self,
        directory: &dyn AccountDirectory,
        to: u32,
        is_healthy: bool,
        now: Timestamp,
    ) -> Result<bool, StoreError> {
        self.healthy_since = is_healthy.then(|| self.healthy_since.unwrap_or_else(Instant::now));
        let stored = Progress::read(directory, to).await?;
        let elapsed = (stored.as_ref()).map_or(Duration::ZERO, |stored| stored.elapsed_at(now));
        if stored.is_none_or(|stored| stored.saved.distance(now) >= SAVE_INTERVAL) {
            let progress = Progress { level: to, version: VERSION.to_owned(), elapsed, saved: now };
            PROGRESS.put(directory, Some(&progress)).await?;
        }
        let is_stable = (self.healthy_since).is_some_and(|since| since.elapsed() >= HEALTHY_MIN);
        Ok(is_stable && elapsed >= delay(directory).await?)
    }
}

/// Returns the site's delay.
pub(super) async fn delay(directory: &dyn AccountDirectory) -> Result<Duration, StoreError> {
    let set = UPGRADE_AFTER_MS.get(directory).await?;
    Ok(set.map_or(DELAY_DEFAULT, Duration::from_millis))
}

/// Returns the rest of the delay before level `to`.
pub(super) async fn remaining(
    directory: &dyn AccountDirectory,
    to: u32,
    delay: Duration,
    now: Timestamp,
) -> Result<Duration, StoreError> {
    let progress = Progress::read(directory, to).await?;
    Ok(progress.map_or(delay, |progress| delay.saturating_sub(progress.elapsed_at(now))))
}

/// Discards the progress, because a node runs the previous version.
pub(super) async fn reset(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
    PROGRESS.update(directory, |_| Ok(None)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const DAY_MINUTES: u32 = 24 * 60;
    const LEVEL: u32 = 15;

    struct Site {
        directory: MemoryCluster,
        timer: UpgradeTimer,
        now: Timestamp,
        is_healthy: bool,
    }

    impl Site {
        fn new() -> Site {
            Site {
                directory: MemoryCluster::new(),
                timer: UpgradeTimer::default(),
                now: Timestamp::from_secs(1_800_000_000),
                is_healthy: true,
            }
        }

        /// Runs for at most `minutes`, and returns the minute in which the level became due.
        async fn run(&mut self, minutes: u32) -> Option<u32> {
            for minute in 0..minutes {
                let due = (self.timer).advance(&self.directory, LEVEL, self.is_healthy, self.now);
                if due.await.unwrap() {
                    return Some(minute);
                }
                tokio::time::advance(MINUTE).await;
                self.now = self.now.saturating_add(MINUTE);
            }
            None
        }

        async fn remaining_minutes(&self, level: u32) -> u32 {
            let left = remaining(&self.directory, level, DELAY_DEFAULT, self.now).await;
            u32::try_from(left.unwrap().as_secs() / 60).unwrap()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn level_is_due_after_three_days_despite_restarts() {
        let mut site = Site::new();
        for days_left in [3, 2] {
            assert_eq!(site.remaining_minutes(LEVEL).await, days_left * DAY_MINUTES);
            assert_eq!(site.run(DAY_MINUTES).await, None);
            site.timer = UpgradeTimer::default();
        }
        assert_eq!(site.run(2 * DAY_MINUTES).await, Some(DAY_MINUTES));
    }

    #[tokio::test(start_paused = true)]
    async fn level_needs_ten_healthy_minutes_after_any_delay() {
        let mut site = Site::new();
        UPGRADE_AFTER_MS.put(&site.directory, Some(&0)).await.unwrap();
        assert_eq!(site.run(9).await, None);
        site.is_healthy = false;
        assert_eq!(site.run(30).await, None);
        site.is_healthy = true;
        assert_eq!(site.run(30).await, Some(10));
    }

    #[tokio::test(start_paused = true)]
    async fn downtime_and_clock_jumps_do_not_count() {
        for (hours, counted_minutes) in [(20, 120), (-720, 120), (720, 60)] {
            let mut site = Site::new();
            assert_eq!(site.run(61).await, None);
            site.now = Timestamp::from_secs(site.now.as_secs() + hours * 3600);
            assert_eq!(site.run(60).await, None);
            assert_eq!(site.remaining_minutes(LEVEL).await, 3 * DAY_MINUTES - counted_minutes);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn other_level_version_or_reset_restarts_the_delay() {
        let mut site = Site::new();
        site.run(60).await;
        assert_eq!(site.remaining_minutes(LEVEL + 1).await, 3 * DAY_MINUTES);
        reset(&site.directory).await.unwrap();
        assert_eq!(site.remaining_minutes(LEVEL).await, 3 * DAY_MINUTES);

        site.run(60).await;
        let mut progress = PROGRESS.get(&site.directory).await.unwrap().unwrap();
        progress.version = "0.0.1".to_owned();
        PROGRESS.put(&site.directory, Some(&progress)).await.unwrap();
        assert_eq!(site.remaining_minutes(LEVEL).await, 3 * DAY_MINUTES);
    }
}
