//! Table `[backup]`: backup repository, schedule and retention.

use std::{path::PathBuf, time::Duration};

use serde::Serialize;

use super::{
    reader::{TableReader, TomlValue},
    value::{self, ByteSize, TimeSpan},
};

/// URL prefix of an S3 repository.
const S3: &str = "s3://";

/// Backup settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BackupConfig {
    /// Repository: a directory or `s3://BUCKET/PREFIX`. `None` disables scheduled backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
    /// Public keys to which the backup is encrypted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recipients: Vec<String>,
    /// Interval between snapshots.
    pub every: TimeSpan,
    /// Start time of the day's first snapshot.
    pub at: DayTime,
    /// Retention period for point-in-time restore.
    pub keep: TimeSpan,
    /// Number of daily snapshots to keep.
    pub keep_daily: u64,
    /// Number of weekly snapshots to keep.
    pub keep_weekly: u64,
    /// Number of monthly snapshots to keep.
    pub keep_monthly: u64,
    /// Interval between full verifications of the repository; 0 disables them.
    pub verify_every: TimeSpan,
    /// Maximum bytes per second that a node reads for backups; 0 means no limit.
    pub rate_max: ByteSize,
    /// S3 endpoint URL; defaults to Amazon S3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3_endpoint: Option<String>,
    /// Region of the bucket.
    pub s3_region: String,
    /// ID of the access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3_access_key: Option<String>,
    /// File containing the secret access key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3_secret_key_file: Option<PathBuf>,
    /// Authenticates with the EC2 instance role.
    pub s3_instance_role: bool,
    /// Uses virtual-hosted addressing (bucket in the host name) instead of path-style.
    pub s3_virtual_hosted: bool,
    /// CA certificates for the S3 endpoint; defaults to the system trust store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub s3_ca_file: Option<PathBuf>,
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
    let days = |n: u64| TimeSpan(Duration::from_secs(n * 86_400));
    let keep = |name, default| section.get_or(name, default, value::number(0, 10_000));
    let backup = BackupConfig {
        to: section.get("to", target),
        recipients: section.get_or("recipients", Vec::new(), value::string_list(recipient)),
        every: section.get_or("every", days(1), value::span("15m", "7d")),
        at: section.get_or(
            "at",
            DayTime(Duration::from_secs(3_600)),
            value::parsed_string(DayTime::parse),
        ),
        keep: section.get_or("keep", days(14), value::span("1d", "36500d")),
        keep_daily: keep("keep_daily", 30),
        keep_weekly: keep("keep_weekly", 12),
        keep_monthly: keep("keep_monthly", 12),
        verify_every: section.get_or("verify_every", days(30), value::span("0s", "3650d")),
        rate_max: section.get_or("rate_max", ByteSize(0), |text| {
            // Unlike other rates, this key has always accepted "10Mb", as megabytes.
            value::rate("0B", "1TB")(text)
                .or_else(|error| value::size("0B", "1TB")(text).map_err(|_| error))
        }),
        s3_endpoint: section.get("s3_endpoint", value::parsed_string(endpoint)),
        s3_region: section.get_or(
            "s3_region",
            BackupConfig::DEFAULT_S3_REGION.to_owned(),
            value::single_line,
        ),
        s3_access_key: section.get("s3_access_key", value::single_line),
        s3_secret_key_file: section.get("s3_secret_key_file", value::path),
        s3_instance_role: section.get_or("s3_instance_role", false, value::boolean),
        s3_virtual_hosted: section.get_or("s3_virtual_hosted", false, value::boolean),
        s3_ca_file: section.get("s3_ca_file", value::path),
    };
    section.report_unknown_keys();
    check(&backup, section);
    backup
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
    if backup.to.as_ref().is_some_and(|to| !to.starts_with(S3)) && backup.s3_endpoint.is_some() {
        report(
            "s3_endpoint",
            "backup.s3_endpoint requires to = \"s3://BUCKET/PREFIX\", but backup.to is a \
             directory; remove one of them",
        );
    }
    if backup.s3_instance_role && has("s3_access_key") {
        report(
            "s3_instance_role",
            "backup.s3_instance_role and s3_access_key are mutually exclusive; remove one of them",
        );
    }
    if has("s3_access_key") != has("s3_secret_key_file") {
        let there = match has("s3_access_key") {
            true => "s3_access_key",
            false => "s3_secret_key_file",
        };
        report(
            there,
            "backup.s3_access_key and s3_secret_key_file must be set together; the file contains \
             only the secret key",
        );
    }
}

/// Parses the repository location: a directory or an S3 URL.
fn target(value: &TomlValue<'_, '_>) -> Result<String, String> {
    let text = value::string(value)?;
    if let Some(place) = text.strip_prefix(S3) {
        return match place.split('/').next() {
            Some(bucket) if !bucket.is_empty() => Ok(text),
            _ => Err(format!(
                "{text:?} has no bucket name; use \"s3://BUCKET/PREFIX\""
            )),
        };
    }
    if text.contains("://") {
        return Err(format!(
            "{text:?} is neither a directory nor \"s3://BUCKET/PREFIX\""
        ));
    }
    if text
        .split('/')
        .next()
        .is_some_and(|first| first.contains(':'))
    {
        return Err(format!(
            "{text:?} looks like a remote path, which is not supported: mount the share and use \
             its mount point, or use \"s3://BUCKET/PREFIX\""
        ));
    }
    Ok(value::path(value)?.display().to_string())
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
            && rest
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    });
    match is_key {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "{text:?} is not a public key from `mailrook backup key`; expected 62 characters \
             beginning with \"age1\""
        )),
    }
}

fn endpoint(text: &str) -> Result<String, String> {
    let host = ["https://", "http://"]
        .iter()
        .find_map(|scheme| text.strip_prefix(scheme));
    match host {
        Some(host) if !host.is_empty() && !host.contains(['@', ' ']) => Ok(text.to_owned()),
        _ => Err(format!(
            "{text:?} is not an S3 endpoint; expected a URL such as \"https://s3.example.net\""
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
            (
                "recipients = [\"AGE-SECRET-KEY-1ABC\"]",
                "must not be stored on a server",
            ),
            ("recipients = [\"age1abc\"]", "62 characters"),
            ("to = \"backup@nas.example.org:/b\"", "mount the share"),
            ("at = \"1:3\"", "such as \"01:30\""),
            ("at = \"24:00\"", "such as \"01:30\""),
            ("s3_access_key = \"a\"", "must be set together"),
            (
                "s3_instance_role = true\ns3_access_key = \"a\"",
                "mutually exclusive",
            ),
            ("s3_endpoint = \"s3.example.net\"", "https://"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(says), "{text}: {error}");
            assert!(!error.contains("1ABC"), "{error}");
        }
    }
}
