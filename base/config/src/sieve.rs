//! Table `[sieve]`: limits of Sieve scripts, vacation and forwarding.

use serde::Serialize;

use super::{
    declaration::{defaults, settings},
    value::{ByteSize, boolean, number, size},
};

settings! {
    /// Users' [mail filters](sieve.md) (Sieve), vacation replies and forwarding. The limits for one
    /// script or message default to those of Dovecot's Pigeonhole, so that its scripts keep
    /// working.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct SieveConfig for Plain("sieve") {
        /// Maximum size of a user's script.
        script_size_max: ByteSize = "1MiB", size("1KiB", "1MiB"), agree(Front);
        /// Maximum number of scripts per account.
        scripts_max: u64 = 100, number(1, 500), agree(Front);
        /// Maximum number of actions that a script takes for one message.
        actions_max: u64 = 32, number(1, 256), agree(Front);
        /// Maximum number of an account's forwarding targets, and of redirects for one message by
        /// its forwarding and script together. 0 forbids both. Each site or domain script is
        /// counted separately against the same limit.
        redirects_max: u64 = 4, number(0, 100), agree(Front);
        /// Maximum remote recipients per hour for an account's redirects, replies and
        /// notifications, cluster-wide; 0 means no limit.
        recipients_per_hour: u64 = 2000, number(0, 1_000_000_000), agree(Front);
        /// Allows forwarding and redirects to addresses outside the cluster's domains.
        remote_forwarding: bool = true, boolean, agree(Front);
    }
}

impl Default for SieveConfig {
    fn default() -> SieveConfig {
        defaults(SieveConfig::read)
    }
}
