//! Takes the quorum of some groups away under load, and has `mailrook recover` bring them back: once or twice at a
//! time, while commands are killed, survivors crash, and lost nodes return.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use mailrook_cluster::{GroupStatus, RaftRole};
use mailrook_recovery::{Decision, PlanRecord, RecoveryProblem, Stage};
use mailrook_store_api::{Mailstore, StoreError};
use mailrook_types::{AccountId, NodeId, ShardId};
use parking_lot::Mutex;

use super::{RECOVERED_MAX_MS, Run};
use crate::simulation::{
    agents::recovery_files,
    boot::member,
    chance::Chance,
    failure::Failure,
    front::Load,
    holdings::{Holding, holdings},
    invariants,
    ledger::Ledger,
    recover_command::RecoverCommand,
    sound,
    world::Shared,
};

/// Beyond the end of the simulation.
const FOR_GOOD_MS: u64 = 1 << 40;

/// Way in which nodes are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    Crash,
    /// They are the majority, and keep running.
    Partition,
}

/// Moment at which the lost nodes return.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Return {
    Never,
    /// The commands are killed once a plan is prepared.
    BeforeDecision,
    /// At any step of the commands, which keep running.
    AtRandom,
    AfterDecision,
    /// They have been recovered without the survivors.
    AfterOwnRecovery,
}

const KINDS: [(Loss, Return); 7] = [
    (Loss::Crash, Return::Never),
    (Loss::Crash, Return::BeforeDecision),
    (Loss::Crash, Return::AtRandom),
    (Loss::Crash, Return::AfterDecision),
    (Loss::Partition, Return::AtRandom),
    (Loss::Partition, Return::AfterDecision),
    (Loss::Partition, Return::AfterOwnRecovery),
];

/// Number of consecutive seeds that have each kind of loss and return.
pub const RECOVERY_KINDS: u64 = KINDS.len() as u64;

/// Event during the commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    KillCommand,
    CrashSurvivor,
    LostReturn,
}

/// The survivors, or the lost nodes.
#[derive(Debug, Default)]
pub struct Side {
    pub nodes: Vec<NodeId>,
    /// Groups of which these nodes were a quorum at the loss.
    pub with_quorum: BTreeSet<ShardId>,
    /// Distinct decisions that any of them has stored, with the IDs of their plans.
    pub decisions: Vec<(u64, Decision)>,
    /// IDs of the plans that any of them has cancelled.
    pub cancelled: BTreeSet<u64>,
    /// Highest term of each group on them at the end.
    pub terms: BTreeMap<ShardId, u64>,
}

/// Observations for the invariants of recoveries.
#[derive(Default)]
pub struct RecoveryEvidence {
    /// The survivors, and the lost nodes.
    pub sides: [Side; 2],
    pub ledger: Ledger,
    /// Node at which each message was appended.
    pub origins: BTreeMap<usize, NodeId>,
    /// Moment of the loss in the ledger.
    pub lost_at: u64,
    /// True if the lost nodes returned before all survivors had a decision, and so could talk to them.
    pub have_met: bool,
    /// Voters of each group at the loss.
    pub voters: BTreeMap<ShardId, Vec<NodeId>>,
    pub held_at_loss: Vec<Holding>,
    pub held_at_end: Vec<Holding>,
}

/// Runs the simulation, and describes it, or fails with the broken promise.
pub fn run_recovery(seed: u64) -> Result<String, Failure> {
    let (loss, comeback) = KINDS[(seed % RECOVERY_KINDS) as usize];
    // The number of kinds is odd, so that each occurs with both sizes.
    let size = [(3, 1), (5, 2)][(seed % 2) as usize];
    let mut run = Run::with_size(sound(seed), size, 3);
    let mut recovery = Recovery {
        accounts: run.make()?,
        run,
        loss,
        comeback,
        chance: Chance::of(seed, 41),
        evidence: RecoveryEvidence::default(),
        origins: Arc::default(),
        writers: BTreeMap::new(),
        commands: Vec::new(),
        events: Vec::new(),
        has_returned: false,
    };
    let ended = recovery.script();
    let (outcome, evidence) = (recovery.outcome(), recovery.into_evidence());
    match ended {
        Ok(()) => invariants::recoveries::check(&evidence).map(|()| outcome),
        Err(failure) => Err(Failure::Liveness(format!("{outcome}: {failure}"))),
    }
}

