//! Formats of stored values.
//!
//! Records that are read and written by the thousand have a [fixed layout](fixed_layout). All others
//! are encoded with postcard, as an enum of versions. Either way the first byte is the version, and a
//! build reads every version ever released.

mod adoption;
mod email_index;
mod fixed_layout;
mod message_record;
mod retention;

use mailrook_kv::{KeySpace, KvError, ReadView, RecordError, decode, encode};
use mailrook_types::{BlobHash, Keyword, MailboxId, ModSeq, SpecialUse, UidValidity, UploadId};
use serde::{Deserialize, Serialize};

use crate::{
    AclEntry, DeliveryOutcome, MaildropLockHolder, QuotaLimit,
    account_move_record::AccountMoveRecord,
    digest::PairHashSum,
    key,
    limits::{SKIPPED_IDS, SKIPPED_MODSEQS, SKIPPED_UID_VALIDITIES, SKIPPED_UIDS},
};

pub(crate) use adoption::{AccountAdoption, MailboxAdoption, OriginRecord, UidlRecord};
pub(crate) use email_index::{
    DeletedMailboxes, EmailIndex, RemovedEmail, RemovedEmails, ThreadRecord,
};
pub(crate) use fixed_layout::{
    BlockRecord, DeduplicationRecord, DetailRecord, IndexRecord, NameHistory, NameRecord,
};
pub(crate) use message_record::{EmailFields, MessageRecord};
pub(crate) use retention::{AccountRetention, FolderNames, PurgeNote, RemovalRecord, RemovedBody};

/// Implements `encode` and `decode` for records that have only one version so far.
macro_rules! versioned {
    ($($name:ident),*) => {
        $(impl $name {
            pub(crate) fn encode(&self) -> Vec<u8> {
                mailrook_kv::encode(&mailrook_kv::Versioned::V1(self))
            }

            pub(crate) fn decode(bytes: &[u8]) -> Result<$name, mailrook_kv::RecordError> {
                let mailrook_kv::Versioned::V1(record) = mailrook_kv::decode(bytes)?;
                Ok(record)
            }
        })*
    };
}

pub(crate) use versioned;

versioned!(
    AclRecord,
    AclUsage,
    AnnotationRecord,
    AnnotationUsage,
    DeletedMailboxes,
    KeywordTable,
    OriginRecord,
    RemovedEmails,
    ReplyCacheRecord,
    MaildropLockRecord,
    SlotRecord,
    SlotRecordsGuard,
    SharedTableRecord,
    ThreadRecord,
    UidlRecord,
    UploadRecord
);

/// Stored form of the shard's or a mailbox's record. The second version adds [`Skips`], and is
/// written only if they are not zero; the third is written only for an adopted mailbox.
#[derive(Serialize, Deserialize)]
enum WithSkips<T> {
    V1(T),
    V2(T, Skips),
    V3(T, Skips, MailboxAdoption),
}

impl<T> WithSkips<T> {
    fn new(record: T, skips: Skips, adoption: Option<MailboxAdoption>) -> WithSkips<T> {
        match adoption {
            Some(adoption) => WithSkips::V3(record, skips, adoption),
            None if skips == Skips::default() => WithSkips::V1(record),
            None => WithSkips::V2(record, skips),
        }
    }

    fn into_parts(self) -> (T, Skips, Option<MailboxAdoption>) {
        match self {
            WithSkips::V1(record) => (record, Skips::default(), None),
            WithSkips::V2(record, skips) => (record, skips, None),
            WithSkips::V3(record, skips, adoption) => (record, skips, Some(adoption)),
        }
    }
}

/// Stored form of an account. The third version adds the state of its last move, and is written
/// only if the account has had a move; the fourth adds the index of emails; the fifth is written
/// only for an account that was migrated or has stored UIDLs, and the sixth for one that has
/// ever kept mail.
#[derive(Serialize, Deserialize)]
enum StoredAccount<T, I> {
    V1(T),
    V2(T, Skips),
    V3(T, Skips, AccountMoveRecord),
    V4(T, Skips, Option<AccountMoveRecord>, I),
    V5(T, Skips, Option<AccountMoveRecord>, Option<I>, AccountAdoption),
    V6(T, Skips, Option<AccountMoveRecord>, Option<I>, AccountAdoption, AccountRetention),
}

