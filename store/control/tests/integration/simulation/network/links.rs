//! Links: nodes that start, stop and pause, cut connections, and their detection by other nodes.

use std::sync::Arc;

use mailrook_transport::{HandshakePolicy, LinkState, RequestHandlers};
use mailrook_types::NodeId;
use tokio::runtime::Handle;

use super::{Inner, Present, SimNet, What, pair};

/// Silence after which a link counts as lost; three pings, as in the real network.
const SILENT_AFTER_MS: u64 = 1500;

/// Interval between pings, as in the real network.
const PING_EVERY_MS: u64 = 500;

impl SimNet {
    /// Starts a node, whose `handlers` answer in tasks of `handle`.
    pub fn start(
        &self,
        node: NodeId,
        handlers: RequestHandlers,
        introduce: Option<Arc<dyn HandshakePolicy>>,
        handle: Handle,
    ) -> Vec<String> {
        let mut inner = self.inner.lock();
        let mut others: Vec<NodeId> = inner.nodes.keys().copied().collect();
        others.retain(|other| *other != node);
        let present = Present { handlers, introduce, handle };
        inner.nodes.insert(node, present);
        drop(inner);
        let refusals = self.greet(node, &others);
        let mut inner = self.inner.lock();
        for other in others {
            if inner.refused.contains(&pair(node, other)) {
                continue;
            }
            inner.connect(node, other);
            inner.introduce(node, other);
            inner.introduce(other, node);
            inner.send(node, other, What::Notice(LinkState::Up));
            inner.notice(node, other, LinkState::Up);
        }
        refusals
    }

    /// Exchanges hellos between a starting node and the others, before anything else is sent.
    fn greet(&self, node: NodeId, others: &[NodeId]) -> Vec<String> {
        let pairs = others.iter().flat_map(|other| [(node, *other), (*other, node)]);
        let judged = pairs.filter_map(|(from, to)| {
            let (introduction, start) = self.inner.lock().introduction_of(from, to)?;
            self.judge((from, to), start, introduction)
        });
        judged.collect()
    }

    /// Stops a node: its connections close, which the others notice soon.
    pub fn stop(&self, node: NodeId) {
        let mut inner = self.inner.lock();
        if inner.nodes.remove(&node).is_none() {
            return;
        }
        inner.paused.remove(&node);
        let concerns = |(one, other): &(NodeId, NodeId)| *one == node || *other == node;
        inner.refused.retain(|pair| !concerns(pair));
        let others: Vec<NodeId> = inner.nodes.keys().copied().collect();
        for other in others {
            inner.connect(node, other);
            inner.links.remove(&(node, other));
            // A cut connection hides the end, too.
            if !inner.is_severed(node, other) {
                inner.send(node, other, What::Notice(LinkState::Refused));
            }
        }
    }

    /// Drops everything from `from` to `to`, without notice.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.inner.lock().cut.insert((from, to));
    }

    /// Restores all connections.
    pub fn heal(&self) {
        let mut inner = self.inner.lock();
        let cut = std::mem::take(&mut inner.cut);
        for (from, to) in cut {
            // TCP continues, unless one side has given up, or returns from a relay.
            if inner.relays.remove(&pair(from, to)).is_some() || inner.chance.percent(50) {
                inner.reconnect(from, to);
            }
        }
        inner.release();
    }

    /// Pauses a node, or lets it continue.
    pub fn set_paused(&self, node: NodeId, paused: bool) {
        let mut inner = self.inner.lock();
        if paused {
            inner.paused.insert(node);
        } else {
            inner.paused.remove(&node);
            inner.release();
        }
    }

    /// Breaks the connection between two nodes, which reconnect.
    pub fn break_connection(&self, one: NodeId, other: NodeId) {
        self.inner.lock().reconnect(one, other);
    }
}

