//! SPF and DKIM rule: determines which domain, if any, authenticates the message.

use mailrook_dns::DnsName;
use mailrook_mailauth::{
    AuthenticationResults, DkimResult, DmarcResult, SpfResult, organisational_domain,
};

use crate::{SpamScore, spam_report::SpamReport};

/// Score for an SPF fail, which forwarding also causes.
const SPF_FAIL: SpamScore = SpamScore(20);

/// Score for an SPF softfail.
const SPF_SOFTFAIL: SpamScore = SpamScore(8);

/// Score if neither SPF nor DKIM authenticates any domain. Almost all legitimate senders pass one
/// of them.
const NOT_AUTHENTICATED: SpamScore = SpamScore(15);

/// Maximum number of domains per message looked up in DNS lists.
const DOMAINS_MAX: usize = 5;

/// Scores the results of SPF and DKIM. An invalid signature counts as none (RFC 6376 §6.1).
pub(crate) fn score_authentication(verdict: &AuthenticationResults, report: &mut SpamReport) {
    let signed = |result| verdict.dkim.iter().any(|signature| signature.result() == result);
    let is_signed = signed(DkimResult::Pass);
    match verdict.spf.result {
        SpfResult::Fail if !is_signed => report.add_match("SPF_FAIL", SPF_FAIL),
        SpfResult::SoftFail if !is_signed => report.add_match("SPF_SOFTFAIL", SPF_SOFTFAIL),
        _ => {}
    }
    let unknown = verdict.spf.result == SpfResult::TempError
        || signed(DkimResult::TempError)
        || verdict.dmarc.result == DmarcResult::TempError;
    if unknown {
        report.add_unknown("authentication");
    } else if verdict.spf.result != SpfResult::Pass && !is_signed {
        report.add_match("NOT_AUTHENTICATED", NOT_AUTHENTICATED);
    }
}

/// Returns the domain responsible for a message: the From domain if it is authenticated, otherwise
/// a DKIM or SPF domain. Uses the organisational domain, because spammers can create any number of
/// subdomains.
pub(crate) fn responsible_domain(verdict: &AuthenticationResults) -> Option<DnsName> {
    let author = (verdict.dmarc.result == DmarcResult::Pass)
        .then_some(verdict.dmarc.author_domain.as_ref())
        .flatten();
    let domain = author.or_else(|| signing_domains(verdict).next());
    let domain = domain.or_else(|| sending_domain(verdict));
    domain.map(organisational_domain)
}

/// Domain that SPF authenticates.
pub(crate) fn sending_domain(verdict: &AuthenticationResults) -> Option<&DnsName> {
    let passed = verdict.spf.result == SpfResult::Pass;
    verdict.spf.domain.as_ref().filter(|_| passed)
}

fn signing_domains(verdict: &AuthenticationResults) -> impl Iterator<Item = &DnsName> {
    let passed = verdict.dkim.iter().filter(|signature| signature.result() == DkimResult::Pass);
    passed.filter_map(|signature| Some(&signature.signer.as_ref()?.domain))
}

/// Domain associated with a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NamedDomain {
    pub(crate) domain: DnsName,
    /// True if the domain authenticates the message. A From domain alone can be forged.
    pub(crate) vouches: bool,
}

/// Returns the authenticated domains and the From domains, without duplicates.
pub(crate) fn named_domains(verdict: &AuthenticationResults) -> Vec<NamedDomain> {
    let author = verdict.dmarc.author_domain.iter().map(|author| (author, false));
    let vouching = signing_domains(verdict).chain(sending_domain(verdict));
    let mut domains: Vec<NamedDomain> = Vec::new();
    for (domain, vouches) in author.chain(vouching.map(|domain| (domain, true))) {
        let domain = organisational_domain(domain);
        if let Some(known) = domains.iter_mut().find(|known| known.domain == domain) {
            known.vouches |= vouches;
        } else if domains.len() < DOMAINS_MAX {
            domains.push(NamedDomain { domain, vouches });
        }
    }
    domains
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::verdict;

    fn score(verdict: &AuthenticationResults) -> i32 {
        let mut report = SpamReport::default();
        score_authentication(verdict, &mut report);
        report.score().0
    }

    #[test]
    fn who_vouches_counts() {
        let mut found = verdict("a.test", SpfResult::Pass);
        assert_eq!(score(&found), 0);
        assert_eq!(responsible_domain(&found).unwrap().as_str(), "a.test");
        found.spf.result = SpfResult::Fail;
        assert_eq!((score(&found), responsible_domain(&found)), (35, None));
        found.spf.result = SpfResult::TempError;
        assert_eq!(score(&found), 0);
    }

    #[test]
    fn made_up_names_are_one_domain() {
        let mut found = verdict("x1.a.test", SpfResult::Pass);
        found.dmarc.author_domain = Some(DnsName::parse("x2.a.test").unwrap());
        let named =
            |domain, vouches| NamedDomain { domain: DnsName::parse(domain).unwrap(), vouches };
        assert_eq!(named_domains(&found), [named("a.test", true)]);
        found.dmarc.author_domain = Some(DnsName::parse("b.test").unwrap());
        assert_eq!(named_domains(&found), [named("b.test", false), named("a.test", true)]);
    }
}
