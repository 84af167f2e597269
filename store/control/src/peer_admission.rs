//! Handshake policy: the data that this node sends, and its checks on each peer's data directory
//! generation, clock and feature level.

mod clocks;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering},
};

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, ready};
use mailrook_cluster::{DamagedNode, Node, simulation};
use mailrook_kv::{decode, encode};
use mailrook_transport::{HandshakePolicy, PeerRejection, PeerRejectionCode};
use mailrook_types::{NodeId, Timestamp, millis};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::clocks::ClusterClocks;
use crate::{
    address_book::AddressClaim, member_list::MemberList, partner_admission::PairStanding,
    peer_generations::NodeStart,
};

#[derive(Serialize, Deserialize)]
enum Introduction {
    V1 {
        /// Generation of the node's data directory, which increases with each write of its hard
        /// state.
        generation: u64,
        /// The node's wall-clock time, in Unix milliseconds.
        wall_ms: i64,
    },
    /// Extended format, sent only while the node is ignoring a clock jump or has an unconfirmed
    /// one.
    V2 {
        generation: u64,
        /// The node's wall-clock time, excluding the ignored jump.
        wall_ms: i64,
        ignored_jump_ms: i64,
        has_unconfirmed_jump: bool,
    },
}

/// Startup information, which is sent only in the handshake, not in pings.
#[derive(Serialize, Deserialize)]
enum StartInfo {
    V1(NodeStart),
    /// Sent only after a node of a pair was declared lost.
    V2(NodeStart, PairStanding),
}

/// Minimum change in the clock correction that is applied, to ignore network jitter.
const CORRECTED_BY_MS: u64 = 1_000;

/// The local node, either open or awaiting repair.
enum LocalNode {
    Open(Arc<Node>),
    Damaged(Arc<DamagedNode>),
}

impl LocalNode {
    fn generation(&self) -> u64 {
        match self {
            LocalNode::Open(node) => node.generation(),
            LocalNode::Damaged(node) => node.generation(),
        }
    }

    fn generation_at_start(&self) -> u64 {
        match self {
            LocalNode::Open(node) => node.generation_at_start(),
            LocalNode::Damaged(node) => node.generation_at_start(),
        }
    }

    fn wall_ms(&self) -> i64 {
        match self {
            LocalNode::Open(node) => node.wall_clock_ms(),
            LocalNode::Damaged(node) => node.wall_clock_ms(),
        }
    }

    fn ignored_jump_ms(&self) -> i64 {
        match self {
            LocalNode::Open(node) => millis(node.clock_status().ignored_jump),
            LocalNode::Damaged(_) => 0,
        }
    }

    fn has_unconfirmed_jump(&self) -> bool {
        matches!(self, LocalNode::Open(node) if !node.clock_status().unconfirmed_jump.is_zero())
    }
}

/// Handshake policy: describes this node to others, and admits or rejects them.
pub struct PeerAdmission {
    member_list: Arc<MemberList>,
    local_node: OnceLock<LocalNode>,
    /// Random ID of this process, sent in every hello.
    run_id: u64,
    highest_generation_sent: AtomicU64,
    clocks: Mutex<ClusterClocks>,
    /// Called with the corrected time whenever a peer reports its clock.
    time_observer: fn(Option<Timestamp>),
}

impl PeerAdmission {
    /// Creates the policy before the store is open. No connection may be made until
    /// [`PeerAdmission::set_open_node`] has been called.
    pub fn new(member_list: Arc<MemberList>) -> PeerAdmission {
        let mut run = [0; 8];
        if let Err(error) = simulation::fill_random(&mut run) {
            // Without a random run ID, all startups look the same, and peers rely on the generation
            // alone.
            tracing::warn!(%error, "cannot get random numbers from the operating system");
        }
        PeerAdmission {
            member_list,
            local_node: OnceLock::new(),
            run_id: u64::from_le_bytes(run),
            highest_generation_sent: AtomicU64::new(0),
            clocks: Mutex::new(ClusterClocks::new()),
            time_observer: |_| {},
        }
    }

