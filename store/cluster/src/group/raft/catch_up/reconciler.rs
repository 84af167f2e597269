//! Reconciliation of the staging store with the leader's checkpoint.
//!
//! The ranges cover the entire key space, and each is verified against the leader's digest, either
//! unchanged or after patching. Bodies are not scanned if the state machine can derive their keys
//! from the index. When a record changes, its bodies are compared individually and written in the
//! same batch as the record. So no matter where an attempt stops, every record in the staging store
//! has its bodies, and no body is orphaned. A body that neither side can read is recorded as lost.

use std::{collections::VecDeque, io, mem, ops::ControlFlow, sync::Arc};

use mailrook_kv::{BodyKeyDecoder, KeySpace, KvError, KvWriteBatch, LOST_BODY};
use mailrook_types::{BatchSize, Call};
use serde_bytes::ByteBuf;
use tokio::time::Instant;

use super::{
    channel::{CatchUpChannel, out_of_range},
    progress::CatchUpProgress,
    protocol::{
        self, BodyAnswer, KEY_END, LeaderMessage, RangeDigest, RangeListing, RecordHash,
        RecordHasher, RecordId, ReplicaMessage, WireSpace,
    },
    traffic::CatchUpTraffic,
};
use crate::{
    simulation::run_blocking,
    state::{GroupStateStore, StateStore, has_content, read_body, read_uncached},
};

/// Records per range. A matching range costs about 50 bytes, and a differing range 8 more bytes per
/// record.
const RANGE_RECORDS: usize = 128;

/// Limits on the number of ranges, and on the size of their records, compared in one round trip.
const PAGE_RANGES: BatchSize = BatchSize::new(256);
const PAGE_BYTES: usize = 16 << 20;

/// Maximum number of ranges fetched in one round trip.
const FETCH_RANGES: usize = 64;

/// Maximum number of bodies requested in one round trip.
const BODY_KEYS: BatchSize = BatchSize::new(256);

/// A single attempt to reconcile the staging store with the leader's checkpoint.
pub(super) struct Reconciler<'a> {
    pub(super) staging: Arc<dyn StateStore>,
    /// State that the staging store will replace. It may have bodies that the leader has lost.
    pub(super) replica: Option<Arc<GroupStateStore>>,
    pub(super) hasher: RecordHasher,
    pub(super) body_keys: Option<BodyKeyDecoder>,
    pub(super) channel: &'a mut CatchUpChannel,
    pub(super) traffic: &'a CatchUpTraffic,
    pub(super) progress: &'a CatchUpProgress,
    /// Returns an error if the disk is too full to continue.
    pub(super) check_space: &'a (dyn Fn() -> io::Result<()> + Sync),
    /// Counter that increases while the node is storing mail. A constant value disables the pauses.
    pub(super) log_appends: &'a (dyn Fn() -> u64 + Sync),
    /// True while the leader reports that the quorum is waiting, which lifts all limits.
    pub(super) is_urgent: bool,
    /// True while the leader reports that a replica is missing, which lifts the rate limit.
    pub(super) is_rebuild: bool,
}

/// Records of the staging store with `start <= key < end`.
struct Range {
    start: Vec<u8>,
    end: Vec<u8>,
    records: Vec<(Vec<u8>, RecordId)>,
    digest: RangeDigest,
}

/// A record's key and its new value, or `None` to delete it.
type Change = (Vec<u8>, Option<Vec<u8>>);

/// One step of applying a change. A record's bodies precede the record.
enum Step {
    /// Key of a body that the record references. `is_kept` is false if the change removes the
    /// reference.
    Body {
        key: Vec<u8>,
        is_kept: bool,
    },
    Record(Change),
}

