//! Resolves hosts named in the configuration as the C library does: hosts(5) first, then DNS with
//! the search list of resolv.conf(5).
//!
//! An internal zone fails validation just like a forged answer. A bogus answer is therefore used
//! only if all its addresses are private and the host has never had a secure answer. Corrupting the
//! signatures of a public or signed host must not disable DANE for it.

use std::{collections::HashSet, net::IpAddr, path::Path, sync::Arc, time::Duration};

use parking_lot::Mutex;

use super::{
    AddressLookups, DnsAnswer, DnssecStatus, LookupError, LookupResult, QueryType, RecordData,
    Resolver, lookup_addresses,
};
use crate::DnsName;

/// Maximum number of domains used from the search list.
const SEARCH_DOMAINS_MAX: usize = 8;

/// Looks up a configured host. `hosts_file` and `search_file` are read on every call.
/// `signed_hosts` records the hosts that have had a secure answer.
pub(super) async fn lookup(
    resolver: &Resolver,
    name: &DnsName,
    hosts_file: &Path,
    search_file: &Path,
    signed_hosts: &Mutex<HashSet<DnsName>>,
) -> AddressLookups {
    let listed = hosts_entries(&read(hosts_file).await, name);
    if !listed.is_empty() {
        return unvalidated(name, &listed);
    }
    if signed_hosts.lock().contains(name) {
        return lookup_addresses(resolver, name).await;
    }
    // Result of the first candidate that is neither found nor proven absent.
    let mut failed = None;
    for candidate in candidates(name, &read(search_file).await) {
        let lookups = lookup_addresses(resolver, &candidate).await;
        if lookups.iter().all(is_not_found) {
            continue;
        }
        let addresses = match lookups.iter().any(Result::is_ok) {
            true if failed.is_none() && candidate == *name => {
                let mut answers = lookups.iter().flatten();
                if answers.any(|answer| answer.security == DnssecStatus::Secure) {
                    signed_hosts.lock().insert(candidate);
                }
                return lookups;
            }
            true if failed.is_none() && !lookups.contains(&Err(LookupError::Bogus)) => {
                return unvalidated(name, &addresses(&lookups));
            }
            true => addresses(&lookups),
            false => {
                let (v4, v6) = tokio::join!(
                    resolver.lookup_unvalidated(&candidate, QueryType::A),
                    resolver.lookup_unvalidated(&candidate, QueryType::Aaaa)
                );
                addresses(&[v4, v6])
            }
        };
        if !addresses.is_empty() && addresses.iter().all(is_private) {
            return unvalidated(name, &addresses);
        }
        let is_final = !addresses.is_empty() || lookups.contains(&Err(LookupError::Timeout));
        failed.get_or_insert(lookups);
        if is_final {
            break;
        }
    }
    failed.unwrap_or_else(|| {
        let security = DnssecStatus::Indeterminate;
        [(); 2].map(|()| Err(LookupError::NxDomain { security }))
    })
}

/// Reads a file, treating an unreadable one as empty, as the C library does.
async fn read(file: &Path) -> String {
    let bytes = tokio::fs::read(file).await.unwrap_or_default();
    String::from_utf8_lossy(&bytes).into_owned()
}

fn hosts_entries(hosts: &str, name: &DnsName) -> Vec<IpAddr> {
    let entry = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?;
        let is_name = |word: &str| word.trim_end_matches('.').eq_ignore_ascii_case(name.as_str());
        words.any(is_name).then(|| address.parse().ok())?
    };
    hosts.lines().filter_map(entry).collect()
}

/// Returns the names to try, in order. A name containing a dot is first tried unchanged.
fn candidates(name: &DnsName, resolv_conf: &str) -> Vec<DnsName> {
    // The last `search` or `domain` line wins.
    let line = resolv_conf.lines().rev().find_map(|line| {
        let mut words = line.split(['#', ';']).next()?.split_whitespace();
        matches!(words.next()?, "search" | "domain").then_some(words)
    });
    let domains = line.into_iter().flatten().take(SEARCH_DOMAINS_MAX);
    let mut names: Vec<DnsName> =
        domains.filter_map(|domain| DnsName::parse(&format!("{name}.{domain}")).ok()).collect();
    match name.as_str().contains('.') || name.as_str() == "localhost" {
        true => names.insert(0, name.clone()),
        false => names.push(name.clone()),
    }
    names
}

fn is_not_found(lookup: &LookupResult) -> bool {
    lookup.as_ref().is_err_and(LookupError::is_not_found)
}

fn addresses(lookups: &AddressLookups) -> Vec<IpAddr> {
    let answers = lookups.iter().flatten();
    answers.flat_map(|answer| answer.addresses()).collect()
}

/// True for addresses that the Internet does not route (RFC 1918, RFC 4193, RFC 6598, loopback).
fn is_private(address: &IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            v4.is_private() || v4.is_loopback() || matches!(v4.octets(), [100, 64..=127, ..])
        }
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unique_local(),
    }
}

/// Builds answers without a DNSSEC status, so that DANE does not apply.
fn unvalidated(name: &DnsName, addresses: &[IpAddr]) -> AddressLookups {
    let security = DnssecStatus::Indeterminate;
    [true, false].map(|is_v4| {
        let family = addresses.iter().filter(|ip| ip.is_ipv4() == is_v4);
        let records: Vec<RecordData> = family
            .map(|ip| match *ip {
                IpAddr::V4(ip) => RecordData::A(ip),
                IpAddr::V6(ip) => RecordData::Aaaa(ip),
            })
            .collect();
        if records.is_empty() {
            return Err(LookupError::NoData { security });
        }
        Ok(Arc::new(DnsAnswer {
            records,
            canonical_name: name.clone(),
            security,
            ttl: Duration::ZERO,
        }))
    })
}
