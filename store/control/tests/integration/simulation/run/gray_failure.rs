//! Degrades nodes and links under light load. Beside the usual invariants, three more must hold:
//!
//! - While a majority is healthy, each healthy node completes a write and a read of every group every ten seconds.
//!   A node with damaged tables counts as healthy if another healthy node has intact ones. A majority that is slow
//!   itself has more time for a failover.
//! - Slowness that all nodes share moves no leadership.
//! - While the faults stay the same, no node gains a leadership twice, and no degraded node regains one.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_meta::MetaCommand;
use mailrook_types::{AccountId, NodeId};

use super::{RECOVERED_MAX_MS, Run};
use crate::simulation::{
    chance::Chance,
    failure::Failure,
    front::{self, Load},
    gray_faults::{FAULTS_MS, KINDS, Schedule},
    invariants,
    probe::{Operation, Probe},
    sound,
};

/// Longest time without service, including a probe's pause.
const OUTAGE_MAX_MS: u64 = 10_000;

/// Step of the simulation. The faults take hundreds of milliseconds, and finer steps only cost time.
const STEP_MS: u64 = 20;

/// Interval between checks.
const CHECK_EVERY_MS: u64 = 200;

/// Runs the simulation. Returns a description of its faults, and the longest outage in milliseconds.
pub fn run_gray_failure(seed: u64) -> (String, Result<u64, Failure>) {
    let mut chance = Chance::of(seed, 8);
    // Five nodes keep a healthy majority with faults on two.
    let size = match chance.range(0, 100) {
        0..8 if seed > KINDS => (5, 1),
        8..20 if seed > KINDS => (3, 2),
        _ => (3, 1),
    };
    let mut run = Run::with_size(sound(seed), size, u64::from(size.1));
    run.world.set_step(STEP_MS);
    run.look_every_ms = CHECK_EVERY_MS;
    run.world.shared.net.set_relaying(true);
    let schedule = Schedule::of(seed, run.world.ids());
    let is_balanced = schedule.is_shared() || seed > KINDS && chance.percent(25);
    let result = run.run_gray_failure(&schedule, is_balanced);
    (schedule.to_string(), result)
}

impl Run {
    fn run_gray_failure(mut self, schedule: &Schedule, is_balanced: bool) -> Result<u64, Failure> {
        let accounts = self.make()?;
        self.replicate_everywhere(is_balanced)?;
        let stop = Arc::new(AtomicBool::new(false));
        let probes = self.probes(&accounts);
        self.start_stopped_probes(&probes, &stop);
        self.wait_for(|_| have_succeeded_after(&probes, 0))?;

        let mut checker = Checker::new(schedule, &self);
        let begun_ms = checker.begun_ms;
        while !have_succeeded_after(&probes, begun_ms + FAULTS_MS) {
            let at_ms = self.world.shared.now_ms() - begun_ms;
            schedule.inject(&self.world, at_ms);
            self.start_stopped_probes(&probes, &stop);
            let checked = checker.check_service(&self, &probes, at_ms);
            let checked = checked.and_then(|()| checker.check_leaders(&self, at_ms));
            checked.map_err(|what| {
                let state = self.describe(false);
                Failure::Liveness(format!("{what}; faults began at {begun_ms} ms; {state}"))
            })?;
            self.until(CHECK_EVERY_MS, |_| false);
            if let Some(incident) = self.world.shared.incidents.lock().first() {
                return Err(Failure::Safety(incident.clone()));
            }
        }
        stop.store(true, Ordering::Relaxed);
        let recovered = self
            .wait_for(|run| !probes.iter().any(Probe::is_running) && run.is_repaired())
            .and_then(|()| self.read_back(&accounts, Duration::ZERO));
        invariants::check(&self.into_evidence(recovered))?;
        Ok(checker.outage_max_ms)
    }

    fn is_repaired(&self) -> bool {
        let mut nodes = self.world.ids().into_iter().filter_map(|id| self.world.node(id));
        self.is_whole() && nodes.all(|node| node.repairs().is_empty())
    }

    fn wait_for(&mut self, is_done: impl Fn(&Run) -> bool) -> Result<(), Failure> {
        let is_due = |run: &Run| run.world.shared.now_ms().is_multiple_of(CHECK_EVERY_MS);
        match self.until(RECOVERED_MAX_MS, |run| is_due(run) && is_done(run)) {
            true => Ok(()),
            false => Err(Failure::Liveness(self.describe(self.is_whole()))),
        }
    }

    /// Gives every node a replica of every group. With `is_balanced`, waits until no node leads two.
    fn replicate_everywhere(&mut self, is_balanced: bool) -> Result<(), Failure> {
        self.copies = self.world.members.len();
        let command = MetaCommand::SetCopies(self.copies as u8);
        let client = front::client(&self.world.shared, &self.world.ids());
        self.world.front.spawn(async move {
            front::command(&client, command).await;
        });
        self.wait_for(|run| {
            let mut leaders = run.leaders();
            leaders.sort();
            run.is_whole() && (!is_balanced || leaders.windows(2).all(|two| two[0] != two[1]))
        })
    }

