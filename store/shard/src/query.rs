//! Queries of a shard and their answers. Both are sent between nodes, so new variants are only
//! appended, as in [`crate::command`].

use std::ops::Range;

use mailrook_types::{
    AccountId, BlobHash, Flags, Keyword, MailboxId, MailboxName, MessageId, ModSeq, Rights,
    SpecialUse, SystemFlags, ThreadId, Timestamp, Uid, UidSet, UidValidity,
};
use serde::{Deserialize, Serialize};

use crate::{
    AccountMoveProgress, AclEntry, AclGrantee, AdoptionAnswer, AdoptionQuery, BodyChunk,
    ContactsPage, ContactsQuery, DeduplicationKey, EmailChanges, EmailRecord, MailboxListChanges,
    MailboxRef, MoveFencingToken, MovedKeyValue, MovedTableEntry, QueueAnswer, QueueQuery,
    QuotaLimit, RetentionAnswer, RetentionQuery, ScriptSelection, SharedTableId, SieveSnapshot,
    TablePage,
};

/// Query about an account, the tables or the mail queue.
///
/// Responses with one item per message are truncated at the size limit
/// ([`ANSWER_BYTES_MAX`](mailrook_kv::ANSWER_BYTES_MAX)), but are empty only if no items remain. To
/// get all items, repeat the query for the UIDs after the last one until a response is empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardQuery {
    /// All mailboxes with their counters, and the subscriptions. Answered by
    /// [`ShardAnswer::Mailboxes`].
    Mailboxes {
        /// Account to query.
        account: AccountId,
    },
    /// Counters of one mailbox. Answered by [`ShardAnswer::Status`].
    Status {
        /// Account to query.
        account: AccountId,
        /// Mailbox to query.
        mailbox: MailboxRef,
    },
    /// UIDs of a mailbox. Answered by [`ShardAnswer::Uids`].
    Uids {
        /// Account to query.
        account: AccountId,
        /// Mailbox to query.
        mailbox: MailboxId,
    },
    /// Flags, dates and sizes of messages, ascending by UID. Answered by [`ShardAnswer::Index`]
    /// with at most `limit` entries.
    Index {
        /// Account to query.
        account: AccountId,
        /// Mailbox to query.
        mailbox: MailboxId,
        /// Messages to return.
        uids: UidSet,
        /// Maximum number of entries.
        limit: u32,
    },
    /// Changes of a mailbox after a MODSEQ, page by page in the order in which they happened. A
    /// reader that continues from [`MailboxChanges::next`] misses nothing that changes meanwhile.
    /// Answered by [`ShardAnswer::Changes`].
    Changes {
        /// Account to query.
        account: AccountId,
        /// Mailbox to query.
        mailbox: MailboxId,
        /// MODSEQ after which changes are returned.
        since: ModSeq,
        /// Restricts the answer to these messages; `None` for all.
        uids: Option<UidSet>,
        /// Position from the previous page; `None` at first.
        after: Option<MailboxChangeCursor>,
        /// Maximum number of messages, except that one change record of up to 1,024 messages is
        /// always returned. With 0, only the expunged messages are returned.
        limit: u32,
    },
    /// Envelopes, structures and body hashes of messages. Answered by [`ShardAnswer::Details`] with
    /// at most `limit` entries, ascending by UID.
    Details {
        /// Account to query.
        account: AccountId,
        /// Mailbox to query.
        mailbox: MailboxId,
        /// Messages to return.
        uids: UidSet,
        /// Maximum number of entries.
        limit: u32,
    },
    /// Search signatures of messages. Answered by [`ShardAnswer::Signatures`] with at most `limit`
    /// entries.
    Signatures {
        /// Account to query.
        account: AccountId,
        /// Mailbox to query.
        mailbox: MailboxId,
        /// Messages to return.
        uids: UidSet,
        /// Maximum number of entries.
        limit: u32,
    },
    /// Chunks of a body. Answered by [`ShardAnswer::Chunks`], with fewer at the end of the body.
    Chunks {
        /// Hash of the body.
        hash: BlobHash,
        /// Number of the first chunk.
        first: u32,
        /// Number of chunks.
        count: u32,
    },
    /// Storage usage of an account. Answered by [`ShardAnswer::Quota`].
    Quota {
        /// Account to query.
        account: AccountId,
    },
    /// Value of a table entry, unless it has expired. Answered by [`ShardAnswer::TableValue`].
    TableGet {
        /// Table of the entry.
        table: SharedTableId,
        /// Key of the entry.
        key: Vec<u8>,
    },
    /// Entries of a table whose keys start with `prefix`, ascending within each slot. The order of
    /// entries in different slots changes once, when the shard completes its table index. Answered
    /// by [`ShardAnswer::TableEntries`] with at most `limit` entries after `after`.
    TableScan {
        /// Table to scan.
        table: SharedTableId,
        /// Prefix of the keys.
        prefix: Vec<u8>,
        /// Slot and key of the last entry of the previous page.
        after: Option<(u16, Vec<u8>)>,
        /// Maximum number of entries.
        limit: u32,
    },
    /// Flags of messages, ascending by UID. Answered by [`ShardAnswer::Flags`] with at most `limit`
    /// entries. Reads one record for each 1,024 UIDs, and one for each message with keywords.
    Flags {
        /// Account to query.
        account: AccountId,
        /// Mailbox to query.
        mailbox: MailboxId,
        /// Messages to return.
        uids: UidSet,
        /// Maximum number of entries.
        limit: u32,
    },
    /// Like [`ShardQuery::TableScan`], for these slots only. Answered by
    /// [`ShardAnswer::SlotsScanned`]. Since feature level 3.
    TableScanSlots {
        /// Table to scan.
        table: SharedTableId,
        /// Prefix of the keys.
        prefix: Vec<u8>,
        /// Slots to scan.
        slots: Vec<u16>,
        /// Slot and key of the last entry of the previous page.
        after: Option<(u16, Vec<u8>)>,
        /// Maximum number of entries.
        limit: u32,
    },
    /// Entries of slots, for moving or counting them. Answered by [`ShardAnswer::SlotEntries`] with
    /// at most [`SLOT_ENTRIES_MAX`](crate::limits::SLOT_ENTRIES_MAX) entries and
    /// [`SLOT_BYTES_MAX`](crate::limits::SLOT_BYTES_MAX), or one entry that is larger. Since
    /// feature level 3.
    SlotEntries {
        /// ID of the slot move that must have fenced all the slots, so that their entries can no
        /// longer change; otherwise the response is [`ShardAnswer::SlotNotHere`]. `None` returns
        /// the current entries.
        fenced_by: Option<u64>,
        /// Slots to read. Those beyond [`SLOTS_PER_MOVE_MAX`](crate::limits::SLOTS_PER_MOVE_MAX)
        /// are ignored.
        slots: Vec<u16>,
        /// Slot, table and key of the last entry of the previous page.
        after: Option<(u16, SharedTableId, Vec<u8>)>,
    },
    /// Key-value pairs of an account that is being moved away. Answered by
    /// [`ShardAnswer::MovedKeyValues`] with at most
    /// [`MOVED_BYTES_MAX`](crate::limits::MOVED_BYTES_MAX), or one pair that is larger. Since
    /// feature level 5.
    MovedKeyValues {
        /// Account to query.
        account: AccountId,
        /// Token of the mover, which must have sent the last step; otherwise the answer is
        /// [`ShardAnswer::AccountNotHere`].
        by: MoveFencingToken,
        /// Restricts the answer to keys that changed in this copy round; `None` for all.
        round: Option<u32>,
        /// Last key of the previous page.
        after: Option<Vec<u8>>,
    },
    /// Progress of the account's last move. Answered by [`ShardAnswer::AccountMoveProgress`]. Since
    /// feature level 5.
    AccountMoveProgress {
        /// Account to query.
        account: AccountId,
    },
    /// Finds which of these bodies are missing on the shard. Answered by
    /// [`ShardAnswer::BodiesMissing`]. Since feature level 5.
    BodiesMissing(Vec<BlobHash>),
    /// Reads as many of these bodies as fit in the response, stopping at the first body that is
    /// longer than one chunk. Answered by [`ShardAnswer::Bodies`]. Since feature level 5.
    Bodies(Vec<BlobHash>),
    /// Query about the mail queue. Answered by [`ShardAnswer::Queue`]. Since feature level 8.
    Queue(QueueQuery),
    /// Access control list of a mailbox. Answered by [`ShardAnswer::AccessList`]. Since feature
    /// level 10.
    AccessList {
        /// Account that owns the mailbox.
        account: AccountId,
        /// Mailbox to query.
        mailbox: MailboxRef,
    },
    /// Mailboxes on which the given grantees have any right. Answered by
    /// [`ShardAnswer::SharedMailboxes`]. Since feature level 10.
    SharedMailboxes {
        /// Account that owns the mailboxes.
        account: AccountId,
        /// Grantees that the requesting user matches.
        subjects: Vec<AclGrantee>,
    },
    /// Annotations, ascending by mailbox and name. Answered by [`ShardAnswer::Annotations`]. Since
    /// feature level 10.
    Annotations {
        /// Account to query.
        account: AccountId,
        /// Annotated mailbox, or [`SERVER_MAILBOX_ID`](crate::SERVER_MAILBOX_ID) for the server;
        /// `None` for all.
        mailbox: Option<MailboxId>,
        /// True to include the values.
        with_values: bool,
    },
    /// Changes of an account after a MODSEQ, by mailbox. Reads two or three small records for each
    /// mailbox. Answered by [`ShardAnswer::AccountChanges`]. Since feature level 10.
    AccountChanges {
        /// Account to query.
        account: AccountId,
        /// MODSEQ after which changes are returned.
        since: ModSeq,
    },
    /// Messages by their system flags. Reads at most one record for each 1,024 UIDs. Answered by
    /// [`ShardAnswer::Uids`]. Since feature level 11.
    UidsByFlags {
        /// Account to query.
        account: AccountId,
        /// Mailbox to query.
        mailbox: MailboxId,
        /// Restricts the answer to these messages; `None` for all.
        uids: Option<UidSet>,
        /// Flags that the messages have.
        with: SystemFlags,
        /// Flags that the messages do not have.
        without: SystemFlags,
    },
    /// Mailboxes and subscriptions whose names begin with a given prefix. Answered by
    /// [`ShardAnswer::Mailboxes`]. Since feature level 11.
    MailboxesByPrefix {
        /// Account to query.
        account: AccountId,
        /// Prefix of the mailbox names.
        prefix: String,
    },
    /// Emails by ID, in the given order; unknown IDs are omitted. Answered by
    /// [`ShardAnswer::Emails`]. To get all of them, repeat the query for the remaining IDs until a
    /// response is empty.
    Emails {
        /// Account to query.
        account: AccountId,
        /// Emails to return.
        messages: Vec<MessageId>,
        /// True to include the stored details.
        with_details: bool,
    },
    /// Emails of threads, in this order; unknown threads are left out. Answered by
    /// [`ShardAnswer::Threads`].
    Threads {
        /// Account to query.
        account: AccountId,
        /// Threads to return.
        threads: Vec<ThreadId>,
    },
    /// Changes of emails and threads after a MODSEQ. Answered by [`ShardAnswer::EmailChanges`].
    EmailChanges {
        /// Account to query.
        account: AccountId,
        /// MODSEQ after which changes are returned.
        since: ModSeq,
        /// Maximum number of changed emails.
        limit: u32,
    },
    /// Changes of the mailboxes themselves after a MODSEQ. Answered by
    /// [`ShardAnswer::MailboxListChanges`].
    MailboxListChanges {
        /// Account to query.
        account: AccountId,
        /// MODSEQ after which changes are returned.
        since: ModSeq,
    },
    /// Thread IDs of all messages from `first` on, ascending by message ID. They never change, so a
    /// process may cache them. Answered by [`ShardAnswer::ThreadIds`].
    ThreadIds {
        /// Account to query.
        account: AccountId,
        /// ID of the first message to return.
        first: MessageId,
        /// Maximum number of messages.
        limit: u32,
    },
    /// Next emails to index with
    /// [`AccountOperation::IndexEmails`](crate::AccountOperation::IndexEmails). Answered by
    /// [`ShardAnswer::UnindexedEmails`].
    UnindexedEmails {
        /// Account to query.
        account: AccountId,
    },
    /// Sieve scripts, vacation and forwarding. Answered by [`ShardAnswer::Sieve`].
    Sieve {
        /// Account to query.
        account: AccountId,
        /// Scripts whose texts are included.
        texts: ScriptSelection,
    },
    /// Query about adopted mail. Answered by [`ShardAnswer::Adoption`].
    Adoption {
        /// Account to query.
        account: AccountId,
        /// The query.
        query: AdoptionQuery,
    },
    /// Query about contact cards. Answered by [`ShardAnswer::Contacts`].
    Contacts {
        /// Account to query.
        account: AccountId,
        /// The query.
        query: ContactsQuery,
    },
    /// Messages that may have a keyword: none if the mailbox lacks it, and otherwise those with any
    /// keyword. Reads at most one record for each 1,024 UIDs. Answered by [`ShardAnswer::Uids`].
    KeywordCandidates {
        /// Account to query.
        account: AccountId,
        /// Mailbox to query.
        mailbox: MailboxId,
        /// Restricts the answer to these messages; `None` for all.
        uids: Option<UidSet>,
        /// Keyword to search for.
        keyword: Keyword,
    },
    /// Table entries with the greatest keys of a range. Answered by [`ShardAnswer::TableRange`].
    TableRange {
        /// Table to scan.
        table: SharedTableId,
        /// Range of the keys.
        keys: Range<Vec<u8>>,
        /// Slots to scan.
        slots: Vec<u16>,
        /// Maximum number of entries.
        limit: u32,
    },
    /// Chunks that cover a range of a body, with empty parts in place of those outside the range.
    /// Answered by [`ShardAnswer::Chunks`].
    BodyRange {
        /// Hash of the body.
        hash: BlobHash,
        /// Offsets in the body.
        range: Range<u32>,
    },
    /// Looks for a delivery with the given key. Answered by [`ShardAnswer::HasDelivery`].
    HasDelivery {
        /// Account to query.
        account: AccountId,
        /// Mailbox of the delivery.
        mailbox: MailboxId,
        /// Deduplication key of the delivery.
        key: DeduplicationKey,
    },
    /// Query about kept mail. Answered by [`ShardAnswer::Retention`].
    Retention {
        /// Account to query.
        account: AccountId,
        /// The query.
        query: RetentionQuery,
    },
    /// Values of table entries. Answered by [`ShardAnswer::TableValues`].
    TableGetMany {
        /// Table to read.
        table: SharedTableId,
        /// Keys of the entries.
        keys: Vec<Vec<u8>>,
    },
    /// Reads the local values of chunks, to find damage without the cold tier. Answered by
    /// [`ShardAnswer::CheckedChunks`].
    CheckChunks {
        /// Hash of the body.
        hash: BlobHash,
        /// Number of the first chunk.
        first: u32,
        /// Maximum number of chunks.
        count: u32,
    },
}

