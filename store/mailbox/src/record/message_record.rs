//! Record of a message, which every delivery writes. It has a fixed little-endian layout after a
//! version byte.

use mailrook_types::{BlobHash, MailboxId};

use crate::field_reader::{Damage, FieldReader};

/// Stored record of a message, shared by all mailboxes of the account that contain it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct MessageRecord {
    /// Number of index entries, including those of expunged messages that are not purged yet.
    pub refs: u64,
    pub hash: BlobHash,
    /// Truncated BLAKE3 hash of the message's details and search signature, so that replicas can be
    /// compared without reading them.
    pub content: [u8; 16],
    /// Fields for the email index. Absent in the first version, and written only for accounts with
    /// an [`EmailIndex`](crate::record::EmailIndex).
    pub email: Option<EmailFields>,
}

/// Fields needed to look up an email by its ID.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EmailFields {
    /// MODSEQ at which the email was added to the account or last undeleted; zero if that predates
    /// the account's email index.
    pub created: u64,
    /// Number of the email's thread; zero until it has one.
    pub thread: u64,
    /// Keys by which later messages join the thread.
    pub thread_keys: Vec<u64>,
    /// Mailbox and UID of each index entry, ascending.
    pub copies: Vec<(MailboxId, u32)>,
}

impl MessageRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(96);
        bytes.push(if self.email.is_some() { 2 } else { 1 });
        bytes.extend_from_slice(&self.refs.to_le_bytes());
        bytes.extend_from_slice(&self.hash.0);
        bytes.extend_from_slice(&self.content);
        if let Some(email) = &self.email {
            bytes.extend_from_slice(&email.created.to_le_bytes());
            bytes.extend_from_slice(&email.thread.to_le_bytes());
            // There are a few at most.
            bytes.push(email.thread_keys.len() as u8);
            for key in &email.thread_keys {
                bytes.extend_from_slice(&key.to_le_bytes());
            }
            for (mailbox, uid) in &email.copies {
                bytes.extend_from_slice(&mailbox.0.to_le_bytes());
                bytes.extend_from_slice(&uid.to_le_bytes());
            }
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<MessageRecord, Damage> {
        let mut fields = FieldReader::new(bytes);
        let version = fields.u8()?;
        let mut message = MessageRecord {
            refs: fields.u64()?,
            hash: BlobHash(fields.array()?),
            content: fields.array()?,
            email: None,
        };
        match version {
            1 => fields.end()?,
            2 => message.email = Some(EmailFields::decode(fields)?),
            _ => {
                return Err(Damage("a value has an unsupported format version"));
            }
        }
        Ok(message)
    }
}

impl EmailFields {
    fn decode(mut fields: FieldReader<'_>) -> Result<EmailFields, Damage> {
        let (created, thread) = (fields.u64()?, fields.u64()?);
        let keys = fields.u8()?;
        let thread_keys = (0..keys).map(|_| fields.u64()).collect::<Result<_, _>>()?;
        let (copies, []) = fields.rest().as_chunks::<12>() else {
            return Err(Damage("a message's list of copies is truncated"));
        };
        let copy = |bytes: &[u8; 12]| {
            let mut fields = FieldReader::new(bytes);
            Ok((MailboxId(fields.u64()?), fields.u32()?))
        };
        Ok(EmailFields {
            created,
            thread,
            thread_keys,
            copies: copies.iter().map(copy).collect::<Result<_, Damage>>()?,
        })
    }

    /// Adds an index entry, if it is not there.
    pub(crate) fn add_copy(&mut self, mailbox: MailboxId, uid: u32) {
        if let Err(at) = self.copies.binary_search(&(mailbox, uid)) {
            self.copies.insert(at, (mailbox, uid));
        }
    }

    /// Removes an index entry, if it is there.
    pub(crate) fn remove_copy(&mut self, mailbox: MailboxId, uid: u32) {
        if let Ok(at) = self.copies.binary_search(&(mailbox, uid)) {
            self.copies.remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn messages_are_read_back(
            refs: u64, created: u64, thread: u64, is_new: bool,
            thread_keys in prop::collection::vec(any::<u64>(), 0..9),
            copies in prop::collection::btree_set((any::<u64>(), any::<u32>()), 0..5),
        ) {
            let copies = copies.into_iter().map(|(mailbox, uid)| (MailboxId(mailbox), uid)).collect();
            let email = is_new.then_some(EmailFields { created, thread, thread_keys, copies });
            let record = MessageRecord { refs, hash: BlobHash([7; 32]), content: [8; 16], email };
            prop_assert_eq!(MessageRecord::decode(&record.encode()), Ok(record));
        }
    }
}
