//! A check of everything in a repository that needs no secret key: signatures, digests, gaps.

use std::{
    collections::{BTreeSet, HashMap},
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;

use crate::{
    BackupError, BackupReader, BackupWriter, SnapshotId, age,
    archive::{self, LOG_BEGIN_FILE, LOG_END_FILE, LogBegin},
    pack::PackId,
    parallel,
    rate::RateLimit,
    repository::Repository,
};

/// Packs that are read at a time, each of some tens of MB.
const READERS: usize = 4;
/// Files of a log that are read at a time. Most are small.
const LOG_READERS: usize = 16;

/// Parts of a repository to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyDepth {
    /// Lists, signatures and lengths: some requests for each snapshot and pack.
    Lists,
    /// These, and each byte of each pack.
    Contents,
}

/// Result of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// Snapshots that were checked.
    pub snapshots: u64,
    /// Packs that snapshots need.
    pub packs: u64,
    /// Bytes that were read and compared.
    pub bytes: u64,
    /// Everything that is wrong, each in a sentence. Empty is good.
    pub problems: Vec<String>,
    /// Times between snapshots that cannot be restored, each in a sentence. They are problems only
    /// where the log is archived all the time.
    pub gaps: Vec<String>,
}

impl BackupWriter {
    /// Checks the repository, no faster than the writer's rate limit says. `progress` hears the number of bytes that were
    /// read, and of all.
    pub fn verify(
        &self,
        depth: VerifyDepth,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Verified, BackupError> {
        verify(&self.shared.repository, depth, &self.shared.rate, progress)
    }
}

impl BackupReader {
    /// Checks the repository, as [`BackupWriter::verify`] does.
    pub fn verify(
        &self,
        depth: VerifyDepth,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Verified, BackupError> {
        verify(self.repository(), depth, &RateLimit::default(), progress)
    }
}

/// Fails only if the target does: what is missing or damaged is told in the answer.
pub(crate) fn verify(
    repository: &Repository,
    depth: VerifyDepth,
    rate: &RateLimit,
    progress: &(dyn Fn(u64, u64) + Sync),
) -> Result<Verified, BackupError> {
    let mut verified = Verified::default();
    let mut needed = BTreeSet::new();
    let mut groups = BTreeSet::new();
    let mut positions = Vec::new();
    let log_begin_ms = match repository.read_signed(LOG_BEGIN_FILE) {
        // Nothing was pruned yet.
        Err(BackupError::Missing { .. }) => i64::MIN,
        begin => {
            let begin = verified.note(begin)?;
            let begin = begin.and_then(|begin| LogBegin::decode(&begin).ok());
            begin.map_or(i64::MIN, |begin| begin.0)
        }
    };
    match repository.read_signed(LOG_END_FILE) {
        // The place has no archive.
        Err(BackupError::Missing { .. }) => {}
        end => drop(verified.note(end)?),
    }
    for file in repository.storage.list("snapshots", "")? {
        let Ok(id) = file.name.parse::<SnapshotId>() else {
            continue;
        };
        verified.snapshots += 1;
        let read = repository
            .snapshot(&id)
            .and_then(|snapshot| Ok((repository.pack_uses(&snapshot)?, snapshot)));
        let Some((uses, snapshot)) = verified.note(read)? else {
            continue;
        };
        needed.extend(uses.packs.iter().map(|(pack, _)| *pack));
        for group in snapshot.groups {
            groups.insert(group.group);
            if snapshot.time_ms >= log_begin_ms {
                positions.push((group.group, group.position));
            }
        }
    }
    verified.packs = needed.len() as u64;
    let stored = repository.storage.list("packs", "")?;
    let total = stored
        .iter()
        .filter(|file| PackId::parse(&file.name).is_some_and(|pack| needed.contains(&pack)))
        .map(|file| file.bytes)
        .sum();
    let lengths = stored
        .iter()
        .filter_map(|file| Some((PackId::parse(&file.name)?, file.bytes)))
        .collect::<HashMap<_, _>>();

    let needed: Vec<PackId> = needed.into_iter().collect();
    let bytes = AtomicU64::new(0);
    let problems = Mutex::new(Vec::new());
    parallel::for_each(READERS, &needed, |pack| {
        if depth == VerifyDepth::Contents {
            let bytes = lengths.get(pack).copied().unwrap_or(0);
            rate.take(usize::try_from(bytes).unwrap_or(usize::MAX));
        }
        match verify_pack(repository, *pack, lengths.get(pack).copied(), depth) {
            Ok(read) => progress(bytes.fetch_add(read, Ordering::Relaxed) + read, total),
            Err(error) if is_finding(&error) => problems.lock().push(error.to_string()),
            Err(error) => return Err(error),
        }
        Ok(())
    })?;
    verified.bytes = bytes.into_inner();
    verified.problems.extend(problems.into_inner());

    for group in groups {
        let folder = archive::folder(group);
        let log = repository.log(group)?;
        if depth == VerifyDepth::Contents {
            let problems = Mutex::new(Vec::new());
            parallel::for_each(LOG_READERS, log.files(), |(file, bytes)| {
                rate.take(usize::try_from(*bytes).unwrap_or(usize::MAX));
                match repository.read_signed(&format!("{folder}/{}", file.name())) {
                    Err(error) if is_finding(&error) => problems.lock().push(error.to_string()),
                    read => drop(read?),
                }
                Ok(())
            })?;
            verified.problems.extend(problems.into_inner());
        }
        let positions = positions.iter().filter(|(of, _)| *of == group);
        for (first, last) in log.gaps(positions.map(|(_, position)| *position)) {
            verified.gaps.push(format!(
                "entries {first} to {last} of group {group} are not in the log: the time between \
                 the backups around them cannot be restored"
            ));
        }
    }
    Ok(verified)
}

impl Verified {
    /// Takes a finding down, and passes on what prevents the check itself.
    fn note<T>(&mut self, read: Result<T, BackupError>) -> Result<Option<T>, BackupError> {
        match read {
            Ok(read) => Ok(Some(read)),
            Err(error) if is_finding(&error) => {
                self.problems.push(error.to_string());
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

/// True for errors that tell of the repository, and not of the way to it.
fn is_finding(error: &BackupError) -> bool {
    matches!(
        error,
        BackupError::Missing { .. } | BackupError::Damaged { .. } | BackupError::NoSnapshot(_)
    )
}

/// Returns the number of bytes that were read.
fn verify_pack(
    repository: &Repository,
    pack: PackId,
    stored_len: Option<u64>,
    depth: VerifyDepth,
) -> Result<u64, BackupError> {
    let name = pack.file();
    let index = repository.read_index(pack)?;
    let expected = age::sealed_len(index.plain_len) + index.header.len() as u64;
    if stored_len.ok_or_else(|| repository.missing(&name))? != expected {
        return Err(repository.damaged(&name, "its length is not right"));
    }
    if depth == VerifyDepth::Lists {
        return Ok(0);
    }
    let content = repository.storage.read(&name)?;
    let content = content.ok_or_else(|| repository.missing(&name))?;
    if blake3::hash(&content) != index.digest {
        return Err(repository.damaged(&name, "its digest is not right"));
    }
    Ok(content.len() as u64)
}
