//! Reads of the queue across shards, of which some may not respond.

use std::time::Duration;

use futures::{
    StreamExt,
    future::join_all,
    stream::{BoxStream, try_unfold},
};
use mailrook_admin_types::UnreachedShard;
use mailrook_store_api::{
    MailQueue, StoreError,
    shard::{
        DeliveryJobInfo, DeliveryJobState, QueueSummary, UndeliverableTotals,
        limits::JOBS_LISTED_MAX,
    },
};
use mailrook_types::{Domain, ShardId, Timestamp};
use tokio::time::{Instant, timeout, timeout_at};

/// Timeout for a shard's summary, the same as for requests to another node.
const SUMMARY_WITHIN: Duration = Duration::from_secs(2);
/// Time for counting a shard's scheduled jobs, which delays `status` and metrics if the shard hangs.
const SCHEDULED_WITHIN: Duration = Duration::from_secs(1);

/// Queue summaries collected from the shards.
#[derive(Debug, Default)]
pub struct ShardQueueSummaries {
    /// Summaries of the shards that responded.
    pub shards: Vec<(ShardId, QueueSummary)>,
    /// Shards that did not respond.
    pub unreached: Vec<UnreachedShard>,
    /// Number of jobs that [`separate_scheduled`](Self::separate_scheduled) found.
    pub scheduled: u64,
}

impl ShardQueueSummaries {
    /// Queries all shards concurrently.
    pub async fn of_all(queue: &dyn MailQueue) -> ShardQueueSummaries {
        match with_timeout(queue.shards()).await {
            Ok(shards) => ShardQueueSummaries::of(queue, shards).await,
            Err(why) => ShardQueueSummaries {
                unreached: vec![UnreachedShard { shard: None, why }],
                ..ShardQueueSummaries::default()
            },
        }
    }

    /// Queries these shards concurrently.
    pub async fn of(queue: &dyn MailQueue, shards: Vec<ShardId>) -> ShardQueueSummaries {
        let asked = shards.iter().map(|shard| with_timeout(queue.summary(*shard)));
        let mut all = ShardQueueSummaries::default();
        for (shard, answer) in shards.iter().zip(join_all(asked).await) {
            match answer {
                Ok(summary) => all.shards.push((*shard, summary)),
                Err(why) => all.unreached.push(UnreachedShard { shard: Some(shard.0), why }),
            }
        }
        all
    }

    /// Counts the jobs that are scheduled for later, and leaves them out of each shard's `oldest`.
    ///
    /// Shards have no counter for them, so this reads the oldest jobs: up to the first page with
    /// other mail or, if `reads_all`, as many as time allows.
    pub async fn separate_scheduled(mut self, queue: &dyn MailQueue, reads_all: bool) -> Self {
        let waiting = self.shards.iter_mut().filter(|(_, summary)| summary.jobs > summary.held);
        let counts =
            waiting.map(|(shard, summary)| count_scheduled(queue, *shard, summary, reads_all));
        self.scheduled = join_all(counts).await.into_iter().sum();
        self
    }
}

/// Counts a shard's scheduled jobs, and corrects the summary's `oldest`.
async fn count_scheduled(
    queue: &dyn MailQueue,
    shard: ShardId,
    summary: &mut QueueSummary,
    reads_all: bool,
) -> u64 {
    let (mut scheduled, mut oldest, mut after) = (0, None, None);
    let (now, deadline) = (Timestamp::now(), Instant::now() + SCHEDULED_WITHIN);
    while Instant::now() < deadline
        && let Ok(Ok((jobs, next))) =
            timeout_at(deadline, queue.list_jobs(shard, after, None, JOBS_LISTED_MAX)).await
    {
        let (later, due): (Vec<_>, Vec<_>) = jobs.iter().partition(|job| is_scheduled(job, now));
        scheduled += later.len() as u64;
        oldest = due.iter().map(|job| job.received).chain(oldest).min();
        after = next;
        if next.is_none() || (oldest.is_some() && !reads_all) {
            break;
        }
    }
    if scheduled > 0 {
        summary.oldest = oldest;
    }
    scheduled
}

/// Returns the response, or a description of the error or timeout.
pub async fn with_timeout<T>(
    call: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, String> {
    match timeout(SUMMARY_WITHIN, call).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response in {} s", SUMMARY_WITHIN.as_secs())),
    }
}

/// Reads the totals of these shards. Omits those that do not respond.
pub async fn undeliverable_totals(
    queue: &dyn MailQueue,
    shards: &[ShardId],
) -> Vec<(ShardId, UndeliverableTotals)> {
    let read = |shard: ShardId| async move {
        let page = with_timeout(queue.undeliverable_jobs(shard, None, 0)).await;
        page.ok().map(|page| (shard, page.totals))
    };
    let totals = join_all(shards.iter().copied().map(read)).await;
    totals.into_iter().flatten().collect()
}

/// True if the job waits for the time that its sender chose. The shard does not retry such a job.
pub fn is_scheduled(job: &DeliveryJobInfo, now: Timestamp) -> bool {
    job.state == DeliveryJobState::Waiting && job.attempts == 0 && job.due > now
}

/// Lists all jobs of a shard, or those for one destination, page by page.
pub fn job_pages(
    queue: &dyn MailQueue,
    shard: ShardId,
    destination: Option<Domain>,
) -> BoxStream<'_, Result<Vec<DeliveryJobInfo>, StoreError>> {
    let pages = try_unfold(Some((None, destination)), move |cursor| async move {
        let Some((after, only)) = cursor else { return Ok(None) };
        let (jobs, next) =
            queue.list_jobs(shard, after, Option::clone(&only), JOBS_LISTED_MAX).await?;
        Ok(Some((jobs, next.map(|_| (next, only)))))
    });
    pages.boxed()
}
