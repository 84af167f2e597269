//! Layout of a shard's keys. Numbers are big-endian, so that keys sort as numbers do.
//!
//! Every key starts with a tag. All data of an account has one prefix in each of two spaces, so
//! that moving an account copies two ranges without searching the rest of the shard:
//!
//! | space | key | value |
//! |---|---|---|
//! | Index | `10` account `01` | account: counters, limits, usage, digest |
//! | Index | `10` account `02` name | ID of the mailbox with this name |
//! | Index | `10` account `03` mailbox | mailbox: counters, UIDVALIDITY, UIDNEXT |
//! | Index | `10` account `04` mailbox | keywords of the mailbox; messages refer to them by number |
//! | Index | `10` account `05` name | subscription |
//! | Index | `10` account `06` mailbox block | UIDs in the block, by existence, system flag and keywords, and their size |
//! | Index | `10` account `07` mailbox uid | index entry of a message |
//! | Index | `10` account `08` mailbox modseq block | UIDs of the block that have this MODSEQ |
//! | Index | `10` account `09` mailbox modseq block | UIDs of the block that were expunged at this MODSEQ |
//! | Index | `10` account `0a` mailbox modseq block | UIDs of expunged messages that are still to be purged |
//! | Index | `10` account `0b` mailbox | deleted mailbox that is still to be purged |
//! | Index | `10` account `0c` message | message: its body, and how many mailboxes have it |
//! | Index | `10` account `0d` mailbox key | deduplication key of an unconfirmed delivery; for mailbox 0, a tracking ID |
//! | Index | `10` account `0e` client sequence | cached replies |
//! | Index | `10` account `0f` | lock of the maildrop |
//! | Index | `10` account `10` mailbox entry | annotation; mailbox 0 stands for the server |
//! | Index | `10` account `11` | number and size of the annotations |
//! | Index | `10` account `12` mailbox | access control list |
//! | Index | `10` account `13` | number of access control entries |
//! | Index | `10` account `14` key | thread that emails with this message ID and subject join |
//! | Index | `10` account `15` thread | emails of the thread; missing if there is only its first one |
//! | Index | `10` account `16` modseq mailbox uid | emails that were removed from the mailbox at this MODSEQ |
//! | Index | `10` account `17` | deleted mailboxes, by MODSEQ |
//! | Index | `10` account `18` | Sieve state number for deliveries; missing if nothing runs at delivery |
//! | Index | `10` account `19` | list of Sieve scripts, vacation and forwarding |
//! | Index | `10` account `1a` script | text of a Sieve script |
//! | Index | `10` account `1b` mailbox uid | POP3 UIDL that the message had on another server |
//! | Index | `10` account `1c` mailbox origin | UID of an adopted message |
//! | Index | `10` account `1d` | counters of the contact cards |
//! | Index | `10` account `1e` key | contact card |
//! | Index | `10` account `1f` version | ID of the card whose last change has this version |
//! | Index | `10` account `20` version | ID of the card that was destroyed at this version |
//! | Index | `10` account `21` message | folder that the message has left, and its UID if it is kept |
//! | Index | `10` account `22` mailbox modseq | state of the mailbox at a removal that is still to be purged |
//! | Index | `10` account `23` mailbox | name of the mailbox, now and before it was moved into the trash |
//! | Index | `10` account `24` mailbox hash | body that an administrator has removed, under the mailbox of the kept mail |
//! | Detail | `10` account `01` message | envelope, structure, prefix |
//! | Detail | `10` account `02` message | search signature |
//!
//! A block is 1,024 UIDs. The other keys belong to the shard as a whole:
//!
//! | space | key | value |
//! |---|---|---|
//! | Index | `01` | progress of expiry, number of mailboxes to purge |
//! | Index | `20` hash | body: references, size, location |
//! | Index | `21` upload | upload |
//! | Index | `21` upload chunk | digest of one of its chunks |
//! | Body | `22` hash chunk | chunk of a body that came with its command |
//! | Body | `22` hash chunk encoding | the same, with a codec of feature level 14 |
//! | Body | `23` upload chunk | chunk of a body that was uploaded |
//! | Index | key of a chunk | parts that the chunk references; missing if there are none |
//! | Index | `24` digest | part of an attachment: references, size, and its location if it is cold |
//! | Body | `24` digest | its bytes, unless it is cold |
//! | Index | `25` | total size of the attachments; missing if there are none |
//! | Index | `26` pack | state of a pack in the cold tier |
//! | Index | `30` slot table key | entry of a cluster-wide table |
//! | Index | `31` client sequence | cached replies to table changes |
//! | Index | `32` slot | state of the slot after its last move; missing if it never moved |
//! | Index | `33` | number and digest of the slot records |
//! | Index | `34` table key | index of the table entries, across slots |
//! | Index | `35` | progress of building that index; missing if there is none |
//! | Index | `40` time kind … | expiry queue: entries to look at when log time reaches this time |
//! | Index | `41` account mailbox | purge queue: mailboxes with data to purge |
//! | Index | `42` account round … | note that this key of a moving account has changed in this copy round |
//! | Index | `4f` | last rewind of the log time, and its progress |
//!
//! The tables `40`, `41` and `42` are only queues of work. For an account that was moved here, the
//! entries of the first two are derived from `0a`, `0b`, `0d`, `0e` and `0f`. `01` counts the shard
//! restores, each of which skips UIDs, MODSEQs and IDs. Account and mailbox records count the skips
//! that they have applied so far. A moving account keeps its count, and its new shard's count is
//! raised to at least that value.

