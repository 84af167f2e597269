//! A cluster of several nodes, from the first `cluster init` to the last comparison of replicas.

use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rustix::process::Signal;

use super::bucket::Bucket;
use super::certificate::ServerCertificate;
use super::member::{Member, MemberOptions, PORTS, name};
use super::network::Network;
use super::shim::Shim;
use super::space::Space;
use super::sweeper::Sweeper;
use super::view::View;
use crate::client::Imap;
use crate::harness::{Account, MemoryCgroups, Ports, mailrook_bin, wait_until};

/// Timeout of a start with keys, tables and elections of all nodes, on a busy machine.
const READY_TIMEOUT: Duration = Duration::from_secs(90);
/// Time for a node to be ready again, or a shard to have a leader, after a stall of the machine.
const RECOVERED_WITHIN: Duration = Duration::from_secs(30);
/// Time for the replicas to become equal once all faults are healed.
const EQUAL_WITHIN: Duration = Duration::from_secs(60);
/// Accounts added at the same time: a password hash takes a core.
const ACCOUNTS_AT_ONCE: usize = 4;
const DOMAIN: &str = "example.test";
/// Replicas of every group, unless the cluster has fewer nodes.
const COPIES: usize = 3;

/// Options of a new cluster.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// Number of nodes at the start.
    pub nodes: usize,
    /// Number of accounts.
    pub accounts: usize,
    /// Size of each node's disk in MiB, if these should be small enough to fill.
    pub disk_mebibytes: Option<u64>,
    /// Size of the last node's disk in MiB, if it differs.
    pub last_disk_mebibytes: Option<u64>,
    /// Number of shards.
    pub shards: u32,
    /// Environment variables of the nodes.
    pub environment: HashMap<String, String>,
    /// Largest number of connections of a node, if not the default one.
    pub connections_max: Option<usize>,
    /// Number of nodes, from the first, that accept and send mail; `None` for all. The others store
    /// it and serve its readers.
    pub fronts: Option<usize>,
    /// True if the nodes listen at all their addresses, for clients at other hosts. Services that
    /// take passwords without TLS never do.
    pub listens_everywhere: bool,
    /// True if mail programs elsewhere in the network reach the nodes, at
    /// [`NETWORK_PORTS`](super::NETWORK_PORTS).
    pub serves_network: bool,
    /// Additional sections of each node's configuration.
    pub settings: String,
    /// Additional lines of each node's section `[store]`.
    pub store_settings: String,
    /// Additional lines of each node's section `[listen]`.
    pub listen_settings: String,
    /// Memory limits: one cgroup for each node that is ever added.
    pub cgroups: Option<Arc<MemoryCgroups>>,
    /// Program that the nodes run, if not the one under test.
    pub program: Option<PathBuf>,
    /// Bucket that every node can reach. [`Self::settings`] must have its section.
    pub bucket: Option<Arc<Bucket>>,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            nodes: 3,
            accounts: 30,
            disk_mebibytes: None,
            last_disk_mebibytes: None,
            shards: 4,
            environment: HashMap::new(),
            connections_max: None,
            fronts: None,
            listens_everywhere: false,
            serves_network: false,
            settings: String::new(),
            store_settings: String::new(),
            listen_settings: String::new(),
            cgroups: None,
            program: None,
            bucket: None,
        }
    }
}

/// A running cluster. It is removed when dropped, and when the test process ends in any way.
pub struct Cluster {
    /// Nodes that the test started; a removed one stays in the list, stopped.
    members: Vec<Member>,
    removed: Vec<usize>,
    /// Network between the nodes.
    pub network: Network,
    accounts: Vec<Account>,
    options: ClusterOptions,
    shim: Shim,
    certificate: ServerCertificate,
    folder: PathBuf,
    sweeper: Sweeper,
}

