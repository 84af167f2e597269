//! Seeded simulation of forming under crashes, partitions and wiped disks.
//!
//! The decisions and guards are the real ones. Raft is modelled as one group that works while a
//! majority of its voters is reachable. Each request, each step and each half of a join is a separate
//! event, so nodes act on stale answers, and can crash anywhere in between.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_placement::{
    LeaderPreference, MaskedFaults, NodePlacementState, PlacementGroup, PlacementInput,
    PlacementNode, replacement_obstacle,
};
use mailrook_types::{NodeId, ShardId};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::empty;
use crate::decision::{
    EmptyState, FoundingId, MachineState, Observation, Obstacle, Step, decide, unreplicated_groups,
};

const FAULTY_EVENTS: usize = 600;
const CALM_EVENTS_MAX: usize = 2_000;

/// Index of a cluster, and a node's ID in it.
type Identity = (usize, NodeId);

#[derive(Clone, Copy, Default)]
struct Disk {
    commitment: Option<FoundingId>,
    identity: Option<Identity>,
}

#[derive(Clone, Default)]
struct Machine {
    disk: Disk,
    /// ID of the running process.
    process: Option<u64>,
    observations: Vec<Observation>,
    /// Response to a join request that is not on disk yet.
    admitted: Option<Identity>,
}

struct Cluster {
    /// Current identity of each machine's name.
    members: BTreeMap<usize, NodeId>,
    voters: Vec<NodeId>,
    is_serving: bool,
}

struct World {
    seed: u64,
    random: StdRng,
    machines: Vec<Machine>,
    clusters: Vec<Cluster>,
    /// Directed links that are down.
    cut: BTreeSet<(usize, usize)>,
    replacements: usize,
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = StdRng::seed_from_u64(seed);
        World {
            seed,
            machines: vec![Machine::default(); random.random_range(3..=5_usize)],
            random,
            clusters: Vec::new(),
            cut: BTreeSet::new(),
            replacements: 0,
        }
    }

    fn pick(&mut self) -> usize {
        self.random.random_range(0..self.machines.len())
    }

    fn inject_fault(&mut self, wipes: bool) {
        let (at, other) = (self.pick(), self.pick());
        match self.random.random_range(0..8_u32) {
            0 | 1 if wipes => self.machines[at] = Machine::default(),
            0..=2 => {
                let disk = self.machines[at].disk;
                self.machines[at] = Machine { disk, ..Machine::default() };
            }
            3 => self.cut.extend([(at, other)]),
            4 => {
                for other in 0..self.machines.len() {
                    self.cut.extend([(at, other), (other, at)]);
                }
            }
            _ => self.cut.clear(),
        }
    }

    fn reaches(&self, from: usize, to: usize) -> bool {
        self.machines[to].process.is_some() && (from == to || !self.cut.contains(&(from, to)))
    }

    fn empty_state(&self, at: usize) -> EmptyState {
        let machine = &self.machines[at];
        EmptyState {
            process: machine.process.unwrap(),
            ..empty(at, self.machines.len(), machine.disk.commitment)
        }
    }

    /// Runs the next event of a random machine.
    fn advance(&mut self) {
        let (at, count) = (self.pick(), self.machines.len());
        let machine = &mut self.machines[at];
        if machine.process.is_none() {
            if self.random.random_bool(0.3) {
                machine.process = Some(self.random.random());
            }
        } else if let Some((cluster, _)) = machine.disk.identity {
            self.reconcile(at, cluster);
        } else if machine.admitted.is_some() {
            machine.disk.identity = machine.admitted.take();
        } else if machine.observations.len() < count {
            self.observe(at);
        } else {
            self.take_step(at);
        }
        let clusters = BTreeSet::from_iter(self.identities().iter().map(|(cluster, _)| *cluster));
        assert!(clusters.len() <= 1, "MAILROOK_SIM_SEED={}: two clusters", self.seed);
    }

    fn identities(&self) -> Vec<Identity> {
        self.machines.iter().filter_map(|machine| machine.disk.identity).collect()
    }

    fn observe(&mut self, at: usize) {
        // The order of the answers differs between processes.
        let (machine, count) = (&self.machines[at], self.machines.len());
        let other =
            (machine.process.unwrap() as usize % count + machine.observations.len()) % count;
        let state = match self.machines[other].disk.identity {
            _ if !self.reaches(at, other) => Err(Obstacle::Unobserved("no response".to_owned())),
            Some((cluster, _)) => Ok(MachineState::Member { cluster: cluster as u128 }),
            None => Ok(MachineState::Empty(self.empty_state(other))),
        };
        let address = other.to_string();
        self.machines[at].observations.push(Observation { address, state });
    }

    fn take_step(&mut self, at: usize) {
        let mut seen = std::mem::take(&mut self.machines[at].observations);
        seen.sort_by(|a, b| a.address.cmp(&b.address));
        let fresh: u64 = self.random.random();
        let id = NodeId(fresh);
        match decide(&self.empty_state(at), &seen, &[], FoundingId(fresh)) {
            Step::Wait(_) => {}
            Step::Commit(founding) => self.machines[at].disk.commitment = founding,
            Step::Found => {
                self.machines[at].disk.identity = Some((self.clusters.len(), id));
                self.clusters.push(Cluster {
                    members: BTreeMap::from([(at, id)]),
                    voters: vec![id],
                    is_serving: false,
                });
            }
            Step::Join(members) => {
                let admitted =
                    (members.iter()).find_map(|member| self.admit(member.parse().unwrap(), at, id));
                self.machines[at].admitted = admitted;
            }
        }
    }

    fn admit(&mut self, member: usize, at: usize, id: NodeId) -> Option<Identity> {
        let (cluster, _) = self.machines[member].disk.identity?;
        let view = self.view(member, cluster);
        if !self.reaches(at, member) || view.groups[0].leader.is_none() {
            return None;
        }
        if let Some(former) = self.clusters[cluster].members.get(&at) {
            if replacement_obstacle(&view, *former).is_some() {
                return None;
            }
            self.replacements += 1;
        }
        self.clusters[cluster].members.insert(at, id);
        Some((cluster, id))
    }

    /// Opens the cluster to clients, and moves its votes to three running members.
    fn reconcile(&mut self, at: usize, cluster: usize) {
        let view = self.view(at, cluster);
        if view.groups[0].leader.is_none() {
            return;
        }
        let cluster = &mut self.clusters[cluster];
        cluster.is_serving |= unreplicated_groups(&view, self.machines.len()) == 0;
        let is_safe = !cluster.is_serving || cluster.voters.len() == 3;
        assert!(is_safe, "MAILROOK_SIM_SEED={}: serving with one replica", self.seed);
        if view.nodes.len() >= 3 {
            cluster.voters = view.nodes[..3].iter().map(|node| node.id).collect();
        }
    }

    /// Returns the cluster as a member sees it, with only the reachable nodes.
    fn view(&self, from: usize, cluster: usize) -> PlacementInput {
        let Cluster { members, voters, .. } = &self.clusters[cluster];
        let running = members.iter().filter(|(at, id)| {
            self.reaches(from, **at) && self.machines[**at].disk.identity == Some((cluster, **id))
        });
        let running = Vec::from_iter(running.map(|(_, id)| *id));
        let voting = Vec::from_iter(voters.iter().copied().filter(|id| running.contains(id)));
        let leader = (voting.len() > voters.len() / 2).then(|| voting[0]);
        PlacementInput {
            replicas_wanted: 3,
            heal_after_ms: 600_000,
            groups_per_node_max: 64,
            disks: [].into(),
            leader_preference: LeaderPreference::default(),
            masked_faults: MaskedFaults::default(),
            nodes: running.into_iter().map(running_node).collect(),
            groups: vec![meta_group(leader, voters)],
        }
    }

    fn has_converged(&self) -> bool {
        let identities = self.identities();
        identities.len() == self.machines.len() && self.clusters[identities[0].0].is_serving
    }

    /// True if most voters of the surviving cluster were wiped, which only an operator may resolve.
    fn has_lost_its_quorum(&self) -> bool {
        let identities = self.identities();
        identities.first().is_some_and(|(cluster, _)| {
            let voters = &self.clusters[*cluster].voters;
            let left = identities.iter().filter(|(_, id)| voters.contains(id));
            left.count() <= voters.len() / 2
        })
    }
}