use mailrook_types::{AccountId, BlobHash, MailboxId, MailboxName, StoreClientId, UploadId};

use crate::{DeduplicationKey, MessageOrigin, ScriptId, SharedTableId, field_reader::Damage};

const SHARD: u8 = 0x01;
pub(crate) const ACCOUNT: u8 = 0x10;
pub(crate) const BODY: u8 = 0x20;
pub(crate) const UPLOAD: u8 = 0x21;
pub(crate) const CHUNK_BY_HASH: u8 = 0x22;
pub(crate) const CHUNK_BY_UPLOAD: u8 = 0x23;
pub(crate) const PART: u8 = 0x24;
pub(crate) const ATTACHMENT_USAGE: u8 = 0x25;
pub(crate) const PACK: u8 = 0x26;
pub(crate) const TABLE: u8 = 0x30;
pub(crate) const TABLE_CACHED_REPLIES: u8 = 0x31;
pub(crate) const SLOT: u8 = 0x32;
const SLOTS: u8 = 0x33;
pub(crate) const TABLE_INDEX: u8 = 0x34;
pub(crate) const TABLE_INDEX_PROGRESS: u8 = 0x35;
pub(crate) const EXPIRY: u8 = 0x40;
pub(crate) const PURGE_QUEUE: u8 = 0x41;
pub(crate) const MOVE_CHANGES: u8 = 0x42;
pub(crate) const TIME_REWIND: u8 = 0x4f;

