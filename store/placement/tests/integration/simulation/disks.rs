//! Unequal disks and growing shards, on up to 24 nodes.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_placement::{NodeDisk, PlacementAction, PlacementInput, missing_disk_space, plan};
use mailrook_types::{NodeId, ShardId};
use proptest::{
    prelude::Rng,
    test_runner::{RngAlgorithm, TestRng},
};

use crate::simulation::{
    model::{Event, FILL_STEPS, Model},
    rules::{self, is_fit, stays},
};

const GB: u64 = 1_000_000_000;
/// Steps for which a dropped replica still takes space.
const FREE_STEPS: usize = 3;

struct Site {
    model: Model,
    random: TestRng,
    zones: u64,
    /// Size of each disk, and of the other data on it.
    disks: BTreeMap<NodeId, (u64, u64)>,
    shard_bytes: BTreeMap<ShardId, u64>,
    /// Replicas on the disks in each step.
    history: Vec<BTreeMap<NodeId, BTreeMap<ShardId, u64>>>,
}

impl Site {
    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn add_node(&mut self) {
        let zone = self.model.nodes.len() as u64 % self.zones;
        self.model.happen(&Event::Join(zone as u8));
        for id in (1..=self.model.nodes.len() as u64).map(NodeId) {
            let total = [250, 500, 1000, 1000, 2000][self.below(5) as usize] * GB;
            let other = total / 100 * [0, 1, 5, 40][self.below(4) as usize];
            self.disks.entry(id).or_insert((total, other));
        }
    }

    /// Adds mail that fills about a tenth of all disks.
    fn grow(&mut self) {
        let total: u64 = self.disks.values().map(|(total, _)| total).sum();
        let shards = self.model.groups.len() as u64 - 1;
        for shard in 1..=shards {
            let added = self.below(total / 15 / shards);
            *self.shard_bytes.entry(ShardId(shard as u32)).or_default() += added;
        }
    }

    fn bytes(&self, shard: ShardId) -> u64 {
        self.shard_bytes.get(&shard).copied().unwrap_or(0)
    }

    /// Usage of a disk in percent, once its replicas and `added` bytes are complete.
    fn percent(&self, id: NodeId, added: u64) -> u64 {
        let held = self.model.groups.iter().filter(|(_, group)| group.recorded.contains(&id));
        let (total, other) = self.disks[&id];
        (held.map(|(shard, _)| self.bytes(*shard)).sum::<u64>() + other + added) * 100 / total
    }

    /// Returns the planner's input, in which every second node's report is two steps old.
    fn view(&mut self) -> PlacementInput {
        let mut now: BTreeMap<_, _> = self.disks.keys().map(|id| (*id, BTreeMap::new())).collect();
        for (shard, group) in &self.model.groups {
            let left = |id| group.learners.get(id).copied().filter(|_| !group.voters.contains(id));
            for id in group.recorded.iter().filter(|id| rules::is_member(group, **id)) {
                let filled = u64::from(FILL_STEPS - left(id).unwrap_or(0));
                let bytes = self.bytes(*shard) / u64::from(FILL_STEPS) * filled;
                now.get_mut(id).unwrap().insert(*shard, bytes);
            }
        }
        self.history.push(now);
        let mut view = self.model.view();
        for (id, (total_bytes, other)) in self.disks.iter().filter(|(id, _)| self.model.up(**id)) {
            let mut past =
                self.history.iter().rev().skip(id.0 as usize % 2 * 2).map(|it| it.get(id));
            let Some(replica_bytes) = past.next().flatten().cloned() else { continue };
            let mut unfreed = BTreeMap::new();
            past.take(FREE_STEPS).flatten().for_each(|earlier| unfreed.extend(earlier.clone()));
            unfreed.extend(replica_bytes.clone());
            let disk = NodeDisk {
                total_bytes: *total_bytes,
                used_bytes: other + unfreed.values().sum::<u64>(),
                is_freeing: unfreed.len() > replica_bytes.len(),
                replica_bytes,
                ..NodeDisk::default()
            };
            view.disks.insert(*id, disk);
        }
        view
    }