struct Recovery {
    run: Run,
    accounts: Vec<AccountId>,
    loss: Loss,
    comeback: Return,
    chance: Chance,
    evidence: RecoveryEvidence,
    origins: Arc<Mutex<BTreeMap<usize, NodeId>>>,
    /// Token that each node's writers share while its process runs.
    writers: BTreeMap<NodeId, Arc<()>>,
    commands: Vec<RecoverCommand>,
    /// Pending events, each with the number of the commands' request at which it occurs.
    events: Vec<(u64, Event)>,
    has_returned: bool,
}

impl Recovery {
    fn script(&mut self) -> Result<(), Failure> {
        self.until_served(&self.run.world.ids())?;
        self.lose_nodes()?;
        let (survivors, lost) = (self.survivors(), self.lost());
        self.add_commands(&survivors, &lost);
        match self.comeback {
            Return::BeforeDecision => return self.return_before_decision(),
            Return::AfterOwnRecovery => self.add_commands(&lost, &survivors),
            Return::AfterDecision if self.chance.percent(50) => {
                self.until("all survivors have a decision", |this| this.is_decided())?;
                self.bring_back();
            }
            _ => {}
        }
        self.until_commands_succeed()?;
        if self.evidence.sides[0].decisions.is_empty() {
            return self.until_served(&self.run.world.ids());
        }
        self.until_served(&survivors)?;
        if self.comeback == Return::AfterOwnRecovery {
            self.until_served(&lost)?;
        }
        if self.comeback != Return::Never {
            self.bring_back();
            self.until("the return is noticed", |this| this.is_return_noticed())?;
            self.until_served(&survivors)?;
        }
        match self.comeback {
            Return::AfterOwnRecovery => self.until_served(&lost),
            _ => Ok(()),
        }
    }

    fn return_before_decision(&mut self) -> Result<(), Failure> {
        self.until("a plan is prepared", |this| {
            this.records(0).iter().any(|record| record.stage == Stage::Prepared)
        })?;
        self.events.retain(|(_, event)| *event != Event::KillCommand);
        // The majority may replace the replicas that are set aside before the operator is back.
        let repeat_at_ms = self.now_ms() + self.chance.range(1000, 5000);
        self.commands.iter_mut().for_each(|command| command.kill(repeat_at_ms));
        self.bring_back();
        self.until_commands_succeed()?;
        let side = &self.evidence.sides[0];
        if !side.decisions.is_empty() || side.cancelled.is_empty() {
            return Err(Failure::Safety(format!("the plan was not cancelled: {side:?}")));
        }
        self.until_served(&self.run.world.ids())
    }

    /// Loses nodes, often while another lags behind.
    fn lose_nodes(&mut self) -> Result<(), Failure> {
        let ids = self.run.world.ids();
        let lagging = self.chance.pick(&ids).copied().filter(|_| self.chance.percent(60));
        lagging.into_iter().for_each(|id| self.run.world.crash(id, FOR_GOOD_MS));
        let end_ms = self.now_ms() + self.chance.range(500, 2500);
        self.until("all groups have stable voters", |this| {
            this.now_ms() >= end_ms && this.run.groups().all(|all| stable_voters(&all).is_some())
        })?;
        let voters = self.run.groups().filter_map(|replicas| stable_voters(&replicas));
        self.evidence.voters = voters.collect();
        self.evidence.sides = self.choose_sides();
        self.evidence.lost_at = self.run.ledger.lock().moment();
        let (survivors, lost) = (self.survivors(), self.lost());
        for id in &lost {
            match self.loss {
                Loss::Crash => self.run.world.crash(*id, FOR_GOOD_MS),
                Loss::Partition => {
                    let net = &self.run.world.shared.net;
                    survivors.iter().for_each(|survivor| net.separate(*id, *survivor));
                }
            }
        }
        self.evidence.held_at_loss = holdings(&self.run.world, &self.accounts);
        let lagging = lagging.filter(|id| self.loss == Loss::Partition || !lost.contains(id));
        lagging.into_iter().for_each(|id| self.run.world.start(id));
        Ok(())
    }

