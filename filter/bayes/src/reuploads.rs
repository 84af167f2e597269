//! Recognises a message that was judged, or in Junk, when a client uploads it again.
//!
//! Synchronisers such as mbsync move a message by APPEND and EXPUNGE. The upload has more header
//! fields, and so another digest, but the same envelope. Either step may come first.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use mailrook_shared_state::{Change, Codec, Table, table_ids};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{AccountId, BlobHash, MailboxId};

use crate::{
    rows::{RETENTION, expiry},
    stored_message::{Location, StoredMessage, find_messages},
    trainer::TrainerState,
};

/// Digest under which a verdict is recorded, keyed by [`envelope_key`].
const ORIGINALS: Table<BlobHash> =
    Table::new(table_ids::SPAM_VERDICTS, Codec::VERSIONED).discarding_undecodable();

/// Digest and prefix of a delivered message that was deleted in Junk, keyed by [`step_key`].
const DISCARDED: Table<(BlobHash, Vec<u8>)> =
    Table::new(table_ids::SPAM_VERDICTS, Codec::VERSIONED).discarding_undecodable();

/// Marks a message in Junk of which a copy was uploaded, keyed by [`step_key`].
const COPIED: Table<bool> =
    Table::new(table_ids::SPAM_VERDICTS, Codec::VERSIONED).discarding_undecodable();

/// Time for which one step of a move waits for the other: a long synchronisation. Emptying Junk
/// after a backup is no move.
const STEP_RETENTION: Duration = Duration::from_secs(3600);

/// Newest messages of a Junk folder with which uploads are compared.
const JUNK_COMPARED_MAX: usize = 500;

/// Accounts with verdicts or deletions in Junk, keyed by their ID. Uploads of other accounts are
/// examined only if Junk holds mail.
const REPORTERS: Table<bool> =
    Table::new(table_ids::SPAM_VERDICTS, Codec::VERSIONED).discarding_undecodable();

/// Newest messages in an account's Junk folders.
#[derive(Default)]
pub(crate) struct JunkIndex {
    locations: Vec<Location>,
    /// Envelopes of those that were delivered.
    pub(crate) delivered: HashSet<BlobHash>,
}

pub(crate) async fn has_verdicts(
    tables: &dyn SharedTables,
    account: AccountId,
) -> Result<bool, StoreError> {
    let key = account.0.to_be_bytes().to_vec();
    Ok(REPORTERS.get(tables, &key).await?.is_some())
}

/// Gives each upload the digest of its original, which may be an earlier one of `messages`.
pub(crate) async fn identify(
    tables: &dyn SharedTables,
    account: AccountId,
    messages: Vec<&mut StoredMessage>,
) -> Result<(), StoreError> {
    let uploads = messages.iter().filter(|message| message.is_upload());
    let mut keys =
        Vec::from_iter(uploads.filter_map(|one| Some(envelope_key(account, one.envelope?))));
    if keys.len() > 1 && !has_verdicts(tables, account).await? {
        keys.clear();
    }
    let mut originals = ORIGINALS.get_many(tables, keys).await?.into_iter();
    let mut earlier = HashMap::<BlobHash, BlobHash>::new();
    for message in messages {
        if let Some(envelope) = message.envelope {
            let first = *earlier.entry(envelope).or_insert(message.hash);
            if message.is_upload() {
                message.hash = originals.next().flatten().unwrap_or(first);
            }
        }
    }
    Ok(())
}

/// Records the envelopes of messages that get a verdict.
pub(crate) async fn remember(
    tables: &dyn SharedTables,
    account: AccountId,
    messages: Vec<&StoredMessage>,
) -> Result<(), StoreError> {
    if messages.is_empty() {
        return Ok(());
    }
    let key = account.0.to_be_bytes().to_vec();
    let mut puts = vec![REPORTERS.put(&key, &true, expiry(RETENTION))];
    for message in messages {
        if let Some(envelope) = message.envelope {
            let key = envelope_key(account, envelope);
            puts.push(ORIGINALS.put(&key, &message.hash, expiry(RETENTION)));
        }
    }
    Change::apply_all(tables, puts).await.map(drop)
}

/// Indexes an account's Junk folders, unless they are unchanged.
pub(crate) async fn index_junk(
    state: &TrainerState,
    account: AccountId,
    folders: &[MailboxId],
) -> Result<Arc<JunkIndex>, StoreError> {
    let mut locations = Vec::new();
    for &mailbox in folders {
        let uids = state.store.uids(account, mailbox).await?.unwrap_or_default();
        locations.extend(uids.iter().rev().take(JUNK_COMPARED_MAX).map(|uid| (mailbox, uid)));
    }
    locations.sort_unstable();
    if let Some(known) = state.junk_indexes.get(&account).filter(|it| it.locations == locations) {
        return Ok(known);
    }
    let mut found = find_messages(&*state.store, account, &locations).await?;
    found.retain(|_, message| !message.is_upload());
    let delivered = found.values().filter_map(|message| message.envelope).collect();
    let index = Arc::new(JunkIndex { locations, delivered });
    state.junk_indexes.insert(account, Arc::clone(&index));
    Ok(index)
}

/// Records delivered messages that are about to be expunged from Junk.
pub(crate) async fn remember_discarded(
    tables: &dyn SharedTables,
    account: AccountId,
    messages: Vec<&StoredMessage>,
) -> Result<(), StoreError> {
    let mut puts = Vec::new();
    for message in messages {
        if let Some(envelope) = message.envelope.filter(|_| !message.is_upload()) {
            let (key, row) =
                (step_key(account, envelope, b'd'), (message.hash, message.prefix.clone()));
            puts.push(DISCARDED.put(&key, &row, expiry(STEP_RETENTION)));
        }
    }
    if puts.is_empty() {
        return Ok(());
    }
    puts.push(REPORTERS.put(&account.0.to_be_bytes(), &true, expiry(RETENTION)));
    Change::apply_all(tables, puts).await.map(drop)
}

/// True if an upload, or a deletion in Junk, completes a move out of Junk. An upload then gets the
/// digest and prefix of its original.
pub(crate) async fn completes_move(
    tables: &dyn SharedTables,
    account: AccountId,
    in_junk: &JunkIndex,
    message: &mut StoredMessage,
) -> Result<bool, StoreError> {
    let Some(envelope) = message.envelope else { return Ok(false) };
    let [discarded, copied] = (*b"dc").map(|step| step_key(account, envelope, step));
    if !message.is_upload() {
        return Ok(COPIED.get(tables, &copied).await?.is_some());
    }
    if let Some(original) = DISCARDED.get(tables, &discarded).await? {
        (message.hash, message.prefix) = original;
        return Ok(true);
    }
    if in_junk.delivered.contains(&envelope) {
        Change::apply_all(tables, vec![COPIED.put(&copied, &true, expiry(STEP_RETENTION))]).await?;
    }
    Ok(false)
}

fn step_key(account: AccountId, envelope: BlobHash, step: u8) -> Vec<u8> {
    [envelope_key(account, envelope), vec![step]].concat()
}

fn envelope_key(account: AccountId, envelope: BlobHash) -> Vec<u8> {
    [&account.0.to_be_bytes()[..], &envelope.0[..], &b"e"[..]].concat()
}
