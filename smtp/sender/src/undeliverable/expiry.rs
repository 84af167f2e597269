//! Periodic pass that expires undeliverable mail and enforces its size limit.

use std::{sync::Arc, time::Duration};

use futures::future::{BoxFuture, join_all};
use mailrook_directory::subaddress::subaddress_owners;
use mailrook_recovery_state::Permissions;
use mailrook_store_api::{
    AccountDirectory, MailQueue, StoreError,
    shard::{
        DeliveryJobId, SenderTrust, UndeliverableJob, UndeliverableTotals,
        limits::{JOBS_CHANGED_MAX, JOBS_LISTED_MAX},
    },
};
use mailrook_trace::{EventClass, TraceEvent, TraceStep, Tracer};
use mailrook_types::{Address, ShardId, Timestamp};

use super::FullStore;

/// Time for which undeliverable mail is held.
pub const UNDELIVERABLE_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

/// Interval between passes. Without undeliverable mail, a pass reads each shard once.
pub const UNDELIVERABLE_EXPIRY_TICK: Duration = Duration::from_secs(60);

/// Bytes that each job counts besides its message, so that the size limit also bounds their number.
pub const UNDELIVERABLE_JOB_OVERHEAD: u64 = 16 << 10;

/// Maximum pages that a pass reads from one shard, first for old mail and then for a full store:
/// 50,000 jobs, nearly all that the default limit allows in the whole cluster.
const PAGES_MAX: usize = 100;

const AFTER_RETENTION: &str = "held as undeliverable for 30 days";
const WHEN_FULL: &str = "too much mail is held as undeliverable, and neither SPF nor DKIM passed";

/// Expires undeliverable mail in all shards, and [reviews](Self::review) all held mail. Passes may overlap, but one node is enough.
pub struct HeldMailSweep {
    /// The queue.
    pub queue: Arc<dyn MailQueue>,
    /// Directory in which the failing addresses are published.
    pub directory: Arc<dyn AccountDirectory>,
    /// Tracer that records each expired recipient.
    pub tracer: Tracer,
    /// Limit for the whole cluster, including [`UNDELIVERABLE_JOB_OVERHEAD`].
    pub bytes_max: u64,
}

/// Data of an undeliverable job that a pass needs.
struct HeldJob {
    shard: ShardId,
    id: DeliveryJobId,
    since: Timestamp,
    bytes: u64,
    may_expire_early: bool,
    log_id: String,
    recipients: Vec<Address>,
}

