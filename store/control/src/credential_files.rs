//! On-disk storage for a node's key, certificate and trusted CAs.
//!
//! ```text
//! node.key       the node's private key, PEM
//! node.key.next  the private key of a new certificate, while both are replaced
//! node.pem       the node's certificate
//! trust.pem      the certificates of the cluster's CAs
//! ca.pem         on the first node, until the meta group has it: the CA with its key
//! joining.key    the key of a joining node, until its data directory belongs to a member
//! ```

use std::path::{Path, PathBuf};

use mailrook_transport::{
    ClusterCa, ClusterCertificate, ClusterCertificateError, NODE_VALIDITY, NodePrivateKey,
    TlsCredentials,
};
use mailrook_types::NodeId;

use crate::{
    files::{self, FileError, damaged},
    join::{JOINING_KEY_FILE, MEMBER_LIST_FILE},
    member_list,
};

const KEY: &str = "node.key";
const NEXT_KEY: &str = "node.key.next";
const CERTIFICATE: &str = "node.pem";
const TRUST: &str = "trust.pem";
const CA: &str = "ca.pem";

/// Directory that contains a node's key, certificate and trusted CAs.
#[derive(Clone)]
pub struct NodeCredentialFiles {
    folder: PathBuf,
}

impl NodeCredentialFiles {
    /// Creates a handle for the files in `folder`, which need not exist yet.
    pub fn in_folder(folder: impl Into<PathBuf>) -> NodeCredentialFiles {
        NodeCredentialFiles { folder: folder.into() }
    }

    /// True if the node has a certificate.
    pub fn exists(&self) -> bool {
        self.path(CERTIFICATE).exists()
    }

    /// True if the node has a certificate that is not left from an unfinished join.
    pub fn belong_to_member(&self) -> bool {
        self.exists() && !self.path(JOINING_KEY_FILE).exists()
    }

