//! ARC (RFC 8617): authentication results reported by earlier hops, each sealed with all that came before.
//!
//! A valid chain proves which hop reported which results, not that the results are true: the
//! receiver decides which sealers to trust.

mod chain;
mod set;

use mailrook_dns::DnsName;

pub(crate) use chain::verify;
pub(crate) use set::{ArcSets, RESULTS, SEAL, SIGNATURE, reported_results};

/// Result of verifying a chain (RFC 8601, RFC 8617 §10.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArcResult {
    /// The message has no chain.
    None,
    /// Neither the message nor the earlier results have changed since the last seal.
    Pass,
    /// The chain is broken, or was already broken when it was last sealed.
    Fail,
    /// A key lookup failed.
    TempError,
}

/// ARC chain of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArcChain {
    /// Result of the verification.
    pub result: ArcResult,
    /// Domains of the sealers, in hop order. Meaningful only if the chain is valid.
    pub sealers: Vec<DnsName>,
    /// Results that the last sealer reported, in the format of `Authentication-Results`.
    pub last_results: Option<Box<str>>,
}

impl ArcChain {
    pub(crate) fn none() -> ArcChain {
        ArcChain { result: ArcResult::None, sealers: Vec::new(), last_results: None }
    }
}

impl ArcResult {
    /// Returns the result keyword used in `Authentication-Results`.
    pub fn name(self) -> &'static str {
        match self {
            ArcResult::None => "none",
            ArcResult::Pass => "pass",
            ArcResult::Fail => "fail",
            ArcResult::TempError => "temperror",
        }
    }
}
