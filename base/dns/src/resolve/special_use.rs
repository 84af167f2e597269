//! Special-use domain names, which are answered without a query (RFC 6761 §6, RFC 7686 §2).

use std::{
    net::{Ipv4Addr, Ipv6Addr},
    sync::Arc,
    time::Duration,
};

use super::{DnsAnswer, DnssecStatus, LookupError, LookupResult, QueryType, RecordData};
use crate::DnsName;

/// TTL of these fixed answers.
const TTL: Duration = Duration::from_secs(86_400);

/// Answer for a special-use name; `None` for all others.
pub(super) fn special_use_answer(name: &DnsName, kind: QueryType) -> Option<LookupResult> {
    let security = DnssecStatus::Indeterminate;
    let top = name.as_str().rsplit('.').next().unwrap_or_default();
    let data = match (top, kind) {
        ("invalid" | "onion", _) => return Some(Err(LookupError::NxDomain { security })),
        ("localhost", QueryType::A) => RecordData::A(Ipv4Addr::LOCALHOST),
        ("localhost", QueryType::Aaaa) => RecordData::Aaaa(Ipv6Addr::LOCALHOST),
        ("localhost", _) => return Some(Err(LookupError::NoData { security })),
        ("arpa", QueryType::Ptr) if is_loopback(name) => {
            RecordData::Ptr(DnsName::parse("localhost").ok()?)
        }
        _ => return None,
    };
    Some(Ok(Arc::new(DnsAnswer {
        records: vec![data],
        canonical_name: name.clone(),
        security,
        ttl: TTL,
    })))
}

fn is_loopback(name: &DnsName) -> bool {
    let name = name.as_str();
    let v6 = name.strip_prefix("1.0.0.").and_then(|rest| rest.strip_suffix(".ip6.arpa"));
    name.ends_with(".127.in-addr.arpa")
        || v6.is_some_and(|rest| rest.len() == 57 && rest.bytes().all(|b| matches!(b, b'0' | b'.')))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_known_without_asking() {
        let v6 = format!("1.{}ip6.arpa", "0.".repeat(31));
        for (name, kind, expected) in [
            ("localhost", QueryType::A, "A(127.0.0.1)"),
            ("a.localhost", QueryType::Aaaa, "Aaaa(::1)"),
            ("localhost", QueryType::Mx, "none"),
            ("a.invalid", QueryType::Mx, "none"),
            ("a.onion", QueryType::A, "none"),
            ("1.0.0.127.in-addr.arpa", QueryType::Ptr, "Ptr(DnsName(\"localhost\"))"),
            (&v6, QueryType::Ptr, "Ptr(DnsName(\"localhost\"))"),
            ("2.0.0.192.in-addr.arpa", QueryType::Ptr, "asked"),
            ("example.test", QueryType::A, "asked"),
        ] {
            let known = special_use_answer(&DnsName::parse(name).unwrap(), kind);
            let said = match known {
                None => "asked".to_owned(),
                Some(Ok(answer)) => format!("{:?}", answer.records[0]),
                Some(Err(_)) => "none".to_owned(),
            };
            assert_eq!(said, expected, "{name}");
        }
    }
}
