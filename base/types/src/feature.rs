//! Features and their levels, which determine what nodes of different versions may send and write.
//!
//! A feature is enabled once the cluster has reached its level. A cluster reaches a level only when
//! all of its nodes support it, and never goes back.

use thiserror::Error;

/// Highest feature level that this version supports. New features get this level.
pub const LEVEL_HIGHEST: u32 = 17;

/// Highest feature level that has been released. Levels up to this one never gain a feature, and
/// lose one only when nothing checks it any more. Peers that do not support it are refused.
pub const LEVEL_FROZEN: u32 = 16;

/// Lowest feature level at which this version serves. An older site raises itself to it at startup,
/// so only decoders, state machines, migrations and offline restores know the levels below it.
pub const LEVEL_FLOOR: u32 = LEVEL_FROZEN;

/// Release whose highest level is [`LEVEL_FROZEN`]: the oldest that can run beside this version.
pub const PREVIOUS_RELEASE: &str = "0.5.0";

macro_rules! features {
    ($($variant:ident = $level:literal, $description:literal;)*) => {
        /// Command, format or behaviour that may be used only from a feature level on. Features are
        /// ordered by level.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $(#[doc = concat!("Level ", $level, ": ", $description, ".")] $variant,)*
        }

        impl Feature {
            #[cfg(test)]
            const ALL: &[Feature] = &[$(Feature::$variant),*];

            /// Lowest level at which the feature is enabled.
            pub const fn level(self) -> u32 {
                match self {
                    $(Feature::$variant => $level,)*
                }
            }

            const fn description(self) -> &'static str {
                match self {
                    $(Feature::$variant => $description,)*
                }
            }
        }
    };
}

// The description is the subject of "... needs feature level N". A feature at or below the floor
// stays only while a state machine, a migration or a restore checks it.
features! {
    Base = 1, "a request that every peer supports";
    AccountMoves = 5, "moving accounts";
    StorelessNodes = 7, "a node without the store role";
    UnrecordedMoves = 7, "resolving an unrecorded account move";
    AppPasswords = 12, "an app password or a second factor";
    Revocations = 13, "the revocation log";
    ReadLeases = 13, "reading the directory under a lease";
    PolicyLog = 14, "the log of rule changes";
    Custody = 14, "keeping undeliverable mail";
    DomainSuspension = 14, "suspending a domain";
    PostmasterAliases = 15, "routing the postmaster's mail by aliases alone";
    EmptyAliases = 15, "keeping an alias that has lost its last target";
    JoinTokenRevocation = 15, "revoking join tokens in a CA rotation";

    CommonDefaults = 17, "keeping deleted mail, rebalancing and adding shards by default";
    ImportOnce = 17, "an import that skips deleted and moved mail";
    TimedAccountIds = 17, "deriving account IDs from the log time";
}

/// Implements `required_feature()` for enums of requests. Each table has the variants that every
/// peer supports, and then match arms for the others.
#[macro_export]
macro_rules! required_features {
    ($($type:ident { $($base:ident)+; $($pattern:pat => $feature:expr,)* })*) => {$(
        impl $type {
            /// Feature that the cluster must have before this is sent.
            pub fn required_feature(&self) -> $crate::Feature {
                match self {
                    $(Self::$base { .. })|+ => $crate::Feature::Base,
                    $($pattern => $feature,)*
                }
            }
        }
    )*};
}

impl Feature {
    /// Returns the feature of the highest level, or [`Feature::Base`] if there is none.
    pub fn newest(features: impl Iterator<Item = Feature>) -> Feature {
        features.max().unwrap_or(Feature::Base)
    }

    /// Checks that the feature is enabled in a cluster at `level`.
    ///
    /// # Errors
    /// The level is too low.
    pub const fn require(self, level: u32) -> Result<(), FeatureDisabled> {
        match level >= self.level() {
            true => Ok(()),
            false => Err(FeatureDisabled(self)),
        }
    }
}

/// Refusal of a feature whose level the cluster has not reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "{} needs feature level {}: once every node runs a version that supports it, run \
     `mailrook cluster upgrade`",
    .0.description(),
    .0.level()
)]
pub struct FeatureDisabled(pub Feature);

#[cfg(test)]
mod tests {
    use super::*;

    /// Features of the released levels that are still checked. Only a release adds to this list.
    const RELEASED: &str = "
        1: Base
        5: AccountMoves
        7: StorelessNodes UnrecordedMoves
        12: AppPasswords
        13: Revocations ReadLeases
        14: PolicyLog Custody DomainSuspension
        15: PostmasterAliases EmptyAliases JoinTokenRevocation
    ";

    #[test]
    fn frozen_levels_keep_their_features() {
        let mut declared = Vec::new();
        let levels = Feature::ALL.chunk_by(|one, next| one.level() == next.level());
        for features in levels.filter(|features| features[0].level() <= LEVEL_FROZEN) {
            declared.push(format!("{}:", features[0].level()));
            declared.extend(features.iter().map(|feature| format!("{feature:?}")));
        }
        assert_eq!(
            declared,
            Vec::from_iter(RELEASED.split_whitespace()),
            "a new feature needs a level above {LEVEL_FROZEN}"
        );
    }

    #[test]
    fn features_are_ordered_by_level_and_supported() {
        assert!(Feature::ALL.is_sorted_by_key(|feature| feature.level()));
        for feature in Feature::ALL {
            assert_eq!(feature.require(LEVEL_HIGHEST), Ok(()));
        }
    }

    #[test]
    fn refusal_names_the_feature_its_level_and_the_command() {
        assert_eq!(Feature::Custody.require(14), Ok(()));
        assert_eq!(
            Feature::Custody.require(13).unwrap_err().to_string(),
            "keeping undeliverable mail needs feature level 14: once every node runs a version that \
             supports it, run `mailrook cluster upgrade`"
        );
    }
}
