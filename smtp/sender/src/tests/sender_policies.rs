//! Holds and relay hosts by sender.

use std::{sync::Arc, time::Duration};

use mailrook_directory::domain_controls::DomainSuspension;
use mailrook_directory::former_addresses::FormerAddress;
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, MailQueue, OutgoingMessage, StoreFuture,
    meta::{MetaCommand, NewAccount, PolicyKey, PolicyKind, PolicySubject, meta_command},
    shard::{DeliveryJobAction, HoldOwner, HoldReason, JobHold, QueuedMessageOrigin},
};
use mailrook_test_wait::eventually;
use mailrook_types::{AccountId, ReversePath, Timestamp};
use tokio::sync::Semaphore;

use super::rig::{RemoteBehaviour, Rig, SHARD, TIMEOUT};
use crate::{
    HoldCause, HoldRecord, LimitOverrides, QueueRunner, QueueRunnerSettings, RelayCredentials,
    RelayTls, RelayedSender, ReleaseCheck, SenderPolicies, SenderRelay, SendingHold, SendingLimit,
    testing::{address, domain, settings},
};

struct Site {
    rig: Rig,
    ann: AccountId,
    bob: AccountId,
}

impl Site {
    async fn new() -> Site {
        let rig = Rig::new();
        let add_domain = MetaCommand::AddDomain(domain("example.test"));
        let added = AccountDirectory::command(&rig.store, add_domain);
        added.await.unwrap();
        let mut ids = Vec::new();
        for name in ["ann@example.test", "bob@example.test"] {
            let add = meta_command::add_account(NewAccount {
                address: address(name),
                credential: None,
                quota_storage_bytes: None,
                quota_messages: None,
            });
            ids.push(rig.store.write(add).await.unwrap().unwrap().id);
        }
        let (ann, bob) = (ids[0], ids[1]);
        Site { rig, ann, bob }
    }

    fn runner(&self, client: u64) -> QueueRunner {
        let store = Arc::new(self.rig.store.connect_process());
        let mut settings = QueueRunnerSettings {
            sender_policies: Some(SenderPolicies::new(store.clone(), store.clone(), store)),
            ..settings()
        };
        settings.outgoing.connections_per_destination = 1;
        self.rig.runner_with(client, settings).0
    }

    fn mail(&self, account: AccountId, sender: &str, to: &[&str]) -> OutgoingMessage {
        let mut mail = self.rig.mail(to);
        mail.envelope.account = Some(account);
        mail.envelope.reverse_path = ReversePath::Address(address(sender));
        mail
    }

    async fn enqueue(&self, mail: OutgoingMessage) {
        self.rig.store.enqueue(mail, None, None).await.unwrap();
    }

    async fn send_as_ann(&self, to: &[&str]) {
        let mail = self.mail(self.ann, "ann@example.test", to);
        self.enqueue(mail).await;
    }

    async fn change(&self, change: mailrook_store_api::meta::PolicyChange) {
        let changed = policies::change(&self.rig.store, vec![change]).await;
        changed.unwrap().unwrap();
    }

    async fn set_limit(&self, owner: PolicySubject, limit: SendingLimit, value: u64) {
        let mut limits = LimitOverrides::default();
        *limits.get_mut(limit) = Some(value);
        let key = PolicyKey::of(PolicyKind::SENDING_LIMITS, owner);
        self.change(policies::put(key, &limits)).await;
    }

    async fn set_relay(&self, sender: RelayedSender, user: &str) {
        let relay = SenderRelay {
            host: domain("relay.test"),
            port: 587,
            tls: RelayTls::Verified,
            login: Some(RelayCredentials { user: user.to_owned(), password: "s3cret".to_owned() }),
        };
        assert!(!format!("{relay:?}").contains("s3cret"));
        self.change(policies::put(sender.local_key(), &relay)).await;
    }

    async fn hold_of_ann(&self) -> Option<SendingHold> {
        let fetched = HoldRecord::fetch(&self.rig.store, self.ann).await;
        fetched.unwrap().0.hold
    }

