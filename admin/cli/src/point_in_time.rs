//! Parsing of human-readable times: `2026-12-22 14:00`, `yesterday 14:00`, `2 hours ago`.

use std::io::{self, Write};

use chrono::{
    DateTime, Datelike, Days, FixedOffset, Local, LocalResult, Months, NaiveDate, NaiveDateTime,
    NaiveTime, TimeDelta, TimeZone, Weekday,
};
use mailrook_config::TimeSpan;
use mailrook_types::{Timestamp, millis};

/// Accepted formats, for error messages.
const FORMS: &str = "use a format such as \"2026-12-22 14:00\", \"yesterday 14:00\", \"tuesday 9:30\", \"2 hours \
 ago\" or 2026-12-22T14:00:00+01:00";

/// Parses a time span in the configuration file's syntax, in any letter case. Also accepts years of
/// 365 days, such as `1y`.
///
/// # Errors
/// Returns a message that shows the accepted formats.
pub fn parse_span(text: &str) -> Result<TimeSpan, String> {
    let text = text.trim().to_lowercase();
    match text.strip_suffix('y').and_then(|years| years.parse::<u32>().ok()) {
        Some(years) => TimeSpan::parse(&format!("{}d", u64::from(years) * 365)),
        None => TimeSpan::parse(&text),
    }
}

/// Parses the value of `--since` or `--until`: a local time in the past, or a span such as `2d`
/// before now.
///
/// # Errors
/// Returns a message that shows the accepted formats.
pub fn parse_past(text: &str) -> Result<Timestamp, String> {
    let now = Local::now();
    if let Ok(TimeSpan(span)) = parse_span(text) {
        return Ok(Timestamp(now.timestamp_millis().saturating_sub(millis(span))));
    }
    parse_time(text, &now).or_else(|error| parse_time(&format!("{text} ago"), &now).or(Err(error)))
}

/// Parses a time in the past. The zone defaults to that of `now`, the local time zone.
///
/// # Errors
/// Returns a message that shows the accepted formats.
pub fn parse_time<Z: TimeZone>(text: &str, now: &DateTime<Z>) -> Result<Timestamp, String> {
    let words = text.trim().to_lowercase();
    let absolute = parse_exact(text.trim()).or_else(|| parse_zoned(&words, now));
    let time = match absolute.or_else(|| parse_ago(&words, now)) {
        Some(time) => time,
        None => {
            let local = parse_local(&words, &now.naive_local());
            let local = local.ok_or_else(|| format!("{text:?} is not a valid time: {FORMS}"))?;
            match resolve_local(&now.timezone(), &local) {
                Some(found) => found.timestamp_millis(),
                None => {
                    return Err(format!(
                        "the local time {local} does not exist: it was skipped by a clock change, \
                         such as daylight saving time"
                    ));
                }
            }
        }
    };
    if time > now.timestamp_millis() {
        return Err(format!("{text:?} is in the future"));
    }
    Ok(Timestamp(time))
}

/// Converts a local time to an instant; `None` if a clock change skips it. A time that occurs twice
/// means its first occurrence, and a note on standard error says so.
pub(crate) fn resolve_local<Z: TimeZone>(zone: &Z, local: &NaiveDateTime) -> Option<DateTime<Z>> {
    // chrono's `Local` orders the two by offset, so its `earliest` is the later one.
    let (first, second) = match zone.from_local_datetime(local) {
        LocalResult::Ambiguous(one, other) if one < other => (one, other),
        LocalResult::Ambiguous(one, other) => (other, one),
        unambiguous => return unambiguous.single(),
    };
    // It also reports the end of the repeated hour, which occurs only once.
    if first == second || first.with_timezone(zone).naive_local() != *local {
        return Some(second);
    }
    // A closed standard error must not fail the command.
    let _ = writeln!(
        io::stderr(),
        "note: {local} occurs twice; using {}. For the later one, write {}",
        first.to_rfc3339(),
        second.to_rfc3339()
    );
    Some(first)
}

