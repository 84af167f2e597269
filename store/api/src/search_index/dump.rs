//! Dump of the search index, which carries it across a restart.
//!
//! A dump is a sequence of segments, each with a 4-byte length and a checksum before it. The checksum
//! also covers the format and the node's ID, so a dump of another version or store is not loaded.

use std::{
    collections::BTreeMap,
    io::{self, BufRead, Read, Write},
    time::Duration,
};

use mailrook_kv::{decode, encode};
use mailrook_search::IndexSegment;
use mailrook_types::NodeId;
use tokio::time::{Instant, timeout_at};

use super::{KeyedSegment, SearchIndex};
use crate::Mailstore;

/// Minimum number of messages in a dumped segment. A smaller one is rebuilt in about 3 ms.
const MESSAGES_MIN: u32 = 512;

/// Timeout for finding out which messages exist. Other nodes may be stopping too.
const QUERIES_TIMEOUT: Duration = Duration::from_secs(3);

/// Segments of a search index that are worth keeping.
#[derive(Debug)]
pub struct SearchIndexDump(Vec<KeyedSegment>);

impl SearchIndexDump {
    /// Selects the large segments whose messages all still exist: the signature of an erased
    /// message must not return to the disk.
    pub async fn collect(store: &dyn Mailstore) -> SearchIndexDump {
        let mut by_mailbox: BTreeMap<_, Vec<KeyedSegment>> = BTreeMap::new();
        for (key, segment) in store.search_index().segments.values() {
            if segment.uids().count() >= MESSAGES_MIN {
                by_mailbox.entry((key.0, key.1)).or_default().push((key, segment));
            }
        }
        let (deadline, mut kept) = (Instant::now() + QUERIES_TIMEOUT, Vec::new());
        for ((account, mailbox), mut segments) in by_mailbox {
            let Ok(answer) = timeout_at(deadline, store.uids(account, mailbox)).await else {
                break;
            };
            let existing = answer.ok().flatten().unwrap_or_default();
            segments.retain(|(_, segment)| segment.uids().iter().all(|uid| existing.contains(uid)));
            kept.append(&mut segments);
        }
        SearchIndexDump(kept)
    }

    /// True if there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Writes as many segments as fit in `bytes_max`.
    pub fn write(&self, node: NodeId, mut bytes_max: u64, out: &mut dyn Write) -> io::Result<()> {
        for segment in &self.0 {
            let bytes = encode(segment);
            let len = u32::try_from(bytes.len()).map_err(io::Error::other)?;
            let head = [&len.to_be_bytes()[..], &checksum(node, &bytes)[..]].concat();
            let Some(left) = bytes_max.checked_sub((head.len() + bytes.len()) as u64) else {
                break;
            };
            bytes_max = left;
            out.write_all(&head)?;
            out.write_all(&bytes)?;
        }
        Ok(())
    }
}

impl SearchIndex {
    /// Adds the segments of a [`SearchIndexDump`] that this node wrote.
    ///
    /// # Errors
    /// The dump is damaged, or from another node or version. Segments before the damage are kept.
    pub fn load(&self, node: NodeId, mut input: impl BufRead) -> io::Result<()> {
        while !input.fill_buf()?.is_empty() {
            let (mut len, mut expected, mut bytes) = ([0_u8; 4], [0_u8; 32], Vec::new());
            input.read_exact(&mut len)?;
            input.read_exact(&mut expected)?;
            let len = u64::from(u32::from_be_bytes(len));
            Read::take(&mut input, len).read_to_end(&mut bytes)?;
            if checksum(node, &bytes) != expected {
                return Err(io::Error::other("it is damaged, or from another node or version"));
            }
            let segment: KeyedSegment = decode(&bytes).map_err(io::Error::other)?;
            self.segments.insert(segment.0, segment);
            self.segments.run_pending_tasks();
        }
        Ok(())
    }
}

fn checksum(node: NodeId, bytes: &[u8]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&IndexSegment::FORMAT);
    hasher.update(&node.0.to_be_bytes());
    *hasher.update(bytes).finalize().as_bytes()
}
