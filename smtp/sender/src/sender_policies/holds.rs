//! Holds on the outbound mail of accounts.
//!
//! A hold is a policy record. A task that puts a job on hold reads the record again afterwards, and
//! a release updates the record before it releases the jobs. A race therefore cannot leave a job on
//! hold.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use futures::future::try_join_all;
use mailrook_shared_state::policies::{self as policies, Policy, PolicyCache, Stored};
use mailrook_store_api::{
    AccountDirectory, MailQueue, StoreError,
    meta::{PolicyChange, PolicyKey, PolicyKind, PolicySubject},
    shard::{
        DeliveryJobAction, DeliveryJobId, DeliveryJobInfo, DeliveryJobState, HoldKind, HoldOwner,
        HoldReason, JobHold, QueuedMessageOrigin, limits::JOBS_LISTED_MAX,
    },
};
use mailrook_trace::Tracer;
use mailrook_types::{AccountId, Domain, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::attempt_log::log_sending_hold;

/// Maximum number of concurrent lookups for one page of jobs.
const CONCURRENT_LOOKUPS_MAX: usize = 64;

/// Start of the header fields that are added to mail that is redirected after its delivery. Mail
/// that a user sends to a forwarding alias starts with `Received` instead.
const REDIRECT_MARK: &[u8] = b"Delivered-To:";

/// Hold state of an account. The record is kept after a release, because the release time
/// identifies the current counters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HoldRecord {
    /// Hold that is in effect.
    pub hold: Option<SendingHold>,
    /// Time when a hold was last released. Mail received before then cannot trigger a new hold.
    pub released_at: Option<Timestamp>,
}

/// Hold on an account's outbound mail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendingHold {
    /// Cause of the hold.
    pub cause: HoldCause,
    /// The counts that caused the hold, or the administrator's reason.
    pub reason: String,
    /// Start of the hold.
    pub since: Timestamp,
    /// Domain whose role placed the hold; `None` for the site, and for a sending limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<Domain>,
    /// Name of the administrator who placed the hold, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub administrator: Option<String>,
}

impl SendingHold {
    /// Returns the hold that this places on one of the account's jobs, from now on.
    pub fn job_hold(&self) -> JobHold {
        let reason = match self.cause {
            HoldCause::Spike | HoldCause::Bounces => HoldReason::SendingLimit,
            HoldCause::Manual => HoldReason::Administrator,
        };
        let owner = self.domain.clone().map_or(HoldOwner::Site, HoldOwner::Domain);
        let subject = match &self.administrator {
            Some(name) => format!("{name}: {}", self.reason),
            None => self.reason.clone(),
        };
        JobHold::new(HoldKind::Ordinary(reason), &subject, owner, Timestamp::now())
    }
}

/// Cause of a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HoldCause {
    /// Too many remote recipients within an hour.
    Spike,
    /// Too many bounces within an hour.
    Bounces,
    /// An administrator placed the hold.
    Manual,
}

impl Policy for HoldRecord {
    const KIND: PolicyKind = PolicyKind::SENDING_HOLD;
}

impl HoldRecord {
    /// Reads an account's hold record and its version, which is 0 if no record exists.
    pub async fn fetch(
        directory: &dyn AccountDirectory,
        account: AccountId,
    ) -> Result<(HoldRecord, u64), StoreError> {
        let stored = policies::get::<HoldRecord>(directory, key(account)).await?;
        Ok(stored.map_or_else(Default::default, |stored| (stored.value, stored.version)))
    }

    /// Builds the change that replaces the given `version` of an account's hold record.
    pub fn replacing(&self, account: AccountId, version: u64) -> PolicyChange {
        PolicyChange { version_before: Some(version), ..policies::put(key(account), self) }
    }
}

fn key(account: AccountId) -> PolicyKey {
    PolicyKey::of(HoldRecord::KIND, PolicySubject::Account(account))
}

type HoldIndex = HashMap<AccountId, Stored<HoldRecord>>;

/// Cached access to the holds of all accounts.
pub struct SendingHolds {
    directory: Arc<dyn AccountDirectory>,
    cache: PolicyCache<HoldRecord, HoldIndex>,
}

impl SendingHolds {
    /// Creates an empty cache.
    pub fn new(directory: Arc<dyn AccountDirectory>) -> SendingHolds {
        let cache = PolicyCache::new(index_by_account);
        SendingHolds { directory, cache }
    }

    /// True if the account's outbound mail is on hold.
    pub async fn is_held(&self, account: AccountId) -> Result<bool, StoreError> {
        let index = self.index().await?;
        let record = index.get(&account);
        Ok(record.is_some_and(|record| record.value.hold.is_some()))
    }

    /// Returns the hold for the account's outbound jobs; `None` if the account is not on hold.
    pub async fn job_hold(&self, account: AccountId) -> Result<Option<JobHold>, StoreError> {
        let index = self.index().await?;
        let hold = index.get(&account).and_then(|of| of.value.hold.as_ref());
        Ok(hold.map(SendingHold::job_hold))
    }

    /// Releases jobs that the caller has just held, if the account's hold has ended meanwhile.
    pub async fn undo_if_released(
        &self,
        queue: &dyn MailQueue,
        account: AccountId,
        shard: ShardId,
        jobs: Vec<DeliveryJobId>,
    ) -> Result<(), StoreError> {
        if !self.is_held(account).await? {
            let release = DeliveryJobAction::Unhold;
            queue.change_jobs(shard, jobs, release).await?;
        }
        Ok(())
    }

