//! Nodes on a bridge, each in its own namespace, and faults between them.
//!
//! Clients do not cross the bridge: they enter a node's namespace and use its loopback
//! ([`Space::enter`]). So a node that is cut off from its peers still has clients, which would
//! notice stale reads.
//!
//! A cut drops packets where they arrive, so that the sender notices nothing: no error, no reset,
//! not even on established connections.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use super::space::Space;

/// Subnet of the nodes; nothing outside the namespaces uses it.
const SUBNET: &str = "10.86.0";
/// Firewall rules of every node. Empty at first; a fault adds to the set or to a chain, and `heal`
/// empties them.
const RULES: &str = "\
add table inet faults
add set inet faults deaf_to { type ipv4_addr; }
add chain inet faults arrives { type filter hook input priority 0; }
add chain inet faults leaves { type filter hook output priority 0; }
flush chain inet faults arrives
flush chain inet faults leaves
add rule inet faults arrives ip saddr @deaf_to drop
";

/// The bridge and the nodes' namespaces.
pub struct Network {
    bridge: Space,
    nodes: Vec<Arc<Space>>,
}

impl Network {
    /// Address of the host that [`Network::add_outside`] adds, which is no node; higher addresses
    /// are free.
    pub const DNS: Ipv4Addr = Ipv4Addr::new(10, 86, 0, 100);

    /// Makes a bridge with this many nodes.
    pub fn new(nodes: usize) -> io::Result<Self> {
        let bridge = Space::new()?;
        bridge.run(&["ip", "link", "add", "bridge", "type", "bridge"])?;
        bridge.run(&["ip", "link", "set", "bridge", "up"])?;
        let mut network = Self { bridge, nodes: Vec::new() };
        for _ in 0..nodes {
            network.add_node()?;
        }
        Ok(network)
    }

    /// Adds a node; returns its index from 0.
    pub fn add_node(&mut self) -> io::Result<usize> {
        let number = self.nodes.len();
        let space = self.connect(&format!("node{number}"), &Self::address(number))?;
        self.nodes.push(Arc::new(space));
        self.rules(number, RULES)?;
        Ok(number)
    }

    /// Adds a host for other systems, which is no node. Only faults of a node's whole network
    /// affect it.
    pub fn add_outside(&self) -> io::Result<Arc<Space>> {
        self.connect("outside", &Self::DNS.to_string()).map(Arc::new)
    }

    /// Adds a host for clients, which is no node. `number` is above [`Self::DNS`]'s; its clients use
    /// the server at this address.
    pub fn add_clients(&self, number: u8, server: Ipv4Addr) -> io::Result<Arc<Space>> {
        let mut space = self.connect(&format!("host{number}"), &format!("{SUBNET}.{number}"))?;
        space.set_server(server);
        Ok(Arc::new(space))
    }

    fn connect(&self, port: &str, address: &str) -> io::Result<Space> {
        let space = Space::new()?;
        let pid = space.pid().to_string();
        self.bridge.run(&[
            "ip", "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", &pid,
        ])?;
        self.bridge.run(&["ip", "link", "set", port, "master", "bridge", "up"])?;
        let address = format!("{address}/24");
        space.run(&["ip", "address", "add", &address, "dev", "eth0"])?;
        space.run(&["ip", "link", "set", "eth0", "up"])?;
        Ok(space)
    }

    /// Limits the bandwidth towards a node.
    pub fn limit_bandwidth(&self, node: usize, kilobits_per_second: u32) -> io::Result<()> {
        let (port, rate) = (format!("node{node}"), format!("{kilobits_per_second}kbit"));
        let queue = ["tc", "qdisc", "replace", "dev", &port, "root", "tbf"];
        let limits = ["rate", &rate, "burst", "16kb", "latency", "200ms"];
        self.bridge.run(&[&queue[..], &limits].concat()).map(drop)
    }

    /// Address of a node for the others.
    pub fn address(node: usize) -> String {
        format!("{SUBNET}.{}", node + 1)
    }

    /// Namespaces of a node.
    pub fn space(&self, node: usize) -> &Arc<Space> {
        &self.nodes[node]
    }

    /// Drops all packets from `from` to `to`.
    pub fn cut_one_way(&self, from: usize, to: usize) -> io::Result<()> {
        let address = Self::address(from);
        self.rules(to, &format!("add element inet faults deaf_to {{ {address} }}\n"))
    }

    /// Cuts two nodes off from each other.
    pub fn cut(&self, one: usize, other: usize) -> io::Result<()> {
        self.cut_one_way(one, other)?;
        self.cut_one_way(other, one)
    }

    /// Drops all packets that arrive at the node.
    pub fn deafen(&self, node: usize) -> io::Result<()> {
        self.others(node).try_for_each(|other| self.cut_one_way(other, node))
    }

    /// Drops all packets that come from the node.
    pub fn mute(&self, node: usize) -> io::Result<()> {
        self.others(node).try_for_each(|other| self.cut_one_way(node, other))
    }

    /// Cuts the node off in both directions.
    pub fn isolate(&self, node: usize) -> io::Result<()> {
        self.deafen(node)?;
        self.mute(node)
    }

