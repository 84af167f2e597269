//! Typed call for each [`ShardQuery`], which documents the arguments and feature levels.
//!
//! A query about an account returns `None` if the account or the mailbox does not exist. Its sender
//! handles [`ShardAnswer::AccountNotHere`] before decoding: the store's client follows the move.

use std::ops::Range;

use mailrook_types::{
    AccountId, BlobHash, Flags, Keyword, MailboxId, MessageId, ModSeq, SystemFlags, ThreadId, Uid,
    UidSet, calls,
};

use crate::{
    AccountChanges, AccountMoveProgress, AclEntry, AclGrantee, Annotation, BodyChunk, ContactsPage,
    ContactsQuery, DeduplicationKey, EmailChanges, EmailRecord, MailboxChangeCursor,
    MailboxChanges, MailboxList, MailboxListChanges, MailboxRef, MailboxStatus, MessageDetail,
    MessageIndexEntry, MoveFencingToken, MovedKeyValue, MovedTableEntry, QueueAnswer, QueueQuery,
    QuotaUsage, ScriptSelection, ShardAnswer, ShardQuery, SharedMailbox, SharedTableId,
    SieveSnapshot, TablePage,
};

/// The account's emails must be indexed before the query can be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmailsNotIndexed;

/// A table slot is not on the queried shard: the sender's slot map is stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotNotHere;

/// Slot, key and value of a table entry.
pub type ScannedEntry = (u16, Vec<u8>, Vec<u8>);

/// Thread with its emails, in order of receipt.
pub type ThreadEmails = (ThreadId, Vec<MessageId>);

/// Search signature of a message.
pub type MessageSignature = (Uid, Vec<u8>);

/// Email that is not indexed yet, with its stored details.
pub type UnindexedEmail = (MessageId, Vec<u8>);

/// Page of a moving account's key-value pairs, and its last key unless it is the last page.
pub type MovedPage = (Vec<MovedKeyValue>, Option<Vec<u8>>);

