//! Layout of counts and due reports in [`REPORTS`]. Numbers are big-endian.
//!
//! | key | value |
//! |---|---|
//! | `s`, topic, day (4), slot (1), domain | due report of a domain, with its [`ReportLease`] |
//! | `p`, day (4), domain, 0, writer (8), number (4) | *page*: DMARC results of a domain, counted by one front end over some minutes |
//! | `t` … | TLS results, as described in [`storage`] |
//!
//! The topic is `d` for DMARC and `t` for TLS. A DMARC report's entry is written with its first
//! page; a TLS report's entry is written when a front end claims the report. Each page is written
//! under a unique key, so retries are idempotent. Values start with a version number. Pages are
//! JSON, so later versions can add fields; large pages are compressed and use a separate version
//! number.

use std::{cmp::Reverse, io::Read};

use flate2::read::GzDecoder;
use mailrook_dns::DnsName;
use mailrook_routing::tlsrpt::storage::{self, TlsResultsKey};
use mailrook_shared_state::{Codec, Table, table_ids::REPORTS};
use mailrook_types::Timestamp;

use crate::{
    day::UtcDay,
    dmarc::DmarcCounts,
    gzip::compress,
    settings::{PAGE_BYTES_MAX, SLOT_COUNT},
};

/// Encoded rows of all kinds. Pages are decoded on a blocking thread, and leases are compared as
/// they were read.
pub(crate) const ROWS: Table<Vec<u8>> = Table::new(REPORTS, Codec::BYTES);

/// Kind of report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum ReportTopic {
    /// DMARC results for mail that has the domain in `From`.
    Dmarc,
    /// TLS results for connections to the domain's MX hosts.
    Tls,
}

/// Aggregate report that is due for one domain and one day.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct DueReport {
    pub(crate) topic: ReportTopic,
    pub(crate) day: UtcDay,
    pub(crate) domain: DnsName,
}

/// Lease that a front end holds while it sends a due report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReportLease {
    /// No front end is working on the report.
    Free,
    /// A front end is working on the report until the lease expires.
    Held { by: u64, until: Timestamp },
}

const VERSION: u8 = 1;

/// Format version of stored DMARC counts that are compressed JSON.
const VERSION_COMPRESSED: u8 = 2;

/// Maximum size of a page of DMARC counts that is stored uncompressed: about ten rows.
const UNCOMPRESSED_BYTES_MAX: usize = 4 << 10;

/// Maximum size of a page of DMARC counts after decompression. Valid pages are a fraction of this
/// size, even with very long names.
const UNPACKED_BYTES_MAX: u64 = 2 << 20;

impl ReportTopic {
    fn key_letter(self) -> u8 {
        match self {
            ReportTopic::Dmarc => b'd',
            ReportTopic::Tls => b't',
        }
    }
}

impl DueReport {
    /// Time slot after the end of the day in which the report is sent.
    pub(crate) fn slot(&self) -> u8 {
        blake3::hash(self.domain.as_str().as_bytes()).as_bytes()[0] % SLOT_COUNT
    }

    pub(crate) fn key(&self) -> Vec<u8> {
        let mut key = DueReport::slot_prefix(self.topic, self.day, self.slot());
        key.extend_from_slice(self.domain.as_str().as_bytes());
        key
    }

    /// Report ID, identical across front ends and versions. The queue uses it to deduplicate
    /// reports.
    pub(crate) fn id(&self) -> String {
        let (topic, day) = (char::from(self.topic.key_letter()), self.day.0);
        let domain = blake3::hash(self.domain.as_str().as_bytes()).to_hex();
        format!("{topic}{day}.{}", &domain[..16])
    }

    /// Report ID as shown to recipients: letters and digits only, as required in file names
    /// (RFC 9990 §3.5, RFC 8460 §5.1).
    pub(crate) fn public_id(&self) -> String {
        self.id().replace('.', "")
    }

    /// Key prefix shared by all reports that are due for the given day.
    pub(crate) fn day_prefix(topic: ReportTopic, day: UtcDay) -> Vec<u8> {
        let mut key = vec![b's', topic.key_letter()];
        key.extend_from_slice(&day.0.to_be_bytes());
        key
    }

    /// Common key prefix of the reports that are sent in one time slot.
    pub(crate) fn slot_prefix(topic: ReportTopic, day: UtcDay, slot: u8) -> Vec<u8> {
        let mut key = DueReport::day_prefix(topic, day);
        key.push(slot);
        key
    }

    /// Parses a key that starts with [`DueReport::slot_prefix`].
    pub(crate) fn from_key(topic: ReportTopic, day: UtcDay, key: &[u8]) -> Option<DueReport> {
        let domain = std::str::from_utf8(key.get(7..)?).ok()?;
        Some(DueReport { topic, day, domain: DnsName::parse(domain).ok()? })
    }

    /// Key prefix shared by all table entries that hold this report's counts.
    pub(crate) fn counts_prefix(&self) -> Vec<u8> {
        match self.topic {
            ReportTopic::Dmarc => {
                let mut key = vec![b'p'];
                key.extend_from_slice(&self.day.0.to_be_bytes());
                key.extend_from_slice(self.domain.as_str().as_bytes());
                key.push(0);
                key
            }
            ReportTopic::Tls => {
                let first =
                    TlsResultsKey { day: self.day.0, domain: self.domain.clone(), writer: 0 };
                let mut key = first.encode();
                key.truncate(key.len() - size_of::<u64>());
                key
            }
        }
    }

