//! Points in time in a restore's advice.

use chrono::{DateTime, SecondsFormat};
use mailrook_types::Timestamp;

/// Formats a time as an exact value for `--at`.
pub fn argument(time: Timestamp) -> String {
    let time = DateTime::from_timestamp_millis(time.0).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::AutoSi, true)
}
