//! Three nodes against a provider that throttles, in paused time. Each job is a task that is
//! claimed by the nodes in turn.

use mailrook_config::MessageRate;
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, DeliveryJobId, QueuedMessageId, ShardId};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep},
};

use super::*;
use crate::{
    AttemptResults, DeliveryDiagnostic, DeliveryResult,
    fairness::SenderKey,
    testing::{domain, envelope, job},
};

const MINUTE: Duration = Duration::from_secs(60);

struct Site {
    /// Each node with its connections, to many domains of the provider.
    nodes: Vec<(TrafficShaper, Semaphore)>,
    store: MemoryCluster,
    route: OutboundRoute,
    /// Time of each transmission, and whether it was accepted.
    transmissions: Mutex<Vec<(Instant, bool)>>,
}

fn provider(source: Option<IpAddr>) -> Provider {
    Provider {
        name: "big.test".to_owned(),
        source,
        next_hop: String::new(),
        is_by_mx: true,
        relay: None,
    }
}

fn mail() -> MailTraits {
    MailTraits::of(&job(1))
}

async fn pause(lane: &Lane) {
    lane.pause(None, PauseScope::default(), &mail(), &throttled()).await;
}

async fn is_limited(lane: &Lane) -> bool {
    !lane.clearance().await.admits(&mail(), None)
}

fn throttled() -> DeliveryDiagnostic {
    DeliveryDiagnostic::from_remote("mx.big.test", "4.7.28", "421 4.7.28 slow down")
}

impl Site {
    fn new(rate: Option<&str>) -> Arc<Site> {
        let (store, start, began) = (MemoryCluster::new(), Timestamp::now(), Instant::now());
        let node = |_| {
            let mut shaper = TrafficShaper::new(Arc::new(store.clone()), MINUTE);
            shaper.clock = Arc::new(move || start.saturating_add(began.elapsed()));
            (shaper, Semaphore::new(200))
        };
        let nodes = (0..3).map(node).collect();
        let route = OutboundRoute {
            rate: rate.map(|rate| (MessageRate::parse(rate).unwrap(), "*".into())),
            ..OutboundRoute::default()
        };
        Arc::new(Site { nodes, store, route, transmissions: Mutex::default() })
    }

    fn lane(&self, node: usize) -> Arc<Lane> {
        self.nodes[node].0.lane(&provider(None), &self.route, 20)
    }

    /// The provider accepts 400 messages within 150 seconds.
    fn transmit(&self) -> DeliveryResult {
        let mut all = self.transmissions.lock();
        let oldest = all.iter().rev().filter(|one| one.1).nth(399);
        let accepts = oldest.is_none_or(|one| one.0.elapsed().as_secs() >= 150);
        all.push((Instant::now(), accepts));
        let status = DeliveryDiagnostic::local("2.0.0", "accepted");
        match accepts {
            true => DeliveryResult::Delivered { status, reports: false, is_final: false },
            false => DeliveryResult::Deferred(throttled()),
        }
    }

    async fn deliver(self: Arc<Site>, number: usize, account: Option<AccountId>) {
        let mut envelope = envelope();
        envelope.account = account;
        let message = QueuedMessageId(number as u64);
        let job = (ShardId(1), DeliveryJobId { message, number: 0 });
        let (mut node, mut turn) = (number % 3, None);
        loop {
            let (lane, (shaper, connections)) = (self.lane(node), &self.nodes[node]);
            let connection = connections.acquire().await.unwrap();
            let connection = (connection, lane.enter_window(20).await);
            let clearance = lane.clearance().await;
            if clearance.admits(&mail(), turn.take().as_ref()) {
                let results = AttemptResults::all(1, &self.transmit());
                sleep(Duration::from_millis(20)).await;
                lane.record(clearance.epoch(&mail()), &mail(), &results).await;
                if !replies::has_limit(&results) {
                    return;
                }
                drop(connection);
                sleep(MINUTE).await;
                continue;
            }
            drop(connection);
            match lane.wait_for_turn(SenderKey::of(&envelope), job, &mail()).await {
                Ok(granted) => turn = Some(granted),
                Err(postponed) => {
                    sleep(postponed.until.saturating_since((shaper.clock)())).await;
                    node = (node + 1) % 3;
                }
            }
        }
    }

