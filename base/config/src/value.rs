//! Parsers for values: sizes, durations, addresses and names.

use std::{fmt, net::SocketAddr, path::PathBuf, time::Duration};

use mailrook_net::IpNetwork;
use mailrook_types::{Address, Domain};
use serde::{Serialize, Serializer};
use toml::de::DeValue;

use super::{
    NodeRole,
    reader::{TomlValue, nearest_name},
};

/// Size in bytes, written as `"50MB"` or `"64KiB"`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// Size that can be left to the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoSize {
    /// `"auto"`: the size follows the machine.
    Auto,
    /// Explicit size.
    Fixed(ByteSize),
}

/// Duration, written as `"5m"` or `"1h30m"`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimeSpan(pub Duration);

/// Address to listen on.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListenAddress {
    /// `*:25`: all addresses of this machine, IPv4 and IPv6.
    Any(u16),
    /// `192.0.2.1:25`, `[2001:db8::1]:25`
    Tcp(SocketAddr),
    /// `unix:/run/mailrook/lmtp.sock`
    Unix(PathBuf),
    /// `systemd:imap`: the sockets that systemd passes with this `FileDescriptorName=`.
    Systemd(String),
}

/// Parser of a setting's value.
pub trait ValueParser {
    /// Parsed value.
    type Value;

    /// Parses the value, or describes the mistake.
    fn parse(&self, value: &TomlValue<'_, '_>) -> Result<Self::Value, String>;

    /// Describes the accepted range or keywords for the documents.
    fn values(&self) -> Option<String> {
        None
    }
}

impl<T, F: Fn(&TomlValue<'_, '_>) -> Result<T, String>> ValueParser for F {
    type Value = T;

    fn parse(&self, value: &TomlValue<'_, '_>) -> Result<T, String> {
        self(value)
    }
}

type ParseFn<T> = dyn Fn(&TomlValue<'_, '_>) -> Result<T, String>;

/// Parser with a description of the values that it accepts.
pub struct Bounded<T> {
    values: String,
    parse: Box<ParseFn<T>>,
}

impl<T> Bounded<T> {
    /// Attaches the description `values` to a parser.
    pub fn new(
        values: String,
        parse: impl Fn(&TomlValue<'_, '_>) -> Result<T, String> + 'static,
    ) -> Bounded<T> {
        let parse = Box::new(parse);
        Bounded { values, parse }
    }
}

impl<T> ValueParser for Bounded<T> {
    type Value = T;

    fn parse(&self, value: &TomlValue<'_, '_>) -> Result<T, String> {
        (self.parse)(value)
    }

    fn values(&self) -> Option<String> {
        Some(self.values.clone())
    }
}

const SIZE_UNITS: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("KB", 1_000),
    ("B", 1),
];

/// Short size units that are accepted on input but never printed. They are binary, as in Dovecot
/// (`M`) and Kubernetes (`Mi`).
const SHORT_SIZE_UNITS: [(&str, u64); 8] = [
    ("Ti", 1 << 40),
    ("Gi", 1 << 30),
    ("Mi", 1 << 20),
    ("Ki", 1 << 10),
    ("T", 1 << 40),
    ("G", 1 << 30),
    ("M", 1 << 20),
    ("K", 1 << 10),
];

/// Examples in the error for a malformed size.
const SIZE_EXAMPLES: &str = "\"50MB\" or \"64KiB\"";

/// Alternative spellings accepted by [`choice`].
const SYNONYMS: [(&str, &str); 4] =
    [("honor", "honour"), ("normalize", "normalise"), ("reject", "refuse"), ("warning", "warn")];

const TIME_UNITS: [(&str, u64); 6] = [
    ("w", 604_800_000),
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("ms", 1),
    ("m", 60_000),
    ("s", 1_000),
];

