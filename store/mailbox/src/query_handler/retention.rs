//! Queries about kept mail.

use std::{collections::BTreeSet, ops::ControlFlow};

use mailrook_kv::{AnswerBudget, KvError, ReadView, prefix_end};
use mailrook_types::{AccountId, BlobHash, MessageId, Timestamp, Uid, UidSet};

use super::{
    emails,
    messages::{for_each_message, keyword_bytes},
};
use crate::{
    BodyMatches, KEPT_MAILBOX_ID, KeptMessage, RetentionAnswer, RetentionQuery, RetentionState,
    field_reader::Damage,
    kept::{self, StoredKeptMessage},
    key::{self, account_table},
    limits::KEPT_MESSAGES_MAX,
    mailbox_reader::MailboxReader,
    purge,
    record::AccountRecord,
    scan::first_keys,
};

/// Upper bound of the encoded size of an access list entry.
const ACL_ENTRY_BYTES: usize = 16;

/// Number of message records that one search for bodies examines. All of them fit in its response.
const EXAMINED_MESSAGES_MAX: usize = 50_000;

pub(super) fn answer(
    view: &dyn ReadView,
    (account, record): (AccountId, &AccountRecord),
    query: &RetentionQuery,
) -> Result<RetentionAnswer, KvError> {
    Ok(match query {
        RetentionQuery::State => RetentionAnswer::State(RetentionState {
            retention: record.kept.retention,
            version: record.kept.version,
            messages: record.kept.messages,
            bytes: record.kept.bytes,
            quota: record.limit,
        }),
        RetentionQuery::Messages { uids, limit } => {
            RetentionAnswer::Messages(messages(view, (account, record), uids, *limit)?)
        }
        RetentionQuery::Removed { after } => {
            let prefix = key::mailbox_entry(account, account_table::REMOVED_BODY, KEPT_MAILBOX_ID);
            let start = after.map_or(prefix.clone(), |after| {
                [key::removed_body(account, &after), vec![0]].concat()
            });
            let keys = first_keys(view, &start, &prefix_end(&prefix), KEPT_MESSAGES_MAX)?;
            let hashes = keys.iter().filter_map(|key| key.last_chunk().copied().map(BlobHash));
            RetentionAnswer::Removed(hashes.collect())
        }
        RetentionQuery::Uids(messages) => {
            let mut uids = UidSet::new();
            for message in messages {
                let stored = StoredKeptMessage::find(view, account, message.0)?;
                if let Some(uid) = stored.and_then(|stored| Uid::new(stored.uid)) {
                    uids.insert(uid);
                }
            }
            RetentionAnswer::Uids(uids)
        }
        RetentionQuery::IsPurging => {
            RetentionAnswer::IsPurging(record.kept.is_used() && purge::is_queued(view, account)?)
        }
        RetentionQuery::WithBodies { bodies, first } => {
            RetentionAnswer::WithBodies(with_bodies(view, account, bodies, *first)?)
        }
    })
}

fn with_bodies(
    view: &dyn ReadView,
    account: AccountId,
    bodies: &[BlobHash],
    first: MessageId,
) -> Result<BodyMatches, KvError> {
    let (bodies, mut page, mut examined) = (BTreeSet::from_iter(bodies), BodyMatches::default(), 0);
    emails::for_each_message(view, account, first.0, |message, record| {
        if examined == EXAMINED_MESSAGES_MAX {
            page.next = Some(MessageId(message));
            return Ok(ControlFlow::Break(()));
        }
        examined += 1;
        if bodies.contains(&record.hash) {
            page.found.push((MessageId(message), record.hash));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(page)
}

fn messages(
    view: &dyn ReadView,
    (account, record): (AccountId, &AccountRecord),
    uids: &UidSet,
    limit: u32,
) -> Result<Vec<KeptMessage>, KvError> {
    let source = MailboxReader { view, account, mailbox: KEPT_MAILBOX_ID };
    let (mut found, mut budget) = (Vec::new(), AnswerBudget::default());
    for_each_message(&source, &source.existing(Some(uids))?, limit, |_, entry| {
        let stored = StoredKeptMessage::find(view, account, entry.message)?;
        let StoredKeptMessage { uid, entry, removal, message } =
            stored.ok_or(Damage("a kept message has no removal record"))?;
        let hash = message.record.hash;
        let kind = kept::kind(view, (account, record), &removal, &hash)?;
        let folder = removal.folder.ok_or(Damage("a kept message has no folder"))?;
        let flags = removal.last.flags;
        let folder_bytes = folder.name.as_str().len() + ACL_ENTRY_BYTES * folder.acl.len();
        if !budget.try_reserve(size_of::<BlobHash>() + folder_bytes + keyword_bytes(&flags)) {
            return Ok(ControlFlow::Break(()));
        }
        found.push(KeptMessage {
            uid: Uid::new(uid).ok_or(Damage("a UID is zero"))?,
            message: MessageId(entry.message),
            hash,
            size: entry.size,
            internal_date: Timestamp(entry.internal_date_ms),
            deleted: Timestamp(entry.saved_ms),
            flags,
            folder,
            kind,
        });
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(found)
}
