//! Size limit of the quarantine: the mail that access rules and hooks hold.
//!
//! That mail was acknowledged, so none is deleted to make room. Instead, one node measures it and
//! publishes whether it is over the limit, and the SMTP servers defer what they would add to it.

use std::time::Duration;

use futures::{
    TryStreamExt,
    future::{BoxFuture, join_all},
};
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, MailQueue, StoreError, shard::HoldReason};
use mailrook_types::ShardId;

use crate::{UNDELIVERABLE_JOB_OVERHEAD as JOB_OVERHEAD, job_pages};

/// Interval between measurements. Mail that arrives within it can exceed the limit.
pub const QUARANTINE_TICK: Duration = Duration::from_secs(10);

/// Multiple of the limit up to which the mail of logged-in users is held, so that strangers who
/// fill the quarantine do not block it.
const USER_LIMIT_FACTOR: u64 = 2;

/// Highest multiple of the limit that the quarantine exceeds. Set only while it is full.
const EXCEEDED_FACTOR: Setting<'static, u64> = Setting::new("quarantine-full", Codec::VERSIONED);

/// True if the last measurement found the quarantine over its limit.
///
/// # Errors
/// The directory cannot be reached.
pub async fn is_quarantine_full(directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
    Ok(EXCEEDED_FACTOR.get(directory).await?.is_some())
}

/// True if the quarantine has no room even for the mail of logged-in users.
///
/// # Errors
/// The directory cannot be reached.
pub async fn is_quarantine_full_for_users(
    directory: &dyn AccountDirectory,
) -> Result<bool, StoreError> {
    Ok(EXCEEDED_FACTOR.get(directory).await? == Some(USER_LIMIT_FACTOR))
}

/// Compares the cluster's quarantine with `bytes_max`, and publishes the result.
///
/// # Errors
/// Part of the cluster was unreachable. The other shards can then show that the quarantine is full,
/// but not that it has room.
pub fn measure_quarantine<'a>(
    queue: &'a dyn MailQueue,
    directory: &'a dyn AccountDirectory,
    bytes_max: u64,
) -> BoxFuture<'a, Result<(), StoreError>> {
    Box::pin(measure_quarantine_unboxed(queue, directory, bytes_max))
}

async fn measure_quarantine_unboxed(
    queue: &dyn MailQueue,
    directory: &dyn AccountDirectory,
    bytes_max: u64,
) -> Result<(), StoreError> {
    let shards = queue.shards().await?;
    let summaries = join_all(shards.iter().map(|shard| queue.summary(*shard))).await;
    let (mut upper_bound, mut occupied, mut result) = (0, Vec::new(), Ok(()));
    for (shard, summary) in shards.into_iter().zip(summaries) {
        match summary {
            Ok(summary) if summary.held == 0 => {}
            Ok(summary) => {
                upper_bound += summary.bytes + summary.held * JOB_OVERHEAD;
                occupied.push(shard);
            }
            Err(error) => result = Err(error),
        }
    }
    let mut used = 0;
    // Shards do not count holds by reason, but their totals usually make a scan unnecessary.
    if upper_bound > bytes_max {
        let scans = occupied
            .iter()
            .map(|shard| quarantined_bytes(queue, *shard, bytes_max * USER_LIMIT_FACTOR));
        for scanned in join_all(scans).await {
            match scanned {
                Ok(bytes) => used += bytes,
                Err(error) => result = Err(error),
            }
        }
    }
    let exceeded = (1..=USER_LIMIT_FACTOR).rfind(|factor| used > bytes_max * factor);
    let is_partial = result.is_err();
    let replace = |old: Option<u64>| Ok::<_, StoreError>(exceeded.max(old.filter(|_| is_partial)));
    EXCEEDED_FACTOR.update(directory, replace).await?;
    result
}

/// Sums up a shard's quarantined mail, until the sum exceeds `bytes_max`.
async fn quarantined_bytes(
    queue: &dyn MailQueue,
    shard: ShardId,
    bytes_max: u64,
) -> Result<u64, StoreError> {
    let (mut bytes, mut last_message, mut pages) = (0, None, job_pages(queue, shard, None));
    while bytes <= bytes_max
        && let Some(jobs) = pages.try_next().await?
    {
        for job in jobs {
            if job.hold.is_some_and(|hold| hold.reason == HoldReason::Rule) {
                bytes += JOB_OVERHEAD;
                // The jobs of a message are adjacent, and share its body.
                if last_message.replace(job.id.message) != Some(job.id.message) {
                    bytes += u64::from(job.size);
                }
            }
        }
    }
    Ok(bytes)
}
