//! Serves a replica's catch-up requests from the leader's checkpoint.

use std::{collections::BTreeMap, io, ops::ControlFlow, sync::Arc, time::Duration};

use mailrook_kv::{KeySpace, KvError, LOST_BODY, ReadView};
use mailrook_types::BatchSize;
use serde_bytes::ByteBuf;
use tokio::time::Instant;

use super::{
    channel::CatchUpChannel,
    protocol::{
        BodyAnswer, LeaderMessage, Patch, RangeDigest, RangeListing, RecordHash, RecordHasher,
        RecordId, ReplicaMessage, WireSpace,
    },
    traffic::CatchUpTraffic,
    urgency::Urgency,
};
use crate::{
    group::raft::{snapshot_sender::SnapshotRefused, wire::WireVote},
    simulation::run_blocking,
    state::{Damage, DamagedChunk, GroupStateStore, StateStore, read_body, read_uncached},
};

/// Soft limit on the record bytes in one response.
const PATCH_BYTES: BatchSize = BatchSize::new(1 << 20);

/// Soft limit on the body bytes in one response. Allows 40 MiB/s per transfer with 50 ms between
/// nodes.
const BODY_BYTES: usize = 2 << 20;

/// Initial and lowest limit on one response.
const RESPONSE_BYTES_MIN: usize = 128 << 10;

/// Intended duration of a round trip. Keepalives wait behind a response, and a response that times
/// out is lost, so responses must be small on a narrow link.
const ROUND_TRIP_TARGET: Duration = Duration::from_secs(3);

/// Pauses per transfer in which the scrub can fetch damaged bodies from a donor. Afterwards they are
/// passed over, and the scrubs of both replicas keep trying.
const REPAIR_PAUSES: u32 = 10;
const REPAIR_PAUSE: Duration = Duration::from_millis(500);

/// Returns the limit on the next response, given the size and round trip of the last one.
fn next_response_limit(limit: usize, len: usize, round_trip: Duration) -> usize {
    let next = match round_trip > ROUND_TRIP_TARGET {
        true => limit / 2,
        false => limit.max(2 * len),
    };
    next.clamp(RESPONSE_BYTES_MIN, BODY_BYTES)
}

/// The leader's checkpoint, with which a replica reconciles.
#[derive(Clone)]
pub(super) struct Source {
    pub(super) store: Arc<dyn StateStore>,
    pub(super) hasher: RecordHasher,
    /// Live state behind the checkpoint, which receives damage reports and repairs.
    pub(super) live: Option<Arc<GroupStateStore>>,
}

/// A response and the number of bytes read to build it. An error wraps a [`Damage`] or a
/// [`KvError`].
type Answer = io::Result<(LeaderMessage, usize)>;

/// Builds the error for a failed lookup of `key`, or for a failed scan if `key` is `None`.
fn read_error(space: KeySpace, key: Option<&[u8]>, error: KvError) -> io::Error {
    Damage::of_read(space, key, &error).map_or_else(|| io::Error::other(error), io::Error::other)
}

fn has_lost_body(answer: &Answer) -> bool {
    matches!(answer, Ok((LeaderMessage::Bodies(bodies), _)) if bodies.iter().any(BodyAnswer::is_lost))
}

