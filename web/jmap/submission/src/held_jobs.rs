//! Queue jobs of a delayed message.

use std::collections::BTreeMap;

use mailrook_store_api::{
    MailQueue, StoreError,
    shard::{DeliveryJobAction, DeliveryJobId, limits::JOBS_CHANGED_MAX},
};
use mailrook_types::{AccountId, BlobHash, ShardId};

/// Jobs of one submission, across all queued messages created from it.
pub(crate) struct HeldJobs<'q> {
    queue: &'q dyn MailQueue,
    pub(crate) by_shard: BTreeMap<ShardId, Vec<DeliveryJobId>>,
    /// Shard, hash and size of the queued body.
    pub(crate) body: Option<(ShardId, BlobHash, u32)>,
}

impl<'q> HeldJobs<'q> {
    /// Finds the jobs of an account's message by its log id.
    pub(crate) async fn find(
        queue: &'q dyn MailQueue,
        account: AccountId,
        log_id: &str,
    ) -> Result<HeldJobs<'q>, StoreError> {
        let mut by_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut body = None;
        for (shard, message) in queue.find_by_log_id(log_id).await? {
            let queued = queue.queued_message(shard, message).await?;
            // Another message may have the same log id.
            if let Some(own) = queued.filter(|queued| queued.envelope.account == Some(account)) {
                let jobs = own.jobs.iter().map(|job| job.id);
                by_shard.entry(shard).or_default().extend(jobs);
                body = Some((shard, own.hash, own.size));
            }
        }
        Ok(HeldJobs { queue, by_shard, body })
    }

    /// Atomically cancels all queue jobs of the submission. Returns false if none was canceled.
    pub(crate) async fn recall(&self) -> Result<bool, StoreError> {
        let mut shards = self.by_shard.iter();
        match (shards.next(), shards.next()) {
            (Some((shard, jobs)), None) if jobs.len() <= JOBS_CHANGED_MAX => {
                self.queue.recall_jobs(*shard, jobs.clone()).await
            }
            // The jobs are gone, or span several shards: the submission's key selects the shard,
            // but its slot may have moved between two of its messages.
            _ => Ok(false),
        }
    }

    pub(crate) async fn change(&self, action: DeliveryJobAction) -> Result<(), StoreError> {
        for (shard, jobs) in &self.by_shard {
            self.queue.change_jobs(*shard, jobs.clone(), action).await?;
        }
        Ok(())
    }
}
