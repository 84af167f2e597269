//! A newsletter from three nodes to a provider with two MX hosts, which throttles twice.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::dot_stuffed;
use mailrook_tests::cluster::{Cluster, ClusterOptions, Network};
use mailrook_tests::harness::wait_until;
use mailrook_tests::outside::{Outside, Remote, Step};

use crate::outgoing::{LONG, World, letter};

const MESSAGES: usize = 2_000;
const TRANSMISSIONS_MAX: usize = 2_100;
const SESSIONS: usize = 6;
const THROTTLED: &str = "421 4.7.28 Our system has detected an unusual rate of mail";
/// Time for the whole newsletter, on a busy machine.
const DRAINED_WITHIN: Duration = Duration::from_secs(600);

#[test]
#[ignore = "needs --long"]
fn throttled_newsletter_arrives_with_few_extra_transmissions() {
    let mut world = start();
    let hosts = ["a.provider.example", "b.provider.example"]
        .map(|name| world.outside.remote(name).unwrap());
    let records =
        "big.example MX 10 mx.a.provider.example\nbig.example MX 10 mx.b.provider.example";
    world.outside.dns.add(records).unwrap();
    let (world, began) = (&world, Instant::now());
    let arrived = || hosts.iter().map(Remote::count).sum::<usize>();
    let refused = || hosts.iter().map(Remote::refused_count).sum::<usize>();
    let is_paused = || {
        let status = world.cluster.member(0).ask(&["status"], "");
        let text = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        text.contains("provider.example is throttling")
    };
    thread::scope(|scope| {
        for session in 0..SESSIONS {
            scope.spawn(move || submit_newsletter(world, session));
        }
        for after in [100, 1_000] {
            wait_until(DRAINED_WITHIN, "the provider's limit", || arrived() >= after).unwrap();
            for host in &hosts {
                host.answer(Step::Dot, THROTTLED, usize::MAX);
            }
            wait_until(LONG, "the pause in the status", is_paused).unwrap();
            let before = refused();
            wait_until(LONG, "a refused probe", || refused() > before).unwrap();
            hosts.iter().for_each(Remote::clear_answers);
        }
    });
    let drained = wait_until(DRAINED_WITHIN, "all messages", || arrived() >= MESSAGES);
    let transmissions = arrived() + refused();
    let connections: usize = hosts.iter().map(|host| host.connections().0).sum();
    println!(
        "{} messages in {transmissions} transmissions on {connections} connections, after {:?}",
        arrived(),
        began.elapsed()
    );
    drained.unwrap();
    world.queue_is_empty();
    let arrivals: Vec<_> = hosts.iter().flat_map(Remote::arrivals).collect();
    let subjects: BTreeSet<_> = arrivals.iter().map(|one| one.field("Subject")).collect();
    let nodes: BTreeSet<_> = arrivals.iter().map(|one| one.from).collect();
    assert_eq!((subjects.len(), arrivals.len(), nodes.len()), (MESSAGES, MESSAGES, 3));
    assert!(transmissions <= TRANSMISSIONS_MAX, "{transmissions}");
    wait_until(LONG, "the status to clear", || !is_paused()).unwrap();
}

fn start() -> World {
    let settings = format!(
        "[dns]\nservers = [\"{}\"]\ndnssec = \"off\"\n[outgoing]\nretry = [\"5s\"]\n",
        Network::DNS
    );
    let options = ClusterOptions { accounts: 1, settings, ..ClusterOptions::default() };
    let cluster = Cluster::start(options).unwrap();
    cluster.member(0).ask(&["sending", "limits", "--site", "--messages=10000"], "").unwrap();
    let outside = Outside::new(&cluster.network, &cluster.folder().join("outside")).unwrap();
    World { outside, cluster }
}

fn submit_newsletter(world: &World, session: usize) {
    let from = &world.cluster.accounts()[0].user;
    let mut smtp = world.submission(session % 3, 0).unwrap();
    for number in (session..MESSAGES).step_by(SESSIONS) {
        let to = format!("reader{number}@big.example");
        let message = letter(from, &to, &number.to_string(), 0);
        smtp.send_stuffed(from, &[&to], &dot_stuffed(&message)).unwrap();
    }
    smtp.quit().unwrap();
}
