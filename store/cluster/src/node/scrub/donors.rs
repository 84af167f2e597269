//! Fetches a chunk of a body from any intact copy, and supplies chunks to other nodes.
//!
//! Current replicas are asked first. Failing those, a copy of any age will do, because a chunk's key
//! identifies its content: that of a lagging, log-only or stopped replica, or in any node's quarantine.

use std::sync::{Arc, Weak};

use futures::future::join_all;
use mailrook_kv::KeySpace;
use mailrook_types::{NodeId, ShardId};

use super::{
    ScrubPeers, peer_calls,
    repair::{ENTRY_TIMEOUT, with_state},
};
use crate::{
    ConsensusGroup, GroupStatus, Node,
    group::raft::RaftGroup,
    node::NodeInner,
    simulation::run_blocking,
    state::{has_content, salvage_chunk},
};

/// Log index with which a request accepts a copy of any age.
const ANY_INDEX: u64 = 0;

/// Sources of a shard's chunks, for one run of repairs.
pub struct ChunkDonors {
    node: Weak<NodeInner>,
    peers: Arc<dyn ScrubPeers>,
    shard: ShardId,
    applied_index: u64,
    /// The other members, without those that have failed to respond.
    members: Vec<NodeId>,
    has_silent_member: bool,
    /// Nodes outside the group, which may have left it with quarantined tables.
    outsiders: Vec<NodeId>,
}

impl Node {
    /// Returns the donors for a local replica; `None` without a replica or a
    /// [`Scrubber`](super::Scrubber).
    pub fn chunk_donors(&self, shard: ShardId) -> Option<ChunkDonors> {
        ChunkDonors::new(&self.inner, shard)
    }
}

impl ChunkDonors {
    pub(super) fn new(node: &Arc<NodeInner>, shard: ShardId) -> Option<ChunkDonors> {
        let status = node.group(shard)?.status();
        let peers = node.scrub_peers.lock().as_ref()?.upgrade()?;
        let own = node.network.node_id();
        let members = other_members(&status, own);
        let mut outsiders = peers.nodes();
        outsiders.retain(|id| *id != own && !members.contains(id));
        Some(ChunkDonors {
            node: Arc::downgrade(node),
            peers,
            shard,
            applied_index: status.applied_index,
            members,
            has_silent_member: false,
            outsiders,
        })
    }

    /// Returns the stored value of a key in [`KeySpace::Body`]; `None` if no donor can read it.
    pub async fn fetch(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        for index in [self.applied_index, ANY_INDEX] {
            for member in self.members.clone() {
                let call = peer_calls::chunk(self.shard, key.to_vec(), index);
                match peer_calls::send(&*self.peers, member, call).await {
                    Some(Some(value)) if has_content(&value) => return Some(value),
                    Some(_) => {}
                    None => {
                        self.members.retain(|other| *other != member);
                        self.has_silent_member = true;
                    }
                }
            }
        }
        match salvage(&self.node, self.shard, key.to_vec()).await {
            Some(value) => Some(value),
            None => self.fetch_from_outsiders(key).await,
        }
    }

    async fn fetch_from_outsiders(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        let (asked, mut found) = (std::mem::take(&mut self.outsiders), None);
        let mut calls = Vec::new();
        for node in &asked {
            let call = peer_calls::chunk(self.shard, key.to_vec(), ANY_INDEX);
            calls.push(peer_calls::send(&*self.peers, *node, call));
        }
        for (node, response) in asked.into_iter().zip(join_all(calls).await) {
            if let Some(value) = response {
                self.outsiders.push(node);
                found = found.or(value.filter(|value| has_content(value)));
            }
        }
        found
    }

    /// True if no request to a member has gone unanswered.
    pub(super) fn have_all_responded(&self) -> bool {
        !self.has_silent_member
    }
}

/// Returns a group's voters and learners, except `own`.
pub(super) fn other_members(status: &GroupStatus, own: NodeId) -> Vec<NodeId> {
    let members = status.voters.iter().chain(&status.learners).copied();
    members.map(NodeId).filter(|node| *node != own).collect()
}

/// Reads a chunk for another node, at `index` or later. Returns the index of the read and the value.
pub(super) async fn supply_chunk(
    node: &Weak<NodeInner>,
    shard: ShardId,
    key: Vec<u8>,
    index: u64,
) -> Option<(u64, Vec<u8>)> {
    let group = node.upgrade()?.group(shard);
    if let Some(group) = group
        && (index == ANY_INDEX || group.capabilities().reports_changes())
        && let Some(found) = read_applied(&group, key.clone(), index).await
    {
        return Some(found);
    }
    if index != ANY_INDEX {
        return None;
    }
    let value = salvage(node, shard, key).await?;
    Some((ANY_INDEX, value))
}

async fn read_applied(group: &Arc<RaftGroup>, key: Vec<u8>, index: u64) -> Option<(u64, Vec<u8>)> {
    if !group.capabilities().can_serve() {
        return None;
    }
    let read = with_state(group, move |state| {
        let mut found = None;
        state.visit_at_entry(index, ENTRY_TIMEOUT, &mut |view, applied| {
            let value = view.get(KeySpace::Body, &key).ok().flatten();
            let value = value.filter(|value| applied >= index && has_content(value));
            found = value.map(|value| (applied, value));
        })?;
        Ok(found)
    });
    read.await.ok()?
}

/// Reads a chunk from this node's tables that are out of service.
async fn salvage(node: &Weak<NodeInner>, shard: ShardId, key: Vec<u8>) -> Option<Vec<u8>> {
    let node = node.upgrade().filter(|node| node.check_fence().is_ok())?;
    let read = run_blocking(move || {
        let mut dirs = node.dir.quarantined_tables(shard);
        if (node.group(shard)).is_none_or(|group| !group.capabilities().can_serve()) {
            dirs.insert(0, node.dir.group_path(shard));
        }
        // A hung disk must not keep a closed node's data directory locked.
        drop(node);
        let mut values = dirs.iter().filter_map(|dir| salvage_chunk(dir, &key));
        values.find(|value| has_content(value))
    });
    read.await.ok()?
}
