//! Errors from serving a control or join request.

use mailrook_cluster::GroupError;
use mailrook_meta::MetaRefusal;
use mailrook_store_api::StoreError;
use mailrook_transport::{ClusterCertificateError, NodeRequestError};
use mailrook_types::{NodeId, ShardId};
use thiserror::Error;

use crate::FeatureLevelError;

/// Reason why this node does not carry out a control or join request.
#[derive(Debug, Error)]
pub(crate) enum ControlError {
    #[error("{}", mailrook_transport::NODE_STARTING)]
    Starting,
    #[error("{}", mailrook_transport::NODE_STOPPING)]
    Stopping,
    #[error("this node is configured without the store role")]
    NoStoreRole,
    #[error("cannot create the replica: group {0} is not assigned to this node")]
    NotAssigned(ShardId),
    #[error("cannot drop the replica: group {0} is assigned to this node")]
    StillAssigned(ShardId),
    #[error(
        "another machine has already restored shard {0}. If it is lost, run `mailrook node \
         replace` first. Otherwise delete store.restored in this machine's \
         data directory, then restore a part that is missing, or join without one"
    )]
    AlreadyRestored(ShardId),
    #[error("{0} is not a member of this cluster")]
    NotMember(NodeId),
    #[error("the node ID does not match the node's key")]
    WrongNodeId,
    #[error("too many invalid join tokens from this address; try again in {retry_after_s} s")]
    TooManyJoinAttempts { retry_after_s: u64 },
    #[error(transparent)]
    Release(#[from] FeatureLevelError),
    #[error(transparent)]
    Refused(#[from] MetaRefusal),
    #[error(transparent)]
    Certificate(#[from] ClusterCertificateError),
    #[error(transparent)]
    Directory(#[from] StoreError),
    #[error(transparent)]
    Group(#[from] GroupError),
}

impl From<ControlError> for NodeRequestError {
    fn from(error: ControlError) -> NodeRequestError {
        match &error {
            ControlError::WrongNodeId | ControlError::Certificate(_) => {
                NodeRequestError::invalid(error)
            }
            ControlError::NoStoreRole
            | ControlError::NotAssigned(_)
            | ControlError::StillAssigned(_)
            | ControlError::AlreadyRestored(_)
            | ControlError::NotMember(_)
            | ControlError::Release(_)
            | ControlError::Refused(_)
            | ControlError::Group(GroupError::Refused { .. }) => NodeRequestError::refused(error),
            ControlError::Starting
            | ControlError::Stopping
            | ControlError::TooManyJoinAttempts { .. }
            | ControlError::Directory(_)
            | ControlError::Group(_) => NodeRequestError::unavailable(error),
        }
    }
}
