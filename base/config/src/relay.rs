//! Tables `[[relay]]` (networks that may send without authentication) and `[local]` (mail from
//! local programs and for system users).

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use mailrook_net::IpNetwork;
use mailrook_types::{Address, AddressPattern};
use serde::{Serialize, Serializer};

use super::{
    DEFAULT_DATA_DIR, NetworkSetting,
    declaration::settings,
    reader::{ConfigReader, TableReader},
    value::{self, boolean, number, parsed_string, string_list},
};

/// Maximum number of `[[relay]]` tables; each connection is matched against all of them.
const RELAYS_MAX: usize = 100;

/// Default spool for local mail when the data directory is the default one, which other users
/// cannot access.
pub const DEFAULT_SPOOL: &str = "/var/spool/mailrook";

settings! {
    /// Relaying without authentication, on port 25 and the submission ports, for
    /// [devices](../guides/outbound/devices.md) and applications that cannot log in, such as
    /// scanners. Beware of load balancers and NAT in front of this server: all clients behind them
    /// appear to come from their address. The first table that matches the client applies.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct RelayConfig for Array("relay") {
        /// Networks of the devices. Ranges that would create an open relay, such as `"0.0.0.0/0"`,
        /// are refused.
        networks: Vec<NetworkSetting>, string_list(site_network), required,
            reloadable, agree(Front), shown(["192.0.2.16/28"]);
        /// Permitted sender addresses: `"scanner@example.org"`, `"@example.org"` (a whole domain)
        /// or `"@*.example.org"` (all its subdomains).
        #[serde(serialize_with = "as_texts")]
        senders: Vec<AddressPattern>, string_list(AddressPattern::parse), required,
            reloadable, agree(Front), shown(["scanner@example.org"]);
        /// Allows mail to remote recipients as well as local ones.
        allow_remote: bool = true, boolean, reloadable, agree(Front);
        /// Maximum messages per hour from all clients of this table, cluster-wide; 0 means no
        /// limit.
        messages_per_hour: u64 = 100, number(0, 1_000_000_000), reloadable, agree(Front);
        /// Maximum total recipients per hour of these messages, cluster-wide; 0 means no limit.
        recipients_per_hour: u64 = 1000, number(0, 1_000_000_000), reloadable, agree(Front);
    }
}

settings! {
    /// Local mail: messages that programs on this host (cron, PHP) send with `mailrook sendmail`,
    /// and mail for system users.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct LocalMailConfig(data_dir: &Path) for Plain("local") {
        /// Recipient of mail for `root`, `cron`, `www-data` and other system users.
        #[serde(serialize_with = "as_text", skip_serializing_if = "Option::is_none")]
        mail_to: Option<Address>, parsed_string(address), example("admin@example.org"),
            default_is("the site's postmaster");
        /// Sender addresses that local programs may use in addition to those in the hosted domains.
        /// Same syntax as in `[[relay]]`.
        #[serde(serialize_with = "as_texts")]
        senders: Vec<AddressPattern> = [], string_list(AddressPattern::parse);
        /// Maximum messages per system user and hour; 0 means no limit.
        messages_per_hour: u64 = 1000, number(0, 1_000_000_000);
        /// Maximum total recipients per system user and hour; 0 means no limit.
        recipients_per_hour: u64 = 10000, number(0, 1_000_000_000);
        /// Directory in which `sendmail` leaves mail for the server to pick up. With a non-default
        /// `data_dir`, the default is its subdirectory `spool`, which other users cannot access:
        /// set this key so that their programs can send mail.
        spool: PathBuf = (DEFAULT_SPOOL), value::path => |default| spool_for(data_dir, default);
    }
}

fn as_text<S: Serializer>(value: &Option<Address>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&value.as_ref().map(Address::to_string).unwrap_or_default())
}

fn as_texts<S: Serializer>(values: &[AddressPattern], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(values.iter().map(AddressPattern::to_string))
}

/// Reads all `[[relay]]` tables and reports errors.
pub(super) fn read(root: &TableReader<'_, '_>) -> Vec<RelayConfig> {
    let tables = root.tables("relay");
    if let Some((entry, line)) = tables.get(RELAYS_MAX) {
        let text = format!("relay: at most {RELAYS_MAX} tables are allowed");
        entry.reader.report(Some(*line), text);
    }
    let relays = tables.iter();
    relays.map(|(entry, line)| read_relay(entry, *line)).collect()
}

