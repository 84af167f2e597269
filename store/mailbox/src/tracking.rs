//! Tracking IDs of an account, for Sieve's `vacation` and `duplicate`.
//!
//! They are stored as deduplication keys of [`SERVER_MAILBOX_ID`], so they expire and move like any
//! other deduplication key. The first byte of an ID is its bucket. A full bucket drops the ID that
//! would expire first, which bounds an account's records without a counter.

use mailrook_kv::{KeySpace, KvError};

use crate::{
    DeduplicationKey, SERVER_MAILBOX_ID, TrackingId,
    deduplication::{self, StoredDelivery},
    field_reader::Damage,
    key::{self, account_table},
    limits::TRACKING_IDS_PER_BUCKET,
    record::DeduplicationRecord,
    scan::all_key_values,
    transaction::AccountEdit,
};

/// True if the ID is recorded and has not expired.
pub(crate) fn is_recorded(account: &AccountEdit<'_>, id: TrackingId) -> Result<bool, KvError> {
    let stored = read(account, id.0)?;
    Ok(stored.is_some_and(|stored| stored.record.expires_ms > account.now))
}

/// Records an ID, or renews it.
pub(crate) fn record(
    account: &mut AccountEdit<'_>,
    id: TrackingId,
    seconds: u32,
) -> Result<(), KvError> {
    if seconds == 0 {
        return Ok(());
    }
    if read(account, id.0)?.is_none() {
        make_room(account, id.0[0])?;
    }
    let record = DeduplicationRecord {
        uid: 1,
        expires_ms: account.now.saturating_add(i64::from(seconds) * 1000),
        transmission: None,
    };
    deduplication::store(account, SERVER_MAILBOX_ID, &DeduplicationKey(id.0), record)
}

fn read(account: &AccountEdit<'_>, id: [u8; 32]) -> Result<Option<StoredDelivery>, KvError> {
    StoredDelivery::read(account, SERVER_MAILBOX_ID, &DeduplicationKey(id))
}

fn make_room(account: &mut AccountEdit<'_>, bucket: u8) -> Result<(), KvError> {
    let mut prefix = key::mailbox_entry(account.id, account_table::DELIVERY, SERVER_MAILBOX_ID);
    prefix.push(bucket);
    let records = all_key_values(account.view.as_read_view(), KeySpace::Index, &prefix)?;
    if records.len() < TRACKING_IDS_PER_BUCKET {
        return Ok(());
    }
    let mut by_expiry = Vec::with_capacity(records.len());
    for (key, value) in records {
        let id: [u8; 32] = *key.last_chunk().ok_or(Damage("a key is truncated"))?;
        by_expiry.push((DeduplicationRecord::decode(&value)?.expires_ms, id));
    }
    if let Some((_, id)) = by_expiry.into_iter().min()
        && let Some(stored) = read(account, id)?
    {
        stored.delete(account);
    }
    Ok(())
}
