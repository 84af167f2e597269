//! Decisions for single recipients, and the review of held mail.

use mailrook_admin_api::QueuedJobName;
use mailrook_recovery_state::{AbandonedHistory, Fork};
use mailrook_sender::{HeldMailSweep, expiring_hold_problems, is_expiry_announced};
use mailrook_store_api::{
    MailQueue, StoreError,
    shard::{
        DeduplicationKey, DeliveryJobInfo, HoldOwner, HoldReason, JobHold, QueuedMessageOrigin,
    },
};
use mailrook_types::{ReversePath, ShardId, Timestamp};

use super::{
    lifecycle::{done, held_for_bob, server_with_users},
    *,
};

const SHARD: ShardId = ShardId(1);
const DAY_MS: i64 = 86_400_000;

impl RequestHandler {
    /// Reviews the held mail, as the leader's job does.
    pub(super) async fn review_held_mail(
        &self,
        now: Timestamp,
        bytes_max: u64,
    ) -> Result<(), StoreError> {
        let (queue, directory) = (Arc::clone(&self.queue), Arc::clone(&self.directory));
        let sweep = HeldMailSweep { queue, directory, tracer: self.host.tracer(), bytes_max };
        Box::pin(sweep.review(&self.host.reporter(), now)).await
    }
}

async fn queued(server: &Server) -> Vec<DeliveryJobInfo> {
    server.twin.list_jobs(SHARD, None, None, 100).await.unwrap().0
}

/// Lists the queued recipients, each with a `!` if it is held.
async fn recipients(server: &Server) -> String {
    let mut all = Vec::new();
    for job in queued(server).await {
        let mark = if job.hold.is_some() { "!" } else { "" };
        all.extend(job.recipients.iter().map(|to| format!("{}{mark}", to.address)));
    }
    all.join(" ")
}

/// Holds a stranger's message for Bob and Ann, in one job.
async fn hold(server: &Server, reason: HoldReason, since: Timestamp) -> QueuedJobName {
    let mut mail = held_for_bob(server, Duration::from_secs(86_400)).await;
    mail.envelope.reverse_path = ReversePath::Address(Address::parse("s@far.test").unwrap());
    mail.envelope.origin = QueuedMessageOrigin::Inbound(DeduplicationKey([1; 32]));
    let job = &mut mail.jobs[0];
    let mut ann = job.recipients[0].clone();
    (ann.address, ann.target) = (Address::parse("ann@a.test").unwrap(), None);
    job.recipients.push(ann);
    job.hold =
        Some(JobHold { reason, owner: HoldOwner::Site, detail: "hook scanner".to_owned(), since });
    server.twin.enqueue(mail, None, None).await.unwrap();
    let id = queued(server).await.last().unwrap().id;
    QueuedJobName { shard: SHARD, id }
}

/// Reviews twice, as two nodes might. Returns the numbers of held jobs, digests and warnings.
async fn review(server: &Server, start: Timestamp, day: i64) -> [usize; 3] {
    for _ in 0..2 {
        let now = Timestamp(start.0 + day * DAY_MS);
        server.handler.review_held_mail(now, u64::MAX).await.unwrap();
    }
    let held = queued(server).await.iter().filter(|job| job.hold.is_some()).count();
    let digests = recipients(server).await.matches("postmaster@a.test").count();
    [held, digests, expiring_hold_problems(&server.twin).await.len()]
}

#[tokio::test]
async fn change_reaches_only_the_named_recipient() {
    for (change, to, left) in [
        ("release", None, "bob@a.test! ann@a.test"),
        ("delete", None, "bob@a.test!"),
        ("bounce", None, "bob@a.test! s@far.test"),
        ("redirect", Some("new@far.test"), "bob@a.test! new@far.test!"),
    ] {
        let server = server_with_users().await;
        let job = hold(&server, HoldReason::Rule, Timestamp::now()).await;
        let request = json!({"command": "queue-change", "jobs": [job], "change": change,
                             "recipient": "Ann@a.test", "to": to});
        assert_eq!(done(&server, request).await["changed_jobs"], 1);
        assert_eq!(recipients(&server).await, left);
    }
}

