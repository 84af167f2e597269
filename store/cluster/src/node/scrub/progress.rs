//! Schedule and findings of one replica's scrub.
//!
//! The persistent part is stored in `groups/SHARD/scrub.json`, and is deleted with the replica.
//! Fields may only be added. If the file is missing, unreadable or refers to another state store,
//! the only cost is an extra pass.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use mailrook_pacing::Backoff;
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    data_dir::replace_file,
    state::{
        DAMAGED_CHUNKS_MAX, Damage, DamagedChunk, LOST_CHUNKS_MAX, ScrubPosition, ScrubSlice,
        lost_chunks,
    },
};

/// Delay before a new replica's first pass, so that it does not compete with the load after a
/// startup or a transfer.
const FIRST_PASS_DELAY: Duration = Duration::from_secs(600);

/// Backoff for retrying a repair or a failed read.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(600));

/// Persistent scrub state of a replica. Times are in Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ScrubRecord {
    /// Name of the state directory, which changes when a snapshot is installed.
    folder: String,
    /// Start time of the first scrub pass.
    first_pass_ms: Option<i64>,
    /// Start of the last complete pass.
    pub(super) last_pass_ms: Option<i64>,
    pass: Option<RunningPass>,
    /// See [`ScrubSlice::file_damage`].
    pub(super) file_damage: Option<String>,
    pub(super) chunks: Vec<DamagedChunk>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct RunningPass {
    started_ms: i64,
    position: ScrubPosition,
    has_file_damage: bool,
}

impl ScrubRecord {
    /// Reads the scrub record for the state store in `folder`.
    pub(super) fn load(folder: &Path) -> ScrubRecord {
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        let bytes = fs::read(record_path(folder)).unwrap_or_default();
        match serde_json::from_slice::<ScrubRecord>(&bytes) {
            Ok(record) if record.folder == name => record,
            _ => ScrubRecord {
                folder: name.into_owned(),
                chunks: lost_chunks(folder),
                ..ScrubRecord::default()
            },
        }
    }

    pub(super) fn save(&self, folder: &Path) -> io::Result<()> {
        replace_file(&record_path(folder), &serde_json::to_vec(self)?)
    }

    /// Cause of the worst unrepaired damage.
    pub(super) fn damage(&self) -> Option<String> {
        self.file_damage.clone().or_else(|| Some(self.chunks.first()?.cause.to_string()))
    }

    /// Time since the replica was last read in full.
    pub(super) fn unverified_for(&self, now: Timestamp) -> Duration {
        let since = self.last_pass_ms.or(self.first_pass_ms);
        since.map_or(Duration::ZERO, |ms| now.saturating_since(Timestamp(ms)))
    }
}

fn record_path(folder: &Path) -> PathBuf {
    folder.with_file_name("scrub.json")
}

/// Time of the next attempt after consecutive failures.
#[derive(Default)]
pub(super) struct RetryTimer {
    failures: u32,
    retry_at: Option<Instant>,
}

impl RetryTimer {
    pub(super) fn is_over(&self) -> bool {
        self.retry_at.is_none_or(|at| Instant::now() >= at)
    }

    pub(super) fn extend(&mut self) {
        self.retry_at = Some(Instant::now() + RETRY.delay(self.failures));
        self.failures = self.failures.saturating_add(1);
    }
}

/// State of a replica's scrub.
pub(super) struct ScrubProgress {
    pub(super) record: ScrubRecord,
    pub(super) read_backoff: RetryTimer,
    pub(super) repair_backoff: RetryTimer,
    loaded_at: Instant,
    /// True if a new scrub pass must start from the beginning.
    is_requested: bool,
    /// True if a repair is waiting for the requested or running pass.
    is_urgent: bool,
    /// Start of the running pass, if this process started it.
    pass_started_at: Option<Instant>,
    /// Start of the last pass that this process both started and completed.
    verified_at: Option<Instant>,
}

impl ScrubProgress {
    pub(super) fn new(record: ScrubRecord) -> ScrubProgress {
        ScrubProgress {
            record,
            read_backoff: RetryTimer::default(),
            repair_backoff: RetryTimer::default(),
            loaded_at: Instant::now(),
            is_requested: false,
            is_urgent: false,
            pass_started_at: None,
            verified_at: None,
        }
    }

    /// Requests a new pass from the beginning.
    pub(super) fn request(&mut self) {
        self.is_requested = true;
        self.read_backoff = RetryTimer::default();
    }

    /// Requests a pass with priority over other replicas, unless a pass is already in progress.
    fn request_urgently(&mut self) {
        if !std::mem::replace(&mut self.is_urgent, true) {
            self.request();
        }
    }

