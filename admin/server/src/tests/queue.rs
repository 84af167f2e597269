//! Requests about the queue.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{QueueFilter, QueuedMessageName};
use mailrook_sender::ShardQueueSummaries;
use mailrook_store_api::{
    EnqueueReceipt, JobReportWithDsn, MailQueue, OutgoingMessage, PreparedMessage, StoreError,
    StoreFuture, Transmission,
    shard::{
        BodyChunk, Custody, DeduplicationKey, EnqueueAckConfirmation, JobClaimRequest,
        JobReportOutcome, NewDeliveryJob, QueueAnswer, QueueCommand, QueueQuery, QueueReply,
        QueuedEnvelope, QueuedMessageOrigin, QueuedRecipient, TransportRequirements,
    },
};
use mailrook_types::{BlobHash, ReversePath, ShardId, Timestamp};

use super::*;

/// A message of `sender` for these, received so many seconds ago.
pub(super) async fn enqueue(
    queue: &dyn MailQueue,
    sender: &str,
    to: &[&str],
    age: u64,
    body: &[u8],
) -> QueuedMessageName {
    enqueue_for(queue, sender, to, age, body, None).await
}

/// Like [`enqueue`], with the time for which the sender scheduled the message.
async fn enqueue_for(
    queue: &dyn MailQueue,
    sender: &str,
    to: &[&str],
    age: u64,
    body: &[u8],
    due: Option<Timestamp>,
) -> QueuedMessageName {
    let reverse_path = match sender {
        "<>" => ReversePath::Null,
        address => ReversePath::Address(Address::parse(address).unwrap()),
    };
    let now = Timestamp::now();
    let job = |to: &&str| {
        let address = Address::parse(to).unwrap();
        let last = Some("mx.test: 451 later".to_owned());
        NewDeliveryJob {
            destination: address.domain.clone(),
            recipients: vec![QueuedRecipient {
                address,
                original_recipient: None,
                notify: None,
                last_diagnostic: last,
                target: None,
            }],
            due,
            hold: None,
        }
    };
    let mail = OutgoingMessage {
        envelope: QueuedEnvelope {
            reverse_path,
            prefix: b"Received: here\r\n".to_vec(),
            envid: None,
            return_full: None,
            requirements: TransportRequirements {
                eight_bit: true,
                ..TransportRequirements::default()
            },
            account: (sender == "one@example.test").then_some(AccountId(1)),
            origin: QueuedMessageOrigin::Submission,
            log_id: "abc".to_owned(),
            received: Timestamp(now.0 - i64::try_from(age).unwrap() * 1_000),
            expires: now.saturating_add(Duration::from_secs(86_400)),
            custody: Custody::default(),
        },
        message: Arc::new(PreparedMessage::new(body).unwrap()),
        jobs: to.iter().map(job).collect(),
    };
    let queued = queue.enqueue(mail, None, None).await.unwrap();
    QueuedMessageName { shard: queued.shard, id: queued.message.unwrap() }
}

