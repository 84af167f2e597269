//! Notes that spare the sweep from reading all of an account's kept mail. Most accounts have none.

use std::time::Duration;

use mailrook_shared_state::{Codec, Table, table_ids::QUOTA_SWEEP};
use mailrook_store_api::{SharedTables, StoreError, shard::KeptMessage};
use mailrook_types::{AccountId, Timestamp, Uid};
use serde::{Deserialize, Serialize};

const NOTES: Table<KeptNotes> = Table::new(QUOTA_SWEEP, Codec::JSON);

/// Lifetime of a record, so that those of removed accounts expire.
const RECORD_LIFETIME: Duration = Duration::from_secs(180 * 86_400);
/// Maximum number of sightings. Beyond that the last one is replaced, which only delays the end.
const SIGHTINGS_MAX: usize = 32;

/// Notes on one account.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct KeptNotes {
    /// Number of changes of the account's retention when all its kept mail was last read.
    pub(crate) reviewed_changes: u64,
    /// Times by which the messages up to a UID were already kept, although a wrong clock has dated
    /// them later. Both ascend.
    pub(crate) sightings: Vec<(Uid, Timestamp)>,
}

impl KeptNotes {
    pub(crate) async fn read(
        tables: &dyn SharedTables,
        account: AccountId,
    ) -> Result<KeptNotes, StoreError> {
        Ok(NOTES.get(tables, &key(account)).await?.unwrap_or_default())
    }

    pub(crate) async fn write(
        &self,
        tables: &dyn SharedTables,
        account: AccountId,
        now: Timestamp,
    ) -> Result<(), StoreError> {
        // Records expire by log time, which may still be far ahead.
        let expires = self.sightings.is_empty().then(|| now.saturating_add(RECORD_LIFETIME));
        NOTES.put(&key(account), self, expires).apply(tables).await
    }

    /// Returns the latest time at which a message can have been deleted, which is at most `now`.
    pub(crate) fn deleted_by(&mut self, message: &KeptMessage, now: Timestamp) -> Timestamp {
        if let Some((_, seen)) = self.sightings.iter().find(|(uid, _)| *uid >= message.uid) {
            return message.deleted.min(*seen);
        }
        if message.deleted > now {
            self.sightings.retain(|(_, seen)| *seen != now);
            self.sightings.truncate(SIGHTINGS_MAX - 1);
            self.sightings.push((message.uid, now));
        }
        message.deleted.min(now)
    }
}

fn key(account: AccountId) -> Vec<u8> {
    [&b"kept"[..], &account.0.to_be_bytes()[..]].concat()
}
