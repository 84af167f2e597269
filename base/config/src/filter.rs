//! Table `[filter]`: the spam filter for inbound mail.

use std::{collections::BTreeMap, fmt, net::Ipv4Addr, time::Duration};

use mailrook_dns::DnsName;
use mailrook_net::IpNetwork;
use serde::{Serialize, Serializer};
use toml::de::DeValue;

use super::{
    NetworkSetting,
    reader::{TableReader, TomlValue},
    value::{self, TimeSpan},
};

/// Maximum number of DNS lists. All are queried concurrently for each message.
const LISTS_MAX: usize = 16;

/// Maximum score, in tenths of a point: twenty times the default spam threshold.
const POINTS_MAX: i32 = 1_000;

/// Settings of the spam filter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SpamFilterConfig {
    /// Enables the filter.
    pub enabled: bool,
    /// Networks whose mail bypasses the filter.
    pub trusted: Vec<NetworkSetting>,
    /// Score at which a message is filed into Junk.
    pub spam_threshold: SpamScoreConfig,
    /// Score at which a message is rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reject_threshold: Option<SpamScoreConfig>,
    /// Forwards spam through aliases with remote targets.
    pub forward_spam: bool,
    /// Handling of mail that fails DMARC.
    pub dmarc: DmarcEnforcementConfig,
    /// Domains of trusted forwarders.
    pub forwarders: Vec<DnsName>,
    /// Selects which mail is greylisted.
    pub greylist: GreylistScopeConfig,
    /// Minimum delay before a greylisted message is accepted.
    pub greylist_delay: TimeSpan,
    /// Window within which a greylisted message must be retried.
    pub greylist_retry_within: TimeSpan,
    /// Time for which a sender stays allowlisted after a successful retry.
    pub greylist_keep: TimeSpan,
    /// Handling of early talkers: SMTP clients that send commands before the server has replied.
    pub early_talkers: EarlyTalkerConfig,
    /// Delay of the SMTP greeting for suspicious clients.
    pub greeting_pause: TimeSpan,
    /// DNS blocklists and allowlists.
    pub list: Vec<DnsListConfig>,
}

/// Spam score in tenths of a point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SpamScoreConfig(pub i32);

impl fmt::Display for SpamScoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.0 < 0 { "-" } else { "" };
        let tenths = self.0.unsigned_abs();
        write!(f, "{sign}{}.{}", tenths / 10, tenths % 10)
    }
}

impl Serialize for SpamScoreConfig {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(f64::from(self.0) / 10.0)
    }
}

/// Handling of mail that fails the DMARC policy of its From domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DmarcEnforcementConfig {
    /// Files the message into Junk if the policy is reject or quarantine.
    Honour,
    /// Rejects the message if the policy is reject.
    Refuse,
    /// A DMARC failure only adds to the score.
    Score,
}

/// Selects which mail is greylisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum GreylistScopeConfig {
    /// No mail is greylisted.
    Never,
    /// Only suspicious mail is greylisted.
    Suspicious,
    /// All mail from unknown senders is greylisted.
    All,
}

/// Handling of early talkers: SMTP clients that send commands before the server has replied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum EarlyTalkerConfig {
    /// Disconnects the client.
    Refuse,
    /// Adds to the spam score.
    Score,
}

/// DNS blocklist or allowlist.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DnsListConfig {
    /// DNS zone of the list.
    pub zone: DnsName,
    /// Type of the listed entries: addresses or domains.
    pub of: DnsListSubjectConfig,
    /// Score of a listing; `None` if only the return codes in `codes` are scored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub points: Option<SpamScoreConfig>,
    /// Scores by return code.
    #[serde(serialize_with = "as_texts")]
    pub codes: BTreeMap<Ipv4Addr, SpamScoreConfig>,
    /// Rejects listed clients at connection time.
    pub refuse: bool,
}

/// Type of the entries in a DNS list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DnsListSubjectConfig {
    /// Client IP addresses.
    Address,
    /// Domains.
    Domain,
}

