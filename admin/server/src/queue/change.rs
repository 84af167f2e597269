//! Applies an administrator's action to jobs, and records it in the trace and for the audit log.
//!
//! A caller whose role is limited to domains changes only the jobs of those domains; the others are
//! skipped, like jobs that have left the queue. Such a caller releases, deletes and bounces held mail
//! only under its own holds, and never takes over a hold. It may also discard undeliverable mail.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_admin_api::{
    AdminReply, CHANGED_MAX, QueueAction, QueueAddressFilter, QueuedJobName, UnreachedShard,
};
use mailrook_sender::{GiveUpResult, give_up_jobs, is_journal_report};
use mailrook_store_api::{
    StoreError,
    shard::{
        DeliveryJobAction, DeliveryJobState, HoldKind, HoldOwner, HoldReason, JobEdit,
        JobEditOutcome, JobHold, limits::JOBS_CHANGED_MAX,
    },
};
use mailrook_trace::{EventClass, StepCause, TraceEvent, TraceStep};
use mailrook_types::{Address, Domain, ShardId};

use super::{
    NamedJob, accounts::hold_domain, audit_details::audit_details,
    quarantined_reports::QuarantineId, redirect::RedirectTarget,
};
use crate::{
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler},
};

/// The store must accept as many jobs per change as the API allows.
const _: () = assert!(CHANGED_MAX <= JOBS_CHANGED_MAX);

/// Time that a retry spends on ending the pauses and backoffs of providers.
const PROVIDER_RETRY_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(2);

/// Result of a change so far.
#[derive(Default)]
pub(crate) struct ChangeTally {
    pub counts: GiveUpResult,
    /// Number of jobs that stay held, because the hold is not the caller's.
    denied: u64,
    pub unreached: Vec<UnreachedShard>,
    changed: Vec<NamedJob>,
}

/// An action, with its caller.
#[derive(Clone, Copy)]
struct Change<'a> {
    action: QueueAction,
    by: Operator<'a>,
    /// Domain of the account that submitted all the jobs, if the caller selected them that way.
    submitted_in: Option<&'a Domain>,
    /// Recipients that the caller means; `None` for all.
    recipient: Option<&'a QueueAddressFilter>,
    /// New recipients, for a redirect.
    targets: &'a [RedirectTarget],
    /// True if a new hold is to outlast an ongoing hold on the job's account.
    is_individual: bool,
}

impl RequestHandler {
    /// Applies the action shard by shard. Jobs in an unreachable shard may or may not have been
    /// changed; the request is safe to retry.
    pub(crate) async fn change_queued(
        &self,
        by: Operator<'_>,
        jobs: &[QueuedJobName],
        action: QueueAction,
        recipient: Option<QueueAddressFilter>,
        to: Option<Address>,
        individual: bool,
    ) -> AdminResult {
        if jobs.len() > CHANGED_MAX {
            return Err(AdminError::Invalid(format!(
                "too many jobs in one request: {} (the maximum is {CHANGED_MAX})",
                jobs.len()
            )));
        }
        let targets = match (action, &to) {
            (QueueAction::Redirect, Some(to)) => self.redirect_targets(to).await?,
            (QueueAction::Redirect, None) | (_, Some(_)) => {
                let text =
                    "the change \"redirect\" requires the field \"to\", and no other takes it";
                return Err(AdminError::Invalid(text.to_owned()));
            }
            _ => Vec::new(),
        };
        let change = Change {
            action,
            by,
            submitted_in: None,
            recipient: recipient.as_ref(),
            targets: &targets,
            is_individual: individual,
        };
        if to.is_some() {
            self.check_selection(change, jobs).await?;
        }
        if action == QueueAction::Retry && !jobs.is_empty() {
            // The jobs of the other shards are retried even if one is unavailable.
            let retried = mailrook_sender::retry_providers(&*self.tables);
            let _ = tokio::time::timeout(PROVIDER_RETRY_TIMEOUT, retried).await;
        }
        let tally = self.change_all(change, jobs).await;
        let is_all_denied =
            tally.denied > 0 && tally.changed.is_empty() && tally.unreached.is_empty();
        // More batches may follow a full one, and an error would keep the client from sending them.
        if is_all_denied && jobs.len() < CHANGED_MAX {
            let text =
                "releasing or deleting mail that your domains did not hold requires the site role";
            return Err(AdminError::Forbidden(text.to_owned()));
        }
        Ok(AdminReply::QueueChanged {
            changed_jobs: tally.counts.removed.into(),
            reported_jobs: tally.counts.reported.into(),
            under_way_jobs: tally.counts.under_way.into(),
            denied_jobs: tally.denied,
            unreached: tally.unreached,
            audit_details: audit_details(&*self.directory, &tally.changed).await,
        })
    }