impl Reconciler<'_> {
    /// Reconciles all keys. Any [`KvError`] in the returned error comes from the staging store.
    pub(super) async fn run(&mut self) -> io::Result<()> {
        self.reconcile(WireSpace::Index).await?;
        self.reconcile(WireSpace::Detail).await?;
        if self.body_keys.is_none() {
            self.reconcile(WireSpace::Body).await?;
        }
        Ok(())
    }

    async fn reconcile(&mut self, space: WireSpace) -> io::Result<()> {
        let mut start = Vec::new();
        while start != KEY_END {
            let (hasher, from) = (self.hasher, start.clone());
            let page = self.with_staging(move |staging| read_page(staging, hasher, space, from));
            let (ranges, read_bytes) = page.await?;
            self.pace(0, read_bytes).await;
            let digest = |range: &Range| (ByteBuf::from(range.end.clone()), range.digest);
            let digests = ranges.iter().map(digest).collect();
            let differs =
                self.call(protocol::compare(space, ByteBuf::from(start), digests)).await?;
            if differs.len() != ranges.len() {
                return Err(out_of_range());
            }
            start = ranges.last().map_or(KEY_END.to_vec(), |last| last.end.clone());
            let mut differing = VecDeque::new();
            for (range, differs) in ranges.into_iter().zip(differs) {
                match differs {
                    true => differing.push_back(range),
                    false => self.progress.advance(range.digest.records, 0),
                }
            }
            let mut count = FETCH_RANGES;
            while !differing.is_empty() {
                // Fetch the remainder of a long range on its own, to avoid resending the same
                // listings.
                let is_cut = self.fetch(space, &mut differing, count).await?;
                count = if is_cut { 1 } else { FETCH_RANGES };
            }
        }
        Ok(())
    }

    /// Patches up to `count` ranges and dequeues them. Returns true if one of them was only
    /// partially patched.
    async fn fetch(
        &mut self,
        space: WireSpace,
        queue: &mut VecDeque<Range>,
        count: usize,
    ) -> io::Result<bool> {
        let ranges = queue.iter().take(count).map(Range::listing).collect();
        let patches = self.call(protocol::fetch(space, ranges)).await?;
        let (mut changes, mut expected, mut is_cut) = (Vec::<Change>::new(), Vec::new(), false);
        for patch in patches {
            let mut range = queue.pop_front().ok_or_else(out_of_range)?;
            let end = patch.end.into_vec();
            if is_cut || end <= range.start || end > range.end {
                return Err(out_of_range());
            }
            let is_replaced = |key: &[u8]| {
                let found = (patch.records).binary_search_by(|(new, _)| new.as_slice().cmp(key));
                found.is_ok()
            };
            let mut removals = Vec::new();
            for position in &patch.unmatched {
                let (key, _) = (range.records.get(*position as usize)).ok_or_else(out_of_range)?;
                if *key < end && !is_replaced(key) {
                    removals.push((key.clone(), None));
                }
            }
            let additions = patch.records.into_iter();
            changes.extend(additions.map(|(key, value)| (key.into_vec(), Some(value.into_vec()))));
            changes.append(&mut removals);
            expected.push((range.start.clone(), end.clone(), patch.digest));
            is_cut = end < range.end;
            if is_cut {
                range.records.retain(|(key, _)| *key >= end);
                range.start = end;
                queue.push_front(range);
            }
        }
        self.apply(space, changes).await?;
        self.verify(space, expected).await?;
        Ok(is_cut)
    }

    /// Writes changed records, each together with the bodies that it references.
    async fn apply(&mut self, space: WireSpace, changes: Vec<Change>) -> io::Result<()> {
        let body_keys = self.body_keys.filter(|_| space == WireSpace::Index);
        let steps = self.with_staging(move |staging| plan_steps(staging, body_keys, changes));
        let mut steps = steps.await?;
        // Bodies held back until the record's remaining bodies arrive.
        let (mut waiting, mut lost) = (Vec::new(), Vec::new());
        let mut wanted = Vec::new();
        while !steps.is_empty() {
            if wanted.is_empty() {
                wanted = self.next_bodies(&steps).await?;
            }
            let mut answers = self.fetch_bodies(&mut wanted).await?.into_iter();
            let mut batch = KvWriteBatch::default();
            while let Some(step) = steps.pop_front() {
                match step {
                    Step::Body { key, is_kept } => match answers.next() {
                        Some(BodyAnswer::Same) => {}
                        // The leader has lost it, and the local copy may be the last one.
                        Some(BodyAnswer::Absent) if is_kept => lost.push((key, false)),
                        // If this record no longer references it, another one does.
                        Some(answer) if answer.is_lost() => {
                            lost.extend(is_kept.then_some((key, true)))
                        }
                        Some(BodyAnswer::Absent) => waiting.push((key, None)),
                        Some(BodyAnswer::Value(body)) => waiting.push((key, Some(body.into_vec()))),
                        None => {
                            steps.push_front(Step::Body { key, is_kept });
                            break;
                        }
                    },
                    Step::Record(change) => {
                        for (key, is_damaged) in mem::take(&mut lost) {
                            let salvaged = self.salvage(key, is_damaged).await?;
                            // A part needs no placeholder: it has the key of its record, which
                            // reveals its absence.
                            waiting.extend(salvaged.filter(|(key, body)| {
                                *key != change.0 || body.as_deref() != Some(LOST_BODY)
                            }));
                        }
                        for body in waiting.drain(..) {
                            write(&mut batch, KeySpace::Body, body);
                        }
                        write(&mut batch, space.into(), change);
                    }
                }
            }
            // Write an empty position record, so that the incomplete store cannot be installed.
            self.with_staging(move |staging| staging.commit(batch, Vec::new())).await?;
        }
        Ok(())
    }

    /// Returns the write for a body that the leader cannot supply: this replica's copy, or else a
    /// placeholder if `marks_loss` is set.
    async fn salvage(&self, key: Vec<u8>, marks_loss: bool) -> io::Result<Option<Change>> {
        let replica = self.replica.clone();
        let salvaged = self.with_staging(move |staging| {
            // A restore's placeholder reads without an error, so the scrub would never replace it.
            let is_kept = |body: &[u8]| !marks_loss || has_content(body);
            let is_absent = match read_body(staging, &key, None) {
                Ok(Some(body)) if is_kept(&body) => return Ok(None),
                Ok(_) => true,
                Err(KvError::Damaged(_)) => false,
                Err(error) => return Err(error),
            };
            if let Some(replica) = replica {
                if let Some(body) = replica.intact_body(&key) {
                    return Ok(Some((key, Some(body))));
                }
                replica.list_lost_body(&key);
            }
            Ok((is_absent && marks_loss).then(|| (key, Some(LOST_BODY.to_vec()))))
        });
        salvaged.await
    }

    /// Returns the next body keys to request, with the hashes of local bodies that may be reusable.
    async fn next_bodies(
        &mut self,
        steps: &VecDeque<Step>,
    ) -> io::Result<Vec<(ByteBuf, Option<RecordHash>)>> {
        let keys = steps.iter().filter_map(|step| match step {
            Step::Body { key, is_kept } => Some((key.clone(), *is_kept)),
            Step::Record(_) => None,
        });
        let (keys, hasher) = (keys.take(BODY_KEYS.get()).collect::<Vec<_>>(), self.hasher);
        let hashed = self.with_staging(move |staging| {
            let (mut wanted, mut read_bytes) = (Vec::new(), 0);
            for (key, is_kept) in keys {
                let own = match is_kept.then(|| read_body(staging, &key, None)) {
                    // A damaged body is replaced like a missing one.
                    None | Some(Err(KvError::Damaged(_))) => None,
                    Some(own) => own?,
                };
                read_bytes += own.as_ref().map_or(0, Vec::len);
                let hash = own.map(|own| hasher.hash(&key, &own));
                wanted.push((ByteBuf::from(key), hash));
            }
            Ok((wanted, read_bytes))
        });
        let (wanted, read_bytes) = hashed.await?;
        self.pace(0, read_bytes).await;
        Ok(wanted)
    }

    /// Requests bodies, and removes those that the leader returned from `wanted`.
    async fn fetch_bodies(
        &mut self,
        wanted: &mut Vec<(ByteBuf, Option<RecordHash>)>,
    ) -> io::Result<Vec<BodyAnswer>> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let answers = self.call(protocol::bodies(wanted.clone())).await?;
        if answers.len() > wanted.len() {
            return Err(out_of_range());
        }
        wanted.drain(..answers.len());
        Ok(answers)
    }

    /// Reads patched ranges again, and compares them with the leader's digests.
    async fn verify(
        &mut self,
        space: WireSpace,
        expected: Vec<(Vec<u8>, Vec<u8>, RangeDigest)>,
    ) -> io::Result<()> {
        let hasher = self.hasher;
        let verified = self.with_staging(move |staging| {
            read_uncached(staging, |view| {
                let mut records = 0;
                for (start, end, expected) in &expected {
                    let mut digest = RangeDigest::default();
                    let bounds = (space, start.as_slice(), end.as_slice());
                    hasher.scan(view, bounds, |_, _, hash| {
                        digest.add(hash);
                        ControlFlow::Continue(())
                    })?;
                    if digest != *expected {
                        return Ok(None);
                    }
                    records += digest.records;
                }
                Ok(Some(records))
            })
        });
        let differs =
            || io::Error::other("a key range still differs from the leader's after patching");
        let records = verified.await?.ok_or_else(differs)?;
        self.progress.advance(records, 0);
        Ok(())
    }

    async fn call<T>(&mut self, call: Call<ReplicaMessage, LeaderMessage, T>) -> io::Result<T> {
        let reply = self.request(&call.request).await?;
        call.decoder.decode(reply).map_err(io::Error::other)
    }

    async fn request(&mut self, request: &ReplicaMessage) -> io::Result<LeaderMessage> {
        (self.check_space)()?;
        self.channel.send(request).await?;
        let (mut reply, mut len) = self.channel.receive::<LeaderMessage>().await?;
        self.is_urgent = matches!(reply, LeaderMessage::Urgent);
        self.is_rebuild = matches!(reply, LeaderMessage::Rebuilding);
        if self.is_urgent || self.is_rebuild {
            (reply, len) = self.channel.receive().await?;
        }
        if let LeaderMessage::Failed(cause) = reply {
            return Err(io::Error::other(cause));
        }
        self.progress.advance(0, len);
        self.traffic.count_received(len);
        self.pace(len, 0).await;
        Ok(reply)
    }

    async fn pace(&self, transferred_bytes: usize, read_bytes: usize) {
        if !self.is_urgent && !self.is_rebuild {
            self.traffic.pace(transferred_bytes, read_bytes).await;
        }
    }

    async fn with_staging<T: Send + 'static>(
        &self,
        work: impl FnOnce(&dyn StateStore) -> Result<T, KvError> + Send + 'static,
    ) -> io::Result<T> {
        let staging = Arc::clone(&self.staging);
        let (started, appends) = (Instant::now(), (self.log_appends)());
        let done = run_blocking(move || work(&*staging)).await?;
        if !self.is_urgent && (self.log_appends)() != appends {
            self.traffic.yield_after(started.elapsed()).await;
        }
        done.map_err(io::Error::other)
    }
}

