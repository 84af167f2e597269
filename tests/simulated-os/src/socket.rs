//! TCP, UDP and Unix stream sockets, as a program sees them. Buffers have no limit, so no write blocks.

use std::{
    collections::VecDeque,
    ffi::c_int,
    net::{Ipv4Addr, SocketAddrV4},
    path::PathBuf,
    time::Duration,
};

use libc::{
    EADDRINUSE, EAGAIN, ECONNREFUSED, EINPROGRESS, ENOENT, ENOTCONN, EPIPE, EPOLLERR, EPOLLHUP,
    EPOLLIN, EPOLLOUT, EPOLLRDHUP,
};

use crate::{
    Machine,
    descriptor::{Kind, ObjectId},
    kernel::{Call, Kernel, Outcome},
    network::{Outbox, Segment},
    scheduler::Condition,
};

/// Address of a socket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Address {
    Inet(SocketAddrV4),
    Unix(PathBuf),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
    Unix,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    New,
    Listening,
    Connecting,
    Established,
    /// Reset, refused or timed out.
    Failed,
}

pub(crate) struct Socket {
    pub machine: Machine,
    pub protocol: Protocol,
    pub state: State,
    pub local: Option<Address>,
    pub remote: Option<Address>,
    /// Other end of a connection.
    pub peer: Option<ObjectId>,
    pub is_nonblocking: bool,
    pub read_timeout: Option<Duration>,
    /// Pending error, as in `SO_ERROR`.
    pub error: Option<c_int>,
    pub received: VecDeque<u8>,
    pub datagrams: VecDeque<(Vec<u8>, Option<Address>)>,
    pub backlog: VecDeque<ObjectId>,
    pub outbox: Outbox,
    pub has_received_fin: bool,
    pub has_sent_fin: bool,
    /// True once no descriptor refers to it.
    pub is_closed: bool,
}

impl Socket {
    pub fn new(machine: Machine, protocol: Protocol) -> Socket {
        Socket {
            machine,
            protocol,
            state: State::New,
            local: None,
            remote: None,
            peer: None,
            is_nonblocking: false,
            read_timeout: None,
            error: None,
            received: VecDeque::new(),
            datagrams: VecDeque::new(),
            backlog: VecDeque::new(),
            outbox: Outbox::default(),
            has_received_fin: false,
            has_sent_fin: false,
            is_closed: false,
        }
    }

    pub fn readiness(&self) -> c_int {
        let when = |condition: bool, events: c_int| if condition { events } else { 0 };
        let has_input =
            !(self.received.is_empty() && self.datagrams.is_empty() && self.backlog.is_empty());
        when(has_input, EPOLLIN)
            | when(self.has_received_fin, EPOLLIN | EPOLLRDHUP)
            | when(self.state == State::Established || self.protocol == Protocol::Udp, EPOLLOUT)
            | when(self.state == State::Failed, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLHUP)
            | when(self.error.is_some(), EPOLLERR)
    }

    /// Address of the other end, until both ends have closed the connection.
    pub fn peer_address(&self) -> Outcome<Address> {
        let has_ended = self.has_received_fin && self.has_sent_fin && self.outbox.is_empty();
        let is_connected = self.state == State::Established && !has_ended;
        self.remote.clone().filter(|_| is_connected).ok_or(ENOTCONN)
    }

    fn read(&mut self, max: usize, peeks: bool) -> Outcome<(Vec<u8>, Option<Address>)> {
        if let Some((mut datagram, from)) = self.datagrams.pop_front() {
            datagram.truncate(max);
            return Ok((datagram, from));
        }
        let count = self.received.len().min(max);
        let data = self.received.make_contiguous()[..count].to_vec();
        if !peeks {
            self.received.drain(..count);
        }
        match self.error.take_if(|_| count == 0) {
            Some(error) => Err(error),
            None if count > 0 || self.has_received_fin || self.state == State::Failed => {
                Ok((data, None))
            }
            None => Err(EAGAIN),
        }
    }
}

impl Kernel {
    pub(crate) fn bind(&mut self, id: ObjectId, mut address: Address) -> Outcome<()> {
        let Socket { machine, protocol, .. } = *self.socket(id);
        if let Address::Inet(inet) = &mut address
            && inet.port() == 0
        {
            inet.set_port(self.network.ephemeral_port());
        }
        if !self.network.claim(machine, protocol, &address, id) {
            return Err(EADDRINUSE);
        }
        self.socket(id).local = Some(address);
        Ok(())
    }