    /// Divides the nodes, so that the survivors have a voter of each group, but not the quorum of all.
    fn choose_sides(&mut self) -> [Side; 2] {
        let (ids, voters) = (self.run.world.ids(), &self.evidence.voters);
        let side = |mask: u32| {
            let chosen = ids.iter().enumerate().filter(|(at, _)| mask & (1 << at) != 0);
            let nodes = Vec::from_iter(chosen.map(|(_, id)| *id));
            let with_quorum = voters.iter().filter(|(_, voters)| {
                2 * voters.iter().filter(|id| nodes.contains(id)).count() > voters.len()
            });
            let with_quorum = with_quorum.map(|(shard, _)| *shard).collect();
            Side { nodes, with_quorum, ..Side::default() }
        };
        let minority = ids.len() / 2;
        let most = if self.loss == Loss::Partition { minority } else { ids.len() - 2 };
        let masks = Vec::from_iter((0..1_u32 << ids.len()).filter(|mask| {
            let Side { nodes, with_quorum, .. } = side(*mask);
            (minority..=most).contains(&nodes.len())
                && with_quorum.len() < voters.len()
                && voters.values().all(|voters| voters.iter().any(|id| nodes.contains(id)))
        }));
        let mask =
            *self.chance.pick(&masks).expect("three groups exclude at most six of ten pairs");
        [side(mask), side(!mask)]
    }

    /// Schedules one command or two on these nodes, and the events during them.
    fn add_commands(&mut self, nodes: &[NodeId], lost: &[NodeId]) {
        let start_ms = self.now_ms() + self.chance.range(1500, 4000);
        let count = if self.chance.percent(70) { 2 } else { 1 };
        for _ in 0..count {
            let node = *self.chance.pick(nodes).unwrap();
            let start_at_ms = start_ms + self.chance.range(0, 300);
            self.commands.push(RecoverCommand::new(node, lost, start_at_ms));
        }
        let mut events = vec![Event::KillCommand, Event::CrashSurvivor, Event::CrashSurvivor];
        events.retain(|_| self.chance.percent(50));
        events.extend((self.comeback == Return::AtRandom).then_some(Event::LostReturn));
        // Approximate number of requests up to the restarts.
        let requests = count * (3 * (nodes.len() * (lost.len() + 1)) as u64 + 4);
        for event in events {
            self.events.push((self.chance.range(1, requests), event));
        }
    }

    fn happen(&mut self, event: Event) {
        let pause_ms = self.chance.range(50, 2500);
        match event {
            Event::KillCommand => {
                let at = self.chance.range(0, self.commands.len() as u64) as usize;
                let repeat_at_ms = self.now_ms() + pause_ms;
                self.commands[at].kill(repeat_at_ms);
            }
            Event::CrashSurvivor => {
                let survivors = self.survivors();
                self.run.world.crash(*self.chance.pick(&survivors).unwrap(), pause_ms);
            }
            Event::LostReturn => self.bring_back(),
        }
    }

    /// Brings the lost nodes back, unless they are. Later commands do not name them.
    fn bring_back(&mut self) {
        if std::mem::replace(&mut self.has_returned, true) {
            return;
        }
        self.evidence.have_met = !self.is_decided();
        self.commands.iter_mut().for_each(|command| command.lost.clear());
        match self.loss {
            Loss::Crash => self.lost().into_iter().for_each(|id| self.run.world.start(id)),
            Loss::Partition => {
                let shared = &self.run.world.shared;
                shared.net.reunite().into_iter().for_each(|refusal| shared.incident(refusal));
            }
        }
    }

    fn until_commands_succeed(&mut self) -> Result<(), Failure> {
        self.until("the commands succeed", |this| {
            this.commands.iter().all(RecoverCommand::has_succeeded)
        })?;
        self.events.clear();
        self.note_plans();
        Ok(())
    }