/// The ids of what is listed.
async fn ids(server: &Server, filter: Value) -> Vec<String> {
    let page = server.ask(json!({"command": "queue-list", "filter": filter})).await;
    let queued = page["queued"].as_array().unwrap_or_else(|| panic!("{page}"));
    queued.iter().map(|job| job["id"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test]
async fn what_is_queued_is_found_by_what_is_known_of_it() {
    let server = start();
    server
        .ask(json!({"command": "domain-add", "domain": "example.test", "without_keys": true}))
        .await;
    server
        .ask(json!({"command": "account-add", "address": "one@example.test", "password": null}))
        .await;
    let first = enqueue(
        &server.twin,
        "one@example.test",
        &["a@x.test", "b@y.test"],
        7_200,
        b"A: 1\r\n\r\n",
    )
    .await;
    let second = enqueue(&server.twin, "<>", &["c@x.test"], 60, b"B: 1\r\n\r\n").await;
    let (x, y, report) = (format!("{first}.0"), format!("{first}.1"), format!("{second}.0"));
    let both = vec![x.clone(), report.clone()];
    for (filter, found) in [
        (json!({}), vec![x.clone(), y.clone(), report.clone()]),
        (json!({"to": "x.test"}), both),
        (json!({"to": "C@X.test"}), vec![report.clone()]),
        (json!({"from": "<>"}), vec![report.clone()]),
        (json!({"from": "example.test", "to": "y.test"}), vec![y.clone()]),
        (json!({"user": "one@example.test"}), vec![x.clone(), y.clone()]),
        (json!({"older_than_ms": 3_600_000}), vec![x.clone(), y.clone()]),
        (json!({"state": "held"}), vec![]),
        (json!({"to": "nowhere.test"}), vec![]),
    ] {
        assert_eq!(ids(&server, filter.clone()).await, found, "{filter}");
    }
    let nobody = json!({"command": "queue-list", "filter": {"user": "two@example.test"}});
    let said = server.ask(nobody).await;
    assert_eq!(said, json!({"refused": "there is no account two@example.test"}));

    let found = json!({"command": "queue-find", "log_id": "abc"});
    let found = server.ask(found).await;
    assert_eq!(found, json!({"found_messages": [first, second]}));
    let page = server.ask(json!({"command": "queue-list"})).await;
    assert_eq!(page["queued"][0]["log_id"], "abc");

    let shown = server.ask(json!({"command": "queue-show", "id": first})).await;
    let shown = &shown["queued_message"];
    assert_eq!(
        (&shown["user"], &shown["needs"]),
        (&json!("one@example.test"), &json!(["8BITMIME"]))
    );
    assert_eq!(
        shown["jobs"][1]["recipients"],
        json!([{"address": "b@y.test", "last": "mx.test: 451 later"}])
    );
}

#[tokio::test]
async fn what_is_queued_is_held_released_tried_and_deleted() {
    let server = start();
    let message =
        enqueue(&server.twin, "s@else.test", &["a@x.test", "b@y.test"], 1, b"A: 1\r\n\r\n").await;
    let (x, y) = (format!("{message}.0"), format!("{message}.1"));
    let change = async |change: &str, jobs: &[&String]| {
        let changed =
            server.ask(json!({"command": "queue-change", "jobs": jobs, "change": change})).await;
        changed["changed_jobs"].as_u64().unwrap_or_else(|| panic!("{changed}"))
    };
    assert_eq!(change("hold", &[&x]).await, 1);
    // It is so already.
    assert_eq!(change("hold", &[&x]).await, 0);
    assert_eq!(ids(&server, json!({"state": "held"})).await, std::slice::from_ref(&x));
    assert_eq!(change("retry", &[&x]).await, 0);
    assert_eq!(change("release", &[&x, &y]).await, 1);
    assert_eq!(change("retry", &[&x, &y]).await, 2);
    assert_eq!(change("delete", &[&x]).await, 1);
    assert_eq!(ids(&server, json!({})).await, std::slice::from_ref(&y));
    let summary = server.ask(json!({"command": "queue-summary"})).await;
    assert_eq!(
        (&summary["queued_messages"], &summary["jobs"]),
        (&json!(1), &json!(1)),
        "{summary}"
    );
    assert_eq!(summary["destinations"][0]["last"], "mx.test: 451 later");
    assert_eq!(change("delete", &[&x, &y]).await, 1);
    let gone = server.ask(json!({"command": "queue-show", "id": message})).await;
    let said = gone["refused"].as_str().unwrap_or_default();
    assert!(said.contains("is not in the queue"), "{gone}");
}

#[tokio::test]
async fn scheduled_mail_is_counted_separately_and_does_not_age() {
    let server = start();
    let due = Timestamp::now().saturating_add(Duration::from_secs(3_600));
    let to = ["a@x.test", "b@y.test"];
    let message = enqueue_for(&server.twin, "s@else.test", &to, 90_000, b"x", Some(due)).await;
    let listed = server.ask(json!({"command": "queue-list", "filter": {}})).await;
    let job = &listed["queued"][0];
    assert_eq!((&job["scheduled_for"], &job["age_ms"]), (&json!(due.rfc3339()), &json!(0)));
    assert_eq!(job["state"], "waiting");
    assert!(ids(&server, json!({"older_than_ms": 1_000})).await.is_empty());
    let shown = server.ask(json!({"command": "queue-show", "id": message})).await;
    assert_eq!(shown["queued_message"]["age_ms"], 0);
    let status = crate::queue_status(&server.twin, Duration::from_secs(1)).await;
    assert_eq!((status.jobs, status.scheduled, status.oldest), (2, 2, None));

    enqueue(&server.twin, "s@else.test", &["c@x.test"], 600, b"y").await;
    let summary = server.ask(json!({"command": "queue-summary"})).await;
    assert_eq!((&summary["jobs"], &summary["scheduled"]), (&json!(3), &json!(2)));
    for of in [&summary, &summary["destinations"][0], &summary["senders"]["top"][0]] {
        assert!((600_000..900_000).contains(&of["oldest_age_ms"].as_u64().unwrap()), "{of}");
    }
    assert!(summary["destinations"][1]["oldest_age_ms"].is_null(), "{summary}");
}

#[tokio::test]
async fn what_is_given_up_is_reported() {
    let server = start();
    let message = enqueue(&server.twin, "s@else.test", &["a@x.test"], 1, b"A: 1\r\n\r\n").await;
    let job = format!("{message}.0");
    let bounce = json!({"command": "queue-change", "jobs": [job], "change": "bounce"});
    let said = server.ask(bounce).await;
    assert_eq!((&said["changed_jobs"], &said["reported_jobs"]), (&json!(1), &json!(1)), "{said}");
    assert_eq!(ids(&server, json!({"from": "<>", "to": "s@else.test"})).await.len(), 1);
    assert_eq!(ids(&server, json!({"to": "x.test"})).await.len(), 0);
}

#[tokio::test]
async fn a_large_message_is_read_in_pieces() {
    let server = start();
    let body: Vec<u8> = (0..2_500_000u32).map(|n| (n % 253) as u8).collect();
    let message = enqueue(&server.twin, "s@else.test", &["a@x.test"], 1, &body).await;
    let (mut all, mut pieces) = (Vec::new(), 0);
    loop {
        let read =
            server.ask(json!({"command": "queue-read", "id": message, "piece": pieces})).await;
        let piece = STANDARD.decode(read["octets"].as_str().unwrap()).unwrap();
        assert!(piece.len() <= 1 << 20);
        all.extend(piece);
        pieces += 1;
        if read["ends"] == true {
            break;
        }
    }
    assert_eq!(pieces, 4);
    assert!(all == [b"Received: here\r\n", &body[..]].concat());
}

#[tokio::test]
async fn what_cannot_be_meant_is_refused_with_what_can() {
    let server = start();
    let nowhere = server.ask(json!({"command": "queue-show", "id": "9-1"})).await;
    assert_eq!(
        nowhere,
        json!({"refused": "9-1 refers to shard 9, but the existing shards are: 1"})
    );
    for bad in [
        json!({"command": "queue-show", "id": "17"}),
        json!({"command": "queue-change", "jobs": ["1-1"], "change": "hold"}),
        json!({"command": "queue-list", "filter": {"too": "x.test"}}),
    ] {
        assert!(serde_json::from_value::<AdminRequest>(bad.clone()).is_err(), "{bad}");
    }
    let many = vec!["1-1.0"; 1_001];
    let said = server.ask(json!({"command": "queue-change", "jobs": many, "change": "hold"})).await;
    assert!(said["refused"].as_str().unwrap().contains("the maximum is 1000"), "{said}");
    server.twin.set_reachable(false);
    let away = server.ask(json!({"command": "queue-list"})).await;
    assert!(away["unavailable"].is_string(), "{away}");
    let away = server.ask(json!({"command": "queue-summary"})).await;
    assert_eq!(away["unreached"][0]["shard"], Value::Null, "{away}");
}

/// Store whose mail is in shard 1 of two; the other has no leader.
pub(super) struct Half(pub(super) MemoryCluster);

impl Half {
    fn away<T: Send + 'static>() -> StoreFuture<'static, T> {
        async { Err(StoreError::Unavailable("no leader".to_owned())) }.boxed()
    }
}

const AWAY: ShardId = ShardId(2);

#[tokio::test]
async fn a_shard_that_does_not_answer_is_named_and_the_others_are_shown() {
    let (twin, host) = (MemoryCluster::new(), Arc::new(StillHost));
    let message = enqueue(&twin, "s@else.test", &["a@x.test"], 1, b"A: 1\r\n\r\n").await;
    let admin = RequestHandler {
        sieve: sieve_store(&twin),
        directory: Arc::new(twin.clone()),
        mailstore: Arc::new(twin.clone()),
        tables: Arc::new(twin.clone()),
        queue: Arc::new(Half(twin.clone())),
        display_names: Arc::default(),
        dkim_lock: Arc::default(),
        drafts: Arc::default(),
        hashing: BlockingPool::new(1, 1),
        bayes: mailrook_bayes::JunkClassifier::new(Arc::new(twin)),
        host,
    };
    let list = AdminRequest::QueueList { filter: QueueFilter::default(), after: None, limit: None };
    let Ok(AdminReply::QueuePage(page)) = admin.handle(list).await else {
        panic!("no page");
    };
    assert_eq!(page.queued.len(), 1);
    assert_eq!((page.unreached[0].shard, page.next), (Some(2), None));
    let summaries = ShardQueueSummaries::of_all(&*admin.queue).await;
    assert_eq!((summaries.shards.len(), summaries.unreached.len()), (1, 1));

    let mut jobs = vec![format!("{message}.0").try_into().unwrap()];
    jobs.push("2-1.0".to_owned().try_into().unwrap());
    let change = mailrook_admin_api::QueueAction::Hold;
    let changed = admin
        .handle(AdminRequest::QueueChange {
            jobs,
            change,
            recipient: None,
            to: None,
            individual: false,
        })
        .await;
    let Ok(AdminReply::QueueChanged { changed_jobs: 1, unreached, .. }) = changed else {
        panic!("{changed:?}");
    };
    assert_eq!(unreached[0].shard, Some(2));
}

impl MailQueue for Half {
    fn shards(&self) -> StoreFuture<'_, Vec<ShardId>> {
        async { Ok(vec![AWAY, ShardId(1)]) }.boxed()
    }

    fn queue_command(&self, shard: ShardId, command: QueueCommand) -> StoreFuture<'_, QueueReply> {
        match shard {
            AWAY => Half::away(),
            _ => self.0.queue_command(shard, command),
        }
    }

    fn queue_query(&self, shard: ShardId, query: QueueQuery) -> StoreFuture<'_, QueueAnswer> {
        match shard {
            AWAY => Half::away(),
            _ => self.0.queue_query(shard, query),
        }
    }

    fn enqueue(
        &self,
        _: OutgoingMessage,
        _: Option<DeduplicationKey>,
        _: Option<JobClaimRequest>,
    ) -> StoreFuture<'_, EnqueueReceipt> {
        Half::away()
    }

    fn enqueue_transmission(
        &self,
        _: OutgoingMessage,
        _: Transmission,
        _: Option<JobClaimRequest>,
    ) -> StoreFuture<'_, EnqueueReceipt> {
        Half::away()
    }

    fn confirm_enqueue_acks(&self, _: Vec<EnqueueAckConfirmation>) -> StoreFuture<'_, ()> {
        Half::away()
    }

    fn report_jobs(
        &self,
        _: ShardId,
        _: Vec<JobReportWithDsn>,
    ) -> StoreFuture<'_, Vec<JobReportOutcome>> {
        Half::away()
    }

    fn read_body_chunks(
        &self,
        _: ShardId,
        _: BlobHash,
        _: u32,
        _: u32,
    ) -> StoreFuture<'_, Option<Vec<BodyChunk>>> {
        Half::away()
    }
}

