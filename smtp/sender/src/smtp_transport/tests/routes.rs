//! Routes and traffic shaping, from the queue to the hosts.

use std::time::Duration;

use mailrook_smtp_proto::client::SmtpCredentials;
use mailrook_store_api::MailQueue;
use mailrook_test_wait::eventually;
use mailrook_types::{StoreClientId, Timestamp};

use super::*;
use crate::{
    QueueRunner, SenderPolicies, TrafficShaper, retry_providers, testing,
    tests::rig::{Rig, SHARD, TIMEOUT},
};

fn says(says: &[(&'static str, &'static str)]) -> Manners {
    Manners { says: says.to_vec(), ..Manners::default() }
}

fn start(world: &World, rig: &Rig, routes: &[&str]) -> (QueueRunner, Arc<TrafficShaper>) {
    let store = Arc::new(rig.store.connect_process());
    let shaper = Arc::new(TrafficShaper::new(store.clone(), Duration::from_secs(600)));
    let mut settings = testing::settings();
    settings.outgoing.route = testing::routes(routes);
    settings.shaper = Some(Arc::clone(&shaper));
    settings.sender_policies =
        Some(SenderPolicies::new(store.clone(), store.clone(), store.clone()));
    let runner = QueueRunner::start(store, Arc::new(world.courier()), StoreClientId(100), settings);
    (runner, shaper)
}

/// Queues a message, and waits until each job has a result. Returns the number of deferred jobs.
async fn attempt(rig: &Rig, to: &[&str]) -> u64 {
    rig.queue(to).await;
    let is_settled = async || {
        let listed = rig.store.list_jobs(SHARD, None, None, 100).await;
        listed.unwrap().0.iter().all(|job| job.attempts > 0)
    };
    eventually(TIMEOUT, "each job has a result", is_settled).await;
    rig.summary().await.jobs
}

#[tokio::test]
async fn throttling_pauses_all_domains_of_a_provider_but_a_full_mailbox_does_not() {
    let (mut world, rig) = (World::new().await, Rig::new());
    world.dns.add_records("hosted.test MX 10 mx2.remote.test\nelse.test A 127.0.0.2");
    world.host(1, says(&[(".", "421 4.7.28 unusual rate")])).await;
    world.host(2, says(&[("RCPT", "452 4.2.2 full")])).await;
    let (_runner, shaper) = start(&world, &rig, &[]);
    assert_eq!(attempt(&rig, &["full@hosted.test"]).await, 1);
    assert!(shaper.paused().is_empty());
    assert_eq!(attempt(&rig, &["a@remote.test"]).await, 2);
    assert_eq!(shaper.paused()[0].name, "remote.test");
    assert_eq!(attempt(&rig, &["b@remote.test", "c@hosted.test", "d@else.test"]).await, 4);
    assert_eq!(world.heard(&["."]), ["1 .", "2 ."]);
}

#[tokio::test]
async fn throttling_greeting_of_a_backup_mx_spares_the_provider_of_the_first() {
    let (mut world, rig) = (World::new().await, Rig::new());
    world.dns.add_records(
        "detour.test MX 10 mx3.remote.test
         detour.test MX 20 mx.backup.test
         mx.backup.test A 127.0.0.4",
    );
    world.host(1, Manners::default()).await;
    world.host(4, says(&[("hello", "421 4.7.0 Try again later")])).await;
    let (_runner, shaper) = start(&world, &rig, &[]);
    assert_eq!(attempt(&rig, &["a@detour.test"]).await, 1);
    let paused = shaper.paused().into_iter().map(|one| format!("{}: {}", one.name, one.scope));
    let expected = ["backup.test: delivery", "remote.test: delivery for detour.test"];
    assert_eq!(paused.collect::<Vec<_>>(), expected);
    assert_eq!(attempt(&rig, &["b@detour.test", "c@remote.test"]).await, 2);
    assert_eq!(world.heard(&["hello"]), ["4 hello", "1 hello"]);
}

/// Sends all mail through a relay host that requires a login.
async fn add_relay_host(world: &mut World, replies: &[(&'static str, &'static str)]) {
    let certificate = Some(world.certificate("smart.test"));
    world.host(7, Manners { certificate, offers: &["AUTH PLAIN"], ..says(replies) }).await;
    world.dns.add_records("smart.test A 127.0.0.7");
    let route = MailRoute {
        target: MailRouteTarget::Host(DnsName::parse("smart.test").unwrap()),
        port: world.port,
        tls: MailRouteTls::Verified { names: Vec::new() },
    };
    let login = SmtpCredentials { user: "us".to_owned(), password: "s3cret".to_owned().into() };
    let login = Some(login.into());
    world.settings.routes.default = Some(SmtpRoute { route, implicit_tls: false, login });
}

#[tokio::test]
async fn refused_login_is_reported_until_one_is_accepted() {
    let (mut world, rig) = (World::new().await, Rig::new());
    add_relay_host(&mut world, &[("AUTH", "535 5.7.8 wrong password"); 2]).await;
    let (_runner, shaper) = start(&world, &rig, &[]);
    assert_eq!(attempt(&rig, &["a@one.test"]).await, 1);
    let (relay, reply) = shaper.refused_logins().pop_first().unwrap();
    assert!(relay.starts_with("smart.test:") && reply == "535 5.7.8 wrong password");
    retry_providers(&rig.store).await.unwrap();
    assert_eq!(attempt(&rig, &["b@two.test"]).await, 2);
    let other_node = TrafficShaper::new(Arc::new(rig.store.connect_process()), Duration::ZERO);
    let provider = world.courier().provider(&domain("two.test"), &Default::default()).await;
    other_node.lane(&provider.unwrap(), &Default::default(), 1).clearance().await;
    assert_eq!(other_node.refused_logins().len(), 1);
    attempt(&rig, &["c@three.test"]).await;
    assert!(shaper.refused_logins().is_empty());
}

