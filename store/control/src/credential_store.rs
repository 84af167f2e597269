//! The node's active credentials, kept in sync with their files.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use mailrook_transport::{
    ClusterCertificate, ClusterCertificateError, NODE_VALIDITY, NodePrivateKey, TlsCredentials,
    TlsNetwork,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::{credential_files::NodeCredentialFiles, files::FileError};

/// Remaining validity at which a certificate is renewed: a third of its lifetime, which leaves four
/// months to notice that renewal is failing.
const RENEW_BEFORE: Duration = Duration::from_secs(NODE_VALIDITY.as_secs() / 3);

/// A certificate with more remaining validity than this was signed by a node whose clock was ahead.
/// Such a certificate is not valid yet, so nodes running older versions reject it.
const FUTURE_DATED_BEYOND: Duration = Duration::from_secs(NODE_VALIDITY.as_secs() + 24 * 3600);

/// Public information about a node's credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeCredentialStatus {
    /// Fingerprints of the CAs that the node trusts.
    pub trusted: Vec<[u8; 32]>,
    /// Fingerprint of the CA that signed the node's certificate; `None` if it is not among the trusted ones.
    pub issuer: Option<[u8; 32]>,
    /// Expiry of the certificate, in Unix seconds.
    pub expires_s: u64,
}

impl NodeCredentialStatus {
    fn from_certificates(
        certificate: &ClusterCertificate,
        trusted: &[ClusterCertificate],
    ) -> NodeCredentialStatus {
        let issuer = trusted.iter().find(|ca| certificate.is_signed_by(ca));
        let expires = certificate.expires().duration_since(UNIX_EPOCH);
        NodeCredentialStatus {
            trusted: trusted.iter().map(ClusterCertificate::fingerprint).collect(),
            issuer: issuer.map(ClusterCertificate::fingerprint),
            expires_s: expires.unwrap_or_default().as_secs(),
        }
    }

    /// True if the certificate expires soon, is dated in the future, or was not signed by the CA with the fingerprint
    /// `signer`.
    pub fn needs_renewal(&self, signer: [u8; 32], now: SystemTime) -> bool {
        let expires = UNIX_EPOCH + Duration::from_secs(self.expires_s);
        let left = expires.duration_since(now).unwrap_or_default();
        self.issuer != Some(signer) || !(RENEW_BEFORE..=FUTURE_DATED_BEYOND).contains(&left)
    }
}

/// Consumer of new credentials, implemented by the cluster network.
pub trait CredentialPresenter: Send + Sync + 'static {
    /// Uses these credentials for new connections, and closes connections to peers that are no
    /// longer trusted.
    ///
    /// # Errors
    /// Fails if the credentials belong to another node.
    fn present(&self, credentials: &TlsCredentials) -> Result<(), ClusterCertificateError>;
}

impl CredentialPresenter for TlsNetwork {
    fn present(&self, credentials: &TlsCredentials) -> Result<(), ClusterCertificateError> {
        self.replace_credentials(credentials)
    }
}

/// Manages the node's credentials. Each change is written to disk first, and then activated.
pub struct NodeCredentialStore {
    files: NodeCredentialFiles,
    presenter: Arc<dyn CredentialPresenter>,
    status: Mutex<NodeCredentialStatus>,
}

impl NodeCredentialStore {
    /// Creates the store for the credentials that `presenter` was started with.
    ///
    /// # Errors
    /// Fails if the files cannot be read.
    pub fn new(
        files: NodeCredentialFiles,
        presenter: Arc<dyn CredentialPresenter>,
    ) -> Result<NodeCredentialStore, FileError> {
        let in_use =
            NodeCredentialStatus::from_certificates(&files.certificate()?, &files.trusted_cas()?);
        Ok(NodeCredentialStore { files, presenter, status: Mutex::new(in_use) })
    }

    /// Returns the underlying credential files.
    pub fn files(&self) -> &NodeCredentialFiles {
        &self.files
    }

    /// Returns the status of the active credentials.
    pub fn status(&self) -> NodeCredentialStatus {
        self.status.lock().clone()
    }