    /// Drops this percentage of packets that arrive at the node, 99 at most.
    pub fn lose(&self, node: usize, percent: u32) -> io::Result<()> {
        let rule = format!(
            "add rule inet faults arrives iifname eth0 numgen random mod 100 < {percent} drop\n"
        );
        self.rules(node, &rule)
    }

    /// Drops all packets from and to the node, also those of hosts that are no nodes, as if its
    /// machine had lost power.
    pub fn silence(&self, node: usize) -> io::Result<()> {
        self.rules(
            node,
            "add rule inet faults arrives iifname eth0 drop\n\
             add rule inet faults leaves oifname eth0 drop\n",
        )
    }

    /// Drops new connections to the node, as a stateful firewall does. Established ones go on.
    pub fn block_new_connections(&self, node: usize) -> io::Result<()> {
        let rule =
            "add rule inet faults arrives iifname eth0 tcp flags & (syn | ack) == syn drop\n";
        self.rules(node, rule)
    }

    /// Ends all network faults.
    pub fn heal(&self) -> io::Result<()> {
        let rules = format!("{RULES}flush set inet faults deaf_to\n");
        (0..self.nodes.len()).try_for_each(|node| self.rules(node, &rules))
    }

    fn others(&self, node: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.nodes.len()).filter(move |other| *other != node)
    }

    fn rules(&self, node: usize, rules: &str) -> io::Result<()> {
        // In one transaction.
        let words = ["nft", "--", rules];
        self.nodes[node].run(&words).map(drop).map_err(|e| {
            let text =
                format!("{e} (the fault tests need nftables and a kernel with CONFIG_NF_TABLES)");
            io::Error::new(e.kind(), text)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{SocketAddr, TcpListener, TcpStream};
    use std::thread;
    use std::time::Duration;

    use super::*;

    /// Timeout for a failing connection: above the 200 ms after which TCP sends again.
    const PATIENCE: Duration = Duration::from_millis(400);
    /// Timeout for a working connection, on a busy machine.
    const LONG: Duration = Duration::from_secs(20);

    /// Starts an echo server on the node, which ends with the test process.
    fn echo(network: &Network, node: usize) {
        let listen = || TcpListener::bind("0.0.0.0:7").unwrap();
        let listener = network.space(node).within(listen).unwrap();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                thread::spawn(move || {
                    let mut byte = [0];
                    while stream.read_exact(&mut byte).is_ok() && stream.write_all(&byte).is_ok() {}
                });
            }
        });
    }

    fn connect(network: &Network, from: usize, to: usize) -> io::Result<TcpStream> {
        connect_within(PATIENCE, network, from, to)
    }

    fn reaches(network: &Network, from: usize, to: usize) -> bool {
        connect_within(LONG, network, from, to).is_ok()
    }

    fn connect_within(
        patience: Duration,
        network: &Network,
        from: usize,
        to: usize,
    ) -> io::Result<TcpStream> {
        let target: SocketAddr = format!("{}:7", Network::address(to)).parse().unwrap();
        let stream =
            network.space(from).within(|| TcpStream::connect_timeout(&target, patience))??;
        stream.set_read_timeout(Some(patience))?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    fn echoes(stream: &mut TcpStream) -> bool {
        stream.write_all(b"x").is_ok() && stream.read_exact(&mut [0]).is_ok()
    }

    #[test]
    #[ignore = "needs --system"]
    fn partition_drops_packets_in_one_or_both_directions_until_healed() {
        let network = Network::new(3).unwrap();
        (0..3).for_each(|node| echo(&network, node));
        let mut standing = connect_within(LONG, &network, 0, 1).unwrap();
        assert!(echoes(&mut standing));
        standing.set_read_timeout(Some(PATIENCE)).unwrap();

        network.cut_one_way(1, 0).unwrap();
        // The request arrives, the answer is dropped, and no error is reported.
        assert!(!echoes(&mut standing));
        let refused = connect(&network, 0, 1).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::TimedOut);
        assert!(reaches(&network, 0, 2));

        network.heal().unwrap();
        standing.set_read_timeout(Some(LONG)).unwrap();
        assert!(standing.read_exact(&mut [0]).is_ok(), "TCP sends it again");
        assert!(reaches(&network, 0, 1));

        network.isolate(2).unwrap();
        assert!(connect(&network, 0, 2).is_err() && connect(&network, 2, 0).is_err());
        assert!(reaches(&network, 0, 1));
        network.heal().unwrap();
        assert!(reaches(&network, 2, 0));
    }

    #[test]
    #[ignore = "needs --system"]
    fn test_network_drops_a_share_of_packets_at_random() {
        let network = Network::new(2).unwrap();
        echo(&network, 1);
        network.lose(1, 99).unwrap();
        // One packet of a hundred arrives, at once or when it is sent again.
        assert!((0..5).any(|_| connect(&network, 0, 1).is_err()));
        network.heal().unwrap();
        network.lose(1, 20).unwrap();
        let mut got = 0;
        for _ in 0..40 {
            let mut stream = connect(&network, 0, 1);
            got += u32::from(stream.as_mut().is_ok_and(echoes));
        }
        assert!((5..=39).contains(&got), "{got} of 40 got through");
    }
}