    /// Registers a callback that receives the time according to the majority of nodes whenever a
    /// peer reports its clock, and `None` once there are no peers.
    #[must_use]
    pub fn with_time_observer(self, time_observer: fn(Option<Timestamp>)) -> PeerAdmission {
        PeerAdmission { time_observer, ..self }
    }

    /// Sets the open node whose generation and clock are sent to peers. Fences a known old copy,
    /// which a peer that has been down since the copy was made could not detect.
    pub fn set_open_node(&self, node: &Arc<Node>) {
        if self.member_list.is_old_copy() {
            node.fence("this data directory was rejected as an old copy: run `mailrook recover`");
        }
        self.set_local_node(LocalNode::Open(Arc::clone(node)));
    }

    /// Sets the damaged node, awaiting repair, whose generation and clock are sent to peers.
    pub fn set_damaged_node(&self, node: &Arc<DamagedNode>) {
        self.set_local_node(LocalNode::Damaged(Arc::clone(node)));
    }

    /// Returns the generation to send to peers: 0 for a known old copy, so they keep rejecting it.
    fn reported(&self, generation: u64) -> u64 {
        match self.member_list.is_old_copy() {
            true => 0,
            false => generation,
        }
    }

    fn set_local_node(&self, local_node: LocalNode) {
        // Only the first call has an effect.
        self.local_node.get_or_init(|| {
            if let Err(error) = self.member_list.record_own_start(self.own_start(&local_node)) {
                tracing::warn!(%error, "cannot record this start for the nodes that are down");
            }
            local_node
        });
    }

    fn own_start(&self, local_node: &LocalNode) -> NodeStart {
        NodeStart { run_id: self.run_id, generation: local_node.generation_at_start() }
    }

    /// Returns the start to send to a peer; `None` before the store is open.
    fn start_for(&self, peer: NodeId) -> Option<NodeStart> {
        let own = self.own_start(self.local_node.get()?);
        let start = self.member_list.start_for(peer).unwrap_or(own);
        Some(NodeStart { generation: self.reported(start.generation), ..start })
    }

    /// Returns the offset of a node's clock from that of the majority of nodes, positive if it is
    /// ahead. `None` until a peer's clock is known.
    pub fn clock_offset_ms(&self, node: NodeId) -> Option<i64> {
        let LocalNode::Open(local_node) = self.local_node.get()? else {
            return None;
        };
        let clocks = self.clocks.lock();
        let here = clocks.clock_at_start(local_node.wall_clock_ms());
        let there = match node == local_node.node_id() {
            true => (!clocks.others.is_empty()).then_some(here),
            false => clocks.others.get(&node).copied(),
        };
        let majority = here.saturating_add(clocks.correction_ms(here, &self.member_list));
        let ignored_ms = match node == local_node.node_id() {
            true => self.local_node.get()?.ignored_jump_ms(),
            false => clocks.ignored_jumps.get(&node).copied().unwrap_or(0),
        };
        there.map(|there| there.saturating_sub(majority).saturating_add(ignored_ms))
    }

    /// Offset of the store node whose clock is furthest behind the majority's time, or 0.
    pub fn lowest_clock_offset_ms(&self) -> i64 {
        let nodes = self.member_list.store_members().into_iter();
        nodes.filter_map(|node| self.clock_offset_ms(node)).fold(0, i64::min)
    }

    /// True if more than half of the known clocks of store nodes are within `tolerance` of the
    /// majority's time. `None` until a peer's clock is known.
    pub fn most_clocks_agree(&self, tolerance: std::time::Duration) -> Option<bool> {
        let LocalNode::Open(local_node) = self.local_node.get()? else {
            return None;
        };
        let mut nodes: Vec<NodeId> = self.clocks.lock().others.keys().copied().collect();
        if nodes.is_empty() {
            return None;
        }
        nodes.retain(|node| self.member_list.has_store(*node));
        nodes.extend((!self.member_list.is_storeless()).then_some(local_node.node_id()));
        let offsets = nodes.iter().filter_map(|node| self.clock_offset_ms(*node));
        let agreeing = offsets.filter(|ms| u128::from(ms.unsigned_abs()) <= tolerance.as_millis());
        Some(2 * agreeing.count() > nodes.len())
    }