impl ByteSize {
    /// Parses a size such as `50MB`, `1.5GiB` or `5G`, case-insensitively.
    pub fn parse(text: &str) -> Result<ByteSize, String> {
        let wrong =
            || format!("{text:?} is not a size; use a number with a unit, such as {SIZE_EXAMPLES}");
        let trimmed = text.trim();
        let number_len = trimmed.find(|c: char| !c.is_ascii_digit() && c != '.');
        let (number, unit) = trimmed.split_at(number_len.ok_or_else(wrong)?);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        // "1.500MB" is ambiguous: in many locales the dot separates thousands.
        if fraction.len() > 2 || whole.is_empty() {
            return Err(wrong());
        }
        let hundredths: u128 = format!("{whole}{fraction:0<2}").parse().map_err(|_| wrong())?;
        let mut units = SIZE_UNITS.iter().chain(&SHORT_SIZE_UNITS);
        let known = units.find(|(name, _)| name.eq_ignore_ascii_case(unit.trim_start()));
        let (_, factor) = known.ok_or_else(wrong)?;
        (hundredths.checked_mul(u128::from(*factor)))
            .and_then(|hundredths| u64::try_from(hundredths / 100).ok())
            .map(ByteSize)
            .ok_or_else(|| format!("{text:?} is too large"))
    }

    /// Reads bytes per second: a size, with or without `/s`.
    pub fn parse_rate(text: &str) -> Result<ByteSize, String> {
        let size = text.trim().trim_end_matches("/s");
        if ["Kb", "Mb", "Gb"].iter().any(|bits| size.ends_with(bits)) {
            return Err(format!(
                "{text:?} could mean bits; use bytes per second, such as \"10MB\""
            ));
        }
        ByteSize::parse(size)
    }

    /// Converts to `usize`, saturating.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

/// Uses the unit that gives the smallest number.
impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |(_, factor): &&(&str, u64)| self.0 >= *factor && self.0.is_multiple_of(*factor);
        let fitting = SIZE_UNITS.iter().filter(fits).max_by_key(|(_, factor)| *factor);
        let (unit, factor) = fitting.unwrap_or(&("B", 1));
        write!(f, "{}{unit}", self.0 / factor)
    }
}

impl fmt::Display for AutoSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AutoSize::Auto => f.write_str("auto"),
            AutoSize::Fixed(size) => size.fmt(f),
        }
    }
}

impl TimeSpan {
    /// Reads `5m`, `1h30m`, `500ms`.
    pub fn parse(text: &str) -> Result<TimeSpan, String> {
        let wrong = || {
            format!(
                "{text:?} is not a duration; use numbers with units, such as \"30s\", \"1h30m\" or \"30d\""
            )
        };
        let mut rest = text.trim();
        let mut total: u64 = 0;
        if rest.is_empty() {
            return Err(wrong());
        }
        while !rest.is_empty() {
            let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
            let (number, behind) = rest.split_at(digits);
            let number: u64 = number.parse().map_err(|_| wrong())?;
            let letters = behind.bytes().take_while(u8::is_ascii_alphabetic).count();
            let (unit, behind) = behind.split_at(letters);
            let (_, factor) =
                TIME_UNITS.iter().find(|(name, _)| *name == unit).ok_or_else(wrong)?;
            let part = number.checked_mul(*factor).ok_or_else(wrong)?;
            total = total.checked_add(part).ok_or_else(wrong)?;
            rest = behind.trim_start();
        }
        Ok(TimeSpan(Duration::from_millis(total)))
    }
}

impl fmt::Display for TimeSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut left = u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX);
        if left == 0 {
            return f.write_str("0s");
        }
        for (unit, factor) in
            [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)]
        {
            if left >= factor {
                write!(f, "{}{unit}", left / factor)?;
                left %= factor;
            }
        }
        Ok(())
    }
}

