//! Resolution of blob ids to their contents.

use axum::body::Bytes;
use futures::{FutureExt, future::BoxFuture, stream, stream::BoxStream};
use mailrook_jmap::Id;
use mailrook_jmap::uploads::{UploadError, UploadedFiles};
use mailrook_store_api::{StoreError, StoreFuture};
use mailrook_types::{AccountId, UploadId};

/// Finds blobs for downloads.
pub trait BlobSource: Send + Sync + 'static {
    /// Finds a blob in an account; `None` if there is no blob with this id.
    fn find<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<BlobContent>>;

    /// Finds a blob in another user's account; `None` also if `user` has no right to read it.
    fn find_shared<'a>(
        &'a self,
        _user: AccountId,
        _owner: AccountId,
        _id: &'a Id,
    ) -> StoreFuture<'a, Option<BlobContent>> {
        std::future::ready(Ok(None)).boxed()
    }
}

/// Content of a blob.
pub struct BlobContent {
    /// Size in bytes, if it is known beforehand.
    pub size: Option<u64>,
    /// Stream of the blob's bytes.
    pub pieces: BoxStream<'static, Result<Bytes, StoreError>>,
}

/// Uploaded files as blobs.
pub struct UploadedBlobs(pub UploadedFiles);

impl UploadedBlobs {
    /// Stores a file as if it had been uploaded, and returns the id of its blob.
    ///
    /// # Errors
    /// Fails if the file is too large, or the store refuses it.
    pub fn store(&self, account: AccountId, file: Bytes) -> BoxFuture<'_, Result<Id, UploadError>> {
        Box::pin(async move {
            let size = Some(file.len() as u64);
            let content = stream::iter([Ok::<Bytes, String>(file)]);
            let stored = self.0.store(account, size, content).await?;
            Ok(Id::parse(&upload_id_text(stored.id)).expect("hexadecimal digits form a valid id"))
        })
    }
}

impl BlobSource for UploadedBlobs {
    fn find<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<BlobContent>> {
        async move {
            let Some(id) = parse_upload_id(id.as_str()) else {
                return Ok(None);
            };
            let file = self.0.find(account, id).await?;
            Ok(file.map(|file| BlobContent { size: Some(file.size), pieces: self.0.read(file) }))
        }
        .boxed()
    }
}

/// Blob id of an uploaded file.
pub(super) fn upload_id_text(id: UploadId) -> String {
    format!("U{:032x}", id.0)
}

fn parse_upload_id(text: &str) -> Option<UploadId> {
    let digits = text.strip_prefix('U')?;
    let id = UploadId(u128::from_str_radix(digits, 16).ok()?);
    // Accept only the canonical form: no sign, no uppercase.
    (upload_id_text(id) == text).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upload_ids_are_read_as_they_are_written() {
        let id = UploadId(0xabc << 64);
        assert_eq!(parse_upload_id(&upload_id_text(id)), Some(id));
        for wrong in ["U", "Uabc", "e12", &upload_id_text(id).to_uppercase()] {
            assert_eq!(parse_upload_id(wrong), None, "{wrong}");
        }
    }
}
