//! Handlers for journal requests, and the search for journal reports that are stuck in the queue.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::{BoxFuture, join_all};
use mailrook_admin_api::{AdminReply, JournalBacklog, JournalInfo, JournalReply, JournalRequest};
use mailrook_sender::{hook_hold, is_journal_report};
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_smtp_server::{Journal, JournalDestination};
use mailrook_store_api::{
    AccountDirectory, MailQueue, StoreError,
    meta::{PolicyKey, PolicySubject},
    shard::{DeliveryJobInfo, DeliveryJobState, limits::JOBS_LISTED_MAX},
};
use mailrook_types::{Address, Domain, ShardId};
use tokio::time::{Instant, timeout_at};

use super::request_handler::{AdminError, AdminResult, RequestHandler};

/// Timeout for reading the journal backlog, the same as for the rest of the queue's status.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(2);

/// Number of oldest jobs that are read for each shard, and for each domain of a journal address
/// in it.
const BACKLOG_JOBS_MAX: u32 = 200;

impl RequestHandler {
    pub(super) async fn handle_journal(&self, request: JournalRequest) -> AdminResult {
        let mut undelivered = Vec::new();
        let (changed, journals) = match request {
            JournalRequest::Add(journal) => self.add_journal(journal).await?,
            JournalRequest::Remove(journal) => self.remove_journal(&journal).await?,
            JournalRequest::List => {
                let all = journals(&*self.directory, None).await?;
                undelivered = journal_backlog(&*self.directory, &*self.queue).await;
                (false, all.into_iter().map(|(_, info)| info).collect())
            }
        };
        let journal_reply = Box::new(JournalReply { changed, journals, undelivered });
        Ok(AdminReply::Journal { journal_reply })
    }

    /// Refuses the removal of an account that receives journal reports, which would silently end
    /// that journaling.
    pub(super) async fn check_receives_no_journal(
        &self,
        address: &Address,
    ) -> Result<(), AdminError> {
        let all = journals(&*self.directory, None).await?;
        let is_target = |(key, info): &&(PolicyKey, JournalInfo)| {
            key.target.is_some() && info.to.to_lowercase() == address.to_lowercase()
        };
        match all.iter().find(is_target) {
            Some((_, info)) => Err(AdminError::Refused(format!(
                "{} receives the journal of {}; stop it first with `mailrook journal remove`",
                info.to,
                info.scope()
            ))),
            None => Ok(()),
        }
    }

    async fn add_journal(
        &self,
        journal: JournalInfo,
    ) -> Result<(bool, Vec<JournalInfo>), AdminError> {
        let scope = self.journal_scope(&journal).await?;
        let to = self.directory.canonical_address(&journal.to).await?;
        if let Some((_, known)) = self.find_journal(&scope, &to).await? {
            return Ok((false, vec![known]));
        }
        let destination = match self.directory.account_by_address(&to).await? {
            Some(record) => JournalDestination::Account(record.id),
            None if self.directory.has_domain(&to.domain).await? => {
                return Err(AdminError::Refused(format!(
                    "{to} is not an account; a journal goes to an account or to a remote address, \
                     not to an alias"
                )));
            }
            None => JournalDestination::Remote(to),
        };
        let key = destination.key(scope);
        let put = policies::put(key.clone(), &Journal {});
        let changed = policies::change(&*self.directory, vec![put]).await??;
        let added = describe(&*self.directory, &key).await?;
        Ok((changed.contains(&true), added.into_iter().collect()))
    }

    async fn remove_journal(
        &self,
        journal: &JournalInfo,
    ) -> Result<(bool, Vec<JournalInfo>), AdminError> {
        let scope = self.journal_scope(journal).await?;
        let Some((key, known)) = self.find_journal(&scope, &journal.to).await? else {
            return Err(AdminError::Refused(format!(
                "there is no journal of {} to {}; `mailrook journal list` shows the journals",
                journal.scope(),
                journal.to
            )));
        };
        let changed = policies::change(&*self.directory, vec![policies::delete(key)]).await??;
        Ok((changed.contains(&true), vec![known]))
    }

    async fn journal_scope(&self, journal: &JournalInfo) -> Result<PolicySubject, AdminError> {
        Ok(match (&journal.domain, &journal.account) {
            (None, None) => PolicySubject::Site,
            (Some(domain), None) => PolicySubject::Domain(domain.clone()),
            (None, Some(account)) => PolicySubject::Account(self.known_account(account).await?.id),
            (Some(_), Some(_)) => {
                let text = "specify either a domain or an account for the journal, not both";
                return Err(AdminError::Invalid(text.to_owned()));
            }
        })
    }

    async fn find_journal(
        &self,
        scope: &PolicySubject,
        to: &Address,
    ) -> Result<Option<(PolicyKey, JournalInfo)>, StoreError> {
        let all = journals(&*self.directory, Some(scope.clone())).await?;
        let to = to.to_lowercase();
        Ok((all.into_iter()).find(|(_, info)| info.to.to_lowercase() == to))
    }
}