impl ListenAddress {
    /// Reads one address.
    pub fn parse(text: &str) -> Result<ListenAddress, String> {
        let wrong = || {
            format!(
                "{text:?} is not a listen address; use \"*:25\", \"192.0.2.1:25\", \
                 \"[2001:db8::1]:25\", \"unix:/run/mailrook/lmtp.sock\" or \"systemd:NAME\""
            )
        };
        if let Some(path) = text.strip_prefix("unix:") {
            return if path.starts_with('/') {
                Ok(ListenAddress::Unix(path.into()))
            } else {
                Err(wrong())
            };
        }
        if let Some(name) = text.strip_prefix("systemd:") {
            return if name.is_empty() {
                Err(wrong())
            } else {
                Ok(ListenAddress::Systemd(name.to_owned()))
            };
        }
        if let Some(port) = text.strip_prefix("*:") {
            return port.parse().map(ListenAddress::Any).map_err(|_| wrong());
        }
        text.parse().map(ListenAddress::Tcp).map_err(|_| wrong())
    }

    /// True if the address is reachable only from this host.
    pub fn is_local(&self) -> bool {
        match self {
            ListenAddress::Any(_) | ListenAddress::Systemd(_) => false,
            ListenAddress::Tcp(address) => address.ip().is_loopback(),
            ListenAddress::Unix(_) => true,
        }
    }
}

impl fmt::Display for ListenAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ListenAddress::Any(port) => write!(f, "*:{port}"),
            ListenAddress::Tcp(address) => address.fmt(f),
            ListenAddress::Unix(path) => write!(f, "unix:{}", path.display()),
            ListenAddress::Systemd(name) => write!(f, "systemd:{name}"),
        }
    }
}

macro_rules! serialize_as_text {
    ($($name:ident),*) => {$(
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
    )*};
}

serialize_as_text!(AutoSize, ByteSize, TimeSpan, ListenAddress);

/// Reads a string.
pub fn string(value: &TomlValue<'_, '_>) -> Result<String, String> {
    let text = value.value.as_str();
    text.map(str::to_owned).ok_or_else(|| format!("expected a string, found {}", value.kind_name()))
}

/// Reads a string and parses it.
pub fn parsed_string<T>(
    parse: impl Fn(&str) -> Result<T, String>,
) -> impl Fn(&TomlValue<'_, '_>) -> Result<T, String> {
    move |value| parse(&string(value)?)
}

/// Reads a non-empty, single-line string of at most 512 bytes.
pub fn single_line(value: &TomlValue<'_, '_>) -> Result<String, String> {
    let text = string(value)?;
    if text.is_empty() || text.len() > 512 || text.chars().any(char::is_control) {
        return Err("expected a single line of 1 to 512 bytes".to_owned());
    }
    Ok(text)
}

/// Reads a list of at most 64 strings. Longer lists of addresses should be aggregated into
/// networks.
pub fn string_list<T>(
    parse: impl Fn(&str) -> Result<T, String>,
) -> impl Fn(&TomlValue<'_, '_>) -> Result<Vec<T>, String> {
    move |value| {
        let wrong = || format!("expected a list of strings, found {}", value.kind_name());
        let items = value.value.as_array().ok_or_else(wrong)?;
        if items.len() > 64 {
            return Err("at most 64 entries are allowed".to_owned());
        }
        let parse = |item: &toml::Spanned<DeValue<'_>>| {
            let item = TomlValue { value: item.get_ref(), folder: value.folder };
            parse(&string(&item)?)
        };
        items.iter().map(parse).collect()
    }
}

/// Reads a node's roles, sorted and deduplicated. At least one is required.
pub fn roles(value: &TomlValue<'_, '_>) -> Result<Vec<NodeRole>, String> {
    let named = string_list(|text| {
        let found = NodeRole::ALL.into_iter().find(|role| role.name().eq_ignore_ascii_case(text));
        found.ok_or_else(|| {
            let all = NodeRole::ALL.map(|role| format!("{:?}", role.name()));
            let hint = match nearest_name(text, NodeRole::ALL.into_iter().map(NodeRole::name)) {
                Some(near) => format!("; did you mean {near:?}?"),
                None => String::new(),
            };
            format!("{text:?} is not one of {}{hint}", all.join(", "))
        })
    })(value)?;
    if named.is_empty() {
        return Err("a node needs at least one role; omit the key to enable all roles".to_owned());
    }
    let has = |role: &NodeRole| named.contains(role);
    Ok(NodeRole::ALL.into_iter().filter(has).collect())
}

