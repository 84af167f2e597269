//! Journaling of queued mail before its first attempt.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

use mailrook_store_api::{MailQueue, StoreError, StoreFuture, shard::DeliveryJobAction};
use mailrook_test_wait::eventually;

use super::rig::{RemoteBehaviour, Rig, SHARD, TIMEOUT};
use crate::{DeliveryAttempt, QueueJournal, QueueRunnerSettings, testing::settings};

#[derive(Debug, Default)]
struct CountingJournal {
    is_broken: AtomicBool,
    recorded: AtomicUsize,
}

impl QueueJournal for CountingJournal {
    fn record<'a>(&'a self, _: &'a DeliveryAttempt) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            if self.is_broken.load(Ordering::Relaxed) {
                return Err(StoreError::Unavailable("no leader".to_owned()));
            }
            self.recorded.fetch_add(1, Ordering::Relaxed);
            Ok(())
        })
    }
}

/// Waits until the only job has been deferred this often, and returns its diagnostic.
async fn deferral(rig: &Rig, attempts: u32) -> String {
    let jobs = async || rig.store.list_jobs(SHARD, None, None, 9).await.unwrap().0;
    let is_deferred = async || jobs().await[0].attempts == attempts;
    eventually(TIMEOUT, "the job is deferred", is_deferred).await;
    let mut job = jobs().await.remove(0);
    job.recipients.remove(0).last_diagnostic.unwrap()
}

async fn retry(rig: &Rig) {
    let (jobs, _) = rig.store.list_jobs(SHARD, None, None, 9).await.unwrap();
    let change = (rig.store).change_jobs(SHARD, vec![jobs[0].id], DeliveryJobAction::Retry);
    assert_eq!(change.await.unwrap(), 1);
}

#[tokio::test]
async fn job_waits_for_its_journal_report_and_is_journaled_once() {
    let (rig, journal) = (Rig::new(), Arc::new(CountingJournal::default()));
    journal.is_broken.store(true, Ordering::Relaxed);
    (rig.remotes).set_behaviour("one.test", RemoteBehaviour::Defers);
    let mut mail = rig.mail(&["a@one.test"]);
    mail.envelope.custody.is_journal_due = true;
    rig.store.enqueue(mail, None, None).await.unwrap();
    let settings = QueueRunnerSettings { journal: Some(Arc::clone(&journal) as _), ..settings() };
    let _runner = rig.runner_with(100, settings);
    let diagnostic = deferral(&rig, 1).await;
    assert!(!diagnostic.contains("journal"), "{diagnostic}");
    assert_eq!(rig.remotes.opened.load(Ordering::Relaxed), 0);

    journal.is_broken.store(false, Ordering::Relaxed);
    for attempts in [2, 3] {
        retry(&rig).await;
        assert_ne!(deferral(&rig, attempts).await, diagnostic);
        assert_eq!(journal.recorded.load(Ordering::Relaxed), 1);
    }

    // Mail that was journaled at acceptance is not journaled again.
    rig.queue(&["b@two.test"]).await;
    let is_delivered = async || rig.remotes.delivered() == ["b@two.test"];
    eventually(TIMEOUT, "the delivery", is_delivered).await;
    assert_eq!(journal.recorded.load(Ordering::Relaxed), 1);
}
