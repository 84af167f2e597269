//! Digest of the member list, which the controller sends to every node once a second with its
//! report request.
//!
//! A node rereads the list from the directory only if its own digest differs. Otherwise every node
//! would read every node's record each second.

use std::time::Duration;

use mailrook_kv::encode;
use mailrook_meta::NodeRecord;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, time::Instant};

/// Lifetime of the controller's announcement of the member list digest. If it expires, the
/// controller or this node may be partitioned.
const ANNOUNCEMENT_VALIDITY: Duration = Duration::from_secs(3);

/// Digest of the directory's nodes and the feature level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberListDigest([u8; 16]);

impl MemberListDigest {
    /// Computes the digest of all records, ordered by ID. Versions that encode records differently
    /// compute different digests, and fall back to reading the list every second.
    pub(crate) fn new(feature_level: u32, records: &[NodeRecord]) -> MemberListDigest {
        let hash = blake3::hash(&encode(&(feature_level, records)));
        let mut digest = [0; 16];
        digest.copy_from_slice(&hash.as_bytes()[..16]);
        MemberListDigest(digest)
    }
}

/// The controller's latest announcement of the member list digest.
#[derive(Default)]
pub(crate) struct AnnouncedMemberList {
    last: Mutex<Option<(Instant, MemberListDigest)>>,
    changed: Notify,
}

impl AnnouncedMemberList {
    /// Records the member list digest that the controller has announced.
    pub(crate) fn announce(&self, digest: MemberListDigest) {
        let before = self.last.lock().replace((Instant::now(), digest));
        if before.is_some_and(|(_, before)| before != digest) {
            self.changed.notify_one();
        }
    }

    /// True if the controller has recently announced this digest.
    pub(crate) fn confirms(&self, digest: MemberListDigest) -> bool {
        let last = *self.last.lock();
        last.is_some_and(|(at, last)| last == digest && at.elapsed() < ANNOUNCEMENT_VALIDITY)
    }

    /// Waits until a different digest is announced.
    pub(crate) async fn wait_for_change(&self) {
        self.changed.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_fresh_announcement_confirms_a_list() {
        let (one, two) = (MemberListDigest::new(1, &[]), MemberListDigest::new(2, &[]));
        let announced = AnnouncedMemberList::default();
        assert!(!announced.confirms(one));
        announced.announce(one);
        assert!(announced.confirms(one) && !announced.confirms(two));
        assert!(announced.wait_for_change().now_or_never().is_none());
        announced.announce(two);
        assert!(announced.confirms(two) && !announced.confirms(one));
        assert!(announced.wait_for_change().now_or_never().is_some());
        tokio::time::sleep(ANNOUNCEMENT_VALIDITY).await;
        assert!(!announced.confirms(two), "the controller is silent");
    }
}
