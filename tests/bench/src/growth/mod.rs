//! Cost of a node as the cluster grows, at constant load per node.
//!
//! Each size is a cluster of its own, in network namespaces: it begins with three nodes, gets more
//! of them, and then shards in proportion, as an administrator would add them. Every node gets the
//! same load ([`load`]), whose users may be on any shard. The cost is read from outside the
//! processes ([`cost`]): first without clients, then under load.
//!
//! All nodes share the machine, so the load is small, and processor time is counted instead of
//! speed.

mod cost;
mod load;

use std::fmt::Write as _;
use std::io::{self, Write};
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

pub use cost::NodeCost;
use load::{Control, NodeLoad};

use super::sample::median;
use mailrook_tests::cluster::{Cluster, ClusterOptions};
use mailrook_tests::harness::{Account, ProcessTree, in_parallel, wait_until};

/// Sizes of the cluster, unless others are named.
pub const SIZES: [usize; 4] = [3, 5, 7, 12];
/// Nodes that a cluster begins with.
const FIRST_NODES: usize = 3;
/// Shards for each node: three replicas of each make twelve groups a node.
const SHARDS_PER_NODE: usize = 4;
/// Accounts for each shard. With a fraction the lowest shards, and so the first nodes, would get more of the load.
const ACCOUNTS_PER_SHARD: usize = 3;
/// Accounts added at the same time: a password hash takes a core.
const ACCOUNTS_AT_ONCE: usize = 4;
/// Time for the replicas and leaders of a new size to be where they belong.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for the background work of a new cluster to end.
const SETTLE_TIME: Duration = Duration::from_secs(60);
/// Time for all clients to log in.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(120);
/// Duration of one measurement; the median of several counts, as others may use the machine.
const WINDOW: Duration = Duration::from_secs(10);

/// Costs of the nodes of one cluster.
#[derive(Debug, Clone)]
pub struct ClusterCost {
    /// Number of nodes.
    pub nodes: usize,
    /// Number of shards.
    pub shards: usize,
    /// Mean memory that a node has allocated under load, in KiB.
    pub memory_kib: f64,
    /// Cost without clients.
    pub idle: PhaseCost,
    /// Cost under load.
    pub busy: PhaseCost,
    /// Operations of the clients in a second, by node.
    pub operations: f64,
}

/// Cost per second over some time.
#[derive(Debug, Clone, Copy, Default)]
pub struct PhaseCost {
    /// Mean of all nodes.
    pub mean: NodeCost,
    /// Processor time of the node that used most, in ms.
    pub highest_cpu_ms: f64,
}

/// Measures clusters of these sizes, each in this many windows.
pub fn measure_growth(
    sizes: &[usize],
    windows: usize,
    progress: &mut dyn Write,
) -> io::Result<Vec<ClusterCost>> {
    let mut measured = Vec::new();
    for nodes in sizes {
        let cost = measure_size(*nodes, windows, progress)?;
        writeln!(progress, "{}", growth_table(std::slice::from_ref(&cost)))?;
        measured.push(cost);
    }
    Ok(measured)
}