/// Answer to a [`ShardQuery`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardAnswer {
    /// All mailboxes and subscriptions.
    Mailboxes(MailboxList),
    /// Counters of a mailbox.
    Status(MailboxStatus),
    /// UIDs of a mailbox.
    Uids(UidSet),
    /// Index entries of messages.
    Index(Vec<MessageIndexEntry>),
    /// Changes of a mailbox.
    Changes(MailboxChanges),
    /// Details of messages.
    Details(Vec<MessageDetail>),
    /// Search signatures of messages.
    Signatures(Vec<(Uid, Vec<u8>)>),
    /// Chunks of a body.
    Chunks(Vec<BodyChunk>),
    /// Storage usage of an account.
    Quota(QuotaUsage),
    /// Value of a table entry.
    TableValue(Option<Vec<u8>>),
    /// Slot, key and value of table entries.
    TableEntries(Vec<(u16, Vec<u8>, Vec<u8>)>),
    /// The account is not on this shard.
    NoSuchAccount,
    /// The mailbox does not exist.
    NoSuchMailbox,
    /// The body does not exist.
    NoSuchBody,
    /// Flags of messages.
    Flags(Vec<(Uid, Flags)>),
    /// The slot is not on this shard, or slots have moved and must be named in the query. The
    /// client refreshes its slot map.
    SlotNotHere,
    /// Table entries in the requested slots.
    SlotsScanned {
        /// Slot, key and value of each entry.
        entries: Vec<(u16, Vec<u8>, Vec<u8>)>,
        /// Requested slots that are not on this shard, ascending.
        elsewhere: Vec<u16>,
    },
    /// Entries of slots, ascending by slot, table and key.
    SlotEntries {
        /// The entries of this page.
        entries: Vec<MovedTableEntry>,
        /// True if this is the last page.
        complete: bool,
    },
    /// The account is on another shard, or is being moved. The client looks up its placement.
    AccountNotHere,
    /// Key-value pairs of an account, ascending.
    MovedKeyValues {
        /// The pairs of this page.
        pairs: Vec<MovedKeyValue>,
        /// Last key of this page; `None` if it is the last page.
        next: Option<Vec<u8>>,
    },
    /// Progress of the account's last move; `None` if it has never moved.
    AccountMoveProgress(Option<AccountMoveProgress>),
    /// Missing bodies.
    BodiesMissing(Vec<BlobHash>),
    /// Chunks of each body, in the requested order, as many bodies as fit.
    Bodies(Vec<Vec<BodyChunk>>),
    /// Answer about the mail queue.
    Queue(QueueAnswer),
    /// Access control list of a mailbox, ascending by grantee.
    AccessList(Vec<AclEntry>),
    /// Shared mailboxes of an account, ascending by name.
    SharedMailboxes(Vec<SharedMailbox>),
    /// Annotations.
    Annotations(Vec<Annotation>),
    /// Changes of an account.
    AccountChanges(AccountChanges),
    /// Emails by their IDs.
    Emails(Vec<EmailRecord>),
    /// Emails of each thread, in order of receipt.
    Threads(Vec<(ThreadId, Vec<MessageId>)>),
    /// Changes of emails; `None` if the history does not reach back to `since`, or if more emails
    /// have changed at once than the limit allows.
    EmailChanges(Option<EmailChanges>),
    /// Changes of mailboxes; `None` if the history does not reach back to `since`.
    MailboxListChanges(Option<MailboxListChanges>),
    /// Threads of messages.
    ThreadIds(Vec<(MessageId, ThreadId)>),
    /// Some emails must be indexed before the query can be answered.
    EmailsNotIndexed,
    /// Emails that still have to be indexed.
    UnindexedEmails {
        /// True if none are left.
        is_complete: bool,
        /// Next emails with their details. Empty while the state machine has indexing work that
        /// needs no input.
        emails: Vec<(MessageId, Vec<u8>)>,
    },
    /// Sieve data of an account.
    Sieve(Box<SieveSnapshot>),
    /// Answer about adopted mail.
    Adoption(AdoptionAnswer),
    /// Contact cards.
    Contacts(ContactsPage),
    /// Last entries of a key range in the requested slots.
    TableRange {
        /// The entries.
        page: TablePage,
        /// Requested slots that are not on this shard, ascending.
        elsewhere: Vec<u16>,
    },
    /// True if the delivery's key is stored.
    HasDelivery(bool),
    /// Answer about kept mail.
    Retention(RetentionAnswer),
    /// Values of the first keys. The list ends at a size limit, or before a slot that is not here.
    TableValues(Vec<Option<Vec<u8>>>),
    /// Replaces [`ShardAnswer::Chunks`] if the caller must read parts from the cold tier.
    ColdChunks(Vec<crate::LoadedChunk>),
    /// Replaces [`ShardAnswer::Bodies`] if the caller must read parts from the cold tier.
    ColdBodies(Vec<Vec<crate::LoadedChunk>>),
    /// Result of a check that has found no local damage.
    CheckedChunks {
        /// Number of chunks that were read.
        count: u32,
        /// True if the check began at the first chunk, and a part of the body is in a lost pack.
        needs_lost_pack: bool,
    },
}

