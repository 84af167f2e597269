//! Applies the [sender policies](crate::SenderPolicies) to claimed jobs: each job is held, is
//! deferred, or goes to the dispatcher with its route. If the policies cannot be read, the job is
//! deferred.

use std::{collections::BTreeMap, sync::Arc};

use mailrook_store_api::StoreError;
use mailrook_supervisor::catch_panic;
use mailrook_types::AccountId;

use crate::{
    AttemptResults, DeliveryDiagnostic, DeliveryResult, SenderPolicies, active_job::ActiveJob,
    dispatcher::Dispatcher, runner::RunnerState, sender_policies::Disposition,
};

const JOB_NAME: &str = "queue-admission";

/// Applies the sender policies to one shard's newly claimed jobs, and holds or dispatches each.
pub(crate) fn admit_claimed(
    shared: &Arc<RunnerState>,
    dispatcher: &Arc<Dispatcher>,
    jobs: Vec<ActiveJob>,
) {
    let Some(admission) = Admission::new(shared, dispatcher) else {
        for job in jobs {
            dispatcher.accept(job, None);
        }
        return;
    };
    // The future is large, and spawning would copy it several times.
    let task = Box::pin(async move {
        let claimed: Vec<_> = jobs.iter().map(|job| &job.attempt.job).collect();
        let counted = admission.policies.count_new_jobs(&claimed).await;
        match counted {
            Ok(()) => admission.admit(jobs).await,
            Err(error) => admission.defer(jobs, &error).await,
        }
    });
    tokio::spawn(catch_panic(JOB_NAME, task));
}

/// Reapplies the sender policies to a job if they changed while it waited for a connection.
pub(crate) fn admit_again(shared: &Arc<RunnerState>, dispatcher: &Arc<Dispatcher>, job: ActiveJob) {
    if let Some(admission) = Admission::new(shared, dispatcher) {
        tokio::spawn(catch_panic(JOB_NAME, async move { admission.admit(vec![job]).await }));
    }
}

struct Admission {
    shared: Arc<RunnerState>,
    dispatcher: Arc<Dispatcher>,
    policies: Arc<SenderPolicies>,
}

impl Admission {
    fn new(shared: &Arc<RunnerState>, dispatcher: &Arc<Dispatcher>) -> Option<Admission> {
        Some(Admission {
            policies: shared.settings.sender_policies.clone()?,
            shared: Arc::clone(shared),
            dispatcher: Arc::clone(dispatcher),
        })
    }

    async fn admit(&self, mut jobs: Vec<ActiveJob>) {
        // The check of scheduled mail reads other shards, whose outage must not defer the rest.
        jobs.sort_by_key(|job| job.attempt.job.envelope.custody.is_scheduled);
        let mut held: BTreeMap<AccountId, Vec<ActiveJob>> = BTreeMap::new();
        let mut suspended = Vec::new();
        let mut jobs = jobs.into_iter();
        while let Some(job) = jobs.next() {
            let (transport, routes) = (&*self.shared.transport, &self.shared.routes);
            let disposition = self.policies.disposition(&job.attempt.job, transport, routes).await;
            match disposition {
                Ok(Disposition::Send(route)) => self.dispatcher.accept(job, route),
                Ok(Disposition::Hold(account)) => held.entry(account).or_default().push(job),
                Ok(Disposition::Defer(reason)) => suspended.push((job, reason)),
                Ok(Disposition::Canceled) => job.finish_held(&self.shared, None),
                Err(error) => {
                    // Each further lookup would wait for its own timeout.
                    let rest = std::iter::once(job).chain(jobs).collect();
                    self.defer(rest, &error).await;
                    break;
                }
            }
        }
        for (account, jobs) in held {
            self.hold(account, jobs).await;
        }
        for (job, reason) in suspended {
            // RFC 3463 §3.8: delivery not authorized.
            let deferred = DeliveryResult::Deferred(DeliveryDiagnostic::local("4.7.1", reason));
            let results = AttemptResults::all(job.attempt.job.recipients.len(), &deferred);
            job.finish(&self.shared, &results, None).await;
        }
    }

    async fn hold(&self, account: AccountId, jobs: Vec<ActiveJob>) {
        let Some(shard) = jobs.first().map(|job| job.attempt.shard) else {
            return;
        };
        let ids = jobs.iter().map(|job| job.attempt.job.id).collect();
        match self.policies.hold_jobs(account, shard, ids).await {
            Ok(hold) => {
                for job in jobs {
                    job.finish_held(&self.shared, hold.as_ref());
                }
            }
            Err(error) => self.defer(jobs, &error).await,
        }
    }

    async fn defer(&self, jobs: Vec<ActiveJob>, error: &StoreError) {
        tracing::debug!(%error, "cannot apply sender holds and sender-dependent relay hosts");
        // RFC 3463 §3.4: other mail system status.
        let status = DeliveryDiagnostic::local("4.3.0", "temporary directory lookup failure");
        let deferred = DeliveryResult::Deferred(status);
        for job in jobs {
            let results = AttemptResults::all(job.attempt.job.recipients.len(), &deferred);
            job.finish(&self.shared, &results, None).await;
        }
    }
}
