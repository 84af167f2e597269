//! Limits on concurrent account moves.

use std::collections::BTreeMap;

use mailrook_types::NodeId;

/// Maximum number of moves from or to the shards that one node leads.
const MOVES_PER_NODE_MAX: usize = 2;

/// Maximum number of moves in the cluster. Their data passes through the controller's node.
const MOVES_MAX: usize = 16;

/// Leaders of a move's source and target shard when it started; `None` if there was none.
pub(super) type MoveLeaders = [Option<NodeId>; 2];

/// True if a move may start beside those in flight.
pub(super) fn has_room(in_flight: &BTreeMap<u64, MoveLeaders>, leaders: MoveLeaders) -> bool {
    in_flight.len() < MOVES_MAX
        && leaders.iter().all(|leader| {
            let involved = in_flight.values().filter(|other| other.contains(leader));
            involved.count() < MOVES_PER_NODE_MAX
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_moves_scale_with_the_nodes() {
        for (nodes, expected) in [(1, 2), (3, 3), (10, 10), (50, MOVES_MAX)] {
            let mut in_flight = BTreeMap::new();
            for id in 0..100_u64 {
                let leaders = [id, id + 1].map(|node| Some(NodeId(node % nodes)));
                if has_room(&in_flight, leaders) {
                    in_flight.insert(id, leaders);
                }
            }
            assert_eq!(in_flight.len(), expected, "{nodes} nodes");
        }
    }
}