/// Annotation of a mailbox or of the server (RFC 5464 §3.1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Annotation {
    /// Annotated mailbox, or [`SERVER_MAILBOX_ID`](crate::SERVER_MAILBOX_ID) for the server.
    pub mailbox: MailboxId,
    /// Name in lower case.
    pub entry: String,
    /// MODSEQ of the annotation's last change.
    pub modseq: ModSeq,
    /// Value; empty if the query did not ask for it.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
}

/// Changes of an account after a MODSEQ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountChanges {
    /// Current MODSEQ. Pass it as `since` in the next query.
    pub modseq: ModSeq,
    /// Mailboxes with new, changed or expunged messages, including new mailboxes, ascending by ID.
    /// Without keywords.
    pub changed: Vec<MailboxStatus>,
    /// Digest of all mailbox names and subscriptions. It changes when a mailbox is created, deleted
    /// or renamed, or a subscription changes.
    pub names_digest: [u8; 32],
    /// MODSEQ of the last change of an annotation; zero if there are none.
    pub annotations_modseq: ModSeq,
}

/// All mailboxes of an account, ascending by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailboxList {
    /// Existing mailboxes.
    pub mailboxes: Vec<MailboxInfo>,
    /// Subscribed names, whether or not the mailboxes exist.
    pub subscriptions: Vec<MailboxName>,
}

