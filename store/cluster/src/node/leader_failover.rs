//! Fast leader failover, without waiting for the heartbeat timeout.
//!
//! A process that dies closes its connections and refuses new ones, which its peers notice
//! immediately. A node that sees this happen to a leader reports it to the other voters, along with
//! its own last log ID. Once a majority of voters agree, the one with the longest log starts an
//! election as if the leader had transferred leadership to it, so the others need not wait for the
//! leader's lease to expire. A single broken connection never deposes a leader. If several nodes
//! start an election, or the leader is still alive, Raft's safety rules still apply; the election
//! merely happens sooner.
//!
//! A leader that restarts before it has been replaced reports itself as failed, as does a leader
//! whose replica has stopped or that has lost its quorum. The other voters accept that report and
//! send their own.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::Duration,
};

use futures::{FutureExt, future::BoxFuture};
use mailrook_supervisor::supervise;
use mailrook_transport::{ClusterNetwork, LinkState, TrafficClass};
use mailrook_types::{NodeId, ShardId};
use tokio::{
    sync::{
        Mutex,
        broadcast::{Receiver, error::RecvError},
    },
    task::JoinHandle,
    time::{Instant, MissedTickBehavior},
};

use super::{
    NodeInner,
    leader_reach::LeaderReach,
    leader_reports::{LeaderReport, LeaderlessGroup},
};
use crate::{
    ConsensusGroup,
    group::raft::{
        RaftGroup, Vote,
        wire::{WireLogId, WireVote},
    },
};

/// Timeout for sending a leader failure report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval for rechecking pending failovers. An election takes tens of milliseconds.
const TICK: Duration = Duration::from_millis(250);

/// Time after which an unreachable node is considered failed regardless of the cause, such as a
/// powered-off machine.
const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Time to wait for a peer before starting single-voter groups. It covers one connection attempt,
/// from DNS lookup to handshake.
const PEER_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval at which a node that should not be leader retries transferring its leaderships.
const HAND_OVER_INTERVAL: Duration = Duration::from_secs(2);

/// Time after which an inconclusive election is considered failed. An election usually takes tens
/// of milliseconds.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1000);

/// Maximum per-node offset added to the election timeout, in milliseconds.
const ELECTION_TIMEOUT_SPREAD_MS: u64 = 997;

/// Groups whose last election has not produced a leader, with the vote and the time at which it was
/// seen.
#[derive(Default)]
struct StalledElections(BTreeMap<ShardId, (WireVote, Instant)>);

/// Unreachable leaders, and the time at which each became unreachable.
#[derive(Default)]
struct UnreachableLeaders(BTreeMap<NodeId, Instant>);

/// If this node was the group's last leader, notifies the other voters that it has stepped down.
pub(crate) fn report_lost_leadership(group: &RaftGroup, network: &Arc<dyn ClusterNetwork>) {
    let own = network.node_id();
    let Some(vote) = group.last_vote().filter(|vote| vote.leader_id.node_id == own.0) else {
        return;
    };
    let leaderless = LeaderlessGroup { shard: group.shard(), vote: (&vote).into(), last: None };
    let report = LeaderReport::Gone { node: own.0, groups: vec![leaderless] };
    // Skip unresponsive links, which would deliver the report after recovering, when it may be
    // stale.
    let hears = |voter: &NodeId| *voter != own && network.link_state(*voter) != LinkState::Silent;
    for voter in group.voters().into_iter().filter(hears) {
        tokio::spawn(send_report(&**network, voter, &report));
    }
}

fn send_report(
    network: &dyn ClusterNetwork,
    to: NodeId,
    report: &LeaderReport,
) -> BoxFuture<'static, ()> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    let call = network.call(to, TrafficClass::Consensus, report.encode(), deadline);
    async move {
        if let Err(error) = call.await {
            tracing::debug!(%to, %error, "cannot send a leader status report to a peer");
        }
    }
    .boxed()
}

