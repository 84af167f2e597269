//! Header fields and the date that the final delivery of a queued message gives each copy.

use bytes::Bytes;
use mailrook_sieve_delivery::{SPAM_FLAG, delivery_prefix};
use mailrook_store_api::{
    StoreError,
    meta::RecipientResolution,
    shard::{QueuedEnvelope, QueuedMessageOrigin},
};
use mailrook_types::{Address, Timestamp};

use super::{LocalTransport, Target};
use crate::queued_provenance::provenance;

impl LocalTransport {
    /// Returns a copy's envelope recipient, for scripts and `X-Original-To`.
    ///
    /// A deferred, held or filed copy is queued for the account. The address from RCPT is in our
    /// `Received` if it was the only one, and is the ORCPT unless the client chose its own.
    pub(super) async fn addressed_as(
        &self,
        envelope: &QueuedEnvelope,
        (account, recipient): Target<'_>,
    ) -> Result<Address, StoreError> {
        let is_filed = matches!(envelope.origin, QueuedMessageOrigin::LocalRedirect(_))
            && (recipient.target.as_ref()).is_some_and(|to| to.filing.is_some());
        if envelope.origin.transmission_key().is_none() && !is_filed {
            return Ok(recipient.address.clone());
        }
        if let Some(address) = received_for(&envelope.prefix) {
            return Ok(address);
        }
        let original = recipient.original_recipient.as_ref();
        if let Some(address) = original.and_then(|(_, named)| Address::parse_lenient(named).ok())
            && let RecipientResolution::Local { accounts, .. } =
                self.directory.resolve(&address).await?
            && accounts.iter().any(|to| to.account == account.account)
        {
            return Ok(address);
        }
        // The subaddress of queued spam names the Junk mailbox, and is not the sender's.
        Ok(match provenance(envelope).is_junk {
            true => account.address.clone(),
            false => recipient.address.clone(),
        })
    }
}

/// Scheduled mail arrives when it is sent. Otherwise it would be listed below days of newer mail.
pub(super) fn internal_date(envelope: &QueuedEnvelope) -> Timestamp {
    match envelope.custody.is_scheduled {
        true => Timestamp::now(),
        false => envelope.received,
    }
}

/// Builds the prefix of the copy for `account`, which was addressed as `original_to`.
pub(super) fn final_prefix(
    envelope: &QueuedEnvelope,
    original_to: &Address,
    account: &Address,
) -> Bytes {
    let sender = &envelope.reverse_path;
    let mut prefix = delivery_prefix(sender, original_to, account, &[&envelope.prefix]);
    // Spam that a script files into a shared mailbox is flagged already.
    if provenance(envelope).is_junk && !prefix.ends_with(SPAM_FLAG) {
        prefix.extend_from_slice(SPAM_FLAG);
    }
    prefix.into()
}

/// Parses the `for` clause of the `Received` field that this cluster added (RFC 5321 §4.4).
fn received_for(prefix: &[u8]) -> Option<Address> {
    let mut fields = mailrook_mime::parse_header_fields(prefix);
    let received = fields.find(|field| field.has_name("Received"))?;
    let mut lines = std::str::from_utf8(received.raw).ok()?.lines();
    let clause = lines.find_map(|line| line.strip_prefix("\tfor <"))?;
    Address::parse_lenient(clause.rsplit_once('>')?.0).ok()
}
