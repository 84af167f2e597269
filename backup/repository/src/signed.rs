//! Files that the cluster's servers signed.
//!
//! A signature covers the repository id and the file name, so that one file cannot be substituted
//! for another.

use serde::{Deserialize, Serialize};

use crate::secrets::{SIGNATURE_BYTES, Signer, Verifier};

/// Unique id of a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RepositoryId(pub(crate) [u8; 16]);

impl std::fmt::Display for RepositoryId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Appends the signature of file `name` to its contents.
pub(crate) fn sign(
    signer: &Signer,
    repository: RepositoryId,
    name: &str,
    mut content: Vec<u8>,
) -> Vec<u8> {
    let signature = signer.sign(&digest(repository, name, &content));
    content.extend_from_slice(&signature);
    content
}

/// Returns the signed contents if the signature is valid.
pub(crate) fn verified<'a>(
    verifier: &Verifier,
    repository: RepositoryId,
    name: &str,
    file: &'a [u8],
) -> Option<&'a [u8]> {
    let (content, signature) = file.split_at_checked(file.len().checked_sub(SIGNATURE_BYTES)?)?;
    verifier.verifies(&digest(repository, name, content), signature).then_some(content)
}

fn digest(repository: RepositoryId, name: &str, content: &[u8]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key("mailrook backup 1: signed file");
    hasher
        .update(&repository.0)
        .update(&(name.len() as u64).to_be_bytes())
        .update(name.as_bytes())
        .update(content);
    *hasher.finalize().as_bytes()
}