    /// Table key of one page of the report's DMARC counts.
    pub(crate) fn page_key(&self, writer: u64, number: u32) -> Vec<u8> {
        let mut key = self.counts_prefix();
        key.extend_from_slice(&writer.to_be_bytes());
        key.extend_from_slice(&number.to_be_bytes());
        key
    }
}

/// Time slot in which the reports for a bucket of TLS results are sent.
pub(crate) fn slot_of_bucket(bucket: u8) -> u8 {
    bucket % SLOT_COUNT
}

/// Common prefix of the keys in a bucket of TLS results.
pub(crate) fn bucket_prefix(day: UtcDay, bucket: u8) -> Vec<u8> {
    storage::key_prefix(day.0, bucket)
}

impl ReportLease {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut value = vec![VERSION];
        if let ReportLease::Held { by, until } = self {
            value.extend_from_slice(&by.to_be_bytes());
            value.extend_from_slice(&until.0.to_be_bytes());
        }
        value
    }

    /// Decodes a lease; `None` if it is from a later version.
    pub(crate) fn decode(value: &[u8]) -> Option<ReportLease> {
        let (version, rest) = value.split_first()?;
        let (by, until) = match (*version, rest) {
            (VERSION, []) => return Some(ReportLease::Free),
            (VERSION, rest) => (rest.first_chunk()?, rest.get(8..)?.first_chunk()?),
            _ => return None,
        };
        Some(ReportLease::Held {
            by: u64::from_be_bytes(*by),
            until: Timestamp(i64::from_be_bytes(*until)),
        })
    }
}

impl DmarcCounts {
    /// Encodes DMARC counts for storage, dropping the least frequent rows if they are too large.
    pub(crate) fn encode(mut self) -> Vec<u8> {
        self.rows.sort_by_key(|(_, count)| Reverse(*count));
        loop {
            let json =
                serde_json::to_vec(&self).expect("counters contain only strings and numbers");
            let page = match json.len() {
                ..=UNCOMPRESSED_BYTES_MAX => [&[VERSION], &json[..]].concat(),
                _ => compress(vec![VERSION_COMPRESSED], &json),
            };
            if page.len() <= PAGE_BYTES_MAX || self.rows.is_empty() {
                return page;
            }
            self.rows.truncate(self.rows.len() / 2);
        }
    }

    /// Decodes stored DMARC counts; `None` if they are damaged or from a later version.
    pub(crate) fn decode(value: &[u8]) -> Option<DmarcCounts> {
        let (version, rest) = value.split_first()?;
        match *version {
            VERSION => serde_json::from_slice(rest).ok(),
            VERSION_COMPRESSED => {
                let mut json = Vec::new();
                let mut unpacked = GzDecoder::new(rest).take(UNPACKED_BYTES_MAX);
                unpacked.read_to_end(&mut json).ok()?;
                serde_json::from_slice(&json).ok()
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{dmarc::DmarcRow, settings::ROWS_PER_PAGE_MAX};

    #[test]
    fn keys_and_claims_are_read_as_written() {
        let due_report = DueReport {
            topic: ReportTopic::Tls,
            day: UtcDay(19_722),
            domain: DnsName::parse("example.test").unwrap(),
        };
        let key = due_report.key();
        assert!(key.starts_with(&DueReport::slot_prefix(
            ReportTopic::Tls,
            due_report.day,
            due_report.slot()
        )));
        assert_eq!(
            DueReport::from_key(ReportTopic::Tls, due_report.day, &key),
            Some(due_report.clone())
        );
        let stored = TlsResultsKey {
            day: due_report.day.0,
            domain: due_report.domain.clone(),
            writer: u64::MAX,
        };
        assert!(stored.encode().starts_with(&due_report.counts_prefix()));
        let due_report = DueReport { topic: ReportTopic::Dmarc, ..due_report };
        // A domain's prefix must not match those of longer names.
        let longer =
            DueReport { domain: DnsName::parse("example.test.org").unwrap(), ..due_report.clone() };
        assert!(due_report.page_key(7, 1).starts_with(&due_report.counts_prefix()));
        assert!(!longer.page_key(7, 1).starts_with(&due_report.counts_prefix()));
        let taken = ReportLease::Held { by: 7, until: Timestamp(-1) };
        for lease in [ReportLease::Free, taken] {
            assert_eq!(ReportLease::decode(&lease.encode()), Some(lease));
        }
        assert_eq!([&[][..], b"\x02", b"\x01abc"].map(ReportLease::decode), [None; 3]);
    }

    /// An attacker who forges mail chooses much of what is counted.
    #[test]
    fn a_page_is_bounded_whatever_it_tells_of() {
        for name_bytes in [8, 240] {
            let mut counts = DmarcCounts::default();
            for n in 0..ROWS_PER_PAGE_MAX {
                let row = DmarcRow::made_up(n, name_bytes);
                assert!(counts.add_row(row.clone(), ROWS_PER_PAGE_MAX));
                // Counted twice, so it must be kept.
                if n == 77 {
                    assert!(counts.add_row(row, ROWS_PER_PAGE_MAX));
                }
            }
            let page = counts.clone().encode();
            assert!(page.len() <= PAGE_BYTES_MAX, "{}", page.len());
            let read = DmarcCounts::decode(&page).unwrap();
            assert_eq!(read.rows[0].1, 2);
            assert_eq!(read.rows.len() == ROWS_PER_PAGE_MAX, name_bytes == 8);
        }
    }
}
