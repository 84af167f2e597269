//! DNS server with zones that a test defines, over UDP and TCP.
//!
//! It answers for every name, as a resolver does, and signs nothing.

mod wire;

use std::collections::{HashMap, HashSet};
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use socket2::SockRef;

use super::Listener;
use crate::client::wire_error;

/// Data of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Data {
    /// `A 192.0.2.1`
    A(Ipv4Addr),
    /// `AAAA 2001:db8::1`
    Aaaa(Ipv6Addr),
    /// `MX 10 mx.example`; the host may be `.`
    Mx(u16, String),
    /// `TXT v=spf1 -all`: the rest of the line
    Txt(String),
    /// `PTR mx.example`
    Ptr(String),
    /// `CNAME other.example`
    Cname(String),
}

#[derive(Default)]
struct Zone {
    /// Records by name, in lower case without the last dot.
    records: HashMap<String, Vec<Data>>,
    /// Names for which the server fails.
    failing: HashSet<String>,
    asked: usize,
}

/// A running DNS server.
pub struct Dns {
    zone: Arc<Mutex<Zone>>,
    udp: UdpSocket,
    answers: Option<JoinHandle<()>>,
    _tcp: Listener,
}

impl Dns {
    /// Starts a server at this address, in the network of the calling thread.
    pub fn start(address: SocketAddr) -> io::Result<Self> {
        let zone = Arc::new(Mutex::new(Zone::default()));
        let shared = Arc::clone(&zone);
        let tcp = Listener::start(address, None, move |stream, _| {
            // A client that closes the connection needs no more.
            let _ = serve_stream(stream, &shared);
        })?;
        let udp = UdpSocket::bind(tcp.address()?)?;
        let (socket, shared) = (udp.try_clone()?, Arc::clone(&zone));
        let answers = thread::spawn(move || serve_datagrams(&socket, &shared));
        Ok(Self { zone, udp, answers: Some(answers), _tcp: tcp })
    }

    /// Address of the server.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.udp.local_addr()
    }

    /// Adds records, one a line: `example.test MX 10 mx.example.test`.
    pub fn add(&self, lines: &str) -> io::Result<()> {
        for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (name, data) =
                parsed(line).ok_or_else(|| wire_error(format!("not a record: {line}")))?;
            let mut zone = locked(&self.zone);
            let here = zone.records.entry(name).or_default();
            if !here.contains(&data) {
                here.push(data);
            }
        }
        Ok(())
    }

    /// Address record of a name.
    pub fn address_of(&self, name: &str) -> Option<Ipv4Addr> {
        let zone = locked(&self.zone);
        zone.records.get(name)?.iter().find_map(|data| match data {
            Data::A(address) => Some(*address),
            _ => None,
        })
    }

    /// Turns failures (SERVFAIL) for a name on or off.
    pub fn fail(&self, name: &str, fails: bool) {
        let failing = &mut locked(&self.zone).failing;
        match fails {
            true => _ = failing.insert(name.to_lowercase()),
            false => _ = failing.remove(&name.to_lowercase()),
        }
    }

    /// Number of questions so far.
    pub fn asked(&self) -> usize {
        locked(&self.zone).asked
    }
}

impl Drop for Dns {
    fn drop(&mut self) {
        // Linux returns an error, as the socket is not connected, but wakes the thread that waits.
        let _ = SockRef::from(&self.udp).shutdown(Shutdown::Both);
        if let Some(answers) = self.answers.take() {
            let _ = answers.join();
        }
    }
}

fn locked(zone: &Mutex<Zone>) -> MutexGuard<'_, Zone> {
    // No panic can leave the zone half changed.
    zone.lock().unwrap_or_else(PoisonError::into_inner)
}

fn parsed(line: &str) -> Option<(String, Data)> {
    let (name, rest) = line.split_once(char::is_whitespace)?;
    let (kind, value) = rest.trim().split_once(char::is_whitespace)?;
    let value = value.trim();
    let host = |text: &str| text.trim_end_matches('.').to_lowercase();
    let data = match kind {
        "A" => Data::A(value.parse().ok()?),
        "AAAA" => Data::Aaaa(value.parse().ok()?),
        "MX" => {
            let (preference, exchange) = value.split_once(' ')?;
            Data::Mx(preference.parse().ok()?, host(exchange))
        }
        "TXT" => Data::Txt(value.to_owned()),
        "PTR" => Data::Ptr(host(value)),
        "CNAME" => Data::Cname(host(value)),
        _ => return None,
    };
    Some((host(name), data))
}

/// Name for the reverse lookup of an address (RFC 1035 §3.5, RFC 3596 §2.5).
pub fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(v4) => {
            let [a, b, c, d] = v4.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(v6) => {
            let digits = v6.octets().into_iter().rev();
            let digits = digits.map(|octet| format!("{:x}.{:x}.", octet & 15, octet >> 4));
            digits.collect::<String>() + "ip6.arpa"
        }
    }
}

fn serve_datagrams(socket: &UdpSocket, zone: &Mutex<Zone>) {
    let mut buffer = [0; 4_096];
    // `drop` ends the loop.
    while let Ok((length @ 1.., from)) = socket.recv_from(&mut buffer) {
        if let Some(answer) = wire::answer(&buffer[..length], &mut locked(zone), false) {
            // A client that is gone needs no answer.
            let _ = socket.send_to(&answer, from);
        }
    }
}

/// Answers questions over TCP, where each message follows its length (RFC 1035 §4.2.2).
fn serve_stream(mut stream: TcpStream, zone: &Mutex<Zone>) -> io::Result<()> {
    loop {
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut question = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut question)?;
        let answer = wire::answer(&question, &mut locked(zone), true);
        let answer = answer.ok_or_else(|| wire_error("not a question"))?;
        let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
        stream.write_all(&[&length.to_be_bytes(), &answer[..]].concat())?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reverse_name_maps_addresses_to_arpa_names() {
        let name = |address: &str| reverse_name(address.parse().unwrap());
        assert_eq!(name("192.0.2.1"), "1.2.0.192.in-addr.arpa");
        let long = name("2001:db8::1");
        assert!(
            long.starts_with("1.0.0.0.") && long.ends_with("8.b.d.0.1.0.0.2.ip6.arpa"),
            "{long}"
        );
    }

    #[test]
    fn dropped_dns_server_frees_its_port() {
        let dns = Dns::start("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = dns.address().unwrap();
        drop(dns);
        UdpSocket::bind(address).unwrap();
    }
}
