//! Queries DNS block and allow lists, and interprets their answers.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use thiserror::Error;

use super::reverse_query_name;
use crate::{
    DnsName,
    resolve::{LookupError, QueryType, Resolve},
};

/// DNS blocklist or allowlist with its configured weights.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsList {
    /// Zone of the list.
    pub zone: DnsName,
    /// Weight of each return code; negative for an allowlist. Other codes in `127.0.0.0/8` get
    /// `default_weight`.
    pub weights: BTreeMap<Ipv4Addr, i32>,
    /// Weight of codes missing from `weights`. `None` if they do not count as listings.
    pub default_weight: Option<i32>,
}

/// Result of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsListStatus {
    /// The address or domain is listed.
    Listed {
        /// Sum of the weights of all codes.
        weight: i32,
        /// Return codes.
        codes: Vec<Ipv4Addr>,
    },
    /// The address or domain is not listed.
    NotListed,
}

/// Query failure; the listing status is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DnsListError {
    /// The DNS lookup failed.
    #[error("cannot query the DNS list: {0}")]
    LookupFailed(LookupError),
    /// The list refused the query (127.255.255.0/24): too many queries, a public resolver, or a
    /// wrong zone name.
    #[error("the DNS list refused the query ({0})")]
    Refused(Ipv4Addr),
    /// The response is not a valid list code (RFC 5782 §2.1), as when an abandoned zone's new owner
    /// answers every query.
    #[error("the DNS list returned the invalid code {0}: the list may have been discontinued")]
    InvalidAnswer(Ipv4Addr),
    /// Domain and zone together are too long for a DNS name.
    #[error("the name is too long for a DNS list query")]
    NameTooLong,
}

/// Queries a list for an address.
pub async fn check_address(
    resolver: &dyn Resolve,
    list: &DnsList,
    address: IpAddr,
) -> Result<DnsListStatus, DnsListError> {
    look_up(resolver, list, &reverse_query_name(address, list.zone.as_str())).await
}

/// Queries a list for a domain (RFC 5782 §3).
pub async fn check_domain(
    resolver: &dyn Resolve,
    list: &DnsList,
    domain: &DnsName,
) -> Result<DnsListStatus, DnsListError> {
    look_up(resolver, list, &format!("{domain}.{}", list.zone)).await
}

async fn look_up(
    resolver: &dyn Resolve,
    list: &DnsList,
    query: &str,
) -> Result<DnsListStatus, DnsListError> {
    let query = DnsName::parse(query).map_err(|_| DnsListError::NameTooLong)?;
    match resolver.lookup(&query, QueryType::A).await {
        Ok(answer) => list.interpret_answer(answer.addresses()),
        Err(error) if error.is_not_found() => Ok(DnsListStatus::NotListed),
        Err(error) => Err(DnsListError::LookupFailed(error)),
    }
}

impl DnsList {
    /// Interprets the return codes of a list.
    pub fn interpret_answer(
        &self,
        answer: impl Iterator<Item = IpAddr>,
    ) -> Result<DnsListStatus, DnsListError> {
        let mut codes = Vec::new();
        for address in answer {
            let IpAddr::V4(code) = address else { continue };
            match code.octets() {
                // RFC 5782 §5: lists never list 127.0.0.1, so this answer comes from a resolver or a parked zone.
                // 127.255.255.x means that the list refuses to answer.
                [127, 0, 0, 1] | [127, 0, 0, 0] => return Err(DnsListError::InvalidAnswer(code)),
                [127, 255, 255, _] => return Err(DnsListError::Refused(code)),
                [127, ..] => codes.push(code),
                _ => return Err(DnsListError::InvalidAnswer(code)),
            }
        }
        let weight_of = |code: &Ipv4Addr| self.weights.get(code).copied().or(self.default_weight);
        let weights: Vec<i32> = codes.iter().filter_map(weight_of).collect();
        codes.retain(|code| weight_of(code).is_some());
        match weights.is_empty() {
            true => Ok(DnsListStatus::NotListed),
            false => Ok(DnsListStatus::Listed {
                weight: weights.into_iter().fold(0, i32::saturating_add),
                codes,
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(default: Option<i32>) -> DnsList {
        DnsList {
            zone: DnsName::parse("bl.test").unwrap(),
            weights: [([127, 0, 0, 2].into(), 10), ([127, 0, 0, 4].into(), 3)].into(),
            default_weight: default,
        }
    }

    #[test]
    fn what_answers_mean() {
        let listed = |weight, codes: &[[u8; 4]]| {
            let codes = codes.iter().map(|code| Ipv4Addr::from(*code)).collect();
            Ok(DnsListStatus::Listed { weight, codes })
        };
        let refused = Err(DnsListError::Refused([127, 255, 255, 254].into()));
        let no_list = |ip: [u8; 4]| Err(DnsListError::InvalidAnswer(ip.into()));
        for (answers, default, expected) in [
            (vec![[127, 0, 0, 2]], None, listed(10, &[[127, 0, 0, 2]])),
            (
                vec![[127, 0, 0, 2], [127, 0, 0, 4]],
                None,
                listed(13, &[[127, 0, 0, 2], [127, 0, 0, 4]]),
            ),
            (vec![[127, 0, 0, 9]], None, Ok(DnsListStatus::NotListed)),
            (vec![[127, 0, 0, 9]], Some(1), listed(1, &[[127, 0, 0, 9]])),
            (vec![[127, 0, 1, 2]], Some(-5), listed(-5, &[[127, 0, 1, 2]])),
            (vec![[127, 0, 0, 2], [127, 255, 255, 254]], Some(1), refused),
            (vec![[127, 0, 0, 1]], Some(1), no_list([127, 0, 0, 1])),
            (vec![[203, 0, 113, 9]], Some(1), no_list([203, 0, 113, 9])),
        ] {
            let read = list(default).interpret_answer(answers.iter().map(|ip| IpAddr::from(*ip)));
            assert_eq!(read, expected, "{answers:?}");
        }
    }
}