    /// Holds at most [`CHANGED_MAX`] jobs that an account of `domain` submitted, whatever their
    /// envelope sender.
    pub(crate) async fn hold_submitted(
        &self,
        by: Operator<'_>,
        domain: &Domain,
        jobs: &[QueuedJobName],
    ) -> ChangeTally {
        let change = Change {
            action: QueueAction::Hold,
            by,
            submitted_in: Some(domain),
            recipient: None,
            targets: &[],
            is_individual: false,
        };
        self.change_all(change, jobs).await
    }

    /// Refuses a redirect that would reach recipients whom the caller does not mean.
    async fn check_selection(
        &self,
        change: Change<'_>,
        names: &[QueuedJobName],
    ) -> Result<(), AdminError> {
        let messages = names.iter().map(|job| job.message()).collect();
        let (scope, mut addresses) = (change.by.scope, BTreeSet::new());
        for mut job in self.jobs_of(messages).await? {
            let is_selected = names.contains(&job.name) && job.narrow(change.recipient);
            if !is_selected || (!scope.is_site() && scope.owner_of(&job).is_none()) {
                continue;
            }
            addresses.extend(job.info.recipients.iter().map(|to| to.address.to_lowercase()));
        }
        if addresses.len() > 1 {
            return Err(AdminError::Refused(format!(
                "the mail has {} recipients: name the one to replace, with --recipient ADDRESS",
                addresses.len()
            )));
        }
        Ok(())
    }

    async fn change_all(&self, change: Change<'_>, jobs: &[QueuedJobName]) -> ChangeTally {
        let mut by_shard: BTreeMap<ShardId, BTreeSet<QueuedJobName>> = BTreeMap::new();
        for job in jobs {
            by_shard.entry(job.shard).or_default().insert(*job);
        }
        let mut tally = ChangeTally::default();
        for (shard, names) in by_shard {
            if let Err(error) = self.change_in(change, shard, &names, &mut tally).await {
                tally
                    .unreached
                    .push(UnreachedShard { shard: Some(shard.0), why: error.to_string() });
            }
        }
        tally
    }

    /// Changes the named jobs of a shard. Journal reports in a hook's quarantine are released before
    /// the first copy of their message, and deleted after the last, so none is sent unjournaled.
    async fn change_in(
        &self,
        change: Change<'_>,
        shard: ShardId,
        names: &BTreeSet<QueuedJobName>,
        tally: &mut ChangeTally,
    ) -> Result<(), StoreError> {
        let messages = names.iter().map(|job| job.message()).collect();
        let mut jobs = self.jobs_of(messages).await?;
        jobs.retain_mut(|job| names.contains(&job.name) && job.narrow(change.recipient));
        let is_independent =
            |job: &NamedJob| !is_journal_report(&job.info) || QuarantineId::of(job).is_none();
        if change.action == QueueAction::Redirect {
            jobs.retain(is_independent);
        }
        let keeps_quarantine =
            matches!(change.action, QueueAction::Hold | QueueAction::Retry | QueueAction::Redirect);
        if keeps_quarantine || !change.by.scope.is_site() {
            return self.change_admitted(change, shard, jobs, tally).await;
        }
        let ids = BTreeSet::from_iter(jobs.iter().filter_map(QuarantineId::of));
        jobs.retain(is_independent);
        if change.action == QueueAction::Release {
            for (shard, reports) in self.quarantined_reports(&ids, false).await? {
                self.change_admitted(change, shard, reports, tally).await?;
            }
            return self.change_admitted(change, shard, jobs, tally).await;
        }
        self.change_admitted(change, shard, jobs, tally).await?;
        let delete = Change { action: QueueAction::Delete, ..change };
        for (shard, reports) in self.quarantined_reports(&ids, true).await? {
            self.change_admitted(delete, shard, reports, tally).await?;
        }
        Ok(())
    }

