//! Looks up the policies of the domains in `From`, and applies them to a message (RFC 9989 §5.3).

use futures::future::join_all;
use mailrook_dns::{
    DnsName,
    resolve::{LookupError, QueryType},
};

use super::{
    DmarcAlignment, DmarcLookupResult, DmarcOutcome, DmarcPolicyAction, DmarcRecord, DmarcResult,
    DmarcTreeWalk, author_domains::author_domains, tree_walk_names,
};
use crate::{
    dkim::{DkimResult, DkimSignature},
    limits::{ALIGNMENT_QUERIES_MAX, ALIGNMENT_TIMEOUT, FROM_DOMAINS_MAX, POLICY_QUERIES_MAX},
    message::Message,
    spf::{SpfOutcome, SpfResult},
    timed_resolver::TimedResolver,
};

/// Policy that applies to a domain.
enum ApplicablePolicy {
    Record {
        /// Domain that published the record.
        at: DnsName,
        record: DmarcRecord,
        /// The author's domain does not exist.
        is_nonexistent: bool,
    },
    Nothing,
    Unreadable,
    /// The DMARC lookup failed. Contains the policy that the parent organisation requests, or
    /// `None`.
    Unknown(DmarcPolicyAction),
}

/// Alignment of an authenticated domain with the author's domain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DomainAlignment {
    Yes,
    No,
    /// The lookup failed.
    Unknown,
}

/// Mechanisms that authenticate an aligned domain.
pub(super) struct AlignedMechanisms {
    pub(super) spf: bool,
    pub(super) dkim: bool,
    /// The result is uncertain because a DNS lookup failed.
    pub(super) is_uncertain: bool,
}

/// Policies of all author domains of a message.
pub(crate) struct AuthorPolicies {
    tree: DmarcTreeWalk,
    found: Vec<(DnsName, ApplicablePolicy)>,
    /// Some authors were not checked: there are more than [`FROM_DOMAINS_MAX`] domains or [`AUTHORS_MAX`](crate::limits::AUTHORS_MAX) addresses, or
    /// they need too many queries.
    is_incomplete: bool,
}

/// Looks up the policies of all author domains concurrently.
pub(crate) async fn look_up_author_policies(
    message: &Message<'_>,
    resolver: TimedResolver<'_>,
) -> AuthorPolicies {
    let (mut domains, is_cut) = author_domains(message);
    let mut are_too_many = is_cut || domains.len() > FROM_DOMAINS_MAX;
    domains.truncate(FROM_DOMAINS_MAX);
    let mut names: Vec<DnsName> = Vec::new();
    domains.retain(|domain| {
        let new = tree_walk_names(domain).filter(|name| !names.contains(name));
        let new: Vec<DnsName> = new.collect();
        let fits = names.len() + new.len() <= POLICY_QUERIES_MAX;
        match fits {
            true => names.extend(new),
            false => are_too_many = true,
        }
        fits
    });
    let mut tree = DmarcTreeWalk::default();
    tree.look_up_missing(names.into_iter(), resolver).await;
    let found = domains.into_iter().map(|domain| async {
        let found = find_policy(&tree, &domain, resolver).await;
        (domain, found)
    });
    AuthorPolicies { found: join_all(found).await, tree, is_incomplete: are_too_many }
}

impl AuthorPolicies {
    /// Evaluates DMARC. May need further lookups to find the organisations of the authenticated domains.
    pub(crate) async fn evaluate(
        mut self,
        spf: &SpfOutcome,
        dkim: &[DkimSignature],
        resolver: TimedResolver<'_>,
    ) -> DmarcOutcome {
        let names = self.names_to_align(spf, dkim);
        let resolver = resolver.with_time_limit(ALIGNMENT_TIMEOUT);
        self.tree.look_up_missing(names.into_iter(), resolver).await;
        let tree = &self.tree;
        let found = self.found.into_iter();
        let outcomes = found.map(|(domain, found)| evaluate_author(tree, domain, found, spf, dkim));
        // Mail clients may display any of the authors, so use the worst result.
        let worst = outcomes.max_by_key(|dmarc| {
            let is_pass = dmarc.result == DmarcResult::Pass;
            (dmarc.requested_policy, !is_pass, dmarc.result == DmarcResult::Fail)
        });
        match worst {
            // No legitimate message has this many authors, and an unchecked author may be spoofed.
            Some(dmarc)
                if self.is_incomplete && dmarc.requested_policy < DmarcPolicyAction::Quarantine =>
            {
                DmarcOutcome {
                    requested_policy: DmarcPolicyAction::Quarantine,
                    ..without_record(DmarcResult::Fail, dmarc.author_domain)
                }
            }
            Some(dmarc) => dmarc,
            None => without_record(DmarcResult::PermError, None),
        }
    }

