//! Access to the cluster-wide table of migrations.
//!
//! | key | value |
//! |---|---|
//! | `m` account | [`Migration`] |
//! | `f` account | [`Findings`] |
//! | `l` | the lease of the node that runs the migrations |
//!
//! Each value is a version byte, then postcard.

use std::{sync::Arc, time::Duration};

use mailrook_store_api::{
    SharedTables, StoreError,
    shard::{SharedTableOp, SharedTableReply},
    table_ids::MIGRATIONS,
};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::record::{Findings, Migration};

/// Time for which an ended migration is still listed.
const ENDED_RETENTION: Duration = Duration::from_secs(30 * 86_400);

/// Maximum compare-and-swap attempts per write. A record has only two writers: its job, and an
/// administrator.
const CONFLICTS_MAX: u32 = 20;

const RECORD: u8 = b'm';
const FINDINGS: u8 = b'f';

/// Versions of a stored value.
#[derive(Serialize, Deserialize)]
enum Versioned<T> {
    V0(T),
}

pub(crate) fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    mailrook_kv::encode(&Versioned::V0(value))
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, StoreError> {
    match mailrook_kv::decode(bytes) {
        Ok(Versioned::V0(value)) => Ok(value),
        Err(error) => Err(StoreError::Internal(error.to_string())),
    }
}

/// The table of migrations.
pub(crate) struct MigrationTable(pub Arc<dyn SharedTables>);

impl MigrationTable {
    pub async fn get(&self, account: AccountId) -> Result<Option<Migration>, StoreError> {
        let stored = self.0.get(MIGRATIONS, key(RECORD, account)).await?;
        stored.as_deref().map(decode).transpose()
    }

    /// Reads all records. An unreadable one is logged, and does not hide the others.
    pub async fn all(&self) -> Result<Vec<Migration>, StoreError> {
        let entries = self.0.scan(MIGRATIONS, vec![RECORD], u32::MAX).await?;
        let read = |(key, value): (Vec<u8>, Vec<u8>)| {
            let log = |error: &StoreError| tracing::error!(?key, %error, "cannot read a migration");
            decode(&value).inspect_err(log).ok()
        };
        Ok(entries.into_iter().filter_map(read).collect())
    }

    /// Replaces a record by compare-and-swap, and returns the new one. `change` may be called
    /// several times.
    pub async fn update<E: From<StoreError>>(
        &self,
        account: AccountId,
        change: impl Fn(Option<Migration>) -> Result<Migration, E>,
    ) -> Result<Migration, E> {
        let key = key(RECORD, account);
        let mut stored = self.0.get(MIGRATIONS, key.clone()).await?;
        for _ in 0..CONFLICTS_MAX {
            let before: Option<Migration> = stored.as_deref().map(decode).transpose()?;
            let revision = before.as_ref().map_or(0, |before| before.revision) + 1;
            let record = Migration {
                revision,
                ..change(before)?
            };
            let expires = expiry(&record).filter(|_| record.has_ended());
            match self.swap(&key, stored, encode(&record), expires).await? {
                Ok(()) => return Ok(record),
                Err(found) => stored = found,
            }
        }
        Err(StoreError::Unavailable(
            "cannot update the migration's record: too many concurrent changes".to_owned(),
        )
        .into())
    }

    /// Writes `value` if the entry equals `expected`. Otherwise returns the current entry.
    pub async fn swap(
        &self,
        key: &[u8],
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
        expires: Option<Timestamp>,
    ) -> Result<Result<(), Option<Vec<u8>>>, StoreError> {
        let op = SharedTableOp::CompareAndPut {
            expected,
            value,
            expires,
        };
        let mut replies = self.0.update(vec![(MIGRATIONS, key.to_vec(), op)]).await?;
        match replies.pop() {
            Some(SharedTableReply::Done(_)) => Ok(Ok(())),
            Some(SharedTableReply::Mismatch(found)) => Ok(Err(found)),
            other => Err(mailrook_store_api::unexpected_reply(&other)),
        }
    }

    pub async fn findings(&self, record: &Migration) -> Result<Findings, StoreError> {
        if !record.has_findings {
            return Ok(Findings::default());
        }
        let key = key(FINDINGS, record.account);
        let stored = self.0.get(MIGRATIONS, key).await?;
        stored.map_or(Ok(Findings::default()), |stored| decode(&stored))
    }

    /// Stores a migration's failures and notes. In its final phase, they expire with its record.
    pub async fn put_findings(
        &self,
        record: &Migration,
        findings: &Findings,
    ) -> Result<(), StoreError> {
        let put = SharedTableOp::Put {
            value: encode(findings),
            expires: expiry(record),
        };
        let change = (MIGRATIONS, key(FINDINGS, record.account), put);
        self.0.update(vec![change]).await.map(drop)
    }

    /// Deletes the findings, then the record.
    pub async fn remove(&self, account: AccountId) -> Result<(), StoreError> {
        for kind in [FINDINGS, RECORD] {
            let change = (MIGRATIONS, key(kind, account), SharedTableOp::Delete);
            self.0.update(vec![change]).await?;
        }
        Ok(())
    }
}

fn key(kind: u8, account: AccountId) -> Vec<u8> {
    [&[kind][..], &account.0.to_be_bytes()].concat()
}

/// Returns the expiry time of an ended migration's record. It does not expire if a forced rollback
/// has left mail behind.
fn expiry(record: &Migration) -> Option<Timestamp> {
    let expires = record.phase.is_final() && !record.has_leftovers();
    expires.then(|| Timestamp::now().saturating_add(ENDED_RETENTION))
}
