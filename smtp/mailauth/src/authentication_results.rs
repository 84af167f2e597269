//! Results of all authentication mechanisms for a message.

use crate::{ArcChain, DkimSignature, DmarcOutcome, SpfOutcome};

/// Authentication results of a message, with all details that a DMARC report needs (RFC 9990).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthenticationResults {
    /// SPF: whether the client is authorised to send for the envelope sender's domain.
    pub spf: SpfOutcome,
    /// DKIM signatures, in header order.
    pub dkim: Vec<DkimSignature>,
    /// DMARC: whether the domain in `From` is authenticated.
    pub dmarc: DmarcOutcome,
    /// ARC: results reported by earlier hops.
    pub arc: ArcChain,
}
