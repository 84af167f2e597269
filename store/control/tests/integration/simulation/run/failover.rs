//! Failovers of a pair under load: right ones, wrong ones and simultaneous ones, each followed by the return of the
//! other node, while both nodes crash at random.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_cluster::RaftRole;
use mailrook_control::set_primary;
use mailrook_mailbox::limits::SKIPPED_UIDS;
use mailrook_recovery::RecoveryProblem;
use mailrook_types::{AccountId, NodeId};

use super::{RECOVERED_MAX_MS, pair::PairRun};
use crate::simulation::{
    boot::member,
    chance::Chance,
    copies::contents,
    disk::Speed,
    failure::Failure,
    front::{self, Load},
    holdings::holdings,
    ledger::Outcome,
    recover_command::RecoverCommand,
    sound,
};

/// Number of consecutive seeds that have each kind of failover.
pub const FAILOVER_KINDS: u64 = 6;

/// Beyond the end of the simulation.
const FOR_GOOD_MS: u64 = 1 << 40;

/// Runs the simulation, and fails with the broken promise.
pub fn run_failover(seed: u64) -> Result<(), Failure> {
    let pair = PairRun::start(sound(seed))?;
    // The clients of the nodes stay on their sides of a partition.
    pair.stop.store(true, Ordering::Relaxed);
    pair.run.world.shared.agents.merger.accounts.lock().clone_from(&pair.accounts);
    let (primary, standby) = (pair.primary, pair.standby);
    let mut this = Failover {
        pair,
        stop: Arc::default(),
        clients: BTreeMap::new(),
        commands: Vec::new(),
        crashes: Vec::new(),
        has_one_fork: true,
    };
    match seed % FAILOVER_KINDS {
        0 => this.lose_standby()?,
        1 => (0..2).try_for_each(|_| this.lose_primary())?,
        2 => this.take_over_wrongly()?,
        3 => this.split(&[standby], seed > FAILOVER_KINDS)?,
        4 => {
            this.split(&[primary], seed > FAILOVER_KINDS)?;
            this.lose_primary()?;
        }
        _ => this.split(&[primary, standby], seed > FAILOVER_KINDS)?,
    }
    this.finish()
}

struct Failover {
    pair: PairRun,
    stop: Arc<AtomicBool>,
    /// Token that each node's client holds while its process runs.
    clients: BTreeMap<NodeId, Arc<()>>,
    commands: Vec<RecoverCommand>,
    /// Times of pending crashes.
    crashes: Vec<(u64, NodeId)>,
    /// False if both nodes may have recovered the same group, each from its own end of the log.
    has_one_fork: bool,
}

/// The scripts.
impl Failover {
    fn lose_primary(&mut self) -> Result<(), Failure> {
        let (primary, standby) = (self.pair.primary, self.pair.standby);
        let ms = self.pair.chance.range(500, 1500);
        self.pass(ms)?;
        self.until("protection", |this| this.pair.is_protected())?;
        self.pair.run.world.crash(primary, FOR_GOOD_MS);
        let seen = self.shown();
        self.recover(&[(standby, primary)], &[standby])?;
        let (live, handed) = (self.live(standby), self.handed());
        let mut seen = seen.into_iter().map(|(_, uid, number)| (uid, number));
        if let Some(lost) = seen.find(|of| !live.contains(of) && !handed.contains(of)) {
            return Err(Failure::Safety(format!("the failover has lost {lost:?}")));
        }
        self.pair.run.world.start(primary);
        self.until_returned()
    }

    /// The primary keeps running, and goes on alone.
    fn take_over_wrongly(&mut self) -> Result<(), Failure> {
        let (primary, standby) = (self.pair.primary, self.pair.standby);
        self.pass(500)?;
        self.pair.run.world.shared.net.separate(primary, standby);
        self.recover(&[(standby, primary)], &[standby])?;
        self.until("the primary is alone", |this| {
            let state = this.pair.run.world.node(primary).and_then(|node| node.pair_state());
            state.is_some_and(|state| !state.unprotected.is_empty())
        })?;
        self.pass(1000)?;
        self.reunite();
        self.until_returned()
    }

    /// Both nodes crash, and only the primary starts again.
    fn lose_standby(&mut self) -> Result<(), Failure> {
        let (primary, standby) = (self.pair.primary, self.pair.standby);
        self.pair.run.world.crash(standby, FOR_GOOD_MS);
        self.pair.run.world.crash(primary, 100);
        self.recover(&[(primary, standby)], &[primary])?;
        self.pair.run.world.crash(primary, 100);
        self.until("the primary starts alone", |this| this.leads_all(primary))?;
        self.pair.run.world.start(standby);
        self.until_returned()?;
        match self.shown().into_iter().find(|(_, uid, _)| *uid >= SKIPPED_UIDS) {
            Some(skipped) => Err(Failure::Safety(format!("UIDs were skipped: {skipped:?}"))),
            None => Ok(()),
        }
    }

