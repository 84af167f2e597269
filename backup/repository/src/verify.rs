//! Repository verification without the secret key: signatures, digests, missing files and log gaps.
//!
//! Damage is recorded in the repository, so that the next backup stores the data again. It counts
//! as a problem until that backup exists, and afterwards as a known, permanent loss in the older
//! backups.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::atomic::{AtomicU64, Ordering},
};

use mailrook_pacing::BytePacer;
use parking_lot::Mutex;

use crate::{
    BackupError, BackupWriter, SnapshotSummary,
    archive::{self, GroupLog, LOG_BEGIN_FILE, LOG_END_FILE},
    damage::{DamageMark, DamageMarks},
    format::{FORMAT_COPY_FILE, FORMAT_FILE, Format},
    inventory::LATEST_FILE,
    omissions::omission_text,
    pack::{PackId, PackIndex},
    parallel, recovery_count,
    recovery_points::position_in,
    repository::Repository,
    sequence,
    snapshot::PackUses,
};

/// Number of packs read concurrently; each is tens of megabytes.
const READERS: usize = 4;
/// Number of log files read concurrently. Most are small.
const LOG_READERS: usize = 16;
/// Sentinel time that stands for the latest recovery point in the repository.
const PRESENT_MS: i64 = i64::MAX;

/// Parts of a repository to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyDepth {
    /// Check listings, signatures and lengths, with a few requests per snapshot and pack.
    Lists,
    /// Also read and check every byte of every pack.
    Contents,
}

/// Result of a verification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Number of snapshots that were checked.
    pub snapshots: u64,
    /// Number of packs that the snapshots reference.
    pub packs: u64,
    /// Number of bytes that were read and verified.
    pub bytes: u64,
    /// Descriptions of damage that no backup has repaired yet.
    pub problems: Vec<String>,
    /// Damage that was found before the newest backup was created, and affects only older backups.
    pub losses: Vec<String>,
    /// Periods between snapshots that cannot be restored, because the log was not archived to this
    /// repository.
    pub gaps: Vec<String>,
    /// Latest point in time whose restore depends on a file in `problems`, in Unix milliseconds;
    /// `i64::MAX` means the latest recovery point.
    pub damaged_time_ms: Option<i64>,
    /// Reason why the damage could not be recorded in the repository for the next backup to repair.
    pub unrecorded: Option<String>,
}

impl BackupWriter {
    /// Verifies the repository within the writer's rate limit, and records damage for the next
    /// backup. `progress` receives the bytes read so far and the total.
    pub fn verify(
        &self,
        depth: VerifyDepth,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Verified, BackupError> {
        verify(&self.shared.repository, depth, &self.shared.rate, progress)
    }
}

/// Verifies the repository. Fails only on storage errors; missing and damaged files are reported in
/// the result.
pub(crate) fn verify(
    repository: &Repository,
    depth: VerifyDepth,
    rate: &BytePacer,
    progress: &(dyn Fn(u64, u64) + Sync),
) -> Result<Verified, BackupError> {
    let marks = DamageMarks::read(repository)?;
    let mut check = Verification {
        repository,
        depth,
        rate,
        snapshots: Vec::new(),
        findings: Mutex::default(),
        verified: Verified::default(),
    };
    check.format()?;
    check.inventory()?;
    // Take all listings up front, because a prune may run during the hours of reading.
    let log_begin_ms = check.list_snapshots()?;
    let logs = check.list_logs(log_begin_ms, &marks)?;
    let needed = check.needed_packs()?;
    check.older_omissions()?;
    let unchecked = check.packs(&needed, progress)?;
    if depth == VerifyDepth::Contents {
        for (group, log) in &logs {
            check.log_files(*group, log)?;
        }
    }
    Ok(check.finish(&marks, &unchecked))
}

/// Describes a gap in the archived log.
pub(crate) fn gap_text(group: u32, (first, last): (u64, u64)) -> String {
    if first == last {
        return format!("entry {first} of the Raft log of shard {group} is missing");
    }
    format!("entries {first} to {last} of the Raft log of shard {group} are missing")
}

/// One damaged or missing file.
struct Finding {
    text: String,
    /// Latest point in time whose restore depends on the damaged file; `None` if the file holds no
    /// mail.
    affected_ms: Option<i64>,
}

/// State of one verification run.
struct Verification<'a> {
    repository: &'a Repository,
    depth: VerifyDepth,
    rate: &'a BytePacer,
    /// Readable snapshots, oldest first.
    snapshots: Vec<SnapshotSummary>,
    /// Findings, keyed by the file name used in a [`DamageMark`].
    findings: Mutex<BTreeMap<String, Finding>>,
    verified: Verified,
}

