//! Storage of TLS results in the cluster's report table, until the day's report is sent.
//!
//! Each front end writes one entry per domain and day:
//!
//! ```text
//! key:   't'  day (4 bytes, big-endian: days since 1970, UTC)  bucket (1 byte)  domain  0  writer (8 bytes, big-endian)
//! value: version (1)  DomainTlsResults as JSON, gzipped
//! ```
//!
//! An entry holds everything that the front end has counted that day, and is overwritten as the
//! counts grow, so writes are idempotent. The report sender scans a day bucket by bucket
//! ([`key_prefix`]) and merges all writers' entries for each domain. A day is complete
//! [`COMPLETE_AFTER`] its end.

use std::{
    io::{Read as _, Write as _},
    time::Duration,
};

use aws_lc_rs::digest::{SHA256, digest};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use mailrook_dns::DnsName;

use super::{DomainTlsResults, REPORT_BYTES_MAX};

/// Maximum interval between two writes of a front end's TLS results.
pub const WRITE_INTERVAL: Duration = Duration::from_secs(600);

/// Delay after midnight until all of the day's TLS results are written, even after a short outage
/// of the store.
pub const COMPLETE_AFTER: Duration = Duration::from_secs(3_600);

/// Retention of stored TLS results after their day has ended. A failed report is retried for a day
/// or two.
pub const RETENTION: Duration = Duration::from_secs(3 * 86_400);

/// Maximum size of a table entry with TLS results: a few hundred distinct failures. Sixteen entries
/// fit in one store command.
pub const VALUE_BYTES_MAX: usize = 16 << 10;

const KEY_PREFIX: u8 = b't';
const VERSION: u8 = 1;
const DAY: u64 = 86_400;

/// Table key of one front end's TLS results for a domain and day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsResultsKey {
    /// Days since 1970, UTC.
    pub day: u32,
    /// Domain that the results are about.
    pub domain: DnsName,
    /// Front end that wrote the entry.
    pub writer: u64,
}

/// Converts a Unix time in seconds to the number of days since 1970.
pub fn day_number(unix: u64) -> u32 {
    u32::try_from(unix / DAY).unwrap_or(u32::MAX)
}

/// Start of a day, in seconds since 1970.
pub fn day_start(day: u32) -> u64 {
    u64::from(day) * DAY
}

/// Key prefix of one bucket of a day's TLS results. Every `u8` value is a valid bucket.
pub fn key_prefix(day: u32, bucket: u8) -> Vec<u8> {
    let mut prefix = vec![KEY_PREFIX];
    prefix.extend(day.to_be_bytes());
    prefix.push(bucket);
    prefix
}

fn domain_bucket(domain: &DnsName) -> u8 {
    digest(&SHA256, domain.as_str().as_bytes()).as_ref()[0]
}

impl TlsResultsKey {
    /// Encodes the key for the table.
    pub fn encode(&self) -> Vec<u8> {
        let mut key = key_prefix(self.day, domain_bucket(&self.domain));
        key.extend(self.domain.as_str().as_bytes());
        key.push(0);
        key.extend(self.writer.to_be_bytes());
        key
    }

    /// Parses a key; `None` for keys of other kinds.
    pub fn parse(key: &[u8]) -> Option<TlsResultsKey> {
        let (&KEY_PREFIX, rest) = key.split_first()? else {
            return None;
        };
        let (day, rest) = rest.split_first_chunk::<4>()?;
        let (_bucket, rest) = rest.split_first()?;
        let (rest, writer) = rest.split_last_chunk::<8>()?;
        let domain = std::str::from_utf8(rest.strip_suffix(&[0])?).ok()?;
        Some(TlsResultsKey {
            day: u32::from_be_bytes(*day),
            domain: DnsName::parse(domain).ok()?,
            writer: u64::from_be_bytes(*writer),
        })
    }
}

impl DomainTlsResults {
    /// Encodes the results for the table. If they are too large, the hosts and addresses of
    /// failures are dropped first, then the policy strings.
    pub fn to_stored(&self) -> Vec<u8> {
        let whole = encode(self);
        if whole.len() <= VALUE_BYTES_MAX {
            return whole;
        }
        let coarse = self.without_details();
        let encoded = encode(&coarse);
        if encoded.len() <= VALUE_BYTES_MAX {
            return encoded;
        }
        encode(&coarse.without_texts())
    }