/// Tables of an account in the index space.
pub(crate) mod account_table {
    pub(crate) const ACCOUNT: u8 = 0x01;
    pub(crate) const NAME: u8 = 0x02;
    pub(crate) const MAILBOX: u8 = 0x03;
    pub(crate) const KEYWORDS: u8 = 0x04;
    pub(crate) const SUBSCRIPTION: u8 = 0x05;
    pub(crate) const BLOCK: u8 = 0x06;
    pub(crate) const INDEX: u8 = 0x07;
    pub(crate) const CHANGED: u8 = 0x08;
    pub(crate) const EXPUNGED: u8 = 0x09;
    pub(crate) const PURGE: u8 = 0x0a;
    pub(crate) const DELETED_MAILBOX: u8 = 0x0b;
    pub(crate) const MESSAGE: u8 = 0x0c;
    pub(crate) const DELIVERY: u8 = 0x0d;
    pub(crate) const CACHED_REPLIES: u8 = 0x0e;
    pub(crate) const MAILDROP: u8 = 0x0f;
    pub(crate) const ANNOTATION: u8 = 0x10;
    pub(crate) const ANNOTATION_USAGE: u8 = 0x11;
    pub(crate) const ACCESS: u8 = 0x12;
    pub(crate) const ACCESS_USAGE: u8 = 0x13;
    pub(crate) const THREAD_KEY: u8 = 0x14;
    pub(crate) const THREAD: u8 = 0x15;
    pub(crate) const REMOVED_EMAILS: u8 = 0x16;
    pub(crate) const DELETED_MAILBOXES: u8 = 0x17;
    pub(crate) const SIEVE_STATE: u8 = 0x18;
    pub(crate) const SIEVE: u8 = 0x19;
    pub(crate) const SIEVE_SCRIPT: u8 = 0x1a;
    pub(crate) const UIDL: u8 = 0x1b;
    pub(crate) const ORIGIN: u8 = 0x1c;
    pub(crate) const CONTACTS: u8 = 0x1d;
    pub(crate) const CARD: u8 = 0x1e;
    pub(crate) const CHANGED_CARD: u8 = 0x1f;
    pub(crate) const DESTROYED_CARD: u8 = 0x20;
    pub(crate) const REMOVAL: u8 = 0x21;
    pub(crate) const PURGE_NOTE: u8 = 0x22;
    pub(crate) const FOLDER_NAMES: u8 = 0x23;
    pub(crate) const REMOVED_BODY: u8 = 0x24;
}

/// Tables of an account in the detail space.
pub(crate) mod detail_table {
    pub(crate) const DETAIL: u8 = 0x01;
    pub(crate) const SIGNATURE: u8 = 0x02;
}

/// Builder for a storage key.
#[derive(Clone)]
struct KeyBuilder(Vec<u8>);

impl KeyBuilder {
    fn new(tag: u8) -> KeyBuilder {
        // Enough for the keys that a delivery writes.
        let mut bytes = Vec::with_capacity(64);
        bytes.push(tag);
        KeyBuilder(bytes)
    }

    fn of_account(account: AccountId, part: u8) -> KeyBuilder {
        KeyBuilder::new(ACCOUNT).u64(account.0).with(&[part])
    }

    fn with(mut self, bytes: &[u8]) -> KeyBuilder {
        self.0.extend_from_slice(bytes);
        self
    }

    fn u32(self, value: u32) -> KeyBuilder {
        self.with(&value.to_be_bytes())
    }

    fn u64(self, value: u64) -> KeyBuilder {
        self.with(&value.to_be_bytes())
    }

    fn time(self, time_ms: i64) -> KeyBuilder {
        // Flipping the sign bit makes negative times sort before positive ones.
        self.u64(time_ms.cast_unsigned() ^ (1 << 63))
    }
}

/// Prefix of all keys of an account, in either space.
pub(crate) fn account_prefix(account: AccountId) -> Vec<u8> {
    KeyBuilder::new(ACCOUNT).u64(account.0).0
}

/// Prefix of one table of an account.
pub(crate) fn account_table_prefix(account: AccountId, part: u8) -> Vec<u8> {
    KeyBuilder::of_account(account, part).0
}

pub(crate) fn shard() -> Vec<u8> {
    KeyBuilder::new(SHARD).0
}

pub(crate) fn account(account: AccountId) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::ACCOUNT).0
}

pub(crate) fn name(account: AccountId, name: &MailboxName) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::NAME).with(name.as_str().as_bytes()).0
}

/// Key prefix of the names of all mailboxes below `ancestor`.
pub(crate) fn names_below(account: AccountId, ancestor: &MailboxName) -> Vec<u8> {
    let mut key = name(account, ancestor);
    key.push(MailboxName::SEPARATOR as u8);
    key
}

