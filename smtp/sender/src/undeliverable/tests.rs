//! Tests of the expiry pass and the list of failing addresses, over an in-memory cluster.

use std::{sync::Arc, time::Duration};

use mailrook_recovery_state::{AbandonedHistory, Fork};
use mailrook_store_api::{
    AccountDirectory, MailQueue, OutgoingMessage, PreparedMessage,
    meta::MetaCommand,
    shard::{
        DeliveryJobAction, DeliveryJobId, HoldOwner, HoldReason, JobHold, NewDeliveryJob,
        SenderTrust,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_trace::{Recorder, Tracer};
use mailrook_types::{ShardId, Timestamp};

use super::{
    failing_targets::{REUSED_FOR, TARGETS_MAX},
    *,
};
use crate::testing::{address, domain, envelope, recipient};

const SHARD: ShardId = ShardId(1);
const TEXT: &[u8] = b"Subject: x\r\n\r\ntext\r\n";
const JOB_BYTES: u64 = TEXT.len() as u64 + UNDELIVERABLE_JOB_OVERHEAD;

fn day(number: i64) -> Timestamp {
    Timestamp::from_secs(number * 86_400)
}

async fn hold(
    cluster: &MemoryCluster,
    user: &str,
    reason: HoldReason,
    sender_trust: SenderTrust,
    since: Timestamp,
) {
    let mut envelope = envelope();
    envelope.custody.sender_trust = sender_trust;
    let job = NewDeliveryJob {
        destination: domain("remote.test"),
        recipients: vec![recipient(&format!("{user}@remote.test"))],
        due: None,
        hold: Some(JobHold { reason, owner: HoldOwner::Site, detail: String::new(), since }),
    };
    let mail = OutgoingMessage {
        envelope,
        message: Arc::new(PreparedMessage::new(TEXT).unwrap()),
        jobs: vec![job],
    };
    cluster.enqueue(mail, None, None).await.unwrap();
}

/// Expiry with room for this many jobs.
fn expiry(cluster: &MemoryCluster, jobs: u64) -> HeldMailSweep {
    HeldMailSweep {
        queue: Arc::new(cluster.clone()),
        directory: Arc::new(cluster.clone()),
        tracer: Tracer::default(),
        bytes_max: jobs * JOB_BYTES,
    }
}

/// Local parts of the queued recipients.
async fn queued(cluster: &MemoryCluster) -> Vec<String> {
    let (jobs, _) = cluster.list_jobs(SHARD, None, None, 100).await.unwrap();
    let recipients = jobs.iter().flat_map(|job| &job.recipients);
    (recipients.map(|to| to.address.local.as_str().to_owned())).collect()
}

#[tokio::test(start_paused = true)]
async fn only_undeliverable_holds_expire_and_only_after_30_days() {
    let cluster = MemoryCluster::new();
    for (user, reason, since) in [
        ("rule", HoldReason::Rule, 0),
        ("older", HoldReason::Undeliverable, 0),
        ("old", HoldReason::Undeliverable, 1),
        ("young", HoldReason::Undeliverable, 2),
    ] {
        let trust = SenderTrust::Unauthenticated;
        hold(&cluster, user, reason, trust, day(since)).await;
    }
    let recorder = Recorder::start("n1", Arc::new(cluster.clone()), Arc::new(cluster.clone()));
    let expiry = HeldMailSweep { tracer: recorder.tracer(), ..expiry(&cluster, 10) };
    expiry.run(Timestamp(day(30).0 - 1)).await.unwrap();
    assert_eq!(queued(&cluster).await.len(), 4);
    expiry.run(day(31)).await.unwrap();
    assert_eq!(queued(&cluster).await, ["rule", "young"]);
    assert_eq!(expiry.tracer.counts().recorded, [2, 0]);
}

#[tokio::test]
async fn unmerged_history_stops_the_expiry_by_age_and_by_size() {
    let cluster = MemoryCluster::new();
    hold(&cluster, "old", HoldReason::Undeliverable, SenderTrust::Unauthenticated, day(1)).await;
    let history = AbandonedHistory { end_ms: 1, forks: Default::default() };
    Fork::Backup(history).record(&cluster).await.unwrap();
    expiry(&cluster, 0).run(day(40)).await.unwrap();
    assert_eq!(queued(&cluster).await, ["old"]);
    assert!(FullStore::read(&cluster).await.unwrap().is_some());
}

#[tokio::test]
async fn full_store_expires_the_oldest_unauthenticated_mail_until_it_has_room() {
    let cluster = MemoryCluster::new();
    for (user, trust, since) in [
        ("trusted", SenderTrust::Trusted, 0),
        ("unverified", SenderTrust::Unverified, 1),
        ("young", SenderTrust::Unauthenticated, 3),
        ("old", SenderTrust::Unauthenticated, 2),
    ] {
        hold(&cluster, user, HoldReason::Undeliverable, trust, day(since)).await;
    }
    expiry(&cluster, 3).run(day(4)).await.unwrap();
    assert_eq!(queued(&cluster).await, ["trusted", "unverified", "young"]);
    assert_eq!(FullStore::read(&cluster).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn full_store_defers_failing_targets_until_it_has_room() {
    let cluster = MemoryCluster::new();
    for (user, trust, since) in [
        ("once", SenderTrust::Trusted, 0),
        ("twice+a", SenderTrust::Unverified, 1),
        ("twice+b", SenderTrust::Unverified, 1),
        ("spam", SenderTrust::Unauthenticated, 2),
    ] {
        hold(&cluster, user, HoldReason::Undeliverable, trust, day(since)).await;
    }
    expiry(&cluster, 2).run(day(4)).await.unwrap();
    assert_eq!(queued(&cluster).await, ["once", "twice+a", "twice+b"]);
    let full = FullStore::read(&cluster).await.unwrap().unwrap();
    let largest = ["twice+a@remote.test", "once@remote.test"].map(address);
    assert_eq!((full.address_count(), &full.largest[..]), (2, &largest[..]));

    let failing = FailingTargets::new(Arc::new(cluster.clone()));
    let target = address("Twice+other@remote.test");
    assert!(failing.contains(&target).await);
    assert!(!failing.contains(&address("spam@remote.test")).await);

    expiry(&cluster, 2).run(day(30)).await.unwrap();
    assert!(failing.contains(&target).await, "the list is cached");
    tokio::time::advance(REUSED_FOR + Duration::from_millis(1)).await;
    assert!(!failing.contains(&target).await);
}

#[tokio::test]
async fn longest_list_fits_in_a_setting_and_keeps_the_largest_targets() {
    let cluster = MemoryCluster::new();
    let addresses: Vec<_> =
        (0..=TARGETS_MAX).map(|number| address(&format!("u{number}@remote.test"))).collect();
    let full = FullStore::new(addresses.iter().zip(0..));
    FullStore::publish(&cluster, Some(full)).await.unwrap();
    let failing = FailingTargets::new(Arc::new(cluster));
    assert!(!failing.contains(&addresses[0]).await);
    assert!(failing.contains(&addresses[1]).await);
}

#[tokio::test]
async fn holds_without_a_reason_never_expire() {
    let cluster = MemoryCluster::new();
    let jobs = mailrook_store_api::batch_jobs(vec![recipient("kept@remote.test")]).concat();
    let message = Arc::new(PreparedMessage::new(TEXT).unwrap());
    let queued =
        cluster.enqueue(OutgoingMessage { envelope: envelope(), message, jobs }, None, None);
    let job = DeliveryJobId { message: queued.await.unwrap().message.unwrap(), number: 0 };
    cluster.change_jobs(SHARD, vec![job], DeliveryJobAction::Hold).await.unwrap();
    // The store has stamped the job with the real time.
    expiry(&cluster, 0).run(Timestamp(Timestamp::now().0 + day(40).0)).await.unwrap();
    assert_eq!(cluster.summary(SHARD).await.unwrap().held, 1);
}

#[tokio::test]
async fn quarantine_and_undeliverable_mail_have_separate_limits() {
    use HoldReason::{Administrator, Rule, Undeliverable};
    let cluster = MemoryCluster::new();
    for reason in [Rule, Undeliverable, Administrator, Rule] {
        hold(&cluster, "r", reason, SenderTrust::Trusted, day(0)).await;
    }
    for (bytes_max, is_full) in [(2 * JOB_BYTES - 1, true), (2 * JOB_BYTES, false)] {
        let measured = crate::measure_quarantine(&cluster, &cluster, bytes_max);
        measured.await.unwrap();
        assert_eq!(crate::is_quarantine_full(&cluster).await.unwrap(), is_full);
        expiry(&cluster, 1).run(day(1)).await.unwrap();
        assert_eq!(FullStore::read(&cluster).await.unwrap(), None);
    }
    assert_eq!(queued(&cluster).await.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn failing_target_covers_subaddresses_with_the_sites_delimiter() {
    let cluster = MemoryCluster::new();
    let at = |local: &str| address(&format!("{local}@remote.test"));
    let alias = |local: &str| MetaCommand::AddAlias {
        address: at(local),
        targets: vec![address("x@far.test")],
    };
    let (name, value) = ("recipient-delimiters".to_owned(), Some(b"-".to_vec()));
    for command in [
        MetaCommand::AddDomain(domain("remote.test")),
        alias("ann"),
        alias("ann-marie"),
        MetaCommand::PutSetting { name, value },
    ] {
        AccountDirectory::command(&cluster, command).await.unwrap();
    }
    let (reason, trust) = (HoldReason::Undeliverable, SenderTrust::Trusted);
    hold(&cluster, "ann-a", reason, trust, day(0)).await;
    expiry(&cluster, 0).run(day(1)).await.unwrap();
    let failing = FailingTargets::new(Arc::new(cluster));
    for (local, is_failing) in [("ann", true), ("ann-b", true), ("ann-marie", false)] {
        assert_eq!(failing.contains(&at(local)).await, is_failing, "{local}");
    }
}
