//! Table `[sieve]`: limits of Sieve scripts, vacation and forwarding.

use jiff::tz::TimeZone;
use serde::{Serialize, Serializer};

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
        /// `"Europe/Berlin"`. Its rules come from the system's time zone database.
        time_zone: NamedTimeZone = "UTC", parsed_string(parse_time_zone), agree(Front), reloadable;
    }
}

impl Default for SieveConfig {
    fn default() -> SieveConfig {
        defaults(SieveConfig::read)
    }
}

/// Zone of the system's time zone database.
#[derive(Clone, Debug)]
pub struct NamedTimeZone(TimeZone);

impl NamedTimeZone {
    /// Current rules of the zone, so that an update of the database needs no restart. A zone that
    /// has left the database keeps its earlier rules.
    pub fn rules(&self) -> TimeZone {
        TimeZone::get(self.name()).unwrap_or_else(|_| self.0.clone())
    }

    fn name(&self) -> &str {
        self.0.iana_name().unwrap_or_default()
    }
}

impl PartialEq for NamedTimeZone {
    fn eq(&self, other: &NamedTimeZone) -> bool {
        self.name() == other.name()
    }
}

impl Eq for NamedTimeZone {}

impl Serialize for NamedTimeZone {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

/// Looks up an IANA zone name, in any case. The default, UTC, needs no database.
pub fn parse_time_zone(text: &str) -> Result<NamedTimeZone, String> {
    let zone = match text.eq_ignore_ascii_case("UTC") {
        true => Some(TimeZone::UTC),
        false => TimeZone::get(text).ok().filter(|zone| !zone.is_unknown()),
    };
    zone.map(NamedTimeZone).ok_or_else(|| {
        format!(
            "{text:?} is not in this machine's time zone database; use an IANA name such as \
             \"Europe/Berlin\", and check that tzdata is installed"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_zone_is_an_iana_name() {
        assert_eq!(SieveConfig::default().time_zone.name(), "UTC");
        assert_eq!(parse_time_zone("europe/berlin").unwrap().name(), "Europe/Berlin");
        for text in ["", "Berlin", "+01:00", "PST", "Etc/Unknown", "../../../etc/localtime"] {
            assert!(parse_time_zone(text).unwrap_err().contains("IANA name"), "{text}");
        }
    }
}