pub(crate) fn subscription(account: AccountId, name: &MailboxName) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::SUBSCRIPTION).with(name.as_str().as_bytes()).0
}

/// Returns a mailbox's key in a table with one record per mailbox, or its key prefix in a table
/// with several.
pub(crate) fn mailbox_entry(account: AccountId, part: u8, mailbox: MailboxId) -> Vec<u8> {
    KeyBuilder::of_account(account, part).u64(mailbox.0).0
}

pub(crate) fn block(account: AccountId, mailbox: MailboxId, block: u32) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::BLOCK).u64(mailbox.0).u32(block).0
}

pub(crate) fn index(account: AccountId, mailbox: MailboxId, uid: u32) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::INDEX).u64(mailbox.0).u32(uid).0
}

/// Key of a block's UID set in one of the tables ordered by MODSEQ: `CHANGED`, `EXPUNGED`, `PURGE`.
pub(crate) fn by_modseq(
    account: AccountId,
    part: u8,
    mailbox: MailboxId,
    modseq: u64,
    block: u32,
) -> Vec<u8> {
    KeyBuilder::of_account(account, part).u64(mailbox.0).u64(modseq).u32(block).0
}

/// First key for `modseq` in a table ordered by MODSEQ.
pub(crate) fn from_modseq(
    account: AccountId,
    part: u8,
    mailbox: MailboxId,
    modseq: u64,
) -> Vec<u8> {
    KeyBuilder::of_account(account, part).u64(mailbox.0).u64(modseq).0
}

pub(crate) fn message(account: AccountId, message: u64) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::MESSAGE).u64(message).0
}

/// Key of the record of the mailboxes that a message has left.
pub(crate) fn removal(account: AccountId, message: u64) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::REMOVAL).u64(message).0
}

/// Key of the note on the messages that left a mailbox at `modseq`.
pub(crate) fn purge_note(account: AccountId, mailbox: MailboxId, modseq: u64) -> Vec<u8> {
    from_modseq(account, account_table::PURGE_NOTE, mailbox, modseq)
}

/// Key of the mark on a body that an administrator has removed.
pub(crate) fn removed_body(account: AccountId, hash: &BlobHash) -> Vec<u8> {
    let table = KeyBuilder::of_account(account, account_table::REMOVED_BODY);
    table.u64(crate::KEPT_MAILBOX_ID.0).with(&hash.0).0
}

pub(crate) fn delivery(account: AccountId, mailbox: MailboxId, key: &DeduplicationKey) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::DELIVERY).u64(mailbox.0).with(&key.0).0
}

pub(crate) fn cached_replies(account: AccountId, client: StoreClientId, sequence: u64) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::CACHED_REPLIES).u64(client.0).u64(sequence).0
}

/// Key of the maildrop lock.
pub(crate) fn maildrop(account: AccountId) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::MAILDROP).0
}

/// Key of an annotation.
pub(crate) fn annotation(account: AccountId, mailbox: MailboxId, entry: &str) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::ANNOTATION)
        .u64(mailbox.0)
        .with(entry.as_bytes())
        .0
}

/// Key of the annotation counters.
pub(crate) fn annotation_usage(account: AccountId) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::ANNOTATION_USAGE).0
}

/// Key of a Sieve script's text.
pub(crate) fn sieve_script(account: AccountId, script: ScriptId) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::SIEVE_SCRIPT).u64(script.0).0
}

/// Key of a contact card, or of a version in `CHANGED_CARD` or `DESTROYED_CARD`.
pub(crate) fn card_entry(account: AccountId, part: u8, number: u64) -> Vec<u8> {
    KeyBuilder::of_account(account, part).u64(number).0
}

/// Key of a message's stored UIDL.
pub(crate) fn uidl(account: AccountId, mailbox: MailboxId, uid: u32) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::UIDL).u64(mailbox.0).u32(uid).0
}