    async fn set_record_of_ann(&self, record: HoldRecord) {
        let (_, version) = HoldRecord::fetch(&self.rig.store, self.ann).await.unwrap();
        self.change(record.replacing(self.ann, version)).await;
    }

    async fn until_only_held(&self, jobs: u64) {
        let is_reached = async || {
            let summary = self.rig.summary().await;
            let is_idle = summary.destinations.iter().all(|to| to.claimed == 0);
            (summary.jobs, summary.held, is_idle) == (jobs, jobs, true)
        };
        eventually(TIMEOUT, "only held jobs are left", is_reached).await;
    }

    async fn first_job_hold(&self) -> JobHold {
        let listed = self.rig.store.list_jobs(SHARD, None, None, 1).await;
        listed.unwrap().0.remove(0).hold.unwrap()
    }

    fn delivered(&self) -> Vec<String> {
        let mut delivered = self.rig.remotes.delivered();
        delivered.sort();
        delivered
    }
}

/// Waits for the next hour if it is about to begin, because the sending counters restart then.
async fn avoid_hour_boundary() {
    let seconds_left = 3_600 - Timestamp::now().since_epoch().as_secs() % 3_600;
    if seconds_left <= 15 {
        tokio::time::sleep(Duration::from_secs(seconds_left)).await;
    }
}

#[tokio::test]
async fn a_spike_holds_outbound_mail_and_a_release_lasts() {
    avoid_hour_boundary().await;
    let site = Site::new().await;
    let spike = SendingLimit::HoldRecipients;
    site.set_limit(PolicySubject::Site, spike, 2).await;
    let bob = PolicySubject::Account(site.bob);
    site.set_limit(bob, spike, 0).await;
    let mut scheduled = site.mail(site.ann, "ann@example.test", &["later@one.test"]);
    scheduled.jobs[0].due = Some(Timestamp::now().saturating_add(Duration::from_secs(3_600)));
    site.enqueue(scheduled).await;
    let _runner = site.runner(1);

    site.send_as_ann(&["a@one.test", "b@two.test", "c@three.test"]).await;
    site.until_only_held(4).await;
    assert_eq!(site.hold_of_ann().await.unwrap().cause, HoldCause::Spike);
    let hold = site.first_job_hold().await;
    assert_eq!((hold.reason, hold.owner), (HoldReason::SendingLimit, HoldOwner::Site));

    site.send_as_ann(&["bob@example.test", "d@one.test"]).await;
    let of_bob = ["x@one.test", "y@two.test", "z@three.test"];
    site.enqueue(site.mail(site.bob, "bob@example.test", &of_bob)).await;
    site.until_only_held(5).await;
    let expected = [&["bob@example.test"][..], &of_bob].concat();
    assert_eq!(site.delivered(), expected);

    site.set_record_of_ann(HoldRecord { hold: None, released_at: Some(Timestamp::now()) }).await;
    let store = &site.rig.store;
    let (jobs, _) = store.list_jobs(SHARD, None, None, 100).await.unwrap();
    let ids = jobs.iter().map(|job| job.id).collect();
    let released = store.change_jobs(SHARD, ids, DeliveryJobAction::Unhold);
    assert_eq!(released.await.unwrap(), 5);
    site.send_as_ann(&["e@one.test", "f@two.test"]).await;
    let is_sent = async || site.delivered().len() == 10;
    eventually(TIMEOUT, "released mail is sent", is_sent).await;
    assert_eq!(site.hold_of_ann().await, None);

    site.send_as_ann(&["g@one.test"]).await;
    site.until_only_held(2).await;
}