#[tokio::test]
async fn redirect_checks_both_addresses_and_rewrites_a_remote_sender() {
    let server = server_with_users().await;
    let job = hold(&server, HoldReason::Undeliverable, Timestamp::now()).await;
    for (recipient, to, text) in [
        (None, "new@far.test", "has 2 recipients"),
        (Some("ann@a.test"), "typo@a.test", "no account or alias"),
        (Some("ann@a.test"), "new@far.test", r#""changed_jobs":1"#),
    ] {
        let request = json!({"command": "queue-change", "jobs": [job], "change": "redirect",
                             "recipient": recipient, "to": to});
        let reply = server.ask(request).await.to_string();
        assert!(reply.contains(text), "{reply}");
    }
    assert_eq!(recipients(&server).await, "bob@a.test! new@far.test");
    let sender = queued(&server).await.remove(1).reverse_path;
    assert!(matches!(sender, ReversePath::Address(srs) if srs.domain.as_str() == "a.test"));
}

#[tokio::test]
async fn digests_pause_while_mail_awaits_a_vacant_postmaster() {
    let (server, start) = (server_with_users().await, Timestamp::now());
    done(&server, json!({"command": "account-remove", "address": "ann@a.test"})).await;
    hold(&server, HoldReason::Rule, start).await;
    let mut earlier = held_for_bob(&server, Duration::from_secs(86_400)).await;
    earlier.jobs[0].due = None;
    let to = &mut earlier.jobs[0].recipients[0];
    (to.address, to.target) = (Address::parse("postmaster@a.test").unwrap(), None);
    to.last_diagnostic =
        Some("postmaster@example.test has no recipient, and needs an alias (4.3.5)".to_owned());
    server.twin.enqueue(earlier, None, None).await.unwrap();
    for day in 0..3 {
        assert_eq!(review(&server, start, day).await, [1, 1, 0]);
    }
    let alias = json!({"command": "alias-add", "address": "postmaster@a.test",
                       "targets": ["bob@a.test"]});
    done(&server, alias).await;
    assert_eq!(review(&server, start, 3).await, [1, 2, 0]);
}

#[tokio::test]
async fn old_quarantine_expires_only_after_notice_and_unless_it_is_kept() {
    let (server, start) = (server_with_users().await, Timestamp::now());
    hold(&server, HoldReason::Rule, Timestamp(1)).await;
    hold(&server, HoldReason::Restore, Timestamp(1)).await;
    let kept = hold(&server, HoldReason::Rule, Timestamp(1)).await;
    done(&server, json!({"command": "queue-change", "jobs": [kept], "change": "hold"})).await;
    // From here on, the queued mail is old enough to be scanned in each review.
    let start = Timestamp(start.0 + 40 * DAY_MS);
    for day in 0..=31 {
        let expected = match day {
            0 => [3, 0, 0],
            1..=22 => [3, 1, 0],
            23..=29 => [3, day as usize - 21, 1],
            _ => [2, 8, 0],
        };
        assert_eq!(review(&server, start, day).await, expected, "day {day}");
    }
}

#[tokio::test]
async fn unmerged_history_stops_the_expiry_of_the_quarantine() {
    let (server, start) = (server_with_users().await, Timestamp::now());
    hold(&server, HoldReason::Rule, Timestamp(1)).await;
    let history = AbandonedHistory { end_ms: 1, forks: Default::default() };
    Fork::Backup(history).record(&server.twin).await.unwrap();
    for day in 40..=75 {
        assert_eq!(review(&server, start, day).await[0], 1, "day {day}");
    }
}

#[tokio::test]
async fn quarantine_outlasts_a_long_outage() {
    let (server, start) = (server_with_users().await, Timestamp::now());
    hold(&server, HoldReason::Rule, start).await;
    review(&server, start, 0).await;
    assert_eq!(review(&server, start, 1).await, [1, 1, 0]);
    assert_eq!(review(&server, start, 200).await, [1, 2, 1]);
}

#[tokio::test]
async fn undeliverable_mail_is_announced_before_it_expires() {
    let (server, start) = (server_with_users().await, Timestamp::now());
    let job = hold(&server, HoldReason::Undeliverable, start).await;
    server.handler.review_held_mail(start, 20_000).await.unwrap();
    let problems = expiring_hold_problems(&server.twin).await;
    assert!(problems[0].found.contains("expires early"));
    assert_eq!(review(&server, start, 1).await, [1, 1, 0]);
    assert_eq!(review(&server, start, 24).await, [1, 2, 1]);
    done(&server, json!({"command": "queue-change", "jobs": [job], "change": "delete"})).await;
    assert_eq!(review(&server, start, 24).await, [0, 2, 0]);
}

#[tokio::test]
async fn summary_groups_senders_by_account_and_without_verp() {
    let server = server_with_users().await;
    for (sender, account) in [
        ("news-1@a.test", Some(AccountId(1))),
        ("news-2@a.test", Some(AccountId(1))),
        ("shop+x=far.test@a.test", None),
        ("shop+y=far.test@a.test", None),
    ] {
        let mut mail = held_for_bob(&server, Duration::from_secs(60)).await;
        mail.envelope.reverse_path = ReversePath::Address(Address::parse(sender).unwrap());
        mail.envelope.account = account;
        server.twin.enqueue(mail, None, None).await.unwrap();
    }
    let summary = done(&server, json!({"command": "queue-summary"})).await;
    assert_eq!(summary["senders"]["distinct"], 2);
    assert_eq!(summary["senders"]["top"][1]["sender"], "shop@a.test");
}

#[tokio::test]
async fn undeliverable_mail_gets_a_week_of_notice_after_an_outage() {
    let (server, start) = (server_with_users().await, Timestamp::now());
    hold(&server, HoldReason::Undeliverable, start).await;
    review(&server, start, 0).await;
    for day in 100..=107 {
        let now = Timestamp(start.0 + day * DAY_MS);
        let may_expire = is_expiry_announced(&server.twin, now).await.unwrap();
        assert_eq!(may_expire, day == 107, "day {day}");
        assert_eq!(review(&server, start, day).await[2], 1);
    }
}

#[tokio::test(start_paused = true)]
async fn review_warns_while_another_shard_is_away() {
    let (server, start) = (server_with_users().await, Timestamp::now());
    hold(&server, HoldReason::Undeliverable, start).await;
    let mut handler = RequestHandler::clone(&server.handler);
    handler.queue = Arc::new(queue::Half(server.twin.clone()));
    let now = Timestamp(start.0 + 24 * DAY_MS);
    handler.review_held_mail(now, u64::MAX).await.unwrap();
    assert_eq!(expiring_hold_problems(&server.twin).await.len(), 1);
}

#[tokio::test]
async fn hold_is_individual_unless_the_account_is_on_hold() {
    let server = server_with_users().await;
    for is_individual in [true, false] {
        let mut mail = held_for_bob(&server, Duration::from_secs(60)).await;
        let (job, to) = (&mut mail.jobs[0], Address::parse("x@far.test").unwrap());
        mail.envelope.account = job.recipients[0].target.take().map(|bob| bob.account);
        mail.envelope.origin = QueuedMessageOrigin::Submission;
        (job.hold, job.due, job.destination) = (None, None, to.domain.clone());
        job.recipients[0].address = to;
        server.twin.enqueue(mail, None, None).await.unwrap();
        let id = queued(&server).await.pop().unwrap().id;
        let job = QueuedJobName { shard: SHARD, id };
        for request in [
            json!({"command": "queue-change", "jobs": [job], "change": "hold"}),
            json!({"command": "sending", "operation": "hold", "address": "bob@a.test"}),
        ] {
            done(&server, request).await;
        }
        let placed = queued(&server).await.pop().unwrap().hold.unwrap();
        assert_eq!(placed.detail.ends_with("(individual hold)"), is_individual);
        // A hold on the job itself makes the account's hold individual.
        let hold =
            json!({"command": "queue-change", "jobs": [job], "change": "hold", "individual": true});
        assert_eq!(done(&server, hold).await["changed_jobs"], u64::from(!is_individual));
        let placed = queued(&server).await.pop().unwrap().hold.unwrap();
        assert!(placed.detail.ends_with("(individual hold)"));
    }
}

#[tokio::test]
async fn list_and_summary_know_the_sites_delimiter() {
    let server = server_with_users().await;
    done(&server, json!({"command": "delimiter-set", "delimiters": "+-"})).await;
    for sender in ["ann-1@a.test", "ann-2@a.test", "no-reply@a.test"] {
        let mut mail = held_for_bob(&server, Duration::from_secs(60)).await;
        mail.envelope.reverse_path = ReversePath::Address(Address::parse(sender).unwrap());
        mail.envelope.account = None;
        mail.jobs[0].recipients[0].address = Address::parse("bob-news@a.test").unwrap();
        server.twin.enqueue(mail, None, None).await.unwrap();
    }
    let summary = done(&server, json!({"command": "queue-summary"})).await;
    assert_eq!(summary["senders"]["distinct"], 2);
    assert_eq!(summary["senders"]["top"][0]["sender"], "ann@a.test");
    let list = done(&server, json!({"command": "queue-list", "filter": {}})).await;
    assert_eq!(list["queued"][0]["recipients"][0]["address"], "bob-news@a.test");
}