/// Key of the record with the new UID that was assigned to an adopted message.
pub(crate) fn origin(account: AccountId, mailbox: MailboxId, origin: MessageOrigin) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::ORIGIN).u64(mailbox.0).with(&origin.0).0
}

/// Key of the number of access control entries.
pub(crate) fn access_usage(account: AccountId) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::ACCESS_USAGE).0
}

/// Returns the mailbox and the UID from the key of an index entry.
pub(crate) fn mailbox_and_uid(account: AccountId, key: &[u8]) -> Result<(MailboxId, u32), Damage> {
    let start = account_table_prefix(account, account_table::INDEX).len();
    let mailbox = key.get(start..).and_then(<[u8]>::first_chunk);
    let mailbox = u64::from_be_bytes(*mailbox.ok_or(Damage("a key is truncated"))?);
    Ok((MailboxId(mailbox), last_u32(key)?))
}

/// Storage key of the record that maps a thread key to its thread.
pub(crate) fn thread_key(account: AccountId, thread_key: u64) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::THREAD_KEY).u64(thread_key).0
}

/// Key of a thread's emails.
pub(crate) fn thread(account: AccountId, thread: u64) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::THREAD).u64(thread).0
}

/// Key of the history record for emails that were removed at a MODSEQ. The UID belongs to the first
/// of these emails.
pub(crate) fn removed_emails(
    account: AccountId,
    modseq: u64,
    mailbox: MailboxId,
    uid: u32,
) -> Vec<u8> {
    KeyBuilder(removed_emails_from(account, modseq)).u64(mailbox.0).u32(uid).0
}

/// First key of the history records for emails that were removed at or after a MODSEQ.
pub(crate) fn removed_emails_from(account: AccountId, modseq: u64) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::REMOVED_EMAILS).u64(modseq).0
}

/// Returns the MODSEQ from a key of removed emails.
pub(crate) fn modseq_of_removed(account: AccountId, key: &[u8]) -> Result<u64, Damage> {
    let start = account_table_prefix(account, account_table::REMOVED_EMAILS).len();
    let modseq = key.get(start..).and_then(<[u8]>::first_chunk);
    Ok(u64::from_be_bytes(*modseq.ok_or(Damage("a key is truncated"))?))
}

/// Key of the list of deleted mailboxes.
pub(crate) fn deleted_mailboxes(account: AccountId) -> Vec<u8> {
    KeyBuilder::of_account(account, account_table::DELETED_MAILBOXES).0
}

/// Key of a message in the detail space.
pub(crate) fn message_entry(account: AccountId, detail_part: u8, message: u64) -> Vec<u8> {
    KeyBuilder::of_account(account, detail_part).u64(message).0
}

pub(crate) fn body(hash: &BlobHash) -> Vec<u8> {
    KeyBuilder::new(BODY).with(&hash.0).0
}

pub(crate) fn upload(upload: UploadId) -> Vec<u8> {
    KeyBuilder::new(UPLOAD).with(&upload.0.to_be_bytes()).0
}

pub(crate) fn upload_digest(id: UploadId, chunk: u32) -> Vec<u8> {
    KeyBuilder(upload(id)).u32(chunk).0
}

/// Key of a chunk in the body space.
pub(crate) fn chunk(hash: &BlobHash, place: Option<UploadId>, chunk: u32) -> Vec<u8> {
    match place {
        None => KeyBuilder::new(CHUNK_BY_HASH).with(&hash.0),
        Some(upload) => KeyBuilder::new(CHUNK_BY_UPLOAD).with(&upload.0.to_be_bytes()),
    }
    .u32(chunk)
    .0
}

/// Key of a part's record in the index space, and of its bytes in the body space.
pub(crate) fn part(digest: &[u8]) -> Vec<u8> {
    KeyBuilder::new(PART).with(digest).0
}