    /// Decodes a value; `None` if it is damaged or from a later version.
    pub fn from_stored(value: &[u8]) -> Option<DomainTlsResults> {
        let (&VERSION, json) = value.split_first()? else {
            return None;
        };
        let mut text = Vec::new();
        let limit = REPORT_BYTES_MAX as u64;
        let read = GzDecoder::new(json).take(limit).read_to_end(&mut text);
        read.ok()?;
        serde_json::from_slice(&text).ok()
    }
}

fn encode(results: &DomainTlsResults) -> Vec<u8> {
    let json = serde_json::to_vec(results).expect("results contain only strings and numbers");
    let mut encoder = GzEncoder::new(vec![VERSION], Compression::default());
    let written = encoder.write_all(&json).and_then(|()| encoder.finish());
    written.expect("writing to a Vec cannot fail")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tlsrpt::{POLICIES_MAX, ReportedTlsPolicy, TlsResultType, TlsSessionResult};

    fn name(text: &str) -> DnsName {
        DnsName::parse(text).unwrap()
    }

    fn session(
        policy: ReportedTlsPolicy,
        mx: &str,
        failure: Option<TlsResultType>,
    ) -> TlsSessionResult {
        TlsSessionResult {
            policy,
            failure,
            sending_ip: None,
            mx: Some(name(mx)),
            receiving_ip: None,
            reason: failure.map(|_| format!("what {mx} said")),
        }
    }

    #[test]
    fn keys_are_read_as_they_were_written() {
        let key = TlsResultsKey {
            day: day_number(1_700_000_000),
            domain: name("example.org"),
            writer: 7,
        };
        let encoded = key.encode();
        assert_eq!(TlsResultsKey::parse(&encoded), Some(key.clone()));
        assert!(encoded.starts_with(&key_prefix(key.day, domain_bucket(&key.domain))));
        assert!(day_start(key.day) <= 1_700_000_000 && day_start(key.day + 1) > 1_700_000_000);
        for other in [&b"d"[..], b"t", &encoded[..12], b""] {
            assert_eq!(TlsResultsKey::parse(other), None);
        }
    }

    #[test]
    fn results_come_back_and_are_merged() {
        let mut results = DomainTlsResults::default();
        let policy = || ReportedTlsPolicy::no_policy(name("example.org"));
        results.add(session(policy(), "mx.example.org", None));
        results.add(session(policy(), "mx.example.org", Some(TlsResultType::CertificateExpired)));
        let stored = results.to_stored();
        let mut back = DomainTlsResults::from_stored(&stored).unwrap();
        assert_eq!(back, results);
        back.merge(results);
        let summary = back.into_policies()[0].summary;
        let counts = (summary.total_successful_session_count, summary.total_failure_session_count);
        assert_eq!(counts, (2, 2));
        assert_eq!(DomainTlsResults::from_stored(&[2, 0]), None);
        assert_eq!(DomainTlsResults::from_stored(&stored[..20]), None);
    }

    /// An attacker who chooses policies and failures fills no more than the bound.
    #[test]
    fn a_value_is_bounded_and_loses_no_count() {
        let mut results = DomainTlsResults::default();
        for n in 0..POLICIES_MAX {
            // Incompressible text.
            let noise: String = (0..2_000)
                .map(|m| {
                    format!("{:02x}", digest(&SHA256, format!("{n} {m}").as_bytes()).as_ref()[0])
                })
                .collect();
            let mut policy = ReportedTlsPolicy::no_policy(name("example.org"));
            policy.policy_string = vec![noise.clone(), n.to_string()];
            for mx in 0..40 {
                let mx = format!("mx{mx}-{n}.{}.test", &noise[..60]);
                results.add(session(policy.clone(), &mx, Some(TlsResultType::ValidationFailure)));
            }
        }
        let stored = results.to_stored();
        assert!(stored.len() <= VALUE_BYTES_MAX, "{}", stored.len());
        let policies = DomainTlsResults::from_stored(&stored).unwrap().into_policies();
        let counts = policies.iter().map(|one| one.summary.total_failure_session_count);
        assert_eq!(counts.sum::<u64>(), 40 * POLICIES_MAX as u64);
    }
}