const fn minutes(n: u64) -> TimeSpan {
    TimeSpan(Duration::from_secs(60 * n))
}

pub(super) fn read(section: &TableReader<'_, '_>) -> SpamFilterConfig {
    const DISOWNED: &[(&str, DmarcEnforcementConfig)] = &[
        ("honour", DmarcEnforcementConfig::Honour),
        ("refuse", DmarcEnforcementConfig::Refuse),
        ("score", DmarcEnforcementConfig::Score),
    ];
    const GREYLISTED: &[(&str, GreylistScopeConfig)] = &[
        ("never", GreylistScopeConfig::Never),
        ("suspicious", GreylistScopeConfig::Suspicious),
        ("all", GreylistScopeConfig::All),
    ];
    const EARLY: &[(&str, EarlyTalkerConfig)] = &[
        ("refuse", EarlyTalkerConfig::Refuse),
        ("score", EarlyTalkerConfig::Score),
    ];
    const DAY: u64 = 24 * 60;
    let trusted = IpNetwork::loopback().map(NetworkSetting).to_vec();
    let network = |text: &str| value::network(text).map(NetworkSetting);
    let filter = SpamFilterConfig {
        enabled: section.get_or("enabled", true, value::boolean),
        trusted: section.get_or("trusted", trusted, value::string_list(network)),
        spam_threshold: section.get_or("spam_threshold", SpamScoreConfig(50), parse_score(1)),
        reject_threshold: section.get("reject_threshold", parse_score(1)),
        forward_spam: section.get_or("forward_spam", false, value::boolean),
        dmarc: section.get_or(
            "dmarc",
            DmarcEnforcementConfig::Honour,
            value::choice(DISOWNED),
        ),
        forwarders: section.get_or("forwarders", Vec::new(), value::string_list(domain)),
        greylist: section.get_or(
            "greylist",
            GreylistScopeConfig::Suspicious,
            value::choice(GREYLISTED),
        ),
        greylist_delay: section.get_or("greylist_delay", minutes(5), value::span("1s", "1h")),
        greylist_retry_within: section.get_or(
            "greylist_retry_within",
            minutes(2 * DAY),
            value::span("2h", "7d"),
        ),
        greylist_keep: section.get_or(
            "greylist_keep",
            minutes(36 * DAY),
            value::span("1d", "365d"),
        ),
        early_talkers: section.get_or(
            "early_talkers",
            EarlyTalkerConfig::Refuse,
            value::choice(EARLY),
        ),
        // The server waits 30 seconds for the filter at this step.
        greeting_pause: section.get_or(
            "greeting_pause",
            TimeSpan(Duration::from_secs(5)),
            value::span("0s", "20s"),
        ),
        list: read_lists(section),
    };
    section.report_unknown_keys();
    if let Some(refuse) = filter
        .reject_threshold
        .filter(|from| *from < filter.spam_threshold)
    {
        let text = format!(
            "filter.reject_threshold = {refuse} is below spam_threshold = {}, which would reject \
             mail that is not classified as spam; set it to {} or more",
            filter.spam_threshold, filter.spam_threshold
        );
        section
            .reader
            .report(section.line_of("reject_threshold"), text);
    }
    filter
}

fn read_lists(section: &TableReader<'_, '_>) -> Vec<DnsListConfig> {
    let tables = section.tables("list");
    if let Some((entry, line)) = tables.get(LISTS_MAX) {
        let text = format!("filter.list: at most {LISTS_MAX} lists are allowed");
        entry.reader.report(Some(*line), text);
    }
    let lists = tables.iter();
    lists
        .filter_map(|(entry, line)| read_list(entry, *line))
        .collect()
}

