//! This node's local copy of the cluster's member list, with addresses and the feature level. It
//! remains available while the directory is unreachable.
//!
//! A version that is too old for the cluster's feature level is refused here, before it can read
//! data in a format that it does not support. So is a peer that is older than the previous release.
//!
//! Stored as a versioned record in the file `nodes` in the cluster directory. Nodes and the feature
//! level from the directory take effect only once they are on disk, so that a rejected node is
//! still rejected after a restart. Peer generations are stored in a separate file
//! ([`PeerGenerations`]).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use mailrook_kv::{decode, encode};
use mailrook_meta::{NodeRecord, NodeState};
use mailrook_store_client::KnownPeers;
use mailrook_transport::{PeerRejection, PeerRejectionCode};
use mailrook_types::{NodeId, feature::LEVEL_FROZEN, link_errors};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{
    FeatureLevelError,
    address_book::{ADDRESS_BOOK_FILE, AddressBook},
    files::{self, FileError, damaged},
    old_copies::OldCopies,
    outdated_peers::{OutdatedPeers, is_outdated},
    partner_admission::PartnerAdmission,
    peer_generations::{NodeStart, PeerGenerations},
    unreported_starts::UNREPORTED_STARTS_FILE,
};

/// A peer, as last read from the directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// Human-readable name, unique among members.
    pub name: String,
    /// Advertised address, as `host:port`.
    pub address: String,
    /// True if the node has been removed from the cluster. Removal is permanent.
    pub removed: bool,
    /// Highest generation of the peer's data directory seen when this record was written. Kept for
    /// older versions, which store it nowhere else.
    pub generation: u64,
    /// True for a node without the store role, which holds no replicas. Encoded separately, because
    /// older record formats have no field for it.
    #[serde(skip)]
    pub storeless: bool,
}

#[derive(Serialize, Deserialize)]
enum StoredMemberList {
    V1(BTreeMap<NodeId, MemberInfo>),
    V2 {
        nodes: BTreeMap<NodeId, MemberInfo>,
        feature_level: u32,
    },
    /// Format for a member list that contains nodes without a store. It is written only in that
    /// case, because older versions do not support it.
    V3 {
        nodes: BTreeMap<NodeId, MemberInfo>,
        feature_level: u32,
        storeless: BTreeSet<NodeId>,
    },
}

impl StoredMemberList {
    fn from_members(nodes: BTreeMap<NodeId, MemberInfo>, feature_level: u32) -> StoredMemberList {
        let storeless = nodes.iter().filter(|(_, known)| known.storeless);
        let storeless: BTreeSet<NodeId> = storeless.map(|(id, _)| *id).collect();
        if storeless.is_empty() {
            return StoredMemberList::V2 { nodes, feature_level };
        }
        StoredMemberList::V3 { nodes, feature_level, storeless }
    }

    /// Returns the nodes and the cluster's feature level.
    fn into_members(self) -> (BTreeMap<NodeId, MemberInfo>, u32) {
        match self {
            StoredMemberList::V1(known) => (known, FIRST_LEVEL),
            StoredMemberList::V2 { nodes, feature_level } => (nodes, feature_level),
            StoredMemberList::V3 { mut nodes, feature_level, storeless } => {
                for (id, known) in &mut nodes {
                    known.storeless = storeless.contains(id);
                }
                (nodes, feature_level)
            }
        }
    }
}

/// File name of the [`PeerGenerations`], next to the member list.
pub(crate) const PEER_GENERATIONS_FILE: &str = "heard";

/// Name of an empty file that marks this data directory as an old copy. Its generation still rises,
/// so the peers alone would eventually admit it.
pub(crate) const OLD_COPY_FILE: &str = "old-copy";

/// Feature level that is assumed until the cluster's level is known.
const FIRST_LEVEL: u32 = 1;

