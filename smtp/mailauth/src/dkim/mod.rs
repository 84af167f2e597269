//! DKIM signatures (RFC 6376, 8301, 8463).

mod error;
mod key;
mod signature;
mod verify;

use mailrook_dns::DnsName;

use crate::keys::DkimAlgorithm;

pub use error::DkimVerificationError;

pub(crate) use key::{PublicKey, look_up_key};
pub(crate) use signature::{Signature, SignatureKind, decode_base64_tag, parse_signer};
pub(crate) use verify::{BodyHashes, parse_signatures, verify_signature, verify_signatures};

/// Result of verifying a signature (RFC 8601 §2.7.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DkimResult {
    /// Valid.
    Pass,
    /// The message has changed since it was signed.
    Fail,
    /// The signature is valid, but not acceptable under local policy.
    Policy,
    /// Malformed.
    Neutral,
    /// The key lookup failed.
    TempError,
    /// The signature cannot be verified, and a retry will not help.
    PermError,
}

/// Domain and key of a signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningIdentity {
    /// Signing domain (`d=`).
    pub domain: DnsName,
    /// Selector of the key (`s=`).
    pub selector: Box<str>,
    /// Algorithm (`a=`).
    pub algorithm: DkimAlgorithm,
}

/// Signature of a message, after verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DkimSignature {
    /// Domain and key; `None` if they cannot be parsed.
    pub signer: Option<SigningIdentity>,
    /// Verification error, if the signature is not valid.
    pub error: Option<DkimVerificationError>,
    /// First characters of the signature, which distinguish signatures by the same key (RFC 6008).
    pub signature_prefix: Box<str>,
}

impl DkimSignature {
    /// Result of the verification.
    pub fn result(&self) -> DkimResult {
        match &self.error {
            None => DkimResult::Pass,
            Some(problem) => problem.result(),
        }
    }
}

impl DkimResult {
    /// Returns the result keyword used in `Authentication-Results` and reports.
    pub fn name(self) -> &'static str {
        match self {
            DkimResult::Pass => "pass",
            DkimResult::Fail => "fail",
            DkimResult::Policy => "policy",
            DkimResult::Neutral => "neutral",
            DkimResult::TempError => "temperror",
            DkimResult::PermError => "permerror",
        }
    }
}
