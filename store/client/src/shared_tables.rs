//! [`SharedTables`] of the client: the cluster-wide tables, spread over the shards by slot.
//!
//! Slots may move while in use. A shard that lacks one of the slots refuses the whole command
//! permanently, and the changes are sent to the slots' new shards as a new operation.

use std::{collections::BTreeMap, future::ready, iter::zip, ops::Range, time::Duration};

use futures::future::{join_all, try_join_all};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use mailrook_mailbox::{
    CommandRefusal, ShardCommand, SharedTableCommand, SharedTableId, SharedTableOp,
    SharedTableReply, TablePage, TablePageBuilder,
    limits::TABLE_ENTRY_BYTES_MAX,
    shard_command,
    shard_query::{self, SlotNotHere},
    slot_of_table_key,
};
use mailrook_meta::ShardSlotMap;
use mailrook_store_api::{OperationTracker, SharedTables, StoreError, StoreFuture};
use mailrook_types::ShardId;
use tokio::time::timeout;

use crate::{
    StoreClient,
    group_client::{internal, one_result_each},
};

/// Number of shards that a scan queries concurrently. Each answers with up to 4 MiB.
const SHARDS_AT_ONCE: usize = 16;

/// Time after which [`SharedTables::available_part`] omits a shard.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Table, key and change of one entry.
type TableUpdate = (SharedTableId, Vec<u8>, SharedTableOp);

type KeyValue = (Vec<u8>, Vec<u8>);

type Keys = Vec<Vec<u8>>;
type Values = Vec<Option<Vec<u8>>>;

impl StoreClient {
    async fn update_now(
        &self,
        changes: Vec<TableUpdate>,
    ) -> Result<Vec<SharedTableReply>, StoreError> {
        changes.iter().try_for_each(check_entry_size)?;
        let mut move_wait = self.begin_move_wait();
        let mut replies = vec![SharedTableReply::Done(None); changes.len()];
        let mut left: Vec<(usize, TableUpdate)> = changes.into_iter().enumerate().collect();
        let mut slots = self.slot_map().await?;
        let mut sequence = self.borrow_operation_sequence().await?;
        loop {
            left = self.update_at_shards(&slots, &mut sequence, left, &mut replies).await?;
            if left.is_empty() {
                return Ok(replies);
            }
            slots = self.refresh_slot_map(&mut move_wait).await?;
        }
    }

    /// Sends changes to the shards that own their slots according to this map. Returns the changes
    /// whose slots have moved.
    async fn update_at_shards(
        &self,
        slots: &ShardSlotMap,
        sequence: &mut OperationTracker,
        changes: Vec<(usize, TableUpdate)>,
        replies: &mut [SharedTableReply],
    ) -> Result<Vec<(usize, TableUpdate)>, StoreError> {
        let mut by_shard: BTreeMap<ShardId, Vec<(usize, TableUpdate)>> = BTreeMap::new();
        for (at, change) in changes {
            by_shard
                .entry(slots.shard_of(slot_of_table_key(change.0, &change.1)))
                .or_default()
                .push((at, change));
        }
        let mut left = Vec::new();
        for (shard, changes) in by_shard {
            let (places, ops): (Vec<usize>, Vec<_>) = changes.into_iter().unzip();
            let op = sequence.begin_operation();
            let call = shard_command::table(SharedTableCommand { op, ops });
            let outcome = self.inner.groups.write_shard(shard, &call).await?;
            match (outcome, call.request) {
                (Ok(answers), _) => {
                    let answers = one_result_each(answers, places.len())?;
                    sequence.mark_answered(op);
                    for (at, answer) in places.into_iter().zip(answers) {
                        replies[at] = answer;
                    }
                }
                (
                    Err(CommandRefusal::SlotNotHere(_)),
                    ShardCommand::Table(SharedTableCommand { ops, .. }),
                ) => {
                    sequence.mark_answered(op);
                    left.extend(places.into_iter().zip(ops));
                }
                (Err(refusal), _) => return Err(internal(refusal)),
            }
        }
        Ok(left)
    }

