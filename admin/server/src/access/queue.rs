//! Queued mail of the domains in a scope.
//!
//! The queue has no index by sender, so lists scan it. Only the domain that placed a hold may read
//! the held message.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use mailrook_admin_api::{
    AdminReply, AdminRequest, DeliveryState, DestinationBacklog, HoldReason, QueueCursor,
    QueueFilter, QueueOverview, QueuePage, QueueSenders, QueuedHoldKind, QueuedJobInfo,
    QueuedJobName, QueuedMessageName, Target, UnreachedShard,
};
use mailrook_store_api::shard::{
    QueuedMessageOrigin,
    limits::{JOBS_LISTED_MAX, SUMMARY_DESTINATIONS_MAX},
};
use mailrook_types::{Address, Domain};

use super::{DomainScope, ScopedHandler, checks::not_in_scope};
use crate::{
    listing::page_size,
    queue::{LOOKUPS_AT_ONCE, NamedJob, check_subject_count, hold_domain, senders_of},
    request_handler::{AdminError, AdminResult},
};

/// Maximum number of pages of the whole queue that one request scans: 100,000 jobs.
const SCANNED_PAGES_MAX: usize = 200;

/// Number of pages after which a request with a `limit` returns the jobs found so far. That many
/// pages cover a short queue on the maximum number of shards.
const QUICK_PAGES_MAX: usize = 4;

/// Maximum number of jobs in a summary. Each costs a read of its envelope.
const SUMMARIZED_JOBS_MAX: u32 = 5_000;

/// Allowance for the difference between a node's clock, which dates a message, and the log time
/// that dates a domain. The owners of holds have the same allowance.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// Limits on a scan of the queue.
struct ScanLimits {
    jobs: u32,
    pages: usize,
    /// True to stop after [`QUICK_PAGES_MAX`] pages if at least one job in the scope was found.
    is_quick: bool,
}

