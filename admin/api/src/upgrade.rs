//! Status of the feature level.

use serde::{Deserialize, Serialize};

/// Feature level of a cluster or standalone server, and the time until it rises.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UpgradeStatus {
    /// Current feature level.
    pub feature_level: u32,
    /// A higher feature level that all nodes support, if any.
    pub feature_level_possible: Option<u32>,
    /// Time for which all nodes must run a new version before the level rises.
    pub upgrade_after_ms: u64,
    /// Rest of that time, during which a downgrade is possible; set with `feature_level_possible`.
    pub remaining_ms: Option<u64>,
    /// Defaults that begin when the level rises, unless an operator opts out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub upcoming_defaults: Vec<UpcomingDefault>,
    /// Defaults that stay off when the level rises, because an operator seems to have opted out.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inferred_opt_outs: Vec<UpcomingDefault>,
}

/// Behaviour that a higher feature level turns on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum UpcomingDefault {
    /// Deleted mail is kept for 14 days.
    KeptMail,
    /// Accounts move to balance the shards.
    AutoRebalance,
    /// Shards are added as the cluster grows.
    AutoShards,
}
