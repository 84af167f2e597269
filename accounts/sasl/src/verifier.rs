//! Stored password format: SCRAM keys, plus a hash for mechanisms that send the plaintext password.
//! The hash is argon2id for user-chosen passwords and a keyed hash for [app
//! passwords](crate::AppPassword).
//!
//! The text form, which serde also uses, starts with a version:
//!
//! ```text
//! 1 SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey> $argon2id$v=19$m=19456,t=2,p=1$<salt>$<hash>
//! 2 SCRAM-SHA-256$<iterations>:<salt>$<StoredKey>:<ServerKey> <keyed hash>
//! ```
//!
//! The middle field is in the format of RFC 5803, and the last field of version 1 is in the PHC
//! string format. All passwords of an account share one [`PasswordSalt`], so a single argon2 hash
//! can be compared with all of them, and a single SCRAM exchange can verify any of them.
//!
//! Versions 3 to 6 are reserved: the directory uses them for passwords from other servers.

use std::{fmt, str::FromStr};

use argon2::{Algorithm, Argon2, Params, PasswordHash, Version};
use base64::{Engine, engine::general_purpose::STANDARD};
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use subtle::{Choice, ConstantTimeEq};
use thiserror::Error;
use zeroize::Zeroizing;

use crate::{Password, app_password::AppPasswordHash};

/// PBKDF2 iterations for new verifiers. RFC 7677 §4 requires at least 4,096 and recommends a count
/// that takes 0.1 s on a modern machine. The client bears the cost, and the Cyrus SASL client
/// rejects more than 65,536.
pub(crate) const ITERATIONS: u32 = 50_000;
/// Minimum PBKDF2 iteration count (RFC 7677 §4).
const ITERATIONS_MIN: u32 = 4_096;
/// Maximum iteration count of an imported verifier, which bounds the cost for the client.
const ITERATIONS_MAX: u32 = 10_000_000;
/// Argon2id memory cost: the second of the equivalent settings in OWASP's Password Storage Cheat
/// Sheet (2025).
const ARGON2_MEMORY_KIB: u32 = 19_456;
/// Bytes of memory that hashing a password takes.
pub const HASH_MEMORY: u64 = (ARGON2_MEMORY_KIB as u64) << 10;
const ARGON2_PASSES: u32 = 2;
const ARGON2_LANES: u32 = 1;
/// Maximum costs of an imported verifier, which the server pays at each login: 256 MiB, 16 passes.
const ARGON2_MEMORY_KIB_MAX: u32 = 262_144;
const ARGON2_PASSES_MAX: u32 = 16;

/// Salt shared by an account's passwords; 16 bytes, as RFC 9106 §3.1 recommends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PasswordSalt([u8; 16]);

/// Stored form of a password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct PasswordVerifier {
    pub(crate) scram: ScramVerifier,
    pub(crate) hash: StoredHash,
}

/// Hash against which a plaintext password from a client is verified.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum StoredHash {
    /// Hash of a user-chosen password.
    Argon2(Argon2Hash),
    /// Hash of an app password.
    App(AppPasswordHash),
}

/// SCRAM keys (RFC 5802 §3), with SHA-256.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ScramVerifier {
    pub(crate) iterations: u32,
    pub(crate) salt: Vec<u8>,
    pub(crate) stored_key: [u8; 32],
    pub(crate) server_key: [u8; 32],
}

/// Argon2id hash with its parameters (RFC 9106).
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Argon2Hash {
    memory_kib: u32,
    passes: u32,
    lanes: u32,
    salt: Vec<u8>,
    hash: [u8; 32],
}

/// Key for deriving deterministic fake salts for nonexistent users. All nodes of a cluster must use
/// the same key and keep it as long as possible; otherwise, comparing two responses reveals whether
/// a user exists.
#[derive(Clone)]
pub struct FakeSaltKey([u8; 32]);

