//! A primary and its standby under crashes, partitions, slow disks and switch-overs. Unless the primary has gone on
//! alone, both disks must have every message that was acknowledged or read.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mailrook_cluster::PairState;
use mailrook_control::set_primary;
use mailrook_types::{AccountId, NodeId, ShardId};

use super::{RECOVERED_MAX_MS, Run, Scenario};
use crate::simulation::{
    chance::Chance,
    disk::Speed,
    failure::Failure,
    front::{self, Load},
    holdings::{logged, stored},
    invariants,
};

/// Interval between looks at the disks.
const CHECK_EVERY_MS: u64 = 100;

/// Time for which a starting primary is observed: more than any other node waits for its peers.
const GATED_MS: u64 = 6500;

/// Beyond the end of the simulation.
const FOR_GOOD_MS: u64 = 1 << 40;

type Episode = fn(&mut PairRun) -> Result<(), Failure>;

/// Runs every kind of fault once, in an order that follows from the seed.
pub fn run_pair(scenario: Scenario) -> Result<(), Failure> {
    let mut episodes: Vec<Episode> = vec![
        PairRun::short_partition,
        PairRun::long_partition,
        PairRun::slow_disk,
        PairRun::crash_primary,
        PairRun::crash_standby,
        PairRun::power_cut,
        PairRun::switch_over,
    ];
    let mut pair = PairRun::start(scenario)?;
    while !episodes.is_empty() {
        let next = pair.chance.range(0, episodes.len() as u64) as usize;
        episodes.swap_remove(next)(&mut pair)?;
        pair.settle()?;
    }
    pair.finish()
}

/// Slows down the standby's disk, so that a primary that does not wait gets ahead of it.
pub fn run_slow_standby(scenario: Scenario) -> Result<(), Failure> {
    let mut pair = PairRun::start(scenario)?;
    pair.run.world.members[&pair.standby].disk.set_speed(Speed::Around(500));
    pair.until_served()
}

/// A pair under load, whose disks are checked while time passes.
struct PairRun {
    run: Run,
    accounts: Vec<AccountId>,
    stop: Arc<AtomicBool>,
    chance: Chance,
    primary: NodeId,
    standby: NodeId,
    /// Number of messages that were begun before a primary was last seen alone. The standby may lack those.
    excused: usize,
    /// Messages that were found on both disks.
    checked: BTreeSet<usize>,
    reads_checked: usize,
    next_check_ms: u64,
}

impl PairRun {
    /// Sets up two nodes with the founder as primary, and starts the clients.
    fn start(scenario: Scenario) -> Result<PairRun, Failure> {
        let mut run = Run::with_size(scenario, (2, 1 + (scenario.seed / 2 % 2) as u32), 2);
        run.copies = 2;
        run.world.set_step(10);
        let mut pair = PairRun {
            accounts: run.make()?,
            stop: Arc::default(),
            chance: Chance::of(scenario.seed, 60),
            primary: run.world.founder().unwrap(),
            standby: NodeId(1),
            run,
            excused: 0,
            checked: BTreeSet::new(),
            reads_checked: 0,
            next_check_ms: 0,
        };
        pair.name_primary();
        pair.expect("a pair", PairRun::is_protected)?;
        for append_percent in [90, 30] {
            let stop = Arc::clone(&pair.stop);
            let load = Load {
                chance: Chance::of(pair.chance.next(), 0),
                append_percent,
                goes_on: Arc::new(move || !stop.load(Ordering::Relaxed)),
                ..pair.run.reader(&pair.accounts)
            };
            pair.run.world.front.spawn(load.run());
        }
        pair.until_served()?;
        Ok(pair)
    }

    /// True if a node acknowledges mail that the other may lack.
    fn is_alone(&self) -> bool {
        self.states().any(|state| !state.unprotected.is_empty())
    }

