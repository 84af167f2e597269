//! Sender authentication as a condition for sending DSNs.
//!
//! DSNs for a message with a spoofed sender are backscatter, which an attacker can trigger from any
//! number of servers. Remote senders therefore get success and delay DSNs only if they pass SPF,
//! although RFC 3461 §5.2.3 calls for DSNs whenever they are requested. A DKIM signature does not
//! authenticate the envelope sender, because anyone can replay a signed message from any address.
//! Bounces go to all senders, since mail would otherwise be lost silently (RFC 5321 §6.1).

use mailrook_dns::DnsName;
use mailrook_mailauth::{SpfIdentity, SpfResult};
use mailrook_types::ReversePath;

use mailrook_filter_api::SenderAuthentication;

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
