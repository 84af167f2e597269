//! Messages: their delays and their delivery.

use bytes::Bytes;
use futures::FutureExt;
use mailrook_transport::{NodeCallError, NodeRequestError, TrafficClass};
use mailrook_types::NodeId;

use super::{Inner, Packet, Present, SimNet, What, pair};

impl Inner {
    /// Returns a number that nothing else has.
    pub(super) fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    /// Delay of a message: mostly short, and rarely long.
    fn delay_ms(&mut self) -> u64 {
        let more = match self.chance.range(0, 100) {
            0 => self.chance.range(20, 150),
            1..10 => self.chance.range(2, 20),
            _ => self.chance.range(0, 3),
        };
        self.latency_min_ms + more
    }

    /// Sends a message, which arrives unless its connection breaks before.
    pub(super) fn send(&mut self, from: NodeId, to: NodeId, what: What) {
        let delay = self.delay_ms() + self.added_round_trip_ms(from, to) / 2;
        self.send_after(from, to, what, delay);
    }

    pub(super) fn send_after(&mut self, from: NodeId, to: NodeId, what: What, delay_ms: u64) {
        if self.refused.contains(&pair(from, to)) {
            return;
        }
        let mut at = self.now_ms + delay_ms;
        if let What::Open(stream, ..)
        | What::Item(stream, _)
        | What::End(stream)
        | What::Stop(stream) = &what
            && let Some(stream) = self.streams.get_mut(stream)
        {
            at = stream.in_order(from, at);
        }
        let connection = self.connections.get(&pair(from, to));
        let packet = Packet { from, to, connection: connection.copied().unwrap_or(0), what };
        let number = self.number();
        self.queue.insert((at, number), packet);
    }

    /// Takes the messages that have arrived by now on connections that still exist.
    fn due(&mut self) -> Vec<Packet> {
        let mut arrived = Vec::new();
        while let Some(first) = self.queue.first_entry()
            && first.key().0 <= self.now_ms
        {
            let packet = first.remove();
            let connection = self.connections.get(&pair(packet.from, packet.to));
            let is_notice = matches!(packet.what, What::Notice(_));
            if packet.connection != connection.copied().unwrap_or(0) && !is_notice {
                continue;
            }
            if !is_notice && self.is_cut(packet.from, packet.to) {
                self.held.push(packet);
            } else {
                self.note(&packet);
                arrived.push(packet);
            }
        }
        arrived
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.is_severed(from, to) || self.paused.contains(&to)
    }

    /// Adds a message to the trace.
    fn note(&mut self, packet: &Packet) {
        let (kind, number, bytes): (u8, u64, &[u8]) = match &packet.what {
            What::Request(call, _, bytes) => (0, *call, bytes),
            What::Reply(call, Ok(bytes)) => (1, *call, bytes),
            What::Reply(
                call,
                Err(
                    NodeRequestError::Invalid(cause)
                    | NodeRequestError::Refused(cause)
                    | NodeRequestError::Unavailable(cause),
                ),
            ) => (2, *call, cause.as_bytes()),
            What::Open(stream, _, bytes) => (3, *stream, bytes),
            What::Item(stream, bytes) => (4, *stream, bytes),
            What::End(stream) => (5, *stream, &[]),
            What::Stop(stream) => (6, *stream, &[]),
            What::Notice(_) => (7, 0, &[]),
            What::Ping(number, introduction, _) => (8, *number, introduction),
        };
        for number in [self.now_ms, packet.from.0, packet.to.0, u64::from(kind), number] {
            self.trace.update(&number.to_le_bytes());
        }
        self.trace.update(bytes);
        if !matches!(packet.what, What::Notice(_) | What::Ping(..)) {
            self.traffic.messages += 1;
            self.traffic.bytes += bytes.len() as u64;
        }
        tracing::trace!(at_ms = self.now_ms, from = %packet.from, to = %packet.to, kind, number, digest = %blake3::hash(bytes), "arrives");
        self.arrived += 1;
    }

