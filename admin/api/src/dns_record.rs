//! DNS records that a domain should publish.

use serde::{Deserialize, Serialize};

use crate::Finding;

/// A DNS record to publish.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DnsRecord {
    /// Fully qualified name, without the trailing dot.
    pub name: String,
    /// Record type: `MX`, `TXT` or `SRV`.
    pub kind: String,
    /// Value in zone file syntax, except that TXT values are unquoted.
    pub value: String,
    /// Human-readable purpose of the record.
    pub purpose: String,
}

/// Comparison of the records that a domain should publish with those found in DNS.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DnsCheck {
    pub records: Vec<CheckedDnsRecord>,
    /// Findings of `mailrook doctor` about the domain's DNS, the worst first.
    pub findings: Vec<Finding>,
}

/// A record to publish, with the records that are actually published for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct CheckedDnsRecord {
    pub expected: DnsRecord,
    /// Published values with the same name, type and purpose. SRV values omit priority and weight.
    pub published: Vec<String>,
    pub verdict: DnsVerdict,
    /// Explanation of the verdict, such as the lookup error.
    pub note: Option<String>,
}

/// Result of comparing one record with the DNS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DnsVerdict {
    /// The suggested value is published.
    Matches,
    /// A different value is published, and the checks found no problem with it.
    Differs,
    /// The published records fail a check.
    Wrong,
    /// The DNS has no such record.
    Missing,
    /// A lookup failed, or a different value is published and no check can evaluate it.
    Unknown,
}

/// Formats the records as a zone file fragment, with each purpose as a comment above its records.
pub fn zone_text(records: &[DnsRecord]) -> String {
    let width = records.iter().map(|record| record.name.len()).max();
    let width = width.unwrap_or(0) + 1;
    let mut text = String::new();
    let mut purpose = "";
    for record in records {
        if record.purpose != purpose {
            purpose = &record.purpose;
            text += &format!("; {purpose}\n");
        }
        let name = format!("{}.", record.name);
        let value = match record.kind.as_str() {
            "TXT" => quoted(&record.value),
            _ => record.value.clone(),
        };
        text += &format!("{name:width$} IN {:3} {value}\n", record.kind);
    }
    text
}

/// Splits a TXT value into quoted strings of at most 255 octets (RFC 1035 §3.3.14). The values are
/// ASCII and contain no quotes.
pub fn quoted(text: &str) -> String {
    let strings = text.as_bytes().chunks(255);
    let strings = strings.map(|string| format!("\"{}\"", String::from_utf8_lossy(string)));
    strings.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_several_strings() {
        assert_eq!(quoted(&"a".repeat(256)), format!("\"{}\" \"a\"", "a".repeat(255)));
    }
}
