//! Table `[backup]`: backup repository, schedule and retention.

use std::time::Duration;

use serde::Serialize;

use super::{
    declaration::settings,
    reader::TableReader,
    s3::{self, settings_with_s3, target},
    value::{
        self, Bounded, ByteSize, TimeSpan, ValueParser, number, parsed_string, span, string_list,
    },
};

settings_with_s3! {
    s3(Store);
    /// Online [backups](../guides/operations/backup.md): periodic snapshots, plus a continuous
    /// archive of changes that lags by at most a minute. In a cluster, use the same settings on all
    /// store nodes; one of them coordinates the backup.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct BackupConfig for Plain("backup") {
        /// Backup repository: a directory that all nodes can access, or `"s3://BUCKET/PREFIX"`.
        /// Without it there are no scheduled backups.
        #[serde(skip_serializing_if = "Option::is_none")]
        to: Option<String>, target, reloadable, agree(Store),
            example("s3://mail-backup/example.org");
        /// Public keys, from `mailrook backup key`, to which backups are encrypted. The servers
        /// cannot decrypt them. Required with `to`.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        recipients: Vec<String>, string_list(recipient), reloadable, agree(Store),
            example(["age1…"]);
        /// Interval between snapshots.
        every: TimeSpan = "24h", span("15m", "7d"), reloadable, agree(Store);
        /// Start time of each day's first snapshot, in UTC.
        at: DayTime = "01:00", parsed_string(DayTime::parse), reloadable, agree(Store);
        /// Retention window, within which any point in time can be restored.
        keep: TimeSpan = "14d", span("1d", "36500d"), reloadable, agree(Store);
        /// Number of days whose last snapshot is kept, even beyond `keep`.
        keep_daily: u64 = 30, number(0, 10_000), reloadable, agree(Store);
        /// Number of weeks whose last snapshot is kept.
        keep_weekly: u64 = 12, number(0, 10_000), reloadable, agree(Store);
        /// Number of months whose last snapshot is kept.
        keep_monthly: u64 = 12, number(0, 10_000), reloadable, agree(Store);
        /// Interval between full verifications of the repository, which detect missing or modified
        /// data. `"0s"` disables them.
        verify_every: TimeSpan = "30d", span("0s", "3650d"), reloadable, agree(Store);
        /// Maximum bytes per second that each node reads for backups and verification, such as
        /// `"50MB"`. `"0B"` means no limit.
        rate_max: ByteSize = "0B", rate_or_size("0B", "1TB"), reloadable;
    }
}

impl BackupConfig {
    /// Default S3 region.
    pub const DEFAULT_S3_REGION: &str = "us-east-1";
}

/// Time of day in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DayTime(pub Duration);

impl DayTime {
    /// Parses a time such as `01:30`.
    pub fn parse(text: &str) -> Result<DayTime, String> {
        let number =
            |digits: &str, end: u64| digits.parse::<u64>().ok().filter(|number| *number < end);
        let parts =
            (text.split_once(':')).filter(|(hour, minute)| hour.len() <= 2 && minute.len() == 2);
        let parsed =
            parts.and_then(|(hour, minute)| Some((number(hour, 24)?, number(minute, 60)?)));
        match parsed {
            Some((hour, minute)) => Ok(DayTime(Duration::from_secs(hour * 3_600 + minute * 60))),
            None => Err(format!(
                "{text:?} is not a time of day; use hours and minutes in UTC, such as \"01:30\""
            )),
        }
    }
}

impl std::fmt::Display for DayTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let minutes = self.0.as_secs() / 60;
        write!(f, "{:02}:{:02}", minutes / 60, minutes % 60)
    }
}

