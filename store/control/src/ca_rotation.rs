//! Rotation of the cluster CA. Its state is stored in the meta group, so any controller can resume
//! it after a crash.
//!
//! 1. Nodes trust both the old CA and its successor. Once all of them do, the successor starts
//!    signing.
//! 2. Nodes renew their certificates with the successor. Once all of them have, the old CA is no
//!    longer trusted.
//!
//! Each step waits for every member, including any that are powered off, because a member that
//! misses a step could never rejoin.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use mailrook_meta::{CaKeyPair, ClusterTrust, PrivateKeyPem, meta_command, meta_query};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError};
use mailrook_transport::{ClusterCa, ClusterNetwork};
use mailrook_types::NodeId;
use tokio::time::Instant;

use crate::{
    cluster_state::ClusterState,
    control_call,
    credential_store::{NodeCredentialStatus, NodeCredentialStore, fingerprint, fingerprints},
};

/// Timeout for a node's credential status. A healthy node responds much sooner.
const CREDENTIAL_STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Credential status of each member; `None` for a member that is unreachable.
pub type MemberCredentialStatuses = BTreeMap<NodeId, Option<NodeCredentialStatus>>;

/// Returns the CAs that the cluster trusts; `None` during the first seconds of a new cluster.
///
/// # Errors
/// Fails if the meta group is unreachable.
pub async fn cluster_trust(
    directory: &dyn AccountDirectory,
) -> Result<Option<ClusterTrust>, StoreError> {
    let trust = directory.read(meta_query::cluster_trust()).await?;
    Ok(trust.map(|trust| *trust))
}

/// Queries all members for their credential status.
pub async fn fetch_credential_statuses(
    view: &ClusterState,
    own: NodeId,
    credentials: &NodeCredentialStore,
    network: &Arc<dyn ClusterNetwork>,
) -> MemberCredentialStatuses {
    let members = view.nodes.iter().filter(|node| node.is_member());
    let asked = members.map(|node| async {
        if node.id == own {
            return (own, Some(credentials.status()));
        }
        if !view.reports.contains_key(&node.id) {
            // Do not wait a second time for a node that does not respond.
            return (node.id, None);
        }
        let deadline = Instant::now() + CREDENTIAL_STATUS_TIMEOUT;
        let status = control_call::credential_status().send(&**network, node.id, deadline);
        (node.id, status.await.ok())
    });
    join_all(asked).await.into_iter().collect()
}

/// Returns the members that have not completed the current step of the rotation.
pub fn members_awaited(trust: &ClusterTrust, statuses: &MemberCredentialStatuses) -> Vec<NodeId> {
    let (Ok(trusted), Ok(signer)) = (fingerprints(&trust.trusted), fingerprint(&trust.signer))
    else {
        // If the CA certificates cannot be parsed, no member can complete the step.
        return statuses.keys().copied().collect();
    };
    let waits = trust.successor.is_some();
    let has_followed = |status: &NodeCredentialStatus| match waits {
        true => trusted.iter().all(|ca| status.trusted.contains(ca)),
        false => status.issuer == Some(signer),
    };
    let missing = statuses.iter().filter(|(_, status)| !status.as_ref().is_some_and(has_followed));
    missing.map(|(node, _)| *node).collect()
}

/// Converts a CA to the meta group's record.
pub(crate) fn to_ca_key_pair(ca: &ClusterCa) -> CaKeyPair {
    let pem = ca.to_pem();
    let certificate = ca.certificate().pem();
    let key = pem.strip_prefix(certificate.as_str()).unwrap_or(&pem);
    CaKeyPair { key: PrivateKeyPem::new(key), certificate }
}

/// Starts a rotation to a new CA.
///
/// # Errors
/// Fails if the meta group is unreachable or refuses, for example because a rotation is already in
/// progress.
pub async fn begin_ca_rotation(
    directory: &dyn AccountDirectory,
    cluster: u128,
) -> Result<(), StoreError> {
    let Some(trust) = cluster_trust(directory).await? else {
        return Err(StoreError::Unavailable(
            "the cluster is still being created; try again in a few seconds".to_owned(),
        ));
    };
    let successor =
        ClusterCa::generate(cluster).map_err(|error| StoreError::Internal(error.to_string()))?;
    let begin = meta_command::begin_ca_rotation(trust.epoch, to_ca_key_pair(&successor));
    let begun = directory.write(begin).await?;
    begun.map(drop).map_err(|refusal| StoreError::Unacceptable(refusal.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_of(trusted: &[&ClusterCa], issuer: &ClusterCa) -> Option<NodeCredentialStatus> {
        Some(NodeCredentialStatus {
            trusted: trusted.iter().map(|ca| ca.fingerprint()).collect(),
            issuer: Some(issuer.fingerprint()),
            expires_s: 0,
        })
    }

    #[test]
    fn each_rotation_step_waits_for_all_members() {
        let (old, new) = (ClusterCa::generate(7).unwrap(), ClusterCa::generate(7).unwrap());
        let pem = |ca: &ClusterCa| ca.certificate().pem();
        let mut trust = ClusterTrust {
            epoch: 2,
            trusted: vec![pem(&old), pem(&new)],
            signer: pem(&old),
            successor: Some(pem(&new)),
        };
        let mut statuses = MemberCredentialStatuses::from([
            (NodeId(1), status_of(&[&old, &new], &old)),
            (NodeId(2), status_of(&[&old], &old)),
            (NodeId(3), None),
        ]);
        assert_eq!(members_awaited(&trust, &statuses), [NodeId(2), NodeId(3)]);
        for node in [2, 3] {
            statuses.insert(NodeId(node), status_of(&[&old, &new], &old));
        }
        assert!(members_awaited(&trust, &statuses).is_empty());
        trust.signer = pem(&new);
        trust.successor = None;
        statuses.insert(NodeId(1), status_of(&[&old, &new], &new));
        assert_eq!(members_awaited(&trust, &statuses), [NodeId(2), NodeId(3)]);
    }
}
