//! Latency between nodes. A relay in each node's namespace delays what the other nodes exchange with it, so the kernel
//! needs no `netem`.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use super::member::NODE_PORT;
use super::{Cluster, Network};

/// Port of the relay, to which a node's firewall redirects the other nodes.
const RELAY_PORT: u16 = 7399;
/// Bytes of one read.
const PIECE_BYTES: usize = 64 << 10;
/// Pieces on their way in one direction: up to 64 MB.
const PIECES_MAX: usize = 1024;

impl Cluster {
    /// Puts this round-trip time between all nodes, for good. It restarts them, so that they connect anew.
    pub fn add_latency(&mut self, round_trip: Duration) -> io::Result<()> {
        let rules = format!(
            "add table ip latency\n\
             add chain ip latency arrives {{ type nat hook prerouting priority -100; }}\n\
             add rule ip latency arrives iifname eth0 tcp dport {NODE_PORT} redirect to :{RELAY_PORT}\n"
        );
        for number in self.numbers() {
            self.stop(number)?;
        }
        for (number, space) in self.numbers().into_iter().zip(self.spaces()) {
            let address = Network::address(number);
            // The relay's thread is born in the node's network, and ends with the process.
            space.within(|| -> io::Result<()> {
                let listener = TcpListener::bind((address.as_str(), RELAY_PORT))?;
                thread::spawn(move || relay(&listener, &address, round_trip / 2));
                Ok(())
            })??;
            space.run(&["nft", "--", &rules])?;
        }
        for number in self.numbers() {
            self.start_node(number)?;
        }
        for number in self.numbers() {
            self.wait_until_ready(number)?;
        }
        self.wait_until_whole()
    }
}

/// Returns a loopback port that relays one connection to `port`, with this round-trip time.
pub fn delayed_port(port: u16, round_trip: Duration) -> io::Result<u16> {
    let server = TcpStream::connect(("127.0.0.1", port))?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let relay_port = listener.local_addr()?.port();
    thread::spawn(move || {
        let (client, _) = listener.accept()?;
        forward(client.try_clone()?, server.try_clone()?, round_trip / 2)?;
        forward(server, client, round_trip / 2)
    });
    Ok(relay_port)
}

fn relay(listener: &TcpListener, address: &str, delay: Duration) {
    for caller in listener.incoming().flatten() {
        // The caller of a node that is down finds its connection closed, and dials again.
        let _ = TcpStream::connect((address, NODE_PORT)).and_then(|node| {
            forward(caller.try_clone()?, node.try_clone()?, delay)?;
            forward(node, caller, delay)
        });
    }
}

/// Starts to copy one direction of a connection.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, pieces) = mpsc::sync_channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    thread::spawn(move || {
        let mut buffer = vec![0; PIECE_BYTES];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            let due = Instant::now() + delay;
            if sender.send((due, buffer[..len].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, piece) in pieces {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&piece).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
    Ok(())
}
