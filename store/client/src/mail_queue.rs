//! [`MailQueue`] of the client: the queue of outgoing mail, spread over the shards.
//!
//! A message goes to the shard that owns the slot of its deduplication key, so that shard can
//! detect a retransmission. If the slot has moved, the old shard refuses the operation permanently,
//! and the message goes to the new shard as a new operation. An unanswered operation is retried on
//! the same shard.

use std::{collections::BTreeMap, sync::Arc};

use futures::{FutureExt, future};
use mailrook_cluster::{ConsensusGroup, simulation};
use mailrook_mailbox::{
    BodyChunk, BodySource, CommandRefusal, DeduplicationKey, EnqueueAckConfirmation,
    EnqueueCommand, JobClaimRequest, JobReportOutcome, QueueAnswer, QueueCommand, QueueQuery,
    QueueQueryCall, QueueReply, deduplication_slot, queue_command, queue_query, shard_command,
    shard_query,
};
use mailrook_store_api::call_context::with_busy_wait_limit;
use mailrook_store_api::{
    EnqueueReceipt, JobReportWithDsn, MailQueue, OutgoingMessage, QueueCalls, StoreError,
    StoreFuture, Transmission, TransmissionBegin,
};
use mailrook_types::{BlobHash, Call, ShardId, Timestamp};

use crate::{
    StoreClient,
    deliver::DELIVERY_BUSY_WAIT_MAX,
    group_client::{internal, one_result_each},
    read_offload::ReadPool,
};

/// Maximum attempts per command. Before each retry, the client fixes the cause of the refusal.
const REPAIR_ATTEMPTS_MAX: usize = 3;

/// Maximum size of the job reports in one command. Large DSN bodies are uploaded beforehand.
const REPORT_BYTES_MAX: usize = 256 << 10;

impl StoreClient {
    async fn send_queue_command(
        &self,
        shard: ShardId,
        command: QueueCommand,
    ) -> Result<Result<QueueReply, CommandRefusal>, StoreError> {
        let call = shard_command::queue(command);
        self.inner.groups.write_shard(shard, &call).await
    }

    async fn enqueue_now(
        &self,
        mail: &OutgoingMessage,
        key: Option<DeduplicationKey>,
        begun: Option<TransmissionBegin>,
        claim: Option<JobClaimRequest>,
    ) -> Result<EnqueueReceipt, StoreError> {
        let mark = random_u128()?;
        // A message without a key goes to any shard.
        let slot = deduplication_slot(&key.unwrap_or_else(|| random_delivery_key(mark)));
        let mut move_wait = self.begin_move_wait();
        let mut slots = self.slot_map().await?;
        loop {
            let shard = slots.shard_of(slot);
            match self.enqueue_at(shard, mail, (key, begun), mark, claim.as_ref()).await? {
                Ok(queued) => return Ok(queued),
                Err(CommandRefusal::SlotNotHere(_)) => {
                    slots = self.refresh_slot_map(&mut move_wait).await?
                }
                Err(refusal) => return Err(StoreError::Unacceptable(refusal.to_string())),
            }
        }
    }

    async fn enqueue_at(
        &self,
        shard: ShardId,
        mail: &OutgoingMessage,
        (key, transmission): (Option<DeduplicationKey>, Option<TransmissionBegin>),
        mark: u128,
        claim: Option<&JobClaimRequest>,
    ) -> Result<Result<EnqueueReceipt, CommandRefusal>, StoreError> {
        let mut sequence = self.borrow_operation_sequence().await?;
        let op = sequence.begin_operation();
        let mut begun = None;
        for _ in 0..REPAIR_ATTEMPTS_MAX {
            let source = self.send_body(shard, &mail.message).await?;
            let enqueue = Box::new(EnqueueCommand {
                op,
                message: mail.to_new_queued_message(source),
                key,
                transmission_id: mark,
                claim: claim.cloned(),
            });
            let call = match transmission {
                None => queue_command::enqueue(enqueue),
                Some(_) => queue_command::enqueue_transmission(enqueue, begun),
            };
            match self.send_queue_command(shard, call.request).await? {
                Ok(reply) => {
                    let enqueued = call.decoder.decode(reply)?;
                    sequence.mark_answered(op);
                    return Ok(Ok(EnqueueReceipt::new(shard, key, enqueued)));
                }
                // These refusals are not cached, so the same operation can be retried.
                Err(CommandRefusal::BodyMissing) => {}
                Err(CommandRefusal::TransmissionTimeNeeded) => {
                    if let Some(transmission) = transmission {
                        begun = Some(self.log_time_of(transmission, shard).await?);
                    }
                }
                Err(refusal) => {
                    sequence.mark_answered(op);
                    return Ok(Err(refusal));
                }
            }
        }
        Err(StoreError::Unavailable(
            "the shard repeatedly reported the message body as missing".to_owned(),
        ))
    }

