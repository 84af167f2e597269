//! Secrets that servers use to write backups. These secrets cannot decrypt a backup.

use std::fmt;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serde::{Deserialize, Serialize};
use zeroize::Zeroize;

use crate::{KeyError, Recipient, age};

/// Backup secrets of a cluster, generated once and shared by all its servers.
///
/// One secret derives object IDs, so that an ID reveals nothing about the contents. The other signs
/// files.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepositorySecrets {
    naming_key: [u8; 32],
    signing_seed: [u8; 32],
}

impl RepositorySecrets {
    /// Generates new secrets.
    pub fn generate() -> Result<RepositorySecrets, KeyError> {
        Ok(RepositorySecrets { naming_key: age::random()?, signing_seed: age::random()? })
    }

    pub(crate) fn signer(&self) -> Signer {
        Signer(
            Ed25519KeyPair::from_seed_unchecked(&self.signing_seed)
                .expect("any 32 bytes are a valid seed"),
        )
    }

    /// Derives the object naming key for `recipients`. Different recipients yield different ids, so
    /// that a backup after a key rotation reuses no object that the new key cannot decrypt.
    pub(crate) fn object_names(&self, recipients: &[Recipient]) -> ObjectNames {
        let mut sorted = recipients.to_vec();
        sorted.sort();
        let mut hasher = blake3::Hasher::new_keyed(&self.naming_key);
        for recipient in sorted {
            hasher.update(&recipient.0);
        }
        ObjectNames(*hasher.finalize().as_bytes())
    }
}

impl Drop for RepositorySecrets {
    fn drop(&mut self) {
        self.naming_key.zeroize();
        self.signing_seed.zeroize();
    }
}

impl fmt::Debug for RepositorySecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RepositorySecrets(…)")
    }
}

/// Object id: 16 bytes that reveal nothing without the servers' secrets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct ObjectId(pub(crate) [u8; 16]);

/// Key from which object ids are derived.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ObjectNames([u8; 32]);

impl ObjectNames {
    /// Derives the id of a record run from its contents.
    pub(crate) fn run(&self, content: &[u8]) -> ObjectId {
        self.name(0, 0, content)
    }

    /// Derives the object ID of a large value from its database key. Large values are immutable, so
    /// the key identifies the contents.
    pub(crate) fn large_value(&self, group: u32, key: &[u8]) -> ObjectId {
        self.name(1, group, key)
    }

    fn name(&self, kind: u8, group: u32, named: &[u8]) -> ObjectId {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&[kind]).update(&group.to_be_bytes()).update(named);
        let mut id = [0; 16];
        id.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        ObjectId(id)
    }

    /// Returns the raw key that derives object IDs, which readers need. It is stored encrypted in
    /// the repository.
    pub(crate) fn to_bytes(&self) -> [u8; 32] {
        self.0
    }

    pub(crate) fn from_bytes(key: [u8; 32]) -> ObjectNames {
        ObjectNames(key)
    }
}

impl fmt::Debug for ObjectNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ObjectNames(…)")
    }
}

/// Signs the files that servers write.
pub(crate) struct Signer(Ed25519KeyPair);

impl Signer {
    pub(crate) fn verifier(&self) -> Verifier {
        let mut key = [0; 32];
        key.copy_from_slice(self.0.public_key().as_ref());
        Verifier(key)
    }

    pub(crate) fn sign(&self, message: &[u8; 32]) -> [u8; SIGNATURE_BYTES] {
        let mut signature = [0; SIGNATURE_BYTES];
        signature.copy_from_slice(self.0.sign(message).as_ref());
        signature
    }
}

/// Length of a signature.
pub(crate) const SIGNATURE_BYTES: usize = 64;

/// Verifies that a file was signed by the cluster's servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verifier(pub(crate) [u8; 32]);

impl Verifier {
    pub(crate) fn verifies(&self, message: &[u8; 32], signature: &[u8]) -> bool {
        UnparsedPublicKey::new(&ED25519, self.0).verify(message, signature).is_ok()
    }
}
