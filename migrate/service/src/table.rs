//! Access to the cluster-wide table of migrations.
//!
//! | key | value |
//! |---|---|
//! | `m` account | [`Migration`] |
//! | `f` account | [`Findings`] |
//! | `e` account | [`Exceptions`], unless there are none |
//! | `s` account | [`Sharing`], unless the account shares nothing |
//! | `l` | the lease of the node that runs the migrations |
//!
//! Each value is a version byte, then postcard.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use mailrook_migrate_sync::Exceptions;
use mailrook_shared_state::{Codec, Edit, Scan, Table, table_ids::MIGRATIONS};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::{AccountId, Timestamp};

use crate::{
    record::{Findings, Migration},
    sharing::Sharing,
};

/// Time for which an ended migration is still listed.
const ENDED_RETENTION: Duration = Duration::from_secs(30 * 86_400);

const RECORD: u8 = b'm';
const FINDINGS: u8 = b'f';
const EXCEPTIONS: u8 = b'e';
const SHARING: u8 = b's';

pub(crate) const RECORD_ROWS: Table<Migration> = Table::new(MIGRATIONS, Codec::VERSIONED);
pub(crate) const FINDINGS_ROWS: Table<Findings> = Table::new(MIGRATIONS, Codec::VERSIONED);
pub(crate) const EXCEPTIONS_ROWS: Table<Exceptions> = Table::new(MIGRATIONS, Codec::VERSIONED);
pub(crate) const SHARING_ROWS: Table<Sharing> = Table::new(MIGRATIONS, Codec::VERSIONED);

/// The table of migrations.
pub(crate) struct MigrationTable(pub Arc<dyn SharedTables>);

impl MigrationTable {
    pub async fn get(&self, account: AccountId) -> Result<Option<Migration>, StoreError> {
        RECORD_ROWS.get(&*self.0, &key(RECORD, account)).await
    }

    /// Reads all records. An unreadable one is logged, and does not hide the others.
    pub async fn all(&self) -> Result<Vec<Migration>, StoreError> {
        let scan = RECORD_ROWS.scan(&*self.0, &[RECORD], u32::MAX).await?;
        Ok(readable(scan))
    }

    /// Reads at most `limit` records, by descending account ID. Also returns the cursor to pass as
    /// `after` for the next page, unless this is the last.
    pub async fn page(
        &self,
        after: Option<Vec<u8>>,
        limit: u32,
    ) -> Result<(Vec<Migration>, Option<Vec<u8>>), StoreError> {
        let (first, end) = (vec![RECORD], vec![RECORD + 1]);
        let keys = first.clone()..after.unwrap_or_else(|| end.clone()).clamp(first, end);
        let (scan, next) = RECORD_ROWS.scan_descending(&*self.0, keys, limit).await?;
        Ok((readable(scan), next))
    }

    /// Replaces a record by compare-and-swap, and returns the new one. `change` may be called
    /// several times.
    pub async fn update<E: From<StoreError>>(
        &self,
        account: AccountId,
        change: impl Fn(Option<Migration>) -> Result<Migration, E>,
    ) -> Result<Migration, E> {
        let edit = move |before: Option<Migration>| {
            let revision = before.as_ref().map_or(0, |before| before.revision) + 1;
            let record = Migration { revision, ..change(before)? };
            let expires = expiry(&record).filter(|_| record.has_ended());
            Ok((Edit::Put(record.clone(), expires), record))
        };
        let key = key(RECORD, account);
        RECORD_ROWS.try_update(&*self.0, &key, edit).await
    }

    pub async fn findings(&self, record: &Migration) -> Result<Findings, StoreError> {
        if !record.has_findings {
            return Ok(Findings::default());
        }
        let key = key(FINDINGS, record.account);
        Ok(FINDINGS_ROWS.get(&*self.0, &key).await?.unwrap_or_default())
    }