#[tokio::test]
async fn connections_that_a_relay_host_refuses_cost_no_attempt() {
    let (mut world, rig) = (World::new().await, Rig::new());
    let too_many = "432 4.3.2 Concurrent connections limit exceeded";
    let replies = [("hello", "421 4.7.0 Try again later"), ("AUTH", too_many), ("MAIL", too_many)];
    add_relay_host(&mut world, &replies).await;
    let (_runner, shaper) = start(&world, &rig, &[]);
    let to = ["a@1.test", "a@2.test", "a@3.test", "a@4.test", "a@5.test", "a@6.test"];
    assert_eq!(attempt(&rig, &to).await, 0);
    assert!(shaper.paused().is_empty() && shaper.refused_logins().is_empty());
    assert_eq!(world.heard(&["."]).len(), to.len());
}

#[tokio::test]
async fn spent_session_is_replaced() {
    let mut world = World::new().await;
    world.host(1, says(&[("MAIL", "250 ok"), ("MAIL", "451 4.7.1 too many messages")])).await;
    let mut connection = world.way().await.unwrap();
    for _ in 0..2 {
        let sent = send(&mut connection, "x\r\n", TransportRequirements::default()).await;
        assert_eq!(sent, "delivered by mx1.remote.test");
    }
    assert_eq!(world.heard(&["EHLO"]).len(), 2);
}

#[tokio::test]
async fn sender_route_sets_source_helo_concurrency_and_session_length() {
    let (mut world, rig) = (World::new().await, Rig::new());
    world.dns.add_records("hosted.test MX 10 mx1.remote.test");
    world.host(1, Manners::default()).await;
    let route = "sender = 'example.test'\nsource_addresses = ['127.0.0.9']\nhelo = 'own.test'\n\
                 connections = 1\nmessages_per_session = 1";
    let _node = start(&world, &rig, &[route]);
    assert_eq!(attempt(&rig, &["a@remote.test", "b@remote.test", "c@hosted.test"]).await, 0);
    assert_eq!(
        world.heard(&["from 127.0.0.9", "EHLO own.test", "."]),
        ["1 from 127.0.0.9", "1 EHLO own.test", "1 ."].repeat(3)
    );
}

#[tokio::test]
async fn mail_above_the_rate_is_postponed_until_its_turn() {
    let (mut world, rig) = (World::new().await, Rig::new());
    world.host(1, Manners::default()).await;
    let _node = start(&world, &rig, &["domain = 'remote.test'\nrate = '1/h'"]);
    assert_eq!(attempt(&rig, &["a@remote.test"]).await, 0);
    assert_eq!(attempt(&rig, &["b@remote.test"]).await, 1);
    let (jobs, _) = rig.store.list_jobs(SHARD, None, None, 1).await.unwrap();
    assert!(jobs[0].due.saturating_since(Timestamp::now()).as_secs() > 3_000);
}

#[tokio::test]
async fn expired_mail_waits_for_the_turn_of_its_last_attempt() {
    let (mut world, rig) = (World::new().await, Rig::new());
    world.host(1, Manners::default()).await;
    let (runner, _) = start(&world, &rig, &["domain = 'remote.test'\nrate = '1/h'"]);
    assert_eq!(attempt(&rig, &["a@remote.test"]).await, 0);
    let mut expired = rig.mail(&["b@remote.test"]);
    expired.envelope.expires = Timestamp::now();
    rig.store.enqueue(expired, None, None).await.unwrap();
    assert_eq!(attempt(&rig, &["c@remote.test"]).await, 2);
    let handle = runner.handle();
    for counter in [&handle.metrics().notices, &handle.metrics().deferred] {
        assert_eq!(counter.load(std::sync::atomic::Ordering::Relaxed), 0);
    }
}

#[tokio::test]
async fn next_hop_backs_off_although_routes_depend_on_the_sender() {
    let (mut world, rig) = (World::new().await, Rig::new());
    world.host(1, says(&[("hello", "421 4.3.2 down")])).await;
    let (runner, _) = start(&world, &rig, &["sender = 'other.test'\nhelo = 'other.test'"]);
    assert_eq!(attempt(&rig, &["a@remote.test"]).await, 1);
    assert_eq!(attempt(&rig, &["b@remote.test"]).await, 2);
    assert_eq!(world.heard(&["hello"]).len(), 1);
    assert_eq!(runner.handle().next_hops_in_backoff(), 1);
    retry_providers(&rig.store).await.unwrap();
    assert!(attempt(&rig, &["c@remote.test"]).await < 3);
}

#[tokio::test]
async fn mta_sts_policy_reaches_a_node_that_sees_no_record() {
    let rig = Rig::new();
    for has_record in [true, false] {
        let dns = Arc::new(mailrook_test_dns::FakeResolver::new());
        if has_record {
            let text = b"v=STSv1; id=1;".to_vec();
            dns.add("_mta-sts.remote.test", mailrook_dns::resolve::RecordData::Txt(text.into()));
        }
        let web = Published("version: STSv1\nmode: enforce\nmx: mx.test\nmax_age: 86400\n");
        let table = MtaStsPolicyTable(Arc::new(rig.store.connect_process()));
        let node = MtaStsPolicyCache::new(dns, Arc::new(web)).with_store(Arc::new(table));
        let found = node.look_up_policy(&DnsName::parse("remote.test").unwrap()).await;
        assert!(found.policy.is_some(), "{has_record}");
    }
}
