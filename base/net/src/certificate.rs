//! Server certificates and keys, and their selection by SNI (RFC 6066 §3).

mod leaf;

use std::{
    collections::{HashMap, HashSet},
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustls::{
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use sha2::{Digest, Sha256};
use thiserror::Error;

use leaf::{dns_names, is_self_made, server_end_point, validity};

/// Prefix of the issuer name in certificates that the server generates itself.
pub const SELF_MADE_ISSUER: &str = "Mailrook at ";

/// Maximum size of a PEM file; guards against a wrong path. A chain is a few KB.
const PEM_FILE_LEN_MAX: u64 = 1 << 20;

/// Paths of a certificate and its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFiles {
    /// PEM file with the leaf certificate, followed by the intermediates.
    pub chain: PathBuf,
    /// PEM file with the private key.
    pub key: PathBuf,
}

/// Certificate and key in memory, as PEM.
#[derive(Clone)]
pub struct CertificatePem {
    /// Leaf certificate, followed by the intermediates.
    pub chain: Vec<u8>,
    /// Private key.
    pub key: Vec<u8>,
}

/// Failure to load a certificate.
#[derive(Debug, Error)]
pub enum TlsCertificateError {
    /// A file cannot be read.
    #[error("cannot read {path}: {error}")]
    Read {
        /// File that was read.
        path: PathBuf,
        /// Reason.
        error: io::Error,
    },
    /// There is no certificate in the PEM text.
    #[error("{0} contains no PEM certificate")]
    NoCertificate(String),
    /// The chain has an incomplete or damaged PEM section.
    #[error("{0} contains an incomplete PEM section")]
    Incomplete(String),
    /// There is no private key in the PEM text.
    #[error("{0} contains no PEM private key")]
    NoKey(String),
    /// The key does not match the certificate.
    #[error(
        "the key in {key} does not match the certificate in {chain}: both must come from the same renewal"
    )]
    KeyMismatch {
        /// File of the certificate.
        chain: String,
        /// File of the key.
        key: String,
    },
    /// The type of key or certificate is not supported.
    #[error("{name}: {error}")]
    Unusable {
        /// File of the certificate.
        name: String,
        /// Reason.
        error: rustls::Error,
    },
    /// No certificate is configured.
    #[error("no certificates are configured")]
    NoCertificates,
}

/// Certificates of a server. The first is the default, for a missing or unknown SNI name.
#[derive(Clone, Default)]
pub struct Certificates {
    entries: Vec<Entry>,
    /// Certificate indexes by lower-case name. `*.example.test` is stored as `example.test` in
    /// `wildcards`.
    names: HashMap<String, usize>,
    wildcards: HashMap<String, usize>,
}

/// Expiration of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateExpiry {
    /// File of the certificate.
    pub name: String,
    /// Start of validity, since the Unix epoch.
    pub valid_from: Duration,
    /// End of validity, since the Unix epoch.
    pub expires: Duration,
}

#[derive(Clone)]
struct Entry {
    /// File of the certificate.
    name: String,
    dns_names: Vec<String>,
    is_self_made: bool,
    /// Validity period of the certificate; `None` if it never expires.
    validity: Option<(Duration, Duration)>,
    key: Arc<CertifiedKey>,
    end_point: Option<Arc<[u8]>>,
}

impl Entry {
    fn is_expired(&self, now: Duration) -> bool {
        self.validity.is_some_and(|(_, expires)| expires <= now)
    }
}

impl Certificates {
    /// Reads certificates from files.
    pub fn from_files(files: &[CertificateFiles]) -> Result<Certificates, TlsCertificateError> {
        let read = |file: &CertificateFiles| {
            let pem =
                CertificatePem { chain: read_bounded(&file.chain)?, key: read_bounded(&file.key)? };
            Ok((pem, file.chain.display().to_string(), file.key.display().to_string()))
        };
        Certificates::from_named(files.iter().map(read))
    }

    /// Reads certificates from memory.
    pub fn from_pem(pems: &[CertificatePem]) -> Result<Certificates, TlsCertificateError> {
        let name = |(n, pem): (usize, &CertificatePem)| {
            Ok((pem.clone(), format!("certificate {}", n + 1), format!("key {}", n + 1)))
        };
        Certificates::from_named(pems.iter().enumerate().map(name))
    }

