//! Date parts and time zones (RFC 5260 §4).

use chrono::{DateTime, Datelike, Timelike};

use crate::Tz;
use crate::bytes::quoted;

/// Modified Julian Day of 1970-01-01.
const EPOCH_JULIAN_DAY: i64 = 40_587;

/// Parses `+hhmm` or `-hhmm` into minutes east of UTC (§4.1).
pub(crate) fn parse_zone(text: &[u8]) -> Result<i32, String> {
    match text {
        [sign @ (b'+' | b'-'), digits @ ..]
            if digits.len() == 4 && digits.iter().all(u8::is_ascii_digit) =>
        {
            let digit = |at: usize| i32::from(digits[at] - b'0');
            let minutes = digit(0) * 600 + digit(1) * 60 + digit(2) * 10 + digit(3);
            Ok(if *sign == b'-' { -minutes } else { minutes })
        }
        _ => Err(format!("invalid time zone {}: expected one such as \"+0100\"", quoted(text))),
    }
}

/// Returns the offset that `zone` has at a time, in minutes east of UTC.
pub(crate) fn offset_minutes(zone: &Tz, seconds: i64) -> i32 {
    jiff::Timestamp::from_second(seconds).map_or(0, |time| zone.to_offset(time).seconds() / 60)
}

/// Formats a part of a time (§4.2); `None` if the part is unknown or the time out of range.
pub(crate) fn format_part(part: &[u8], seconds: i64, zone_minutes: i32) -> Option<String> {
    let local_seconds = seconds.checked_add(i64::from(zone_minutes) * 60)?;
    let local = DateTime::from_timestamp(local_seconds, 0)?;
    let date = || format!("{:04}-{:02}-{:02}", local.year(), local.month(), local.day());
    let time = || format!("{:02}:{:02}:{:02}", local.hour(), local.minute(), local.second());
    let zone = |separator: &str| {
        let sign = if zone_minutes < 0 { '-' } else { '+' };
        let minutes = zone_minutes.unsigned_abs();
        format!("{sign}{:02}{separator}{:02}", minutes / 60, minutes % 60)
    };
    Some(match part.to_ascii_lowercase().as_slice() {
        b"year" => format!("{:04}", local.year()),
        b"month" => format!("{:02}", local.month()),
        b"day" => format!("{:02}", local.day()),
        b"date" => date(),
        b"julian" => (local_seconds.div_euclid(86_400) + EPOCH_JULIAN_DAY).to_string(),
        b"hour" => format!("{:02}", local.hour()),
        b"minute" => format!("{:02}", local.minute()),
        b"second" => format!("{:02}", local.second()),
        b"time" => time(),
        b"iso8601" if zone_minutes == 0 => format!("{}T{}Z", date(), time()),
        b"iso8601" => format!("{}T{}{}", date(), time(), zone(":")),
        b"std11" => format!("{} {} {}", local.format("%a, %d %b %Y"), time(), zone("")),
        b"zone" => zone(""),
        b"weekday" => local.weekday().num_days_from_sunday().to_string(),
        _ => return None,
    })
}
