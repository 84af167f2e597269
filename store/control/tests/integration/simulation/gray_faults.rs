//! Faults that leave a node running but degraded, and the schedule that a seed gives them.

use std::ops::Range;

use mailrook_types::NodeId;

use crate::simulation::{chance::Chance, disk::Speed, tables::TableErrors, world::World};

/// Number of kinds of fault. The seeds up to this number inject one each; most later ones inject a pair.
pub const KINDS: u64 = 13;

/// Time at which lasting faults end: enough for a failover, and for the balancer to undo it.
pub const FAULTS_MS: u64 = 24_000;

/// Consecutive log writes of a failover: the votes of candidate and voter, both again as committed, and the first entry,
/// each behind a write that is already running.
const FAILOVER_FSYNCS: u64 = 10;

/// Consecutive round trips of a failover: the vote, the first entry, a redirect, the request, and its quorum.
const FAILOVER_ROUND_TRIPS: u64 = 5;

/// Effect of a fault on its nodes.
#[derive(Clone, Copy, Debug)]
enum Effect {
    /// Adds to the round-trip time of all their links.
    SlowNode { round_trip_ms: u64 },
    /// Adds to the round-trip time of the link between two nodes.
    SlowLink { round_trip_ms: u64 },
    /// Slows down each sync of the log.
    SlowLog(Speed),
    /// No sync of the log returns until the fault ends.
    StalledLog,
    /// Syncs of the log fail, which ends the process.
    LogErrors,
    /// Operations on the tables fail.
    Tables(TableErrors),
    /// The existing tables become unreadable for good.
    Damage,
}

#[derive(Clone, Debug)]
struct Fault {
    effect: Effect,
    nodes: Vec<NodeId>,
    during_ms: Range<u64>,
}

/// Faults of one simulation.
pub struct Schedule {
    ids: Vec<NodeId>,
    faults: Vec<Fault>,
}

impl Schedule {
    /// Draws one fault or two. Their times count from the start of the schedule.
    pub fn of(seed: u64, ids: Vec<NodeId>) -> Schedule {
        let mut chance = Chance::of(seed, 7);
        // The founder comes last. It leads every group until the leaders are balanced.
        let mut victims = ids.clone();
        victims.reverse();
        let mut kinds = vec![(seed % KINDS, 0)];
        if seed > KINDS && chance.percent(75) {
            // Damage only comes first: twice, it could leave no replica intact.
            kinds.push((chance.range(0, KINDS - 1), chance.range(0, 8000)));
        }
        let faults = kinds.into_iter().map(|(kind, from_ms)| {
            if seed > KINDS && chance.percent(50) {
                victims.rotate_left(chance.range(1, ids.len() as u64) as usize);
            }
            Fault::draw(kind, from_ms, &victims, &mut chance)
        });
        let faults = faults.collect();
        Schedule { ids, faults }
    }

    /// True if every fault affects all nodes alike.
    pub fn is_shared(&self) -> bool {
        (self.faults.iter()).all(|fault| fault.nodes.len() == self.ids.len())
    }

    /// Time that Raft needs for a failover because the remaining majority is slow itself. It is 0 unless one fault may
    /// force a failover, and another slows down all disks, all links or one link.
    pub fn slow_failover_ms(&self) -> u64 {
        let (background, on_nodes): (Vec<&Fault>, Vec<&Fault>) =
            self.faults.iter().partition(|fault| {
                fault.nodes.len() == self.ids.len()
                    || matches!(fault.effect, Effect::SlowLink { .. })
            });
        let delays = background.iter().map(|fault| match fault.effect {
            Effect::SlowLog(Speed::Around(ms)) => FAILOVER_FSYNCS * ms,
            Effect::SlowNode { round_trip_ms } | Effect::SlowLink { round_trip_ms } => {
                FAILOVER_ROUND_TRIPS * round_trip_ms
            }
            _ => 0,
        });
        if on_nodes.is_empty() { 0 } else { delays.sum() }
    }

    /// Time at which the latest fault began.
    pub fn last_onset_ms(&self, at_ms: u64) -> u64 {
        let onsets = self.faults.iter().map(|fault| fault.during_ms.start);
        onsets.filter(|ms| *ms <= at_ms).max().unwrap_or(0)
    }

    /// Time at which a fault last began or ended.
    pub fn last_change_ms(&self, at_ms: u64) -> u64 {
        let ends = self.faults.iter().map(|fault| fault.during_ms.end);
        let ends = ends.filter(|ms| *ms <= at_ms);
        ends.fold(self.last_onset_ms(at_ms), u64::max)
    }