/// The persistent member list.
#[derive(Debug)]
pub struct MemberList {
    path: PathBuf,
    own: NodeId,
    /// Members and the cluster's feature level. The lock is never held during disk writes.
    nodes: Mutex<MemberState>,
    /// Serialises writes of the file.
    saving: Mutex<()>,
    generations: Arc<PeerGenerations>,
    old_copies: Mutex<OldCopies>,
    is_old_copy: AtomicBool,
    /// Nodes that a recovery has declared lost, whatever the directory says.
    lost: Mutex<BTreeSet<NodeId>>,
    partner: PartnerAdmission,
    outdated_peers: Mutex<OutdatedPeers>,
    /// False in a test node that poses as an outdated release, and so must admit its like.
    refuses_outdated_peers: bool,
    address_book: AddressBook,
    /// Called with the names of all nodes whenever they change.
    name_observer: fn(BTreeMap<NodeId, String>),
}

#[derive(Debug)]
struct MemberState {
    members: BTreeMap<NodeId, MemberInfo>,
    /// The cluster's feature level.
    feature_level: u32,
    /// True if there are unsaved changes.
    is_unsaved: bool,
}

impl MemberState {
    fn members_from_records(&self, records: &[NodeRecord]) -> BTreeMap<NodeId, MemberInfo> {
        let known = |record: &NodeRecord| {
            let generation = self.members.get(&record.id).map_or(0, |known| known.generation);
            let known = MemberInfo {
                name: record.name.clone(),
                address: record.address.clone(),
                removed: matches!(record.state, NodeState::Removed { .. }),
                generation,
                storeless: matches!(record.state, NodeState::Storeless(_)),
            };
            (record.id, known)
        };
        records.iter().map(known).collect()
    }
}