calls! {
    ShardQuery => ShardAnswer;

    /// Lists all mailboxes and subscriptions.
    pub fn mailboxes(account: AccountId) -> Option<MailboxList> {
        ShardQuery::Mailboxes { account };
        ShardAnswer::Mailboxes(list) => Some(list),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Lists the mailboxes and subscriptions whose names begin with a prefix.
    pub fn mailboxes_by_prefix(account: AccountId, prefix: String) -> Option<MailboxList> {
        ShardQuery::MailboxesByPrefix { account, prefix };
        ShardAnswer::Mailboxes(list) => Some(list),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Reads the counters of a mailbox.
    pub fn status(account: AccountId, mailbox: MailboxRef) -> Option<MailboxStatus> {
        ShardQuery::Status { account, mailbox };
        ShardAnswer::Status(status) => Some(status),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads the UIDs of a mailbox.
    pub fn uids(account: AccountId, mailbox: MailboxId) -> Option<UidSet> {
        ShardQuery::Uids { account, mailbox };
        ShardAnswer::Uids(uids) => Some(uids),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Finds messages by their system flags.
    pub fn uids_by_flags(
        account: AccountId,
        mailbox: MailboxId,
        uids: Option<UidSet>,
        with: SystemFlags,
        without: SystemFlags,
    ) -> Option<UidSet> {
        ShardQuery::UidsByFlags { account, mailbox, uids, with, without };
        ShardAnswer::Uids(uids) => Some(uids),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Finds the messages that may have a keyword.
    pub fn keyword_candidates(
        account: AccountId,
        mailbox: MailboxId,
        uids: Option<UidSet>,
        keyword: Keyword,
    ) -> Option<UidSet> {
        ShardQuery::KeywordCandidates { account, mailbox, uids, keyword };
        ShardAnswer::Uids(uids) => Some(uids),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads a page of index entries.
    pub fn index(
        account: AccountId,
        mailbox: MailboxId,
        uids: UidSet,
        limit: u32,
    ) -> Option<Vec<MessageIndexEntry>> {
        ShardQuery::Index { account, mailbox, uids, limit };
        ShardAnswer::Index(page) => Some(page),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads a page of flags.
    pub fn flags(
        account: AccountId,
        mailbox: MailboxId,
        uids: UidSet,
        limit: u32,
    ) -> Option<Vec<(Uid, Flags)>> {
        ShardQuery::Flags { account, mailbox, uids, limit };
        ShardAnswer::Flags(page) => Some(page),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads a page of message details.
    pub fn details(
        account: AccountId,
        mailbox: MailboxId,
        uids: UidSet,
        limit: u32,
    ) -> Option<Vec<MessageDetail>> {
        ShardQuery::Details { account, mailbox, uids, limit };
        ShardAnswer::Details(page) => Some(page),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads a page of search signatures.
    pub fn signatures(
        account: AccountId,
        mailbox: MailboxId,
        uids: UidSet,
        limit: u32,
    ) -> Option<Vec<MessageSignature>> {
        ShardQuery::Signatures { account, mailbox, uids, limit };
        ShardAnswer::Signatures(page) => Some(page),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads a page of a mailbox's changes.
    pub fn changes(
        account: AccountId,
        mailbox: MailboxId,
        since: ModSeq,
        uids: Option<UidSet>,
        after: Option<MailboxChangeCursor>,
        limit: u32,
    ) -> Option<MailboxChanges> {
        ShardQuery::Changes { account, mailbox, since, uids, after, limit };
        ShardAnswer::Changes(changes) => Some(changes),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads chunks of a body; `None` if the body or the account that reads it does not exist.
    pub fn chunks(hash: BlobHash, first: u32, count: u32) -> Option<Vec<BodyChunk>> {
        ShardQuery::Chunks { hash, first, count };
        ShardAnswer::Chunks(chunks) => Some(chunks),
        ShardAnswer::NoSuchBody | ShardAnswer::NoSuchAccount => None,
    }

    /// Reads the stored bytes that a range of a body needs; `None` if the body does not exist.
    pub fn body_range(hash: BlobHash, range: Range<u32>) -> Option<Vec<BodyChunk>> {
        ShardQuery::BodyRange { hash, range };
        ShardAnswer::Chunks(chunks) => Some(chunks),
        ShardAnswer::NoSuchBody => None,
    }

    /// Checks whether a mailbox has had a delivery with this key.
    pub fn has_delivery(account: AccountId, mailbox: MailboxId, key: DeduplicationKey) -> bool {
        ShardQuery::HasDelivery { account, mailbox, key };
        ShardAnswer::HasDelivery(is_known) => is_known,
        ShardAnswer::NoSuchAccount => false,
    }

    /// Reads the storage usage of an account.
    pub fn quota(account: AccountId) -> Option<QuotaUsage> {
        ShardQuery::Quota { account };
        ShardAnswer::Quota(usage) => Some(usage),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Reads the ACL of a mailbox.
    pub fn access_list(account: AccountId, mailbox: MailboxRef) -> Option<Vec<AclEntry>> {
        ShardQuery::AccessList { account, mailbox };
        ShardAnswer::AccessList(entries) => Some(entries),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Lists the mailboxes on which the grantees have any right.
    pub fn shared_mailboxes(
        account: AccountId,
        subjects: Vec<AclGrantee>,
    ) -> Option<Vec<SharedMailbox>> {
        ShardQuery::SharedMailboxes { account, subjects };
        ShardAnswer::SharedMailboxes(mailboxes) => Some(mailboxes),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads annotations.
    pub fn annotations(
        account: AccountId,
        mailbox: Option<MailboxId>,
        with_values: bool,
    ) -> Option<Vec<Annotation>> {
        ShardQuery::Annotations { account, mailbox, with_values };
        ShardAnswer::Annotations(annotations) => Some(annotations),
        ShardAnswer::NoSuchAccount | ShardAnswer::NoSuchMailbox => None,
    }

    /// Reads the changes of an account, by mailbox.
    pub fn account_changes(account: AccountId, since: ModSeq) -> Option<AccountChanges> {
        ShardQuery::AccountChanges { account, since };
        ShardAnswer::AccountChanges(changes) => Some(changes),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Reads a page of emails by ID.
    pub fn emails(
        account: AccountId,
        messages: Vec<MessageId>,
        with_details: bool,
    ) -> Result<Option<Vec<EmailRecord>>, EmailsNotIndexed> {
        ShardQuery::Emails { account, messages, with_details };
        ShardAnswer::Emails(page) => Ok(Some(page)),
        ShardAnswer::NoSuchAccount => Ok(None),
        ShardAnswer::EmailsNotIndexed => Err(EmailsNotIndexed),
    }

    /// Lists the emails of threads.
    pub fn threads(
        account: AccountId,
        threads: Vec<ThreadId>,
    ) -> Result<Option<Vec<ThreadEmails>>, EmailsNotIndexed> {
        ShardQuery::Threads { account, threads };
        ShardAnswer::Threads(threads) => Ok(Some(threads)),
        ShardAnswer::NoSuchAccount => Ok(None),
        ShardAnswer::EmailsNotIndexed => Err(EmailsNotIndexed),
    }

    /// Reads a page of thread IDs.
    pub fn thread_ids(
        account: AccountId,
        first: MessageId,
        limit: u32,
    ) -> Result<Option<Vec<(MessageId, ThreadId)>>, EmailsNotIndexed> {
        ShardQuery::ThreadIds { account, first, limit };
        ShardAnswer::ThreadIds(page) => Ok(Some(page)),
        ShardAnswer::NoSuchAccount => Ok(None),
        ShardAnswer::EmailsNotIndexed => Err(EmailsNotIndexed),
    }

    /// Reads the changes of emails and threads; `None` also if they cannot be determined.
    pub fn email_changes(
        account: AccountId,
        since: ModSeq,
        limit: u32,
    ) -> Result<Option<EmailChanges>, EmailsNotIndexed> {
        ShardQuery::EmailChanges { account, since, limit };
        ShardAnswer::EmailChanges(changes) => Ok(changes),
        ShardAnswer::NoSuchAccount => Ok(None),
        ShardAnswer::EmailsNotIndexed => Err(EmailsNotIndexed),
    }

    /// Reads the changes of the mailboxes themselves; `None` also if they cannot be determined.
    pub fn mailbox_list_changes(
        account: AccountId,
        since: ModSeq,
    ) -> Result<Option<MailboxListChanges>, EmailsNotIndexed> {
        ShardQuery::MailboxListChanges { account, since };
        ShardAnswer::MailboxListChanges(changes) => Ok(changes),
        ShardAnswer::NoSuchAccount => Ok(None),
        ShardAnswer::EmailsNotIndexed => Err(EmailsNotIndexed),
    }

    /// Reads the next emails to index; `None` also if the index is complete.
    pub fn unindexed_emails(account: AccountId) -> Option<Vec<UnindexedEmail>> {
        ShardQuery::UnindexedEmails { account };
        ShardAnswer::UnindexedEmails { is_complete, emails } => (!is_complete).then_some(emails),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Reads Sieve scripts, vacation and forwarding.
    pub fn sieve(account: AccountId, texts: ScriptSelection) -> Option<Box<SieveSnapshot>> {
        ShardQuery::Sieve { account, texts };
        ShardAnswer::Sieve(snapshot) => Some(snapshot),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Reads a page of contact cards.
    pub fn contacts(account: AccountId, query: ContactsQuery) -> Option<ContactsPage> {
        ShardQuery::Contacts { account, query };
        ShardAnswer::Contacts(page) => Some(page),
        ShardAnswer::NoSuchAccount => None,
    }

    /// Carries the request of a [`queue_query`](crate::queue_query) call.
    pub fn queue(query: QueueQuery) -> QueueAnswer {
        ShardQuery::Queue(query);
        ShardAnswer::Queue(answer) => answer,
    }

    /// Reads a table entry.
    pub fn table_get(table: SharedTableId, key: Vec<u8>) -> Result<Option<Vec<u8>>, SlotNotHere> {
        ShardQuery::TableGet { table, key };
        ShardAnswer::TableValue(value) => Ok(value),
        ShardAnswer::SlotNotHere => Err(SlotNotHere),
    }

    /// Reads the table entries of the first keys.
    pub fn table_get_many(table: SharedTableId, keys: Vec<Vec<u8>>) -> Vec<Option<Vec<u8>>> {
        ShardQuery::TableGetMany { table, keys };
        ShardAnswer::TableValues(values) => values,
    }

    /// Reads a page of table entries, and lists the requested slots that are on other shards.
    pub fn table_scan_slots(
        table: SharedTableId,
        prefix: Vec<u8>,
        slots: Vec<u16>,
        after: Option<(u16, Vec<u8>)>,
        limit: u32,
    ) -> (Vec<ScannedEntry>, Vec<u16>) {
        ShardQuery::TableScanSlots { table, prefix, slots, after, limit };
        ShardAnswer::SlotsScanned { entries, elsewhere } => (entries, elsewhere),
    }

    /// Reads the last entries of a range, and lists the requested slots that are on other shards.
    pub fn table_range(
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        slots: Vec<u16>,
        limit: u32,
    ) -> (TablePage, Vec<u16>) {
        ShardQuery::TableRange { table, keys, slots, limit };
        ShardAnswer::TableRange { page, elsewhere } => (page, elsewhere),
    }

    /// Reads a page of the entries of slots, with true if it is the last page.
    pub fn slot_entries(
        fenced_by: Option<u64>,
        slots: Vec<u16>,
        after: Option<(u16, SharedTableId, Vec<u8>)>,
    ) -> Result<(Vec<MovedTableEntry>, bool), SlotNotHere> {
        ShardQuery::SlotEntries { fenced_by, slots, after };
        ShardAnswer::SlotEntries { entries, complete } => Ok((entries, complete)),
        ShardAnswer::SlotNotHere => Err(SlotNotHere),
    }

    /// Reads a page of a moving account; `None` if the move is not, or no longer, this mover's.
    pub fn moved_key_values(
        account: AccountId,
        by: MoveFencingToken,
        round: Option<u32>,
        after: Option<Vec<u8>>,
    ) -> Option<MovedPage> {
        ShardQuery::MovedKeyValues { account, by, round, after };
        ShardAnswer::MovedKeyValues { pairs, next } => Some((pairs, next)),
        ShardAnswer::AccountNotHere => None,
    }

    /// Reads the progress of an account's last move; `None` if it has never moved.
    pub fn account_move_progress(account: AccountId) -> Option<AccountMoveProgress> {
        ShardQuery::AccountMoveProgress { account };
        ShardAnswer::AccountMoveProgress(progress) => progress,
    }

    /// Finds the bodies that the shard lacks.
    pub fn bodies_missing(hashes: Vec<BlobHash>) -> Vec<BlobHash> {
        ShardQuery::BodiesMissing(hashes);
        ShardAnswer::BodiesMissing(missing) => missing,
    }

    /// Reads as many short bodies as fit in one answer; `None` if one does not exist.
    pub fn bodies(hashes: Vec<BlobHash>) -> Option<Vec<Vec<BodyChunk>>> {
        ShardQuery::Bodies(hashes);
        ShardAnswer::Bodies(bodies) => Some(bodies),
        ShardAnswer::NoSuchBody => None,
    }
}