    /// Returns the domains that must be looked up to determine DMARC alignment. A domain outside of
    /// an author's organisation cannot be aligned, and needs no query.
    fn names_to_align(&self, spf: &SpfOutcome, dkim: &[DkimSignature]) -> Vec<DnsName> {
        let relaxed = self.found.iter().filter_map(|(author, found)| match found {
            ApplicablePolicy::Record { record, .. }
                if [record.spf_alignment, record.dkim_alignment]
                    .contains(&DmarcAlignment::Relaxed) =>
            {
                Some(author)
            }
            _ => None,
        });
        let authors: Vec<(&DnsName, DnsName)> =
            relaxed.map(|author| (author, self.tree.organisational_domain(author))).collect();
        let is_related = |domain: &DnsName| {
            authors.iter().any(|(author, organisation)| {
                domain != *author
                    && (domain.is_within(organisation)
                        || self.tree.has_failed_common_parent(author, domain))
            })
        };
        let sender = spf
            .domain
            .as_ref()
            .filter(|_| matches!(spf.result, SpfResult::Pass | SpfResult::TempError));
        let signers = dkim.iter().filter(|signature| {
            matches!(signature.result(), DkimResult::Pass | DkimResult::TempError)
        });
        let signers = signers.filter_map(|signature| Some(&signature.signer.as_ref()?.domain));
        let mut names: Vec<DnsName> = Vec::new();
        for domain in sender.into_iter().chain(signers).filter(|name| is_related(name)) {
            let new = tree_walk_names(domain);
            let new = new.filter(|name| !self.tree.is_known(name) && !names.contains(name));
            let new: Vec<DnsName> = new.collect();
            if names.len() + new.len() <= ALIGNMENT_QUERIES_MAX {
                names.extend(new);
            }
        }
        names
    }
}

/// Finds the policy for an author's domain.
async fn find_policy(
    tree: &DmarcTreeWalk,
    domain: &DnsName,
    resolver: TimedResolver<'_>,
) -> ApplicablePolicy {
    let policy = tree.applicable_policy(domain);
    let is_no_name = match tree.entry(domain) {
        // RFC 9989 §4.10.1: DMARC does not apply.
        Some(DmarcLookupResult::InvalidRecord) => return ApplicablePolicy::Unreadable,
        Some(DmarcLookupResult::LookupFailed(_)) => {
            let below = policy.map(|(_, record)| record.subdomain_policy);
            return ApplicablePolicy::Unknown(below.unwrap_or(DmarcPolicyAction::None));
        }
        Some(DmarcLookupResult::NotFound { is_nxdomain: is_no_name }) => *is_no_name,
        _ => false,
    };
    match policy {
        Some((at, record)) => ApplicablePolicy::Record {
            // Only a name without records may be non-existent.
            is_nonexistent: is_no_name
                && record.nonexistent_policy != record.subdomain_policy
                && is_nonexistent(domain, record, resolver).await,
            record: record.clone(),
            at,
        },
        None if tree.has_failed_lookup(domain) => {
            ApplicablePolicy::Unknown(DmarcPolicyAction::None)
        }
        None => ApplicablePolicy::Nothing,
    }
}

/// True if the domain does not exist (RFC 9989 §3.2.13). If the lookup fails, the stricter policy
/// applies, because an attacker can make it fail.
async fn is_nonexistent(
    domain: &DnsName,
    record: &DmarcRecord,
    resolver: TimedResolver<'_>,
) -> bool {
    match resolver.lookup(domain, QueryType::A).await {
        Ok(_) | Err(LookupError::NoData { .. }) => false,
        Err(LookupError::NxDomain { .. }) => true,
        Err(_) => record.nonexistent_policy > record.subdomain_policy,
    }
}

