//! Tables `[connections]` and `[login]`: connection limits and password authentication.

use mailrook_net::IpNetwork;
use mailrook_types::{Address, Domain};
use serde::Serialize;

use super::{
    declaration::{defaults, settings},
    reader::TomlValue,
    value::{
        self, TimeSpan, ascii_address, boolean, hostname, number, parsed_string, span, string_list,
    },
};

settings! {
    /// Connection limits. A limit cannot exceed a total that includes it: none of the per-address
    /// and pending limits may exceed `max`, and `pending_per_address_max` may not exceed any of the
    /// others. Defaults are lowered to fit.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct ConnectionsConfig for Plain("connections") {
        /// Maximum connections to each service of this node.
        max: u64 = 20000, number(1, 10_000_000);
        /// Maximum connections from one IP address to each service, cluster-wide.
        per_address_max: u64 = 2000, number(1, 10_000_000), agree(Clients)
            => |default| default.min(max);
        /// Maximum sessions per user across all services, cluster-wide. The default fits twenty
        /// people who share an account, each with two devices that open five connections.
        per_user_max: u64 = 200, number(1, 10_000_000), agree(Clients);
        /// Maximum unauthenticated connections to each service of this node.
        pending_max: u64 = 4096, number(1, 10_000_000) => |default| default.min(max);
        /// Maximum unauthenticated connections from one IP address. Enforced only once half of
        /// `pending_max` is in use, so that a whole office can reconnect at once.
        pending_per_address_max: u64 = 100, number(1, 10_000_000)
            => |default| default.min(per_address_max).min(pending_max);
        /// Time that a client has to log in.
        login_timeout: TimeSpan = "3m", span("10s", "1h");
        // Docker kills a container 10 seconds after SIGTERM.
        /// Grace period for open sessions at shutdown. The server waits longer for the [final
        /// replies of remote hosts](../guides/outbound/queue.md#at-least-once).
        drain_timeout: TimeSpan = "5s", span("0s", "1h");
        /// Networks exempt from the per-address and per-user limits, such as a webmail server. For
        /// failed logins, see `login.trusted`.
        exempt: Vec<NetworkSetting> = ["127.0.0.0/8", "::1/128"], networks, agree(Clients);
        /// Networks of [load balancers](../guides/cluster/balancers.md), whose connections must
        /// begin with a PROXY protocol header, version 1 or 2.
        proxies: Vec<NetworkSetting> = [], networks;
        /// Listeners on which `proxies` send that header; `"console"` is `admin.listen_tls`.
        #[serde(skip_serializing_if = "Option::is_none")]
        proxy_listeners: Option<Vec<String>>, string_list(proxy_listener),
            default_is("all but `http` and `web`"), example(["smtp", "imaps"]);
        /// Networks of [reverse proxies](../guides/operations/reverse-proxy.md), whose
        /// `X-Forwarded-For` is trusted.
        http_proxies: Vec<NetworkSetting> = [], networks;
    }
}

/// Listeners that support the PROXY protocol.
const PROXY_LISTENERS: [&str; 12] = [
    "smtp",
    "submission",
    "submissions",
    "lmtp",
    "imap",
    "imaps",
    "pop3",
    "pop3s",
    "managesieve",
    "https",
    "acme",
    "console",
];

impl ConnectionsConfig {
    /// Returns the networks that must send a PROXY header to this listener.
    pub fn proxies_of(&self, listener: &str) -> Vec<IpNetwork> {
        let applies = match &self.proxy_listeners {
            Some(chosen) => chosen.iter().any(|name| name == listener),
            None => PROXY_LISTENERS.contains(&listener),
        };
        match applies {
            true => self.proxies.iter().map(|network| network.0).collect(),
            false => Vec::new(),
        }
    }
}

fn proxy_listener(name: &str) -> Result<String, String> {
    match PROXY_LISTENERS.contains(&name) {
        true => Ok(name.to_owned()),
        false => Err(format!("{name:?} is not one of {}", PROXY_LISTENERS.join(", "))),
    }
}

impl Default for ConnectionsConfig {
    fn default() -> ConnectionsConfig {
        defaults(ConnectionsConfig::read)
    }
}

settings! {
    /// Password [authentication](../guides/accounts/logins.md).
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct LoginConfig(connections: &ConnectionsConfig) for Plain("login") {
        /// Allows passwords without TLS. Applies only to loopback clients, and only if no other
        /// host can reach the ports.
        plaintext: bool = false, boolean;
        /// Networks shared by many users, such as a webmail server or a large office. Logins from
        /// them are delayed only after failures for the same user, not for other users.
        trusted: Vec<NetworkSetting>, networks, reloadable, agree(Clients),
            default_is("`connections.exempt`"), shown(["127.0.0.0/8", "::1/128"])
            => |_| connections.exempt.clone();
        /// Networks of [front ends](../guides/accounts/logins.md#front-ends) that may name their
        /// client in IMAP's `ID` command. That address is logged and may add a delay, but grants
        /// nothing.
        front_ends: Vec<NetworkSetting> = [], networks, agree(Clients);
        /// Domain appended to login names that have none: with `"example.org"`, `alice` logs in as
        /// `alice@example.org`. Without it, such logins fail.
        #[serde(skip_serializing_if = "Option::is_none")]
        default_domain: Option<Domain>, parsed_string(hostname), agree(Clients),
            example("example.org");
        /// Accounts that may [log in as any other user](../guides/accounts/logins.md#master-login)
        /// by IMAP, POP3 and ManageSieve, with their own password. For tools such as imapsync;
        /// every such login is logged.
        masters: Vec<Address> = [], string_list(ascii_address), agree(Clients);
        /// Entries of `masters` that may also submit mail as any user, under that user's rights,
        /// holds and limits.
        smtp_masters: Vec<Address> = [], string_list(ascii_address), agree(Clients);
        /// Offers [SCRAM](../guides/accounts/logins.md#scram-problems) to clients.
        #[serde(skip_serializing_if = "Option::is_none")]
        scram: Option<bool>, boolean, agree(Clients), example(false),
            default_is("automatic");
        /// Time for which a verified password is cached, which avoids hashing it on every login.
        cache_lifetime: TimeSpan = "1h", span("0s", "7d");
        /// Maximum number of entries in the password cache.
        cache_entries: u64 = 100000, number(0, 10_000_000);
        /// Time without input after which the webmail signs out a user who did not choose to stay
        /// signed in.
        webmail_idle_timeout: TimeSpan = "30m", span("10s", "1d"), agree(Web);
        /// Time without a visit after which the webmail signs out a user who chose to stay signed
        /// in.
        webmail_stay_signed_in: TimeSpan = "30d", span("1h", "400d"), agree(Web);
        /// Lets administrators enrol a second factor in the webmail, with only their password.
        admin_self_enrolment: bool = false, boolean, agree(Web);
    }
}

impl Default for LoginConfig {
    fn default() -> LoginConfig {
        defaults(|section| LoginConfig::read(section, &ConnectionsConfig::default()))
    }
}

/// IP network that serialises in the notation of the configuration file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkSetting(pub IpNetwork);

impl Serialize for NetworkSetting {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// Reads a list of networks.
pub(super) fn networks(value: &TomlValue<'_, '_>) -> Result<Vec<NetworkSetting>, String> {
    string_list(|text| value::network(text).map(NetworkSetting))(value)
}
