//! Addresses that move: what is the same whichever program moves them.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use mailrook_tests::cluster::{Cluster, Fault};
use mailrook_tests::harness::{mailrook_bin, wait_until};
use rustix::process::{Pid, Signal, kill_process_group};

use super::World;
use super::traffic::{Traffic, silence};

/// Moving addresses. Clients know the first one.
pub const ADDRESSES: [Ipv4Addr; 3] =
    [Ipv4Addr::new(10, 86, 0, 200), Ipv4Addr::new(10, 86, 0, 201), Ipv4Addr::new(10, 86, 0, 202)];
/// Place of the program in each node's own file system: keepalived runs nothing that lies where others may write.
const PROGRAM: &str = "/opt/mailrook";
/// Time for an address to move: keepalived takes a second, ucarp four, a busy machine more.
const MOVED_WITHIN: Duration = Duration::from_secs(60);
/// Time for the addresses to be spread again.
const SPREAD_WITHIN: Duration = Duration::from_secs(90);

/// Time for a program to remove its addresses and end.
const STOPPED_WITHIN: Duration = Duration::from_secs(10);

/// Program that moves addresses, at one node.
pub struct Mover(Child);

impl Mover {
    /// Starts a program in a node's namespaces. It ends with the test.
    pub fn start(
        cluster: &mut Cluster,
        node: usize,
        words: &[&str],
        environment: &[(&str, &str)],
    ) -> io::Result<Self> {
        let log = File::create(folder(cluster, node).join("mover.log"))?;
        let mut command = cluster.member(node).space().command(words[0]);
        let child = command
            .args(&words[1..])
            .envs(environment.iter().copied())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0)
            .spawn()?;
        cluster.adopt(child.id())?;
        Ok(Self(child))
    }
}

impl Drop for Mover {
    /// Lets it remove its addresses first.
    fn drop(&mut self) {
        let group = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw);
        let signal = |signal| group.map(|group| kill_process_group(group, signal));
        signal(Signal::TERM);
        let ended = || matches!(self.0.try_wait(), Ok(Some(_)));
        if wait_until(STOPPED_WITHIN, "a program to stop", ended).is_err() {
            signal(Signal::KILL);
            let _ = self.0.wait();
        }
    }
}

/// Folder of a node's files.
pub fn folder(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.folder().join(cluster.member(node).name())
}

/// Has each node write its configuration for this program into a folder, which is returned.
pub fn configure(cluster: &Cluster, node: usize, program: &str) -> io::Result<PathBuf> {
    let space = cluster.member(node).space();
    let binary = mailrook_bin()?;
    let install = format!(
        "mount -t tmpfs -o mode=755 none /opt && touch {PROGRAM} && mount --bind {} {PROGRAM}",
        binary.display()
    );
    space.run(&["sh", "-c", &install])?;
    let (home, to) = (folder(cluster, node), folder(cluster, node).join("vip"));
    fs::create_dir(&to)?;
    let config = home.join("mailrook.toml");
    let addresses = ADDRESSES.map(|address| address.to_string());
    let mut words = vec![PROGRAM, "--config", text(&config), "cluster", "vip", "config", program];
    words.extend(addresses.iter().map(String::as_str));
    words.extend(["--return-after", "2s", "--out", text(&to)]);
    println!("{}", space.run(&words)?.trim());
    Ok(to)
}

/// A path of the test's own.
pub fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Nodes that have an address.
pub fn holders(cluster: &Cluster, address: Ipv4Addr) -> Vec<usize> {
    let wanted = format!(" {address}/");
    let has = |node: &usize| {
        let words = ["ip", "-oneline", "address", "show", "dev", "eth0"];
        let found = cluster.member(*node).space().run(&words);
        found.unwrap().contains(&wanted)
    };
    cluster.numbers().into_iter().filter(has).collect()
}

