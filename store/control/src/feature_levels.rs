//! Range of feature levels that this node supports.

use mailrook_meta::FeatureLevels;
use mailrook_types::feature::{LEVEL_HIGHEST, PREVIOUS_RELEASE};
use thiserror::Error;

/// Range of cluster feature levels that this version supports.
///
/// [`Feature`](mailrook_types::Feature) lists the features of each level.
pub const FEATURE_LEVELS: FeatureLevels = FeatureLevels { lowest: 1, highest: LEVEL_HIGHEST };

/// Error for a feature level that a version does not support.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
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
    /// The named node's version is too old to run beside this one. Both nodes show this text.
    #[error(
        "{0} runs a release older than {PREVIOUS_RELEASE}, which cannot run beside {version}: \
         install {version} on it, or, for a rolling upgrade, {PREVIOUS_RELEASE} on all nodes first",
        version = env!("CARGO_PKG_VERSION")
    )]
    PeerOutdated(String),
}

/// Returns [`FEATURE_LEVELS`] capped at `max`, for testing lower levels and upgrades.
///
/// # Errors
/// Fails if this version does not support `max`.
pub fn feature_levels_up_to(max: u32) -> Result<FeatureLevels, FeatureLevelError> {
    let FeatureLevels { lowest, highest } = FEATURE_LEVELS;
    if (lowest..=highest).contains(&max) {
        Ok(FeatureLevels { lowest, highest: max })
    } else {
        Err(FeatureLevelError::Unsupported(max))
    }
}
