//! DNS tree walk (RFC 9989 §4.10): finds the policy for a domain, and its organisational domain.

use std::{collections::HashMap, iter::successors, time::Duration};

use futures::future::join_all;
use mailrook_dns::{
    DnsName, Resolve,
    resolve::{LookupError, QueryType},
};
use tokio::time::Instant;

use super::{DmarcRecord, PublicSuffixFlag, evaluate::DomainAlignment};
use crate::{limits::TREE_WALK_QUERIES_MAX, timed_resolver::TimedResolver};

/// Result of looking up `_dmarc.NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DmarcLookupResult {
    /// A valid record.
    Record(Box<DmarcRecord>),
    /// No DMARC record.
    NotFound {
        /// The name does not exist (NXDOMAIN).
        is_nxdomain: bool,
    },
    /// Multiple records, which are treated as no record.
    MultipleRecords(usize),
    /// A malformed record.
    InvalidRecord,
    /// The lookup failed.
    LookupFailed(LookupError),
}

/// DMARC records found for a set of names and their parent domains.
#[derive(Debug, Default)]
pub struct DmarcTreeWalk {
    entries: HashMap<DnsName, DmarcLookupResult>,
}

/// Names to query for a domain: the domain and its parents, at most eight (RFC 9989 §4.10).
pub fn tree_walk_names(domain: &DnsName) -> impl Iterator<Item = DnsName> + use<> {
    let labels = domain.as_str().split('.').count();
    // For a long name, query the full name and then only its last seven labels.
    let skipped = labels.saturating_sub(TREE_WALK_QUERIES_MAX - 1).max(1);
    let all = successors(Some(domain.clone()), DnsName::parent);
    let above = all.skip(skipped);
    std::iter::once(domain.clone()).chain(above)
}

/// Direct subdomain of `above` on the path to `domain`.
fn child_domain(above: &DnsName, domain: &DnsName) -> DnsName {
    let mut all = successors(Some(domain.clone()), DnsName::parent);
    let found = all.find(|name| name.parent().as_ref() == Some(above));
    found.unwrap_or_else(|| domain.clone())
}

impl DmarcTreeWalk {
    /// Looks up the records for these domains, within a time limit.
    pub async fn look_up(dns: &dyn Resolve, domains: &[&DnsName], time: Duration) -> DmarcTreeWalk {
        let resolver = TimedResolver::new(dns, Instant::now() + time);
        let mut tree = DmarcTreeWalk::default();
        let names = domains.iter().flat_map(|domain| tree_walk_names(domain));
        tree.look_up_missing(names, resolver).await;
        tree
    }

    /// Concurrently looks up the DMARC records that are not known yet: an attacker controls the
    /// deepest names, and may pick one whose DNS server never responds.
    pub(super) async fn look_up_missing(
        &mut self,
        names: impl Iterator<Item = DnsName>,
        resolver: TimedResolver<'_>,
    ) {
        let mut unknown: Vec<DnsName> = Vec::new();
        for name in names {
            if !self.is_known(&name) && !unknown.contains(&name) {
                unknown.push(name);
            }
        }
        let lookups = unknown.into_iter().map(|name| async move {
            let entry = look_up_entry(&name, resolver).await;
            (name, entry)
        });
        self.entries.extend(join_all(lookups).await);
    }

    /// Returns the DMARC lookup result for a DNS name, if it was looked up.
    pub fn entry(&self, name: &DnsName) -> Option<&DmarcLookupResult> {
        self.entries.get(name)
    }

    pub(super) fn is_known(&self, name: &DnsName) -> bool {
        self.entries.contains_key(name)
    }

    fn record(&self, name: &DnsName) -> Option<&DmarcRecord> {
        match self.entry(name) {
            Some(DmarcLookupResult::Record(record)) => Some(record),
            _ => None,
        }
    }

    /// Organisational domain (RFC 9989 §4.10.2). Failed lookups count as "no record".
    pub fn organisational_domain(&self, domain: &DnsName) -> DnsName {
        let mut highest = None;
        for name in tree_walk_names(domain) {
            match self.record(&name).map(|record| record.public_suffix) {
                Some(PublicSuffixFlag::Yes) if name != *domain => {
                    return child_domain(&name, domain);
                }
                Some(PublicSuffixFlag::Yes | PublicSuffixFlag::No) => return name,
                Some(PublicSuffixFlag::Unspecified) => highest = Some(name),
                None => {}
            }
        }
        highest.unwrap_or_else(|| domain.clone())
    }

    /// Record that applies to a domain, and where it was published: at the domain, its organisational domain, or the
    /// public suffix above (RFC 9989 §4.10.1).
    pub fn applicable_policy(&self, domain: &DnsName) -> Option<(DnsName, &DmarcRecord)> {
        let own = std::iter::once(domain.clone());
        let organisation = std::iter::once_with(|| self.organisational_domain(domain));
        let suffix = tree_walk_names(domain).filter(|name| {
            let record = self.record(name);
            record.is_some_and(|record| record.public_suffix == PublicSuffixFlag::Yes)
        });
        let mut places = own.chain(organisation).chain(suffix);
        places.find_map(|name| self.record(&name).map(|record| (name, record)))
    }