/// Number of addresses at each node, if each address is at one node.
fn spread(cluster: &Cluster) -> Option<Vec<usize>> {
    let mut counts = vec![0; cluster.numbers().len()];
    for address in ADDRESSES {
        match holders(cluster, address)[..] {
            [node] => counts[node] += 1,
            _ => return None,
        }
    }
    Some(counts)
}

/// Waits until every address is at one node, and the nodes have so many, in any order.
pub fn wait_for_spread(cluster: &Cluster, within: Duration, wanted: [usize; 3]) {
    let spread_well = || {
        let mut counts = spread(cluster).unwrap_or_default();
        counts.sort_unstable();
        counts == wanted
    };
    let what = format!("the addresses to be at {wanted:?}");
    if let Err(error) = wait_until(within, &what, spread_well) {
        let log = |node: &usize| fs::read_to_string(folder(cluster, *node).join("mover.log"));
        let logs: Vec<_> = cluster.numbers().iter().map(log).collect();
        panic!("{error}: {:?}\n{logs:#?}", spread(cluster));
    }
}

/// Reason for the node with the address to lose it.
struct Case {
    name: &'static str,
    begin: fn(&mut Cluster, usize),
}

const CASES: [Case; 4] = [
    Case {
        name: "drained",
        begin: |cluster, node| {
            let name = cluster.member(node).name();
            ask(cluster, &["node", "drain", &name, "--keep-replicas"]);
        },
    },
    Case { name: "killed", begin: |cluster, node| Fault::Kill(node).begin(cluster).unwrap() },
    Case {
        name: "paused",
        begin: |cluster, node| cluster.member(node).signal(Signal::STOP).unwrap(),
    },
    Case { name: "cut off", begin: |cluster, node| Fault::Isolate(node).begin(cluster).unwrap() },
];

/// Gives a command to any node.
fn ask(cluster: &Cluster, words: &[&str]) {
    cluster.anyone().unwrap().ask(words, "").unwrap();
}

/// Lets the node with the address fail in several ways while clients work. `start` has a node move the addresses.
pub fn leave_nodes_that_fail(start: impl Fn(&mut Cluster, usize) -> io::Result<Mover>) {
    let mut world = World::start(ADDRESSES[0]).unwrap();
    let nodes = world.cluster.numbers();
    let start = |node: &usize| start(&mut world.cluster, *node).unwrap();
    let movers: Vec<Mover> = nodes.iter().map(start).collect();
    wait_for_spread(&world.cluster, SPREAD_WITHIN, [1, 1, 1]);
    let traffic = Traffic::start(&world);
    let mut moves = Vec::new();
    for case in CASES {
        let cluster = &mut world.cluster;
        let mut found = Vec::new();
        wait_until(SPREAD_WITHIN, "one node to have the address", || {
            found = holders(cluster, ADDRESSES[0]);
            found.len() == 1
        })
        .unwrap();
        let node = found[0];
        traffic.wait_for_answer_of(&cluster.member(node).name());
        let since = Instant::now();
        (case.begin)(cluster, node);
        traffic.wait_for_answer_of_another(&cluster.member(node).name());
        wait_for_spread(cluster, MOVED_WITHIN, [0, 1, 2]);
        assert_ne!(holders(cluster, ADDRESSES[0]), [node], "{}", case.name);
        traffic.wait_for_progress();
        moves.push((case.name, cluster.member(node).name(), since));
        // A node that was paused or cut off goes on with what its clients have sent to another one since.
        cluster.heal().unwrap();
        let name = cluster.member(node).name();
        ask(cluster, &["node", "undrain", &name]);
        cluster.wait_until_whole().unwrap();
        wait_for_spread(cluster, SPREAD_WITHIN, [1, 1, 1]);
    }
    let answers = traffic.end(&world);
    for (name, node, since) in moves {
        let silence = silence(&answers, &node, since);
        println!("{name}: {silence:?} from the last answer of {node} to the first of another node");
        assert!(silence.is_some_and(|silence| silence < MOVED_WITHIN));
    }
    world.cluster.verify().unwrap();
    drop(movers);
}
