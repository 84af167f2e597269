//! Claiming of jobs for queue runners, and release of the claims of dead runners.

use mailrook_kv::KvError;
use mailrook_types::{Domain, StoreClientId, Timestamp};

use crate::{
    ClaimedDeliveryJob, ClaimedJobBatch, DeliveryJobId, JobClaimId, JobClaimRequest,
    field_reader::Damage,
    limits::{CLAIM_LEASE_MAX, CLAIM_TAKEOVER_DELAY, JOBS_CLAIMED_MAX, millis},
    queue::{
        edit::{self, QueueEdit},
        key,
        record::{DeliveryJobRecord, JobClaimRecord},
    },
    scan::first_keys,
    transaction::{HandlerResult, ShardTransaction},
};

/// Maximum destinations examined by one claim. Those that became ready first are examined first, so
/// none starves.
const DESTINATIONS_PER_CLAIM_MAX: usize = 64;

/// Maximum claims released by one command: up to a thousand jobs, which takes tens of milliseconds.
const RELEASED_CLAIMS_MAX: usize = 4;

/// Maximum number of claims that one command marks as expired, at one record write each.
const EXPIRED_CLAIMS_MAX: usize = 256;

/// Maximum job data in one reply: 512 KiB, half of what nodes comfortably exchange in one message.
const CLAIMED_BYTES_MAX: usize = 512 << 10;

/// Marks claims whose lease has expired, and releases those that were marked long enough ago.
pub(super) fn release_expired_claims(queue: &mut QueueEdit<'_>) -> HandlerResult<()> {
    let end = key::up_to_time(key::CLAIM_EXPIRY, queue.now);
    let expired =
        first_keys(queue.view.as_read_view(), &[key::CLAIM_EXPIRY], &end, EXPIRED_CLAIMS_MAX)?;
    let mut freed = 0;
    for key in expired {
        let id = JobClaimId(key::parse_id(&key)?);
        let record =
            queue.claim(id)?.ok_or(Damage("an entry of the claim expiry index has no claim"))?;
        match record.expiry_found_ms {
            Some(at) if queue.now >= at.saturating_add(millis(CLAIM_TAKEOVER_DELAY)) => {
                if freed < RELEASED_CLAIMS_MAX {
                    freed += 1;
                    queue.release_claim(id)?;
                }
            }
            Some(_) => {}
            None => {
                let notice_ms = Some(queue.now);
                queue.change_claim(id, JobClaimRecord { expiry_found_ms: notice_ms, ..record });
            }
        }
    }
    Ok(())
}

/// Claims due delivery jobs, round-robin across destinations.
pub(super) fn claim_due_jobs(
    queue: &mut QueueEdit<'_>,
    request: &JobClaimRequest,
) -> HandlerResult<ClaimedJobBatch> {
    let end = key::up_to_time(key::READY, queue.now);
    let ready =
        first_keys(queue.view.as_read_view(), &[key::READY], &end, DESTINATIONS_PER_CLAIM_MAX)?;
    let mut destinations = Vec::with_capacity(ready.len());
    for key in ready {
        destinations.push(key::parse_ready(&key)?.1);
    }
    let mut builder = ClaimBuilder::new(request);
    let share = builder.jobs_left.div_ceil(destinations.len().max(1));
    // Each destination first gets an equal share; what is left goes to those with more jobs.
    for most in [share, usize::MAX] {
        for destination in &destinations {
            builder.claim_from_destination(queue, destination, most)?;
        }
    }
    Ok(builder.finish(queue))
}

/// Claims the new `jobs` that may be sent immediately.
pub(super) fn claim_new_jobs(
    queue: &mut QueueEdit<'_>,
    request: &JobClaimRequest,
    jobs: &[DeliveryJobId],
) -> HandlerResult<ClaimedJobBatch> {
    let mut builder = ClaimBuilder::new(request);
    for id in jobs {
        let record = queue.job(*id)?.ok_or(Damage("a new job is missing"))?;
        let now = queue.now;
        let destination = *queue.destination(&record.destination)?;
        let is_in_backoff = destination.backoff_until_ms.is_some_and(|until| until > now);
        if record.due_ms <= now
            && !record.held
            && !is_in_backoff
            && builder.free_slots(queue, &record.destination)? > 0
        {
            builder.claim_job(queue, *id, record)?;
        }
    }
    Ok(builder.finish(queue))
}

/// Extends leases. Returns the claims that the runner has lost.
pub(super) fn renew(
    queue: &mut QueueEdit<'_>,
    runner: StoreClientId,
    claims: &[JobClaimId],
    lease_ms: u32,
) -> HandlerResult<Vec<JobClaimId>> {
    let mut lost = Vec::new();
    for id in claims {
        match queue.claim(*id)? {
            Some(record) if record.runner == runner => {
                let expires_ms = lease_end(queue.now, lease_ms);
                let notice_ms = None;
                queue.change_claim(
                    *id,
                    JobClaimRecord { expires_ms, expiry_found_ms: notice_ms, ..record },
                );
            }
            _ => lost.push(*id),
        }
    }
    Ok(lost)
}