fn running_node(id: NodeId) -> PlacementNode {
    PlacementNode {
        id,
        name: String::new(),
        zone: String::new(),
        state: NodePlacementState::Active,
        unreachable_for_ms: None,
        disk_full: false,
        degraded: None,
        fsync_ms: 0,
        is_in_leader_backoff: false,
    }
}

fn meta_group(leader: Option<NodeId>, voters: &[NodeId]) -> PlacementGroup {
    PlacementGroup {
        shard: ShardId::META,
        leader,
        led_for_ms: 0,
        voters: voters.to_vec(),
        learners: Vec::new(),
        lagging_voters: Vec::new(),
        stopped_replicas: Vec::new(),
        repairing_replicas: Vec::new(),
        log_only_replicas: Vec::new(),
        overdue_repairs: Vec::new(),
        in_joint_config: false,
        assigned_nodes: voters.to_vec(),
    }
}

fn run(seed: u64) -> World {
    let mut world = World::new(seed);
    let fault_rate = f64::from(world.random.random_range(1..12_u32)) / 100.0;
    let wipes = !seed.is_multiple_of(4);
    for _ in 0..FAULTY_EVENTS {
        if world.random.random_bool(fault_rate) {
            world.inject_fault(wipes);
        }
        world.advance();
    }
    world.cut.clear();
    for _ in 0..CALM_EVENTS_MAX {
        if world.has_converged() || world.has_lost_its_quorum() {
            assert!(wipes || world.clusters.len() == 1, "MAILROOK_SIM_SEED={seed}");
            return world;
        }
        world.advance();
    }
    panic!("MAILROOK_SIM_SEED={seed}: no convergence after the faults");
}

#[test]
fn founders_never_form_two_clusters_and_converge_after_faults() {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    if let Some(seed) = number("MAILROOK_SIM_SEED") {
        run(seed);
        return;
    }
    let is_long = std::env::var_os("MAILROOK_LONG").is_some();
    let (mut replaced, mut founded_again) = (false, false);
    for seed in 0..if is_long { 20_000 } else { 500 } {
        let world = run(seed);
        replaced |= world.replacements > 0 && world.has_converged();
        founded_again |= world.clusters.len() > 1;
    }
    assert!(replaced && founded_again, "the faults are too mild");
}
