//! Errors of DKIM signatures.

use mailrook_dns::resolve::LookupError;
use thiserror::Error;

use super::DkimResult;
use crate::limits::RSA_BITS_MIN;

/// Reason why a signature is not valid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DkimVerificationError {
    /// Malformed, or a required tag is missing.
    #[error("the signature has no valid {0}")]
    Malformed(&'static str),
    /// Neither RSA nor Ed25519, or with SHA-1 (RFC 8301 §3.1).
    #[error("the signature's algorithm is not supported")]
    UnsupportedAlgorithm,
    /// `From` is not signed (RFC 6376 §5.4), or only some of several `From` fields are.
    #[error("the signature does not cover From")]
    FromNotSigned,
    /// The expiration time (`x=`) has passed.
    #[error("the signature has expired")]
    Expired,
    /// The selector has no key.
    #[error("no key found for the selector")]
    NoKey,
    /// The key is revoked: its record has an empty `p=`.
    #[error("the key is revoked")]
    Revoked,
    /// The record is not a valid key.
    #[error("the key record is malformed")]
    InvalidKey,
    /// The key record restricts the key to another algorithm, service or signing identity.
    #[error("the key record does not permit this signature")]
    KeyNotApplicable,
    /// The key is too short.
    #[error("the key is too short ({0} bits)")]
    WeakKey(usize),
    /// `l=` leaves the end of the body unsigned, where anyone could have added text (RFC 6376 §8.2).
    #[error("the signature does not cover the whole body")]
    BodyPartlySigned,
    /// The body has changed.
    #[error("the body has changed since it was signed")]
    BodyChanged,
    /// A signed header field has changed, or the message was signed with a different key.
    #[error("the signature does not match")]
    SignatureMismatch,
    /// The key lookup failed.
    #[error("cannot look up the key: {0}")]
    Lookup(LookupError),
}

impl DkimVerificationError {
    /// Maps the error to a DKIM result (RFC 8601 §2.7.1).
    pub fn result(&self) -> DkimResult {
        match self {
            DkimVerificationError::Malformed(_) => DkimResult::Neutral,
            DkimVerificationError::WeakKey(_) | DkimVerificationError::BodyPartlySigned => {
                DkimResult::Policy
            }
            DkimVerificationError::Expired
            | DkimVerificationError::BodyChanged
            | DkimVerificationError::SignatureMismatch => DkimResult::Fail,
            DkimVerificationError::Lookup(_) => DkimResult::TempError,
            DkimVerificationError::UnsupportedAlgorithm
            | DkimVerificationError::FromNotSigned
            | DkimVerificationError::NoKey
            | DkimVerificationError::Revoked
            | DkimVerificationError::InvalidKey
            | DkimVerificationError::KeyNotApplicable => DkimResult::PermError,
        }
    }

    pub(crate) fn check_key_bits(bits: usize) -> Result<(), DkimVerificationError> {
        match bits {
            RSA_BITS_MIN.. => Ok(()),
            _ => Err(DkimVerificationError::WeakKey(bits)),
        }
    }
}
