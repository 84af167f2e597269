//! Counts remote recipients and bounces by account, and places a hold above a threshold.
//!
//! Only mail that the account submitted counts. Forwarded mail, automatic replies and DSNs that
//! arrive from other servers do not, because otherwise an outside sender could put an account on
//! hold.

use std::{collections::BTreeSet, sync::Arc};

use mailrook_shared_state::policies;
use mailrook_store_api::{
    StoreError,
    shard::{ClaimedDeliveryJob, QueuedEnvelope, QueuedMessageOrigin},
};
use mailrook_supervisor::catch_panic;
use mailrook_trace::Tracer;
use mailrook_types::{AccountId, Domain, Timestamp};
use tokio::time::sleep;

use super::{HoldCause, HoldRecord, LimitIndex, SenderPolicies, SendingHold, SendingLimit};
use crate::{CountedUnit, CounterName, hourly_counters::SYNC_INTERVAL, is_program_account};

const JOB_NAME: &str = "sender-monitor";

/// Hold thresholds, each with its counter, its hold cause, and its name in the hold's reason text.
const THRESHOLDS: [(SendingLimit, CountedUnit, HoldCause, &str); 2] = [
    (
        SendingLimit::HoldRecipients,
        CountedUnit::RemoteRecipients,
        HoldCause::Spike,
        "remote recipients",
    ),
    (SendingLimit::HoldBounces, CountedUnit::Bounces, HoldCause::Bounces, "bounces"),
];

/// Account that a message is counted against, and the time at which the message was received.
#[derive(Clone, Copy)]
struct Submitter(AccountId, Timestamp);

impl Submitter {
    fn of(envelope: &QueuedEnvelope) -> Option<Submitter> {
        let account = envelope.account?;
        (envelope.origin == QueuedMessageOrigin::Submission && !is_program_account(account))
            .then_some(Submitter(account, envelope.received))
    }
}

impl SenderPolicies {
    /// Counts the recipients of jobs before their first attempt. Any hold that they cause is in
    /// effect when this returns.
    pub(crate) async fn count_new_jobs(
        self: &Arc<Self>,
        jobs: &[&ClaimedDeliveryJob],
    ) -> Result<(), StoreError> {
        let mut counts = Vec::new();
        for job in jobs.iter().filter(|job| job.attempts == 0) {
            let recipients = job.recipients.len() as u64;
            counts.extend(Submitter::of(&job.envelope).map(|by| (by, recipients)));
        }
        self.count(CountedUnit::RemoteRecipients, counts).await
    }

    /// Counts permanent failures in the background, because storing a result must not wait.
    pub(crate) fn count_bounces(self: &Arc<Self>, envelope: &QueuedEnvelope, bounces: u64) {
        let Some(by) = Submitter::of(envelope).filter(|_| bounces > 0) else {
            return;
        };
        let policies = Arc::clone(self);
        tokio::spawn(catch_panic(JOB_NAME, async move {
            let counts = vec![(by, bounces)];
            if let Err(error) = policies.count(CountedUnit::Bounces, counts).await {
                tracing::debug!(%error, "cannot count the bounces of an account");
            }
        }));
    }

    async fn count(
        self: &Arc<Self>,
        unit: CountedUnit,
        counts: Vec<(Submitter, u64)>,
    ) -> Result<(), StoreError> {
        if counts.is_empty() {
            return Ok(());
        }
        let holds = self.holds.index().await?;
        let mut accounts = BTreeSet::new();
        for (Submitter(account, received), more) in counts {
            let reset_at = holds.get(&account).and_then(|of| of.value.released_at);
            // The administrator has decided about all mail from before the release.
            if reset_at.is_none_or(|released| received >= released) {
                let name = CounterName { account, unit, reset_at };
                self.counters.add(name, more);
                accounts.insert(account);
            }
        }
        let limits = self.limits.get(&*self.directory).await?;
        if !limits.has_hold_thresholds() {
            return Ok(());
        }
        for account in &accounts {
            self.check_later(*account);
        }
        for account in accounts {
            self.check(account).await?;
        }
        Ok(())
    }

    /// Rechecks the account's hold thresholds once the other front ends' counts are known.
    fn check_later(self: &Arc<Self>, account: AccountId) {
        let mut unchecked = self.unchecked.lock();
        if unchecked.is_empty() {
            let check = Arc::clone(self).check_with_cluster_counts();
            tokio::spawn(catch_panic(JOB_NAME, check));
        }
        unchecked.insert(account);
    }

    async fn check_with_cluster_counts(self: Arc<Self>) {
        sleep(SYNC_INTERVAL).await;
        let accounts = std::mem::take(&mut *self.unchecked.lock());
        self.counters.flush().await;
        for account in accounts {
            match self.check(account).await {
                Ok(()) => {}
                Err(StoreError::Unavailable(_)) => self.check_later(account),
                Err(error) => {
                    tracing::error!(%account, %error, "cannot check an account's hold thresholds")
                }
            }
        }
    }

    /// Places a hold on the account if one of its counts is above the threshold.
    async fn check(self: &Arc<Self>, account: AccountId) -> Result<(), StoreError> {
        let holds = self.holds.index().await?;
        let known = holds.get(&account);
        let mut record = known.map_or_else(HoldRecord::default, |known| known.value.clone());
        let version = known.map_or(0, |known| known.version);
        if record.hold.is_some() {
            return Ok(());
        }
        let limits = self.limits.get(&*self.directory).await?;
        let Some(user) = self.directory.account_by_id(account).await? else {
            return Ok(());
        };
        record.hold = self.due_hold(&limits, account, &user.address.domain, record.released_at);
        let Some(hold) = &record.hold else {
            return Ok(());
        };
        // The version keeps counts from before a concurrent release from placing a hold.
        let change = record.replacing(account, version);
        match policies::change(&*self.directory, vec![change]).await? {
            Ok(_) => {
                let (user, reason) = (&user.address, &hold.reason);
                tracing::warn!(%user, reason, "outbound mail is on hold");
                tokio::spawn(catch_panic(JOB_NAME, Arc::clone(self).hold_queued(account)));
            }
            Err(refusal) => {
                tracing::debug!(%account, %refusal, "cannot put the account's outbound mail on hold")
            }
        }
        Ok(())
    }

    fn due_hold(
        &self,
        limits: &LimitIndex,
        account: AccountId,
        domain: &Domain,
        reset_at: Option<Timestamp>,
    ) -> Option<SendingHold> {
        (THRESHOLDS.into_iter()).find_map(|(limit, unit, cause, counted)| {
            let (threshold, _) = limits.find(limit, Some(account), Some(domain))?;
            let count = self.counters.count(CounterName { account, unit, reset_at });
            (threshold > 0 && count > threshold).then(|| SendingHold {
                cause,
                reason: format!("{count} {counted} within an hour (threshold {threshold})"),
                since: Timestamp::now(),
                domain: None,
                administrator: None,
            })
        })
    }

    /// Puts the account's queued mail on hold. Any job that is missed is held when it becomes due.
    async fn hold_queued(self: Arc<Self>, account: AccountId) {
        let tracer = self.tracer.get_or_init(Tracer::default);
        for shard in self.queue.shards().await.unwrap_or_default() {
            let held = self.holds.hold_queued(&*self.queue, account, shard, tracer);
            if let Err(error) = held.await {
                tracing::debug!(%account, %shard, %error, "cannot hold an account's queued mail");
            }
        }
    }
}
