//! Queue records of acceptance, which keep a copy from being lost or reaching the wrong account.

use std::{sync::Arc, time::Duration};

use mailrook_sender::{HeldMailSweep, HoldCause, HoldRecord, SendingHold};
use mailrook_shared_state::policies;
use mailrook_smtp_proto::SmtpServiceKind::Mx;
use mailrook_store_api::{
    AccountDirectory,
    shard::{HoldOwner, HoldReason, SenderTrust},
};
use mailrook_types::{AccountId, Address, Timestamp};

use super::{
    direct_submission::submission,
    outgoing::{OTHER, USER},
    queued::Queued,
    rig::{Client, Rig},
    sieve::script,
    submission::user,
};

/// Alias for `user1` and `x@elsewhere.test`.
const AWAY: &str = "away@example.test";

pub(super) async fn account(rig: &Rig, address: &str) -> AccountId {
    let address = Address::parse(address).unwrap();
    let record = rig.twin.account_by_address(&address).await;
    record.unwrap().unwrap().id
}

/// Account of each recipient of the jobs.
pub(super) fn targets(jobs: &[Queued]) -> Vec<Option<AccountId>> {
    let recipients = jobs.iter().flat_map(|job| &job.recipients);
    let targets = recipients.map(|to| to.target.as_ref().map(|target| target.account));
    targets.collect()
}

async fn client(rig: &Rig) -> Client {
    let mut client = rig.connect(Mx);
    client.hello().await;
    client
}

/// Sends a message with one RCPT command, whose path may be followed by parameters.
async fn send(client: &mut Client, from: &str, rcpt: &str) {
    let script = format!(
        "C: MAIL FROM:<{from}>\nS: 250\nC: RCPT TO:{rcpt}\nS: 250\n\
         C: DATA\nS: 354\nSubject: x\nC: .\nS: 250"
    );
    client.talk(&script).await;
}

#[tokio::test]
async fn deferred_and_scheduled_copies_name_their_account() {
    let rig = Rig::open().await;
    let large = format!("Subject: {}", "x".repeat(900));
    let mut mx = client(&rig).await;
    mx.message("staff@example.test", &large, "250").await;
    let mut scheduled = submission(&rig, &[OTHER]).await;
    scheduled.release_at = Some(Timestamp::now().saturating_add(Duration::from_secs(3600)));
    rig.front.submit(scheduled).await.unwrap();
    mx.message(AWAY, "text", "250").await;
    let small = account(&rig, "small@example.test").await;
    let expected = [Some(small), Some(account(&rig, OTHER).await), None];
    assert_eq!(targets(&rig.queued().await), expected);
}