fn read_list(entry: &TableReader<'_, '_>, line: usize) -> Option<DnsListConfig> {
    const LISTED: &[(&str, DnsListSubjectConfig)] = &[
        ("address", DnsListSubjectConfig::Address),
        ("domain", DnsListSubjectConfig::Domain),
    ];
    let zone = entry.get("zone", value::parsed_string(domain));
    let of = entry.get_or("of", DnsListSubjectConfig::Address, value::choice(LISTED));
    let counts = entry.get("points", parse_score(-POINTS_MAX));
    let codes = entry.get("codes", value::string_list(parse_return_code));
    let refuse = entry.get_or("refuse", false, value::boolean);
    entry.report_unknown_keys();
    let missing = |name: &str, example: &str| {
        let text = format!("filter.list: {name} is missing; for example, {example}");
        entry.reader.report(Some(line), text);
    };
    if entry.line_of("zone").is_none() {
        missing("zone", "zone = \"bl.example.net\"");
    }
    // Invalid codes have already been reported.
    let has_codes = match &codes {
        Some(codes) => !codes.is_empty(),
        None => entry.line_of("codes").is_some(),
    };
    if entry.line_of("points").is_none() && !has_codes {
        missing("points", "points = 3.0");
    }
    if refuse && of == DnsListSubjectConfig::Domain {
        let text = "filter.list.refuse: only address lists can be queried at connection time; raise the \
         list's points instead";
        entry.reader.report(entry.line_of("refuse"), text);
    }
    Some(DnsListConfig {
        zone: zone?,
        of,
        points: counts,
        codes: codes.into_iter().flatten().collect(),
        refuse,
    })
}

fn domain(text: &str) -> Result<DnsName, String> {
    match DnsName::parse(text) {
        Ok(name) if !name.is_root() => Ok(name),
        _ => Err(format!("{text:?} is not a valid domain name")),
    }
}

/// Parses a return code and its score, such as `127.0.0.2=4.0`.
fn parse_return_code(text: &str) -> Result<(Ipv4Addr, SpamScoreConfig), String> {
    let wrong = || format!("{text:?} is not a return code with a score, such as \"127.0.0.2=4.0\"");
    let (answer, counts) = text.split_once('=').ok_or_else(wrong)?;
    let answer: Ipv4Addr = answer.trim().parse().map_err(|_| wrong())?;
    let counts = parse_tenths(counts.trim()).ok_or_else(wrong)?;
    if !(-POINTS_MAX..=POINTS_MAX).contains(&counts) {
        let most = SpamScoreConfig(POINTS_MAX);
        return Err(format!("{text:?}: expected a score from -{most} to {most}"));
    }
    // RFC 5782 §2.1, §5. Large lists return 127.255.255.x to resolvers that they refuse to serve.
    match answer.octets() {
        [127, 0, 0, 0 | 1] | [127, 255, 255, _] => Err(format!(
            "{answer} is a DNS list error code and cannot have a score"
        )),
        [127, ..] => Ok((answer, SpamScoreConfig(counts))),
        _ => Err(format!(
            "{answer} is not a DNS list return code; expected an address in 127.0.0.0/8, such as \
             \"127.0.0.2=4.0\""
        )),
    }
}

/// Reads a score of at least `min` tenths, written as a number.
fn parse_score(min: i32) -> impl Fn(&TomlValue<'_, '_>) -> Result<SpamScoreConfig, String> {
    move |value| {
        let text = match value.value {
            DeValue::Integer(number) => number.as_str(),
            DeValue::Float(number) => number.as_str(),
            _ => {
                return Err(format!(
                    "expected a score such as 3.5, found {}",
                    value.kind_name()
                ));
            }
        };
        let found = parse_tenths(text).filter(|tenths| (min..=POINTS_MAX).contains(tenths));
        found.map(SpamScoreConfig).ok_or_else(|| {
            let (least, most) = (f64::from(min) / 10.0, f64::from(POINTS_MAX) / 10.0);
            format!("expected a score from {least} to {most}, with at most one decimal place")
        })
    }
}

