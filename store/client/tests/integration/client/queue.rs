//! Queue of outgoing mail on a real node whose groups lose every second reply: messages are queued once, and sent ones
//! are gone.

use std::{sync::Arc, time::Duration};

use mailrook_mailbox::{
    ClaimedDeliveryJob, Custody, DeduplicationKey, DeliveryJobReport, HoldOwner, HoldReason,
    JobClaimRequest, JobHold, JobReportOutcome, NewDeliveryJob, QueuedEnvelope,
    QueuedMessageOrigin, QueuedRecipient, SenderTrust, TransportRequirements,
};
use mailrook_store_api::{
    EnqueueReceipt, JobReportWithDsn, MailQueue, OutgoingMessage, PreparedMessage,
};
use mailrook_store_client::StoreClient;
use mailrook_types::{Address, ReversePath, ShardId, StoreClientId, Timestamp};

use crate::client::{
    exactly_once::forgetful_client,
    rig::{message, open},
};

fn mail(message: &Arc<PreparedMessage>, to: &[&str]) -> OutgoingMessage {
    let job = |text: &&str| {
        let address = Address::parse_lenient(text).unwrap();
        NewDeliveryJob {
            destination: address.domain.clone(),
            recipients: vec![QueuedRecipient {
                address,
                original_recipient: None,
                notify: None,
                last_diagnostic: None,
                target: None,
            }],
            due: None,
            hold: None,
        }
    };
    OutgoingMessage {
        envelope: QueuedEnvelope {
            reverse_path: ReversePath::Address(Address::parse("sender@example.test").unwrap()),
            prefix: b"Received: here\r\n".to_vec(),
            envid: None,
            return_full: None,
            requirements: TransportRequirements::default(),
            account: None,
            origin: QueuedMessageOrigin::Submission,
            log_id: "id".to_owned(),
            received: Timestamp::now(),
            expires: Timestamp::now().saturating_add(Duration::from_secs(86_400)),
            custody: Custody::default(),
        },
        message: Arc::clone(message),
        jobs: to.iter().map(job).collect(),
    }
}

fn wish() -> JobClaimRequest {
    JobClaimRequest {
        runner: StoreClientId(77),
        lease_ms: 60_000,
        limit: 100,
        per_destination_max: 100,
    }
}

fn delivered(claim: mailrook_mailbox::JobClaimId, job: &ClaimedDeliveryJob) -> JobReportWithDsn {
    JobReportWithDsn {
        report: DeliveryJobReport {
            job: job.id,
            claim,
            delivered: job.recipients.iter().map(|(place, _)| *place).collect(),
            failed: Vec::new(),
            deferred: Vec::new(),
            retry_at: Timestamp(0),
            delay_dsn_sent: false,
            dsn: None,
            destination_backoff_until: None,
            undeliverable: Vec::new(),
            returned: Vec::new(),
        },
        dsn: None,
        other_reports: Vec::new(),
    }
}

/// Number of messages in all shards.
async fn messages(client: &StoreClient) -> u64 {
    let mut messages = 0;
    for shard in client.shards().await.unwrap() {
        messages += client.summary(shard).await.unwrap().messages;
    }
    messages
}

/// Reads a queued message back.
async fn octets(client: &StoreClient, shard: ShardId, job: &ClaimedDeliveryJob) -> Vec<u8> {
    let mut octets = Vec::new();
    for number in 0.. {
        let chunks = client.read_body_chunks(shard, job.hash, number, 1).await.unwrap();
        match chunks.unwrap().pop() {
            Some(chunk) => octets.extend(mailrook_store_api::decompress_chunk(chunk).unwrap()),
            None => break,
        }
    }
    octets
}

