//! Check of an account's index of emails: copies, threads and history.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_kv::{KeySpace, KvError};
use mailrook_types::{AccountId, MailboxId};

use super::InvariantCheck;
use crate::{
    field_reader::Damage,
    key::{self, account_table},
    record::{AccountRecord, EmailFields, EmailIndex, MailboxRecord, Skips, ThreadRecord},
    scan::all_key_values,
    threads,
};

/// Emails of an account with their fields.
pub(super) type Emails = BTreeMap<u64, EmailFields>;

/// Checks that a message's record lists its copies, if the email index has reached it.
pub(super) fn check_copies(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    record: &AccountRecord,
    message: u64,
    email: Option<&EmailFields>,
    copies: &[(MailboxId, u32)],
) {
    let index = record.emails.as_ref();
    if index.is_some_and(EmailIndex::has_all_copies) {
        let is_known = email.is_some_and(|email| email.copies == copies);
        check.expect(is_known, || {
            format!("{id} e{message} has the copies {copies:?}, but its record says {email:?}")
        });
    }
    if let Some(index) = index.filter(|index| message < index.next_message) {
        let has_thread = email.is_some_and(|email| email.thread != 0);
        check.expect(has_thread, || format!("{id} e{message} has no thread: {index:?}"));
    }
}

pub(super) fn check(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    record: &AccountRecord,
    emails: &Emails,
) -> Result<(), KvError> {
    check_threads(check, id, emails)?;
    let count = |table| {
        let prefix = key::account_table_prefix(id, table);
        all_key_values(check.view, KeySpace::Index, &prefix).map(|pairs| pairs.len())
    };
    let removed = count(account_table::REMOVED_EMAILS)?;
    let counted = (record.emails.as_ref()).map_or(0, |index| index.history_records as usize);
    check.expect(removed == counted, || {
        format!("{id} has {removed} records of removed emails, but its record says {counted}")
    });
    if let Some(index) = &record.emails {
        check_recent(check, id, record, index)?;
    }
    Ok(())
}

fn check_threads(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    emails: &Emails,
) -> Result<(), KvError> {
    let mut members: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for (message, email) in emails.iter().filter(|(_, email)| email.thread != 0) {
        members.entry(email.thread).or_default().push(*message);
    }
    let mut records = BTreeMap::new();
    let prefix = key::account_table_prefix(id, account_table::THREAD);
    for (key, stored) in all_key_values(check.view, KeySpace::Index, &prefix)? {
        records.insert(number(&key)?, ThreadRecord::decode(&stored)?);
    }
    for (thread, messages) in &members {
        let implied = ThreadRecord { messages: vec![*thread], ..ThreadRecord::default() };
        let record = records.entry(*thread).or_insert(implied);
        check.expect(record.messages == *messages, || {
            format!("{id} t{thread} has the emails {messages:?}, but its record says {record:?}")
        });
    }
    for thread in records.keys().filter(|of| !members.contains_key(*of)) {
        check.report_violation(|| format!("{id} t{thread} has no emails"));
    }
    let prefix = key::account_table_prefix(id, account_table::THREAD_KEY);
    for (key, stored) in all_key_values(check.view, KeySpace::Index, &prefix)? {
        let (thread_key, thread) = (number(&key)?, threads::decode_thread(&stored)?);
        let messages = members.get(&thread).into_iter().flatten();
        let of_thread: Vec<_> = messages.filter_map(|message| emails.get(message)).collect();
        let is_known = records
            .get(&thread)
            .is_some_and(|record| all_keys(record, &of_thread).contains(&thread_key));
        check.expect(is_known, || {
            format!("{id} t{thread} does not list its thread key {thread_key:x}")
        });
    }
    Ok(())
}

/// Checks that the email index lists the most recently changed mailboxes.
fn check_recent(
    check: &mut InvariantCheck<'_>,
    id: AccountId,
    account: &AccountRecord,
    index: &EmailIndex,
) -> Result<(), KvError> {
    let prefix = key::account_table_prefix(id, account_table::MAILBOX);
    for (key, stored) in all_key_values(check.view, KeySpace::Index, &prefix)? {
        let (mailbox, record) = (MailboxId(number(&key)?), MailboxRecord::decode(&stored)?);
        let changed = record.highest_modseq;
        let is_known = changed <= index.others_changed
            || index.recent.contains(&(mailbox, changed))
            // Skipped MODSEQs are not changes.
            || account.skips != Skips::default();
        check.expect(is_known, || {
            format!("{id} {mailbox} changed at {changed:?}, but the email index was not updated: {index:?}")
        });
    }
    Ok(())
}

fn number(key: &[u8]) -> Result<u64, Damage> {
    let number = key.last_chunk().ok_or(Damage("a key is truncated"))?;
    Ok(u64::from_be_bytes(*number))
}

/// Returns all keys that map to a thread while it exists: those of its emails, and of some deleted
/// ones.
fn all_keys(record: &ThreadRecord, emails: &[&EmailFields]) -> BTreeSet<u64> {
    let of_emails = emails.iter().flat_map(|email| &email.thread_keys);
    of_emails.chain(&record.thread_keys).copied().collect()
}
