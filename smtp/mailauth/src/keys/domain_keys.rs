//! DKIM keys of a domain, stored as a setting of the directory.
//!
//! ```text
//! name    dkim/ and the first 24 octets of the domain's SHA-256, in hex: a domain may be longer than a setting's name
//! value   `StoredKeys` in postcard; the variant's number is the format's version
//! ```
//!
//! A new key is *next*: its record is published, but it does not sign until the record has
//! propagated to DNS caches. It then becomes *active*. A *retired* key no longer signs, but its
//! record stays published for mail still in transit.

use aws_lc_rs::digest::{SHA256, digest};
use mailrook_types::{Domain, Timestamp};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use zeroize::Zeroizing;

use super::{DkimAlgorithm, PrivateKey};
use crate::DkimSigner;

/// Maximum number of keys per domain. A key takes up to 2.5 KiB, and a setting holds 64 KiB.
const KEYS_MAX: usize = 16;

/// DKIM keys of a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DomainDkimKeys {
    domain: Domain,
    keys: Vec<DkimSelectorKey>,
}

/// DKIM key with its selector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DkimSelectorKey {
    /// Selector: the DNS name under `_domainkey`.
    pub selector: Box<str>,
    /// Signature algorithm.
    pub algorithm: DkimAlgorithm,
    /// Rotation state of the key.
    pub state: DkimKeyState,
    /// Time of the last change of state.
    pub since: Timestamp,
    private_key: PrivateKey,
}

/// Rotation state of a key. The variant index is persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DkimKeyState {
    /// To be published in the DNS; does not sign yet.
    Next,
    /// Signs mail.
    Active,
    /// No longer signs. The DNS record must stay published for mail still in transit.
    Retired,
}

/// Key management error.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DkimKeyError {
    /// The selector is not a valid domain name.
    #[error("{0:?} is not a valid selector: use letters, digits and hyphens, separated by dots")]
    InvalidSelector(Box<str>),
    /// The text to import is not a usable private key.
    #[error("cannot import the key: {0}")]
    InvalidKey(String),
    /// The selector already exists. It must not be reused while its record may be cached.
    #[error("a key with selector {0} already exists")]
    Exists(Box<str>),
    /// The domain has no key with this selector.
    #[error("no key with selector {0}")]
    NotFound(Box<str>),
    /// An active key cannot be removed.
    #[error("{0} is an active signing key; retire it first, and remove it after a week")]
    InUse(Box<str>),
    /// The domain has the maximum number of keys.
    #[error("a domain can have at most {KEYS_MAX} keys; remove retired keys first")]
    TooMany,
    /// The system's random number generator failed.
    #[error("cannot generate a key")]
    Generation,
    /// The stored value is damaged or from a newer version.
    #[error("cannot read the stored DKIM keys")]
    Unreadable,
}

#[derive(Serialize, Deserialize)]
enum StoredKeys {
    V1 {
        /// Domain that the keys belong to. Guards against the unlikely case that two domains map to
        /// the same setting name.
        domain: Domain,
        keys: Vec<DkimSelectorKey>,
    },
}

impl DomainDkimKeys {
    /// Name of the setting that holds the domain's keys.
    pub fn setting_name(domain: &Domain) -> String {
        let hash = digest(&SHA256, domain.as_str().as_bytes());
        format!("dkim/{}", hex::encode(&hash.as_ref()[..24]))
    }

    /// Decodes a domain's stored DKIM keys. A missing value yields an empty key set.
    pub fn from_stored(
        domain: &Domain,
        stored: Option<&[u8]>,
    ) -> Result<DomainDkimKeys, DkimKeyError> {
        let keys = match stored.map(postcard::from_bytes) {
            None => Vec::new(),
            Some(Ok(StoredKeys::V1 { domain: stored, keys })) if stored == *domain => keys,
            Some(_) => return Err(DkimKeyError::Unreadable),
        };
        Ok(DomainDkimKeys { domain: domain.clone(), keys })
    }

