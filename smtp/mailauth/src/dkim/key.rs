//! Public keys in the DNS (RFC 6376 §3.6).

use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{
        ED25519, ED25519_PUBLIC_KEY_LEN, RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
        UnparsedPublicKey,
    },
};
use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_dns::{DnsName, resolve::QueryType};
use x509_parser::{prelude::FromDer, public_key::RSAPublicKey, x509::SubjectPublicKeyInfo};

use super::{DkimVerificationError, SigningIdentity};
use crate::{
    keys::DkimAlgorithm,
    limits::RECORD_BYTES_MAX,
    tag_list::{TagList, split_colon_list},
    timed_resolver::TimedResolver,
};

/// Public key from a DNS record.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PublicKey {
    octets: KeyOctets,
    /// The key may not sign for subdomains of its domain (`t=s`).
    pub(crate) forbids_subdomains: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum KeyOctets {
    /// `RSAPublicKey` in DER, and its length in bits.
    Rsa {
        der: Vec<u8>,
        bits: usize,
    },
    Ed25519(Vec<u8>),
}

/// Looks up the key of a signature.
pub(crate) async fn look_up_key(
    by: &SigningIdentity,
    resolver: TimedResolver<'_>,
) -> Result<PublicKey, DkimVerificationError> {
    let name = format!("{}._domainkey.{}", by.selector, by.domain);
    let name = DnsName::parse(&name).map_err(|_| DkimVerificationError::NoKey)?;
    let answer = match resolver.lookup(&name, QueryType::Txt).await {
        Ok(answer) => answer,
        Err(error) if error.is_not_found() => return Err(DkimVerificationError::NoKey),
        Err(error) => return Err(DkimVerificationError::Lookup(error)),
    };
    // There should be only one record (RFC 6376 §3.6.2.2). If there are several, use the first
    // valid one.
    let mut problem = DkimVerificationError::NoKey;
    for text in answer.txt_records() {
        match PublicKey::parse(text, by.algorithm) {
            Ok(key) => return Ok(key),
            Err(found) => problem = found,
        }
    }
    Err(problem)
}

impl PublicKey {
    /// Parses a record for signatures of this algorithm.
    pub(crate) fn parse(
        text: &[u8],
        algorithm: DkimAlgorithm,
    ) -> Result<PublicKey, DkimVerificationError> {
        if text.len() > RECORD_BYTES_MAX {
            return Err(DkimVerificationError::InvalidKey);
        }
        let tags = TagList::parse(text).ok_or(DkimVerificationError::InvalidKey)?;
        let is_versioned = tags.get("v").is_some();
        if is_versioned && tags.first() != Some(("v", "DKIM1")) {
            return Err(DkimVerificationError::InvalidKey);
        }
        let has = |name, wanted: &[&str]| {
            tags.get(name)
                .is_none_or(|list| split_colon_list(list).any(|member| wanted.contains(&member)))
        };
        let is_of_kind = tags.get("k").unwrap_or("rsa") == algorithm.key_name();
        if !has("h", &["sha256"]) || !has("s", &["*", "email"]) || !is_of_kind {
            return Err(DkimVerificationError::KeyNotApplicable);
        }
        let text = tags.get_without_whitespace("p").ok_or(DkimVerificationError::InvalidKey)?;
        if text.is_empty() {
            return Err(DkimVerificationError::Revoked);
        }
        let octets = STANDARD.decode(text).map_err(|_| DkimVerificationError::InvalidKey)?;
        Ok(PublicKey {
            octets: match algorithm {
                DkimAlgorithm::Rsa => {
                    parse_rsa_key(&octets).ok_or(DkimVerificationError::InvalidKey)?
                }
                DkimAlgorithm::Ed25519 => KeyOctets::Ed25519(octets),
            },
            forbids_subdomains: tags
                .get("t")
                .is_some_and(|t| split_colon_list(t).any(|t| t == "s")),
        })
    }

