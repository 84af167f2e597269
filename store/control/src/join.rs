//! Joining a cluster: the new node generates a key, authenticates a member against the token's CA
//! fingerprint, presents the token's secret, and receives a certificate.
//!
//! The node ID is derived from the key, which is saved first. If the response is lost, the retry
//! therefore comes from the same node, and the cluster recognizes it.

use std::path::Path;

use bytes::Bytes;
use mailrook_cluster::{Node, NodeOpenError, RestoredPart};
use mailrook_kv::{RecordError, decode, encode};
use mailrook_meta::{NodeDescription, NodeRecord, StorelessNodeRoles};
use mailrook_store_api::shard::ShardCommand;
use mailrook_transport::{
    ClusterCertificate, JOIN_BYTES_MAX, JoinRequestError, JoinToken, NodePrivateKey, request_join,
};
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{
    control_error::ControlError,
    credential_files::NodeCredentialFiles,
    files::{self, FileError},
    member_list::{MemberList, OLD_COPY_FILE},
    node_config::NodeConfig,
    wire,
};

#[derive(Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub(crate) secret: [u8; 16],
    /// SubjectPublicKeyInfo, DER.
    pub(crate) public_key: Vec<u8>,
    pub(crate) node: NodeDescription,
    /// Roles of a node without the store role; `None` for a store node.
    #[serde(skip)]
    pub(crate) front: Option<StorelessNodeRoles>,
    /// Shards that the node has restored as its part of the cluster.
    #[serde(skip)]
    pub(crate) restored: Vec<ShardId>,
}

/// Wire format of a join request. Variants are append-only; `shared_settings` uses the index 127.
#[derive(Serialize, Deserialize)]
enum VersionedJoinRequest<T> {
    /// Request from a node with the store role.
    V1(T),
    /// Request from a node without the store role. Older versions fail to decode this variant,
    /// instead of mistaking it for `V1`.
    V2(T, StorelessNodeRoles),
    /// Request from a node with restored shards. It needs no feature level, because it is sent only
    /// to a cluster that was restored in parts, which older versions cannot do.
    V3(T, Vec<ShardId>),
}

