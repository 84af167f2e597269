//! Rule against internal spoofing: an unauthenticated From address in the recipient's own domain,
//! as in CEO fraud.
//!
//! A strict DMARC policy would catch such mail, but most domains have none. This rule protects
//! their users.

use std::collections::BTreeSet;

use mailrook_dns::DnsName;
use mailrook_mailauth::{AuthenticationResults, ClaimedAuthors, DomainAuthentication};
use mailrook_mime::{decode_header, parse_address_list, parse_header_fields};
use mailrook_types::Domain;

use super::{
    content::{is_authenticated_service, is_via_name},
    dmarc::trusted_forwarder,
};
use crate::{SpamScore, spam_report::SpamReport};

/// Score for an unauthenticated From address in the recipient's own domain. It stays below the spam
/// threshold, because a server missing from the SPF record looks the same, as does a colleague's
/// post to a mailing list.
const FROM_WITHIN: SpamScore = SpamScore(25);

/// Scores a message that may spoof one of its recipients' domains.
pub(crate) fn score_impersonation<'a>(
    octets: &[u8],
    recipients: impl Iterator<Item = &'a Domain>,
    verdict: &AuthenticationResults,
    forwarders: &[DnsName],
    report: &mut SpamReport,
) {
    let claim = ClaimedAuthors::from_message(octets);
    let domains: BTreeSet<&Domain> = recipients.collect();
    let mut names = domains.into_iter().filter_map(|domain| DnsName::parse(domain.as_str()).ok());
    let is_impostor = names.any(|name| {
        claim.includes_domain(&name)
            && verdict.domain_authentication(&name) == DomainAuthentication::NotAuthenticated
    });
    if is_impostor
        && trusted_forwarder(verdict, forwarders).is_none()
        && !is_by_service(octets, verdict)
    {
        report.add_match("FROM_WITHIN_UNPROVEN", FROM_WITHIN);
    }
}

/// True if the only author is an authenticated service that names its user: "Address via Service".
fn is_by_service(octets: &[u8], verdict: &AuthenticationResults) -> bool {
    let mut fields = parse_header_fields(octets).filter(|field| field.has_name("From"));
    let (Some(from), None) = (fields.next(), fields.next()) else {
        return false;
    };
    let authors = parse_address_list(from.value);
    let [author] = authors.as_slice() else {
        return false;
    };
    let name = decode_header(author.name.as_deref().unwrap_or_default());
    is_via_name(&name.to_lowercase()) && is_authenticated_service(verdict)
}

#[cfg(test)]
mod tests {
    use mailrook_mailauth::SpfResult;

    use super::*;
    use crate::tests::verdict;

    #[test]
    fn nobody_is_a_colleague_for_saying_so() {
        let recipients = ["example.test", "x.test"].map(|name| Domain::parse(name).unwrap());
        let points = |from: &str, sender: &str, forwarders: &[DnsName]| {
            let octets = format!("From: {from}\r\n\r\n");
            let mut found = verdict(sender, SpfResult::Pass);
            found.dmarc.author_domain = None;
            let mut report = SpamReport::default();
            let octets = octets.as_bytes();
            score_impersonation(octets, recipients.iter(), &found, forwarders, &mut report);
            report.score().0
        };
        for (from, sender, expected) in [
            ("boss@example.test", "evil.test", 25),
            ("boss@mail.example.test", "evil.test", 25),
            ("\"boss@example.test\" <a@evil.test>", "evil.test", 25),
            ("boss@example.test", "example.test", 0),
            ("boss@other.test", "evil.test", 0),
        ] {
            assert_eq!(points(from, sender, &[]), expected, "{from} by {sender}");
        }
        let list = DnsName::parse("list.test").unwrap();
        assert_eq!(points("boss@example.test", "list.test", &[list]), 0);
    }
}
