//! Entries of the cluster-wide tables that hold a short list for one account, and change atomically.

use mailrook_kv::Versioned;
use mailrook_store_api::{
    SharedTables, StoreError,
    shard::{SharedTableId, SharedTableOp, SharedTableReply},
    unexpected_reply,
};
use mailrook_types::{AccountId, Timestamp};
use serde::{Serialize, de::DeserializeOwned};

/// Maximum attempts to change a row. Each failure means that another change has succeeded.
const ATTEMPTS_MAX: usize = 64;

/// Per-account value in a cluster-wide table. A missing entry reads as the default value.
pub(super) trait AccountRow: Default + Serialize + DeserializeOwned + Send {
    /// Cluster-wide table that stores these values.
    const TABLE: SharedTableId;
    /// First byte of the table keys for this type of value.
    const PREFIX: u8;

    /// Removes the items that have expired.
    fn prune(&mut self, now: Timestamp);

    /// Time at which the last item expires; `None` if there are no items.
    fn expires(&self) -> Option<Timestamp>;
}

/// Returns the key of an account's entry.
pub(super) fn account_key(prefix: u8, account: AccountId) -> Vec<u8> {
    [[prefix].as_slice(), &account.0.to_be_bytes()].concat()
}

/// Reads an account's row.
pub(super) async fn read<R: AccountRow>(
    tables: &dyn SharedTables,
    account: AccountId,
) -> Result<R, StoreError> {
    let stored = tables
        .get(R::TABLE, account_key(R::PREFIX, account))
        .await?;
    decode(stored.as_deref())
}

/// Changes an account's row, and returns the result of `change`, which may run several times.
pub(super) async fn update<R: AccountRow, T>(
    tables: &dyn SharedTables,
    account: AccountId,
    mut change: impl FnMut(&mut R) -> T,
) -> Result<T, StoreError> {
    let key = account_key(R::PREFIX, account);
    let mut stored = tables.get(R::TABLE, key.clone()).await?;
    for _ in 0..ATTEMPTS_MAX {
        let mut row: R = decode(stored.as_deref())?;
        let before = encode(&row);
        let result = change(&mut row);
        let value = encode(&row);
        if value == before {
            return Ok(result);
        }
        let put = SharedTableOp::CompareAndPut {
            expected: stored,
            value,
            expires: Some(row.expires().unwrap_or_else(Timestamp::now)),
        };
        match tables
            .update(vec![(R::TABLE, key.clone(), put)])
            .await?
            .pop()
        {
            Some(SharedTableReply::Done(_)) => return Ok(result),
            Some(SharedTableReply::Mismatch(found)) => stored = found,
            other => return Err(unexpected_reply(&other)),
        }
    }
    let text = "too many concurrent changes of one table entry";
    Err(StoreError::Unavailable(text.to_owned()))
}

/// Returns random bytes for a secret.
pub(super) fn random_bytes<const N: usize>() -> Result<[u8; N], StoreError> {
    let mut bytes = [0; N];
    let failed = |error| StoreError::Internal(format!("cannot generate random bytes: {error}"));
    getrandom::fill(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

pub(super) fn encode<R: AccountRow>(row: &R) -> Vec<u8> {
    mailrook_kv::encode(&Versioned::V1(row))
}

fn decode<R: AccountRow>(stored: Option<&[u8]>) -> Result<R, StoreError> {
    let Some(stored) = stored else {
        return Ok(R::default());
    };
    let decoded = mailrook_kv::decode::<Versioned<R>>(stored);
    let Versioned::V1(mut row) =
        decoded.map_err(|error| StoreError::Internal(error.to_string()))?;
    row.prune(Timestamp::now());
    Ok(row)
}
