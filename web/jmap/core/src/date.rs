//! Dates (RFC 8620 §1.4). Output is RFC 3339 in uppercase without a zero fraction; input may be any
//! RFC 3339 form.

use std::fmt;

use chrono::DateTime;
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};

const EXPECTED_UTC: &str = "expected a UTC date such as 2014-10-30T06:12:00Z";
const EXPECTED_DATE: &str = "expected a date such as 2014-10-30T14:12:00+08:00";

/// `UTCDate`: a timestamp, formatted in UTC with second precision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct UtcDate(pub Timestamp);

/// `Date`: a timestamp with a UTC offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct OffsetDate {
    /// The timestamp.
    pub time: Timestamp,
    /// Offset from UTC in minutes.
    pub offset_minutes: i32,
}

impl UtcDate {
    /// Parses a date with any offset.
    pub fn parse(text: &str) -> Option<UtcDate> {
        OffsetDate::parse(text).map(|date| UtcDate(date.time))
    }
}

impl OffsetDate {
    /// Parses a date with any offset.
    pub fn parse(text: &str) -> Option<OffsetDate> {
        let date = DateTime::parse_from_rfc3339(text).ok()?;
        Some(OffsetDate {
            time: Timestamp(date.timestamp_millis()),
            offset_minutes: date.offset().local_minus_utc() / 60,
        })
    }
}

impl fmt::Display for UtcDate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.rfc3339())
    }
}

impl fmt::Display for OffsetDate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offset_ms = i64::from(self.offset_minutes) * 60_000;
        let local = Timestamp(self.time.0.saturating_add(offset_ms)).rfc3339();
        let local = local.trim_end_matches('Z');
        let (sign, offset) = match self.offset_minutes {
            0 => return write!(f, "{local}Z"),
            ahead if ahead > 0 => ('+', ahead.unsigned_abs()),
            behind => ('-', behind.unsigned_abs()),
        };
        write!(f, "{local}{sign}{:02}:{:02}", offset / 60, offset % 60)
    }
}

impl TryFrom<String> for UtcDate {
    type Error = &'static str;

    fn try_from(text: String) -> Result<UtcDate, &'static str> {
        UtcDate::parse(&text).ok_or(EXPECTED_UTC)
    }
}

impl TryFrom<String> for OffsetDate {
    type Error = &'static str;

    fn try_from(text: String) -> Result<OffsetDate, &'static str> {
        OffsetDate::parse(&text).ok_or(EXPECTED_DATE)
    }
}

impl From<UtcDate> for String {
    fn from(date: UtcDate) -> String {
        date.to_string()
    }
}

impl From<OffsetDate> for String {
    fn from(date: OffsetDate) -> String {
        date.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_of_the_rfc() {
        let utc = "2014-10-30T06:12:00Z";
        assert_eq!(UtcDate::parse(utc).unwrap().to_string(), utc);
        for text in ["2014-10-30T14:12:00+08:00", "2014-10-30T00:42:00-05:30", utc] {
            let date = OffsetDate::parse(text).unwrap();
            assert_eq!((date.time, &*date.to_string()), (UtcDate::parse(utc).unwrap().0, text));
        }
    }

    #[test]
    fn all_forms_of_rfc_3339_are_read() {
        for text in [
            "2014-10-30t06:12:00Z",
            "2014-10-30T06:12:00z",
            "2014-10-30 06:12:00Z",
            "2014-10-30T06:12:00.000+00:00",
            "2014-10-30T14:12:00+08:00",
        ] {
            let date = UtcDate::parse(text).unwrap();
            assert_eq!(date.to_string(), "2014-10-30T06:12:00Z", "{text}");
        }
    }

    #[test]
    fn dates_without_an_offset_or_out_of_range_are_refused() {
        for wrong in ["", "2014-10-30", "2014-10-30T06:12:00", "2014-13-30T06:12:00Z"] {
            assert_eq!(UtcDate::parse(wrong), None, "{wrong}");
        }
    }
}
