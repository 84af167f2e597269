//! Table `[filter]`: the spam filter for inbound mail.

use std::{collections::BTreeMap, fmt, net::Ipv4Addr};

use mailrook_dns::DnsName;
use serde::{Serialize, Serializer};
use toml::de::DeValue;

use super::{
    declaration::{defaults, settings},
    reader::TableReader,
    value::{Bounded, TimeSpan, boolean, choice, parsed_string, span, string_list},
};

/// Maximum number of DNS lists. All are queried concurrently for each message.
const LISTS_MAX: usize = 16;

/// Maximum score, in tenths of a point: twenty times the default spam threshold.
const POINTS_MAX: i32 = 1_000;

settings! {
    /// [Spam filter](../guides/inbound/spam.md) for inbound mail. Each rule that matches adds
    /// points to the message's score and is listed in the X-Spam-Status header.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct SpamFilterConfig for Plain("filter") {
        /// Enables the built-in filter. If `false`, only the `[[hook]]` filters run.
        enabled: bool = true, boolean, agree(Front), reloadable;
        // SpamAssassin's default. No single rule reaches it, except a trained classifier.
        /// Score at which a message is filed into Junk.
        spam_threshold: SpamScoreConfig = 5.0, parse_score(1), agree(Front), reloadable;
        /// Score at which a message is rejected; at least `spam_threshold`. Without it, no message
        /// is rejected for its score.
        #[serde(skip_serializing_if = "Option::is_none")]
        reject_threshold: Option<SpamScoreConfig>, parse_score(1), agree(Front), example(15.0),
            reloadable;
        /// Forwards spam, marked as such, to the remote targets of aliases. If `false`, their copies
        /// are held, and spam without other recipients is rejected. Forwarding spam damages this
        /// server's reputation.
        forward_spam: bool = false, boolean, agree(Front), reloadable;
        /// Handling of mail that fails DMARC: `"honour"` files it into Junk under `p=reject` or
        /// `p=quarantine`; `"refuse"` rejects it under `p=reject`, which also affects most mailing
        /// list traffic; `"score"` only adds to its score.
        dmarc: DmarcEnforcementConfig = "honour", choice(DISOWNED), agree(Front), reloadable;
        /// Domains of trusted forwarders, whose mail would otherwise fail DMARC: the mailing lists
        /// and forwarding services of your users.
        forwarders: Vec<DnsName> = [], string_list(domain), agree(Front), reloadable;
        /// Mail to greylist. `"suspicious"` means a score of at least 2, unless the domain has a
        /// good reputation; `"all"` means every unknown sender.
        greylist: GreylistScopeConfig = "suspicious", choice(GREYLISTED), agree(Front), reloadable;
        // MTAs retry after 5 to 30 minutes, so less would not help.
        /// Minimum time for which greylisted mail is deferred.
        greylist_delay: TimeSpan = "5m", span("1s", "1h"), agree(Front), reloadable;
        // Covers a server that is down over a weekend.
        /// Time within which a greylisted sender must retry.
        greylist_retry_within: TimeSpan = "2d", span("2h", "7d"), agree(Front), reloadable;
        // Covers monthly mail.
        /// Time for which a sender that passed greylisting stays exempt.
        greylist_keep: TimeSpan = "36d", span("1d", "365d"), agree(Front), reloadable;
        // Exim refuses them by default (`smtp_enforce_sync`), so no real MTA talks early.
        /// Handling of clients that send data before the greeting, or before the reply to HELO or
        /// EHLO: `"refuse"` disconnects them, `"score"` adds to their score.
        early_talkers: EarlyTalkerConfig = "refuse", choice(EARLY), agree(Front), reloadable;
        // The server waits 30 seconds for the filter at this step. Postscreen pauses for 6.
        /// Delay of the SMTP greeting for suspicious clients.
        greeting_pause: TimeSpan = "5s", span("0s", "20s"), agree(Front), reloadable;
        /// Time for which mail that a user has read, answered or filed must be kept before it is
        /// learnt as ham; may be `"0s"`. Without it the time is one day, but a site that still lacks
        /// ham for its model learns within seconds, and unlearns what is deleted within that day.
        #[serde(skip_serializing_if = "Option::is_none")]
        ham_delay: Option<TimeSpan>, span("0s", "30d"), agree(Clients), example("1h"), reloadable;
    }
    tables {
        /// DNS blocklists and allowlists.
        list: Vec<DnsListConfig> = read_lists;
    }
}

impl Default for SpamFilterConfig {
    fn default() -> SpamFilterConfig {
        defaults(SpamFilterConfig::read)
    }
}

