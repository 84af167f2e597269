//! Table `[sieve]`: limits of Sieve scripts, vacation and forwarding.

use serde::Serialize;

use super::{
    reader::TableReader,
    value::{self, ByteSize},
};

/// Settings of Sieve. The limits for one script or message default to those of Dovecot's
/// Pigeonhole, so that its scripts keep working.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SieveConfig {
    /// Maximum size of a user's script.
    pub script_size_max: ByteSize,
    /// Maximum number of scripts of an account.
    pub scripts_max: u64,
    /// Maximum number of actions that a script takes for one message.
    pub actions_max: u64,
    /// Maximum number of redirects for one message, and of an account's forwarding targets.
    pub redirects_max: u64,
    /// Maximum remote recipients per hour for an account's redirects, replies and notifications;
    /// zero is unlimited.
    pub recipients_per_hour: u64,
    /// Allows forwarding and redirects to addresses outside the cluster's domains.
    pub remote_forwarding: bool,
}

impl Default for SieveConfig {
    fn default() -> SieveConfig {
        SieveConfig {
            script_size_max: ByteSize(1 << 20),
            scripts_max: 100,
            actions_max: 32,
            redirects_max: 4,
            recipients_per_hour: 2_000,
            remote_forwarding: true,
        }
    }
}

pub(super) fn read(section: &TableReader<'_, '_>) -> SieveConfig {
    let default = SieveConfig::default();
    let sieve = SieveConfig {
        script_size_max: section.get_or(
            "script_size_max",
            default.script_size_max,
            value::size("1KiB", "1MiB"),
        ),
        scripts_max: section.get_or("scripts_max", default.scripts_max, value::number(1, 500)),
        actions_max: section.get_or("actions_max", default.actions_max, value::number(1, 256)),
        redirects_max: section.get_or(
            "redirects_max",
            default.redirects_max,
            value::number(0, 100),
        ),
        recipients_per_hour: section.get_or(
            "recipients_per_hour",
            default.recipients_per_hour,
            value::number(0, 1_000_000_000),
        ),
        remote_forwarding: section.get_or(
            "remote_forwarding",
            default.remote_forwarding,
            value::boolean,
        ),
    };
    section.report_unknown_keys();
    sieve
}