impl Source {
    /// Serves requests until the replica has installed the state, and returns its vote.
    pub(super) async fn serve(
        &self,
        channel: &mut CatchUpChannel,
        traffic: &CatchUpTraffic,
        urgency: Urgency<'_>,
        is_rebuild: &(dyn Fn() -> bool + Sync),
    ) -> io::Result<WireVote> {
        let (mut sent_bytes, mut len, mut limit) = (0, 0, RESPONSE_BYTES_MIN);
        let mut pauses = 0..REPAIR_PAUSES;
        loop {
            let source = self.clone();
            let waiting_since = Instant::now();
            let (request, _) = channel.receive::<ReplicaMessage>().await?;
            let idle = waiting_since.elapsed();
            limit = next_response_limit(limit, len, idle);
            let (started, appends) = (Instant::now(), urgency.log_appends());
            let answer = match request {
                ReplicaMessage::Compare { space, start, ranges } => {
                    run_blocking(move || source.compare(space, &start, &ranges)).await
                }
                ReplicaMessage::Fetch { space, ranges } => {
                    let limit = limit.min(PATCH_BYTES.get());
                    run_blocking(move || source.patches(space, &ranges, limit)).await
                }
                ReplicaMessage::Bodies(keys) => loop {
                    let (source, keys) = (source.clone(), keys.clone());
                    let answer = run_blocking(move || source.bodies(&keys, limit)).await;
                    if !answer.as_ref().is_ok_and(has_lost_body) || pauses.next().is_none() {
                        break answer;
                    }
                    urgency.unless_urgent(tokio::time::sleep(REPAIR_PAUSE)).await;
                },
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
            let (work, is_busy) = (started.elapsed(), urgency.log_appends() != appends);
            let is_rebuild = is_rebuild();
            if urgency.is_urgent() {
                channel.send(&LeaderMessage::Urgent).await?;
            } else if is_rebuild {
                channel.send(&LeaderMessage::Rebuilding).await?;
            }
            len = channel.send(&reply).await?;
            sent_bytes += len;
            if !is_rebuild {
                urgency.unless_urgent(traffic.pace(len, read_bytes.saturating_sub(len))).await;
            } else if is_busy {
                // The receiver may have no users. If it has, its pauses count as this node's too.
                urgency.unless_urgent(traffic.yield_beyond(work, idle)).await;
            }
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

    fn patches(&self, space: WireSpace, ranges: &[RangeListing], limit: usize) -> Answer {
        let (mut patches, mut budget, mut read_bytes) = (Vec::new(), limit, 0);
        read_uncached(&*self.store, |view| {
            for range in ranges {
                let (patch, read) = self.patch(view, space, range, &mut budget)?;
                patches.push(patch);
                read_bytes += read;
                if budget == 0 {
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
        budget: &mut usize,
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
            if *budget == 0 {
                patch.end = ByteBuf::from(key);
                return ControlFlow::Break(());
            }
            patch.digest.add(hash);
            if unmatched.remove(&hash.id).is_none() {
                *budget = budget.saturating_sub(key.len() + value.len());
                (patch.records).push((ByteBuf::from(key), ByteBuf::from(value)));
            }
            ControlFlow::Continue(())
        })?;
        patch.unmatched = unmatched.into_values().collect();
        Ok((patch, read_bytes))
    }

    fn bodies(&self, keys: &[(ByteBuf, Option<RecordHash>)], limit: usize) -> Answer {
        let (mut answers, mut read_bytes) = (Vec::new(), 0);
        for (key, theirs) in keys {
            // Read through the block cache, because adjacent keys share blocks. Blobs are not
            // cached.
            let value = match read_body(&*self.store, key, None) {
                Err(KvError::Damaged(cause)) => {
                    Ok(Some(self.repaired_body(key, cause).unwrap_or_else(|| LOST_BODY.to_vec())))
                }
                value => value,
            };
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
            if read_bytes >= limit {
                break;
            }
        }
        Ok((LeaderMessage::Bodies(answers), read_bytes))
    }

    /// Reads a damaged body from the live state, or else requests its repair. The content under a
    /// key never changes.
    fn repaired_body(&self, key: &[u8], cause: String) -> Option<Vec<u8>> {
        let live = self.live.as_ref()?;
        let body = live.intact_body(key);
        if body.is_none() {
            let key = key.to_vec();
            live.report_damage(Damage::Chunk(DamagedChunk { key, cause: cause.into() }));
        }
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_size_follows_the_throughput_of_the_link() {
        for bytes_per_second in (14..28).map(|bits| 1_usize << bits) {
            let mut limit = RESPONSE_BYTES_MIN;
            for _ in 0..20 {
                let round_trip = Duration::from_secs_f64(limit as f64 / bytes_per_second as f64);
                assert!(round_trip.as_secs() < 10, "{bytes_per_second}: {limit}");
                limit = next_response_limit(limit, limit, round_trip);
            }
            assert!(limit >= bytes_per_second.min(BODY_BYTES));
        }
    }
}
