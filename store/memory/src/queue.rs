//! Mail queue of the in-memory cluster, which has only one shard.

use std::sync::atomic::Ordering;

use futures::FutureExt;
use mailrook_mailbox::{
    BodyChunk, BodySource, CommandRefusal, DeduplicationKey, EnqueueAckConfirmation,
    EnqueueCommand, JobClaimRequest, JobReportOutcome, QueueAnswer, QueueCommand, QueueCommandCall,
    QueueQuery, QueueReply, queue_command, shard_command, shard_query,
};
use mailrook_store_api::{
    EnqueueReceipt, JobReportWithDsn, MailQueue, OutgoingMessage, PreparedMessage, StoreError,
    StoreFuture, Transmission, TransmissionBegin,
};
use mailrook_types::{BlobHash, ShardId};

use super::MemoryCluster;

const SHARD: ShardId = ShardId(1);

fn inline(message: &PreparedMessage) -> BodySource {
    BodySource::Inline(message.chunks().to_vec())
}

fn refused(refusal: CommandRefusal) -> StoreError {
    StoreError::Unacceptable(refusal.to_string())
}

impl MemoryCluster {
    fn send_queue_command(
        &self,
        command: QueueCommand,
    ) -> Result<Result<QueueReply, CommandRefusal>, StoreError> {
        self.write_shard(shard_command::queue(command))
    }

    fn queue_command_now(&self, command: QueueCommand) -> Result<QueueReply, StoreError> {
        self.send_queue_command(command)?.map_err(refused)
    }

    fn write_queue_now<T>(&self, call: QueueCommandCall<T>) -> Result<T, StoreError> {
        Ok(call.decoder.decode(self.queue_command_now(call.request)?)?)
    }

    fn enqueue_now(
        &self,
        mail: &OutgoingMessage,
        key: Option<DeduplicationKey>,
        begun: Option<TransmissionBegin>,
        claim: Option<JobClaimRequest>,
    ) -> Result<EnqueueReceipt, StoreError> {
        let transmission_id = self.0.sequences.fetch_add(1, Ordering::Relaxed);
        let enqueue = Box::new(EnqueueCommand {
            op: self.new_sequence().begin_operation(),
            message: mail.to_new_queued_message(inline(&mail.message)),
            key,
            transmission_id: transmission_id.into(),
            claim,
        });
        let receipt = |enqueued| EnqueueReceipt::new(SHARD, key, enqueued);
        let Some(begun) = begun else {
            return self.write_queue_now(queue_command::enqueue(enqueue)).map(receipt);
        };
        let call = queue_command::enqueue_transmission(enqueue.clone(), None);
        let enqueued = match self.send_queue_command(call.request)? {
            Err(CommandRefusal::TransmissionTimeNeeded) => {
                let begun = Some(self.log_time_of(begun));
                self.write_queue_now(queue_command::enqueue_transmission(enqueue, begun))?
            }
            outcome => call.decoder.decode(outcome.map_err(refused)?)?,
        };
        Ok(receipt(enqueued))
    }

    fn report_now(
        &self,
        reports: &[JobReportWithDsn],
    ) -> Result<Vec<JobReportOutcome>, StoreError> {
        let mut all_outcomes = Vec::with_capacity(reports.len());
        for chunk in reports
            .chunk_by(|one, next| one.other_reports.is_empty() && next.other_reports.is_empty())
        {
            let separate = chunk.iter().flat_map(|report| {
                let dsn = report.dsn.as_ref();
                let own = report.to_job_report(dsn.map(|dsn| inline(&dsn.message)));
                std::iter::once(own).chain(report.other_reports.iter().cloned())
            });
            let joint = match chunk {
                [JobReportWithDsn { dsn: Some(dsn), .. }] => {
                    chunk[0].to_joint_report(&inline(&dsn.message))
                }
                _ => None,
            };
            let call = joint.unwrap_or_else(|| queue_command::report(separate.collect()));
            let outcomes = self.write_queue_now(call)?;
            match chunk {
                [_] => all_outcomes.push(JobReportWithDsn::combined_outcome(&outcomes)),
                _ => all_outcomes.extend(outcomes),
            }
        }
        Ok(all_outcomes)
    }
}

impl MailQueue for MemoryCluster {
    fn enqueue(
        &self,
        mail: OutgoingMessage,
        key: Option<DeduplicationKey>,
        claim: Option<JobClaimRequest>,
    ) -> StoreFuture<'_, EnqueueReceipt> {
        async move { self.enqueue_now(&mail, key, None, claim) }.boxed()
    }

    fn enqueue_transmission(
        &self,
        mail: OutgoingMessage,
        Transmission { key, begun }: Transmission,
        claim: Option<JobClaimRequest>,
    ) -> StoreFuture<'_, EnqueueReceipt> {
        async move { self.enqueue_now(&mail, Some(key), Some(begun), claim) }.boxed()
    }

    fn confirm_enqueue_acks(&self, confirmed: Vec<EnqueueAckConfirmation>) -> StoreFuture<'_, ()> {
        async move { self.write_queue_now(queue_command::confirm(confirmed)).map(drop) }.boxed()
    }

    fn shards(&self) -> StoreFuture<'_, Vec<ShardId>> {
        async move { self.check_reachable().map(|()| vec![SHARD]) }.boxed()
    }

    fn report_jobs(
        &self,
        _shard: ShardId,
        reports: Vec<JobReportWithDsn>,
    ) -> StoreFuture<'_, Vec<JobReportOutcome>> {
        async move { self.report_now(&reports) }.boxed()
    }

    fn read_body_chunks(
        &self,
        _shard: ShardId,
        hash: BlobHash,
        first: u32,
        count: u32,
    ) -> StoreFuture<'_, Option<Vec<BodyChunk>>> {
        async move { self.read_shard(shard_query::chunks(hash, first, count)) }.boxed()
    }

    fn queue_command(&self, _shard: ShardId, command: QueueCommand) -> StoreFuture<'_, QueueReply> {
        async move { self.queue_command_now(command) }.boxed()
    }

    fn queue_query(&self, _shard: ShardId, query: QueueQuery) -> StoreFuture<'_, QueueAnswer> {
        async move { self.read_shard(shard_query::queue(query)) }.boxed()
    }
}