impl AccountRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        type Stored<'a> = StoredAccount<&'a AccountRecord, &'a EmailIndex>;
        let (skips, last_move) = (self.skips, self.last_move);
        encode(&match (&self.emails, last_move) {
            (emails, _) if self.kept.is_used() => {
                Stored::V6(self, skips, last_move, emails.as_ref(), self.adoption, self.kept)
            }
            (emails, _) if self.adoption != AccountAdoption::default() => {
                Stored::V5(self, skips, last_move, emails.as_ref(), self.adoption)
            }
            (Some(emails), _) => Stored::V4(self, skips, last_move, emails),
            (None, Some(last_move)) => Stored::V3(self, skips, last_move),
            (None, None) if skips == Skips::default() => Stored::V1(self),
            (None, None) => Stored::V2(self, skips),
        })
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<AccountRecord, RecordError> {
        Ok(match decode::<StoredAccount<AccountRecord, EmailIndex>>(bytes)? {
            StoredAccount::V1(record) => record,
            StoredAccount::V2(record, skips) => AccountRecord { skips, ..record },
            StoredAccount::V3(record, skips, last_move) => {
                AccountRecord { skips, last_move: Some(last_move), ..record }
            }
            StoredAccount::V4(record, skips, last_move, emails) => {
                AccountRecord { skips, last_move, emails: Some(emails), ..record }
            }
            StoredAccount::V5(record, skips, last_move, emails, adoption) => {
                AccountRecord { skips, last_move, emails, adoption, ..record }
            }
            StoredAccount::V6(record, skips, last_move, emails, adoption, kept) => {
                AccountRecord { skips, last_move, emails, adoption, kept, ..record }
            }
        })
    }

    /// Storage that counts against the quota.
    pub(crate) fn charged_bytes(&self) -> u64 {
        self.storage_bytes.saturating_add(self.kept.retention.excess_bytes)
    }

    /// True if the account exists on this shard.
    pub(crate) fn is_live(&self) -> bool {
        self.status == AccountStatus::Live
    }

    /// True if the account is on another shard or being moved, so that it is neither read nor
    /// changed on this shard.
    pub(crate) fn is_moved_or_moving(&self) -> bool {
        self.last_move.is_some_and(|last_move| !last_move.is_served())
    }
}

/// Number of times that a shard was restored from a replica that may lack acknowledged changes.
/// Each time, the numbers that the lost changes may have used are skipped: UIDs, MODSEQs and IDs. A
/// record with a lower count than the shard skips them when it is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Skips(pub u32);

impl Skips {
    /// Returns the lowest MODSEQ that a history record can have, given the history's floor. A scan
    /// that starts there avoids the tombstones of pruned records. A skip raises the floor without
    /// pruning.
    pub(crate) fn history_start(self, floor: ModSeq) -> u64 {
        if self == Skips::default() { floor.0 } else { 0 }
    }

    /// Number of shard restores since the count `of`.
    fn since(self, of: Skips) -> u64 {
        self.0.saturating_sub(of.0).into()
    }
}

/// State of the shard as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShardRecord {
    /// Time before which all expired entries have been removed.
    pub expired_until_ms: i64,
    /// True if expired entries are left to be removed.
    pub has_expiry_backlog: bool,
    /// Number of mailboxes with data to purge.
    pub mailboxes_to_purge: u64,
    #[serde(skip)]
    pub skips: Skips,
}

impl ShardRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(&WithSkips::new(self, self.skips, None))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<ShardRecord, RecordError> {
        let (record, skips, _) = decode::<WithSkips<ShardRecord>>(bytes)?.into_parts();
        Ok(ShardRecord { skips, ..record })
    }

    /// Reads the record, or returns the initial state of a new shard.
    pub(crate) fn read(view: &dyn ReadView) -> Result<ShardRecord, KvError> {
        match view.get(KeySpace::Index, &key::shard())? {
            Some(bytes) => Ok(ShardRecord::decode(&bytes)?),
            None => Ok(ShardRecord::default()),
        }
    }
}

impl Default for ShardRecord {
    fn default() -> ShardRecord {
        ShardRecord {
            expired_until_ms: i64::MIN,
            has_expiry_backlog: false,
            mailboxes_to_purge: 0,
            skips: Skips::default(),
        }
    }
}

