//! Cache of successful password checks.
//!
//! Mail clients log in repeatedly with the same password, and hashing is deliberately expensive.
//! For each success, the cache stores the HMAC-SHA-256 of (account, credentials version, password)
//! under a random per-process key, so entries neither reveal the password nor outlive the process.
//! A new credentials version yields different digests, which invalidates the entries of a changed
//! or removed password.
//!
//! A cached success is valid only for the protocols of the password that matched; some passwords
//! are limited to IMAP, for example. All services share the cache, and each passes in the verifiers
//! valid for its protocol. An entry identifies its password by a digest of the verifier, and
//! matches only if that verifier is in the list.
//!
//! Entries are kept in two generations. When the young generation is full or expires, it replaces
//! the old one. This bounds the size without scanning entries.

use std::{
    collections::HashMap,
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use zeroize::Zeroizing;

use crate::{
    AccountPasswords, Password, PasswordVerifier, PasswordVerifierError, verifier::hmac_sha256,
};

type PasswordDigest = [u8; 32];
type VerifierDigest = [u8; 32];

/// Cache of successful password checks, with limited size and entry lifetime.
pub struct PasswordCache {
    key: Zeroizing<[u8; 32]>,
    entries_max: usize,
    lifetime: Duration,
    generations: Mutex<CacheGenerations>,
}

struct CacheGenerations {
    young: HashMap<PasswordDigest, CachedPassword>,
    old: HashMap<PasswordDigest, CachedPassword>,
    rotated_at: Instant,
}

#[derive(Clone, Copy)]
struct CachedPassword {
    verifier: VerifierDigest,
    checked_at: Instant,
}

impl PasswordCache {
    /// Creates a cache of up to `entries_max` entries (about 150 bytes each), each valid for
    /// `lifetime` after the password was hashed.
    pub fn new(
        entries_max: usize,
        lifetime: Duration,
    ) -> Result<PasswordCache, PasswordVerifierError> {
        let mut key = Zeroizing::new([0; 32]);
        getrandom::fill(&mut *key).map_err(|_| PasswordVerifierError::NoRandomness)?;
        let generations = CacheGenerations {
            young: HashMap::new(),
            old: HashMap::new(),
            rotated_at: Instant::now(),
        };
        Ok(PasswordCache { key, entries_max, lifetime, generations: Mutex::new(generations) })
    }

    /// Removes all entries.
    pub fn clear(&self) {
        let mut generations = self.lock();
        generations.young.clear();
        generations.old.clear();
    }

    /// Keyed digest of an attempted password or token, used to recognise repeated attempts. It does
    /// not reveal the secret and is meaningless outside this process.
    pub fn fingerprint(&self, secret: &[u8]) -> [u8; 16] {
        let digest = hmac_sha256(&*self.key, &[b"tried", secret]);
        let mut fingerprint = [0; 16];
        fingerprint.copy_from_slice(&digest[..16]);
        fingerprint
    }

    /// Returns the index of the verifier that the password recently matched, if that verifier is
    /// among these credentials.
    ///
    /// Lookups use a digest under a secret key, so their timing leaks nothing.
    pub(crate) fn find(
        &self,
        credentials: &AccountPasswords,
        password: &Password,
    ) -> Option<usize> {
        let entry = self.entry(&self.digest(credentials, password))?;
        if entry.checked_at.elapsed() >= self.lifetime {
            return None;
        }
        credentials
            .verifiers
            .iter()
            .position(|verifier| self.verifier_digest(verifier) == entry.verifier)
    }

    fn entry(&self, digest: &PasswordDigest) -> Option<CachedPassword> {
        let generations = self.lock();
        generations.young.get(digest).or_else(|| generations.old.get(digest)).copied()
    }

    /// Records that the password matches `verifier`. The entry counts only while that is one of the
    /// account's verifiers.
    pub fn insert(
        &self,
        credentials: &AccountPasswords,
        password: &Password,
        verifier: &PasswordVerifier,
    ) {
        let digest = self.digest(credentials, password);
        let verifier = self.verifier_digest(verifier);
        let mut generations = self.lock();
        let full = generations.young.len() >= self.entries_max / 2;
        if full || generations.rotated_at.elapsed() >= self.lifetime {
            generations.old = std::mem::take(&mut generations.young);
            generations.rotated_at = Instant::now();
        }
        if self.entries_max > 0 {
            generations
                .young
                .insert(digest, CachedPassword { verifier, checked_at: Instant::now() });
        }
    }

    fn digest(&self, credentials: &AccountPasswords, password: &Password) -> PasswordDigest {
        let account = credentials.account.0.to_be_bytes();
        hmac_sha256(
            &*self.key,
            &[&account, &credentials.version.to_be_bytes(), password.as_bytes()],
        )
    }

    fn verifier_digest(&self, verifier: &PasswordVerifier) -> VerifierDigest {
        hmac_sha256(&*self.key, &[&verifier.to_bytes()])
    }

    /// Locks the maps, ignoring poisoning: they are consistent between any two statements.
    fn lock(&self) -> MutexGuard<'_, CacheGenerations> {
        self.generations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for PasswordCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordCache")
            .field("entries_max", &self.entries_max)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::AccountId;

    use super::*;
    use crate::PasswordSalt;

    fn password(text: &str) -> Password {
        Password::prepare(text.as_bytes()).unwrap()
    }

    fn credentials(account: u64, version: u64) -> AccountPasswords {
        let verifier =
            PasswordVerifier::new(&password("pencil"), PasswordSalt::from_bytes([1; 16]));
        AccountPasswords { account: AccountId(account), version, verifiers: vec![verifier] }
    }

    #[test]
    fn knows_only_the_same_password_of_the_same_version() {
        let cache = PasswordCache::new(100, Duration::from_secs(60)).unwrap();
        let now = credentials(1, 1);
        assert_eq!(cache.find(&now, &password("pencil")), None);
        cache.insert(&now, &password("pencil"), &now.verifiers[0]);
        assert_eq!(cache.find(&now, &password("pencil")), Some(0));
        assert_eq!(cache.find(&now, &password("Pencil")), None);
        assert_eq!(cache.find(&credentials(1, 2), &password("pencil")), None);
        assert_eq!(cache.find(&credentials(2, 1), &password("pencil")), None);
        cache.clear();
        assert_eq!(cache.find(&now, &password("pencil")), None);
    }

    #[test]
    fn knows_a_password_only_where_its_verifier_is() {
        let cache = PasswordCache::new(100, Duration::from_secs(60)).unwrap();
        let phone = credentials(1, 1);
        let mut laptop = phone.clone();
        laptop.verifiers[0] =
            PasswordVerifier::new(&password("quill"), PasswordSalt::from_bytes([1; 16]));
        cache.insert(&phone, &password("pencil"), &phone.verifiers[0]);
        assert_eq!(cache.find(&laptop, &password("pencil")), None);
        laptop.verifiers.push(phone.verifiers[0].clone());
        assert_eq!(cache.find(&laptop, &password("pencil")), Some(1));
        assert_eq!(cache.find(&phone, &password("pencil")), Some(0));
        laptop.verifiers.clear();
        assert_eq!(cache.find(&laptop, &password("pencil")), None);
    }

    #[test]
    fn stays_within_its_bounds() {
        let cache = PasswordCache::new(10, Duration::from_secs(60)).unwrap();
        let now = credentials(1, 1);
        for n in 0..100 {
            cache.insert(&now, &password(&n.to_string()), &now.verifiers[0]);
        }
        let known =
            (0..100).filter(|n| cache.find(&now, &password(&n.to_string())).is_some()).count();
        assert!((5..=10).contains(&known), "{known} entries");

        let forgetful = PasswordCache::new(10, Duration::ZERO).unwrap();
        forgetful.insert(&now, &password("pencil"), &now.verifiers[0]);
        assert_eq!(forgetful.find(&now, &password("pencil")), None);
    }
}