    fn newsletter(self: &Arc<Site>, messages: usize) -> JoinSet<()> {
        (0..messages).map(|number| Arc::clone(self).deliver(number, None)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn throttled_newsletter_needs_few_extra_transmissions() {
    let (site, began) = (Site::new(None), Instant::now());
    site.newsletter(2_000).join_all().await;
    let transmissions = site.transmissions.lock().len();
    assert!((2_001..=2_100).contains(&transmissions), "{transmissions}");
    assert!(began.elapsed() < 40 * MINUTE, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn nodes_share_a_rate_and_personal_mail_goes_first() {
    for (rate, seconds) in [("1/s", 1), ("20/m", 3), ("2/m", 30)] {
        let (site, began) = (Site::new(Some(rate)), Instant::now());
        let interval = Duration::from_secs(seconds);
        let newsletter = site.newsletter(100);
        sleep(20 * interval).await;
        let submitted = Instant::now();
        Arc::clone(&site).deliver(100, Some(AccountId(7))).await;
        assert!(submitted.elapsed() < MINUTE / 3 + 2 * interval, "{rate}");
        newsletter.join_all().await;
        assert!(began.elapsed() < 150 * interval, "{rate}");
        for pair in site.transmissions.lock().windows(2) {
            assert!(pair[1].0 - pair[0].0 > interval * 9 / 10, "{rate}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pause_covers_all_nodes_but_one_source_address_until_a_probe() {
    let (site, began) = (Site::new(None), Instant::now());
    pause(&site.lane(0)).await;
    assert!(is_limited(&site.lane(1)).await);
    let shaper = &site.nodes[1].0;
    let other = shaper.lane(&provider("192.0.2.2".parse().ok()), &site.route, 20);
    assert!(!is_limited(&other).await);
    assert_eq!(shaper.paused().len(), 1);
    Arc::clone(&site).deliver(2, None).await;
    assert!(began.elapsed() >= MINUTE);
    shaper.refresh_paused().await;
    assert!(shaper.paused().is_empty());
    assert!(is_limited(&site.lane(1)).await);
    sleep(11 * MINUTE).await;
    assert!(!is_limited(&site.lane(1)).await);
}

#[tokio::test(start_paused = true)]
async fn healthy_delivery_stores_nothing_and_a_pause_needs_no_store() {
    let site = Site::new(None);
    site.newsletter(100).join_all().await;
    let scan = PROVIDERS.scan(&site.store, b"", 10).await.unwrap();
    assert!(scan.rows.is_empty() && scan.undecodable.is_empty());
    site.store.set_reachable(false);
    pause(&site.lane(0)).await;
    assert!(is_limited(&site.lane(0)).await);
}

#[tokio::test(start_paused = true)]
async fn retried_jobs_do_not_wait_for_a_cached_pause() {
    let (site, began) = (Site::new(None), Instant::now());
    pause(&site.lane(0)).await;
    for node in 1..3 {
        assert!(is_limited(&site.lane(node)).await);
    }
    let shaper = &site.nodes[2].0;
    let paused = shaper.providers.all().remove(0);
    let retry = |state: &mut ProviderState| state.retry((shaper.clock)());
    paused.row.update(retry).await;
    site.newsletter(12).join_all().await;
    assert!(began.elapsed() < MINUTE * 3 / 4, "{:?}", began.elapsed());
}

/// Row as release 0.4.0 reads and writes it.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct ReleasedState {
    throttle: Option<ReleasedThrottle>,
    backoffs: BTreeMap<String, (Timestamp, String)>,
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct ReleasedThrottle {
    since: Timestamp,
    ends: Timestamp,
    pauses: u32,
    next: Timestamp,
    level: u64,
    reply: String,
}

fn narrow(subject: scope::Subject) -> PauseScope {
    PauseScope { subject, destination: None }
}

#[tokio::test(start_paused = true)]
async fn release_0_4_0_shares_wide_pauses_and_sees_no_narrow_one() {
    let (site, key) = (Site::new(None), b"provider big.test ");
    let released: Table<ReleasedState> = Table::new(table_ids::TRAFFIC_SHAPING, Codec::JSON);
    let read = async || released.get(&site.store, key).await.unwrap().unwrap();
    let sender = narrow(scope::Subject::SenderDomain(domain("example.test")));
    site.lane(0).pause(None, sender, &mail(), &throttled()).await;
    assert!(read().await.throttle.is_none());
    pause(&site.lane(0)).await;
    assert_eq!(read().await.throttle.unwrap().pauses, 1);
    let rewrite = |state: Option<ReleasedState>| (Edit::Put(state.unwrap(), None), ());
    released.update(&site.store, key, rewrite).await.unwrap();
    assert!(is_limited(&site.lane(1)).await);
    assert!(site.nodes[1].0.paused()[0].scope.is_wide());
}

#[tokio::test(start_paused = true)]
async fn narrow_pauses_are_bounded_and_mailboxes_do_not_displace_a_sender_domain() {
    let site = Site::new(None);
    let sender = narrow(scope::Subject::SenderDomain(domain("example.test")));
    site.lane(0).pause(None, sender.clone(), &mail(), &throttled()).await;
    for number in 0..100 {
        let mailbox = narrow(scope::Subject::Mailbox(format!("{number}@remote.test")));
        site.lane(0).pause(None, mailbox, &mail(), &throttled()).await;
    }
    let paused = site.nodes[0].0.paused();
    assert_eq!((paused.len(), &paused[0].scope), (64, &sender));
    assert_eq!(paused[63].scope.to_string(), "delivery to 99@remote.test");
}

#[tokio::test(start_paused = true)]
async fn probe_that_a_backup_mx_accepts_does_not_resume_the_provider() {
    let site = Site::new(None);
    let lane = site.lane(0);
    pause(&lane).await;
    for (host, pauses) in [("mx.backup.test", 1), ("mx2.big.test", 0)] {
        let status = DeliveryDiagnostic::from_remote(host, "2.0.0", "250 ok");
        let accepted = DeliveryResult::Delivered { status, reports: false, is_final: false };
        let epoch = lane.clearance().await.epoch(&mail());
        lane.record(epoch, &mail(), &AttemptResults::all(1, &accepted)).await;
        assert_eq!(site.nodes[0].0.paused().len(), pauses, "{host}");
    }
}
