//! Assignment of virtual IPs to nodes. Every node computes the same plan, regardless of argument
//! order.

use std::{collections::BTreeSet, net::IpAddr};

use super::{address::VirtualAddress, spread::takeover_orders};

/// Maximum numbers of nodes and addresses. Each node sends each peer one advertisement per address
/// per second.
const NODES_MAX: usize = 16;
const ADDRESSES_MAX: usize = 32;

/// A node that serves clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FrontEnd {
    /// Address at which peers reach the node.
    pub ip: IpAddr,
    /// Node name, if known.
    pub name: Option<String>,
}

impl FrontEnd {
    /// Formats the node as `10.0.0.1 (node1)`.
    pub fn in_words(&self) -> String {
        match &self.name {
            Some(name) => format!("{} ({name})", self.ip),
            None => self.ip.to_string(),
        }
    }
}

/// Virtual IPs that always fail over together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressGroup {
    /// Virtual IP in the same address family as the nodes' own addresses.
    pub main: VirtualAddress,
    /// Virtual IPs in the other address family.
    pub others: Vec<VirtualAddress>,
    /// Virtual router ID or virtual host ID: 1 to 255, unique per group.
    pub router_id: u8,
    /// Node indices in failover order, the preferred node first.
    pub order: Vec<usize>,
}

impl AddressGroup {
    /// Returns all virtual IPs of the group.
    pub fn addresses(&self) -> impl Iterator<Item = &VirtualAddress> {
        std::iter::once(&self.main).chain(&self.others)
    }

    /// Returns a node's position in the failover order.
    pub fn rank(&self, node: usize) -> usize {
        let position = self.order.iter().position(|other| *other == node);
        position.unwrap_or(self.order.len())
    }
}

/// Assignment of virtual IPs to nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressPlan {
    /// All nodes, sorted by address.
    pub nodes: Vec<FrontEnd>,
    /// Index of the node that the configuration is for.
    pub own: usize,
    /// Groups of virtual IPs.
    pub groups: Vec<AddressGroup>,
}

impl AddressPlan {
    /// Assigns the virtual IPs to the nodes. The error explains how to correct the arguments.
    pub fn new(
        own: &FrontEnd,
        others: &[FrontEnd],
        addresses: &[VirtualAddress],
        router_id: Option<u8>,
    ) -> Result<AddressPlan, String> {
        let mut nodes: Vec<FrontEnd> = others.iter().chain([own]).cloned().collect();
        nodes.sort();
        check_nodes(&nodes)?;
        let addresses = distinct(&nodes, addresses)?;
        let is_main = |address: &&VirtualAddress| address.ip.is_ipv4() == own.ip.is_ipv4();
        let main: Vec<VirtualAddress> = addresses.iter().filter(is_main).copied().collect();
        let rest = addresses.iter().filter(|address| !is_main(address));
        if main.is_empty() {
            let (wanted, known) = match own.ip.is_ipv4() {
                true => ("IPv6", "IPv4"),
                false => ("IPv4", "IPv6"),
            };
            return Err(format!(
                "all virtual IPs are {wanted}, but the nodes communicate over {known}. Add an \
                 {known} virtual IP to the list, or specify the nodes' {wanted} addresses: --node \
                 for this node, --peer for each other node"
            ));
        }
        let orders = takeover_orders(main.len(), nodes.len());
        let ids = router_ids(&main, router_id);
        let groups = main.into_iter().zip(orders).zip(ids);
        let mut groups: Vec<AddressGroup> = groups
            .map(|((main, order), router_id)| AddressGroup {
                main,
                others: Vec::new(),
                router_id,
                order,
            })
            .collect();
        let count = groups.len();
        for (number, address) in rest.enumerate() {
            groups[number % count].others.push(*address);
        }
        let own = nodes.iter().position(|node| node == own).unwrap_or(0);
        Ok(AddressPlan { nodes, own, groups })
    }

    /// The node that the configuration is for.
    pub fn own_node(&self) -> &FrontEnd {
        &self.nodes[self.own]
    }

    /// The other nodes.
    pub fn peers(&self) -> impl Iterator<Item = &FrontEnd> {
        let all = self.nodes.iter().enumerate();
        all.filter(|(index, _)| *index != self.own).map(|(_, node)| node)
    }
}

fn check_nodes(nodes: &[FrontEnd]) -> Result<(), String> {
    if nodes.len() < 2 {
        return Err("there is no other node to fail over to; specify the other nodes with --peer"
            .to_owned());
    }
    if nodes.len() > NODES_MAX {
        return Err(format!(
            "too many nodes ({}; the limit is {NODES_MAX}): specify this node with --node, and a \
             subset of the others with --peer",
            nodes.len()
        ));
    }
    for pair in nodes.windows(2) {
        if pair[0].ip == pair[1].ip {
            return Err(format!("two nodes have the address {}", pair[0].ip));
        }
    }
    let first = &nodes[0].ip;
    match nodes.iter().find(|node| node.ip.is_ipv4() != first.is_ipv4()) {
        Some(other) => Err(format!(
            "{first} and {} are in different address families: use only IPv4 or only IPv6 \
             addresses with --node and --peer",
            other.ip
        )),
        None => Ok(()),
    }
}

