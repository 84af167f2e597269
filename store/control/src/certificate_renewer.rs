//! Per-node task that tracks the cluster's trusted CAs and renews the node's certificate: before it
//! expires, if its validity dates are wrong, or when the signing CA changes.

use std::{
    sync::{Arc, Weak},
    time::{Duration, UNIX_EPOCH},
};

use mailrook_cluster::{Node, simulation::run_blocking};
use mailrook_meta::ClusterTrust;
use mailrook_store_api::AccountDirectory;
use mailrook_store_client::KnownPeers;
use mailrook_supervisor::supervise;
use mailrook_transport::{
    ClusterCertificate, ClusterCertificateError, ClusterNetwork, NodePrivateKey,
};
use mailrook_types::Timestamp;
use thiserror::Error;
use tokio::{task::JoinHandle, time::Instant};

use crate::{
    ca_rotation,
    control_call::{self, ControlCallError},
    control_error::ControlError,
    control_service::ControlService,
    credential_store::{CredentialUpdateError, NodeCredentialStore, fingerprint},
    member_list::MemberList,
};

/// Polling interval for the trusted CAs. A CA rotation takes two intervals.
const LOOK_EVERY: Duration = Duration::from_secs(3);

/// Timeout for a signing request to another node.
const SIGN_MAX: Duration = Duration::from_secs(10);

/// Backoff after receiving a certificate whose validity dates are wrong by the local clock. The
/// signer's clock differs, so an immediate retry would be no better.
const CLOCK_MISMATCH_PAUSE: Duration = Duration::from_secs(3600);

/// Dependencies of the renewal task.
pub struct CertificateRenewer {
    /// Weak reference to the node, valid while the node is open.
    pub node: Weak<Node>,
    /// The cluster's directory.
    pub directory: Arc<dyn AccountDirectory>,
    /// Connections to other nodes.
    pub network: Arc<dyn ClusterNetwork>,
    /// Members that can be asked to sign a certificate.
    pub member_list: Arc<MemberList>,
    /// This node's control service, which signs the certificate if there are no other nodes.
    pub control_service: Arc<ControlService>,
    /// Credentials to keep up to date.
    pub credentials: Arc<NodeCredentialStore>,
}

/// Reason why a certificate was not renewed.
#[derive(Debug, Error)]
enum RenewalError {
    /// Every other member was asked, and failed.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    NoSigner(Vec<ControlCallError>),
    #[error(transparent)]
    LocalSigner(#[from] ControlError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Certificate(#[from] ClusterCertificateError),
    #[error(transparent)]
    Install(#[from] CredentialUpdateError),
}

impl CertificateRenewer {
    /// Starts the task, which ends with the node.
    pub fn start(self) -> JoinHandle<()> {
        tokio::spawn(async move { supervise("node-certificate", || self.run()).await })
    }

    async fn run(&self) {
        let mut paused_until = Instant::now();
        while self.node.strong_count() > 0 {
            match ca_rotation::cluster_trust(&*self.directory).await {
                Ok(Some(trust)) => self.apply_trust(&trust, &mut paused_until).await,
                Ok(None) => {}
                Err(error) => {
                    tracing::debug!(%error, "cannot read the cluster's CA certificates; will retry");
                }
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn apply_trust(&self, trust: &ClusterTrust, paused_until: &mut Instant) {
        let (credentials, trusted) = (Arc::clone(&self.credentials), trust.trusted.clone());
        // This fails only when the runtime is shutting down.
        let Ok(replaced) = run_blocking(move || credentials.replace_trusted_cas(&trusted)).await
        else {
            return;
        };
        match replaced {
            Ok(false) => {}
            Ok(true) => tracing::info!(
                cas = trust.trusted.len(),
                "installed the cluster's new CA certificates"
            ),
            Err(error) => {
                tracing::warn!(%error, "cannot install the cluster's CA certificates");
                return;
            }
        }
        let Ok(signer) = fingerprint(&trust.signer) else {
            return;
        };
        let needs_renewal = || {
            let now = UNIX_EPOCH + Timestamp::now().since_epoch();
            self.credentials.status().needs_renewal(signer, now)
        };
        let has_signer = self.credentials.status().issuer == Some(signer);
        if !needs_renewal() || has_signer && Instant::now() < *paused_until {
            return;
        }
        match self.renew_certificate().await {
            Ok(()) => {
                tracing::info!("installed a new certificate for this node");
                if needs_renewal() {
                    *paused_until = Instant::now() + CLOCK_MISMATCH_PAUSE;
                }
            }
            Err(cause) => {
                tracing::warn!(
                    cause = cause.to_string(),
                    "cannot renew this node's certificate; will retry"
                )
            }
        }
    }

    /// Obtains a certificate for a new key, and installs both.
    async fn renew_certificate(&self) -> Result<(), RenewalError> {
        let key = NodePrivateKey::generate()?;
        let signed = self.request_certificate(key.public_key_der()).await?;
        let certificate = ClusterCertificate::from_pem(&signed)?;
        let credentials = Arc::clone(&self.credentials);
        Ok(run_blocking(move || credentials.replace_certificate(&key, &certificate)).await??)
    }

    /// Requests a certificate for the new key from any member. The current certificate
    /// authenticates the request.
    async fn request_certificate(&self, public_key: Vec<u8>) -> Result<String, RenewalError> {
        let others = self.member_list.peer_ids();
        if others.is_empty() {
            let own = self.network.node_id();
            return Ok(self.control_service.renew_certificate(own, &public_key).await?);
        }
        let mut failures = Vec::new();
        for node in others {
            let call = control_call::renew_certificate(public_key.clone());
            match call.send(&*self.network, node, Instant::now() + SIGN_MAX).await {
                Ok(certificate) => return Ok(certificate),
                Err(error) => failures.push(error),
            }
        }
        Err(RenewalError::NoSigner(failures))
    }
}
