//! Faults on a real cluster: nodes are killed, paused, cut off, slowed down, filled up and set to a
//! wrong time under a mixed load. Afterwards everything acknowledged must be there once, with its
//! UIDs and flags, through every node; and no client may be told that existing mail or accounts are
//! missing.
//!
//! `MAILROOK_FAULT_ROUNDS=200` sets the length, and `MAILROOK_FAULT_SEED=n` repeats a run. A test of
//! the test injects a fault: the same load and the same checks must detect nodes that acknowledge
//! before they have written.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use mailrook_tests::client::{Fetch, Reply, fetches};
use mailrook_tests::cluster::{
    Clients, Cluster, ClusterOptions, DISK_RESERVE_MEBIBYTES, Fault, FilledCluster, Probe, Rounds,
    Seen, Service, is_excused, run_rounds,
};
use mailrook_tests::harness::{is_long, wait_until};
use mailrook_tests::worker::Job;

/// Longest interruption by a silent failure: twice the target. Checked in long runs only, which
/// need a quiet machine; the benchmark measures it.
const INTERRUPTION_MAX: Duration = Duration::from_secs(10);
/// Timeout of a condition that is expected to come true.
const TIMEOUT: Duration = Duration::from_secs(90);
/// Duration of a silent fault: longer than the interruption, to see the recovery as well.
const SILENT: Duration = Duration::from_secs(7);
/// Timeout of a query to a failing node before the node is healed.
const STRUCK_ANSWERS_WITHIN: Duration = Duration::from_secs(6);
/// Pause between two operations of a probe, which is enough to see interruptions of seconds.
const PROBE_PAUSE: Duration = Duration::from_millis(50);
/// Account that the named tests use; the load has others.
const OBSERVED: usize = 0;
/// Size of a disk that holds a test's mail and can be filled within a second.
const DISK_MEBIBYTES: u64 = 2_048;

fn number_from_environment(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} is no number: {text}")))
}

/// Seed of the load and the faults. Only long runs explore new ones.
fn seed() -> u64 {
    number_from_environment("MAILROOK_FAULT_SEED").unwrap_or_else(|| match is_long() {
        true => u64::from(rand::random::<u32>()),
        false => 1,
    })
}

fn options() -> ClusterOptions {
    ClusterOptions {
        nodes: 3,
        accounts: 1 + Clients::accounts_needed(),
        disk_mebibytes: Some(DISK_MEBIBYTES),
        ..ClusterOptions::default()
    }
}

/// Cluster of three nodes that the named tests share, one at a time: two cores are few for more.
struct Shared(MutexGuard<'static, Option<Cluster>>);

impl Shared {
    fn lock() -> MutexGuard<'static, Option<Cluster>> {
        static CLUSTER: Mutex<Option<Cluster>> = Mutex::new(None);
        CLUSTER.lock().unwrap_or_else(|failed| {
            // A cluster in the state of a failed test is not used again.
            let mut cluster = PoisonError::into_inner(failed);
            *cluster = None;
            CLUSTER.clear_poison();
            cluster
        })
    }

    fn get() -> Self {
        let mut cluster = Self::lock();
        if cluster.is_none() {
            *cluster = Some(Cluster::start(options()).unwrap());
        }
        Self(cluster)
    }

    /// Waits for its turn alone, for tests with their own cluster.
    fn get_none() -> Self {
        let mut shared = Self::lock();
        *shared = None;
        Self(shared)
    }

    fn cluster(&mut self) -> &mut Cluster {
        self.0.as_mut().unwrap()
    }
}

/// Runs a load on all nodes during an event; then heals all faults, and checks everything
/// acknowledged.
fn under_load<T>(cluster: &mut Cluster, happens: impl FnOnce(&mut Cluster) -> T) -> T {
    // Loads on the shared cluster must not repeat each other's messages.
    static LOADS: AtomicU64 = AtomicU64::new(0);
    let seed = seed().wrapping_add(LOADS.fetch_add(1, Ordering::Relaxed));
    let (stop, spaces) = (AtomicBool::new(false), cluster.spaces());
    let mut clients = Clients::new(&cluster.accounts()[1..], seed, &spaces).unwrap();
    clients.pace();
    let begun = clients.begun();
    let (happened, found) = thread::scope(|scope| {
        let load = scope.spawn(|| clients.work(&spaces, &stop).unwrap());
        let happened = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            begun.wait().unwrap();
            happens(cluster)
        }));
        stop.store(true, Ordering::Relaxed);
        (happened, load.join().unwrap())
    });
    let happened = happened.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    assert_eq!(cluster.fallen(), Vec::<usize>::new(), "ended by themselves");
    assert!(found.is_empty(), "seed {seed}: {found:#?}");
    cluster.heal().unwrap();
    cluster.wait_until_whole().unwrap();
    let found = clients.look(&cluster.spaces()).unwrap();
    assert!(found.is_empty(), "seed {seed}: {found:#?}");
    cluster.verify().unwrap();
    clients.remove_everything(&cluster.spaces()).unwrap();
    happened
}

