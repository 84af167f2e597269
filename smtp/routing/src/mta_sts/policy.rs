//! Policy file (RFC 8461 §3.2).

use std::{fmt, time::Duration};

use mailrook_dns::DnsName;
use thiserror::Error;

use super::fetch::POLICY_BYTES_MAX;

/// Maximum `max_age` (RFC 8461 §3.2: about a year).
pub const MAX_AGE_MAX: Duration = Duration::from_secs(31_557_600);

/// Maximum number of `mx` patterns per policy. Real policies have up to a dozen.
pub const MX_PATTERNS_MAX: usize = 256;

/// Mode of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MtaStsMode {
    /// Mail is only sent to hosts that satisfy the policy.
    Enforce,
    /// Failures are reported, but mail is still delivered.
    Testing,
    /// The domain has no policy, or has withdrawn it.
    None,
}

/// MTA-STS policy of a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MtaStsPolicy {
    /// Mode, such as enforced or testing.
    pub mode: MtaStsMode,
    /// Patterns of the permitted MX hosts. Not empty, unless the mode is `none`.
    pub mx: Vec<MxPattern>,
    /// Time for which the policy may be cached.
    pub max_age: Duration,
}

/// Host name, or a wildcard for one label.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MxPattern {
    name: DnsName,
    is_wildcard: bool,
}

/// Error in a policy file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MtaStsPolicyError {
    /// The policy file is not valid text, or is too long.
    #[error("the policy is not text, or exceeds {POLICY_BYTES_MAX} bytes")]
    NoText,
    /// Line without a colon.
    #[error("line {0} is not of the form \"key: value\"")]
    BadLine(usize),
    /// Missing or unknown version.
    #[error("the policy does not begin with \"version: STSv1\"")]
    Version,
    /// Missing or unknown mode.
    #[error("mode must be enforce, testing or none")]
    Mode,
    /// Missing or invalid `max_age`.
    #[error("max_age must be a number of seconds")]
    MaxAge,
    /// No `mx` line, too many, or an invalid name.
    #[error("the policy lists no mx hosts, or too many")]
    Mx,
}

impl MtaStsPolicy {
    /// Parses a policy file.
    pub fn parse(bytes: &[u8]) -> Result<MtaStsPolicy, MtaStsPolicyError> {
        if bytes.len() > POLICY_BYTES_MAX {
            return Err(MtaStsPolicyError::NoText);
        }
        let text = std::str::from_utf8(bytes).map_err(|_| MtaStsPolicyError::NoText)?;
        let (mut version, mut mode, mut max_age) = (None, None, None);
        let mut mx = Vec::new();
        for (i, line) in text.lines().enumerate() {
            let line = line.trim_matches([' ', '\t']);
            if line.is_empty() {
                continue;
            }
            let (key, value) = line.split_once(':').ok_or(MtaStsPolicyError::BadLine(i + 1))?;
            let (key, value) = (key.trim_end(), value.trim_matches([' ', '\t']));
            match key {
                "mx" if mx.len() == MX_PATTERNS_MAX => return Err(MtaStsPolicyError::Mx),
                "mx" => mx.push(MxPattern::parse(value).ok_or(MtaStsPolicyError::Mx)?),
                // RFC 8461 §3.2: for a repeated key, the first value applies.
                "version" => _ = version.get_or_insert(value),
                "mode" => _ = mode.get_or_insert(value),
                "max_age" => _ = max_age.get_or_insert(value),
                _ => {}
            }
        }
        if version != Some("STSv1") {
            return Err(MtaStsPolicyError::Version);
        }
        let mode = match mode {
            Some("enforce") => MtaStsMode::Enforce,
            Some("testing") => MtaStsMode::Testing,
            Some("none") => MtaStsMode::None,
            _ => return Err(MtaStsPolicyError::Mode),
        };
        if mx.is_empty() && mode != MtaStsMode::None {
            return Err(MtaStsPolicyError::Mx);
        }
        let seconds = max_age.ok_or(MtaStsPolicyError::MaxAge)?;
        Ok(MtaStsPolicy {
            mode,
            mx,
            max_age: parse_seconds(seconds).ok_or(MtaStsPolicyError::MaxAge)?.min(MAX_AGE_MAX),
        })
    }

    /// True if the host matches an `mx` pattern of the policy (RFC 8461 §4.1).
    pub fn matches(&self, host: &DnsName) -> bool {
        self.mx.iter().any(|pattern| pattern.matches(host))
    }
}

