//! Tables `[store]` and `[cluster]`.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use mailrook_types::{Domain, SHARDS_MAX};
use serde::Serialize;

use super::{
    reader::TableReader,
    value::{self, ByteSize, ListenAddress, TimeSpan},
};

/// Default port for traffic between nodes.
const CLUSTER_PORT: u16 = 7424;

/// Default scrub interval, between Ceph's (a week) and ZFS's (a month).
const SCRUB_EVERY: TimeSpan = TimeSpan(Duration::from_secs(14 * 86_400));

/// Default rate of the scrub: 12 TB within the default interval.
const SCRUB_RATE: ByteSize = ByteSize(10_000_000);

/// Settings of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StoreConfig {
    /// Creates a store if the data directory has none.
    pub create: bool,
    /// Number of shards of a new cluster.
    pub shards: u64,
    /// Size of the cache of table blocks.
    pub block_cache: ByteSize,
    /// Memory for writes not yet flushed to tables.
    pub write_buffer: ByteSize,
    /// Memory for recent Raft log entries.
    pub log_cache: ByteSize,
    /// Raft log size above which old files are removed.
    pub log_max: ByteSize,
    /// Maximum bytes per second that the node sends and receives for replica catch-up.
    pub catch_up_rate_max: ByteSize,
    /// Free space below which no new mail is accepted.
    pub disk_reserve: ByteSize,
    /// Maximum bytes per second written by garbage collection.
    pub gc_rate_max: ByteSize,
    /// Deadline for erasing deleted mail from the data files.
    pub erase_within: TimeSpan,
    /// Interval between scrubs of each replica; zero for none.
    pub scrub_every: TimeSpan,
    /// Bytes per second that the scrub reads; zero for no limit.
    pub scrub_rate_max: ByteSize,
}

/// Cluster networking and node identity. A node without `listen` is standalone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ClusterConfig {
    /// Name of this node.
    pub name: String,
    /// Addresses that this node listens on for other nodes.
    pub listen: Vec<ListenAddress>,
    /// Address that other nodes connect to: `host:port`.
    pub advertise: String,
    /// Extra `host:port` addresses at which to look for unreachable nodes.
    pub seeds: Vec<String>,
    /// Settings excluded from the comparison with other nodes, named as in `status`.
    pub may_differ: Vec<String>,
    /// Failure domain of this node.
    pub zone: String,
    /// True for a witness, which votes but serves no clients and hands off any leadership.
    pub witness: bool,
    /// Time for which a node keeps serving after it reports not ready at shutdown, so that load
    /// balancers can react.
    pub stop_pause: TimeSpan,
}

pub(super) fn read(section: &TableReader<'_, '_>) -> StoreConfig {
    let mebibytes = |n: u64| ByteSize(n << 20);
    let store = StoreConfig {
        create: section.get_or("create", true, value::boolean),
        shards: section.get_or("shards", 8, value::number(1, SHARDS_MAX.into())),
        block_cache: section.get_or("block_cache", mebibytes(128), value::size("8MiB", "1TiB")),
        write_buffer: section.get_or("write_buffer", mebibytes(256), value::size("16MiB", "1TiB")),
        log_cache: section.get_or("log_cache", mebibytes(64), value::size("1MiB", "1TiB")),
        log_max: section.get_or("log_max", mebibytes(1024), value::size("64MiB", "100TiB")),
        catch_up_rate_max: section.get_or(
            "catch_up_rate_max",
            mebibytes(64),
            value::rate("1MiB", "1TiB"),
        ),
        disk_reserve: section.get_or("disk_reserve", mebibytes(512), value::size("0B", "100TiB")),
        gc_rate_max: section.get_or("gc_rate_max", mebibytes(32), value::rate("1MiB", "1TiB")),
        erase_within: section.get_or(
            "erase_within",
            TimeSpan(Duration::from_secs(30 * 86_400)),
            value::span("1h", "3650d"),
        ),
        scrub_every: section.get_or("scrub_every", SCRUB_EVERY, value::span("0s", "365d")),
        scrub_rate_max: section.get_or("scrub_rate_max", SCRUB_RATE, value::rate("0B", "1TiB")),
    };
    section.report_unknown_keys();
    store
}

