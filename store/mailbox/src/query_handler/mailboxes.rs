//! Queries for LIST and STATUS.

use std::{collections::BTreeMap, ops::ControlFlow};

use mailrook_kv::{KeySpace, KvError, ReadView};
use mailrook_types::{AccountId, Keyword, MailboxId, MailboxName, Uid};

use super::{QueryFailure, open_mailbox, shard_skips};
use crate::{
    MailboxInfo, MailboxList, MailboxRef, MailboxStatus,
    field_reader::Damage,
    key::{self, account_table},
    mailbox_names,
    mailbox_reader::MailboxReader,
    record::{AccountRecord, KeywordTable, MailboxRecord},
    scan::scan_prefix,
};

/// Point lookups are cheaper than a scan for up to 1/N of an account's mailboxes.
const SINGLE_READS_PART: usize = 8;

/// Lists the mailboxes and subscriptions whose names begin with `prefix`.
pub(super) fn list(
    view: &dyn ReadView,
    account: AccountId,
    record: &AccountRecord,
    prefix: &str,
) -> Result<MailboxList, KvError> {
    let names = mailbox_names::by_prefix(view, account, prefix)?;
    let records = match names.len() <= record.mailboxes as usize / SINGLE_READS_PART {
        true => records_of(view, account, &names)?,
        false => all_records(view, account)?,
    };
    let skips = shard_skips(view)?;
    let mut mailboxes = Vec::with_capacity(names.len());
    for (name, mailbox) in names {
        let record = records.get(&mailbox).ok_or(Damage("a name refers to a missing mailbox"))?;
        let mut record = record.clone();
        record.apply_skips(skips);
        mailboxes.push(MailboxInfo {
            name,
            special_use: record.special_use,
            status: status_from_record(mailbox, &record)?,
        });
    }
    Ok(MailboxList {
        mailboxes,
        subscriptions: mailbox_names::subscriptions(view, account, prefix)?,
    })
}

/// Reads the records of some mailboxes.
fn records_of(
    view: &dyn ReadView,
    account: AccountId,
    names: &[(MailboxName, MailboxId)],
) -> Result<BTreeMap<MailboxId, MailboxRecord>, KvError> {
    let mut records = BTreeMap::new();
    for (_, mailbox) in names {
        let key = key::mailbox_entry(account, account_table::MAILBOX, *mailbox);
        if let Some(stored) = view.get(KeySpace::Index, &key)? {
            records.insert(*mailbox, MailboxRecord::decode(&stored)?);
        }
    }
    Ok(records)
}

/// Reads the records of all mailboxes.
fn all_records(
    view: &dyn ReadView,
    account: AccountId,
) -> Result<BTreeMap<MailboxId, MailboxRecord>, KvError> {
    let mut records = BTreeMap::new();
    let prefix = key::account_table_prefix(account, account_table::MAILBOX);
    scan_prefix(view, KeySpace::Index, &prefix, |key, value| {
        let id = key.last_chunk().ok_or(Damage("a key is truncated"))?;
        let id = MailboxId(u64::from_be_bytes(*id));
        records.insert(id, MailboxRecord::decode(value)?);
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(records)
}

/// Returns the counters of a mailbox. The caller has checked the account.
pub(super) fn status(
    view: &dyn ReadView,
    account: AccountId,
    mailbox: &MailboxRef,
) -> Result<MailboxStatus, QueryFailure> {
    let id = match mailbox {
        MailboxRef::Id(id) => *id,
        MailboxRef::Name(name) => {
            mailbox_names::find(view, account, name)?.ok_or(QueryFailure::Mailbox)?
        }
        MailboxRef::Kept { .. } => return Err(QueryFailure::Mailbox),
    };
    let (source, mut record) = open_mailbox(view, account, id)?;
    record.apply_skips(shard_skips(view)?);
    Ok(MailboxStatus {
        first_unseen: source.first_unseen(&record)?,
        ..status_with_keywords(&source, &record)?
    })
}

/// Returns the status without the first unseen message, which may be expensive to find.
pub(super) fn status_with_keywords(
    source: &MailboxReader<'_>,
    record: &MailboxRecord,
) -> Result<MailboxStatus, KvError> {
    Ok(MailboxStatus {
        keywords: keywords(source, record)?,
        ..status_from_record(source.mailbox, record)?
    })
}

/// Returns the part of the status that the mailbox record holds: neither keywords nor first unseen
/// message.
pub(crate) fn status_from_record(
    id: MailboxId,
    record: &MailboxRecord,
) -> Result<MailboxStatus, KvError> {
    Ok(MailboxStatus {
        id,
        uid_validity: record.uid_validity,
        uid_next: Uid::new(record.uid_next).ok_or(Damage("UIDNEXT is zero"))?,
        highest_modseq: record.highest_modseq,
        history_floor: record.history_floor,
        messages: record.messages,
        unseen: record.unseen,
        deleted: record.deleted,
        size_bytes: record.size_bytes,
        first_unseen: None,
        keywords: Vec::new(),
    })
}

/// Returns the mailbox's keywords in the order of their numbers.
pub(super) fn keywords(
    source: &MailboxReader<'_>,
    record: &MailboxRecord,
) -> Result<Vec<Keyword>, KvError> {
    if record.keywords == 0 {
        return Ok(Vec::new());
    }
    let key = key::mailbox_entry(source.account, account_table::KEYWORDS, source.mailbox);
    let stored = source
        .view
        .get(KeySpace::Index, &key)?
        .ok_or(Damage("a mailbox's keywords are missing"))?;
    Ok(KeywordTable::decode(&stored)?.0)
}
