//! Observations of the running nodes.

use std::collections::BTreeMap;

use mailrook_cluster::{GroupStatus, RaftRole};
use mailrook_types::{NodeId, ShardId};

use crate::simulation::world::World;

/// State of one replica at one moment.
#[derive(Clone, Debug)]
pub struct Look {
    pub at_ms: u64,
    pub node: NodeId,
    pub status: GroupStatus,
}

/// All observations, in order.
#[derive(Default)]
pub struct Watch {
    pub looks: Vec<Look>,
    last: BTreeMap<(NodeId, ShardId), (u64, u64, bool)>,
}

impl Watch {
    /// Observes all running replicas, and notes changes.
    pub fn look(&mut self, world: &World) {
        let at_ms = world.shared.now_ms();
        for id in world.ids() {
            let Some(node) = world.node(id) else { continue };
            for group in node.groups() {
                let status = group.status();
                let leads = status.role == RaftRole::Leader;
                let news = (status.term, status.applied_index, leads);
                if self.last.insert((id, status.shard), news) != Some(news) {
                    self.looks.push(Look { at_ms, node: id, status });
                }
            }
        }
    }
}
