//! Helpers for tests of the queue.

use mailrook_types::{Address, Domain, ReversePath, StoreClientId, Timestamp};

use crate::{
    ClaimedDeliveryJob, ClaimedJobBatch, CommandRefusal, Custody, DeduplicationKey, DeliveryJobId,
    DeliveryJobReport, EnqueueCommand, EnqueueResult, JobClaimId, JobClaimRequest,
    JobReportOutcome, NewDeliveryJob, NewMessageBody, NewQueuedMessage, QueueAnswer, QueueCommand,
    QueueQuery, QueueReply, QueueSummary, QueuedEnvelope, QueuedMessageOrigin, QueuedRecipient,
    ShardAnswer, ShardCommand, ShardQuery, ShardReply, TransportRequirements,
    testing::{World, body},
};

pub(crate) const A: StoreClientId = StoreClientId(100);
pub(crate) const B: StoreClientId = StoreClientId(200);
pub(crate) const LEASE_MS: u32 = 1_500;

pub(crate) fn domain(text: &str) -> Domain {
    Domain::parse(text).unwrap()
}

pub(crate) fn recipient(text: &str) -> QueuedRecipient {
    QueuedRecipient {
        address: Address::parse(text).unwrap(),
        original_recipient: None,
        notify: None,
        last_diagnostic: None,
        target: None,
    }
}

/// Creates one job for each domain of `addresses`.
pub(crate) fn jobs(addresses: &[&str]) -> Vec<NewDeliveryJob> {
    let mut jobs: Vec<NewDeliveryJob> = Vec::new();
    for text in addresses {
        let recipient = recipient(text);
        let destination = recipient.address.domain.clone();
        match jobs.iter_mut().find(|job| job.destination == destination) {
            Some(job) => job.recipients.push(recipient),
            None => jobs.push(NewDeliveryJob {
                destination,
                recipients: vec![recipient],
                due: None,
                hold: None,
            }),
        }
    }
    jobs
}

pub(crate) fn queued(number: u8, addresses: &[&str]) -> NewQueuedMessage {
    NewQueuedMessage {
        envelope: QueuedEnvelope {
            reverse_path: ReversePath::Address(Address::parse("sender@example.test").unwrap()),
            prefix: b"Received: here\r\n".to_vec(),
            envid: None,
            return_full: None,
            requirements: TransportRequirements::default(),
            account: None,
            origin: QueuedMessageOrigin::Submission,
            log_id: "id".to_owned(),
            received: Timestamp(1_700_000_000_000),
            expires: Timestamp(1_700_400_000_000),
            custody: Custody::default(),
        },
        body: NewMessageBody { detail: Vec::new(), signature: Vec::new(), ..body(number) },
        jobs: jobs(addresses),
    }
}

pub(crate) fn request(runner: StoreClientId) -> JobClaimRequest {
    JobClaimRequest { runner, lease_ms: LEASE_MS, limit: 100, per_destination_max: 10 }
}

/// Report that defers all recipients until `due`.
pub(crate) fn deferral(claim: JobClaimId, job: &ClaimedDeliveryJob, due: i64) -> DeliveryJobReport {
    let text = || "try later".to_owned();
    DeliveryJobReport {
        job: job.id,
        claim,
        delivered: Vec::new(),
        failed: Vec::new(),
        deferred: job.recipients.iter().map(|(place, _)| (*place, text())).collect(),
        retry_at: Timestamp(due),
        delay_dsn_sent: false,
        dsn: None,
        destination_backoff_until: None,
        undeliverable: Vec::new(),
        returned: Vec::new(),
    }
}

/// Report that all recipients have the message.
pub(crate) fn delivery(claim: JobClaimId, job: &ClaimedDeliveryJob) -> DeliveryJobReport {
    DeliveryJobReport {
        delivered: job.recipients.iter().map(|(place, _)| *place).collect(),
        deferred: Vec::new(),
        ..deferral(claim, job, 0)
    }
}

