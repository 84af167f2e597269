//! Reports mail that waits because a postmaster has no recipient.

use futures::{TryStreamExt, future::BoxFuture};
use mailrook_admin_types::{Finding, Severity, Subsystem};
use mailrook_directory::site_domain::{SiteDomain, SiteDomainOrigin};
use mailrook_store_api::{AccountDirectory, MailQueue, StoreError, meta::RecipientResolution};
use mailrook_types::{Address, Domain};

use crate::{ShardQueueSummaries, awaits_postmaster, job_pages, with_timeout};

/// Number of oldest jobs read per shard and local domain. Mail that never expires is soon among them.
const OLDEST_JOBS: u32 = 100;

/// Returns a problem while such mail is queued. An unreachable store is reported separately.
pub fn postmaster_problem<'a>(
    directory: &'a dyn AccountDirectory,
    queue: &'a dyn MailQueue,
    hostname: Domain,
) -> BoxFuture<'a, Option<Finding>> {
    Box::pin(async move {
        let search = Box::pin(awaited_postmaster(directory, queue, &hostname));
        let postmaster = with_timeout(search).await.ok()??;
        let found = format!("Mail waits in the queue, because {postmaster} has no recipient.");
        let advice =
            format!("Run `mailrook alias add {postmaster} ADDRESS`, then `mailrook queue flush`.");
        let finding = Finding::new(Severity::Warning, "queue", &postmaster, found);
        Some(finding.with_advice(advice).in_subsystem(Subsystem::Queue))
    })
}

async fn awaited_postmaster(
    directory: &dyn AccountDirectory,
    queue: &dyn MailQueue,
    hostname: &Domain,
) -> Result<Option<Address>, StoreError> {
    let Some(site) = SiteDomain::find(directory, hostname).await? else {
        return Ok(None);
    };
    // A named site domain stands in for all others.
    if site.origin != SiteDomainOrigin::Default
        && vacancy(directory, &site.postmaster()).await?.is_none()
    {
        return Ok(None);
    }
    for (shard, summary) in ShardQueueSummaries::of_all(queue).await.shards {
        for backlog in summary.destinations {
            if !directory.has_domain(&backlog.destination).await? {
                continue;
            }
            let own = Address { domain: backlog.destination.clone(), ..site.postmaster() };
            let Some(postmaster) = vacancy(directory, &own).await? else {
                continue;
            };
            let (jobs, _) =
                queue.list_jobs(shard, None, Some(backlog.destination), OLDEST_JOBS).await?;
            if jobs.iter().any(|job| job.recipients.iter().any(awaits_postmaster)) {
                return Ok(Some(postmaster));
            }
        }
    }
    Ok(None)
}

/// True if this postmaster has no recipient, and queued mail already waits for one.
pub(super) async fn is_awaited(
    directory: &dyn AccountDirectory,
    queue: &dyn MailQueue,
    postmaster: &Address,
) -> Result<bool, StoreError> {
    if vacancy(directory, postmaster).await?.is_none() {
        return Ok(false);
    }
    for (shard, _) in ShardQueueSummaries::of_all(queue).await.shards {
        let mut pages = job_pages(queue, shard, Some(postmaster.domain.clone()));
        while let Some(jobs) = pages.try_next().await? {
            if jobs.iter().any(|job| job.recipients.iter().any(awaits_postmaster)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns the canonical address of a postmaster that has no recipient.
async fn vacancy(
    directory: &dyn AccountDirectory,
    postmaster: &Address,
) -> Result<Option<Address>, StoreError> {
    let postmaster = directory.canonical_address(postmaster).await?;
    Ok(match directory.resolve(&postmaster).await? {
        RecipientResolution::Local { elsewhere, .. } if elsewhere.contains(&postmaster) => {
            Some(postmaster)
        }
        _ => None,
    })
}
