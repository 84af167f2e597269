//! Feature levels, which determine what nodes running different versions may send and write.

use mailrook_meta::{FeatureLevels, LEVEL_CONDITIONAL_SETTINGS};
use thiserror::Error;

/// Range of cluster feature levels that this version supports.
///
/// Levels up to 13 are released, and so frozen: a new log command or wire message needs a new level.
///
/// | level | new in it |
/// |---|---|
/// | 1 | the first release |
/// | 2 | lost nodes are removed at once; the CA is rotated |
/// | 3 | slots of the cluster-wide tables move to added shards |
/// | 4 | replicas that a group no longer needs are removed, and not put into quarantine |
/// | 5 | accounts move between shards |
/// | 6 | POP3 maildrops are locked in the whole cluster |
/// | 7 | nodes without a store; accounts are found again whose moves a recovered directory has lost |
/// | 8 | outgoing mail is queued |
/// | 9 | queued mail is found by its log id; mailbox names may contain `*` and `%`; copies into the trash may exceed the quota; mail to remote addresses outside the RFCs' syntax is queued |
/// | 10 | mailboxes have access lists and annotations; message details have previews and refer to the message that is answered; bodies of removed mail go sooner on a full disk |
/// | 11 | messages from a backup keep their UIDs; searches for flags read no message, and a list of some mailboxes no others |
/// | 12 | emails and threads are found by their ids, as JMAP needs it; a message is recognised that a front end delivers after its client has sent it again and confirmed it; accounts have app passwords and a second factor |
/// | 13 | the directory keeps a revocation log, and is read under leases; the log time can be rewound; the special use of an existing mailbox can be changed; JMAP reports undeleted messages as created; nodes pass on addresses; unused keywords are reclaimed; leaders have a preferred zone; accounts are rebalanced automatically; accounts, domains and the site have Sieve scripts; imported and migrated mail keeps its UIDs and POP3 UIDLs; accounts and domains can live at external back ends; accounts have contacts; keyword searches and key ranges of tables have their own queries |
/// | 14 | the directory logs changes of rules; shards index their tables by key; queries can reuse a read barrier; settings are changed by compare-and-put; queued mail names local accounts by id, holds have an owner and a reason, and undeliverable mail is held |
pub const FEATURE_LEVELS: FeatureLevels = FeatureLevels {
    lowest: 1,
    highest: LEVEL_CONDITIONAL_SETTINGS,
};

/// Minimum level for removing a permanently failed node that still has replicas assigned to it.
pub const LEVEL_LOST_NODES: u32 = 2;

/// Minimum level for rotating the CA.
pub const LEVEL_CA_ROTATION: u32 = 2;

/// Minimum level for moving slots of the cluster-wide tables.
pub const LEVEL_SLOT_MOVES: u32 = 3;

/// Minimum level at which nodes delete replicas on request.
pub(crate) const LEVEL_REPLICA_REMOVAL: u32 = 4;

/// Minimum level at which nodes query each other for the addresses of unreachable peers.
pub(crate) const LEVEL_ADDRESS_EXCHANGE: u32 = 13;

/// Minimum level at which a node relays connections between its peers. This depends on the node's
/// own level, not the cluster's.
pub const LEVEL_RELAYING: u32 = 13;

/// Minimum level at which a node reports its health. This depends on the node's own level, not the
/// cluster's.
pub(crate) const LEVEL_HEALTH_REPORTS: u32 = 14;

/// Error for a feature level that a version does not support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FeatureLevelError {
    /// The level is outside [`FEATURE_LEVELS`].
    #[error(
        "this version supports feature levels {lowest} to {highest}, not {0}",
        lowest = FEATURE_LEVELS.lowest,
        highest = FEATURE_LEVELS.highest
    )]
    Unsupported(u32),
    /// The node's version is too old for the cluster.
    #[error(
        "the cluster is at feature level {level}, but this node only supports levels up to \
         {highest}: install a newer version"
    )]
    NodeTooOld {
        /// Feature level of the cluster.
        level: u32,
        /// Highest level that the node supports.
        highest: u32,
    },
}

/// Returns [`FEATURE_LEVELS`] capped at `max`, for testing mixed-version clusters.
///
/// # Errors
/// Fails if this version does not support `max`.
pub fn feature_levels_up_to(max: u32) -> Result<FeatureLevels, FeatureLevelError> {
    let FeatureLevels { lowest, highest } = FEATURE_LEVELS;
    if (lowest..=highest).contains(&max) {
        Ok(FeatureLevels {
            lowest,
            highest: max,
        })
    } else {
        Err(FeatureLevelError::Unsupported(max))
    }
}