    /// Sends held messages again, in their order.
    pub(super) fn release(&mut self) {
        for packet in std::mem::take(&mut self.held) {
            if self.is_cut(packet.from, packet.to) {
                self.held.push(packet);
                continue;
            }
            let number = self.number();
            let at = self.now_ms + self.latency_min_ms;
            self.queue.insert((at, number), packet);
        }
    }
}

impl SimNet {
    /// Advances to `now_ms` and delivers everything that arrives until then. Returns the reasons for which members of
    /// one cluster rejected each other.
    pub fn deliver_until(&self, now_ms: u64) -> Vec<String> {
        let due = {
            let mut inner = self.inner.lock();
            inner.now_ms = now_ms;
            inner.update_relays();
            inner.look_at_links();
            inner.ping();
            inner.due()
        };
        let refused = due.into_iter().filter_map(|packet| self.deliver(packet));
        refused.collect()
    }

    fn deliver(&self, packet: Packet) -> Option<String> {
        let Packet { from, to, what, .. } = packet;
        match what {
            What::Request(call, class, request) => self.ask(from, to, call, class, request),
            What::Reply(call, answer) => self.answer(call, answer),
            What::Open(stream, class, request) => self.opened(stream, (from, to), class, request),
            What::Item(stream, item) => self.item(stream, to, item),
            What::End(stream) => self.ended(stream, to),
            What::Stop(stream) => self.stopped(stream, to),
            What::Notice(link) => self.inner.lock().notice(to, from, link),
            What::Ping(number, introduction, start) => {
                return self.hear((from, to), number, (start, introduction));
            }
        }
        None
    }

    fn hear(
        &self,
        (from, to): (NodeId, NodeId),
        number: u64,
        (start, introduction): (Bytes, Bytes),
    ) -> Option<String> {
        let mut inner = self.inner.lock();
        // Pings share a connection, which keeps their order: an overtaken one counts as lost.
        let last = inner.pinged.entry((from, to)).or_default();
        if number < *last {
            return None;
        }
        *last = number;
        drop(inner);
        self.judge((from, to), start, introduction)
    }

    /// Has a node check another one's introduction. A rejected node is told the reason, and gets no messages any more.
    pub(super) fn judge(
        &self,
        (from, to): (NodeId, NodeId),
        start: Bytes,
        introduction: Bytes,
    ) -> Option<String> {
        let mut inner = self.inner.lock();
        let present = |id: &NodeId| {
            let present = inner.nodes.get(id)?;
            Some((present.introduce.clone()?, present.handle.clone()))
        };
        let ((speaks, own), (hears, handle)) = (present(&from)?, present(&to)?);
        drop(inner);
        let refused = {
            // The receiver's clock counts.
            let _host = handle.enter();
            // In a simulation no check waits for the disk.
            let admitted = hears.check_hello(from, start, introduction).now_or_never();
            admitted?.err()?
        };
        inner = self.inner.lock();
        inner.refused.insert(pair(from, to));
        drop(inner);
        let _host = own.enter();
        speaks.on_rejected(to, &refused);
        Some(format!("{to} refuses {from}: {refused}"))
    }

    /// Has the node's handler answer, in a task of that node.
    fn ask(&self, from: NodeId, to: NodeId, call: u64, class: TrafficClass, request: Bytes) {
        let inner = self.inner.lock();
        let Some(Present { handlers, handle, .. }) = inner.nodes.get(&to) else {
            return;
        };
        let (handler, net) = (handlers.for_class(class).clone(), self.clone());
        handle.spawn(async move {
            let answer = handler.handle_request(from, request).await;
            let mut inner = net.inner.lock();
            inner.send(to, from, What::Reply(call, answer));
        });
    }

    fn answer(&self, call: u64, answer: Result<Bytes, NodeRequestError>) {
        let Some(waiting) = self.inner.lock().calls.remove(&call) else {
            return;
        };
        let to = waiting.to;
        // The caller may have given up.
        let _ = waiting
            .told
            .send(answer.map_err(|error| NodeCallError::Refused { to, cause: error.to_string() }));
    }
}