    /// A writer and a reader of each group on each node. Each shard has one of the accounts.
    fn probes(&self, accounts: &[AccountId]) -> Vec<Probe> {
        let mut operations = vec![Operation::WriteDirectory, Operation::ReadDirectory(accounts[0])];
        operations.extend(accounts.iter().copied().map(Operation::Append));
        operations.extend(accounts.iter().copied().map(Operation::ReadInbox));
        let on_node = |node| {
            operations.iter().map(move |operation| Probe {
                node,
                operation: *operation,
                progress: Arc::default(),
            })
        };
        self.world.ids().into_iter().flat_map(on_node).collect()
    }

    fn start_stopped_probes(&self, probes: &[Probe], stop: &Arc<AtomicBool>) {
        for (number, probe) in (300..).zip(probes).filter(|(_, probe)| !probe.is_running()) {
            let Some(client) = self.world.members[&probe.node].client.lock().clone() else {
                continue;
            };
            let stop = Arc::clone(stop);
            let load = Load {
                client,
                chance: Chance::of(self.scenario.seed, number),
                goes_on: Arc::new(move || !stop.load(Ordering::Relaxed)),
                ..self.reader(&[])
            };
            probe.start(&self.world, load);
        }
    }
}

fn have_succeeded_after(probes: &[Probe], ms: u64) -> bool {
    (probes.iter()).all(|probe| probe.progress.lock().succeeded_at_ms > ms)
}

/// Checks the three invariants. Its times count from the start of the schedule.
struct Checker<'a> {
    schedule: &'a Schedule,
    /// Simulated time of that start.
    begun_ms: u64,
    /// Last time at which each node was not part of a healthy majority.
    excused_at_ms: BTreeMap<NodeId, u64>,
    outage_max_ms: u64,
    /// Last time at which damage was being repaired.
    repaired_at_ms: u64,
    /// Leaders of each group, with the times at which they took over.
    leaders: Vec<Vec<(u64, NodeId)>>,
}

impl<'a> Checker<'a> {
    fn new(schedule: &'a Schedule, run: &Run) -> Checker<'a> {
        Checker {
            schedule,
            begun_ms: run.world.shared.now_ms(),
            excused_at_ms: BTreeMap::new(),
            outage_max_ms: 0,
            repaired_at_ms: 0,
            leaders: vec![Vec::new(); run.world.shards as usize + 1],
        }
    }

    fn check_service(&mut self, run: &Run, probes: &[Probe], at_ms: u64) -> Result<(), Failure> {
        let members = &run.world.members;
        let mut healthy = run.world.ids();
        healthy.retain(|id| members[id].host.is_some() && !self.schedule.is_degraded(*id, at_ms));
        let has_majority = 2 * healthy.len() > members.len()
            && healthy.iter().any(|id| !self.schedule.damages(*id));
        let onset_ms = self.schedule.last_onset_ms(at_ms);
        for probe in probes {
            let excused_at_ms = self.excused_at_ms.entry(probe.node).or_default();
            if !has_majority || !healthy.contains(&probe.node) {
                *excused_at_ms = at_ms;
            }
            let progress = probe.progress.lock();
            let served_at_ms = progress.succeeded_at_ms.saturating_sub(self.begun_ms);
            let outage_ms = at_ms - served_at_ms.max(onset_ms).max(*excused_at_ms);
            self.outage_max_ms = self.outage_max_ms.max(outage_ms);
            if outage_ms > OUTAGE_MAX_MS + self.schedule.slow_failover_ms() {
                return Err(Failure::Liveness(format!(
                    "outage of {:?} at {} in {served_at_ms}..{at_ms} ms, last error {:?}, leaders {:?}",
                    probe.operation, probe.node, progress.last_error, self.leaders
                )));
            }
        }
        Ok(())
    }

    fn check_leaders(&mut self, run: &Run, at_ms: u64) -> Result<(), Failure> {
        // Without a node that is fit to lead, replicas take turns as they are reopened.
        let is_fit =
            |id: &NodeId| !self.schedule.is_degraded(*id, at_ms) && !self.schedule.damages(*id);
        let has_fit_node = run.world.members.keys().any(is_fit);
        // Damage ends with its repair, and not at a time of the schedule.
        let damaged = run.world.members.keys().filter(|id| self.schedule.damages(**id));
        if damaged.filter_map(|id| run.world.node(*id)).any(|node| !node.repairs().is_empty()) {
            self.repaired_at_ms = at_ms;
        }
        let changed_ms = self.schedule.last_change_ms(at_ms).max(self.repaired_at_ms);
        for (group, (history, leader)) in self.leaders.iter_mut().zip(run.leaders()).enumerate() {
            let last = history.last().map(|(_, node)| *node);
            let Some(leader) = leader.filter(|leader| Some(*leader) != last) else {
                continue;
            };
            let is_degraded = self.schedule.is_degraded(leader, at_ms);
            let flaps = history.windows(2).any(|two| {
                let ((gained_ms, node), (lost_ms, _)) = (two[0], two[1]);
                node == leader && (gained_ms > changed_ms || is_degraded && lost_ms > changed_ms)
            });
            history.push((at_ms, leader));
            let what = match last {
                Some(_) if self.schedule.is_shared() => "shared slowness moved the leader",
                Some(_) if flaps && has_fit_node => "flapping leader",
                _ => continue,
            };
            let what = format!("{what} of group {group}: {history:?}");
            return Err(Failure::Liveness(what));
        }
        Ok(())
    }
}
