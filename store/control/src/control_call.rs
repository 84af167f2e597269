//! Typed calls to another node's [`ControlService`](crate::ControlService).
//!
//! Control replies have no enum: the request alone determines how its reply is decoded. Each
//! function here states that pairing once.

use std::marker::PhantomData;

use bytes::Bytes;
use mailrook_cluster::{DiskUsage, NodeHealth, ReplicaRepair};
use mailrook_kv::RecordError;
use mailrook_transport::{ClusterNetwork, NodeCallError, TrafficClass};
use mailrook_types::NodeId;
use serde::de::DeserializeOwned;
use thiserror::Error;
use tokio::time::Instant;

use crate::{
    address_book::AddressClaims,
    credential_store::NodeCredentialStatus,
    member_list_digest::MemberListDigest,
    node_report::NodeReport,
    wire::{self, ControlRequest, RemoteError},
};

/// A control request whose reply is a `T`.
pub(crate) struct ControlCall<T> {
    request: ControlRequest,
    reply: PhantomData<fn() -> T>,
}

/// Error from a [`ControlCall`].
#[derive(Debug, Error)]
pub(crate) enum ControlCallError {
    #[error(transparent)]
    Failed(#[from] NodeCallError),
    #[error(transparent)]
    MalformedReply(#[from] RecordError),
}

/// A node's report, health and repairs, and whether it is in leader backoff.
type ReportReply = (NodeReport, Option<NodeHealth>, Vec<ReplicaRepair>, bool);

/// Requests a node's report and its disk usage. The controller also announces its `members`.
pub(crate) fn report_with_usage(
    members: Option<MemberListDigest>,
) -> ControlCall<(ReportReply, Option<DiskUsage>)> {
    ControlCall::new(ControlRequest::ReportWithUsage(members))
}

/// Requests the state of a node's credentials.
pub(crate) fn credential_status() -> ControlCall<NodeCredentialStatus> {
    ControlCall::new(ControlRequest::CredentialStatus)
}

/// Requests a certificate for this node and `public_key`, in PEM format.
pub(crate) fn renew_certificate(public_key: Vec<u8>) -> ControlCall<String> {
    ControlCall::new(ControlRequest::RenewCertificate(public_key))
}

/// Requests the addresses that `nodes` have advertised.
pub(crate) fn addresses(nodes: Vec<NodeId>) -> ControlCall<AddressClaims> {
    ControlCall::new(ControlRequest::Addresses(nodes))
}

/// Passes a request to a [`PeerService`](crate::PeerService).
pub(crate) fn peer_service(request: Vec<u8>) -> ControlCall<Result<Vec<u8>, RemoteError>> {
    ControlCall::new(ControlRequest::PeerService(request))
}

impl<T: DeserializeOwned> ControlCall<T> {
    fn new(request: ControlRequest) -> ControlCall<T> {
        let reply = PhantomData;
        ControlCall { request, reply }
    }

    /// Sends the request, and waits for the reply until `deadline`.
    pub(crate) async fn send(
        self,
        network: &dyn ClusterNetwork,
        to: NodeId,
        deadline: Instant,
    ) -> Result<T, ControlCallError> {
        let reply = send_request(network, to, &self.request, deadline).await?;
        Ok(wire::decode_message(&reply)?)
    }
}

/// Sends a request, and returns its reply undecoded.
pub(crate) async fn send_request(
    network: &dyn ClusterNetwork,
    to: NodeId,
    request: &ControlRequest,
    deadline: Instant,
) -> Result<Bytes, ControlCallError> {
    let request = wire::encode_message(request);
    Ok(network.call(to, TrafficClass::Control, request, deadline).await?)
}
