//! The administrator's key pair: the public key encrypts backups, the secret key decrypts them.

use std::{fmt, str::FromStr};

use aws_lc_rs::agreement::{PrivateKey, UnparsedPublicKey, X25519, agree};
use bech32::{Bech32, Hrp, primitives::decode::CheckedHrpstring};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use zeroize::Zeroizing;

const RECIPIENT_PREFIX: &str = "age";
const IDENTITY_PREFIX: &str = "age-secret-key-";

/// Failure to parse or generate a key.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum KeyError {
    /// The text is not a valid public key.
    #[error("{0:?} is not a public backup key: expected 62 characters starting with \"age1\"")]
    Recipient(String),
    /// A secret key was given where a public key is expected.
    #[error(
        "this is the secret key, which must not be stored on a server; the public key starts with \"age1\""
    )]
    SecretForPublic,
    /// The key file contains no secret key. The input is not echoed, because it may be a nearly
    /// valid key.
    #[error(
        "no secret backup key found: the key file must contain a line of 74 characters starting \
         with \"AGE-SECRET-KEY-1\""
    )]
    Identity,
    /// The system random number generator failed.
    #[error("the system random number generator failed: {0}")]
    Random(String),
}

/// Public key that backups are encrypted for: "age1…".
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Recipient(pub(crate) [u8; 32]);

impl Recipient {
    /// Short fingerprint that identifies the key without revealing it.
    pub fn fingerprint(&self) -> String {
        hex::encode(&blake3::derive_key("mailrook backup 1: key fingerprint", &self.0)[..8])
    }
}

impl FromStr for Recipient {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Recipient, KeyError> {
        let text = text.trim();
        if text.to_ascii_lowercase().starts_with(IDENTITY_PREFIX) {
            return Err(KeyError::SecretForPublic);
        }
        match from_bech32(RECIPIENT_PREFIX, text) {
            Some(key) if shared_secret(&[1; 32], &key).is_some() => Ok(Recipient(*key)),
            _ => Err(KeyError::Recipient(text.chars().take(100).collect())),
        }
    }
}

impl TryFrom<String> for Recipient {
    type Error = KeyError;

    fn try_from(text: String) -> Result<Recipient, KeyError> {
        text.parse()
    }
}

impl From<Recipient> for String {
    fn from(recipient: Recipient) -> String {
        recipient.to_string()
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&to_bech32(RECIPIENT_PREFIX, &self.0))
    }
}

impl fmt::Debug for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Recipient({self})")
    }
}

/// One or more secret keys that decrypt backups. Only the administrator has them.
#[derive(Clone)]
pub struct Identity(Vec<Zeroizing<[u8; 32]>>);

impl Identity {
    /// Generates a new key.
    pub fn generate() -> Result<Identity, KeyError> {
        Ok(Identity(vec![Zeroizing::new(random()?)]))
    }

    /// Parses a key file: one secret key per line; comments and empty lines are ignored.
    pub fn parse(text: &str) -> Result<Identity, KeyError> {
        let mut keys = Vec::new();
        for line in text.lines().map(str::trim) {
            if !line.is_empty() && !line.starts_with('#') {
                keys.push(from_bech32(IDENTITY_PREFIX, line).ok_or(KeyError::Identity)?);
            }
        }
        if keys.is_empty() {
            return Err(KeyError::Identity);
        }
        Ok(Identity(keys))
    }

    /// Returns the first secret key as a line for a key file.
    pub fn secret_text(&self) -> Zeroizing<String> {
        let text = Zeroizing::new(to_bech32(IDENTITY_PREFIX, &self.0[0]));
        Zeroizing::new(text.to_ascii_uppercase())
    }

    /// Returns the public key that belongs to the first secret key.
    pub fn recipient(&self) -> Recipient {
        Recipient(public_key(&self.0[0]))
    }

    /// Fingerprints of all keys in this identity.
    pub fn fingerprints(&self) -> Vec<String> {
        self.keys().map(|(_, public)| Recipient(public).fingerprint()).collect()
    }

    /// Each secret key with its public key.
    pub(super) fn keys(&self) -> impl Iterator<Item = (&[u8; 32], [u8; 32])> {
        self.0.iter().map(|secret| (&**secret, public_key(secret)))
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Identity(…)")
    }
}

fn private_key(secret: &[u8; 32]) -> PrivateKey {
    PrivateKey::from_private_key(&X25519, secret).expect("any 32 bytes are an X25519 key")
}

pub(super) fn public_key(secret: &[u8; 32]) -> [u8; 32] {
    let public = private_key(secret).compute_public_key().expect("X25519 keys have a public key");
    public.as_ref().try_into().expect("X25519 keys are 32 bytes long")
}

/// X25519 key agreement. Returns `None` for a public key of low order, whatever the secret key.
pub(super) fn shared_secret(secret: &[u8; 32], public: &[u8; 32]) -> Option<Zeroizing<[u8; 32]>> {
    let public = UnparsedPublicKey::new(&X25519, public);
    let copy = |shared: &[u8]| <[u8; 32]>::try_from(shared).map(Zeroizing::new).map_err(drop);
    agree(&private_key(secret), public, (), copy).ok()
}

/// Random bytes for a key.
pub(crate) fn random<const N: usize>() -> Result<[u8; N], KeyError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| KeyError::Random(error.to_string()))?;
    Ok(bytes)
}

fn to_bech32(prefix: &str, key: &[u8; 32]) -> String {
    let prefix = Hrp::parse(prefix).expect("both prefixes are valid Bech32 prefixes");
    bech32::encode::<Bech32>(prefix, key).expect("a 32-byte key is within Bech32's length limit")
}

fn from_bech32(prefix: &str, text: &str) -> Option<Zeroizing<[u8; 32]>> {
    let parsed = CheckedHrpstring::new::<Bech32>(text).ok()?;
    if !parsed.hrp().as_str().eq_ignore_ascii_case(prefix) {
        return None;
    }
    let mut key = Zeroizing::new([0; 32]);
    let mut bytes = parsed.byte_iter();
    for place in key.iter_mut() {
        *place = bytes.next()?;
    }
    bytes.next().is_none().then_some(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str =
        "AGE-SECRET-KEY-184JMZMVQH3E6U0PSL869004Y3U2NYV7R30EU99CSEDNPH02YUVFSZW44VU";

    #[test]
    fn keys_are_read_and_written() {
        let identity = Identity::generate().unwrap();
        let again =
            Identity::parse(&format!("# comment\n\n{}\n", *identity.secret_text())).unwrap();
        assert_eq!(again.recipient(), identity.recipient());
        let text = identity.recipient().to_string();
        assert_eq!((text.len(), &text[..4]), (62, "age1"));
        assert_eq!(text.parse(), Ok(identity.recipient()));
        assert_eq!(identity.secret_text().len(), 74);
        assert!(!format!("{identity:?}").contains("AGE"));
    }

    #[test]
    fn public_key_of_low_order_is_refused() {
        let text = to_bech32(RECIPIENT_PREFIX, &[0; 32]);
        assert_eq!(text.parse::<Recipient>(), Err(KeyError::Recipient(text)));
    }

    #[test]
    fn mistakes_are_named_without_the_secret() {
        assert_eq!(SECRET.parse::<Recipient>(), Err(KeyError::SecretForPublic));
        assert!(matches!("age1abc".parse::<Recipient>(), Err(KeyError::Recipient(_))));
        for text in ["", "# nothing", "age1abc", &SECRET[..70]] {
            let error = Identity::parse(text).unwrap_err();
            assert_eq!(error, KeyError::Identity, "{text:?}");
        }
    }
}
