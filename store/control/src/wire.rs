//! Control plane requests between nodes. Variants are append-only, because they are encoded by
//! position.

use bytes::Bytes;
use mailrook_cluster::CommitPosition;
use mailrook_kv::{RecordError, decode, encode};
use mailrook_types::{NodeId, ShardId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::member_list_digest::MemberListDigest;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ControlRequest {
    /// Requests a [`NodeReport`](crate::NodeReport).
    Report,
    /// Create a new group.
    CreateGroup(ShardId),
    /// Create a replica that waits for the group's leader. Carries the leader's commit position.
    AddReplica(ShardId, CommitPosition),
    /// Drop a replica, unless the placement record still assigns it to the node.
    DropReplica(ShardId),
    /// Add a learner. Sent to the group's leader.
    AddLearner(ShardId, NodeId),
    /// Replace the set of voters. Sent to the group's leader.
    ChangeVoters(ShardId, Vec<NodeId>),
    /// Remove a learner. Sent to the group's leader.
    RemoveLearner(ShardId, NodeId),
    /// Transfer leadership to the node. Sent to the group's leader.
    TransferLeader(ShardId, NodeId),
    /// Requests the digest of a replica at the given index. Sent on a stream, which returns the
    /// [`ReplicaDigest`](crate::digest::ReplicaDigest).
    Digest(ShardId, u64),
    /// Requests a [`NodeCredentialStatus`](crate::NodeCredentialStatus).
    CredentialStatus,
    /// Requests a new certificate for the sender and the given key (SubjectPublicKeyInfo, DER). The
    /// response is the certificate in PEM format.
    RenewCertificate(Vec<u8>),
    /// Like [`ControlRequest::DropReplica`], but a healthy replica is deleted instead of
    /// quarantined. Carries the leader's commit position.
    RemoveReplica(ShardId, CommitPosition),
    /// Opaque request for a [`PeerService`](crate::PeerService). The response is a
    /// `Result<Vec<u8>, RemoteError>`.
    PeerService(Vec<u8>),
    /// Retired; keeps the indexes of the later variants.
    ReportToController(MemberListDigest),
    /// Requests the [`AddressClaims`](crate::address_book::AddressClaims) for the given nodes.
    Addresses(Vec<NodeId>),
    /// Retired; keeps the indexes of the later variants.
    ReportWithHealth(Option<MemberListDigest>),
    /// Requests a report followed by the node's health and a flag for its leader backoff. The
    /// controller adds the digest of the member list.
    ReportWithBackoff(Option<MemberListDigest>),
    /// Like [`ControlRequest::Digest`], but of decoded chunks.
    ContentDigest(ShardId, u64),
    /// Like [`ControlRequest::ReportWithBackoff`], followed by the node's disk usage.
    ReportWithUsage(Option<MemberListDigest>),
    /// Read the primary's setting now, and save the mode.
    FollowPrimary,
}

/// Wire form of an error inside a reply: its text. The receiver converts it to a typed error.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct RemoteError(pub(crate) String);

#[derive(Serialize, Deserialize)]
enum Versioned<T> {
    V1(T),
}

pub(crate) fn encode_message<T: Serialize>(value: &T) -> Bytes {
    encode(&Versioned::V1(value)).into()
}

pub(crate) fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RecordError> {
    let Versioned::V1(value) = decode(bytes)?;
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_requests_keep_their_encoding() {
        let requests =
            [ControlRequest::ReportWithHealth(None), ControlRequest::ReportWithBackoff(None)];
        assert_eq!(encode_message(&requests)[..], [0, 15, 0, 16, 0]);
    }

    #[test]
    fn remote_error_is_encoded_as_a_plain_string() {
        let reply = Err::<u64, _>(RemoteError("no".to_owned()));
        assert_eq!(encode_message(&reply), b"\0\x01\x02no"[..]);
    }

    #[test]
    fn content_digest_request_keeps_its_encoding() {
        let request = ControlRequest::ContentDigest(ShardId(1), 2);
        assert_eq!(encode_message(&request)[..], [0, 17, 1, 2]);
    }
}