    /// Reads a certificate from memory; `name` identifies it in error messages.
    pub fn from_named_pem(
        name: &str,
        pem: &CertificatePem,
    ) -> Result<Certificates, TlsCertificateError> {
        let name = name.to_owned();
        Certificates::from_named([Ok((pem.clone(), name.clone(), name))].into_iter())
    }

    /// Reads one pair of files again. Returns all certificates if that one has changed.
    pub(crate) fn refreshed(
        &self,
        files: &CertificateFiles,
    ) -> Result<Option<Certificates>, TlsCertificateError> {
        let pem =
            CertificatePem { chain: read_bounded(&files.chain)?, key: read_bounded(&files.key)? };
        let new =
            read_entry(&pem, files.chain.display().to_string(), files.key.display().to_string())?;
        let is_outdated = |entry: &Entry| entry.name == new.name && entry.key.cert != new.key.cert;
        if !self.entries.iter().any(is_outdated) {
            return Ok(None);
        }
        // A chain that is cut off behind its leaf still matches the key.
        let chain = without_byte_order_marks(&pem.chain);
        if CertificateDer::pem_slice_iter(&chain).any(|section| section.is_err()) {
            return Err(TlsCertificateError::Incomplete(new.name.clone()));
        }
        let mut all = Certificates::default();
        for entry in &self.entries {
            let current = if is_outdated(entry) { &new } else { entry };
            all.add(current.clone());
        }
        Ok(Some(all))
    }

    /// Appends certificates. If two cover the same DNS name, the first wins.
    pub fn append(&mut self, others: Certificates) {
        for entry in others.entries {
            self.add(entry);
        }
    }

    fn from_named(
        pems: impl Iterator<Item = Result<(CertificatePem, String, String), TlsCertificateError>>,
    ) -> Result<Certificates, TlsCertificateError> {
        let mut all = Certificates::default();
        for pem in pems {
            let (pem, chain_name, key_name) = pem?;
            all.add(read_entry(&pem, chain_name, key_name)?);
        }
        if all.entries.is_empty() { Err(TlsCertificateError::NoCertificates) } else { Ok(all) }
    }

    /// Adds a certificate. If two cover the same DNS name, the first wins.
    fn add(&mut self, entry: Entry) {
        let index = self.entries.len();
        for name in &entry.dns_names {
            match name.strip_prefix("*.") {
                Some(parent) => self.wildcards.entry(parent.to_owned()).or_insert(index),
                None => self.names.entry(name.clone()).or_insert(index),
            };
        }
        self.entries.push(entry);
    }

    /// Merges configured certificates with ACME certificates. Configured ones take precedence,
    /// except self-generated ones, which are used only for names that no other certificate covers.
    /// A certificate that has expired by `now` yields to valid ones.
    pub fn join(chosen: &Certificates, ordered: &Certificates, now: Duration) -> Certificates {
        if ordered.is_empty() {
            return chosen.clone();
        }
        let (self_made, trusted): (Vec<&Entry>, Vec<&Entry>) =
            (chosen.entries.iter()).chain(&ordered.entries).partition(|entry| entry.is_self_made);
        let mut all = Certificates::preferring_valid(&trusted, now);
        for entry in self_made {
            // The main name comes first, before "localhost" and IP addresses.
            let main_name = entry.dns_names.first();
            if main_name.is_none_or(|name| all.find(name).is_none()) {
                all.add(entry.clone());
            }
        }
        all
    }

    /// Gives the place of each expired certificate, which may be that of the default, to a valid
    /// one for the same name. The expired one stays only for names that have no other.
    fn preferring_valid(entries: &[&Entry], now: Duration) -> Certificates {
        let mut valid = Certificates::default();
        for &entry in entries.iter().filter(|entry| !entry.is_expired(now)) {
            valid.add(entry.clone());
        }
        let (mut all, mut superseded) = (Certificates::default(), Vec::new());
        let mut added = HashSet::new();
        for &entry in entries {
            let mut served = entry;
            if entry.is_expired(now)
                && let Some(successor) = valid.successor_of(entry)
            {
                served = successor;
                superseded.push(entry.clone());
            }
            if added.insert(Arc::as_ptr(&served.key)) {
                all.add(served.clone());
            }
        }
        for mut entry in superseded {
            entry.dns_names.retain(|name| valid.find(name).is_none());
            if !entry.dns_names.is_empty() {
                all.add(entry);
            }
        }
        all
    }