/// Monitors the links to other nodes until the node is closed.
pub(super) fn start(inner: &Arc<NodeInner>) -> JoinHandle<()> {
    let links = Mutex::new(inner.network.subscribe_links());
    let weak = Arc::downgrade(inner);
    inner.runtime.spawn(async move {
        let monitor = || async { monitor_links(&weak, &mut *links.lock().await).await };
        supervise("leader-failover", monitor).await;
    })
}

async fn monitor_links(weak: &Weak<NodeInner>, links: &mut Receiver<(NodeId, LinkState)>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let started = Instant::now();
    let mut last_hand_over = started;
    let mut hand_over: Option<JoinHandle<()>> = None;
    let mut unreachable = UnreachableLeaders::default();
    let mut stalled = StalledElections::default();
    let mut reach = LeaderReach::default();
    loop {
        let event = tokio::select! {
            biased;
            event = links.recv() => Some(event),
            _ = tick.tick() => None,
        };
        let Some(inner) = weak.upgrade() else { return };
        inner.wait_for_peer_contact(started);
        match event {
            Some(Ok((node, link))) => inner.link_changed(node, link),
            // Events were missed: the next tick checks all links.
            Some(Err(RecvError::Lagged(_))) => {}
            // The network has no other nodes.
            Some(Err(RecvError::Closed)) => return,
            None => {
                inner.report_unreachable_leaders(&mut unreachable);
                inner.disclaim_leaderships();
                reach.check(&inner);
                inner.retry_stalled_elections(&mut stalled);
                inner.finish_voter_changes();
                inner.watch_standby();
                // Enable elections for replicas that have reached their leadership floor.
                for group in inner.groups() {
                    group.may_lead();
                }
                // A transfer may outlast the interval, so do not start a second one.
                if (inner.is_witness || last_hand_over.elapsed() >= HAND_OVER_INTERVAL)
                    && hand_over.as_ref().is_none_or(JoinHandle::is_finished)
                    && let Some(task) = inner.hand_over_if_unfit(weak)
                {
                    last_hand_over = Instant::now();
                    hand_over = Some(task);
                }
            }
        }
    }
}

impl NodeInner {
    /// Lets single-voter groups start once a peer has accepted this node, or on timeout.
    fn wait_for_peer_contact(self: &Arc<Self>, started: Instant) {
        if self.peer_contact.is_open() {
            return;
        }
        let is_up = |other: &NodeId| self.network.link_state(*other) == LinkState::Up;
        let partner = self.awaited_partner();
        let has_contact =
            partner.as_ref().map_or_else(|| self.known_nodes.iter().any(is_up), is_up);
        if !has_contact && (partner.is_some() || started.elapsed() < PEER_CONTACT_TIMEOUT) {
            return;
        }
        if !has_contact {
            tracing::warn!(
                "no other node is reachable: taking leadership of the groups in which this node \
                 is the only voter"
            );
        }
        self.open_peer_contact_gate();
    }

    /// Lets single-voter groups start.
    pub(super) fn open_peer_contact_gate(&self) {
        if !self.peer_contact.open() {
            return;
        }
        for group in self.groups() {
            self.runtime.spawn(async move {
                if let Err(error) = group.lead_if_sole_voter().await {
                    tracing::warn!(shard = %group.shard(), %error, "the group's only voter failed to become leader");
                }
            });
        }
    }

    fn link_changed(self: &Arc<Self>, node: NodeId, link: LinkState) {
        let own = self.network.node_id();
        match link {
            LinkState::Up => self.leader_reports.withdraw(own, node),
            LinkState::Refused | LinkState::Silent => self.report_leader_gone(node),
            // The fault may lie elsewhere, for example in the local network.
            LinkState::Down => {}
        }
    }