impl JoinRequest {
    fn write(&self) -> Bytes {
        let sent = match self.front {
            None if self.restored.is_empty() => VersionedJoinRequest::V1(self),
            None => VersionedJoinRequest::V3(self, self.restored.clone()),
            Some(roles) => VersionedJoinRequest::V2(self, roles),
        };
        encode(&sent).into()
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<JoinRequest, RecordError> {
        match decode(bytes)? {
            VersionedJoinRequest::V1(request) => Ok(request),
            VersionedJoinRequest::V2(request, roles) => {
                let request: JoinRequest = request;
                let front = Some(roles);
                Ok(JoinRequest { front, ..request })
            }
            VersionedJoinRequest::V3(request, restored) => Ok(JoinRequest { restored, ..request }),
        }
    }
}

/// Response to a node that has been admitted.
#[derive(Debug, Serialize, Deserialize)]
pub struct JoinResponse {
    /// Id of the cluster.
    pub cluster: u128,
    /// The node's certificate, PEM.
    pub certificate: String,
    /// Certificates of the cluster's CAs, PEM.
    pub trusted: Vec<String>,
    /// The cluster's nodes, including the new one, truncated to fit the response.
    pub nodes: Vec<NodeRecord>,
}

/// Maximum total size of the node records in a [`JoinResponse`]. The remainder is for the
/// certificates.
const NODE_LIST_BYTES_MAX: usize = JOIN_BYTES_MAX * 3 / 4;

/// Selects the records that fit in a [`JoinResponse`], because records of removed nodes accumulate
/// indefinitely. The new node comes first, followed by the nodes through which it can reach the
/// directory and read the rest.
pub(crate) fn nodes_that_fit(mut nodes: Vec<NodeRecord>, new: NodeId) -> Vec<NodeRecord> {
    nodes.sort_by_key(|node| (node.id != new, !node.has_store(), !node.is_member()));
    let mut bytes = 0;
    nodes.retain(|node| {
        bytes += encode(node).len();
        bytes <= NODE_LIST_BYTES_MAX
    });
    nodes
}

/// Error from joining a cluster.
#[derive(Debug, Error)]
pub enum JoinClusterError {
    /// A credential file cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The data directory cannot be used.
    #[error(transparent)]
    Open(#[from] NodeOpenError),
    /// A member refused the request, or this machine cannot join.
    #[error("{0}")]
    Rejected(String),
    /// No member could be reached.
    #[error("{0}")]
    Unreachable(String),
}

/// Derives a node's id from its public key: the first 63 bits of the key's BLAKE3, never zero.
pub(crate) fn node_id_from_key(public_key: &[u8]) -> NodeId {
    let digest = blake3::hash(public_key);
    let (first, _) = digest.as_bytes().split_at(8);
    let number = first.iter().fold(0u64, |sum, byte| sum << 8 | u64::from(*byte));
    NodeId((number >> 1).max(1))
}

/// Checks that the node ID is derived from the key. Otherwise a compromised member could obtain a
/// certificate for another node's identity.
pub(crate) fn check_node_id(request: &JoinRequest) -> Result<(), ControlError> {
    if request.node.id == node_id_from_key(&request.public_key) {
        Ok(())
    } else {
        Err(ControlError::WrongNodeId)
    }
}

/// Joins the cluster that issued `token`. `store` becomes the data directory, and the credentials
/// are written to `folder`. The `seeds` are tried after the token's addresses, which may be out of
/// date. The node brings along the shards of its [`RestoredPart`], if it has one.
///
/// # Errors
/// On error, nothing has changed except that the key is saved. The join can be retried with the
/// same token.
pub async fn join_cluster(
    token: &JoinToken,
    seeds: &[String],
    member: &NodeConfig,
    store: &Path,
    folder: &Path,
) -> Result<(NodeId, JoinResponse), JoinClusterError> {
    if let Some((_, node)) = Node::read_identity(store)? {
        let text = format!(
            "{} already belongs to node {node}; to join, use a new data directory. If that node \
             has already joined, run `mailrook serve`. If it is a second restore of the cluster \
             or of its part 1, do not start it: it would run as a separate cluster",
            store.display()
        );
        return Err(JoinClusterError::Rejected(text));
    }
    let files = NodeCredentialFiles::in_folder(folder);
    let key = load_or_create_joining_key(folder)?;
    let public_key = key.public_key_der();
    let id = node_id_from_key(&public_key);
    let part = RestoredPart::open(store)?;
    let mut restored = Vec::new();
    if let Some(part) = &part {
        part.check_belongs_to(token.cluster(), id)?;
        if member.front.is_some() {
            let text = "this machine has restored shards: add \"store\" to `roles`";
            return Err(JoinClusterError::Rejected(text.to_owned()));
        }
        restored = part.shards().to_vec();
    }
    let request = JoinRequest {
        secret: *token.secret(),
        public_key,
        node: member.to_description(id),
        front: member.front,
        restored,
    };
    let joined = request_admission(token, seeds, &request).await?;
    let damaged = |error: mailrook_transport::ClusterCertificateError| {
        JoinClusterError::Rejected(format!("invalid response from the cluster member: {error}"))
    };
    let certificate = ClusterCertificate::from_pem(&joined.certificate).map_err(damaged)?;
    // If only the store was deleted, these describe the former identity. The node would raise this
    // cluster to the feature level in that list.
    files::remove(&folder.join(OLD_COPY_FILE))?;
    files::remove(&folder.join(MEMBER_LIST_FILE))?;
    MemberList::open(folder.join(MEMBER_LIST_FILE), id)?.update_from_records(&joined.nodes)?;
    files.write(&key, &certificate, &joined.trusted)?;
    files.load()?;
    files::replace(&folder.join(NEW_NODE_FILE), &[])?;
    // Create the data directory only after saving the certificate. A node without a certificate
    // would assume that it is the first in its cluster, and create a CA.
    match part {
        Some(part) => {
            // Any removed node may have served this part, and assigned UIDs and log indexes. Fewer
            // nodes had been removed when it joined, so this count skips past its numbers.
            let removed = joined.nodes.iter().filter(|node| !node.is_member()).count();
            let skip = Bytes::from(ShardCommand::SkipNumbers.encode());
            part.install(store, joined.cluster, &vec![skip; removed])?;
        }
        None => Node::create_joining_node(store, joined.cluster, id)?,
    }
    files::remove(&folder.join(JOINING_KEY_FILE))?;
    Ok((id, joined))
}

/// Returns the ID that [`join_cluster`] will give this node, and saves its key in `folder`.
///
/// # Errors
/// Fails if the key cannot be read or written.
pub fn joining_node_id(folder: &Path) -> Result<NodeId, FileError> {
    let key = load_or_create_joining_key(folder)?;
    Ok(node_id_from_key(&key.public_key_der()))
}

/// Name of the empty file that marks a node as new. The server removes it once SPF accepts the node.
pub const NEW_NODE_FILE: &str = "new-node";
/// File name of the [`MemberList`].
pub(crate) const MEMBER_LIST_FILE: &str = "nodes";
/// File name of a joining node's key, which is removed once the join is complete.
pub(crate) const JOINING_KEY_FILE: &str = "joining.key";

/// Returns the key of an earlier attempt, or a new one.
fn load_or_create_joining_key(folder: &Path) -> Result<NodePrivateKey, FileError> {
    let path = folder.join(JOINING_KEY_FILE);
    let at_fault =
        |error: mailrook_transport::ClusterCertificateError| files::damaged(&path, error);
    if let Some(pem) = files::read_text(&path)? {
        return NodePrivateKey::from_pem(&pem).map_err(at_fault);
    }
    renew_joining_key(folder)
}

/// Saves a new key in `folder`, so that the next [`join_cluster`] uses a new identity.
///
/// # Errors
/// Fails if the key cannot be written.
pub fn renew_joining_key(folder: &Path) -> Result<NodePrivateKey, FileError> {
    let path = folder.join(JOINING_KEY_FILE);
    let key = NodePrivateKey::generate().map_err(|error| files::damaged(&path, error))?;
    files::make_folder(folder)?;
    files::replace(&path, key.pem().as_bytes())?;
    Ok(key)
}

/// Requests admission from each member listed in the join token, in turn. The first refusal is
/// final, because the other members would refuse too.
async fn request_admission(
    token: &JoinToken,
    seeds: &[String],
    request: &JoinRequest,
) -> Result<JoinResponse, JoinClusterError> {
    let bytes = request.write();
    let mut failures = Vec::new();
    for address in token.addresses().iter().chain(seeds) {
        match request_join(address, token.ca_fingerprint(), bytes.clone()).await {
            Ok(reply) => {
                let joined: JoinResponse = wire::decode_message(&reply)
                    .map_err(|error| JoinClusterError::Rejected(error.to_string()))?;
                if joined.cluster != token.cluster() {
                    let text = format!("{address} is not in the cluster that issued the token");
                    return Err(JoinClusterError::Rejected(text));
                }
                return Ok(joined);
            }
            Err(error @ JoinRequestError::Unreachable { .. }) => failures.push(error.to_string()),
            Err(error) => return Err(JoinClusterError::Rejected(error.to_string())),
        }
    }
    failures.push("if the members' addresses have changed, create a new token".to_owned());
    Err(JoinClusterError::Unreachable(failures.join("; ")))
}

#[cfg(test)]
mod tests {
    use mailrook_meta::{FeatureLevels, NodeState};
    use mailrook_types::Timestamp;

