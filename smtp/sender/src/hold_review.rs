//! Periodic review of held mail: the postmaster's digest, the warning in `status`, and the expiry of
//! the quarantine.
//!
//! Old mail is deleted only after notice. Whatever its age, it stays for a warning period after
//! reviews begin or resume, as after a restore or a shard's long absence. At an upgrade, quarantined
//! mail stays for a full retention.

use std::{collections::BTreeSet, time::Duration};

use futures::StreamExt;
use mailrook_admin_types::{Finding, Severity, Subsystem};
use mailrook_recovery_state::Permissions;
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    shard::{
        DeliveryJobInfo, HoldKind, HoldReason, JobEdit, JobEditOutcome, JobHold, JobSelection,
        limits::JOBS_LISTED_MAX,
    },
};
use mailrook_trace::{EventClass, TraceEvent, TraceStep};
use mailrook_types::{ShardId, Timestamp, millis};
use serde::{Deserialize, Serialize};

use crate::{
    DsnGenerator, HeldMailSweep, ShardQueueSummaries, UNDELIVERABLE_JOB_OVERHEAD,
    UNDELIVERABLE_RETENTION as RETENTION, hold_digest::Digest, is_journal_report, job_pages,
    undeliverable_totals, with_timeout,
};

/// Interval between reviews. A review scans a shard only for a digest, or if it has old mail.
pub const HOLD_REVIEW_TICK: Duration = Duration::from_secs(60);

/// Time for which `status` and the digest announce an expiry.
const WARNING_PERIOD: Duration = Duration::from_secs(7 * 86_400);

/// Minimum time between digests, while any mail stays held.
const DIGEST_INTERVAL: Duration = Duration::from_secs(86_400);

/// Time for which new holds are collected for a digest.
const DIGEST_DELAY: Duration = Duration::from_secs(3_600);

/// Maximum number of jobs that one review deletes.
const EXPIRED_MAX: usize = 10_000;

/// Set only while mail is held.
const STATE: Setting<'static, ReviewState> = Setting::new("hold-review", Codec::VERSIONED);

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ReviewState {
    last_digest: Timestamp,
    next_digest: Timestamp,
    /// Earliest expiry of quarantined mail; `None` in a state that 0.3.0 stored.
    grace_ends: Option<Timestamp>,
    /// Earliest expiry of any mail by age.
    notice_ends: Timestamp,
    /// Last review that reached every shard, to within [`DIGEST_DELAY`].
    last_complete: Timestamp,
    /// First expiry within the warning period.
    first_expiry: Option<Timestamp>,
    /// True if undeliverable mail takes over four fifths of its limit.
    is_nearly_full: bool,
}

/// Times before which no mail expires by age.
#[derive(Clone, Copy, Default)]
pub struct Grace {
    /// `None` if quarantined mail does not expire.
    quarantine: Option<Timestamp>,
    notice_ends: Option<Timestamp>,
}

/// Result of reading the held jobs.
#[derive(Default)]
struct HoldScan {
    digest: Digest,
    /// True if a shard could not be read.
    is_partial: bool,
    first_expiry: Option<Timestamp>,
    expired: Vec<(ShardId, DeliveryJobInfo)>,
    /// Start times of the hooks' holds that stay. Their journal reports stay too.
    staying: BTreeSet<Timestamp>,
}

/// Returns the warnings about held mail that is about to be deleted.
pub async fn expiring_hold_problems(directory: &dyn AccountDirectory) -> Vec<Finding> {
    // An unreachable directory is reported separately.
    let Ok(Some(state)) = with_timeout(STATE.get(directory)).await else {
        return Vec::new();
    };
    let by_age = state.first_expiry.map(|first| {
        format!("Held mail expires soon, and will be deleted from {}.", first.rfc3339())
    });
    let by_size = state.is_nearly_full.then(|| {
        "Undeliverable mail takes most of `outgoing.undeliverable_size_max`, above which \
         unauthenticated mail expires early."
            .to_owned()
    });
    let advice = "`mailrook queue list --state held` shows each expiry. Release, redirect or delete \
        the mail, or keep it with `mailrook queue hold ID`. This warning then ends within a minute.";
    let warning = |found: String| {
        Finding::new(Severity::Warning, "queue", &"held mail", found)
            .with_advice(advice)
            .in_subsystem(Subsystem::Queue)
    };
    by_age.into_iter().chain(by_size).map(warning).collect()
}

/// True if the reviews have given notice, so that undeliverable mail may expire by age.
///
/// # Errors
/// The directory cannot be reached.
pub async fn is_expiry_announced(
    directory: &dyn AccountDirectory,
    now: Timestamp,
) -> Result<bool, StoreError> {
    let stored = STATE.get(directory).await?;
    Ok(now >= ReviewState::resume(stored, now).notice_ends)
}