/// IDs of all jobs.
pub(crate) fn listed(world: &World) -> Vec<DeliveryJobId> {
    let query = QueueQuery::List { after: None, destination: None, limit: 100 };
    match world.ask_queue(query) {
        QueueAnswer::List(jobs, None) => jobs.into_iter().map(|job| job.id).collect(),
        other => panic!("not a list: {other:?}"),
    }
}

impl World {
    pub(crate) fn queue(&mut self, command: QueueCommand) -> Result<QueueReply, CommandRefusal> {
        match self.apply(&ShardCommand::Queue(command)) {
            ShardReply::Queue(reply) => reply,
            other => panic!("not the queue's reply: {other:?}"),
        }
    }

    pub(crate) fn enqueue_as(
        &mut self,
        enqueue: EnqueueCommand,
    ) -> Result<EnqueueResult, CommandRefusal> {
        match self.queue(QueueCommand::Enqueue(Box::new(enqueue)))? {
            QueueReply::Enqueued(enqueued) => Ok(enqueued),
            other => panic!("not queued: {other:?}"),
        }
    }

    pub(crate) fn enqueuing(&mut self, number: u8, addresses: &[&str]) -> EnqueueCommand {
        EnqueueCommand {
            op: self.op(),
            message: queued(number, addresses),
            key: Some(DeduplicationKey([number; 32])),
            transmission_id: u128::from(self.now.cast_unsigned()),
            claim: None,
        }
    }

    /// Queues a message without a deduplication key.
    pub(crate) fn enqueue(&mut self, number: u8, addresses: &[&str]) -> EnqueueResult {
        let enqueue = EnqueueCommand { key: None, ..self.enqueuing(number, addresses) };
        self.enqueue_as(enqueue).unwrap()
    }

    pub(crate) fn claim(&mut self, request: JobClaimRequest) -> ClaimedJobBatch {
        match self.queue(QueueCommand::Claim(request)) {
            Ok(QueueReply::Claimed(claimed)) => claimed,
            other => panic!("not a claim: {other:?}"),
        }
    }

    /// Claims jobs. Returns the claim and its first job.
    pub(crate) fn claim_one(&mut self, runner: StoreClientId) -> (JobClaimId, ClaimedDeliveryJob) {
        let claimed = self.claim(request(runner));
        (claimed.claim.unwrap(), claimed.jobs.into_iter().next().unwrap())
    }

    pub(crate) fn renew(
        &mut self,
        runner: StoreClientId,
        claims: &[JobClaimId],
    ) -> Vec<JobClaimId> {
        let renew = QueueCommand::Renew { runner, claims: claims.to_vec(), lease_ms: LEASE_MS };
        match self.queue(renew) {
            Ok(QueueReply::Renewed { lost }) => lost,
            other => panic!("not renewed: {other:?}"),
        }
    }

    pub(crate) fn report(&mut self, report: DeliveryJobReport) -> JobReportOutcome {
        match self.queue(QueueCommand::Report(vec![report])) {
            Ok(QueueReply::Reported(outcomes)) => outcomes[0],
            other => panic!("not a report's reply: {other:?}"),
        }
    }

    pub(crate) fn ask_queue(&self, query: QueueQuery) -> QueueAnswer {
        match self.ask(&ShardQuery::Queue(query)) {
            ShardAnswer::Queue(answer) => answer,
            other => panic!("not the queue's answer: {other:?}"),
        }
    }

    pub(crate) fn summary(&self) -> QueueSummary {
        match self.ask_queue(QueueQuery::Summary) {
            QueueAnswer::Summary(summary) => summary,
            other => panic!("not a summary: {other:?}"),
        }
    }

    pub(crate) fn next_claim_at(&self) -> Option<i64> {
        match self.ask_queue(QueueQuery::NextClaimTime) {
            QueueAnswer::NextClaimTime(next) => next.map(|next| next.0),
            other => panic!("not a time: {other:?}"),
        }
    }
}
