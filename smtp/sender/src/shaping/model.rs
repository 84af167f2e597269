//! Seeded model: three queue runners send bulk and personal mail to providers with limits, in paused
//! time. The queue follows the clock of the process, so the model runs in a child process.
//!
//! - Mail that no limit concerns waits at most a minute.
//! - Once a limit has been named, only transmissions in flight and one probe per pause run into it.
//! - All mail arrives once, after the limit has ended.

mod hosts;

use std::{env, process::Command, sync::Arc, time::Duration};

use mailrook_store_api::{MailQueue, OutgoingMessage, PreparedMessage, shard::NewDeliveryJob};
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{ReversePath, StoreClientId, Timestamp};
use tokio::time::{Instant, sleep, sleep_until};

use crate::{
    QueueRunner, TrafficShaper,
    testing::{address, envelope, recipient, settings},
    tests::rig::SHARD,
};
use hosts::{Limit, ModelTransport, Outside, RELAY, Refusal, Transmission};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// Time at which the limit ends: after the probes of two pauses.
const LIMIT_ENDS: Duration = Duration::from_secs(200);

/// Time for which transmissions may still begin after a limit was named: the age of a cached row.
const NEWS_DELAY: Duration = Duration::from_millis(1_200);

const NEWSLETTER: &str = "news@shop.test";
const BUSY: &str = "busy@icloud.com";

/// Name of the variable with the scenarios for the child process.
const SCENARIOS: &str = "MAILROOK_SHAPING_MODEL";

#[test]
fn pause_stays_with_the_provider_that_replied() {
    run_in_child("hotmail backup-mx orange google-relay");
}

#[test]
fn pause_stays_with_what_the_reply_names() {
    run_in_child("dkim comcast message-id mailbox");
}

#[test]
fn probes_rotate_among_recipient_domains() {
    run_in_child("rotation");
}

#[test]
fn relay_host_with_a_connection_limit_is_not_paused() {
    run_in_child("connections crowded-relay silent-relay");
}

fn run_in_child(scenarios: &str) {
    let (_, module) = module_path!().split_once("::").unwrap();
    let output = Command::new(env::current_exe().unwrap())
        .args([&format!("{module}::worker"), "--exact", "--ignored", "--nocapture"])
        .env(SCENARIOS, scenarios)
        .output()
        .unwrap();
    let [log, errors] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
    print!("{log}");
    assert!(output.status.success() && log.contains("1 passed"), "{errors}");
}

