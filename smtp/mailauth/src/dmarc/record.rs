//! DMARC record `_dmarc.DOMAIN` (RFC 9989 §4.7).

use crate::limits::RECORD_BYTES_MAX;

/// Requested disposition of mail that fails DMARC, in ascending order of strictness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DmarcPolicyAction {
    /// No special treatment.
    None,
    /// Treat as suspicious.
    Quarantine,
    /// Reject.
    Reject,
}

/// Alignment mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DmarcAlignment {
    /// Any domain of the same organisation.
    Relaxed,
    /// The identical domain only.
    Strict,
}

/// Public suffix flag (`psd=`): whether organisations register names below this domain, as below `org` or `co.uk`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublicSuffixFlag {
    /// A public suffix: each direct subdomain is an organisational domain.
    Yes,
    /// The domain is an organisational domain.
    No,
    /// Not specified, as in most records.
    Unspecified,
}

/// DMARC record. Tags that only RFC 7489 has (`pct`, `ri`, `rf`) are ignored like unknown ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DmarcRecord {
    /// Policy for the domain itself (`p=`).
    pub policy: DmarcPolicyAction,
    /// Policy for subdomains (`sp=`).
    pub subdomain_policy: DmarcPolicyAction,
    /// Policy for non-existent subdomains (`np=`).
    pub nonexistent_policy: DmarcPolicyAction,
    /// Test mode (`t=`): failing mail is to be treated one step less strictly.
    pub is_test: bool,
    /// Public suffix flag (`psd=`).
    pub public_suffix: PublicSuffixFlag,
    /// Alignment mode for DKIM (`adkim=`).
    pub dkim_alignment: DmarcAlignment,
    /// Alignment mode for SPF (`aspf=`).
    pub spf_alignment: DmarcAlignment,
    /// Recipients of aggregate reports (`rua=`).
    pub report_uris: Vec<Box<str>>,
}

/// Maximum number of report URIs read per record. RFC 9989 sets no limit, and allows receivers to
/// ignore some.
const REPORT_URIS_MAX: usize = 8;

impl DmarcRecord {
    /// True if a text is a DMARC record, valid or not.
    pub fn is_dmarc_record(text: &[u8]) -> bool {
        let text = text.trim_ascii_start();
        let Some(rest) = text.strip_prefix(b"v") else {
            return false;
        };
        let rest = rest.trim_ascii_start().strip_prefix(b"=");
        let rest = rest.map(|rest| rest.trim_ascii_start().strip_prefix(b"DMARC1"));
        matches!(rest, Some(Some(rest)) if matches!(rest.trim_ascii_start(), [] | [b';', ..]))
    }

    /// Parses a record. An invalid tag counts as missing (RFC 9989 §4.8), except for the policies (§4.10.1).
    pub fn parse(text: &[u8]) -> Option<DmarcRecord> {
        if !DmarcRecord::is_dmarc_record(text) || text.len() > RECORD_BYTES_MAX {
            return None;
        }
        let text = String::from_utf8_lossy(text);
        let tag = |name: &str| tag(&text, name);
        let reports_to = parse_report_uris(&text);
        let [policy, below, nonexistent] =
            ["p", "sp", "np"].map(|name| tag(name).map(DmarcPolicyAction::parse));
        let is_broken = [policy, below, nonexistent].contains(&Some(None));
        let [policy, below, nonexistent] = match is_broken {
            // A domain that asks for reports has begun to deploy DMARC.
            true if reports_to.is_empty() => return None,
            true => [DmarcPolicyAction::None; 3],
            false => {
                // RFC 9989 §4.7: the default is `p=none`.
                let policy = policy.flatten().unwrap_or(DmarcPolicyAction::None);
                let below = below.flatten().unwrap_or(policy);
                [policy, below, nonexistent.flatten().unwrap_or(below)]
            }
        };
        Some(DmarcRecord {
            policy,
            subdomain_policy: below,
            nonexistent_policy: nonexistent,
            is_test: matches!(tag("t"), Some("y" | "Y")),
            public_suffix: match tag("psd") {
                Some("y" | "Y") => PublicSuffixFlag::Yes,
                Some("n" | "N") => PublicSuffixFlag::No,
                _ => PublicSuffixFlag::Unspecified,
            },
            dkim_alignment: DmarcAlignment::parse(tag("adkim")),
            spf_alignment: DmarcAlignment::parse(tag("aspf")),
            report_uris: reports_to,
        })
    }
}

fn tag<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let tags = text.split(';').filter_map(|tag| tag.split_once('='));
    let mut named = tags.filter(|(tag, _)| tag.trim_ascii() == name);
    named.next().map(|(_, value)| value.trim_ascii())
}

