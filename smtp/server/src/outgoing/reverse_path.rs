//! Selects the envelope sender for a message that is forwarded through a local address.
//!
//! The default is an address in the forwarding address's domain, through which bounces return. A
//! local sender is kept if it is authenticated. If the rewritten sender would make an
//! unauthenticated author pass DMARC (`policy::from_alignment`), the message keeps its original
//! sender, provided that sender is not local, so the next host gets the same result as this one.
//! This is needed for mailing lists that local users post to, and for services that send as a local
//! domain without being in its SPF record. If no sender qualifies, the message is rejected.

use std::collections::HashMap;

use mailrook_hooks::smtp_filter::SenderAuthentication;
use mailrook_mailauth::ClaimedAuthors;
use mailrook_sender::SrsRewriter;
use mailrook_smtp_proto::SmtpReply;
use mailrook_types::{Domain, ReversePath, Timestamp};

use crate::{
    delivery::reply_to_error,
    policy::{self, recipient::RemoteDelivery},
    transaction::AcceptedRecipient,
};

/// Selects the envelope sender for a message that may be forwarded.
pub(crate) struct ReversePathSelector<'a> {
    pub(crate) srs: &'a SrsRewriter,
    pub(crate) sender: &'a ReversePath,
    /// The message as it will be sent.
    pub(crate) octets: &'a [u8],
    pub(crate) authentication: &'a SenderAuthentication,
    /// HELO name of this site's hosts, which SPF checks for mail with a null sender
    /// (RFC 7208 §2.4).
    pub(crate) hostname: &'a Domain,
    pub(crate) at: Timestamp,
}

/// Reverse paths by the domain of the forwarding address.
#[derive(Default)]
pub(crate) struct ForwardReversePaths(HashMap<Domain, ReversePath>);

impl ForwardReversePaths {
    /// Returns the reverse path selected for a forwarding domain. The domain must belong to a
    /// recipient that was passed to [`ReversePathSelector::select`].
    pub(crate) fn for_domain(&self, domain: &Domain) -> &ReversePath {
        let path = self.0.get(domain);
        path.expect("every forwarding domain has a reverse path")
    }
}

/// Choice of envelope sender for a forwarded message, which the next host checks with SPF.
#[derive(Clone, Copy)]
enum ReversePathChoice {
    /// The original sender.
    Original,
    /// An address in the domain of the forwarding address.
    Rewritten,
}

impl ReversePathSelector<'_> {
    /// Selects a reverse path for each forwarding domain, or rejects the message.
    pub(crate) async fn select(
        &self,
        rcpts: &[AcceptedRecipient],
    ) -> Result<ForwardReversePaths, SmtpReply> {
        let mut found = HashMap::new();
        if forwarding_domains(rcpts).next().is_none() {
            return Ok(ForwardReversePaths(found));
        }
        let claim = ClaimedAuthors::from_message(self.octets);
        for domain in forwarding_domains(rcpts) {
            if !found.contains_key(domain) {
                found.insert(domain.clone(), self.select_for(domain, &claim).await?);
            }
        }
        Ok(ForwardReversePaths(found))
    }

    /// Selects the reverse path for one forwarding domain, or rejects the message.
    pub(crate) async fn select_for(
        &self,
        domain: &Domain,
        claim: &ClaimedAuthors,
    ) -> Result<ReversePath, SmtpReply> {
        match self.choose(self.ranked_choices().await?, domain, claim)? {
            ReversePathChoice::Original => Ok(self.sender.clone()),
            ReversePathChoice::Rewritten => {
                let path = self.srs.rewrite(self.sender, domain, self.at).await;
                path.map_err(|error| reply_to_error(&error))
            }
        }
    }

    /// Returns the best choice for routing bounces, and a fallback in case that choice would
    /// authenticate a spoofed author.
    async fn ranked_choices(
        &self,
    ) -> Result<(ReversePathChoice, Option<ReversePathChoice>), SmtpReply> {
        let is_ours = self.srs.is_local_sender(self.sender).await;
        let is_ours = is_ours.map_err(|error| reply_to_error(&error))?;
        Ok(match is_ours {
            true if policy::is_sender_authenticated(self.sender, self.authentication) => {
                (ReversePathChoice::Original, Some(ReversePathChoice::Rewritten))
            }
            // With the original sender, SPF would vouch that the local user sent the message.
            true => (ReversePathChoice::Rewritten, None),
            false => (ReversePathChoice::Rewritten, Some(ReversePathChoice::Original)),
        })
    }

    fn choose(
        &self,
        (best, other): (ReversePathChoice, Option<ReversePathChoice>),
        domain: &Domain,
        claim: &ClaimedAuthors,
    ) -> Result<ReversePathChoice, SmtpReply> {
        let check = |way| {
            let speaks = match (way, self.sender) {
                (_, ReversePath::Null) => self.hostname,
                (ReversePathChoice::Original, ReversePath::Address(sender)) => &sender.domain,
                (ReversePathChoice::Rewritten, ReversePath::Address(_)) => domain,
            };
            policy::check_name(claim, self.authentication, speaks)
        };
        let Err(refused) = check(best) else {
            return Ok(best);
        };
        match other.map(|other| (other, check(other))) {
            Some((other, Ok(()))) => Ok(other),
            Some((_, Err(later))) if later.code.is_temporary() => Err(later),
            _ => Err(refused),
        }
    }
}

/// Domains of the recipients that are forwarding addresses.
pub(crate) fn forwarding_domains(rcpts: &[AcceptedRecipient]) -> impl Iterator<Item = &Domain> {
    let leads =
        |rcpt: &&AcceptedRecipient| matches!(rcpt.resolved.remote, RemoteDelivery::Forwarded(_));
    rcpts.iter().filter(leads).map(|rcpt| &rcpt.resolved.address.domain)
}