impl Verification<'_> {
    fn found(&self, file: &str, affected_ms: Option<i64>, text: String) {
        let mut findings = self.findings.lock();
        let finding = Finding { text, affected_ms };
        findings.entry(file.to_owned()).or_insert(finding);
    }

    fn found_missing(&self, file: &str) {
        self.found(file, None, self.repository.missing(file).to_string());
    }

    /// Records damage as a finding, and propagates errors that prevent verification.
    fn note<T>(
        &self,
        file: &str,
        affected_ms: Option<i64>,
        read: Result<T, BackupError>,
    ) -> Result<Option<T>, BackupError> {
        match read {
            Ok(read) => Ok(Some(read)),
            Err(error) if error.is_damage() => {
                self.found(file, affected_ms, error.to_string());
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Compares the file `format` with its copy, which older repositories lack.
    fn format(&self) -> Result<(), BackupError> {
        let repository = self.repository;
        let Some(file) = repository.storage.read(FORMAT_FILE)? else {
            self.found_missing(FORMAT_FILE);
            return Ok(());
        };
        let copy = repository.storage.read(FORMAT_COPY_FILE)?;
        let (name, reason) = if Format::parse(repository.target(), &file).is_err() {
            (FORMAT_FILE, "invalid line or signature")
        } else if copy.is_some_and(|copy| copy != file) {
            (FORMAT_COPY_FILE, "it differs from the file \"format\"")
        } else {
            return Ok(());
        };
        self.found(name, None, repository.damaged(name, reason).to_string());
        Ok(())
    }

    /// Checks that the inventory file `latest` and the files that it lists exist. To avoid races
    /// with a writer, each file is looked up only after the file that implies its existence.
    fn inventory(&self) -> Result<(), BackupError> {
        let repository = self.repository;
        let is_missing = |name: &str| -> Result<bool, BackupError> {
            let file = self.note(name, None, repository.storage.read(name))?;
            Ok(matches!(file, Some(None)))
        };
        if !is_missing(FORMAT_COPY_FILE)? && is_missing(LATEST_FILE)? {
            self.found_missing(LATEST_FILE);
        }
        let inventory = self.note(LATEST_FILE, None, repository.inventory())?;
        for name in inventory.flatten().unwrap_or_default().files {
            if is_missing(&name)? {
                self.found_missing(&name);
            }
        }
        for id in repository.lost_snapshots()? {
            self.found_missing(&id.file());
        }
        Ok(())
    }

    fn has_found(&self, file: &str) -> bool {
        self.findings.lock().contains_key(file)
    }

    /// Reads the snapshots, and detects missing ones. Returns the time after which nothing was
    /// pruned.
    fn list_snapshots(&mut self) -> Result<i64, BackupError> {
        let repository = self.repository;
        let latest = self.note(LATEST_FILE, None, repository.latest())?.flatten();
        let (snapshots, damaged) = repository.snapshots(&HashMap::new())?;
        self.verified.snapshots = (snapshots.len() + damaged.len()) as u64;
        for (id, error) in &damaged {
            self.found(&id.file(), None, error.to_string());
        }
        let begin_ms = match self.note(LOG_BEGIN_FILE, None, repository.log_begin_ms())? {
            Some(Some(begin_ms)) => begin_ms,
            _ if self.has_found(LOG_BEGIN_FILE) => i64::MAX,
            _ => i64::MIN,
        };
        let ids: BTreeSet<_> = snapshots.iter().map(|snapshot| &snapshot.id).collect();
        // A prune keeps the snapshot of `log-begin` and all later ones.
        let unpruned =
            sequence::since(&snapshots, begin_ms).iter().filter(|one| one.time_ms > begin_ms);
        let previous = unpruned.filter_map(|snapshot| snapshot.previous.as_ref());
        let latest = latest.filter(|latest| latest.time_ms >= begin_ms);
        for id in previous.chain(latest.as_ref().map(|latest| &latest.id)) {
            if !ids.contains(id) {
                self.found_missing(&id.file());
            }
        }
        self.snapshots = snapshots;
        Ok(begin_ms)
    }

    /// Notes the incomplete snapshots before the newest, for which callers ask
    /// [`BackupCatalog::omission`](crate::BackupCatalog::omission): no backup can repair that.
    fn older_omissions(&mut self) -> Result<(), BackupError> {
        let incomplete = self.repository.incomplete_snapshots()?;
        let older = self.snapshots.iter().rev().skip(1).map(|one| &one.id);
        let losses = older.filter(|id| incomplete.contains(*id)).map(omission_text);
        self.verified.losses.extend(losses);
        Ok(())
    }

    /// Lists the archived Raft logs, and finds gaps in them.
    fn list_logs(
        &mut self,
        begin_ms: i64,
        marks: &DamageMarks,
    ) -> Result<Vec<(u32, GroupLog)>, BackupError> {
        let repository = self.repository;
        let end = self.note(LOG_END_FILE, None, repository.log_end())?.flatten();
        // If `log-end` is lost, assume that archiving ran until the loss was detected.
        let lost_ms = marks.by_file().get(LOG_END_FILE).copied();
        let lost_ms = (self.has_found(LOG_END_FILE)).then_some(lost_ms.unwrap_or(i64::MAX));
        let archived_until_ms = end.as_ref().map(|end| end.time_ms).or(lost_ms);
        let lacks_positions = end.is_some_and(|end| end.last_entries.is_empty());
        let Some(newest) = self.snapshots.last() else {
            return Ok(Vec::new());
        };
        let last_entries = repository.last_entries(Some(newest))?;
        let groups = self.snapshots.iter().flat_map(|snapshot| &snapshot.groups);
        let groups = groups.map(|group| group.group);
        let groups: BTreeSet<u32> = groups.chain(last_entries.keys().copied()).collect();
        let (mut logs, mut gaps) = (Vec::new(), Vec::new());
        for group in groups {
            let log = repository.log(group)?;
            let found_gap = |gap: (u64, u64), affected_ms, text| {
                let name = format!("{}/{}", archive::folder(group), gap.0);
                self.found(&name, affected_ms, text);
            };
            let has_group = |one: &&SnapshotSummary| one.groups.iter().any(|of| of.group == group);
            let kept = sequence::since(&self.snapshots, begin_ms).iter();
            let kept: Vec<&SnapshotSummary> = kept.filter(has_group).collect();
            for pair in kept.windows(2) {
                let (from, to) = (position_in(pair[0], group), position_in(pair[1], group));
                // A restore in place counts as two recoveries, and its own changes are in no log.
                let was_restored =
                    recovery_count(to.timeline()) > recovery_count(from.timeline()) + 1;
                let Some(gap) = log.gap(from, to).filter(|_| !was_restored) else {
                    continue;
                };
                let text = format!(
                    "{}: not every point in time between the backups {} and {} can be restored",
                    gap_text(group, gap),
                    pair[0].id,
                    pair[1].id
                );
                match archived_until_ms.is_some_and(|until_ms| until_ms >= pair[0].time_ms) {
                    true => found_gap(gap, Some(pair[1].recovery_point_ms() - 1), text),
                    false => gaps.push(text),
                }
            }
            let listed = log.last().filter(|_| lacks_positions);
            let listed = listed.filter(|_| has_group(&newest));
            let listed = listed.map(|last| last.index);
            let last = last_entries.get(&group).copied().max(listed);
            let from = position_in(newest, group);
            if let Some(gap) = last.and_then(|last| log.gap(from, log.expected_end(from, last))) {
                let text =
                    format!("{}: the latest changes cannot be restored", gap_text(group, gap));
                found_gap(gap, Some(PRESENT_MS), text);
            }
            logs.push((group, log));
        }
        self.verified.gaps = gaps;
        Ok(logs)
    }

    /// Returns the packs that snapshots reference, each with the latest recovery point that depends
    /// on it.
    fn needed_packs(&self) -> Result<BTreeMap<PackId, i64>, BackupError> {
        let mut needed = BTreeMap::new();
        for (at, snapshot) in self.snapshots.iter().enumerate() {
            let affected_ms = match at + 1 == self.snapshots.len() {
                true => PRESENT_MS,
                false => snapshot.recovery_point_ms(),
            };
            let uses = self.repository.pack_uses(snapshot);
            // Pruned since it was listed.
            if uses.is_err() && !self.repository.stored_snapshots()?.contains(&snapshot.id) {
                continue;
            }
            let uses = self.note(&PackUses::file(&snapshot.uses), None, uses)?;
            let packs = uses.into_iter().flat_map(|uses| uses.packs);
            needed.extend(packs.map(|(pack, _)| (pack, affected_ms)));
        }
        Ok(needed)
    }

    /// Verifies the needed packs. Returns the stored packs that were not checked.
    fn packs(
        &mut self,
        needed: &BTreeMap<PackId, i64>,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<BTreeSet<PackId>, BackupError> {
        let lengths = self.repository.file_lengths("packs")?;
        let total = needed.keys().filter_map(|pack| lengths.get(pack)).sum();
        let bytes = AtomicU64::new(0);
        let packs: Vec<(&PackId, &i64)> = needed.iter().collect();
        parallel::for_each(READERS, &packs, |&(pack, affected_ms)| {
            let read = self.pack(*pack, lengths.get(pack).copied());
            if let Some(read) = self.note(&pack.file(), Some(*affected_ms), read)? {
                progress(bytes.fetch_add(read, Ordering::Relaxed) + read, total);
            }
            Ok(())
        })?;
        self.verified.packs = needed.len() as u64;
        self.verified.bytes = bytes.into_inner();
        let stored = lengths.into_keys();
        Ok(stored.filter(|pack| !needed.contains_key(pack)).collect())
    }

    /// Verifies one pack. Returns the number of bytes read.
    fn pack(&self, pack: PackId, stored_len: Option<u64>) -> Result<u64, BackupError> {
        let (repository, name) = (self.repository, pack.file());
        let index = self.index(pack)?;
        let stored_len = stored_len.ok_or_else(|| repository.missing(&name))?;
        if stored_len != index.file_len() {
            return Err(repository.damaged(&name, "length mismatch"));
        }
        if self.depth == VerifyDepth::Lists {
            return Ok(0);
        }
        self.rate.admit_blocking(stored_len);
        let content = repository.storage.read(&name)?;
        let content = content.ok_or_else(|| repository.missing(&name))?;
        if blake3::hash(&content) != index.digest {
            return Err(repository.damaged(&name, "digest mismatch"));
        }
        Ok(stored_len)
    }

    /// Verifies both index files of a pack. Fails unless one of them is intact.
    fn index(&self, pack: PackId) -> Result<PackIndex, BackupError> {
        let [name, copy] = pack.index_files();
        let read = |name: &str| self.repository.read_index_file(pack, name);
        let (file, name, other) = match (read(&name), read(&copy)) {
            // Earlier releases write no copy. The next backup adds it.
            (Ok(file), Err(BackupError::Missing { .. })) => return Ok(file.index),
            (Ok(file), other) => (file, copy, other),
            (other, Ok(file)) => (file, name, other),
            (Err(error), Err(of_copy)) => {
                return Err(if of_copy.is_damage() { error } else { of_copy });
            }
        };
        self.note(&name, None, other)?;
        Ok(file.index)
    }

    fn log_files(&self, group: u32, log: &GroupLog) -> Result<(), BackupError> {
        let newest = self.snapshots.last().map(|one| position_in(one, group));
        parallel::for_each(LOG_READERS, log.files(), |(file, bytes)| {
            self.rate.admit_blocking(*bytes);
            let name = file.path(group);
            let affected_ms = match newest.is_some_and(|newest| !file.last.is_after(newest)) {
                true => file.last.time_ms,
                false => PRESENT_MS,
            };
            match self.repository.read_signed(&name) {
                // Pruned since it was listed.
                Err(BackupError::Missing { .. }) if affected_ms != PRESENT_MS => Ok(()),
                read => self.note(&name, Some(affected_ms), read).map(drop),
            }
        })
    }

    /// Classifies the findings as problems or known losses, and updates the damage marks.
    fn finish(self, marks: &DamageMarks, unchecked: &BTreeSet<PackId>) -> Verified {
        let (repository, mut verified) = (self.repository, self.verified);
        let findings = self.findings.into_inner();
        let newest_ms = self.snapshots.last().map_or(0, |newest| newest.time_ms);
        let marked = marks.by_file();
        let mut new_marks = Vec::new();
        for (file, finding) in &findings {
            let marked_ms = marked.get(file.as_str()).copied();
            let is_replaced =
                marked_ms.is_some_and(|ms| sequence::after(&self.snapshots, ms).is_some());
            if is_replaced && finding.affected_ms != Some(PRESENT_MS) {
                verified.losses.push(finding.text.clone());
                continue;
            }
            verified.problems.push(finding.text.clone());
            verified.damaged_time_ms = verified.damaged_time_ms.max(finding.affected_ms);
            if marked_ms != Some(newest_ms) {
                new_marks.push(DamageMark { file: file.clone(), snapshot_ms: newest_ms });
            }
        }
        let written = parallel::for_each(LOG_READERS, &new_marks, |mark| mark.write(repository));
        verified.unrecorded = written.err().map(|error| error.to_string());
        if self.depth == VerifyDepth::Contents {
            // A mark is obsolete if its file is intact again or gone. An unchecked pack keeps its
            // mark, so that no backup starts to reference it.
            let mut obsolete = marks.0.iter().filter(|mark| {
                !findings.contains_key(&mark.file)
                    && mark.pack().is_none_or(|pack| !unchecked.contains(&pack))
            });
            if let Err(error) = obsolete.try_for_each(|mark| mark.remove(repository)) {
                tracing::debug!(%error, "cannot remove obsolete damage marks; they remain until the next verification");
            }
        }
        verified
    }
}