    async fn get_now(
        &self,
        table: SharedTableId,
        key: Vec<u8>,
        omitted: &[ShardId],
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut move_wait = self.begin_move_wait();
        let mut slots = self.slot_map().await?;
        let slot = slot_of_table_key(table, &key);
        let call = shard_query::table_get(table, key);
        loop {
            let shard = slots.shard_of(slot);
            if omitted.contains(&shard) {
                return Ok(None);
            }
            match self.inner.groups.read_shard(shard, &call).await? {
                Ok(value) => return Ok(value),
                Err(SlotNotHere) => slots = self.refresh_slot_map(&mut move_wait).await?,
            }
        }
    }

    async fn get_many_now(&self, table: SharedTableId, keys: Keys) -> Result<Values, StoreError> {
        let slots = self.slot_map().await?;
        let mut by_shard: BTreeMap<ShardId, Keys> = BTreeMap::new();
        for key in &keys {
            let shard = slots.shard_of(slot_of_table_key(table, key));
            by_shard.entry(shard).or_default().push(key.clone());
        }
        let mut reads = Vec::new();
        for (&shard, keys) in &by_shard {
            let call = shard_query::table_get_many(table, keys.clone());
            reads.push(async move { self.inner.groups.read_shard(shard, &call).await }.boxed());
        }
        let answers = by_shard.into_values().zip(try_join_all(reads).await?);
        let found = BTreeMap::from_iter(answers.flat_map(|(keys, values)| zip(keys, values)));
        // Single reads supply the rest, and follow slots that have moved.
        let reads = Vec::from_iter(keys.into_iter().map(|key| match found.get(&key) {
            Some(value) => ready(Ok(value.clone())).boxed(),
            None => self.get_now(table, key, &[]).boxed(),
        }));
        try_join_all(reads).await
    }

    async fn scan_now(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
        omitted: &[ShardId],
    ) -> Result<Vec<KeyValue>, StoreError> {
        let mut move_wait = self.begin_move_wait();
        let mut slots = self.slot_map().await?;
        let mut found = Vec::new();
        let mut left: Vec<u16> = slots.slots().map(|(slot, _)| slot).collect();
        loop {
            left.retain(|slot| !omitted.contains(&slots.shard_of(*slot)));
            left = self.scan_slots(&slots, left, table, &prefix, limit, &mut found).await?;
            if left.is_empty() {
                return Ok(found);
            }
            slots = self.refresh_slot_map(&mut move_wait).await?;
        }
    }

    /// Scans the `wanted` slots on the shards that own them according to this map. Returns the
    /// slots that have moved, or none once there are enough entries. Each slot is read from one
    /// shard, so no entry is returned twice.
    async fn scan_slots(
        &self,
        slots: &ShardSlotMap,
        wanted: Vec<u16>,
        table: SharedTableId,
        prefix: &[u8],
        limit: u32,
        found: &mut Vec<KeyValue>,
    ) -> Result<Vec<u16>, StoreError> {
        let mut queries = Vec::new();
        for (shard, slots) in slots_by_shard(slots, wanted) {
            let call = shard_query::table_scan_slots(table, prefix.to_vec(), slots, None, limit);
            queries.push(async move { self.inner.groups.read_shard(shard, &call).await }.boxed());
        }
        let mut answers = stream::iter(queries).buffered(SHARDS_AT_ONCE).boxed();
        let mut left = Vec::new();
        while let Some((entries, elsewhere)) = answers.try_next().await? {
            if fill(found, entries, limit) {
                return Ok(Vec::new());
            }
            left.extend(elsewhere);
        }
        Ok(left)
    }

    async fn scan_descending_now(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
        omitted: &[ShardId],
    ) -> Result<TablePage, StoreError> {
        let mut move_wait = self.begin_move_wait();
        let mut map = self.slot_map().await?;
        let mut left: Vec<u16> = map.slots().map(|(slot, _)| slot).collect();
        let mut merged = TablePageBuilder::new(limit);
        loop {
            left.retain(|slot| !omitted.contains(&map.shard_of(*slot)));
            let mut queries = Vec::new();
            for (shard, slots) in slots_by_shard(&map, std::mem::take(&mut left)) {
                let call = shard_query::table_range(table, keys.clone(), slots, limit);
                queries
                    .push(async move { self.inner.groups.read_shard(shard, &call).await }.boxed());
            }
            let mut answers = stream::iter(queries).buffer_unordered(SHARDS_AT_ONCE).boxed();
            while let Some((page, elsewhere)) = answers.try_next().await? {
                merged.merge(page);
                left.extend(elsewhere);
            }
            if left.is_empty() {
                return Ok(merged.finish());
            }
            map = self.refresh_slot_map(&mut move_wait).await?;
        }
    }

