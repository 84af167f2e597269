//! Indexing of emails stored before feature level 12, a bounded number per command.
//!
//! First the copies of all messages are recorded, in mailbox order; then the messages are threaded
//! in order of arrival. Commands in between index their own messages, so that nothing is missed or
//! done twice.

use std::collections::BTreeMap;

use mailrook_kv::{KeySpace, KvError, prefix_end};
use mailrook_types::{MailboxId, MessageId};

use crate::{
    AccountOperationReply, distinct_thread_keys,
    field_reader::Damage,
    key::{self, account_table},
    limits::CARRIED_EMAILS_MAX,
    record::{EmailIndex, IndexRecord, MessageRecord},
    scan::{continue_if, first_key_values, scan},
    threads,
    transaction::{AccountEdit, HandlerResult},
};

/// Number of emails indexed per command. Unit tests use a smaller number.
const STEP: usize = if cfg!(test) { 5 } else { CARRIED_EMAILS_MAX };

pub(crate) fn apply(
    account: &mut AccountEdit<'_>,
    emails: &[(MessageId, Vec<u64>)],
) -> HandlerResult<AccountOperationReply> {
    let now = account.record.modseq;
    let index = (account.record.emails).get_or_insert_with(|| EmailIndex::new(now));
    match index.copies_after {
        Some((mailbox, uid)) => {
            let after = key::index(account.id, mailbox, uid);
            carry_copies(account, after)?;
        }
        None => join_threads(account, emails)?,
    }
    Ok(AccountOperationReply::EmailsIndexed {
        is_complete: account.record.complete_emails().is_some(),
    })
}

/// Records the mailbox and UID of the next batch of index entries in their message records.
fn carry_copies(account: &mut AccountEdit<'_>, mut after: Vec<u8>) -> Result<(), KvError> {
    after.push(0);
    let end = prefix_end(&key::account_table_prefix(account.id, account_table::INDEX));
    let view = account.view.as_read_view();
    let entries = first_key_values(view, &after, &end, STEP as u32)?;
    let mut place = None;
    let mut copies: BTreeMap<u64, Vec<(MailboxId, u32)>> = BTreeMap::new();
    for (key, stored) in &entries {
        let copy = key::mailbox_and_uid(account.id, key)?;
        let message = IndexRecord::decode(stored)?.message;
        copies.entry(message).or_default().push(copy);
        place = Some(copy);
    }
    for (message, copies) in copies {
        let key = key::message(account.id, message);
        let stored =
            account.get(&key)?.ok_or(Damage("an index entry refers to a missing message"))?;
        let mut record = MessageRecord::decode(&stored)?;
        let email = record.email.get_or_insert_default();
        for (mailbox, uid) in copies {
            email.add_copy(mailbox, uid);
        }
        account.put(key, Some(&stored), record.encode());
    }
    if let Some(index) = &mut account.record.emails {
        index.copies_after = place.filter(|_| entries.len() == STEP);
    }
    Ok(())
}

/// Assigns threads to the next batch of messages, stopping at the first whose thread keys are
/// unknown.
fn join_threads(
    account: &mut AccountEdit<'_>,
    emails: &[(MessageId, Vec<u64>)],
) -> Result<(), KvError> {
    let known: BTreeMap<u64, &Vec<u64>> = emails.iter().map(|(id, keys)| (id.0, keys)).collect();
    let next = (account.record.emails.as_ref()).map_or(1, |index| index.next_message);
    let start = key::message(account.id, next);
    let end = prefix_end(&key::account_table_prefix(account.id, account_table::MESSAGE));
    let mut waiting = Vec::new();
    let mut is_last = true;
    scan(account.view.as_read_view(), KeySpace::Index, &start, &end, |key, stored| {
        let message = key.last_chunk().ok_or(Damage("a key is truncated"))?;
        let message = u64::from_be_bytes(*message);
        match known.get(&message) {
            Some(thread_keys) if waiting.len() < STEP => {
                let thread_keys = distinct_thread_keys(thread_keys.iter().copied());
                waiting.push((message, stored.to_vec(), thread_keys));
            }
            _ => is_last = false,
        }
        Ok(continue_if(is_last))
    })?;
    let mut next = next;
    for (message, stored, thread_keys) in waiting {
        let mut record = MessageRecord::decode(&stored)?;
        let email = record.email.get_or_insert_default();
        email.thread = threads::join(account, message, &thread_keys)?;
        email.thread_keys = thread_keys;
        account.put(key::message(account.id, message), Some(&stored), record.encode());
        next = message + 1;
    }
    if is_last {
        next = account.record.next_message;
    }
    if let Some(index) = &mut account.record.emails {
        index.next_message = next;
    }
    Ok(())
}
