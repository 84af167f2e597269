//! Storage of a lease in a cluster-wide table.

use std::{sync::Arc, time::Duration};

use mailrook_shard::SharedTableId;
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_supervisor::lease::LeaseStore;
use mailrook_types::Timestamp;

use super::{Swap, change};

/// Table row that stores a [`Lease`](super::Lease).
pub struct LeaseRow {
    tables: Arc<dyn SharedTables>,
    table: SharedTableId,
    key: Vec<u8>,
}

impl LeaseRow {
    /// Refers to the row with this key.
    pub fn new(tables: Arc<dyn SharedTables>, table: SharedTableId, key: &[u8]) -> LeaseRow {
        let key = key.to_vec();
        LeaseRow { tables, table, key }
    }
}

impl LeaseStore for LeaseRow {
    type Error = StoreError;

    async fn read(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.tables.get(self.table, self.key.clone()).await
    }

    async fn compare_and_put(
        &self,
        expected: Option<Vec<u8>>,
        value: Vec<u8>,
        lifetime: Option<Duration>,
    ) -> Result<Result<(), Option<Vec<u8>>>, StoreError> {
        let change = if lifetime == Some(Duration::ZERO) {
            // The present time of this node may be in the future of the log.
            change::compare_and_delete(self.table, &self.key, expected)
        } else {
            let expires = lifetime.map(|lifetime| Timestamp::now().saturating_add(lifetime));
            change::compare_and_put(self.table, &self.key, expected, value, expires)
        };
        Ok(match change.apply(&*self.tables).await? {
            Swap::Written => Ok(()),
            Swap::Conflict(found) => Err(found),
        })
    }
}
