//! Recognises a judged message when a client uploads it again.
//!
//! Synchronisers such as mbsync move a message by APPEND and EXPUNGE. The upload has more header
//! fields, and so another digest, but the same envelope.

use std::collections::HashMap;

use mailrook_shared_state::{Change, Codec, Table, table_ids};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{AccountId, BlobHash};

use crate::{
    rows::{RETENTION, expiry},
    stored_message::StoredMessage,
};

/// Digest under which a verdict is recorded, keyed by [`envelope_key`].
const ORIGINALS: Table<BlobHash> =
    Table::new(table_ids::SPAM_VERDICTS, Codec::VERSIONED).discarding_undecodable();

/// Accounts with verdicts, keyed by their ID. Uploads of other accounts are not examined.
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

fn envelope_key(account: AccountId, envelope: BlobHash) -> Vec<u8> {
    [&account.0.to_be_bytes()[..], &envelope.0[..], &b"e"[..]].concat()
}
