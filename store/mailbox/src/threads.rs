//! Threads of emails (RFC 8621 §3).
//!
//! An email joins the thread that one of its keys maps to, or starts a thread with its own number.
//! As JMAP requires, its thread never changes: an email that refers to two threads does not merge
//! them. Most threads have one email and no record; a delivery then writes one key.

use mailrook_kv::{KeySpace, KvError, ReadView};
use mailrook_types::AccountId;

use crate::{
    field_reader::{Damage, FieldReader},
    key,
    limits::{THREAD_KEYS_KEPT_MAX, THREAD_MESSAGES_MAX},
    record::{EmailFields, MessageRecord, ThreadRecord},
    transaction::AccountEdit,
};

/// Adds an email to the thread that its keys map to, or to a new thread. Returns the thread's
/// number.
pub(crate) fn join(
    account: &mut AccountEdit<'_>,
    message: u64,
    thread_keys: &[u64],
) -> Result<u64, KvError> {
    let mut missing = Vec::new();
    let mut known: Vec<(u64, u64)> = Vec::new();
    for thread_key in thread_keys {
        match account.get(&key::thread_key(account.id, *thread_key))? {
            Some(stored) => known.push((*thread_key, decode_thread(&stored)?)),
            None => missing.push(*thread_key),
        }
    }
    let mut thread = message;
    if let Some((_, found)) = known.first().copied() {
        let key = key::thread(account.id, found);
        let stored = account.get(&key)?;
        let mut record = thread_record(found, stored.as_deref())?;
        if record.messages.len() < THREAD_MESSAGES_MAX {
            record.messages.push(message);
            account.put(key, stored.as_deref(), record.encode());
            thread = found;
        } else {
            // The conversation goes on in the new thread.
            for (thread_key, _) in known.iter().filter(|(_, of)| *of == found) {
                let key = key::thread_key(account.id, *thread_key);
                account.put(key, Some(&encode_thread(found)), encode_thread(message));
            }
        }
    }
    for thread_key in missing {
        let key = key::thread_key(account.id, thread_key);
        account.put(key, None, encode_thread(thread));
    }
    Ok(thread)
}

/// Removes a deleted email from its thread. Removing the last email also deletes the thread's keys.
pub(crate) fn leave(
    account: &mut AccountEdit<'_>,
    message: u64,
    email: &EmailFields,
) -> Result<(), KvError> {
    let thread = email.thread;
    if thread == 0 {
        return Ok(());
    }
    let key = key::thread(account.id, thread);
    let stored = account.get(&key)?;
    let mut record = thread_record(thread, stored.as_deref())?;
    record.messages.retain(|member| *member != message);
    for thread_key in &email.thread_keys {
        if !record.thread_keys.contains(thread_key) {
            record.thread_keys.push(*thread_key);
        }
    }
    let forgotten = match record.messages.is_empty() {
        true => record.thread_keys.len(),
        false => (record.thread_keys.len()).saturating_sub(THREAD_KEYS_KEPT_MAX),
    };
    for thread_key in record.thread_keys.drain(..forgotten) {
        let key = key::thread_key(account.id, thread_key);
        // The key may map to another thread, if this one was full.
        if let Some(stored) = account.get(&key)?
            && decode_thread(&stored)? == thread
        {
            account.delete(key, &stored);
        }
    }
    match stored {
        Some(stored) if record.messages.is_empty() => account.delete(key, &stored),
        None if record.messages.is_empty() => {}
        stored => account.put(key, stored.as_deref(), record.encode()),
    }
    Ok(())
}

/// Returns the emails of a thread, ascending, including those that are not purged yet.
pub(crate) fn members(
    view: &dyn ReadView,
    account: AccountId,
    thread: u64,
) -> Result<Vec<u64>, KvError> {
    if let Some(stored) = view.get(KeySpace::Index, &key::thread(account, thread))? {
        return Ok(ThreadRecord::decode(&stored)?.messages);
    }
    // The thread may have its first email only.
    let stored = view.get(KeySpace::Index, &key::message(account, thread))?;
    let first = stored.map(|stored| MessageRecord::decode(&stored));
    let email = first.transpose()?.and_then(|first| first.email);
    Ok(match email.is_some_and(|email| email.thread == thread) {
        true => vec![thread],
        false => Vec::new(),
    })
}

/// Returns a thread's stored record or, if there is none, a record that contains only the thread's
/// first email.
fn thread_record(thread: u64, stored: Option<&[u8]>) -> Result<ThreadRecord, KvError> {
    Ok(match stored {
        Some(stored) => ThreadRecord::decode(stored)?,
        None => ThreadRecord { messages: vec![thread], thread_keys: Vec::new() },
    })
}

/// Decodes the thread that a key maps to.
pub(crate) fn decode_thread(stored: &[u8]) -> Result<u64, Damage> {
    let mut fields = FieldReader::new(stored);
    fields.version_1()?;
    let thread = fields.u64()?;
    fields.end()?;
    Ok(thread)
}

fn encode_thread(thread: u64) -> Vec<u8> {
    let mut bytes = vec![1];
    bytes.extend_from_slice(&thread.to_le_bytes());
    bytes
}
