//! An issuer's public keys, and signature verification. A JWK set (RFC 7517 §5) may contain any
//! kind of key; unsupported keys and keys for other purposes are skipped.

use std::{fmt, ops::RangeInclusive};

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
    UnparsedPublicKey,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use mailrook_types::JwtAlgorithm;
use serde::Deserialize;
use serde_json::Value;
use thiserror::Error;

use crate::{TokenRefusal, json_error, jwt::UnverifiedJwt};

/// Maximum size of a key set in bytes. Issuers typically have two to six keys, each 500 bytes to 3
/// KiB including certificates.
pub const KEYS_BYTES_MAX: usize = 64 << 10;

/// Maximum number of keys in a set. A token without a key id is tried against each key.
const KEYS_MAX: usize = 32;

/// Length in bytes of a P-256 coordinate or an Ed25519 key.
const POINT_LEN: usize = 32;

/// Lengths in bytes of the RSA moduli that AWS-LC accepts: 2,048 to 8,192 bits.
const RSA_MODULUS_LEN: RangeInclusive<usize> = 256..=1024;

/// Public keys that verify signatures.
pub struct JwtKeySet {
    keys: Vec<Key>,
}

struct Key {
    id: Option<String>,
    material: KeyMaterial,
}

enum KeyMaterial {
    Rsa {
        n: Vec<u8>,
        e: Vec<u8>,
    },
    /// Uncompressed point encoding (SEC 1 §2.3.3).
    P256([u8; 1 + 2 * POINT_LEN]),
    Ed25519([u8; POINT_LEN]),
}

/// Reason why a document is not a usable key set.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum JwtKeySetError {
    /// The document is larger than [`KEYS_BYTES_MAX`].
    #[error("the key set exceeds {KEYS_BYTES_MAX} bytes")]
    TooLarge,
    /// Not JSON, or `keys` is missing.
    #[error("not a JWK set (RFC 7517): {0}")]
    Malformed(String),
    /// No key for RS256, ES256 or EdDSA signatures.
    #[error("the key set has no public key for RS256, ES256 or EdDSA")]
    NoKey,
}

#[derive(Deserialize)]
struct JwkSet {
    keys: Vec<Value>,
}

/// Key of a JWK set (RFC 7517 §4, RFC 7518 §6, RFC 8037 §2).
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    key_ops: Option<Vec<String>>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl JwtKeySet {
    /// Parses a JWK set.
    pub fn parse(json: &[u8]) -> Result<JwtKeySet, JwtKeySetError> {
        if json.len() > KEYS_BYTES_MAX {
            return Err(JwtKeySetError::TooLarge);
        }
        let set: JwkSet = serde_json::from_slice(json)
            .map_err(|error| JwtKeySetError::Malformed(json_error::describe_json_error(&error)))?;
        // RFC 7517 §5: unsupported keys are ignored.
        let known = set
            .keys
            .into_iter()
            .filter_map(|value| serde_json::from_value::<Jwk>(value).ok()?.into_key());
        let keys: Vec<Key> = known.take(KEYS_MAX).collect();
        match keys.is_empty() {
            true => Err(JwtKeySetError::NoKey),
            false => Ok(JwtKeySet { keys }),
        }
    }

    /// True if some key can verify signatures with one of these algorithms.
    pub(crate) fn supports_any(&self, algorithms: &[JwtAlgorithm]) -> bool {
        self.keys.iter().any(|key| match &key.material {
            KeyMaterial::Rsa { n, .. } if !RSA_MODULUS_LEN.contains(&n.len()) => false,
            material => algorithms.contains(&material.algorithm()),
        })
    }

    /// Verifies a token's signature. Returns [`TokenRefusal::UnknownKey`] if no key matches the
    /// token, in which case the issuer may have newer keys.
    pub(crate) fn verify(&self, jwt: &UnverifiedJwt<'_>) -> Result<(), TokenRefusal> {
        let mut verdict = TokenRefusal::UnknownKey;
        let may_be = |key: &&Key| {
            let same_id = match (&key.id, &jwt.key_id) {
                (Some(of_key), Some(of_token)) => of_key == of_token,
                // RFC 7515 §4.1.4: the key id is a hint.
                _ => true,
            };
            same_id && key.material.algorithm() == jwt.algorithm
        };
        for key in self.keys.iter().filter(may_be) {
            if key.material.verifies(jwt.signed, &jwt.signature) {
                return Ok(());
            }
            // The key named by the token does not verify the signature, so there is no point in
            // trying others.
            if key.id.is_some() && key.id == jwt.key_id {
                verdict = TokenRefusal::WrongSignature;
            }
        }
        Err(verdict)
    }
}