pub(crate) fn table_entry(slot: u16, table: SharedTableId, key: &[u8]) -> Vec<u8> {
    KeyBuilder::new(TABLE).with(&slot.to_be_bytes()).with(&table.0.to_be_bytes()).with(key).0
}

/// Key of an entry in the table index.
pub(crate) fn table_index(table: SharedTableId, key: &[u8]) -> Vec<u8> {
    KeyBuilder::new(TABLE_INDEX).with(&table.0.to_be_bytes()).with(key).0
}

pub(crate) fn table_cached_replies(client: StoreClientId, sequence: u64) -> Vec<u8> {
    KeyBuilder::new(TABLE_CACHED_REPLIES).u64(client.0).u64(sequence).0
}

/// Prefix of all entries in a slot.
pub(crate) fn slot_entries(slot: u16) -> Vec<u8> {
    KeyBuilder::new(TABLE).with(&slot.to_be_bytes()).0
}

/// Key of a slot record.
pub(crate) fn slot(slot: u16) -> Vec<u8> {
    KeyBuilder::new(SLOT).with(&slot.to_be_bytes()).0
}

/// Returns the slot from the key of its record.
pub(crate) fn parse_slot(key: &[u8]) -> Result<u16, Damage> {
    match key {
        [SLOT, high, low] => Ok(u16::from_be_bytes([*high, *low])),
        _ => Err(Damage("a slot key has the wrong length")),
    }
}

/// Key of the checksum over the slot records.
pub(crate) fn slot_records_guard() -> Vec<u8> {
    KeyBuilder::new(SLOTS).0
}

/// Returns slot, table and entry key from a stored key.
pub(crate) fn parse_table_entry(key: &[u8]) -> Option<(u16, SharedTableId, &[u8])> {
    let (slot, rest) = key.strip_prefix(&[TABLE])?.split_first_chunk()?;
    let (table, rest) = rest.split_first_chunk()?;
    Some((u16::from_be_bytes(*slot), SharedTableId(u16::from_be_bytes(*table)), rest))
}

/// Kinds of entries in the expiry queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ExpiringEntry {
    CachedReplies(AccountId, StoreClientId, u64),
    Delivery(AccountId, MailboxId, DeduplicationKey),
    Body(BlobHash),
    Upload(UploadId),
    /// Entry of a cluster-wide table: slot, table and key.
    Entry(u16, SharedTableId, Vec<u8>),
    TableCachedReplies(StoreClientId, u64),
    Maildrop(AccountId),
}

/// Key of `expiring` in the expiry queue.
pub(crate) fn expiry(time_ms: i64, expiring: &ExpiringEntry) -> Vec<u8> {
    let key = KeyBuilder::new(EXPIRY).time(time_ms);
    match expiring {
        ExpiringEntry::CachedReplies(account, client, sequence) => {
            key.with(&[1]).u64(account.0).u64(client.0).u64(*sequence)
        }
        ExpiringEntry::Delivery(account, mailbox, delivery) => {
            key.with(&[2]).u64(account.0).u64(mailbox.0).with(&delivery.0)
        }
        ExpiringEntry::Body(hash) => key.with(&[3]).with(&hash.0),
        ExpiringEntry::Upload(upload) => key.with(&[4]).with(&upload.0.to_be_bytes()),
        ExpiringEntry::Entry(slot, table, entry) => {
            key.with(&[5]).with(&slot.to_be_bytes()).with(&table.0.to_be_bytes()).with(entry)
        }
        ExpiringEntry::TableCachedReplies(client, sequence) => {
            key.with(&[6]).u64(client.0).u64(*sequence)
        }
        ExpiringEntry::Maildrop(account) => key.with(&[7]).u64(account.0),
    }
    .0
}

/// Start of the expiry queue entries of `time_ms`.
pub(crate) fn expiry_from(time_ms: i64) -> Vec<u8> {
    KeyBuilder::new(EXPIRY).time(time_ms).0
}

