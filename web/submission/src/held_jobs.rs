//! Jobs in the queue of a message that is held back.

use mailrook_store_api::{
    MailQueue, StoreError,
    shard::{DeliveryJobAction, DeliveryJobInfo, DeliveryJobState, QueuedMessageId},
};
use mailrook_types::{AccountId, ShardId};

/// Jobs of one submission, by the messages that the queue has made of it.
pub(crate) struct HeldJobs<'q> {
    queue: &'q dyn MailQueue,
    messages: Vec<(ShardId, Vec<DeliveryJobInfo>)>,
}

impl<'q> HeldJobs<'q> {
    /// Finds the jobs of an account's message by its name in the log.
    pub(crate) async fn find(
        queue: &'q dyn MailQueue,
        account: AccountId,
        log_id: &str,
    ) -> Result<HeldJobs<'q>, StoreError> {
        let mut messages = Vec::new();
        for shard in queue.shards().await? {
            for message in find_messages(queue, shard, log_id).await? {
                let queued = queue.queued_message(shard, message).await?;
                // Another node may have given the same name.
                let own = queued.filter(|queued| queued.envelope.account == Some(account));
                messages.extend(own.map(|queued| (shard, queued.jobs)));
            }
        }
        Ok(HeldJobs { queue, messages })
    }

    fn jobs(&self) -> impl Iterator<Item = &DeliveryJobInfo> {
        self.messages.iter().flat_map(|(_, jobs)| jobs)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.jobs().next().is_none()
    }

    /// True if all were stopped before their first attempt.
    pub(crate) fn are_stopped(&self) -> bool {
        self.jobs()
            .all(|job| job.state == DeliveryJobState::Held && job.attempts == 0)
    }

    pub(crate) async fn change(&self, action: DeliveryJobAction) -> Result<(), StoreError> {
        for (shard, jobs) in &self.messages {
            let ids = jobs.iter().map(|job| job.id).collect();
            self.queue.change_jobs(*shard, ids, action).await?;
        }
        Ok(())
    }
}

async fn find_messages(
    queue: &dyn MailQueue,
    shard: ShardId,
    log_id: &str,
) -> Result<Vec<QueuedMessageId>, StoreError> {
    let (mut found, mut after) = (Vec::new(), None);
    loop {
        let (page, next) = queue
            .messages_by_log_id(shard, log_id.to_owned(), after)
            .await?;
        found.extend(page);
        after = next;
        if after.is_none() {
            return Ok(found);
        }
    }
}
