//! Plaintext passwords: preparation, and verification against stored verifiers.

use std::{fmt, str};

use mailrook_types::AccountId;
use subtle::ConstantTimeEq;
use thiserror::Error;
use zeroize::Zeroizing;

use crate::{
    PasswordCache, PasswordSalt, PasswordVerifier,
    verifier::{Argon2Hash, StoredHash},
};

/// Maximum password length in bytes, which bounds the cost of preparing and hashing. Far longer
/// than any typed password; in practice PLAIN carries no more.
const PASSWORD_LEN_MAX: usize = 1_024;

/// Plaintext password, prepared with SASLprep. Zeroized on drop.
#[derive(Clone)]
pub struct Password {
    prepared: Zeroizing<Vec<u8>>,
    sent: Zeroizing<Vec<u8>>,
}

/// Reason why a byte string is not a valid password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PasswordError {
    /// Not UTF-8.
    #[error("a password must be UTF-8")]
    NotUtf8,
    /// The password is empty.
    #[error("a password must not be empty")]
    Empty,
    /// The password is longer than 1,024 bytes.
    #[error("a password must not exceed 1,024 bytes")]
    TooLong,
    /// The password contains a line break or another control character, which no protocol carries
    /// reliably.
    #[error("a password must not contain control characters")]
    ControlCharacter,
}

/// An account's passwords that are valid for this login, as stored in the directory.
#[derive(Clone, Debug)]
pub struct AccountPasswords {
    /// Account that the passwords belong to.
    pub account: AccountId,
    /// Credentials version. Changes whenever one of the account's passwords is set, removed or
    /// disabled, which invalidates cached checks.
    pub version: u64,
    /// One verifier for each password. [`SaslSuccess::credential`](crate::SaslSuccess::credential) is an index into
    /// this list.
    pub verifiers: Vec<PasswordVerifier>,
}

/// Password awaiting verification against the stored verifiers.
pub struct PasswordCheck {
    password: Password,
    credentials: Option<AccountPasswords>,
    fake_salt: PasswordSalt,
}

/// Result of a [`PasswordCheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PasswordVerdict(Option<usize>);

impl Password {
    /// Prepares a password with SASLprep (RFC 4013). A password that SASLprep rejects for a
    /// character unassigned in Unicode 3.2 (an emoji, for example) is used unchanged, as in
    /// PostgreSQL, because clients send it that way.
    pub fn prepare(password: &[u8]) -> Result<Password, PasswordError> {
        if password.len() > PASSWORD_LEN_MAX {
            return Err(PasswordError::TooLong);
        }
        let text = str::from_utf8(password).map_err(|_| PasswordError::NotUtf8)?;
        if text.chars().any(char::is_control) {
            return Err(PasswordError::ControlCharacter);
        }
        let prepared = match stringprep::saslprep(text) {
            Ok(prepared) => Zeroizing::new(prepared.into_owned().into_bytes()),
            Err(_) => Zeroizing::new(password.to_vec()),
        };
        if prepared.is_empty() {
            return Err(PasswordError::Empty);
        }
        let sent = Zeroizing::new(password.to_vec());
        Ok(Password { prepared, sent })
    }

    /// The password as the client sent it, in UTF-8. Other servers do not apply SASLprep.
    pub fn as_sent(&self) -> &[u8] {
        &self.sent
    }

    /// Hashes the password as it was sent, with the algorithm and cost of a [`PasswordVerifier`].
    /// Do not call this on an async task.
    pub fn slow_hash(&self, salt: PasswordSalt) -> [u8; 32] {
        Argon2Hash::fake(salt).compute(&self.sent)
    }

    /// Digest of the password, see [`PasswordCache::fingerprint`].
    pub fn fingerprint(&self, cache: &PasswordCache) -> [u8; 16] {
        cache.fingerprint(self.as_bytes())
    }

    /// Wraps a password of ASCII letters and digits, which needs no SASLprep.
    pub(crate) fn from_ascii(text: &str) -> Password {
        let sent = Zeroizing::new(text.as_bytes().to_vec());
        Password { prepared: sent.clone(), sent }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.prepared
    }
}

impl PasswordCheck {
    /// Prepares a check against `credentials`. If there are none, the password is hashed with
    /// `fake_salt`.
    pub fn new(
        password: Password,
        credentials: Option<AccountPasswords>,
        fake_salt: PasswordSalt,
    ) -> PasswordCheck {
        PasswordCheck { password, credentials, fake_salt }
    }

