//! Helpers that the tests of this crate share.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::FutureExt;
use mailrook_store_api::{
    EnqueueReceipt, JobReportWithDsn, MailQueue, OutgoingMessage, PreparedMessage, StoreError,
    StoreFuture, Transmission,
    shard::{
        BodyChunk, ClaimedDeliveryJob, DeduplicationKey, DeliveryJobId, EnqueueAckConfirmation,
        JobClaimId, JobClaimRequest, JobReportOutcome, NewDeliveryJob, QueueAnswer, QueueCommand,
        QueueQuery, QueueReply, QueuedEnvelope, QueuedMessageId, QueuedMessageOrigin,
        QueuedRecipient, TransportRequirements,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{Address, BlobHash, Domain, ReversePath, ShardId, StoreClientId, Timestamp};
use tokio::time::Instant;

use crate::{DeliveryAttempt, JobLease, QueueRunnerSettings, QueuedBodyReader};

pub(crate) fn address(text: &str) -> Address {
    Address::parse(text).expect("a test's address")
}

pub(crate) fn domain(text: &str) -> Domain {
    Domain::parse(text).expect("a test's domain")
}

pub(crate) fn settings() -> QueueRunnerSettings {
    QueueRunnerSettings::new(domain("mx.example.test"))
}

/// Parses the bodies of `[[outgoing.route]]` tables.
pub(crate) fn routes(tables: &[&str]) -> Vec<mailrook_config::MailRouteConfig> {
    let least = "hostname = 'mx.example.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'";
    let text = [&[least][..], tables].concat().join("\n[[outgoing.route]]\n");
    let config = mailrook_config::Config::parse(&text, std::path::Path::new("/etc/m.toml"));
    config.expect("a test's routes").outgoing.route
}

/// Envelope from `sender@example.test`, received at 0, with a lifetime of five days.
pub(crate) fn envelope() -> QueuedEnvelope {
    QueuedEnvelope {
        reverse_path: ReversePath::Address(address("sender@example.test")),
        prefix: b"Received: here\r\n".to_vec(),
        envid: None,
        return_full: None,
        requirements: TransportRequirements::default(),
        account: None,
        origin: QueuedMessageOrigin::Submission,
        log_id: "abc".to_owned(),
        received: Timestamp(0),
        expires: Timestamp(0).saturating_add(Duration::from_secs(5 * 86_400)),
        custody: Default::default(),
    }
}

pub(crate) fn recipient(text: &str) -> QueuedRecipient {
    QueuedRecipient {
        address: address(text),
        original_recipient: None,
        notify: None,
        last_diagnostic: None,
        target: None,
    }
}

/// Job for `r0@remote.test`, `r1@remote.test` and so on.
pub(crate) fn job(recipients: u32) -> ClaimedDeliveryJob {
    let of = |n| (n, recipient(&format!("r{n}@remote.test")));
    ClaimedDeliveryJob {
        id: DeliveryJobId { message: QueuedMessageId(1), number: 0 },
        destination: domain("remote.test"),
        envelope: envelope(),
        hash: BlobHash([0; 32]),
        size: 0,
        recipients: (0..recipients).map(of).collect(),
        attempts: 0,
        delay_dsn_sent: false,
    }
}

/// Attempt for a claimed job, over a store that has its message.
pub(crate) async fn errand(text: &[u8], to: &[&str]) -> DeliveryAttempt {
    errand_of(envelope(), text, to).await
}

/// Like [`errand`], with a given envelope.
pub(crate) async fn errand_of(
    envelope: QueuedEnvelope,
    text: &[u8],
    to: &[&str],
) -> DeliveryAttempt {
    let store = Arc::new(MemoryCluster::new());
    let job = NewDeliveryJob {
        destination: domain("remote.test"),
        recipients: to.iter().map(|text| recipient(text)).collect(),
        due: None,
        hold: None,
    };
    let mail = OutgoingMessage {
        envelope,
        message: Arc::new(PreparedMessage::new(text).expect("a test's message")),
        jobs: vec![job],
    };
    let request = JobClaimRequest {
        runner: StoreClientId(100),
        lease_ms: 60_000,
        limit: 1,
        per_destination_max: 1,
    };
    let queued = store.enqueue(mail, None, Some(request)).await;
    let claimed = queued.expect("the in-memory store is available").claimed;
    let job = claimed.expect("a claim was requested").jobs.remove(0);
    DeliveryAttempt {
        shard: ShardId(1),
        body: QueuedBodyReader::new(Arc::clone(&store) as _, ShardId(1), &job),
        lease: Arc::new(JobLease::new(Instant::now())),
        job,
    }
}

/// Fault that a [`FaultyQueue`] injects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum QueueFault {
    /// Every other batch of results is applied, but its response is lost.
    LostResponses,
    /// The first release of a claim panics.
    ReleasePanics,
}

/// In-memory queue with a fault.
pub(crate) struct FaultyQueue {
    pub(crate) store: MemoryCluster,
    pub(crate) fault: QueueFault,
    /// Number of calls to the method that has the fault.
    pub(crate) calls: AtomicUsize,
}

impl FaultyQueue {
    /// Counts a call that `fault` affects, and returns its index; `None` if the fault is another.
    fn count_call(&self, fault: QueueFault) -> Option<usize> {
        (self.fault == fault).then(|| self.calls.fetch_add(1, Ordering::Relaxed))
    }
}

impl MailQueue for FaultyQueue {
    fn release_claims(&self, shard: ShardId, claims: Vec<JobClaimId>) -> StoreFuture<'_, ()> {
        let call = self.count_call(QueueFault::ReleasePanics);
        assert_ne!(call, Some(0), "injected fault");
        self.store.release_claims(shard, claims)
    }

    fn report_jobs(
        &self,
        shard: ShardId,
        reports: Vec<JobReportWithDsn>,
    ) -> StoreFuture<'_, Vec<JobReportOutcome>> {
        let call = self.count_call(QueueFault::LostResponses);
        let is_lost = call.is_some_and(|index| index.is_multiple_of(2));
        async move {
            let outcomes = self.store.report_jobs(shard, reports).await?;
            match is_lost {
                true => Err(StoreError::Unavailable("the leader is gone".to_owned())),
                false => Ok(outcomes),
            }
        }
        .boxed()
    }

    fn enqueue(
        &self,
        mail: OutgoingMessage,
        key: Option<DeduplicationKey>,
        claim: Option<JobClaimRequest>,
    ) -> StoreFuture<'_, EnqueueReceipt> {
        self.store.enqueue(mail, key, claim)
    }

    fn enqueue_transmission(
        &self,
        mail: OutgoingMessage,
        transmission: Transmission,
        claim: Option<JobClaimRequest>,
    ) -> StoreFuture<'_, EnqueueReceipt> {
        self.store.enqueue_transmission(mail, transmission, claim)
    }

    fn confirm_enqueue_acks(&self, confirmed: Vec<EnqueueAckConfirmation>) -> StoreFuture<'_, ()> {
        self.store.confirm_enqueue_acks(confirmed)
    }

    fn shards(&self) -> StoreFuture<'_, Vec<ShardId>> {
        self.store.shards()
    }

    fn read_body_chunks(
        &self,
        shard: ShardId,
        hash: BlobHash,
        first: u32,
        count: u32,
    ) -> StoreFuture<'_, Option<Vec<BodyChunk>>> {
        self.store.read_body_chunks(shard, hash, first, count)
    }

    fn queue_command(&self, shard: ShardId, command: QueueCommand) -> StoreFuture<'_, QueueReply> {
        self.store.queue_command(shard, command)
    }

    fn queue_query(&self, shard: ShardId, query: QueueQuery) -> StoreFuture<'_, QueueAnswer> {
        self.store.queue_query(shard, query)
    }
}
