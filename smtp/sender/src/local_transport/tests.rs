//! Tests of local mailboxes.

use std::time::Duration;

use bytes::Bytes;
use mailrook_store_api::{
    MailstoreCalls, OutgoingMessage,
    meta::{MetaCommand, MetaReply, NewAccount},
    shard::{
        JobClaimRequest, MailboxRef, MessageProvenance, NewDeliveryJob, account_operation,
        shard_query,
    },
};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, MailboxName, ReversePath, ShardId, StoreClientId};
use tokio::time::{Instant, sleep};

use super::*;
use crate::{
    DeliveryDiagnostic, JobLease, QueueRunner, QueueRunnerSettings, QueuedBodyReader,
    RetrySchedule,
    testing::{address, domain, envelope, errand_of, recipient, settings},
};

const SHARD: ShardId = ShardId(1);

async fn twin() -> MemoryCluster {
    let twin = MemoryCluster::new();
    let account = |name: &str, quota| {
        MetaCommand::AddAccount(NewAccount {
            address: address(name),
            credential: None,
            quota_storage_bytes: quota,
            quota_messages: None,
        })
    };
    let alias = |name: &str, targets: &[&str]| MetaCommand::AddAlias {
        address: address(name),
        targets: targets.iter().map(|target| address(target)).collect(),
    };
    for command in [
        MetaCommand::AddDomain(domain("example.test")),
        account("sender@example.test", None),
        account("user@example.test", None),
        account("small@example.test", Some(10)),
        alias("both@example.test", &["sender@example.test", "user@example.test"]),
    ] {
        let reply = twin.command(command).await.unwrap();
        assert!(!matches!(reply, MetaReply::Refused(_)), "{reply:?}");
    }
    twin
}

/// Number of messages in an account's INBOX.
async fn messages(twin: &MemoryCluster, name: &str) -> u64 {
    let account = twin.account_by_address(&address(name)).await;
    let account = account.unwrap().unwrap().id;
    let status = shard_query::status(account, MailboxRef::Name(MailboxName::inbox()));
    let status = twin.read_account(account, status).await;
    status.unwrap().unwrap().messages
}

fn mail(to: &[&str]) -> OutgoingMessage {
    let mut envelope = envelope();
    envelope.received = Timestamp::now();
    envelope.expires = Timestamp::now().saturating_add(Duration::from_secs(86_400));
    let job = NewDeliveryJob {
        destination: domain("example.test"),
        recipients: to.iter().map(|text| recipient(text)).collect(),
        due: None,
        hold: None,
    };
    OutgoingMessage {
        envelope,
        message: Arc::new(PreparedMessage::new(b"Subject: x\r\n\r\ntext\r\n").unwrap()),
        jobs: vec![job],
    }
}

fn runner(twin: &MemoryCluster) -> QueueRunner {
    let store = Arc::new(twin.clone());
    runner_of(twin, LocalTransport::new(Arc::clone(&store) as _, store))
}

fn runner_of(twin: &MemoryCluster, transport: LocalTransport) -> QueueRunner {
    let settings = QueueRunnerSettings {
        retry_schedule: RetrySchedule::new(vec![Duration::from_secs(1)]).unwrap(),
        ..settings()
    };
    let store = Arc::new(twin.clone());
    QueueRunner::start(store, Arc::new(transport), StoreClientId(100), settings)
}

