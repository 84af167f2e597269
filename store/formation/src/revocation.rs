//! Revocation of cluster secrets.
//!
//! A secret is valid only in the *era* in which a member first saw it. An era ends when an
//! administrator removes a node, unless the secret is explicitly kept, or starts a CA rotation. It
//! is derived from the node records and the CA, so no command can forget to end it.

use std::collections::BTreeMap;

use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{NodeRecord, NodeState, SETTING_CLUSTER_SECRETS},
};
use mailrook_types::{NodeId, Timestamp};
use serde::{Deserialize, Serialize};

pub(crate) const SECRET_HISTORY: Setting<'static, SecretHistory> =
    Setting::new(SETTING_CLUSTER_SECRETS, Codec::VERSIONED);

/// Time within which a removal counts as the announced replacement. The member may have crashed in
/// between, so a later removal is an administrator's.
const ANNOUNCED_WITHIN_MS: u64 = 60_000;

/// Age at which no other member can still be announcing the same replacement.
const SETTLED_AFTER_MS: u64 = 3_600_000;

/// Times at which nodes were removed.
pub(crate) type Removals = BTreeMap<NodeId, Timestamp>;

/// Lets the secret survive the imminent removal of `node`, one of the cluster's `nodes`.
///
/// # Errors
/// Fails if the directory cannot be reached.
pub async fn keep_secret_at_removal(
    directory: &dyn AccountDirectory,
    node: NodeId,
    nodes: &[NodeRecord],
) -> Result<(), StoreError> {
    let removals = removals(nodes);
    let announced = SECRET_HISTORY.update(directory, |history| {
        let mut history = history.unwrap_or_default();
        history.announce_replacement(node, Timestamp::now(), &removals);
        Ok::<_, StoreError>(Some(history))
    });
    announced.await.map(drop)
}

pub(crate) fn removals(nodes: &[NodeRecord]) -> Removals {
    let removed = nodes.iter().filter_map(|node| match node.state {
        NodeState::Removed { at } => Some((node.id, at)),
        _ => None,
    });
    removed.collect()
}

/// Secrets that the cluster has seen, and the removals that did not revoke them.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct SecretHistory {
    /// Era of each secret, by fingerprint.
    secrets: BTreeMap<[u8; 32], [u8; 32]>,
    /// Recent automatic replacements, with the times of their announcements.
    announced: BTreeMap<NodeId, Timestamp>,
    /// Number of earlier automatic replacements.
    settled: usize,
}

impl SecretHistory {
    /// Adopts a secret if it is new. Returns false if it has been revoked.
    pub(crate) fn adopt(&mut self, secret: [u8; 32], newest_ca: &str, removals: &Removals) -> bool {
        let automatic = self.settled + self.recent_replacements(removals);
        // A restored cluster has forgotten its removed nodes.
        let manual = removals.len().wrapping_sub(automatic);
        let era: [u8; 32] = blake3::hash(format!("{manual} {newest_ca}").as_bytes()).into();
        *self.secrets.entry(secret).or_insert(era) == era
    }

    /// Records that `node` is about to be removed in favour of its own successor.
    pub(crate) fn announce_replacement(
        &mut self,
        node: NodeId,
        now: Timestamp,
        removals: &Removals,
    ) {
        let before = self.recent_replacements(removals);
        self.announced.retain(|_, at| at.0.abs_diff(now.0) < SETTLED_AFTER_MS);
        self.settled += before - self.recent_replacements(removals);
        self.announced.insert(node, now);
    }

    fn recent_replacements(&self, removals: &Removals) -> usize {
        let done = self.announced.iter().filter(|(node, announced)| {
            let removed = removals.get(*node);
            removed.is_some_and(|at| at.0.abs_diff(announced.0) <= ANNOUNCED_WITHIN_MS)
        });
        done.count()
    }
}