    /// True if both domains have the same organisational domain (RFC 9989 §4.10.2). A domain that was not looked up is
    /// not aligned.
    pub(super) fn relaxed_alignment(&self, one: &DnsName, other: &DnsName) -> DomainAlignment {
        if tree_walk_names(one).any(|name| !self.is_known(&name)) {
            return DomainAlignment::No;
        }
        let are_one = self.organisational_domain(one) == self.organisational_domain(other);
        // A failed lookup between the two domains may hide that they are separate organisations; a
        // failed lookup above both may hide that they are the same one. The domains' own names are
        // excluded, because some DNS servers never respond to names with an underscore.
        let above = tree_walk_names(one).skip(1).chain(tree_walk_names(other).skip(1));
        let is_shared = |name: &DnsName| one.is_within(name) && other.is_within(name);
        let mut doubtful = above.filter(|name| self.is_lookup_failed(name));
        match (doubtful.any(|name| is_shared(&name) != are_one), are_one) {
            (true, _) => DomainAlignment::Unknown,
            (false, true) => DomainAlignment::Yes,
            (false, false) => DomainAlignment::No,
        }
    }

    /// True if a lookup failed at a parent of both domains, which may be their organisation.
    pub(super) fn has_failed_common_parent(&self, one: &DnsName, other: &DnsName) -> bool {
        tree_walk_names(one).any(|name| other.is_within(&name) && self.is_lookup_failed(&name))
    }

    /// True if the lookup of a name failed. Top-level domains are ignored: very few have a record,
    /// and a failure there would affect a lot of mail.
    fn is_lookup_failed(&self, name: &DnsName) -> bool {
        name.parent().is_some()
            && matches!(self.entry(name), Some(DmarcLookupResult::LookupFailed(_)))
    }

    /// True if a lookup failed that may hide the domain's policy.
    pub fn has_failed_lookup(&self, domain: &DnsName) -> bool {
        tree_walk_names(domain).any(|name| self.is_lookup_failed(&name))
    }
}

async fn look_up_entry(domain: &DnsName, resolver: TimedResolver<'_>) -> DmarcLookupResult {
    let Ok(name) = domain.with_prefix("_dmarc") else {
        return DmarcLookupResult::NotFound { is_nxdomain: false };
    };
    let answer = match resolver.lookup(&name, QueryType::Txt).await {
        Ok(answer) => answer,
        Err(error) if error.is_not_found() => {
            let is_no_name = matches!(error, LookupError::NxDomain { .. });
            return DmarcLookupResult::NotFound { is_nxdomain: is_no_name };
        }
        Err(error) => return DmarcLookupResult::LookupFailed(error),
    };
    let ours: Vec<&[u8]> =
        answer.txt_records().filter(|text| DmarcRecord::is_dmarc_record(text)).collect();
    match ours[..] {
        [] => DmarcLookupResult::NotFound { is_nxdomain: false },
        [only] => match DmarcRecord::parse(only) {
            Some(record) => DmarcLookupResult::Record(Box::new(record)),
            None => DmarcLookupResult::InvalidRecord,
        },
        // RFC 9989 §4.10, step 2.
        [..] => DmarcLookupResult::MultipleRecords(ours.len()),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_dns::resolve::RecordData;
    use mailrook_test_dns::FakeResolver;

    use super::*;

    fn name(text: &str) -> DnsName {
        DnsName::parse(text).unwrap()
    }

    /// Example of RFC 9989 §4.10.
    #[test]
    fn a_walk_has_eight_steps_at_most() {
        let steps = |domain: &str| -> Vec<String> {
            let names = tree_walk_names(&name(domain));
            names.map(|name| name.to_string()).collect()
        };
        assert_eq!(steps("example.com"), ["example.com", "com"]);
        assert_eq!(
            steps("a.b.c.d.e.f.g.h.i.j.mail.example.com"),
            [
                "a.b.c.d.e.f.g.h.i.j.mail.example.com",
                "g.h.i.j.mail.example.com",
                "h.i.j.mail.example.com",
                "i.j.mail.example.com",
                "j.mail.example.com",
                "mail.example.com",
                "example.com",
                "com",
            ]
        );
        assert_eq!(steps("a.b.c.d.e.f.g.com").len(), 8);
        assert_eq!(steps("a.b.c.d.e.f.g.com")[1], "b.c.d.e.f.g.com");
    }

    /// Examples of RFC 9989 §4.10.2, with the policies by §4.10.1.
    #[tokio::test]
    async fn whose_policy_holds() {
        const START: &str = "a.mail.example.com";
        for (records, organisation, policy) in [
            (&[][..], START, None),
            (
                &[("mail.example.com", ""), ("example.com", "")][..],
                "example.com",
                Some("example.com"),
            ),
            (
                &[("mail.example.com", "psd=n"), ("example.com", "")],
                "mail.example.com",
                Some("mail.example.com"),
            ),
            (&[("com", "psd=y")], "example.com", Some("com")),
            (&[("com", "psd=y"), ("example.com", "")], "example.com", Some("example.com")),
            (&[(START, ""), ("example.com", "")], "example.com", Some(START)),
            // A public suffix is its own organisation.
            (&[(START, "psd=y"), ("example.com", "")], START, Some(START)),
            // Several records count as none, and the walk continues.
            (
                &[(START, ""), (START, "x=y"), ("mail.example.com", "")],
                "mail.example.com",
                Some("mail.example.com"),
            ),
        ] {
            let dns = FakeResolver::new();
            for (at, tag) in records {
                let record = format!("v=DMARC1; p=reject; {tag}");
                dns.add(&format!("_dmarc.{at}"), RecordData::Txt(record.as_bytes().into()));
            }
            let start = name(START);
            let tree = DmarcTreeWalk::look_up(&dns, &[&start], Duration::from_secs(1)).await;
            assert_eq!(tree.organisational_domain(&start), name(organisation), "{records:?}");
            let found = tree.applicable_policy(&start).map(|(at, _)| at);
            assert_eq!(found, policy.map(name), "{records:?}");
            assert_eq!(dns.queries().len(), 4);
        }
    }
}