/// Status of an account on this shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AccountStatus {
    /// The account was never created on this shard. Such a record is stored only to hold the state
    /// of a move.
    Absent,
    /// The account exists on this shard.
    Live,
    /// Removed, perhaps before it was created. It can never be created again, as IDs are not
    /// reused.
    Removed,
}

/// Stored record of an account.
///
/// After the account is removed, the record stays permanently, without mailboxes, as a tombstone
/// that prevents re-creation. It cannot expire: a client that read the directory before the removal
/// may still send the command that creates the account, and that command can be delayed
/// indefinitely. A tombstone takes less than 100 bytes, so a hundred thousand take 10 MB.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AccountRecord {
    pub status: AccountStatus,
    pub modseq: ModSeq,
    pub next_mailbox: u64,
    pub next_message: u64,
    /// Largest assigned UIDVALIDITY; zero if none has been assigned.
    pub last_uid_validity: u32,
    pub limit: QuotaLimit,
    pub storage_bytes: u64,
    pub messages: u64,
    pub mailboxes: u32,
    pub subscriptions: u32,
    pub special_uses: Vec<(SpecialUse, MailboxId)>,
    /// Digest of all other key-value pairs of the account in the index space.
    pub sum: PairHashSum,
    #[serde(skip)]
    pub skips: Skips,
    #[serde(skip)]
    pub last_move: Option<AccountMoveRecord>,
    /// State of the email index, which finds emails by ID. `None` until the account has one.
    #[serde(skip)]
    pub emails: Option<EmailIndex>,
    #[serde(skip)]
    pub adoption: AccountAdoption,
    #[serde(skip)]
    pub kept: AccountRetention,
}

impl AccountRecord {
    /// True if every message has a thread.
    fn has_all_threads(&self) -> bool {
        let emails = self.emails.as_ref();
        emails.is_some_and(|emails| emails.next_message >= self.next_message)
    }

    /// Index of the account's emails, if it includes all of them.
    pub(crate) fn complete_emails(&self) -> Option<&EmailIndex> {
        let emails = self.emails.as_ref()?;
        (emails.has_all_copies() && self.has_all_threads()).then_some(emails)
    }

    /// Advances the account's counters past the numbers skipped by shard restores since the record
    /// was written.
    pub(crate) fn apply_skips(&mut self, skips: Skips) {
        let times = skips.since(self.skips);
        if times > 0 {
            let had_all_threads = self.has_all_threads();
            self.modseq.0 += times * SKIPPED_MODSEQS;
            self.next_mailbox += times * SKIPPED_IDS;
            self.next_message += times * SKIPPED_IDS;
            if let Some(emails) = &mut self.emails {
                // Changes may have been lost with the old replicas.
                emails.floor = self.modseq;
                if had_all_threads {
                    emails.next_message = self.next_message;
                }
            }
            if self.kept.is_used() {
                let uid = u64::from(self.kept.last_uid) + times * u64::from(SKIPPED_UIDS);
                self.kept.last_uid = u32::try_from(uid).unwrap_or(u32::MAX);
            }
            let validity = u64::from(self.last_uid_validity) + times * SKIPPED_UID_VALIDITIES;
            self.last_uid_validity = u32::try_from(validity).unwrap_or(u32::MAX);
            self.skips = skips;
        }
    }
}

impl Default for AccountRecord {
    fn default() -> AccountRecord {
        AccountRecord {
            status: AccountStatus::Absent,
            modseq: ModSeq::ZERO,
            next_mailbox: 1,
            next_message: 1,
            last_uid_validity: 0,
            limit: QuotaLimit::default(),
            storage_bytes: 0,
            messages: 0,
            mailboxes: 0,
            subscriptions: 0,
            special_uses: Vec::new(),
            sum: PairHashSum::default(),
            skips: Skips::default(),
            last_move: None,
            emails: None,
            adoption: AccountAdoption::default(),
            kept: AccountRetention::default(),
        }
    }
}

