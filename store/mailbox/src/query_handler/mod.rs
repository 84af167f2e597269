//! Execution of queries on a snapshot of a shard.

mod access;
mod account_changes;
mod account_move;
mod adoption;
mod annotations;
mod contacts;
mod email_changes;
mod emails;
mod mailboxes;
mod messages;
mod no_op;
mod queue;
mod retention;
mod slots;
mod table_range;
mod tables;
mod versions;

use mailrook_kv::{KeySpace, KvError, ReadView};
use mailrook_types::{AccountId, MailboxId, UidValidity};

pub(crate) use self::mailboxes::status_from_record;
pub use self::no_op::NoOpCheck;
pub use self::versions::{answered_version, mailbox_version};
use crate::{
    AclGrantee, BodyChunk, KEPT_MAILBOX_ID, LoadedChunk, QuotaUsage, ShardAnswer, ShardQuery, body,
    key::{self, account_table},
    mailbox_reader::MailboxReader,
    record::{AccountRecord, EmailIndex, MailboxRecord, ShardRecord, Skips},
    sieve_records,
};

/// Executes `query` on `view`. Entries that have expired at the log time `time_ms` count as absent.
pub fn execute_query(
    view: &dyn ReadView,
    time_ms: i64,
    query: &ShardQuery,
) -> Result<ShardAnswer, KvError> {
    match try_execute_query(view, time_ms, query) {
        Ok(answer) => Ok(answer),
        Err(QueryFailure::Account) => Ok(ShardAnswer::NoSuchAccount),
        Err(QueryFailure::Mailbox) => Ok(ShardAnswer::NoSuchMailbox),
        Err(QueryFailure::Body) => Ok(ShardAnswer::NoSuchBody),
        Err(QueryFailure::AccountNotHere) => Ok(ShardAnswer::AccountNotHere),
        Err(QueryFailure::EmailsNotIndexed) => Ok(ShardAnswer::EmailsNotIndexed),
        Err(QueryFailure::Engine(error)) => Err(error),
    }
}

fn chunks_answer(chunks: Vec<LoadedChunk>) -> ShardAnswer {
    match has_cold_parts(&chunks) {
        true => ShardAnswer::ColdChunks(chunks),
        false => ShardAnswer::Chunks(join_all(chunks)),
    }
}

/// True if a chunk has parts that are still to be read from the cold tier.
pub fn has_cold_parts(chunks: &[LoadedChunk]) -> bool {
    chunks.iter().any(|chunk| !chunk.cold.is_empty())
}

fn join_all(chunks: Vec<LoadedChunk>) -> Vec<BodyChunk> {
    chunks.into_iter().map(LoadedChunk::join).collect()
}

/// Reason why a query has no result.
enum QueryFailure {
    Account,
    Mailbox,
    Body,
    /// The account is on another shard, or is being moved.
    AccountNotHere,
    /// The account's email index is incomplete.
    EmailsNotIndexed,
    /// The storage engine failed.
    Engine(KvError),
}

impl<E: Into<KvError>> From<E> for QueryFailure {
    fn from(error: E) -> QueryFailure {
        QueryFailure::Engine(error.into())
    }
}

