//! Queue runner against the in-memory store, with a scripted transport.

mod custody;
mod queue_journal;
pub(crate) mod rig;
mod sender_policies;

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use mailrook_store_api::{
    MailQueue,
    shard::{ClaimedJobBatch, DeliveryJobInfo, HoldReason},
};
use mailrook_supervisor::job_statuses;
use mailrook_test_wait::eventually;
use mailrook_types::{StoreClientId, Timestamp};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

use self::rig::{RemoteBehaviour, Rig, SHARD, ScriptedTransport, TIMEOUT};
use crate::{
    QueueRunner, QueueRunnerSettings, RetrySchedule,
    testing::{FaultyQueue, QueueFault, settings},
};

#[tokio::test]
async fn what_is_queued_is_sent_and_gone() {
    let rig = Rig::new();
    rig.queue(&["a@one.test", "b@two.test"]).await;
    let (_runner, _) = rig.runner(100);
    rig.until_empty().await;
    let mut taken = rig.remotes.delivered.lock().clone();
    taken.sort();
    let text = b"Received: here\r\nSubject: x\r\n\r\ntext\r\n".to_vec();
    assert_eq!(taken, [("a@one.test".to_owned(), text.clone()), ("b@two.test".to_owned(), text)]);
}

#[tokio::test]
async fn runner_on_standby_claims_nothing_until_it_ends() {
    let (rig, settings) = (Rig::new(), settings());
    let standby = Arc::clone(&settings.standby);
    standby.store(true, Ordering::Relaxed);
    let (runner, _) = rig.runner_with(100, settings);
    rig.queue(&["a@one.test"]).await;
    assert!(runner.handle().claim_request().is_none());
    standby.store(false, Ordering::Relaxed);
    rig.until_empty().await;
}

#[tokio::test]
async fn clone_claims_nothing_until_its_mark_ends() {
    let (rig, mut settings) = (Rig::new(), settings());
    let directory = Arc::new(mailrook_store_memory::MemoryCluster::new());
    mailrook_recovery_state::mark_clone(&*directory).await.unwrap();
    settings.clone_mark = Some(mailrook_recovery_state::CloneMark(Arc::clone(&directory) as _));
    rig.queue(&["a@one.test"]).await;
    let (runner, _) = rig.runner_with(100, settings);
    sleep(Duration::from_millis(50)).await;
    assert!(runner.handle().claim_request().is_none());
    let end = mailrook_recovery_state::SiteState::update(&*directory, |it| it.is_clone = false);
    end.await.unwrap();
    rig.until_empty().await;
}

#[tokio::test]
async fn what_is_queued_here_goes_at_once() {
    let rig = Rig::new();
    let (runner, _) = rig.runner(100);
    let handle = runner.handle();
    eventually(TIMEOUT, "the shard is known", async || {
        handle.accept_jobs(SHARD, ClaimedJobBatch::default(), Instant::now(), None)
    })
    .await;
    let (request, asked) = (handle.claim_request(), Instant::now());
    let queued = rig.store.enqueue(rig.mail(&["a@one.test"]), None, request);
    let claimed = queued.await.unwrap().claimed.unwrap();
    assert!(handle.accept_jobs(SHARD, claimed, asked, None));
    rig.until_empty().await;
    assert_eq!(handle.active_jobs(), 0);
}

#[tokio::test]
async fn a_failure_is_reported_to_the_sender_in_the_same_way() {
    let rig = Rig::new();
    rig.remotes.set_behaviour("remote.test", RemoteBehaviour::Refuses);
    rig.queue(&["nobody@remote.test"]).await;
    let (_runner, _) = rig.runner(100);
    rig.until_empty().await;
    let taken = rig.remotes.delivered.lock().clone();
    let [(to, report)] = &taken[..] else {
        panic!("one report: {taken:?}");
    };
    assert_eq!(to, "sender@example.test");
    let report = String::from_utf8(report.clone()).unwrap();
    for part in [
        "Final-Recipient: rfc822; nobody@remote.test",
        "550 5.1.1 no such user",
        "Subject: x\r\n\r\ntext\r\n",
    ] {
        assert!(report.contains(part), "{part:?} is not in {report}");
    }
}

