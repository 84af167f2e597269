//! Records with a fixed little-endian layout after a version byte: index entries, blocks, names
//! and details, which are read and written by the thousand.

use mailrook_types::{BlobHash, MailboxId, SystemFlags};

use crate::{
    field_reader::{Damage, FieldReader},
    transmissions::AcceptedTransmission,
    uid_bitmap::UidBitmap,
};

/// Index entry of a message: 42 bytes, and two for each keyword.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IndexRecord {
    pub modseq: u64,
    pub system: SystemFlags,
    pub internal_date_ms: i64,
    pub saved_ms: i64,
    pub size: u32,
    pub crlf_growth: u32,
    pub message: u64,
    /// Numbers of the keywords in the mailbox, ascending.
    pub keywords: Vec<u16>,
}

impl IndexRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(42 + 2 * self.keywords.len());
        bytes.push(1);
        bytes.extend_from_slice(&self.modseq.to_le_bytes());
        bytes.push(self.system.bits());
        bytes.extend_from_slice(&self.internal_date_ms.to_le_bytes());
        bytes.extend_from_slice(&self.saved_ms.to_le_bytes());
        bytes.extend_from_slice(&self.size.to_le_bytes());
        bytes.extend_from_slice(&self.crlf_growth.to_le_bytes());
        bytes.extend_from_slice(&self.message.to_le_bytes());
        for number in &self.keywords {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<IndexRecord, Damage> {
        let mut fields = FieldReader::new(bytes);
        fields.version_1()?;
        let (modseq, system) = (fields.u64()?, fields.u8()?);
        let (internal_date_ms, saved_ms) = (fields.i64()?, fields.i64()?);
        let (size, crlf_growth, message) = (fields.u32()?, fields.u32()?, fields.u64()?);
        let (pairs, []) = fields.rest().as_chunks::<2>() else {
            return Err(Damage("a message's keyword list is truncated"));
        };
        Ok(IndexRecord {
            modseq,
            system: SystemFlags::from_bits(system),
            internal_date_ms,
            saved_ms,
            size,
            crlf_growth,
            message,
            keywords: pairs.iter().map(|pair| u16::from_le_bytes(*pair)).collect(),
        })
    }
}

/// Messages in one block of UIDs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BlockRecord {
    /// Total size of the messages.
    pub size_bytes: u64,
    /// Existing messages.
    pub uids: UidBitmap,
    /// Messages without `\Seen`.
    pub unseen: UidBitmap,
    /// Messages with `\Deleted`.
    pub deleted: UidBitmap,
    /// Messages with `\Answered`.
    pub answered: UidBitmap,
    /// Messages with `\Flagged`.
    pub flagged: UidBitmap,
    /// Messages with `\Draft`.
    pub draft: UidBitmap,
    /// Messages with keywords, which their index entries list.
    pub keyworded: UidBitmap,
}

impl BlockRecord {
    pub(crate) const EMPTY: BlockRecord = BlockRecord {
        size_bytes: 0,
        uids: UidBitmap::EMPTY,
        unseen: UidBitmap::EMPTY,
        deleted: UidBitmap::EMPTY,
        answered: UidBitmap::EMPTY,
        flagged: UidBitmap::EMPTY,
        draft: UidBitmap::EMPTY,
        keyworded: UidBitmap::EMPTY,
    };

    /// Returns all UID bitmaps of the block except `uids`.
    fn sets(&mut self) -> [&mut UidBitmap; 6] {
        [
            &mut self.unseen,
            &mut self.deleted,
            &mut self.answered,
            &mut self.flagged,
            &mut self.draft,
            &mut self.keyworded,
        ]
    }

    /// Removes messages from all sets.
    pub(crate) fn remove(&mut self, gone: &UidBitmap) {
        self.uids = self.uids.minus(gone);
        for set in self.sets() {
            *set = set.minus(gone);
        }
    }

    /// Updates the sets for a message with new flags.
    pub(crate) fn set_flags(&mut self, uid: u32, entry: &IndexRecord) {
        let has = |flag| entry.system.contains(flag);
        let members = [
            !has(SystemFlags::SEEN),
            has(SystemFlags::DELETED),
            has(SystemFlags::ANSWERED),
            has(SystemFlags::FLAGGED),
            has(SystemFlags::DRAFT),
            !entry.keywords.is_empty(),
        ];
        for (set, member) in self.sets().into_iter().zip(members) {
            if member {
                set.insert(uid);
            } else {
                set.remove(uid);
            }
        }
    }