/// Error from parsing or creating a password verifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PasswordVerifierError {
    /// The verifier was written by a newer version of Mailrook.
    #[error("unknown password verifier version")]
    Version,
    /// The verifier is corrupt, or its cost parameters are out of range.
    #[error("malformed password verifier")]
    Malformed,
    /// The system random number generator failed.
    #[error("cannot generate random bytes")]
    NoRandomness,
}

impl PasswordSalt {
    /// Random salt for a new account.
    pub fn random() -> Result<PasswordSalt, PasswordVerifierError> {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).map_err(|_| PasswordVerifierError::NoRandomness)?;
        Ok(PasswordSalt(bytes))
    }

    /// Wraps an existing salt.
    pub const fn from_bytes(bytes: [u8; 16]) -> PasswordSalt {
        PasswordSalt(bytes)
    }
}

impl PasswordVerifier {
    /// Hashes a password. Takes tens of milliseconds and 19 MiB, so do not call this on an async
    /// task.
    ///
    /// `salt` is that of the account's other passwords ([`PasswordVerifier::salt`]), or a random one for the first.
    pub fn new(password: &Password, salt: PasswordSalt) -> PasswordVerifier {
        let mut argon2 = Argon2Hash::unset(salt.0.to_vec());
        argon2.hash = argon2.compute(password.as_bytes());
        PasswordVerifier {
            scram: ScramVerifier::new(password, salt),
            hash: StoredHash::Argon2(argon2),
        }
    }

    /// Serializes the verifier as its text form, which the directory stores as opaque bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        String::from(self.clone()).into_bytes()
    }

    /// Parses the output of [`PasswordVerifier::to_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Result<PasswordVerifier, PasswordVerifierError> {
        std::str::from_utf8(bytes).map_err(|_| PasswordVerifierError::Malformed)?.parse()
    }

    /// Salt to reuse for the account's next password; `None` for an imported verifier with a
    /// different salt length.
    pub fn salt(&self) -> Option<PasswordSalt> {
        self.scram.salt.as_slice().try_into().ok().map(PasswordSalt)
    }
}

impl Argon2Hash {
    fn unset(salt: Vec<u8>) -> Argon2Hash {
        Argon2Hash {
            memory_kib: ARGON2_MEMORY_KIB,
            passes: ARGON2_PASSES,
            lanes: ARGON2_LANES,
            salt,
            hash: [0; 32],
        }
    }

    /// Dummy hash that matches no password, used to equalize timing.
    pub(crate) fn fake(salt: PasswordSalt) -> Argon2Hash {
        Argon2Hash::unset(salt.0.to_vec())
    }

    /// Hashes a password with the salt and costs of this hash.
    pub(crate) fn compute(&self, password: &[u8]) -> [u8; 32] {
        let params = Params::new(self.memory_kib, self.passes, self.lanes, Some(32))
            .expect("cost parameters are validated when the hash is parsed");
        let mut hash = [0; 32];
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into(password, &self.salt, &mut hash)
            .expect("password, salt and output lengths are valid for argon2");
        hash
    }

    /// True if `other` has the same salt and costs, so that one computed hash can be compared with
    /// both.
    pub(crate) fn same_inputs(&self, other: &Argon2Hash) -> bool {
        let key = |h: &Argon2Hash| (h.memory_kib, h.passes, h.lanes);
        key(self) == key(other) && self.salt == other.salt
    }

    pub(crate) fn matches(&self, hash: &[u8; 32]) -> Choice {
        self.hash.ct_eq(hash)
    }