    /// Encodes the DKIM keys for storage in the directory; `None` if there are none.
    pub fn to_stored(&self) -> Option<Zeroizing<Vec<u8>>> {
        if self.keys.is_empty() {
            return None;
        }
        let stored = StoredKeys::V1 { domain: self.domain.clone(), keys: self.keys.clone() };
        let octets = postcard::to_vec(&stored);
        Some(Zeroizing::new(octets.expect("keys are plain data")))
    }

    /// Domain of the keys.
    pub fn domain(&self) -> &Domain {
        &self.domain
    }

    /// All keys, the oldest first.
    pub fn keys(&self) -> &[DkimSelectorKey] {
        &self.keys
    }

    /// Generates a key. An RSA key takes about 0.2 s of CPU time.
    pub fn create(
        &mut self,
        selector: &str,
        algorithm: DkimAlgorithm,
        state: DkimKeyState,
        now: Timestamp,
    ) -> Result<(), DkimKeyError> {
        let selector = self.new_selector(selector, b"-")?;
        self.keys.push(DkimSelectorKey {
            selector,
            algorithm,
            state,
            since: now,
            private_key: PrivateKey::generate(algorithm)?,
        });
        Ok(())
    }

    /// Adds the key in another signer's key file, unless the selector already has it, and activates it.
    pub fn import(
        &mut self,
        selector: &str,
        text: &str,
        now: Timestamp,
    ) -> Result<(), DkimKeyError> {
        let (algorithm, private_key) = PrivateKey::parse(text)?;
        if !self.find(selector).is_ok_and(|at| self.keys[at].private_key == private_key) {
            // RFC 6376 §3.1 has no underscores, but published selectors do.
            let selector = self.new_selector(selector, b"-_")?;
            self.keys.push(DkimSelectorKey {
                selector,
                algorithm,
                state: DkimKeyState::Next,
                since: now,
                private_key,
            });
        }
        self.activate(selector, now)
    }

    /// Starts signing with a key, and retires active keys of the same algorithm.
    pub fn activate(&mut self, selector: &str, now: Timestamp) -> Result<(), DkimKeyError> {
        let at = self.find(selector)?;
        let algorithm = self.keys[at].algorithm;
        for (other, key) in self.keys.iter_mut().enumerate() {
            let state = match key.state {
                _ if other == at => DkimKeyState::Active,
                DkimKeyState::Active if key.algorithm == algorithm => DkimKeyState::Retired,
                state => state,
            };
            key.set_state(state, now);
        }
        Ok(())
    }

    /// Stops signing with a key.
    pub fn retire(&mut self, selector: &str, now: Timestamp) -> Result<(), DkimKeyError> {
        let at = self.find(selector)?;
        self.keys[at].set_state(DkimKeyState::Retired, now);
        Ok(())
    }

    /// Removes an inactive key.
    pub fn remove(&mut self, selector: &str) -> Result<(), DkimKeyError> {
        let at = self.find(selector)?;
        if self.keys[at].state == DkimKeyState::Active {
            return Err(DkimKeyError::InUse(selector.into()));
        }
        self.keys.remove(at);
        Ok(())
    }

    /// Signer with all active keys; `None` if there are none.
    pub fn signer(&self) -> Result<Option<DkimSigner>, DkimKeyError> {
        let active = self.keys.iter().filter(|key| key.state == DkimKeyState::Active);
        let keys: Result<Vec<_>, _> = active
            .map(|key| Ok((key.selector.clone(), key.private_key.to_signing_key(key.algorithm)?)))
            .collect();
        Ok(DkimSigner::new(self.domain.as_str(), keys?))
    }

    /// Checks that a key can be added under a selector, and returns that in lower case.
    fn new_selector(&self, selector: &str, punctuation: &[u8]) -> Result<Box<str>, DkimKeyError> {
        let is_label = |label: &str| {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || punctuation.contains(&byte);
            (1..=63).contains(&label.len())
                && label.bytes().all(is_allowed)
                && label != "_domainkey"
        };
        let selector = selector.to_ascii_lowercase();
        // The selector and domain together must fit in a DNS name.
        if selector.len() > 100 || !selector.split('.').all(is_label) {
            return Err(DkimKeyError::InvalidSelector(selector.into()));
        }
        if self.find(&selector).is_ok() {
            return Err(DkimKeyError::Exists(selector.into()));
        }
        if self.keys.len() >= KEYS_MAX {
            return Err(DkimKeyError::TooMany);
        }
        Ok(selector.into())
    }