    /// Returns the first certificate that shares a name with `old`, also through a wildcard.
    fn successor_of(&self, old: &Entry) -> Option<&Entry> {
        let mut only_old = Certificates::default();
        only_old.add(old.clone());
        let index = old.dns_names.iter().find_map(|name| self.find(name));
        index.map(|index| &self.entries[index]).or_else(|| {
            (self.entries.iter())
                .find(|entry| (entry.dns_names.iter()).any(|name| only_old.find(name).is_some()))
        })
    }

    /// Number of certificates that have expired by `now`.
    pub(crate) fn expired_count(&self, now: Duration) -> usize {
        self.entries.iter().filter(|it| it.is_expired(now)).count()
    }

    /// Start and end of validity of the certificate for this name.
    pub(crate) fn validity_for(&self, name: &str) -> Option<(Duration, Duration)> {
        self.entries[self.find(&name.to_ascii_lowercase())?].validity
    }

    /// True if a certificate that is not self-generated covers this name.
    pub fn covers(&self, name: &str) -> bool {
        let found = self.find(&name.to_ascii_lowercase());
        found.is_some_and(|index| !self.entries[index].is_self_made)
    }

    /// True if there are no certificates.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Selects the certificate for the SNI `name`. The result is the same during and after the
    /// handshake.
    fn select_certificate(&self, name: Option<&str>) -> &Entry {
        &self.entries[self.index_for(name)]
    }

    /// Returns the index of the certificate for the SNI `name`.
    pub(crate) fn index_for(&self, name: Option<&str>) -> usize {
        let name = name.unwrap_or_default().to_ascii_lowercase();
        self.find(&name).unwrap_or(0)
    }

    /// Returns the index of the certificate that covers `name`, which must be lower case.
    fn find(&self, name: &str) -> Option<usize> {
        let wildcard = || self.wildcards.get(name.split_once('.')?.1);
        self.names.get(name).or_else(wildcard).copied()
    }

    /// SHA-256 of each certificate, in the order of [`Certificates::index_for`].
    pub(crate) fn hashes(&self) -> impl Iterator<Item = [u8; 32]> {
        let leaves = self.entries.iter().map(|entry| entry.key.cert.first());
        leaves.map(|leaf| Sha256::digest(leaf.map_or(&[][..], |leaf| leaf.as_ref())).into())
    }

    /// Returns the chain served for the SNI `name`, leaf first.
    pub fn chain(&self, name: Option<&str>) -> &[CertificateDer<'static>] {
        &self.select_certificate(name).key.cert
    }

    /// Returns the expiry of each certificate, in configuration order.
    pub fn expiries(&self) -> Vec<CertificateExpiry> {
        let of = |entry: &Entry| {
            let (valid_from, expires) = entry.validity?;
            Some(CertificateExpiry { name: entry.name.clone(), valid_from, expires })
        };
        self.entries.iter().filter_map(of).collect()
    }

    /// Returns the `tls-server-end-point` channel binding data for the SNI `name`.
    pub(crate) fn end_point(&self, name: Option<&str>) -> Option<Arc<[u8]>> {
        self.select_certificate(name).end_point.clone()
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.select_certificate(hello.server_name()).key))
    }
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").field("names", &self.names.keys()).finish_non_exhaustive()
    }
}

/// Hides the key.
impl fmt::Debug for CertificatePem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CertificatePem(…)")
    }
}

/// Removes the byte order marks that Windows editors add to each file of a concatenated bundle. The
/// PEM parser would skip the section after a mark.
pub(crate) fn without_byte_order_marks(pem: &[u8]) -> Vec<u8> {
    let lines = pem.split_inclusive(|byte| *byte == b'\n');
    let lines = lines.flat_map(|line| line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line));
    lines.copied().collect()
}