settings! {
    /// DNS blocklists and allowlists (DNSBL, DNSWL). Check their terms of use: most refuse queries
    /// from public resolvers.
    pub(super) struct DnsListKeys for Array("filter.list") {
        /// DNS zone of the list, such as `"zen.spamhaus.org"`.
        zone: Option<DnsName>, parsed_string(domain), required, agree(Front),
            shown("zen.spamhaus.org"), reloadable;
        /// Type of list: `"address"` looks up the client's IP address, `"domain"` each domain that
        /// appears in the message.
        of: DnsListSubjectConfig = "address", choice(LISTED), agree(Front), reloadable;
        /// Score added if the client or domain is listed, such as `3.0`; negative for an allowlist.
        /// Required unless `codes` is set.
        points: Option<SpamScoreConfig>, parse_score(-POINTS_MAX), agree(Front), shown(3.0),
            reloadable;
        /// Scores of individual return codes, such as `["127.0.0.10=0.5"]`. Without `points`, other
        /// codes score 0.
        codes: Option<Vec<(Ipv4Addr, SpamScoreConfig)>>, string_list(parse_return_code),
            agree(Front), shown(["127.0.0.10=0.5", "127.0.0.11=0.5"]), reloadable;
        /// Rejects listed clients before the SMTP greeting; only for lists of IP addresses.
        refuse: bool = false, boolean, agree(Front), reloadable;
    }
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

const EARLY: &[(&str, EarlyTalkerConfig)] =
    &[("refuse", EarlyTalkerConfig::Refuse), ("score", EarlyTalkerConfig::Score)];

const LISTED: &[(&str, DnsListSubjectConfig)] =
    &[("address", DnsListSubjectConfig::Address), ("domain", DnsListSubjectConfig::Domain)];

pub(super) fn read(section: &TableReader<'_, '_>) -> SpamFilterConfig {
    let filter = SpamFilterConfig::read(section);
    if let Some(refuse) = filter.reject_threshold.filter(|from| *from < filter.spam_threshold) {
        let text = format!(
            "filter.reject_threshold = {refuse} is below spam_threshold = {}, which would reject \
             mail that is not classified as spam; set it to {} or more",
            filter.spam_threshold, filter.spam_threshold
        );
        section.reader.report_conflict(section.line_of("reject_threshold"), text);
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
    lists.filter_map(|(entry, line)| read_list(entry, *line)).collect()
}

fn read_list(entry: &TableReader<'_, '_>, line: usize) -> Option<DnsListConfig> {
    let DnsListKeys { zone, of, points, codes, refuse } = DnsListKeys::read(entry);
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
        points,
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
        [127, 0, 0, 0 | 1] | [127, 255, 255, _] => {
            Err(format!("{answer} is a DNS list error code and cannot have a score"))
        }
        [127, ..] => Ok((answer, SpamScoreConfig(counts))),
        _ => Err(format!(
            "{answer} is not a DNS list return code; expected an address in 127.0.0.0/8, such as \
             \"127.0.0.2=4.0\""
        )),
    }
}

/// Reads a score of at least `min` tenths, written as a number.
fn parse_score(min: i32) -> Bounded<SpamScoreConfig> {
    let (least, most) = (f64::from(min) / 10.0, f64::from(POINTS_MAX) / 10.0);
    Bounded::new(format!("{least} to {most}"), move |value| {
        let text = match value.value {
            DeValue::Integer(number) => number.as_str(),
            DeValue::Float(number) => number.as_str(),
            _ => {
                return Err(format!("expected a score such as 3.5, found {}", value.kind_name()));
            }
        };
        let found = parse_tenths(text).filter(|tenths| (min..=POINTS_MAX).contains(tenths));
        found.map(SpamScoreConfig).ok_or_else(|| {
            format!("expected a score from {least} to {most}, with at most one decimal place")
        })
    })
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
            "[filter]\nspam_threshold = 6\nreject_threshold = 12.5\ndmarc = \"score\"\nforwarders = [\"lists.example.org\"]\n\
             greylist = \"never\"\n[[filter.list]]\nzone = \"zen.example.net\"\ncodes = [\"127.0.0.2=4.0\", \"127.0.0.10 = -0.5\"]\n\
             refuse = true\n[[filter.list]]\nzone = \"dbl.example.net\"\nof = \"domain\"\npoints = 3.5\n",
        )
        .unwrap();
        assert_eq!(config.filter.reject_threshold, Some(SpamScoreConfig(125)));
        assert_eq!(config.filter.list[0].codes[&[127, 0, 0, 10].into()], SpamScoreConfig(-5));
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
            assert_eq!(parse(&format!("[filter]\n{filter}\n")).unwrap_err(), expected);
        }
    }
}
