//! Messages of an account, independent of the mailboxes that contain them.

use mailrook_kv::{KeySpace, KvError, ReadView, SpaceChange};
use mailrook_types::{AccountId, BlobHash, MailboxId};

use crate::{
    NewMessageBody, body, emails,
    field_reader::Damage,
    key::{self, detail_table},
    read_thread_keys,
    record::{DetailRecord, EmailFields, MessageRecord, RemovedEmail},
    threads,
    transaction::AccountEdit,
};

/// Digest of a message's detail and signature.
pub(crate) fn content_digest(detail: &[u8], signature: &[u8]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&(detail.len() as u64).to_le_bytes());
    hasher.update(detail).update(signature);
    let mut digest = [0; 16];
    hasher.finalize_xof().fill(&mut digest);
    digest
}

/// Stores a new message that will be added under the given mailbox and UID, and returns its ID. Its
/// body must already be stored, or be supplied by the command.
pub(crate) fn create(
    account: &mut AccountEdit<'_>,
    body: &NewMessageBody,
    prefix: &[u8],
    place: (MailboxId, u32),
) -> Result<u64, KvError> {
    body::add_reference(account.view, account.now, body, 1)?;
    let thread_keys = read_thread_keys(&body.detail);
    if thread_keys.is_some() {
        emails::begin_if_new(account);
    }
    let id = account.record.next_message;
    let email = match account.record.emails {
        Some(_) => Some(new_email(account, id, thread_keys, place)?),
        None => None,
    };
    account.record.next_message = id + 1;
    let detail = DetailRecord::encode(&body.hash, body.size, prefix, &body.detail);
    let record = MessageRecord {
        refs: 1,
        hash: body.hash,
        content: content_digest(&detail, &body.signature),
        email,
    };
    account.put(key::message(account.id, id), None, record.encode());
    let detail_key = key::message_entry(account.id, detail_table::DETAIL, id);
    account.view.put(KeySpace::Detail, detail_key, detail);
    let signature_key = key::message_entry(account.id, detail_table::SIGNATURE, id);
    account.view.put(KeySpace::Detail, signature_key, body.signature.clone());
    Ok(id)
}

/// Returns the fields of a new email. The email is threaded immediately, unless earlier emails are
/// still waiting to be threaded.
fn new_email(
    account: &mut AccountEdit<'_>,
    id: u64,
    thread_keys: Option<Vec<u64>>,
    (mailbox, uid): (MailboxId, u32),
) -> Result<EmailFields, KvError> {
    let mut email = EmailFields {
        created: account.modseq().0,
        copies: vec![(mailbox, uid)],
        ..EmailFields::default()
    };
    if let Some(thread_keys) = thread_keys
        && account.record.complete_emails().is_some()
    {
        email.thread = threads::join(account, id, &thread_keys)?;
        email.thread_keys = thread_keys;
        if let Some(emails) = &mut account.record.emails {
            emails.next_message = id + 1;
        }
    }
    Ok(email)
}

/// Returns the number of references.
pub(crate) fn references(account: &AccountEdit<'_>, id: u64) -> Result<u64, KvError> {
    let stored = account.get(&key::message(account.id, id))?;
    Ok(MessageRecord::decode(&stored.ok_or(NOT_HERE)?)?.refs)
}

/// Adds a reference for each further mailbox and UID under which the message appears.
pub(crate) fn add_references(
    account: &mut AccountEdit<'_>,
    id: u64,
    places: impl IntoIterator<Item = (MailboxId, u32)>,
) -> Result<(), KvError> {
    let key = key::message(account.id, id);
    let old = account.get(&key)?.ok_or(NOT_HERE)?;
    let mut record = MessageRecord::decode(&old)?;
    for (mailbox, uid) in places {
        record.refs += 1;
        if account.record.emails.is_some() {
            let email = record.email.get_or_insert_default();
            email.add_copy(mailbox, uid);
        }
    }
    account.put(key, Some(&old), record.encode());
    Ok(())
}

/// Message whose record a command is about to change.
pub(crate) struct MessageEdit {
    pub record: MessageRecord,
    id: u64,
    stored: Vec<u8>,
}

impl MessageEdit {
    pub(crate) fn open(
        view: &dyn ReadView,
        account: AccountId,
        id: u64,
    ) -> Result<MessageEdit, KvError> {
        let stored = view.get(KeySpace::Index, &key::message(account, id))?.ok_or(NOT_HERE)?;
        Ok(MessageEdit { record: MessageRecord::decode(&stored)?, id, stored })
    }

    /// Returns the message's entry for the history of removed emails.
    pub(crate) fn as_removed(&self) -> RemovedEmail {
        let email = self.record.email.as_ref();
        RemovedEmail {
            message: self.id,
            created: email.map_or(0, |email| email.created),
            thread: email.map_or(0, |email| email.thread),
        }
    }

    /// Passes a reference on to another mailbox and UID.
    pub(crate) fn relocate(
        mut self,
        account: &mut AccountEdit<'_>,
        from: (MailboxId, u32),
        to: (MailboxId, u32),
    ) {
        if account.record.emails.is_some() {
            let email = self.record.email.get_or_insert_default();
            email.remove_copy(from.0, from.1);
            email.add_copy(to.0, to.1);
        }
        account.put(key::message(account.id, self.id), Some(&self.stored), self.record.encode());
    }

    /// Removes a mailbox's reference. Removing the last one deletes the message and releases its body.
    pub(crate) fn release(
        self,
        account: &mut AccountEdit<'_>,
        (mailbox, uid): (MailboxId, u32),
    ) -> Result<(), KvError> {
        let MessageEdit { mut record, id, stored } = self;
        let key = key::message(account.id, id);
        if record.refs > 1 {
            record.refs -= 1;
            if let Some(email) = &mut record.email {
                email.remove_copy(mailbox, uid);
            }
            account.put(key, Some(&stored), record.encode());
            return Ok(());
        }
        account.delete(key, &stored);
        for part in [detail_table::DETAIL, detail_table::SIGNATURE] {
            let key = key::message_entry(account.id, part, id);
            account.view.delete(KeySpace::Detail, key);
        }
        if let Some(email) = &record.email {
            threads::leave(account, id, email)?;
        }
        release_body(account, &record.hash)
    }
}

fn release_body(account: &mut AccountEdit<'_>, hash: &BlobHash) -> Result<(), KvError> {
    if let Some(size) = body::release_reference(account.view, account.now, hash)? {
        account.charge_space(SpaceChange::Released, size);
    }
    Ok(())
}

const NOT_HERE: Damage = Damage("an index entry refers to a missing message");