/// Each destination has its own job, but the sender wrote one message.
#[tokio::test]
async fn failures_of_one_message_make_one_report() {
    let rig = Rig::new();
    let to: Vec<String> = (1..7).map(|n| format!("a@dead{n}.test")).collect();
    to.iter().for_each(|to| rig.remotes.set_behaviour(&to[2..], RemoteBehaviour::Refuses));
    let to: Vec<&str> = to.iter().map(String::as_str).collect();
    rig.queue(&to).await;
    let (runner, _) = rig.runner(100);
    rig.until_empty().await;
    let taken = rig.remotes.delivered.lock().clone();
    let [(_, report)] = &taken[..] else {
        panic!("one report: {taken:?}");
    };
    let report = String::from_utf8_lossy(report);
    for to in to {
        assert!(report.contains(&format!("Final-Recipient: rfc822; {to}\r\n")));
    }
    assert_eq!(runner.handle().metrics().notices.load(Ordering::Relaxed), 1);
    assert_eq!(runner.handle().active_jobs(), 0);
}

#[tokio::test]
async fn a_lost_answer_doubles_no_report() {
    let rig = Rig::new();
    for name in ["one.test", "two.test", "three.test"] {
        rig.remotes.set_behaviour(name, RemoteBehaviour::Refuses);
    }
    rig.queue(&["a@one.test", "b@two.test", "c@three.test"]).await;
    let queue = Arc::new(FaultyQueue {
        store: rig.store.connect_process(),
        fault: QueueFault::LostResponses,
        calls: AtomicUsize::new(0),
    });
    let transport = Arc::new(ScriptedTransport(Arc::clone(&rig.remotes)));
    let _runner = QueueRunner::start(queue, transport, StoreClientId(100), settings());
    rig.until_empty().await;
    assert_eq!(rig.remotes.delivered(), ["sender@example.test"]);
}

#[tokio::test]
async fn a_delay_is_told_once_for_all_destinations() {
    let rig = Rig::new();
    for name in ["one.test", "two.test"] {
        rig.remotes.set_behaviour(name, RemoteBehaviour::Unreachable);
    }
    let mut mail = rig.mail(&["a@one.test", "b@two.test"]);
    let five_hours = Duration::from_secs(5 * 3_600).as_millis() as i64;
    mail.envelope.received = Timestamp(Timestamp::now().0 - five_hours);
    for job in &mut mail.jobs {
        job.recipients[0].last_diagnostic = Some("mx.test said: 421 4.3.2 closing".to_owned());
    }
    rig.store.enqueue(mail, None, None).await.unwrap();
    let (_runner, _) = rig.runner(100);
    eventually(TIMEOUT, "both were tried", async || {
        let (jobs, _) = rig.store.list_jobs(SHARD, None, None, 10).await.unwrap();
        jobs.iter().filter(|job| job.attempts == 1).count() == 2
    })
    .await;
    eventually(TIMEOUT, "the report is delivered", async || !rig.remotes.delivered().is_empty())
        .await;
    sleep(Duration::from_millis(200)).await;
    let taken = rig.remotes.delivered.lock().clone();
    let [(_, report)] = &taken[..] else {
        panic!("one report: {taken:?}");
    };
    let report = String::from_utf8_lossy(report);
    for to in ["a@one.test", "b@two.test"] {
        let told = format!("Final-Recipient: rfc822; {to}\r\nAction: delayed\r\nStatus: 4.");
        assert!(report.contains(&told), "{report}");
    }
}

/// New mail is sent at once; mail that failed before would wait for its next attempt, after up to some hours.
#[tokio::test]
async fn older_mail_goes_once_its_destination_is_back() {
    let rig = Rig::new();
    rig.remotes.set_behaviour("remote.test", RemoteBehaviour::Unreachable);
    rig.queue(&["old@remote.test"]).await;
    let mut settings = settings();
    settings.unreachable_retry_delay = Duration::from_millis(100);
    let (_runner, _) = rig.runner_with(100, settings);
    eventually(TIMEOUT, "it was tried", async || {
        let (jobs, _) = rig.store.list_jobs(SHARD, None, None, 10).await.unwrap();
        jobs.iter().any(|job| job.attempts == 1)
    })
    .await;
    rig.remotes.set_behaviour("remote.test", RemoteBehaviour::Accepts);
    rig.queue(&["new@remote.test"]).await;
    rig.until_empty().await;
    assert_eq!(rig.remotes.delivered(), ["new@remote.test", "old@remote.test"]);
}