/// Executes a query. Each query has its own match arm, so that the compiler reports a missing one;
/// the submodules do the work.
fn try_execute_query(
    view: &dyn ReadView,
    time_ms: i64,
    query: &ShardQuery,
) -> Result<ShardAnswer, QueryFailure> {
    Ok(match query {
        ShardQuery::Mailboxes { account } => {
            let record = require_account(view, *account)?;
            ShardAnswer::Mailboxes(mailboxes::list(view, *account, &record, "")?)
        }
        ShardQuery::MailboxesByPrefix { account, prefix } => {
            let record = require_account(view, *account)?;
            ShardAnswer::Mailboxes(mailboxes::list(view, *account, &record, prefix)?)
        }
        ShardQuery::Status { account, mailbox } => {
            require_account(view, *account)?;
            ShardAnswer::Status(mailboxes::status(view, *account, mailbox)?)
        }
        ShardQuery::Uids { account, mailbox } => {
            let (source, record) = require_mailbox_or_kept(view, *account, *mailbox)?;
            ShardAnswer::Uids(messages::uids(&source, &record)?)
        }
        ShardQuery::Index { account, mailbox, uids, limit } => {
            let (source, record) = require_mailbox_or_kept(view, *account, *mailbox)?;
            ShardAnswer::Index(messages::index(&source, &record, uids, *limit)?)
        }
        ShardQuery::Changes { account, mailbox, since, uids, after, limit } => {
            let (source, mut record) = require_mailbox(view, *account, *mailbox)?;
            record.apply_skips(shard_skips(view)?);
            let uids = uids.as_ref();
            let changes = messages::changes(&source, &record, *since, uids, *after, *limit)?;
            ShardAnswer::Changes(changes)
        }
        ShardQuery::Details { account, mailbox, uids, limit } => {
            let (source, _) = require_mailbox_or_kept(view, *account, *mailbox)?;
            ShardAnswer::Details(messages::details(&source, uids, *limit)?)
        }
        ShardQuery::Signatures { account, mailbox, uids, limit } => {
            let (source, _) = require_mailbox_or_kept(view, *account, *mailbox)?;
            ShardAnswer::Signatures(messages::signatures(&source, uids, *limit)?)
        }
        ShardQuery::Flags { account, mailbox, uids, limit } => {
            let (source, record) = require_mailbox(view, *account, *mailbox)?;
            ShardAnswer::Flags(messages::flags(&source, &record, uids, *limit)?)
        }
        ShardQuery::UidsByFlags { account, mailbox, uids, with, without } => {
            let (source, record) = require_mailbox(view, *account, *mailbox)?;
            let uids = uids.as_ref();
            ShardAnswer::Uids(messages::by_flags(&source, &record, uids, *with, *without)?)
        }
        ShardQuery::KeywordCandidates { account, mailbox, uids, keyword } => {
            let (source, record) = require_mailbox(view, *account, *mailbox)?;
            let found = messages::keyword_candidates(&source, &record, uids.as_ref(), keyword)?;
            ShardAnswer::Uids(found)
        }
        ShardQuery::HasDelivery { account, mailbox, key } => {
            require_account(view, *account)?;
            let stored = view.get(KeySpace::Index, &key::delivery(*account, *mailbox, key))?;
            ShardAnswer::HasDelivery(stored.is_some())
        }
        ShardQuery::Quota { account } => {
            let record = require_account(view, *account)?;
            ShardAnswer::Quota(QuotaUsage {
                limit: record.limit,
                storage_bytes: record.charged_bytes(),
                messages: record.messages,
            })
        }
        ShardQuery::Chunks { hash, first, count } => {
            let chunks = body::chunks(view, hash, *first, *count)?;
            chunks_answer(chunks.ok_or(QueryFailure::Body)?)
        }
        ShardQuery::BodyRange { hash, range } => {
            chunks_answer(body::load_body_range(view, hash, range)?.ok_or(QueryFailure::Body)?)
        }
        ShardQuery::CheckChunks { hash, first, count } => {
            let chunks = body::chunks(view, hash, *first, *count)?.ok_or(QueryFailure::Body)?;
            let needs_lost_pack = *first == 0 && crate::cold::needs_lost_pack(view, hash)?;
            ShardAnswer::CheckedChunks { count: chunks.len() as u32, needs_lost_pack }
        }
        ShardQuery::TableGet { table, key } => tables::get(view, time_ms, *table, key)?,
        ShardQuery::TableGetMany { table, keys } => tables::get_many(view, time_ms, *table, keys)?,
        ShardQuery::TableScan { table, prefix, after, limit } => {
            let scan = tables::TableScan::new(*table, prefix, *limit);
            scan.all_slots(view, time_ms, after.as_ref())?
        }
        ShardQuery::TableScanSlots { table, prefix, slots, after, limit } => {
            let scan = tables::TableScan::new(*table, prefix, *limit);
            scan.some_slots(view, time_ms, slots, after.as_ref())?
        }
        ShardQuery::TableRange { table, keys, slots, limit } => {
            table_range::last_entries(view, time_ms, *table, keys, slots, *limit)?
        }
        ShardQuery::SlotEntries { fenced_by, slots, after } => {
            slots::entries(view, time_ms, *fenced_by, slots, after.as_ref())?
        }
        ShardQuery::MovedKeyValues { account, by, round, after } => {
            account_move::moved_key_values(view, *account, *by, *round, after.as_deref())?
        }
        ShardQuery::AccountMoveProgress { account } => {
            ShardAnswer::AccountMoveProgress(account_move::move_progress(view, *account)?)
        }
        ShardQuery::BodiesMissing(hashes) => {
            ShardAnswer::BodiesMissing(account_move::missing_bodies(view, hashes)?)
        }
        ShardQuery::Bodies(hashes) => {
            let bodies = account_move::bodies(view, hashes)?.ok_or(QueryFailure::Body)?;
            match bodies.iter().any(|chunks| has_cold_parts(chunks)) {
                true => ShardAnswer::ColdBodies(bodies),
                false => ShardAnswer::Bodies(bodies.into_iter().map(join_all).collect()),
            }
        }
        ShardQuery::Queue(query) => ShardAnswer::Queue(queue::answer(view, query)?),
        ShardQuery::AccessList { account, mailbox } => {
            let record = require_account(view, *account)?;
            let mut entries = access::list(view, *account, mailbox)?;
            // Nobody has a right while the account's home is elsewhere.
            entries.retain(|_| !record.adoption.is_exclusive());
            ShardAnswer::AccessList(entries)
        }
        ShardQuery::SharedMailboxes { account, subjects } => {
            let record = require_account(view, *account)?;
            // Only the revocation of a domain's rights asks on behalf of no user.
            let is_for_user = subjects.iter().any(|subject| *subject != AclGrantee::Anyone);
            ShardAnswer::SharedMailboxes(match is_for_user && record.adoption.is_exclusive() {
                true => Vec::new(),
                false => access::shared(view, *account, subjects)?,
            })
        }
        ShardQuery::Annotations { account, mailbox, with_values } => {
            require_account(view, *account)?;
            ShardAnswer::Annotations(annotations::list(view, *account, *mailbox, *with_values)?)
        }
        ShardQuery::AccountChanges { account, since } => {
            let mut record = require_account(view, *account)?;
            record.apply_skips(shard_skips(view)?);
            ShardAnswer::AccountChanges(account_changes::read(view, *account, &record, *since)?)
        }
        ShardQuery::Emails { account, messages, with_details } => {
            require_emails(view, *account)?;
            ShardAnswer::Emails(emails::by_id(view, *account, messages, *with_details)?)
        }
        ShardQuery::Threads { account, threads } => {
            require_emails(view, *account)?;
            ShardAnswer::Threads(emails::threads(view, *account, threads)?)
        }
        ShardQuery::ThreadIds { account, first, limit } => {
            require_emails(view, *account)?;
            ShardAnswer::ThreadIds(emails::thread_ids(view, *account, *first, *limit)?)
        }
        ShardQuery::EmailChanges { account, since, limit } => {
            let (record, index) = require_emails(view, *account)?;
            let of = (&record, &index);
            ShardAnswer::EmailChanges(email_changes::emails(view, *account, of, *since, *limit)?)
        }
        ShardQuery::MailboxListChanges { account, since } => {
            let (record, index) = require_emails(view, *account)?;
            let of = (&record, &index);
            ShardAnswer::MailboxListChanges(email_changes::mailboxes(view, *account, of, *since)?)
        }
        ShardQuery::Sieve { account, texts } => {
            require_account(view, *account)?;
            ShardAnswer::Sieve(Box::new(sieve_records::snapshot(view, *account, texts)?))
        }
        ShardQuery::Adoption { account, query } => {
            ShardAnswer::Adoption(adoption::answer(view, *account, query)?)
        }
        ShardQuery::Contacts { account, query } => {
            let mut record = require_account(view, *account)?;
            record.apply_skips(shard_skips(view)?);
            ShardAnswer::Contacts(contacts::answer(view, *account, record.skips, query)?)
        }
        ShardQuery::Retention { account, query } => {
            let record = require_account(view, *account)?;
            ShardAnswer::Retention(retention::answer(view, (*account, &record), query)?)
        }
        ShardQuery::UnindexedEmails { account } => {
            let mut record = require_account(view, *account)?;
            record.apply_skips(shard_skips(view)?);
            ShardAnswer::UnindexedEmails {
                is_complete: record.complete_emails().is_some(),
                emails: emails::unindexed(view, *account, &record)?,
            }
        }
    })
}