/// Returns the time at which mail under this hold is deleted, if it is.
pub fn hold_expiry(hold: &JobHold, grace: Grace) -> Option<Timestamp> {
    let by_age = hold.since.saturating_add(RETENTION);
    let expires = by_age.max(grace.notice_ends.unwrap_or(by_age));
    match hold.is_expiring_quarantine() {
        true => grace.quarantine.map(|earliest| expires.max(earliest)),
        false => (hold.reason == HoldReason::Undeliverable).then_some(expires),
    }
}

/// Reads the grace periods, if they matter for these jobs.
pub async fn expiry_grace(directory: &dyn AccountDirectory, jobs: &[DeliveryJobInfo]) -> Grace {
    let matters = (jobs.iter().flat_map(|job| &job.hold))
        .any(|hold| hold.is_expiring_quarantine() || hold.reason == HoldReason::Undeliverable);
    if !matters {
        return Grace::default();
    }
    let state = with_timeout(STATE.get(directory)).await;
    let mut grace = state.ok().flatten().map(ReviewState::grace).unwrap_or_default();
    grace.quarantine.get_or_insert_with(Timestamp::now);
    grace
}

/// Returns the job's hold if a hook placed it.
pub fn hook_hold(job: &DeliveryJobInfo) -> Option<&JobHold> {
    job.hold.as_ref().filter(|hold| hold.kind() == HoldKind::Hook)
}

impl HeldMailSweep {
    /// Reviews the shards that respond. Reviews may overlap, but one node is enough.
    ///
    /// # Errors
    /// The directory was unreachable, or the digest or an expiry failed.
    pub async fn review(&self, reporter: &DsnGenerator, now: Timestamp) -> Result<(), StoreError> {
        let (queue, directory) = (&*self.queue, &*self.directory);
        let (mut occupied, mut with_old_mail) = (Vec::new(), Vec::new());
        let summaries = ShardQueueSummaries::of_all(queue).await;
        let is_complete = summaries.unreached.is_empty();
        for (shard, summary) in summaries.shards {
            if summary.held > 0 {
                let age = now.saturating_since(summary.oldest.unwrap_or(now));
                occupied.push(shard);
                with_old_mail.extend((age + WARNING_PERIOD >= RETENTION).then_some(shard));
            }
        }
        let stored = STATE.get(directory).await?;
        if occupied.is_empty() {
            return match stored {
                Some(_) if is_complete => STATE.put(directory, None).await,
                _ => Ok(()),
            };
        }
        let mut state = ReviewState::resume(stored, now);
        let is_digest_due = now >= state.next_digest;
        let shards = if is_digest_due { &occupied } else { &with_old_mail };
        let mut scan = self.scan_holds(shards, &state, now).await;
        scan.is_partial |= !is_complete;
        if scan.is_partial {
            scan.first_expiry = scan.first_expiry.or(state.first_expiry);
        } else if now.saturating_since(state.last_complete) >= DIGEST_DELAY {
            state.last_complete = now;
        }
        let mut used = 0;
        for (_, totals) in undeliverable_totals(queue, &occupied).await {
            used += totals.bytes + totals.jobs * UNDELIVERABLE_JOB_OVERHEAD;
        }
        state.is_nearly_full = used > self.bytes_max / 5 * 4;
        state.first_expiry = scan.first_expiry;
        let mut sent = Ok(false);
        if is_digest_due && scan.digest.is_empty() {
            state.next_digest = now.saturating_add(DIGEST_DELAY);
        } else if is_digest_due {
            sent = self.send_digest(reporter, &scan.digest, state.next_digest, now).await;
            if let Ok(is_queued) = sent {
                state.next_digest = now.saturating_add(DIGEST_INTERVAL);
                // The holds of a missing shard or a skipped digest are still new for the next one.
                if is_queued && !scan.is_partial {
                    state.last_digest = now;
                }
            }
        }
        if stored != Some(state) {
            STATE.put(directory, Some(&state)).await?;
        }
        self.expire_quarantine(scan, now).await.and(sent).map(drop)
    }

    async fn scan_holds(
        &self,
        shards: &[ShardId],
        state: &ReviewState,
        now: Timestamp,
    ) -> HoldScan {
        let mut scan = HoldScan::default();
        for shard in shards {
            let mut pages = job_pages(&*self.queue, *shard, None);
            while let Some(page) = pages.next().await {
                scan.is_partial |= page.is_err();
                for job in page.unwrap_or_default() {
                    scan.add(*shard, job, state, now);
                }
            }
        }
        scan
    }

