//! Maintains the connections to a peer, with one task per traffic class.
//!
//! The [`TrafficClass::Consensus`] connection is always kept open, and determines the link state.
//! Connections for other classes are opened on demand.
//!
//! The consensus connection is pinged; in large clusters, less often while nothing polls the link
//! state. If no data arrives for a while, the link is marked silent. The peer may only be paused,
//! so the connection is kept while a new one is dialed in parallel: TCP's retransmission backoff
//! can delay recovery by as long as the network outage lasted. Whichever connection delivers data
//! first is used.
//!
//! A new consensus connection may go through a [`relay`], in which case the other classes use the
//! same relay. The direct path is then probed, and used again once it has been stable for a while.

use std::{sync::Arc, time::Duration};

use futures::future::Either;
use mailrook_pacing::Backoff;
use mailrook_supervisor::supervise;
use mailrook_types::NodeId;
use rand::RngExt;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    ConnectError,
    connection::NodeConnection,
    dial::{SecureStream, connect_directly, start_connection},
    peer::{ClusterPeer, ConnectionState},
    relay,
    tls_network::NetworkState,
};
use crate::{LinkState, NodeName, TrafficClass};

/// Interval between pings.
const PING_INTERVAL: Duration = Duration::from_millis(500);

/// Number of unanswered pings after which a link is marked silent: 1.5 seconds.
const UNANSWERED_PINGS_MAX: u32 = 3;

/// Total ping rate across all peers whose link state is not being polled. Up to 32 peers can each
/// be pinged every [`PING_INTERVAL`].
const PINGS_PER_SECOND: u32 = 64;

/// If a ping is sent this much later than scheduled, the local process was paused, so the lack of a
/// response says nothing about the peer.
const LATE_PING: Duration = Duration::from_millis(250);

/// Time after which callers treat a pending dial as failed, and may try another node.
const DIAL_REPORT_DELAY: Duration = Duration::from_millis(250);

/// Delay between reconnect attempts while the peer is unresponsive.
const SILENT_RETRY_DELAY: Duration = Duration::from_millis(200);

/// Interval between probes of the direct path while the connections are relayed.
const DIRECT_PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Consecutive successful probes needed to switch back to the direct path, so that a flapping link
/// stays relayed.
const DIRECT_PROBES_MIN: u32 = 3;

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// A connection that lasted at least this long is considered stable, and is redialed without
/// backoff.
const STABLE_CONNECTION_MIN: Duration = Duration::from_secs(1);

/// Reconnect backoff: no delay at first, then increasing.
#[derive(Default)]
struct ReconnectDelay {
    /// `None` until the first attempt has ended.
    backoff: Option<Backoff>,
}

impl ReconnectDelay {
    fn next(&mut self) -> Duration {
        let Some(backoff) = &mut self.backoff else {
            self.backoff = Some(Backoff::new(BACKOFF_MIN, BACKOFF_MAX));
            return Duration::ZERO;
        };
        let delay = backoff.next_delay();
        // Add jitter, so that peers do not all reconnect to a restarted node at once.
        delay.mul_f64(rand::rng().random_range(0.5..=1.0))
    }

    fn record_end(&mut self, connected_at: Instant) {
        if connected_at.elapsed() >= STABLE_CONNECTION_MIN {
            *self = ReconnectDelay::default();
        }
    }
}

/// Returns the ping interval for one peer, given the total number of peers.
fn ping_interval(peers: usize, is_watched: bool) -> Duration {
    if is_watched {
        return PING_INTERVAL;
    }
    let peers = u32::try_from(peers).unwrap_or(u32::MAX);
    (Duration::from_secs(peers.into()) / PINGS_PER_SECOND).max(PING_INTERVAL)
}

/// Returns the time of the next ping, at most `interval` from now. Frequent pings are aligned
/// across peers, so that the process wakes once for all of them. Infrequent pings stay spread out,
/// to avoid bursts in a large cluster.
fn next_ping_time(origin: Instant, interval: Duration) -> Instant {
    let due = Instant::now() + interval;
    if interval > PING_INTERVAL {
        return due;
    }
    let excess = (due - origin).as_nanos() % PING_INTERVAL.as_nanos();
    // Less than one interval, which fits.
    due - Duration::from_nanos(excess as u64)
}