    use super::*;

    fn request(front: Option<StorelessNodeRoles>) -> JoinRequest {
        JoinRequest {
            secret: [7; 16],
            public_key: vec![1, 2],
            node: NodeDescription {
                id: NodeId(5),
                name: "mail5".to_owned(),
                address: "192.0.2.5:7424".to_owned(),
                zone: String::new(),
                levels: FeatureLevels { lowest: 1, highest: 7 },
            },
            front,
            restored: Vec::new(),
        }
    }

    #[test]
    fn restored_shards_follow_the_request_in_a_third_variant() {
        let mut sent = request(None);
        let plain = sent.write();
        sent.restored = vec![ShardId(3), ShardId(8)];
        let bytes = sent.write();
        assert_eq!(bytes.to_vec(), [&[2_u8][..], &plain[1..], &[2, 3, 8][..]].concat());
        assert_eq!(JoinRequest::read(&bytes).unwrap().restored, sent.restored);
    }

    #[test]
    fn years_of_removed_nodes_do_not_overflow_the_answer() {
        let at = Timestamp(1 << 40);
        let record = |id: u64| NodeRecord {
            id: NodeId(id),
            name: format!("front{id}.example.test"),
            address: format!("front{id}.example.test:7424"),
            zone: String::new(),
            state: match id {
                3650.. => NodeState::Active,
                _ => NodeState::Removed { at },
            },
            joined: at,
            levels: request(None).node.levels,
        };
        let all: Vec<_> = (1..=3652).map(record).collect();
        assert!(encode(&all).len() > JOIN_BYTES_MAX);
        let sent = nodes_that_fit(all, NodeId(3652));
        assert!(encode(&sent).len() < JOIN_BYTES_MAX - 8192);
        assert_eq!(sent[..4], [3652, 3650, 3651, 1].map(record));
    }

    #[test]
    fn older_programs_read_only_requests_of_nodes_with_a_store() {
        let with = request(None).write();
        // The bytes that programs before `V2` sent.
        assert_eq!(with, wire::encode_message(&request(None)));
        assert_eq!(JoinRequest::read(&with).unwrap().front, None);
        let roles = StorelessNodeRoles { front: true, proxy: false };
        let without = request(Some(roles)).write();
        let read = JoinRequest::read(&without).unwrap();
        assert_eq!(read.front, Some(roles));
        assert_eq!(read.node, request(None).node);
        assert!(wire::decode_message::<JoinRequest>(&without).is_err());
    }
}