impl MemberList {
    /// Loads the list from `path`. A missing file yields an empty list.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn open(path: PathBuf, own: NodeId) -> Result<MemberList, FileError> {
        let (known, feature_level) = match files::read(&path)? {
            Some(bytes) => {
                let stored: StoredMemberList =
                    decode(&bytes).map_err(|error| damaged(&path, error))?;
                stored.into_members()
            }
            None => (BTreeMap::new(), FIRST_LEVEL),
        };
        let generations = known.iter().map(|(id, known)| (*id, known.generation));
        let generations = Arc::new(PeerGenerations::open(
            path.with_file_name(PEER_GENERATIONS_FILE),
            generations,
        )?);
        let nodes = Mutex::new(MemberState { members: known, feature_level, is_unsaved: false });
        let book_path = path.with_file_name(ADDRESS_BOOK_FILE);
        let marker = files::read(&path.with_file_name(OLD_COPY_FILE))?;
        Ok(MemberList {
            is_old_copy: AtomicBool::new(marker.is_some()),
            address_book: AddressBook::open(book_path, Arc::clone(&generations)),
            path,
            own,
            nodes,
            saving: Mutex::new(()),
            generations,
            old_copies: Mutex::default(),
            lost: Mutex::default(),
            partner: PartnerAdmission::default(),
            outdated_peers: Mutex::default(),
            refuses_outdated_peers: true,
            name_observer: drop,
        })
    }

    /// Registers a callback that receives the names of all nodes, immediately and after each
    /// change.
    #[must_use]
    pub fn with_name_observer(self, name_observer: fn(BTreeMap<NodeId, String>)) -> MemberList {
        let list = MemberList { name_observer, ..self };
        list.notify_names(&list.nodes.lock());
        list
    }

    /// Sets the highest feature level that this node supports, which only tests lower.
    #[must_use]
    pub fn with_level_max(self, highest: u32) -> MemberList {
        MemberList { refuses_outdated_peers: !is_outdated(highest), ..self }
    }

    fn notify_names(&self, nodes: &MemberState) {
        let name = |(id, known): (&NodeId, &MemberInfo)| {
            let name = known.name.clone();
            // Another node may since have reused the name.
            (*id, if known.removed { name + " (removed)" } else { name })
        };
        (self.name_observer)(nodes.members.iter().map(name).collect());
    }

    /// The cluster's last known feature level.
    pub fn feature_level(&self) -> u32 {
        self.nodes.lock().feature_level
    }

    /// True if this level and these records are already known and saved to disk.
    pub(crate) fn is_up_to_date(&self, level: u32, records: &[NodeRecord]) -> bool {
        let nodes = self.nodes.lock();
        !nodes.is_unsaved
            && level <= nodes.feature_level
            && nodes.members_from_records(records) == nodes.members
    }

    /// Saves the cluster's feature level, which never decreases. Blocks until it is durable.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The level still takes effect.
    pub fn save_feature_level(&self, level: u32) -> Result<(), FileError> {
        let mut nodes = self.nodes.lock();
        if level > nodes.feature_level {
            nodes.feature_level = level;
            nodes.is_unsaved = true;
        }
        let is_unsaved = nodes.is_unsaved;
        drop(nodes);
        if is_unsaved { self.save() } else { Ok(()) }
    }

    /// Forgets the feature level, because a restored site takes the place of this cluster.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn forget_feature_level(&self) -> Result<(), FileError> {
        self.nodes.lock().feature_level = FIRST_LEVEL;
        self.save()
    }

    /// Checks that a version that supports levels up to `highest` can participate in the cluster.
    ///
    /// # Errors
    /// Fails if the version is too old.
    pub fn check_level(&self, highest: u32) -> Result<(), FeatureLevelError> {
        let level = self.feature_level();
        if highest >= level {
            return Ok(());
        }
        Err(FeatureLevelError::NodeTooOld { level, highest })
    }

    /// Checks that the node `name`, which supports levels up to `highest`, can run beside this one.
    pub(crate) fn check_release(&self, name: &str, highest: u32) -> Result<(), FeatureLevelError> {
        match self.refuses_outdated_peers && is_outdated(highest) {
            true => Err(FeatureLevelError::PeerOutdated(name.to_owned())),
            false => Ok(()),
        }
    }

    /// Checks the highest level in a peer's hello against the cluster and this node.
    pub(crate) fn check_peer_level(
        &self,
        peer: NodeId,
        highest: u32,
    ) -> Result<(), FeatureLevelError> {
        let name = self.name(peer).unwrap_or_else(|| peer.to_string());
        // Once the level has risen, going through the previous release is no remedy.
        let checked = self.check_level(highest).and(self.check_release(&name, highest));
        self.outdated_peers.lock().record_hello(peer, checked.is_err());
        checked
    }

    /// Returns the running peers that are refused because their release is too old.
    pub fn outdated_peers(&self) -> Vec<NodeId> {
        self.outdated_peers.lock().running()
    }

    /// True if most of the other store nodes run an outdated release. A single one that comes back
    /// to an upgraded cluster of three or more never does.
    pub fn is_among_outdated_peers(&self) -> bool {
        let (stores, outdated) = (self.peer_ids(), self.outdated_peers());
        2 * stores.iter().filter(|peer| outdated.contains(peer)).count() > stores.len()
    }

    /// True if an outdated peer is running, and is still admitted by a peer of the previous release.
    /// It could then lead groups that this node cannot reach. `connected` has the highest level of
    /// each connected peer.
    pub fn is_outdated_peer_admitted(&self, connected: &[u32]) -> bool {
        is_outdated(self.feature_level())
            && connected.contains(&LEVEL_FROZEN)
            && !self.outdated_peers().is_empty()
    }

    /// Name of a node, if it is known.
    pub fn name(&self, node: NodeId) -> Option<String> {
        let nodes = self.nodes.lock();
        nodes.members.get(&node).map(|known| known.name.clone())
    }

    /// Seeds at which the search for an unreachable node has failed, each with the cause.
    pub fn failed_seeds(&self) -> BTreeMap<String, String> {
        self.address_book.failed_seeds.lock().clone()
    }

    /// Addresses that the other nodes have advertised.
    pub(crate) fn address_book(&self) -> &AddressBook {
        &self.address_book
    }

    /// Returns the node's address according to the directory, which may be out of date.
    pub(crate) fn registered_address(&self, node: NodeId) -> Option<String> {
        let nodes = self.nodes.lock();
        nodes.members.get(&node).map(|known| known.address.clone())
    }

    /// Returns all other known nodes, including removed ones, with their most recently advertised
    /// addresses.
    pub fn others(&self) -> BTreeMap<NodeId, MemberInfo> {
        let mut known = self.nodes.lock().members.clone();
        known.remove(&self.own);
        for (id, known) in &mut known {
            known.removed |= self.is_lost(*id);
            if let Some(address) = self.address_book.address(*id) {
                known.address = address;
            }
        }
        known
    }

    /// Adds the nodes that it lacks although they have advertised an address, and returns them. They
    /// have joined since the time to which this node was reverted.
    pub fn add_unknown(&self) -> BTreeMap<NodeId, String> {
        let (mut unknown, mut nodes) = (self.address_book.addresses(), self.nodes.lock());
        unknown.retain(|id, _| !nodes.members.contains_key(id));
        for (id, address) in unknown.clone() {
            let name = id.to_string();
            let known =
                MemberInfo { name, address, removed: false, generation: 0, storeless: false };
            nodes.members.insert(id, known);
        }
        unknown
    }

    /// Lets the node whose cluster directory is `folder` admit old copies, from its next start on.
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    pub fn forget_generations(folder: &Path) -> Result<(), FileError> {
        files::remove(&folder.join(PEER_GENERATIONS_FILE))
    }

    /// Treats nodes as removed until this process ends.
    pub fn declare_lost(&self, nodes: impl IntoIterator<Item = NodeId>) {
        self.lost.lock().extend(nodes);
    }

    /// True if a recovery has declared the node lost.
    pub(crate) fn is_lost(&self, node: NodeId) -> bool {
        self.lost.lock().contains(&node)
    }

    /// Admission of the other node of a pair, after it was declared lost.
    pub fn partner(&self) -> &PartnerAdmission {
        &self.partner
    }

    /// Returns the highest generation that a node has reported.
    pub fn generation(&self, node: NodeId) -> u64 {
        self.generations.generation(node)
    }

    /// Returns all other members, whether or not they have the store role.
    pub fn other_members(&self) -> Vec<NodeId> {
        let others = self.others().into_iter();
        let present = others.filter(|(_, known)| !known.removed);
        present.map(|(id, _)| id).collect()
    }

    /// True if this node is known not to have the store role.
    pub(crate) fn is_storeless(&self) -> bool {
        let nodes = self.nodes.lock();
        nodes.members.get(&self.own).is_some_and(|own| own.storeless)
    }

    /// True if the node is a known member with the store role.
    pub(crate) fn has_store(&self, node: NodeId) -> bool {
        let nodes = self.nodes.lock();
        let known = nodes.members.get(&node);
        known.is_some_and(|known| !known.storeless && !known.removed)
    }

    /// Replaces the list with the directory's records, and returns true if anything changed. Blocks
    /// until it is durable.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The new list still takes effect.
    pub fn update_from_records(&self, records: &[NodeRecord]) -> Result<bool, FileError> {
        let mut nodes = self.nodes.lock();
        let next = nodes.members_from_records(records);
        let is_news = next != nodes.members;
        if is_news {
            nodes.members = next;
            nodes.is_unsaved = true;
            self.notify_names(&nodes);
        }
        let is_unsaved = nodes.is_unsaved;
        drop(nodes);
        if is_unsaved {
            self.save()?;
        }
        Ok(is_news)
    }

    /// Records the data directory generation that a node reports, or rejects the node if it was
    /// removed or runs from an old copy of its data directory. Does not block on disk I/O.
    pub(crate) fn record_generation(
        &self,
        node: NodeId,
        generation: u64,
    ) -> Result<(), PeerRejection> {
        self.check_not_removed(node)?;
        let code = |known_generation| PeerRejectionCode::StaleData { known_generation };
        let recorded = self.generations.record_generation(node, generation);
        recorded.map_err(|known_generation| {
            self.old_copy_rejection(node, generation, known_generation, code(known_generation))
        })?;
        self.old_copies.lock().admit(node);
        Ok(())
    }

    /// Records a peer's permanent rejection of this node.
    pub(crate) fn record_rejection(&self, by: NodeId, rejection: &PeerRejection) {
        let mut old_copies = self.old_copies.lock();
        match rejection.code {
            // The cluster has had a quorum since, so what this node knows is obsolete.
            PeerRejectionCode::Removed | PeerRejectionCode::TakenOver { .. } => {
                *old_copies = OldCopies::default()
            }
            _ => old_copies.record_rejection(by, &rejection.message),
        }
    }

    /// True if a peer has rejected this data directory as an old copy, even before a restart.
    pub fn is_old_copy(&self) -> bool {
        self.is_old_copy.load(Ordering::Acquire)
    }

    /// Marks this data directory as an old copy. Blocks until that is durable, unless it already is.
    pub(crate) fn mark_old_copy(&self) -> Result<(), FileError> {
        self.is_old_copy.store(true, Ordering::Release);
        let _one = self.saving.lock();
        let path = self.path.with_file_name(OLD_COPY_FILE);
        match files::read(&path)? {
            Some(_) => Ok(()),
            None => files::replace(&path, b""),
        }
    }

    /// Lets an old copy serve again, after all its replicas have been recovered.
    ///
    /// # Errors
    /// Fails if the marker file cannot be removed.
    pub fn unmark_old_copy(&self) -> Result<(), FileError> {
        files::remove(&self.path.with_file_name(UNREPORTED_STARTS_FILE))?;
        files::remove(&self.path.with_file_name(OLD_COPY_FILE))?;
        self.is_old_copy.store(false, Ordering::Release);
        Ok(())
    }

    /// Returns the members that are known to run from old copies of their data directories, which
    /// may include this node.
    pub fn old_copies(&self) -> BTreeSet<NodeId> {
        let mut all = self.old_copies.lock().all(self.own);
        all.retain(|node| self.check_not_removed(*node).is_ok());
        all
    }

    /// Returns all members with the store role, which may include this node.
    pub fn store_members(&self) -> Vec<NodeId> {
        let mut members = self.peer_ids();
        members.extend(self.has_store(self.own).then_some(self.own));
        members.sort_unstable();
        members
    }

    /// Records this process's start. Blocks until that is durable.
    pub(crate) fn record_own_start(&self, start: NodeStart) -> Result<(), FileError> {
        let peers = self.other_members().into_iter().map(|id| (id, self.generation(id)));
        self.generations.own_starts.begin(start, peers);
        self.generations.save().map(drop)
    }

    /// Returns the start that a peer gets, unless it has joined since this process began.
    pub(crate) fn start_for(&self, peer: NodeId) -> Option<NodeStart> {
        self.generations.own_starts.get(peer)
    }

    /// Records a node's startup information during the handshake, or rejects the node like
    /// [`MemberList::record_generation`].
    pub(crate) fn record_start(&self, node: NodeId, start: NodeStart) -> Result<(), PeerRejection> {
        self.check_not_removed(node)?;
        let code = |known_generation| PeerRejectionCode::OpenedStaleData { known_generation };
        let recorded = self.generations.record_start(node, start);
        recorded.map_err(|known_generation| {
            self.old_copy_rejection(
                node,
                start.generation,
                known_generation,
                code(known_generation),
            )
        })
    }

    /// Waits until a node's startup information is on disk, or until a timeout.
    pub(crate) fn wait_until_start_saved(&self, node: NodeId) -> impl Future<Output = ()> + use<> {
        Arc::clone(&self.generations).wait_until_run_saved(node)
    }

    /// Writes unsaved peer generations and addresses to disk, blocking until they are durable.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn save_generations(&self) -> Result<(), FileError> {
        self.generations.save()?;
        self.address_book.save()
    }

    /// Rejects removed and absent nodes. An unknown node is assumed to have just joined, and its
    /// certificate is sufficient proof.
    fn check_not_removed(&self, node: NodeId) -> Result<(), PeerRejection> {
        let nodes = self.nodes.lock();
        let known = nodes.members.get(&node);
        if !known.is_some_and(|known| known.removed) && !self.is_lost(node) {
            return self.partner.check(node);
        }
        let words = format!(
            "{} {} and cannot rejoin: its data may be missing writes \
             acknowledged since its removal. Its data directory is left unchanged; with an empty \
             data directory, it can join as a new node. To save mail that only it has, stop it, and give \
             a copy of its data directory to `mailrook recover --merge DIR` on a member",
            known.map_or_else(|| node.to_string(), |known| known.name.clone()),
            link_errors::NODE_REMOVED
        );
        let code = PeerRejectionCode::Removed;
        Err(PeerRejection { code, message: words })
    }

    fn old_copy_rejection(
        &self,
        node: NodeId,
        generation: u64,
        known_generation: u64,
        code: PeerRejectionCode,
    ) -> PeerRejection {
        let name = self.name(node).unwrap_or_else(|| node.to_string());
        let list = self.old_copies.lock().reject(self.own, node);
        let words = format!(
            "the data directory of {name} is an old copy: it reports generation {generation}, but \
             had already reached generation {known_generation}, so it could vote twice or serve \
             stale mail. `mailrook recover` admits it again{list}"
        );
        PeerRejection { code, message: words }
    }

    fn save(&self) -> Result<(), FileError> {
        let _one = self.saving.lock();
        self.save_locked()
    }

    /// Writes the current list. The caller must hold `saving`.
    fn save_locked(&self) -> Result<(), FileError> {
        // Save the generations first. If the list has higher ones than their own file, they are
        // assumed to come from an older version that does not use that file.
        let generations = self.generations.save()?;
        let mut nodes = self.nodes.lock();
        let (mut known, feature_level) = (nodes.members.clone(), nodes.feature_level);
        // Any later change sets the flag again.
        nodes.is_unsaved = false;
        drop(nodes);
        for (id, known) in &mut known {
            known.generation = generations.get(id).copied().unwrap_or_default();
        }
        let stored = StoredMemberList::from_members(known, feature_level);
        let written = files::replace(&self.path, &encode(&stored));
        if written.is_err() {
            self.nodes.lock().is_unsaved = true;
        }
        written
    }
}