    /// Changes those of a shard's jobs that the caller may change.
    async fn change_admitted(
        &self,
        change: Change<'_>,
        shard: ShardId,
        mut jobs: Vec<NamedJob>,
        tally: &mut ChangeTally,
    ) -> Result<(), StoreError> {
        let (mut individual, mut owners) = (BTreeSet::new(), BTreeMap::new());
        if change.action == QueueAction::Hold && change.is_individual {
            // A domain may own a job only through the hold that is about to be replaced.
            for job in &jobs {
                owners.extend(change.by.scope.owner_of(job).map(|of| (job.info.id, of.clone())));
            }
            Box::pin(self.unmark_account_holds(change.by.scope, shard, &mut jobs)).await?;
            let of_accounts = jobs.iter().filter(|job| job.info.account.is_some());
            individual.extend(of_accounts.map(|job| job.info.id));
        } else if change.action == QueueAction::Hold {
            let is_lockout = change.submitted_in.is_some();
            individual = Box::pin(self.individually_held(&jobs, is_lockout)).await;
        }
        // A command names one hold, so each owner and rule needs its own.
        let mut by_hold: BTreeMap<_, Vec<NamedJob>> = BTreeMap::new();
        for job in jobs {
            let submitted_in = change.submitted_in.or(owners.get(&job.info.id));
            let of_job = Change { submitted_in, ..change };
            if let Some(owner) = of_job.admit(&job, &mut tally.denied) {
                let rule = change.kept_rule(&job);
                let key = (owner, rule, individual.contains(&job.info.id));
                by_hold.entry(key).or_default().push(job);
            }
        }
        for ((owner, rule, is_individual), mut jobs) in by_hold {
            let owner = owner.map_or(HoldOwner::Site, HoldOwner::Domain);
            let kind = match is_individual {
                true => HoldKind::Individual,
                false => HoldKind::Ordinary(HoldReason::Administrator),
            };
            let mut hold = change.by.hold(kind, owner);
            if let Some(rule) = rule {
                (hold.reason, hold.detail) = (HoldReason::Rule, rule);
            }
            let counts = self.apply_change(change, shard, &mut jobs, &hold).await?;
            tally.counts.removed += counts.removed;
            tally.counts.reported += counts.reported;
            tally.counts.under_way += counts.under_way;
            let tracer = self.host.tracer();
            for event in jobs.iter().filter_map(|job| change.trace_event(job)) {
                tracer.record(EventClass::Mail, event);
            }
            tally.changed.extend(jobs);
        }
        Ok(())
    }

    /// Applies the change to jobs of one shard, and leaves those in `jobs` that it changed.
    async fn apply_change(
        &self,
        change: Change<'_>,
        shard: ShardId,
        jobs: &mut Vec<NamedJob>,
        hold: &JobHold,
    ) -> Result<GiveUpResult, StoreError> {
        let splits = jobs.iter().any(|job| job.is_partial);
        let edit = match change.action {
            QueueAction::Hold => JobEdit::Hold(hold.clone()),
            QueueAction::Release => JobEdit::Release,
            QueueAction::Retry if splits => JobEdit::Retry,
            QueueAction::Delete if splits => JobEdit::Delete,
            QueueAction::Bounce if splits => JobEdit::Isolate(hold.clone()),
            QueueAction::Redirect => {
                let mut outcomes = Vec::new();
                for job in jobs.iter() {
                    outcomes.extend(self.redirect_job(job, change.targets).await?);
                }
                return Ok(retain_edited(jobs, outcomes));
            }
            _ => return self.apply_to_whole_jobs(change, shard, jobs, hold).await,
        };
        let selections = jobs.iter().map(NamedJob::selection).collect();
        let outcomes = self.queue.edit_jobs(shard, selections, edit).await?;
        let edited = retain_edited(jobs, outcomes);
        if change.action != QueueAction::Bounce {
            return Ok(edited);
        }
        let mut bounced = self.apply_to_whole_jobs(change, shard, jobs, hold).await?;
        bounced.under_way += edited.under_way;
        Ok(bounced)
    }

    async fn apply_to_whole_jobs(
        &self,
        change: Change<'_>,
        shard: ShardId,
        jobs: &mut Vec<NamedJob>,
        hold: &JobHold,
    ) -> Result<GiveUpResult, StoreError> {
        let counts = self.apply(change.action, shard, jobs, hold).await?;
        jobs.retain(|job| counts.removed > 0 && change.affects(job));
        Ok(counts)
    }

    /// Applies the action to whole jobs and returns the number changed. Only `Bounce` also
    /// counts bounced and in-flight jobs.
    async fn apply(
        &self,
        action: QueueAction,
        shard: ShardId,
        jobs: &[NamedJob],
        hold: &JobHold,
    ) -> Result<GiveUpResult, StoreError> {
        let queue = &self.queue;
        let ids = Vec::from_iter(jobs.iter().map(|job| job.name.id));
        let changed = match action {
            QueueAction::Retry => queue.change_jobs(shard, ids, DeliveryJobAction::Retry),
            QueueAction::Delete => queue.change_jobs(shard, ids, DeliveryJobAction::Delete),
            QueueAction::Hold | QueueAction::Release | QueueAction::Redirect => {
                unreachable!("{action:?} is always an edit")
            }
            QueueAction::Bounce => {
                // A job that is in flight stays held, so its hold needs an owner.
                let unheld = jobs.iter().filter(|job| !job.is_held());
                let unheld = Vec::from_iter(unheld.map(|job| job.name.id));
                if !unheld.is_empty() {
                    queue.hold_jobs(shard, unheld, hold.clone()).await?;
                }
                return give_up_jobs(queue, &self.host.reporter(), shard, &ids).await;
            }
        };
        Ok(GiveUpResult { removed: changed.await?, ..GiveUpResult::default() })
    }
}

