//! Parses the `Date` field (RFC 5322 §3.3, obsolete forms §4.3), for SENTBEFORE, SENTON, SENTSINCE
//! and SORT.

use mailrook_types::{Date, Timestamp};
use serde::{Deserialize, Serialize};

use crate::token::FieldCursor;

const SECONDS_PER_DAY: i64 = 86_400;

/// Sending time according to the message's `Date` field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentDate {
    /// Instant used by SORT (RFC 5256 §2.2).
    pub at: Timestamp,
    /// Sender's UTC offset in minutes; 0 if unknown.
    pub zone_minutes: i16,
}

impl SentDate {
    /// Returns the date in the sender's time zone, as days since 1970-01-01. SENTBEFORE, SENTON and
    /// SENTSINCE compare it, "disregarding time and timezone" (RFC 9051 §6.4.4).
    pub fn local_day(self) -> i64 {
        (self.at.as_secs() + i64::from(self.zone_minutes) * 60).div_euclid(SECONDS_PER_DAY)
    }
}

/// Parses a `Date` value; `None` if it is invalid. Years range from 1900 to 9999. A leap second is
/// treated as the preceding second.
pub fn parse_date(value: &[u8]) -> Option<SentDate> {
    let mut words = DateTokens { cursor: FieldCursor::new(value) };
    let mut word = words.next()?;
    if word.first()?.is_ascii_alphabetic() {
        word = words.next()?; // the weekday is redundant
    }
    let day = number(word, 2)?;
    let month = month(words.next()?)?;
    let year_text = words.next()?;
    let year = number(year_text, 4)?;
    // RFC 5322 §4.3: two- and three-digit years.
    let year = match year_text.len() {
        2 if year < 50 => year + 2000,
        2 | 3 => year + 1900,
        _ => year,
    };
    let hour = number(words.next()?, 2)?;
    let minute = number(words.next()?, 2)?;
    let mut zone = words.next();
    let mut second = 0;
    if let Some(text) = zone.filter(|text| text.len() <= 2 && text[0].is_ascii_digit()) {
        second = number(text, 2)?;
        zone = words.next();
    }
    let date = Date::new(year.try_into().ok()?, month, day.try_into().ok()?)?;
    if year < 1900 || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let zone_minutes = zone.map_or(0, zone_offset);
    let seconds =
        date.days_since_epoch() * SECONDS_PER_DAY + hour * 3600 + minute * 60 + second.min(59);
    Some(SentDate {
        at: Timestamp::from_secs(seconds - i64::from(zone_minutes) * 60),
        zone_minutes,
    })
}

struct DateTokens<'a> {
    cursor: FieldCursor<'a>,
}

impl<'a> DateTokens<'a> {
    /// Returns the next run of letters, digits and signs, skipping commas, colons, separating
    /// hyphens and comments.
    fn next(&mut self) -> Option<&'a [u8]> {
        loop {
            self.cursor.skip_cfws();
            match self.cursor.peek()? {
                b',' | b':' | b'.' => self.cursor.advance(),
                _ => break,
            }
        }
        let word = self
            .cursor
            .take_until(|byte| !(byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-')));
        (!word.is_empty()).then_some(word)
    }
}

fn number(text: &[u8], digits_max: usize) -> Option<i64> {
    if text.len() > digits_max || !text.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn month(text: &[u8]) -> Option<u8> {
    let start = text.get(..3)?;
    let mut names = (1..).zip(Date::MONTHS);
    let named = names.find(|(_, name)| name.as_bytes().eq_ignore_ascii_case(start));
    named.map(|(month, _)| month)
}

/// Returns the UTC offset in minutes (RFC 5322 §3.3 and §4.3). An unknown zone is treated as UTC,
/// per §4.3.
fn zone_offset(text: &[u8]) -> i16 {
    if let Some((sign @ (b'+' | b'-'), digits)) = text.split_first() {
        let Some(value) = number(digits, 4).filter(|_| digits.len() == 4) else {
            return 0;
        };
        let minutes = (value / 100 * 60 + value % 100) as i16;
        return if *sign == b'-' { -minutes } else { minutes };
    }
    match text.to_ascii_uppercase().as_slice() {
        b"EDT" => -4 * 60,
        b"EST" | b"CDT" => -5 * 60,
        b"CST" | b"MDT" => -6 * 60,
        b"MST" | b"PDT" => -7 * 60,
        b"PST" => -8 * 60,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(text: &str) -> Option<i64> {
        parse_date(text.as_bytes()).map(|date| date.at.as_secs())
    }

    #[test]
    fn rfc_5322_examples() {
        assert_eq!(seconds("Fri, 21 Nov 1997 09:55:06 -0600"), Some(880_127_706));
        assert_eq!(
            seconds(
                "Thu,\r\n      13\r\n        Feb\r\n          1969\r\n      23:32\r\n               -0330 (Newfoundland Time)"
            ),
            Some(-27_723_480)
        );
        assert_eq!(seconds("21 Nov 97 09:55:06 GMT"), Some(880_106_106));
        assert_eq!(seconds("Fri, 21 Nov 1997 09(comment):   55  :  06 -0600"), Some(880_127_706));
    }

    #[test]
    fn the_local_day_is_the_senders() {
        let date = parse_date(b"1 Jan 2020 00:30:00 +0200").unwrap();
        assert_eq!(date.local_day(), 18_262);
        assert_eq!(date.at.as_secs().div_euclid(86_400), 18_261);
    }

    #[test]
    fn what_is_no_date() {
        for text in [
            "",
            "Mon",
            "31 Feb 2020 00:00:00 +0000",
            "1 Foo 2020 0:0:0",
            "1 Jan 2020",
            "99 Jan 2020 25:00",
            "(",
            "1 Jan 99999 1:1:1",
        ] {
            assert_eq!(seconds(text), None, "{text}");
        }
        assert_eq!(seconds("29 Feb 2000 23:59:60 +9999"), seconds("29 Feb 2000 23:59:59 +9999"));
    }
}