    pub(super) async fn index(&self) -> Result<Arc<HoldIndex>, StoreError> {
        self.cache.get(&*self.directory).await
    }

    /// Holds jobs of an account, and returns their hold; `None` if the account is not on hold.
    pub(super) async fn hold_jobs(
        &self,
        queue: &dyn MailQueue,
        account: AccountId,
        shard: ShardId,
        jobs: Vec<DeliveryJobId>,
    ) -> Result<Option<JobHold>, StoreError> {
        let Some(hold) = self.job_hold(account).await? else {
            return Ok(None);
        };
        queue.hold_jobs(shard, jobs.clone(), hold.clone()).await?;
        self.undo_if_released(queue, account, shard, jobs).await?;
        Ok(Some(hold))
    }

    /// Holds the account's outbound jobs in one shard. A job that is already held keeps its reason
    /// and owner; if it is released first, its runner holds it again.
    pub(super) async fn hold_queued(
        &self,
        queue: &dyn MailQueue,
        account: AccountId,
        shard: ShardId,
        tracer: &Tracer,
    ) -> Result<(), StoreError> {
        // Not a `Listing`: the shard returns the cursor, and a lifted hold ends the scan.
        let mut after = None;
        while self.is_held(account).await? {
            let (mut jobs, next) = queue.list_jobs(shard, after, None, JOBS_LISTED_MAX).await?;
            jobs.retain(|job| job.account == Some(account) && job.state != DeliveryJobState::Held);
            retain_outbound(&*self.directory, &mut jobs).await?;
            if !jobs.is_empty() {
                let ids = jobs.iter().map(|job| job.id).collect();
                if let Some(hold) = self.hold_jobs(queue, account, shard, ids).await? {
                    trace_held(queue, shard, jobs, &hold, tracer).await;
                }
            }
            after = next;
            if after.is_none() {
                break;
            }
        }
        Ok(())
    }
}

/// Traces the jobs that were waiting when they were held. Claimed jobs are traced by their runner.
async fn trace_held(
    queue: &dyn MailQueue,
    shard: ShardId,
    mut jobs: Vec<DeliveryJobInfo>,
    hold: &JobHold,
    tracer: &Tracer,
) {
    jobs.retain(|job| job.state == DeliveryJobState::Waiting);
    let messages = jobs.iter().map(|job| job.id.message).collect();
    let ids = queue.log_ids(shard, messages).await.unwrap_or_default();
    for (job, id) in jobs.iter().zip(ids) {
        if let Some(id) = id {
            log_sending_hold(tracer, &id, job.recipients.iter(), hold);
        }
    }
}

fn index_by_account(records: Vec<Stored<HoldRecord>>) -> HoldIndex {
    let entry = |record: Stored<HoldRecord>| match record.key.owner {
        PolicySubject::Account(account) => Some((account, record)),
        _ => None,
    };
    records.into_iter().filter_map(entry).collect()
}

/// Removes the jobs for local accounts and domains, to which a hold does not apply.
pub async fn retain_outbound(
    directory: &dyn AccountDirectory,
    jobs: &mut Vec<DeliveryJobInfo>,
) -> Result<(), StoreError> {
    jobs.retain(|job| job.recipients.iter().all(|to| to.target.is_none()));
    let distinct: BTreeSet<Domain> = jobs.iter().map(|job| job.destination.clone()).collect();
    let distinct = Vec::from_iter(distinct);
    let mut local = HashSet::new();
    for domains in distinct.chunks(CONCURRENT_LOOKUPS_MAX) {
        let lookups: Vec<_> = domains.iter().map(|to| directory.has_domain(to)).collect();
        let answers = try_join_all(lookups).await?;
        for (domain, is_local) in domains.iter().zip(answers) {
            if is_local {
                local.insert(domain);
            }
        }
    }
    jobs.retain(|job| !local.contains(&job.destination));
    Ok(())
}

/// Keeps only the jobs for mail that an account received and redirected or, if `wanted` is false,
/// only the other jobs. The queue may have the only copy of redirected mail.
pub async fn retain_redirected(
    queue: &dyn MailQueue,
    shard: ShardId,
    jobs: &mut Vec<DeliveryJobInfo>,
    wanted: bool,
) -> Result<(), StoreError> {
    let distinct: BTreeSet<_> = jobs.iter().map(|job| job.id.message).collect();
    let distinct = Vec::from_iter(distinct);
    let mut kept = BTreeSet::new();
    for ids in distinct.chunks(CONCURRENT_LOOKUPS_MAX) {
        let lookups: Vec<_> = ids.iter().map(|id| queue.queued_message(shard, *id)).collect();
        for (id, message) in ids.iter().zip(try_join_all(lookups).await?) {
            let Some(message) = message else { continue };
            let is_redirected = message.envelope.origin == QueuedMessageOrigin::Forward
                && message.envelope.prefix.starts_with(REDIRECT_MARK);
            if is_redirected == wanted {
                kept.insert(*id);
            }
        }
    }
    jobs.retain(|job| kept.contains(&job.id.message));
    Ok(())
}