    /// Pairs of these nodes that share a zone.
    fn zone_pairs(&self, nodes: &[NodeId]) -> usize {
        let zone = |id: &NodeId| self.model.nodes[id].zone;
        nodes.iter().map(|a| nodes.iter().filter(|b| a < *b && zone(a) == zone(b)).count()).sum()
    }

    /// Runs until nothing moves, and returns the number of new copies that were dropped again.
    fn settle(&mut self) -> usize {
        // All reports show the growth before the first plan.
        (0..3).for_each(|_| drop(self.view()));
        let (mut arrived, mut twice, mut busy_at) = (BTreeSet::new(), 0, 0);
        for step in 0..3000 {
            let view = self.view();
            let planned = plan(&view);
            rules::check(&self.model, &view, &planned);
            for action in planned.iter().map(|planned| &planned.action) {
                let group = &self.model.groups[&action.shard()];
                let old = Vec::from_iter(group.voters.iter().copied());
                let is_whole = old.len() == 3 && old.iter().all(|id| stays(&self.model, *id));
                match action {
                    PlacementAction::AddLearner { shard, node } if self.bytes(*shard) > 2 * GB => {
                        let spreads = old.iter().any(|from| {
                            let new = old.iter().map(|id| if id == from { *node } else { *id });
                            self.zone_pairs(&Vec::from_iter(new)) < self.zone_pairs(&old)
                        });
                        let limit = if !is_whole {
                            90
                        } else if spreads {
                            78
                        } else {
                            70
                        };
                        assert!(self.percent(*node, self.bytes(*shard)) < limit, "{action:?}");
                    }
                    PlacementAction::ChangeVoters { shard, voters } if is_whole => {
                        assert_eq!(voters.len(), 3, "{action:?}");
                        assert!(self.zone_pairs(voters) <= self.zone_pairs(&old), "{action:?}");
                    }
                    PlacementAction::DropReplica { shard, node } => {
                        twice += usize::from(arrived.remove(&(*shard, *node)));
                    }
                    _ => {}
                }
                if let PlacementAction::AddLearner { shard, node } = action {
                    arrived.insert((*shard, *node));
                }
                busy_at = step;
            }
            if step > busy_at + 12 {
                self.check_settled(&view);
                return twice;
            }
            self.model.step(&planned, 0);
        }
        panic!("the plans do not end");
    }

    /// Checks that no permitted move or rebuild is left, and that the status names the rest.
    fn check_settled(&self, view: &PlacementInput) {
        let missing = missing_disk_space(view);
        let fit = || self.disks.keys().copied().filter(|id| is_fit(&self.model, *id));
        for id in fit().filter(|id| self.percent(*id, 0) >= 80) {
            assert!(missing.get(&id).is_some_and(|bytes| *bytes > 0), "{id}");
        }
        for (shard, group) in &self.model.groups {
            let (bytes, old) = (self.bytes(*shard), Vec::from_iter(group.voters.iter().copied()));
            let is_whole = old.len() == 3 && old.iter().all(|id| stays(&self.model, *id));
            for to in fit().filter(|id| !old.contains(id)) {
                let percent = self.percent(to, bytes);
                assert!(is_whole || percent >= 90 && !missing.is_empty(), "{shard} fits on {to}");
                for from in old.iter().filter(|_| is_whole && percent < 78 && bytes > 2 * GB) {
                    let new =
                        Vec::from_iter(old.iter().map(|id| if id == from { to } else { *id }));
                    assert!(self.zone_pairs(&new) >= self.zone_pairs(&old), "{shard}: {to}");
                    let is_permitted =
                        percent < 70 && self.zone_pairs(&new) == self.zone_pairs(&old);
                    assert!(!is_permitted || self.percent(*from, 0) < 80, "{shard}: {from}, {to}");
                }
            }
        }
    }
}