/// Parses an RFC 3339 time, which includes its zone.
fn parse_exact(text: &str) -> Option<i64> {
    let time = DateTime::parse_from_rfc3339(text).ok()?;
    Some(time.timestamp_millis())
}

/// Parses a local date or time followed by `UTC`, `GMT`, `Z` or an offset such as `+01:00`.
fn parse_zoned<Z: TimeZone>(text: &str, now: &DateTime<Z>) -> Option<i64> {
    let utc = ["utc", "gmt", "z"].iter().find_map(|name| text.strip_suffix(name));
    let (local, zone) = match utc {
        Some(local) => (local, FixedOffset::east_opt(0)?),
        None => {
            let (local, offset) = text.split_at(text.rfind(['+', '-'])?);
            // Do not mistake the end of a date for an offset.
            let is_offset = offset.len() <= "+00:00".len() && local.contains(':');
            (local, offset.parse().ok().filter(|_| is_offset)?)
        }
    };
    let local = parse_local(local.trim_end(), &now.with_timezone(&zone).naive_local())?;
    Some(zone.from_local_datetime(&local).single()?.timestamp_millis())
}

/// Parses a relative time: `now`, `2 hours ago`, `an hour ago`, `1h ago`.
fn parse_ago<Z: TimeZone>(text: &str, now: &DateTime<Z>) -> Option<i64> {
    if text == "now" {
        return Some(now.timestamp_millis());
    }
    let span = text.strip_suffix(" ago")?;
    let (count, unit) = match span.split_once(' ') {
        Some(("a" | "an" | "one", unit)) => (1, unit),
        _ => {
            let (digits, unit) = span.split_at(span.find(|c: char| !c.is_ascii_digit())?);
            (digits.parse::<u32>().ok()?, unit)
        }
    };
    let months_ago = |months: u32| {
        let time = now.fixed_offset().checked_sub_months(Months::new(months))?;
        Some(time.timestamp_millis())
    };
    let unit = match unit.trim() {
        "s" | "sec" | "secs" | "second" | "seconds" => TimeDelta::seconds(1),
        "m" | "min" | "mins" | "minute" | "minutes" => TimeDelta::minutes(1),
        "h" | "hr" | "hrs" | "hour" | "hours" => TimeDelta::hours(1),
        "d" | "day" | "days" => TimeDelta::days(1),
        "w" | "week" | "weeks" => TimeDelta::weeks(1),
        "month" | "months" => return months_ago(count),
        "y" | "year" | "years" => return months_ago(count.checked_mul(12)?),
        _ => return None,
    };
    let past = unit.checked_mul(i32::try_from(count).ok()?)?;
    Some(now.clone().checked_sub_signed(past)?.timestamp_millis())
}

/// Parses a date, a time of day, or both.
fn parse_local(text: &str, now: &NaiveDateTime) -> Option<NaiveDateTime> {
    let text = text.strip_prefix("last ").unwrap_or(text);
    let text = text.replace(" at ", " ").replace(" am", "am").replace(" pm", "pm");
    let words: Vec<&str> = match text.split_once('t') {
        // As in `2026-12-22T14:00`.
        Some((date, clock)) if date.ends_with(|c: char| c.is_ascii_digit()) => vec![date, clock],
        _ => text.split_whitespace().collect(),
    };
    match words.as_slice() {
        [one] => match (parse_day(one, now.date()), parse_clock(one)) {
            (Some(day), _) => Some(day.and_time(NaiveTime::MIN)),
            (None, Some(clock)) => Some(now.date().and_time(clock)),
            (None, None) => None,
        },
        [day, clock] => Some(parse_day(day, now.date())?.and_time(parse_clock(clock)?)),
        _ => None,
    }
}