impl Range {
    /// Creates an empty range from `start` to the end of the key space.
    fn starting_at(start: Vec<u8>) -> Range {
        Range { start, end: KEY_END.to_vec(), records: Vec::new(), digest: RangeDigest::default() }
    }

    fn listing(&self) -> RangeListing {
        RangeListing {
            start: ByteBuf::from(self.start.clone()),
            end: ByteBuf::from(self.end.clone()),
            records: self.records.iter().map(|(_, id)| *id).collect(),
        }
    }
}

/// Reads one or more adjacent ranges beginning at `start`, and returns them with the number of
/// bytes read.
fn read_page(
    staging: &dyn StateStore,
    hasher: RecordHasher,
    space: WireSpace,
    start: Vec<u8>,
) -> Result<(Vec<Range>, usize), KvError> {
    let (mut ranges, mut open) = (Vec::new(), Range::starting_at(start.clone()));
    let (mut bytes, mut is_full) = (0, false);
    read_uncached(staging, |view| {
        let bounds = (space, start.as_slice(), KEY_END.as_slice());
        hasher.scan(view, bounds, |key, value, hash| {
            if open.records.len() >= RANGE_RECORDS || bytes >= PAGE_BYTES {
                open.end = key.to_vec();
                ranges.push(mem::replace(&mut open, Range::starting_at(key.to_vec())));
                is_full = ranges.len() >= PAGE_RANGES.get() || bytes >= PAGE_BYTES;
                if is_full {
                    return ControlFlow::Break(());
                }
            }
            bytes += key.len() + value.len();
            open.records.push((key.to_vec(), hash.id));
            open.digest.add(hash);
            ControlFlow::Continue(())
        })
    })?;
    if !is_full {
        ranges.push(open);
    }
    Ok((ranges, bytes))
}

