//! Retention marks of the replicas that do not archive their Raft log themselves.
//!
//! Any replica may have to take over, so it retains its log until the coordinator announces that
//! the entries are in the repository. A lost or late announcement only retains them longer.

use std::collections::BTreeMap;

use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

use crate::replicas::BackedUpGroup;

/// End of a group's archived log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionMark {
    pub shard: ShardId,
    pub timeline: u64,
    pub index: u64,
}

impl RetentionMark {
    /// Last entry that a replica on `timeline` may purge. Timelines reuse indexes, so the mark of
    /// another one releases nothing.
    pub fn index_on(self, timeline: u64) -> Option<u64> {
        (self.timeline == timeline).then_some(self.index)
    }
}

/// Returns the marks to announce to each node, given the last `archived` index of each group.
pub fn marks_by_node(
    groups: &[BackedUpGroup],
    archived: &BTreeMap<ShardId, u64>,
) -> BTreeMap<NodeId, Vec<RetentionMark>> {
    let mut marks: BTreeMap<NodeId, Vec<RetentionMark>> = BTreeMap::new();
    for group in groups {
        let Some(&index) = archived.get(&group.shard) else {
            continue;
        };
        for node in &group.members {
            marks.entry(*node).or_default().push(RetentionMark {
                shard: group.shard,
                timeline: group.timeline,
                index,
            });
        }
    }
    marks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_releases_only_archived_entries() {
        let members = [1, 2, 3].map(NodeId);
        let groups = [1, 2].map(|shard| BackedUpGroup {
            shard: ShardId(shard),
            committed_index: 90,
            timeline: 4,
            leader: NodeId(1),
            nodes: vec![NodeId(1)],
            learners: Vec::new(),
            members: members.to_vec(),
        });
        // A new coordinator has not found the end of shard 2's archive yet.
        let marks = marks_by_node(&groups, &BTreeMap::from([(ShardId(1), 70)]));
        for node in members {
            let released = |it: &RetentionMark| (it.shard, it.index_on(4), it.index_on(5));
            let released = Vec::from_iter(marks[&node].iter().map(released));
            assert_eq!(released, [(ShardId(1), Some(70), None)]);
        }
    }
}
