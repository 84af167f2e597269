//! Commands that add shards and place them on nodes.

use std::collections::BTreeSet;

use mailrook_kv::KvError;
use mailrook_types::{NodeId, ShardId};

use super::{CommandHandler, HandlerError, HandlerResult, invalid, limit};
use crate::{MetaRefusal, MetaReply, ShardPlacement, ShardSlotMap, TABLE_SLOTS, key, tables::put};

/// Maximum number of shards: each needs a slot of the cluster-wide tables.
pub const SHARDS_MAX: usize = TABLE_SLOTS;
/// Maximum number of nodes assigned to a group: five replicas that are all moving to other nodes.
pub const REPLICAS_MAX: usize = 10;

impl CommandHandler<'_, '_> {
    pub(super) fn set_shards(&mut self, shards: &[ShardId]) -> HandlerResult {
        if shards.contains(&ShardId::META) {
            return Err(limit("the meta group holds no accounts".to_owned()));
        }
        let known = self.tables().shards()?;
        let known: BTreeSet<ShardId> = known.into_iter().map(|(shard, _)| shard).collect();
        let new: BTreeSet<ShardId> = shards.iter().copied().collect();
        let new: BTreeSet<ShardId> = new.difference(&known).copied().collect();
        if self.shard_ids()?.union(&new).count() > SHARDS_MAX {
            return Err(too_many_shards());
        }
        if !new.is_empty() {
            self.record_slots(if known.is_empty() { &new } else { &known })?;
        }
        for shard in new {
            put(self.view, key::shard(shard), &(shard, 0u64));
        }
        Ok(MetaReply::Done)
    }

    /// Records the initial slot distribution, which would otherwise change when shards are added.
    fn record_slots(&mut self, shards: &BTreeSet<ShardId>) -> Result<(), KvError> {
        let shards: Vec<ShardId> = shards.iter().copied().collect();
        if self.tables().recorded_slot_map()?.is_none()
            && let Some(map) = ShardSlotMap::distribute(1, &shards)
        {
            put(self.view, key::cluster(key::SLOTS), &map);
        }
        Ok(())
    }

    pub(super) fn add_shards(&mut self, to: u32) -> HandlerResult {
        let known = self.shard_ids()?;
        let to = usize::try_from(to).unwrap_or(usize::MAX);
        if to > SHARDS_MAX {
            return Err(too_many_shards());
        }
        let highest = known.last().map_or(0, |shard| shard.0);
        let missing = to.saturating_sub(known.len());
        let new: Vec<ShardId> = (highest..=u32::MAX).skip(1).take(missing).map(ShardId).collect();
        if new.len() < missing {
            return Err(limit("there are no higher shard ids left".to_owned()));
        }
        for shard in new {
            put(self.view, key::placement(shard), &ShardPlacement::unplaced(shard));
        }
        Ok(MetaReply::Done)
    }

    /// Returns the shards that are open for accounts, and those that will be.
    fn shard_ids(&self) -> Result<BTreeSet<ShardId>, KvError> {
        let all = self.tables().shard_placements()?.into_iter();
        let ids = all.map(|record| record.shard);
        Ok(ids.filter(|shard| *shard != ShardId::META).collect())
    }

    pub(super) fn set_replicas(
        &mut self,
        shard: ShardId,
        epoch_before: u64,
        mut replicas: Vec<NodeId>,
    ) -> HandlerResult {
        replicas.sort();
        replicas.dedup();
        let record = self.tables().shard_placement(shard)?;
        let record = record.ok_or(MetaRefusal::NoSuchShard(shard))?;
        if record.epoch.checked_sub(1) == Some(epoch_before) && record.replicas == replicas {
            // Either a retry of the command, or another controller with the same result.
            return Ok(MetaReply::Shard(record));
        }
        if record.epoch != epoch_before {
            return Err(
                MetaRefusal::EpochChanged { before: epoch_before, now: record.epoch }.into()
            );
        }
        self.check_replicas(&record, &replicas)?;
        let record = ShardPlacement { shard, epoch: epoch_before + 1, replicas };
        put(self.view, key::placement(shard), &record);
        Ok(MetaReply::Shard(record))
    }

    fn check_replicas(
        &self,
        before: &ShardPlacement,
        replicas: &[NodeId],
    ) -> Result<(), HandlerError> {
        if replicas.is_empty() {
            return Err(invalid("a group has at least one copy"));
        }
        if before.epoch == 0 && replicas.len() > 1 {
            return Err(invalid("the first record of a group names the one node that makes it"));
        }
        if replicas.len() > REPLICAS_MAX {
            return Err(limit(format!("the record of a group names at most {REPLICAS_MAX} nodes")));
        }
        // A lost node stays assigned until it is replaced.
        for id in replicas.iter().filter(|id| !before.replicas.contains(id)) {
            self.require_member_with_store(*id)?;
        }
        Ok(())
    }
}

fn too_many_shards() -> HandlerError {
    limit(format!("a cluster has at most {SHARDS_MAX} shards"))
}
