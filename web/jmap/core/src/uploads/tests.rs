//! Files that JMAP clients upload.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use mailrook_kv::{Versioned, decode};
use mailrook_shared_state::table_ids::UPLOADED_FILES;
use mailrook_store_api::SharedTables;
use mailrook_store_memory::MemoryCluster;
use mailrook_types::{AccountId, Timestamp, UploadId};

use super::{UploadError, UploadedFile, UploadedFiles};

const ACCOUNT: AccountId = AccountId(1);
const FILE_MAX: u64 = 1_000_000;
const RETENTION: Duration = Duration::from_secs(25 * 3600);

/// Entry of the stored list of files: ID, size, upload time, and true if the file is complete.
type ListedFile = (UploadId, u64, Timestamp, bool);

fn files(cluster: &MemoryCluster) -> UploadedFiles {
    UploadedFiles::new(Arc::new(cluster.clone()), Default::default(), FILE_MAX)
}

/// Uploads a file in pieces of 100,000 bytes.
async fn upload(
    files: &UploadedFiles,
    content: &[u8],
    size: Option<u64>,
) -> Result<UploadedFile, UploadError> {
    let pieces = content.chunks(100_000).map(Bytes::copy_from_slice);
    let pieces: Vec<Result<Bytes, std::convert::Infallible>> = pieces.map(Ok).collect();
    files.store(ACCOUNT, size, stream::iter(pieces)).await
}

async fn read(files: &UploadedFiles, id: UploadId) -> Option<Vec<u8>> {
    let file = files.find(ACCOUNT, id).await.unwrap()?;
    let chunks: Vec<Bytes> = files.read(file).try_collect().await.unwrap();
    Some(chunks.concat())
}

#[tokio::test]
async fn a_file_is_read_on_another_node() {
    let cluster = MemoryCluster::new();
    let (here, there) = (files(&cluster), files(&cluster.connect_process()));
    let content: Vec<u8> = (0..900_000_u32).map(|at| (at % 251) as u8).collect();
    for (content, size) in
        [(&content[..], None), (&content[..524_288], Some(524_288)), (b"", Some(0))]
    {
        let file = upload(&here, content, size).await.unwrap();
        assert_eq!(file.size, content.len() as u64);
        assert!(read(&there, file.id).await.as_deref() == Some(content));
        let others = there.find(AccountId(2), file.id).await.unwrap();
        assert_eq!(others, None, "another account sees the file");
    }
}

#[tokio::test]
async fn the_oldest_files_make_room() {
    let files = files(&MemoryCluster::new());
    let mut ids = Vec::new();
    for _ in 0..6 {
        ids.push(upload(&files, &[1; 900_000], None).await.unwrap().id);
    }
    let mut kept = Vec::new();
    for id in ids {
        kept.push(read(&files, id).await.is_some());
    }
    // The last upload counted as a whole million while it was under way.
    assert_eq!(kept, [false, false, true, true, true, true]);
}

#[tokio::test]
async fn large_and_broken_uploads_leave_nothing_to_read() {
    let cluster = MemoryCluster::new();
    let files = files(&cluster);
    let large = vec![1; 1_000_001];
    for size in [Some(1_000_001), Some(900_000), None] {
        let answer = upload(&files, &large, size).await;
        assert!(matches!(answer, Err(UploadError::TooLarge(_))), "{answer:?}");
    }
    let pieces = [Ok(Bytes::from_static(b"abc")), Err("the client left")];
    let answer = files.store(ACCOUNT, None, stream::iter(pieces)).await;
    assert!(matches!(answer, Err(UploadError::Interrupted(_))), "{answer:?}");
    let list_key = [&[1], &ACCOUNT.0.to_be_bytes()[..]].concat();
    let list = cluster.get(UPLOADED_FILES, list_key).await.unwrap().unwrap();
    let Versioned::<Vec<ListedFile>>::V1(listed) = decode(&list).unwrap();
    assert!(listed.iter().all(|(.., is_complete)| !is_complete));
    let file = upload(&files, b"abc", None).await.unwrap();
    cluster.advance_log_time(RETENTION);
    assert_eq!(files.find(ACCOUNT, file.id).await.unwrap(), None);
}