#[tokio::test]
async fn sending_limit_leaves_the_hold_of_a_domain_rule_in_place() {
    avoid_hour_boundary().await;
    let site = Site::new().await;
    site.set_limit(PolicySubject::Site, SendingLimit::HoldRecipients, 1).await;
    let by_rule = JobHold {
        reason: HoldReason::Rule,
        owner: HoldOwner::Domain(domain("example.test")),
        detail: "rule 1".to_owned(),
        since: Timestamp(1),
    };
    let mut mail = site.mail(site.ann, "ann@example.test", &["a@one.test", "b@two.test"]);
    mail.jobs[0].hold = Some(by_rule.clone());
    // Only the scan of the queue holds a job that is not due.
    mail.jobs[1].due = Some(Timestamp::now().saturating_add(Duration::from_secs(3_600)));
    site.enqueue(mail).await;
    let _runner = site.runner(1);
    site.send_as_ann(&["c@one.test", "d@two.test"]).await;
    site.until_only_held(4).await;
    assert_eq!(site.first_job_hold().await, by_rule);
}

#[tokio::test]
async fn scheduled_mail_of_a_disabled_account_and_mail_of_a_suspended_domain_are_deferred() {
    for (is_suspension, expected) in
        [(false, &["bob@example.test", "now@one.test"][..]), (true, &["bob@example.test"])]
    {
        let site = Site::new().await;
        let later = ["later@two.test", "all@example.test"];
        let mut scheduled = site.mail(site.ann, "ann@example.test", &later);
        scheduled.envelope.custody.is_scheduled = true;
        site.enqueue(scheduled).await;
        site.send_as_ann(&["bob@example.test", "now@one.test"]).await;
        if is_suspension {
            let key = DomainSuspension::key(&domain("example.test"));
            site.change(policies::put(key, &DomainSuspension::default())).await;
        } else {
            let (address, enabled) = (address("ann@example.test"), false);
            let disable = MetaCommand::SetEnabled { address, enabled };
            let disabled = AccountDirectory::command(&site.rig.store, disable);
            disabled.await.unwrap();
        }
        let _runner = site.runner(1);
        let is_settled = async || {
            let listed = site.rig.store.list_jobs(SHARD, None, None, 10).await;
            let jobs = listed.unwrap().0;
            jobs.len() + expected.len() == 4 && jobs.iter().all(|job| job.attempts > 0)
        };
        eventually(TIMEOUT, "the rest is deferred", is_settled).await;
        assert_eq!(site.delivered(), expected);
    }
}

#[tokio::test]
async fn mail_of_a_suspended_domain_stays_deferred_after_its_account_is_removed() {
    let site = Site::new().await;
    site.send_as_ann(&["sent@one.test"]).await;
    let mut forwarded = site.mail(site.ann, "eve@else.test", &["forwarded@two.test"]);
    forwarded.envelope.origin = QueuedMessageOrigin::Forward;
    forwarded.envelope.prefix = b"Delivered-To: ann@example.test\r\n".to_vec();
    site.enqueue(forwarded).await;
    let key = DomainSuspension::key(&domain("example.test"));
    site.change(policies::put(key, &DomainSuspension::default())).await;
    let remove = meta_command::remove_account(address("ann@example.test"));
    site.rig.store.write(remove).await.unwrap().unwrap();
    let _runner = site.runner(1);
    let is_settled = async || {
        let listed = site.rig.store.list_jobs(SHARD, None, None, 10).await;
        let jobs = listed.unwrap().0;
        jobs.iter().all(|job| job.recipients[0].last_diagnostic.is_some())
    };
    eventually(TIMEOUT, "each job has a result", is_settled).await;
    assert_eq!(site.delivered(), Vec::<String>::new());
    assert_eq!(site.rig.summary().await.jobs, 2);
}

