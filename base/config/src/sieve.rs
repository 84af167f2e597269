//! Table `[sieve]`: limits of Sieve scripts, vacation and forwarding.

use chrono_tz::{TZ_VARIANTS, Tz};
use serde::Serialize;

use super::{
    declaration::{defaults, settings},
    value::{ByteSize, boolean, number, parsed_string, size},
};

settings! {
    /// Users' [mail filters](../guides/inbound/sieve.md) (Sieve), vacation replies and forwarding.
    /// The limits for one script or message default to those of Dovecot's Pigeonhole, so that its
    /// scripts keep working.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct SieveConfig for Plain("sieve") {
        /// Maximum size of a user's script.
        script_size_max: ByteSize = "1MiB", size("1KiB", "1MiB"), agree(Front), reloadable;
        /// Maximum number of scripts per account.
        scripts_max: u64 = 100, number(1, 500), agree(Front), reloadable;
        /// Maximum number of actions that a script takes for one message, not counting redirects.
        actions_max: u64 = 32, number(1, 256), agree(Front), reloadable;
        /// Maximum number of an account's forwarding targets, and of redirects for one message by
        /// its forwarding and script together. 0 forbids both. Each site or domain script is
        /// counted separately against the same limit.
        redirects_max: u64 = 4, number(0, 100), agree(Front), reloadable;
        /// Maximum remote recipients per hour for an account's redirects, replies and
        /// notifications, cluster-wide; 0 means no limit.
        recipients_per_hour: u64 = 2000, number(0, 1_000_000_000), agree(Front), reloadable;
        /// Allows forwarding and redirects to addresses outside the cluster's domains.
        remote_forwarding: bool = true, boolean, agree(Front), reloadable;
        /// Time zone of `date` and `currentdate` tests that have no `:zone`: an IANA name such as
        /// `"Europe/Berlin"`. Daylight saving time applies.
        time_zone: Tz = "UTC", parsed_string(parse_time_zone), agree(Front), reloadable;
    }
}

impl Default for SieveConfig {
    fn default() -> SieveConfig {
        defaults(SieveConfig::read)
    }
}

/// Parses an IANA zone name, in any case.
pub fn parse_time_zone(text: &str) -> Result<Tz, String> {
    let mut zones = TZ_VARIANTS.iter().copied();
    zones.find(|zone| zone.name().eq_ignore_ascii_case(text)).ok_or_else(|| {
        format!("{text:?} is not a time zone; use an IANA name such as \"Europe/Berlin\"")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_zone_is_an_iana_name() {
        assert_eq!(SieveConfig::default().time_zone, Tz::UTC);
        assert_eq!(parse_time_zone("europe/berlin"), Ok(Tz::Europe__Berlin));
        assert!(parse_time_zone("America/Coyhaique").is_ok(), "new in tzdata 2025b");
        for text in ["", "Berlin", "+01:00", "PST"] {
            assert!(parse_time_zone(text).unwrap_err().contains("IANA name"));
        }
    }
}