    /// True if credentials exist for this node in this cluster. Credentials from an unfinished join
    /// are ignored if the data directory has since been initialized for another node. Any other
    /// credentials count as existing, so that a mismatched data directory is detected.
    ///
    /// # Errors
    /// Fails if the certificate cannot be read.
    pub fn exists_for_node(&self, cluster: u128, node: NodeId) -> Result<bool, FileError> {
        if !self.exists() || !self.path(JOINING_KEY_FILE).exists() {
            return Ok(self.exists());
        }
        Ok(self.certificate()?.node() == Some((cluster, node)))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Creates the CA for a new cluster, and the credentials of its first node. The member list
    /// of a former identity or an unfinished join is removed: the site would rise to its level.
    ///
    /// # Errors
    /// Fails if a file cannot be written, or with [`FileError::Damaged`] if a key cannot be
    /// generated.
    pub fn create_with_new_ca(&self, cluster: u128, node: NodeId) -> Result<(), FileError> {
        let path = self.path(CA);
        let at_fault = |error: ClusterCertificateError| damaged(&path, error);
        let ca = ClusterCa::generate(cluster).map_err(at_fault)?;
        let key = NodePrivateKey::generate().map_err(at_fault)?;
        let certificate = ca.sign(node, &key.public_key_der(), NODE_VALIDITY).map_err(at_fault)?;
        files::make_folder(&self.folder)?;
        if self.exists() || self.path(JOINING_KEY_FILE).exists() {
            files::remove(&self.path(MEMBER_LIST_FILE))?;
            files::remove(&self.path(member_list::PEER_GENERATIONS_FILE))?;
            files::remove(&self.path(member_list::OLD_COPY_FILE))?;
        }
        files::replace(&path, ca.to_pem().as_bytes())?;
        self.write(&key, &certificate, &[ca.certificate().pem()])?;
        // Remove the joining key last, so that an interruption before this point restarts the whole
        // procedure.
        files::remove(&self.path(JOINING_KEY_FILE))
    }

    /// Writes the credentials. The certificate is written last, because its presence marks them as
    /// complete.
    pub(crate) fn write(
        &self,
        key: &NodePrivateKey,
        certificate: &ClusterCertificate,
        trusted: &[String],
    ) -> Result<(), FileError> {
        files::make_folder(&self.folder)?;
        files::replace(&self.path(KEY), key.pem().as_bytes())?;
        files::replace(&self.path(TRUST), trusted.concat().as_bytes())?;
        files::replace(&self.path(CERTIFICATE), certificate.pem().as_bytes())
    }

    /// Reads the credentials, and checks that they match each other.
    ///
    /// # Errors
    /// Fails if a file is missing or damaged, or does not match the others.
    pub fn load(&self) -> Result<TlsCredentials, FileError> {
        let path = self.path(CERTIFICATE);
        let certificate = self.certificate()?;
        let trusted = self.trusted_cas()?;
        let with = |key: &NodePrivateKey| TlsCredentials::new(certificate.clone(), key, &trusted);
        match with(&read_pem(&self.path(KEY), NodePrivateKey::from_pem)?) {
            Err(ClusterCertificateError::KeyMismatch) if self.path(NEXT_KEY).exists() => {
                // The process exited after replacing the certificate but before replacing the key.
                let credentials = with(&read_pem(&self.path(NEXT_KEY), NodePrivateKey::from_pem)?)
                    .map_err(|error| damaged(&path, error))?;
                self.take_next_key()?;
                Ok(credentials)
            }
            other => other.map_err(|error| damaged(&path, error)),
        }
    }

    pub(crate) fn certificate(&self) -> Result<ClusterCertificate, FileError> {
        read_pem(&self.path(CERTIFICATE), ClusterCertificate::from_pem)
    }

    pub(crate) fn trusted_cas(&self) -> Result<Vec<ClusterCertificate>, FileError> {
        read_pem(&self.path(TRUST), ClusterCertificate::all_from_pem)
    }

    pub(crate) fn write_trusted_cas(&self, trusted: &[String]) -> Result<(), FileError> {
        files::replace(&self.path(TRUST), trusted.concat().as_bytes())
    }

    /// Replaces the certificate and key. At all times, one of the two key files matches the
    /// certificate.
    pub(crate) fn replace_certificate(
        &self,
        key: &NodePrivateKey,
        certificate: &ClusterCertificate,
    ) -> Result<(), FileError> {
        files::replace(&self.path(NEXT_KEY), key.pem().as_bytes())?;
        files::replace(&self.path(CERTIFICATE), certificate.pem().as_bytes())?;
        self.take_next_key()
    }

    fn take_next_key(&self) -> Result<(), FileError> {
        let next: NodePrivateKey = read_pem(&self.path(NEXT_KEY), NodePrivateKey::from_pem)?;
        files::replace(&self.path(KEY), next.pem().as_bytes())?;
        files::remove(&self.path(NEXT_KEY))
    }

    /// Returns the CA that this node created, until it has been stored in the meta group.
    pub fn first_ca(&self) -> Result<Option<ClusterCa>, FileError> {
        let path = self.path(CA);
        match files::read_text(&path)? {
            Some(pem) => ClusterCa::from_pem(&pem).map(Some).map_err(|error| damaged(&path, error)),
            None => Ok(None),
        }
    }

    /// Deletes the CA's key from this node once the meta group has stored it.
    pub(crate) fn forget_first_ca(&self) -> Result<(), FileError> {
        files::remove(&self.path(CA))
    }
}

fn read_pem<T>(
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, ClusterCertificateError>,
) -> Result<T, FileError> {
    let text = files::read_text(path)?.ok_or_else(|| damaged(path, "the file is missing"))?;
    parse(&text).map_err(|error| damaged(path, error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_an_interrupted_join_do_not_prevent_a_new_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let files = NodeCredentialFiles::in_folder(dir.path());
        files.create_with_new_ca(7, NodeId(3)).unwrap();
        assert!(files.exists_for_node(7, NodeId(3)).unwrap());
        // A data directory beside the credentials of another node is rejected when they are used.
        assert!(files.exists_for_node(8, NodeId(4)).unwrap());
        for name in [JOINING_KEY_FILE, MEMBER_LIST_FILE, member_list::PEER_GENERATIONS_FILE] {
            files::replace(&files.path(name), b"of the other cluster").unwrap();
        }
        assert!(files.exists_for_node(7, NodeId(3)).unwrap(), "it ended");
        assert!(!files.exists_for_node(8, NodeId(4)).unwrap());
        files.create_with_new_ca(8, NodeId(4)).unwrap();
        assert!(files.exists_for_node(8, NodeId(4)).unwrap());
        let credentials = files.load().unwrap();
        assert_eq!((credentials.cluster(), credentials.node()), (8, NodeId(4)));
        for name in [JOINING_KEY_FILE, MEMBER_LIST_FILE, member_list::PEER_GENERATIONS_FILE] {
            assert!(!files.path(name).exists(), "{name}");
        }
    }

    #[test]
    fn new_cluster_does_not_inherit_the_member_list_of_a_deleted_store() {
        let dir = tempfile::tempdir().unwrap();
        let files = NodeCredentialFiles::in_folder(dir.path());
        files.create_with_new_ca(7, NodeId(3)).unwrap();
        files::replace(&files.path(MEMBER_LIST_FILE), b"of the former cluster").unwrap();
        files.create_with_new_ca(8, NodeId(4)).unwrap();
        assert!(!files.path(MEMBER_LIST_FILE).exists());
    }

    #[test]
    fn an_interrupted_renewal_leaves_matching_files() {
        let dir = tempfile::tempdir().unwrap();
        let files = NodeCredentialFiles::in_folder(dir.path());
        files.create_with_new_ca(7, NodeId(3)).unwrap();
        let old_key = files::read(&files.path(KEY)).unwrap().unwrap();
        let ca = files.first_ca().unwrap().unwrap();
        let key = NodePrivateKey::generate().unwrap();
        let signed = ca.sign(NodeId(3), &key.public_key_der(), NODE_VALIDITY);
        let signed = signed.unwrap();
        // Interrupted before the certificate was written.
        files::replace(&files.path(NEXT_KEY), key.pem().as_bytes()).unwrap();
        files.load().unwrap();
        assert_eq!(files::read(&files.path(KEY)).unwrap().unwrap(), old_key);
        // Interrupted after that.
        files::replace(&files.path(CERTIFICATE), signed.pem().as_bytes()).unwrap();
        files.load().unwrap();
        assert!(!files.path(NEXT_KEY).exists());
        files.load().unwrap();
        assert_eq!(files.certificate().unwrap(), signed);
        let again = NodePrivateKey::generate().unwrap();
        let signed = ca.sign(NodeId(3), &again.public_key_der(), NODE_VALIDITY);
        files.replace_certificate(&again, &signed.unwrap()).unwrap();
        files.load().unwrap();
    }
}