/// Stored record of a mailbox. The name is stored only in the name table, so that renaming a
/// hierarchy changes nothing else.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MailboxRecord {
    pub uid_validity: UidValidity,
    pub uid_next: u32,
    pub highest_modseq: ModSeq,
    pub history_floor: ModSeq,
    pub history_records: u32,
    pub messages: u64,
    pub unseen: u64,
    pub deleted: u64,
    pub size_bytes: u64,
    pub special_use: Option<SpecialUse>,
    pub keywords: u16,
    #[serde(skip)]
    pub skips: Skips,
    #[serde(skip)]
    pub adoption: Option<MailboxAdoption>,
}

impl MailboxRecord {
    /// Returns the record of a mailbox that has never had a message.
    pub(crate) fn empty(uid_validity: UidValidity) -> MailboxRecord {
        MailboxRecord {
            uid_validity,
            uid_next: 1,
            highest_modseq: ModSeq::ZERO,
            history_floor: ModSeq::ZERO,
            history_records: 0,
            messages: 0,
            unseen: 0,
            deleted: 0,
            size_bytes: 0,
            special_use: None,
            keywords: 0,
            skips: Skips::default(),
            adoption: None,
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(&WithSkips::new(self, self.skips, self.adoption))
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<MailboxRecord, RecordError> {
        let (record, skips, adoption) = decode::<WithSkips<MailboxRecord>>(bytes)?.into_parts();
        Ok(MailboxRecord { skips, adoption, ..record })
    }

    /// Next UID that the mailbox may assign to a new message, as opposed to an imported one. During
    /// an import it is above UIDNEXT.
    pub(crate) fn first_own_uid(&self) -> u32 {
        let reserved_until = self.adoption.map_or(0, |adoption| adoption.reserved_until);
        self.uid_next.max(reserved_until)
    }

    /// Advances the mailbox's counters past the numbers skipped by shard restores since the record
    /// was written. This leaves a gap in the expunge history, so clients with an older state get
    /// the full list of UIDs.
    pub(crate) fn apply_skips(&mut self, skips: Skips) {
        let times = skips.since(self.skips);
        if times > 0 {
            let uids = u64::from(self.first_own_uid()) + times * u64::from(SKIPPED_UIDS);
            self.uid_next = u32::try_from(uids).unwrap_or(u32::MAX);
            self.highest_modseq.0 += times * SKIPPED_MODSEQS;
            self.history_floor = self.highest_modseq;
            self.skips = skips;
        }
    }
}

/// Keywords of a mailbox in order of first use. A keyword's position is its number.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeywordTable(pub Vec<Keyword>);

/// Access control list of a mailbox, ascending by grantee. Every entry has at least one right.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AclRecord(pub Vec<AclEntry>);

/// Number of entries in all access control lists of an account. Missing if there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AclUsage(pub u32);

/// Annotation of a mailbox or of the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AnnotationRecord {
    /// MODSEQ of the annotation's last change.
    pub modseq: ModSeq,
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
}

/// Number and size of an account's annotations, including those of deleted mailboxes that are not
/// purged yet. Missing if there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AnnotationUsage {
    pub count: u32,
    /// Total size of names and values.
    pub bytes: u64,
    /// MODSEQ of the last change.
    pub modseq: ModSeq,
}

/// Cached replies of one operation sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReplyCacheRecord {
    /// Lowest operation number that is accepted.
    pub lowest: u64,
    pub last_used_ms: i64,
    /// Time of the record's expiry queue entry, which may be earlier than its actual expiry.
    pub queued_ms: i64,
    /// Replies by operation number, ascending.
    pub kept: Vec<(u64, CachedReply)>,
}

/// Cached reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CachedReply {
    /// Encoded reply to an operation.
    Reply(#[serde(with = "serde_bytes")] Vec<u8>),
    /// Outcomes of a delivery for this account's recipients, in the order of the command.
    Delivery(Vec<DeliveryOutcome>),
}

/// Lock of an account's maildrop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MaildropLockRecord {
    pub holder: MaildropLockHolder,
    /// Time at which the holder acquired it.
    pub since_ms: i64,
    /// End of the lease. Another session may take the lock after that.
    pub expires_ms: i64,
    /// Time at which another session requested the lock after the end of the lease.
    pub takeover_requested_ms: Option<i64>,
    /// Time of the record's expiry queue entry, which may be earlier than its actual expiry.
    pub queued_ms: i64,
}

