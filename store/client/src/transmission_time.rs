//! Log time at which a transmission began. A shard needs it to distinguish a delayed duplicate from
//! a new message.

use std::time::Duration;

use mailrook_store_api::{StoreError, TransmissionBegin};
use mailrook_types::{ShardId, Timestamp};
use tokio::time::Instant;

use crate::StoreClient;

/// Maximum number of attempts to read a shard's clock with low latency.
const READINGS_MAX: usize = 3;

/// Maximum latency at which a clock reading is accurate enough: clients wait longer than this
/// before they retransmit a message.
const QUICK_ANSWER_MAX: Duration = Duration::from_millis(250);

impl StoreClient {
    /// Log time at which a transmission began, by the clock of a shard's leader.
    pub(crate) async fn log_time_of(
        &self,
        begun: TransmissionBegin,
        shard: ShardId,
    ) -> Result<Timestamp, StoreError> {
        let mut earliest = Timestamp(i64::MAX);
        for _ in 0..READINGS_MAX {
            let (asked, elapsed) = (Instant::now(), begun.elapsed());
            let now = self.inner.groups.log_time(shard).await?;
            // The estimate is late by at most the request's latency, and never early.
            earliest = earliest.min(TransmissionBegin::log_time(elapsed, now));
            if asked.elapsed() < QUICK_ANSWER_MAX {
                break;
            }
        }
        Ok(earliest)
    }
}
