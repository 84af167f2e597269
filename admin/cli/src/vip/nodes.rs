//! Nodes that an address may move between, as the running server knows them.

use std::net::{IpAddr, ToSocketAddrs};

use mailrook_admin_api::{AdminReply, AdminRequest, ClusterNodeStatus, ServerStatus};

use super::plan::FrontEnd;
use crate::{CliError, Context, unexpected_reply};

const BY_HAND: &str = "name this node's address with --node, and each other one's with --peer";

/// Asks the server for its cluster. Returns this node and the others.
pub fn of_cluster(context: &Context) -> Result<(FrontEnd, Vec<FrontEnd>), CliError> {
    let config = context.config()?.cluster;
    if config.witness {
        let text = "this node is a witness and serves no clients: run this on the other nodes";
        return Err(CliError::Refused(text.to_owned()));
    }
    let own = config.name;
    let status = match context.ask(&AdminRequest::Status) {
        Ok(AdminReply::Status(status)) => *status,
        Ok(other) => return Err(unexpected_reply(&other)),
        Err(CliError::Unreachable(why)) => {
            return Err(CliError::Unreachable(format!(
                "{why}\nIt would say which nodes there are. Without it, {BY_HAND}."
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
            "the cluster has no node with the name {own}, which this one has in the configuration; {BY_HAND}"
        ))),
    }
}

fn front_ends(status: ServerStatus) -> Result<Vec<FrontEnd>, CliError> {
    let cluster = match (status.cluster, status.cluster_unreached) {
        (Some(cluster), _) => cluster,
        (None, Some(unreached)) => {
            return Err(CliError::Unreachable(format!(
                "the cluster does not say which nodes it has: {}\nTry again, or {BY_HAND}.",
                unreached.error
            )));
        }
        (None, None) => {
            return Err(CliError::Refused(format!(
                "this server is alone, and an address needs another node to move to. If there is one, {BY_HAND}."
            )));
        }
    };
    let present = cluster
        .nodes
        .iter()
        .filter(|node| node.state != "removed" && !node.witness);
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
        Err(error) => return refuse(format!("cannot be looked up: {error}")),
    };
    // The lowest one, so that all nodes choose the same.
    match found.min() {
        // Debian gives a machine's own name an address that only itself understands.
        Some(ip) if ip.is_loopback() => refuse(format!("is {ip} on this machine")),
        Some(ip) => Ok(FrontEnd {
            ip,
            name: Some(node.name.clone()),
        }),
        None => refuse("is none of a machine".to_owned()),
    }
}

/// Nodes that were named on the command line.
pub fn by_hand(own: IpAddr, peers: &[IpAddr]) -> (FrontEnd, Vec<FrontEnd>) {
    let nameless = |ip: &IpAddr| FrontEnd {
        ip: *ip,
        name: None,
    };
    (nameless(&own), peers.iter().map(nameless).collect())
}
