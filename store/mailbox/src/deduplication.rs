//! Deduplication keys of an account's deliveries, each with an entry in the expiry queue.

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::MailboxId;

use crate::{
    DeduplicationKey,
    key::{self, ExpiringEntry},
    record::{DeduplicationRecord, PRESENT},
    transaction::AccountEdit,
};

/// Stored deduplication key of a delivery, which may have expired.
pub(crate) struct StoredDelivery {
    pub mailbox: MailboxId,
    pub record: DeduplicationRecord,
    key: DeduplicationKey,
    encoded: Vec<u8>,
}

impl StoredDelivery {
    /// Reads the deduplication key of a delivery to a mailbox.
    pub(crate) fn read(
        account: &AccountEdit<'_>,
        mailbox: MailboxId,
        key: &DeduplicationKey,
    ) -> Result<Option<StoredDelivery>, KvError> {
        let Some(encoded) = account.get(&key::delivery(account.id, mailbox, key))? else {
            return Ok(None);
        };
        Ok(Some(StoredDelivery {
            mailbox,
            record: DeduplicationRecord::decode(&encoded)?,
            key: *key,
            encoded,
        }))
    }

    /// Replaces the record.
    pub(crate) fn replace(&self, account: &mut AccountEdit<'_>, record: DeduplicationRecord) {
        if record != self.record {
            self.unqueue(account);
            write(account, self.mailbox, &self.key, Some(&self.encoded), record);
        }
    }

    /// Deletes the key.
    pub(crate) fn delete(self, account: &mut AccountEdit<'_>) {
        self.unqueue(account);
        let key = key::delivery(account.id, self.mailbox, &self.key);
        account.delete(key, &self.encoded);
    }

    fn unqueue(&self, account: &mut AccountEdit<'_>) {
        let expiring = ExpiringEntry::Delivery(account.id, self.mailbox, self.key);
        let queue_key = key::expiry(self.record.expires_ms, &expiring);
        account.view.delete(KeySpace::Index, queue_key);
    }
}

/// Stores the deduplication key of a new delivery, replacing any earlier one.
pub(crate) fn store(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    key: &DeduplicationKey,
    record: DeduplicationRecord,
) -> Result<(), KvError> {
    match StoredDelivery::read(account, mailbox, key)? {
        Some(old) => old.replace(account, record),
        None => write(account, mailbox, key, None, record),
    }
    Ok(())
}

fn write(
    account: &mut AccountEdit<'_>,
    mailbox: MailboxId,
    key: &DeduplicationKey,
    old: Option<&[u8]>,
    record: DeduplicationRecord,
) {
    let expiring = ExpiringEntry::Delivery(account.id, mailbox, *key);
    let queue_key = key::expiry(record.expires_ms, &expiring);
    account.view.put(KeySpace::Index, queue_key, PRESENT.to_vec());
    let key = key::delivery(account.id, mailbox, key);
    account.put(key, old, record.encode());
}
