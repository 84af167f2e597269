//! Calendar dates as used in mail (RFC 5322 §3.3; RFC 9051 §9, `date`).

use std::fmt;

use chrono::{Datelike, NaiveDate};

/// Day of the Gregorian calendar, without a time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Date(NaiveDate);

impl Date {
    /// Month names in mail.
    pub const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

    /// Builds a date, or `None` if the day does not exist. Months count from 1.
    pub fn new(year: u16, month: u8, day: u8) -> Option<Date> {
        let date = NaiveDate::from_ymd_opt(year.into(), month.into(), day.into());
        date.filter(|_| year <= 9999).map(Date)
    }

    /// Number of days since 1970-01-01: comparable with a timestamp's seconds divided by 86,400.
    pub fn days_since_epoch(self) -> i64 {
        self.0.to_epoch_days().into()
    }

    /// Date of a day counted from 1970-01-01, clamped to the years 0 to 9999.
    pub fn from_days_since_epoch(days: i64) -> Date {
        // The bounds are 0000-03-01 and 9999-12-31, well within the range of chrono.
        let days = days.clamp(-719_468, 2_932_896) as i32;
        Date(NaiveDate::from_epoch_days(days).unwrap_or_default())
    }

    /// Year.
    pub fn year(self) -> u16 {
        self.0.year() as u16
    }

    /// Month, from 1.
    pub fn month(self) -> u8 {
        self.0.month() as u8
    }

    /// Day of the month, from 1.
    pub fn day(self) -> u8 {
        self.0.day() as u8
    }

    /// Name of the month in mail.
    pub fn month_name(self) -> &'static str {
        Date::MONTHS[self.0.month0() as usize]
    }
}

/// Formats the date as in IMAP: `1-Feb-1994`.
impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:04}", self.day(), self.month_name(), self.year())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn knows_the_calendar() {
        assert_eq!(Date::new(1970, 1, 1).unwrap().days_since_epoch(), 0);
        assert_eq!(Date::new(2000, 3, 1).unwrap().days_since_epoch(), 11_017);
        assert_eq!(Date::new(0, 1, 1).unwrap().days_since_epoch(), -719_528);
        assert_eq!(Date::new(9999, 12, 31).unwrap().days_since_epoch(), 2_932_896);
        assert!(Date::new(10_000, 1, 1).is_none() && Date::new(2024, 0, 1).is_none());
        assert!(Date::new(1900, 2, 29).is_none() && Date::new(2000, 2, 29).is_some());
        assert!(Date::new(2024, 4, 31).is_none() && Date::new(2024, 13, 1).is_none());
        assert_eq!(Date::new(1994, 2, 1).unwrap().to_string(), "1-Feb-1994");
    }

    #[test]
    fn counts_days_both_ways() {
        for days in (-719_468..=2_932_896).step_by(97).chain([2_932_896]) {
            let date = Date::from_days_since_epoch(days);
            assert_eq!(date.days_since_epoch(), days);
            assert_eq!(Date::new(date.year(), date.month(), date.day()), Some(date));
        }
        assert_eq!(Date::from_days_since_epoch(i64::MAX), Date::new(9999, 12, 31).unwrap());
        assert_eq!(Date::from_days_since_epoch(i64::MIN), Date::new(0, 3, 1).unwrap());
    }
}