/// Mailbox in a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailboxInfo {
    /// Name of the mailbox.
    pub name: MailboxName,
    /// Special use of the mailbox (RFC 6154).
    pub special_use: Option<SpecialUse>,
    /// Counters of the mailbox.
    pub status: MailboxStatus,
}

/// Mailbox as seen by a user who is not its owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedMailbox {
    /// The mailbox, with its name in the owner's account.
    pub info: MailboxInfo,
    /// Rights of the user; at least one.
    pub rights: Rights,
}

/// Counters of a mailbox (RFC 9051 §6.3.11).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailboxStatus {
    /// MAILBOXID.
    pub id: MailboxId,
    /// UIDVALIDITY.
    pub uid_validity: UidValidity,
    /// UIDNEXT.
    pub uid_next: Uid,
    /// HIGHESTMODSEQ.
    pub highest_modseq: ModSeq,
    /// MODSEQ before which the history of expunged messages is incomplete.
    pub history_floor: ModSeq,
    /// Number of messages (STATUS item MESSAGES).
    pub messages: u64,
    /// Number of messages without `\Seen` (STATUS item UNSEEN).
    pub unseen: u64,
    /// Number of messages with `\Deleted` (STATUS item DELETED).
    pub deleted: u64,
    /// Total size of the messages in bytes (STATUS item SIZE).
    pub size_bytes: u64,
    /// Smallest UID of a message without `\Seen`. Set only in responses to [`ShardQuery::Status`],
    /// because finding it requires a search.
    pub first_unseen: Option<Uid>,
    /// Keywords that messages of the mailbox have or had. Empty in a [`MailboxList`], as 10,000
    /// mailboxes with 512 keywords each would take a gigabyte.
    pub keywords: Vec<Keyword>,
}