/// Reads a list of listen addresses.
pub fn listen_addresses(value: &TomlValue<'_, '_>) -> Result<Vec<ListenAddress>, String> {
    string_list(ListenAddress::parse)(value)
}

/// Reads `true` or `false`.
pub fn boolean(value: &TomlValue<'_, '_>) -> Result<bool, String> {
    value
        .value
        .as_bool()
        .ok_or_else(|| format!("expected true or false, found {}", value.kind_name()))
}

/// Reads an integer from `min` to `max`.
pub fn number(min: u64, max: u64) -> Bounded<u64> {
    Bounded::new(format!("{min} to {max}"), move |value| {
        let wrong = || format!("expected a number from {min} to {max}");
        let integer = value
            .value
            .as_integer()
            .ok_or_else(|| format!("{}, found {}", wrong(), value.kind_name()))?;
        let number = u64::from_str_radix(integer.as_str(), integer.radix()).map_err(|_| wrong())?;
        if (min..=max).contains(&number) { Ok(number) } else { Err(wrong()) }
    })
}

/// Reads a size within limits.
pub fn size(min: &'static str, max: &'static str) -> Bounded<ByteSize> {
    bounded_size(ByteSize::parse, min, max)
}

/// Reads `"auto"`, or a size from `min` to `max`.
pub fn auto_size(min: &'static str, max: &'static str) -> Bounded<AutoSize> {
    let fixed = size(min, max);
    Bounded::new(format!("`\"auto\"`, or {min} to {max}"), move |value| {
        match value.value.as_str() {
            Some(text) if text.eq_ignore_ascii_case("auto") => Ok(AutoSize::Auto),
            _ => fixed.parse(value).map(AutoSize::Fixed),
        }
    })
}

/// Reads bytes per second, from `min` to `max`.
pub fn rate(min: &'static str, max: &'static str) -> Bounded<ByteSize> {
    bounded_size(ByteSize::parse_rate, min, max)
}

fn bounded_size(
    parse: fn(&str) -> Result<ByteSize, String>,
    min: &'static str,
    max: &'static str,
) -> Bounded<ByteSize> {
    Bounded::new(format!("{min} to {max}"), move |value| {
        let bounds = ByteSize::parse(min)?..=ByteSize::parse(max)?;
        let is_valid = |text: &str| ByteSize::parse(text).is_ok_and(|size| bounds.contains(&size));
        let example = if is_valid("50MB") { "50MB" } else { min };
        let text = string(value).map_err(|_| {
            format!("expected a quoted size such as {example:?}, found {}", value.kind_name())
        })?;
        let size = parse(&text).map_err(|error| match is_valid("50MB") && is_valid("64KiB") {
            true => error,
            false => error.replace(SIZE_EXAMPLES, &format!("{example:?}")),
        })?;
        if bounds.contains(&size) {
            Ok(size)
        } else {
            Err(format!("expected a size from {min} to {max}"))
        }
    })
}

/// Reads a duration within limits.
pub fn span(min: &'static str, max: &'static str) -> Bounded<TimeSpan> {
    Bounded::new(format!("{min} to {max}"), move |value| {
        let span = TimeSpan::parse(&string(value).map_err(|_| {
            format!("expected a quoted duration such as \"5m\", found {}", value.kind_name())
        })?)?;
        let bounds = TimeSpan::parse(min)?..=TimeSpan::parse(max)?;
        if bounds.contains(&span) {
            Ok(span)
        } else {
            Err(format!("expected a duration from {min} to {max}"))
        }
    })
}

/// Reads a path, resolving a relative one against the configuration's directory.
pub fn path(value: &TomlValue<'_, '_>) -> Result<PathBuf, String> {
    let text = string(value)?;
    if text.is_empty() {
        return Err("expected a path".to_owned());
    }
    Ok(value.folder.join(text))
}