/// Keeps the jobs that an edit changed, under their new IDs, and counts them.
fn retain_edited(jobs: &mut Vec<NamedJob>, outcomes: Vec<JobEditOutcome>) -> GiveUpResult {
    let mut counts = GiveUpResult::default();
    for (mut job, outcome) in std::mem::take(jobs).into_iter().zip(outcomes) {
        match outcome {
            JobEditOutcome::Changed(id) => {
                job.name.id = id;
                jobs.push(job);
                counts.removed += 1;
            }
            JobEditOutcome::InFlight => counts.under_way += 1,
            JobEditOutcome::Unchanged => {}
        }
    }
    counts
}

impl Change<'_> {
    /// Returns the domain in whose name the caller changes the job, which is `None` for the site.
    /// Returns nothing if the job is to be skipped, and counts one that another's hold protects.
    fn admit(&self, job: &NamedJob, denied: &mut u64) -> Option<Option<Domain>> {
        let scope = self.by.scope;
        if scope.is_site() {
            return Some(None);
        }
        let domain = (self.submitted_in).or_else(|| scope.owner_of(job))?;
        let is_own_hold = hold_domain(&job.info).is_some_and(|of| scope.contains(of));
        let reason = job.info.hold.as_ref().map(|hold| hold.reason);
        let is_protected =
            job.is_held() && !is_own_hold && reason != Some(HoldReason::Undeliverable);
        // A job keeps its destination if only some of its recipients are renamed into other domains.
        let has_left = |of: &Domain| *of != job.info.destination && !scope.contains(of);
        let has_foreign_copy = *domain == job.info.destination
            && job.info.recipients.iter().any(|to| has_left(&to.address.domain));
        match self.action {
            QueueAction::Delete | QueueAction::Bounce if has_foreign_copy => None,
            QueueAction::Hold if job.is_held() => None,
            QueueAction::Redirect => None,
            QueueAction::Delete | QueueAction::Bounce if is_protected => {
                *denied += 1;
                None
            }
            QueueAction::Release if !is_own_hold => {
                *denied += u64::from(job.is_held());
                None
            }
            _ => Some(Some(scope.primary_domain(domain))),
        }
    }

    /// Returns the rule that remains the reason of a job's hold if the site takes that over.
    /// Otherwise the release of the administrator's holds would end the quarantine.
    fn kept_rule(&self, job: &NamedJob) -> Option<String> {
        let hold = job.info.hold.as_ref()?;
        (self.action == QueueAction::Hold && hold.reason == HoldReason::Rule)
            .then(|| hold.detail.clone())
    }

    /// True if an action on whole jobs changes the job, judging by its state just before.
    fn affects(&self, job: &NamedJob) -> bool {
        match self.action {
            QueueAction::Retry => job.info.state == DeliveryJobState::Waiting,
            QueueAction::Bounce => !matches!(job.info.state, DeliveryJobState::Claimed(_)),
            _ => true,
        }
    }

    fn trace_event(&self, job: &NamedJob) -> Option<TraceEvent> {
        let (topic, how) = match self.action {
            QueueAction::Hold => ("held", ""),
            QueueAction::Release => ("released", ""),
            QueueAction::Delete => ("deleted", "without a bounce"),
            QueueAction::Bounce => ("deleted", "with a bounce if the sender may get one"),
            QueueAction::Redirect => ("forwarded", "who redirected it"),
            QueueAction::Retry => return None,
        };
        let text = StepCause::Administrator(self.by.name).encode(how);
        let step = |to| TraceStep::for_address(topic, to, &text);
        let queued = |to: &RedirectTarget| TraceStep::for_address("queued", &to.address, &text);
        let stays = (job.info.hold.as_ref()).is_some_and(|hold| hold.reason == HoldReason::Rule);
        let held = |to: &RedirectTarget| {
            TraceStep::for_address("held", &to.address, "still in quarantine")
        };
        Some(TraceEvent {
            queue_id: Some(job.name.message().to_string()),
            steps: job
                .queued_addresses
                .iter()
                .map(step)
                .chain(self.targets.iter().map(queued))
                .chain(self.targets.iter().filter(|_| stays).map(held))
                .collect(),
            ..TraceEvent::new(job.envelope.log_id.clone())
        })
    }
}