/// Returns the time and the entry from an expiry queue key.
pub(crate) fn parse_expiry(key: &[u8]) -> Result<(i64, ExpiringEntry), Damage> {
    fn parts(key: &[u8]) -> Option<(i64, ExpiringEntry)> {
        let mut parts = KeyReader(key.strip_prefix(&[EXPIRY])?);
        let time_ms = (parts.u64()? ^ (1 << 63)).cast_signed();
        let expiring = match parts.array::<1>()? {
            [1] => ExpiringEntry::CachedReplies(
                AccountId(parts.u64()?),
                StoreClientId(parts.u64()?),
                parts.u64()?,
            ),
            [2] => ExpiringEntry::Delivery(
                AccountId(parts.u64()?),
                MailboxId(parts.u64()?),
                DeduplicationKey(parts.array()?),
            ),
            [3] => ExpiringEntry::Body(BlobHash(parts.array()?)),
            [4] => ExpiringEntry::Upload(UploadId(u128::from_be_bytes(parts.array()?))),
            [5] => ExpiringEntry::Entry(
                u16::from_be_bytes(parts.array()?),
                SharedTableId(u16::from_be_bytes(parts.array()?)),
                std::mem::take(&mut parts.0).to_vec(),
            ),
            [6] => ExpiringEntry::TableCachedReplies(StoreClientId(parts.u64()?), parts.u64()?),
            [7] => ExpiringEntry::Maildrop(AccountId(parts.u64()?)),
            _ => return None,
        };
        parts.0.is_empty().then_some((time_ms, expiring))
    }
    parts(key).ok_or(Damage("an expiry queue key has an unknown format"))
}

pub(crate) fn purge_queue(account: AccountId, mailbox: MailboxId) -> Vec<u8> {
    KeyBuilder::new(PURGE_QUEUE).u64(account.0).u64(mailbox.0).0
}

pub(crate) fn parse_purge_queue(key: &[u8]) -> Result<(AccountId, MailboxId), Damage> {
    let (account, mailbox) = two_u64(key.get(1..).unwrap_or_default())?;
    Ok((AccountId(account), MailboxId(mailbox)))
}

/// Key prefix of all change records of an account that is being moved.
pub(crate) fn move_changes(account: AccountId) -> Vec<u8> {
    KeyBuilder::new(MOVE_CHANGES).u64(account.0).0
}

/// First key of the change records for a given copy round and later rounds.
pub(crate) fn move_changes_from(account: AccountId, round: u32) -> Vec<u8> {
    KeyBuilder::new(MOVE_CHANGES).u64(account.0).u32(round).0
}

/// Key of the change record which states that `key` was modified during an account move.
pub(crate) fn move_change(account: AccountId, round: u32, key: &[u8]) -> Vec<u8> {
    let own = key.get(account_prefix(account).len()..).unwrap_or_default();
    KeyBuilder(move_changes_from(account, round)).with(own).0
}

/// Parses the key of a change record into the account, the copy round and the changed key.
pub(crate) fn parse_move_change(note: &[u8]) -> Result<(AccountId, u32, Vec<u8>), Damage> {
    fn parts(note: &[u8]) -> Option<(AccountId, u32, Vec<u8>)> {
        let mut parts = KeyReader(note.strip_prefix(&[MOVE_CHANGES])?);
        let account = AccountId(parts.u64()?);
        let round = u32::from_be_bytes(parts.array()?);
        Some((account, round, KeyBuilder(account_prefix(account)).with(parts.0).0))
    }
    parts(note).ok_or(Damage("a change note of an account move is truncated"))
}

/// Returns the table that a key of an account belongs to.
pub(crate) fn account_table_of(account: AccountId, key: &[u8]) -> Option<u8> {
    key.strip_prefix(&*account_prefix(account))?.first().copied()
}