    /// Each node declares the other lost, and operators then name these nodes at the same time.
    fn split(&mut self, kept: &[NodeId], may_switch_over: bool) -> Result<(), Failure> {
        let both @ [primary, standby] = [self.pair.primary, self.pair.standby];
        if may_switch_over && self.pair.chance.percent(50) {
            self.begin_switch_over()?;
        } else {
            // The primary loses entries that it has not synced, and must not have sent them.
            let disk = self.pair.run.world.members[&primary].disk.clone();
            disk.set_speed(Speed::Around(400));
            self.pass(1500)?;
            self.pair.run.world.crash(primary, 100);
            disk.set_speed(Speed::Usual);
        }
        self.pair.run.world.shared.net.separate(primary, standby);
        self.recover(&[(primary, standby), (standby, primary)], &both)?;
        self.reunite();
        self.until("both report the split", |this| {
            let split = |other| vec![RecoveryProblem::Split(member(other).name)];
            this.problems(primary) == Some(split(standby))
                && this.problems(standby) == Some(split(primary))
        })?;
        for keep in kept {
            let node = *self.pair.chance.pick(&both).unwrap();
            let mut command = RecoverCommand::new(node, &[], self.now_ms());
            command.keep = Some(*keep);
            self.commands.push(command);
        }
        if kept.len() > 1 {
            // Opposite commands may both fail. One operator then tries again.
            self.pass(4000)?;
            self.commands.truncate(1);
            let now_ms = self.now_ms();
            self.commands[0].kill(now_ms);
        }
        self.until_returned()?;
        match kept.contains(&self.pair.primary) {
            true => Ok(()),
            false => Err(Failure::Safety("the other node has stayed".to_owned())),
        }
    }

    fn begin_switch_over(&mut self) -> Result<(), Failure> {
        let (world, to) = (&self.pair.run.world, Some(self.pair.standby));
        let client = front::client(&world.shared, &world.ids());
        world.front.spawn(async move { drop(set_primary(&client, to).await) });
        self.has_one_fork = false;
        let ms = self.pair.chance.range(500, 2500);
        self.pass(ms)
    }

    /// Has each first node declare the second lost, while `crashing` may crash, and lets it serve.
    fn recover(&mut self, runs: &[(NodeId, NodeId)], crashing: &[NodeId]) -> Result<(), Failure> {
        let start_ms = self.now_ms() + 200;
        let command =
            |(node, lost): &(NodeId, NodeId)| RecoverCommand::new(*node, &[*lost], start_ms);
        self.commands = runs.iter().map(command).collect();
        self.plan_crashes(crashing, 3000);
        self.until("the commands succeed, and their nodes lead", |this| {
            this.crashes.is_empty()
                && this.commands.iter().all(|of| of.has_succeeded() && this.leads_all(of.node))
        })?;
        self.commands.clear();
        self.pass(1500)
    }

    /// Waits until the nodes are a pair again, and have nothing left of the failover.
    fn until_returned(&mut self) -> Result<(), Failure> {
        let both = [self.pair.primary, self.pair.standby];
        self.plan_crashes(&both, 6000);
        self.until("the pair is whole", |this| {
            if this.pair.run.leaders()[0] == Some(this.pair.standby) {
                std::mem::swap(&mut this.pair.primary, &mut this.pair.standby);
            }
            let is_left = |of: &RecoveryProblem| matches!(of, RecoveryProblem::LeftUnmerged(_));
            let is_done = |id: &NodeId| {
                this.problems(*id).is_some_and(|all| all.iter().all(is_left))
                    && !this.pair.run.world.members[id].dir.join("recovery/fork").exists()
            };
            this.crashes.is_empty() && this.pair.is_protected() && both.iter().all(is_done)
        })?;
        self.commands = vec![RecoverCommand::new(both[0], &[], self.now_ms())];
        self.until("the rest is dismissed", |this| {
            this.commands[0].has_succeeded()
                && both.iter().all(|id| this.problems(*id) == Some(Vec::new()))
        })?;
        self.commands.clear();
        Ok(())
    }

    fn finish(mut self) -> Result<(), Failure> {
        self.pass(500)?;
        self.stop.store(true, Ordering::Relaxed);
        self.pair.run.read_back(&self.pair.accounts, Duration::from_millis(500))?;
        self.check().map_err(Failure::Safety)
    }

    fn check(&self) -> Result<(), String> {
        let mut meanings = BTreeMap::new();
        let (live, handed) = (self.live(self.pair.primary), self.handed());
        for (account, uid, number) in self.shown() {
            if let Some(other) = meanings.insert((account, uid), number) {
                return Err(format!("messages {other} and {number} were both given UID {uid}"));
            }
            if !live.contains(&(uid, number)) && !handed.contains(&(uid, number)) {
                return Err(format!("message {number} with UID {uid} is lost"));
            }
        }
        if let Some(shared) = handed.intersection(&live).next().filter(|_| self.has_one_fork) {
            return Err(format!("{shared:?} is from before the fork, but would be merged"));
        }
        match contents(&self.pair.run.world).values().find(|of| of.len() != 2 || of[0].1 != of[1].1)
        {
            Some(replicas) => Err(format!("the replicas differ: {replicas:?}")),
            None => Ok(()),
        }
    }
}

