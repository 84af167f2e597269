//! Queue of the in-memory store, as tests inspect it.

use std::{sync::Arc, time::Duration};

use mailrook_sender::{LocalTransport, QueueRunner, QueueRunnerSettings, ReturnPaths};
use mailrook_store_api::{
    MailQueue, Mailstore, StoreError, decompress_chunk,
    shard::{JobHold, QueuedDsnNotify, QueuedEnvelope, QueuedRecipient},
};
use mailrook_test_wait::eventually;
use mailrook_types::{Domain, ShardId, StoreClientId};

use super::rig::Rig;

/// Only shard of the in-memory store.
const SHARD: ShardId = ShardId(1);

/// Job with its message.
pub(crate) struct Queued {
    pub(crate) destination: String,
    pub(crate) recipients: Vec<QueuedRecipient>,
    pub(crate) envelope: QueuedEnvelope,
    pub(crate) hold: Option<JobHold>,
    /// Message without the added fields.
    pub(crate) body: String,
}

impl Queued {
    pub(crate) fn to(&self) -> Vec<String> {
        let addresses = self.recipients.iter().map(|one| one.address.to_string());
        addresses.collect()
    }

    pub(crate) fn from(&self) -> String {
        self.envelope.reverse_path.to_string()
    }

    pub(crate) fn prefix(&self) -> String {
        String::from_utf8(self.envelope.prefix.clone()).unwrap()
    }

    pub(crate) fn notify(&self) -> Option<QueuedDsnNotify> {
        self.recipients[0].notify
    }
}

impl Rig {
    /// All jobs, by message and destination.
    pub(crate) async fn queued(&self) -> Vec<Queued> {
        let mut all = Vec::new();
        let mut after = None;
        loop {
            let (jobs, next) = self.twin.list_jobs(SHARD, after, None, 500).await.unwrap();
            for job in jobs {
                let message =
                    self.twin.queued_message(SHARD, job.id.message).await.unwrap().unwrap();
                let chunks =
                    self.twin.read_body_chunks(SHARD, message.hash, 0, 1000).await.unwrap();
                let pieces: Result<Vec<_>, StoreError> =
                    chunks.unwrap().into_iter().map(decompress_chunk).collect();
                all.push(Queued {
                    destination: job.destination.to_string(),
                    recipients: job.recipients,
                    hold: job.hold,
                    envelope: message.envelope,
                    body: String::from_utf8_lossy(&pieces.unwrap().concat()).into_owned(),
                });
            }
            match next {
                Some(next) => after = Some(next),
                None => return all,
            }
        }
    }

    /// Number of jobs.
    pub(crate) async fn jobs(&self) -> u64 {
        self.twin.summary(SHARD).await.unwrap().jobs
    }

    /// Starts a queue runner that delivers to local accounts.
    pub(crate) fn start_queue(&self) -> QueueRunner {
        self.start_queue_with(None)
    }

    /// Like [`Self::start_queue`]. With `return_paths`, a failed forward returns to its owner.
    pub(crate) fn start_queue_with(&self, return_paths: Option<Arc<ReturnPaths>>) -> QueueRunner {
        let store = Arc::new(self.twin.clone());
        let courier = LocalTransport::new(Arc::clone(&store) as _, Arc::clone(&store) as _);
        let courier = courier.with_sieve(super::sieve::sieve_delivery(&self.twin));
        let hostname = Domain::parse("mx.example.test").unwrap();
        let mut settings = QueueRunnerSettings::new(hostname.clone());
        let (directory, queue) = (Arc::clone(&store), Arc::clone(&store));
        let memory = self.twin.memory_pool().clone();
        let journal = crate::QueuedMailJournal::new(directory, queue, None, hostname, memory);
        settings.journal = Some(Arc::new(journal));
        settings.return_paths = return_paths;
        QueueRunner::start(store, Arc::new(courier), StoreClientId(100), settings)
    }

    /// Runs the queue until it has only deferred journal reports.
    pub(crate) async fn run_queue_up_to_reports(&self) {
        let _runner = self.start_queue();
        eventually(Duration::from_secs(60), "the queue to settle", async || {
            let (jobs, _) = self.twin.list_jobs(SHARD, None, None, 500).await.unwrap();
            jobs.iter().all(|job| mailrook_sender::is_journal_report(job) && job.attempts > 0)
        })
        .await;
    }

    /// Delivers all jobs for local accounts.
    pub(crate) async fn run_queue(&self) {
        self.run_queue_until_held(0).await;
    }

    /// Runs the queue until `held` jobs are on hold, and no others are left. Remote recipients fail.
    pub(crate) async fn run_queue_until_held(&self, held: u64) {
        let _runner = self.start_queue();
        self.wait_until_held(held).await;
    }

    /// Waits until `held` jobs are on hold, and no others are left.
    pub(crate) async fn wait_until_held(&self, held: u64) {
        eventually(
            Duration::from_secs(60),
            &format!("{held} held jobs and no others"),
            async || {
                let summary = self.twin.summary(SHARD).await.unwrap();
                (summary.jobs, summary.held) == (held, held)
            },
        )
        .await;
    }
}