impl Jwk {
    /// Converts a supported signature key; returns `None` for any other key.
    fn into_key(self) -> Option<Key> {
        let for_signatures = self.usage.as_deref().is_none_or(|usage| usage == "sig");
        let ops = self.key_ops.as_deref();
        let verifies = ops.is_none_or(|ops| ops.iter().any(|op| op == "verify"));
        if !for_signatures || !verifies {
            return None;
        }
        let material = match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => {
                KeyMaterial::Rsa { n: decode_integer(&self.n)?, e: decode_integer(&self.e)? }
            }
            ("EC", Some("P-256")) => {
                let (x, y) = (decode_point(&self.x)?, decode_point(&self.y)?);
                let uncompressed = [&[4][..], &x, &y].concat();
                KeyMaterial::P256(uncompressed.try_into().ok()?)
            }
            ("OKP", Some("Ed25519")) => KeyMaterial::Ed25519(decode_point(&self.x)?),
            _ => return None,
        };
        // A key marked for one algorithm, such as RS512, must not be used with another.
        let algorithm = material.algorithm();
        if self.alg.is_some_and(|alg| JwtAlgorithm::parse(&alg) != Some(algorithm)) {
            return None;
        }
        Some(Key { id: self.kid, material })
    }
}

fn decode(text: &Option<String>) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.as_ref()?).ok()
}

/// Decodes an unsigned integer. Some libraries add a leading zero byte (RFC 7518 §6.3.1.1), which
/// AWS-LC rejects.
fn decode_integer(text: &Option<String>) -> Option<Vec<u8>> {
    let bytes = decode(text)?.into_iter();
    Some(bytes.skip_while(|byte| *byte == 0).collect())
}

fn decode_point(text: &Option<String>) -> Option<[u8; POINT_LEN]> {
    decode(text)?.try_into().ok()
}

impl KeyMaterial {
    fn algorithm(&self) -> JwtAlgorithm {
        match self {
            KeyMaterial::Rsa { .. } => JwtAlgorithm::Rs256,
            KeyMaterial::P256(_) => JwtAlgorithm::Es256,
            KeyMaterial::Ed25519(_) => JwtAlgorithm::EdDsa,
        }
    }

    /// Verifies a signature. AWS-LC rejects RSA keys with a short or even modulus, and points that
    /// are not on their curve.
    fn verifies(&self, signed: &[u8], signature: &[u8]) -> bool {
        let verdict = match self {
            KeyMaterial::Rsa { n, e } => RsaPublicKeyComponents { n, e }.verify(
                &RSA_PKCS1_2048_8192_SHA256,
                signed,
                signature,
            ),
            KeyMaterial::P256(point) => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(signed, signature)
            }
            KeyMaterial::Ed25519(key) => {
                UnparsedPublicKey::new(&ED25519, key).verify(signed, signature)
            }
        };
        verdict.is_ok()
    }
}

/// Omits the key material, which is long.
impl fmt::Debug for JwtKeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids = self.keys.iter().map(|key| (&key.id, key.material.algorithm()));
        f.debug_list().entries(ids).finish()
    }
}

#[cfg(test)]
mod tests;