    /// Returns the messages that have all flags `with` and none of `without`.
    pub(crate) fn by_flags(&self, with: SystemFlags, without: SystemFlags) -> UidBitmap {
        let seen = self.uids.minus(&self.unseen);
        let mut found = self.uids;
        for (flag, set) in [
            (SystemFlags::SEEN, &seen),
            (SystemFlags::DELETED, &self.deleted),
            (SystemFlags::ANSWERED, &self.answered),
            (SystemFlags::FLAGGED, &self.flagged),
            (SystemFlags::DRAFT, &self.draft),
        ] {
            if with.contains(flag) {
                found = found.and(set);
            }
            if without.contains(flag) {
                found = found.minus(set);
            }
        }
        found
    }

    /// Returns the system flags of a message.
    pub(crate) fn system_flags(&self, uid: u32) -> SystemFlags {
        let mut flags = SystemFlags::default();
        if !self.unseen.contains(uid) {
            flags |= SystemFlags::SEEN;
        }
        for (set, flag) in [
            (&self.deleted, SystemFlags::DELETED),
            (&self.answered, SystemFlags::ANSWERED),
            (&self.flagged, SystemFlags::FLAGGED),
            (&self.draft, SystemFlags::DRAFT),
        ] {
            if set.contains(uid) {
                flags |= flag;
            }
        }
        flags
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64);
        bytes.push(1);
        bytes.extend_from_slice(&self.size_bytes.to_le_bytes());
        for set in [
            &self.uids,
            &self.unseen,
            &self.deleted,
            &self.answered,
            &self.flagged,
            &self.draft,
            &self.keyworded,
        ] {
            set.encode_to(&mut bytes);
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<BlockRecord, Damage> {
        let mut fields = FieldReader::new(bytes);
        fields.version_1()?;
        let block = BlockRecord {
            size_bytes: fields.u64()?,
            uids: UidBitmap::decode_from(&mut fields)?,
            unseen: UidBitmap::decode_from(&mut fields)?,
            deleted: UidBitmap::decode_from(&mut fields)?,
            answered: UidBitmap::decode_from(&mut fields)?,
            flagged: UidBitmap::decode_from(&mut fields)?,
            draft: UidBitmap::decode_from(&mut fields)?,
            keyworded: UidBitmap::decode_from(&mut fields)?,
        };
        fields.end()?;
        Ok(block)
    }
}

/// Data that FETCH needs besides the index entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DetailRecord {
    pub hash: BlobHash,
    pub body_size: u32,
    pub prefix: Vec<u8>,
    pub detail: Vec<u8>,
}

impl DetailRecord {
    /// Encodes a record of these parts.
    pub(crate) fn encode(hash: &BlobHash, body_size: u32, prefix: &[u8], detail: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(41 + prefix.len() + detail.len());
        bytes.push(1);
        bytes.extend_from_slice(&hash.0);
        bytes.extend_from_slice(&body_size.to_le_bytes());
        // The size of a message with its prefix fits into 32 bits. This is checked before it is
        // stored.
        bytes.extend_from_slice(&(prefix.len() as u32).to_le_bytes());
        bytes.extend_from_slice(prefix);
        bytes.extend_from_slice(detail);
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<DetailRecord, Damage> {
        let mut fields = FieldReader::new(bytes);
        fields.version_1()?;
        let (hash, body_size) = (BlobHash(fields.array()?), fields.u32()?);
        let prefix_len = fields.u32()? as usize;
        Ok(DetailRecord {
            hash,
            body_size,
            prefix: fields.bytes(prefix_len)?.to_vec(),
            detail: fields.rest().to_vec(),
        })
    }
}

/// Deduplication key of a delivery. The second version adds the times of a transmission, and is
/// written only if they are known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeduplicationRecord {
    pub uid: u32,
    pub expires_ms: i64,
    pub transmission: Option<AcceptedTransmission>,
}