    /// True if the primary leads all groups, and waits for the standby in each.
    fn is_protected(&self) -> bool {
        self.states().filter(|state| state.partner.is_some()).count() == 2
            && !self.is_alone()
            && self.run.is_whole()
            && self.run.leaders().iter().all(|leader| *leader == Some(self.primary))
    }

    /// Advances until `done` returns true, for at most `max_ms`, and checks the disks meanwhile.
    fn until(&mut self, max_ms: u64, done: impl Fn(&PairRun) -> bool) -> Result<bool, Failure> {
        let end_ms = self.run.world.shared.now_ms() + max_ms;
        loop {
            self.run.step();
            if let Some(incident) = self.run.world.shared.incidents.lock().pop() {
                return Err(Failure::Safety(incident));
            }
            if self.is_alone() {
                self.excused = self.run.ledger.lock().appends.len();
            }
            let (now_ms, is_done) = (self.run.world.shared.now_ms(), done(self));
            let ends = is_done || now_ms >= end_ms;
            if ends || now_ms >= self.next_check_ms {
                self.next_check_ms = now_ms + CHECK_EVERY_MS;
                self.check_disks()?;
            }
            if ends {
                return Ok(is_done);
            }
        }
    }

    /// Waits until a few more appends are acknowledged.
    fn until_served(&mut self) -> Result<(), Failure> {
        let count = |pair: &PairRun| pair.run.ledger.lock().acknowledged_count();
        let before = count(self);
        self.expect("service", |pair| count(pair) >= before + 5)
    }

    /// Waits until the pair has recovered from a fault, and lets both nodes' own clients use it.
    fn settle(&mut self) -> Result<(), Failure> {
        self.expect("protection", PairRun::is_protected)?;
        self.run.start_pipelines(&self.accounts, &mut self.chance);
        self.until_served()
    }

    fn expect(&mut self, what: &str, done: impl Fn(&PairRun) -> bool) -> Result<(), Failure> {
        match self.until(RECOVERED_MAX_MS, done)? {
            true => Ok(()),
            false => Err(Failure::Liveness(format!("no {what} {}", self.run.describe(false)))),
        }
    }

    /// Fails if `happens` returns true within this time.
    fn forbid(
        &mut self,
        ms: u64,
        what: &str,
        happens: fn(&PairRun) -> bool,
    ) -> Result<(), Failure> {
        match self.until(ms, happens)? {
            true => Err(Failure::Safety(format!("{what} {}", self.run.describe(false)))),
            false => Ok(()),
        }
    }

    fn states(&self) -> impl Iterator<Item = PairState> {
        let nodes = [self.primary, self.standby].map(|id| self.run.world.node(id));
        nodes.into_iter().filter_map(|node| node?.pair_state())
    }

    fn name_primary(&self) {
        let client = front::client(&self.run.world.shared, &self.run.world.ids());
        let primary = Some(self.primary);
        self.run.world.front.spawn(async move {
            while set_primary(&client, primary).await.is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        });
    }

    /// Looks for the messages that have been acknowledged or read since the last call.
    fn check_disks(&mut self) -> Result<(), Failure> {
        let (ledger, world) = (self.run.ledger.lock(), &self.run.world);
        let acknowledged =
            (0..ledger.appends.len()).filter(|at| ledger.appends[*at].ended.is_some());
        let reads = ledger.reads[self.reads_checked..].iter();
        let read = reads.flat_map(|seen| &seen.messages).map(|(_, number)| *number);
        let is_due = |number: &usize| *number >= self.excused && !self.checked.contains(number);
        let due: BTreeSet<usize> = acknowledged.chain(read).filter(is_due).collect();
        self.reads_checked = ledger.reads.len();
        for (id, member) in world.members.iter().filter(|_| !due.is_empty()) {
            let logs = (1..=world.shards).flat_map(|shard| logged(&member.disk, ShardId(shard)));
            let mut held: BTreeSet<usize> = logs.collect();
            if !due.is_subset(&held) {
                // The log may have been compacted.
                for shard in (1..=world.shards).map(ShardId) {
                    held.extend(stored(world, *id, shard, &self.accounts));
                }
            }
            if let Some(number) = due.difference(&held).next() {
                return Err(Failure::Safety(format!(
                    "the_standby_has_all_that_was_seen: {id} lacks message {number} at {} ms",
                    world.shared.now_ms()
                )));
            }
        }
        self.checked.extend(due);
        Ok(())
    }

