//! Refuses a removal that would send queued mail off the site.
//!
//! Mail that names a removed domain only by address would go to that domain's MX. Mail that a
//! suspension defers would be sent, once nothing links it to a suspended domain.

use futures::TryStreamExt;
use mailrook_admin_api::{AdminRequest, LifecycleRequest, QueuedJobName};
use mailrook_directory::domain_controls::is_suspended;
use mailrook_sender::{awaits_postmaster, is_sent_for, job_pages, retain_outbound};
use mailrook_store_api::{
    StoreError,
    shard::{DeliveryJobInfo, DeliveryJobState},
};
use mailrook_types::{AccountId, Address, Domain, ShardId};

use crate::request_handler::{AdminError, RequestHandler};

/// Mail that a removal would release.
#[derive(Clone, Copy)]
enum ReleasedMail<'a> {
    ToDomain(&'a Domain),
    FromDomain(&'a Domain),
    OfAccount(AccountId),
}

impl RequestHandler {
    /// Refuses to remove a domain or account while that would release mail that is not on hold.
    pub(crate) async fn check_releases_no_mail(
        &self,
        request: &AdminRequest,
    ) -> Result<(), AdminError> {
        match request {
            AdminRequest::DomainRemove { domain }
            | AdminRequest::Lifecycle(LifecycleRequest::DomainAliasRemove {
                alias: domain, ..
            }) => self.check_queue_of_domain(domain).await,
            AdminRequest::AccountRemove { address, .. } => {
                self.check_queue_of_account(address).await
            }
            _ => Ok(()),
        }
    }

    async fn check_queue_of_domain(&self, domain: &Domain) -> Result<(), AdminError> {
        if !self.directory.has_domain(domain).await? {
            return Ok(());
        }
        if let Some(job) = self.find_released(ReleasedMail::ToDomain(domain)).await? {
            return Err(AdminError::Refused(format!(
                "queued mail for {domain}, such as {job}, would go to that domain's MX: wait for its \
                 delivery, or run `mailrook queue hold --recipient {domain}` first"
            )));
        }
        if is_suspended(&*self.directory, domain).await?
            && let Some(job) = self.find_released(ReleasedMail::FromDomain(domain)).await?
        {
            return Err(ends_suspension(job, &format!("--sender {domain}")));
        }
        Ok(())
    }

    async fn check_queue_of_account(&self, address: &Address) -> Result<(), AdminError> {
        if is_suspended(&*self.directory, &address.domain).await?
            && let Some(record) = self.directory.account_by_address(address).await?
            && let Some(job) = self.find_released(ReleasedMail::OfAccount(record.id)).await?
        {
            return Err(ends_suspension(job, &format!("--account {address}")));
        }
        Ok(())
    }

    async fn find_released(
        &self,
        mail: ReleasedMail<'_>,
    ) -> Result<Option<QueuedJobName>, StoreError> {
        let destination = match mail {
            ReleasedMail::ToDomain(domain) => Some(domain),
            _ => None,
        };
        for shard in self.queue.shards().await? {
            let mut pages = job_pages(&*self.queue, shard, destination.cloned());
            while let Some(jobs) = pages.try_next().await? {
                if let Some(job) = self.first_released(mail, shard, jobs).await? {
                    return Ok(Some(job));
                }
            }
        }
        Ok(None)
    }

    async fn first_released(
        &self,
        mail: ReleasedMail<'_>,
        shard: ShardId,
        mut jobs: Vec<DeliveryJobInfo>,
    ) -> Result<Option<QueuedJobName>, StoreError> {
        let name = |job: &DeliveryJobInfo| QueuedJobName { shard, id: job.id };
        jobs.retain(|job| job.state != DeliveryJobState::Held && job.hold.is_none());
        match mail {
            ReleasedMail::ToDomain(_) => jobs.retain(|job| !stays_local(job)),
            ReleasedMail::OfAccount(account) => {
                jobs.retain(|job| job.account == Some(account));
                retain_outbound(&*self.directory, &mut jobs).await?;
            }
            ReleasedMail::FromDomain(domain) => {
                retain_outbound(&*self.directory, &mut jobs).await?;
                let messages = jobs.iter().map(|job| name(job).message()).collect();
                let mut own = self.jobs_of(messages).await?;
                own.retain(|job| is_sent_for(&job.envelope, domain));
                jobs.retain(|job| own.iter().any(|of| of.info.id == job.id));
            }
        }
        Ok(jobs.first().map(name))
    }
}

fn stays_local(job: &DeliveryJobInfo) -> bool {
    job.recipients.iter().any(|to| to.target.is_some() || awaits_postmaster(to))
}

fn ends_suspension(job: QueuedJobName, filter: &str) -> AdminError {
    AdminError::Refused(format!(
        "queued mail of a suspended domain, such as {job}, could be sent after the removal: first \
         hold or delete it, by its ID or with `mailrook queue hold {filter}`"
    ))
}
