//! Access to the node whose mail is indexed.

use std::{io, ops::Range, sync::Arc};

use futures::future::BoxFuture;
use mailrook_kv::{KvError, ReadView};
use mailrook_mailbox::{BodyChunk, LoadedChunk, load_body_range, stored_messages};
use mailrook_store_api::{
    ATTACHMENT_LEN_MIN, AttachmentTexts, ParsedMessageDetail, budget::MemoryPool, decode_body_range,
};
use mailrook_types::{AccountId, BlobHash, BodyPart, MessageId, NodeId, ShardId};

/// Kind of the errors of a replica, as opposed to those of the index.
pub(crate) const REPLICA_ERROR: io::ErrorKind = io::ErrorKind::NotConnected;

/// Kind of the error of a local read that needs a cold part.
pub(crate) const COLD_PART: io::ErrorKind = io::ErrorKind::AddrNotAvailable;

/// Bytes of a body that are read from the cold tier at once.
const DOWNLOAD_BYTES: u32 = 2 << 20;

/// Services that the index needs from its node.
pub trait IndexHost: Send + Sync + 'static {
    /// Calls `visit` once with a snapshot of the local replica. May block.
    fn visit(&self, shard: ShardId, visit: &mut dyn FnMut(&dyn ReadView)) -> io::Result<()>;

    /// Free disk space above the reserve.
    fn spare_bytes(&self) -> u64;

    /// Counter that advances with the work that indexing yields to.
    fn activity(&self) -> u64;

    /// Pool that indexing takes its buffers from.
    fn memory_pool(&self) -> &MemoryPool;

    /// True if the text of documents is searched.
    fn extracts(&self) -> bool;

    /// True if a file that starts with these bytes is worth extracting.
    fn may_be_document(&self, start: &[u8]) -> bool;

    /// Returns the text of a document, which is empty for a bad one. Errors are temporary.
    fn extract<'a>(&'a self, document: &'a [u8]) -> BoxFuture<'a, io::Result<String>>;

    /// ID of this node.
    fn node_id(&self) -> NodeId;

    /// Nodes with a full replica of the shard; none if they are unknown.
    fn voters(&self, shard: ShardId) -> Vec<NodeId>;

    /// Requests [extracted text](mailrook_store_api::WordReply::Extracted) from another node.
    /// Returns `None` if that node does not extract, and an empty list if it is unreachable.
    fn extracted_texts(
        &self,
        node: NodeId,
        account: (ShardId, AccountId),
        messages: Vec<(MessageId, BlobHash)>,
    ) -> BoxFuture<'_, Option<Vec<Option<AttachmentTexts>>>>;

    /// Reads the cold parts of these chunks into them. Errors are temporary.
    fn download<'a>(&'a self, chunks: Vec<&'a mut LoadedChunk>) -> BoxFuture<'a, io::Result<()>>;
}

/// Local replica of a shard. Its methods block, unless they are `async`.
#[derive(Clone)]
pub(crate) struct Replica {
    pub(crate) host: Arc<dyn IndexHost>,
    pub(crate) shard: ShardId,
}

impl Replica {
    pub(crate) fn read<T>(
        &self,
        mut read: impl FnMut(&dyn ReadView) -> Result<T, KvError>,
    ) -> io::Result<T> {
        let mut result = None;
        let visited = self.host.visit(self.shard, &mut |view| result = Some(read(view)));
        visited.map_err(replica_error)?;
        result.ok_or(REPLICA_ERROR)?.map_err(replica_error)
    }

    /// Returns the body hash, the structure and the header fields added at delivery of a message,
    /// unless it has been purged.
    pub(crate) fn message(
        &self,
        account: AccountId,
        id: u64,
    ) -> io::Result<Option<(BlobHash, BodyPart, Vec<u8>)>> {
        let Some(stored) = self.read(|view| stored_messages::detail(view, account, id))? else {
            return Ok(None);
        };
        let detail = ParsedMessageDetail::decode(&stored.detail).map_err(replica_error)?;
        Ok(Some((stored.hash, detail.structure, stored.prefix)))
    }

    /// Reads ranges of a body, without loading or decoding the attachments between them.
    pub(crate) fn body_ranges(
        &self,
        hash: BlobHash,
        ranges: &[Range<u32>],
    ) -> io::Result<Vec<Vec<u8>>> {
        let (mut window, mut decoded) = (0..0, Vec::new());
        let mut all = Vec::new();
        for (index, range) in ranges.iter().enumerate() {
            let mut bytes: Vec<u8> = Vec::with_capacity(range.len());
            while bytes.len() < range.len() {
                let at = range.start + bytes.len() as u32;
                if !window.contains(&at) {
                    window = read_window(at, &ranges[index..]);
                    let chunks = self.load(hash, &window)?;
                    if chunks.iter().any(|chunk| !chunk.cold.is_empty()) {
                        return Err(io::Error::new(COLD_PART, "a part is in the cold tier"));
                    }
                    decoded = decode_body_range(chunks, window.clone()).map_err(replica_error)?;
                }
                let rest = decoded.get((at - window.start) as usize..).unwrap_or_default();
                if rest.is_empty() {
                    break;
                }
                let wanted = rest.len().min(range.len() - bytes.len());
                bytes.extend_from_slice(&rest[..wanted]);
            }
            all.push(bytes);
        }
        Ok(all)
    }

    /// Reads a range of a body, including its cold parts.
    pub(crate) async fn download(&self, hash: BlobHash, range: Range<u32>) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(range.len());
        for start in range.clone().step_by(DOWNLOAD_BYTES as usize) {
            let (replica, end) =
                (self.clone(), range.end.min(start.saturating_add(DOWNLOAD_BYTES)));
            let mut chunks = blocking(move || replica.load(hash, &(start..end))).await?;
            self.host.download(chunks.iter_mut().collect()).await?;
            let decode = move || decode_body_range(chunks, start..end).map_err(replica_error);
            bytes.extend(blocking(decode).await?);
        }
        Ok(bytes)
    }

    fn load(&self, hash: BlobHash, range: &Range<u32>) -> io::Result<Vec<LoadedChunk>> {
        let chunks = self.read(|view| load_body_range(view, &hash, range))?;
        chunks.ok_or_else(|| replica_error("the body does not exist"))
    }
}

/// Extends a read from `start` over `ranges`, up to the end of its chunk or a gap that could hold an
/// attachment. Each read decompresses the chunk's text again, so small parts share one.
fn read_window(start: u32, ranges: &[Range<u32>]) -> Range<u32> {
    let mut end = start;
    for range in ranges {
        if range.start.saturating_sub(end) as usize >= ATTACHMENT_LEN_MIN {
            break;
        }
        end = end.max(range.end);
    }
    let chunk_len = BodyChunk::RAW_LEN as u32;
    start..end.min((start / chunk_len + 1).saturating_mul(chunk_len))
}

/// Shortens a body hash. It tells apart the messages that had one ID before and after a restore.
pub(crate) fn fingerprint(hash: &BlobHash) -> [u8; 8] {
    std::array::from_fn(|at| hash.0[at])
}

/// Runs disk I/O or a long computation off the runtime's workers.
pub(crate) async fn blocking<T: Send + 'static>(
    run: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    mailrook_supervisor::spawn_blocking(run).await?
}

fn replica_error(cause: impl ToString) -> io::Error {
    io::Error::new(REPLICA_ERROR, cause.to_string())
}
