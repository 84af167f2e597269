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
}
