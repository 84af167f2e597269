//! The THREADID search key (RFC 8474 §7), implemented by replacing a thread id with the thread's
//! email ids.

use std::{borrow::Cow, collections::BTreeMap};

use mailrook_imap_proto::{command::SearchKey, response::ObjectId};
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_types::{AccountId, MessageId, ThreadId};

/// Emails of the threads that a search names.
type ThreadEmails = BTreeMap<ThreadId, Vec<MessageId>>;

/// Rewrites the object ids in the key to be relative to the selected mailbox's account. `owner` is
/// set for another user's mailbox. Ids from any other account match nothing.
pub(super) fn localize_ids(key: &SearchKey, owner: Option<AccountId>) -> Cow<'_, SearchKey> {
    let is_id = |key: &SearchKey| matches!(key, SearchKey::EmailId(_) | SearchKey::ThreadId(_));
    if owner.is_none() || !key.any(&is_id) {
        return Cow::Borrowed(key);
    }
    let localize = |key: &SearchKey| localize_ids(key, owner).into_owned();
    let local_id = |text: &str| match ObjectId::split(text) {
        named if named.owner == owner => named.id.to_owned(),
        _ => String::new(),
    };
    Cow::Owned(match key {
        SearchKey::And(keys) => SearchKey::And(keys.iter().map(localize).collect()),
        SearchKey::Or(keys) => SearchKey::Or(keys.iter().map(localize).collect()),
        SearchKey::Not(key) => SearchKey::Not(Box::new(localize(key))),
        SearchKey::EmailId(id) => SearchKey::EmailId(local_id(id)),
        SearchKey::ThreadId(id) => SearchKey::ThreadId(local_id(id)),
        other => other.clone(),
    })
}

/// Returns the key with each thread id replaced by the thread's email ids.
pub(super) async fn resolve_threads<'k>(
    store: &dyn Mailstore,
    account: AccountId,
    key: &'k SearchKey,
) -> Result<Cow<'k, SearchKey>, StoreError> {
    let is_thread = |key: &SearchKey| matches!(key, SearchKey::ThreadId(_));
    if !key.any(&is_thread) {
        return Ok(Cow::Borrowed(key));
    }
    let mut wanted = Vec::new();
    collect_threads(key, &mut wanted);
    let found = store.threads(account, wanted).await?.unwrap_or_default();
    Ok(Cow::Owned(with_emails(key, &found.into_iter().collect())))
}

/// Collects the threads. The parser's depth limit bounds the recursion.
fn collect_threads(key: &SearchKey, found: &mut Vec<ThreadId>) {
    match key {
        SearchKey::And(keys) | SearchKey::Or(keys) => {
            keys.iter().for_each(|key| collect_threads(key, found));
        }
        SearchKey::Not(key) => collect_threads(key, found),
        SearchKey::ThreadId(id) => found.extend(ThreadId::parse(id)),
        _ => {}
    }
}

fn with_emails(key: &SearchKey, threads: &ThreadEmails) -> SearchKey {
    let each = |keys: &[SearchKey]| -> Vec<SearchKey> {
        keys.iter().map(|key| with_emails(key, threads)).collect()
    };
    match key {
        SearchKey::And(keys) => SearchKey::And(each(keys)),
        SearchKey::Or(keys) => {
            let flat = each(keys).into_iter().flat_map(|key| match key {
                SearchKey::Or(keys) => keys,
                key => vec![key],
            });
            SearchKey::Or(flat.collect())
        }
        SearchKey::Not(key) => SearchKey::Not(Box::new(with_emails(key, threads))),
        SearchKey::ThreadId(id) => {
            let emails = ThreadId::parse(id).and_then(|id| threads.get(&id));
            let emails = emails.into_iter().flatten();
            let mut keys: Vec<_> =
                emails.map(|message| SearchKey::EmailId(message.to_string())).collect();
            match keys.len() {
                0 => key.clone(),
                1 => keys.remove(0),
                _ => SearchKey::Or(keys),
            }
        }
        other => other.clone(),
    }
}