#[tokio::test]
async fn a_message_is_queued_once_and_claimed_on_its_shard() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = forgetful_client(&node).await;
    let key = Some(DeduplicationKey([5; 32]));
    let to = ["a@one.test", "b@two.test"];
    let text = message("to others");
    let queued = client.enqueue(mail(&text, &to), key, None).await.unwrap();
    assert!(queued.message.is_some());
    let again = client.enqueue(mail(&text, &to), key, None).await.unwrap();
    assert_eq!((again.message, again.shard), (None, queued.shard));
    assert_eq!(messages(&client).await, 1);
    // The sender has received the acknowledgement: the same bytes are another message.
    client.confirm_enqueue_acks(queued.confirmations).await.unwrap();
    let other = client.enqueue(mail(&text, &to), key, Some(wish())).await;
    let EnqueueReceipt { claimed, shard, .. } = other.unwrap();
    assert_eq!(messages(&client).await, 2);
    assert!(client.next_claim_time(shard).await.unwrap().unwrap() <= Timestamp::now());
    let mut jobs: Vec<_> =
        claimed.into_iter().map(|claimed| (claimed.claim.unwrap(), claimed.jobs)).collect();
    // Jobs claimed by commands without an answer are taken; these are the rest.
    let rest = client.claim_jobs(shard, wish()).await.unwrap();
    jobs.extend(rest.claim.map(|claim| (claim, rest.jobs)));
    for (claim, jobs) in jobs {
        for job in &jobs {
            assert_eq!(
                octets(&client, shard, job).await,
                b"Subject: to others\r\n\r\nto others\r\n"
            );
            let lost = client.renew_claims(shard, StoreClientId(77), vec![claim], 60_000).await;
            assert_eq!(lost.unwrap(), []);
            let outcomes = client.report_jobs(shard, vec![delivered(claim, job)]).await.unwrap();
            assert!(matches!(
                outcomes[..],
                [JobReportOutcome::Applied | JobReportOutcome::JobNotFound]
            ));
        }
    }
    let queued = client.enqueue(mail(&text, &["a@mail_out.test"]), None, None).await.unwrap();
    let summary = client.summary(queued.shard).await.unwrap();
    let destinations = summary.destinations.iter();
    let names: Vec<_> = destinations.map(|at| at.destination.as_str()).collect();
    assert!(names.contains(&"mail_out.test"), "{names:?}");
    node.shutdown().await;
}

#[tokio::test]
async fn custody_reaches_the_shard() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = forgetful_client(&node).await;
    let hold = JobHold {
        reason: HoldReason::Administrator,
        owner: HoldOwner::Site,
        detail: "ada".to_owned(),
        since: Timestamp(1),
    };
    let mut mail = mail(&message("to others"), &["a@one.test"]);
    mail.envelope.custody.sender_trust = SenderTrust::Unverified;
    let queued = client.enqueue(mail, None, None).await.unwrap();
    let (shard, message) = (queued.shard, queued.message.unwrap());
    let jobs = vec![mailrook_mailbox::DeliveryJobId { message, number: 0 }];
    let held = client.hold_jobs(shard, jobs.clone(), hold.clone());
    held.await.unwrap();
    let expired = client.expire_jobs(shard, jobs, Timestamp::now()).await;
    assert_eq!(expired.unwrap(), []);
    let stored = client.queued_message(shard, message).await.unwrap().unwrap();
    assert_eq!(stored.envelope.custody.sender_trust, SenderTrust::Unverified);
    assert_eq!(stored.jobs[0].state, mailrook_mailbox::DeliveryJobState::Held);
    assert_eq!(stored.jobs[0].hold.as_ref(), Some(&hold));
    node.shutdown().await;
}

#[tokio::test]
async fn a_large_message_goes_ahead_in_chunks_and_so_does_a_large_report() {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path()).await;
    let client = crate::client::rig::client_of(
        node.groups().map(|group| (group.shard(), group)).collect(),
        mailrook_store_client::StoreClientOptions::default(),
    )
    .await;
    // Random bytes, so that compression does not shorten the message.
    let noise: Vec<u8> = (0..700_000u32)
        .flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes())
        .map(|byte| byte | 0x80)
        .collect();
    let large = Arc::new(PreparedMessage::new(&noise).unwrap());
    let queued = client.enqueue(mail(&large, &["a@one.test"]), None, Some(wish()));
    let queued = queued.await.unwrap();
    let (shard, claimed) = (queued.shard, queued.claimed.unwrap());
    let job = &claimed.jobs[0];
    assert_eq!(octets(&client, shard, job).await, noise);
    let claim = claimed.claim.unwrap();
    let mut failed = delivered(claim, job);
    failed.report.failed = std::mem::take(&mut failed.report.delivered);
    let mut report = noise.clone();
    report[0] = 0x81;
    let report = Arc::new(PreparedMessage::new(&report).unwrap());
    failed.dsn = Some(mail(&report, &["sender@example.test"]));
    let outcomes = client.report_jobs(shard, vec![failed]).await.unwrap();
    assert_eq!(outcomes, [JobReportOutcome::Applied]);
    let next = client.claim_jobs(shard, wish()).await.unwrap();
    assert_eq!(next.jobs[0].destination.as_str(), "example.test");
    assert_eq!(octets(&client, shard, &next.jobs[0]).await[0], 0x81);
    assert_eq!(messages(&client).await, 1);
    node.shutdown().await;
}