    /// Parses the PHC string format.
    fn parse(text: &str) -> Option<Argon2Hash> {
        let phc = PasswordHash::new(text).ok()?;
        if phc.algorithm.as_str() != "argon2id" || phc.version != Some(u32::from(Version::V0x13)) {
            return None;
        }
        let params = Params::try_from(&phc).ok()?;
        let salt = phc.salt?.to_vec();
        let hash = phc.hash?.as_bytes().try_into().ok()?;
        let bounded = params.m_cost() <= ARGON2_MEMORY_KIB_MAX
            && params.t_cost() <= ARGON2_PASSES_MAX
            && params.p_cost() <= 16
            && salt.len() >= argon2::MIN_SALT_LEN;
        bounded.then(|| Argon2Hash {
            memory_kib: params.m_cost(),
            passes: params.t_cost(),
            lanes: params.p_cost(),
            salt,
            hash,
        })
    }
}

/// Keys derived from a password (RFC 5802 §3).
pub(crate) struct ScramKeys {
    pub(crate) client_key: Zeroizing<[u8; 32]>,
    pub(crate) server_key: Zeroizing<[u8; 32]>,
}

impl ScramKeys {
    pub(crate) fn derive(password: &[u8], salt: &[u8], iterations: u32) -> ScramKeys {
        let salted = pbkdf2_sha256(password, salt, iterations);
        ScramKeys {
            client_key: Zeroizing::new(hmac_sha256(&*salted, &[b"Client Key"])),
            server_key: Zeroizing::new(hmac_sha256(&*salted, &[b"Server Key"])),
        }
    }

    pub(crate) fn stored_key(&self) -> [u8; 32] {
        Sha256::digest(*self.client_key).into()
    }
}

impl ScramVerifier {
    /// Derives the SCRAM keys of a password. All of an account's passwords share the salt and
    /// iteration count, so one exchange can verify any of them.
    pub(crate) fn new(password: &Password, salt: PasswordSalt) -> ScramVerifier {
        let keys = ScramKeys::derive(password.as_bytes(), &salt.0, ITERATIONS);
        ScramVerifier {
            iterations: ITERATIONS,
            salt: salt.0.to_vec(),
            stored_key: keys.stored_key(),
            server_key: *keys.server_key,
        }
    }

    /// Fake verifier that looks like a real user's but matches no proof.
    pub(crate) fn fake(salt: PasswordSalt) -> ScramVerifier {
        ScramVerifier {
            iterations: ITERATIONS,
            salt: salt.0.to_vec(),
            stored_key: [0; 32],
            server_key: [0; 32],
        }
    }

    /// Parses the format of RFC 5803.
    fn parse(text: &str) -> Option<ScramVerifier> {
        let (costs, keys) = text.strip_prefix("SCRAM-SHA-256$")?.split_once('$')?;
        let (iterations, salt) = costs.split_once(':')?;
        let (stored_key, server_key) = keys.split_once(':')?;
        let iterations = iterations.parse().ok()?;
        let salt = STANDARD.decode(salt).ok()?;
        if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations)
            || !(8..=64).contains(&salt.len())
        {
            return None;
        }
        let key = |text| STANDARD.decode(text).ok()?.try_into().ok();
        Some(ScramVerifier {
            iterations,
            salt,
            stored_key: key(stored_key)?,
            server_key: key(server_key)?,
        })
    }
}

impl FakeSaltKey {
    /// Creates the key from a cluster-wide secret.
    pub const fn new(secret: [u8; 32]) -> FakeSaltKey {
        FakeSaltKey(secret)
    }

    /// Derives the key for one account's data in browsers. This secret serves because it never
    /// changes and is in every backup; the label separates the result from all salts.
    pub fn storage_key(&self, owner: &[u8]) -> [u8; 32] {
        hmac_sha256(&self.0, &[b"mailrook browser storage 1\0", owner])
    }

    /// Derives the fake salt for a name. Names that the directory treats as equal must get the same
    /// fake salt, as they would a real one.
    pub(crate) fn salt(&self, user: &str) -> PasswordSalt {
        let digest =
            hmac_sha256(&self.0, &[b"mailrook fake salt 1\0", user.to_lowercase().as_bytes()]);
        let mut salt = [0; 16];
        salt.copy_from_slice(&digest[..16]);
        PasswordSalt(salt)
    }
}

