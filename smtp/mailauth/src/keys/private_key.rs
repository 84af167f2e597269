//! Private keys: generation, storage and signing.

use std::fmt;

use aws_lc_rs::{
    digest::{SHA256, digest},
    rand::SystemRandom,
    signature::{Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RsaKeyPair},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use rsa::{
    pkcs1::DecodeRsaPublicKey,
    pkcs8::{EncodePrivateKey, EncodePublicKey},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

use super::{DkimAlgorithm, DkimKeyError, key_file};

/// Size of generated RSA keys. RFC 8301 §3.2: at least 2,048 bits. Longer keys need more strings in
/// a TXT record, and make signing slower.
const RSA_BITS: usize = 2_048;

/// Private key in PKCS #8. Memory is wiped on drop, and `Debug` does not show the key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PrivateKey(Zeroizing<Vec<u8>>);

/// Private key loaded for signing. Ring offers no way to wipe it from memory.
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
                let key = rsa::PrivateKey::new(&mut getrandom::SysRng, RSA_BITS);
                let key = key.map_err(|_| DkimKeyError::Generation)?;
                let encoded = key.to_pkcs8_der().map_err(|_| DkimKeyError::Generation)?;
                encoded.as_bytes().to_vec()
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
        let unreadable = |_| DkimKeyError::Unreadable;
        match algorithm {
            DkimAlgorithm::Rsa => RsaKeyPair::from_pkcs8(&self.0)
                .map(|pair| SigningKey::Rsa(Box::new(pair)))
                .map_err(unreadable),
            DkimAlgorithm::Ed25519 => Ed25519KeyPair::from_pkcs8_maybe_unchecked(&self.0)
                .map(SigningKey::Ed25519)
                .map_err(unreadable),
        }
    }
}

impl SigningKey {
    /// Public key for the DNS record (RFC 6376 §3.6.1, RFC 8463 §4).
    pub(crate) fn public(&self) -> Result<String, DkimKeyError> {
        let octets = match self {
            SigningKey::Rsa(pair) => {
                let key = rsa::PublicKey::from_pkcs1_der(pair.public_key().as_ref());
                let key = key.map_err(|_| DkimKeyError::Unreadable)?;
                let encoded = key.to_public_key_der().map_err(|_| DkimKeyError::Unreadable)?;
                encoded.into_vec()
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
                let mut signature = vec![0; pair.public().modulus_len()];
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

    /// One library generates the keys, and another one, with its own rules for them, signs.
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
}