    /// True if most peers with a store agree with this node's time within `tolerance`, and reached
    /// that time without a jump. Agreement alone proves nothing, because one bad time source can
    /// mislead all nodes.
    pub fn is_time_confirmed(&self, tolerance: std::time::Duration) -> bool {
        let mut others = self.clocks.lock().is_steady.clone();
        others.retain(|node, _| self.member_list.has_store(*node));
        let agrees = |node| {
            (self.clock_offset_ms(node)).is_some_and(|ms| ms.saturating_abs() <= millis(tolerance))
        };
        let confirming = (others.iter()).filter(|(node, is_steady)| **is_steady && agrees(**node));
        2 * confirming.count() > others.len()
    }

    /// Records a peer's clock, and updates the offset that aligns log timestamps with the majority
    /// of nodes.
    fn record_clock(&self, from: NodeId, wall_ms: i64) {
        let Some(LocalNode::Open(node)) = self.local_node.get() else {
            return;
        };
        let mut clocks = self.clocks.lock();
        let at_begin = clocks.clock_at_start(wall_ms);
        if clocks.record(from, at_begin) {
            self.correct_clock(node, &mut clocks);
        }
    }

    /// Checks a peer's startup information. Newer versions may use a different format.
    fn record_start(&self, from: NodeId, start: &[u8]) -> Result<(), PeerRejection> {
        let (start, standing) = match decode(start) {
            Ok(StartInfo::V1(start)) => (start, PairStanding::default()),
            Ok(StartInfo::V2(start, standing)) => (start, standing),
            Err(_) => return Ok(()),
        };
        self.member_list.partner().record_hello(from, standing);
        self.member_list.record_start(from, start)
    }

    fn correct_clock(&self, node: &Node, clocks: &mut ClusterClocks) {
        let wall_ms = node.wall_clock_ms();
        let correction = clocks.correction_ms(clocks.clock_at_start(wall_ms), &self.member_list);
        // Ignore smaller changes, which are network jitter.
        if correction == 0 || correction.abs_diff(clocks.correction) >= CORRECTED_BY_MS {
            clocks.correction = correction;
            node.set_clock_correction(correction);
        }
        let now = Timestamp(wall_ms.saturating_add(clocks.correction));
        (self.time_observer)((!clocks.others.is_empty()).then_some(now));
    }
}

impl HandshakePolicy for PeerAdmission {
    fn introduction(&self) -> Bytes {
        // Nothing is sent before the store is open.
        let local_node = self
            .local_node
            .get()
            .map(|local_node| (self.reported(local_node.generation()), local_node.wall_ms()));
        let (generation, wall_ms) = local_node.unwrap_or_default();
        self.highest_generation_sent.fetch_max(generation, Ordering::AcqRel);
        let ignored_jump_ms = self.local_node.get().map_or(0, LocalNode::ignored_jump_ms);
        let has_unconfirmed_jump =
            (self.local_node.get()).is_some_and(LocalNode::has_unconfirmed_jump);
        let has_jumped = ignored_jump_ms != 0 || has_unconfirmed_jump;
        encode(&match has_jumped {
            false => Introduction::V1 { generation, wall_ms },
            true => Introduction::V2 { generation, wall_ms, ignored_jump_ms, has_unconfirmed_jump },
        })
        .into()
    }

    fn start_info(&self, to: NodeId) -> Bytes {
        let Some(start) = self.start_for(to) else {
            return Bytes::new();
        };
        let standing = self.member_list.partner().standing();
        encode(&match standing == PairStanding::default() {
            true => StartInfo::V1(start),
            false => StartInfo::V2(start, standing),
        })
        .into()
    }

