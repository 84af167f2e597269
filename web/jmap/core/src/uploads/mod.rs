//! Files that users have uploaded and that are not yet part of a message (RFC 8620 §6.1).
//!
//! A file is stored in chunks in a cluster-wide table, so every node can read it once the upload is
//! acknowledged. Each account has a list of its files. A file is listed with its full size before
//! its first byte is stored, so that interrupted uploads count too. When space runs out, a new file
//! evicts the oldest ones.
//!
//! This module knows no HTTP and no JMAP method.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, TryStreamExt, stream, stream::BoxStream};
use mailrook_budget::{MemoryPool, MemoryUse, ResourceOwner};
use mailrook_shard::BodyChunk;
use mailrook_shared_state::{Change, Codec, Edit, Table, table_ids::UPLOADED_FILES};
use mailrook_store_api::{Mailstore, SharedTables, StoreError};
use mailrook_types::{AccountId, Timestamp, UploadId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Retention time of a file. RFC 8620 §6 asks for at least 24 hours; the extra hour covers a
/// message that is being composed from the file.
const RETENTION: Duration = Duration::from_secs(25 * 3600);

/// Maximum number of files per account: more than anyone attaches. The list then takes 40 KB, and
/// each upload rewrites it.
const FILES_MAX: usize = 1_000;

/// Number of chunks written or read concurrently: 1 MiB per client.
const CHUNKS_UNDER_WAY: usize = 4;

/// Copies of a chunk while it is written: in the change, in the command, and in its frame.
const CHUNK_COPIES: u64 = 3;

/// Files of each account, oldest first.
const LISTS: Table<Vec<ListedFile>> = Table::new(UPLOADED_FILES, Codec::VERSIONED);

const CHUNKS: Table<Vec<u8>> = Table::new(UPLOADED_FILES, Codec::BYTES);

/// Uploaded files of all accounts.
#[derive(Clone)]
pub struct UploadedFiles {
    tables: Arc<dyn SharedTables>,
    /// Store whose upload limit applies.
    mailstore: Option<Arc<dyn Mailstore>>,
    memory: MemoryPool,
    /// Maximum size of one file.
    file_bytes_max: Arc<AtomicU64>,
}

/// Uploaded file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadedFile {
    /// Owner of the file. Other accounts cannot access it.
    pub account: AccountId,
    /// Random ID of the file.
    pub id: UploadId,
    /// Size in bytes.
    pub size: u64,
}

/// Reason why a file was not stored.
#[derive(Debug, Error)]
pub enum UploadError {
    /// The file is too large.
    #[error("the file exceeds the limit of {0} bytes")]
    TooLarge(u64),
    /// The client stopped sending.
    #[error("the upload ended early: {0}")]
    Interrupted(String),
    /// The store failed to write the file.
    #[error(transparent)]
    Store(#[from] StoreError),
}

#[derive(Clone, Serialize, Deserialize)]
struct ListedFile {
    id: UploadId,
    /// Size of the file, or its maximum size while the upload is in progress.
    size: u64,
    since: Timestamp,
    is_complete: bool,
}

impl UploadedFiles {
    /// Creates a file store over `tables`. Each account has room for four files of the maximum
    /// size.
    pub fn new(
        tables: Arc<dyn SharedTables>,
        memory: MemoryPool,
        file_bytes_max: u64,
    ) -> UploadedFiles {
        UploadedFiles {
            tables,
            memory,
            mailstore: None,
            file_bytes_max: Arc::new(file_bytes_max.into()),
        }
    }

    /// Replaces the maximum size of a file with one that can change.
    #[must_use]
    pub fn with_size_limit(self, file_bytes_max: Arc<AtomicU64>) -> UploadedFiles {
        UploadedFiles { file_bytes_max, ..self }
    }

    /// Returns the current maximum size of a file.
    pub fn file_bytes_max(&self) -> u64 {
        self.file_bytes_max.load(Ordering::Relaxed)
    }

    /// Subjects files to [`Mailstore::check_upload`]. A refusal is reported as [`StoreError::Full`].
    #[must_use]
    pub fn limited_by(mut self, mailstore: Arc<dyn Mailstore>) -> UploadedFiles {
        self.mailstore = Some(mailstore);
        self
    }

    /// Stores a file as it arrives. `size` is the size that the client declared.
    ///
    /// # Errors
    /// See [`UploadError`]. A partially stored file cannot be read.
    pub async fn store<E: ToString>(
        &self,
        account: AccountId,
        size: Option<u64>,
        content: impl Stream<Item = Result<Bytes, E>> + Send,
    ) -> Result<UploadedFile, UploadError> {
        let limit = self.file_bytes_max();
        let size_max = size.unwrap_or(limit);
        if size_max > limit {
            return Err(UploadError::TooLarge(limit));
        }
        if let Some(mailstore) = &self.mailstore {
            let checked = mailstore.check_upload(account, size_max).await?;
            checked.map_err(|refusal| StoreError::Full(refusal.to_string()))?;
        }
        let mut id = [0; 16];
        getrandom::fill(&mut id).map_err(|error| {
            StoreError::Internal(format!("cannot generate a random number: {error}"))
        })?;
        let id = UploadId(u128::from_le_bytes(id));
        let since = Timestamp::now();
        let file = |size, is_complete| ListedFile { id, size, since, is_complete };
        self.list_file(account, file(size_max, false)).await?;

        let chunks = into_chunks(content).enumerate().map(|(number, chunk)| {
            let expires = Some(since.saturating_add(RETENTION));
            async move {
                let chunk = Vec::from(chunk?);
                let size = chunk.len() as u64;
                let owner = ResourceOwner::Account(account.0);
                let reserving = self.memory.reserve(MemoryUse::Jmap, owner, CHUNK_COPIES * size);
                let _memory = reserving.await.map_err(StoreError::from)?;
                let put = CHUNKS.put(&chunk_key(account, id, number as u64), &chunk, expires);
                drop(chunk);
                put.apply(&*self.tables).await?;
                Ok::<u64, UploadError>(size)
            }
        });
        let mut chunks = std::pin::pin!(chunks.buffered(CHUNKS_UNDER_WAY));
        let mut size = 0;
        while let Some(stored) = chunks.try_next().await? {
            size += stored;
            // A few chunks may still be in flight; they will expire.
            if size > size_max {
                return Err(UploadError::TooLarge(size_max));
            }
        }
        self.list_file(account, file(size, true)).await?;
        Ok(UploadedFile { account, id, size })
    }