impl HeldMailSweep {
    /// Runs one pass over the undeliverable mail.
    ///
    /// # Errors
    /// Part of the cluster was unreachable. The pass still covers the other shards, and counts only
    /// their mail against the limit.
    pub fn run(&self, now: Timestamp) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let may_delete = Permissions::read(&*self.directory).await?.delete;
            // At time zero no mail is old.
            let now = if may_delete { now } else { Timestamp(0) };
            let shards = self.queue.shards().await?;
            let passes = shards.iter().map(|shard| self.expire_old(*shard, now));
            let (mut used, mut occupied, mut result) = (0, Vec::new(), Ok(()));
            for (shard, totals) in shards.iter().zip(join_all(passes).await) {
                match totals {
                    Ok(totals) if totals.jobs == 0 => {}
                    Ok(totals) => {
                        used += totals.bytes + totals.jobs * UNDELIVERABLE_JOB_OVERHEAD;
                        occupied.push(*shard);
                    }
                    Err(error) => result = Err(error),
                }
            }
            let full = match used.saturating_sub(self.bytes_max) {
                0 => None,
                excess => self.make_room(&occupied, excess, may_delete).await?,
            };
            FullStore::publish(&*self.directory, full).await?;
            result
        })
    }

    /// Expires the jobs whose retention has ended, and returns the totals of the others.
    async fn expire_old(
        &self,
        shard: ShardId,
        now: Timestamp,
    ) -> Result<UndeliverableTotals, StoreError> {
        // The oldest job shows whether there is anything to do.
        let mut page = self.queue.undeliverable_jobs(shard, None, 1).await?;
        for _ in 0..PAGES_MAX {
            let old: Vec<HeldJob> = (page.jobs.drain(..))
                .take_while(|job| now.saturating_since(job.since) >= UNDELIVERABLE_RETENTION)
                .map(|job| HeldJob::new(shard, job))
                .collect();
            if old.is_empty() {
                break;
            }
            self.expire(&old, AFTER_RETENTION).await?;
            let next = self.queue.undeliverable_jobs(shard, None, JOBS_LISTED_MAX);
            page = next.await?;
        }
        Ok(page.totals)
    }

    /// Expires unauthenticated mail, oldest first, to free `excess` bytes. Returns the failing
    /// addresses if there is not enough of it, or unless it `may_delete`.
    async fn make_room(
        &self,
        shards: &[ShardId],
        mut excess: u64,
        may_delete: bool,
    ) -> Result<Option<FullStore>, StoreError> {
        let mut held = Vec::new();
        for shard in shards {
            self.list(*shard, &mut held).await?;
        }
        held.sort_by_key(|job| job.since);
        let (mut expiring, kept): (Vec<_>, Vec<_>) = held.into_iter().partition(|job| {
            let expires = may_delete && job.may_expire_early && excess > 0;
            if expires {
                excess = excess.saturating_sub(job.bytes);
            }
            expires
        });
        expiring.sort_by_key(|job| job.shard);
        for of_shard in expiring.chunk_by(|one, next| one.shard == next.shard) {
            for jobs in of_shard.chunks(JOBS_CHANGED_MAX) {
                self.expire(jobs, WHEN_FULL).await?;
            }
        }
        if excess == 0 {
            return Ok(None);
        }
        let queued = Vec::from_iter(kept.iter().flat_map(|job| job.recipients.clone()));
        let owners = subaddress_owners(&*self.directory, queued).await?;
        let addresses = kept
            .iter()
            .flat_map(|job| job.recipients.iter().map(|address| (address, job.bytes)))
            .map(|(address, bytes)| (owners.get(address).unwrap_or(address), bytes));
        Ok(Some(FullStore::new(addresses)))
    }

    async fn list(&self, shard: ShardId, held: &mut Vec<HeldJob>) -> Result<(), StoreError> {
        let mut after = None;
        for _ in 0..PAGES_MAX {
            let page = self.queue.undeliverable_jobs(shard, after, JOBS_LISTED_MAX);
            let page = page.await?;
            held.extend(page.jobs.into_iter().map(|job| HeldJob::new(shard, job)));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Deletes jobs of one shard, given oldest first, and traces those that were deleted. A job that
    /// was released since it was listed stays, even if it is held again.
    async fn expire(&self, jobs: &[HeldJob], why: &str) -> Result<(), StoreError> {
        let Some(last) = jobs.last() else {
            return Ok(());
        };
        let ids = jobs.iter().map(|job| job.id).collect();
        let held_before = last.since.saturating_add(Duration::from_millis(1));
        let expired = self.queue.expire_jobs(last.shard, ids, held_before).await?;
        for job in jobs.iter().filter(|job| expired.contains(&job.id)) {
            tracing::info!(id = job.log_id, why, "undeliverable mail expired");
            let step = |address| TraceStep::for_address("hold expired", address, why);
            let event = TraceEvent {
                steps: job.recipients.iter().map(step).collect(),
                ..TraceEvent::new(&*job.log_id)
            };
            self.tracer.record(EventClass::Mail, event);
        }
        Ok(())
    }
}

impl HeldJob {
    fn new(shard: ShardId, held: UndeliverableJob) -> HeldJob {
        let recipients = held.job.recipients.into_iter();
        HeldJob {
            shard,
            id: held.job.id,
            since: held.since,
            bytes: u64::from(held.job.size) + UNDELIVERABLE_JOB_OVERHEAD,
            may_expire_early: held.sender_trust == SenderTrust::Unauthenticated,
            log_id: held.log_id,
            recipients: recipients.map(|recipient| recipient.address).collect(),
        }
    }
}