/// Parses up to ten digits (RFC 8461 §3.2).
fn parse_seconds(text: &str) -> Option<Duration> {
    let is_number = (1..=10).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_digit());
    let seconds = is_number.then(|| text.parse().ok())??;
    Some(Duration::from_secs(seconds))
}

/// Writes the policy in the format that `parse` reads.
impl fmt::Display for MtaStsPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = match self.mode {
            MtaStsMode::Enforce => "enforce",
            MtaStsMode::Testing => "testing",
            MtaStsMode::None => "none",
        };
        writeln!(f, "version: STSv1\nmode: {mode}")?;
        for pattern in &self.mx {
            writeln!(f, "mx: {pattern}")?;
        }
        writeln!(f, "max_age: {}", self.max_age.as_secs())
    }
}

impl MxPattern {
    fn parse(text: &str) -> Option<MxPattern> {
        let (name, is_wildcard) = match text.strip_prefix("*.") {
            Some(rest) => (rest, true),
            None => (text, false),
        };
        let name = DnsName::parse(name).ok()?;
        Some(MxPattern { name, is_wildcard })
    }

    /// True if the host matches. The wildcard stands for exactly one label.
    pub fn matches(&self, host: &DnsName) -> bool {
        match self.is_wildcard {
            true => host.parent().is_some_and(|parent| parent == self.name),
            false => *host == self.name,
        }
    }
}

impl fmt::Display for MxPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let star = if self.is_wildcard { "*." } else { "" };
        write!(f, "{star}{}", self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Example of RFC 8461 §3.2.
    const EXAMPLE: &str = "version: STSv1\r\nmode: enforce\r\nmx: mail.example.com\r\n\
        mx: *.example.net\r\nmx: backupmx.example.com\r\nmax_age: 604800\r\n";

    #[test]
    fn the_rfcs_example() {
        let policy = MtaStsPolicy::parse(EXAMPLE.as_bytes()).unwrap();
        assert_eq!(policy.mode, MtaStsMode::Enforce);
        assert_eq!(policy.max_age, Duration::from_secs(604_800));
        for (host, matches) in [
            ("mail.example.com", true),
            ("MAIL.Example.com", true),
            ("backupmx.example.com", true),
            ("mx1.example.net", true),
            ("example.net", false),
            ("a.b.example.net", false),
            ("evilexample.net", false),
            ("other.example.com", false),
        ] {
            assert_eq!(policy.matches(&DnsName::parse(host).unwrap()), matches, "{host}");
        }
        assert_eq!(MtaStsPolicy::parse(policy.to_string().as_bytes()), Ok(policy));
    }

    #[test]
    fn what_is_no_policy() {
        let with = |from: &str, to: &str| MtaStsPolicy::parse(EXAMPLE.replace(from, to).as_bytes());
        assert_eq!(with("STSv1", "STSv2"), Err(MtaStsPolicyError::Version));
        assert_eq!(with("enforce", "force"), Err(MtaStsPolicyError::Mode));
        assert_eq!(with("604800", "-1"), Err(MtaStsPolicyError::MaxAge));
        assert_eq!(with("604800", "12345678901"), Err(MtaStsPolicyError::MaxAge));
        assert_eq!(with("max_age", "maxage"), Err(MtaStsPolicyError::MaxAge));
        assert_eq!(with("mail.example.com", "a b"), Err(MtaStsPolicyError::Mx));
        assert_eq!(with("mx:", "host:"), Err(MtaStsPolicyError::Mx));
        assert_eq!(with("mode: enforce", "mode"), Err(MtaStsPolicyError::BadLine(2)));
        let html = MtaStsPolicy::parse(b"<!doctype html>\n<html></html>");
        assert_eq!(html, Err(MtaStsPolicyError::BadLine(1)));
        assert_eq!(MtaStsPolicy::parse(b"\xff"), Err(MtaStsPolicyError::NoText));
        assert_eq!(
            MtaStsPolicy::parse(&vec![b'\n'; POLICY_BYTES_MAX + 1]),
            Err(MtaStsPolicyError::NoText)
        );
    }

    #[test]
    fn what_may_be_otherwise() {
        let lines = "version:STSv1\nmode:none\nmode: enforce\nmax_age: 9999999999\nnew: thing";
        let policy = MtaStsPolicy::parse(lines.as_bytes()).unwrap();
        assert_eq!((policy.mode, policy.max_age), (MtaStsMode::None, MAX_AGE_MAX));
        assert!(policy.mx.is_empty());
    }
}
