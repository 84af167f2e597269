//! The lease that lets only one node at a time send Web Push notifications.
//!
//! The holder regularly replaces the entry with new random bytes. Another node takes over when it
//! has seen the same value for [`LEASE`] on its own clock, so clocks are never compared. The lease
//! is held only while a [`SenderRequest`] exists, so a cluster without subscriptions writes nothing.

use std::{sync::Arc, time::Duration};

use mailrook_store_api::{
    SharedTables, StoreError,
    shard::{SharedTableOp, SharedTableReply},
    table_ids::PUSH,
};
use mailrook_types::Timestamp;
use tokio::time::{Instant, sleep, timeout_at};

use crate::jmap::account_row::random_bytes;

/// Key of the entry that exists while the cluster may have subscriptions.
const WANTED_KEY: &[u8] = b"w";

const LEASE_KEY: &[u8] = b"l";

/// Time after which a holder that has not renewed the lease is replaced.
const LEASE: Duration = Duration::from_secs(10);

/// Time after which a holder that cannot renew the lease stops sending. Shorter than [`LEASE`].
const HELD_FOR: Duration = Duration::from_secs(9);

/// Interval at which the holder renews the lease, and at which other nodes read it.
const INTERVAL: Duration = Duration::from_secs(2);

/// One node's view of the lease.
pub(super) struct SenderLease {
    tables: Arc<dyn SharedTables>,
    /// Value of the lease entry as this node last read or wrote it.
    value: Option<Vec<u8>>,
    /// Time at which this node first read `value`, or began to write it.
    since: Instant,
}

/// Snapshot of the table entry that asks for a node to send push notifications. Each renewal writes
/// new random bytes.
pub(super) struct SenderRequest(Vec<u8>);

impl SenderRequest {
    /// Requests that some node send push notifications until `expires`.
    pub(super) async fn renew(
        tables: &dyn SharedTables,
        expires: Timestamp,
    ) -> Result<(), StoreError> {
        let put = SharedTableOp::Put {
            value: random_bytes::<16>()?.to_vec(),
            expires: Some(expires),
        };
        tables
            .update(vec![(PUSH, WANTED_KEY.to_vec(), put)])
            .await?;
        Ok(())
    }

    pub(super) async fn read(
        tables: &dyn SharedTables,
    ) -> Result<Option<SenderRequest>, StoreError> {
        let value = tables.get(PUSH, WANTED_KEY.to_vec()).await?;
        Ok(value.map(SenderRequest))
    }

    /// Deletes the request for a push sender, unless it has been renewed since it was read.
    pub(super) async fn withdraw(self, tables: &dyn SharedTables) -> Result<(), StoreError> {
        // An entry that has already expired is not written.
        let delete = SharedTableOp::CompareAndPut {
            expected: Some(self.0),
            value: Vec::new(),
            expires: Some(Timestamp(0)),
        };
        tables
            .update(vec![(PUSH, WANTED_KEY.to_vec(), delete)])
            .await?;
        Ok(())
    }
}

impl SenderLease {
    pub(super) fn new(tables: Arc<dyn SharedTables>) -> SenderLease {
        SenderLease {
            tables,
            value: None,
            since: Instant::now(),
        }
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
        loop {
            let deadline = self.since + HELD_FOR;
            let renewing = async {
                sleep(INTERVAL).await;
                Ok::<_, StoreError>(self.is_wanted().await? && self.write().await?)
            };
            if !matches!(timeout_at(deadline, renewing).await, Ok(Ok(true))) {
                return;
            }
        }
    }

    async fn try_acquire(&mut self) -> Result<bool, StoreError> {
        if !self.is_wanted().await? {
            return Ok(false);
        }
        let value = self.tables.get(PUSH, LEASE_KEY.to_vec()).await?;
        if value != self.value {
            (self.value, self.since) = (value, Instant::now());
        }
        let is_free = self.value.is_none() || self.since.elapsed() >= LEASE;
        Ok(is_free && self.write().await?)
    }

    async fn is_wanted(&self) -> Result<bool, StoreError> {
        Ok(SenderRequest::read(&*self.tables).await?.is_some())
    }

    /// Replaces the lease entry, provided that it still has the value that this node last saw.
    async fn write(&mut self) -> Result<bool, StoreError> {
        let (value, began) = (random_bytes::<16>()?.to_vec(), Instant::now());
        let swap = SharedTableOp::CompareAndPut {
            expected: self.value.clone(),
            value: value.clone(),
            expires: None,
        };
        let replies = self
            .tables
            .update(vec![(PUSH, LEASE_KEY.to_vec(), swap)])
            .await?;
        let is_written = matches!(replies.as_slice(), [SharedTableReply::Done(_)]);
        if is_written {
            (self.value, self.since) = (Some(value), began);
        }
        Ok(is_written)
    }
}