#[tokio::test]
async fn failed_bounce_is_not_reported_and_its_original_is_held() {
    let rig = Rig::new();
    rig.remotes.set_behaviour("remote.test", RemoteBehaviour::Refuses);
    rig.remotes.set_behaviour("example.test", RemoteBehaviour::Refuses);
    rig.queue(&["nobody@remote.test"]).await;
    let (runner, _) = rig.runner(100);
    eventually(TIMEOUT, "the original is held", async || rig.summary().await.held == 1).await;
    let (jobs, _) = rig.store.list_jobs(SHARD, None, None, 10).await.unwrap();
    let [job] = &jobs[..] else {
        panic!("only the original: {jobs:?}");
    };
    assert_eq!(job.recipients[0].address.to_string(), "nobody@remote.test");
    let reason = job.hold.as_ref().map(|hold| hold.reason);
    assert_eq!(reason, Some(HoldReason::Undeliverable));
    assert_eq!(rig.remotes.delivered(), Vec::<String>::new());
    assert_eq!(runner.handle().metrics().notices.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn mail_for_one_destination_shares_connections() {
    let rig = Rig::new();
    for n in 0..200 {
        rig.queue(&[&format!("u{n}@one.test")]).await;
    }
    let mut settings = settings();
    settings.outgoing.connections_per_destination = 3;
    let (_runner, _) = rig.runner_with(100, settings);
    rig.until_empty().await;
    assert_eq!(rig.remotes.delivered().len(), 200);
    let opened = rig.remotes.opened.load(Ordering::Relaxed);
    assert!(opened <= 3, "{opened} connections");
}

#[tokio::test]
async fn a_connection_that_was_refused_is_not_the_last() {
    let rig = Rig::new();
    let gate = Arc::new(Semaphore::new(0));
    let slow = RemoteBehaviour::Waits(Arc::clone(&gate));
    let settings =
        QueueRunnerSettings { unreachable_retry_delay: Duration::from_millis(200), ..settings() };
    let (_runner, _) = rig.runner_with(100, settings);
    let opened = async |count| {
        rig.queue(&["a@one.test"]).await;
        let opened = || rig.remotes.opened.load(Ordering::Relaxed);
        eventually(TIMEOUT, "it is called", async || opened() >= count).await;
    };
    rig.remotes.set_behaviour("one.test", slow.clone());
    opened(1).await;
    rig.remotes.set_behaviour("one.test", RemoteBehaviour::Unreachable);
    opened(2).await;
    rig.remotes.set_behaviour("one.test", slow);
    sleep(Duration::from_millis(300)).await;
    opened(3).await;
    gate.add_permits(3);
    rig.until_empty().await;
}

#[tokio::test]
async fn another_goes_on_when_one_dies() {
    let rig = Rig::new();
    let gate = Arc::new(Semaphore::new(0));
    rig.remotes.set_behaviour("one.test", RemoteBehaviour::Waits(Arc::clone(&gate)));
    let (dying, store) = rig.runner(100);
    rig.queue(&["a@one.test"]).await;
    eventually(TIMEOUT, "it is under way", async || dying.handle().active_jobs() == 1).await;
    let (_other, _) = rig.runner(200);
    sleep(Duration::from_secs(3)).await;
    assert_eq!(rig.remotes.opened.load(Ordering::Relaxed), 1, "it lives, and has it");
    // The store cannot be reached, but the remote can.
    store.set_reachable(false);
    eventually(TIMEOUT, "the other has it", async || {
        rig.remotes.opened.load(Ordering::Relaxed) == 2
    })
    .await;
    // Both could send now, but only the one with the lease does.
    gate.add_permits(2);
    rig.until_empty().await;
    eventually(TIMEOUT, "the first has looked", async || {
        rig.remotes.lost.load(Ordering::Relaxed) == 1
    })
    .await;
    assert_eq!(rig.remotes.delivered(), ["a@one.test"]);
}

#[tokio::test]
async fn what_a_remote_took_is_reported_until_the_store_knows() {
    let rig = Rig::new();
    let gate = Arc::new(Semaphore::new(0));
    rig.remotes.set_behaviour("one.test", RemoteBehaviour::Waits(Arc::clone(&gate)));
    let (runner, store) = rig.runner(100);
    rig.queue(&["a@one.test"]).await;
    eventually(TIMEOUT, "it is under way", async || runner.handle().active_jobs() == 1).await;
    // Disconnected before the remote has it; the lease was checked while it was valid.
    rig.remotes.disconnected_after_delivery.lock().replace(store.clone());
    gate.add_permits(1);
    eventually(TIMEOUT, "it is taken", async || !rig.remotes.delivered().is_empty()).await;
    sleep(Duration::from_millis(700)).await;
    store.set_reachable(true);
    rig.until_empty().await;
    assert_eq!(rig.remotes.delivered(), ["a@one.test"]);
}

#[tokio::test]
async fn a_destination_out_of_reach_rests_with_all_its_mail() {
    let rig = Rig::new();
    rig.remotes.set_behaviour("one.test", RemoteBehaviour::Unreachable);
    for n in 0..20 {
        rig.queue(&[&format!("u{n}@one.test")]).await;
    }
    rig.queue(&["a@two.test"]).await;
    let (runner, _) = rig.runner(100);
    eventually(TIMEOUT, "the other is served", async || rig.remotes.delivered() == ["a@two.test"])
        .await;
    eventually(TIMEOUT, "it rests", async || {
        let summary = rig.summary().await;
        let rests =
            summary.destinations.iter().all(|of| of.backoff_until.is_some() && of.claimed == 0);
        rests && summary.jobs == 20 && runner.handle().active_jobs() == 0
    })
    .await;
    let opened = rig.remotes.opened.load(Ordering::Relaxed);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(rig.remotes.opened.load(Ordering::Relaxed), opened, "it is left alone");
    let (jobs, _) = rig.store.list_jobs(SHARD, None, None, 100).await.unwrap();
    let told = |job: &&DeliveryJobInfo| {
        job.recipients[0].last_diagnostic.as_deref() == Some("no answer (4.4.1)")
    };
    let tried = jobs.iter().filter(told).count();
    assert_eq!(tried, jobs.iter().filter(|job| job.attempts == 1).count());
    assert!(tried > 0);
}

#[tokio::test]
async fn a_fault_of_the_transport_costs_one_attempt() {
    let rig = Rig::new();
    rig.remotes.set_behaviour("one.test", RemoteBehaviour::Broken);
    rig.queue(&["a@one.test"]).await;
    let settings = QueueRunnerSettings {
        retry_schedule: RetrySchedule::new(vec![Duration::from_secs(2)]).unwrap(),
        ..settings()
    };
    let (runner, _) = rig.runner_with(100, settings);
    eventually(TIMEOUT, "it was tried", async || {
        let (jobs, _) = rig.store.list_jobs(SHARD, None, None, 1).await.unwrap();
        jobs[0].attempts == 1
    })
    .await;
    rig.remotes.set_behaviour("one.test", RemoteBehaviour::Accepts);
    rig.until_empty().await;
    assert_eq!(runner.handle().active_jobs(), 0);
}

/// Runs in real time, because the store expires the lost claim by the wall clock.
#[tokio::test]
async fn shard_worker_that_panics_runs_again_and_delivers_its_mail() {
    let rig = Rig::new();
    rig.remotes.skips_next_job.store(true, Ordering::Relaxed);
    rig.queue(&["a@one.test"]).await;
    let queue = Arc::new(FaultyQueue {
        store: rig.store.connect_process(),
        fault: QueueFault::ReleasePanics,
        calls: AtomicUsize::new(0),
    });
    let transport = Arc::new(ScriptedTransport(Arc::clone(&rig.remotes)));
    let runner = QueueRunner::start(queue, transport, StoreClientId(100), settings());
    rig.until_empty().await;
    assert_eq!(rig.remotes.delivered(), ["a@one.test"]);
    let jobs = job_statuses();
    let worker = jobs.iter().find(|job| job.name == "queue-shard-worker");
    assert_eq!(worker.map(|job| job.crashes), Some(1));
    eventually(TIMEOUT, "no job is active", async || runner.handle().active_jobs() == 0).await;
}

#[tokio::test]
async fn a_runner_that_stops_gives_back_what_it_has() {
    let rig = Rig::new();
    rig.remotes.set_behaviour("one.test", RemoteBehaviour::Defers);
    let gate = Arc::new(Semaphore::new(0));
    rig.remotes.set_behaviour("two.test", RemoteBehaviour::Waits(Arc::clone(&gate)));
    let mut settings = settings();
    settings.outgoing.connections_per_destination = 1;
    let (runner, _) = rig.runner_with(100, settings);
    rig.queue(&["a@two.test"]).await;
    rig.queue(&["b@two.test"]).await;
    eventually(TIMEOUT, "both are in hand", async || runner.handle().active_jobs() == 2).await;
    let stopping = tokio::spawn(runner.stop(Duration::from_secs(10)));
    sleep(Duration::from_millis(100)).await;
    gate.add_permits(1);
    stopping.await.unwrap();
    // The active job is finished; waiting ones are released at once, before their lease expires.
    let summary = rig.summary().await;
    assert_eq!((summary.jobs, summary.destinations[0].claimed), (1, 0));
}

#[tokio::test]
async fn what_comes_while_a_runner_stops_goes_back_too() {
    let rig = Rig::new();
    let gate = Arc::new(Semaphore::new(0));
    rig.remotes.set_behaviour("two.test", RemoteBehaviour::Waits(Arc::clone(&gate)));
    let (runner, _) = rig.runner(100);
    let handle = runner.handle();
    rig.queue(&["a@two.test"]).await;
    eventually(TIMEOUT, "it is under way", async || handle.active_jobs() == 1).await;
    let (request, asked) = (handle.claim_request(), Instant::now());
    let stopping = tokio::spawn(runner.stop(Duration::from_secs(60)));
    eventually(TIMEOUT, "it stops", async || handle.claim_request().is_none()).await;
    // The answer to an earlier request.
    let queued = rig.store.enqueue(rig.mail(&["a@one.test"]), None, request);
    let claimed = queued.await.unwrap().claimed.unwrap();
    assert!(handle.accept_jobs(SHARD, claimed, asked, None));
    eventually(TIMEOUT, "it is free at once", async || {
        let summary = rig.summary().await;
        let mut destinations = summary.destinations.iter();
        destinations.any(|of| of.destination.as_str() == "one.test" && of.claimed == 0)
    })
    .await;
    gate.add_permits(1);
    stopping.await.unwrap();
    assert_eq!(rig.remotes.delivered(), ["a@two.test"]);
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_for_final_replies_and_completes_no_other_message() {
    let rig = Rig::new();
    let (reply, text) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
    let remotes = &rig.remotes;
    remotes.set_behaviour("one.test", RemoteBehaviour::RepliesLate(Arc::clone(&reply)));
    remotes.set_behaviour("two.test", RemoteBehaviour::Waits(Arc::clone(&text)));
    rig.queue(&["a@one.test"]).await;
    rig.queue(&["b@two.test"]).await;
    let (runner, _) = rig.runner(100);
    eventually(TIMEOUT, "both are under way", async || {
        runner.handle().active_jobs() == 2 && remotes.delivered().len() == 1
    })
    .await;
    let stopping = tokio::spawn(runner.stop(Duration::from_secs(10)));
    sleep(Duration::from_secs(30)).await;
    assert!(!stopping.is_finished());
    text.add_permits(1);
    reply.add_permits(1);
    stopping.await.unwrap();
    assert_eq!(remotes.delivered(), ["a@one.test"]);
    let summary = rig.summary().await;
    assert_eq!(summary.jobs, 1);
    assert_eq!(summary.destinations[0].destination.as_str(), "two.test");
}

/// Signer that records the length of its input, or has no access to the keys.
#[derive(Debug)]
struct LengthSigner {
    has_keys: bool,
}

impl crate::DsnSigner for LengthSigner {
    fn sign_dsn<'a>(
        &'a self,
        hostname: &'a mailrook_types::Domain,
        message: &'a [u8],
    ) -> mailrook_store_api::StoreFuture<'a, Vec<u8>> {
        let field = format!("DKIM-Signature: d={hostname}; l={}\r\n", message.len());
        let unavailable = mailrook_store_api::StoreError::Unavailable("no quorum".to_owned());
        Box::pin(async move { self.has_keys.then(|| field.into_bytes()).ok_or(unavailable) })
    }
}

#[tokio::test]
async fn a_bounce_is_signed_and_survives_missing_keys() {
    for has_keys in [true, false] {
        let rig = Rig::new();
        rig.remotes.set_behaviour("remote.test", RemoteBehaviour::Refuses);
        rig.queue(&["nobody@remote.test"]).await;
        let settings = QueueRunnerSettings {
            dsn_signer: Some(Arc::new(LengthSigner { has_keys })),
            ..settings()
        };
        let (_runner, _) = rig.runner_with(100, settings);
        rig.until_empty().await;
        let bounce = String::from_utf8(rig.remotes.delivered.lock()[0].1.clone()).unwrap();
        let (signature, text) = bounce.split_at(bounce.find("From: ").unwrap());
        let expected = format!("DKIM-Signature: d=mx.example.test; l={}\r\n", text.len());
        assert_eq!(signature, if has_keys { &expected } else { "" });
    }
}
