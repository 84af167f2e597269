//! Author domains that a message claims, and their authentication status. Forwarding checks them to
//! avoid vouching for a spoofed message.

use std::collections::HashSet;

use mailrook_dns::DnsName;

use super::{
    DmarcResult,
    author_domains::address_domains,
    evaluate::{AlignedMechanisms, DomainAlignment},
    organisational_domain,
};
use crate::{
    AuthenticationResults, find_possible_addresses, limits::AUTHORS_MAX, message::Message,
};

/// Authentication of a domain by SPF or DKIM.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DomainAuthentication {
    /// SPF or a signature authenticates the domain.
    Authenticated,
    /// Neither SPF nor DKIM authenticates the domain.
    NotAuthenticated,
    /// The result is unknown because a DNS lookup failed.
    Unknown,
}

/// Domains that a reader could take to be the author's domain.
///
/// Mail clients differ in how they parse multiple authors and misplaced addresses. The set includes
/// every domain that any client might display, so that no spoofed domain is missed.
#[derive(Clone, Debug)]
pub struct ClaimedAuthors {
    organisations: HashSet<DnsName>,
    /// The message has too many addresses to read them all.
    is_incomplete: bool,
}

impl ClaimedAuthors {
    /// Collects every author domain that a message claims.
    pub fn from_message(octets: &[u8]) -> ClaimedAuthors {
        let message = Message::parse(octets);
        let authors = message.fields_named("From");
        let anywhere = |value| {
            let hosts = find_possible_addresses(value).map(|mention| DnsName::parse(mention.host));
            hosts.filter_map(Result::ok)
        };
        let found = authors.flat_map(|field| address_domains(field).chain(anywhere(field.value)));
        let mut found = found.fuse();
        ClaimedAuthors {
            organisations: found
                .by_ref()
                .take(2 * AUTHORS_MAX)
                .map(|author| organisational_domain(&author))
                .collect(),
            is_incomplete: message.is_too_large() || found.next().is_some(),
        }
    }

    /// True if the message claims an author with the same organisational domain as `domain`.
    /// Authenticating one domain of an organisation counts for all of its domains (RFC 9989 §4.4).
    pub fn includes_domain(&self, domain: &DnsName) -> bool {
        self.is_incomplete || self.organisations.contains(&organisational_domain(domain))
    }
}

impl AuthenticationResults {
    /// Authentication status of the domain's organisation, whether or not it has a DMARC policy.
    pub fn domain_authentication(&self, domain: &DnsName) -> DomainAuthentication {
        let organisation = organisational_domain(domain);
        let outcomes = self.dmarc.author_domain.as_ref();
        let is_judged = outcomes.is_some_and(|from| organisational_domain(from) == organisation);
        match self.dmarc.result {
            DmarcResult::Pass if is_judged => return DomainAuthentication::Authenticated,
            // The record may require strict alignment.
            DmarcResult::Fail if is_judged => return DomainAuthentication::NotAuthenticated,
            _ => {}
        }
        let is_one = |by: &DnsName| organisational_domain(by) == organisation;
        let aligned = |_, by: &DnsName| {
            if is_one(by) { DomainAlignment::Yes } else { DomainAlignment::No }
        };
        match AlignedMechanisms::evaluate(&self.spf, &self.dkim, aligned) {
            AlignedMechanisms { spf: true, .. } | AlignedMechanisms { dkim: true, .. } => {
                DomainAuthentication::Authenticated
            }
            AlignedMechanisms { is_uncertain: true, .. } => DomainAuthentication::Unknown,
            _ => DomainAuthentication::NotAuthenticated,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        ArcChain, DmarcOutcome, DmarcPolicyAction, SpfOutcome, SpfResult, limits::HEADER_BYTES_MAX,
    };

    fn name(text: &str) -> DnsName {
        DnsName::parse(text).unwrap()
    }

    #[test]
    fn whoever_may_be_seen_as_the_author_counts() {
        let many = "a@other.test, ".repeat(AUTHORS_MAX - 1);
        let too_many = "a@other.test, ".repeat(2 * AUTHORS_MAX);
        let too_long = format!("X: {}\r\n", "1".repeat(HEADER_BYTES_MAX));
        for (header, expected) in [
            ("From: Boss <boss@ours.test>\r\n", true),
            ("From: boss@mail.OURS.test\r\n", true),
            ("From: a@other.test\r\nFrom: boss@ours.test\r\n", true),
            (&format!("From: {many}boss@ours.test\r\n"), true),
            (&format!("From: {many}a@other.test\r\n"), false),
            (&format!("From: {too_many}\r\n"), true),
            (&format!("{too_long}From: a@other.test\r\n"), true),
            ("From: <a@other.test> <boss@ours.test>\r\n", true),
            ("From: <@ours.test:a@other.test>\r\n", true),
            ("From: \"x <boss@ours.test>\r\n", true),
            ("From: \"boss@ours.test\" <a@other.test>\r\n", true),
            ("From: boss@(x) ours . test\r\n", true),
            ("From: News @ Home <a@other.test>\r\n", false),
            ("Sender: boss@ours.test\r\n", false),
            ("From: boss@notours.test\r\n", false),
            ("From: boss\r\n", false),
        ] {
            let octets = format!("{header}\r\nFrom: boss@ours.test\r\n");
            let claim = ClaimedAuthors::from_message(octets.as_bytes());
            assert_eq!(claim.includes_domain(&name("mx.ours.test")), expected, "{header:.80}");
        }
    }

    #[test]
    fn what_shows_it() {
        let results = |spf, dmarc| AuthenticationResults {
            spf: SpfOutcome {
                result: spf,
                domain: Some(name("bounces.ours.test")),
                ..SpfOutcome::default()
            },
            dkim: Vec::new(),
            dmarc: DmarcOutcome {
                result: dmarc,
                author_domain: Some(name("ours.test")),
                spf_aligned: false,
                dkim_aligned: false,
                record: None,
                is_nonexistent: false,
                requested_policy: DmarcPolicyAction::None,
            },
            arc: ArcChain::none(),
        };
        for (spf, dmarc, ours, others) in [
            (
                SpfResult::Pass,
                DmarcResult::None,
                DomainAuthentication::Authenticated,
                DomainAuthentication::NotAuthenticated,
            ),
            (
                SpfResult::Pass,
                DmarcResult::Fail,
                DomainAuthentication::NotAuthenticated,
                DomainAuthentication::NotAuthenticated,
            ),
            (
                SpfResult::Fail,
                DmarcResult::None,
                DomainAuthentication::NotAuthenticated,
                DomainAuthentication::NotAuthenticated,
            ),
            (
                SpfResult::Fail,
                DmarcResult::Pass,
                DomainAuthentication::Authenticated,
                DomainAuthentication::NotAuthenticated,
            ),
            (
                SpfResult::TempError,
                DmarcResult::TempError,
                DomainAuthentication::Unknown,
                DomainAuthentication::NotAuthenticated,
            ),
        ] {
            let results = results(spf, dmarc);
            let shown = [name("ours.test"), name("other.test")]
                .map(|name| results.domain_authentication(&name));
            assert_eq!(shown, [ours, others], "{spf:?} {dmarc:?}");
        }
    }
}
