//! Envelope and origin of an incoming message, as far as scripts need them.

use mailrook_hooks::smtp_filter::SenderAuthentication;
use mailrook_store_api::shard::{
    Custody, MessageProvenance, QueuedDsnNotify, TransportRequirements,
};
use mailrook_types::{Address, ReversePath};

/// Delivery context that all recipients of a message share.
#[derive(Clone, Debug)]
pub struct IncomingMail<'a> {
    /// ID of the message in the mail log.
    pub log_id: &'a str,
    /// Envelope sender.
    pub sender: &'a ReversePath,
    /// Spam and authentication results from the SMTP session. [`IncomingRecipient::is_junk`]
    /// overrides its `is_junk`.
    pub provenance: MessageProvenance,
    /// Full authentication results, which only the receiving session has.
    pub authentication: Option<&'a SenderAuthentication>,
    /// User who submitted the message, for `envelope "auth"`.
    pub submitter: Option<&'a Address>,
    /// ENVID (RFC 3461 §4.4).
    pub envid: Option<&'a str>,
    /// True if a bounce returns the whole message (RFC 3461 §4.3).
    pub return_full: Option<bool>,
    /// SMTP extensions that a redirect needs.
    pub requirements: TransportRequirements,
    /// True if the message was redirected by another local account's script.
    pub is_local_redirect: bool,
    /// Custody of the message. Its redirects inherit `sender_trust` and `sender_account`.
    pub custody: Custody,
}

/// Delivery context of one recipient account.
#[derive(Clone, Debug)]
pub struct IncomingRecipient<'a> {
    /// Address of the account.
    pub owner: &'a Address,
    /// Address through which the message reached the account.
    pub envelope_to: &'a Address,
    /// Further envelope recipients that resolve to the account. `envelope "to"` matches each.
    pub other_envelope_to: &'a [Address],
    /// ORCPT (RFC 3461 §4.2): type and address.
    pub original: Option<(&'a str, &'a str)>,
    /// NOTIFY (RFC 3461 §4.1).
    pub notify: Option<QueuedDsnNotify>,
    /// True if the filter sends this account's copy to Junk.
    pub is_junk: bool,
    /// True if an enforced rule sends it there. Only the site's scripts may then file it elsewhere.
    pub is_junk_enforced: bool,
    /// True if the pending reply to the sender covers only this account, so that `reject` can
    /// refuse the message in the SMTP session.
    pub may_reject: bool,
}

impl<'a> IncomingMail<'a> {
    /// Describes a message without SMTP parameters.
    pub fn new(log_id: &'a str, sender: &'a ReversePath, provenance: MessageProvenance) -> Self {
        IncomingMail {
            log_id,
            sender,
            provenance,
            authentication: None,
            submitter: None,
            envid: None,
            return_full: None,
            requirements: TransportRequirements::default(),
            is_local_redirect: false,
            custody: Custody::default(),
        }
    }
}

impl<'a> IncomingRecipient<'a> {
    /// Describes an accepted message to the account's own address.
    pub fn new(owner: &'a Address) -> Self {
        IncomingRecipient {
            owner,
            envelope_to: owner,
            other_envelope_to: &[],
            original: None,
            notify: None,
            is_junk: false,
            is_junk_enforced: false,
            may_reject: false,
        }
    }

    /// All envelope recipients that resolve to the account.
    pub(crate) fn envelope_recipients(&self) -> impl Iterator<Item = &'a Address> {
        [self.envelope_to].into_iter().chain(self.other_envelope_to)
    }
}
