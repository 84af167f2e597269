//! Addresses that peers have advertised. They take precedence over those in the directory, which
//! cannot be updated until a quorum of nodes have found each other.
//!
//! A claim states that a node had a given address at a given generation (write count) of its data
//! directory, and the claim with the highest generation wins. The generation increases at every
//! startup, so a node's new address replaces its old one, and an old copy of the node cannot revert
//! it. A wrong claim only wastes time, because TLS authenticates the node that responds.
//!
//! Stored as a versioned record in the file `addresses` in the cluster directory. Older versions
//! ignore it.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use mailrook_kv::{decode, encode};
use mailrook_transport::NodeName;
use mailrook_types::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::{
    files::{self, FileError, damaged},
    peer_generations::PeerGenerations,
};

/// File name of the [`AddressBook`], next to the member list.
pub(crate) const ADDRESS_BOOK_FILE: &str = "addresses";

/// Address that a node advertised, with the generation of its data directory at that time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AddressClaim {
    /// Advertised address, as `host:port`.
    pub(crate) address: String,
    pub(crate) generation: u64,
}

/// Advertised addresses, by node.
pub(crate) type AddressClaims = BTreeMap<NodeId, AddressClaim>;

#[derive(Serialize, Deserialize)]
enum StoredAddressBook {
    V1(AddressClaims),
}

/// The latest address claim of each peer.
#[derive(Debug)]
pub(crate) struct AddressBook {
    pub(crate) path: PathBuf,
    /// Cause of the last failed probe, by seed. It is not stored.
    pub(crate) failed_seeds: Mutex<BTreeMap<String, String>>,
    /// Latest address claim of each peer. The lock is never held during disk writes.
    claims: Mutex<AddressClaims>,
    generations: Arc<PeerGenerations>,
    is_unsaved: AtomicBool,
    /// Serialises writes of the file.
    saving: Mutex<()>,
    moved: Notify,
}

