//! Jobs in the queue of a message that is held back.

use mailrook_store_api::{
    MailQueue, StoreError,
    shard::{DeliveryJobAction, DeliveryJobId, DeliveryJobState, QueuedMessageId},
};
use mailrook_types::{AccountId, ShardId};

/// Jobs of one submission, by the messages that the queue has made of it.
pub(crate) struct HeldJobs<'q> {
    queue: &'q dyn MailQueue,
    pub(crate) messages: Vec<(ShardId, QueuedMessageId, Vec<DeliveryJobId>)>,
}

impl<'q> HeldJobs<'q> {
    /// Finds the jobs of an account's message by its name in the log.
    pub(crate) async fn find(
        queue: &'q dyn MailQueue,
        account: AccountId,
        log_id: &str,
    ) -> Result<HeldJobs<'q>, StoreError> {
        let mut messages = Vec::new();
        for (shard, message) in queue.find_by_log_id(log_id).await? {
            let queued = queue.queued_message(shard, message).await?;
            // Another message may have the same name.
            let own = queued.filter(|queued| queued.envelope.account == Some(account));
            let jobs = own.map(|queued| queued.jobs.iter().map(|job| job.id).collect());
            messages.extend(jobs.map(|jobs| (shard, message, jobs)));
        }
        Ok(HeldJobs { queue, messages })
    }

    pub(crate) fn count(&self) -> usize {
        self.messages.iter().map(|(_, _, jobs)| jobs.len()).sum()
    }

    /// Holds the jobs, and returns the number of those that no runner has tried, or has now.
    pub(crate) async fn stop(&self) -> Result<usize, StoreError> {
        self.change(DeliveryJobAction::Hold).await?;
        let mut stopped = 0;
        for (shard, message, _) in &self.messages {
            let queued = self.queue.queued_message(*shard, *message).await?;
            let jobs = queued.iter().flat_map(|queued| &queued.jobs);
            stopped += jobs
                .filter(|job| job.state == DeliveryJobState::Held && job.attempts == 0)
                .count();
        }
        Ok(stopped)
    }

    pub(crate) async fn change(&self, action: DeliveryJobAction) -> Result<(), StoreError> {
        for (shard, _, jobs) in &self.messages {
            self.queue.change_jobs(*shard, jobs.clone(), action).await?;
        }
        Ok(())
    }
}
