//! Mail queue of the in-memory cluster, which has only one shard.

use std::sync::atomic::Ordering;

use futures::FutureExt;
use mailrook_mailbox::{
    BodyChunk, BodySource, CommandRefusal, DeduplicationKey, EnqueueAckConfirmation,
    EnqueueCommand, JobClaimRequest, JobReportOutcome, QueueAnswer, QueueCommand, QueueQuery,
    QueueReply, ShardAnswer, ShardCommand, ShardQuery, ShardReply,
};
use mailrook_store_api::{
    EnqueueReceipt, JobReportWithDsn, MailQueue, OutgoingMessage, PreparedMessage, StoreError,
    StoreFuture, Transmission, TransmissionBegin, unexpected_reply,
};
use mailrook_types::{BlobHash, ShardId};

use super::MemoryCluster;

const SHARD: ShardId = ShardId(1);

fn inline(message: &PreparedMessage) -> BodySource {
    BodySource::Inline(message.chunks().to_vec())
}

fn queue_reply(reply: ShardReply) -> Result<QueueReply, StoreError> {
    match reply {
        ShardReply::Queue(Ok(reply)) => Ok(reply),
        ShardReply::Queue(Err(refusal)) => Err(StoreError::Unacceptable(refusal.to_string())),
        other => Err(unexpected_reply(&other)),
    }
}

impl MemoryCluster {
    fn queue_command_now(&self, command: QueueCommand) -> Result<QueueReply, StoreError> {
        queue_reply(self.shard_command(ShardCommand::Queue(command))?)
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
        let receipt = |reply| match reply {
            QueueReply::Enqueued(enqueued) => Ok(EnqueueReceipt::new(SHARD, key, enqueued)),
            other => Err(unexpected_reply(&other)),
        };
        let Some(begun) = begun.filter(|_| self.recognises_late_transmissions()) else {
            return receipt(self.queue_command_now(QueueCommand::Enqueue(enqueue))?);
        };
        let transmit = |begun| {
            let enqueue = enqueue.clone();
            let command = QueueCommand::EnqueueTransmission { enqueue, begun };
            self.shard_command(ShardCommand::Queue(command))
        };
        let reply = match transmit(None)? {
            ShardReply::Queue(Err(CommandRefusal::TransmissionTimeNeeded)) => {
                transmit(Some(self.log_time_of(begun)))?
            }
            reply => reply,
        };
        receipt(queue_reply(reply)?)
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
            let command = joint.unwrap_or_else(|| QueueCommand::Report(separate.collect()));
            match self.queue_command_now(command)? {
                QueueReply::Reported(outcomes) if chunk.len() == 1 => {
                    all_outcomes.push(JobReportWithDsn::combined_outcome(&outcomes));
                }
                QueueReply::Reported(outcomes) => all_outcomes.extend(outcomes),
                other => return Err(unexpected_reply(&other)),
            }
        }
        Ok(all_outcomes)
    }
}

impl MailQueue for MemoryCluster {
    fn is_ready(&self) -> StoreFuture<'_, bool> {
        let has_queue = self.0.has_queue.load(Ordering::SeqCst);
        async move { self.check_reachable().map(|()| has_queue) }.boxed()
    }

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
        async move {
            match self.queue_command_now(QueueCommand::Confirm(confirmed))? {
                QueueReply::Done => Ok(()),
                other => Err(unexpected_reply(&other)),
            }
        }
        .boxed()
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
        async move {
            match self.shard_query(&ShardQuery::Chunks { hash, first, count })? {
                ShardAnswer::Chunks(chunks) => Ok(Some(chunks)),
                ShardAnswer::NoSuchBody => Ok(None),
                other => Err(unexpected_reply(&other)),
            }
        }
        .boxed()
    }

    fn queue_command(&self, _shard: ShardId, command: QueueCommand) -> StoreFuture<'_, QueueReply> {
        async move { self.queue_command_now(command) }.boxed()
    }

    fn queue_query(&self, _shard: ShardId, query: QueueQuery) -> StoreFuture<'_, QueueAnswer> {
        async move {
            match self.shard_query(&ShardQuery::Queue(query))? {
                ShardAnswer::Queue(answer) => Ok(answer),
                other => Err(unexpected_reply(&other)),
            }
        }
        .boxed()
    }
}