#[tokio::test]
async fn removal_that_would_release_queued_mail_needs_a_hold_first() {
    let of_domain = json!({"command": "domain-remove", "domain": "example.test"});
    let of_account = json!({"command": "account-remove", "address": "one@example.test"});
    for (from, to, removal, advice) in [
        ("a@x.test", "b@example.test", &of_domain, "--recipient"),
        ("b@example.test", "a@x.test", &of_domain, "--sender"),
        ("one@example.test", "a@x.test", &of_account, "--account"),
    ] {
        let server = start();
        let add = json!({"command": "domain-add", "domain": "example.test", "without_keys": true});
        server.ask(add).await;
        if *removal == of_account {
            let add = json!({"command": "account-add", "address": from, "password": null});
            server.ask(add).await;
        }
        let suspend =
            json!({"command": "hosting", "operation": "suspend", "domain": "example.test"});
        server.ask(suspend).await;
        enqueue(&server.twin, "c@y.test", &["d@x.test"], 0, b"A: 1\r\n\r\n").await;
        let id = enqueue(&server.twin, from, &[to], 0, b"B: 1\r\n\r\n").await;
        let said = server.ask(removal.clone()).await;
        assert!(said["refused"].to_string().contains(advice), "{said}");

        let hold =
            json!({"command": "queue-change", "jobs": [format!("{id}.0")], "change": "hold"});
        server.ask(hold).await;
        let said = server.ask(removal.clone()).await;
        match *removal == of_account {
            true => assert_eq!(said["account"]["user"], from, "{said}"),
            false => assert_eq!(said["done"], true, "{said}"),
        }
    }
}