/// Reads one of a fixed set of keywords.
pub fn choice<T: Copy>(words: &'static [(&'static str, T)]) -> Bounded<T> {
    let all: Vec<String> = words.iter().map(|(word, _)| format!("{word:?}")).collect();
    let all = all.join(", ");
    Bounded::new(all.clone(), move |value| {
        let text = string(value)?;
        let lower = text.to_ascii_lowercase();
        let is_meant = |word: &str| word == lower || SYNONYMS.contains(&(lower.as_str(), word));
        if let Some((_, known)) = words.iter().find(|(word, _)| is_meant(word)) {
            return Ok(*known);
        }
        let hint = match nearest_name(&text, words.iter().map(|(word, _)| *word)) {
            Some(near) => format!("; did you mean {near:?}?"),
            None => String::new(),
        };
        Err(format!("{text:?} is not one of {all}{hint}"))
    })
}

/// Parses a host name.
pub fn hostname(text: &str) -> Result<Domain, String> {
    match Domain::parse(text) {
        Ok(name) if !name.is_literal() => Ok(name),
        _ => Err(format!("{text:?} is not a valid host name")),
    }
}

/// Parses an ASCII mail address with a domain name, which any MTA or CA can deliver to.
pub fn ascii_address(text: &str) -> Result<Address, String> {
    let address = Address::parse(text)
        .map_err(|error| format!("{text:?} is not a valid mail address: {error}"))?;
    match text.is_ascii() && !address.domain.is_literal() {
        true => Ok(address),
        false => Err(format!(
            "{text:?}: expected an ASCII address with a domain name, such as \"postmaster@example.org\""
        )),
    }
}

/// Parses a network.
pub fn network(text: &str) -> Result<IpNetwork, String> {
    text.parse().map_err(|error| format!("{text:?}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_bytes_per_second() {
        for text in ["10MB", "10MB/s", "10 mb/s"] {
            assert_eq!(ByteSize::parse_rate(text), Ok(ByteSize(10_000_000)));
        }
        for text in ["100Mb", "1Gb/s", "100Mbit/s", "10MB/h"] {
            assert!(ByteSize::parse_rate(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sizes_and_spans_print_what_they_read() {
        for text in ["50MB", "64KiB", "1GiB", "3B", "1TB"] {
            assert_eq!(ByteSize::parse(text).unwrap().to_string(), text);
        }
        assert_eq!(ByteSize::parse("50 mb"), Ok(ByteSize(50_000_000)));
        for (text, bytes) in [
            ("5G", 5 << 30),
            ("512Mi", 512 << 20),
            ("1.5Gi", 3 << 29),
            ("500m", 500 << 20),
            ("1.5GB", 1_500_000_000),
            ("0.25 KiB", 256),
        ] {
            assert_eq!(ByteSize::parse(text), Ok(ByteSize(bytes)), "{text}");
        }
        assert_eq!(TimeSpan::parse("1w"), TimeSpan::parse("7d"));
        for text in
            ["", "MB", "5", "5 parsecs", "-1MB", "99999999999TB", "1.500MB", "1,5GB", "1..GB"]
        {
            assert!(ByteSize::parse(text).is_err(), "{text}");
        }
        for text in ["30s", "5m", "1h30m", "500ms", "7d", "0s"] {
            assert_eq!(TimeSpan::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "5", "m", "5 minutes", "1.5h", "99999999999999999d"] {
            assert!(TimeSpan::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn addresses() {
        for text in ["*:25", "192.0.2.1:25", "[::1]:25", "unix:/run/x.sock", "systemd:imap"] {
            assert_eq!(ListenAddress::parse(text).unwrap().to_string(), text);
        }
        for text in ["25", ":25", "localhost:25", "*:99999", "unix:relative", "systemd:", "::1:25x"]
        {
            assert!(ListenAddress::parse(text).is_err(), "{text}");
        }
        let local = |text| ListenAddress::parse(text).unwrap().is_local();
        assert!(
            local("127.0.0.1:25")
                && local("[::1]:25")
                && local("unix:/x")
                && !local("*:25")
                && !local("10.0.0.1:1")
        );
    }
}
