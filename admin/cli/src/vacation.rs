//! `mailrook account vacation …`

use std::io;

use chrono::{
    DateTime, Datelike, Days, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeDelta, TimeZone,
    Weekday,
};
use clap::Subcommand;
use mailrook_admin_api::{AdminRequest, VacationInfo};
use mailrook_types::{Address, Timestamp};
use serde_json::json;

use super::{CliError, Context, point_in_time::resolve_local};

/// Subcommands of `mailrook account vacation`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Turn on an account's vacation reply, replacing any previous one
    #[command(
        after_help = "Example:\n  mailrook account vacation set alice@example.org --subject \"Out of office\" \
         --text \"Back on 7 January.\" --since 2026-12-24 --until 2027-01-06\n\nA date is 2026-12-24, \
         24.12.2026, today, tomorrow or a weekday, optionally followed by a time such as 17:00.\nIt is in \
         this machine's time zone, unless written as 2026-12-24T17:00:00+01:00."
    )]
    Set {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Subject of the reply [default: derived from the incoming message]
        #[arg(long, value_name = "TEXT")]
        subject: Option<String>,
        /// Text of the reply, or - for standard input
        #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
        text: String,
        /// First day on which to reply [default: now]
        #[arg(long = "since", value_name = "DATE")]
        from: Option<String>,
        /// Last day on which to reply, inclusive [default: until turned off]
        #[arg(long, value_name = "DATE")]
        until: Option<String>,
    },
    /// Show an account's vacation reply
    #[command(after_help = "Example:\n  mailrook account vacation show alice@example.org")]
    Show {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Turn off an account's vacation reply, keeping its text
    #[command(after_help = "Example:\n  mailrook account vacation off alice@example.org")]
    Off {
        /// Email address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let now = Local::now();
    let is_off = matches!(command, Command::Off { .. });
    let (user, request) = match command {
        Command::Show { address } => (address.clone(), AdminRequest::sieve_show(address)),
        Command::Off { address } => (address.clone(), AdminRequest::vacation_off(address)),
        Command::Set { address, subject, text, from, until } => {
            let text = match text.as_str() {
                "-" => mailrook_net::read_text(io::stdin(), 1 << 20).map_err(|error| {
                    CliError::Refused(format!("cannot read standard input: {error}"))
                })?,
                _ => text,
            };
            if text.trim().is_empty() {
                return Err(CliError::Usage(format!(
                    "--text is empty; specify the text of the reply, or turn it off with `mailrook \
                     account vacation off {address}`"
                )));
            }
            let period = parse_period(from.as_deref(), until.as_deref(), &now);
            let (from, until) = period.map_err(CliError::Usage)?;
            let vacation = VacationInfo {
                enabled: true,
                from: from.map(Timestamp::rfc3339),
                until: until.map(Timestamp::rfc3339),
                subject,
                text: Some(text),
                html: None,
            };
            (address.clone(), AdminRequest::vacation_set(address, vacation, false))
        }
    };
    let (sieve, changed) = context.send(request)?;
    let vacation = &sieve.vacation;
    let value = json!({"user": user, "vacation": vacation, "changed": changed});
    context.output.print(&value, || {
        if is_off && !changed {
            return format!("The vacation reply of {user} was already off.");
        }
        let mut text = format!("Vacation reply of {user}: {}.", status(vacation, &now));
        if !is_off {
            if let Some(subject) = &vacation.subject {
                text += &format!("\nSubject: {subject}");
            }
            if let Some(body) = vacation.text.as_ref().or(vacation.html.as_ref()) {
                text += &format!("\n\n{}", body.replace("\r\n", "\n"));
            }
        }
        text
    });
    Ok(())
}

/// Describes the state of a vacation reply at `now`, with times in the time zone of `now`.
pub(super) fn status<Z: TimeZone>(vacation: &VacationInfo, now: &DateTime<Z>) -> String {
    if !vacation.enabled {
        return "off".to_owned();
    }
    let [from, until] = [&vacation.from, &vacation.until].map(|time| {
        let time = DateTime::parse_from_rfc3339(time.as_deref()?).ok()?;
        Some(time.with_timezone(&now.timezone()).fixed_offset())
    });
    let mut text = match (from, until) {
        (_, Some(until)) if until <= *now => "ended",
        (Some(from), _) if from > *now => "scheduled",
        _ => "on",
    }
    .to_owned();
    if let Some(from) = from {
        text += &from.format(", from %Y-%m-%d %H:%M %:z").to_string();
    }
    if let Some(until) = until {
        // Midnight is shown as the end of the previous day, as it was typed.
        text += &match until.time() == NaiveTime::MIN {
            true => (until - TimeDelta::days(1)).format(", until %Y-%m-%d 24:00 %:z"),
            false => until.format(", until %Y-%m-%d %H:%M %:z"),
        }
        .to_string();
    }
    text
}

/// Parses `--since` and `--until` in the zone of `now`. The end is exclusive.
fn parse_period<Z: TimeZone>(
    from: Option<&str>,
    until: Option<&str>,
    now: &DateTime<Z>,
) -> Result<(Option<Timestamp>, Option<Timestamp>), String> {
    let start = from.map(|text| parse_time(text, false, now, now.date_naive()));
    let start = start.transpose()?;
    // In `--since friday --until monday`, the Monday is the one after that Friday.
    let first_day = start.as_ref().unwrap_or(now).date_naive();
    let end = until.map(|text| parse_time(text, true, now, first_day.max(now.date_naive())));
    let end = end.transpose()?;
    if let Some((text, end)) = until.zip(end.as_ref()) {
        if end <= now {
            return Err(format!("--until {text:?} is in the past"));
        }
        if start.as_ref().is_some_and(|start| end <= start) {
            return Err(format!("--until {text:?} is not after --since"));
        }
    }
    let stamp = |time: DateTime<Z>| Timestamp::from_secs(time.timestamp());
    Ok((start.map(stamp), end.map(stamp)))
}

/// Parses a date with an optional time. A date alone means the start of that day, or the end if
/// `is_end` is set. A weekday means its first occurrence on or after `weekdays_from`.
pub(crate) fn parse_time<Z: TimeZone>(
    text: &str,
    is_end: bool,
    now: &DateTime<Z>,
    weekdays_from: NaiveDate,
) -> Result<DateTime<Z>, String> {
    let zone = now.timezone();
    if let Ok(exact) = DateTime::parse_from_rfc3339(text.trim()) {
        return Ok(exact.with_timezone(&zone));
    }
    let parse_local = || -> Option<NaiveDateTime> {
        let text = text.trim().to_lowercase();
        let is_numeric = text.starts_with(|c: char| c.is_ascii_digit());
        let parts = text.split_once(|c| c == ' ' || (is_numeric && c == 't'));
        let (day, clock) = parts.unwrap_or((text.as_str(), ""));
        let day = parse_day(day, now.date_naive(), weekdays_from)?;
        if clock.is_empty() {
            let day = day.checked_add_days(Days::new(is_end.into()))?;
            return Some(day.and_time(NaiveTime::MIN));
        }
        let parse = |format| NaiveTime::parse_from_str(clock.trim(), format).ok();
        Some(day.and_time(parse("%H:%M").or_else(|| parse("%H:%M:%S"))?))
    };
    // A time that daylight saving skips is taken an hour later.
    let resolve = |local: NaiveDateTime| resolve_local(&zone, &local);
    let time = parse_local()
        .and_then(|local| resolve(local).or_else(|| resolve(local + TimeDelta::hours(1))));
    time.ok_or_else(|| {
        format!(
            "{text:?} is not a valid date: use a form such as 2026-12-24, \"2026-12-24 17:00\", \
             tomorrow, friday or 2026-12-24T17:00:00+01:00"
        )
    })
}

fn parse_day(text: &str, today: NaiveDate, weekdays_from: NaiveDate) -> Option<NaiveDate> {
    if let Ok(weekday) = text.parse::<Weekday>() {
        return weekdays_from.iter_days().find(|day| day.weekday() == weekday);
    }
    match text {
        "today" => Some(today),
        "tomorrow" => today.succ_opt(),
        _ => ["%Y-%m-%d", "%Y/%m/%d", "%d.%m.%Y"]
            .iter()
            .find_map(|format| NaiveDate::parse_from_str(text, format).ok())
            // Chrono takes `24.12.26` for the year 26.
            .filter(|day| (1970..9999).contains(&day.year())),
    }
}

#[cfg(test)]
mod tests {
    use chrono::FixedOffset;

    use super::*;

    /// A Tuesday.
    fn now() -> DateTime<FixedOffset> {
        DateTime::parse_from_rfc3339("2026-12-22T10:00:00+01:00").unwrap()
    }

    fn period(from: &str, until: &str) -> Result<String, String> {
        let (from, until) = parse_period(Some(from), Some(until), &now())?;
        Ok([from, until].map(|time| time.unwrap().rfc3339()).join(" "))
    }

    #[test]
    fn until_includes_its_day_in_the_local_zone() {
        for (from, until, expected) in [
            ("2026-12-24", "2027-01-06", "2026-12-23T23:00:00Z 2027-01-06T23:00:00Z"),
            ("24.12.2026", "24.12.2026", "2026-12-23T23:00:00Z 2026-12-24T23:00:00Z"),
            ("today", "Today", "2026-12-21T23:00:00Z 2026-12-22T23:00:00Z"),
            ("saturday 12:00", "wed", "2026-12-26T11:00:00Z 2026-12-30T23:00:00Z"),
            ("tomorrow", "2026-12-24T17:00", "2026-12-22T23:00:00Z 2026-12-24T16:00:00Z"),
            ("today", "2026-12-24T17:00:00Z", "2026-12-21T23:00:00Z 2026-12-24T17:00:00Z"),
        ] {
            assert_eq!(period(from, until).as_deref(), Ok(expected));
        }
    }

    #[test]
    fn periods_without_effect_and_ambiguous_dates_are_refused() {
        for (from, until, expected) in [
            ("2026-01-01", "2026-01-06", "is in the past"),
            ("2027-01-06", "2027-01-05", "is not after --since"),
            ("today", "01/02/2027", "is not a valid date"),
            ("today", "24.12.26", "is not a valid date"),
            ("today", "2027-02-30", "is not a valid date"),
        ] {
            let error = period(from, until).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn status_tells_if_replies_are_sent_now() {
        let shown = |from: Option<&str>, until: Option<&str>| {
            let vacation = VacationInfo {
                enabled: true,
                from: from.map(str::to_owned),
                until: until.map(str::to_owned),
                ..VacationInfo::default()
            };
            status(&vacation, &now())
        };
        assert_eq!(shown(None, None), "on");
        assert_eq!(
            shown(Some("2026-12-23T23:00:00Z"), Some("2027-01-06T23:00:00Z")),
            "scheduled, from 2026-12-24 00:00 +01:00, until 2027-01-06 24:00 +01:00"
        );
        assert_eq!(
            shown(None, Some("2026-12-22T09:00:00Z")),
            "ended, until 2026-12-22 10:00 +01:00"
        );
    }
}
