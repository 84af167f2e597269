//! Task that samples the node's timers, probes its peers, and publishes the verdict. It never waits
//! for the disk or for a Raft group, since either may be hung.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use mailrook_supervisor::supervise;
use mailrook_transport::LinkState;
use mailrook_types::{NodeId, ShardId};
use tokio::{
    task::JoinHandle,
    time::{Instant, MissedTickBehavior},
};

use super::{
    Node, NodeInner,
    health_probe::{PeerHealth, probe},
};
use crate::{
    Degradation, Latencies, NodeHealth,
    group::raft::RaftGroup,
    health::{HealthSample, OutlierDetector, SAMPLE_INTERVAL, SlowDiskDetector, millis},
};

/// Number of peers with which a node compares itself. It bounds the cost in a large cluster.
const PEERS_MAX: usize = 8;

/// Peers are probed at every second sample, which is as often as they are pinged. More than four
/// peers share the probes of four, so that traffic does not grow with the cluster.
const SAMPLES_PER_PROBE: u64 = 2;

/// Time without a log write after which the disk is probed.
const IDLE_DISK_PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// Fsync latency of a peer at which an idle node probes its own disk at once. If they share their
/// storage, the peer must learn that before it declares itself degraded.
const PEER_FSYNC_ALERT_MS: u32 = 500;

/// Latest results of the monitor.
#[derive(Default)]
pub(super) struct PublishedHealth {
    pub(super) report: NodeHealth,
    pub(super) sample: HealthSample,
    /// See [`OutlierDetector::is_suspect`].
    pub(super) is_suspect: bool,
    /// Time in which a majority of the nodes complete a log write.
    pub(super) quorum_fsync_ms: u32,
}

impl Node {
    /// Returns the node's latest measurements and verdict, without waiting for the disk.
    pub fn health(&self) -> NodeHealth {
        let mut health = self.inner.health.lock().report.clone();
        health.is_in_leader_backoff = Instant::now() < self.inner.leader_backoff_until;
        health
    }
}

/// Monitors the node until it is closed.
pub(super) fn start(inner: &Arc<NodeInner>) -> JoinHandle<()> {
    let weak = Arc::downgrade(inner);
    inner.runtime.spawn(async move {
        supervise("health-monitor", || HealthMonitor::default().run(&weak)).await;
    })
}

#[derive(Default)]
struct HealthMonitor {
    detector: OutlierDetector,
    slow_disk: SlowDiskDetector,
    peers: BTreeMap<NodeId, MonitoredPeer>,
    probes: FuturesUnordered<BoxFuture<'static, (NodeId, Option<PeerHealth>)>>,
    samples: u64,
}

#[derive(Default)]
struct MonitoredPeer {
    latest: Option<PeerHealth>,
    /// Time since which the peer has reported that it cannot connect to this node.
    connecting_since: Option<Instant>,
    /// Time from then to the latest such report.
    connect_ms: u32,
    is_being_probed: bool,
}

impl MonitoredPeer {
    fn record(&mut self, health: Option<PeerHealth>) {
        let is_connecting = health.as_ref().is_some_and(|health| !health.connects_back);
        let since = is_connecting.then(|| self.connecting_since.unwrap_or_else(Instant::now));
        *self = MonitoredPeer {
            latest: health,
            connecting_since: since,
            connect_ms: since.map_or(0, |since| millis(since.elapsed())),
            is_being_probed: false,
        };
    }
}

