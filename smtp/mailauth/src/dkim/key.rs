//! Public keys in the DNS (RFC 6376 §3.6).

use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{ED25519, RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY, UnparsedPublicKey},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_dns::{DnsName, resolve::QueryType};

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
            // RFC 8463 §3: the signature covers the hash.
            KeyOctets::Ed25519(key) => {
                let hash = digest(&SHA256, signed);
                UnparsedPublicKey::new(&ED25519, key).verify(hash.as_ref(), signature)
            }
        };
        verified.map_err(|_| DkimVerificationError::SignatureMismatch)
    }
}

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;

/// Parses an RSA key: a `SubjectPublicKeyInfo`, as published in practice, or a bare `RSAPublicKey` (RFC 6376 §3.6.1).
fn parse_rsa_key(octets: &[u8]) -> Option<KeyOctets> {
    let (outer, _) = der_element(SEQUENCE, octets)?;
    let der = match der_element(SEQUENCE, outer) {
        Some((_, rest)) => der_element(BIT_STRING, rest)?.0.strip_prefix(&[0])?,
        None => octets,
    };
    let (numbers, _) = der_element(SEQUENCE, der)?;
    let (modulus, _) = der_element(INTEGER, numbers)?;
    let first = modulus.iter().position(|byte| *byte != 0)?;
    let unused = usize::try_from(modulus[first].leading_zeros()).ok()?;
    Some(KeyOctets::Rsa { der: der.to_vec(), bits: (modulus.len() - first) * 8 - unused })
}

/// Splits off a DER element with this tag. Returns its content and the rest.
fn der_element(tag: u8, der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = match *der.strip_prefix(&[tag])? {
        [length @ ..=0x7f, ref rest @ ..] => (usize::from(length), rest),
        [0x81, length, ref rest @ ..] => (usize::from(length), rest),
        [0x82, high, low, ref rest @ ..] => (usize::from(u16::from_be_bytes([high, low])), rest),
        _ => return None,
    };
    rest.split_at_checked(length)
}