    /// True if the node has a fault. A slow link, and slowness that all nodes share, are no excuse for an outage.
    pub fn is_degraded(&self, node: NodeId, at_ms: u64) -> bool {
        let mut faults = self.faults_of(node, at_ms);
        faults.any(|fault| match fault.effect {
            Effect::SlowLink { .. } | Effect::Damage => false,
            Effect::SlowNode { .. } | Effect::SlowLog(_) => fault.nodes.len() < self.ids.len(),
            Effect::StalledLog | Effect::LogErrors | Effect::Tables(_) => true,
        })
    }

    /// True if the node's tables are damaged at the start.
    pub fn damages(&self, node: NodeId) -> bool {
        (self.faults_of(node, 0)).any(|fault| matches!(fault.effect, Effect::Damage))
    }

    /// Puts the network and the disks into the state that they have at this time.
    pub fn inject(&self, world: &World, at_ms: u64) {
        let net = &world.shared.net;
        net.clear_latencies();
        for (id, member) in &world.members {
            let (mut speed, mut stall_ms) = (Speed::Usual, None);
            let (mut log_fails, mut table_errors) = (false, None);
            for fault in self.faults_of(*id, at_ms) {
                match fault.effect {
                    Effect::SlowNode { round_trip_ms } => {
                        net.raise_latency(*id, &self.ids, round_trip_ms);
                    }
                    Effect::SlowLink { round_trip_ms } => {
                        net.raise_latency(*id, &fault.nodes, round_trip_ms);
                    }
                    Effect::SlowLog(slow) => speed = slow,
                    Effect::StalledLog => {
                        stall_ms = stall_ms.max(Some(fault.during_ms.end - at_ms));
                    }
                    Effect::LogErrors => log_fails = true,
                    Effect::Tables(errors) => table_errors = Some(errors),
                    Effect::Damage => member.tables.damage(),
                }
            }
            member.disk.set_speed(stall_ms.map_or(speed, Speed::Exactly));
            member.disk.set_failing(log_fails);
            member.tables.set_errors(table_errors);
        }
    }

    fn faults_of(&self, node: NodeId, at_ms: u64) -> impl Iterator<Item = &Fault> {
        (self.faults.iter())
            .filter(move |fault| fault.during_ms.contains(&at_ms) && fault.nodes.contains(&node))
    }
}

impl std::fmt::Display for Schedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} nodes", self.ids.len())?;
        for fault in &self.faults {
            let nodes: Vec<u64> = fault.nodes.iter().map(|node| node.0).collect();
            let (effect, during_ms) = (fault.effect, &fault.during_ms);
            write!(f, ", {effect:?} on {nodes:x?} in {during_ms:?} ms")?;
        }
        Ok(())
    }
}

impl Fault {
    /// Draws a fault of this kind, on the first of the `victims`.
    fn draw(kind: u64, from_ms: u64, victims: &[NodeId], chance: &mut Chance) -> Fault {
        let all = victims.len();
        let (transient, lasting) = (from_ms + chance.range(1000, 3000), FAULTS_MS);
        // Below the 1.5 s after which a link counts as silent.
        let round_trip_ms = chance.range(300, 1400);
        let slow_network = Effect::SlowNode { round_trip_ms: chance.range(200, 800) };
        let slow_log = [Speed::Slow, Speed::Around(chance.range(500, 6000))];
        let slow_log = Effect::SlowLog(*chance.pick(&slow_log).unwrap());
        let slow_logs = Effect::SlowLog(Speed::Around(chance.range(200, 1200)));
        let errors = [TableErrors::Writes, TableErrors::Reads, TableErrors::All];
        let tables = Effect::Tables(*chance.pick(&errors).unwrap());
        let (effect, count, until_ms) = match kind {
            0 => (Effect::SlowNode { round_trip_ms }, 1, lasting),
            1 => (Effect::SlowLink { round_trip_ms }, 2, lasting),
            2 => (slow_network, all, lasting),
            3 => (slow_log, 1, lasting),
            4 => (slow_logs, all, lasting),
            5 => (Effect::StalledLog, 1, lasting),
            6 => (Effect::StalledLog, all, from_ms + chance.range(2000, 8000)),
            7 => (Effect::LogErrors, 1, transient),
            8 => (tables, 1, transient),
            9 => (tables, 2, transient),
            10 => (tables, 1, lasting),
            11 => (tables, 2, lasting),
            _ => (Effect::Damage, 2, from_ms + 1),
        };
        Fault { effect, nodes: victims[..count].to_vec(), during_ms: from_ms..until_ms }
    }
}