pub(super) fn read_cluster(section: &TableReader<'_, '_>, hostname: &Domain) -> ClusterConfig {
    let listen: Vec<ListenAddress> = section.get_or(
        "listen",
        Vec::new(),
        value::string_list(ListenAddress::parse),
    );
    let advertise = match listen.first() {
        Some(ListenAddress::Tcp(address)) if !address.ip().is_unspecified() => address.to_string(),
        Some(ListenAddress::Tcp(address)) => format!("{hostname}:{}", address.port()),
        Some(ListenAddress::Any(port)) => format!("{hostname}:{port}"),
        _ => format!("{hostname}:{CLUSTER_PORT}"),
    };
    let cluster = ClusterConfig {
        name: section.get_or("name", hostname.to_string(), value::string),
        advertise: section.get_or("advertise", advertise, value::string),
        seeds: section.get_or("seeds", Vec::new(), value::string_list(seed)),
        may_differ: section.get_or("may_differ", Vec::new(), value::string_list(setting_name)),
        zone: section.get_or("zone", String::new(), value::string),
        witness: section.get_or("witness", false, value::boolean),
        stop_pause: section.get_or(
            "stop_pause",
            TimeSpan(Duration::ZERO),
            value::span("0s", "10m"),
        ),
        listen,
    };
    section.report_unknown_keys();
    cluster
}

/// Parses the name of a key, such as `smtp.recipients_max`, or of an array of tables, such as
/// `relay`.
fn setting_name(text: &str) -> Result<String, String> {
    let mut table = "";
    let is_known = crate::EXAMPLE.lines().any(|line| {
        let line = line.trim_start_matches(['#', ' ']);
        if line.starts_with('[') && line.ends_with(']') {
            table = line.trim_matches(['[', ']']);
            return line.starts_with("[[") && table == text;
        }
        let key = line.split_once(" = ").map(|(key, _)| key);
        key.is_some_and(|key| text.rsplit_once('.') == Some((table, key)))
    });
    match is_known {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "{text:?} is not a setting: use the name that `mailrook status` shows, such as \
             \"outgoing.retry\" or \"relay\""
        )),
    }
}

/// Parses a node address; the port is optional.
fn seed(text: &str) -> Result<String, String> {
    let unbracketed = text
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    if let Ok(ip) = unbracketed.unwrap_or(text).parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, CLUSTER_PORT).to_string());
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse::<u16>().unwrap_or(0)),
        None => (text, CLUSTER_PORT),
    };
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    // A host of only digits and dots is a mistyped IP address.
    let is_name = host.bytes().all(is_name_byte) && host.bytes().any(|b| b.is_ascii_alphabetic());
    if port > 0 && (is_name || text.parse::<SocketAddr>().is_ok()) {
        return Ok(format!("{host}:{port}"));
    }
    Err(format!(
        "expected a host and port, such as \"10.0.0.1:7424\" or \"node1.example.org:7424\", found {text:?}"
    ))
}

#[cfg(test)]
mod tests {
    use super::seed;

    #[test]
    fn a_seed_is_a_host_with_an_optional_port() {
        for (text, address) in [
            ("10.0.0.1:25", "10.0.0.1:25"),
            ("10.0.0.1", "10.0.0.1:7424"),
            ("node1.example.org", "node1.example.org:7424"),
            ("2001:db8::1", "[2001:db8::1]:7424"),
            ("[2001:db8::1]", "[2001:db8::1]:7424"),
            ("[2001:db8::1]:25", "[2001:db8::1]:25"),
        ] {
            assert_eq!(seed(text).as_deref(), Ok(address));
        }
        for text in ["", ":7424", "node1:0", "node1:smtp", "n1=10.0.0.1:7424"] {
            assert!(seed(text).unwrap_err().contains("10.0.0.1:7424"), "{text}");
        }
    }
}
