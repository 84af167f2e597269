//! Confirms deliveries from the queue, so that mailboxes can drop the deduplication key of a
//! transmission.
//!
//! The submitting client may have missed the `250` and retry with the same bytes, which must not be
//! delivered twice. Once the client has received the `250`, the same bytes are a new message. If
//! this process exits before it knows which case applies, identical messages are treated as retries
//! for a week.

use std::{sync::Arc, time::Duration};

use mailrook_pacing::Backoff;
use mailrook_shared_state::{Codec, Table, table_ids};
use mailrook_store_api::{
    Mailstore, SharedTables,
    shard::{
        DeduplicationKey, DeliveryAckConfirmation, transmissions::has_unconfirmed_transmissions,
    },
};
use tokio::time::{sleep, timeout};

use crate::JobLease;

/// Records that the shards write and encode.
const TRANSMISSIONS: Table<Vec<u8>> = Table::new(table_ids::TRANSMISSIONS, Codec::BYTES);

/// Timeout for a job's result to be stored, which normally takes seconds or a leader election.
/// After it, the runner is assumed to be gone.
const REPORT_TIMEOUT: Duration = Duration::from_secs(600);

/// Number of times to check whether the submitting client has received its `250`, as shown by its
/// next command. The checks are 1, 2, 4 … seconds apart, two minutes in total.
pub(crate) const ACKNOWLEDGEMENT_CHECKS: u32 = 7;
const CHECK_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(64));

/// Removes the deduplication key of these deliveries once the queue has stored the result and the
/// client has received its `250`. Without `tables`, there is no way to check what the client
/// received.
pub(crate) async fn confirm_deliveries(
    delivered: Vec<DeliveryAckConfirmation>,
    key: DeduplicationKey,
    lease: Arc<JobLease>,
    tables: Option<Arc<dyn SharedTables>>,
    mailstore: Arc<dyn Mailstore>,
) {
    if delivered.is_empty() || timeout(REPORT_TIMEOUT, lease.wait_until_finished()).await.is_err() {
        return;
    }
    if let Some(tables) = tables
        && !is_acknowledged(&*tables, key).await
    {
        return;
    }
    if let Err(error) = mailstore.confirm_delivery_acks(delivered).await {
        tracing::debug!(%error, "cannot remove the deduplication keys of mail delivered from the queue");
    }
}

async fn is_acknowledged(tables: &dyn SharedTables, key: DeduplicationKey) -> bool {
    for look in 0..ACKNOWLEDGEMENT_CHECKS {
        match TRANSMISSIONS.get(tables, &key.0).await {
            Ok(None) => return true,
            Ok(Some(value)) => match has_unconfirmed_transmissions(&value) {
                Ok(false) => return true,
                Ok(true) => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot read the deduplication records of a queued message")
                }
            },
            Err(error) => {
                tracing::debug!(%error, "cannot check whether the client received the acknowledgement")
            }
        }
        sleep(CHECK_BACKOFF.delay(look)).await;
    }
    false
}