#[tokio::test]
async fn local_sender_is_recorded_by_account() {
    let rig = Rig::trusting().await;
    script(&rig, OTHER, r#"redirect "y@far.test";"#).await;
    let mut own = user(&rig).await;
    send(&mut own, "user1+x@example.test", "<x@far.test>").await;
    send(&mut own, "sales@example.test", "<x@far.test>").await;
    send(&mut own, USER, &format!("<{OTHER}>")).await;
    let mut trusted = client(&rig).await;
    for from in [USER, "both@example.test", "a@client.test"] {
        send(&mut trusted, from, &format!("<{AWAY}>")).await;
    }
    let jobs = rig.queued().await.into_iter();
    let senders: Vec<_> = jobs.map(|job| job.envelope.custody.sender_account).collect();
    let id = Some(account(&rig, USER).await);
    assert_eq!(senders, [id, id, id, id, None, None]);
}

#[tokio::test]
async fn queued_success_dsn_names_the_senders_account() {
    let rig = Rig::trusting().await;
    let rcpt = format!("<{OTHER}> NOTIFY=SUCCESS");
    send(&mut client(&rig).await, USER, &rcpt).await;
    let queued = rig.queued().await;
    assert_eq!(targets(&queued), [Some(account(&rig, USER).await)]);
    assert!(queued[0].envelope.custody.is_journal_due);
}

#[tokio::test]
async fn sending_hold_gives_new_mail_its_reason_and_owner() {
    let mut rig = Rig::traced().await;
    let domain = Address::parse(USER).unwrap().domain;
    let record = HoldRecord {
        hold: Some(SendingHold {
            cause: HoldCause::Manual,
            reason: "stolen password".to_owned(),
            since: Timestamp::now(),
            domain: Some(domain.clone()),
            administrator: Some("ann".to_owned()),
        }),
        released_at: None,
    };
    let put = record.replacing(account(&rig, USER).await, 0);
    let changed = policies::change(&rig.twin, vec![put]).await;
    changed.unwrap().unwrap();
    send(&mut user(&rig).await, USER, "<x@far.test>").await;
    let hold = rig.queued().await.remove(0).hold.unwrap();
    assert_eq!(hold.reason, HoldReason::Administrator);
    assert_eq!(hold.owner, HoldOwner::Domain(domain));
    assert_eq!(hold.detail, "ann: stolen password");
    let steps = rig.steps("x@far.test").await;
    let step = "held x@far.test: the account's outbound mail is on hold".to_owned();
    assert!(steps.contains(&step), "{steps:?}");
}

#[tokio::test]
async fn sender_may_get_a_bounce_if_no_filter_is_configured() {
    let rig = Rig::open().await;
    client(&rig).await.message(AWAY, "text", "250").await;
    let custody = &rig.queued().await[0].envelope.custody;
    assert_eq!(custody.sender_trust, SenderTrust::Trusted);
}

#[tokio::test]
async fn failing_target_is_deferred_while_undeliverable_mail_is_over_its_limit() {
    let rig = Rig::open().await;
    let (mut mx, mut own) = (client(&rig).await, user(&rig).await);
    send(&mut own, USER, "<x@elsewhere.test> NOTIFY=NEVER").await;
    rig.run_queue_until_held(1).await;
    for (bytes_max, reply) in [(1, "452 4.3.1"), (1 << 30, "250")] {
        let expiry = HeldMailSweep {
            queue: Arc::new(rig.twin.clone()),
            directory: Arc::new(rig.twin.clone()),
            tracer: mailrook_trace::Tracer::default(),
            bytes_max,
        };
        expiry.run(Timestamp::now()).await.unwrap();
        // The server caches the failing targets for a few seconds.
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(6)).await;
        tokio::time::resume();
        let script = format!(
            "C: MAIL FROM:<{USER}>\nS: 250\nC: RCPT TO:<x@elsewhere.test>\nS: {reply}\n\
             C: RCPT TO:<{OTHER}>\nS: 250\nC: RSET\nS: 250"
        );
        own.talk(&script).await;
        // The alias's other member gets its mail in any case.
        mx.message(AWAY, "text", "250").await;
    }
    assert_eq!(rig.count(USER).await, 2);
    let holds = rig.queued().await.into_iter().map(|job| Some(job.hold?.reason));
    let expected = [Some(HoldReason::Undeliverable), Some(HoldReason::Rule), None];
    assert_eq!(Vec::from_iter(holds), expected);
}

#[tokio::test]
async fn refused_commands_are_traced_by_their_address() {
    let mut rig = Rig::traced().await;
    let script = "
        C: MAIL FROM:<billing@client.test> SIZE=99000000000
        S: 552
        C: MAIL FROM:<a@client.test>
        S: 250
        C: RCPT TO:<user2@example.test> X=1
        S: 555
        C: RSET
        S: 250";
    client(&rig).await.talk(script).await;
    for (term, reply) in [("billing@client.test", ": 552 "), (OTHER, ": 555 ")] {
        let steps = rig.steps(term).await;
        assert!(steps.iter().any(|step| step.contains(reply)), "{steps:?}");
    }
}
