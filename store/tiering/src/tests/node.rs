//! Host and bucket of one round. Every call may crash, or be overtaken by other events.

use std::ops::Range;

use bytes::Bytes;
use mailrook_cold::{PackStore, TierError, check_header};
use mailrook_kv::{MemorySnapshot, ReadView};
use mailrook_mailbox::{ColdCommand, PackId, cold::PackState};
use mailrook_types::{ShardId, millis};
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;

use super::world::{World, parts};
use crate::{Interruption, TierHost};

const CLUSTER: u32 = 7;

struct Node<'a> {
    world: &'a Mutex<World>,
    shard: usize,
    is_rival: bool,
    epoch: u32,
    state: Mutex<NodeState>,
}

#[derive(Default)]
struct NodeState {
    has_crashed: bool,
    may_delete: bool,
    /// State that a rival sees until one of its commands succeeds.
    stale: Option<MemorySnapshot>,
}

/// Runs one round of a shard's leader or of its rival. Returns true if more is due.
pub(super) fn run_round(world: &Mutex<World>, shard: usize, is_rival: bool) -> bool {
    let mut locked = world.lock();
    let mut tiering = std::mem::take(&mut locked.leaders[shard][usize::from(is_rival)]);
    let (policy, epoch) = (locked.policy, locked.epoch);
    let stale = is_rival.then(|| locked.history.shards[shard].clone());
    drop(locked);
    let state = Mutex::new(NodeState { stale, ..NodeState::default() });
    let node = Node { world, shard, is_rival, epoch, state };
    let has_more = tiering.run_round(&node, &policy);
    let mut locked = world.lock();
    if !node.state.lock().has_crashed && locked.epoch == epoch {
        locked.leaders[shard][usize::from(is_rival)] = tiering;
    }
    has_more
}

impl Node<'_> {
    /// Starts a call; `None` if the node has crashed.
    fn enter(&self) -> Option<MutexGuard<'_, World>> {
        if !self.is_rival && self.world.lock().fault("overlap", 15) {
            run_round(self.world, self.shard, true);
        }
        let mut world = self.world.lock();
        if world.fault("event within a round", 20) {
            world.random_event();
        }
        let mut state = self.state.lock();
        state.has_crashed |= world.fault("crash", 4);
        (!state.has_crashed).then_some(world)
    }

    fn enter_host(&self) -> Result<MutexGuard<'_, World>, Interruption> {
        self.enter().filter(|world| world.epoch == self.epoch).ok_or_else(waiting)
    }

    /// A node of an abandoned history still reaches the bucket.
    fn enter_bucket(&self) -> Result<MutexGuard<'_, World>, TierError> {
        let mut world = self.enter().ok_or_else(unavailable)?;
        if world.is_bucket_down || world.fault("bucket failure", 30) {
            Err(unavailable())
        } else {
            Ok(world)
        }
    }
}

impl TierHost for Node<'_> {
    fn shard(&self) -> ShardId {
        ShardId(self.shard as u32)
    }

    fn cluster(&self) -> u32 {
        CLUSTER
    }

    fn store(&self) -> &dyn PackStore {
        self
    }

    fn random(&self) -> u64 {
        self.world.lock().rng.random()
    }

    fn now_ms(&self) -> i64 {
        self.world.lock().now
    }

    fn read(&self, visit: &mut dyn FnMut(&dyn ReadView)) -> Result<(), Interruption> {
        let current = self.enter_host()?.history.shards[self.shard].clone();
        let view = self.state.lock().stale.clone().unwrap_or(current);
        visit(&view);
        Ok(())
    }

    fn propose(&self, command: ColdCommand) -> Result<(), Interruption> {
        let mut world = self.enter_host()?;
        if world.fault("late command", 50) {
            world.late.push((self.shard, command));
            return Err(waiting());
        }
        world.apply_cold(self.shard, command);
        let mut state = self.state.lock();
        state.stale = None;
        state.has_crashed = world.fault("crash after a command", 40);
        if state.has_crashed { Err(waiting()) } else { Ok(()) }
    }

    fn backed_up_until_ms(&self) -> Result<i64, Interruption> {
        self.enter_host()?.history.backed_up_ms[self.shard].ok_or_else(waiting)
    }

    fn check_replicas(&self, pack: Option<PackId>) -> Result<u64, Interruption> {
        if let Some(pack) = pack {
            check_header(self, pack)?;
        }
        Ok(self.enter_host()?.spare_bytes)
    }

    fn check_deletion(&self) -> Result<(), Interruption> {
        let mut world = self.enter_host()?;
        if world.abandoned.is_some() {
            world.note("deletion refused");
            return Err(waiting());
        }
        self.state.lock().may_delete = true;
        Ok(())
    }

    fn pause(&self) -> Result<(), Interruption> {
        self.enter_host().map(drop)
    }
}

impl PackStore for Node<'_> {
    fn read(&self, pack: PackId, range: Range<u64>) -> Result<Vec<u8>, TierError> {
        let mut world = self.enter_bucket()?;
        let is_lagging = world.fault("lagging read", 30);
        let content = world.files.get(&pack).filter(|_| !is_lagging);
        let content = content.ok_or(TierError::Missing(pack))?;
        let bytes = content.get(range.start as usize..range.end as usize);
        bytes.map(<[u8]>::to_vec).ok_or(TierError::Wrong(pack))
    }

    fn write(&self, pack: PackId, content: Bytes) -> Result<(), TierError> {
        let (mut world, mut content) = (self.enter_bucket()?, content.to_vec());
        if world.fault("corrupt write", 80) {
            let at = world.rng.random_range(0..content.len());
            content[at] ^= 1;
        }
        if !world.fault("lost write", 50) {
            assert!(world.files.insert(pack, content).is_none(), "a pack is written twice");
        }
        if world.fault("lost response", 30) { Err(unavailable()) } else { Ok(()) }
    }

    fn remove(&self, pack: PackId) -> Result<(), TierError> {
        let mut world = self.enter_bucket()?;
        assert!(self.state.lock().may_delete, "a deletion was not checked");
        if world.epoch != self.epoch {
            world.harmed.entry(pack).or_default();
        } else {
            let until_ms = world.now - millis(world.policy.delete_after);
            match world.packs(self.shard).get(&pack) {
                Some(PackState::Retired { since_ms, .. }) => assert!(*since_ms <= until_ms),
                // The other leader was faster.
                None => {}
                Some(state) => panic!("{state:?} is deleted"),
            }
            let cold = world.abandoned.iter().flat_map(|old| parts(&old.shards[self.shard]));
            assert!(cold.filter_map(|part| part.location).all(|at| at.pack != pack));
        }
        world.files.remove(&pack);
        Ok(())
    }

    fn list(&self, directory: &str) -> Result<Vec<(String, u64)>, TierError> {
        let mut listed = Vec::new();
        for (pack, content) in &self.enter_bucket()?.files {
            if PackId::directory(pack.cluster, pack.shard) == directory {
                listed.push((pack.file_name(), content.len() as u64));
            }
        }
        let mut world = self.enter_bucket()?;
        listed.retain(|_| !world.fault("lagging listing", 50));
        Ok(listed)
    }

    fn directories(&self) -> Result<Vec<String>, TierError> {
        unreachable!("a shard lists only its own directories")
    }
}

fn waiting() -> Interruption {
    Interruption::Waiting("not now".to_owned())
}

fn unavailable() -> TierError {
    TierError::Unavailable("the bucket is down".to_owned())
}
