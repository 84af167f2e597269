//! Quota checks at RCPT, where they benefit the other recipients.
//!
//! SMTP has one reply for all recipients, so one full mailbox found after the end of data would
//! defer the message for everyone. For a message to several mailboxes, the quota of each except the
//! first is therefore checked at RCPT. If the first turns out to be full after the others have the
//! message, its copy is queued (`delivery::outgoing`). The queue also takes the copies for full
//! members of a group, whom the client cannot omit, and for any full recipient of a user's
//! submission, because mail clients abort the entire message if one recipient is rejected. Without
//! a queue, the first mailbox is checked too. For a single mailbox, and for LMTP with its
//! per-recipient replies, the store's response at delivery has the same effect at lower cost.
//!
//! The reply is 452, not 552, because the owner can free space by deleting mail. Only a message
//! larger than the account's entire quota is rejected permanently: at RCPT by its announced size,
//! or, for a single mailbox, after the store has refused it.

use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_store_api::{Mailstore, meta::LocalRecipient, shard::QuotaUsage};
use mailrook_types::Address;

use super::{recipient::RecipientRoute, store_unreachable};

/// Checks if a message of about `size` octets fits into each of the mailboxes.
async fn check(
    mailstore: &dyn Mailstore,
    address: &Address,
    targets: &[LocalRecipient],
    size: u64,
) -> Result<(), SmtpReply> {
    for target in targets {
        match mailstore.quota(target.account).await {
            Ok(Some(usage)) => check_usage(&usage, size, address)?,
            // An account's storage is created with its first delivery.
            Ok(None) => {}
            Err(error) => return Err(store_unreachable(&error)),
        }
    }
    Ok(())
}

/// Checks the mailboxes that one address resolves to. For a group, one member with free space is
/// enough, provided that there is a queue for the rest.
pub(crate) async fn check_address(
    mailstore: &dyn Mailstore,
    route: &RecipientRoute,
    size: u64,
    has_queue: bool,
) -> Result<(), SmtpReply> {
    let (address, members) = (&route.address, &route.targets);
    if members.len() < 2 || !has_queue {
        return check(mailstore, address, members, size).await;
    }
    let mut refused = Ok(());
    for member in members {
        let judged = check(mailstore, address, std::slice::from_ref(member), size).await;
        if judged.is_ok() {
            return judged;
        }
        refused = refused.and(judged);
    }
    refused
}

fn check_usage(usage: &QuotaUsage, size: u64, address: &Address) -> Result<(), SmtpReply> {
    let limit = &usage.limit;
    if limit.storage_bytes.is_some_and(|max| size > max) {
        let text = format!("the message is larger than the entire quota of {address}");
        return Err(SmtpReply::new(
            ReplyCode::ExceededStorage552,
            EnhancedCode::MAILBOX_FULL,
            text,
        ));
    }
    let no_room =
        limit.storage_bytes.is_some_and(|max| usage.storage_bytes.saturating_add(size) > max)
            || limit.messages.is_some_and(|max| usage.messages >= max);
    if no_room { Err(mailbox_full_reply(address)) } else { Ok(()) }
}

/// Reply for a full mailbox. Users see it in their mail client.
pub(crate) fn mailbox_full_reply(address: &Address) -> SmtpReply {
    SmtpReply::new(
        ReplyCode::InsufficientStorage452,
        EnhancedCode::MAILBOX_FULL,
        format!("the mailbox is full: {address} has no space left, try again later"),
    )
}

#[cfg(test)]
mod tests {
    use mailrook_store_api::shard::QuotaLimit;

    use super::*;

    #[test]
    fn full_is_temporary_and_too_small_is_not() {
        let usage = |storage_bytes, messages| QuotaUsage {
            limit: QuotaLimit { storage_bytes: Some(100), messages: Some(3) },
            storage_bytes,
            messages,
        };
        let address = Address::parse("u@example.test").unwrap();
        let code = |usage, size| {
            let refused = check_usage(&usage, size, &address).err();
            refused.map(|reply| reply.code.number())
        };
        assert_eq!(code(usage(50, 1), 50), None);
        assert_eq!(code(usage(50, 1), 51), Some(452));
        assert_eq!(code(usage(50, 3), 1), Some(452));
        assert_eq!(code(usage(0, 0), 101), Some(552));
    }
}