impl ScopedHandler<'_> {
    pub(super) async fn list_queue(
        &self,
        filter: QueueFilter,
        after: Option<QueueCursor>,
        limit: Option<u32>,
    ) -> AdminResult {
        let limits = ScanLimits {
            jobs: page_size(limit, JOBS_LISTED_MAX)?,
            pages: SCANNED_PAGES_MAX,
            is_quick: limit.is_some(),
        };
        let page = self.scan_queue(filter, after, limits).await?;
        Ok(AdminReply::QueuePage(page))
    }

    pub(super) async fn summarize_queue(&self, limit: Option<u32>) -> AdminResult {
        let jobs = limit.unwrap_or(u32::MAX);
        let limits = ScanLimits {
            jobs: jobs.clamp(JOBS_LISTED_MAX, SUMMARIZED_JOBS_MAX),
            pages: limit.map_or(SCANNED_PAGES_MAX, |_| QUICK_PAGES_MAX),
            is_quick: false,
        };
        let scan = self.scan_queue(QueueFilter::default(), None, limits);
        let page = scan.await?;
        let names = BTreeSet::from_iter(page.queued.iter().map(|job| job.id));
        let messages = names.iter().map(|job| job.message()).collect();
        let mut own = self.handler.jobs_of(messages).await?;
        own.retain(|job| names.contains(&job.name));
        let own = own.into_iter().map(|job| job.info).collect();
        let mut senders = senders_of(&*self.handler.directory, own).await;
        for row in &mut senders.top {
            row.user.take_if(|user| !self.scope.contains_address(user));
        }
        Ok(AdminReply::QueueOverview(summarize(page, senders)))
    }

    pub(super) async fn show_queued(&self, id: QueuedMessageName) -> AdminResult {
        let own = self.own_jobs(vec![id]).await?;
        if own.is_empty() {
            return Err(not_in_scope("queued message"));
        }
        let mut queued_message = self.call(AdminRequest::queue_show(id)).await?;
        queued_message.jobs.retain(|job| own.contains(&job.id));
        for job in &mut queued_message.jobs {
            self.narrow_hold(job);
        }
        queued_message.user.take_if(|user| !self.scope.contains_address(user));
        Ok(AdminReply::QueuedMessage { queued_message })
    }

    pub(super) async fn find_queued(&self, log_id: &str) -> AdminResult {
        let found = self.handler.queue.find_by_log_id(log_id).await?;
        let mut found_messages =
            Vec::from_iter(found.into_iter().map(|(shard, id)| QueuedMessageName { shard, id }));
        let own = self.own_jobs(found_messages.clone()).await?;
        found_messages.retain(|message| own.iter().any(|job| job.message() == *message));
        Ok(AdminReply::QueueFound { found_messages })
    }

    pub(super) async fn queued_subjects(&self, mut ids: Vec<QueuedMessageName>) -> AdminResult {
        check_subject_count(&ids)?;
        let own = self.own_jobs(ids.clone()).await?;
        ids.retain(|id| own.iter().any(|job| job.message() == *id));
        self.pass_on(AdminRequest::QueueSubjects { ids }).await
    }

    /// Fails unless the caller may read the message: it is under a hold of the caller's domains, and
    /// is not mail of an account that only the site role can manage.
    pub(super) async fn check_readable(&self, id: QueuedMessageName) -> Result<(), AdminError> {
        let mut jobs = self.handler.jobs_of([id].into()).await?;
        jobs.retain(|job| self.owns(job));
        if jobs.is_empty() {
            return Err(not_in_scope("queued message"));
        }
        jobs.retain(|job| hold_domain(&job.info).is_some_and(|of| self.scope.contains(of)));
        if jobs.is_empty() {
            let text = "reading mail that your domains did not hold requires the site role";
            return Err(AdminError::Forbidden(text.to_owned()));
        }
        for job in &jobs {
            for address in self.accounts_exposed_by(job).await? {
                self.check(Target::Subject(&address), true).await?;
            }
        }
        Ok(())
    }

    /// Lists the addresses whose mail the reader of a job sees. A submitter in another domain counts
    /// only if the mail is not for the caller's own users.
    async fn accounts_exposed_by(&self, job: &NamedJob) -> Result<Vec<Address>, AdminError> {
        let recipients = job.info.recipients.iter().map(|to| to.address.clone());
        let mut addresses = Vec::from_iter(recipients.filter(|to| self.scope.contains(&to.domain)));
        let is_outbound =
            addresses.is_empty() && job.envelope.origin == QueuedMessageOrigin::Submission;
        let custody = &job.envelope.custody;
        let senders = [
            job.envelope.account,
            custody.sender_account,
            custody.generated_by,
            custody.forwarded_by.as_ref().map(|of| of.account),
        ];
        for id in BTreeSet::from_iter(senders.into_iter().flatten()) {
            if let Some(record) = self.handler.directory.account_by_id(id).await?
                && (is_outbound || self.scope.contains(&record.address.domain))
            {
                addresses.push(record.address);
            }
        }
        Ok(addresses)
    }

    /// Removes the owner of a hold that is not the caller's, and a detail that names another's rule
    /// or administrator.
    fn narrow_hold(&self, job: &mut QueuedJobInfo) {
        let Some(hold) = &mut job.hold else { return };
        hold.domain.take_if(|domain| !self.scope.contains(domain));
        let is_private = matches!(hold.reason, HoldReason::Rule | HoldReason::Administrator);
        if hold.domain.is_none() && is_private {
            hold.detail.clear();
            hold.kind = QueuedHoldKind::Ordinary;
        }
    }

    async fn scan_queue(
        &self,
        filter: QueueFilter,
        next: Option<QueueCursor>,
        limits: ScanLimits,
    ) -> Result<QueuePage, AdminError> {
        let limit = limits.jobs as usize;
        let mut own = QueuePage { next, ..QueuePage::default() };
        for pages in 1..=limits.pages {
            let page_limit = limits.is_quick.then_some(JOBS_LISTED_MAX);
            let call = AdminRequest::queue_list(filter.clone(), own.next, page_limit);
            let page = self.call(call).await?;
            (own.next, own.unreached) = (page.next, page.unreached);
            self.add_own_jobs(page.queued, &mut own.queued, limit).await?;
            own.queued.truncate(limit);
            // Each unreachable shard costs a timeout, so the next request continues.
            let is_last = own.next.is_none() || !own.unreached.is_empty();
            let ends_early = limits.is_quick && pages >= QUICK_PAGES_MAX && !is_last;
            if let Some(last) = own.queued.last()
                && (ends_early || own.queued.len() == limit)
            {
                let (shard, after) = (last.id.shard, Some(last.id.id));
                own.next = Some(QueueCursor { shard, after });
                break;
            }
            if is_last {
                break;
            }
        }
        Ok(own)
    }

    /// Appends the jobs in the caller's scope to `own`, until it holds at least `enough` jobs.
    async fn add_own_jobs(
        &self,
        mut jobs: Vec<QueuedJobInfo>,
        own: &mut Vec<QueuedJobInfo>,
        enough: usize,
    ) -> Result<(), AdminError> {
        for job in &mut jobs {
            self.narrow_hold(job);
        }
        jobs.retain(|job| {
            let is_own = |sender: &Address| self.scope.contains(&sender.domain);
            self.scope.contains(&job.destination)
                || job.sender.as_ref().is_some_and(is_own)
                || job.hold.as_ref().is_some_and(|hold| hold.domain.is_some())
        });
        for some in jobs.chunks(LOOKUPS_AT_ONCE) {
            let messages = some.iter().map(|job| job.id.message()).collect();
            let ids = self.own_jobs(messages).await?;
            own.extend(some.iter().filter(|job| ids.contains(&job.id)).cloned());
            if own.len() >= enough {
                break;
            }
        }
        Ok(())
    }

    /// Returns the delivery jobs of these messages that are in the caller's scope.
    async fn own_jobs(
        &self,
        messages: Vec<QueuedMessageName>,
    ) -> Result<BTreeSet<QueuedJobName>, AdminError> {
        let jobs = self.handler.jobs_of(BTreeSet::from_iter(messages)).await?;
        let own = jobs.iter().filter(|job| self.owns(job));
        Ok(own.map(|job| job.name).collect())
    }

    fn owns(&self, job: &NamedJob) -> bool {
        self.scope.owner_of(job).is_some()
    }
}

