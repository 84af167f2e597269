//! Prefetching of bodies from a local replica.

use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;
use mailrook_types::BlobHash;

/// Reads and decodes the bodies of one download on other threads.
pub trait BodyPrefetcher: Send {
    /// Starts reading ranges of bodies, each within one chunk. The future returns the bytes of some
    /// leading ranges: all, unless a read fails. Returns `None` if there is no local replica.
    fn start(
        &mut self,
        ranges: Vec<(BlobHash, Range<u32>)>,
    ) -> Option<BoxFuture<'static, Vec<Bytes>>>;

    /// True if recent reads have waited for a slow disk or the cold tier, so that more should be in
    /// flight.
    fn is_disk_bound(&self) -> bool {
        false
    }
}
