//! The lease that lets only one node at a time send Web Push notifications.
//!
//! The lease is held only while a [`SenderRequest`] exists, so a cluster without subscriptions writes
//! nothing.

use std::{
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Duration,
};

use mailrook_shared_state::{
    Codec, Expiry, Lease, LeaseFormat, LeaseHolder, LeaseRow, LeaseTerms, Table, table_ids::PUSH,
};
use mailrook_store_api::{SharedTables, StoreError};
use mailrook_types::Timestamp;
use tokio::time::sleep;

use crate::jmap::account_row::random_bytes;

/// Key of the entry that exists while the cluster may have subscriptions.
const WANTED_KEY: &[u8] = b"w";

const LEASE_KEY: &[u8] = b"l";

const REQUESTS: Table<Vec<u8>> = Table::new(PUSH, Codec::BYTES);

/// Interval at which the holder renews the lease, and at which other nodes read it.
const INTERVAL: Duration = Duration::from_secs(2);

const TERMS: LeaseTerms = LeaseTerms {
    duration: Duration::from_secs(10),
    renew_interval: INTERVAL,
    stop_after: Some(Duration::from_secs(9)),
    expiry: Expiry::Observed,
};

/// One node's view of the lease.
pub(super) struct SenderLease {
    tables: Arc<dyn SharedTables>,
    lease: Lease<LeaseRow, SenderId>,
}

/// Random ID of this process. A lease value is the holder's ID, then a big-endian count of writes.
struct SenderId([u8; 8]);

/// Snapshot of the table entry that asks for a node to send push notifications. Each renewal writes
/// new random bytes.
pub(super) struct SenderRequest(Vec<u8>);

impl SenderRequest {
    /// Requests that some node send push notifications until `expires`.
    pub(super) async fn renew(
        tables: &dyn SharedTables,
        expires: Timestamp,
    ) -> Result<(), StoreError> {
        let value = random_bytes::<16>()?.to_vec();
        let put = REQUESTS.put(WANTED_KEY, &value, Some(expires));
        put.apply(tables).await
    }

    pub(super) async fn read(
        tables: &dyn SharedTables,
    ) -> Result<Option<SenderRequest>, StoreError> {
        Ok(REQUESTS.get(tables, WANTED_KEY).await?.map(SenderRequest))
    }

    /// Deletes the request for a push sender, unless it has been renewed since it was read.
    pub(super) async fn withdraw(self, tables: &dyn SharedTables) -> Result<(), StoreError> {
        let delete = REQUESTS.compare_and_delete(WANTED_KEY, self.0);
        delete.apply(tables).await.map(drop)
    }
}

impl SenderLease {
    pub(super) fn new(tables: Arc<dyn SharedTables>) -> SenderLease {
        let row = LeaseRow::new(Arc::clone(&tables), PUSH, LEASE_KEY);
        let id = SenderId(RandomState::new().hash_one(LEASE_KEY).to_be_bytes());
        let lease = Lease::new(row, id, TERMS);
        SenderLease { tables, lease }
    }

    /// Waits until this node holds the lease.
    pub(super) async fn acquire(&mut self) {
        loop {
            sleep(INTERVAL).await;
            match self.try_acquire().await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "cannot take the lease of the push sender"),
            }
        }
    }

    /// Renews the lease until it is lost or no longer needed.
    pub(super) async fn hold(&mut self) {
        let withdrawn = async {
            loop {
                sleep(INTERVAL).await;
                if let Ok(None) = SenderRequest::read(&*self.tables).await {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            () = withdrawn => {}
            () = self.lease.hold() => {}
        }
    }

    async fn try_acquire(&mut self) -> Result<bool, StoreError> {
        if SenderRequest::read(&*self.tables).await?.is_none() {
            return Ok(false);
        }
        self.lease.refresh().await?;
        self.lease.try_acquire().await
    }
}

impl LeaseFormat for SenderId {
    fn holder(&self, value: &[u8]) -> LeaseHolder {
        match value.starts_with(&self.0) {
            true => LeaseHolder::ThisNode,
            false => LeaseHolder::Other,
        }
    }

    fn claim(&self, current: Option<&[u8]>) -> Vec<u8> {
        let writes = current.and_then(<[u8]>::last_chunk);
        let writes = writes.map_or(0, |writes| u64::from_be_bytes(*writes));
        [self.0, writes.wrapping_add(1).to_be_bytes()].concat()
    }
}