/// Parses `rua=` of a DMARC record, or of a record that accepts reports for other domains (RFC 9990 §4).
pub fn parse_report_uris(record: &str) -> Vec<Box<str>> {
    let uris = tag(record, "rua").unwrap_or_default().split(',');
    let uris = uris.map(str::trim_ascii).filter(|uri| is_address(uri));
    uris.take(REPORT_URIS_MAX).map(Box::from).collect()
}

/// True for a `mailto:` URI with an address, optionally followed by a size limit.
fn is_address(uri: &str) -> bool {
    let scheme = uri.get(..7);
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case("mailto:"))
        && uri.contains('@')
        && uri.bytes().all(|byte| byte.is_ascii_graphic())
}

impl DmarcPolicyAction {
    fn parse(text: &str) -> Option<DmarcPolicyAction> {
        let all =
            [DmarcPolicyAction::None, DmarcPolicyAction::Quarantine, DmarcPolicyAction::Reject];
        let mut all = all.into_iter();
        all.find(|policy| policy.name().eq_ignore_ascii_case(text))
    }

    /// Returns the keyword used in DMARC records and results.
    pub fn name(self) -> &'static str {
        match self {
            DmarcPolicyAction::None => "none",
            DmarcPolicyAction::Quarantine => "quarantine",
            DmarcPolicyAction::Reject => "reject",
        }
    }

    /// Next less strict policy, for test mode (`t=y`, RFC 9989 §4.7).
    pub(crate) fn next_milder(self) -> DmarcPolicyAction {
        match self {
            DmarcPolicyAction::Reject => DmarcPolicyAction::Quarantine,
            DmarcPolicyAction::Quarantine | DmarcPolicyAction::None => DmarcPolicyAction::None,
        }
    }
}

impl DmarcAlignment {
    fn parse(text: Option<&str>) -> DmarcAlignment {
        match text {
            Some("s" | "S") => DmarcAlignment::Strict,
            _ => DmarcAlignment::Relaxed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rules of RFC 9989 §4.7 and §4.10.1.
    #[test]
    fn records() {
        use DmarcPolicyAction::{None as Nothing, Quarantine, Reject};
        for (text, policies) in [
            ("v=DMARC1; p=reject", Some([Reject; 3])),
            ("v = DMARC1 ;p = reject; sp=quarantine ;", Some([Reject, Quarantine, Quarantine])),
            ("v=DMARC1; p=none; sp=quarantine; np=reject", Some([Nothing, Quarantine, Reject])),
            ("v=DMARC1; np=reject; psd=y", Some([Nothing, Nothing, Reject])),
            ("v=DMARC1;p=REJECT;;x", Some([Reject; 3])),
            // Not a valid tag list by RFC 6376 §3.2, but such mistakes are common, and the domain wants protection.
            ("v=DMARC1; p=reject; p=none", Some([Reject; 3])),
            ("v=DMARC1", Some([Nothing; 3])),
            ("v=DMARC1; p=x", None),
            ("v=DMARC1; p=reject; sp=x", None),
            ("v=DMARC1; p=reject; np=x", None),
            ("v=DMARC1; p=x; rua=mailto:a@b.example", Some([Nothing; 3])),
            ("v=DMARC1; p=x; rua=https://b.example", None),
            ("v=DMARC10; p=none", None),
            ("v=dmarc1; p=none", None),
            ("p=none; v=DMARC1", None),
        ] {
            let parsed = DmarcRecord::parse(text.as_bytes());
            let found = parsed
                .map(|record| [record.policy, record.subdomain_policy, record.nonexistent_policy]);
            assert_eq!(found, policies, "{text}");
        }
    }

    #[test]
    fn what_else_it_says() {
        let text = "v=DMARC1; p=none; adkim=s; aspf=x; pct=x; t=y; psd=n; rua=mailto:a@b.example!10m, mailto:c@d.example,ftp:x";
        let record = DmarcRecord::parse(text.as_bytes()).unwrap();
        assert_eq!(record.dkim_alignment, DmarcAlignment::Strict);
        assert_eq!(record.spf_alignment, DmarcAlignment::Relaxed);
        assert!(record.is_test);
        assert_eq!(record.public_suffix, PublicSuffixFlag::No);
        let to: Vec<_> = record.report_uris.iter().map(|uri| &**uri).collect();
        assert_eq!(to, ["mailto:a@b.example!10m", "mailto:c@d.example"]);
        let usual = DmarcRecord::parse(b"v=DMARC1; p=none; t=x; psd=u").unwrap();
        assert!(!usual.is_test);
        assert_eq!(usual.public_suffix, PublicSuffixFlag::Unspecified);
    }
}