    /// The password to be checked.
    pub fn password(&self) -> &Password {
        &self.password
    }

    /// Fast path: checks the app passwords and the cache, within microseconds. Never rejects a
    /// password; `None` means that [`PasswordCheck::check_hash`] must decide.
    pub fn check_cache(&self, cache: &PasswordCache) -> Option<PasswordVerdict> {
        let credentials = self.credentials.as_ref()?;
        let index = self
            .find_app_password(&credentials.verifiers)
            .or_else(|| cache.find(credentials, &self.password))?;
        Some(PasswordVerdict(Some(index)))
    }

    /// True if [`PasswordCheck::check_hash`] may accept a password that
    /// [`PasswordCheck::check_cache`] does not.
    pub fn has_hashes(&self) -> bool {
        let mut verifiers = self.credentials.iter().flat_map(|known| &known.verifiers);
        verifiers.any(|verifier| matches!(verifier.hash, StoredHash::Argon2(_)))
    }

    /// Hashes the password and compares it with the verifiers. Takes tens of milliseconds and 19
    /// MiB, so run it off the async threads with limited concurrency. The cost is the same for an
    /// unknown user.
    pub fn check_hash(self, cache: &PasswordCache) -> PasswordVerdict {
        let Some(credentials) = &self.credentials else {
            Argon2Hash::fake(self.fake_salt).compute(self.password.as_bytes());
            return PasswordVerdict(None);
        };
        let app_password = self.find_app_password(&credentials.verifiers);
        if app_password.is_some() {
            return PasswordVerdict(app_password);
        }
        let found = self.find_by_hash(&credentials.verifiers);
        if let Some(index) = found {
            cache.insert(credentials, &self.password, &credentials.verifiers[index]);
        }
        PasswordVerdict(found)
    }

    fn find_app_password(&self, verifiers: &[PasswordVerifier]) -> Option<usize> {
        verifiers.iter().position(|verifier| match &verifier.hash {
            StoredHash::App(hash) => hash.matches(&self.password, &verifier.scram.salt),
            StoredHash::Argon2(_) => false,
        })
    }

    /// Finds the matching verifier among the user-chosen passwords. Verifiers that share a salt, as
    /// an account's do, need only one hash computation.
    fn find_by_hash(&self, verifiers: &[PasswordVerifier]) -> Option<usize> {
        let mut computed: Vec<(&Argon2Hash, [u8; 32])> = Vec::with_capacity(1);
        let mut found = None;
        for (index, verifier) in verifiers.iter().enumerate() {
            let StoredHash::Argon2(argon2) = &verifier.hash else {
                continue;
            };
            let known =
                computed.iter().find(|(of, _)| of.same_inputs(argon2)).map(|(_, hash)| *hash);
            let hash = known.unwrap_or_else(|| {
                let hash = argon2.compute(self.password.as_bytes());
                computed.push((argon2, hash));
                hash
            });
            if bool::from(argon2.matches(&hash)) {
                found = found.or(Some(index));
            }
        }
        if computed.is_empty() {
            // Compute a dummy hash, so that a user with only app passwords takes as long as any
            // other.
            Argon2Hash::fake(self.fake_salt).compute(self.password.as_bytes());
        }
        found
    }
}

impl PasswordVerdict {
    /// Verdict for a password that the driver has found wrong by other means.
    pub const WRONG: PasswordVerdict = PasswordVerdict(None);

    /// Verdict for a password that the driver has verified by other means. `credential` is reported
    /// as [`SaslSuccess::credential`](crate::SaslSuccess::credential).
    pub const fn verified(credential: usize) -> PasswordVerdict {
        PasswordVerdict(Some(credential))
    }

    /// Index of the matching password in [`AccountPasswords::verifiers`]; `None` if none matched.
    pub const fn credential(self) -> Option<usize> {
        self.0
    }
}

impl PartialEq for Password {
    fn eq(&self, other: &Password) -> bool {
        self.prepared.ct_eq(&other.prepared).into()
    }
}

impl Eq for Password {}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(…)")
    }
}