#[test]
#[ignore = "subprocess of the tests above"]
fn worker() {
    let mut failed = Vec::new();
    for name in env::var(SCENARIOS).expect("set by the tests above").split(' ') {
        let seeds = match (env::var_os("MAILROOK_LONG"), name) {
            (Some(_), _) => 24,
            (None, "connections") => 6,
            (None, _) => 1,
        };
        for seed in 0..seeds {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_time().start_paused(true).build().unwrap();
            let run = std::panic::AssertUnwindSafe(|| runtime.block_on(run(name, seed)));
            if std::panic::catch_unwind(run).is_err() {
                failed.push(format!("{name}, seed {seed}"));
            }
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}

async fn run(name: &str, seed: u64) {
    print!("{name}, seed {seed}: ");
    match name {
        "connections" => connections(seed).await,
        "rotation" => rotation(seed).await,
        "crowded-relay" => unusable_relay(seed, Refusal::Always, 30).await,
        "silent-relay" => unusable_relay(seed, Refusal::Silence, 120).await,
        _ => limit_beside_personal_mail(name, seed).await,
    }
}

/// Returns a limit, the recipients of the bulk mail that runs into it, and those of personal mail.
fn scenario(name: &str) -> (Limit, &'static [&'static str], &'static [&'static str]) {
    let limit = |applies, reply| Limit { applies, reply };
    match name {
        "hotmail" => (
            limit(
                |mail| mail.host.ends_with(".olc.protection.outlook.com"),
                "451 4.7.650 The mail server [192.0.2.1] has been temporarily rate limited",
            ),
            &["#@hotmail.com", "#@live.com"],
            &["#@contoso.test", "#@gmail.com"],
        ),
        "backup-mx" => (
            limit(|mail| mail.host == "mx.backup.test", "421 4.7.0 Try again later"),
            &["#@detour.test"],
            &["#@gmail.com", "#@hosted1.test"],
        ),
        "orange" => (
            limit(|mail| mail.host.ends_with(".orange.fr"), "421 ME Service refuse. OFR_999 [999]"),
            &["#@orange.fr"],
            &["#@gmail.com"],
        ),
        "google-relay" => (
            limit(
                |mail| mail.host == RELAY,
                "450 4.2.1 Peak SMTP relay limit exceeded for customer",
            ),
            &["#@d1.relayed.test", "#@d2.relayed.test", "#@d3.routed.test"],
            &["#@gmail.com"],
        ),
        "dkim" => (
            limit(
                |mail| mail.author == NEWSLETTER,
                "421 4.7.28 Gmail has detected an unusual rate of mail from your DKIM domain",
            ),
            &["#@gmail.com", "#@hosted1.test"],
            &["#@gmail.com", "#@hosted1.test"],
        ),
        "comcast" => (
            limit(
                |mail| mail.author == NEWSLETTER,
                "451 4.2.0 Throttled - https://postmaster.comcast.net/codes.php#RL000010",
            ),
            &["#@comcast.net"],
            &["#@comcast.net"],
        ),
        "message-id" => (
            limit(
                |mail| mail.id == "issue",
                "421 4.7.28 This sender exceeded the quota for messages with the same Message-ID:",
            ),
            &["#@gmail.com", "#@hosted1.test", "#@hosted2.test"],
            &["#@gmail.com", "#@hosted2.test"],
        ),
        "mailbox" => (
            limit(
                |mail| mail.to == BUSY,
                "421 4.7.1 Messages to busy@icloud.com deferred due to excessive volume.",
            ),
            &[BUSY, BUSY, "busy@icloud.com #@icloud.com"],
            &["#@icloud.com", "#@icloud.com busy@icloud.com"],
        ),
        _ => panic!("unknown scenario {name}"),
    }
}

async fn limit_beside_personal_mail(name: &str, seed: u64) {
    let (limit, bulk, personal) = scenario(name);
    let mut site = Site::start(seed, 3, Outside::new(Some((limit, LIMIT_ENDS)), None));
    for _ in 0..30 + site.random(30) {
        let to = bulk[site.random(bulk.len())];
        site.submit(NEWSLETTER, "issue", to).await;
        sleep(Duration::from_millis(site.random(200) as u64)).await;
    }
    // Only a limit on the sender's domain concerns the other mail of the newsletter's author.
    let colleague =
        if matches!(name, "dkim" | "comcast") { "bob@example.test" } else { NEWSLETTER };
    while site.began.elapsed() < LIMIT_ENDS + MINUTE {
        let (to, id) = (personal[site.random(personal.len())], site.submitted.len().to_string());
        let from = ["ann@example.test", colleague][site.random(2)];
        site.submit(from, &id, to).await;
        sleep(SECOND * site.random(20) as u32).await;
    }
    let log = site.finish().await;
    let concerned: Vec<_> =
        log.iter().filter(|one| (limit.applies)(one)).map(|one| &one.to).collect();
    let longest = site.longest_wait(&log, |to| !concerned.contains(&to));
    let refused: Vec<_> =
        log.iter().filter(|one| (limit.applies)(one) && !one.is_accepted).collect();
    let named = refused.iter().map(|one| one.ended).min().expect("the limit is met");
    let probes: Vec<_> = refused.iter().filter(|one| one.began > named + NEWS_DELAY).collect();
    println!("{} refusals, {} probes, longest wait {longest:?}", refused.len(), probes.len());
    assert!(longest <= MINUTE, "{longest:?}");
    let mut previous = named;
    for probe in probes {
        assert!(probe.began >= previous + MINUTE - SECOND, "{:?}", probe.began - previous);
        previous = probe.ended;
    }
}

