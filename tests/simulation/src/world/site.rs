//! The site's machines, and what can physically happen to them.

use std::{
    fs::{self, File},
    io,
    net::Ipv4Addr,
    path::Path,
    time::Duration,
};

use mailrook_simulated_os::{Disk, DiskCondition, Exit, Machine, Process, now};
use parking_lot::Mutex;

use super::{ROOT, config::BUCKET, program};

/// Machine with its disk. A replacement is another node, with another name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Node {
    pub index: usize,
    pub machine: Machine,
    pub disk: Disk,
}

impl Node {
    /// Name in the cluster.
    pub fn name(&self) -> String {
        format!("mail{}", self.index + 1)
    }

    /// Address of the machine.
    pub fn address(&self) -> Ipv4Addr {
        address(self.index)
    }

    /// Directory that is the disk.
    pub fn root(&self) -> String {
        format!("{ROOT}/{}", self.name())
    }

    /// Path of the configuration file, which no fault touches.
    pub fn config_path(&self) -> String {
        self.root() + ".toml"
    }
}

fn address(index: usize) -> Ipv4Addr {
    Ipv4Addr::new(192, 0, 2, index as u8 + 1)
}

/// Physical state of a node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Power {
    /// The machine runs, and its service manager keeps starting the server.
    On,
    Off,
    Destroyed,
}

struct NodeState {
    node: Node,
    power: Power,
    /// Latest server process.
    server: Option<Process>,
    /// Error with which the server before it has ended.
    last_words: String,
    /// Time of the VM snapshot.
    snapshot: Option<Duration>,
}

/// All nodes that have ever existed, and the object storage.
pub struct Site {
    nodes: Mutex<Vec<NodeState>>,
    pub bucket: Disk,
}

impl Site {
    /// Creates a site without nodes.
    pub fn new() -> Site {
        for dir in ["backup", "cold"] {
            fs::create_dir_all(Path::new(BUCKET).join(dir))
                .expect("the working directory is writable");
        }
        Site { nodes: Mutex::default(), bucket: Disk::new(Path::new(BUCKET)) }
    }

    /// Adds a machine with an empty disk. Its server does not start yet.
    pub fn add_node(&self) -> Node {
        let mut nodes = self.nodes.lock();
        let index = nodes.len();
        let root = format!("{ROOT}/mail{}", index + 1);
        fs::create_dir(&root).expect("the working directory is writable");
        let node =
            Node { index, machine: Machine::new(address(index)), disk: Disk::new(root.as_ref()) };
        nodes.push(NodeState {
            node,

            power: Power::Off,
            server: None,
            last_words: String::new(),
            snapshot: None,
        });
        node
    }

    /// Lists the nodes that are in one of these states.
    pub fn nodes(&self, states: &[Power]) -> Vec<Node> {
        let nodes = self.nodes.lock();
        nodes.iter().filter(|it| states.contains(&it.power)).map(|it| it.node).collect()
    }

    /// Lists the nodes that are switched on.
    pub fn running(&self) -> Vec<Node> {
        self.nodes(&[Power::On])
    }

    /// Lists the nodes that are not destroyed.
    pub fn existing(&self) -> Vec<Node> {
        self.nodes(&[Power::On, Power::Off])
    }

    /// Returns the node with this name, if it is switched on.
    pub fn running_node(&self, name: &str) -> Option<Node> {
        self.running().into_iter().find(|node| node.name() == name)
    }

    /// Returns the state of the node with this name.
    pub fn power_of(&self, name: &str) -> Option<Power> {
        self.nodes.lock().iter().find(|it| it.node.name() == name).map(|it| it.power)
    }

    /// Returns the latest server process of a node.
    pub fn server(&self, node: Node) -> Option<Process> {
        self.nodes.lock()[node.index].server
    }

    /// Switches a node on, and starts its server unless that runs.
    pub fn start(&self, node: Node) {
        let state = &mut self.nodes.lock()[node.index];
        state.power = Power::On;
        if state.server.is_none_or(|server| server.exit().is_some()) {
            let [_, errors] = state.server.map(Process::output).unwrap_or_default();
            state.last_words = errors.rsplit_once("mailrook: ").unwrap_or_default().1.to_owned();
            state.server = Some(program::serve(&node));
        }
    }

    /// Returns the error with which the previous server of a node has ended.
    pub fn last_words(&self, node: Node) -> String {
        self.nodes.lock()[node.index].last_words.clone()
    }

    /// Returns the founder, which may be destroyed.
    pub fn first(&self) -> Node {
        self.nodes.lock()[0].node
    }

    /// Lists the running nodes whose servers have ended.
    pub fn ended_servers(&self) -> Vec<(Node, Exit)> {
        let nodes = self.nodes.lock();
        let running = nodes.iter().filter(|it| it.power == Power::On);
        running.filter_map(|it| Some((it.node, it.server?.exit()?))).collect()
    }

    /// Cuts a node's power. `power` is its state from now on.
    pub fn power_off(&self, node: Node, power: Power) {
        self.nodes.lock()[node.index].power = power;
        node.machine.power_off();
        node.disk.lose_unsynced_writes();
    }

    /// Ends all faults of the network, the disks and the clocks.
    pub fn repair(&self) {
        let nodes = self.existing();
        self.bucket.set(|disk| *disk = DiskCondition::HEALTHY);
        for node in &nodes {
            node.machine.set_paused(false);
            node.machine.set_clock_error(0);
            node.disk.set(|disk| *disk = DiskCondition::HEALTHY);
            for other in &nodes {
                node.machine.set_cut(other.machine, false);
                node.machine.set_delay(other.machine, Duration::ZERO);
            }
        }
    }

    /// Takes a VM snapshot, which replaces the previous one.
    pub fn take_snapshot(&self, node: Node) -> io::Result<()> {
        node.disk.set(|disk| disk.is_failing = false);
        replace_tree(node.root().as_ref(), (node.root() + ".snapshot").as_ref())?;
        self.nodes.lock()[node.index].snapshot = Some(now());
        Ok(())
    }

    /// Returns the time of a node's VM snapshot.
    pub fn snapshot_time(&self, node: Node) -> Option<Duration> {
        self.nodes.lock()[node.index].snapshot
    }

    /// Switches a node off, and reverts it to its VM snapshot.
    pub fn revert(&self, node: Node) -> io::Result<()> {
        self.power_off(node, Power::Off);
        node.disk.set(|disk| *disk = DiskCondition::HEALTHY);
        replace_tree((node.root() + ".snapshot").as_ref(), node.root().as_ref())
    }
}

fn replace_tree(from: &Path, to: &Path) -> io::Result<()> {
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir(to)?;
    fs::set_permissions(to, from.metadata()?.permissions())?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (metadata, copy) = (entry.metadata()?, to.join(entry.file_name()));
        if metadata.is_dir() {
            replace_tree(&entry.path(), &copy)?;
        } else if metadata.is_file() {
            fs::copy(entry.path(), &copy)?;
            File::open(copy)?.set_modified(metadata.modified()?)?;
        }
    }
    Ok(())
}
