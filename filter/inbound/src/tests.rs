//! Conversations with servers over the in-memory store and a simulated DNS.

mod allow_rules;
mod backends;
mod content;
mod dmarc;
mod failures;
mod forwards;
mod gateways;
mod greylist;
mod ham;
mod hooks;
pub(crate) mod rig;
mod standing;
mod trace;
mod words;

use mailrook_dns::DnsName;
use mailrook_mailauth::{
    ArcChain, ArcResult, AuthenticationResults, DmarcOutcome, DmarcPolicyAction, DmarcResult,
    SpfIdentity, SpfOutcome, SpfResult,
};

/// Authentication results of a message whose sender's domain is `domain`.
pub(crate) fn verdict(domain: &str, spf: SpfResult) -> AuthenticationResults {
    let domain = Some(DnsName::parse(domain).unwrap());
    AuthenticationResults {
        spf: SpfOutcome {
            result: spf,
            identity: SpfIdentity::MailFrom,
            domain: domain.clone(),
            client: [192, 0, 2, 7].into(),
            problem: None,
        },
        dkim: Vec::new(),
        dmarc: DmarcOutcome {
            result: DmarcResult::None,
            author_domain: domain,
            spf_aligned: false,
            dkim_aligned: false,
            record: None,
            is_nonexistent: false,
            requested_policy: DmarcPolicyAction::None,
        },
        arc: ArcChain { result: ArcResult::None, sealers: Vec::new(), last_results: None },
    }
}
