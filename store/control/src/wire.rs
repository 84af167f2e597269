//! Requests between nodes about the cluster itself. Variants are only ever appended, as their positions are encoded.

use bytes::Bytes;
use mailrook_cluster::CommitPosition;
use mailrook_kv::{decode, encode};
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::member_list_digest::MemberListDigest;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ControlRequest {
    /// Report of the node; answered by a [`NodeReport`](crate::NodeReport).
    Report,
    /// Create a new group.
    CreateGroup(ShardId),
    /// Create a replica that waits for the group's leader, whose position is given.
    AddReplica(ShardId, CommitPosition),
    /// Drop a replica, if the meta group's record agrees.
    DropReplica(ShardId),
    /// Sent to the group's leader.
    AddLearner(ShardId, NodeId),
    /// Sent to the group's leader.
    ChangeVoters(ShardId, Vec<NodeId>),
    /// Sent to the group's leader.
    RemoveLearner(ShardId, NodeId),
    /// Sent to the group's leader.
    TransferLeader(ShardId, NodeId),
    /// Digest of a replica at this entry. Sent on a stream, which answers with the
    /// [`ReplicaDigest`](crate::digest::ReplicaDigest).
    Digest(ShardId, u64),
    /// Answered by a [`NodeCredentialStatus`](crate::NodeCredentialStatus).
    CredentialStatus,
    /// New certificate for the requester and this key (SubjectPublicKeyInfo, DER). Answered by the certificate in PEM.
    RenewCertificate(Vec<u8>),
    /// Drop a replica as [`ControlRequest::DropReplica`] does, without a quarantine if it was healthy, as the group's
    /// leader was at this position. Used from [`LEVEL_REPLICA_REMOVAL`](crate::feature_levels::LEVEL_REPLICA_REMOVAL) on.
    RemoveReplica(ShardId, CommitPosition),
    /// Opaque request to the node's program: see [`PeerService`](crate::PeerService). Answered by a `Result<Vec<u8>,
    /// String>`, so that a refusal by the transport can only come from a program without this variant.
    PeerService(Vec<u8>),
    /// Like [`ControlRequest::Report`], from the controller, with the digest of the present member list.
    ReportToController(MemberListDigest),
    /// Addresses of these nodes; answered by [`AddressClaims`](crate::address_book::AddressClaims). Used from
    /// [`LEVEL_ADDRESS_EXCHANGE`](crate::feature_levels::LEVEL_ADDRESS_EXCHANGE) on.
    Addresses(Vec<NodeId>),
}

#[derive(Serialize, Deserialize)]
enum Versioned<T> {
    V1(T),
}

pub(crate) fn encode_message<T: Serialize>(value: &T) -> Bytes {
    encode(&Versioned::V1(value)).into()
}

/// Beginning of the error text with which a program of any version refuses a request that it does not know. It contains
/// the path of [`Versioned`], which therefore must not be renamed or moved.
const UNREADABLE_MESSAGE: &str = "a record of type mailrook_control::wire::Versioned<";

/// True if `cause` is the refusal of a program that does not know the request.
pub(crate) fn is_unsupported_request_error(cause: &str) -> bool {
    cause.starts_with(UNREADABLE_MESSAGE) && cause.contains("cannot be read")
}

pub(crate) fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let Versioned::V1(value) = decode(bytes).map_err(|error| error.to_string())?;
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_versions_recognise_the_refusal_of_an_unknown_request() {
        // Version 1, and a request that no program knows.
        let refusal = decode_message::<ControlRequest>(&[0, u8::MAX >> 1]).unwrap_err();
        assert!(is_unsupported_request_error(&refusal), "{refusal}");
        assert!(!is_unsupported_request_error("the group has no leader"));
    }
}