/// Index entry of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageIndexEntry {
    /// UID.
    pub uid: Uid,
    /// MODSEQ.
    pub modseq: ModSeq,
    /// FLAGS.
    pub flags: Flags,
    /// INTERNALDATE.
    pub internal_date: Timestamp,
    /// Time at which the message came into this mailbox (SAVEDATE, RFC 8514).
    pub saved: Timestamp,
    /// RFC822.SIZE: size of prefix and body.
    pub size: u32,
    /// Number of bytes added by converting line ends to CRLF; see
    /// [`NewMessageBody`](crate::NewMessageBody). The prefix adds none, because its lines already
    /// end with CRLF.
    pub crlf_growth: u32,
    /// EMAILID.
    pub message: MessageId,
}

/// Position in the changes of a mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MailboxChangeCursor {
    /// MODSEQ of the change record.
    pub modseq: ModSeq,
    /// Number of the change record's block of 1,024 UIDs.
    pub block: u32,
}

/// Changes of a mailbox after a MODSEQ.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MailboxChanges {
    /// Current counters of the mailbox.
    pub status: MailboxStatus,
    /// New messages and messages with changed flags, sorted by UID. If there are several pages, the
    /// earliest changes come first.
    pub changed: Vec<MessageIndexEntry>,
    /// UIDs of expunged messages, included only in the first page. `None` if `since` is before the
    /// mailbox's `history_floor`, in which case the caller must compare UID sets.
    pub vanished: Option<UidSet>,
    /// Start of the next page, if there may be one.
    pub next: Option<MailboxChangeCursor>,
}

/// Data stored beside the body of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageDetail {
    /// UID.
    pub uid: Uid,
    /// Hash of the body.
    pub hash: BlobHash,
    /// Size of the body in bytes, without the prefix.
    pub body_size: u32,
    /// Header fields that precede the body.
    #[serde(with = "serde_bytes")]
    pub prefix: Vec<u8>,
    /// Envelope and body structure, as in [`NewMessageBody`](crate::NewMessageBody).
    #[serde(with = "serde_bytes")]
    pub detail: Vec<u8>,
}

/// Storage usage and limits of an account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaUsage {
    /// Storage limits.
    pub limit: QuotaLimit,
    /// Total size of all messages, and of the excess of held mail. Each copy counts.
    pub storage_bytes: u64,
    /// Number of all messages.
    pub messages: u64,
}