    async fn expire_quarantine(&self, scan: HoldScan, now: Timestamp) -> Result<(), StoreError> {
        let HoldScan { mut expired, staying, is_partial, .. } = scan;
        // Another history may have released or kept this mail.
        if expired.is_empty() || !Permissions::read(&*self.directory).await?.delete {
            return Ok(());
        }
        // A report's message may be in the missing shard.
        expired.retain(|(_, job)| {
            !(is_journal_report(job)
                && hook_hold(job).is_some_and(|of| is_partial || staying.contains(&of.since)))
        });
        let by_shard = Vec::from_iter(expired.chunk_by(|one, next| one.0 == next.0));
        for of_shard in by_shard {
            for jobs in of_shard.chunks(JOBS_LISTED_MAX as usize) {
                self.expire_quarantined(jobs, now).await?;
            }
        }
        Ok(())
    }

    /// Deletes jobs of one shard, unless they were released or kept since the scan.
    async fn expire_quarantined(
        &self,
        jobs: &[(ShardId, DeliveryJobInfo)],
        now: Timestamp,
    ) -> Result<(), StoreError> {
        let shard = jobs[0].0;
        let (mut messages, mut selections) = (Vec::new(), Vec::new());
        for (_, job) in jobs {
            messages.push(job.id.message);
            selections.push(JobSelection { job: job.id, recipients: None });
        }
        let log_ids = self.queue.log_ids(shard, messages).await?;
        let edit = JobEdit::ExpireQuarantine(Timestamp(now.0 - millis(RETENTION)));
        let outcomes = self.queue.edit_jobs(shard, selections, edit).await?;
        for (((_, job), id), outcome) in jobs.iter().zip(log_ids).zip(outcomes) {
            let (Some(id), JobEditOutcome::Changed(_)) = (id, outcome) else {
                continue;
            };
            tracing::info!(id, "quarantined mail expired");
            let mut event = TraceEvent::new(id);
            for to in &job.recipients {
                let why = "in quarantine for 30 days";
                event.steps.push(TraceStep::for_address("hold expired", &to.address, why));
            }
            self.tracer.record(EventClass::Mail, event);
        }
        Ok(())
    }
}

impl ReviewState {
    fn grace(self) -> Grace {
        Grace { quarantine: self.grace_ends, notice_ends: Some(self.notice_ends) }
    }

    /// Continues from the stored state, with a grace period if nobody can have been warned.
    fn resume(stored: Option<ReviewState>, now: Timestamp) -> ReviewState {
        let after_notice = now.saturating_add(WARNING_PERIOD);
        let mut state = stored.unwrap_or(ReviewState {
            last_digest: Timestamp(0),
            next_digest: now.saturating_add(DIGEST_DELAY),
            grace_ends: None,
            notice_ends: after_notice,
            last_complete: now,
            first_expiry: None,
            is_nearly_full: false,
        });
        let was_interrupted = now.saturating_since(state.next_digest) > DIGEST_INTERVAL
            || now.saturating_since(state.last_complete) > DIGEST_INTERVAL * 2;
        if was_interrupted {
            state.notice_ends = after_notice;
        }
        state.grace_ends.get_or_insert(now.saturating_add(RETENTION));
        // The clock may have been set back.
        state.notice_ends = state.notice_ends.min(after_notice);
        state.last_complete = state.last_complete.min(now);
        state.next_digest = state.next_digest.min(now.saturating_add(DIGEST_INTERVAL));
        state.last_digest = state.last_digest.min(now);
        state
    }
}

impl HoldScan {
    fn add(&mut self, shard: ShardId, job: DeliveryJobInfo, state: &ReviewState, now: Timestamp) {
        let Some(hold) = &job.hold else { return };
        let expires = hold_expiry(hold, state.grace());
        let has_expired = hold.is_expiring_quarantine() && expires.is_some_and(|at| at <= now);
        if has_expired && self.expired.len() < EXPIRED_MAX {
            self.expired.push((shard, job));
            return;
        }
        if hook_hold(&job).is_some() {
            if is_journal_report(&job) {
                return;
            }
            self.staying.insert(hold.since);
        }
        let soon = expires.filter(|at| at.saturating_since(now) <= WARNING_PERIOD);
        self.first_expiry = self.first_expiry.into_iter().chain(soon).min();
        if soon.is_some() {
            self.digest.expiring.add(shard, &job, hold, expires);
        } else if hold.since >= state.last_digest {
            self.digest.new.add(shard, &job, hold, expires);
        }
    }
}
