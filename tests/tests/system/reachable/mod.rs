//! Clients that know one address, while front ends behind it fail: a file for each program that leads them to another node.
//!
//! The programs are those of Debian, in network namespaces of the tests' own. Three nodes serve, and all clients are at a host of their
//! own. Whatever happens to a node, no acknowledged message is lost or doubled, and clients go on without a person's help.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

mod balanced;
mod haproxy;
mod keepalived;
mod moving;
mod nginx;
mod traffic;
mod ucarp;

use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use mailrook_tests::cluster::{Cluster, ClusterOptions, Space};

/// Number of the clients' host in the network.
const CLIENTS: u8 = 150;

/// Clients of the nodes' network are neither delayed nor judged.
const SETTINGS: &str = "\
[connections]
exempt = [\"10.86.0.0/24\"]
[filter]
greylist = \"never\"
";

/// A cluster, and clients at a host of their own.
struct World {
    /// Three nodes that listen at all their addresses.
    cluster: Cluster,
    /// Host whose clients use the server at one address.
    clients: Arc<Space>,
}

impl World {
    /// Starts the cluster. Its clients know this address alone.
    fn start(address: Ipv4Addr) -> io::Result<Self> {
        Self::start_with(address, SETTINGS)
    }

    /// Starts the cluster with other settings of its nodes.
    fn start_with(address: Ipv4Addr, settings: &str) -> io::Result<Self> {
        let cluster = Cluster::start(ClusterOptions {
            accounts: traffic::ACCOUNTS,
            listens_everywhere: true,
            settings: settings.to_owned(),
            ..ClusterOptions::default()
        })?;
        let clients = cluster.network.add_clients(CLIENTS, address)?;
        Ok(Self { cluster, clients })
    }
}

/// Waits for its turn: two cores are few for more than one cluster.
fn alone() -> MutexGuard<'static, ()> {
    static TURN: Mutex<()> = Mutex::new(());
    TURN.lock().unwrap_or_else(PoisonError::into_inner)
}
