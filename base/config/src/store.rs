//! Tables `[store]` and `[cluster]`.

use std::{
    net::{IpAddr, SocketAddr},
    path::PathBuf,
};

use mailrook_budget::sizing::MemoryShare;
use mailrook_types::{Domain, SHARDS_MAX};
use serde::Serialize;

use super::{
    declaration::settings,
    key_locations,
    value::{
        AutoSize, ByteSize, ListenAddress, TimeSpan, auto_size, boolean, listen_addresses, number,
        path, rate, size, span, string, string_list,
    },
};

/// Default port for traffic between nodes.
const CLUSTER_PORT: u16 = 7424;

settings! {
    /// Settings of the store.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct StoreConfig(budget: u64, has_secret: bool) for Plain("store") {
        /// Creates a store, or founds or joins a cluster, if `data_dir` is empty. Otherwise the
        /// server does not start empty, as when [its
        /// disk](../guides/operations/disks.md#a-dedicated-disk) is not mounted.
        create: bool, boolean, reloadable,
            default_is("`false`, unless `cluster.secret_file` is set"), example(true)
            => |_| has_secret;
        /// Initial number of shards that accounts are spread over. Read only when the data
        /// directory is created; a cluster [adds shards](../guides/cluster/nodes.md#shards) later.
        shards: u64 = 8, number(1, SHARDS_MAX.into()), on_creation;
        /// Size of the read cache.
        block_cache: ByteSize, size("8MiB", "1TiB"),
            default_is("a share of `memory.budget`"), example("128MiB")
            => |_| ByteSize(MemoryShare::BlockCache.of(budget));
        /// Memory for writes that are not yet flushed to tables.
        write_buffer: ByteSize, size("16MiB", "1TiB"),
            default_is("a share of `memory.budget`"), example("256MiB")
            => |_| ByteSize(MemoryShare::WriteBuffers.of(budget));
        /// Memory for the newest Raft log entries.
        log_cache: ByteSize, size("1MiB", "1TiB"),
            default_is("a share of `memory.budget`"), example("64MiB")
            => |_| ByteSize(MemoryShare::LogCache.of(budget));
        /// Size of the Raft log on disk above which its oldest files are deleted.
        log_max: ByteSize = "1GiB", size("64MiB", "100TiB");
        /// Maximum bytes per second that this node sends and receives for new or long-absent
        /// replicas that are [catching up](../guides/cluster/nodes.md#catching-up).
        catch_up_rate_max: ByteSize = "64MiB", rate("1MiB", "1TiB");
        /// Free disk space below which no new data is accepted, and mail is
        /// [deferred](../guides/operations/disks.md#when-the-disk-is-full). `"auto"` follows the
        /// size of the disk, and is at least 512 MiB.
        disk_reserve: AutoSize = "auto", auto_size("0B", "100TiB");
        /// Maximum bytes per second that [garbage
        /// collection](../guides/operations/disks.md#deleted-mail) writes.
        gc_rate_max: ByteSize = "32MiB", rate("1MiB", "1TiB");
        /// Deadline for erasing [deleted mail](../guides/operations/disks.md#deleted-mail) from the
        /// data files.
        erase_within: TimeSpan = "30d", span("1h", "3650d");
        // Between Ceph's interval (a week) and ZFS's (a month).
        /// Interval between [scrubs](../guides/cluster/repair.md#the-scrub) of each replica, which
        /// read all stored data to find and repair corruption. With `"0s"`, only `mailrook cluster
        /// scrub` starts one.
        scrub_every: TimeSpan = "14d", span("0s", "365d");
        // 12 TB within the default interval.
        /// Maximum bytes per second that the scrub reads on this node. `"0B"` means no limit.
        scrub_rate_max: ByteSize = "10MB", rate("0B", "1TiB");
    }
}

impl StoreConfig {
    /// The fixed disk reserve, or the size from which the automatic one grows.
    pub fn disk_reserve_min(&self) -> ByteSize {
        match self.disk_reserve {
            // The fixed default of 0.3.0. With more, an upgrade could make a disk count as full.
            AutoSize::Auto => ByteSize(512 << 20),
            AutoSize::Fixed(size) => size,
        }
    }
}

