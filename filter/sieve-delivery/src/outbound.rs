//! Interface to the site's rules and keys for outbound mail.

use bytes::Bytes;
use mailrook_hooks::smtp_filter::SenderAuthentication;
use mailrook_store_api::StoreFuture;
use mailrook_types::{AccountId, Domain, ReversePath, Timestamp};

/// Prepares mail for remote hosts. An error defers the delivery.
pub trait Outbound: Send + Sync + 'static {
    /// Applies the rules for forwarded mail. The inner error is the reason why the message may not
    /// be forwarded.
    fn forward<'a>(
        &'a self,
        redirect: RemoteRedirect<'a>,
    ) -> StoreFuture<'a, Result<ForwardedFields, String>>;

    /// Returns the `DKIM-Signature` fields for a generated message; none if `domain` has no keys.
    fn sign<'a>(&'a self, domain: &'a Domain, message: Bytes) -> StoreFuture<'a, Vec<u8>>;

    /// Returns the number of recipients that the account's scripts have sent to in this hour.
    fn recipients_this_hour(&self, account: AccountId) -> u64;

    /// Adds to [`Outbound::recipients_this_hour`].
    fn count_recipients(&self, account: AccountId, recipients: u64);
}

/// Message that a script redirects to remote hosts.
pub struct RemoteRedirect<'a> {
    /// Original envelope sender.
    pub sender: &'a ReversePath,
    /// Domain of the account that redirects.
    pub domain: &'a Domain,
    /// Header fields that precede `message`.
    pub head: Bytes,
    /// The message as it will be sent.
    pub message: Bytes,
    /// Authentication of the message's origin.
    pub authentication: &'a SenderAuthentication,
    /// True if a user or program of this site is the author, so that the message is signed.
    pub is_submitted: bool,
    /// True if the submitter has a right to the author's domain. Otherwise the sender's domain signs.
    pub is_author_verified: bool,
    /// Time of the delivery.
    pub now: Timestamp,
}

/// Envelope sender and signatures of a forwarded message.
pub struct ForwardedFields {
    /// Envelope sender, usually rewritten with SRS.
    pub reverse_path: ReversePath,
    /// DKIM or ARC fields.
    pub signatures: Vec<u8>,
}