impl Cluster {
    /// Starts a cluster and waits until every group has all its replicas.
    pub fn start(options: ClusterOptions) -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("mailrook-cluster-").tempdir()?.keep();
        let sweeper = Sweeper::new(&folder)?;
        // The nodes change to an ordinary user.
        fs::set_permissions(&folder, fs::Permissions::from_mode(0o755))?;
        let mut cluster = Self {
            members: Vec::new(),
            removed: Vec::new(),
            network: Network::new(0)?,
            accounts: Vec::new(),
            shim: Shim::build(&folder)?,
            certificate: ServerCertificate::make(&folder)?,
            options,
            folder,
            sweeper,
        };
        for _ in 0..cluster.options.nodes {
            cluster.add_node()?;
        }
        cluster.make_accounts()?;
        cluster.wait_until_whole()?;
        Ok(cluster)
    }

    /// Adds a node; returns its index.
    pub fn add_node(&mut self) -> io::Result<usize> {
        self.add_node_with(|cluster, member| {
            if member.number == 0 {
                return member.ask(&["cluster", "init"], "").map(drop);
            }
            let token = cluster.anyone()?.ask(&["node", "token"], "")?;
            let token = token["token"].as_str().unwrap_or_default();
            member.ask(&["node", "join", token], "").map(drop)
        })
    }

    /// Adds a node whose data directory `prepare` creates; returns its index.
    pub fn add_node_with(
        &mut self,
        prepare: impl FnOnce(&Self, &Member) -> io::Result<()>,
    ) -> io::Result<usize> {
        let number = self.network.add_node()?;
        let folder = self.folder.join(name(number));
        fs::create_dir(&folder)?;
        let control = self.shim.control(&folder.join("control"))?;
        let options = MemberOptions {
            number,
            folder: &folder,
            disk_mebibytes: (self.options.last_disk_mebibytes)
                .filter(|_| number + 1 == self.options.nodes)
                .or(self.options.disk_mebibytes),
            shards: self.options.shards,
            environment: &self.options.environment,
            certificate: &self.certificate,
            connections_max: self.options.connections_max,
            is_front: self.options.fronts.is_none_or(|fronts| number < fronts),
            listens_everywhere: self.options.listens_everywhere,
            serves_network: self.options.serves_network,
            settings: &self.options.settings,
            store_settings: &self.options.store_settings,
            listen_settings: &self.options.listen_settings,
            cgroups: self.options.cgroups.clone(),
            program: self.program()?,
        };
        let space = Arc::clone(self.network.space(number));
        if let Some(bucket) = &self.options.bucket {
            bucket.attach(&space)?;
        }
        let member = Member::new(space, control, &options)?;
        let prepared = prepare(self, &member);
        // Even a failed node keeps its index, as it does in the network.
        self.members.push(member);
        prepared.inspect_err(|_| self.removed.push(number))?;
        self.start_node(number)?;
        self.wait_until_ready(number)?;
        Ok(number)
    }

    fn program(&self) -> io::Result<PathBuf> {
        match &self.options.program {
            Some(program) => Ok(program.clone()),
            None => mailrook_bin(),
        }
    }

    fn make_accounts(&mut self) -> io::Result<()> {
        let first = &self.members[0];
        first.ask(&["domain", "add", DOMAIN], "")?;
        let account = |number| Account {
            user: format!("user{number}@{DOMAIN}"),
            password: format!("password of user {number}"),
        };
        self.accounts = (1..=self.options.accounts).map(account).collect();
        for some in self.accounts.chunks(ACCOUNTS_AT_ONCE) {
            let add = |account: &Account| {
                let words = ["account", "add", &account.user, "--password-stdin"];
                first.ask(&words, &account.password).map(drop)
            };
            thread::scope(|scope| {
                let adding: Vec<_> = some.iter().map(|a| scope.spawn(move || add(a))).collect();
                let mut ended = adding.into_iter().map(|adding| adding.join());
                ended.try_for_each(|ended| ended.unwrap_or_else(|e| std::panic::resume_unwind(e)))
            })?;
        }
        Ok(())
    }

    /// Accounts of the cluster.
    pub fn accounts(&self) -> &[Account] {
        &self.accounts
    }

    /// Ports of every node, on its own loopback.
    pub fn ports(&self) -> Ports {
        PORTS
    }

    /// Folder of all files, which is removed when the test process has ended in any way.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Certificate that clients with TLS must trust.
    pub fn certificate(&self) -> &Path {
        &self.certificate.chain
    }

    /// Indices of the cluster's nodes, whether they run or not.
    pub fn numbers(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|number| !self.removed.contains(number)).collect()
    }

    /// Namespaces of the cluster's nodes: clients enter one and use its loopback.
    pub fn spaces(&self) -> Vec<Arc<Space>> {
        self.numbers().into_iter().map(|number| Arc::clone(self.members[number].space())).collect()
    }

    /// Node with this index.
    pub fn member(&self, number: usize) -> &Member {
        &self.members[number]
    }

    /// First node that answers admin commands; waits for one if none does.
    pub fn anyone(&self) -> io::Result<&Member> {
        let mut ready = None;
        let _ = wait_until(RECOVERED_WITHIN, "a node to be ready", || {
            let mut members = self.numbers().into_iter().map(|n| &self.members[n]);
            ready = members.find(|m| m.pid().is_some() && m.not_ready_because().is_none());
            ready.is_some()
        });
        ready.ok_or_else(|| io::Error::other(format!("no node is ready: {}", self.state())))
    }

    /// Logs in to IMAP at a node.
    pub fn imap(&self, node: usize, account: usize) -> io::Result<Imap> {
        let Account { user, password } = &self.accounts[account];
        self.members[node].space().within(|| Imap::login(PORTS.imap, user, password))?
    }

    /// Replaces text in the additional sections of present and future nodes, and reloads them.
    pub fn replace_setting(&mut self, old: &str, new: &str) -> io::Result<()> {
        self.options.settings = self.options.settings.replace(old, new);
        self.numbers().into_iter().try_for_each(|n| self.members[n].replace_setting(old, new))
    }

    /// Has a process group of the test killed with the nodes, however the test ends.
    pub fn adopt(&mut self, group: u32) -> io::Result<()> {
        self.sweeper.lives(group)
    }

    // --- faults of one node ---

    /// Starts a node that does not run.
    pub fn start_node(&mut self, number: usize) -> io::Result<()> {
        let pid = self.members[number].start()?;
        self.sweeper.lives(pid)
    }

    /// SIGKILL.
    pub fn kill9(&mut self, number: usize) -> io::Result<()> {
        let pid = self.members[number].kill9()?;
        pid.map_or(Ok(()), |pid| self.sweeper.ended(pid))
    }

    /// SIGTERM, and the wait for its end.
    pub fn stop(&mut self, number: usize) -> io::Result<()> {
        let pid = self.members[number].stop()?;
        pid.map_or(Ok(()), |pid| self.sweeper.ended(pid))
    }

    /// Stops a node gracefully and starts it with this program, on the same data.
    pub fn restart_as(&mut self, number: usize, program: &Path) -> io::Result<()> {
        self.stop(number)?;
        program.clone_into(&mut self.members[number].program);
        self.start_node(number)
    }

    /// Like [`Cluster::restart_as`], and waits until the cluster is whole again.
    pub fn upgrade_node(&mut self, number: usize, program: &Path) -> io::Result<()> {
        self.restart_as(number, program)?;
        self.wait_until_whole()
    }

    /// Restarts all nodes with their clocks this far ahead, as after a downtime of that length.
    pub fn restart_with_clocks_ahead(&mut self, ahead: Duration) -> io::Result<()> {
        for number in self.numbers() {
            self.stop(number)?;
        }
        for number in self.numbers() {
            (self.members[number].control).clock_off_by(ahead.as_secs().cast_signed())?;
            self.start_node(number)?;
        }
        self.wait_until_whole()
    }

    /// Drains and removes a node; it is stopped and no longer counted.
    pub fn remove_node(&mut self, number: usize) -> io::Result<()> {
        let (name, copies) = (name(number), self.copies());
        self.removed.push(number);
        let other = self.anyone()?;
        other.ask(&["node", "drain", &name], "")?;
        let empty = || {
            let view = self.view();
            view.is_ok_and(|v| v.is_empty_handed(&name) && v.missing(copies).is_none())
        };
        let what = format!("{name} to be drained");
        wait_until(READY_TIMEOUT, &what, empty)?;
        self.anyone()?.ask(&["node", "remove", &name], "")?;
        self.stop(number)
    }

    /// Kills a node and deletes its data, without telling the others. It is no longer counted.
    pub fn destroy_node(&mut self, number: usize) -> io::Result<()> {
        self.kill9(number)?;
        self.removed.push(number);
        let member = &self.members[number];
        fs::remove_dir_all(member.space().path(&member.data()))
    }

    /// Ends every fault: all nodes run, reach each other, and have fast disks with free space and
    /// correct clocks.
    pub fn heal(&mut self) -> io::Result<()> {
        self.network.heal()?;
        for number in self.numbers() {
            let member = &mut self.members[number];
            member.control.calm()?;
            if let Some(disk) = &member.disk {
                disk.empty()?;
            }
            member.signal(Signal::CONT)?;
            if !member.is_running() {
                self.kill9(number)?;
                self.start_node(number)?;
            }
        }
        Ok(())
    }

    /// Nodes whose process ended by itself.
    pub fn fallen(&mut self) -> Vec<usize> {
        let numbers = self.numbers().into_iter();
        numbers
            .filter(|n| self.members[*n].pid().is_some() && !self.members[*n].is_running())
            .collect()
    }

    // --- its status ---

    /// Status of the cluster, from a node that is ready.
    pub fn view(&self) -> io::Result<View> {
        View::of(&self.anyone()?.ask(&["status"], "")?)
    }

    /// Number of replicas that each group should have.
    pub fn copies(&self) -> usize {
        COPIES.min(self.numbers().len())
    }

    /// Index of the node that leads the shard of an account; waits for an election to end.
    pub fn leader_of(&self, account: usize) -> io::Result<usize> {
        let mut leader = Err(io::Error::other("no node was asked"));
        let _ = wait_until(RECOVERED_WITHIN, "a leader", || {
            leader = self.anyone().and_then(|asked| self.leader_of_in(asked, account));
            leader.is_ok()
        });
        leader
    }

    /// Index of that leader according to this node.
    pub fn leader_of_as_said_by(&self, node: usize, account: usize) -> io::Result<usize> {
        self.leader_of_in(&self.members[node], account)
    }

    fn leader_of_in(&self, asked: &Member, account: usize) -> io::Result<usize> {
        let shard = self.shard_of(asked, account)?;
        let view = View::of(&asked.ask(&["status"], "")?)?;
        self.leader_of_shard(&view, shard)
    }

    fn shard_of(&self, asked: &Member, account: usize) -> io::Result<u32> {
        let user = &self.accounts[account].user;
        let shown = asked.ask(&["account", "show", user], "")?;
        let shard = shown["account"]["shard"].as_u64().and_then(|s| u32::try_from(s).ok());
        shard.ok_or_else(|| io::Error::other(format!("no shard in {shown}")))
    }

    /// The shard of an account.
    pub fn shard_of_account(&self, account: usize) -> io::Result<u32> {
        self.shard_of(self.anyone()?, account)
    }

    /// Index of the node that leads a shard, according to this status.
    pub fn leader_of_shard(&self, view: &View, shard: u32) -> io::Result<usize> {
        let leader = view.leader_of(shard);
        self.numbers()
            .into_iter()
            .find(|number| leader == Some(&name(*number)))
            .ok_or_else(|| io::Error::other(format!("shard {shard} has no leader: {view:?}")))
    }

    /// Waits until a node is ready.
    pub fn wait_until_ready(&self, number: usize) -> io::Result<()> {
        let member = &self.members[number];
        let what = format!("{} to be ready", member.name());
        wait_until(READY_TIMEOUT, &what, || member.not_ready_because().is_none())
            .map_err(|e| io::Error::new(e.kind(), format!("{e}: {}", self.state())))
    }

    /// Waits until all nodes are ready and every group has its leader and its replicas.
    pub fn wait_until_whole(&self) -> io::Result<()> {
        for number in self.numbers() {
            self.wait_until_ready(number)?;
        }
        let whole = || self.view().is_ok_and(|v| v.missing(self.copies()).is_none());
        wait_until(READY_TIMEOUT, "every group to have its copies", whole)
            .map_err(|e| io::Error::new(e.kind(), format!("{e}: {}", self.state())))
    }

    /// Compares all replicas by digest; the error names those that differ. They are equal soon
    /// after the last write, except for changes that the cluster makes by itself meanwhile.
    pub fn verify(&self) -> io::Result<()> {
        let mut said = Ok(());
        let equal = || {
            said = self.anyone().and_then(|node| node.ask(&["cluster", "verify"], "").map(drop));
            said.is_ok()
        };
        match wait_until(EQUAL_WITHIN, "the copies to be equal", equal) {
            Ok(()) => Ok(()),
            Err(waited) => said.map_err(|e| io::Error::new(e.kind(), format!("{waited}: {e}"))),
        }
    }

    /// Use of the nodes' disks.
    pub fn disks(&self) -> String {
        let of = |member: &Member| {
            let used = member.disk.as_ref().map(|disk| disk.used());
            let used = used.map(|used| used.unwrap_or_else(|e| e.to_string()));
            format!("{}: {}\n", member.name(), used.unwrap_or_default())
        };
        self.numbers().into_iter().map(|n| of(self.member(n))).collect()
    }

    /// Status, disks and logs, to explain a failure.
    pub fn state(&self) -> String {
        let of = |member: &Member| {
            let status = member.ask(&["status"], "").ok();
            let cluster = status.map(|s| s["cluster"].to_string());
            format!(
                "--- {}, pid {:?}, not ready because {:?}\nstatus: {}\n{}\n",
                member.name(),
                member.pid(),
                member.not_ready_because(),
                cluster.unwrap_or_default(),
                member.log_tail(30)
            )
        };
        let members: String = self.members.iter().map(of).collect();
        format!("{members}{}", self.disks())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            // The folder is removed with the test, so the last log lines are copied here.
            let logs = |m: &Member| format!("--- {}\n{}\n", m.name(), m.log_tail(30));
            let text: String = self.members.iter().map(logs).collect();
            let _ = io::Write::write_all(&mut io::stderr(), text.as_bytes());
        }
        for number in 0..self.members.len() {
            let _ = self.kill9(number);
        }
    }
}