/// Runs a fault for this time, with a client of each protocol at a node that it does not affect.
fn observed(cluster: &mut Cluster, fault: &Fault, observer: usize, lasts: Duration) -> [Seen; 2] {
    let account = &cluster.accounts()[OBSERVED];
    let space = cluster.member(observer).space();
    let start = |service| Probe::start_with_pause(service, space, account, PROBE_PAUSE);
    let probes = [Service::Smtp, Service::Imap].map(start);
    for probe in &probes {
        probe.wait_until_it_works().unwrap();
    }
    thread::sleep(Duration::from_millis(300));
    let since = Instant::now();
    fault.begin(cluster).unwrap();
    thread::sleep(lasts);
    let seen = probes.map(Probe::stop);
    for (seen, service) in seen.iter().zip(["SMTP", "IMAP"]) {
        let (gap, errors) = (seen.longest_gap_since(since), seen.errors_since(since));
        println!("{fault}: {service} stood still for {gap:?}, errors {errors:?}");
        assert!(!seen.worked.is_empty(), "{service} never worked: {errors:?}");
        assert!(!is_long() || gap < INTERRUPTION_MAX, "{fault}: {service} {gap:?} {errors:?}");
        // Clients of an unaffected node wait, and see no error. The fault outlasts the probe, whose
        // last command would fail without a failover.
        assert!(errors.is_empty(), "{fault}: {service} {errors:?}");
        assert!(seen.stale.is_empty(), "{fault}: stale reads: {:?}", seen.stale);
    }
    seen
}

fn leader_and_others(cluster: &Cluster) -> (usize, Vec<usize>) {
    let leader = cluster.leader_of(OBSERVED).unwrap();
    let others = cluster.numbers().into_iter().filter(|n| *n != leader);
    (leader, others.collect())
}

#[test]
#[ignore = "needs --system"]
fn cluster_survives_a_one_way_partition_in_which_the_leader_receives_nothing() {
    let mut shared = Shared::get();
    under_load(shared.cluster(), |cluster| {
        let (leader, others) = leader_and_others(cluster);
        observed(cluster, &Fault::Deafen(leader), others[0], SILENT);
    });
}

/// Problems and their remedies in a node's status.
fn problems_at(cluster: &Cluster, node: usize) -> String {
    let status = cluster.member(node).ask(&["status"], "").unwrap();
    status["problems"].to_string()
}

/// Asserts that the node's first answer to a readiness probe is positive. A stalled node gives
/// none in time; any other failure of a probe fails the test.
#[track_caller]
fn assert_ready(cluster: &Cluster, node: usize) {
    use io::ErrorKind::{TimedOut, WouldBlock};
    wait_until(TIMEOUT, "an answer to the readiness check", || {
        match cluster.member(node).check_readiness() {
            Err(error) if matches!(error.kind(), TimedOut | WouldBlock) && !is_long() => false,
            answer => {
                assert_eq!(answer.unwrap(), None);
                true
            }
        }
    })
    .unwrap();
}