#[test]
fn next_replica_leaves_a_full_disk_that_cannot_drop_the_last() {
    let mut model = Model::new(2);
    (0..3).for_each(|_| model.happen(&Event::Join(0)));
    let mut view = model.view();
    for group in &mut view.groups {
        (group.voters, group.leader) = ([1, 2, 3].map(NodeId).into(), Some(NodeId(1)));
        group.assigned_nodes = group.voters.clone();
    }
    view.groups[1].voters = [1, 2, 4].map(NodeId).into();
    view.groups[1].assigned_nodes.push(NodeId(4));
    for (used, moves) in [(85, false), (100, true)] {
        for id in 1..=4 {
            let held =
                view.groups.iter().filter(|group| group.assigned_nodes.contains(&NodeId(id)));
            let replica_bytes =
                held.map(|group| (group.shard, u64::from(group.shard.0) * 10 * GB)).collect();
            let used_bytes = GB * if id == 3 { used } else { 30 };
            let disk = NodeDisk {
                total_bytes: 100 * GB,
                used_bytes,
                replica_bytes,
                ..NodeDisk::default()
            };
            view.disks.insert(NodeId(id), disk);
        }
        let mut actions = plan(&view).into_iter().map(|planned| planned.action);
        assert_eq!(
            actions.any(|action| action.shard() == ShardId(2)
                && matches!(action, PlacementAction::AddLearner { .. })),
            moves
        );
    }
}

#[test]
fn only_a_replica_that_the_node_gave_up_may_fill_it_beyond_90_percent() {
    let mut model = Model::new(1);
    (0..2).for_each(|_| model.happen(&Event::Join(0)));
    let mut view = model.view();
    let group = &mut view.groups[1];
    (group.voters, group.assigned_nodes) = ([1, 2].map(NodeId).into(), [1, 2].map(NodeId).into());
    for id in 1..=3 {
        let replica_bytes = (id < 3).then_some((ShardId(1), 10 * GB)).into_iter().collect();
        let (total_bytes, used_bytes) = (100 * GB, 85 * GB);
        let disk = NodeDisk { total_bytes, used_bytes, replica_bytes, ..NodeDisk::default() };
        view.disks.insert(NodeId(id), disk);
    }
    let rebuild = PlacementAction::AddLearner { shard: ShardId(1), node: NodeId(3) };
    assert!(plan(&view).iter().all(|planned| planned.action != rebuild));
    view.disks.get_mut(&NodeId(3)).unwrap().given_up.insert(ShardId(1));
    assert!(plan(&view).iter().any(|planned| planned.action == rebuild));
}

#[test]
fn full_disks_are_relieved_and_no_replica_moves_twice() {
    let seeds: u64 = if std::env::var_os("MAILROOK_LONG").is_some() { 400 } else { 16 };
    for seed in 0..seeds {
        let nodes = [4, 5, 6, 7, 8, 12, 5, 22][seed as usize % 8];
        let key = [seed.to_le_bytes(); 4].concat();
        let mut site = Site {
            model: Model { nodes_max: 24, ..Model::new(2 * nodes) },
            random: TestRng::from_seed(RngAlgorithm::ChaCha, &key),
            zones: 1 + seed / 3 % 4,
            disks: BTreeMap::new(),
            shard_bytes: BTreeMap::new(),
            history: Vec::new(),
        };
        (1..nodes).for_each(|_| site.add_node());
        site.settle();
        for round in 0..8 {
            site.grow();
            if site.below(3) == 0 {
                site.add_node();
            }
            assert_eq!(site.settle(), 0, "seed {seed}, round {round}");
        }
        let lost = site.below(nodes.into());
        site.model.happen(&Event::Fail(lost as usize));
        site.settle();
    }
}