/// Returns the number of times that the shard was restored, which is needed to correct a mailbox's
/// counters.
fn shard_skips(view: &dyn ReadView) -> Result<Skips, KvError> {
    Ok(ShardRecord::read(view)?.skips)
}

fn require_account(view: &dyn ReadView, account: AccountId) -> Result<AccountRecord, QueryFailure> {
    let stored = view.get(KeySpace::Index, &key::account(account))?.ok_or(QueryFailure::Account)?;
    let record = AccountRecord::decode(&stored)?;
    if record.is_moved_or_moving() {
        return Err(QueryFailure::AccountNotHere);
    }
    match record.is_live() {
        true => Ok(record),
        false => Err(QueryFailure::Account),
    }
}

/// Returns the account and its email index. Fails if the index is incomplete.
fn require_emails(
    view: &dyn ReadView,
    account: AccountId,
) -> Result<(AccountRecord, EmailIndex), QueryFailure> {
    let mut record = require_account(view, account)?;
    record.apply_skips(shard_skips(view)?);
    let index = record.complete_emails().cloned();
    Ok((record, index.ok_or(QueryFailure::EmailsNotIndexed)?))
}

fn require_mailbox(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: MailboxId,
) -> Result<(MailboxReader<'_>, MailboxRecord), QueryFailure> {
    // This comes first: remains of an account that has moved away must not be read.
    require_account(view, account)?;
    open_mailbox(view, account, mailbox)
}

/// Like [`require_mailbox`], but also opens the kept mail, with the counters that reads need.
fn require_mailbox_or_kept(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: MailboxId,
) -> Result<(MailboxReader<'_>, MailboxRecord), QueryFailure> {
    if mailbox != KEPT_MAILBOX_ID {
        return require_mailbox(view, account, mailbox);
    }
    let kept = require_account(view, account)?.kept;
    let (uid_next, messages) = (kept.last_uid.saturating_add(1), kept.messages);
    let record = MailboxRecord { uid_next, messages, ..MailboxRecord::empty(UidValidity::MIN) };
    Ok((MailboxReader { view, account, mailbox }, record))
}

/// Opens a mailbox. The caller must check the account with [`require_account`].
fn open_mailbox(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: MailboxId,
) -> Result<(MailboxReader<'_>, MailboxRecord), QueryFailure> {
    let stored =
        view.get(KeySpace::Index, &key::mailbox_entry(account, account_table::MAILBOX, mailbox))?;
    let stored = stored.ok_or(QueryFailure::Mailbox)?;
    let source = MailboxReader { view, account, mailbox };
    Ok((source, MailboxRecord::decode(&stored)?))
}
