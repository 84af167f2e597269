//! TLSA records (RFC 6698 §2): usability for SMTP, and certificate matching.

use aws_lc_rs::digest;
use rustls::pki_types::CertificateDer;
use webpki::{anchor_from_trusted_cert, spki_for_anchor};

/// Maximum size of a record's certificate data; enough for a full certificate.
pub const DATA_BYTES_MAX: usize = 16 << 10;

/// Certificate usage (RFC 6698 §2.1.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TlsaUsage {
    /// 2: a CA that issued the host's certificate.
    DaneTa,
    /// 3: the host's own certificate.
    DaneEe,
    /// Any other value; unusable for SMTP (RFC 7672 §3.1.3).
    Other(u8),
}

/// Part of the certificate that the record covers (RFC 6698 §2.1.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TlsaSelector {
    /// 0: the whole certificate.
    Certificate,
    /// 1: the public key.
    PublicKey,
    /// Any other value.
    Other(u8),
}

/// Matching type (RFC 6698 §2.1.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TlsaMatchingType {
    /// 0: exact match on the selected certificate data.
    Exact,
    /// 1: SHA-256 digest of the selected certificate data.
    Sha256,
    /// 2: SHA-512 digest of the selected certificate data.
    Sha512,
    /// Any other value.
    Other(u8),
}

/// TLSA record.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TlsaRecord {
    /// Role of the certificate: the host's own, or a CA's.
    pub usage: TlsaUsage,
    /// Part of the certificate that is compared.
    pub selector: TlsaSelector,
    /// Matching type: whether `data` is the certificate data itself or a digest.
    pub matching_type: TlsaMatchingType,
    /// Certificate part, or its digest.
    pub data: Box<[u8]>,
}

impl From<u8> for TlsaUsage {
    fn from(number: u8) -> TlsaUsage {
        match number {
            2 => TlsaUsage::DaneTa,
            3 => TlsaUsage::DaneEe,
            other => TlsaUsage::Other(other),
        }
    }
}

impl From<u8> for TlsaSelector {
    fn from(number: u8) -> TlsaSelector {
        match number {
            0 => TlsaSelector::Certificate,
            1 => TlsaSelector::PublicKey,
            other => TlsaSelector::Other(other),
        }
    }
}

impl From<u8> for TlsaMatchingType {
    fn from(number: u8) -> TlsaMatchingType {
        match number {
            0 => TlsaMatchingType::Exact,
            1 => TlsaMatchingType::Sha256,
            2 => TlsaMatchingType::Sha512,
            other => TlsaMatchingType::Other(other),
        }
    }
}

impl TlsaRecord {
    /// Usage, selector and matching type as numbers on the wire.
    pub fn numbers(&self) -> [u8; 3] {
        let usage = match self.usage {
            TlsaUsage::DaneTa => 2,
            TlsaUsage::DaneEe => 3,
            TlsaUsage::Other(number) => number,
        };
        let selector = match self.selector {
            TlsaSelector::Certificate => 0,
            TlsaSelector::PublicKey => 1,
            TlsaSelector::Other(number) => number,
        };
        let matching = match self.matching_type {
            TlsaMatchingType::Exact => 0,
            TlsaMatchingType::Sha256 => 1,
            TlsaMatchingType::Sha512 => 2,
            TlsaMatchingType::Other(number) => number,
        };
        [usage, selector, matching]
    }

    /// True if SMTP can use the record (RFC 7672 §3.1).
    pub fn is_usable(&self) -> bool {
        let is_known = matches!(self.usage, TlsaUsage::DaneTa | TlsaUsage::DaneEe)
            && matches!(self.selector, TlsaSelector::Certificate | TlsaSelector::PublicKey);
        let length_ok = match self.matching_type {
            TlsaMatchingType::Exact => (1..=DATA_BYTES_MAX).contains(&self.data.len()),
            TlsaMatchingType::Sha256 => self.data.len() == digest::SHA256_OUTPUT_LEN,
            TlsaMatchingType::Sha512 => self.data.len() == digest::SHA512_OUTPUT_LEN,
            TlsaMatchingType::Other(_) => false,
        };
        is_known && length_ok
    }

    /// Compares the record with a certificate. Names and dates are not checked here.
    pub fn matches(&self, certificate: &CertificateDer<'_>) -> bool {
        match self.selector {
            TlsaSelector::Certificate => self.matches_bytes(certificate),
            TlsaSelector::PublicKey => anchor_from_trusted_cert(certificate)
                .is_ok_and(|anchor| self.matches_bytes(&spki_for_anchor(&anchor))),
            TlsaSelector::Other(_) => false,
        }
    }

    /// Compares the record with the DER of the part that its selector names.
    pub fn matches_bytes(&self, bytes: &[u8]) -> bool {
        let by = |algorithm| digest::digest(algorithm, bytes).as_ref() == &*self.data;
        match self.matching_type {
            TlsaMatchingType::Exact => bytes == &*self.data,
            TlsaMatchingType::Sha256 => by(&digest::SHA256),
            TlsaMatchingType::Sha512 => by(&digest::SHA512),
            TlsaMatchingType::Other(_) => false,
        }
    }
}

/// Returns the usable records, keeping only the strongest digest for each usage and selector
/// (RFC 7671 §9), so that breaking a weaker digest gains nothing.
pub fn strongest_usable_records(records: &[TlsaRecord]) -> Vec<TlsaRecord> {
    let usable = || records.iter().filter(|record| record.is_usable());
    let is_strongest = |record: &&TlsaRecord| {
        let of_its_kind = usable()
            .filter(|other| (other.usage, other.selector) == (record.usage, record.selector));
        let strongest = of_its_kind.map(|other| other.matching_type).max();
        record.matching_type == TlsaMatchingType::Exact || Some(record.matching_type) == strongest
    };
    usable().filter(is_strongest).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(usage: u8, selector: u8, matching: u8, length: usize) -> TlsaRecord {
        TlsaRecord {
            usage: usage.into(),
            selector: selector.into(),
            matching_type: matching.into(),
            data: vec![7; length].into(),
        }
    }

    #[test]
    fn records_that_smtp_cannot_go_by() {
        for (usage, selector, matching, length, is_usable) in [
            (3, 1, 1, 32, true),
            (3, 0, 2, 64, true),
            (2, 0, 0, 900, true),
            (2, 1, 1, 31, false),
            (3, 1, 2, 32, false),
            (3, 1, 0, 0, false),
            (3, 1, 3, 32, false),
            (3, 2, 1, 32, false),
            (0, 0, 1, 32, false),
            (1, 1, 1, 32, false),
            (255, 1, 1, 32, false),
            (3, 0, 0, DATA_BYTES_MAX + 1, false),
        ] {
            let record = record(usage, selector, matching, length);
            assert_eq!(record.is_usable(), is_usable, "{usage} {selector} {matching} {length}");
        }
    }

    #[test]
    fn of_two_digests_the_stronger_one_counts() {
        let (weak, strong) = (record(3, 1, 1, 32), record(3, 1, 2, 64));
        let (other, exact) = (record(2, 1, 1, 32), record(3, 1, 0, 91));
        let all = [weak, strong.clone(), other.clone(), exact.clone()];
        assert_eq!(strongest_usable_records(&all), [strong, other, exact]);
    }
}