    /// Returns the shard if it does not answer a read in time.
    async fn probe_tables(&self, shard: ShardId) -> Option<ShardId> {
        let call = shard_query::table_get(SharedTableId(0), Vec::new());
        let answer = timeout(PROBE_TIMEOUT, self.inner.groups.read_shard(shard, &call)).await;
        matches!(answer, Err(_) | Ok(Err(StoreError::Unavailable(_)))).then_some(shard)
    }
}

fn slots_by_shard(map: &ShardSlotMap, slots: Vec<u16>) -> BTreeMap<ShardId, Vec<u16>> {
    let mut by_shard: BTreeMap<ShardId, Vec<u16>> = BTreeMap::new();
    for slot in slots {
        by_shard.entry(map.shard_of(slot)).or_default().push(slot);
    }
    by_shard
}

/// Refuses entries too large to move with their slot.
fn check_entry_size((_, key, op): &TableUpdate) -> Result<(), StoreError> {
    let value = match op {
        SharedTableOp::Put { value, .. } | SharedTableOp::CompareAndPut { value, .. } => {
            value.len()
        }
        SharedTableOp::Add { .. } | SharedTableOp::Delete => 0,
    };
    let bytes = key.len() + value;
    if bytes > TABLE_ENTRY_BYTES_MAX {
        return Err(StoreError::Unacceptable(format!(
            "a cluster-wide table entry of {bytes} bytes exceeds the limit of {TABLE_ENTRY_BYTES_MAX}"
        )));
    }
    Ok(())
}

/// Appends a shard's entries up to the limit. Returns true if that is reached.
fn fill(found: &mut Vec<KeyValue>, entries: Vec<(u16, Vec<u8>, Vec<u8>)>, limit: u32) -> bool {
    found.extend(entries.into_iter().map(|(_, key, value)| (key, value)));
    found.truncate(limit as usize);
    found.len() == limit as usize
}

impl SharedTables for StoreClient {
    fn update(&self, changes: Vec<TableUpdate>) -> StoreFuture<'_, Vec<SharedTableReply>> {
        self.update_now(changes).boxed()
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.get_now(table, key, &[]).boxed()
    }

    fn get_many(&self, table: SharedTableId, keys: Keys) -> StoreFuture<'_, Values> {
        self.get_many_now(table, keys).boxed()
    }

    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<(Vec<u8>, Vec<u8>)>> {
        self.scan_now(table, prefix, limit, &[]).boxed()
    }

    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage> {
        self.scan_descending_now(table, keys, limit, &[]).boxed()
    }

    fn available_part(&self) -> StoreFuture<'_, Option<Box<dyn SharedTables>>> {
        Box::pin(async move {
            let mut probes = Vec::new();
            for shard in self.slot_map().await?.shards() {
                probes.push(self.probe_tables(shard).boxed());
            }
            let omitted = Vec::from_iter(join_all(probes).await.into_iter().flatten());
            if omitted.is_empty() {
                return Ok(None);
            }
            let part: Box<dyn SharedTables> =
                Box::new(PartialTables { client: self.clone(), omitted });
            Ok(Some(part))
        })
    }
}

/// View of the tables whose reads omit some shards.
struct PartialTables {
    client: StoreClient,
    omitted: Vec<ShardId>,
}

impl SharedTables for PartialTables {
    fn update(&self, changes: Vec<TableUpdate>) -> StoreFuture<'_, Vec<SharedTableReply>> {
        self.client.update_now(changes).boxed()
    }

    fn get(&self, table: SharedTableId, key: Vec<u8>) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.client.get_now(table, key, &self.omitted).boxed()
    }

    fn scan(
        &self,
        table: SharedTableId,
        prefix: Vec<u8>,
        limit: u32,
    ) -> StoreFuture<'_, Vec<KeyValue>> {
        self.client.scan_now(table, prefix, limit, &self.omitted).boxed()
    }

    fn scan_descending(
        &self,
        table: SharedTableId,
        keys: Range<Vec<u8>>,
        limit: u32,
    ) -> StoreFuture<'_, TablePage> {
        self.client.scan_descending_now(table, keys, limit, &self.omitted).boxed()
    }
}
