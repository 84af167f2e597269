//! Run of one simulation: the cluster is set up, clients and faults act on it, the faults end, and the invariants are
//! checked.

mod compaction_crashes;
mod deposed_leader;
mod follower_reads;
mod gray_failure;
mod growth;
mod lost_reply;
mod pair;
mod partial_partition;
mod recreated_replicas;
mod slow_disks;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_cluster::{FaultInjection, GroupStatus, RaftRole};
use mailrook_control::FEATURE_LEVELS;
use mailrook_meta::MetaCommand;
use mailrook_store_api::PreparedMessage;
use mailrook_transport::RequestHandlers;
use mailrook_types::{AccountId, NodeId, ShardId};
use parking_lot::Mutex;

use crate::simulation::failure::Failure;
use crate::simulation::{
    boot::Nobody,
    chance::Chance,
    copies::{Content, contents},
    faults::Faults,
    front::{self, Load, Retry},
    invariants,
    ledger::Ledger,
    watch::Watch,
    world::{EPOCH_MS, FRONT, World},
};
pub use compaction_crashes::run_compaction_crashes;
pub use deposed_leader::run_deposed_leader;
pub use follower_reads::run_follower_reads;
pub use gray_failure::run_gray_failure;
pub use growth::{NodeTraffic, measure_traffic};
pub use lost_reply::run_lost_reply;
pub use pair::{run_pair, run_slow_standby};
pub use partial_partition::{Layout, run_partial_partition};
pub use recreated_replicas::run_recreated_replicas;
pub use slow_disks::{run_slow_disks, run_stalled_successor};

/// Maximum time for the cluster's setup, and for each node of it.
const MADE_MAX_MS: u64 = 60_000;
const MADE_MAX_PER_NODE_MS: u64 = 5_000;

/// Duration of the faults.
const FAULTS_MS: u64 = 30_000;

/// Interval between pipelined commands on the nodes during the faults.
const PIPELINES_EVERY_MS: u64 = 2000;

/// Maximum time for the recovery afterwards: elections, steps of the controller, snapshots.
const RECOVERED_MAX_MS: u64 = 90_000;

/// Interval between observations of the replicas.
const LOOK_EVERY_MS: u64 = 40;

/// More than one heartbeat, after which followers know the commit index.
const SETTLE_MS: u64 = 2000;

/// Parameters of a simulation.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    pub seed: u64,
    pub injected_fault: Option<FaultInjection>,
    pub retry: Retry,
}

/// Observations for the invariants.
pub struct Evidence {
    pub ledger: Ledger,
    pub watch: Watch,
    pub incidents: Vec<String>,
    /// Content of each group's replicas at the end.
    pub copies: BTreeMap<ShardId, Vec<(NodeId, Content)>>,
    /// Result of the recovery.
    pub recovered: Result<(), Failure>,
    pub trace: String,
    pub messages: u64,
    pub simulated_ms: u64,
}

/// Runs a simulation, and fails with the broken invariants.
pub fn run(scenario: Scenario) -> Result<Evidence, Failure> {
    let evidence = Run::new(scenario).run()?;
    invariants::check(&evidence)?;
    Ok(evidence)
}

struct Run {
    world: World,
    scenario: Scenario,
    /// Number of accounts.
    accounts: u64,
    /// Replicas that each group should have.
    copies: usize,
    ledger: Arc<Mutex<Ledger>>,
    watch: Watch,
    look_every_ms: u64,
    next_look_ms: u64,
}

impl Run {
    fn new(scenario: Scenario) -> Run {
        // Three nodes leave no room to move replicas, four do, and five offer a choice.
        let nodes = [3, 4, 3, 5][(scenario.seed % 4) as usize];
        let shards = [1, 2][(scenario.seed / 4 % 2) as usize];
        let run = Run::with_size(scenario, (nodes, shards), 3);
        run.world.shared.net.set_relaying(!scenario.seed.is_multiple_of(3));
        run
    }

    fn with_size(scenario: Scenario, (nodes, shards): (u64, u32), accounts: u64) -> Run {
        Run {
            world: World::new(scenario.seed, (nodes, shards), scenario.injected_fault),
            scenario,
            accounts,
            copies: 3,
            ledger: Arc::default(),
            watch: Watch::default(),
            look_every_ms: LOOK_EVERY_MS,
            next_look_ms: 0,
        }
    }

    fn step(&mut self) {
        self.world.step();
        if self.world.shared.now_ms() >= self.next_look_ms {
            self.next_look_ms += self.look_every_ms;
            self.watch.look(&self.world);
        }
    }