impl fmt::Debug for PasswordCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordCheck(…)")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn prepares_as_rfc_4013_shows() {
        let prepared = |text: &str| {
            Password::prepare(text.as_bytes())
                .map(|p| String::from_utf8(p.prepared.to_vec()).unwrap())
        };
        // RFC 4013 §3.
        assert_eq!(prepared("I\u{ad}X").as_deref(), Ok("IX"));
        assert_eq!(prepared("user").as_deref(), Ok("user"));
        assert_eq!(prepared("USER").as_deref(), Ok("USER"));
        assert_eq!(prepared("\u{aa}").as_deref(), Ok("a"));
        assert_eq!(prepared("\u{2168}").as_deref(), Ok("IX"));
        assert_eq!(prepared("\u{7}"), Err(PasswordError::ControlCharacter));
        // Two spellings of one password.
        assert_eq!(prepared("e\u{301}"), prepared("\u{e9}"));
        // Unknown to Unicode 3.2.
        assert_eq!(prepared("🐦🔑").as_deref(), Ok("🐦🔑"));

        assert_eq!(prepared(""), Err(PasswordError::Empty));
        assert_eq!(prepared("\u{ad}"), Err(PasswordError::Empty));
        assert_eq!(prepared("a\r\nb"), Err(PasswordError::ControlCharacter));
        assert_eq!(Password::prepare(b"\xff"), Err(PasswordError::NotUtf8));
        assert_eq!(Password::prepare(&[b'x'; 1_025]), Err(PasswordError::TooLong));
    }

    #[test]
    fn finds_which_of_several_passwords_it_is() {
        let cache = PasswordCache::new(10, std::time::Duration::from_secs(60)).unwrap();
        let password = |text: &str| Password::prepare(text.as_bytes()).unwrap();
        let verifiers = vec![
            PasswordVerifier::new(&password("main"), PasswordSalt::from_bytes([1; 16])),
            PasswordVerifier::new(&password("phone"), PasswordSalt::from_bytes([1; 16])),
            PasswordVerifier::new(&password("imported"), PasswordSalt::from_bytes([2; 16])),
        ];
        let credentials = AccountPasswords { account: AccountId(1), version: 1, verifiers };
        let check = |text| {
            PasswordCheck::new(
                password(text),
                Some(credentials.clone()),
                PasswordSalt::from_bytes([9; 16]),
            )
        };
        assert_eq!(check("phone").check_cache(&cache), None);
        for (text, found) in
            [("main", Some(0)), ("phone", Some(1)), ("imported", Some(2)), ("wrong", None)]
        {
            assert_eq!(check(text).check_hash(&cache).credential(), found, "{text}");
            assert_eq!(
                check(text).check_cache(&cache).map(PasswordVerdict::credential),
                found.map(Some),
                "{text}"
            );
        }
        let unknown = PasswordCheck::new(password("main"), None, PasswordSalt::from_bytes([9; 16]));
        assert_eq!(unknown.check_cache(&cache), None);
        assert_eq!(unknown.check_hash(&cache).credential(), None);
    }

    #[test]
    fn a_password_of_one_scope_opens_no_other_through_the_cache() {
        let cache = PasswordCache::new(10, std::time::Duration::from_secs(60)).unwrap();
        let password = |text: &str| Password::prepare(text.as_bytes()).unwrap();
        let salt = PasswordSalt::from_bytes([1; 16]);
        let of_scope = |text| AccountPasswords {
            account: AccountId(1),
            version: 1,
            verifiers: vec![PasswordVerifier::new(&password(text), salt)],
        };
        let (imap, smtp) = (of_scope("reads"), of_scope("sends"));
        let check = |text, scope: &AccountPasswords| {
            PasswordCheck::new(password(text), Some(scope.clone()), salt)
        };
        let right = Some(PasswordVerdict(Some(0)));
        assert_eq!(Some(check("reads", &imap).check_hash(&cache)), right);
        assert_eq!(check("reads", &imap).check_cache(&cache), right);
        assert_eq!(check("reads", &smtp).check_cache(&cache), None);
        assert_eq!(check("reads", &smtp).check_hash(&cache), PasswordVerdict(None));
        assert_eq!(Some(check("sends", &smtp).check_hash(&cache)), right);
        assert_eq!(check("sends", &imap).check_cache(&cache), None);
        assert_eq!(check("reads", &imap).check_cache(&cache), right);
    }

    proptest! {
        #[test]
        fn prepares_anything_without_growing_it_much(bytes in proptest::collection::vec(any::<u8>(), 0..1_100)) {
            if let Ok(password) = Password::prepare(&bytes) {
                prop_assert!(password.as_bytes().len() <= 18 * PASSWORD_LEN_MAX);
            }
        }
    }
}