/// HMAC-SHA-256 of the concatenated parts.
pub(crate) fn hmac_sha256(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    parts.iter().for_each(|part| mac.update(part));
    mac.finalize().into_bytes().into()
}

/// `Hi` of RFC 5802 §2.2: PBKDF2 with one block of output.
fn pbkdf2_sha256(password: &[u8], salt: &[u8], iterations: u32) -> Zeroizing<[u8; 32]> {
    let keyed = Hmac::<Sha256>::new_from_slice(password).expect("HMAC takes keys of any length");
    let round = |parts: &[&[u8]]| -> [u8; 32] {
        let mut mac = keyed.clone();
        parts.iter().for_each(|part| mac.update(part));
        mac.finalize().into_bytes().into()
    };
    let mut u = round(&[salt, &1u32.to_be_bytes()]);
    let mut sum = Zeroizing::new(u);
    for _ in 1..iterations {
        u = round(&[&u]);
        sum.iter_mut().zip(u).for_each(|(s, u)| *s ^= u);
    }
    sum
}

impl From<PasswordVerifier> for String {
    fn from(verifier: PasswordVerifier) -> String {
        use base64::engine::general_purpose::STANDARD_NO_PAD;
        let PasswordVerifier { scram, hash } = verifier;
        let scram = format!(
            "SCRAM-SHA-256${}:{}${}:{}",
            scram.iterations,
            STANDARD.encode(scram.salt),
            STANDARD.encode(scram.stored_key),
            STANDARD.encode(scram.server_key),
        );
        match hash {
            StoredHash::Argon2(argon2) => format!(
                "1 {scram} $argon2id$v=19$m={},t={},p={}${}${}",
                argon2.memory_kib,
                argon2.passes,
                argon2.lanes,
                STANDARD_NO_PAD.encode(argon2.salt),
                STANDARD_NO_PAD.encode(argon2.hash),
            ),
            StoredHash::App(hash) => format!("2 {scram} {}", STANDARD.encode(hash.0)),
        }
    }
}

impl FromStr for PasswordVerifier {
    type Err = PasswordVerifierError;

    fn from_str(text: &str) -> Result<PasswordVerifier, PasswordVerifierError> {
        let (version, rest) = text.split_once(' ').ok_or(PasswordVerifierError::Malformed)?;
        if !["1", "2"].contains(&version) {
            return Err(PasswordVerifierError::Version);
        }
        let (scram, hash) = rest.split_once(' ').ok_or(PasswordVerifierError::Malformed)?;
        let hash = match version {
            "1" => Argon2Hash::parse(hash).map(StoredHash::Argon2),
            _ => AppPasswordHash::parse(hash).map(StoredHash::App),
        };
        Ok(PasswordVerifier {
            scram: ScramVerifier::parse(scram).ok_or(PasswordVerifierError::Malformed)?,
            hash: hash.ok_or(PasswordVerifierError::Malformed)?,
        })
    }
}

impl TryFrom<String> for PasswordVerifier {
    type Error = PasswordVerifierError;

    fn try_from(text: String) -> Result<PasswordVerifier, PasswordVerifierError> {
        text.parse()
    }
}

/// Redacted, because a verifier allows offline password guessing.
impl fmt::Debug for PasswordVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PasswordVerifier(…)")
    }
}