/// Lists only nodes with the store role, because other nodes would merely forward a leader lookup.
impl KnownPeers for MemberList {
    fn peer_ids(&self) -> Vec<NodeId> {
        let others = self.others();
        let present = others.into_iter().filter(|(_, known)| !known.removed && !known.storeless);
        present.map(|(id, _)| id).collect()
    }
}

#[cfg(test)]
mod tests {
    use mailrook_meta::FeatureLevels;
    use mailrook_types::Timestamp;

    use super::*;

    fn record(id: u64, state: NodeState) -> NodeRecord {
        NodeRecord {
            id: NodeId(id),
            name: format!("node{id}"),
            address: format!("10.0.0.{id}:7424"),
            zone: String::new(),
            state,
            joined: Timestamp(0),
            levels: FeatureLevels { lowest: 1, highest: 1 },
        }
    }

    #[tokio::test]
    async fn the_list_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("nodes");
        let list = Arc::new(MemberList::open(path.clone(), NodeId(1)).unwrap());
        let records = [1, 2, 3].map(|id| record(id, NodeState::Active));
        assert!(list.update_from_records(&records).unwrap());
        assert!(!list.update_from_records(&records).unwrap());
        assert_eq!(list.peer_ids(), [NodeId(2), NodeId(3)]);
        list.record_generation(NodeId(2), 500).unwrap();
        list.save_generations().unwrap();
        let again = MemberList::open(path, NodeId(1)).unwrap();
        assert_eq!(again.others(), list.others());
        again.record_generation(NodeId(2), 499).unwrap_err();
    }

    #[test]
    fn nodes_without_a_store_are_listed_and_not_asked_for_leaders() {
        use mailrook_meta::StorelessNodeRoles;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("nodes");
        let list = MemberList::open(path.clone(), NodeId(1)).unwrap();
        let roles = StorelessNodeRoles { front: true, proxy: false };
        let without = [record(2, NodeState::Active), record(3, NodeState::Storeless(roles))];
        assert!(list.update_from_records(&without).unwrap());
        for list in [&list, &MemberList::open(path.clone(), NodeId(1)).unwrap()] {
            assert_eq!(list.peer_ids(), [NodeId(2)]);
            assert_eq!(list.other_members(), [NodeId(2), NodeId(3)]);
            assert!(list.has_store(NodeId(2)) && !list.has_store(NodeId(3)));
            assert!(!list.has_store(NodeId(4)), "nothing is known of it");
            assert!(!list.update_from_records(&without).unwrap(), "nothing new");
        }
        // With a store on every node, older programs can read the file again.
        let with = [2, 3].map(|id| record(id, NodeState::Active));
        assert!(list.update_from_records(&with).unwrap());
        assert_eq!(list.peer_ids(), [NodeId(2), NodeId(3)]);
        let written = files::read(&path).unwrap().unwrap();
        assert!(matches!(decode(&written), Ok(StoredMemberList::V2 { .. })));
    }

    #[test]
    fn an_unsaved_list_is_not_up_to_date() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("nodes");
        let list = MemberList::open(path, NodeId(1)).unwrap();
        let records = [1, 2].map(|id| record(id, NodeState::Active));
        assert!(!list.is_up_to_date(1, &records));
        list.update_from_records(&records).unwrap();
        assert!(list.is_up_to_date(1, &records));
        std::fs::remove_dir_all(dir.path()).unwrap();
        list.save_feature_level(2).unwrap_err();
        assert!(!list.is_up_to_date(2, &records));
        std::fs::create_dir(dir.path()).unwrap();
        list.save_feature_level(2).unwrap();
        assert!(list.is_up_to_date(2, &records));
    }

    #[test]
    fn a_program_that_is_too_old_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("nodes");
        // A file of the first version.
        files::replace(&path, &encode(&StoredMemberList::V1(BTreeMap::new()))).unwrap();
        let list = MemberList::open(path.clone(), NodeId(1)).unwrap();
        list.check_level(1).unwrap();
        list.save_feature_level(2).unwrap();
        list.save_feature_level(1).unwrap();
        let again = MemberList::open(path, NodeId(1)).unwrap();
        assert!(again.check_level(1).unwrap_err().to_string().contains("level 2"));
        again.check_level(2).unwrap();
    }

    #[tokio::test]
    async fn an_old_copy_and_a_removed_node_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let list = Arc::new(MemberList::open(dir.path().join("nodes"), NodeId(1)).unwrap());
        let at = Timestamp(5);
        list.update_from_records(&[
            record(2, NodeState::Active),
            record(3, NodeState::Removed { at }),
        ])
        .unwrap();
        list.record_generation(NodeId(2), 70).unwrap();
        list.record_generation(NodeId(2), 70).unwrap();
        let old = list.record_generation(NodeId(2), 69).unwrap_err();
        assert!(
            old.message.contains("old copy")
                && old.code == PeerRejectionCode::StaleData { known_generation: 70 }
        );
        assert_eq!(list.old_copies(), BTreeSet::from([NodeId(2)]));
        list.record_generation(NodeId(2), 70).unwrap();
        assert!(list.old_copies().is_empty());
        let removed = list.record_generation(NodeId(3), 1).unwrap_err();
        assert!(removed.message.contains("removed") && removed.code == PeerRejectionCode::Removed);
        assert_eq!(list.peer_ids(), [NodeId(2)]);
    }
}