    /// Waits until these nodes have finished their plans, run all their replicas, and each append to every account.
    fn until_served(&mut self, nodes: &[NodeId]) -> Result<(), Failure> {
        self.until("the plans are finished, and all replicas run", |this| {
            let is_open = |record: &PlanRecord| {
                nodes.contains(&record.node)
                    && !matches!(record.stage, Stage::Finished | Stage::Cancelled)
            };
            nodes.iter().all(|id| this.replicas(*id).is_some_and(|all| !all.iter().any(is_stopped)))
                && !(0..2).flat_map(|side| this.records(side)).any(|record| is_open(&record))
        })?;
        let first = self.run.ledger.lock().appends.len();
        self.until("all accounts are served", |this| {
            let (ledger, origins) = (this.run.ledger.lock(), this.origins.lock());
            let served = origins.range(first..).filter_map(|(number, node)| {
                let append = ledger.appends[*number];
                (append.ended.is_some() && nodes.contains(node)).then_some((*node, append.account))
            });
            BTreeSet::from_iter(served).len() == nodes.len() * this.accounts.len()
        })
    }

    /// True if all survivors report the lost nodes, and those have stopped unless they were recovered too.
    fn is_return_noticed(&self) -> bool {
        let (lost, has_diverged) = (self.lost(), self.comeback == Return::AfterOwnRecovery);
        let problems = Vec::from_iter(lost.iter().map(|id| match has_diverged {
            true => RecoveryProblem::Diverged(member(*id).name),
            false => RecoveryProblem::Returned(member(*id).name),
        }));
        let agents = &self.run.world.shared.agents;
        let reports = |id| agents.running(id).is_some_and(|(of, _)| of.problems() == problems);
        let is_fenced = |id| self.replicas(id).is_some_and(|all| all.iter().all(is_stopped));
        self.survivors().into_iter().all(reports)
            && (has_diverged || lost.iter().copied().all(is_fenced))
    }

    /// Advances until `done` returns true, with writers, commands and events.
    fn until(&mut self, what: &str, done: impl Fn(&Recovery) -> bool) -> Result<(), Failure> {
        let end_ms = self.now_ms() + RECOVERED_MAX_MS;
        while !done(self) {
            if let Some(incident) = self.take_incident() {
                return Err(Failure::Safety(incident));
            }
            if self.now_ms() >= end_ms {
                return Err(Failure::Liveness(format!("timeout until {what}{}", self.describe())));
            }
            self.step();
        }
        Ok(())
    }

    fn step(&mut self) {
        let requests = self.run.world.shared.agents.command_requests();
        let due = Vec::from_iter(self.events.extract_if(.., |(at, _)| *at <= requests));
        due.into_iter().for_each(|(_, event)| self.happen(event));
        self.start_writers();
        self.commands.iter_mut().for_each(|command| command.step(&self.run.world));
        self.run.world.step();
        if !self.commands.iter().all(RecoverCommand::has_succeeded) {
            self.note_plans();
        }
    }

    /// Returns an incident other than a rejection between the two sides.
    fn take_incident(&self) -> Option<String> {
        let incidents = std::mem::take(&mut *self.run.world.shared.incidents.lock());
        let [survivors, lost] = &self.evidence.sides;
        incidents.into_iter().find(|incident| {
            let refuses = |by, node| incident.starts_with(&format!("{by} refuses {node}: "));
            let is_between = |one| lost.nodes.iter().any(|of| refuses(one, of) || refuses(of, one));
            !(survivors.nodes.iter().any(is_between) && incident.contains("cannot rejoin"))
        })
    }

    /// Gives each node that has started a writer for each account.
    fn start_writers(&mut self) {
        for (id, member) in &self.run.world.members {
            let token = self.writers.entry(*id).or_default();
            let (1, Some(host)) = (Arc::strong_count(token), &member.host) else { continue };
            let Some(client) = member.client.lock().clone() else { continue };
            for account in &self.accounts {
                let (client, chance) = (client.clone(), Chance::of(self.chance.next(), 0));
                let writer = Writer {
                    load: Load { client, chance, ..self.run.reader(&[*account]) },
                    node: *id,
                    origins: Arc::clone(&self.origins),
                    shared: Arc::clone(&self.run.world.shared),
                    _token: Arc::clone(token),
                };
                host.spawn(writer.run());
            }
        }
    }

    fn note_plans(&mut self) {
        for at in 0..2 {
            for record in self.records(at) {
                let (side, id) = (&mut self.evidence.sides[at], record.plan.id);
                side.cancelled.extend((record.stage == Stage::Cancelled).then_some(id));
                let decided = record.decision.map(|decision| (id, decision));
                let decided = decided.filter(|decided| !side.decisions.contains(decided));
                side.decisions.extend(decided);
            }
        }
    }