impl Serialize for DayTime {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

pub(super) fn read(section: &TableReader<'_, '_>) -> BackupConfig {
    let backup = BackupConfig::read(section);
    check(&backup, section);
    backup
}

/// Reads a rate. Unlike other rates, it accepts "10Mb", as megabytes.
fn rate_or_size(min: &'static str, max: &'static str) -> Bounded<ByteSize> {
    let (rate, size) = (value::rate(min, max), value::size(min, max));
    Bounded::new(format!("{min} to {max}"), move |text| {
        (rate.parse(text)).or_else(|error| size.parse(text).map_err(|_| error))
    })
}

fn check(backup: &BackupConfig, section: &TableReader<'_, '_>) {
    let report = |name: &str, text: &str| section.reader.report(section.line_of(name), text);
    let has = |name: &str| section.line_of(name).is_some();
    if has("to") && !has("recipients") {
        report(
            "to",
            "backup.to requires backup.recipients, the public keys that backups are encrypted to: \
             `mailrook backup key` creates a key and prints the line to add",
        );
    }
    for (line, text) in s3::conflicts(section, backup.to.as_deref(), backup.s3_instance_role) {
        section.reader.report(line, text);
    }
}

/// Checks the syntax of an age recipient. The checksum is verified when the key is used.
fn recipient(text: &str) -> Result<String, String> {
    if text.starts_with("AGE-SECRET-KEY-") {
        // Do not echo the secret key: configuration errors may be logged.
        return Err(
            "this is the secret key, which must not be stored on a server: use the public key, \
             which begins with \"age1\""
                .to_owned(),
        );
    }
    let is_key = text.strip_prefix("age1").is_some_and(|rest| {
        rest.len() == 58
            && rest.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    });
    match is_key {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "{text:?} is not a public key from `mailrook backup key`; expected 62 characters \
             beginning with \"age1\""
        )),
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        Config,
        testing::{assert_shown_whole, parse as parse_tables},
    };

    const KEY: &str = "age1qqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqqq";

    fn parse(backup: &str) -> Result<Config, String> {
        parse_tables(&format!("[backup]\n{backup}\n"))
    }

    #[test]
    fn rate_max_is_read_as_a_rate() {
        let rate = |text| parse(&format!("rate_max = \"{text}\"")).map(|c| c.backup.rate_max.0);
        for text in ["10MB", "10MB/s", "10Mb"] {
            assert_eq!(rate(text), Ok(10_000_000), "{text}");
        }
        assert!(rate("10Mb/s").unwrap_err().contains("could mean bits"));
    }

    #[test]
    fn targets_are_folders_and_buckets() {
        assert_eq!(parse("").unwrap().backup.to, None);
        for (to, read) in [
            ("/srv/backup", "/srv/backup"),
            ("backup", "/etc/backup"),
            ("s3://mail/a/b", "s3://mail/a/b"),
        ] {
            let config = parse(&format!("to = \"{to}\"\nrecipients = [\"{KEY}\"]")).unwrap();
            assert_eq!(config.backup.to.as_deref(), Some(read));
            assert_shown_whole(&config);
        }
    }

    #[test]
    fn mistakes_get_the_right_word() {
        for (text, says) in [
            ("to = \"/b\"", "mailrook backup key"),
            ("to = \"s3://\"", "has no bucket name"),
            ("to = \"ftp://a/b\"", "neither a directory nor"),
            ("recipients = [\"AGE-SECRET-KEY-1ABC\"]", "must not be stored on a server"),
            ("recipients = [\"age1abc\"]", "62 characters"),
            ("to = \"backup@nas.example.org:/b\"", "mount the share"),
            ("at = \"1:3\"", "such as \"01:30\""),
            ("at = \"24:00\"", "such as \"01:30\""),
            ("s3_access_key = \"a\"", "must be set together"),
            ("s3_instance_role = true\ns3_access_key = \"a\"", "mutually exclusive"),
            ("s3_endpoint = \"s3.example.net\"", "https://"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(says), "{text}: {error}");
            assert!(!error.contains("1ABC"), "{error}");
        }
    }
}
