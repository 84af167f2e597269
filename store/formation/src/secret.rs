//! The cluster's shared secret, and proofs of its possession.

use std::{fs::File, io::Read, path::Path};

use bytes::Bytes;
use mailrook_transport::ChannelBinding;
use zeroize::Zeroizing;

use crate::FormationError;

/// Minimum length of a secret: 128 bits in hexadecimal. A proof permits offline guessing.
const SECRET_BYTES_MIN: usize = 32;

/// Maximum length that is read from the file.
const SECRET_BYTES_MAX: u64 = 4096;

/// Returns the contents of a new secret file.
pub fn generate_secret() -> Zeroizing<String> {
    Zeroizing::new(hex::encode(rand::random::<[u8; 32]>()) + "\n")
}

/// Checks that a file holds a usable secret.
///
/// # Errors
/// Fails if the file is unreadable or too short.
pub fn check_secret_file(path: &Path) -> Result<(), FormationError> {
    ClusterSecret::read(path).map(drop)
}

/// Identifies the secret in a file without revealing it; `None` if the file is unusable.
pub fn secret_fingerprint(path: &Path) -> Option<String> {
    Some(hex::encode(ClusterSecret::read(path).ok()?.fingerprint()))
}

/// Author of a proof. It is part of the proof, so that a request cannot be echoed as a response.
#[derive(Clone, Copy)]
pub(crate) enum Sender {
    Client = 1,
    Server = 2,
}

/// Key that is derived from the secret file.
pub(crate) struct ClusterSecret(Zeroizing<[u8; 32]>);

impl ClusterSecret {
    /// Reads the file, ignoring whitespace at both ends.
    pub(crate) fn read(path: &Path) -> Result<ClusterSecret, FormationError> {
        let mut bytes = Zeroizing::new(Vec::<u8>::new());
        let read =
            File::open(path).and_then(|file| file.take(SECRET_BYTES_MAX).read_to_end(&mut bytes));
        let (path, secret) = (path.display(), bytes.trim_ascii());
        if let Err(error) = read {
            return Err(FormationError::Local(format!(
                "cannot read the cluster secret {path}: {error}; all nodes need the same file from \
                 `mailrook cluster secret`, readable by the server's user"
            )));
        }
        if secret.len() < SECRET_BYTES_MIN {
            return Err(FormationError::Local(format!(
                "the cluster secret {path} has fewer than {SECRET_BYTES_MIN} characters: generate \
                 one with `mailrook cluster secret --renew`"
            )));
        }
        let key = blake3::derive_key("mailrook cluster secret, version 1", secret);
        Ok(ClusterSecret(Zeroizing::new(key)))
    }

    /// Identifies the secret without revealing it.
    pub(crate) fn fingerprint(&self) -> [u8; 32] {
        blake3::keyed_hash(&self.0, b"fingerprint").into()
    }

    /// Prefixes a message with a proof that is valid only in one direction of one TLS session.
    pub(crate) fn sign(&self, sender: Sender, binding: &ChannelBinding, message: &[u8]) -> Bytes {
        let proof = self.proof(sender, binding, message);
        Bytes::from([&proof.as_bytes()[..], message].concat())
    }

    /// Returns the message in the output of [`ClusterSecret::sign`], if its proof is valid.
    pub(crate) fn verify<'a>(
        &self,
        sender: Sender,
        binding: &ChannelBinding,
        signed: &'a [u8],
    ) -> Option<&'a [u8]> {
        let (proof, message) = signed.split_first_chunk::<32>()?;
        // `blake3::Hash` compares in constant time.
        let is_valid = self.proof(sender, binding, message) == *proof;
        is_valid.then_some(message)
    }

    fn proof(&self, sender: Sender, binding: &ChannelBinding, message: &[u8]) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.0);
        hasher.update(&[sender as u8]);
        hasher.update(binding);
        hasher.update(message);
        hasher.finalize()
    }
}
