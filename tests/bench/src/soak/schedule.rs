//! The events of the soak test. None restarts the first node, whose leaks must add up.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use std::{io, thread};

use mailrook_tests::cluster::{Bucket, Cluster};

use super::run::{POLL_INTERVAL, Run};
use super::{NODES, SHARDS, admin, backups, ensure, tier};

/// Steps of a cycle that kill a node.
pub(super) const KILLS_PER_CYCLE: usize = 2;
const MOVES_PER_CYCLE: usize = 2;
/// Time for which a killed node stays down.
const DOWNTIME: Duration = Duration::from_secs(15);

/// A step, which gets the number of its cycle.
type Step = fn(&Run, &mut Cluster, usize) -> io::Result<String>;

const CYCLE: [(&str, Step); 6] = [
    ("move", |run, cluster, cycle| move_accounts(run, cluster, cycle)),
    ("kill", |run, cluster, _| kill(run, cluster)),
    ("backup", |run, cluster, _| backups::create(run, cluster)),
    ("replace", |run, cluster, _| replace(run, cluster)),
    ("scrub", |run, cluster, _| admin::scrub(run, cluster)),
    ("erase", |run, cluster, _| admin::erase(run, cluster)),
];

/// Further steps with a cold tier, which begin each cycle.
const OUTAGES: [(&str, Step); 2] = [
    ("stop bucket", |run, cluster, _| tier::outage(run, cluster, Bucket::stop)),
    ("hang bucket", |run, cluster, _| tier::outage(run, cluster, Bucket::hang)),
];

/// Starts the steps in the first quarter of each cycle, since the last needs the rest: an erasure
/// yields to users, on one node after another. Slow steps delay later ones, and can extend the run.
pub(super) fn follow(run: &Run, cluster: &mut Cluster) {
    let (options, started) = (&run.options, Instant::now());
    let wait_until = |cluster: &mut Cluster, due: Duration| loop {
        run.restart_crashed(cluster);
        if started.elapsed() >= due || run.is_aborted() {
            break;
        }
        thread::sleep(POLL_INTERVAL);
    };
    let outages = OUTAGES.into_iter().filter(|_| run.tier.is_some());
    let steps: Vec<_> = outages.chain(CYCLE).collect();
    let period = options.duration / options.cycles as u32;
    let slot = period / (4 * steps.len() as u32);
    for (index, (name, step)) in steps.repeat(options.cycles).into_iter().enumerate() {
        let (cycle, position) = (index / steps.len(), index % steps.len());
        let due = period * cycle as u32 + slot * position as u32 + slot / 4;
        wait_until(cluster, due);
        run.step(name, || {
            ensure(
                started.elapsed() < options.duration + options.timeout,
                "skipped for lack of time",
            )?;
            step(run, cluster, cycle)
        });
        run.is_degraded.store(false, Ordering::Relaxed);
        run.save_logs(cluster);
    }
    wait_until(cluster, options.duration);
}

fn move_accounts(run: &Run, cluster: &Cluster, cycle: usize) -> io::Result<String> {
    let mut moved = Vec::new();
    for turn in 0..MOVES_PER_CYCLE {
        let account = (cycle * MOVES_PER_CYCLE + turn) % cluster.accounts().len();
        let user = &cluster.accounts()[account].user;
        let shard = cluster.shard_of_account(account)? % SHARDS + 1;
        let to = format!("shard:{shard}");
        admin::ask(run, cluster.member(0), &["cluster", "move", user, "--to", &to])?;
        ensure(cluster.shard_of_account(account)? == shard, format!("{user} is not on {to}"))?;
        moved.push(format!("{user} to {to}"));
    }
    Ok(moved.join(", "))
}

fn kill(run: &Run, cluster: &mut Cluster) -> io::Result<String> {
    let victim = take_down(run, cluster, NODES - 1)?;
    cluster.start_node(victim)?;
    cluster.wait_until_ready(victim)?;
    await_recovery(run, cluster, victim)
}

fn replace(run: &Run, cluster: &mut Cluster) -> io::Result<String> {
    let victim = take_down(run, cluster, 1)?;
    let name = cluster.member(victim).name();
    cluster.destroy_node(victim)?;
    admin::retry(run, || admin::ask(run, cluster.member(0), &["node", "replace", &name, "--yes"]))?;
    let successor = cluster.add_node()?;
    await_recovery(run, cluster, successor)
}

/// Kills the node at this position, unless that would lose a quorum. Returns its index.
fn take_down(run: &Run, cluster: &mut Cluster, position: usize) -> io::Result<usize> {
    ensure(run.nodes().len() == NODES, "skipped, because a node is missing")?;
    admin::await_voters(run, cluster)?;
    let victim = cluster.numbers()[position];
    run.is_degraded.store(true, Ordering::Relaxed);
    cluster.kill9(victim)?;
    run.publish_nodes(cluster);
    run.save_logs(cluster);
    thread::sleep(DOWNTIME);
    Ok(victim)
}

fn await_recovery(run: &Run, cluster: &Cluster, node: usize) -> io::Result<String> {
    run.publish_nodes(cluster);
    admin::await_catch_up(run, cluster, node)?;
    admin::await_voters(run, cluster)?;
    Ok(format!("{} has caught up, and votes", cluster.member(node).name()))
}