/// Returns the expiry queue entry that belongs to a key of an account, if there is one.
pub(crate) fn expiring_of(account: AccountId, key: &[u8]) -> Result<Option<ExpiringEntry>, Damage> {
    let own = match account_table_of(account, key) {
        Some(account_table::DELIVERY | account_table::CACHED_REPLIES) => {
            &key[account_table_prefix(account, 0).len()..]
        }
        Some(account_table::MAILDROP) if key == maildrop(account) => {
            return Ok(Some(ExpiringEntry::Maildrop(account)));
        }
        _ => return Ok(None),
    };
    let mut parts = KeyReader(own);
    let expiring = if account_table_of(account, key) == Some(account_table::CACHED_REPLIES) {
        parts.u64().zip(parts.u64()).map(|(client, sequence)| {
            ExpiringEntry::CachedReplies(account, StoreClientId(client), sequence)
        })
    } else {
        parts.u64().zip(parts.array()).map(|(mailbox, delivery)| {
            ExpiringEntry::Delivery(account, MailboxId(mailbox), DeduplicationKey(delivery))
        })
    };
    expiring.map(Some).ok_or(Damage("a key has the wrong length"))
}

pub(crate) fn two_u64(bytes: &[u8]) -> Result<(u64, u64), Damage> {
    let mut parts = KeyReader(bytes);
    match (parts.u64(), parts.u64(), parts.0) {
        (Some(first), Some(second), []) => Ok((first, second)),
        _ => Err(Damage("a key has the wrong length")),
    }
}

/// Returns the last four bytes as a number: a UID, a block or a chunk.
pub(crate) fn last_u32(key: &[u8]) -> Result<u32, Damage> {
    let last = key.last_chunk().ok_or(Damage("a key is truncated"))?;
    Ok(u32::from_be_bytes(*last))
}

/// Returns the MODSEQ and block at the end of a key in a table by MODSEQ.
pub(crate) fn modseq_and_block(key: &[u8]) -> Result<(u64, u32), Damage> {
    let block = last_u32(key)?;
    let modseq = key
        .get(..key.len() - 4)
        .and_then(<[u8]>::last_chunk)
        .ok_or(Damage("a key is truncated"))?;
    Ok((u64::from_be_bytes(*modseq), block))
}

/// Reader that takes big-endian fields from the front of a key.
struct KeyReader<'a>(&'a [u8]);

impl KeyReader<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn times_sort_as_numbers() {
        let mut keys: Vec<_> = [i64::MIN, -1, 0, 1, i64::MAX].map(expiry_from).into();
        assert!(keys.is_sorted());
        keys.dedup();
        assert_eq!(keys.len(), 5);
    }

    #[test]
    fn queue_entries_are_read_back() {
        let (account, mailbox) = (AccountId(1), MailboxId(2));
        for expiring in [
            ExpiringEntry::CachedReplies(account, StoreClientId(3), 4),
            ExpiringEntry::Delivery(account, mailbox, DeduplicationKey([5; 32])),
            ExpiringEntry::Body(BlobHash([6; 32])),
            ExpiringEntry::Upload(UploadId(7)),
            ExpiringEntry::Entry(8, SharedTableId(9), b"key".to_vec()),
            ExpiringEntry::TableCachedReplies(StoreClientId(10), 11),
            ExpiringEntry::Maildrop(account),
        ] {
            assert_eq!(parse_expiry(&expiry(-10, &expiring)), Ok((-10, expiring)));
        }
        assert_eq!(parse_purge_queue(&purge_queue(account, mailbox)), Ok((account, mailbox)));
    }

    proptest! {
        #[test]
        fn never_panics_on_garbage(mut key in prop::collection::vec(any::<u8>(), 0..60), tag in 0u8..0x50) {
            if let Some(first) = key.first_mut() {
                *first = tag;
            }
            let _ = (parse_expiry(&key), parse_purge_queue(&key), parse_table_entry(&key));
            let _ = (last_u32(&key), modseq_and_block(&key));
        }
    }
}