    /// Keeps reporting unreachable leaders until they have been replaced.
    fn report_unreachable_leaders(self: &Arc<Self>, unreachable: &mut UnreachableLeaders) {
        let leaders = self.groups().into_iter().filter_map(|group| {
            let vote = group.last_vote();
            Some(NodeId(vote?.leader_id.node_id))
        });
        let mut leaders: BTreeSet<NodeId> = leaders.collect();
        leaders.remove(&self.network.node_id());
        unreachable.0.retain(|node, _| leaders.contains(node));
        for node in leaders {
            let link = self.network.link_state(node);
            if link == LinkState::Up {
                unreachable.0.remove(&node);
                continue;
            }
            let since = *unreachable.0.entry(node).or_insert_with(Instant::now);
            if link != LinkState::Down || since.elapsed() >= UNREACHABLE_TIMEOUT {
                self.report_leader_gone(node);
            }
        }
    }

    /// Reports that the groups which this node led before its restart have no leader. This node's
    /// last log ID is irrelevant, because a new leader needs a majority anyway.
    fn disclaim_leaderships(self: &Arc<Self>) {
        let own = self.network.node_id();
        for group in self.groups() {
            let Some(vote) = group.last_vote() else {
                continue;
            };
            let led_before = vote.committed && vote.leader_id.node_id == own.0;
            if led_before
                && !group.is_leader()
                && group.is_running()
                && self.reaches_majority(&group)
            {
                report_lost_leadership(&group, &self.network);
            }
        }
    }

    /// Starts another election in groups whose last election failed, for example by a split vote.
    ///
    /// A slow node does not campaign in a fast failover, but only its log may be long enough to
    /// win. So it campaigns here, after every other voter has had its turn.
    fn retry_stalled_elections(self: &Arc<Self>, stalled: &mut StalledElections) {
        let own = self.network.node_id();
        // Vary the timeout by node, so that elections do not collide again.
        let timeout = ELECTION_TIMEOUT + Duration::from_millis(own.0 % ELECTION_TIMEOUT_SPREAD_MS);
        let is_suspect = self.is_suspect();
        let timeout = timeout + ELECTION_TIMEOUT * u32::from(is_suspect) + self.election_duration();
        let is_lost = |leader| leader != own && self.network.link_state(leader) != LinkState::Up;
        let is_leaderless =
            |vote: Vote| !vote.committed || is_suspect && is_lost(NodeId(vote.leader_id.node_id));
        let groups = self.groups();
        let is_stalled = |group: &&Arc<RaftGroup>| {
            group.last_vote().is_some_and(is_leaderless) && group.voters().contains(&own)
        };
        let stalled_groups: Vec<_> = groups.iter().filter(is_stalled).collect();
        stalled.0.retain(|shard, _| stalled_groups.iter().any(|group| group.shard() == *shard));
        for group in stalled_groups {
            let Some(vote) = group.last_vote() else {
                continue;
            };
            // The timer applies to the current vote, and restarts with each new vote.
            let now = (WireVote::from(&vote), Instant::now());
            let known = stalled.0.entry(group.shard()).or_insert(now);
            if known.0 != now.0 {
                *known = now;
            }
            if known.1.elapsed() >= timeout && self.can_lead() && self.reaches_majority(group) {
                *known = now;
                let group = Arc::clone(group);
                tracing::info!(shard = %group.shard(), "the group has no leader; starting an election");
                self.runtime.spawn(async move { group.start_election().await });
            }
        }
    }

    /// Time for which a successful election leaves a vote uncommitted, at the current latencies. An
    /// earlier retry would abort every election on slow disks or links.
    pub(super) fn election_duration(&self) -> Duration {
        let health = self.health.lock();
        let fsync = Duration::from_millis(health.quorum_fsync_ms.into());
        let round_trip = Duration::from_millis(health.sample.round_trip_ms.unwrap_or(0).into());
        // The voter and the winner each save a vote, behind a write that is already running.
        4 * fsync + round_trip
    }

    /// Completes interrupted membership changes.
    fn finish_voter_changes(&self) {
        let groups = self.groups().into_iter();
        for group in groups.filter(|group| group.is_in_joint_config()) {
            self.runtime.spawn(async move { group.finish_joint_config().await });
        }
    }

    /// True if this node is a voter in the group and is connected to a majority of its voters.
    pub(super) fn reaches_majority(&self, group: &RaftGroup) -> bool {
        let own = self.network.node_id();
        let voters = group.voters();
        let reached =
            |voter: &&NodeId| **voter == own || self.network.link_state(**voter) == LinkState::Up;
        voters.contains(&own) && voters.iter().filter(reached).count() > voters.len() / 2
    }

