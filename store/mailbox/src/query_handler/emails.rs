//! Queries for emails by their IDs and for threads (RFC 8621 §3, §4).

use std::{
    collections::{BTreeMap, btree_map::Entry},
    ops::ControlFlow,
};

use mailrook_kv::{AnswerBudget, KeySpace, KvError, ReadView, prefix_end};
use mailrook_types::{AccountId, Flags, Keyword, MailboxId, MessageId, ThreadId, Timestamp, Uid};

use super::messages::{keyword_bytes, named};
use crate::{
    EmailDetail, EmailLocation, EmailRecord,
    emails::{EmailCopy, EmailReader},
    field_reader::Damage,
    key::{self, account_table, detail_table},
    limits::CARRIED_EMAILS_MAX,
    record::{AccountRecord, DetailRecord, KeywordTable, MessageRecord},
    scan::{continue_if, scan},
    threads,
};

/// Cached keywords of the mailboxes that a query has read, indexed by keyword number.
type KnownKeywords = BTreeMap<MailboxId, Vec<Keyword>>;

/// Returns the existing emails in the order of `messages`, as many as fit in one response.
pub(super) fn by_id(
    view: &dyn ReadView,
    account: AccountId,
    messages: &[MessageId],
    with_details: bool,
) -> Result<Vec<EmailRecord>, KvError> {
    let mut reader = EmailReader::new(view, account);
    let mut keywords = KnownKeywords::new();
    let mut budget = AnswerBudget::default();
    let mut found = Vec::new();
    for message in messages {
        let Some(email) = reader.fields(message.0)? else {
            continue;
        };
        let copies = reader.copies(&email)?;
        let Some(first) = copies.first() else {
            continue;
        };
        let locations = locations(view, account, &copies, &mut keywords)?;
        let flags = locations.iter().map(|location| &location.flags);
        let mut bytes: usize = flags.map(|flags| 16 + keyword_bytes(flags)).sum();
        let detail = match with_details {
            true => Some(detail(view, account, *message)?),
            false => None,
        };
        if let Some(detail) = &detail {
            bytes += detail.prefix.len() + detail.detail.len();
        }
        if !budget.try_reserve(bytes) {
            break;
        }
        found.push(EmailRecord {
            message: *message,
            thread: ThreadId(email.thread),
            received: Timestamp(first.entry.internal_date_ms),
            size: first.entry.size,
            crlf_growth: first.entry.crlf_growth,
            locations,
            detail,
        });
    }
    Ok(found)
}

fn locations(
    view: &dyn ReadView,
    account: AccountId,
    copies: &[EmailCopy],
    keywords: &mut KnownKeywords,
) -> Result<Vec<EmailLocation>, KvError> {
    let mut locations = Vec::with_capacity(copies.len());
    for copy in copies {
        let mut flags = Flags::system(copy.entry.system);
        if !copy.entry.keywords.is_empty() {
            let table = keywords_of(view, account, copy.mailbox, keywords)?;
            flags.keywords = named(&copy.entry.keywords, table)?;
        }
        locations.push(EmailLocation {
            mailbox: copy.mailbox,
            uid: Uid::new(copy.uid).ok_or(Damage("a UID is zero"))?,
            flags,
        });
    }
    Ok(locations)
}

/// Returns the keywords of a mailbox, reading them once.
fn keywords_of<'k>(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: MailboxId,
    known: &'k mut KnownKeywords,
) -> Result<&'k [Keyword], KvError> {
    let keywords = match known.entry(mailbox) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(missing) => {
            let key = key::mailbox_entry(account, account_table::KEYWORDS, mailbox);
            let stored = view
                .get(KeySpace::Index, &key)?
                .ok_or(Damage("a mailbox's keywords are missing"))?;
            missing.insert(KeywordTable::decode(&stored)?.0)
        }
    };
    Ok(keywords)
}

fn detail(
    view: &dyn ReadView,
    account: AccountId,
    message: MessageId,
) -> Result<EmailDetail, KvError> {
    let key = key::message_entry(account, detail_table::DETAIL, message.0);
    let stored =
        view.get(KeySpace::Detail, &key)?.ok_or(Damage("a message's details are missing"))?;
    let record = DetailRecord::decode(&stored)?;
    Ok(EmailDetail {
        hash: record.hash,
        body_size: record.body_size,
        prefix: record.prefix,
        detail: record.detail,
    })
}

/// Returns the emails of each existing thread, in order of receipt.
pub(super) fn threads(
    view: &dyn ReadView,
    account: AccountId,
    threads: &[ThreadId],
) -> Result<Vec<(ThreadId, Vec<MessageId>)>, KvError> {
    let mut reader = EmailReader::new(view, account);
    let mut found = Vec::with_capacity(threads.len());
    for thread in threads {
        let mut emails = Vec::new();
        for message in threads::members(view, account, thread.0)? {
            if let Some(email) = reader.fields(message)?
                && let Some(copy) = reader.copies(&email)?.first()
            {
                emails.push((copy.entry.internal_date_ms, MessageId(message)));
            }
        }
        if !emails.is_empty() {
            emails.sort_unstable();
            let messages = emails.into_iter().map(|(_, message)| message);
            found.push((*thread, messages.collect()));
        }
    }
    Ok(found)
}

/// Returns the threads of all messages from `first` on, at most `limit`.
pub(super) fn thread_ids(
    view: &dyn ReadView,
    account: AccountId,
    first: MessageId,
    limit: u32,
) -> Result<Vec<(MessageId, ThreadId)>, KvError> {
    let mut found = Vec::new();
    let mut budget = AnswerBudget::default();
    for_each_message(view, account, first.0, |message, record| {
        if found.len() >= limit as usize || !budget.try_reserve(0) {
            return Ok(ControlFlow::Break(()));
        }
        let thread = record.email.map_or(0, |email| email.thread);
        found.push((MessageId(message), ThreadId(thread)));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

/// Returns the next emails without a thread, with their details, as many as fit in one response.
pub(super) fn unindexed(
    view: &dyn ReadView,
    account: AccountId,
    record: &AccountRecord,
) -> Result<Vec<(MessageId, Vec<u8>)>, KvError> {
    let mut found = Vec::new();
    let Some(index) = record.emails.as_ref().filter(|of| of.has_all_copies()) else {
        return Ok(found);
    };
    let mut budget = AnswerBudget::default();
    for_each_message(view, account, index.next_message, |message, _| {
        let message = MessageId(message);
        let detail = detail(view, account, message)?.detail;
        if !budget.try_reserve(detail.len()) {
            return Ok(ControlFlow::Break(()));
        }
        found.push((message, detail));
        Ok(continue_if(found.len() < CARRIED_EMAILS_MAX))
    })?;
    Ok(found)
}

pub(super) fn for_each_message(
    view: &dyn ReadView,
    account: AccountId,
    first: u64,
    mut visit: impl FnMut(u64, MessageRecord) -> Result<ControlFlow<()>, KvError>,
) -> Result<(), KvError> {
    let end = prefix_end(&key::account_table_prefix(account, account_table::MESSAGE));
    let start = key::message(account, first);
    scan(view, KeySpace::Index, &start, &end, |key, stored| {
        let message = key.last_chunk().ok_or(Damage("a key is truncated"))?;
        visit(u64::from_be_bytes(*message), MessageRecord::decode(stored)?)
    })
}
