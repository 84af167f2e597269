//! Mail that a hook quarantines.

use std::{sync::Arc, time::Duration};

use mailrook_sender::measure_quarantine;
use mailrook_smtp_proto::SmtpServiceKind::Mx;
use mailrook_store_api::{
    MailQueue,
    meta::PolicySubject,
    shard::{HoldOwner, HoldReason},
};
use mailrook_types::{ShardId, Timestamp};

use super::{
    direct_submission::submission,
    envelope_changes::Sorter,
    journal::add_journal,
    outgoing::{OTHER, USER, send},
    rig::Rig,
    sieve::script,
    submission::user,
};

const ARCHIVE: &str = "in@archive.test";
const VIRUS: &str = "Subject: x\nC:\nvirus";

/// Limit that one small job exceeds, and that two exceed twice over.
pub(super) const BELOW_ONE_JOB: u64 = mailrook_sender::UNDELIVERABLE_JOB_OVERHEAD;

pub(super) async fn limit_quarantine(rig: &Rig, bytes_max: u64) {
    let measured = measure_quarantine(&rig.twin, &rig.twin, bytes_max);
    measured.await.unwrap();
}

async fn receive(rig: &Rig, to: &str, text: &str, reply: &str) {
    let mut client = rig.connect(Mx);
    client.hello().await;
    client.message(to, text, reply).await;
}

#[tokio::test]
async fn every_copy_is_held_for_the_site_however_the_message_arrives() {
    let to = ["away@example.test"];
    for entrance in ["inbound", "submission", "scheduled"] {
        let mut rig = Rig::traced_with_filter(Arc::new(Sorter)).await;
        add_journal(&rig, PolicySubject::Site, ARCHIVE).await;
        script(&rig, OTHER, r#"redirect "y@far.test";"#).await;
        let mut expected = vec![ARCHIVE, USER, OTHER, "x@elsewhere.test", "z@far.test"];
        let text = format!("{VIRUS}\n+{OTHER}\n+z@far.test");
        match entrance {
            "inbound" => {
                receive(&rig, to[0], &text, "250").await;
                // A hook cannot add a remote recipient to a stranger's mail.
                expected.pop();
            }
            "submission" => {
                let mut client = user(&rig).await;
                send(&mut client, &to, &text).await;
                client.talk("S: 250").await;
            }
            _ => {
                let mut mail = submission(&rig, &[to[0], OTHER, "z@far.test"]).await;
                mail.message = format!("From: {USER}\r\n\r\nvirus\r\n").into();
                mail.release_at = Some(Timestamp::now().saturating_add(Duration::from_secs(60)));
                rig.front.submit(mail).await.unwrap();
            }
        }
        let mut held = Vec::new();
        for job in rig.queued().await {
            held.extend(job.to());
            let hold = job.hold.expect(entrance);
            assert_eq!((hold.reason, hold.owner), (HoldReason::Rule, HoldOwner::Site));
            assert_eq!(hold.detail, "hook scanner (Eicar)");
        }
        held.sort();
        assert_eq!(held, expected, "{entrance}");
        assert_eq!(rig.count(USER).await + rig.count(OTHER).await, 0);
        let steps = rig.steps(to[0]).await;
        let step = format!("held {USER}: by hook scanner (Eicar)");
        assert!(steps.contains(&step), "{entrance}: {steps:?}");
    }
}

#[tokio::test]
async fn full_quarantine_defers_strangers_and_at_twice_the_limit_users() {
    let rig = Rig::open_with_filter(Arc::new(Sorter)).await;
    receive(&rig, USER, VIRUS, "250").await;
    limit_quarantine(&rig, BELOW_ONE_JOB).await;
    receive(&rig, USER, "clean", "250").await;
    let mut client = user(&rig).await;
    send(&mut client, &[OTHER], VIRUS).await;
    client.talk("S: 250").await;
    add_journal(&rig, PolicySubject::Site, ARCHIVE).await;
    receive(&rig, USER, VIRUS, "452 4.3.1").await;
    limit_quarantine(&rig, BELOW_ONE_JOB).await;
    send(&mut client, &[OTHER], VIRUS).await;
    client.talk("S: 452 4.3.1").await;
    assert_eq!((rig.count(USER).await, rig.jobs().await), (1, 2));
    limit_quarantine(&rig, 1 << 30).await;
    receive(&rig, USER, VIRUS, "250").await;
}

#[tokio::test]
async fn quarantined_mail_keeps_its_schedule() {
    let rig = Rig::open_with_filter(Arc::new(Sorter)).await;
    let at = Timestamp::now().saturating_add(Duration::from_secs(3600));
    let mut mail = submission(&rig, &["z@far.test"]).await;
    mail.message = format!("From: {USER}\r\n\r\nvirus\r\n").into();
    mail.release_at = Some(at);
    rig.front.submit(mail).await.unwrap();
    let (jobs, _) = rig.twin.list_jobs(ShardId(1), None, None, 9).await.unwrap();
    assert_eq!((jobs[0].hold.is_some(), jobs[0].due), (true, at));
}

#[tokio::test]
async fn server_without_a_queue_defers_quarantined_mail() {
    let rig = Rig::with_filter(Arc::new(Sorter), |_| {}).await;
    receive(&rig, USER, VIRUS, "451").await;
    assert_eq!(rig.count(USER).await, 0);
}
