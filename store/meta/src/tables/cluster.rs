//! Tables that describe the cluster itself: nodes, join tokens, placement.

use std::collections::BTreeMap;

use mailrook_kv::KvError;
use mailrook_types::{NodeId, ShardId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Tables, key_after};
use crate::{
    CaKeyPair, ClusterCaRecord, ClusterSettings, ClusterTrust, NodeRecord, ShardPlacement,
    ShardSlotMap, SlotMove, key,
};

/// Node with its join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeRow {
    pub(crate) record: NodeRecord,
    /// Hash of the token that it joined with, to recognise a repeated request; `None` for the first node.
    pub(crate) joined_with: Option<[u8; 32]>,
}

/// Join token. A used token is kept until it expires; otherwise a delayed retry could add it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct JoinTokenRow {
    pub(crate) secret_hash: [u8; 32],
    pub(crate) expires: Timestamp,
    pub(crate) used: bool,
}

impl JoinTokenRow {
    /// True if the token still admits a node.
    pub(crate) fn is_valid(&self, now: Timestamp) -> bool {
        !self.used && self.expires > now
    }
}

impl Tables<'_> {
    pub(crate) fn node(&self, id: NodeId) -> Result<Option<NodeRow>, KvError> {
        self.get(&key::node(id))
    }

    /// Looks up a member node by name, case-insensitively.
    pub(crate) fn node_by_name(&self, name: &str) -> Result<Option<NodeRow>, KvError> {
        match self.get(&key::node_name(&name.to_ascii_lowercase()))? {
            Some(id) => self.node(id),
            None => Ok(None),
        }
    }

    /// Nodes including removed ones, ascending by id.
    pub(crate) fn nodes(
        &self,
        after: Option<NodeId>,
        limit: usize,
    ) -> Result<Vec<NodeRow>, KvError> {
        let start = after.map(|id| key_after(key::node(id))).unwrap_or_default();
        self.list(&key::all_nodes(), &start, limit)
    }

    pub(crate) fn members(&self) -> Result<Vec<NodeRecord>, KvError> {
        let all = self.nodes(None, usize::MAX)?.into_iter();
        Ok(all.map(|row| row.record).filter(NodeRecord::is_member).collect())
    }

    pub(crate) fn join_token(&self, hash: &[u8; 32]) -> Result<Option<JoinTokenRow>, KvError> {
        self.get(&key::join_token(hash))
    }

    pub(crate) fn join_tokens(&self) -> Result<Vec<JoinTokenRow>, KvError> {
        self.list(&key::all_join_tokens(), &[], usize::MAX)
    }

    /// Placement of all groups with a record.
    pub(crate) fn recorded_placements(&self) -> Result<Vec<ShardPlacement>, KvError> {
        self.list(&key::all_placements(), &[], usize::MAX)
    }

    /// Placement of all groups, ascending.
    pub(crate) fn shard_placements(&self) -> Result<Vec<ShardPlacement>, KvError> {
        let mut groups: BTreeMap<_, _> =
            [(ShardId::META, ShardPlacement::unplaced(ShardId::META))].into();
        for (shard, _) in self.shards()? {
            groups.insert(shard, ShardPlacement::unplaced(shard));
        }
        for record in self.recorded_placements()? {
            groups.insert(record.shard, record);
        }
        Ok(groups.into_values().collect())
    }

    /// Placement of a group; `None` if the shard does not exist.
    pub(crate) fn shard_placement(
        &self,
        shard: ShardId,
    ) -> Result<Option<ShardPlacement>, KvError> {
        if let Some(record) = self.get(&key::placement(shard))? {
            return Ok(Some(record));
        }
        let known = shard == ShardId::META || self.has_shard(shard)?;
        Ok(known.then(|| ShardPlacement::unplaced(shard)))
    }

    fn has_shard(&self, shard: ShardId) -> Result<bool, KvError> {
        let row: Option<(ShardId, u64)> = self.get(&key::shard(shard))?;
        Ok(row.is_some())
    }

    pub(crate) fn cluster_settings(&self) -> Result<ClusterSettings, KvError> {
        Ok(self.get(&key::cluster(key::SETTINGS))?.unwrap_or_default())
    }

    pub(crate) fn recorded_slot_map(&self) -> Result<Option<ShardSlotMap>, KvError> {
        self.get(&key::cluster(key::SLOTS))
    }

    /// Returns the slot map. If none is recorded, the slots are distributed round-robin over all
    /// shards, as clients did before the map existed. Adding shards records the map first.
    pub(crate) fn slot_map(&self) -> Result<Option<ShardSlotMap>, KvError> {
        if let Some(map) = self.recorded_slot_map()? {
            return Ok(Some(map));
        }
        let shards: Vec<_> = self.shards()?.into_iter().map(|(shard, _)| shard).collect();
        Ok(ShardSlotMap::distribute(0, &shards))
    }

    pub(crate) fn slot_move(&self) -> Result<Option<SlotMove>, KvError> {
        self.get(&key::cluster(key::SLOT_MOVE))
    }

    pub(crate) fn cluster_ca(&self) -> Result<Option<ClusterCaRecord>, KvError> {
        self.get(&key::cluster(key::CA))
    }

    /// Next signing CA, while a rotation waits for all nodes to trust it.
    pub(crate) fn ca_successor(&self) -> Result<Option<CaKeyPair>, KvError> {
        self.get(&key::cluster(key::CA_SUCCESSOR))
    }

    pub(crate) fn cluster_trust(&self) -> Result<Option<ClusterTrust>, KvError> {
        let Some(ca) = self.cluster_ca()? else {
            return Ok(None);
        };
        Ok(Some(ClusterTrust {
            epoch: ca.epoch,
            trusted: ca.trusted,
            signer: ca.signer.certificate,
            successor: self.ca_successor()?.map(|signer| signer.certificate),
        }))
    }
}
