//! Serves a replica's catch-up requests from the leader's checkpoint.

use std::{collections::BTreeMap, io, ops::ControlFlow, sync::Arc};

use mailrook_kv::{KeySpace, KvError, ReadView};
use serde_bytes::ByteBuf;

use super::{
    channel::CatchUpChannel,
    protocol::{
        BodyAnswer, LeaderMessage, Patch, RangeDigest, RangeListing, RecordHash, RecordHasher,
        RecordId, ReplicaMessage, WireSpace,
    },
    traffic::CatchUpTraffic,
};
use crate::{
    group::raft::{snapshot_sender::SnapshotRefused, wire::WireVote},
    simulation::run_blocking,
    state::{Damage, StateStore, read_uncached},
};

/// Soft limit on the record bytes in one response.
const PATCH_BYTES: usize = 1 << 20;

/// Soft limit on the body bytes in one response. Allows 40 MiB/s per transfer with 50 ms between
/// nodes.
const BODY_BYTES: usize = 2 << 20;

/// The leader's checkpoint, with which a replica reconciles.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) store: Arc<dyn StateStore>,
    pub(super) hasher: RecordHasher,
}

/// A response and the number of bytes read to build it. An error wraps a [`Damage`] or a
/// [`KvError`].
type Answer = io::Result<(LeaderMessage, usize)>;

/// Builds the error for a failed lookup of `key`, or for a failed scan if `key` is `None`.
fn read_error(space: KeySpace, key: Option<&[u8]>, error: KvError) -> io::Error {
    Damage::of_read(space, key, &error).map_or_else(|| io::Error::other(error), io::Error::other)
}

impl Source {
    /// Serves requests until the replica has installed the state, and returns its vote.
    pub(super) async fn serve(
        &self,
        channel: &mut CatchUpChannel,
        traffic: &CatchUpTraffic,
    ) -> io::Result<WireVote> {
        let mut sent_bytes = 0;
        loop {
            let source = self.clone();
            let (request, _) = channel.receive::<ReplicaMessage>().await?;
            let answer = match request {
                ReplicaMessage::Compare {
                    space,
                    start,
                    ranges,
                } => run_blocking(move || source.compare(space, &start, &ranges)).await,
                ReplicaMessage::Fetch { space, ranges } => {
                    run_blocking(move || source.patches(space, &ranges)).await
                }
                ReplicaMessage::Bodies(keys) => run_blocking(move || source.bodies(&keys)).await,
                ReplicaMessage::Installed(vote) => return Ok(vote),
                ReplicaMessage::Failed(cause) if sent_bytes >= BODY_BYTES => {
                    // The replica made progress, so the next attempt needs no backoff.
                    return Err(io::Error::other(cause));
                }
                ReplicaMessage::Failed(cause) => {
                    return Err(io::Error::other(SnapshotRefused(cause)));
                }
            };
            let (reply, read_bytes) = answer??;
            let len = channel.send(&reply).await?;
            sent_bytes += len;
            traffic.pace(len, read_bytes.saturating_sub(len)).await;
        }
    }

    fn compare(&self, space: WireSpace, start: &[u8], ranges: &[(ByteBuf, RangeDigest)]) -> Answer {
        let mut digests = vec![RangeDigest::default(); ranges.len()];
        let end = ranges.last().map_or(start, |(end, _)| end.as_slice());
        let (mut at, mut from, mut read_bytes) = (0, start, 0);
        read_uncached(&*self.store, |view| {
            while at < ranges.len() {
                // Stop early: a range with extra records already differs, and its remainder may be
                // most of the shard.
                let mut is_longer = false;
                read_bytes += self.hasher.scan(view, (space, from, end), |key, _, hash| {
                    // The loop stops at the last range, whose end is above every key in the scan.
                    while key >= ranges[at].0.as_slice() {
                        at += 1;
                    }
                    digests[at].add(hash);
                    is_longer = digests[at].records > ranges[at].1.records;
                    match is_longer {
                        true => ControlFlow::Break(()),
                        false => ControlFlow::Continue(()),
                    }
                })?;
                if !is_longer {
                    break;
                }
                from = ranges[at].0.as_slice();
                at += 1;
            }
            Ok(())
        })
        .map_err(|error| read_error(space.into(), None, error))?;
        let differs = (ranges.iter().zip(digests)).map(|((_, theirs), own)| *theirs != own);
        Ok((LeaderMessage::Compared(differs.collect()), read_bytes))
    }

    fn patches(&self, space: WireSpace, ranges: &[RangeListing]) -> Answer {
        let (mut patches, mut sent_bytes, mut read_bytes) = (Vec::new(), 0, 0);
        read_uncached(&*self.store, |view| {
            for range in ranges {
                let (patch, read) = self.patch(view, space, range, &mut sent_bytes)?;
                patches.push(patch);
                read_bytes += read;
                if sent_bytes >= PATCH_BYTES {
                    break;
                }
            }
            Ok(())
        })
        .map_err(|error| read_error(space.into(), None, error))?;
        Ok((LeaderMessage::Patches(patches), read_bytes))
    }

    /// Builds as much of a range's patch as fits in the response, and returns it with the number of
    /// bytes read.
    fn patch(
        &self,
        view: &dyn ReadView,
        space: WireSpace,
        range: &RangeListing,
        sent_bytes: &mut usize,
    ) -> Result<(Patch, usize), KvError> {
        let mut unmatched: BTreeMap<RecordId, u32> =
            range.records.iter().copied().zip(0..).collect();
        let mut patch = Patch {
            end: range.end.clone(),
            unmatched: Vec::new(),
            records: Vec::new(),
            digest: RangeDigest::default(),
        };
        let bounds = (space, range.start.as_slice(), range.end.as_slice());
        let read_bytes = self.hasher.scan(view, bounds, |key, value, hash| {
            if *sent_bytes >= PATCH_BYTES {
                patch.end = ByteBuf::from(key);
                return ControlFlow::Break(());
            }
            patch.digest.add(hash);
            if unmatched.remove(&hash.id).is_none() {
                *sent_bytes += key.len() + value.len();
                (patch.records).push((ByteBuf::from(key), ByteBuf::from(value)));
            }
            ControlFlow::Continue(())
        })?;
        patch.unmatched = unmatched.into_values().collect();
        Ok((patch, read_bytes))
    }

    fn bodies(&self, keys: &[(ByteBuf, Option<RecordHash>)]) -> Answer {
        let (mut answers, mut read_bytes) = (Vec::new(), 0);
        for (key, theirs) in keys {
            // Read through the block cache, because adjacent keys share blocks. Blobs are not
            // cached.
            let value = self.store.get(KeySpace::Body, key);
            let value =
                value.map_err(|error| read_error(KeySpace::Body, Some(key.as_slice()), error))?;
            read_bytes += value.as_ref().map_or(0, Vec::len);
            answers.push(match value {
                None => BodyAnswer::Absent,
                Some(value) if theirs.is_some_and(|hash| hash == self.hasher.hash(key, &value)) => {
                    BodyAnswer::Same
                }
                Some(value) => BodyAnswer::Value(ByteBuf::from(value)),
            });
            if read_bytes >= BODY_BYTES {
                break;
            }
        }
        Ok((LeaderMessage::Bodies(answers), read_bytes))
    }
}