/// Reads a certificate with its key.
fn read_entry(
    pem: &CertificatePem,
    chain_name: String,
    key_name: String,
) -> Result<Entry, TlsCertificateError> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(&without_byte_order_marks(&pem.chain))
        .filter_map(Result::ok)
        .collect();
    let leaf = chain
        .first()
        .cloned()
        .ok_or_else(|| TlsCertificateError::NoCertificate(chain_name.clone()))?;
    let key = PrivateKeyDer::from_pem_slice(&without_byte_order_marks(&pem.key))
        .map_err(|_| TlsCertificateError::NoKey(key_name.clone()))?;
    let unusable = |error| match error {
        rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch) => {
            TlsCertificateError::KeyMismatch { chain: chain_name.clone(), key: key_name.clone() }
        }
        error => TlsCertificateError::Unusable { name: chain_name.clone(), error },
    };
    let key =
        CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider()).map_err(unusable)?;
    Ok(Entry {
        name: chain_name,
        dns_names: dns_names(&leaf),
        is_self_made: is_self_made(&leaf),
        validity: validity(&leaf),
        key: Arc::new(key),
        end_point: server_end_point(&leaf),
    })
}

fn read_bounded(path: &Path) -> Result<Vec<u8>, TlsCertificateError> {
    let at_fault = |error| TlsCertificateError::Read { path: path.to_owned(), error };
    let mut bytes = Vec::new();
    let file = fs::File::open(path).map_err(at_fault)?;
    let len = io::Read::read_to_end(&mut io::Read::take(file, PEM_FILE_LEN_MAX + 1), &mut bytes)
        .map_err(at_fault)?;
    if len as u64 > PEM_FILE_LEN_MAX {
        return Err(at_fault(io::Error::new(
            io::ErrorKind::FileTooLarge,
            "too large for a PEM file",
        )));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_tls::{certificate_for, self_made_certificate};

    #[test]
    fn chooses_by_name() {
        let all = Certificates::from_pem(&[
            certificate_for(&["mail.example.test", "imap.example.test"]),
            certificate_for(&["*.example.org", "imap.example.test"]),
        ])
        .unwrap();
        let chosen = |name| {
            all.entries
                .iter()
                .position(|entry| Arc::ptr_eq(&entry.key, &all.select_certificate(name).key))
                .unwrap()
        };
        assert_eq!(chosen(None), 0);
        assert_eq!(chosen(Some("IMAP.example.test")), 0);
        assert_eq!(chosen(Some("mail.example.org")), 1);
        assert_eq!(chosen(Some("a.mail.example.org")), 0);
        assert_eq!(chosen(Some("unknown.test")), 0);
        assert_eq!(all.end_point(None).map(|data| data.len()), Some(32));
        assert_ne!(all.end_point(None), all.end_point(Some("x.example.org")));
    }

    #[test]
    fn knows_until_when_each_is_good() {
        let all =
            Certificates::from_pem(&[certificate_for(&["a.test"]), certificate_for(&["b.test"])]);
        let expiries = all.unwrap().expiries();
        let names: Vec<&str> = expiries.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(names, ["certificate 1", "certificate 2"]);
        // rcgen's default: the first of January 4096.
        assert_eq!(expiries[0].expires, Duration::from_secs(67_090_118_400));
    }

    #[test]
    fn chosen_certificates_count_before_ordered_ones_and_self_made_ones_last() {
        let read =
            |name: &str, pem: &CertificatePem| Certificates::from_named_pem(name, pem).unwrap();
        let mut chosen = read("self-made", &self_made_certificate(&["mail.test", "localhost"]));
        chosen.append(read("chosen", &certificate_for(&["imap.test"])));
        let mut ordered = read("ordered", &certificate_for(&["imap.test", "pop.test"]));
        let names = |certificates: &Certificates| {
            let entries = certificates.entries.iter();
            entries.map(|entry| entry.name.clone()).collect::<Vec<_>>()
        };
        let served = |certificates: &Certificates, name| {
            certificates.select_certificate(Some(name)).name.clone()
        };
        assert!(chosen.covers("IMAP.test") && !chosen.covers("mail.test"));

        let all = Certificates::join(&chosen, &Certificates::default(), Duration::ZERO);
        assert_eq!(names(&all), ["self-made", "chosen"]);
        let all = Certificates::join(&chosen, &ordered, Duration::ZERO);
        assert_eq!(names(&all), ["chosen", "ordered", "self-made"]);
        assert_eq!(served(&all, "imap.test"), "chosen");
        assert_eq!(served(&all, "pop.test"), "ordered");
        assert_eq!(served(&all, "mail.test"), "self-made");

        ordered.append(read("ordered 2", &certificate_for(&["mail.test"])));
        let all = Certificates::join(&chosen, &ordered, Duration::ZERO);
        assert_eq!(names(&all), ["chosen", "ordered", "ordered 2"]);
        assert_eq!(served(&all, "mail.test"), "ordered 2");
    }

    #[test]
    fn expiring_file_yields_to_a_valid_certificate() {
        let year = Duration::from_secs(365 * 86_400);
        for (names, remaining) in [("a.m.test", 1), ("b.m.test a.m.test", 2), ("*.m.test", 2)] {
            let names: Vec<String> = names.split(' ').map(str::to_owned).collect();
            let mut parameters = rcgen::CertificateParams::new(names).unwrap();
            parameters.not_after = rcgen::date_time_ymd(3000, 1, 1);
            let key = rcgen::KeyPair::generate().unwrap();
            let file = CertificatePem {
                chain: parameters.self_signed(&key).unwrap().pem().into_bytes(),
                key: key.serialize_pem().into_bytes(),
            };
            let file = Certificates::from_pem(&[file]).unwrap();
            let ordered = Certificates::from_pem(&[certificate_for(&["a.m.test"])]).unwrap();
            let tls = crate::TlsAcceptor::new(file.clone(), Default::default()).unwrap();
            tls.replace_ordered(ordered.clone()).unwrap();
            assert_eq!(tls.chain(None), file.chain(None));
            assert!(tls.has_chosen("a.m.test", |_| Duration::ZERO));
            assert!(!tls.has_chosen("a.m.test", |lifetime| lifetime));

            tls.retire_expired(year * 1_100).unwrap();
            for name in [None, Some("a.m.test")] {
                assert_eq!(tls.chain(name), ordered.chain(None));
            }
            assert_eq!(tls.expiries().len(), remaining);
            assert_eq!(tls.covers("b.m.test"), remaining == 2);
        }
    }

    #[test]
    fn says_what_is_wrong() {
        let good = certificate_for(&["a.test"]);
        let other = certificate_for(&["b.test"]);
        let error = |chain: &[u8], key: &[u8]| {
            let pem = CertificatePem { chain: chain.to_vec(), key: key.to_vec() };
            Certificates::from_pem(&[pem]).unwrap_err().to_string()
        };
        assert_eq!(error(b"", &good.key), "certificate 1 contains no PEM certificate");
        assert_eq!(error(&good.chain, b"nonsense"), "key 1 contains no PEM private key");
        assert_eq!(
            error(&good.chain, &other.key),
            "the key in key 1 does not match the certificate in certificate 1: both must come \
             from the same renewal"
        );
        assert!(matches!(Certificates::from_pem(&[]), Err(TlsCertificateError::NoCertificates)));
        let missing =
            CertificateFiles { chain: "/nowhere/a.pem".into(), key: "/nowhere/a.key".into() };
        assert!(
            Certificates::from_files(&[missing])
                .unwrap_err()
                .to_string()
                .contains("/nowhere/a.pem")
        );
    }

    #[test]
    fn a_byte_order_mark_is_ignored() {
        let plain = certificate_for(&["a.test"]);
        let marked = |pem: &[u8]| ["\u{feff}".as_bytes(), pem].concat();
        let pem = CertificatePem { chain: marked(&plain.chain), key: marked(&plain.key) };
        let expiries = |pem| Certificates::from_pem(&[pem]).unwrap().expiries();
        assert_eq!(expiries(pem), expiries(plain));
    }
}
