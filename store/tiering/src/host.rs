//! Services and settings that a round needs from its node.

use std::time::Duration;

use mailrook_cold::PackStore;
use mailrook_kv::ReadView;
use mailrook_mailbox::{ColdCommand, PackId};
use mailrook_types::ShardId;

/// Settings of the cold tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierPolicy {
    /// Time after its last write at which a part moves.
    pub after: Duration,
    /// Time after its retirement at which a pack is deleted.
    pub delete_after: Duration,
    /// True if no part moves, and all cold parts return.
    pub is_recalling: bool,
    /// Size at which a pack is full.
    pub pack_bytes: u64,
}

/// Reason why a step cannot be taken now, in words for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Interruption {
    /// A condition that passes by itself, or that `status` reports elsewhere, such as a node that is
    /// down or a change of leader.
    #[error("{0}")]
    Waiting(String),
    /// A fault of the tier or of its set-up.
    #[error("{0}")]
    Failed(String),
}

/// Node that leads a shard, or believes that it does. Calls block.
pub trait TierHost {
    /// Shard of this round.
    fn shard(&self) -> ShardId;

    /// Value of [`PackId::cluster`] for new packs.
    fn cluster(&self) -> u32;

    /// Storage of the packs.
    fn store(&self) -> &dyn PackStore;

    /// Returns a random number.
    fn random(&self) -> u64;

    /// Current time in Unix milliseconds, and no earlier than the shard's log time.
    fn now_ms(&self) -> i64;

    /// Calls `visit` once with a snapshot of the local replica, which includes every command that
    /// [`TierHost::propose`] has completed. `visit` must return within about a second.
    fn read(&self, visit: &mut dyn FnMut(&dyn ReadView)) -> Result<(), Interruption>;

    /// Commits a command. After an error, it may still take effect.
    fn propose(&self, command: ColdCommand) -> Result<(), Interruption>;

    /// Log time at which the latest snapshot of this history read the shard. It holds every part
    /// that was written until then. Cheap.
    fn backed_up_until_ms(&self) -> Result<i64, Interruption>;

    /// Has the node of every replica, this one included, read from the tier: the header of `pack`,
    /// or else the tier's own marker. Returns the least disk space that one of them can spare.
    fn check_replicas(&self, pack: Option<PackId>) -> Result<u64, Interruption>;

    /// Confirms that no other history of the shard can need a retired pack. The result is valid for
    /// a minute.
    fn check_deletion(&self) -> Result<(), Interruption>;

    /// Yields to other work after a unit of work. Fails once the round must end.
    fn pause(&self) -> Result<(), Interruption>;
}