fn evaluate_author(
    tree: &DmarcTreeWalk,
    from: DnsName,
    found: ApplicablePolicy,
    spf: &SpfOutcome,
    dkim: &[DkimSignature],
) -> DmarcOutcome {
    let (at, record, is_nonexistent) = match found {
        ApplicablePolicy::Record { at, record, is_nonexistent } => (at, record, is_nonexistent),
        ApplicablePolicy::Nothing => return without_record(DmarcResult::None, Some(from)),
        ApplicablePolicy::Unreadable => return without_record(DmarcResult::PermError, Some(from)),
        ApplicablePolicy::Unknown(wish) => {
            // An identical domain is aligned regardless of the alignment mode.
            let aligned =
                AlignedMechanisms::evaluate(spf, dkim, |_, domain| match *domain == from {
                    true => DomainAlignment::Yes,
                    false => DomainAlignment::No,
                });
            let wish = match aligned.spf || aligned.dkim {
                true => DmarcPolicyAction::None,
                false => wish,
            };
            return DmarcOutcome {
                requested_policy: wish,
                ..without_record(DmarcResult::TempError, Some(from))
            };
        }
    };
    let aligned = AlignedMechanisms::evaluate(spf, dkim, |mechanism, domain| {
        let alignment = match mechanism {
            Mechanism::Spf => record.spf_alignment,
            Mechanism::Dkim => record.dkim_alignment,
        };
        match alignment {
            _ if *domain == from => DomainAlignment::Yes,
            DmarcAlignment::Strict => DomainAlignment::No,
            DmarcAlignment::Relaxed => tree.relaxed_alignment(domain, &from),
        }
    });
    let mut dmarc = DmarcOutcome {
        result: match aligned {
            AlignedMechanisms { spf: true, .. } | AlignedMechanisms { dkim: true, .. } => {
                DmarcResult::Pass
            }
            AlignedMechanisms { is_uncertain: true, .. } => DmarcResult::TempError,
            _ => DmarcResult::Fail,
        },
        author_domain: Some(from),
        spf_aligned: aligned.spf,
        dkim_aligned: aligned.dkim,
        record: Some((at, record)),
        is_nonexistent,
        requested_policy: DmarcPolicyAction::None,
    };
    if dmarc.result != DmarcResult::Pass {
        dmarc.requested_policy = dmarc.failure_policy().unwrap_or(DmarcPolicyAction::None);
    }
    dmarc
}

/// Authentication mechanism.
#[derive(Clone, Copy)]
pub(super) enum Mechanism {
    Spf,
    Dkim,
}

impl AlignedMechanisms {
    /// Collects the mechanisms that authenticate an aligned domain. `aligned` decides on alignment.
    pub(super) fn evaluate(
        spf: &SpfOutcome,
        dkim: &[DkimSignature],
        aligned: impl Fn(Mechanism, &DnsName) -> DomainAlignment,
    ) -> AlignedMechanisms {
        let mut vouched = AlignedMechanisms { spf: false, dkim: false, is_uncertain: false };
        if let Some(sender) = &spf.domain {
            match (spf.result, aligned(Mechanism::Spf, sender)) {
                (SpfResult::Pass, DomainAlignment::Yes) => vouched.spf = true,
                (SpfResult::Pass, DomainAlignment::Unknown)
                | (SpfResult::TempError, DomainAlignment::Yes | DomainAlignment::Unknown) => {
                    vouched.is_uncertain = true
                }
                _ => {}
            }
        }
        for signature in dkim {
            let Some(by) = &signature.signer else {
                continue;
            };
            match (signature.result(), aligned(Mechanism::Dkim, &by.domain)) {
                (DkimResult::Pass, DomainAlignment::Yes) => vouched.dkim = true,
                (DkimResult::Pass, DomainAlignment::Unknown)
                | (DkimResult::TempError, DomainAlignment::Yes | DomainAlignment::Unknown) => {
                    vouched.is_uncertain = true;
                }
                _ => {}
            }
        }
        vouched
    }
}

fn without_record(result: DmarcResult, from: Option<DnsName>) -> DmarcOutcome {
    DmarcOutcome {
        result,
        author_domain: from,
        spf_aligned: false,
        dkim_aligned: false,
        record: None,
        is_nonexistent: false,
        requested_policy: DmarcPolicyAction::None,
    }
}