fn parse_clock(text: &str) -> Option<NaiveTime> {
    let text = match text {
        "noon" => "12:00".to_owned(),
        // chrono requires the minutes.
        hour if !hour.contains(':') => hour.replace("am", ":00am").replace("pm", ":00pm"),
        clock => clock.to_owned(),
    };
    ["%H:%M", "%H:%M:%S", "%I:%M%p"]
        .iter()
        .find_map(|form| NaiveTime::parse_from_str(&text, form).ok())
}

/// Parses a date or day name. A weekday means its last occurrence before today.
fn parse_day(text: &str, today: NaiveDate) -> Option<NaiveDate> {
    match text {
        "today" => return Some(today),
        "yesterday" => return today.pred_opt(),
        _ => {}
    }
    if let Ok(date) = NaiveDate::parse_from_str(text, "%Y-%m-%d") {
        return Some(date);
    }
    let wanted: Weekday = text.parse().ok()?;
    let passed = (today.weekday().days_since(wanted) + 6) % 7 + 1;
    today.checked_sub_days(Days::new(passed.into()))
}

#[cfg(test)]
mod tests {
    use chrono::{DateTime, FixedOffset};

    use super::parse_time;

    /// A Thursday, an hour east of Greenwich.
    fn now() -> DateTime<FixedOffset> {
        DateTime::parse_from_rfc3339("2026-12-24T12:30:00+01:00").unwrap()
    }

    #[test]
    fn understands_what_people_write() {
        for (text, expected) in [
            ("now", "2026-12-24T11:30:00Z"),
            ("2026-12-22 14:00", "2026-12-22T13:00:00Z"),
            ("2026-12-22T14:00:05", "2026-12-22T13:00:05Z"),
            ("2026-12-22", "2026-12-21T23:00:00Z"),
            ("2026-12-22T14:00:00+03:00", "2026-12-22T11:00:00Z"),
            ("2026-12-22T14:00:00Z", "2026-12-22T14:00:00Z"),
            ("9:05", "2026-12-24T08:05:00Z"),
            ("today 9:05", "2026-12-24T08:05:00Z"),
            ("Yesterday 14:00", "2026-12-23T13:00:00Z"),
            ("Tuesday 14:00", "2026-12-22T13:00:00Z"),
            ("last thursday 14:00", "2026-12-17T13:00:00Z"),
            ("2 hours ago", "2026-12-24T09:30:00Z"),
            ("an hour ago", "2026-12-24T10:30:00Z"),
            ("3 days ago", "2026-12-21T11:30:00Z"),
            ("2026-12-22 14:00 UTC", "2026-12-22T14:00:00Z"),
            ("2026-12-22T14:00Z", "2026-12-22T14:00:00Z"),
            ("2026-12-22 14:00 +0300", "2026-12-22T11:00:00Z"),
            ("2026-12-22T14:00-05:00", "2026-12-22T19:00:00Z"),
            ("yesterday 2pm", "2026-12-23T13:00:00Z"),
            ("yesterday at 12:30 AM", "2026-12-22T23:30:00Z"),
            ("tuesday noon", "2026-12-22T11:00:00Z"),
            ("1h ago", "2026-12-24T10:30:00Z"),
            ("90s ago", "2026-12-24T11:28:30Z"),
            ("1 month ago", "2026-11-24T11:30:00Z"),
            ("a year ago", "2025-12-24T11:30:00Z"),
        ] {
            let time = parse_time(text, &now()).map(|time| time.rfc3339());
            assert_eq!(time.as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn says_how_to_write_it() {
        for text in [
            "",
            "soon",
            "14",
            "2 moons ago",
            "2026-13-01",
            "tuesday tuesday",
            "25:00",
            "13pm",
            "2026-12-22 14:00 CET",
            "99999999999 hours ago",
        ] {
            let error = parse_time(text, &now()).unwrap_err();
            assert!(error.contains("yesterday 14:00"), "{text}: {error}");
        }
        let error = parse_time("23:00", &now()).unwrap_err();
        assert!(error.contains("future"), "{error}");
    }
}
