//! Carries segments between sockets, in order, with delays and partitions.

use std::{
    collections::{BTreeMap, VecDeque},
    ffi::c_int,
    net::{Ipv4Addr, SocketAddrV4},
    ops::Range,
    time::Duration,
};

use libc::{ECONNREFUSED, ECONNRESET, ETIMEDOUT};

use crate::{
    Machine,
    descriptor::ObjectId,
    kernel::{Call, Kernel},
    scheduler::Alarm,
    socket::{Address, Protocol, Socket, State},
};

/// One-way delay of a healthy link.
const LATENCY: Range<Duration> = Duration::from_micros(100)..Duration::from_micros(900);

/// Bounds of the retransmission timeout. It doubles, as in RFC 6298 §5.
const RETRANSMISSION: Range<Duration> = Duration::from_millis(200)..Duration::from_secs(8);

/// Time for which a segment is retransmitted, unless `TCP_USER_TIMEOUT` is set.
const USER_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) enum Segment {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset,
    Datagram(Vec<u8>, Address),
}

/// Segments that have not arrived, with the time at which each would on an uncut link.
#[derive(Default)]
pub(crate) struct Outbox {
    segments: VecDeque<(Duration, Segment)>,
    pub user_timeout: Option<Duration>,
}

impl Outbox {
    pub fn is_empty(&self) -> bool {
        self.segments.is_empty()
    }
}

#[derive(Clone, Copy, Default)]
struct Link {
    is_cut: bool,
    delay: Duration,
}

/// Links, and the addresses in use.
#[derive(Default)]
pub(crate) struct Network {
    links: BTreeMap<(Machine, Machine), Link>,
    /// Sockets by port or path. A port is in use on all addresses of its machine.
    bound: BTreeMap<(Machine, Protocol, Address), ObjectId>,
    ports_used: u16,
}

fn without_ip(address: &Address) -> Address {
    match address {
        Address::Inet(inet) => Address::Inet(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, inet.port())),
        Address::Unix(_) => address.clone(),
    }
}

impl Network {
    pub fn ephemeral_port(&mut self) -> u16 {
        self.ports_used = (self.ports_used + 1) % 32_768;
        32_768 + self.ports_used
    }

    pub fn bound(&self, machine: Machine, protocol: Protocol, at: &Address) -> Option<ObjectId> {
        self.bound.get(&(machine, protocol, without_ip(at))).copied()
    }

    /// Returns false if the address is in use.
    pub fn claim(
        &mut self,
        machine: Machine,
        protocol: Protocol,
        at: &Address,
        id: ObjectId,
    ) -> bool {
        *self.bound.entry((machine, protocol, without_ip(at))).or_insert(id) == id
    }

    pub fn release(&mut self, id: ObjectId) {
        self.bound.retain(|_, bound| *bound != id);
    }
}

impl Machine {
    /// Drops all that this machine sends to another, or ends that.
    pub fn set_cut(self, to: Machine, is_cut: bool) {
        Call::of_simulation().network.links.entry((self, to)).or_default().is_cut = is_cut;
    }

    /// Sets the extra delay of all that this machine sends to another.
    pub fn set_delay(self, to: Machine, delay: Duration) {
        Call::of_simulation().network.links.entry((self, to)).or_default().delay = delay;
    }
}

impl Kernel {
    pub(crate) fn enqueue(&mut self, id: ObjectId, segment: Segment) {
        let delay = self.route(id, &segment).map_or(Duration::ZERO, |(_, link)| link.delay);
        let arrival = self.now + delay + self.chance.duration(LATENCY);
        let segments = &mut self.socket(id).outbox.segments;
        segments.push_back((arrival, segment));
        if segments.len() == 1 {
            self.scheduler.set_timer(arrival, Alarm::Transmit(id));
        }
    }