    async fn confirm_queued(
        &self,
        confirmed: Vec<EnqueueAckConfirmation>,
    ) -> Result<(), StoreError> {
        let mut move_wait = self.begin_move_wait();
        let mut slots = self.slot_map().await?;
        let mut left = confirmed;
        loop {
            let mut by_shard: BTreeMap<ShardId, Vec<EnqueueAckConfirmation>> = BTreeMap::new();
            for confirmation in left.drain(..) {
                let shard = slots.shard_of(deduplication_slot(&confirmation.key));
                by_shard.entry(shard).or_default().push(confirmation);
            }
            let told = by_shard.into_iter().map(|(shard, confirmations)| {
                self.write_queue(shard, queue_command::confirm(confirmations))
            });
            // An unreachable shard does not prevent the other shards from being notified.
            for elsewhere in future::join_all(told).await {
                left.extend(elsewhere?);
            }
            if left.is_empty() {
                return Ok(());
            }
            slots = self.refresh_slot_map(&mut move_wait).await?;
        }
    }

    /// Sends delivery job reports in order, split into as many commands as necessary.
    async fn report_now(
        &self,
        shard: ShardId,
        reports: &[JobReportWithDsn],
    ) -> Result<Vec<JobReportOutcome>, StoreError> {
        let (mut outcomes, mut carried, mut bytes) = (Vec::new(), Vec::new(), 0);
        for report in reports {
            let source = match &report.dsn {
                Some(notice) => Some(self.send_body(shard, &notice.message).await?),
                None => None,
            };
            let len = report_len(report, source.as_ref());
            let is_alone = !report.other_reports.is_empty();
            if (is_alone || bytes + len > REPORT_BYTES_MAX) && !carried.is_empty() {
                outcomes.extend(self.send_reports(shard, std::mem::take(&mut carried)).await?);
                bytes = 0;
            }
            if is_alone {
                outcomes.push(self.report_jointly(shard, report, source).await?);
                continue;
            }
            bytes += len;
            carried.push(report.to_job_report(source));
        }
        if !carried.is_empty() {
            outcomes.extend(self.send_reports(shard, carried).await?);
        }
        Ok(outcomes)
    }

    /// Sends the reports for several jobs of one message in one command.
    async fn report_jointly(
        &self,
        shard: ShardId,
        report: &JobReportWithDsn,
        source: Option<BodySource>,
    ) -> Result<JobReportOutcome, StoreError> {
        if let Some(call) = source.as_ref().and_then(|source| report.to_joint_report(source)) {
            let outcomes = self.write_queue(shard, call).await?;
            return Ok(JobReportWithDsn::combined_outcome(&outcomes));
        }
        let own = std::iter::once(report.to_job_report(source));
        let reports = own.chain(report.other_reports.iter().cloned()).collect();
        let outcomes = self.send_reports(shard, reports).await?;
        Ok(JobReportWithDsn::combined_outcome(&outcomes))
    }

    async fn send_reports(
        &self,
        shard: ShardId,
        reports: Vec<mailrook_mailbox::DeliveryJobReport>,
    ) -> Result<Vec<JobReportOutcome>, StoreError> {
        let sent = reports.len();
        let call = queue_command::report(reports);
        one_result_each(self.write_queue(shard, call).await?, sent)
    }
}

/// Runs a queue query on a replica that may be stale.
async fn read_from_replica<T>(
    reads: &ReadPool,
    replica: &Arc<dyn ConsensusGroup>,
    call: QueueQueryCall<T>,
) -> Result<T, StoreError> {
    let Call { request, decoder } = shard_query::queue(call.request);
    let answer = reads
        .query(replica, &request, false, mailrook_mailbox::execute_query)
        .await
        .map_err(|error| StoreError::Unavailable(error.to_string()))?;
    let answer = decoder.decode(answer.map_err(internal)?)?;
    Ok(call.decoder.decode(answer)?)
}

