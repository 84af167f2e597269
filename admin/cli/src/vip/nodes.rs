//! Failover candidates for a virtual IP, taken from the running server's cluster status.

use std::net::{IpAddr, ToSocketAddrs};

use mailrook_admin_api::{AdminRequest, ClusterNodeStatus, ServerStatus};

use super::plan::FrontEnd;
use crate::{CliError, Context};

const BY_HAND: &str = "specify this node's address with --node, and each other node's with --peer";

/// Queries the server for the cluster's nodes. Returns this node and its peers.
pub fn of_cluster(context: &Context) -> Result<(FrontEnd, Vec<FrontEnd>), CliError> {
    let config = context.config()?.cluster;
    if config.witness {
        let text =
            "this node is a witness and serves no clients: run this command on the other nodes";
        return Err(CliError::Refused(text.to_owned()));
    }
    let own = config.name;
    let status = match context.send(AdminRequest::status()) {
        Ok(status) => *status,
        Err(CliError::Unreachable(why)) => {
            return Err(CliError::Unreachable(format!(
                "{why}\nThe list of nodes comes from the running server. Without it, {BY_HAND}."
            )));
        }
        Err(error) => return Err(error),
    };
    let nodes = front_ends(status)?;
    let is_own = |node: &FrontEnd| node.name.as_ref() == Some(&own);
    let (own_node, others): (Vec<_>, Vec<_>) = nodes.into_iter().partition(is_own);
    match own_node.into_iter().next() {
        Some(own) => Ok((own, others)),
        None => Err(CliError::Refused(format!(
            "the cluster has no node named {own}, which is this node's configured name; {BY_HAND}"
        ))),
    }
}

fn front_ends(status: ServerStatus) -> Result<Vec<FrontEnd>, CliError> {
    let cluster = match (status.cluster, status.cluster_unreached) {
        (Some(cluster), _) => cluster,
        (None, Some(unreached)) => {
            return Err(CliError::Unreachable(format!(
                "cannot get the list of nodes from the cluster: {}\nTry again, or {BY_HAND}.",
                unreached.error
            )));
        }
        (None, None) => {
            return Err(CliError::Refused(format!(
                "this server is standalone, and a virtual IP needs another node to fail over to. \
                 If there is one, {BY_HAND}."
            )));
        }
    };
    let present = cluster.nodes.iter().filter(|node| node.state != "removed" && !node.witness);
    present.map(front_end).collect()
}

fn front_end(node: &ClusterNodeStatus) -> Result<FrontEnd, CliError> {
    let refuse = |why: String| {
        Err(CliError::Refused(format!(
            "the address of {}, {}, {why}; {BY_HAND}",
            node.name, node.address
        )))
    };
    let found = match node.address.to_socket_addrs() {
        Ok(found) => found.map(|address| address.ip()),
        Err(error) => return refuse(format!("cannot be resolved: {error}")),
    };
    // Pick the lowest address, so that all nodes choose the same one.
    match found.min() {
        // Debian maps a machine's own name to a loopback address, which peers cannot use.
        Some(ip) if ip.is_loopback() => {
            refuse(format!("resolves to the loopback address {ip} on this machine"))
        }
        Some(ip) => Ok(FrontEnd { ip, name: Some(node.name.clone()) }),
        None => refuse("resolves to no IP address".to_owned()),
    }
}

/// Returns the nodes specified on the command line.
pub fn by_hand(own: IpAddr, peers: &[IpAddr]) -> (FrontEnd, Vec<FrontEnd>) {
    let nameless = |ip: &IpAddr| FrontEnd { ip: *ip, name: None };
    (nameless(&own), peers.iter().map(nameless).collect())
}
