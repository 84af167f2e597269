//! Recognises a message that was judged, or in Junk, when a client uploads it again.
//!
//! Synchronisers such as mbsync move a message by APPEND and EXPUNGE. The upload has more header
//! fields, and so another digest, but the same envelope. Either step may come first.

use std::{collections::HashMap, time::Duration};

use mailrook_shared_state::{Change, Codec, Table, table_ids};
use mailrook_store_api::{Mailstore, SharedTables, StoreError};
use mailrook_types::{AccountId, BlobHash};

use crate::{
    mailbox_role::{MailboxRole, MailboxRoles},
    rows::{RETENTION, expiry},
    stored_message::{Location, StoredMessage},
};

/// Digest under which a verdict is recorded, keyed by [`envelope_key`].
const ORIGINALS: Table<BlobHash> =
    Table::new(table_ids::SPAM_VERDICTS, Codec::VERSIONED).discarding_undecodable();

/// Digest and prefix of a delivered message that was deleted in Junk, keyed by [`discarded_key`].
const DISCARDED: Table<(BlobHash, Vec<u8>)> =
    Table::new(table_ids::SPAM_VERDICTS, Codec::VERSIONED).discarding_undecodable();

/// Time for which a deletion in Junk waits for its upload, which an interruption may delay.
const DISCARDED_RETENTION: Duration = Duration::from_secs(24 * 3600);

/// Newest messages of a Junk folder with which uploads are compared.
const JUNK_COMPARED_MAX: usize = 500;

/// Accounts with verdicts or deletions in Junk, keyed by their ID. Uploads of other accounts are
/// examined only if Junk holds mail.
const REPORTERS: Table<bool> =
    Table::new(table_ids::SPAM_VERDICTS, Codec::VERSIONED).discarding_undecodable();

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
    let mut reads = Vec::new();
    for message in &messages {
        let envelope = message.envelope.filter(|_| message.is_upload());
        reads.push(async move {
            match envelope {
                Some(envelope) => {
                    let key = envelope_key(account, envelope);
                    ORIGINALS.get(tables, &key).await
                }
                None => Ok(None),
            }
        });
    }
    let originals = futures::future::try_join_all(reads).await?;
    let mut earlier = HashMap::<BlobHash, BlobHash>::new();
    for (message, original) in messages.into_iter().zip(originals) {
        if let Some(envelope) = message.envelope {
            let first = *earlier.entry(envelope).or_insert(message.hash);
            if message.is_upload() {
                message.hash = original.unwrap_or(first);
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

/// Lists the newest messages of an account's Junk folders.
pub(crate) async fn newest_in_junk(
    store: &dyn Mailstore,
    account: AccountId,
    roles: &MailboxRoles,
) -> Result<Vec<Location>, StoreError> {
    let mut locations = Vec::new();
    for (&mailbox, _) in roles.iter().filter(|(_, role)| **role == MailboxRole::Junk) {
        let uids = store.uids(account, mailbox).await?.unwrap_or_default();
        locations.extend(uids.iter().rev().take(JUNK_COMPARED_MAX).map(|uid| (mailbox, uid)));
    }
    Ok(locations)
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
                (discarded_key(account, envelope), (message.hash, message.prefix.clone()));
            puts.push(DISCARDED.put(&key, &row, expiry(DISCARDED_RETENTION)));
        }
    }
    if puts.is_empty() {
        return Ok(());
    }
    puts.push(REPORTERS.put(&account.0.to_be_bytes(), &true, expiry(RETENTION)));
    Change::apply_all(tables, puts).await.map(drop)
}

/// Gives an upload the digest and prefix of its delivered original in Junk. Returns false if it has
/// none.
pub(crate) async fn match_junk(
    tables: &dyn SharedTables,
    account: AccountId,
    in_junk: &HashMap<Location, StoredMessage>,
    upload: &mut StoredMessage,
) -> Result<bool, StoreError> {
    let Some(envelope) = upload.envelope else { return Ok(false) };
    let present = in_junk.values().find(|one| one.envelope == upload.envelope && !one.is_upload());
    let original = match present {
        Some(present) => Some((present.hash, present.prefix.clone())),
        None => DISCARDED.get(tables, &discarded_key(account, envelope)).await?,
    };
    let Some(original) = original else { return Ok(false) };
    (upload.hash, upload.prefix) = original;
    Ok(true)
}

fn discarded_key(account: AccountId, envelope: BlobHash) -> Vec<u8> {
    [envelope_key(account, envelope), b"d".to_vec()].concat()
}

fn envelope_key(account: AccountId, envelope: BlobHash) -> Vec<u8> {
    [&account.0.to_be_bytes()[..], &envelope.0[..], &b"e"[..]].concat()
}
