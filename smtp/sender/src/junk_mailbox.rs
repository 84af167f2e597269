//! Finds the mailbox for an account's spam: the one with the special use `\Junk` (RFC 6154),
//! whatever its name.
//!
//! The message does not get the `$Junk` keyword. Every client understands the mailbox, whereas a
//! client that ignores keywords would leave it set on messages moved out of Junk, and another
//! client would then show them as spam in INBOX.

use mailrook_store_api::{
    Mailstore, MailstoreCalls, StoreError, default_mailboxes,
    shard::{CommandRefusal, NewMailbox, account_operation},
};
use mailrook_types::{AccountId, MailboxName, SpecialUse};
use tracing::warn;

/// Returns the name of the account's Junk mailbox, creating it if necessary. Returns `None` if it
/// can be neither found nor created; the message is then delivered to INBOX.
pub async fn junk_mailbox_name(
    mailstore: &dyn Mailstore,
    account: AccountId,
) -> Option<MailboxName> {
    match find_or_create(mailstore, account).await {
        Ok(name) => name,
        Err(error) => {
            warn!(%error, "cannot look up the account's Junk mailbox: delivering to INBOX");
            None
        }
    }
}

async fn find_or_create(
    mailstore: &dyn Mailstore,
    account: AccountId,
) -> Result<Option<MailboxName>, StoreError> {
    if let Some(name) = find(mailstore, account).await? {
        return Ok(Some(name));
    }
    let Some(junk) = default_mailboxes().into_iter().find(is_junk) else {
        return Ok(None);
    };
    let name = junk.name.clone();
    let mut sequence = mailstore.open_operation_sequence().await?;
    let change = account_operation::create_mailbox(junk);
    match mailstore.write_account(&mut sequence, account, change).await? {
        // Usually a mailbox of that name that the user created for the same purpose.
        Ok(_) | Err(CommandRefusal::MailboxExists) => Ok(Some(name)),
        // Another front end created the mailbox first, and the user's client has since renamed it.
        Err(CommandRefusal::SpecialUseTaken) => find(mailstore, account).await,
        Err(refusal) => {
            warn!(%refusal, "cannot create the account's Junk mailbox: delivering to INBOX");
            Ok(None)
        }
    }
}

async fn find(
    mailstore: &dyn Mailstore,
    account: AccountId,
) -> Result<Option<MailboxName>, StoreError> {
    let list = mailstore.mailboxes(account).await?;
    let mailboxes = list.map(|list| list.mailboxes).unwrap_or_default();
    let mut junk =
        mailboxes.into_iter().filter(|mailbox| mailbox.special_use == Some(SpecialUse::Junk));
    Ok(junk.next().map(|mailbox| mailbox.name))
}

fn is_junk(mailbox: &NewMailbox) -> bool {
    mailbox.special_use == Some(SpecialUse::Junk)
}