/// A reply that names nothing concerns two of a provider's domains, whose mail is first in the queue.
async fn rotation(seed: u64) {
    let applies = |mail: &Transmission| mail.to.contains("@hosted");
    let limit = Limit { applies, reply: "421 4.7.0 Try again later" };
    let mut site = Site::start(seed, 3, Outside::new(Some((limit, 4 * MINUTE)), None));
    for to in ["#@hosted1.test", "#@hosted2.test"] {
        for _ in 0..20 + site.random(20) {
            site.submit(NEWSLETTER, "issue", to).await;
        }
        sleep(5 * SECOND).await;
    }
    site.submit(NEWSLETTER, "issue", "#@gmail.com").await;
    let log = site.finish().await;
    let probes = log.iter().filter(|one| one.began > site.began + MINUTE / 2);
    let mut domains: Vec<_> = probes.take(2).map(|one| one.to.split_once('@').unwrap().1).collect();
    println!("probes to {domains:?}");
    domains.truncate(1 + usize::from(domains[0] != "gmail.com"));
    assert!(matches!(domains[..], ["gmail.com"] | ["hosted2.test", "gmail.com"]), "{domains:?}");
}

/// A relay host allows three connections. One message goes to many domains, on two routes.
async fn connections(seed: u64) {
    let refusal = [Refusal::Greeting, Refusal::Login, Refusal::Mail][seed as usize % 3];
    let nodes = if seed % 6 < 3 { 1 } else { 3 };
    let mut site = Site::start(seed, nodes, Outside::new(None, Some(refusal)));
    let domains = 20 + site.random(41);
    let to = |number| format!("#@d{number}.{}.test", ["relayed", "routed"][number % 2]);
    let everybody = (0..domains).map(to).collect::<Vec<_>>().join(" ");
    site.submit(NEWSLETTER, "first", &everybody).await;
    sleep(MINUTE).await;
    assert_eq!(site.outside.log().iter().filter(|one| one.is_accepted).count(), domains);
    // This is more than a minute's work for three connections.
    for _ in 0..8 {
        site.submit(NEWSLETTER, "second", &everybody).await;
    }
    for number in 0..12 {
        let to = to(site.random(2 * domains)).replace('#', "friend#");
        site.submit("ann@example.test", &number.to_string(), &to).await;
        sleep(SECOND * site.random(10) as u32).await;
        assert!(site.nodes.iter().all(|(_, shaper)| shaper.paused().is_empty()));
    }
    let log = site.finish().await;
    let longest = site.longest_wait(&log, |to| to.starts_with("friend"));
    let (refusals, minutes) =
        (site.outside.refused_connections(), site.began.elapsed().as_secs() / 60);
    println!("{refusals} refused connections in {minutes} min, longest wait {longest:?}");
    assert!(longest <= MINUTE, "{longest:?}");
    // The first connections are in flight together. Then each node tries one more per minute, and
    // asks the others when it has none.
    let per_minute = if nodes == 1 { 1 } else { 10 };
    assert!((1..=nodes * (20 + per_minute * minutes)).contains(&refusals), "{refusals}");
}

/// The mail for a relay host that takes no connection returns to the queue, and nothing is paused.
async fn unusable_relay(seed: u64, refusal: Refusal, domains: usize) {
    let mut site = Site::start(seed, 1, Outside::new(None, Some(refusal)));
    let to = |number| format!("#@d{number}.relayed.test");
    for _ in 0..domains / 30 {
        let first = site.submitted.len();
        let everybody = (first..first + 30).map(to).collect::<Vec<_>>().join(" ");
        site.submit(NEWSLETTER, "issue", &everybody).await;
    }
    sleep(MINUTE).await;
    let (runner, shaper) = &site.nodes[0];
    assert_eq!((runner.handle().active_jobs(), shaper.paused()), (0, Vec::new()));
}

struct Site {
    store: MemoryCluster,
    nodes: Vec<(QueueRunner, Arc<TrafficShaper>)>,
    outside: Arc<Outside>,
    began: Instant,
    /// Message-ID, recipient and time of all mail.
    submitted: Vec<(String, String, Instant)>,
    seed: u64,
    draws: u64,
}