/// Lists the steps for each change: first the bodies that the old or new record references, then
/// the record itself.
fn plan_steps(
    staging: &dyn StateStore,
    body_keys: Option<BodyKeyDecoder>,
    changes: Vec<Change>,
) -> Result<VecDeque<Step>, KvError> {
    let mut steps = VecDeque::new();
    for (key, value) in changes {
        if let Some(body_keys) = body_keys {
            let named = |value: Option<&[u8]>| value.map_or(Ok(Vec::new()), |v| body_keys(&key, v));
            // An invalid record from the leader does not indicate damage in the staging store.
            let kept =
                named(value.as_deref()).map_err(|error| KvError::Engine(error.to_string()))?;
            let mut dropped = named(staging.get(KeySpace::Index, &key)?.as_deref())?;
            dropped.retain(|key| !kept.contains(key));
            for (keys, is_kept) in [(kept, true), (dropped, false)] {
                steps.extend(keys.into_iter().map(|key| Step::Body { key, is_kept }));
            }
        }
        steps.push_back(Step::Record((key, value)));
    }
    Ok(steps)
}

fn write(batch: &mut KvWriteBatch, space: KeySpace, (key, value): Change) {
    match value {
        Some(value) => batch.put(space, key, value),
        None => batch.delete(space, key),
    }
}