    /// Stores a migration's failures and notes. In its final phase, they expire with its record.
    pub async fn put_findings(
        &self,
        record: &Migration,
        findings: &Findings,
    ) -> Result<(), StoreError> {
        let put = FINDINGS_ROWS.put(&key(FINDINGS, record.account), findings, expiry(record));
        put.apply(&*self.0).await
    }

    pub async fn exceptions(&self, account: AccountId) -> Result<Exceptions, StoreError> {
        let key = key(EXCEPTIONS, account);
        Ok(EXCEPTIONS_ROWS.get(&*self.0, &key).await?.unwrap_or_default())
    }

    /// Changes the exceptions by compare-and-swap. `change` may be called several times.
    pub async fn update_exceptions<E: From<StoreError>>(
        &self,
        account: AccountId,
        change: impl Fn(Exceptions) -> Result<Exceptions, E>,
    ) -> Result<(), E> {
        let edit = move |before: Option<Exceptions>| -> Result<(Edit<Exceptions>, ()), E> {
            let before = before.unwrap_or_default();
            let edit = match change(before.clone())? {
                after if after == before => Edit::Keep,
                after if after == Exceptions::default() => Edit::Delete,
                after => Edit::Put(after, None),
            };
            Ok((edit, ()))
        };
        let key = key(EXCEPTIONS, account);
        EXCEPTIONS_ROWS.try_update(&*self.0, &key, edit).await
    }

    pub async fn clear_exceptions(&self, account: AccountId) -> Result<(), StoreError> {
        self.update_exceptions(account, |_| Ok(Exceptions::default())).await
    }

    pub async fn all_exceptions(&self) -> Result<BTreeMap<AccountId, Exceptions>, StoreError> {
        let scan = EXCEPTIONS_ROWS.scan(&*self.0, &[EXCEPTIONS], u32::MAX).await?;
        Ok(by_account(scan))
    }

    pub async fn all_sharing(&self) -> Result<BTreeMap<AccountId, Sharing>, StoreError> {
        let scan = SHARING_ROWS.scan(&*self.0, &[SHARING], u32::MAX).await?;
        Ok(by_account(scan))
    }

    pub async fn sharing(&self, account: AccountId) -> Result<Sharing, StoreError> {
        let key = key(SHARING, account);
        Ok(SHARING_ROWS.get(&*self.0, &key).await?.unwrap_or_default())
    }

    /// Stores an account's sharing, if it has changed.
    pub async fn put_sharing(
        &self,
        account: AccountId,
        sharing: Sharing,
    ) -> Result<(), StoreError> {
        let key = key(SHARING, account);
        if self.sharing(account).await? == sharing {
            Ok(())
        } else if sharing == Sharing::default() {
            SHARING_ROWS.delete(&key).apply(&*self.0).await
        } else {
            SHARING_ROWS.put(&key, &sharing, None).apply(&*self.0).await
        }
    }

    /// Deletes all rows of an account, the record last.
    pub async fn remove(&self, account: AccountId) -> Result<(), StoreError> {
        self.clear_exceptions(account).await?;
        self.put_sharing(account, Sharing::default()).await?;
        let findings = FINDINGS_ROWS.delete(&key(FINDINGS, account));
        findings.apply(&*self.0).await?;
        let record = RECORD_ROWS.delete(&key(RECORD, account));
        record.apply(&*self.0).await
    }
}

fn readable(scan: Scan<Migration>) -> Vec<Migration> {
    for (key, error) in scan.undecodable {
        tracing::error!(?key, %error, "cannot read a migration");
    }
    scan.rows.into_iter().map(|(_, record)| record).collect()
}

fn by_account<T>(scan: Scan<T>) -> BTreeMap<AccountId, T> {
    let entry =
        |(key, row): (Vec<u8>, T)| Some((AccountId(u64::from_be_bytes(*key.last_chunk()?)), row));
    scan.rows.into_iter().filter_map(entry).collect()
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