/// Approximate size of a report in a command.
fn report_len(report: &JobReportWithDsn, source: Option<&BodySource>) -> usize {
    let own = &report.report;
    let texts: usize = (own.deferred.iter())
        .chain(&own.undeliverable)
        .chain(&own.returned)
        .map(|(_, text)| text.len() + 8)
        .sum();
    let body = match source {
        Some(BodySource::Inline(chunks)) => chunks.iter().map(|chunk| chunk.bytes.len()).sum(),
        Some(BodySource::Uploaded { digests, .. }) => 32 * digests.len(),
        None => 0,
    };
    let notice = report.dsn.as_ref().map_or(0, |notice| 1024 + notice.envelope.prefix.len());
    256 + texts + body + notice
}

fn random_u128() -> Result<u128, StoreError> {
    let mut bytes = [0; 16];
    simulation::fill_random(&mut bytes).map_err(|error| {
        StoreError::Internal(format!("cannot generate a random number: {error}"))
    })?;
    Ok(u128::from_le_bytes(bytes))
}

fn random_delivery_key(mark: u128) -> DeduplicationKey {
    let mut key = [0; 32];
    key[..16].copy_from_slice(&mark.to_le_bytes());
    DeduplicationKey(key)
}

impl MailQueue for StoreClient {
    fn enqueue(
        &self,
        mail: OutgoingMessage,
        key: Option<DeduplicationKey>,
        claim: Option<JobClaimRequest>,
    ) -> StoreFuture<'_, EnqueueReceipt> {
        async move { self.enqueue_now(&mail, key, None, claim).await }.boxed()
    }

    fn enqueue_transmission(
        &self,
        mail: OutgoingMessage,
        Transmission { key, begun }: Transmission,
        claim: Option<JobClaimRequest>,
    ) -> StoreFuture<'_, EnqueueReceipt> {
        let enqueue = async move { self.enqueue_now(&mail, Some(key), Some(begun), claim).await };
        with_busy_wait_limit(DELIVERY_BUSY_WAIT_MAX, enqueue).boxed()
    }

    fn confirm_enqueue_acks(&self, confirmed: Vec<EnqueueAckConfirmation>) -> StoreFuture<'_, ()> {
        self.confirm_queued(confirmed).boxed()
    }

    fn shards(&self) -> StoreFuture<'_, Vec<ShardId>> {
        async move { Ok(self.slot_map().await?.shards()) }.boxed()
    }

    fn report_jobs(
        &self,
        shard: ShardId,
        reports: Vec<JobReportWithDsn>,
    ) -> StoreFuture<'_, Vec<JobReportOutcome>> {
        async move { self.report_now(shard, &reports).await }.boxed()
    }

    fn read_body_chunks(
        &self,
        shard: ShardId,
        hash: BlobHash,
        first: u32,
        count: u32,
    ) -> StoreFuture<'_, Option<Vec<BodyChunk>>> {
        async move {
            let call = shard_query::chunks(hash, first, count);
            self.inner.groups.read_shard(shard, &call).await
        }
        .boxed()
    }

    fn has_replica(&self, shard: ShardId) -> bool {
        self.inner.groups.local_replica(shard).is_some()
    }

    /// Reads from the local replica, if it is current: every front end polls twice a second, and the
    /// leader would need a read barrier each time.
    fn next_claim_time(&self, shard: ShardId) -> StoreFuture<'_, Option<Timestamp>> {
        async move {
            let call = queue_query::next_claim_time();
            if let Some(replica) = self.inner.groups.current_replica(shard) {
                // A damaged replica keeps running until its repair: the leader answers instead.
                if let Ok(next) =
                    read_from_replica(&self.inner.groups.reads, &replica, call.clone()).await
                {
                    return Ok(next);
                }
            }
            self.read_queue(shard, call).await
        }
        .boxed()
    }

    fn queue_command(&self, shard: ShardId, command: QueueCommand) -> StoreFuture<'_, QueueReply> {
        async move {
            let reply = self.send_queue_command(shard, command).await?;
            reply.map_err(|refusal| StoreError::Unacceptable(refusal.to_string()))
        }
        .boxed()
    }

    fn queue_query(&self, shard: ShardId, query: QueueQuery) -> StoreFuture<'_, QueueAnswer> {
        async move {
            let call = shard_query::queue(query);
            self.inner.groups.read_shard(shard, &call).await
        }
        .boxed()
    }
}
