//! Cost of one node, read from outside its process.

use std::fs;
use std::io;
use std::ops::{Add, Div, Sub};

use mailrook_tests::cluster::Member;
use mailrook_tests::harness::ProcessTree;

/// Interface of a node's namespace that leads to the other nodes. Clients use the loopback.
const INTERFACE: &str = "eth0";

/// Counters of a node, or their mean per second.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct NodeCost {
    /// Processor time, in ms.
    pub cpu_ms: f64,
    /// Bytes sent to other nodes and received from them.
    pub network_bytes: f64,
    /// Their packets.
    pub packets: f64,
    /// Bytes written to the disk.
    pub disk_bytes: f64,
}

impl NodeCost {
    /// Reads the counters of a running node.
    pub fn read(member: &Member) -> io::Result<Self> {
        let pid = member
            .pid()
            .ok_or_else(|| io::Error::other(format!("{} does not run", member.name())))?;
        let network = fs::read_to_string(format!("/proc/{pid}/net/dev"))?;
        let (network_bytes, packets) = interface_counters(&network)?;
        let disk = fs::read_to_string(format!("/proc/{pid}/io"))?;
        Ok(Self {
            cpu_ms: ProcessTree::new(vec![pid]).usage().cpu_ms as f64,
            network_bytes,
            packets,
            disk_bytes: written_bytes(&disk)?,
        })
    }

    fn combine(self, other: Self, with: impl Fn(f64, f64) -> f64) -> Self {
        Self {
            cpu_ms: with(self.cpu_ms, other.cpu_ms),
            network_bytes: with(self.network_bytes, other.network_bytes),
            packets: with(self.packets, other.packets),
            disk_bytes: with(self.disk_bytes, other.disk_bytes),
        }
    }
}

impl Sub for NodeCost {
    type Output = Self;

    fn sub(self, before: Self) -> Self {
        self.combine(before, |now, before| now - before)
    }
}

impl Add for NodeCost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, |one, other| one + other)
    }
}

impl Div<f64> for NodeCost {
    type Output = Self;

    fn div(self, by: f64) -> Self {
        self.combine(self, |value, _| value / by)
    }
}

/// Bytes and packets in both directions, from the text of `/proc/PID/net/dev`.
fn interface_counters(text: &str) -> io::Result<(f64, f64)> {
    let line = text.lines().find_map(|line| line.trim().strip_prefix(INTERFACE)?.strip_prefix(':'));
    let fields: Vec<f64> = line
        .unwrap_or_default()
        .split_whitespace()
        .filter_map(|field| field.parse().ok())
        .collect();
    // proc_pid_net(5): received bytes and packets come first, sent ones at the ninth place.
    match fields.as_slice() {
        [received, packets_in, _, _, _, _, _, _, sent, packets_out, ..] => {
            Ok((received + sent, packets_in + packets_out))
        }
        _ => Err(io::Error::other(format!("no {INTERFACE} in {text}"))),
    }
}

/// Bytes that were sent to the storage layer, from the text of `/proc/PID/io`.
fn written_bytes(text: &str) -> io::Result<f64> {
    text.lines()
        .find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok())
        .ok_or_else(|| io::Error::other(format!("no write_bytes in {text}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interface_counters_sum_received_and_transmitted_traffic() {
        let dev = "Inter-|   Receive                 |  Transmit\n \
                   face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs\n    \
                   lo:     999      99    0    0    0     0          0         0      999      99    0\n  \
                   eth0:    1000      10    0    0    0     0          0         0      200       3    0\n";
        assert_eq!(interface_counters(dev).unwrap(), (1200.0, 13.0));
        assert!(interface_counters("lo: 1 2").is_err());
        let io = "rchar: 5\nwchar: 6\nwrite_bytes: 4096\ncancelled_write_bytes: 7\n";
        assert_eq!(written_bytes(io).unwrap(), 4096.0);
        assert!(written_bytes("").is_err());
    }
}
