//! DMARC (RFC 9989): checks that a message is authenticated for the `From` domain, and finds the
//! policy that applies if it is not.

mod author_domains;
mod claimed_authors;
mod domain;
mod evaluate;
mod record;
mod tree_walk;

use mailrook_dns::DnsName;

pub use claimed_authors::{ClaimedAuthors, DomainAuthentication};
pub use domain::organisational_domain;
pub use record::{
    DmarcAlignment, DmarcPolicyAction, DmarcRecord, PublicSuffixFlag, parse_report_uris,
};
pub use tree_walk::{DmarcLookupResult, DmarcTreeWalk, tree_walk_names};

pub(crate) use evaluate::look_up_author_policies;

/// DMARC result (RFC 9989 §9).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DmarcResult {
    /// The domain has no policy.
    None,
    /// SPF or DKIM authenticates the domain.
    Pass,
    /// Neither SPF nor DKIM authenticates the domain.
    Fail,
    /// A DNS lookup needed for the result failed.
    TempError,
    /// The record is malformed, or `From` has no domain.
    PermError,
}

/// DMARC result of a message, with the policy that was applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DmarcOutcome {
    /// Result of the evaluation.
    pub result: DmarcResult,
    /// The `From` domain; if there are several, the one with the worst result. `None` if `From` has
    /// no domain.
    pub author_domain: Option<DnsName>,
    /// SPF authenticates the domain.
    pub spf_aligned: bool,
    /// A DKIM signature authenticates the domain.
    pub dkim_aligned: bool,
    /// Applicable DMARC record and the domain that published it: the author domain or a parent.
    pub record: Option<(DnsName, DmarcRecord)>,
    /// The author domain does not exist, and the record has a policy for non-existent domains
    /// (`np=`).
    pub is_nonexistent: bool,
    /// Disposition that the domain requests for this message: none if it passes, and one level
    /// milder than the policy in test mode (`t=y`). After a temporary error, the disposition for a
    /// failing message.
    pub requested_policy: DmarcPolicyAction,
}

impl DmarcResult {
    /// Returns the result keyword used in `Authentication-Results`.
    pub fn name(self) -> &'static str {
        match self {
            DmarcResult::None => "none",
            DmarcResult::Pass => "pass",
            DmarcResult::Fail => "fail",
            DmarcResult::TempError => "temperror",
            DmarcResult::PermError => "permerror",
        }
    }
}

impl DmarcOutcome {
    /// Published policy for the author's domain: `p=`, `sp=` or `np=` (RFC 9989 §4.10.1).
    pub fn published_policy(&self) -> Option<DmarcPolicyAction> {
        let (at, record) = self.record.as_ref()?;
        Some(match self.author_domain.as_ref() {
            Some(from) if from == at => record.policy,
            _ if self.is_nonexistent => record.nonexistent_policy,
            _ => record.subdomain_policy,
        })
    }

    /// Policy for messages that fail DMARC: the published policy, or one level milder in test mode
    /// (`t=y`).
    pub fn failure_policy(&self) -> Option<DmarcPolicyAction> {
        let published = self.published_policy()?;
        let is_test = self.record.as_ref().is_some_and(|(_, record)| record.is_test);
        Some(if is_test { published.next_milder() } else { published })
    }
}