    /// Gives a socket the local address from which it reaches `remote`.
    fn choose_source(&mut self, id: ObjectId, remote: &Address) -> Outcome<()> {
        let Address::Inet(remote) = remote else {
            return Ok(());
        };
        if self.socket(id).local.is_none() {
            self.bind(id, Address::Inet(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)))?;
        }
        let machine = self.socket(id).machine;
        let own = self.machines[machine.0].address;
        if let Some(Address::Inet(local)) = &mut self.socket(id).local
            && local.ip().is_unspecified()
        {
            local.set_ip(if remote.ip().is_loopback() { Ipv4Addr::LOCALHOST } else { own });
        }
        Ok(())
    }

    /// Sends to the other end, or a datagram to `to`.
    pub(crate) fn send(
        &mut self,
        id: ObjectId,
        data: Vec<u8>,
        to: Option<Address>,
    ) -> Outcome<usize> {
        let (len, socket) = (data.len(), self.socket(id));
        if socket.protocol == Protocol::Udp {
            let to = to.or(socket.remote.clone()).ok_or(ENOTCONN)?;
            self.choose_source(id, &to)?;
            self.enqueue(id, Segment::Datagram(data, to));
            return Ok(len);
        }
        match socket.state {
            State::Established if !socket.has_sent_fin => self.enqueue(id, Segment::Data(data)),
            State::Connecting => return Err(EAGAIN),
            State::New | State::Listening => return Err(ENOTCONN),
            State::Established | State::Failed => return Err(socket.error.take().unwrap_or(EPIPE)),
        }
        Ok(len)
    }

    pub(crate) fn shut_down_writing(&mut self, id: ObjectId) -> Outcome<()> {
        let socket = self.socket(id);
        if socket.state != State::Established {
            return Err(ENOTCONN);
        }
        if !std::mem::replace(&mut socket.has_sent_fin, true) {
            self.enqueue(id, Segment::Fin);
        }
        Ok(())
    }

    pub(crate) fn close_socket(&mut self, id: ObjectId) {
        self.network.release(id);
        let socket = self.socket(id);
        socket.is_closed = true;
        let (backlog, unread) = (std::mem::take(&mut socket.backlog), socket.received.len());
        match socket.state {
            _ if socket.protocol == Protocol::Udp => {}
            // RFC 2525 §2.17
            State::Established if unread > 0 => self.enqueue(id, Segment::Reset),
            State::Established => drop(self.shut_down_writing(id)),
            _ => socket.outbox = Outbox::default(),
        }
        for unaccepted in backlog {
            self.socket(unaccepted).is_closed = true;
            self.enqueue(unaccepted, Segment::Reset);
        }
    }

    /// Adds the other end of `client` to a listener's backlog.
    pub(crate) fn establish(&mut self, client: ObjectId, listener: ObjectId) -> ObjectId {
        let Socket { machine, protocol, .. } = *self.socket(listener);
        let socket = self.socket(client);
        let server = Socket {
            state: State::Established,
            local: socket.remote.clone(),
            remote: Some(socket.local.clone().unwrap_or(Address::Unix(PathBuf::new()))),
            peer: Some(client),
            ..Socket::new(machine, protocol)
        };
        let server = self.descriptors.add(Kind::Socket(Box::new(server)));
        self.socket(client).peer = Some(server);
        self.socket(listener).backlog.push_back(server);
        self.notify(listener);
        server
    }
}

impl Call {
    pub(crate) fn connect(&mut self, id: ObjectId, to: Address) -> Outcome<()> {
        self.choose_source(id, &to)?;
        let socket = self.socket(id);
        socket.remote = Some(to.clone());
        let Socket { machine, protocol, .. } = *socket;
        match &to {
            Address::Unix(path) if !path.exists() => return Err(ENOENT),
            Address::Unix(_) => {
                let listener = self.network.bound(machine, protocol, &to).ok_or(ECONNREFUSED)?;
                self.establish(id, listener);
            }
            Address::Inet(_) if protocol == Protocol::Udp => {}
            Address::Inet(_) => {
                socket.state = State::Connecting;
                self.enqueue(id, Segment::Syn);
                return self.retry(id, EINPROGRESS, None, |socket| match socket.state {
                    State::Connecting => Err(EAGAIN),
                    _ => socket.error.take().map_or(Ok(()), Err),
                });
            }
        }
        self.socket(id).state = State::Established;
        Ok(())
    }

    pub(crate) fn accept(&mut self, id: ObjectId) -> Outcome<ObjectId> {
        self.retry(id, EAGAIN, None, |socket| socket.backlog.pop_front().ok_or(EAGAIN))
    }

    /// Returns up to `max` bytes, and the sender of a datagram.
    pub(crate) fn receive(
        &mut self,
        id: ObjectId,
        max: usize,
        peeks: bool,
    ) -> Outcome<(Vec<u8>, Option<Address>)> {
        let deadline = self.socket(id).read_timeout.map(|timeout| self.now + timeout);
        self.retry(id, EAGAIN, deadline, |socket| socket.read(max, peeks))
    }

    /// Repeats `attempt` while it would block. Returns `would_block` if the socket must not.
    fn retry<T>(
        &mut self,
        id: ObjectId,
        would_block: c_int,
        deadline: Option<Duration>,
        mut attempt: impl FnMut(&mut Socket) -> Outcome<T>,
    ) -> Outcome<T> {
        loop {
            match attempt(self.socket(id)) {
                Err(EAGAIN) => {}
                outcome => return outcome,
            }
            if self.socket(id).is_nonblocking || !self.wait(&[Condition::Object(id)], deadline) {
                return Err(would_block);
            }
        }
    }
}