    fn check_hello(
        &self,
        from: NodeId,
        start: Bytes,
        introduction: Bytes,
    ) -> BoxFuture<'static, Result<(), PeerRejection>> {
        let admitted = self
            .record_start(from, &start)
            .and_then(|()| self.check_introduction(from, introduction));
        if admitted.is_err() || start.is_empty() {
            return ready(admitted).boxed();
        }
        self.member_list.wait_until_start_saved(from).map(Ok).boxed()
    }

    fn check_introduction(&self, from: NodeId, introduction: Bytes) -> Result<(), PeerRejection> {
        let introduction = decode(&introduction).map_err(|error| {
            format!("malformed node information in the peer's handshake: {error}")
        })?;
        let (generation, wall_ms, ignored_jump_ms, has_unconfirmed_jump) = match introduction {
            Introduction::V1 { generation, wall_ms } => (generation, wall_ms, 0, false),
            Introduction::V2 { generation, wall_ms, ignored_jump_ms, has_unconfirmed_jump } => {
                (generation, wall_ms, ignored_jump_ms, has_unconfirmed_jump)
            }
        };
        self.member_list.record_generation(from, generation)?;
        self.record_clock(from, wall_ms);
        let mut clocks = self.clocks.lock();
        clocks.ignored_jumps.insert(from, ignored_jump_ms);
        clocks.is_steady.insert(from, !has_unconfirmed_jump);
        Ok(())
    }

    fn on_address(&self, from: NodeId, address: &str, introduction: &[u8]) {
        let generation = match decode::<Introduction>(introduction) {
            Ok(Introduction::V1 { generation, .. } | Introduction::V2 { generation, .. }) => {
                generation
            }
            Err(_) => return,
        };
        let claim = AddressClaim { address: address.to_owned(), generation };
        self.member_list.address_book().record_hello(from, claim);
    }

    /// Fences this node if the rejection is permanent. The peer may have information that this node
    /// lacks: a removal is never revoked, and a higher generation means that a newer copy of the
    /// data directory has been in use. The data is left unchanged.
    fn on_rejected(&self, by: NodeId, rejection: &PeerRejection) {
        let partner = self.member_list.partner();
        let for_good = match rejection.code {
            PeerRejectionCode::Unspecified => false,
            PeerRejectionCode::Removed => true,
            PeerRejectionCode::TakenOver { takeover } => partner.must_yield_to(takeover),
            // An older report from this process may have arrived after a newer one.
            PeerRejectionCode::StaleData { known_generation } => {
                self.highest_generation_sent.load(Ordering::Acquire) < known_generation
            }
            PeerRejectionCode::OpenedStaleData { known_generation } => {
                self.start_for(by).is_some_and(|start| start.generation < known_generation)
            }
        };
        // Two sides that were recovered without each other must not both stop.
        let is_absent = partner.absence().is_some_and(|absence| absence.node == by);
        if !for_good || is_absent || self.member_list.is_lost(by) {
            return;
        }
        self.member_list.record_rejection(by, rejection);
        let name = self.member_list.name(by).unwrap_or_else(|| by.to_string());
        match self.local_node.get() {
            Some(LocalNode::Open(node)) => node.fence(&format!("rejected by {name}: {rejection}")),
            // A damaged or unopened node serves nothing, so there is nothing to fence.
            Some(LocalNode::Damaged(_)) | None => {
                tracing::error!(by = name, %rejection, "rejected")
            }
        }
        if let PeerRejectionCode::TakenOver { takeover } = rejection.code {
            return partner.notify_takeover(takeover);
        }
        // Blocking is harmless here, because the node serves nothing. Each rejection retries a
        // failed write. A node without a store has no votes or mail to forget.
        if rejection.code != PeerRejectionCode::Removed
            && !self.member_list.is_storeless()
            && let Err(error) = self.member_list.mark_old_copy()
        {
            tracing::error!(%error, "cannot mark the data directory as an old copy; do not start this node again");
        }
    }

    fn check_feature_level(&self, from: NodeId, level: u32) -> Result<(), PeerRejection> {
        let checked = self.member_list.check_peer_level(from, level);
        checked.map_err(|error| error.to_string().into())
    }

    /// Drops the clock of a removed node, which no longer counts towards the majority.
    fn on_node_removed(&self, node: NodeId) {
        let mut clocks = self.clocks.lock();
        clocks.ignored_jumps.remove(&node);
        clocks.is_steady.remove(&node);
        if clocks.others.remove(&node).is_some()
            && let Some(LocalNode::Open(local_node)) = self.local_node.get()
        {
            self.correct_clock(local_node, &mut clocks);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use mailrook_cluster::{Node, NodeOptions};
    use mailrook_meta::{FeatureLevels, NodeRecord, NodeState, StorelessNodeRoles};
    use mailrook_store_client::state_machine_factory;
    use mailrook_transport::{HandshakePolicy, PeerRejection, PeerRejectionCode};
    use mailrook_types::{NodeId, Timestamp, feature::LEVEL_FROZEN};

    use super::{Introduction, NodeStart, PeerAdmission, StartInfo, encode};
    use crate::member_list::MemberList;

    fn record(id: u64, state: NodeState) -> NodeRecord {
        NodeRecord {
            id: NodeId(id),
            name: format!("node{id}"),
            address: format!("10.0.0.{id}:7424"),
            zone: String::new(),
            state,
            joined: Timestamp(0),
            levels: FeatureLevels { lowest: 1, highest: 7 },
        }
    }

    #[test]
    fn a_node_that_ignores_a_clock_jump_still_tells_its_address() {
        let dir = tempfile::tempdir().unwrap();
        let member_list = Arc::new(MemberList::open(dir.path().join("nodes"), NodeId(1)).unwrap());
        let admission = PeerAdmission::new(Arc::clone(&member_list));
        let introduction = encode(&Introduction::V2 {
            generation: 7,
            wall_ms: 0,
            ignored_jump_ms: 86_400_000,
            has_unconfirmed_jump: false,
        });
        admission.on_address(NodeId(2), "10.1.0.2:7424", &introduction);
        let address = member_list.address_book().address(NodeId(2));
        assert_eq!(address.as_deref(), Some("10.1.0.2:7424"));
    }

    #[tokio::test(start_paused = true)]
    async fn running_peer_before_the_previous_release_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let list = Arc::new(MemberList::open(dir.path().join("nodes"), NodeId(1)).unwrap());
        // The records are those of an outdated release, and count for nothing.
        list.update_from_records(&[1, 2, 3].map(|id| record(id, NodeState::Active))).unwrap();
        let admission = PeerAdmission::new(Arc::clone(&list));
        let hello = |id, level| admission.check_feature_level(NodeId(id), level);
        hello(2, LEVEL_FROZEN).unwrap();
        assert_eq!(list.outdated_peers(), []);

        let rejection = hello(3, LEVEL_FROZEN - 1).unwrap_err();
        assert!(rejection.message.starts_with("node3 runs a release older than"), "{rejection}");
        // Any other code would fence the peer for good.
        assert_eq!(rejection.code, PeerRejectionCode::Unspecified);
        assert_eq!(list.outdated_peers(), [NodeId(3)]);
        assert!(!list.is_among_outdated_peers());
        assert!(list.is_outdated_peer_admitted(&[LEVEL_FROZEN]));
        assert!(!list.is_outdated_peer_admitted(&[LEVEL_FROZEN + 1]));
        hello(2, LEVEL_FROZEN - 1).unwrap_err();
        assert!(list.is_among_outdated_peers());

        // One is upgraded, and the other stopped.
        hello(2, LEVEL_FROZEN).unwrap();
        assert_eq!(list.outdated_peers(), [NodeId(3)]);
        tokio::time::advance(std::time::Duration::from_secs(5)).await;
        assert_eq!(list.outdated_peers(), []);
        assert!(!list.is_outdated_peer_admitted(&[LEVEL_FROZEN]));

        // The previous release returns after the level has risen.
        list.save_feature_level(LEVEL_FROZEN + 1).unwrap();
        hello(2, LEVEL_FROZEN).unwrap_err();
        assert_eq!(list.outdated_peers(), [NodeId(2)]);
        assert!(!list.is_outdated_peer_admitted(&[LEVEL_FROZEN]));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_finally_rejected_node_stops_serving() {
        let dir = tempfile::tempdir().unwrap();
        let options = NodeOptions {
            first_shards: 1,
            disk_reserve_bytes: 0,
            ..NodeOptions::new(dir.path().join("store"))
        };
        let node = Arc::new(Node::open(options, state_machine_factory()).await.unwrap());
        let member_list = MemberList::open(dir.path().join("nodes"), node.node_id()).unwrap();
        let introductions = PeerAdmission::new(Arc::new(member_list));
        introductions.set_open_node(&node);
        let rejected = |code| {
            let words = "for a reason".to_owned();
            introductions.on_rejected(NodeId(2), &PeerRejection { code, message: words });
        };
        let told = node.generation();
        introductions.introduction();
        rejected(PeerRejectionCode::Unspecified);
        // A report that arrived late.
        rejected(PeerRejectionCode::StaleData { known_generation: told });
        assert!(node.groups().all(|group| !group.is_stopped()));
        // The directory was opened at the generation that the others know.
        let known_generation = node.generation_at_start();
        rejected(PeerRejectionCode::OpenedStaleData { known_generation });
        assert!(node.groups().all(|group| !group.is_stopped()));
        let known_generation = node.generation_at_start() + 1;
        rejected(PeerRejectionCode::OpenedStaleData { known_generation });
        assert!(node.groups().all(|group| group.is_stopped()));
        let old_copies = introductions.member_list.old_copies();
        assert!(old_copies.contains(&node.node_id()));
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn rejected_copy_stays_rejected_after_its_generation_catches_up() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let start = |at: usize| {
            let list = MemberList::open(dirs[at].path().join("nodes"), NodeId(at as u64 + 1));
            PeerAdmission::new(Arc::new(list.unwrap()))
        };
        let peer = start(1);
        peer.member_list.record_generation(NodeId(1), 1).unwrap();
        let greet = |copy: &PeerAdmission| peer.check_introduction(NodeId(1), copy.introduction());
        let first = start(0);
        first.on_rejected(NodeId(2), &greet(&first).unwrap_err());

        let options = NodeOptions {
            first_shards: 1,
            disk_reserve_bytes: 0,
            ..NodeOptions::new(dirs[0].path().join("store"))
        };
        let node = Arc::new(Node::open(options, state_machine_factory()).await.unwrap());
        let restarted = start(0);
        restarted.set_open_node(&node);
        assert!(node.groups().all(|group| group.is_stopped()));
        assert!(greet(&restarted).is_err());
        restarted.member_list.unmark_old_copy().unwrap();
        assert!(!start(0).member_list.is_old_copy());
        node.shutdown().await;
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn absent_peer_notices_a_revert_after_any_number_of_starts() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (own, store) = (NodeId(1), dirs[0].path().join("store"));
        let open = |at: usize| {
            let list =
                MemberList::open(dirs[at].path().join("nodes"), NodeId(at as u64 + 1)).unwrap();
            list.update_from_records(&[1, 2].map(|id| record(id, NodeState::Active))).unwrap();
            PeerAdmission::new(Arc::new(list))
        };
        let peer = open(1);
        // Returns the peer's verdict if that is up, and the first generation. Others see it anyway.
        let run = async |is_peer_up: bool| {
            let options = NodeOptions {
                first_shards: 1,
                disk_reserve_bytes: 0,
                ..NodeOptions::new(store.clone())
            };
            let node = Arc::new(Node::open(options, state_machine_factory()).await.unwrap());
            let admission = open(0);
            admission.set_open_node(&node);
            let (start, introduction) = (admission.start_info(NodeId(2)), admission.introduction());
            let mut verdict = Ok(());
            if is_peer_up {
                verdict = peer.check_hello(own, start, introduction).await;
                let start = encode(&StartInfo::V1(NodeStart { run_id: 1, generation: 0 })).into();
                admission.check_hello(NodeId(2), start, peer.introduction()).await.unwrap();
            }
            let opened_at = node.generation_at_start();
            node.shutdown().await;
            (verdict.map_err(|rejection| rejection.code), opened_at)
        };
        for is_peer_up in [true, false, false, true, true] {
            assert_eq!(run(is_peer_up).await.0, Ok(()));
        }

        // The peer has seen more than this directory has, as after a revert.
        let known_generation = peer.member_list.generation(own) + (2 << 16);
        peer.member_list.record_generation(own, known_generation).unwrap();
        while run(false).await.1 <= known_generation {}
        assert_eq!(run(true).await.0, Err(PeerRejectionCode::OpenedStaleData { known_generation }));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_clocks_of_nodes_without_a_store_do_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let options = NodeOptions {
            first_shards: 1,
            disk_reserve_bytes: 0,
            ..NodeOptions::new(dir.path().join("store"))
        };
        let node = Arc::new(Node::open(options, state_machine_factory()).await.unwrap());
        let member_list =
            Arc::new(MemberList::open(dir.path().join("nodes"), node.node_id()).unwrap());
        let roles = StorelessNodeRoles { front: true, proxy: true };
        let storeless = [2, 3].map(|id| record(id, NodeState::Storeless(roles)));
        member_list.update_from_records(&storeless).unwrap();
        let introductions = PeerAdmission::new(Arc::clone(&member_list));
        introductions.set_open_node(&node);
        let day_ms = 86_400_000;
        let corrected = || {
            let clocks = introductions.clocks.lock();
            clocks.correction_ms(
                clocks.clock_at_start(node.wall_clock_ms()),
                &introductions.member_list,
            )
        };
        let correction_ms = || {
            for id in [2, 3] {
                introductions.record_clock(NodeId(id), node.wall_clock_ms() + day_ms);
            }
            corrected()
        };
        assert_eq!(correction_ms(), 0);
        // Clocks of unknown nodes do not count, either.
        for id in [4, 5] {
            introductions.record_clock(NodeId(id), node.wall_clock_ms() + day_ms);
        }
        assert_eq!(corrected(), 0);
        // Two nodes with a store are a majority.
        member_list.update_from_records(&[2, 3].map(|id| record(id, NodeState::Active))).unwrap();
        let corrected = correction_ms();
        assert!((corrected - day_ms).abs() < 1000, "{corrected}");
        let agree = || introductions.most_clocks_agree(std::time::Duration::from_secs(300));
        assert_eq!(agree(), Some(true));
        introductions.record_clock(NodeId(3), node.wall_clock_ms() + 2 * day_ms);
        assert_eq!(agree(), Some(false));
        // Without their stores they are none.
        member_list.update_from_records(&storeless).unwrap();
        assert_eq!(correction_ms(), 0);
        // Without a store of its own this node follows the only node that has one.
        let own_id = node.node_id().0;
        let nodes = [(own_id, storeless[0].state), (2, NodeState::Active)];
        member_list.update_from_records(&nodes.map(|(id, state)| record(id, state))).unwrap();
        assert!((correction_ms() - day_ms).abs() < 1000);
        let ahead = |id| introductions.clock_offset_ms(NodeId(id)).unwrap();
        assert!((ahead(own_id) + day_ms).abs() < 1000 && ahead(2).abs() < 1000);
        node.shutdown().await;
    }

    #[test]
    fn clocks_of_nodes_that_have_left_are_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let member_list = MemberList::open(dir.path().join("nodes"), NodeId(1)).unwrap();
        member_list.update_from_records(&[2, 3].map(|id| record(id, NodeState::Active))).unwrap();
        let introductions = PeerAdmission::new(Arc::new(member_list));
        let day = 86_400_000;
        for node in [2, 3] {
            introductions.clocks.lock().others.insert(NodeId(node), day);
        }
        let correction_ms =
            || introductions.clocks.lock().correction_ms(0, &introductions.member_list);
        assert_eq!(correction_ms(), day);
        introductions.on_node_removed(NodeId(2));
        introductions.on_node_removed(NodeId(3));
        introductions.on_node_removed(NodeId(3));
        assert_eq!(correction_ms(), 0);
        assert!(introductions.clocks.lock().others.is_empty());
    }
}