impl DeduplicationRecord {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(22);
        bytes.push(1 + u8::from(self.transmission.is_some()));
        bytes.extend_from_slice(&self.uid.to_le_bytes());
        bytes.extend_from_slice(&self.expires_ms.to_le_bytes());
        if let Some(transmission) = self.transmission {
            bytes.extend_from_slice(&transmission.accepted_ms.to_le_bytes());
            bytes.push(transmission.is_confirmed.into());
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<DeduplicationRecord, Damage> {
        let mut fields = FieldReader::new(bytes);
        let version = fields.version_up_to(2)?;
        let (uid, expires_ms) = (fields.u32()?, fields.i64()?);
        let transmission = match version {
            1 => None,
            _ => Some(AcceptedTransmission {
                accepted_ms: fields.i64()?,
                is_confirmed: fields.u8()? != 0,
            }),
        };
        let record = DeduplicationRecord { uid, expires_ms, transmission };
        fields.end()?;
        Ok(record)
    }
}

/// Mailbox that a name refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NameRecord {
    pub mailbox: MailboxId,
    /// MODSEQs for JMAP. Missing in the first version, and written only for accounts with an
    /// [`EmailIndex`](crate::record::EmailIndex).
    pub history: Option<NameHistory>,
}

/// Latest changes of a mailbox's name and subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NameHistory {
    /// MODSEQ at which the mailbox was created; zero if that was before the account's index.
    pub created: u64,
    /// MODSEQ of the last change.
    pub changed: u64,
}

impl NameRecord {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut bytes = vec![if self.history.is_some() { 2 } else { 1 }];
        bytes.extend_from_slice(&self.mailbox.0.to_le_bytes());
        if let Some(history) = self.history {
            bytes.extend_from_slice(&history.created.to_le_bytes());
            bytes.extend_from_slice(&history.changed.to_le_bytes());
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<NameRecord, Damage> {
        let mut fields = FieldReader::new(bytes);
        let version = fields.u8()?;
        let mailbox = MailboxId(fields.u64()?);
        let history = match version {
            1 => None,
            2 => Some(NameHistory { created: fields.u64()?, changed: fields.u64()? }),
            _ => {
                return Err(Damage("a value has an unsupported format version"));
            }
        };
        fields.end()?;
        Ok(NameRecord { mailbox, history })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn index_records_are_read_back(
            modseq: u64, system in 0u8..32, date: i64, size: u32, crlf_growth: u32, message: u64,
            keywords in prop::collection::vec(any::<u16>(), 0..5),
        ) {
            let record = IndexRecord {
                modseq, system: SystemFlags::from_bits(system), internal_date_ms: date, saved_ms: !date, size, crlf_growth, message, keywords,
            };
            prop_assert_eq!(IndexRecord::decode(&record.encode()), Ok(record));
        }

        #[test]
        fn never_panics_on_garbage(mut bytes in prop::collection::vec(any::<u8>(), 0..300), version in 0u8..3) {
            if let Some(first) = bytes.first_mut() {
                *first = version;
            }
            let _ = (IndexRecord::decode(&bytes), BlockRecord::decode(&bytes), NameRecord::decode(&bytes));
            let _ = (DetailRecord::decode(&bytes), DeduplicationRecord::decode(&bytes));
        }
    }

    #[test]
    fn deduplication_keys_of_both_versions_are_read_back() {
        let old = DeduplicationRecord { uid: 7, expires_ms: -9, transmission: None };
        assert_eq!(old.encode().len(), 13);
        let transmission = |is_confirmed| AcceptedTransmission { accepted_ms: 5, is_confirmed };
        for transmission in [None, Some(transmission(false)), Some(transmission(true))] {
            let record = DeduplicationRecord { transmission, ..old };
            assert_eq!(DeduplicationRecord::decode(&record.encode()), Ok(record));
        }
    }

    #[test]
    fn details_are_read_back() {
        let bytes = DetailRecord::encode(&BlobHash([1; 32]), 7, b"Return-Path: <>\r\n", b"detail");
        let record = DetailRecord::decode(&bytes).unwrap();
        assert_eq!(
            (record.body_size, &*record.prefix, &*record.detail),
            (7, &b"Return-Path: <>\r\n"[..], &b"detail"[..])
        );
    }
}