impl Inner {
    /// Makes a new connection; messages under way on the earlier one are lost.
    pub(super) fn connect(&mut self, one: NodeId, other: NodeId) {
        *self.connections.entry(pair(one, other)).or_insert(0) += 1;
        let concerns = |a: NodeId, b: NodeId| pair(a, b) == pair(one, other);
        self.calls.retain(|_, call| !concerns(call.from, call.to));
        self.streams.retain(|_, stream| {
            let broken = concerns(stream.opener, stream.server);
            if broken {
                stream.break_off();
            }
            !broken
        });
        self.held.retain(|packet| !concerns(packet.from, packet.to));
    }

    fn reconnect(&mut self, one: NodeId, other: NodeId) {
        self.connect(one, other);
        for (node, of) in [(one, other), (other, one)] {
            if self.nodes.contains_key(&node) && self.nodes.contains_key(&of) {
                self.notice(node, of, LinkState::Down);
                self.send(of, node, What::Notice(LinkState::Up));
            }
        }
    }

    /// Sends a ping from each node to all others from time to time.
    pub(super) fn ping(&mut self) {
        if self.now_ms < self.next_ping_ms {
            return;
        }
        self.next_ping_ms = self.now_ms + PING_EVERY_MS;
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node in &nodes {
            if self.paused.contains(node) {
                continue;
            }
            for other in nodes.iter().filter(|other| *other != node) {
                self.introduce(*node, *other);
            }
        }
    }

    fn introduce(&mut self, node: NodeId, to: NodeId) {
        let hears = self.nodes.get(&to).is_some_and(|to| to.introduce.is_some());
        if hears && let Some((introduction, start)) = self.introduction_of(node, to) {
            let number = self.number();
            self.send(node, to, What::Ping(number, introduction, start));
        }
    }

    /// Introduction and start info of a node.
    fn introduction_of(&self, node: NodeId, to: NodeId) -> Option<(bytes::Bytes, bytes::Bytes)> {
        let present = self.nodes.get(&node)?;
        let policy = present.introduce.as_ref()?;
        // The sender's monotonic clock counts.
        let _host = present.handle.enter();
        Some((policy.introduction(), policy.start_info(to)))
    }

    /// Sets the state of the link to `of`, as `node` sees it.
    pub(super) fn notice(&mut self, node: NodeId, of: NodeId, link: LinkState) {
        // The observation may be outdated.
        let runs = self.nodes.contains_key(&of);
        if !self.nodes.contains_key(&node) && node != of {
            self.links.remove(&(node, of));
            return;
        }
        if runs != (link != LinkState::Refused) {
            return;
        }
        if self.links.insert((node, of), link) != Some(link)
            && let Some(events) = self.events.get(&node)
        {
            // Fails if nobody listens.
            let _ = events.send((of, link));
        }
    }

    /// Marks links as silent after a while without messages, and as up once they carry some again.
    pub(super) fn look_at_links(&mut self) {
        if self.cut.is_empty() && self.paused.is_empty() && self.blocked.is_empty() {
            return;
        }
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        for node in &nodes {
            for of in nodes.iter().filter(|of| *of != node) {
                self.look_at_link(*node, *of);
            }
        }
    }

    fn look_at_link(&mut self, node: NodeId, of: NodeId) {
        // A lost ping gets no answer.
        let cut = self.is_severed(node, of) || self.is_severed(of, node);
        let key = (node, of);
        if !cut && !self.paused.contains(&of) {
            if self.blocked.remove(&key).is_some() {
                self.send(of, node, What::Notice(LinkState::Up));
            }
            return;
        }
        // A paused node notices nothing.
        if self.paused.contains(&node) {
            return;
        }
        let now_ms = self.now_ms;
        let since = *self.blocked.entry(key).or_insert(now_ms);
        if now_ms >= since + SILENT_AFTER_MS && self.links.get(&key) == Some(&LinkState::Up) {
            self.notice(node, of, LinkState::Silent);
        }
    }
}