    /// Finds a file of an account. Returns `None` if there is no file with this ID or it has
    /// expired.
    ///
    /// # Errors
    /// The tables cannot be reached.
    pub async fn find(
        &self,
        account: AccountId,
        id: UploadId,
    ) -> Result<Option<UploadedFile>, StoreError> {
        let files = unexpired(LISTS.get(&*self.tables, &list_key(account)).await?);
        let found = files.iter().find(|file| file.id == id && file.is_complete);
        Ok(found.map(|file| UploadedFile { account, id, size: file.size }))
    }

    /// Streams a file in chunks of at most 256 KiB, reading a few chunks ahead.
    pub fn read(&self, file: UploadedFile) -> BoxStream<'static, Result<Bytes, StoreError>> {
        let chunks = file.size.div_ceil(BodyChunk::RAW_LEN as u64);
        let tables = Arc::clone(&self.tables);
        stream::iter(0..chunks)
            .map(move |number| {
                let tables = Arc::clone(&tables);
                async move {
                    let key = chunk_key(file.account, file.id, number);
                    let chunk = tables.get(UPLOADED_FILES, key).await?;
                    let gone = || StoreError::Unacceptable("an uploaded file has expired".into());
                    chunk.map(Bytes::from).ok_or_else(gone)
                }
            })
            .buffered(CHUNKS_UNDER_WAY)
            .boxed()
    }

    /// Adds a file to its account's list, or replaces its entry. Evicts the oldest files if there
    /// is no room.
    async fn list_file(&self, account: AccountId, file: ListedFile) -> Result<(), UploadError> {
        let edit = |files| {
            let mut files = unexpired(files);
            match files.iter_mut().find(|known| known.id == file.id) {
                Some(known) => *known = file.clone(),
                None if file.is_complete => {
                    let text =
                        "newer uploads have used up this account's upload space; try again later";
                    return Err(StoreError::Unavailable(text.to_owned()));
                }
                None => files.push(file.clone()),
            }
            let removed = self.remove_oldest(&mut files);
            let expires = file.since.saturating_add(RETENTION);
            Ok((Edit::Put(files, Some(expires)), removed))
        };
        let key = list_key(account);
        let removed = LISTS.try_update(&*self.tables, &key, edit).await?;
        Ok(self.delete_chunks(account, &removed).await?)
    }

    /// Removes files from the front of the list until the rest fit. The last file is always kept.
    fn remove_oldest(&self, files: &mut Vec<ListedFile>) -> Vec<ListedFile> {
        let mut bytes: u64 = files.iter().map(|file| file.size).sum();
        let mut count = 0;
        while count + 1 < files.len()
            && (bytes > self.file_bytes_max().saturating_mul(4) || files.len() - count > FILES_MAX)
        {
            bytes -= files[count].size;
            count += 1;
        }
        files.drain(..count).collect()
    }

    async fn delete_chunks(
        &self,
        account: AccountId,
        files: &[ListedFile],
    ) -> Result<(), StoreError> {
        for file in files {
            let chunks = 0..file.size.div_ceil(BodyChunk::RAW_LEN as u64);
            let deletes = chunks.map(|number| CHUNKS.delete(&chunk_key(account, file.id, number)));
            Change::apply_all(&*self.tables, deletes.collect()).await?;
        }
        Ok(())
    }
}

/// Returns a stored list without the files that have expired.
fn unexpired(files: Option<Vec<ListedFile>>) -> Vec<ListedFile> {
    let mut files = files.unwrap_or_default();
    let now = Timestamp::now();
    files.retain(|file| now.saturating_since(file.since) < RETENTION);
    files
}

fn list_key(account: AccountId) -> Vec<u8> {
    [&[1], &account.0.to_be_bytes()[..]].concat()
}

fn chunk_key(account: AccountId, id: UploadId, number: u64) -> Vec<u8> {
    let (account, id) = (account.0.to_be_bytes(), id.0.to_be_bytes());
    [&[2], &account[..], &id, &number.to_be_bytes()].concat()
}

/// Regroups a byte stream into chunks of full length, except for the last.
fn into_chunks<E: ToString>(
    pieces: impl Stream<Item = Result<Bytes, E>> + Send,
) -> impl Stream<Item = Result<Bytes, UploadError>> + Send {
    let state = (Box::pin(pieces), BytesMut::new(), false);
    stream::try_unfold(state, |(mut pieces, mut waiting, mut ended)| async move {
        while waiting.len() < BodyChunk::RAW_LEN && !ended {
            match pieces.next().await {
                Some(Ok(piece)) => waiting.extend_from_slice(&piece),
                Some(Err(error)) => return Err(UploadError::Interrupted(error.to_string())),
                None => ended = true,
            }
        }
        let chunk = waiting.split_to(waiting.len().min(BodyChunk::RAW_LEN));
        Ok((!chunk.is_empty()).then(|| (chunk.freeze(), (pieces, waiting, ended))))
    })
}

#[cfg(test)]
mod tests;
