//! Times at which snapshots are due.

use std::time::Duration;

use mailrook_config::BackupConfig;
use mailrook_pacing::Backoff;

/// Initial backoff after a failed snapshot. Doubles with each failure, up to the snapshot interval.
const RETRY_MIN: Duration = Duration::from_secs(60);

/// True if a snapshot is due, given that the last one was taken at `last_ms`.
///
/// Snapshots are due at fixed times of day, regardless of which node takes them and how long they
/// take. A missed snapshot is due immediately.
pub fn is_due(config: &BackupConfig, last_ms: Option<i64>, now_ms: i64) -> bool {
    let every = ms(config.every.0).max(1);
    let number = |time_ms: i64| (time_ms - ms(config.at.0)).div_euclid(every);
    // A snapshot dated beyond the next period was taken with a wrong clock.
    let current = number(now_ms)..=number(now_ms) + 1;
    last_ms.is_none_or(|last_ms| !current.contains(&number(last_ms)))
}

/// Backoff before the next attempt, after `failures` consecutive failures.
pub fn retry_pause(config: &BackupConfig, failures: u32) -> Duration {
    Backoff::new(RETRY_MIN, config.every.0).delay(failures.saturating_sub(1))
}

fn ms(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use mailrook_config::Config;

    use super::*;

    const HOUR: i64 = 3_600_000;

    fn config(backup: &str) -> BackupConfig {
        let text = format!(
            "hostname = \"m.test\"\n[[tls.certificate]]\nchain = \"a\"\nkey = \"b\"\n[backup]\n{backup}"
        );
        Config::parse(&text, Path::new("/etc/x.toml")).unwrap().backup
    }

    #[test]
    fn snapshots_are_due_at_fixed_times() {
        let daily = config("at = \"02:00\"");
        let day = 20_000 * 24 * HOUR;
        assert!(is_due(&daily, None, day));
        // The last one ended late.
        let last = Some(day + 5 * HOUR);
        assert!(!is_due(&daily, last, day + 25 * HOUR));
        assert!(is_due(&daily, last, day + 26 * HOUR));
        // Missed for days, and then made at once.
        assert!(is_due(&daily, last, day + 100 * HOUR));
        // Dated in the future by a wrong clock.
        assert!(is_due(&daily, Some(day + 7_200 * HOUR), day));
        let often = config("every = \"6h\"\nat = \"02:00\"");
        assert!(!is_due(&often, Some(day + 2 * HOUR), day + 7 * HOUR));
        assert!(is_due(&often, Some(day + 2 * HOUR), day + 8 * HOUR));
    }

    #[test]
    fn retries_back_off_up_to_the_snapshot_interval() {
        let config = config("every = \"1h\"");
        let minutes =
            [1, 2, 5, 10, 100].map(|failures| retry_pause(&config, failures).as_secs() / 60);
        assert_eq!(minutes, [1, 2, 16, 60, 60]);
    }
}