#[test]
#[ignore = "needs --system"]
fn broken_link_is_bypassed_by_a_relay_and_reported_on_every_node() {
    let mut shared = Shared::get();
    under_load(shared.cluster(), |cluster| {
        let (leader, others) = leader_and_others(cluster);
        let fault = Fault::CutOneWay(vec![(leader, others[0])]);
        observed(cluster, &fault, others[0], SILENT);
        let [from, to, relay] =
            [others[0], leader, others[1]].map(|node| cluster.member(node).name());
        let named =
            format!("The link from {from} to {to} is down. Traffic is relayed through {relay}.");
        let unreached =
            [&from, &to, &relay].map(|name| format!("The node {name} cannot be reached."));
        for node in cluster.numbers() {
            // A status lacks the report of a node that stalls for two seconds.
            let mut problems = String::new();
            wait_until(TIMEOUT, "the relayed link in the status", || {
                problems = problems_at(cluster, node);
                problems.contains(&named)
                    && problems.contains(&format!("Losing {relay} stops"))
                    && !unreached.iter().any(|text| problems.contains(text))
            })
            .unwrap();
            assert!(!problems.contains("node replace"), "{problems}");
            assert_ready(cluster, node);
        }
        cluster.heal().unwrap();
        wait_until(TIMEOUT, "the link to recover", || {
            !problems_at(cluster, leader).contains("The link")
        })
        .unwrap();
    });
}

/// Waits until a new SMTP client at this node has delivered a message.
fn takes_mail(cluster: &Cluster, node: usize) {
    let (space, account) = (cluster.member(node).space(), &cluster.accounts()[OBSERVED]);
    let probe = Probe::start(Service::Smtp, space, account);
    probe.wait_until_it_works().unwrap();
    probe.stop();
}