    fn find(&self, selector: &str) -> Result<usize, DkimKeyError> {
        let mut keys = self.keys.iter();
        let at = keys.position(|key| key.selector.eq_ignore_ascii_case(selector));
        at.ok_or_else(|| DkimKeyError::NotFound(selector.into()))
    }
}

impl DkimSelectorKey {
    /// Name of the key's DNS record.
    pub fn record_name(&self, domain: &Domain) -> String {
        format!("{}._domainkey.{domain}", self.selector)
    }

    /// Content of the key's DNS record.
    pub fn record(&self) -> Result<String, DkimKeyError> {
        let public = self.private_key.to_signing_key(self.algorithm)?.public()?;
        Ok(format!("v=DKIM1; k={}; p={public}", self.algorithm.key_name()))
    }

    fn set_state(&mut self, state: DkimKeyState, now: Timestamp) {
        if self.state != state {
            self.state = state;
            self.since = now;
        }
    }
}

impl DkimKeyState {
    /// Returns the key state's name as used in commands and their output.
    pub fn name(self) -> &'static str {
        match self {
            DkimKeyState::Next => "next",
            DkimKeyState::Active => "active",
            DkimKeyState::Retired => "retired",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn domain() -> Domain {
        Domain::parse("example.org").unwrap()
    }

    #[test]
    fn keys_come_and_go() {
        let mut keys = DomainDkimKeys::from_stored(&domain(), None).unwrap();
        assert_eq!(keys.to_stored(), None);
        let now = Timestamp(1);
        keys.create("A1", DkimAlgorithm::Ed25519, DkimKeyState::Active, now).unwrap();
        keys.create("a2", DkimAlgorithm::Ed25519, DkimKeyState::Next, now).unwrap();
        let again = keys.create("a2", DkimAlgorithm::Ed25519, DkimKeyState::Next, now);
        assert_eq!(again, Err(DkimKeyError::Exists("a2".into())));
        for bad in ["", "a b", "a..b", "a_b", &"a".repeat(64)] {
            let made = keys.create(bad, DkimAlgorithm::Ed25519, DkimKeyState::Next, now);
            assert!(matches!(made, Err(DkimKeyError::InvalidSelector(_))), "{bad:?}");
        }
        assert_eq!(keys.remove("a1"), Err(DkimKeyError::InUse("a1".into())));
        keys.activate("a2", Timestamp(2)).unwrap();
        let states = keys.keys().iter().map(|key| (key.state, key.since.0));
        assert!(states.eq([(DkimKeyState::Retired, 2), (DkimKeyState::Active, 2)]));
        keys.remove("a1").unwrap();
        keys.retire("a2", Timestamp(3)).unwrap();
        assert!(keys.signer().unwrap().is_none());
    }

    #[test]
    fn what_is_stored_is_read_by_its_domain_alone_and_never_shown() {
        let mut keys = DomainDkimKeys::from_stored(&domain(), None).unwrap();
        keys.create("a", DkimAlgorithm::Ed25519, DkimKeyState::Active, Timestamp(1)).unwrap();
        let stored = keys.to_stored().unwrap();
        assert_eq!(DomainDkimKeys::from_stored(&domain(), Some(&stored)), Ok(keys.clone()));
        let other = Domain::parse("example.net").unwrap();
        for (domain, octets) in [(&other, &stored[..]), (&domain(), &stored[1..])] {
            assert_eq!(
                DomainDkimKeys::from_stored(domain, Some(octets)),
                Err(DkimKeyError::Unreadable)
            );
        }
        assert!(format!("{keys:?}").contains("private_key: Secret"));
        assert!(DomainDkimKeys::setting_name(&domain()).len() <= 64);
    }
}