    /// Plans on the disks of one side.
    fn records(&self, side: usize) -> Vec<PlanRecord> {
        let load = |id| recovery_files(&self.run.world.members[id].dir).load().unwrap();
        self.evidence.sides[side].nodes.iter().filter_map(load).collect()
    }

    fn is_decided(&self) -> bool {
        let decided = self.records(0).into_iter().filter(|record| record.decision.is_some());
        decided.count() == self.evidence.sides[0].nodes.len()
    }

    /// Replicas of a running node.
    fn replicas(&self, id: NodeId) -> Option<Vec<GroupStatus>> {
        Some(self.run.world.node(id)?.groups().map(|group| group.status()).collect())
    }

    fn survivors(&self) -> Vec<NodeId> {
        self.evidence.sides[0].nodes.clone()
    }

    fn lost(&self) -> Vec<NodeId> {
        self.evidence.sides[1].nodes.clone()
    }

    fn now_ms(&self) -> u64 {
        self.run.world.shared.now_ms()
    }

    fn outcome(&self) -> String {
        let [survivors, lost] = &self.evidence.sides;
        format!(
            "{} of {} lost by {:?}, return {:?}, {} commands, {} decided, {} cancelled, {} s simulated",
            lost.nodes.len(),
            self.run.world.members.len(),
            self.loss,
            self.comeback,
            self.commands.len(),
            survivors.decisions.len() + lost.decisions.len(),
            survivors.cancelled.len(),
            self.now_ms() / 1000,
        )
    }

    fn describe(&self) -> String {
        let results = Vec::from_iter(self.commands.iter().map(|of| (of.node, &of.result)));
        let plans = (0..2).flat_map(|side| self.records(side));
        let plans = Vec::from_iter(plans.map(|of| (of.node, of.plan.id, of.stage)));
        let (lost, replicas) = (self.lost(), self.run.describe(false));
        format!("\nlost: {lost:?}\ncommands: {results:?}\nplans: {plans:?}\n{replicas}")
    }

    fn into_evidence(mut self) -> RecoveryEvidence {
        self.note_plans();
        for at in 0..2 {
            let nodes = self.evidence.sides[at].nodes.iter();
            for status in Vec::from_iter(nodes.filter_map(|id| self.replicas(*id)).flatten()) {
                let term = self.evidence.sides[at].terms.entry(status.shard).or_default();
                *term = status.term.max(*term);
            }
        }
        let ledger = std::mem::take(&mut *self.run.ledger.lock());
        let origins = self.origins.lock().clone();
        let held_at_end = holdings(&self.run.world, &self.accounts);
        RecoveryEvidence { ledger, origins, held_at_end, ..self.evidence }
    }
}

/// Voters of a group whose leader is not changing them.
fn stable_voters(replicas: &[GroupStatus]) -> Option<(ShardId, Vec<NodeId>)> {
    let leader = replicas.iter().find(|status| status.role == RaftRole::Leader)?;
    let voters = leader.voters.iter().copied().map(NodeId).collect();
    (!leader.changing && leader.learners.is_empty()).then_some((leader.shard, voters))
}

fn is_stopped(status: &GroupStatus) -> bool {
    matches!(status.role, RaftRole::Stopped { .. })
}

/// Client that appends to one account through one node, and so stays on that node's side.
struct Writer {
    load: Load,
    node: NodeId,
    origins: Arc<Mutex<BTreeMap<usize, NodeId>>>,
    shared: Arc<Shared>,
    _token: Arc<()>,
}

impl Writer {
    async fn run(mut self) {
        let mut sequence = None;
        loop {
            tokio::time::sleep(Duration::from_millis(self.load.chance.range(100, 900))).await;
            if sequence.is_none() {
                sequence = self.load.client.open_operation_sequence().await.ok();
                continue;
            }
            // With an open sequence, the append takes the next number at once.
            let number = self.load.ledger.lock().appends.len();
            self.origins.lock().insert(number, self.node);
            let appended = self.load.append(&mut sequence, self.load.accounts[0]).await;
            if let Err(StoreError::Internal(cause)) = appended {
                self.shared.incident(format!("append {number} failed on {}: {cause}", self.node));
            }
        }
    }
}
