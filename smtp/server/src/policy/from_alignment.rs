//! Protection against forwarding that would authenticate a forged author.
//!
//! This site's hosts are authorised to send for its domains. A message with a local envelope sender
//! therefore passes SPF, and also DMARC if its author is in the same organisation. An attacker
//! could send to a local forwarding address and have this site vouch that the message is from, say,
//! the CEO ("Forward Pass", IEEE EuroS&P 2023).

use mailrook_dns::DnsName;
use mailrook_mailauth::{ClaimedAuthors, DomainAuthentication};
use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_types::Domain;

use mailrook_hooks::smtp_filter::SenderAuthentication;

/// Checks that forwarding the message with an envelope sender in `domain` would not authenticate a
/// forged author.
pub(crate) fn check(
    claim: &ClaimedAuthors,
    authentication: &SenderAuthentication,
    domain: &Domain,
) -> Result<(), SmtpReply> {
    // A name that is invalid in DNS cannot be authenticated.
    let Ok(name) = DnsName::parse(domain.as_str()) else {
        return Ok(());
    };
    if *authentication == SenderAuthentication::Trusted || !claim.includes_domain(&name) {
        return Ok(());
    }
    let shown = match authentication {
        SenderAuthentication::Trusted => DomainAuthentication::Authenticated,
        SenderAuthentication::Checked(verdict) => verdict.domain_authentication(&name),
        SenderAuthentication::Unavailable => DomainAuthentication::Unknown,
        SenderAuthentication::NotChecked => DomainAuthentication::NotAuthenticated,
    };
    match shown {
        DomainAuthentication::Authenticated => Ok(()),
        DomainAuthentication::NotAuthenticated => Err(SmtpReply::new(
            ReplyCode::MailboxUnavailable550,
            EnhancedCode::NOT_AUTHORISED,
            format!(
                "cannot forward to a remote host: neither SPF nor DKIM authenticates the From domain {domain}"
            ),
        )),
        DomainAuthentication::Unknown => Err(SmtpReply::new(
            ReplyCode::LocalError451,
            EnhancedCode::NOT_AUTHORISED,
            format!("temporary error authenticating the From domain {domain}, try again later"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_believed_unseen() {
        let claim = ClaimedAuthors::from_message(b"From: boss@example.test\r\n\r\ntext\r\n");
        let judged = |authentication, domain| {
            let domain = Domain::parse(domain).unwrap();
            let refused = check(&claim, &authentication, &domain).err();
            refused.map(|reply| reply.code.number())
        };
        for (authentication, code) in [
            (SenderAuthentication::Trusted, None),
            (SenderAuthentication::NotChecked, Some(550)),
            (SenderAuthentication::Unavailable, Some(451)),
        ] {
            assert_eq!(judged(authentication.clone(), "mx.example.test"), code);
            assert_eq!(judged(authentication, "other.test"), None);
        }
    }
}