fn measure_size(nodes: usize, windows: usize, progress: &mut dyn Write) -> io::Result<ClusterCost> {
    let shards = SHARDS_PER_NODE * nodes;
    writeln!(progress, "{nodes} nodes with {shards} shards: making them")?;
    let (cluster, accounts) = grown_cluster(nodes, shards)?;
    thread::sleep(SETTLE_TIME);
    let idle = measure_phase(&cluster, windows)?;
    writeln!(progress, "{nodes} nodes: idle nodes are measured")?;
    let control = Control::default();
    thread::scope(|scope| {
        let mut clients = Vec::new();
        for number in cluster.numbers() {
            let load = NodeLoad {
                space: cluster.member(number).space(),
                accounts: &accounts,
                nodes,
                seed: number as u64,
            };
            let control = &control;
            clients.push(scope.spawn(move || {
                thread::scope(|scope| {
                    let delivering = scope.spawn(|| load.deliver(control));
                    let read = load.read_mail(control);
                    let delivered = delivering.join().unwrap_or_else(|panic| {
                        std::panic::resume_unwind(panic);
                    });
                    read.and(delivered)
                })
            }));
        }
        let measured = measure_busy(&cluster, windows, &control);
        control.stop.store(true, Ordering::Relaxed);
        for client in clients {
            client.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        let (busy, operations) = measured?;
        Ok(ClusterCost {
            nodes,
            shards,
            memory_kib: mean_memory_kib(&cluster),
            idle,
            busy,
            operations,
        })
    })
}

/// Measures the nodes under load; returns their cost and the operations per second of a node.
fn measure_busy(
    cluster: &Cluster,
    windows: usize,
    control: &Control,
) -> io::Result<(PhaseCost, f64)> {
    let nodes = cluster.numbers().len();
    wait_until(LOGIN_TIMEOUT, "all clients to log in", || {
        control.ready.load(Ordering::Relaxed) == nodes
    })?;
    thread::sleep(WINDOW / 2);
    let (before, begun) = (control.operations.load(Ordering::Relaxed), Instant::now());
    let busy = measure_phase(cluster, windows)?;
    let done = control.operations.load(Ordering::Relaxed) - before;
    let seconds = begun.elapsed().as_secs_f64();
    Ok((busy, done as f64 / seconds / nodes as f64))
}

/// A cluster that has grown from three nodes, and new accounts on all its shards.
fn grown_cluster(nodes: usize, shards: usize) -> io::Result<(Cluster, Vec<Account>)> {
    let first = nodes.min(FIRST_NODES);
    let mut cluster = Cluster::start(ClusterOptions {
        nodes: first,
        accounts: 0,
        shards: (SHARDS_PER_NODE * first) as u32,
        ..ClusterOptions::default()
    })?;
    while cluster.numbers().len() < nodes {
        cluster.add_node()?;
    }
    let words = ["cluster", "set", "--shards", &shards.to_string()];
    cluster.anyone()?.ask(&words, "")?;
    wait_until_spread(&cluster, shards)?;
    let accounts = add_accounts(&cluster, shards)?;
    Ok((cluster, accounts))
}

/// Waits until every group has its replicas and nothing is left to be moved.
fn wait_until_spread(cluster: &Cluster, shards: usize) -> io::Result<()> {
    let is_spread = || {
        // Looking costs the nodes work that delays them.
        thread::sleep(Duration::from_secs(1));
        cluster.view().is_ok_and(|view| {
            view.groups.len() > shards && view.missing(cluster.copies()).is_none()
        })
    };
    wait_until(SPREAD_TIMEOUT, "all replicas to be spread", is_spread)
        .map_err(|error| io::Error::new(error.kind(), format!("{error}: {}", cluster.state())))
}

/// Adds accounts in rounds of one for each shard: a new account goes to the shard with the fewest.
fn add_accounts(cluster: &Cluster, shards: usize) -> io::Result<Vec<Account>> {
    let account = |number| Account {
        user: format!("user{number}@example.test"),
        password: format!("password of user {number}"),
    };
    let accounts: Vec<Account> = (1..=ACCOUNTS_PER_SHARD * shards).map(account).collect();
    let member = cluster.anyone()?;
    for round in accounts.chunks(shards) {
        in_parallel(ACCOUNTS_AT_ONCE, |thread| {
            let own = round.iter().skip(thread).step_by(ACCOUNTS_AT_ONCE);
            for Account { user, password } in own {
                member.ask(&["account", "add", user, "--password-stdin"], password)?;
            }
            Ok(())
        })?;
    }
    Ok(accounts)
}

fn measure_phase(cluster: &Cluster, windows: usize) -> io::Result<PhaseCost> {
    let phases: io::Result<Vec<_>> = (0..windows).map(|_| measure_window(cluster)).collect();
    let phases = phases?;
    let middle = |value: fn(&PhaseCost) -> f64| {
        let values: Vec<f64> = phases.iter().map(value).collect();
        median(&values).0
    };
    Ok(PhaseCost {
        mean: NodeCost {
            cpu_ms: middle(|phase| phase.mean.cpu_ms),
            network_bytes: middle(|phase| phase.mean.network_bytes),
            packets: middle(|phase| phase.mean.packets),
            disk_bytes: middle(|phase| phase.mean.disk_bytes),
        },
        highest_cpu_ms: middle(|phase| phase.highest_cpu_ms),
    })
}

fn measure_window(cluster: &Cluster) -> io::Result<PhaseCost> {
    let read = || {
        let members = cluster.numbers().into_iter();
        let costs = members.map(|number| NodeCost::read(cluster.member(number)));
        costs.collect::<io::Result<Vec<_>>>()
    };
    let (before, begun) = (read()?, Instant::now());
    thread::sleep(WINDOW);
    let (after, seconds) = (read()?, begun.elapsed().as_secs_f64());
    let costs = after.into_iter().zip(before);
    let costs: Vec<NodeCost> = costs.map(|(now, then)| (now - then) / seconds).collect();
    let sum = costs.iter().fold(NodeCost::default(), |sum, cost| sum + *cost);
    Ok(PhaseCost {
        mean: sum / costs.len() as f64,
        highest_cpu_ms: costs.iter().map(|cost| cost.cpu_ms).fold(0.0, f64::max),
    })
}

fn mean_memory_kib(cluster: &Cluster) -> f64 {
    let numbers = cluster.numbers();
    let pids = numbers.iter().filter_map(|n| cluster.member(*n).pid());
    let kib = pids.map(|pid| ProcessTree::new(vec![pid]).allocated_kib());
    kib.sum::<u64>() as f64 / numbers.len() as f64
}

/// Factor by which a value changes when the number of nodes doubles, from the first and the last
/// size. Growth in proportion to the nodes gives 2, a constant cost 1.
fn factor_when_doubled(costs: &[ClusterCost], value: impl Fn(&ClusterCost) -> f64) -> Option<f64> {
    let (first, last) = (costs.first()?, costs.last()?);
    let doublings = (last.nodes as f64 / first.nodes as f64).log2();
    (doublings > 0.0).then(|| (value(last) / value(first)).powf(doublings.recip()))
}

/// Column of the table: its head and its value.
type Column = (&'static str, fn(&ClusterCost) -> f64);

const COLUMNS: [Column; 10] = [
    ("idle: CPU, ms/s", |cost| cost.idle.mean.cpu_ms),
    ("highest", |cost| cost.idle.highest_cpu_ms),
    ("packets/s", |cost| cost.idle.mean.packets),
    ("KiB/s", |cost| cost.idle.mean.network_bytes / 1024.0),
    ("busy: CPU, ms/s", |cost| cost.busy.mean.cpu_ms),
    ("highest", |cost| cost.busy.highest_cpu_ms),
    ("packets/s", |cost| cost.busy.mean.packets),
    ("KiB/s", |cost| cost.busy.mean.network_bytes / 1024.0),
    ("disk, KiB/s", |cost| cost.busy.mean.disk_bytes / 1024.0),
    ("memory, MiB", |cost| cost.memory_kib / 1024.0),
];

/// Table of the costs, each per node, with the factor of a doubling in its last line.
pub fn growth_table(costs: &[ClusterCost]) -> String {
    let heads: String = COLUMNS.iter().map(|(head, _)| format!(" {head} |")).collect();
    let mut text = format!(
        "| nodes | shards | operations/s |{heads}\n{}|\n",
        "|---".repeat(COLUMNS.len() + 3)
    );
    for cost in costs {
        let (nodes, shards, operations) = (cost.nodes, cost.shards, cost.operations);
        let _ = write!(text, "| {nodes} | {shards} | {operations:.1} |");
        for (_, value) in COLUMNS {
            let _ = write!(text, " {:.1} |", value(cost));
        }
        text.push('\n');
    }
    if let Some(operations) = factor_when_doubled(costs, |cost| cost.operations) {
        let _ = write!(text, "| doubled | | ×{operations:.2} |");
        for (_, value) in COLUMNS {
            let factor = factor_when_doubled(costs, value).unwrap_or(f64::NAN);
            let _ = write!(text, " ×{factor:.2} |");
        }
        text.push('\n');
        text += "\n| CPU of the busiest node, for each doubling | under load | idle | target under load |\n|---|---|---|---|\n";
        for pair in costs.windows(2) {
            let factor = |value: fn(&ClusterCost) -> f64| {
                factor_when_doubled(pair, value).unwrap_or(f64::NAN)
            };
            let busy = factor(|cost| cost.busy.highest_cpu_ms);
            let idle = factor(|cost| cost.idle.highest_cpu_ms);
            let (from, to) = (pair[0].nodes, pair[1].nodes);
            let _ = writeln!(text, "| {from} to {to} nodes | ×{busy:.2} | ×{idle:.2} | ≤ ×1.1 |");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cost(nodes: usize, cpu_ms: f64) -> ClusterCost {
        let phase =
            PhaseCost { mean: NodeCost { cpu_ms, ..NodeCost::default() }, highest_cpu_ms: 1.0 };
        ClusterCost {
            nodes,
            shards: 4 * nodes,
            memory_kib: 2048.0,
            idle: phase,
            busy: phase,
            operations: 7.0,
        }
    }

    #[test]
    fn scaling_report_gives_the_cost_factor_per_doubling_of_nodes() {
        let costs = [cost(3, 10.0), cost(6, 11.0), cost(12, 40.0)];
        let factor = factor_when_doubled(&costs, |cost| cost.idle.mean.cpu_ms);
        assert_eq!(factor, Some(2.0));
        assert_eq!(factor_when_doubled(&costs[..1], |cost| cost.memory_kib), None);
        let table = growth_table(&costs);
        assert!(table.contains("| 12 | 48 | 7.0 | 40.0 |"), "{table}");
        assert!(table.contains("| 6 to 12 nodes | ×1.00 |"), "{table}");
        assert!(table.contains("| doubled | | ×1.00 | ×2.00 |"), "{table}");
    }
}
