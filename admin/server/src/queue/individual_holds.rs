//! Tells an administrator's holds on single jobs from those that are part of an account's hold.

use std::{collections::BTreeSet, sync::Arc};

use mailrook_sender::{SendingHolds, retain_outbound, with_timeout};
use mailrook_store_api::{
    StoreError,
    shard::{DeliveryJobId, DeliveryJobState, HoldKind, HoldReason, JobEdit},
};
use mailrook_types::ShardId;

use super::{NamedJob, accounts::hold_domain};
use crate::{access::DomainScope, request_handler::RequestHandler};

impl RequestHandler {
    /// Selects those of a shard's jobs whose new hold must outlast the release of their account. In
    /// doubt it does.
    pub(super) async fn individually_held(
        &self,
        jobs: &[NamedJob],
        is_lockout: bool,
    ) -> BTreeSet<DeliveryJobId> {
        let mut covered = BTreeSet::new();
        if !is_lockout {
            covered = with_timeout(self.under_ongoing_hold(jobs)).await.unwrap_or_default();
        }
        let is_individual = |job: &&NamedJob| match &job.info.hold {
            Some(hold) if hold.kind() == HoldKind::Individual => true,
            Some(hold) if hold.reason == HoldReason::Undeliverable => !is_lockout,
            _ => !is_lockout && !covered.contains(&job.info.id),
        };
        let of_accounts = jobs.iter().filter(|job| job.info.account.is_some());
        of_accounts.filter(is_individual).map(|job| job.info.id).collect()
    }

    /// Makes room for individual holds, which the shard does not let replace a hold of the same
    /// owner. The jobs cannot be sent meanwhile, because their account stays on hold.
    pub(super) async fn unmark_account_holds(
        &self,
        scope: &DomainScope,
        shard: ShardId,
        jobs: &mut [NamedJob],
    ) -> Result<(), StoreError> {
        use HoldReason::{Administrator, SendingLimit};
        let covered = self.under_ongoing_hold(jobs).await?;
        let is_marked = |job: &&mut NamedJob| {
            let kind = job.info.hold.as_ref().map(|hold| hold.kind());
            let is_own = match hold_domain(&job.info) {
                Some(domain) => !scope.is_site() && scope.contains(domain),
                None => scope.is_site(),
            };
            matches!(kind, Some(HoldKind::Ordinary(Administrator | SendingLimit)))
                && is_own
                && covered.contains(&job.info.id)
                && !job.is_partial
        };
        let marked = Vec::from_iter(jobs.iter_mut().filter(is_marked));
        if marked.is_empty() {
            return Ok(());
        }
        let selections = marked.iter().map(|job| job.selection()).collect();
        self.queue.edit_jobs(shard, selections, JobEdit::Release).await?;
        for job in marked {
            (job.info.state, job.info.hold) = (DeliveryJobState::Waiting, None);
        }
        Ok(())
    }

    async fn under_ongoing_hold(
        &self,
        jobs: &[NamedJob],
    ) -> Result<BTreeSet<DeliveryJobId>, StoreError> {
        let holds = SendingHolds::new(Arc::clone(&self.directory));
        let accounts = BTreeSet::from_iter(jobs.iter().filter_map(|job| job.info.account));
        let mut covered = Vec::new();
        for account in accounts {
            if holds.is_held(account).await? {
                let own = jobs.iter().filter(|job| job.info.account == Some(account));
                covered.extend(own.map(|job| job.info.clone()));
            }
        }
        retain_outbound(&*self.directory, &mut covered).await?;
        Ok(covered.iter().map(|job| job.id).collect())
    }
}