    /// True if a pass is running, requested or due. If `every` is zero, no pass is ever due.
    pub(super) fn is_pending(&self, every: Duration, now: Timestamp) -> bool {
        let is_due = match self.record.last_pass_ms {
            None => self.loaded_at.elapsed() >= FIRST_PASS_DELAY,
            // A timestamp in the future was written while the clock was ahead.
            Some(last_ms) => last_ms > now.0 || self.record.unverified_for(now) >= every,
        };
        self.is_requested || self.record.pass.is_some() || is_due && !every.is_zero()
    }

    /// Sort key among pending replicas; the lowest is scrubbed first.
    pub(super) fn rank(&self) -> (bool, bool, Option<i64>) {
        let record = &self.record;
        (!self.is_urgent, record.pass.is_none(), record.last_pass_ms)
    }

    /// Returns the position of the next slice, and starts a pass if necessary.
    pub(super) fn begin_slice(&mut self, now: Timestamp) -> ScrubPosition {
        if std::mem::take(&mut self.is_requested) {
            self.record.pass = None;
        }
        let first_ms = self.record.first_pass_ms.unwrap_or(now.0);
        self.record.first_pass_ms = Some(first_ms.min(now.0));
        let pass = self.record.pass.get_or_insert_with(|| {
            self.pass_started_at = Some(Instant::now());
            RunningPass { started_ms: now.0, ..RunningPass::default() }
        });
        pass.position.clone()
    }

    /// Records the result of a slice.
    pub(super) fn end_slice(&mut self, slice: ScrubSlice) {
        self.read_backoff = RetryTimer::default();
        if !slice.chunks.is_empty() {
            self.repair_backoff = RetryTimer::default();
        }
        let chunks = &mut self.record.chunks;
        chunks.retain(|known| slice.chunks.iter().all(|chunk| chunk.key != known.key));
        chunks.extend(slice.chunks);
        if let Some(cause) = slice.file_damage {
            self.record_file_damage(cause);
        }
        let Some(mut pass) = self.record.pass.take() else {
            return;
        };
        if let Some(next) = slice.next {
            pass.position = next;
            self.record.pass = Some(pass);
            return;
        }
        self.record.last_pass_ms = Some(pass.started_ms);
        if !pass.has_file_damage {
            self.record.file_damage = None;
        }
        self.verified_at = self.pass_started_at.take();
        self.is_urgent &= self.is_requested;
    }

    /// Records damage that was found outside a pass. New damage triggers a pass to search for
    /// further damage.
    pub(super) fn record_report(&mut self, damage: Damage) {
        match damage {
            Damage::Chunk(chunk) => {
                if self.record.chunks.iter().any(|known| known.key == chunk.key) {
                    return;
                }
                self.record.chunks.push(chunk);
                self.repair_backoff = RetryTimer::default();
            }
            Damage::Table(_) if self.record.file_damage.is_some() => return,
            Damage::Table(cause) => self.record_file_damage(cause),
            Damage::Unlocated(_) | Damage::IoError(_) => {}
        }
        self.verified_at = None;
        self.request_urgently();
    }

    /// Bounds the list of unrepaired chunks. Too many corrupt ones call for a rebuild. Lost ones
    /// do not, because the rebuild would pass over them again.
    pub(super) fn limit_chunks(&mut self) {
        let (mut lost, mut corrupt) = (0_usize, 0_usize);
        self.record.chunks.retain(|chunk| {
            let (count, max) = match chunk.is_lost() {
                true => (&mut lost, LOST_CHUNKS_MAX),
                false => (&mut corrupt, DAMAGED_CHUNKS_MAX),
            };
            *count += 1;
            *count <= max
        });
        if corrupt > DAMAGED_CHUNKS_MAX {
            self.record_file_damage(format!(
                "more than {DAMAGED_CHUNKS_MAX} chunks cannot be read"
            ));
        }
    }

    pub(super) fn record_file_damage(&mut self, cause: String) {
        self.record.file_damage = Some(cause);
        if let Some(pass) = &mut self.record.pass {
            pass.has_file_damage = true;
        }
        self.repair_backoff = RetryTimer::default();
    }

    /// Returns the file damage once a pass has seen it. A reader may have met a passing error.
    pub(super) fn confirmed_file_damage(&self) -> Option<String> {
        let is_seen = (self.record.pass.as_ref()).is_none_or(|pass| pass.has_file_damage);
        (self.record.file_damage.clone()).filter(|_| is_seen && !self.is_requested)
    }

