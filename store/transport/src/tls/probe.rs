//! Probes an address to find a node whose address has changed, by exchanging hello frames with
//! whichever node is listening there.
//!
//! A first TLS handshake only reads the name in the server's certificate, and is then aborted. A
//! second connection verifies that name in the usual way. The hellos tell each side the other's
//! address. No link state changes.

use std::sync::{Arc, OnceLock};

use mailrook_types::NodeId;
use rustls::{CertificateError, pki_types::ServerName};
use tokio::time::timeout;

use super::{
    ConnectError,
    dial::{HANDSHAKE_TIMEOUT, no_answer, secure, start_connection},
    formation::NO_CLUSTER,
    join_request::{ANY_MEMBER, connector_with_check},
    tcp,
    tls_network::NetworkState,
};
use crate::{TrafficClass, certificate::certified_node};

/// Exchanges hellos with the node at `address`, if `is_wanted` accepts its ID.
pub(crate) async fn probe(
    shared: &NetworkState,
    address: &str,
    is_wanted: impl FnOnce(NodeId) -> bool,
) -> Result<(), ConnectError> {
    let claimed = claimed_identity(address).await;
    shared.record_cluster_at(address, claimed.as_ref().ok().map(|(cluster, _)| *cluster));
    let (cluster, node) = claimed?;
    if cluster != shared.cluster {
        let rejection = format!("the node is in cluster {cluster:032x}");
        return Err(ConnectError::Rejected(rejection.into()));
    }
    if !is_wanted(node) {
        return Ok(());
    }
    let tcp = tcp::connect(address, |_| {}).await?;
    let stream = secure(shared, node, Box::new(tcp), None).await?;
    let connection = start_connection(shared, node, TrafficClass::Control, stream).await?;
    connection.close("probe finished");
    Ok(())
}

/// Returns the ID of the cluster to which the node at `address` claims to belong. The claim is not
/// authenticated.
///
/// # Errors
/// Fails if no member of any cluster responds.
pub async fn claimed_cluster(address: &str) -> Result<u128, ConnectError> {
    Ok(claimed_identity(address).await?.0)
}

/// Reads the cluster ID and node ID from the server's certificate, without verifying it.
async fn claimed_identity(address: &str) -> Result<(u128, NodeId), ConnectError> {
    let tcp = tcp::connect(address, |_| {}).await?;
    let identity = Arc::new(OnceLock::<(u128, NodeId)>::new());
    let recorded = Arc::clone(&identity);
    let connector = connector_with_check(move |shown, _| {
        if let Some(identity) = certified_node(shown) {
            // A handshake has one certificate.
            let _ = recorded.set(identity);
        }
        Err(CertificateError::ApplicationVerificationFailure)
    });
    // The API requires a server name, but it is neither sent nor checked.
    let name = ServerName::try_from(ANY_MEMBER).map_err(ConnectError::other)?;
    // The handshake always fails, because the check trusts no certificate.
    let handshake = connector.map_err(ConnectError::other)?.connect(name, tcp);
    if timeout(HANDSHAKE_TIMEOUT, handshake).await.is_err() {
        return Err(no_answer());
    }
    let claimed = identity.get().copied().filter(|(cluster, _)| *cluster != NO_CLUSTER);
    claimed.ok_or_else(|| ConnectError::other("the server did not present a node certificate"))
}