impl HealthMonitor {
    async fn run(mut self, node: &Weak<NodeInner>) {
        let mut tick = tokio::time::interval(SAMPLE_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                Some((id, health)) = self.probes.next() => {
                    if let Some(peer) = self.peers.get_mut(&id) {
                        peer.record(health);
                    }
                }
                due = tick.tick() => {
                    let Some(node) = node.upgrade() else { return };
                    self.tick(&node, due.elapsed());
                }
            }
        }
    }

    fn tick(&mut self, node: &NodeInner, scheduling_delay: Duration) {
        let (running, stopped): (Vec<_>, Vec<_>) =
            (node.groups().into_iter()).partition(|group| group.is_running());
        let interval = (SAMPLES_PER_PROBE * self.peers.len().max(4) as u64).div_ceil(4);
        if self.samples.is_multiple_of(interval) {
            self.probe_peers(node, &running);
        }
        self.samples += 1;
        let fsync_ms = node.log.fsync_timer().slowest_finished_ms();
        let (latencies, replicas) = sample_timers(node, &running);
        self.slow_disk.observe(fsync_ms, latencies.read_ms, millis(scheduling_delay));
        let (round_trips_ms, peers): (Vec<_>, Vec<_>) = (self.peers.iter())
            .filter_map(|(id, peer)| Some((*id, peer.latest.as_ref()?)))
            .map(|(id, peer)| ((id, peer.round_trip_ms), peer.sample))
            .unzip();
        let connecting = self.peers.values().map(|peer| peer.connect_ms);
        let mut sample = HealthSample {
            latencies,
            round_trip_ms: quorum_round_trip_ms(&round_trips_ms),
            connect_ms: connecting.max().unwrap_or(0),
            accepts_entries: stopped.is_empty() && accepts_entries(node, &running),
            degraded: None,
        };
        let before = self.detector.degraded();
        self.detector.observe(&sample, &peers);
        let degraded = self.detector.degraded();
        sample.degraded = degraded.map(|degraded| degraded.cause);
        *node.health.lock() = PublishedHealth {
            report: NodeHealth {
                latencies,
                replicas,
                round_trips_ms,
                degraded,
                slow_disk: self.slow_disk.verdict(),
                ..NodeHealth::default()
            },
            sample,
            is_suspect: self.detector.is_suspect(),
            quorum_fsync_ms: quorum_fsync_ms(&sample, &peers),
        };
        log_change(before, degraded);
        let is_replicated = running.iter().any(|group| !group.is_only_replica());
        if (is_replicated || self.slow_disk.needs_probes()) && !node.reserve.is_full() {
            node.log.probe_if_idle_for(self.disk_probe_interval(latencies.fsync_ms, &peers));
        }
    }

    /// Selects the peers among the connected voters, and probes those that have responded.
    fn probe_peers(&mut self, node: &NodeInner, groups: &[Arc<RaftGroup>]) {
        let own = node.network.node_id();
        let voters: BTreeSet<NodeId> = groups.iter().flat_map(|group| group.voters()).collect();
        // Each node starts at its own id, which spreads the probes over the cluster.
        let selected = (voters.range(own..).chain(voters.range(..own)).copied())
            .filter(|id| *id != own && node.network.link_state(*id) == LinkState::Up)
            .take(PEERS_MAX);
        let mut before = std::mem::take(&mut self.peers);
        for id in selected {
            let mut peer = before.remove(&id).unwrap_or_default();
            if !std::mem::replace(&mut peer.is_being_probed, true) {
                let probing = probe(&*node.network, id).map(move |health| (id, health));
                self.probes.push(probing.boxed());
            }
            self.peers.insert(id, peer);
        }
    }

    /// Returns zero while a verdict, here or on a peer, depends on this node's fsync latency.
    fn disk_probe_interval(&self, fsync_ms: u32, peers: &[HealthSample]) -> Duration {
        let alert_ms = PEER_FSYNC_ALERT_MS.max(fsync_ms.saturating_mul(2));
        let is_alerted =
            peers.iter().any(|peer| peer.degraded.is_none() && peer.latencies.fsync_ms >= alert_ms);
        match is_alerted || self.detector.is_suspect() {
            true => Duration::ZERO,
            false => IDLE_DISK_PROBE_INTERVAL,
        }
    }
}

/// Returns the highest latencies, and those of each replica.
fn sample_timers(
    node: &NodeInner,
    groups: &[Arc<RaftGroup>],
) -> (Latencies, Vec<(ShardId, Latencies)>) {
    let now = Instant::now();
    let own = node.network.node_id();
    let is_lost = |id| id != own && node.network.link_state(id) != LinkState::Up;
    let fsync_ms = node.log.fsync_timer().sample_ms(now);
    let mut highest = Latencies { fsync_ms, ..Latencies::default() };
    let mut replicas = Vec::with_capacity(groups.len());
    for group in groups {
        let timers = &group.state().timers;
        let is_waiting = !timers.read_barrier.is_idle_for(Duration::ZERO);
        if is_waiting && group.voters().into_iter().any(is_lost) {
            timers.read_barrier.restart(now);
        }
        let replica = Latencies {
            fsync_ms,
            apply_ms: timers.apply.sample_ms(now),
            read_ms: timers.read.sample_ms(now),
            read_barrier_ms: timers.read_barrier.sample_ms(now),
        };
        highest.apply_ms = highest.apply_ms.max(replica.apply_ms);
        highest.read_ms = highest.read_ms.max(replica.read_ms);
        highest.read_barrier_ms = highest.read_barrier_ms.max(replica.read_barrier_ms);
        replicas.push((group.shard(), replica));
    }
    (highest, replicas)
}

fn accepts_entries(node: &NodeInner, running: &[Arc<RaftGroup>]) -> bool {
    !node.reserve.is_full()
        && node.damaged.lock().is_empty()
        && running.iter().all(|group| group.catch_up_status().is_none())
}

fn quorum_round_trip_ms(round_trips_ms: &[(NodeId, u32)]) -> Option<u32> {
    let mut sorted: Vec<u32> = round_trips_ms.iter().map(|(_, ms)| *ms).collect();
    sorted.sort_unstable();
    sorted.get(sorted.len().checked_sub(1)? / 2).copied()
}

fn quorum_fsync_ms(own: &HealthSample, peers: &[HealthSample]) -> u32 {
    let samples = peers.iter().chain([own]);
    let mut sorted: Vec<u32> = samples.map(|sample| sample.latencies.fsync_ms).collect();
    sorted.sort_unstable();
    sorted.get(sorted.len() / 2).copied().unwrap_or(0)
}

fn log_change(before: Option<Degradation>, now: Option<Degradation>) {
    match (before, now) {
        (None, Some(Degradation { cause, latency_ms, peers_ms })) => {
            tracing::warn!(%cause, latency_ms, peers_ms, "this node is degraded: it is much slower than its peers");
        }
        (Some(_), None) => tracing::info!("this node is no longer degraded"),
        _ => {}
    }
}