    /// Sends the other voters a failure report for every group in which `gone` was the leader or a
    /// candidate.
    fn report_leader_gone(self: &Arc<Self>, gone: NodeId) {
        self.report_groups(gone, self.groups());
    }

    fn report_groups(self: &Arc<Self>, gone: NodeId, groups: Vec<Arc<RaftGroup>>) {
        let own = self.network.node_id();
        let can_lead = self.can_lead() && !self.is_suspect();
        let mut groups_by_peer: BTreeMap<NodeId, Vec<LeaderlessGroup>> = BTreeMap::new();
        for group in groups {
            let Some(vote) = group.last_vote().filter(|vote| vote.leader_id.node_id == gone.0)
            else {
                continue;
            };
            let voters = group.voters();
            if !voters.contains(&own) || !group.may_lead() {
                continue;
            }
            let mut last = group.last_entry().as_ref().map(WireLogId::from);
            // A leader serves nothing until it has applied its log. By reporting one entry less, a
            // lagging replica yields to an equal log, and still wins against a shorter one.
            let wins_ties = voters.iter().all(|voter| *voter <= own || *voter == gone);
            if wins_ties && !group.capabilities().is_current {
                last = last.map(WireLogId::previous);
            }
            let leaderless = LeaderlessGroup {
                shard: group.shard(),
                vote: (&vote).into(),
                last: last.filter(|_| can_lead),
            };
            self.leader_reports.add(own, &leaderless);
            for voter in voters.iter().filter(|voter| **voter != own && **voter != gone) {
                groups_by_peer.entry(*voter).or_default().push(leaderless);
            }
            self.take_over_if_agreed(&group, vote);
        }
        for (peer, groups) in groups_by_peer {
            let report = LeaderReport::Gone { node: gone.0, groups };
            self.runtime.spawn(send_report(&*self.network, peer, &report));
        }
    }

    /// Handles a leader failure report from a peer.
    pub(super) fn receive_leader_report(self: &Arc<Self>, from: NodeId, report: LeaderReport) {
        let LeaderReport::Gone { node, groups } = report;
        let known = groups.into_iter().filter_map(|leaderless| {
            let group = self.group(leaderless.shard)?;
            // Accept reports only from voters and from the leader itself.
            let counts = from.0 == node || group.voters().contains(&from);
            counts.then_some((group, leaderless))
        });
        if from.0 == node {
            // The leader has reported its own failure.
            let groups = known.map(|(group, leaderless)| {
                self.leader_reports.add(from, &leaderless);
                group
            });
            self.report_groups(from, groups.collect());
            return;
        }
        for (group, leaderless) in known {
            self.leader_reports.add(from, &leaderless);
            if let Some(vote) = group.last_vote().filter(|vote| vote.leader_id.node_id == node) {
                self.take_over_if_agreed(&group, vote);
            }
        }
    }

    /// Starts an election if a majority, including this node, has reported the leader as failed,
    /// and this node has the longest log. The highest node ID breaks a tie.
    fn take_over_if_agreed(self: &Arc<Self>, group: &Arc<RaftGroup>, vote: Vote) {
        if !group.may_lead() {
            return;
        }
        let own = self.network.node_id();
        let reports = self.leader_reports.log_ends_of_reporters(group.shard(), (&vote).into());
        let voters = group.voters();
        let agreeing = reports.keys().filter(|node| voters.contains(node)).count();
        if agreeing <= voters.len() / 2 {
            return;
        }
        let longest = reports.iter().max_by_key(|(node, last)| (**last, **node));
        if longest.is_some_and(|(node, last)| *node == own && last.is_some()) {
            tracing::info!(shard = %group.shard(), gone = %NodeId(vote.leader_id.node_id), "the leader has failed; starting an election");
            let group = Arc::clone(group);
            self.runtime.spawn(async move { group.replace_leader(vote).await });
        }
    }
}
