//! Blob contents: raw messages, decoded message parts, and uploads.

use std::ops::Range;

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture, stream, stream::BoxStream};
use mailrook_jmap::Id;
use mailrook_jmap::uploads::UploadError;
use mailrook_mime::{TransferDecoder, find_part, parse_structure, slice_range};
use mailrook_read_ahead::BodyReadAhead;
use mailrook_store_api::{
    Mailstore, StoreError, StoreFuture,
    budget::{MemoryUse, Reservation, ResourceOwner},
};
use mailrook_types::{AccountId, BlobHash, BodyPart, message_memory::message_peak};
use std::sync::Arc;

use crate::{
    MailMethods,
    account::MailAccount,
    blob_id::{BlobId, BlobSource},
    email::{decode_detail, remove_file_prefix},
};

/// Storage for files that users upload to create emails.
pub trait UploadSource: Send + Sync {
    /// Returns a file of this account; `None` if there is none, or if it has expired.
    fn read<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<Bytes>>;

    /// Returns the size of a file. A source of large files does this without reading them.
    fn size<'a>(&'a self, account: AccountId, id: &'a Id) -> StoreFuture<'a, Option<u64>> {
        Box::pin(async move { Ok(self.read(account, id).await?.map(|file| file.len() as u64)) })
    }

    /// Stores a file as if the user had uploaded it, and returns its id.
    fn write(&self, account: AccountId, file: Bytes) -> BoxFuture<'_, Result<Id, UploadError>>;
}

/// Blob that can be read.
pub struct Blob {
    store: Arc<dyn Mailstore>,
    account: AccountId,
    content: BlobContent,
}

enum BlobContent {
    Memory(Bytes),
    /// A range of a stored message body, preceded by the header fields added at delivery, if any.
    Stored {
        prefix: Bytes,
        hash: BlobHash,
        range: Range<u32>,
        encoding: Box<str>,
    },
}

/// Bytes that stay charged until their last slice is dropped.
struct ChargedBytes {
    bytes: Bytes,
    _memory: Reservation,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl MailMethods {
    /// Finds a blob in the user's own account. Blobs of other accounts are not found.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn find_blob(&self, account: AccountId, id: &Id) -> Result<Option<Blob>, StoreError> {
        self.open_own(account).find_charged_blob(id).await
    }

    /// Finds a blob in another user's account, if `user` may read it.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub fn find_shared_blob<'a>(
        &'a self,
        user: AccountId,
        owner: AccountId,
        id: &'a Id,
    ) -> BoxFuture<'a, Result<Option<Blob>, StoreError>> {
        Box::pin(async move {
            match self.open_shared(user, owner).await? {
                Some(account) => account.find_charged_blob(id).await,
                None => Ok(None),
            }
        })
    }
}

impl MailAccount<'_> {
    /// Waits for the memory to process a message of `size` bytes. The caller must not wait for
    /// more while it holds the result.
    pub(crate) async fn reserve_memory(&self, size: u64) -> Result<Reservation, StoreError> {
        let pool = self.methods.store.memory_pool();
        let owner = ResourceOwner::Account(self.uploader().0);
        let peak = message_peak(size.min(self.methods.message_bytes_max() as u64));
        Ok(pool.reserve(MemoryUse::Jmap, owner, peak).await?)
    }

    /// Waits for the memory to read these blobs in turn, and to copy them into one. The caller may
    /// store a file while it holds the result.
    pub(crate) async fn stage_blobs(&self, ids: &[Id]) -> Result<Reservation, StoreError> {
        let mut size = 0;
        for id in ids {
            size += self.blob_source_size(id).await?;
        }
        let pool = self.methods.store.memory_pool();
        let owner = ResourceOwner::Account(self.uploader().0);
        Ok(pool.stage(MemoryUse::Jmap, owner, 2 * size).await?)
    }

    /// Returns the size of the file or message that contains a blob; 0 if there is none.
    pub(crate) async fn blob_source_size(&self, id: &Id) -> Result<u64, StoreError> {
        let size = match BlobId::parse(id).map(|id| id.source) {
            Some(BlobSource::Upload(id)) => self.methods.uploads.size(self.uploader(), &id).await?,
            Some(BlobSource::Message(message)) => {
                let emails = self.emails(vec![message], false).await?.unwrap_or_default();
                emails.first().map(|email| u64::from(email.size))
            }
            None => None,
        };
        Ok(size.unwrap_or(0))
    }

    /// Like [`MailAccount::find_blob`], for a caller that has reserved no memory.
    async fn find_charged_blob(&self, id: &Id) -> Result<Option<Blob>, StoreError> {
        let is_streamed = BlobId::parse(id)
            .is_none_or(|id| matches!(id.source, BlobSource::Message(_)) && id.parts.len() <= 1);
        if is_streamed {
            return self.find_blob(id).await;
        }
        let size = self.blob_source_size(id).await?;
        let reading = self.reserve_memory(size).await?;
        let mut blob = self.find_blob(id).await?;
        drop(reading);
        if let Some(BlobContent::Memory(bytes)) = blob.as_mut().map(|blob| &mut blob.content) {
            let pool = self.methods.store.memory_pool();
            let owner = ResourceOwner::Account(self.uploader().0);
            let memory = pool.charge(MemoryUse::Jmap, owner, bytes.len() as u64);
            *bytes = Bytes::from_owner(ChargedBytes { bytes: bytes.clone(), _memory: memory });
        }
        Ok(blob)
    }

    /// Finds one of the user's uploads, or a message or part that the user can read.
    pub(crate) async fn find_blob(&self, id: &Id) -> Result<Option<Blob>, StoreError> {
        let Some(BlobId { source, parts }) = BlobId::parse(id) else {
            return Ok(None);
        };
        let mut parts = parts.iter();
        let mut blob = match source {
            BlobSource::Upload(id) => {
                let file = self.methods.uploads.read(self.uploader(), &id).await?;
                file.map(|file| self.blob(BlobContent::Memory(file)))
            }
            BlobSource::Message(message) => {
                let found = self.emails(vec![message], true).await?;
                let email = found.unwrap_or_default().into_iter().next();
                let Some(stored) = email.and_then(|email| email.detail) else {
                    return Ok(None);
                };
                let whole = BlobContent::Stored {
                    prefix: stored.prefix.clone().into(),
                    hash: stored.hash,
                    range: 0..stored.body_size,
                    encoding: "8bit".into(),
                };
                match parts.next() {
                    None => Some(self.blob(whole)),
                    Some(numbers) => {
                        let structure = decode_detail(&stored)?.structure;
                        part_range(&structure, numbers).map(|(range, encoding)| {
                            let part = BlobContent::Stored {
                                prefix: Bytes::new(),
                                hash: stored.hash,
                                range,
                                encoding,
                            };
                            self.blob(part)
                        })
                    }
                }
            }
        };
        for numbers in parts {
            let Some(message) = blob else {
                return Ok(None);
            };
            let mut raw = message.read_all().await?;
            remove_file_prefix(&mut raw);
            let (_, structure) = parse_structure(&raw);
            blob = part_range(&structure, numbers).map(|(range, encoding)| {
                let part = slice_range(&raw, range.start as usize..range.end as usize);
                // An unknown encoding leaves the part as it is.
                let decoded = mailrook_mime::decode_transfer(&encoding, part);
                let file = decoded.unwrap_or_else(|_| part.to_vec());
                self.blob(BlobContent::Memory(file.into()))
            });
        }
        Ok(blob)
    }

    fn blob(&self, content: BlobContent) -> Blob {
        Blob { store: Arc::clone(&self.methods.store), account: self.id, content }
    }
}