    /// Advances until `done` returns true, for at most `max_ms`.
    fn until(&mut self, max_ms: u64, mut done: impl FnMut(&mut Run) -> bool) -> bool {
        let end = self.world.shared.now_ms() + max_ms;
        while self.world.shared.now_ms() < end {
            if done(self) {
                return true;
            }
            if !self.world.shared.incidents.lock().is_empty() {
                return false;
            }
            self.step();
        }
        false
    }

    fn run(mut self) -> Result<Evidence, Failure> {
        let accounts = self.make()?;
        let stop = Arc::new(AtomicBool::new(false));
        self.load(&accounts, &stop);
        self.go_wrong(&accounts);
        let recovered = self.recover(&accounts, &stop);
        Ok(self.into_evidence(recovered))
    }

    fn into_evidence(self, recovered: Result<(), Failure>) -> Evidence {
        let (trace, messages) = self.world.shared.net.trace();
        let incidents = self.world.shared.incidents.lock().clone();
        let copies = contents(&self.world);
        Evidence {
            ledger: std::mem::take(&mut self.ledger.lock()),
            watch: self.watch,
            incidents,
            copies,
            recovered,
            trace,
            messages,
            simulated_ms: self.world.shared.now_ms(),
        }
    }

    /// Sets up the cluster and its accounts.
    fn make(&mut self) -> Result<Vec<AccountId>, Failure> {
        let nobody = || Arc::new(Nobody) as Arc<dyn mailrook_transport::NodeRequestHandler>;
        let handlers = RequestHandlers {
            consensus: nobody(),
            store: nobody(),
            control: nobody(),
            bulk: nobody(),
        };
        let shared = Arc::clone(&self.world.shared);
        shared.net.start(FRONT, handlers, None, self.world.front.handle());
        let ids = self.world.ids();
        let founder = self.world.founder().expect("a scenario has nodes");
        ids.iter().for_each(|id| self.world.start(*id));
        let accounts = Arc::new(Mutex::new(Vec::new()));
        let (made, wanted) = (Arc::clone(&accounts), self.accounts);
        let client = front::client(&shared, &[founder]);
        self.world.front.spawn(async move {
            front::join(&client, founder, &ids, EPOCH_MS).await;
            let to = FEATURE_LEVELS.highest;
            front::command(&client, MetaCommand::RaiseFeatureLevel { to }).await;
            front::command(&client, MetaCommand::SetHealAfter { ms: 60_000 }).await;
            *made.lock() = front::add_accounts(&client, wanted).await;
        });
        let max_ms = MADE_MAX_MS + MADE_MAX_PER_NODE_MS * self.world.ids().len() as u64;
        let is_made = self.until(max_ms, |run| !accounts.lock().is_empty() && run.is_whole());
        let accounts = accounts.lock().clone();
        match is_made {
            true => Ok(accounts),
            false => Err(Failure::Safety(format!(
                "the cluster was not made: {} accounts, {:?}",
                accounts.len(),
                self.world.shared.incidents.lock(),
            ))),
        }
    }

    /// Reports of each group's replicas.
    fn groups(&self) -> impl Iterator<Item = Vec<GroupStatus>> {
        (0..=self.world.shards).map(ShardId).map(|shard| {
            let copies = (self.world.ids().into_iter())
                .filter_map(|id| self.world.node(id)?.group(shard))
                .map(|group| group.status());
            copies.collect()
        })
    }

    /// Leader of each group in its latest term, beginning with the meta group.
    fn leaders(&self) -> Vec<Option<NodeId>> {
        let leader = |shard| {
            let replicas = self.world.ids().into_iter().filter_map(|id| {
                let status = self.world.node(id)?.group(shard)?.status();
                Some((status.term, status.role == RaftRole::Leader, id))
            });
            replicas.max().and_then(|(_, leads, id)| leads.then_some(id))
        };
        (0..=self.world.shards).map(ShardId).map(leader).collect()
    }

    /// True if all replicas of each group have applied the same entries.
    fn is_level(&self) -> bool {
        self.groups().all(|copies| {
            let mut applied = copies.iter().map(|status| status.applied_index);
            let first = applied.next();
            applied.all(|index| Some(index) == first)
        })
    }

    /// True if every group has a leader and all replicas, and they run.
    fn is_whole(&self) -> bool {
        self.groups().all(|copies| {
            let runs = |status: &GroupStatus| !matches!(status.role, RaftRole::Stopped { .. });
            let leads = |status: &&GroupStatus| {
                status.role == RaftRole::Leader
                    && status.voters.len() + status.learners.len() == copies.len()
                    // Of two replicas, only one votes.
                    && status.learners.len() == usize::from(self.copies == 2)
                    && !status.changing
            };
            copies.len() == self.copies
                && copies.iter().all(runs)
                && copies.iter().filter(leads).count() == 1
        })
    }