#[test]
#[ignore = "needs --long"]
fn five_node_cluster_accepts_mail_while_the_leader_reaches_only_one_peer() {
    let _alone = Shared::get_none();
    let options = ClusterOptions { nodes: 5, accounts: 1, shards: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(options).unwrap();
    let five_copies = ["cluster", "set", "--replicas", "5", "--yes"];
    cluster.anyone().unwrap().ask(&five_copies, "").unwrap();
    let mut whole = None;
    wait_until(TIMEOUT, "all replicas", || {
        whole = cluster.view().ok().filter(|view| view.missing(5).is_none());
        whole.is_some()
    })
    .unwrap();
    let leader = cluster.leader_of_shard(&whole.unwrap(), 0).unwrap();
    let [bridge, far, other, alone] = [1, 2, 3, 4].map(|step| (leader + step) % 5);
    let cuts = [leader, bridge, far, other].map(|node| (node, alone));
    let fault = Fault::CutOneWay([&cuts[..], &[(leader, far), (leader, other)]].concat());

    observed(&mut cluster, &fault, far, SILENT);
    for node in [leader, bridge, other] {
        takes_mail(&cluster, node);
        assert_ready(&cluster, node);
    }
    wait_until(TIMEOUT, "the isolated node to be unready", || {
        cluster.member(alone).not_ready_because().is_some()
    })
    .unwrap();
    // Without a quorum, a single query of the directory would wait for 30 seconds.
    let begun = Instant::now();
    let doctor = cluster.member(alone).output(&["doctor"], "").unwrap();
    let said = String::from_utf8_lossy(&doctor.stdout);
    assert!(said.contains("This node has no quorum"), "{said}");
    assert!(begun.elapsed() < Duration::from_secs(30), "{said}");
}

#[test]
#[ignore = "needs --system"]
fn restarted_node_serves_although_the_meta_leader_accepts_no_new_connections() {
    let _alone = Shared::get_none();
    let options = ClusterOptions { accounts: 1, shards: 1, ..ClusterOptions::default() };
    let mut cluster = Cluster::start(options).unwrap();
    let leader = cluster.leader_of_shard(&cluster.view().unwrap(), 0).unwrap();
    let restarted = (leader + 1) % 3;
    cluster.network.block_new_connections(leader).unwrap();
    Fault::Restart(restarted).begin(&mut cluster).unwrap();
    cluster.wait_until_ready(restarted).unwrap();
    takes_mail(&cluster, restarted);
}

#[test]
#[ignore = "needs --long"]
fn leader_with_a_slow_disk_loses_leadership() {
    let mut shared = Shared::get();
    under_load(shared.cluster(), |cluster| {
        let (leader, others) = leader_and_others(cluster);
        let fault = Fault::SlowDisk(leader, 1_500);
        observed(cluster, &fault, others[0], Duration::from_secs(6));
        // The node itself knows its leader, however slow its disk is.
        wait_until(TIMEOUT, "another leader", || {
            let said = cluster.leader_of_as_said_by(leader, OBSERVED);
            said.is_ok_and(|said| said != leader)
        })
        .unwrap();
    });
}

#[test]
#[ignore = "needs --system"]
fn cluster_survives_a_one_day_clock_jump_on_the_leader() {
    let mut shared = Shared::get();
    under_load(shared.cluster(), |cluster| {
        for seconds in [86_400, -86_400] {
            let (leader, others) = leader_and_others(cluster);
            observed(cluster, &Fault::Clock(leader, seconds), others[0], Duration::from_secs(3));
            cluster.heal().unwrap();
        }
    });
}

#[test]
#[ignore = "needs --system"]
fn leader_with_a_full_disk_reports_it_and_recovers() {
    let mut shared = Shared::get();
    under_load(shared.cluster(), |cluster| {
        let (leader, others) = leader_and_others(cluster);
        let name = cluster.member(leader).name();
        let is_full = |cluster: &Cluster| {
            let view = cluster.view();
            view.is_ok_and(|view| view.node(&name).is_some_and(|node| node.disk_full))
        };
        observed(cluster, &Fault::FullDisk(leader, 16), others[0], Duration::from_secs(6));
        wait_until(TIMEOUT, "a full disk", || is_full(cluster)).unwrap();
        cluster.heal().unwrap();
        wait_until(TIMEOUT, "free disk space", || !is_full(cluster)).unwrap();
    });
}

/// Equal nodes fill up together. Then no node can take over, and only removed mail frees space.
#[test]
#[ignore = "needs --system"]
fn expunge_works_while_all_disks_are_full() {
    const MAIL: &[u8] = b"Subject: room\r\n\r\n";
    let mut shared = Shared::get();
    let cluster = shared.cluster();
    let nodes = cluster.numbers();
    let mut imap = cluster.imap(nodes[0], OBSERVED).unwrap();
    assert!(imap.append("INBOX", "", MAIL).unwrap().is_ok());
    imap.ok("SELECT INBOX").unwrap();
    for node in nodes {
        // More than half of the reserve is left for removals.
        let fault = Fault::FullDisk(node, DISK_RESERVE_MEBIBYTES * 3 / 4);
        fault.begin(cluster).unwrap();
    }
    wait_until(TIMEOUT, "all disks to be full", || {
        let view = cluster.view();
        view.is_ok_and(|view| view.nodes.iter().all(|node| node.disk_full))
    })
    .unwrap();
    let refused = imap.append("INBOX", "", MAIL).unwrap_err().to_string();
    assert!(refused.contains("out of space"), "{refused}");
    imap.ok("STORE 1:* +FLAGS.SILENT (\\Deleted)").unwrap();
    imap.ok("EXPUNGE").unwrap();
    assert_eq!(imap.ok("SELECT INBOX").unwrap().exists().unwrap(), 0);
    cluster.heal().unwrap();
    cluster.wait_until_whole().unwrap();
    wait_until(TIMEOUT, "free space on all disks", || {
        let view = cluster.view();
        view.is_ok_and(|view| view.nodes.iter().all(|node| node.reachable && !node.disk_full))
    })
    .unwrap();
    assert!(imap.append("INBOX", "\\Deleted", MAIL).unwrap().is_ok());
    cluster.verify().unwrap();
    imap.ok("EXPUNGE").unwrap();
}

/// The node misses more mail than fits into its reserve, and has no room for a copy of the mail that is kept.
#[test]
#[ignore = "needs --long"]
fn node_with_a_full_disk_recovers_once_mail_is_deleted() {
    const MESSAGE_BYTES: usize = 2 << 20;
    let _alone = Shared::get_none();
    let mut cluster =
        Cluster::start(ClusterOptions { accounts: 1, shards: 1, ..options() }).unwrap();
    let mut imap = cluster.imap(0, OBSERVED).unwrap();
    let mut append = |count: usize| {
        for _ in 0..count {
            let text = incompressible_message(MESSAGE_BYTES);
            assert!(imap.append("INBOX", "", &text).unwrap().is_ok());
        }
    };
    append(60);
    cluster.verify().unwrap();
    let full = (1..3).find(|node| *node != cluster.leader_of(OBSERVED).unwrap());
    let full = full.unwrap();
    // A restart flushes, so that only the missed mail needs space.
    Fault::Restart(full).begin(&mut cluster).unwrap();
    cluster.wait_until_whole().unwrap();
    let fault = Fault::FullDisk(full, DISK_RESERVE_MEBIBYTES / 5);
    fault.begin(&mut cluster).unwrap();
    let name = cluster.member(full).name();
    let is_full = |expected: bool| {
        let view = cluster.view();
        view.is_ok_and(|view| view.node(&name).is_some_and(|node| node.disk_full == expected))
    };
    wait_until(TIMEOUT, "a full disk", || is_full(true)).unwrap();
    append(10);
    imap.ok("SELECT INBOX").unwrap();
    imap.ok("STORE 1:50 +FLAGS.SILENT (\\Deleted)").unwrap();
    imap.ok("EXPUNGE").unwrap();

    let deleted_at = Instant::now();
    while !is_full(false) {
        let is_in_time = deleted_at.elapsed() < Duration::from_secs(15 * 60);
        assert!(is_in_time, "{}{}", cluster.disks(), cluster.state());
        thread::sleep(Duration::from_secs(5));
    }
    println!("space after {:.0?}", deleted_at.elapsed());
    cluster.wait_until_whole().unwrap();
    cluster.verify().unwrap();
    println!("whole after {:.0?}\n{}", deleted_at.elapsed(), cluster.disks());
    assert!(is_full(false));
    let mut imap = cluster.imap(full, OBSERVED).unwrap();
    assert_eq!(imap.ok("SELECT INBOX").unwrap().exists().unwrap(), 20);
}

#[test]
#[ignore = "needs --long"]
fn membership_changes_complete_under_load_despite_a_node_kill() {
    // Not the shared cluster, as its nodes change.
    let _alone = Shared::get_none();
    let mut cluster = Cluster::start(options()).unwrap();
    under_load(&mut cluster, |cluster| {
        let (leader, others) = leader_and_others(cluster);
        let joined = cluster.add_node().unwrap();
        cluster.kill9(others[0]).unwrap();
        thread::sleep(Duration::from_secs(1));
        cluster.start_node(others[0]).unwrap();
        cluster.wait_until_whole().unwrap();
        cluster.remove_node(leader).unwrap();
        assert_eq!(cluster.numbers(), [&others[..], &[joined]].concat());
    });
}

/// Returns a unique message that takes about `len` bytes in the store.
fn incompressible_message(len: usize) -> Vec<u8> {
    let byte = |at: usize| match at % 76 {
        74 => b'\r',
        75 => b'\n',
        _ => rand::random_range(b' '..=u8::MAX),
    };
    let mut text = b"Subject: noise\r\n\r\n".to_vec();
    text.extend((0..len / 76 * 76).map(byte));
    text
}

#[test]
#[ignore = "needs --long"]
fn catch_up_progress_of_a_new_replica_shows_in_every_status() {
    let mut cluster = Cluster::start(ClusterOptions {
        nodes: 1,
        accounts: 1,
        shards: 1,
        store_settings: "catch_up_rate_max = \"1MiB\"".to_owned(),
        ..ClusterOptions::default()
    })
    .unwrap();
    // A body that comes with its command, and uploaded ones, which take eight seconds at that rate.
    let mut imap = cluster.imap(0, 0).unwrap();
    for len in std::iter::once(340).chain([1_700_000; 5]) {
        let text = incompressible_message(len);
        imap.append_many("INBOX", &[("", &text)]).unwrap();
    }
    let new = cluster.add_node().unwrap();
    let status = |node| cluster.member(node).ask(&["status"], "").unwrap();
    wait_until(TIMEOUT, "the progress of the catch-up", || {
        let shown = &status(0)["catch_ups"];
        shown.as_array().into_iter().flatten().any(|catch_up| {
            catch_up["node"] == "node2"
                && catch_up["shard"] == 1
                && catch_up["percent"].as_u64() > Some(0)
                && catch_up["remaining_seconds"].is_u64()
        })
    })
    .unwrap();
    wait_until(TIMEOUT, "the received bytes in the status", || {
        status(new)["node"]["catch_up_received_bytes"].as_u64() > Some(5_000_000)
    })
    .unwrap();
    wait_until(TIMEOUT, "the end of the catch-up", || status(0)["catch_ups"].is_null()).unwrap();
    cluster.verify().unwrap();
    let verified = cluster.member(0).ask(&["cluster", "verify"], "").unwrap();
    assert!(verified.to_string().contains("node2"), "{verified}");
}

#[test]
#[ignore = "needs --long"]
fn node_catches_up_over_a_narrow_link() {
    let mut cluster =
        Cluster::start(ClusterOptions { accounts: 4, shards: 4, ..ClusterOptions::default() })
            .unwrap();
    cluster.stop(2).unwrap();
    // Each entry of 256 KiB takes longer to arrive than the failure detector waits for a pong.
    for account in 0..4 {
        let message = incompressible_message(500_000);
        let mut imap = cluster.imap(0, account).unwrap();
        imap.append_many("INBOX", &[("", &message)]).unwrap();
    }
    cluster.network.limit_bandwidth(2, 1_000).unwrap();
    cluster.start_node(2).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster.verify().unwrap();
}

#[test]
#[ignore = "needs --long"]
fn node_behind_the_truncated_raft_log_catches_up_incrementally() {
    const MAIL_BYTES: u64 = 130 << 20;
    let options = ClusterOptions {
        accounts: 2,
        shards: 1,
        store_settings: "log_max = \"64MiB\"".to_owned(),
        ..ClusterOptions::default()
    };
    let mut filled = FilledCluster::start(options, MAIL_BYTES).unwrap();
    filled.cluster.wait_until_whole().unwrap();
    filled.cluster.stop(2).unwrap();
    let mut imap = filled.cluster.imap(0, 0).unwrap();
    for command in [
        "SELECT INBOX",
        "STORE 1:100 +FLAGS.SILENT (\\Deleted)",
        "EXPUNGE",
        "STORE 1:100 +FLAGS.SILENT (\\Seen)",
    ] {
        imap.ok(command).unwrap();
    }
    let missed = filled.fill(MAIL_BYTES).unwrap().bytes;
    let cluster = &mut filled.cluster;
    cluster.start_node(2).unwrap();
    cluster.wait_until_whole().unwrap();
    cluster.verify().unwrap();
    let status = cluster.member(2).ask(&["status"], "").unwrap();
    let received = status["node"]["catch_up_received_bytes"].as_u64().unwrap();
    println!("received {received} bytes for {missed} bytes of mail");
    // Compression takes half, so the whole shard would be about as much as the missed mail.
    assert!((missed * 3 / 8..missed * 3 / 4).contains(&received), "{received}");
}

/// Pauses the leader during a session there, changes the flag at another node, and then reads in
/// the session.
fn reads_nothing_stale() {
    let mut shared = Shared::get();
    let cluster = shared.cluster();
    let (leader, others) = leader_and_others(cluster);
    let mut reader = cluster.imap(leader, OBSERVED).unwrap();
    let name = format!("Stale{}", rand::random::<u32>());
    reader.ok(&format!("CREATE {name}")).unwrap();
    reader.append(&name, "old", b"Subject: stale\r\n\r\n").unwrap();
    reader.ok(&format!("SELECT {name}")).unwrap();
    let mut writer = cluster.imap(others[0], OBSERVED).unwrap();
    writer.ok(&format!("SELECT {name}")).unwrap();

    let fault = Fault::Pause(leader);
    fault.begin(cluster).unwrap();
    writer.ok("UID STORE 1:* FLAGS (new)").unwrap();
    // When the node continues, the command arrives before any news from the other nodes.
    reader.conn.set_read_timeout(STRUCK_ANSWERS_WITHIN).unwrap();
    let tag = reader.begin("UID FETCH 1:* (FLAGS)").unwrap();
    let answer_while_struck = reader.finish(&tag);
    cluster.heal().unwrap();
    let answer = match answer_while_struck {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => reader.finish(&tag),
        answer => answer,
    };
    let said = answer.as_ref().map(|reply| reply.text());
    println!("{fault}: {said:?}");
    if let Ok(reply) = answer {
        let told = io::Error::other(reply.text());
        assert!(reply.is_ok() || is_excused(&told), "{fault}: {reply:?}");
        if reply.is_ok() {
            is_new(&reply);
        }
    }
    cluster.wait_until_whole().unwrap();
    let mut reader = cluster.imap(leader, OBSERVED).unwrap();
    reader.ok(&format!("SELECT {name}")).unwrap();
    is_new(&reader.ok("UID FETCH 1:* (FLAGS)").unwrap());
}

fn is_new(reply: &Reply) {
    let flags: Vec<_> = fetches(reply).unwrap().iter().map(Fetch::flags).collect();
    let new = |flags: &Option<Vec<String>>| *flags == Some(vec!["new".to_owned()]);
    assert!(flags.iter().all(new) && !flags.is_empty(), "stale: {reply:?}");
}

#[test]
#[ignore = "needs --system"]
fn paused_leader_serves_no_stale_reads_after_resuming() {
    // The order of events differs each time.
    (0..if is_long() { 10 } else { 1 }).for_each(|_| reads_nothing_stale());
}

#[test]
#[ignore = "needs --system"]
fn random_faults_never_lose_duplicate_or_resurrect_mail() {
    let _alone = Shared::get_none();
    let rounds = number_from_environment("MAILROOK_FAULT_ROUNDS").unwrap_or(3);
    let rounds = u32::try_from(rounds).unwrap();
    let plan = Rounds { seed: seed(), count: rounds, look_every: 3, fault_ms_max: 8_000 };
    println!("seed {}", plan.seed);
    let mut cluster = Cluster::start(ClusterOptions {
        // Each round adds some 11 MiB, which stay for an hour.
        disk_mebibytes: Some(DISK_MEBIBYTES.max(u64::from(rounds) * 32)),
        ..options()
    })
    .unwrap();
    let report = run_rounds(&mut cluster, &plan).unwrap_or_else(|error| {
        panic!("repeat with MAILROOK_FAULT_SEED={}: {error}\n{}", plan.seed, cluster.state())
    });
    println!("seed {}: {report}", plan.seed);
    assert!(
        report.violations.is_empty(),
        "repeat with MAILROOK_FAULT_SEED={}: {report}\n{}",
        plan.seed,
        cluster.disks()
    );
    // In a few rounds, there may be no fault that ends a session.
    assert!(
        report.kept > 0 && (report.excused > 0 || rounds < 20),
        "the loop did not bite; seed {}: {report}",
        plan.seed
    );
    assert!(report.work.values().all(|count| *count > 0), "some work never got done: {report}");
}

/// Runs the same load and checks on a cluster whose nodes acknowledge before they have written: a
/// power failure then loses the last changes.
#[test]
#[ignore = "needs --long"]
fn planted_bug_that_acknowledges_before_fsync_is_detected() {
    const POWER_CUTS_MAX: usize = 5;
    let _alone = Shared::get_none();
    let mut options = options();
    let plant = ("MAILROOK_PLANT".to_owned(), "ack-before-fsync".to_owned());
    options.environment.extend([plant]);
    let mut cluster = Cluster::start(options).unwrap();
    let mut clients = Clients::new(cluster.accounts(), 1, &cluster.spaces()).unwrap();
    let deliveries = clients.counter(Job::Lmtp).unwrap();
    let caught = (0..POWER_CUTS_MAX).any(|_| {
        let (stop, spaces) = (AtomicBool::new(false), cluster.spaces());
        // On a busy machine, the reply and the kill take longer than the planted delay alone.
        for number in cluster.numbers() {
            let control = &cluster.member(number).control;
            control.delay_log_writes(Duration::from_secs(1)).unwrap();
        }
        let before = deliveries.load(Ordering::Relaxed);
        thread::scope(|scope| {
            let load = scope.spawn(|| clients.work(&spaces, &stop));
            // A message is at risk only from its acknowledgement until the write.
            let delivered = || deliveries.load(Ordering::Relaxed) > before;
            wait_until(TIMEOUT, "a delivery", delivered).unwrap();
            Fault::PowerCut.begin(&mut cluster).unwrap();
            stop.store(true, Ordering::Relaxed);
            load.join().unwrap().unwrap();
        });
        cluster.heal().unwrap();
        if let Err(error) = cluster.wait_until_whole() {
            // A node may notice it before the ledger does, as its log ends before its recorded
            // position.
            let seen = |number| {
                let log = cluster.member(number).log_tail(1_000);
                log.contains("but is known to have reached entry")
            };
            assert!(cluster.numbers().into_iter().any(seen), "{error}");
            return true;
        }
        let found = clients.look(&cluster.spaces()).unwrap();
        println!("{found:#?}");
        found.iter().any(|v| v.what.contains("is lost"))
    });
    assert!(caught, "the nodes acknowledged before fsync, and the ledger saw no loss");
}