settings! {
    /// Replication across the nodes of a [cluster](../guides/cluster/nodes.md). With `listen`, a
    /// new data directory needs `founders`, `mailrook cluster init` or `mailrook node join`.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize)]
    pub struct ClusterConfig(hostname: &Domain) for Plain("cluster") {
        /// Name of this node, unique in the cluster.
        name: String, string, default_is("the hostname"), shown("mail.example.org")
            => |_| hostname.to_string();
        /// Addresses on which to listen for other nodes, such as `["10.0.0.1:7424"]`. Nodes
        /// authenticate each other with certificates. A node without an address is standalone.
        listen: Vec<ListenAddress> = [], listen_addresses;
        /// Host and port that other nodes connect to.
        advertise: String, string, shown("mail.example.org:7424"),
            default_is("the first address in `listen`, or the hostname with that port")
            => |_| default_advertise(&listen, hostname);
        /// Addresses of the nodes that [form the cluster](../guides/cluster/forming.md), the same
        /// on all nodes. An empty node founds the cluster with them, or joins through them.
        founders: Vec<String> = [], string_list(seed);
        /// File from `mailrook cluster secret`, with which nodes found and join the cluster.
        secret_file: Option<PathBuf>, path, example("/etc/mailrook/cluster-secret");
        /// Addresses at which to look for unreachable nodes, such as `["10.1.0.1:7424"]`. Needed
        /// when [all nodes change address](../guides/cluster/renumbering.md) at once. No cluster is
        /// founded while a seed belongs to one.
        seeds: Vec<String> = [], string_list(seed);
        /// [Settings that must agree](#settings-that-must-agree) but differ on this node on
        /// purpose, so that `status` does not warn about them, such as `["outgoing.retry",
        /// "hook"]`.
        may_differ: Vec<String> = [], string_list(setting_name), reloadable;
        /// Failure domain of this node, such as a rack or a site: up to 63 ASCII letters, digits
        /// and `._/-`. Replicas are spread across zones.
        zone: String = "", string;
        /// Makes this node a [witness](../guides/cluster/two-sites.md#the-witness) at a third site:
        /// it votes and holds replicas, but serves no clients and transfers leadership away
        /// immediately. `roles` then defaults to `["store"]`.
        witness: bool = false, boolean;
        /// Time for which a stopping node keeps serving after `/readyz` starts to fail and
        /// leadership has been transferred. Set it above the time that a [load
        /// balancer](../guides/cluster/balancers.md#on-each-node) or
        /// [keepalived](../guides/cluster/client-failover.md#virtual-ip-address) needs to detect
        /// the failing check, for example to `"5s"`.
        stop_pause: TimeSpan = "0s", span("0s", "10m");
    }
}

fn default_advertise(listen: &[ListenAddress], hostname: &Domain) -> String {
    match listen.first() {
        Some(ListenAddress::Tcp(address)) if !address.ip().is_unspecified() => address.to_string(),
        Some(ListenAddress::Tcp(address)) => format!("{hostname}:{}", address.port()),
        Some(ListenAddress::Any(port)) => format!("{hostname}:{port}"),
        _ => format!("{hostname}:{CLUSTER_PORT}"),
    }
}

/// Parses the name of a key, such as `smtp.recipients_max`, or of an array of tables, such as
/// `hook`.
fn setting_name(text: &str) -> Result<String, String> {
    if let Some(error) = crate::removed::describe_removed(text) {
        return Err(error);
    }
    match key_locations::is_setting(text) {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "{text:?} is not a setting: use the name that `mailrook status` shows, such as \
             \"outgoing.retry\" or \"hook\""
        )),
    }
}

/// Parses a node address; the port is optional.
fn seed(text: &str) -> Result<String, String> {
    let unbracketed = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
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
    use std::path::Path;

    use super::seed;
    use crate::Config;

    #[test]
    fn founders_must_be_distinct_and_need_a_port_and_a_secret() {
        for (keys, problem) in [
            ("", "needs cluster.listen"),
            ("listen = ['*:7424']", "needs cluster.secret_file"),
            ("listen = ['*:7424']\nsecret_file = '/s'", "only once"),
        ] {
            let text = format!(
                "hostname = 'm.test'\n[[tls.certificate]]\nchain = 'a'\nkey = 'b'\n\
                 [cluster]\nfounders = ['a', 'a:7424']\n{keys}"
            );
            let error = Config::parse(&text, Path::new("/etc/x.toml")).unwrap_err();
            assert!(error.to_string().contains(problem), "{error}");
        }
    }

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