fn read_relay(entry: &TableReader<'_, '_>, line: usize) -> RelayConfig {
    let relay = RelayConfig::read(entry);
    for (name, is_empty, example) in [
        ("networks", relay.networks.is_empty(), "192.0.2.16/28"),
        ("senders", relay.senders.is_empty(), "scanner@example.org"),
    ] {
        let place = entry.line_of(name);
        // An invalid value has already been reported.
        let is_named =
            entry.get(name, |value| Ok(value.value.as_array().map_or(1, |list| list.len())));
        if is_empty && is_named.is_none_or(|len| len == 0) {
            let text = format!("relay: {name} is missing; for example, {name} = [\"{example}\"]");
            entry.reader.report(place.or(Some(line)), text);
        }
    }
    relay
}

fn site_network(text: &str) -> Result<NetworkSetting, String> {
    reject_wide_network(value::network(text)?).map(NetworkSetting)
}

/// Refuses networks too large to belong to one site, which would create an open relay.
pub(super) fn reject_wide_network(network: IpNetwork) -> Result<IpNetwork, String> {
    match has_strangers(&network) {
        false => Ok(network),
        true => Err(format!(
            "{network} is too broad: untrusted hosts could send spam through this server without \
             authentication (an open relay); list only the networks of your own devices, such as \
             \"192.0.2.16/28\""
        )),
    }
}

/// True if a network is too large to belong to one site.
pub(super) fn has_strangers(network: &IpNetwork) -> bool {
    let prefix_len_min = match network.base() {
        IpAddr::V4(v4) => match v4.octets() {
            // RFC 1918 and loopback.
            [10 | 127, ..] => 8,
            [172, 16..32, ..] => 12,
            _ => 16,
        },
        // Unique local addresses (RFC 4193). Otherwise a site gets a /48 (RFC 6177).
        IpAddr::V6(v6) if v6.is_unique_local() => 7,
        IpAddr::V6(_) => 48,
    };
    network.prefix_len() < prefix_len_min
}

fn address(text: &str) -> Result<Address, String> {
    Address::parse(text).map_err(|error| format!("{text:?} is not a valid address: {error}"))
}

fn spool_for(data_dir: &Path, default: PathBuf) -> PathBuf {
    match data_dir == Path::new(DEFAULT_DATA_DIR) {
        true => default,
        false => data_dir.join("spool"),
    }
}

/// Returns the spool directory, even if the configuration is invalid or unreadable, because local
/// programs must still be able to send mail.
pub fn spool_path(config: &Path) -> PathBuf {
    let text =
        mailrook_net::read_text_file(config, crate::source::FILE_BYTES_MAX).unwrap_or_default();
    let config = std::path::absolute(config).unwrap_or_else(|_| config.to_owned());
    let environment = crate::Environment::of_process();
    let reader = ConfigReader::new(&text, config.parent().unwrap_or(Path::new("/")))
        .with_environment(&environment);
    let document = reader.parse_recoverable();
    let root = reader.root(&document);
    let data_dir = root.get("data_dir", value::path);
    let data_dir = data_dir.unwrap_or_else(|| DEFAULT_DATA_DIR.into());
    LocalMailConfig::read(&root.table("local"), &data_dir).spool
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{assert_shown_whole, parse};

    #[test]
    fn devices_and_programs_are_read() {
        let config = parse(
            "[[relay]]\nnetworks = [\"10.0.0.0/8\", \"2001:db8:1::/48\"]\nsenders = [\"scan@a.test\"]\n\
             [local]\nmail_to = \"admin@a.test\"\nsenders = [\"@b.test\"]\n",
        )
        .unwrap();
        assert_eq!(config.relay[0].messages_per_hour, 100);
        assert_eq!(config.local.spool, Path::new(DEFAULT_SPOOL));
        assert_shown_whole(&config);
    }

    #[test]
    fn an_open_relay_is_refused() {
        for network in ["0.0.0.0/0", "::/0", "128.0.0.0/1", "11.0.0.0/8", "2000::/3", "172.0.0.0/8"]
        {
            let found = parse(&format!(
                "[[relay]]\nnetworks = [\"{network}\"]\nsenders = [\"a@b.test\"]\n"
            ));
            let found = found.unwrap_err();
            assert!(found.contains("an open relay"), "{found}");
            assert_eq!(found.lines().count(), 1, "{found}");
        }
        let found = parse("[[relay]]\nnetworks = []\n").unwrap_err();
        assert_eq!(
            found,
            "5: relay: senders is missing; for example, senders = [\"scanner@example.org\"]\n6: \
             relay: networks is missing; for example, networks = [\"192.0.2.16/28\"]"
        );
    }
}
