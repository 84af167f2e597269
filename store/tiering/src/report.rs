//! Findings of a shard's leader, for `status`.

use mailrook_mailbox::PackId;
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};

/// State of one shard's part of the cold tier.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierReport {
    /// True if the last read of the shard's records has succeeded, so the totals are current.
    pub has_totals: bool,
    /// True if the last round knew of a recall.
    pub is_recalling: bool,
    /// Size of the attachment parts on each replica's disk.
    pub local_bytes: u64,
    /// Size of the parts that are only in the tier.
    pub cold_bytes: u64,
    /// Number of packs that are not deleted, retired ones included.
    pub packs: u64,
    /// Length of those packs.
    pub pack_bytes: u64,
    /// Number of packs that hold parts, and are missing or wrong.
    pub lost_packs: u64,
    /// The first of them.
    pub lost: Vec<LostPack>,
    /// Number of files in the shard's directory that its records do not name.
    pub unknown_packs: u64,
    /// Length of those files.
    pub unknown_bytes: u64,
    /// Reason why due work waits.
    pub waiting: Option<String>,
    /// Reason why due work fails.
    pub failure: Option<String>,
}

/// Pack that holds parts, and is missing or wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostPack {
    /// The pack.
    pub pack: PackId,
    /// Accounts with a message that needs it.
    pub accounts: Vec<AccountId>,
}
