//! Idempotent storage of new emails.

use std::sync::Arc;

use bytes::Bytes;
use mailrook_jmap::{Id, SetError, SetErrorType};
use mailrook_store_api::{
    DeliveryRequest, MailboxRecipient, Mailstore, MailstoreCalls, MessageLocation,
    OperationTracker, PreparedMessage, StoreError,
    shard::{
        CommandRefusal, DeduplicationKey, DeliveryOutcome, EmailRecord, EmailUpdate,
        MailboxesUpdate, account_operation, shard_query,
    },
};
use mailrook_types::{
    AccountId, Flags, MailboxId, MailboxName, MessageId, Rights, Timestamp, UidSet,
};
use serde_json::{Map, Value, json};

use crate::{
    account::MailAccount,
    blob_id::BlobId,
    error::{refusal_error, store_set_error},
    ids::{email_id, thread_id},
    sharing::flag_rights,
};

/// Maximum size of a message parsed on an I/O thread, which takes under a millisecond.
const INLINE_MAX: usize = 32 << 10;

/// New email that is ready to be stored.
pub(crate) struct NewEmail {
    pub(crate) raw: Vec<u8>,
    /// Target mailboxes; never empty.
    pub(crate) mailboxes: Vec<MailboxId>,
    pub(crate) flags: Flags,
    pub(crate) received: Timestamp,
    /// Idempotency key, for recognizing a retried request.
    pub(crate) key: [u8; 32],
}

/// Names of an account's mailboxes, which are needed because a delivery specifies mailboxes by
/// name.
pub(crate) type MailboxNames = std::collections::HashMap<MailboxId, MailboxName>;

/// True if an earlier attempt has stored the email, so that this one takes no space.
async fn is_retry(
    store: &dyn Mailstore,
    account: AccountId,
    email: &NewEmail,
) -> Result<bool, StoreError> {
    match email.mailboxes.first() {
        Some(mailbox) => {
            let call = shard_query::has_delivery(account, *mailbox, DeduplicationKey(email.key));
            store.read_account(account, call).await
        }
        None => Ok(false),
    }
}