impl DomainScope {
    /// Returns a domain in the scope that owns the job. A domain that is newer than the message
    /// owns it only through its hold, or through a recipient that was renamed into the domain.
    pub(crate) fn owner_of<'a>(&self, job: &'a NamedJob) -> Option<&'a Domain> {
        let info = &job.info;
        let at_receipt =
            self.past(|created| created.saturating_since(info.received) <= CLOCK_SKEW_MAX);
        let mut recipients = job.queued_addresses.iter().zip(&info.recipients);
        let has_moved = recipients.all(|(queued, to)| queued.domain != to.address.domain);
        job.owner_among(|of| {
            let is_current =
                hold_domain(info) == Some(of) || (has_moved && *of == info.destination);
            at_receipt.contains(of) || (is_current && self.contains(of))
        })
    }
}

fn summarize(page: QueuePage, senders: QueueSenders) -> QueueOverview {
    let (mut jobs, mut unreached) = (page.queued, page.unreached);
    unreached.extend(page.next.map(|next| UnreachedShard {
        shard: Some(next.shard.0),
        why: format!("counting stopped here, after {} jobs", jobs.len()),
    }));
    jobs.sort_by_key(|job| Reverse(job.age_ms));
    let sizes = BTreeMap::from_iter(jobs.iter().map(|job| (job.id.message(), job.bytes)));
    let (scheduled, due): (Vec<_>, Vec<_>) =
        jobs.iter().partition(|job| job.scheduled_for.is_some());
    QueueOverview {
        queued_messages: sizes.len() as u64,
        jobs: jobs.len() as u64,
        held: jobs.iter().filter(|job| job.state == DeliveryState::Held).count() as u64,
        scheduled: scheduled.len() as u64,
        bytes: sizes.values().sum(),
        oldest: due.first().map(|job| job.received.clone()),
        oldest_age_ms: due.first().map(|job| job.age_ms),
        destinations: by_destination(&jobs),
        senders: Some(senders),
        unreached,
        late_after_ms: None,
        journal: Vec::new(),
        undeliverable: None,
    }
}

fn by_destination(oldest_first: &[QueuedJobInfo]) -> Vec<DestinationBacklog> {
    let mut rows = BTreeMap::new();
    for job in oldest_first {
        let row = rows.entry(&job.destination).or_insert_with(|| DestinationBacklog {
            destination: job.destination.clone(),
            jobs: 0,
            sending: 0,
            rests_until: None,
            rests_ms: None,
            oldest_age_ms: job.scheduled_for.is_none().then_some(job.age_ms),
            last: None,
        });
        row.jobs += 1;
        row.sending += u64::from(job.state == DeliveryState::Sending);
        row.last = row.last.take().or_else(|| job.last().map(str::to_owned));
    }
    let mut rows = Vec::from_iter(rows.into_values());
    rows.sort_by_key(|row| Reverse(row.jobs));
    rows.truncate(SUMMARY_DESTINATIONS_MAX);
    rows
}