    fn finish(self) -> Result<(), Failure> {
        let PairRun { mut run, accounts, stop, .. } = self;
        let recovered = run.recover(&accounts, &stop);
        let evidence = run.into_evidence(recovered);
        let mut neighbours = evidence.ledger.reads.iter().flat_map(|seen| seen.messages.windows(2));
        if let Some(gap) = neighbours.find(|two| two[1].0 != two[0].0 + 1) {
            return Err(Failure::Safety(format!("UIDs were skipped: {gap:?}")));
        }
        invariants::check(&evidence)
    }
}

/// The faults.
impl PairRun {
    fn cut(&self) {
        self.run.world.shared.net.cut(self.primary, self.standby);
        self.run.world.shared.net.cut(self.standby, self.primary);
    }

    fn either(&mut self) -> NodeId {
        if self.chance.percent(50) { self.primary } else { self.standby }
    }

    fn short_partition(&mut self) -> Result<(), Failure> {
        self.cut();
        let ms = self.chance.range(1000, 3000);
        self.forbid(ms, "the primary did not wait", PairRun::is_alone)?;
        self.run.world.shared.net.heal();
        self.forbid(1000, "the primary did not wait", PairRun::is_alone)
    }

    fn long_partition(&mut self) -> Result<(), Failure> {
        self.cut();
        self.expect("primary alone", PairRun::is_alone)?;
        self.until_served()?;
        self.run.world.shared.net.heal();
        Ok(())
    }

    fn slow_disk(&mut self) -> Result<(), Failure> {
        let id = self.either();
        let disk = self.run.world.members[&id].disk.clone();
        disk.set_speed(Speed::Slow);
        self.until(3000, |_| false)?;
        disk.set_speed(Speed::Usual);
        Ok(())
    }

    fn crash_primary(&mut self) -> Result<(), Failure> {
        // The replay then has entries that the standby lacks.
        let disk = self.run.world.members[&self.standby].disk.clone();
        disk.set_speed(Speed::Around(800));
        self.until(500, |_| false)?;
        self.run.world.crash(self.primary, self.chance.range(50, 500));
        self.until_served()?;
        disk.set_speed(Speed::Usual);
        Ok(())
    }

    fn crash_standby(&mut self) -> Result<(), Failure> {
        self.run.world.crash(self.standby, FOR_GOOD_MS);
        self.until_served()?;
        self.run.world.start(self.standby);
        Ok(())
    }

    /// Only the primary returns, and must wait until an operator releases it.
    fn power_cut(&mut self) -> Result<(), Failure> {
        self.run.world.crash(self.standby, FOR_GOOD_MS);
        self.run.world.crash(self.primary, 100);
        let leads = |pair: &PairRun| pair.run.leaders().iter().any(Option::is_some);
        self.forbid(GATED_MS, "the primary started without its standby", leads)?;
        self.expect("report of the wait", |pair| pair.states().any(|state| state.awaits_standby))?;
        self.run.world.node(self.primary).unwrap().release_primary();
        self.until_served()?;
        self.run.world.start(self.standby);
        Ok(())
    }

    /// With even seeds, a node crashes meanwhile.
    fn switch_over(&mut self) -> Result<(), Failure> {
        (self.primary, self.standby) = (self.standby, self.primary);
        self.name_primary();
        if self.run.scenario.seed.is_multiple_of(2) {
            let (id, after_ms) = (self.either(), self.chance.range(0, 1500));
            self.until(after_ms, |_| false)?;
            self.run.world.crash(id, self.chance.range(50, 2000));
        }
        Ok(())
    }
}