#[tokio::test]
async fn queued_mail_of_programs_and_devices_is_deferred_by_a_suspension() {
    let site = Site::new().await;
    let program = crate::program_account(7);
    site.enqueue(site.mail(program, "shop@example.test", &["a@one.test"])).await;
    let mut of_device = site.mail(program, "scan@else.test", &["b@two.test"]);
    of_device.envelope.account = None;
    of_device.envelope.prefix = b"DKIM-Signature: v=1;\r\n\td=example.test; s=a\r\n".to_vec();
    site.enqueue(of_device).await;
    let key = DomainSuspension::key(&domain("example.test"));
    site.change(policies::put(key, &DomainSuspension::default())).await;
    let _runner = site.runner(1);
    let is_settled = async || {
        let listed = site.rig.store.list_jobs(SHARD, None, None, 10).await;
        let jobs = listed.unwrap().0;
        jobs.iter().all(|job| job.recipients[0].last_diagnostic.is_some())
    };
    eventually(TIMEOUT, "each job has a result", is_settled).await;
    assert_eq!(site.delivered(), Vec::<String>::new());
}

#[tokio::test]
async fn counts_of_all_front_ends_add_up() {
    avoid_hour_boundary().await;
    let site = Site::new().await;
    let owner = PolicySubject::Domain(domain("example.test"));
    site.set_limit(owner, SendingLimit::HoldRecipients, 3).await;
    for client in [1, 2] {
        assert_eq!(site.hold_of_ann().await, None);
        let runner = site.runner(client);
        site.send_as_ann(&["a@one.test", "b@two.test"]).await;
        site.rig.until_empty().await;
        runner.stop(Duration::from_secs(10)).await;
    }
    let is_held = async || site.hold_of_ann().await.is_some();
    eventually(TIMEOUT, "the account is held", is_held).await;
}

#[tokio::test]
async fn bounces_of_submitted_mail_cause_a_hold() {
    avoid_hour_boundary().await;
    let site = Site::new().await;
    site.set_limit(PolicySubject::Site, SendingLimit::HoldBounces, 1).await;
    let remotes = &site.rig.remotes;
    remotes.set_behaviour("one.test", RemoteBehaviour::Refuses);
    let _runner = site.runner(1);
    let mut forwarded = site.mail(site.ann, "ann@example.test", &["a@one.test", "b@one.test"]);
    forwarded.envelope.origin = QueuedMessageOrigin::Forward;
    site.enqueue(forwarded).await;
    site.send_as_ann(&["c@one.test"]).await;
    site.rig.until_empty().await;
    assert_eq!(site.hold_of_ann().await, None);

    site.send_as_ann(&["d@one.test"]).await;
    let is_held = async || site.hold_of_ann().await.is_some();
    eventually(TIMEOUT, "the account is held", is_held).await;
    let reason = site.hold_of_ann().await.unwrap().reason;
    assert_eq!(reason, "2 bounces within an hour (threshold 1)");
}

#[tokio::test]
async fn a_job_that_waits_for_a_connection_is_held_too() {
    let site = Site::new().await;
    let gate = Arc::new(Semaphore::new(0));
    let slow = RemoteBehaviour::RepliesLate(Arc::clone(&gate));
    site.rig.remotes.set_behaviour("one.test", slow);
    site.send_as_ann(&["a@one.test", "b@one.test"]).await;
    let _runner = site.runner(1);
    let is_sending = async || site.delivered().len() == 1;
    eventually(TIMEOUT, "the first job is sent", is_sending).await;
    let hold = SendingHold {
        cause: HoldCause::Manual,
        reason: String::new(),
        since: Timestamp::now(),
        domain: Some(domain("example.test")),
        administrator: Some("carol".to_owned()),
    };
    site.set_record_of_ann(HoldRecord { hold: Some(hold), released_at: None }).await;
    gate.add_permits(2);
    site.until_only_held(1).await;
    assert_eq!(site.delivered(), ["a@one.test"]);
    let hold = site.first_job_hold().await;
    let owner = HoldOwner::Domain(domain("example.test"));
    assert_eq!((hold.reason, hold.owner), (HoldReason::Administrator, owner));
    assert!(hold.detail.starts_with("carol"), "{}", hold.detail);
}