    /// Returns the machine for which a segment is meant, if it is switched on.
    fn route(&mut self, id: ObjectId, segment: &Segment) -> Option<(Machine, Link)> {
        let socket = self.socket(id);
        let (from, remote) = match segment {
            Segment::Datagram(_, to) => (socket.machine, to.clone()),
            _ => (socket.machine, socket.remote.clone()?),
        };
        let to = match remote {
            Address::Inet(to) if !to.ip().is_loopback() => {
                Machine(self.machines.iter().position(|it| it.is_on && it.address == *to.ip())?)
            }
            _ => from,
        };
        Some((to, self.network.links.get(&(from, to)).copied().unwrap_or_default()))
    }

    /// Delivers the segments of a socket that are due, and sets the timer for the rest.
    pub(crate) fn transmit(&mut self, id: ObjectId) {
        while let Some((arrival, segment)) = self.socket(id).outbox.segments.pop_front() {
            let route = self.route(id, &segment).filter(|(_, link)| !link.is_cut);
            let (now, outbox) = (self.now, &mut self.socket(id).outbox);
            let next = match (now.checked_sub(arrival), route) {
                (None, _) => arrival,
                (Some(_), Some((to, _))) => {
                    self.deliver(id, to, segment);
                    continue;
                }
                (Some(_), None) if matches!(segment, Segment::Datagram(..)) => continue,
                (Some(late), None) if late >= outbox.user_timeout.unwrap_or(USER_TIMEOUT) => {
                    return self.fail(id, ETIMEDOUT);
                }
                (Some(late), None) => now + late.clamp(RETRANSMISSION.start, RETRANSMISSION.end),
            };
            outbox.segments.push_front((arrival, segment));
            self.scheduler.set_timer(next, Alarm::Transmit(id));
            return;
        }
    }

    fn deliver(&mut self, id: ObjectId, machine: Machine, segment: Segment) {
        let socket = self.socket(id);
        let (local, remote, peer) = (socket.local.clone(), socket.remote.clone(), socket.peer);
        match segment {
            Segment::Datagram(data, to) => {
                if let Some(receiver) = self.network.bound(machine, Protocol::Udp, &to) {
                    self.socket(receiver).datagrams.push_back((data, local));
                    self.notify(receiver);
                }
            }
            Segment::Syn => {
                let bound = remote.and_then(|to| self.network.bound(machine, Protocol::Tcp, &to));
                match bound.filter(|it| self.socket(*it).state == State::Listening) {
                    Some(listener) => {
                        let server = self.establish(id, listener);
                        self.enqueue(server, Segment::SynAck);
                    }
                    None => self.fail(id, ECONNREFUSED),
                }
            }
            segment => self.deliver_on_connection(peer.expect("the SYN has arrived"), segment),
        }
    }

    fn deliver_on_connection(&mut self, to: ObjectId, segment: Segment) {
        let receiver = self.socket(to);
        let is_gone = receiver.is_closed || receiver.state == State::Failed;
        match segment {
            Segment::Reset => return self.fail(to, ECONNRESET),
            Segment::Fin if receiver.state != State::Failed => receiver.has_received_fin = true,
            // The reset follows what the closed socket has yet to send.
            _ if is_gone => return self.enqueue(to, Segment::Reset),
            Segment::Data(data) => receiver.received.extend(data),
            _ => receiver.state = State::Established,
        }
        self.notify(to);
    }

    fn fail(&mut self, id: ObjectId, error: c_int) {
        let socket = self.socket(id);
        if socket.state != State::Failed {
            (socket.state, socket.error) = (State::Failed, Some(error));
        }
        socket.outbox.segments.clear();
        self.notify(id);
    }

    /// Drops the connections of a machine, without a word to their other ends.
    pub(crate) fn forget_connections(&mut self, machine: Machine) {
        let forget = |socket: &mut Socket| {
            socket.state = State::Failed;
            socket.outbox.segments.clear();
        };
        self.descriptors.sockets().filter(|socket| socket.machine == machine).for_each(forget);
    }
}