impl fmt::Debug for FakeSaltKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FakeSaltKey(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn password(text: &str) -> Password {
        Password::prepare(text.as_bytes()).unwrap()
    }

    #[test]
    fn reads_what_it_writes() {
        let verifier =
            PasswordVerifier::new(&password("pencil"), PasswordSalt::from_bytes([3; 16]));
        let text = String::from(verifier.clone());
        assert!(text.starts_with("1 SCRAM-SHA-256$50000:AwMDAwMDAwMDAwMDAwMDAw==$"), "{text}");
        assert!(text.contains(" $argon2id$v=19$m=19456,t=2,p=1$AwMDAwMDAwMDAwMDAwMDAw$"), "{text}");
        assert_eq!(text.parse(), Ok(verifier.clone()));
        assert_eq!(PasswordVerifier::from_bytes(&verifier.to_bytes()), Ok(verifier.clone()));
        assert_eq!(
            serde_json::from_str::<PasswordVerifier>(&serde_json::to_string(&verifier).unwrap())
                .unwrap(),
            verifier
        );
        assert_eq!(verifier.salt(), Some(PasswordSalt::from_bytes([3; 16])));
        assert_eq!(format!("{verifier:?}"), "PasswordVerifier(…)");
    }

    /// Written by this version; later versions must go on reading it.
    #[test]
    fn reads_version_1() {
        let text = include_str!("verifier-v1.txt").trim_end();
        let verifier: PasswordVerifier = text.parse().unwrap();
        assert_eq!(
            verifier,
            PasswordVerifier::new(&password("pencil"), PasswordSalt::from_bytes([3; 16]))
        );
    }

    #[test]
    fn refuses_the_rest() {
        let good = String::from(PasswordVerifier::new(
            &password("pencil"),
            PasswordSalt::from_bytes([3; 16]),
        ));
        assert_eq!(
            good.replacen('1', "3", 1).parse::<PasswordVerifier>(),
            Err(PasswordVerifierError::Version)
        );
        for bad in [
            String::new(),
            "1".to_owned(),
            good.replacen('1', "2", 1),
            "1 SCRAM-SHA-256$ $argon2id$".to_owned(),
            good.replace("50000", "4095"),
            good.replace("50000", "4000000000"),
            good.replace("m=19456", "m=4000000"),
            good.replace("m=19456", "m=1"),
            good.replace("t=2", "t=1000"),
            good.replace("p=1", "p=1000"),
            good.replace("argon2id", "argon2d"),
            good.replace("v=19", "v=16"),
            good.replace("AwMDAwMDAwMDAwMDAwMDAw==", "AwM="),
            good.replace("AwMDAwMDAwMDAwMDAwMDAw$", "AwM$"),
            good[..good.len() - 4].to_owned(),
        ] {
            assert_eq!(
                bad.parse::<PasswordVerifier>(),
                Err(PasswordVerifierError::Malformed),
                "{bad}"
            );
        }
        assert_eq!(PasswordVerifier::from_bytes(b"1 \xff"), Err(PasswordVerifierError::Malformed));
    }

    #[test]
    fn agrees_with_rfc_vectors() {
        // RFC 7914 §11, PBKDF2-HMAC-SHA-256 ("passwd", "salt", 1, 64): the first block.
        let first = hex("55ac046e56e3089fec1691c22544b605f94185216dde0465e68b9d57c20dacbc");
        assert_eq!(pbkdf2_sha256(b"passwd", b"salt", 1).to_vec(), first);
        // The same section ("Password", "NaCl", 80000, 64).
        let second = hex("4ddcd8f60b98be21830cee5ef22701f9641a4418d04c0414aeff08876b34ab56");
        assert_eq!(pbkdf2_sha256(b"Password", b"NaCl", 80_000).to_vec(), second);
    }

    fn hex(text: &str) -> Vec<u8> {
        (0..text.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap())
            .collect()
    }

    #[test]
    fn fakes_the_same_salt_for_the_same_name() {
        let key = FakeSaltKey::new([1; 32]);
        assert_eq!(key.salt("User@Example.test"), key.salt("user@example.test"));
        assert_ne!(key.salt("a@example.test"), key.salt("b@example.test"));
        assert_ne!(key.salt("a"), FakeSaltKey::new([2; 32]).salt("a"));
        assert_ne!(PasswordSalt::random(), PasswordSalt::random());
    }
}
