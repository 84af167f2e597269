//! Bodies that a transfer has passed over, because its source could not read them.
//!
//! The tables themselves record the loss: a chunk is replaced by [`LOST_BODY`], and a part is absent.
//! The file `lost-bodies` beside them lists the keys, one JSON array per line, so that the scrub can
//! name and repair them without a pass.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead, BufReader, Write},
    path::Path,
};

use mailrook_kv::{KeySpace, LOST_BODY};

use super::{ChunkFault, DamagedChunk, GroupStateStore, salvage_chunk};

const LIST: &str = "lost-bodies";

/// Maximum number of lost chunks that the scrub keeps retrying. Its next pass finds the others.
pub(crate) const LOST_CHUNKS_MAX: usize = 2_000;

/// Returns the bodies that were passed over when the store in `folder` was received.
pub(crate) fn lost_chunks(folder: &Path) -> Vec<DamagedChunk> {
    let Ok(file) = fs::File::open(folder.join(LIST)) else {
        return Vec::new();
    };
    let lines = BufReader::new(file).lines().map_while(Result::ok);
    let keys = lines.filter_map(|line| serde_json::from_str::<Vec<u8>>(&line).ok());
    let keys = BTreeSet::from_iter(keys.take(LOST_CHUNKS_MAX));
    keys.into_iter().map(DamagedChunk::lost).collect()
}

/// False for the placeholders of a lost chunk: a transfer's, and the bare format byte that a restore
/// leaves. An old copy may still have one for a chunk that was repaired since.
pub(crate) fn has_content(value: &[u8]) -> bool {
    value.len() > 1 && value != LOST_BODY
}

impl DamagedChunk {
    pub(crate) fn lost(key: Vec<u8>) -> DamagedChunk {
        DamagedChunk { key, cause: ChunkFault::Lost }
    }

    /// True if the value is absent from intact files, so that a rebuild would gain nothing.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self.cause, ChunkFault::Lost | ChunkFault::Missing)
    }
}

impl GroupStateStore {
    /// Reads a body for a transfer, even if the store is suspended or does not open. A placeholder
    /// is no body.
    pub(crate) fn intact_body(&self, key: &[u8]) -> Option<Vec<u8>> {
        let tables = self.store.read().clone();
        let body = match tables {
            Some(tables) => tables.get(KeySpace::Body, key).ok()?,
            None => salvage_chunk(&self.dir, key),
        };
        body.filter(|body| has_content(body))
    }

    /// Lists a body as lost in the staging store. The installation syncs the list.
    pub(crate) fn list_lost_body(&self, key: &[u8]) {
        let path = self.staging_folder().join(LIST);
        let file = fs::File::options().create(true).append(true).open(path);
        // The leading newline ends a line that a crash has torn.
        let line = format!("\n{}", serde_json::Value::from(key.to_vec()));
        if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
            tracing::warn!(shard = %self.shard, %error, "cannot list a damaged body; the next scrub will find it");
        }
    }
}