impl MailAccount<'_> {
    /// Reads the names of all mailboxes that the user sees.
    pub(crate) async fn mailbox_names(&self) -> Result<MailboxNames, StoreError> {
        if let Some(view) = &self.guest {
            let mailboxes = view.mailboxes.iter();
            return Ok(mailboxes.map(|(id, shared)| (*id, shared.info.name.clone())).collect());
        }
        let list = self.methods.store.mailboxes(self.id).await?.unwrap_or_default();
        let name =
            |mailbox: mailrook_store_api::shard::MailboxInfo| (mailbox.status.id, mailbox.name);
        Ok(list.mailboxes.into_iter().map(name).collect())
    }

    /// Stores an email as a delivery, because only deliveries are deduplicated when retried through
    /// another node.
    pub(crate) async fn create_email(
        &self,
        names: &MailboxNames,
        email: NewEmail,
    ) -> Result<EmailRecord, SetError> {
        self.check_new_email(&email)?;
        let account = self.id;
        let unknown = || SetError::invalid_properties(["mailboxIds"], "there is no such mailbox");
        let mailboxes: Option<Vec<&MailboxName>> =
            email.mailboxes.iter().map(|id| names.get(id)).collect();
        let name = *mailboxes.as_deref().and_then(<[_]>::first).ok_or_else(unknown)?;
        let store = &*self.methods.store;
        let checked = store.check_upload(account, email.raw.len() as u64).await;
        if let Err(refusal) = checked.map_err(store_set_error)?
            && !is_retry(store, account, &email).await.map_err(store_set_error)?
        {
            return Err(refusal_error(&refusal));
        }
        let message = prepare(email.raw).await.map_err(store_set_error)?;
        let delivery = DeliveryRequest {
            message: Arc::new(message),
            received: email.received,
            key: Some(DeduplicationKey(email.key)),
            begun: None,
            recipients: vec![MailboxRecipient {
                account,
                mailbox: Some(name.clone()),
                instead_of: None,
                prefix: Bytes::new(),
                flags: email.flags,
            }],
            confirmed_acks: Vec::new(),
        };
        let mut sequence = store.open_operation_sequence().await.map_err(store_set_error)?;
        let outcomes = store.deliver(&mut sequence, delivery).await.map_err(store_set_error)?;
        let outcome = outcomes.into_iter().next().unwrap_or_else(|| {
            Err(StoreError::Internal("the delivery returned no result".to_owned()))
        });
        let location = match outcome.map_err(store_set_error)? {
            DeliveryOutcome::Delivered(at) | DeliveryOutcome::Duplicate(at) => {
                MessageLocation { mailbox: at.mailbox, uid: at.uid }
            }
            DeliveryOutcome::Refused(refusal) => return Err(refusal_error(&refusal)),
        };
        let created = find_email(store, account, location).await.map_err(store_set_error)?;
        let created = created.ok_or_else(|| {
            let text = "the email was already created, and has since been moved or destroyed";
            SetError::new(SetErrorType::NotFound, text)
        })?;
        // A delivery goes to one mailbox, and to the inbox if that was destroyed meanwhile.
        let is_elsewhere = |id: &&MailboxId| **id != location.mailbox;
        let add: Vec<MailboxId> = email.mailboxes.iter().filter(is_elsewhere).copied().collect();
        if !add.is_empty() {
            let is_wanted = email.mailboxes.contains(&location.mailbox);
            let remove = if is_wanted { Vec::new() } else { vec![location.mailbox] };
            let mut change = async |mailboxes| {
                change_mailboxes(store, &mut sequence, account, created.message, mailboxes).await
            };
            if let Err(refusal) = change(MailboxesUpdate::Change { add, remove }).await? {
                // An email is created in all its mailboxes or in none, so roll back. It is fine if
                // the email is already gone.
                let _ = change(MailboxesUpdate::Set(Vec::new())).await?;
                return Err(refusal_error(&refusal));
            }
        }
        Ok(created)
    }

    /// Refuses an email that is too large, or for which a guest lacks a right.
    fn check_new_email(&self, email: &NewEmail) -> Result<(), SetError> {
        let max = self.methods.message_bytes_max();
        if email.raw.len() > max {
            let text =
                format!("a message can be at most {max} bytes long, including encoded attachments");
            return Err(SetError::new(SetErrorType::TooLarge, text));
        }
        let Some(view) = &self.guest else {
            return Ok(());
        };
        let needed = Rights::INSERT | flag_rights(&email.flags);
        let mut mailboxes = email.mailboxes.iter();
        mailboxes.try_for_each(|mailbox| view.require(*mailbox, needed))
    }
}

async fn change_mailboxes(
    store: &dyn Mailstore,
    sequence: &mut OperationTracker,
    account: AccountId,
    message: MessageId,
    mailboxes: MailboxesUpdate,
) -> Result<Result<(), CommandRefusal>, SetError> {
    let update = account_operation::update_emails(vec![EmailUpdate {
        message,
        flags: None,
        mailboxes: Some(mailboxes),
    }]);
    let reply = store.write_account(sequence, account, update).await;
    let updated = reply.map_err(store_set_error)?;
    Ok(updated.and_then(|updated| updated.outcomes.into_iter().collect()))
}

async fn prepare(raw: Vec<u8>) -> Result<PreparedMessage, StoreError> {
    if raw.len() <= INLINE_MAX {
        return PreparedMessage::new(&raw);
    }
    let prepare = tokio::task::spawn_blocking(move || PreparedMessage::new(&raw));
    let failed = |error| StoreError::Internal(format!("cannot prepare a message: {error}"));
    prepare.await.map_err(failed)?
}

async fn find_email(
    store: &dyn Mailstore,
    account: AccountId,
    location: MessageLocation,
) -> Result<Option<EmailRecord>, StoreError> {
    let uid = UidSet::from_range(location.uid..=location.uid);
    let entries = store.index(account, location.mailbox, uid, 1).await?;
    let Some(entry) = entries.unwrap_or_default().into_iter().next() else {
        return Ok(None);
    };
    let emails = store.emails(account, vec![entry.message], false).await?;
    Ok(emails.unwrap_or_default().into_iter().next())
}

/// Properties returned to the client for a new email.
pub(crate) fn created_value(email: &EmailRecord) -> (Id, Map<String, Value>) {
    let id = email_id(email.message);
    let properties = [
        ("id", json!(id)),
        ("blobId", json!(BlobId::message(email.message).to_string())),
        ("threadId", json!(thread_id(email.thread))),
        ("size", json!(email.size)),
    ];
    let properties = properties.into_iter().map(|(name, value)| (name.to_owned(), value));
    (id, properties.collect())
}