/// Stored record of a message body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BodyRecord {
    /// Number of messages that refer to the body.
    pub refs: u64,
    pub size: u32,
    pub chunks: u32,
    /// Upload under whose ID the chunks are stored; `None` if they are stored under the hash.
    pub place: Option<UploadId>,
    /// Time at which the body is deleted. Set while there are no references.
    pub expires_ms: Option<i64>,
    /// Digest of the chunks, which is part of their keys. Set for inline bodies with a codec of
    /// feature level 14, whose bytes the hash does not determine.
    #[serde(skip)]
    pub encoding: Option<[u8; 8]>,
}

#[derive(Serialize, Deserialize)]
enum StoredBodyRecord<R> {
    V1(R),
    V2(R, [u8; 8]),
}

impl BodyRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        encode(&match self.encoding {
            None => StoredBodyRecord::V1(self),
            Some(encoding) => StoredBodyRecord::V2(self, encoding),
        })
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<BodyRecord, RecordError> {
        Ok(match decode::<StoredBodyRecord<BodyRecord>>(bytes)? {
            StoredBodyRecord::V1(record) => record,
            StoredBodyRecord::V2(record, encoding) => {
                BodyRecord { encoding: Some(encoding), ..record }
            }
        })
    }

    pub(crate) fn chunk_key(&self, hash: &BlobHash, number: u32) -> Vec<u8> {
        let mut key = key::chunk(hash, self.place, number);
        key.extend(self.encoding.iter().flatten());
        key
    }
}

/// Stored state of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum UploadRecord {
    /// Chunks are arriving.
    Open {
        expires_ms: i64,
        /// Number of chunks so far.
        chunks: u32,
    },
    /// The upload's chunks belong to this body for as long as the body exists. Chunks that arrive
    /// late are ignored.
    Used(BlobHash),
}

/// Entry of a cluster-wide table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SharedTableRecord {
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    pub expires_ms: Option<i64>,
}

impl SharedTableRecord {
    pub(crate) fn has_expired(&self, now_ms: i64) -> bool {
        self.expires_ms.is_some_and(|expires| expires <= now_ms)
    }
}

/// State of a slot after its last move on this shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotRecord {
    /// Number of the move.
    pub move_id: u64,
    pub state: SlotState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SlotState {
    /// The slot's entries are arriving.
    Incoming,
    /// The slot has arrived and is served by this shard.
    Here,
    /// The slot is leaving or has left. Its entries are still stored on this shard, but are neither
    /// read nor changed.
    Fenced,
    /// The slot has left, and its entries are deleted.
    Gone,
}

/// Checksum over the slot records. If a record were lost, the shard would serve slots that other
/// shards own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotRecordsGuard {
    /// Number of slot records.
    pub count: u64,
    pub sum: PairHashSum,
}

/// Placeholder value for keys whose presence is their only information.
pub(crate) const PRESENT: &[u8] = &[1];

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn never_panics_on_garbage(mut bytes in prop::collection::vec(any::<u8>(), 0..300), version in 0u8..2) {
            if let Some(first) = bytes.first_mut() {
                *first = version;
            }
            let _ = (AccountRecord::decode(&bytes), MailboxRecord::decode(&bytes), KeywordTable::decode(&bytes));
            let _ = (ReplyCacheRecord::decode(&bytes), BodyRecord::decode(&bytes), UploadRecord::decode(&bytes));
            let _ = (AclRecord::decode(&bytes), SharedTableRecord::decode(&bytes), ShardRecord::decode(&bytes));
            let _ = (AnnotationRecord::decode(&bytes), AnnotationUsage::decode(&bytes), AclUsage::decode(&bytes));
            let _ = (ThreadRecord::decode(&bytes), RemovedEmails::decode(&bytes), DeletedMailboxes::decode(&bytes));
            let _ = (UidlRecord::decode(&bytes), OriginRecord::decode(&bytes));
            let _ = (FolderNames::decode(&bytes), PurgeNote::decode(&bytes), RemovalRecord::decode(&bytes), RemovedBody::decode(&bytes));
            let _ = (SlotRecord::decode(&bytes), SlotRecordsGuard::decode(&bytes), MaildropLockRecord::decode(&bytes));
        }
    }
}