impl AddressBook {
    /// Loads the file at `path`. A missing or damaged file yields an empty address book, which
    /// subsequent handshakes repopulate.
    pub(crate) fn open(path: PathBuf, generations: Arc<PeerGenerations>) -> AddressBook {
        let stored = files::read(&path).and_then(|bytes| {
            let decoded = bytes.map(|bytes| decode::<StoredAddressBook>(&bytes));
            decoded.transpose().map_err(|error| damaged(&path, error))
        });
        let claims = match stored {
            Ok(Some(StoredAddressBook::V1(claims))) => claims,
            Ok(None) => AddressClaims::new(),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot read the saved node addresses; using the registered addresses until \
                     the nodes advertise theirs"
                );
                AddressClaims::new()
            }
        };
        AddressBook {
            path,
            failed_seeds: Mutex::default(),
            claims: Mutex::new(claims),
            generations,
            is_unsaved: AtomicBool::new(false),
            saving: Mutex::new(()),
            moved: Notify::new(),
        }
    }

    /// Returns the address that a node most recently advertised.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        let claims = self.claims.lock();
        claims.get(&node).map(|claim| claim.address.clone())
    }

    /// Returns the addresses of all nodes.
    pub(crate) fn addresses(&self) -> BTreeMap<NodeId, String> {
        self.claims.lock().iter().map(|(node, claim)| (*node, claim.address.clone())).collect()
    }

    /// Records the address from an admitted node's handshake. It also replaces a claim with the
    /// same generation, because a node that starts on a full disk cannot advance its generation.
    pub(crate) fn record_hello(&self, node: NodeId, claim: AddressClaim) {
        let mut claims = self.claims.lock();
        let known = claims.get(&node).map_or(0, |known| known.generation);
        if claim.generation >= known {
            self.replace(&mut claims, node, claim);
        }
    }

    /// Records a claim forwarded by a third node, if it is newer than anything known about that
    /// node.
    pub(crate) fn record_report(&self, node: NodeId, claim: AddressClaim) {
        let heard = self.generations.generation(node);
        let mut claims = self.claims.lock();
        let known = claims.get(&node).map_or(0, |known| known.generation);
        if claim.generation > known.max(heard) {
            self.replace(&mut claims, node, claim);
        }
    }

    fn replace(&self, claims: &mut AddressClaims, node: NodeId, claim: AddressClaim) {
        let before = claims.insert(node, claim.clone());
        if before.as_ref() != Some(&claim) {
            self.is_unsaved.store(true, Ordering::Release);
        }
        match before {
            Some(before) if before.address == claim.address => return,
            Some(before) => {
                let (from, to) = (&before.address, &claim.address);
                tracing::info!(peer = %NodeName(node), %from, %to, "a node changed its address");
            }
            None => {}
        }
        self.moved.notify_one();
    }

    /// Returns claims to forward to a peer. Each carries the generation at which its node was last
    /// seen, because pings contain no address.
    pub(crate) fn claims(&self, nodes: &[NodeId]) -> AddressClaims {
        let claim = |node: &NodeId| {
            let mut claim = self.claims.lock().get(node)?.clone();
            claim.generation = claim.generation.max(self.generations.generation(*node));
            Some((*node, claim))
        };
        nodes.iter().filter_map(claim).collect()
    }

    /// Drops the advertised address of a node that was removed.
    pub(crate) fn forget(&self, node: NodeId) {
        if self.claims.lock().remove(&node).is_some() {
            self.is_unsaved.store(true, Ordering::Release);
        }
    }

    /// Waits until an address has changed since the last call.
    pub(crate) async fn wait_for_move(&self) {
        self.moved.notified().await;
    }

    /// True if there are unsaved changes.
    pub(crate) fn is_unsaved(&self) -> bool {
        self.is_unsaved.load(Ordering::Acquire)
    }

    /// Writes any changes to disk, blocking until they are durable.
    pub(crate) fn save(&self) -> Result<(), FileError> {
        let _one = self.saving.lock();
        if !self.is_unsaved.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let stored = StoredAddressBook::V1(self.claims.lock().clone());
        files::replace(&self.path, &encode(&stored))
            .inspect_err(|_| self.is_unsaved.store(true, Ordering::Release))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);

    fn open(dir: &tempfile::TempDir) -> AddressBook {
        let generations = PeerGenerations::open(dir.path().join("heard"), std::iter::empty());
        let path = dir.path().join(ADDRESS_BOOK_FILE);
        AddressBook::open(path, Arc::new(generations.unwrap()))
    }

    fn claim(address: &str, generation: u64) -> AddressClaim {
        AddressClaim { address: address.to_owned(), generation }
    }

    #[test]
    fn the_newer_address_wins_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let book = open(&dir);
        book.record_hello(NODE, claim("old:1", 5));
        book.record_report(NODE, claim("new:1", 9));
        book.save().unwrap();
        let book = open(&dir);
        book.record_report(NODE, claim("old:1", 8));
        book.record_report(NODE, claim("tie:1", 9));
        book.record_hello(NODE, claim("copy:1", 6));
        assert_eq!(book.address(NODE).as_deref(), Some("new:1"));
        book.record_hello(NODE, claim("full-disk:1", 9));
        assert_eq!(book.address(NODE).as_deref(), Some("full-disk:1"));
        book.forget(NODE);
        book.save().unwrap();
        assert_eq!(open(&dir).address(NODE), None);
    }

    #[tokio::test]
    async fn an_old_copy_that_fooled_one_node_loses_at_both() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (informed, fooled) = (open(&dirs[0]), open(&dirs[1]));
        // The copy was made at generation 40 of a node that has run since generation 10.
        informed.record_hello(NODE, claim("real:1", 10));
        informed.generations.record_generation(NODE, 50).unwrap();
        fooled.record_hello(NODE, claim("copy:1", 41));
        informed.record_report(NODE, fooled.claims(&[NODE])[&NODE].clone());
        fooled.record_report(NODE, informed.claims(&[NODE])[&NODE].clone());
        for book in [informed, fooled] {
            assert_eq!(book.address(NODE).as_deref(), Some("real:1"));
        }
    }

    #[test]
    fn version_1_is_read_and_damage_is_survived() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(ADDRESS_BOOK_FILE);
        files::replace(&path, b"\x00\x01\x02\x03a:1\x07").unwrap();
        assert_eq!(open(&dir).claims(&[NODE])[&NODE], claim("a:1", 7));
        files::replace(&path, b"\x00\x01").unwrap();
        assert_eq!(open(&dir).address(NODE), None);
    }
}