#[tokio::test]
async fn queued_mail_takes_the_most_specific_relay_host_and_login() {
    let site = Site::new().await;
    for (account, sender, to) in [
        (site.ann, "Shop+17@example.test", "a@one.test"),
        (site.ann, "ann@example.test", "b@one.test"),
        (site.bob, "bob@example.test", "c@one.test"),
        (site.bob, "bob@other.test", "d@one.test"),
        (site.ann, "ann@example.test", "e@example.test"),
        (site.bob, "shop@old.test", "f@one.test"),
        (site.bob, "bob@old.test", "g@one.test"),
    ] {
        site.enqueue(site.mail(account, sender, &[to])).await;
    }
    let (alias, primary) = (domain("old.test"), domain("example.test"));
    let add_alias = MetaCommand::AddDomainAlias { alias, primary };
    let added = AccountDirectory::command(&site.rig.store, add_alias);
    added.await.unwrap();
    let shop = RelayedSender::Address(address("shop@example.test"));
    site.set_relay(shop, "shop").await;
    site.set_relay(RelayedSender::Account(site.ann), "ann").await;
    site.set_relay(RelayedSender::Domain(domain("example.test")), "all").await;
    let _runner = site.runner(1);
    site.rig.until_empty().await;
    let expected = [
        "a@one.test as shop",
        "b@one.test as ann",
        "c@one.test as all",
        "d@one.test",
        "e@example.test",
        "f@one.test as shop",
        "g@one.test as all",
    ];
    assert_eq!(site.delivered(), expected);
}

#[tokio::test]
async fn a_failing_route_does_not_delay_the_others() {
    let site = Site::new().await;
    site.set_relay(RelayedSender::Account(site.ann), "broken").await;
    site.set_relay(RelayedSender::Account(site.bob), "bob").await;
    for route in ["broken", "one.test"] {
        let remotes = &site.rig.remotes;
        remotes.set_behaviour(route, RemoteBehaviour::Unreachable);
    }
    let _runner = site.runner(1);
    site.send_as_ann(&["a@one.test"]).await;
    site.rig.queue(&["direct@one.test"]).await;
    let have_failed = async || {
        let listed = site.rig.store.list_jobs(SHARD, None, None, 10).await;
        listed.unwrap().0.iter().all(|job| job.attempts == 1)
    };
    eventually(TIMEOUT, "both routes have failed", have_failed).await;
    assert_eq!(site.rig.summary().await.destinations[0].backoff_until, None);
    site.enqueue(site.mail(site.bob, "bob@example.test", &["b@one.test"])).await;
    let is_sent = async || site.delivered() == ["b@one.test as bob"];
    eventually(TIMEOUT, "the other login works", is_sent).await;
}

#[tokio::test]
async fn relay_host_follows_renames_until_the_address_is_reassigned() {
    let site = Site::new().await;
    let at = |local: &str| address(&format!("{local}@example.test"));
    let rename = async |account, from, to| {
        let (key, address) = (FormerAddress::key(account, &at(from)), at(from));
        site.change(policies::put(key, &FormerAddress { address })).await;
        let command = MetaCommand::RenameAccount { from: at(from), to: at(to) };
        AccountDirectory::command(&site.rig.store, command).await.unwrap();
    };
    let relay_of = async |local: &str| {
        let (sender, to) = (at(local).to_string(), format!("{local}@one.test"));
        site.enqueue(site.mail(site.ann, &sender, &[&to])).await;
        site.rig.until_empty().await;
        site.rig.remotes.delivered().pop().unwrap().replace(&to, "")
    };
    site.set_relay(RelayedSender::Domain(domain("example.test")), "domain").await;
    site.set_relay(RelayedSender::Address(at("ann")), "ann").await;
    site.set_relay(RelayedSender::Address(at("ann+shop")), "shop").await;
    let _runner = site.runner(1);
    rename(site.ann, "ann", "anna").await;
    rename(site.ann, "anna", "anne").await;
    for local in ["anne", "anne+other", "anna"] {
        assert_eq!(relay_of(local).await, " as ann", "{local}");
    }
    assert_eq!(relay_of("anne+shop").await, " as shop");
    assert_eq!(relay_of("bob").await, " as domain");
    site.set_relay(RelayedSender::Address(at("anna")), "anna").await;
    assert_eq!(relay_of("anne").await, " as anna");
    rename(site.bob, "bob", "anna").await;
    assert_eq!(relay_of("anne").await, " as ann");
}