/// Byte range of a part's body, and its transfer encoding.
fn part_range(structure: &BodyPart, numbers: &[u32]) -> Option<(Range<u32>, Box<str>)> {
    let part = find_part(structure, numbers)?;
    let Range { start, end } = part.body();
    let offset = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
    Some((offset(start)..offset(end), part.encoding().into()))
}

impl Blob {
    /// Size in bytes; `None` if it is only known after reading, as for a part that must be decoded.
    pub fn size(&self) -> Option<u64> {
        match &self.content {
            BlobContent::Memory(bytes) => Some(bytes.len() as u64),
            BlobContent::Stored { prefix, range, encoding, .. } => {
                let is_plain =
                    TransferDecoder::new(encoding).is_ok_and(|decoder| decoder.is_identity());
                is_plain.then_some(prefix.len() as u64 + range.len() as u64)
            }
        }
    }

    /// Reads all bytes.
    pub(crate) async fn read_all(self) -> Result<Vec<u8>, StoreError> {
        if let BlobContent::Memory(file) = self.content {
            return Ok(file.into());
        }
        let mut all = Vec::with_capacity(self.size().unwrap_or(0) as usize);
        let mut pieces = self.into_stream();
        while let Some(piece) = pieces.next().await {
            all.extend_from_slice(&piece?);
        }
        Ok(all)
    }

    /// Streams the bytes on demand, in pieces of at most a chunk. Pieces from a remote node are
    /// fetched several at a time.
    pub fn into_stream(self) -> BoxStream<'static, Result<Bytes, StoreError>> {
        let Blob { store, account, content } = self;
        let (prefix, hash, range, encoding) = match content {
            BlobContent::Memory(bytes) => return stream::iter([Ok(bytes)]).boxed(),
            BlobContent::Stored { prefix, hash, range, encoding } => {
                (prefix, hash, range, encoding)
            }
        };
        let decoder =
            TransferDecoder::new(&encoding).unwrap_or_else(|_| TransferDecoder::identity());
        let read_ahead = Arc::new(BodyReadAhead::default());
        read_ahead.plan(hash, range.end, range.clone());
        let state = (range, Some(decoder));
        let pieces = stream::try_unfold(state, move |(range, decoder)| {
            let (store, read_ahead) = (Arc::clone(&store), Arc::clone(&read_ahead));
            async move {
                let Some(mut decoder) = decoder else {
                    return Ok(None);
                };
                let mut decoded = Vec::new();
                if range.is_empty() {
                    decoder.finish(&mut decoded);
                    return Ok(Some((Bytes::from(decoded), (range, None))));
                }
                let mut piece = read_ahead.read(&*store, account, hash, range.clone()).await?;
                if piece.is_empty() {
                    let text = format!("body {hash} is shorter than its recorded size");
                    return Err(StoreError::Internal(text));
                }
                // A read is not longer than its range.
                let rest = range.start + piece.len() as u32..range.end;
                if !decoder.is_identity() {
                    decoder.push(&piece, &mut decoded);
                    piece = Bytes::from(decoded);
                }
                Ok(Some((piece, (rest, Some(decoder)))))
            }
        });
        stream::iter([Ok(prefix)])
            .chain(pieces)
            .filter(|piece| {
                let is_empty = matches!(piece, Ok(bytes) if bytes.is_empty());
                futures::future::ready(!is_empty)
            })
            .boxed()
    }
}
