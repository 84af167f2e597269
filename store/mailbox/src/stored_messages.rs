//! Messages of a shard by account and ID, for a node's own indexes. An expunged message is listed
//! until it is purged.

use std::ops::ControlFlow;

use mailrook_kv::{KeySpace, KvError, ReadView, prefix_end};
use mailrook_types::{AccountId, BlobHash};

use crate::{
    EmailDetail,
    field_reader::Damage,
    key::{self, account_table, detail_table},
    record::{AccountRecord, AccountStatus, DetailRecord, MessageRecord},
    scan::{continue_if, first_keys, scan},
};

/// Counters of an account's messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageCounters {
    /// Lower bound of the IDs of future messages.
    pub next_id: u64,
    /// Number of messages, including kept mail. Each copy counts.
    pub copies: u64,
}

/// Lists the accounts that have any record on the shard.
pub fn accounts(view: &dyn ReadView) -> Result<Vec<AccountId>, KvError> {
    let (mut start, mut found) = (vec![key::ACCOUNT], Vec::new());
    while let Some(first) = first_keys(view, &start, &[key::ACCOUNT + 1], 1)?.pop() {
        let id = first[1..].first_chunk::<8>();
        let id = id.ok_or(Damage("an account key is truncated"))?;
        let account = AccountId(u64::from_be_bytes(*id));
        start = prefix_end(&key::account_prefix(account));
        found.push(account);
    }
    Ok(found)
}

/// Returns an account's counters; `None` unless it exists and is served by this shard.
pub fn counters(
    view: &dyn ReadView,
    account: AccountId,
) -> Result<Option<MessageCounters>, KvError> {
    let Some(stored) = view.get(KeySpace::Index, &key::account(account))? else {
        return Ok(None);
    };
    let record = AccountRecord::decode(&stored)?;
    let is_served = record.status == AccountStatus::Live && !record.is_moved_or_moving();
    let copies = record.messages + record.kept.messages;
    Ok(is_served.then_some(MessageCounters { next_id: record.next_message, copies }))
}

/// Visits the ID and the body hash of each message from `first` on, ascending.
pub fn visit(
    view: &dyn ReadView,
    account: AccountId,
    first: u64,
    each: &mut dyn FnMut(u64, &BlobHash),
) -> Result<(), KvError> {
    let start = key::message(account, first);
    let end = prefix_end(&key::account_table_prefix(account, account_table::MESSAGE));
    scan(view, KeySpace::Index, &start, &end, |key, value| {
        let id = key.last_chunk::<8>().ok_or(Damage("a message key is truncated"))?;
        each(u64::from_be_bytes(*id), &MessageRecord::decode(value)?.hash);
        Ok(ControlFlow::Continue(()))
    })
}

/// Like [`visit`], but lists at most `limit` messages, and passes over undecodable records.
pub fn page(
    view: &dyn ReadView,
    account: AccountId,
    first: u64,
    limit: usize,
) -> Result<Vec<(u64, BlobHash)>, KvError> {
    let end = prefix_end(&key::account_table_prefix(account, account_table::MESSAGE));
    let mut page = Vec::new();
    scan(view, KeySpace::Index, &key::message(account, first), &end, |key, value| {
        if let (Some(id), Ok(record)) = (key.last_chunk(), MessageRecord::decode(value)) {
            page.push((u64::from_be_bytes(*id), record.hash));
        }
        Ok(continue_if(page.len() < limit))
    })?;
    Ok(page)
}

/// Returns the details of a message, if it exists.
pub fn detail(
    view: &dyn ReadView,
    account: AccountId,
    id: u64,
) -> Result<Option<EmailDetail>, KvError> {
    let key = key::message_entry(account, detail_table::DETAIL, id);
    let Some(stored) = view.get(KeySpace::Detail, &key)? else {
        return Ok(None);
    };
    let record = DetailRecord::decode(&stored)?;
    Ok(Some(EmailDetail {
        hash: record.hash,
        body_size: record.body_size,
        prefix: record.prefix,
        detail: record.detail,
    }))
}
