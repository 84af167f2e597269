//! Replicated settings that depend on the sender of outbound mail: limits, holds and relay hosts.
//!
//! The queue runner applies holds and relay hosts just before each delivery attempt. They therefore
//! cover all mail however it was queued, including mail queued before a change.

mod holds;
mod limits;
mod monitor;
mod relays;
mod senders;
mod suspension;

use std::{
    collections::HashSet,
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use mailrook_directory::former_addresses::{FormerAddress, FormerIndex};
use mailrook_shared_state::policies::PolicyCache;
use mailrook_store_api::{
    AccountDirectory, MailQueue, SharedTables, StoreError, StoreFuture,
    shard::{ClaimedDeliveryJob, DeliveryJobId, JobHold},
};
use mailrook_trace::Tracer;
use mailrook_types::{AccountId, ShardId};
use parking_lot::Mutex;

pub use holds::{
    HoldCause, HoldRecord, SendingHold, SendingHolds, retain_outbound, retain_redirected,
};
pub use limits::{LimitIndex, LimitOverrides, SendingLimit};
use relays::RelayIndex;
pub use relays::{RelayCredentials, RelayTls, RelayedSender, SenderRelay};
pub(crate) use senders::causing_account;
pub use suspension::is_sent_for;

use crate::{
    HourlyCounters, MailTransport, OutboundRoute, outbound_route::RouteSelector,
    transport::has_local_target,
};

/// Holds, hold thresholds and relay hosts, as a queue runner applies them.
pub struct SenderPolicies {
    directory: Arc<dyn AccountDirectory>,
    queue: Arc<dyn MailQueue>,
    holds: SendingHolds,
    limits: PolicyCache<LimitOverrides, LimitIndex>,
    relays: PolicyCache<SenderRelay, RelayIndex>,
    former: PolicyCache<FormerAddress, FormerIndex>,
    /// True if any sender had a relay host at the last lookup.
    has_relays: AtomicBool,
    counters: Arc<HourlyCounters>,
    /// Accounts whose hold thresholds still have to be checked against the cluster-wide counts.
    unchecked: Mutex<HashSet<AccountId>>,
    /// Tracer of the runner that applies the policies.
    tracer: OnceLock<Tracer>,
    release_check: OnceLock<Box<dyn ReleaseCheck>>,
}

/// Last check of a message that its sender scheduled, and may have canceled since.
pub trait ReleaseCheck: Send + Sync {
    /// Returns true if the message is to be sent. Otherwise its jobs have been held or deleted.
    fn release<'a>(&'a self, account: AccountId, log_id: &'a str) -> StoreFuture<'a, bool>;
}

/// Next step for a claimed job.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Disposition {
    /// Hold the job, because this account is on hold.
    Hold(AccountId),
    /// Defer the job for this reason, because its sender may not send at present.
    Defer(&'static str),
    /// Hand the job back, because its sender has canceled it.
    Canceled,
    /// Send the job, on this route unless it is the default one.
    Send(Option<Arc<OutboundRoute>>),
}

impl SenderPolicies {
    /// Creates the policies of one queue runner.
    pub fn new(
        directory: Arc<dyn AccountDirectory>,
        tables: Arc<dyn SharedTables>,
        queue: Arc<dyn MailQueue>,
    ) -> Arc<SenderPolicies> {
        Arc::new(SenderPolicies {
            holds: SendingHolds::new(Arc::clone(&directory)),
            directory,
            queue,
            limits: PolicyCache::new(LimitIndex::new),
            relays: PolicyCache::new(RelayIndex::new),
            former: FormerIndex::cache(),
            has_relays: AtomicBool::new(false),
            counters: HourlyCounters::new(tables),
            unchecked: Mutex::default(),
            tracer: OnceLock::new(),
            release_check: OnceLock::new(),
        })
    }

    /// Sets the check of scheduled mail.
    pub fn check_releases_with(&self, check: Box<dyn ReleaseCheck>) {
        self.release_check.get_or_init(|| check);
    }

    /// Sets the tracer for the queued mail that a new hold stops.
    pub(crate) fn trace_to(&self, tracer: &Tracer) {
        self.tracer.get_or_init(|| tracer.clone());
    }

    /// Decides the next step for a job. Local mail is neither held nor relayed, and is deferred only
    /// if it was scheduled.
    pub(crate) async fn disposition(
        &self,
        job: &ClaimedDeliveryJob,
        transport: &dyn MailTransport,
        routes: &RouteSelector,
    ) -> Result<Disposition, StoreError> {
        if let Some(reason) = suspension::reason_to_defer(&*self.directory, job).await? {
            return Ok(Disposition::Defer(reason));
        }
        if job.envelope.custody.is_scheduled
            && let (Some(check), Some(account)) = (self.release_check.get(), job.envelope.account)
            && !check.release(account, &job.envelope.log_id).await?
        {
            return Ok(Disposition::Canceled);
        }
        let direct = Disposition::Send(None);
        if has_local_target(job) {
            return Ok(direct);
        }
        let disposition = match job.envelope.account {
            Some(account) if self.holds.is_held(account).await? => Disposition::Hold(account),
            _ => {
                let relays = self.relays.get(&*self.directory).await?;
                self.has_relays.store(!relays.is_empty(), Ordering::Relaxed);
                let senders = match relays.is_empty() && !routes.depends_on_sender() {
                    true => Vec::new(),
                    false => {
                        let former = self.former.get(&*self.directory).await?;
                        senders::find(&*self.directory, &relays, &former, &job.envelope).await?
                    }
                };
                let allows_relay =
                    !senders.is_empty() && transport.allows_sender_relay(&job.destination);
                let route = routes.select(&job.destination, &senders, allows_relay);
                Disposition::Send((route != OutboundRoute::default()).then(|| Arc::new(route)))
            }
        };
        if disposition != direct && self.directory.has_domain(&job.destination).await? {
            return Ok(direct);
        }
        Ok(disposition)
    }

    /// True if any sender has its own relay host, so that routes depend on the sender.
    pub(crate) fn has_relays(&self) -> bool {
        self.has_relays.load(Ordering::Relaxed)
    }

    /// Holds jobs with the disposition [`Disposition::Hold`], and returns their hold.
    pub(crate) async fn hold_jobs(
        &self,
        account: AccountId,
        shard: ShardId,
        jobs: Vec<DeliveryJobId>,
    ) -> Result<Option<JobHold>, StoreError> {
        let queue = &*self.queue;
        self.holds.hold_jobs(queue, account, shard, jobs).await
    }
}

impl fmt::Debug for SenderPolicies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SenderPolicies").finish_non_exhaustive()
    }
}
