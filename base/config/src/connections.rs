//! Tables `[connections]` and `[login]`: connection limits and password authentication.

use std::time::Duration;

use mailrook_net::IpNetwork;
use mailrook_types::{Address, Domain};
use serde::Serialize;

use super::{
    minutes,
    reader::TableReader,
    value::{self, TimeSpan},
};

/// Connection limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConnectionsConfig {
    /// Maximum connections per service.
    pub max: u64,
    /// Maximum connections per address and service, cluster-wide.
    pub per_address_max: u64,
    /// Maximum sessions per user across all services, cluster-wide.
    pub per_user_max: u64,
    /// Maximum unauthenticated connections.
    pub pending_max: u64,
    /// Maximum unauthenticated connections per address; enforced once half of `pending_max` is in
    /// use.
    pub pending_per_address_max: u64,
    /// Time allowed for a client to log in.
    pub login_timeout: TimeSpan,
    /// Grace period for open sessions at shutdown.
    pub drain_timeout: TimeSpan,
    /// Networks exempt from the per-address limits.
    pub exempt: Vec<NetworkSetting>,
    /// Networks of load balancers that use the PROXY protocol.
    pub proxies: Vec<NetworkSetting>,
}

/// Password authentication settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LoginConfig {
    /// Accepts passwords without TLS from loopback addresses.
    pub plaintext: bool,
    /// Domain appended to login names that have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_domain: Option<Domain>,
    /// Accounts that may log in as any other user.
    pub masters: Vec<Address>,
    /// Networks in which one user's failed logins do not delay other users.
    pub trusted: Vec<NetworkSetting>,
    /// Lifetime of a cached successful password check.
    pub cache_lifetime: TimeSpan,
    /// Capacity of the cache of successful password checks.
    pub cache_entries: u64,
}

/// IP network that serialises in the notation of the configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkSetting(pub IpNetwork);

impl Serialize for NetworkSetting {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

pub(super) fn read(section: &TableReader<'_, '_>) -> ConnectionsConfig {
    let count = |name, default| section.get_or(name, default, value::number(1, 10_000_000));
    // Defaults are capped by the enclosing limit, so that `max` can be lowered on its own.
    let max = count("max", 20_000);
    let per_address_max = count("per_address_max", 2_000.min(max));
    // Twenty people who share an account, each with two devices that open five connections.
    let per_user_max = count("per_user_max", 200);
    let pending_max = count("pending_max", 4_096.min(max));
    let pending_per_address_max = count(
        "pending_per_address_max",
        100.min(per_address_max).min(pending_max),
    );
    let connections = ConnectionsConfig {
        max,
        per_address_max,
        per_user_max,
        pending_max,
        pending_per_address_max,
        login_timeout: section.get_or("login_timeout", minutes(3), value::span("10s", "1h")),
        drain_timeout: section.get_or(
            "drain_timeout",
            TimeSpan(Duration::from_secs(10)),
            value::span("0s", "1h"),
        ),
        exempt: read_networks(section, "exempt", || {
            IpNetwork::loopback().map(NetworkSetting).to_vec()
        }),
        proxies: read_networks(section, "proxies", Vec::new),
    };
    section.report_unknown_keys();
    connections
}

pub(super) fn read_login(
    section: &TableReader<'_, '_>,
    connections: &ConnectionsConfig,
) -> LoginConfig {
    let login = LoginConfig {
        plaintext: section.get_or("plaintext", false, value::boolean),
        default_domain: section.get("default_domain", value::parsed_string(value::hostname)),
        masters: section.get_or(
            "masters",
            Vec::new(),
            value::string_list(value::ascii_address),
        ),
        // A network exempt from the per-address limits is assumed to be shared by many users.
        trusted: read_networks(section, "trusted", || connections.exempt.clone()),
        cache_lifetime: section.get_or("cache_lifetime", minutes(60), value::span("0s", "7d")),
        cache_entries: section.get_or("cache_entries", 100_000, value::number(0, 10_000_000)),
    };
    section.report_unknown_keys();
    login
}

fn read_networks(
    section: &TableReader<'_, '_>,
    name: &'static str,
    default: impl FnOnce() -> Vec<NetworkSetting>,
) -> Vec<NetworkSetting> {
    let network = value::string_list(|text| value::network(text).map(NetworkSetting));
    section.get(name, network).unwrap_or_else(default)
}