/// Sorts the virtual IPs, and rejects duplicates and the nodes' own addresses.
fn distinct(
    nodes: &[FrontEnd],
    addresses: &[VirtualAddress],
) -> Result<Vec<VirtualAddress>, String> {
    let mut seen = BTreeSet::new();
    for address in addresses {
        if !seen.insert(address.ip) {
            return Err(format!("{} is specified twice", address.ip));
        }
        if let Some(node) = nodes.iter().find(|node| node.ip == address.ip) {
            return Err(format!(
                "{} is a node's own address; specify an unused address in the same network",
                node.in_words()
            ));
        }
    }
    if addresses.len() > ADDRESSES_MAX {
        return Err(format!(
            "too many virtual IPs ({}; the limit is {ADDRESSES_MAX})",
            addresses.len()
        ));
    }
    let mut sorted = addresses.to_vec();
    sorted.sort();
    Ok(sorted)
}

/// Assigns each address a router ID, counting from `first` or else using the address's last byte;
/// on a collision, the next free ID.
fn router_ids(addresses: &[VirtualAddress], first: Option<u8>) -> Vec<u8> {
    let mut taken = BTreeSet::new();
    let mut next = |wanted: u8| {
        let mut id = wanted.max(1);
        while !taken.insert(id) {
            id = id.checked_add(1).unwrap_or(1);
        }
        id
    };
    let last_byte = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.octets()[3],
        IpAddr::V6(ip) => ip.octets()[15],
    };
    let ids = addresses.iter().map(|address| next(first.unwrap_or_else(|| last_byte(address.ip))));
    ids.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(ip: &str) -> FrontEnd {
        FrontEnd { ip: ip.parse().unwrap(), name: None }
    }

    fn plan(own: &str, others: &[&str], addresses: &[&str]) -> Result<AddressPlan, String> {
        let others: Vec<FrontEnd> = others.iter().map(|ip| node(ip)).collect();
        let read = |text: &&str| VirtualAddress::parse(text).unwrap();
        let addresses: Vec<VirtualAddress> = addresses.iter().map(read).collect();
        AddressPlan::new(&node(own), &others, &addresses, None)
    }

    #[test]
    fn all_nodes_work_out_the_same() {
        let (a, b, c) = ("10.0.0.1", "10.0.0.2", "10.0.0.10");
        let at_a = plan(a, &[b, c], &["10.0.0.50", "10.0.0.51"]).unwrap();
        let at_c = plan(c, &[b, a], &["10.0.0.51", "10.0.0.50"]).unwrap();
        assert_eq!((&at_a.nodes, &at_a.groups), (&at_c.nodes, &at_c.groups));
        assert_eq!((at_a.own, at_c.own), (0, 2));
        assert_eq!(at_c.peers().count(), 2);
    }

    #[test]
    fn ids_differ_and_can_be_read_off_the_address() {
        let ids = |addresses: &[&str]| -> Vec<u8> {
            let plan = plan("10.0.0.1", &["10.0.0.2"], addresses).unwrap();
            plan.groups.iter().map(|group| group.router_id).collect()
        };
        assert_eq!(ids(&["10.0.0.50", "10.0.0.51"]), [50, 51]);
        assert_eq!(ids(&["10.0.0.50", "10.0.1.50"]), [50, 51]);
        assert_eq!(ids(&["10.0.1.0", "10.0.0.255", "10.0.1.255"]), [255, 1, 2]);
    }

    #[test]
    fn addresses_of_the_other_family_move_along() {
        let addresses = ["10.0.0.50", "10.0.0.51", "fd00::50", "fd00::51", "fd00::52"];
        let plan = plan("10.0.0.1", &["10.0.0.2"], &addresses).unwrap();
        let along: Vec<usize> = plan.groups.iter().map(|group| group.others.len()).collect();
        assert_eq!(along, [2, 1]);
    }

    #[test]
    fn says_what_is_wrong() {
        for (others, addresses, complaint) in [
            (&[][..], &["10.0.0.50"][..], "--peer"),
            (&["10.0.0.1"], &["10.0.0.50"], "two nodes have the address"),
            (&["fd00::1"], &["10.0.0.50"], "different address families"),
            (&["10.0.0.2"], &["10.0.0.50", "10.0.0.50/24"], "specified twice"),
            (&["10.0.0.2"], &["10.0.0.2"], "node's own address"),
            (&["10.0.0.2"], &["fd00::50"], "communicate over IPv4"),
        ] {
            let error = plan("10.0.0.1", others, addresses).unwrap_err();
            assert!(error.contains(complaint), "{addresses:?}: {error}");
        }
    }
}