    /// Replaces the trusted CAs, given in PEM format. Returns false if they are unchanged.
    pub(crate) fn replace_trusted_cas(
        &self,
        trusted: &[String],
    ) -> Result<bool, CredentialUpdateError> {
        let wanted = fingerprints(trusted)?;
        if self.status.lock().trusted == wanted {
            return Ok(false);
        }
        self.files.write_trusted_cas(trusted)?;
        self.reload()?;
        Ok(true)
    }

    /// Replaces the node's key and certificate.
    pub(crate) fn replace_certificate(
        &self,
        key: &NodePrivateKey,
        certificate: &ClusterCertificate,
    ) -> Result<(), CredentialUpdateError> {
        let trusted = self.files.trusted_cas()?;
        // Validate first, so that working credentials are never replaced by ones that peers would
        // reject.
        TlsCredentials::new(certificate.clone(), key, &trusted)?;
        if NodeCredentialStatus::from_certificates(certificate, &trusted).issuer.is_none() {
            return Err(ClusterCertificateError::NoTrustedCa.into());
        }
        self.files.replace_certificate(key, certificate)?;
        self.reload()
    }

    /// Reloads the files and activates their credentials.
    fn reload(&self) -> Result<(), CredentialUpdateError> {
        self.presenter.present(&self.files.load()?)?;
        *self.status.lock() = NodeCredentialStatus::from_certificates(
            &self.files.certificate()?,
            &self.files.trusted_cas()?,
        );
        Ok(())
    }
}

/// Returns the fingerprints of PEM-encoded certificates.
pub(crate) fn fingerprints(pems: &[String]) -> Result<Vec<[u8; 32]>, ClusterCertificateError> {
    pems.iter().map(|pem| fingerprint(pem)).collect()
}

pub(crate) fn fingerprint(pem: &str) -> Result<[u8; 32], ClusterCertificateError> {
    Ok(ClusterCertificate::from_pem(pem)?.fingerprint())
}

/// Error from replacing credentials.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CredentialUpdateError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Certificate(#[from] ClusterCertificateError),
}

#[cfg(test)]
mod tests {
    use mailrook_transport::ClusterCa;
    use mailrook_types::NodeId;

    use super::*;

    /// Counts the calls.
    #[derive(Default)]
    struct Shown(Mutex<usize>);

    impl CredentialPresenter for Shown {
        fn present(&self, _credentials: &TlsCredentials) -> Result<(), ClusterCertificateError> {
            *self.0.lock() += 1;
            Ok(())
        }
    }

    #[test]
    fn credentials_in_use_equal_the_files() {
        let dir = tempfile::tempdir().unwrap();
        let files = NodeCredentialFiles::in_folder(dir.path());
        files.create_with_new_ca(7, NodeId(3)).unwrap();
        let old = files.first_ca().unwrap().unwrap();
        let new = ClusterCa::generate(7).unwrap();
        let shown = Arc::new(Shown::default());
        let store = NodeCredentialStore::new(files.clone(), Arc::clone(&shown) as _).unwrap();
        let both = [old.certificate().pem(), new.certificate().pem()];
        let now = SystemTime::now();
        assert!(!store.status().needs_renewal(old.fingerprint(), now));
        assert!(store.status().needs_renewal(new.fingerprint(), now));
        let later = now + NODE_VALIDITY - RENEW_BEFORE + Duration::from_secs(1);
        assert!(store.status().needs_renewal(old.fingerprint(), later));
        let hours_ago = |hours: u64| now - Duration::from_secs(hours * 3600);
        assert!(!store.status().needs_renewal(old.fingerprint(), hours_ago(23)));
        assert!(store.status().needs_renewal(old.fingerprint(), hours_ago(25)));

        let key = NodePrivateKey::generate().unwrap();
        let signed = new.sign(NodeId(3), &key.public_key_der(), NODE_VALIDITY);
        let signed = signed.unwrap();
        store.replace_certificate(&key, &signed).unwrap_err();
        assert!(store.replace_trusted_cas(&both).unwrap());
        assert!(!store.replace_trusted_cas(&both).unwrap());
        store.replace_certificate(&key, &signed).unwrap();
        assert!(store.replace_trusted_cas(&both[1..]).unwrap());
        assert_eq!(*shown.0.lock(), 3);
        let again = NodeCredentialStore::new(files, shown).unwrap();
        assert_eq!(again.status(), store.status());
        assert_eq!(again.status().issuer, Some(new.fingerprint()));
    }
}