    fn load(&mut self, accounts: &[AccountId], stop: &Arc<AtomicBool>) {
        let message = PreparedMessage::new(b"Subject: hello\r\n\r\nhello\r\n");
        let message = Arc::new(message.expect("a message of two lines"));
        for number in 0..6 {
            let stop = Arc::clone(stop);
            let load = Load {
                client: front::client(&self.world.shared, &self.world.ids()),
                accounts: accounts.to_vec(),
                ledger: Arc::clone(&self.ledger),
                chance: Chance::of(self.scenario.seed, 200 + number),
                retry: self.scenario.retry,
                // Some clients mostly write, others mostly read.
                append_percent: [80, 20][(number % 2) as usize],
                message: Arc::clone(&message),
                goes_on: Arc::new(move || !stop.load(Ordering::Relaxed)),
            };
            self.world.front.spawn(load.run());
        }
    }

    /// Starts pipelined commands on each running node, because only nodes with replicas share barriers.
    fn start_pipelines(&self, accounts: &[AccountId], chance: &mut Chance) {
        for member in self.world.members.values() {
            let client = member.client.lock().clone();
            if let (Some(host), Some(client)) = (&member.host, client) {
                let load = Load {
                    client,
                    chance: Chance::of(chance.next(), 0),
                    append_percent: 20,
                    ..self.reader(accounts)
                };
                host.spawn(load.run_pipeline());
            }
        }
    }

    fn go_wrong(&mut self, accounts: &[AccountId]) {
        let mut faults = Faults {
            chance: Chance::of(self.scenario.seed, 3),
            next_ms: self.world.shared.now_ms() + 500,
            heal_at_ms: None,
            operator: front::client(&self.world.shared, &self.world.ids()),
            draining: None,
        };
        let (mut chance, mut pipelines_at_ms) = (Chance::of(self.scenario.seed, 199), 0);
        self.until(FAULTS_MS, |run| {
            if run.world.shared.now_ms() >= pipelines_at_ms {
                pipelines_at_ms = run.world.shared.now_ms() + PIPELINES_EVERY_MS;
                run.start_pipelines(accounts, &mut chance);
            }
            faults.step(&mut run.world);
            false
        });
        faults.end(&mut self.world);
    }

    /// Waits until the cluster is complete again and clients are served.
    fn recover(&mut self, accounts: &[AccountId], stop: &AtomicBool) -> Result<(), Failure> {
        let whole = self.until(RECOVERED_MAX_MS, |run| {
            let all_run = run.world.members.values().all(|member| member.node.lock().is_some());
            all_run && run.is_whole()
        });
        let before = self.ledger.lock().acknowledged_count();
        let served = whole
            && self.until(RECOVERED_MAX_MS, |run| {
                run.ledger.lock().acknowledged_count() > before + 10
            });
        stop.store(true, Ordering::Relaxed);
        if !served {
            return Err(Failure::Liveness(self.describe(whole)));
        }
        // Calls under way end first.
        self.read_back(accounts, Duration::from_secs(6))
    }

    /// Reads every mailbox after `delay`, and waits until all replicas have applied the same entries.
    fn read_back(&mut self, accounts: &[AccountId], delay: Duration) -> Result<(), Failure> {
        let read = Arc::new(AtomicBool::new(false));
        let done = Arc::clone(&read);
        let load = self.reader(accounts);
        self.world.front.spawn(async move {
            tokio::time::sleep(delay).await;
            front::read_all(load).await;
            done.store(true, Ordering::Relaxed);
        });
        if !self.until(RECOVERED_MAX_MS, |_| read.load(Ordering::Relaxed)) {
            return Err(Failure::Liveness("the mailboxes cannot be read".to_owned()));
        }
        self.until(SETTLE_MS, |_| false);
        // The controller may have acted a moment ago.
        match self.until(RECOVERED_MAX_MS, |run| run.is_level()) {
            true => Ok(()),
            false => Err(Failure::Liveness(self.describe(true))),
        }
    }

    fn reader(&self, accounts: &[AccountId]) -> Load {
        let message = PreparedMessage::new(b"\r\n").unwrap();
        Load {
            client: front::client(&self.world.shared, &self.world.ids()),
            accounts: accounts.to_vec(),
            ledger: Arc::clone(&self.ledger),
            chance: Chance::of(self.scenario.seed, 4),
            retry: Retry::Never,
            append_percent: 0,
            message: Arc::new(message),
            goes_on: Arc::new(|| true),
        }
    }

    fn describe(&self, whole: bool) -> String {
        let mut text = format!("at {} ms, whole: {whole}", self.world.shared.now_ms());
        for id in self.world.ids() {
            let Some(node) = self.world.node(id) else {
                text += &format!("\n{id} does not run");
                continue;
            };
            for status in node.groups().map(|group| group.status()) {
                text += &format!("\n{id}: {status:?}");
            }
        }
        text
    }
}