/// The passing of time, and observations.
impl Failover {
    fn until(&mut self, what: &str, done: impl Fn(&mut Failover) -> bool) -> Result<(), Failure> {
        let end_ms = self.now_ms() + RECOVERED_MAX_MS;
        while !done(self) {
            let incidents = std::mem::take(&mut *self.pair.run.world.shared.incidents.lock());
            if let Some(incident) =
                incidents.into_iter().find(|of| !of.contains("has gone on alone"))
            {
                return Err(Failure::Safety(incident));
            }
            if self.now_ms() >= end_ms {
                let results = Vec::from_iter(self.commands.iter().map(|of| &of.result));
                let problems = [self.pair.primary, self.pair.standby].map(|id| self.problems(id));
                let replicas = self.pair.run.describe(false);
                let text = format!("timeout until {what}: {results:?} {problems:?} {replicas}");
                return Err(Failure::Liveness(text));
            }
            self.step();
        }
        Ok(())
    }

    fn pass(&mut self, ms: u64) -> Result<(), Failure> {
        let end_ms = self.now_ms() + ms;
        self.until("time has passed", |this| this.now_ms() >= end_ms)
    }

    fn step(&mut self) {
        let now_ms = self.now_ms();
        for (_, id) in self.crashes.extract_if(.., |(at_ms, _)| *at_ms <= now_ms) {
            self.pair.run.world.crash(id, self.pair.chance.range(50, 800));
        }
        self.start_clients();
        self.commands.iter_mut().for_each(|command| command.step(&self.pair.run.world));
        self.pair.run.world.step();
    }

    fn plan_crashes(&mut self, nodes: &[NodeId], within_ms: u64) {
        for _ in 0..self.pair.chance.range(0, 3) {
            let at_ms = self.now_ms() + self.pair.chance.range(0, within_ms);
            self.crashes.push((at_ms, *self.pair.chance.pick(nodes).unwrap()));
        }
    }

    /// Gives each node that has started a client.
    fn start_clients(&mut self) {
        for (id, member) in &self.pair.run.world.members {
            let token = self.clients.entry(*id).or_default();
            let (1, Some(host)) = (Arc::strong_count(token), &member.host) else { continue };
            let Some(client) = member.client.lock().clone() else { continue };
            let (token, stop) = (Arc::clone(token), Arc::clone(&self.stop));
            let load = Load {
                client,
                chance: Chance::of(self.pair.chance.next(), 0),
                append_percent: 80,
                goes_on: Arc::new(move || !stop.load(Ordering::Relaxed)),
                ..self.pair.run.reader(&self.pair.accounts)
            };
            host.spawn(async move {
                load.run().await;
                drop(token);
            });
        }
    }

    fn reunite(&self) {
        let shared = &self.pair.run.world.shared;
        shared.net.reunite().into_iter().for_each(|refusal| shared.incident(refusal));
    }

    fn leads_all(&self, id: NodeId) -> bool {
        let node = self.pair.run.world.node(id);
        node.is_some_and(|node| node.groups().all(|group| group.status().role == RaftRole::Leader))
    }

    fn problems(&self, id: NodeId) -> Option<Vec<RecoveryProblem>> {
        Some(self.pair.run.world.shared.agents.running(id)?.0.problems())
    }

    /// Account, UID and number of each message that was acknowledged or read.
    fn shown(&self) -> BTreeSet<(AccountId, u32, usize)> {
        let (ledger, mut shown) = (self.pair.run.ledger.lock(), BTreeSet::new());
        for (number, append) in ledger.appends.iter().enumerate() {
            if let Outcome::Acknowledged(uid) = append.outcome {
                shown.insert((append.account, uid, number));
            }
        }
        for seen in &ledger.reads {
            shown.extend(seen.messages.iter().map(|(uid, number)| (seen.account, *uid, *number)));
        }
        shown
    }

    /// UID and number of each message in a node's replicas.
    fn live(&self, id: NodeId) -> BTreeSet<(u32, usize)> {
        let all = holdings(&self.pair.run.world, &self.pair.accounts).into_iter();
        let own = all.filter(|held| held.node == id && !held.is_quarantined);
        own.flat_map(|held| held.inboxes.into_values().flatten()).collect()
    }

    fn handed(&self) -> BTreeSet<(u32, usize)> {
        self.pair.run.world.shared.agents.merger.handed.lock().clone()
    }

    fn now_ms(&self) -> u64 {
        self.pair.run.world.shared.now_ms()
    }
}