/// Returns the earliest time at which more delivery jobs may be claimable.
pub(super) fn next(tx: &ShardTransaction<'_>) -> HandlerResult<Option<Timestamp>> {
    Ok(edit::next(tx.view.as_read_view())?.map(Timestamp))
}

fn lease_end(now: i64, lease_ms: u32) -> i64 {
    now.saturating_add(i64::from(lease_ms).min(millis(CLAIM_LEASE_MAX)))
}

/// Builder for a runner's claim on delivery jobs.
struct ClaimBuilder<'w> {
    request: &'w JobClaimRequest,
    claim: Option<JobClaimId>,
    jobs: Vec<ClaimedDeliveryJob>,
    jobs_left: usize,
    bytes_left: usize,
}

impl<'w> ClaimBuilder<'w> {
    fn new(request: &'w JobClaimRequest) -> ClaimBuilder<'w> {
        ClaimBuilder {
            request,
            claim: None,
            jobs: Vec::new(),
            jobs_left: request.limit.min(JOBS_CLAIMED_MAX) as usize,
            bytes_left: CLAIMED_BYTES_MAX,
        }
    }

    /// Returns how many more jobs of a destination may be claimed, and records whether it is full.
    fn free_slots(
        &self,
        queue: &mut QueueEdit<'_>,
        destination: &Domain,
    ) -> Result<usize, KvError> {
        let record = queue.destination(destination)?;
        let free = u64::from(self.request.per_destination_max).saturating_sub(record.claimed);
        // Without claimed jobs, nothing would mark it as available again.
        record.is_full = free == 0 && record.claimed > 0;
        Ok(usize::try_from(free).unwrap_or(usize::MAX))
    }

    /// Claims up to `most` due jobs of a destination.
    fn claim_from_destination(
        &mut self,
        queue: &mut QueueEdit<'_>,
        destination: &Domain,
        most: usize,
    ) -> HandlerResult<()> {
        let most = most.min(self.jobs_left).min(self.free_slots(queue, destination)?);
        let (start, end) =
            (key::waiting_for(destination), key::waiting_after(destination, queue.now));
        for key in first_keys(queue.view.as_read_view(), &start, &end, most)? {
            if self.bytes_left == 0 {
                break;
            }
            let id = key::parse_job(&key)?;
            let record = queue.job(id)?.ok_or(Damage("a waiting job is missing"))?;
            self.claim_job(queue, id, record)?;
        }
        self.free_slots(queue, destination)?;
        Ok(())
    }

    fn claim_job(
        &mut self,
        queue: &mut QueueEdit<'_>,
        id: DeliveryJobId,
        old: DeliveryJobRecord,
    ) -> HandlerResult<()> {
        let mut message = edit::message(queue.view.as_read_view(), id.message)?
            .ok_or(Damage("a job's message is missing"))?;
        message.envelope.expires = old.expires(&message.envelope);
        let claim = *self.claim.get_or_insert_with(|| queue.next_claim());
        let new = DeliveryJobRecord { claim: Some(claim), ..old.clone() };
        queue.change_job(id, &old, &new)?;
        let places = (0..).zip(new.recipients);
        let left = places.filter(|(_, (_, is_done))| !is_done);
        let recipients: Vec<_> = left.map(|(place, (recipient, _))| (place, recipient)).collect();
        let told = message.envelope.prefix.len() + 512 + 256 * recipients.len();
        self.bytes_left = self.bytes_left.saturating_sub(told);
        self.jobs_left = self.jobs_left.saturating_sub(1);
        self.jobs.push(ClaimedDeliveryJob {
            id,
            destination: new.destination,
            envelope: message.envelope,
            hash: message.hash,
            size: message.size,
            recipients,
            attempts: new.attempts,
            delay_dsn_sent: new.delay_dsn_sent,
        });
        Ok(())
    }

    fn finish(self, queue: &mut QueueEdit<'_>) -> ClaimedJobBatch {
        if let Some(claim) = self.claim {
            let expires_ms = lease_end(queue.now, self.request.lease_ms);
            let record = JobClaimRecord {
                runner: self.request.runner,
                expires_ms,
                expiry_found_ms: None,
                next_check_ms: expires_ms,
                jobs: self.jobs.len() as u32,
            };
            queue.add_claim(claim, &record);
        }
        let mut jobs = self.jobs;
        jobs.sort_by(|a, b| (&a.destination, a.id).cmp(&(&b.destination, b.id)));
        ClaimedJobBatch { claim: self.claim, jobs, next: None }
    }
}