    /// Verifies a signature.
    pub(crate) fn verify(
        &self,
        signed: &[u8],
        signature: &[u8],
    ) -> Result<(), DkimVerificationError> {
        let verified = match &self.octets {
            KeyOctets::Rsa { der, bits } => {
                DkimVerificationError::check_key_bits(*bits)?;
                let algorithm = &RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY;
                UnparsedPublicKey::new(algorithm, der).verify(signed, signature)
            }
            // The library would also take a `SubjectPublicKeyInfo`, which other verifiers refuse.
            KeyOctets::Ed25519(key) if key.len() != ED25519_PUBLIC_KEY_LEN => {
                return Err(DkimVerificationError::SignatureMismatch);
            }
            // RFC 8463 §3: the signature covers the hash.
            KeyOctets::Ed25519(key) => {
                let hash = digest(&SHA256, signed);
                UnparsedPublicKey::new(&ED25519, key).verify(hash.as_ref(), signature)
            }
        };
        verified.map_err(|_| DkimVerificationError::SignatureMismatch)
    }
}

/// Parses an RSA key: a `SubjectPublicKeyInfo`, as published in practice, or a bare `RSAPublicKey` (RFC 6376 §3.6.1).
fn parse_rsa_key(octets: &[u8]) -> Option<KeyOctets> {
    // Any algorithm identifier is accepted, as are bytes after the structure.
    let der = match SubjectPublicKeyInfo::from_der(octets) {
        Ok((_, info)) => info.subject_public_key.data.into_owned(),
        Err(_) => octets.to_vec(),
    };
    let (_, RSAPublicKey { modulus, .. }) = RSAPublicKey::from_der(&der).ok()?;
    let first = modulus.iter().position(|byte| *byte != 0)?;
    let unused = usize::try_from(modulus[first].leading_zeros()).ok()?;
    let bits = (modulus.len() - first) * 8 - unused;
    Some(KeyOctets::Rsa { der, bits })
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{
        encoding::AsDer,
        rand::SystemRandom,
        rsa::KeySize,
        signature::{Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RsaKeyPair},
    };

    use super::*;

    fn parse(key: &[u8], algorithm: DkimAlgorithm) -> Result<PublicKey, DkimVerificationError> {
        let record = format!("k={}; p={}", algorithm.key_name(), STANDARD.encode(key));
        PublicKey::parse(record.as_bytes(), algorithm)
    }

    /// Encodes a DER value, with two octets of length even if one would do.
    fn element(tag: u8, content: &[u8]) -> Vec<u8> {
        let [high, low] = u16::try_from(content.len()).unwrap().to_be_bytes();
        [&[tag, 0x82, high, low][..], content].concat()
    }

    #[test]
    fn oddly_encoded_rsa_keys_verify() {
        let pair = RsaKeyPair::generate(KeySize::Rsa2048).unwrap();
        let mut signature = [0; 256];
        pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), b"header", &mut signature).unwrap();
        let bare: &[u8] = pair.public_key().as_ref();
        let bits = element(0x03, &[&[0][..], bare].concat());
        let wrap =
            |algorithm: &[u8]| element(0x30, &[element(0x30, algorithm), bits.clone()].concat());
        let rsa = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01\x05\x00";
        let sha256_with_rsa = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0b\x05\x00";
        for (what, key) in [
            ("bare", bare.to_vec()),
            ("long lengths", wrap(rsa)),
            ("no parameters", wrap(&rsa[..11])),
            ("another algorithm", wrap(sha256_with_rsa)),
            ("trailing bytes", [wrap(rsa), vec![0, 0]].concat()),
        ] {
            let key = parse(&key, DkimAlgorithm::Rsa).expect(what);
            assert!(key.verify(b"header", &signature).is_ok(), "{what}");
            assert!(key.verify(b"forged", &signature).is_err(), "{what}");
        }
    }

    /// RFC 8463 §4.2.
    #[test]
    fn ed25519_key_verifies_only_in_raw_form() {
        let pair = Ed25519KeyPair::generate().unwrap();
        let signature = pair.sign(digest(&SHA256, b"header").as_ref());
        let verifies = |key: &[u8]| {
            let key = parse(key, DkimAlgorithm::Ed25519).unwrap();
            key.verify(b"header", signature.as_ref()).is_ok()
        };
        assert!(verifies(pair.public_key().as_ref()));
        assert!(!verifies(pair.public_key().as_der().unwrap().as_ref()));
    }
}
