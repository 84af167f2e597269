//! Counts and logs BAD responses by client software, which shows operators a broken client.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use mailrook_pacing::LogLimiter;
use parking_lot::Mutex;

/// Maximum number of client names with a time series of their own. Clients choose these names.
const NAMES_MAX: usize = 50;

/// Maximum log lines per label and minute, so that one noisy client cannot crowd out the others.
const LINES_PER_MINUTE: u32 = 5;

/// Label of logged-in clients that gave no name.
const UNNAMED: &str = "unnamed";
/// Label of names beyond [`NAMES_MAX`].
const OTHER: &str = "other";
/// Label of all clients before login, so that scanners cannot use up the names.
const UNAUTHENTICATED: &str = "unauthenticated";
const FIXED_LABELS: [&str; 3] = [UNNAMED, OTHER, UNAUTHENTICATED];

/// BAD responses of this process, by metric label.
pub(crate) struct BadResponses(Mutex<BTreeMap<String, Series>>);

struct Series {
    count: u64,
    log: LogLimiter,
}

impl BadResponses {
    pub(crate) fn new() -> BadResponses {
        let fixed = FIXED_LABELS.map(|label| (label.to_owned(), Series::default()));
        BadResponses(Mutex::new(fixed.into()))
    }

    /// Records a response. `reason` must not quote the client's input, which may be a password.
    pub(crate) fn record(
        &self,
        client: Option<&str>,
        is_logged_in: bool,
        command: Option<&'static str>,
        reason: &str,
    ) {
        let mut all = self.0.lock();
        let has_room = all.len() < FIXED_LABELS.len() + NAMES_MAX;
        let label = match client {
            _ if !is_logged_in => UNAUTHENTICATED,
            Some(name) if has_room || all.contains_key(name) => name,
            Some(_) => OTHER,
            None => UNNAMED,
        };
        let series = all.entry(label.to_owned()).or_default();
        series.count += 1;
        let suppressed = series.log.try_take(Instant::now());
        drop(all);
        if let Some(suppressed) = suppressed {
            tracing::info!(client_name = client, command, reason, suppressed, "bad IMAP command");
        }
    }

    pub(crate) fn counts(&self) -> BTreeMap<String, u64> {
        let all = self.0.lock();
        all.iter().map(|(label, series)| (label.clone(), series.count)).collect()
    }
}

impl Default for Series {
    fn default() -> Series {
        Series { count: 0, log: LogLimiter::new(LINES_PER_MINUTE, Duration::from_secs(60)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_bounded_and_need_a_login() {
        let responses = BadResponses::new();
        for n in (0..60).chain([0]) {
            responses.record(Some(&format!("scanner {n}")), false, None, "");
            responses.record(Some(&format!("client {n}")), true, None, "");
        }
        let counts = responses.counts();
        assert_eq!(counts.len(), FIXED_LABELS.len() + NAMES_MAX);
        assert_eq!(["client 0", OTHER, UNAUTHENTICATED].map(|label| counts[label]), [2, 10, 61]);
    }
}