fn parse_tenths(text: &str) -> Option<i32> {
    let (whole, tenth) = text.split_once('.').unwrap_or((text, "0"));
    let (sign, whole) = match whole.strip_prefix('-') {
        Some(whole) => (-1, whole),
        None => (1, whole.strip_prefix('+').unwrap_or(whole)),
    };
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(whole) || tenth.len() != 1 || !digits(tenth) {
        return None;
    }
    let whole: i32 = whole.parse().ok()?;
    let tenth: i32 = tenth.parse().ok()?;
    Some(sign * whole.checked_mul(10)?.checked_add(tenth)?)
}

fn as_texts<S: Serializer>(
    codes: &BTreeMap<Ipv4Addr, SpamScoreConfig>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    let text = |(answer, points): (&Ipv4Addr, &SpamScoreConfig)| format!("{answer}={points}");
    serializer.collect_seq(codes.iter().map(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_shown_whole, parse};

    #[test]
    fn points_are_numbers_with_tenths() {
        for (text, expected) in [
            ("5", Some(50)),
            ("5.5", Some(55)),
            ("-0.5", Some(-5)),
            ("+1.0", Some(10)),
            ("1.25", None),
            ("1e3", None),
            ("-", None),
            ("99999999999", None),
        ] {
            assert_eq!(parse_tenths(text), expected, "{text}");
        }
    }

    #[test]
    fn what_is_shown_can_be_read_again() {
        let config = parse(
            "[filter]\njunk_from = 6\nrefuse_from = 12.5\ndmarc = \"score\"\nforwarders = [\"lists.example.org\"]\n\
             greylist = \"never\"\n[[filter.list]]\nzone = \"zen.example.net\"\ncodes = [\"127.0.0.2=4.0\", \"127.0.0.10 = -0.5\"]\n\
             refuse = true\n[[filter.list]]\nzone = \"dbl.example.net\"\nof = \"domain\"\npoints = 3.5\n",
        )
        .unwrap();
        assert_eq!(config.filter.reject_threshold, Some(SpamScoreConfig(125)));
        assert_eq!(
            config.filter.list[0].codes[&[127, 0, 0, 10].into()],
            SpamScoreConfig(-5)
        );
        assert_shown_whole(&config);
    }

    #[test]
    fn mistakes_are_named() {
        for (filter, expected) in [
            (
                "spam_threshold = 0.05",
                "6: filter.spam_threshold: expected a score from 0.1 to 100, with at most one decimal place",
            ),
            (
                "spam_threshold = \"5\"",
                "6: filter.spam_threshold: expected a score such as 3.5, found a string",
            ),
            (
                "[[filter.list]]\nof = \"domain\"\nrefuse = true",
                "6: filter.list: zone is missing; for example, zone = \"bl.example.net\"\n6: \
                 filter.list: points is missing; for example, points = 3.0\n8: \
                 filter.list.refuse: only address lists can be queried at connection time; raise \
                 the list's points instead",
            ),
            (
                "[[filter.list]]\nzone = \"a.test\"\ncodes = [\"127.0.0.2\"]\npoints = 1",
                "8: filter.list.codes: \"127.0.0.2\" is not a return code with a score, such as \
                 \"127.0.0.2=4.0\"",
            ),
            (
                "reject_threshold = 4.5",
                "6: filter.reject_threshold = 4.5 is below spam_threshold = 5.0, which would \
                 reject mail that is not classified as spam; set it to 5.0 or more",
            ),
            (
                "[[filter.list]]\nzone = \"a.test\"\ncodes = [\"127.255.255.254=4.0\"]",
                "8: filter.list.codes: 127.255.255.254 is a DNS list error code and cannot have a score",
            ),
            (
                "[[filter.list]]\nzone = \"a.test\"\ncodes = [\"192.0.2.1=4.0\"]",
                "8: filter.list.codes: 192.0.2.1 is not a DNS list return code; expected an \
                 address in 127.0.0.0/8, such as \"127.0.0.2=4.0\"",
            ),
        ] {
            assert_eq!(
                parse(&format!("[filter]\n{filter}\n")).unwrap_err(),
                expected
            );
        }
    }
}