/// Finds the journal addresses whose reports are deferred or on hold. It leaves out what cannot be
/// read in time, because `status` reports an unreachable directory or shard separately.
pub fn journal_backlog<'a>(
    directory: &'a dyn AccountDirectory,
    queue: &'a dyn MailQueue,
) -> BoxFuture<'a, Vec<JournalBacklog>> {
    Box::pin(async move {
        let deadline = Instant::now() + BACKLOG_TIMEOUT;
        let version = Journal::KIND.version_setting();
        // The setting stays when the last journal is removed, and so may its reports.
        let Ok(Ok(Some(_))) = timeout_at(deadline, directory.setting(&version)).await else {
            return Vec::new();
        };
        let Ok(Ok(all)) = timeout_at(deadline, journals(directory, None)).await else {
            return Vec::new();
        };
        let Ok(Ok(shards)) = timeout_at(deadline, queue.shards()).await else {
            return Vec::new();
        };
        // Reports for an archive that was renamed or removed have another destination. They never
        // expire, so they end up among the oldest jobs.
        let domains = all.into_iter().map(|(_, info)| Some(info.to.domain));
        let destinations: BTreeSet<Option<Domain>> = domains.chain([None]).collect();
        let mut lists = Vec::new();
        for destination in &destinations {
            for shard in shards.iter().copied() {
                let list = oldest_jobs(queue, shard, destination.clone(), deadline);
                lists.push(async move { (shard, list.await) });
            }
        }
        let mut reports = BTreeMap::new();
        for (shard, jobs) in join_all(lists).await {
            let found = jobs.into_iter().filter(is_journal_report);
            reports.extend(found.map(|job| ((shard, job.id), job)));
        }
        count_backlog(reports.into_values())
    })
}

/// Reads a shard's oldest jobs, past those in a hook's quarantine, which await review.
async fn oldest_jobs(
    queue: &dyn MailQueue,
    shard: ShardId,
    destination: Option<Domain>,
    deadline: Instant,
) -> Vec<DeliveryJobInfo> {
    let (mut jobs, mut after, mut limit) = (Vec::new(), None, BACKLOG_JOBS_MAX);
    loop {
        let list = queue.list_jobs(shard, after, destination.clone(), limit);
        let Ok(Ok((page, next))) = timeout_at(deadline, list).await else {
            return jobs;
        };
        let has_quarantine = page.iter().any(|job| hook_hold(job).is_some());
        jobs.extend(page.into_iter().filter(|job| hook_hold(job).is_none()));
        if next.is_none() || !has_quarantine || jobs.len() >= BACKLOG_JOBS_MAX as usize {
            return jobs;
        }
        (after, limit) = (next, JOBS_LISTED_MAX);
    }
}

fn count_backlog(reports: impl Iterator<Item = DeliveryJobInfo>) -> Vec<JournalBacklog> {
    let mut backlog: BTreeMap<Address, JournalBacklog> = BTreeMap::new();
    for job in reports {
        for recipient in job.recipients {
            let error = recipient.last_diagnostic.filter(|text| !text.is_empty());
            if error.is_some() || job.state == DeliveryJobState::Held {
                let to = recipient.address;
                let entry = backlog.entry(to.clone()).or_insert(JournalBacklog {
                    to,
                    reports: 0,
                    last_error: None,
                });
                entry.reports += 1;
                entry.last_error = entry.last_error.take().or(error);
            }
        }
    }
    backlog.into_values().collect()
}

/// Lists the journals of one scope, or all.
async fn journals(
    directory: &dyn AccountDirectory,
    scope: Option<PolicySubject>,
) -> Result<Vec<(PolicyKey, JournalInfo)>, StoreError> {
    let mut all = Vec::new();
    // The setting is a local read.
    let version = Journal::KIND.version_setting();
    if directory.setting(&version).await?.is_none() {
        return Ok(all);
    }
    for stored in policies::list::<Journal>(directory, scope).await? {
        if let Some(info) = describe(directory, &stored.key).await? {
            all.push((stored.key, info));
        }
    }
    Ok(all)
}

/// Describes a journal's record; `None` if one of its accounts has just been removed.
async fn describe(
    directory: &dyn AccountDirectory,
    key: &PolicyKey,
) -> Result<Option<JournalInfo>, StoreError> {
    let (mut domain, mut account) = (None, None);
    match &key.owner {
        PolicySubject::Domain(owner) => domain = Some(owner.clone()),
        PolicySubject::Account(id) => match directory.account_by_id(*id).await? {
            Some(record) => account = Some(record.address),
            None => return Ok(None),
        },
        PolicySubject::Site | PolicySubject::Alias(_) => {}
    }
    let Some(destination) = JournalDestination::of(key) else {
        return Ok(None);
    };
    let to = destination.address(directory).await?;
    Ok(to.map(|to| JournalInfo { to, domain, account }))
}
