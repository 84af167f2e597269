//! Private keys: generation, storage and signing.

use std::fmt;

use aws_lc_rs::{
    digest::{SHA256, digest},
    encoding::AsDer,
    rand::SystemRandom,
    rsa::KeySize,
    signature::{Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RsaKeyPair},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

use super::{DkimAlgorithm, DkimKeyError, key_file};

/// Size of generated RSA keys. RFC 8301 §3.2: at least 2,048 bits. Longer keys need more strings in
/// a TXT record, and make signing slower.
const RSA_SIZE: KeySize = KeySize::Rsa2048;

/// Private key in PKCS #8. Memory is wiped on drop, and `Debug` does not show the key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PrivateKey(Zeroizing<Vec<u8>>);

/// Private key loaded for signing.
pub(crate) enum SigningKey {
    Rsa(Box<RsaKeyPair>),
    Ed25519(Ed25519KeyPair),
}

impl PrivateKey {
    /// Generates a key. An RSA key takes about 0.2 s of CPU time.
    pub(crate) fn generate(algorithm: DkimAlgorithm) -> Result<PrivateKey, DkimKeyError> {
        let failed = |_| DkimKeyError::Generation;
        let octets = match algorithm {
            DkimAlgorithm::Rsa => {
                let key = RsaKeyPair::generate(RSA_SIZE).map_err(failed)?;
                key.as_der().map_err(failed)?.as_ref().to_vec()
            }
            DkimAlgorithm::Ed25519 => {
                let encoded = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new());
                encoded.map_err(failed)?.as_ref().to_vec()
            }
        };
        Ok(PrivateKey(Zeroizing::new(octets)))
    }

    /// Reads the key file of another signer.
    pub(crate) fn parse(text: &str) -> Result<(DkimAlgorithm, PrivateKey), DkimKeyError> {
        let (algorithm, octets) = key_file::parse(text).map_err(DkimKeyError::InvalidKey)?;
        Ok((algorithm, PrivateKey(octets)))
    }

    pub(crate) fn to_signing_key(
        &self,
        algorithm: DkimAlgorithm,
    ) -> Result<SigningKey, DkimKeyError> {
        let key = match algorithm {
            DkimAlgorithm::Rsa => {
                RsaKeyPair::from_pkcs8(&self.0).ok().map(Box::new).map(SigningKey::Rsa)
            }
            DkimAlgorithm::Ed25519 => key_file::parse_ed25519(&self.0).map(SigningKey::Ed25519),
        };
        key.ok_or(DkimKeyError::Unreadable)
    }
}

impl SigningKey {
    /// Public key for the DNS record (RFC 6376 §3.6.1, RFC 8463 §4).
    pub(crate) fn public(&self) -> Result<String, DkimKeyError> {
        let octets = match self {
            SigningKey::Rsa(pair) => {
                let encoded = pair.public_key().as_der().map_err(|_| DkimKeyError::Unreadable)?;
                encoded.as_ref().to_vec()
            }
            SigningKey::Ed25519(pair) => pair.public_key().as_ref().to_vec(),
        };
        Ok(STANDARD.encode(octets))
    }

    /// Signs octets and returns the signature in Base64. Returns `None` if no randomness is
    /// available for RSA blinding.
    pub(crate) fn sign(&self, octets: &[u8]) -> Option<String> {
        let signature = match self {
            SigningKey::Rsa(pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                let random = SystemRandom::new();
                pair.sign(&RSA_PKCS1_SHA256, &random, octets, &mut signature).ok()?;
                signature
            }
            // RFC 8463 §3: the signature covers the hash.
            SigningKey::Ed25519(pair) => {
                let hash = digest(&SHA256, octets);
                pair.sign(hash.as_ref()).as_ref().to_vec()
            }
        };
        Some(STANDARD.encode(signature))
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

impl Serialize for PrivateKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for PrivateKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<PrivateKey, D::Error> {
        Ok(PrivateKey(Zeroizing::new(Vec::deserialize(deserializer)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_rsa_keys_can_sign_and_survive_an_import_unchanged() {
        for _ in 0..if std::env::var_os("MAILROOK_LONG").is_some() { 200 } else { 4 } {
            let key = PrivateKey::generate(DkimAlgorithm::Rsa).unwrap();
            let signing_key = key.to_signing_key(DkimAlgorithm::Rsa).unwrap();
            assert!(signing_key.sign(b"header").is_some());
            assert!(signing_key.public().unwrap().starts_with("MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8A"));
            assert!(PrivateKey::parse(&STANDARD.encode(&*key.0)).unwrap().1 == key);
        }
    }

    /// Signers built on ring 0.16 wrote this encoding, and imported keys are stored as they came.
    #[test]
    fn ed25519_keys_with_an_explicit_public_key_tag_can_sign() {
        let key = PrivateKey::generate(DkimAlgorithm::Ed25519).unwrap();
        let (seed, public) = (&key.0[16..48], &key.0[51..]);
        let octets =
            [&b"\x30\x53"[..], &key.0[2..16], seed, b"\xa1\x23\x03\x21\x00", public].concat();
        let (algorithm, imported) = PrivateKey::parse(&STANDARD.encode(octets)).unwrap();
        let signing_key = imported.to_signing_key(algorithm).unwrap();
        assert_eq!(signing_key.public().unwrap(), STANDARD.encode(public));
    }
}