/// Waits until the queue has only this many jobs, all of them held.
async fn until_only_held(twin: &MemoryCluster, held: u64) {
    for _ in 0..500 {
        let summary = twin.summary(SHARD).await.unwrap();
        if (summary.jobs, summary.held) == (held, held) {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
    panic!("the queue never has only {held} held jobs");
}

async fn until_jobs(twin: &MemoryCluster, jobs: u64) {
    for _ in 0..500 {
        if twin.summary(SHARD).await.is_ok_and(|summary| summary.jobs == jobs) {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
    panic!("the queue never has {jobs} jobs");
}

#[tokio::test]
async fn each_mailbox_gets_one_copy() {
    let twin = twin().await;
    let to = ["both@example.test", "user@example.test"];
    twin.enqueue(mail(&to), None, None).await.unwrap();
    let _runner = runner(&twin);
    until_jobs(&twin, 0).await;
    for name in ["sender@example.test", "user@example.test"] {
        assert_eq!(messages(&twin, name).await, 1, "{name}");
    }
}

#[tokio::test]
async fn queued_spam_gets_a_new_junk_after_that_was_moved_to_the_trash() {
    let twin = twin().await;
    let account = twin.account_by_address(&address("user@example.test")).await;
    let account = account.unwrap().unwrap().id;
    let name = |text| MailboxName::parse(text).unwrap();
    let mut sequence = twin.open_operation_sequence().await.unwrap();
    let delete = account_operation::rename_mailbox(name("Junk"), name("Trash/Junk"));
    twin.write_account(&mut sequence, account, delete).await.unwrap().unwrap();
    let mut spam = mail(&["user@example.test"]);
    let provenance = MessageProvenance { is_junk: true, ..MessageProvenance::default() };
    spam.envelope.origin = QueuedMessageOrigin::Deferred(DeduplicationKey([7; 32]), provenance);
    twin.enqueue(spam, None, None).await.unwrap();
    let _runner = runner(&twin);
    until_jobs(&twin, 0).await;
    let junk =
        twin.read_account(account, shard_query::status(account, MailboxRef::Name(name("Junk"))));
    assert_eq!(junk.await.unwrap().map(|status| status.messages), Some(1));
}

#[tokio::test]
async fn what_cannot_be_is_reported_to_the_sender_and_what_may_be_later_waits() {
    let twin = twin().await;
    let to = ["nobody@example.test", "small@example.test", "user@example.test"];
    twin.enqueue(mail(&to), None, None).await.unwrap();
    let _runner = runner(&twin);
    for _ in 0..500 {
        if messages(&twin, "sender@example.test").await == 1 {
            break;
        }
        sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(messages(&twin, "sender@example.test").await, 1, "the report");
    until_jobs(&twin, 1).await;
    let (jobs, _) = twin.list_jobs(SHARD, None, None, 10).await.unwrap();
    let last = jobs[0].recipients[0].last_diagnostic.as_deref();
    assert_eq!(last, Some("the mailbox is full (4.2.2)"));
    assert_eq!(messages(&twin, "user@example.test").await, 1);
}

#[tokio::test]
async fn an_answer_that_was_lost_makes_no_second_copy() {
    let twin = twin().await;
    let request = JobClaimRequest {
        runner: StoreClientId(100),
        lease_ms: 60_000,
        limit: 1,
        per_destination_max: 1,
    };
    let mail = mail(&["user@example.test"]);
    let queued = twin.enqueue(mail, None, Some(request)).await.unwrap();
    let job = queued.claimed.unwrap().jobs.remove(0);
    let store = Arc::new(twin.clone());
    let attempt = DeliveryAttempt {
        shard: SHARD,
        body: QueuedBodyReader::new(Arc::clone(&store) as _, SHARD, &job),
        lease: Arc::new(JobLease::new(Instant::now())),
        job,
    };
    let transport = LocalTransport::new(Arc::clone(&store) as _, store as _);
    twin.set_loses_replies(true);
    let lost = transport.deliver(&attempt, None).await;
    assert!(matches!(&lost.results[..], [DeliveryResult::Deferred(_)]), "{lost:?}");
    twin.set_loses_replies(false);
    let again = transport.deliver(&attempt, None).await;
    assert!(matches!(&again.results[..], [DeliveryResult::Delivered { .. }]), "{again:?}");
    assert_eq!(messages(&twin, "user@example.test").await, 1);
}

#[tokio::test]
async fn a_stale_cache_bounces_nothing() {
    let twin = twin().await;
    let request = JobClaimRequest {
        runner: StoreClientId(100),
        lease_ms: 60_000,
        limit: 1,
        per_destination_max: 1,
    };
    let mail = mail(&["user@example.test", "nobody@example.test"]);
    let queued = twin.enqueue(mail, None, Some(request)).await.unwrap();
    let job = queued.claimed.unwrap().jobs.remove(0);
    let store = Arc::new(twin.clone());
    let cache = Arc::new(MemoryCluster::new());
    let transport = LocalTransport::new(Arc::clone(&store) as _, store as _)
        .with_cached_directory(Arc::clone(&cache) as _);
    // The cache lacks the domain, and then the account.
    for _ in 0..2 {
        let resolved = transport.resolve(&job).await;
        assert!(matches!(&resolved[..], [Ok(_), Err(DeliveryResult::Refused(_))]));
        let add = MetaCommand::AddDomain(domain("example.test"));
        cache.command(add).await.unwrap();
    }
    twin.set_reachable(false);
    let resolved = transport.resolve(&job).await;
    assert!(matches!(&resolved[0], Err(DeliveryResult::Deferred(_))));
}

#[tokio::test]
async fn postmaster_mail_waits_for_a_recipient() {
    let (twin, postmaster) = (twin().await, "postmaster@example.test");
    let remove = MetaCommand::RemoveAccount(address("sender@example.test"));
    twin.command(remove).await.unwrap();
    let request = JobClaimRequest {
        runner: StoreClientId(100),
        lease_ms: 60_000,
        limit: 1,
        per_destination_max: 1,
    };
    let queued = twin.enqueue(mail(&[postmaster]), None, Some(request)).await;
    let job = queued.unwrap().claimed.unwrap().jobs.remove(0);
    let store = Arc::new(twin.clone());
    let transport = LocalTransport::new(Arc::clone(&store) as _, store as _);
    let resolved = transport.resolve(&job).await;
    assert!(matches!(&resolved[0], Err(DeliveryResult::Deferred(_))));
    let add = MetaCommand::AddAlias {
        address: address(postmaster),
        targets: vec![address("user@example.test")],
    };
    twin.command(add).await.unwrap();
    assert!(transport.resolve(&job).await[0].is_ok());
}

#[tokio::test]
async fn domains_of_ours_are_known() {
    let twin = twin().await;
    let store = Arc::new(twin.clone());
    let transport = LocalTransport::new(Arc::clone(&store) as _, store as _);
    assert!(transport.is_local_domain(&domain("example.test")).await.unwrap());
    assert!(!transport.is_local_domain(&domain("elsewhere.test")).await.unwrap());
    twin.set_reachable(false);
    assert!(transport.is_local_domain(&domain("example.test")).await.is_err());
}

/// Transport without a connection to other systems.
struct Here(LocalTransport);

impl MailTransport for Here {
    fn open<'a>(
        &'a self,
        destination: &'a Domain,
    ) -> BoxFuture<'a, Result<Box<dyn TransportConnection>, UnreachableDestination>> {
        match destination.as_str() {
            "example.test" => self.0.open(destination),
            _ => async {
                Err(UnreachableDestination::Temporary(DeliveryDiagnostic::local("4.4.1", "no way")))
            }
            .boxed(),
        }
    }
}

/// Transport that also forwards mail.
fn courier_of(twin: &MemoryCluster) -> LocalTransport {
    let store = Arc::new(twin.clone());
    let srs = SrsRewriter::new(Arc::clone(&store) as _, Arc::clone(&store) as _);
    LocalTransport::new(Arc::clone(&store) as _, Arc::clone(&store) as _)
        .with_forwarding(store, Arc::new(srs))
}

/// Message for a user whose shard could not be reached, and the same transmission as it is delivered directly.
async fn transmitted(twin: &MemoryCluster) -> (OutgoingMessage, DeliveryRequest) {
    let mut mail = mail(&["user@example.test"]);
    // The key is for the received message, whatever a filter has changed.
    let key = DeduplicationKey([7; 32]);
    mail.envelope.origin = QueuedMessageOrigin::Inbound(key);
    let account = twin.account_by_address(&address("user@example.test")).await;
    let delivery = DeliveryRequest {
        message: Arc::clone(&mail.message),
        received: mail.envelope.received,
        key: Some(key),
        begun: None,
        recipients: vec![MailboxRecipient {
            account: account.unwrap().unwrap().id,
            mailbox: None,
            instead_of: None,
            prefix: Bytes::new(),
            flags: Flags::default(),
        }],
        confirmed_acks: Vec::new(),
    };
    (mail, delivery)
}

#[tokio::test]
async fn what_a_shard_had_after_all_is_there_once_and_then_forgotten() {
    let twin = twin().await;
    let (mail, transmission) = transmitted(&twin).await;
    // The shard had it, and the front end did not receive the answer.
    let mut lane = twin.open_operation_sequence().await.unwrap();
    twin.deliver(&mut lane, transmission.clone()).await.unwrap();
    twin.enqueue(mail, None, None).await.unwrap();
    let _runner = runner(&twin);
    until_jobs(&twin, 0).await;
    assert_eq!(messages(&twin, "user@example.test").await, 1);
    // Sent again on purpose it is a new message, as soon as the queue's delivery is confirmed.
    let deadline = Instant::now() + Duration::from_secs(20);
    while messages(&twin, "user@example.test").await == 1 {
        assert!(Instant::now() < deadline, "it stays a repetition");
        twin.deliver(&mut lane, transmission.clone()).await.unwrap();
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn what_came_from_the_queue_is_known_until_its_client_has_heard() {
    let twin = twin().await;
    let (mail, transmission) = transmitted(&twin).await;
    let queued = twin.enqueue(mail, transmission.key, None).await.unwrap();
    let _runner = runner_of(&twin, courier_of(&twin));
    until_jobs(&twin, 0).await;
    // The `250` was lost: the message comes again, and now the shard can be reached.
    sleep(Duration::from_secs(10)).await;
    let mut lane = twin.open_operation_sequence().await.unwrap();
    twin.deliver(&mut lane, transmission.clone()).await.unwrap();
    assert_eq!(messages(&twin, "user@example.test").await, 1);
    // This time the client receives it, and sends the next one on purpose.
    MailQueue::confirm_enqueue_acks(&twin, queued.confirmations).await.unwrap();
    sleep(Duration::from_secs(1 << delivery_confirmation::ACKNOWLEDGEMENT_CHECKS)).await;
    twin.deliver(&mut lane, transmission).await.unwrap();
    assert_eq!(messages(&twin, "user@example.test").await, 2);
}

/// The message may have a forged author, whom we would authenticate.
#[tokio::test]
async fn what_a_stranger_sent_to_an_account_does_not_go_on_from_a_forward() {
    let twin = twin().await;
    let alias = MetaCommand::AddAlias {
        address: address("gone@example.test"),
        targets: vec![address("x@remote.test")],
    };
    twin.command(alias).await.unwrap();
    let account = twin.account_by_address(&address("sender@example.test")).await;
    let account = account.unwrap().map(|account| account.id);
    let transport = courier_of(&twin);
    for (by, goes_on) in [(None, false), (account, true)] {
        let mut envelope = envelope();
        envelope.origin = QueuedMessageOrigin::Inbound(DeduplicationKey([7; 32]));
        envelope.account = by;
        let attempt = errand_of(envelope, b"Subject: x\r\n\r\n", &["gone@example.test"]);
        let results = transport.deliver(&attempt.await, None).await;
        match &results.results[..] {
            [DeliveryResult::Delivered { .. }] if goes_on => {}
            [DeliveryResult::Refused(status)] if !goes_on => assert_eq!(status.status, "5.1.6"),
            other => panic!("{by:?}: {other:?}"),
        }
        assert_eq!(twin.summary(SHARD).await.unwrap().jobs, u64::from(goes_on));
    }
}

#[tokio::test]
async fn script_cannot_reach_a_remote_host_through_an_srs_address() {
    let twin = twin().await;
    let transport = courier_of(&twin);
    let srs = &transport.forwarder.as_ref().unwrap().srs;
    let (sender, local) = (ReversePath::Address(address("a@remote.test")), domain("example.test"));
    let ours = srs.reverse_path(&sender, &local, Timestamp::now()).await;
    let ReversePath::Address(ours) = ours.unwrap() else {
        panic!("the sender was not rewritten");
    };
    let ours = ours.to_string();
    let redirect = QueuedMessageOrigin::LocalRedirect(MessageProvenance::default());
    for origin in [redirect, QueuedMessageOrigin::Automatic] {
        let mut envelope = envelope();
        envelope.origin = origin;
        envelope.reverse_path = ReversePath::Address(address("user@example.test"));
        let attempt = errand_of(envelope, b"Subject: x\r\n\r\n", &[ours.as_str()]).await;
        match &transport.deliver(&attempt, None).await.results[..] {
            [DeliveryResult::Refused(status)] => assert_eq!(status.status, "5.1.1"),
            other => panic!("{origin:?}: {other:?}"),
        }
    }
    assert_eq!(twin.summary(SHARD).await.unwrap().jobs, 0);
}

#[tokio::test]
async fn a_report_about_forwarded_mail_goes_on_to_its_sender() {
    let twin = twin().await;
    let transport = courier_of(&twin);
    let srs = &transport.forwarder.as_ref().unwrap().srs;
    let sender = ReversePath::Address(address("a@remote.test"));
    let ours = srs.reverse_path(&sender, &domain("example.test"), Timestamp::now()).await;
    let ReversePath::Address(ours) = ours.unwrap() else {
        panic!("somebody became nobody");
    };
    let mut report = mail(&[&ours.to_string()]);
    report.envelope.reverse_path = ReversePath::Null;
    twin.enqueue(report, None, None).await.unwrap();
    let settings = QueueRunnerSettings {
        retry_schedule: RetrySchedule::new(vec![Duration::from_secs(600)]).unwrap(),
        ..settings()
    };
    let _runner = QueueRunner::start(
        Arc::new(twin.clone()),
        Arc::new(Here(transport)),
        StoreClientId(100),
        settings,
    );
    // Mail for other systems waits.
    for _ in 0..500 {
        let (jobs, _) = twin.list_jobs(SHARD, None, None, 10).await.unwrap();
        if let [job] = jobs.as_slice()
            && job.destination == domain("remote.test")
        {
            assert_eq!(job.recipients[0].address, address("a@remote.test"));
            assert_eq!(job.reverse_path, ReversePath::Null);
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
    panic!("the report does not go on");
}

#[tokio::test]
async fn a_bounce_for_root_reaches_the_administrator() {
    let twin = twin().await;
    for sender in ["root@example.test", "gone@example.test"] {
        let mut mail = mail(&["nobody@example.test"]);
        mail.envelope.reverse_path = ReversePath::Address(address(sender));
        twin.enqueue(mail, None, None).await.unwrap();
    }
    let store = Arc::new(twin.clone());
    let transport = LocalTransport::new(Arc::clone(&store) as _, store);
    let reader = Some(address("user@example.test"));
    let _runner = runner_of(&twin, transport.with_system_mail_to(reader));
    until_only_held(&twin, 1).await;
    assert_eq!(messages(&twin, "user@example.test").await, 1);
}

#[tokio::test]
async fn bounce_of_a_program_reaches_the_administrator() {
    let program = crate::program_account(7);
    // Ids are stored in the queue.
    assert_eq!(program, AccountId(0xffff_ffff_0000_0007));
    let (removed_user, device) = (AccountId(99), AccountId((1 << 63) | 7));
    for (sender, account, expected) in [
        ("deploy@example.test", program, 1),
        ("sender@example.test", program, 0),
        ("gone@example.test", removed_user, 0),
        ("gone@example.test", device, 0),
    ] {
        let twin = twin().await;
        let mut mail = mail(&["nobody@example.test"]);
        mail.envelope.reverse_path = ReversePath::Address(address(sender));
        mail.envelope.account = Some(account);
        twin.enqueue(mail, None, None).await.unwrap();
        let store = Arc::new(twin.clone());
        let transport = LocalTransport::new(Arc::clone(&store) as _, store);
        let reader = Some(address("user@example.test"));
        let _runner = runner_of(&twin, transport.with_system_mail_to(reader));
        until_only_held(&twin, u64::from(sender == "gone@example.test")).await;
        let received = messages(&twin, "user@example.test").await;
        assert_eq!(received, expected, "{sender} {account}");
    }
}

#[tokio::test]
async fn queued_mail_for_an_unknown_address_waits_while_its_domain_is_unfinished() {
    let store = Arc::new(twin().await);
    let transport = LocalTransport::new(Arc::clone(&store) as _, Arc::clone(&store) as _);
    let mut job = crate::testing::job(1);
    job.recipients[0].1 = recipient("new@example.test");
    let domains = [domain("example.test")];
    for is_unfinished in [true, false] {
        crate::mark_domains(&*store, &domains, is_unfinished).await.unwrap();
        let result = transport.resolve(&job).await.remove(0).err().unwrap();
        assert_eq!(matches!(result, DeliveryResult::Deferred(_)), is_unfinished, "{result:?}");
    }
}

#[tokio::test]
async fn filing_into_a_mailbox_that_has_just_gone_does_not_reach_the_inbox() {
    let (store, owner) = (Arc::new(twin().await), "user@example.test");
    let transport = LocalTransport::new(Arc::clone(&store) as _, Arc::clone(&store) as _);
    let attempt = errand_of(envelope(), b"Subject: x\r\n\r\n", &[owner]).await;
    let mut resolved = transport.resolve(&attempt.job).await.remove(0).unwrap();
    let mut target = resolved.accounts.remove(0);
    target.mailbox = Some(MailboxName::parse("Gone").unwrap());
    let (message, to) = (mail(&[]).message, recipient(owner));
    let result = transport.file(&attempt, &message, &to, &target).await;
    assert!(matches!(result, DeliveryResult::Deferred(_)), "{result:?}");
    assert_eq!(messages(&store, owner).await, 0);
}

#[tokio::test]
async fn scheduled_mail_is_dated_by_its_delivery() {
    let twin = twin().await;
    let mut scheduled = mail(&["user@example.test"]);
    let release = scheduled.envelope.received;
    scheduled.envelope.received.0 -= 86_400_000;
    scheduled.envelope.custody.is_scheduled = true;
    twin.enqueue(scheduled, None, None).await.unwrap();
    let _runner = runner(&twin);
    until_jobs(&twin, 0).await;
    let account = twin.account_by_address(&address("user@example.test")).await;
    let account = account.unwrap().unwrap().id;
    let store: &dyn Mailstore = &twin;
    let inbox = store.status(account, MailboxRef::Name(MailboxName::inbox()));
    let inbox = inbox.await.unwrap().unwrap().id;
    let none = mailrook_types::SystemFlags::NONE;
    let uids = store.uids_by_flags(account, inbox, None, (none, none)).await;
    let entries = store.index(account, inbox, uids.unwrap().unwrap(), 1).await;
    assert!(entries.unwrap().unwrap()[0].internal_date >= release);
}

#[tokio::test(start_paused = true)]
async fn group_is_held_only_for_its_failed_member() {
    let twin = twin().await;
    let [group, user, small] = ["team@example.test", "user@example.test", "small@example.test"];
    let targets = vec![address(user), address(small)];
    twin.command(MetaCommand::AddAlias { address: address(group), targets }).await.unwrap();
    let mut mail = mail(&[group]);
    mail.envelope.reverse_path = ReversePath::Null;
    mail.envelope.expires = Timestamp(0);
    twin.enqueue(mail, None, None).await.unwrap();
    let _runner = runner_of(&twin, courier_of(&twin));
    until_only_held(&twin, 1).await;
    let (jobs, _) = twin.list_jobs(SHARD, None, None, 10).await.unwrap();
    assert_eq!(jobs[0].recipients[0].address, address(small));
    assert_eq!(messages(&twin, user).await, 1);
}
