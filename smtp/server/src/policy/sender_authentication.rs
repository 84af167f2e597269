//! Sender authentication as a condition for sending DSNs.
//!
//! DSNs for a message with a spoofed sender are backscatter, which an attacker can trigger from any
//! number of servers. Remote senders therefore get success and delay DSNs only if they pass SPF,
//! although RFC 3461 §5.2.3 calls for DSNs whenever they are requested. A DKIM signature does not
//! authenticate the envelope sender, because anyone can replay a signed message from any address.
//! It is enough for a bounce if the envelope sender is the signed `From`: a replay then reaches only
//! the real author. Mail that may not bounce is held instead of dropped (RFC 5321 §6.1).

use mailrook_dns::DnsName;
use mailrook_hooks::smtp_filter::SenderAuthentication;
use mailrook_mailauth::{AuthenticationResults, DkimResult, DmarcResult, SpfIdentity, SpfResult};
use mailrook_rules::SenderProof;
use mailrook_store_api::shard::SenderTrust;
use mailrook_types::{Address, ReversePath};

use crate::access_rules::header_authors;

/// True if the client may send mail for the sender's domain.
pub(crate) fn is_sender_authenticated(
    sender: &ReversePath,
    authentication: &SenderAuthentication,
) -> bool {
    match authentication {
        SenderAuthentication::Trusted => true,
        SenderAuthentication::Checked(verdict) => {
            let spf = &verdict.spf;
            let ReversePath::Address(sender) = sender else {
                return false;
            };
            // The SPF result may be for the HELO name, and a filter may have replaced the sender.
            let is_of_sender = spf.identity == SpfIdentity::MailFrom
                && spf.domain == DnsName::parse(sender.domain.as_str()).ok();
            is_of_sender && spf.result == SpfResult::Pass
        }
        SenderAuthentication::NotChecked | SenderAuthentication::Unavailable => false,
    }
}

/// Decides whether the sender may get a bounce. `received` is the message that was authenticated.
pub(crate) fn sender_trust(
    sender: &ReversePath,
    received: &[u8],
    authentication: &SenderAuthentication,
) -> SenderTrust {
    let results = match authentication {
        // A site that turns the filter off has another MTA in front, or no way to tell senders apart.
        SenderAuthentication::Trusted | SenderAuthentication::NotChecked => {
            return SenderTrust::Trusted;
        }
        SenderAuthentication::Unavailable => return SenderTrust::Unverified,
        SenderAuthentication::Checked(results) => results,
    };
    // The first test spares most mail the parsing of `From`.
    if is_sender_authenticated(sender, authentication)
        || sender_proof(sender, &header_authors(received), results).envelope
    {
        return SenderTrust::Trusted;
    }
    let is_signed = (results.dkim.iter()).any(|one| one.result() == DkimResult::Pass);
    match is_signed || results.spf.result == SpfResult::Pass || has_dns_failure(results) {
        true => SenderTrust::Unverified,
        false => SenderTrust::Unauthenticated,
    }
}

/// True if the sender's domain denies that the client may send its mail (RFC 7208 §8.4, §8.5).
pub(crate) fn fails_spf(authentication: &SenderAuthentication) -> bool {
    matches!(
        authentication,
        SenderAuthentication::Checked(results)
            if matches!(results.spf.result, SpfResult::Fail | SpfResult::SoftFail)
    )
}

/// Returns which of the envelope sender and the `From` addresses are authenticated.
pub(crate) fn sender_proof(
    sender: &ReversePath,
    authors: &[Address],
    results: &AuthenticationResults,
) -> SenderProof {
    let AuthenticationResults { spf, dkim, dmarc, .. } = results;
    let domain_of = |address: &Address| DnsName::parse(address.domain.as_str()).ok();
    let by_spf = |domain: &DnsName| {
        (spf.identity, spf.result) == (SpfIdentity::MailFrom, SpfResult::Pass)
            && spf.domain.as_ref() == Some(domain)
    };
    let by_any = |domain: DnsName| {
        let passed = dkim.iter().filter(|one| one.result() == DkimResult::Pass);
        let mut signers = passed.filter_map(|one| one.signer.as_ref());
        by_spf(&domain)
            || signers.any(|signer| signer.domain == domain)
            || (dmarc.result == DmarcResult::Pass && dmarc.author_domain == Some(domain))
    };
    let author = match authors {
        [author] if domain_of(author).is_some_and(by_any) => Some(author.to_lowercase()),
        _ => None,
    };
    let envelope = match sender {
        ReversePath::Address(sender) => {
            domain_of(sender).is_some_and(|domain| by_spf(&domain))
                || author == Some(sender.to_lowercase())
        }
        ReversePath::Null => false,
    };
    SenderProof { envelope, author: author.is_some() }
}

/// True if a DNS failure prevented sender authentication, so that a retry could succeed.
pub(crate) fn has_dns_failure(results: &AuthenticationResults) -> bool {
    let mut signatures = results.dkim.iter();
    results.spf.result == SpfResult::TempError
        || results.dmarc.result == DmarcResult::TempError
        || signatures.any(|one| one.result() == DkimResult::TempError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_failure_allows_neither_a_bounce_nor_early_expiry() {
        let sender = ReversePath::Address(Address::parse("a@client.test").unwrap());
        let trust = sender_trust(&sender, b"", &SenderAuthentication::Unavailable);
        assert_eq!(trust, SenderTrust::Unverified);
    }
}