#[tokio::test]
async fn replies_forwards_and_bounces_take_the_relay_host_of_the_account() {
    let site = Site::new().await;
    site.set_relay(RelayedSender::Domain(domain("example.test")), "gate").await;
    let mut reply = site.rig.mail(&["reply@one.test"]);
    reply.envelope.reverse_path = ReversePath::Null;
    reply.envelope.origin = QueuedMessageOrigin::Automatic;
    reply.envelope.custody.generated_by = Some(site.ann);
    site.enqueue(reply).await;
    let mut forward = site.mail(site.ann, "srs@other.test", &["forward@one.test"]);
    forward.envelope.origin = QueuedMessageOrigin::Forward;
    site.enqueue(forward).await;
    site.rig.remotes.set_behaviour("two.test", RemoteBehaviour::Refuses);
    site.enqueue(site.mail(site.ann, "bounce@one.test", &["nobody@two.test"])).await;
    let _runner = site.runner(1);
    site.rig.until_empty().await;
    let expected = ["bounce", "forward", "reply"].map(|name| format!("{name}@one.test as gate"));
    assert_eq!(site.delivered(), expected);
}

#[tokio::test(start_paused = true)]
async fn personal_mail_overtakes_a_newsletter_to_a_slow_host() {
    let site = Site::new().await;
    let gate = Arc::new(Semaphore::new(0));
    let slow = RemoteBehaviour::RepliesLate(Arc::clone(&gate));
    site.rig.remotes.set_behaviour("one.test", slow);
    for number in 0..120 {
        site.send_as_ann(&[&format!("reader{number}@one.test")]).await;
    }
    let runner = site.runner(1);
    eventually(TIMEOUT, "the newsletter begins", async || site.delivered().len() == 1).await;
    let mail = site.mail(site.bob, "bob@example.test", &["friend@one.test"]);
    let (claim, asked) = (runner.handle().claim_request_for(&mail), tokio::time::Instant::now());
    let queued = site.rig.store.enqueue(mail, None, claim).await.unwrap();
    assert!(runner.handle().accept_jobs(SHARD, queued.claimed.unwrap(), asked, None));
    tokio::time::sleep(Duration::from_millis(100)).await;
    gate.add_permits(2);
    eventually(TIMEOUT, "two more are sent", async || site.delivered().len() == 3).await;
    assert_eq!(site.delivered()[0], "friend@one.test");
}

/// Cancels the queue's first job.
struct Canceling(Arc<dyn MailQueue>);

impl ReleaseCheck for Canceling {
    fn release<'a>(&'a self, _: AccountId, _: &'a str) -> StoreFuture<'a, bool> {
        Box::pin(async move {
            let job = self.0.list_jobs(SHARD, None, None, 1).await?.0[0].id;
            let held = self.0.change_jobs(SHARD, vec![job], DeliveryJobAction::Hold);
            held.await.map(|_| false)
        })
    }
}

#[tokio::test]
async fn scheduled_mail_that_fails_the_release_check_is_not_sent() {
    let site = Site::new().await;
    let mut scheduled = site.mail(site.ann, "ann@example.test", &["later@two.test"]);
    scheduled.envelope.custody.is_scheduled = true;
    site.enqueue(scheduled).await;
    site.send_as_ann(&["now@one.test"]).await;
    let store = Arc::new(site.rig.store.connect_process());
    let policies = SenderPolicies::new(store.clone(), store.clone(), store.clone());
    policies.check_releases_with(Box::new(Canceling(store)));
    let settings = QueueRunnerSettings { sender_policies: Some(policies), ..settings() };
    let _runner = site.rig.runner_with(1, settings).0;
    site.until_only_held(1).await;
    assert_eq!(site.delivered(), ["now@one.test"]);
}