/// Manages the connection of one class until the peer is removed or the network is shut down.
pub(crate) async fn maintain_connection(
    shared: Arc<NetworkState>,
    peer: Arc<ClusterPeer>,
    class: TrafficClass,
) {
    let manager = ConnectionManager { shared: &shared, peer: &peer, class };
    let connecting = supervise("cluster-connection", || async {
        match class {
            TrafficClass::Consensus => manager.stay_connected().await,
            TrafficClass::Store | TrafficClass::Control | TrafficClass::Bulk => {
                manager.connect_on_demand().await
            }
        }
    });
    tokio::select! {
        () = connecting => {}
        () = peer.wait_removed() => {}
        () = shared.wait_stopped() => peer.remove(crate::NODE_STOPPING),
    }
    // This also closes any connection that was still being established when the others were closed.
    peer.close_all("the peer was removed");
}

struct ConnectionManager<'a> {
    shared: &'a NetworkState,
    peer: &'a ClusterPeer,
    class: TrafficClass,
}

/// Outcome of waiting on an unresponsive connection.
enum SilenceOutcome {
    Heard,
    Replaced(Arc<NodeConnection>),
    Broken,
}

impl ConnectionManager<'_> {
    async fn connect_on_demand(&self) {
        let slot = self.peer.slot(self.class);
        let mut backoff = ReconnectDelay::default();
        loop {
            slot.wanted.notified().await;
            let relay = self.peer.relay();
            let dialled = tokio::select! {
                dialled = self.dial(relay) => dialled,
                () = self.peer.wait_for_other_route(relay) => {
                    slot.wanted.notify_one();
                    continue;
                }
            };
            let connected_at = match dialled {
                Ok(connection) => {
                    let connected_at = Instant::now();
                    slot.state.send_replace(ConnectionState::Up(Arc::clone(&connection)));
                    self.shared.check_trust(&connection);
                    tokio::select! {
                        _ = connection.wait_closed() => {}
                        // TCP would take ten seconds to give up on a dead route.
                        () = self.peer.wait_for_other_route(relay) => connection.close("the route has changed"),
                    }
                    connected_at
                }
                Err(error) => {
                    self.peer.log_connect_error(self.class, &error.to_string());
                    slot.state.send_replace(ConnectionState::Failed(error.to_string().into()));
                    Instant::now()
                }
            };
            backoff.record_end(connected_at);
            let delay = backoff.next();
            if matches!(*slot.state.borrow(), ConnectionState::Failed(_)) {
                self.wait_to_retry(delay.max(BACKOFF_MIN)).await;
                slot.state.send_replace(ConnectionState::Waiting);
            } else {
                slot.state.send_replace(ConnectionState::Waiting);
                self.wait_to_retry(delay).await;
            }
        }
    }

    async fn stay_connected(&self) {
        let mut backoff = ReconnectDelay::default();
        // The first attempt is direct only: a refused connection triggers failover, which must not
        // wait for relays.
        let mut tries_relays = false;
        loop {
            let dialled = self.dial_reporting_delay(tries_relays).await;
            tries_relays = dialled.is_err();
            match dialled {
                Ok(connection) => {
                    let connected_at = Instant::now();
                    let cause = self.monitor_connection(connection).await;
                    tracing::debug!(peer = %NodeName(self.peer.node), %cause, "connection lost");
                    backoff.record_end(connected_at);
                    let delay = backoff.next();
                    if !delay.is_zero() {
                        self.set_failed(&cause, LinkState::Down);
                        self.wait_to_retry(delay).await;
                    }
                }
                Err(error) => {
                    self.peer.log_connect_error(self.class, &error.to_string());
                    let link = if matches!(error, ConnectError::Refused(_)) {
                        LinkState::Refused
                    } else {
                        LinkState::Down
                    };
                    self.set_failed(&error.to_string(), link);
                    self.wait_to_retry(backoff.next().max(BACKOFF_MIN)).await;
                }
            }
        }
    }

    /// Dials through the given relay, or directly if there is none.
    async fn dial(&self, through: Option<NodeId>) -> Result<Arc<NodeConnection>, ConnectError> {
        let stream = match through {
            Some(through) => relay::connect_through(self.shared, through, self.peer.node).await?,
            None => connect_directly(self.shared, self.peer).await?,
        };
        self.start(stream).await
    }

    async fn dial_any_route(&self) -> Result<Arc<NodeConnection>, ConnectError> {
        let stream = relay::connect_by_any_route(self.shared, self.peer).await?;
        self.start(stream).await
    }

    async fn start(&self, stream: SecureStream) -> Result<Arc<NodeConnection>, ConnectError> {
        start_connection(self.shared, self.peer.node, self.class, stream).await
    }

    /// Dials, and marks the link as down if that is slow, so that callers do not have to wait.
    async fn dial_reporting_delay(
        &self,
        tries_relays: bool,
    ) -> Result<Arc<NodeConnection>, ConnectError> {
        let mut dialling = std::pin::pin!(async {
            match tries_relays {
                true => self.dial_any_route().await,
                false => self.dial(None).await,
            }
        });
        tokio::select! {
            dialled = &mut dialling => return dialled,
            () = sleep(DIAL_REPORT_DELAY) => {}
        }
        self.set_failed("no response yet", LinkState::Down);
        dialling.await
    }

    fn set_failed(&self, cause: &str, link: LinkState) {
        let failed = ConnectionState::Failed(cause.into());
        self.peer.slot(self.class).state.send_replace(failed);
        self.set_link(link);
    }

    fn set_link(&self, link: LinkState) {
        self.peer.set_link(link);
        self.shared.invalidate_topology();
    }

    fn set_connected(&self, connection: &Arc<NodeConnection>) {
        if let Some(relay) = connection.relay() {
            tracing::warn!(peer = %NodeName(self.peer.node), relay = %NodeName(relay), "the direct link is down; using a relay");
        }
        let state = ConnectionState::Up(Arc::clone(connection));
        self.peer.slot(self.class).state.send_replace(state);
        self.set_link(LinkState::Up);
        self.shared.check_trust(connection);
    }

    /// Waits for `delay`, or until there is a reason to retry sooner.
    async fn wait_to_retry(&self, delay: Duration) {
        let always = self.class == TrafficClass::Consensus;
        let mut address = self.peer.address.subscribe();
        let mut consensus = self.peer.slot(TrafficClass::Consensus).state.subscribe();
        tokio::select! {
            () = sleep(delay) => {}
            _ = consensus.changed(), if !always => {}
            () = self.peer.retry_now.notified(), if always => {}
            _ = address.changed() => {}
        }
    }

    /// Monitors a connection and its replacements until the last one ends.
    async fn monitor_connection(&self, mut connection: Arc<NodeConnection>) -> Arc<str> {
        self.set_connected(&connection);
        loop {
            let event = tokio::select! {
                ended = self.ping_until_silent(&connection) => Either::Left(ended),
                direct = self.wait_for_direct_path(), if connection.relay().is_some() => Either::Right(direct),
            };
            let ended = match event {
                Either::Left(ended) => ended,
                Either::Right(direct) => {
                    // Do this outside the `select`, because the peer closes the relayed connection
                    // when it receives this hello.
                    if let Ok(new) = self.start(direct).await {
                        tracing::info!(peer = %NodeName(self.peer.node), "the direct link is up again");
                        self.peer.close_all("replaced by a direct connection");
                        self.set_connected(&new);
                        connection = new;
                    }
                    continue;
                }
            };
            if let Some(cause) = ended {
                self.peer.slot(self.class).state.send_replace(ConnectionState::Waiting);
                self.shared.invalidate_topology();
                return cause;
            }
            self.set_link(LinkState::Silent);
            match self.reconnect_while_silent(&connection).await {
                SilenceOutcome::Heard => self.set_link(LinkState::Up),
                SilenceOutcome::Replaced(new) => {
                    // Close the other classes' connections too, because they are stuck in TCP
                    // backoff like the old one.
                    self.peer.close_all("unresponsive connection replaced by a new one");
                    self.set_connected(&new);
                    connection = new;
                }
                SilenceOutcome::Broken => {
                    self.peer.close_all("the connection became unresponsive and was then lost")
                }
            }
        }
    }

    /// Probes the direct path until it is stable, and returns the last probe's connection.
    async fn wait_for_direct_path(&self) -> SecureStream {
        let mut successes = 0;
        loop {
            sleep(DIRECT_PROBE_INTERVAL).await;
            match connect_directly(self.shared, self.peer).await {
                Ok(stream) if successes + 1 >= DIRECT_PROBES_MIN => return stream,
                Ok(_) => successes += 1,
                Err(error) => {
                    successes = 0;
                    self.peer.log_connect_error(self.class, &error.to_string());
                }
            }
        }
    }

    /// Pings until the connection becomes unresponsive (returns `None`) or is closed (returns the
    /// reason).
    async fn ping_until_silent(&self, connection: &NodeConnection) -> Option<Arc<str>> {
        let last_received = connection.last_received();
        let mut reports = connection.link_report_changes();
        // A pong may have arrived before the subscription.
        reports.mark_changed();
        let mut since = Instant::now();
        let mut next_ping = since;
        loop {
            let last = (*last_received.borrow()).max(since);
            let interval = ping_interval(self.shared.peer_count(), self.peer.is_watched());
            tokio::select! {
                biased;
                cause = connection.wait_closed() => return Some(cause),
                () = sleep_until(next_ping) => {
                    if next_ping.elapsed() > LATE_PING {
                        since = Instant::now();
                    }
                    connection.ping(self.shared.handshake_policy.introduction());
                    next_ping = next_ping_time(self.shared.started, interval);
                }
                Ok(()) = reports.changed() => self.shared.invalidate_topology(),
                () = self.peer.watched.notified(), if interval > PING_INTERVAL => {
                    // Restart the silence timer, because pings were infrequent until now.
                    since = Instant::now();
                    next_ping = since;
                }
                () = sleep_until(last + UNANSWERED_PINGS_MAX * interval) => {
                    if (*last_received.borrow()).max(since) == last {
                        return None;
                    }
                }
            }
        }
    }

    /// Waits for data on the old connection while dialing new ones.
    async fn reconnect_while_silent(&self, old: &NodeConnection) -> SilenceOutcome {
        let mut last_received = old.last_received();
        last_received.mark_unchanged();
        let reconnecting = async {
            loop {
                match self.dial_any_route().await {
                    Ok(new) => return SilenceOutcome::Replaced(new),
                    Err(ConnectError::Refused(_)) => {
                        old.close("the peer is no longer listening");
                        return SilenceOutcome::Broken;
                    }
                    Err(error) => self.peer.log_connect_error(self.class, &error.to_string()),
                }
                self.wait_to_retry(SILENT_RETRY_DELAY).await;
            }
        };
        tokio::select! {
            _ = last_received.changed() => SilenceOutcome::Heard,
            _ = old.wait_closed() => SilenceOutcome::Broken,
            outcome = reconnecting => outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pings_do_not_grow_with_the_peers() {
        assert_eq!(ping_interval(2, false), PING_INTERVAL);
        assert_eq!(ping_interval(32, false), PING_INTERVAL);
        for peers in [100, 999] {
            let per_second = peers as f64 / ping_interval(peers, false).as_secs_f64();
            assert!((per_second - f64::from(PINGS_PER_SECOND)).abs() < 0.001);
            assert_eq!(ping_interval(peers, true), PING_INTERVAL);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn peers_are_pinged_together_and_never_later() {
        let origin = Instant::now();
        for _ in 0..4 {
            assert_eq!(next_ping_time(origin, PING_INTERVAL), origin + PING_INTERVAL);
            sleep(PING_INTERVAL / 4).await;
        }
        assert_eq!(next_ping_time(origin, PING_INTERVAL), origin + 2 * PING_INTERVAL);
        let rare = ping_interval(100, false);
        assert_eq!(next_ping_time(origin, rare), Instant::now() + rare);
    }

    #[tokio::test(start_paused = true)]
    async fn attempts_become_rarer_until_a_success() {
        let mut backoff = ReconnectDelay::default();
        assert_eq!(backoff.next(), Duration::ZERO);
        let first = backoff.next();
        assert!(first >= BACKOFF_MIN / 2 && first <= BACKOFF_MIN, "{first:?}");
        let last = (0..10).map(|_| backoff.next()).last().unwrap();
        assert!(last >= BACKOFF_MAX / 2 && last <= BACKOFF_MAX, "{last:?}");
        let connected_at = Instant::now();
        backoff.record_end(connected_at);
        assert!(backoff.next() >= BACKOFF_MAX / 2);
        sleep(STABLE_CONNECTION_MIN).await;
        backoff.record_end(connected_at);
        assert_eq!(backoff.next(), Duration::ZERO);
    }
}