impl Site {
    fn start(seed: u64, nodes: u64, outside: Arc<Outside>) -> Site {
        let (store, began) = (MemoryCluster::new(), Instant::now());
        let set_clock = move || {
            let start = Timestamp::from_secs(1_800_000_000);
            Timestamp::set_cluster_time(Some(start.saturating_add(began.elapsed())));
        };
        set_clock();
        tokio::spawn(async move {
            loop {
                sleep(Duration::from_millis(50)).await;
                set_clock();
            }
        });
        let node = |number| {
            let store = Arc::new(store.connect_process());
            let shaper = Arc::new(TrafficShaper::new(store.clone(), MINUTE));
            let mut settings = settings();
            settings.shaper = Some(Arc::clone(&shaper));
            let transport = Arc::new(ModelTransport::new(&outside));
            (QueueRunner::start(store, transport, StoreClientId(100 + number), settings), shaper)
        };
        let nodes = (0..nodes).map(node).collect();
        Site { store, nodes, outside, began, submitted: Vec::new(), seed, draws: 0 }
    }

    fn random(&mut self, bound: usize) -> usize {
        self.draws += 1;
        let hash = blake3::hash(&[self.seed.to_le_bytes(), self.draws.to_le_bytes()].concat());
        usize::from(u16::from_le_bytes([hash.as_bytes()[0], hash.as_bytes()[1]])) % bound
    }

    /// Submits a message at some node. A `#` in a recipient stands for a new number. All authors
    /// have the same envelope domain, as in forwarded mail.
    async fn submit(&mut self, from: &str, id: &str, to: &str) {
        sleep_until(self.began + SECOND).await;
        let mut jobs: Vec<NewDeliveryJob> = Vec::new();
        for to in to.split(' ') {
            let to = to.replace('#', &self.submitted.len().to_string());
            self.submitted.push((id.to_owned(), to.clone(), Instant::now()));
            let (to, destination) = (recipient(&to), address(&to).domain);
            match jobs.last_mut().filter(|job| job.destination == destination) {
                Some(job) => job.recipients.push(to),
                None => {
                    jobs.push(NewDeliveryJob {
                        destination,
                        recipients: vec![to],
                        due: None,
                        hold: None,
                    });
                }
            }
        }
        let mut envelope = envelope();
        envelope.reverse_path = ReversePath::Address(address(&from.replace("shop", "example")));
        envelope.received = Timestamp::now();
        envelope.expires = envelope.received.saturating_add(Duration::from_secs(86_400));
        let text = format!("From: {from}\r\nMessage-ID: <{id}@example.test>\r\n\r\ntext\r\n");
        let message = Arc::new(PreparedMessage::new(text.as_bytes()).unwrap());
        let mail = OutgoingMessage { envelope, message, jobs };
        let node = self.random(self.nodes.len());
        let (runner, asked) = (self.nodes[node].0.handle(), Instant::now());
        let claim = runner.claim_request_for(&mail);
        if let Some(claimed) = self.store.enqueue(mail, None, claim).await.unwrap().claimed {
            assert!(runner.accept_jobs(SHARD, claimed, asked, None));
        }
    }

    /// Waits until the queue is empty, checks that all mail has arrived once, and returns the
    /// transmissions.
    async fn finish(&self) -> Vec<Transmission> {
        while self.store.summary(SHARD).await.unwrap().messages > 0 {
            assert!(self.began.elapsed() < 15 * MINUTE, "mail is left in the queue");
            sleep(5 * SECOND).await;
        }
        let log = self.outside.log();
        let accepted = log.iter().filter(|one| one.is_accepted);
        let mut arrived: Vec<_> = accepted.map(|one| (&one.id, &one.to)).collect();
        let mut submitted: Vec<_> = self.submitted.iter().map(|(id, to, _)| (id, to)).collect();
        arrived.sort();
        submitted.sort();
        assert_eq!(arrived, submitted);
        log
    }

    /// Returns the longest time from submission to arrival among the matching recipients.
    fn longest_wait(&self, log: &[Transmission], matches: impl Fn(&String) -> bool) -> Duration {
        let wait = |(_, to, at): &(String, String, Instant)| {
            log.iter().find(|one| one.is_accepted && one.to == *to).unwrap().ended - *at
        };
        self.submitted.iter().filter(|(_, to, _)| matches(to)).map(wait).max().unwrap()
    }
}