    /// True if the replica has no known damage and was read in full within `age`. Otherwise
    /// schedules a pass.
    pub(super) fn confirm_intact(&mut self, age: Duration) -> bool {
        let is_recent = |time: Option<Instant>| time.is_some_and(|time| time.elapsed() <= age);
        if self.record.damage().is_some() {
            return false;
        }
        if is_recent(self.verified_at) {
            return true;
        }
        self.is_requested |= !is_recent(self.pass_started_at);
        self.is_urgent = true;
        false
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const DAY: Duration = Duration::from_secs(86_400);

    fn day(number: i64) -> Timestamp {
        Timestamp(number * 86_400_000)
    }

    fn complete_pass(progress: &mut ScrubProgress, now: Timestamp, file_damage: Option<&str>) {
        progress.begin_slice(now);
        progress.end_slice(ScrubSlice {
            file_damage: file_damage.map(str::to_owned),
            ..ScrubSlice::default()
        });
    }

    #[tokio::test(start_paused = true)]
    async fn passes_follow_the_interval_and_a_corrected_clock() {
        let mut progress = ScrubProgress::new(ScrubRecord::default());
        assert!(!progress.is_pending(14 * DAY, day(100)));
        advance(FIRST_PASS_DELAY).await;
        assert!(progress.is_pending(14 * DAY, day(100)));
        complete_pass(&mut progress, day(100), None);
        let pending = [99, 100, 113, 114].map(|now| progress.is_pending(14 * DAY, day(now)));
        assert_eq!(pending, [true, false, false, true]);
        assert!(!progress.is_pending(Duration::ZERO, day(999)));
        progress.request();
        assert!(progress.is_pending(Duration::ZERO, day(101)));
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_later_pass_without_damage_confirms_a_replica() {
        let mut progress = ScrubProgress::new(ScrubRecord::default());
        complete_pass(&mut progress, day(1), None);
        advance(2 * DAY).await;
        assert!(!progress.confirm_intact(DAY));
        assert!(progress.is_pending(Duration::ZERO, day(3)));
        progress.begin_slice(day(3));
        assert!(!progress.confirm_intact(DAY));
        assert!(!progress.is_requested, "the running pass is recent enough");
        progress.end_slice(ScrubSlice::default());
        assert!(progress.confirm_intact(DAY));
        complete_pass(&mut progress, day(3), Some("a table"));
        assert!(!progress.confirm_intact(DAY));
        complete_pass(&mut progress, day(3), None);
        assert!(progress.confirm_intact(DAY));
    }

    #[tokio::test(start_paused = true)]
    async fn reported_damage_voids_the_last_pass_and_starts_one_search() {
        let mut progress = ScrubProgress::new(ScrubRecord::default());
        complete_pass(&mut progress, day(1), None);
        progress.record_report(Damage::Unlocated("a scan".to_owned()));
        assert!(!progress.confirm_intact(DAY));
        progress.record_report(Damage::Table("a block".to_owned()));
        complete_pass(&mut progress, day(1), Some("a block"));
        progress.record_report(Damage::Table("a block".to_owned()));
        assert!(!progress.is_pending(Duration::ZERO, day(1)));
    }

    #[tokio::test]
    async fn stored_record_resumes_the_pass_of_its_own_state_only() {
        const SAMPLE: &str = r#"{"folder":"state-2","first_pass_ms":1,"last_pass_ms":2,"pass":{"started_ms":3,"position":{"family":3,"key":[34,0]},"has_file_damage":false},"file_damage":null,"chunks":[{"key":[34],"cause":"CRC"}]}"#;
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("state-2");
        fs::write(record_path(&folder), SAMPLE).unwrap();
        let mut progress = ScrubProgress::new(ScrubRecord::load(&folder));
        assert!(progress.is_pending(Duration::ZERO, day(1)));
        assert_ne!(progress.begin_slice(day(1)), ScrubPosition::default());
        progress.record.save(&folder).unwrap();
        assert_eq!(fs::read_to_string(record_path(&folder)).unwrap(), SAMPLE);
        let other = ScrubRecord::load(&dir.path().join("state-3"));
        assert_eq!((other.last_pass_ms, other.damage()), (None, None));
    }

    #[tokio::test]
    async fn only_corrupt_chunks_call_for_a_rebuild() {
        let mut progress = ScrubProgress::new(ScrubRecord::default());
        progress.record.chunks = vec![DamagedChunk::lost(vec![1]); LOST_CHUNKS_MAX + 1];
        progress.limit_chunks();
        assert_eq!(progress.record.chunks.len(), LOST_CHUNKS_MAX);
        assert_eq!(progress.record.file_damage, None);
        for chunk in &mut progress.record.chunks {
            chunk.cause = "CRC".to_owned().into();
        }
        progress.limit_chunks();
        assert!(progress.record.file_damage.is_some());
    }
}
