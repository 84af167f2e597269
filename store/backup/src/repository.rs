//! A repository as both sides see it: its files, and the objects in its packs.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, OnceLock},
};

use parking_lot::RwLock;

use crate::{
    BackupError, BackupTarget, Identity, SnapshotId, SnapshotSummary,
    age::AgeError,
    archive::{self, GroupLog},
    damage::DamageMarks,
    format::{FORMAT_COPY_FILE, FORMAT_FILE, Format},
    index_cache::IndexCache,
    known::KnownObjects,
    pack::{PackId, PackIndex},
    parallel, signed,
    snapshot::{PackUses, SnapshotFile},
    storage::Storage,
};

/// Indexes that are read at a time: each is small, and a bucket takes its time for each request.
const INDEX_READERS: usize = 16;

/// Snapshots that can be read, the oldest first, and the damaged ones.
pub(crate) type SnapshotListing = (Vec<SnapshotSummary>, Vec<(SnapshotId, BackupError)>);

/// Open repository.
pub(crate) struct Repository {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) format: Format,
    /// The file `format` as it was found. If it is damaged or missing, `format` comes from its copy.
    pub(crate) format_file: Option<Vec<u8>>,
    /// Name of the target, for errors.
    target: String,
    /// Copies of the indexes, if this machine keeps any.
    pub(crate) cache: OnceLock<IndexCache>,
}

impl Repository {
    /// Opens the repository in `storage`, which belongs to `target`.
    pub(crate) fn open(
        storage: Arc<dyn Storage>,
        target: &BackupTarget,
    ) -> Result<Repository, BackupError> {
        let target = target.to_string();
        let parse = |file: &Option<Vec<u8>>| match file {
            Some(file) => Format::parse(&target, file),
            None => Err(BackupError::NoRepository {
                target: target.clone(),
            }),
        };
        let format_file = storage.read(FORMAT_FILE)?;
        let format = parse(&format_file).or_else(|error| {
            let copy = storage.read(FORMAT_COPY_FILE).ok().flatten();
            parse(&copy).map_err(|_| error)
        })?;
        Ok(Repository {
            storage,
            format,
            format_file,
            target,
            cache: OnceLock::new(),
        })
    }

    /// Makes a repository of `format` in `storage`, which has none.
    pub(crate) fn create(
        storage: Arc<dyn Storage>,
        target: &BackupTarget,
        format: Format,
        text: String,
    ) -> Result<Repository, BackupError> {
        let (prepared, snapshots) = (storage.prepare(), storage.list("snapshots", ""));
        // Their signatures cover the id in the lost file, and would never verify again.
        if snapshots.as_ref().is_ok_and(|files| !files.is_empty()) {
            return Err(BackupError::Foreign {
                target: target.to_string(),
                reason: "it has backups, but their file \"format\" is missing. Put that back, or name an empty place".to_owned(),
            });
        }
        prepared.and(snapshots)?;
        storage.write(FORMAT_FILE, text.clone().into())?;
        Ok(Repository {
            storage,
            format,
            format_file: Some(text.into()),
            target: target.to_string(),
            cache: OnceLock::new(),
        })
    }

    /// Name of the target.
    pub(crate) fn target(&self) -> &str {
        &self.target
    }

    /// Reads a file that a server of the cluster signed.
    pub(crate) fn read_signed(&self, name: &str) -> Result<Vec<u8>, BackupError> {
        let file = self.storage.read(name)?.ok_or_else(|| self.missing(name))?;
        self.signed_content(name, file)
    }

    /// Returns what a server of the cluster signed, without the signature.
    fn signed_content(&self, name: &str, mut file: Vec<u8>) -> Result<Vec<u8>, BackupError> {
        let content = signed::verified(&self.format.verifier, self.format.repository, name, &file)
            .ok_or_else(|| self.damaged(name, "its signature is not right"))?
            .len();
        file.truncate(content);
        Ok(file)
    }

    /// Reads the index of a pack.
    pub(crate) fn read_index(&self, pack: PackId) -> Result<PackIndex, BackupError> {
        let name = pack.index_file();
        PackIndex::decode(&self.read_signed(&name)?)
            .map_err(|error| self.damaged(&name, error.to_string()))
    }

    /// Reads the index of a pack from this machine's copy, or makes that copy.
    fn read_cached_index(
        &self,
        pack: PackId,
        length: Option<u64>,
    ) -> Result<PackIndex, BackupError> {
        let Some(cache) = self.cache.get() else {
            return self.read_index(pack);
        };
        let name = pack.index_file();
        let copy = cache.read(pack);
        let copy = copy.filter(|file| Some(file.len() as u64) == length);
        let copy = copy.and_then(|file| self.signed_content(&name, file).ok());
        if let Some(index) = copy.and_then(|content| PackIndex::decode(&content).ok()) {
            return Ok(index);
        }
        let file = self.storage.read(&name)?;
        let file = file.ok_or_else(|| self.missing(&name))?;
        let content = self.signed_content(&name, file.clone())?;
        cache.write(pack, &file);
        PackIndex::decode(&content).map_err(|error| self.damaged(&name, error.to_string()))
    }

    /// Packs that have both their files.
    pub(crate) fn stored_packs(&self) -> Result<HashSet<PackId>, BackupError> {
        let indexed = self.file_lengths("indexes")?.into_keys();
        let packs = self.file_lengths("packs")?;
        Ok(indexed.filter(|pack| packs.contains_key(pack)).collect())
    }

    /// Lengths of the files in `packs` or in `indexes`. A pack is written before its index, so list the indexes first.
    pub(crate) fn file_lengths(&self, folder: &str) -> Result<HashMap<PackId, u64>, BackupError> {
        let files = self.storage.list(folder, "")?;
        let named = files
            .iter()
            .filter_map(|file| Some((PackId::parse(&file.name)?, file.bytes)));
        Ok(named.collect())
    }

    /// Brings `known` up to date. Indexes that cannot be trusted are left out.
    pub(crate) fn refresh(&self, known: &RwLock<KnownObjects>) -> Result<(), BackupError> {
        let lengths = self.file_lengths("indexes")?;
        let pack_lengths = self.file_lengths("packs")?;
        let damaged = DamageMarks::read(self)?.packs();
        let stored: HashSet<PackId> = lengths.keys().copied().collect();
        let missing: Vec<PackId> = {
            let mut known = known.write();
            known.retain(&stored);
            let missing = stored.iter().filter(|pack| !known.has_pack(**pack));
            missing.copied().collect()
        };
        if let Some(cache) = self.cache.get() {
            cache.retain(&stored);
        }
        parallel::for_each(INDEX_READERS, &missing, |pack| {
            match self.read_cached_index(*pack, lengths.get(pack).copied()) {
                Ok(index) => known.write().add(*pack, &index),
                // Removed by another server in the meantime.
                Err(BackupError::Missing { .. }) => {}
                Err(error @ BackupError::Damaged { .. }) => {
                    tracing::warn!(%error, "a pack of the backup is left out");
                }
                Err(error) => return Err(error),
            }
            Ok(())
        })?;
        known.write().set_damaged(|pack| {
            // One that is not listed was uploaded meanwhile.
            let is_cut =
                stored.contains(&pack.id) && pack_lengths.get(&pack.id) != Some(&pack.file_len);
            is_cut || damaged.contains(&pack.id)
        });
        Ok(())
    }

    /// Reads a snapshot's file.
    pub(crate) fn snapshot(&self, id: &SnapshotId) -> Result<SnapshotSummary, BackupError> {
        let file = match self.read_signed(&id.file()) {
            Err(BackupError::Missing { .. }) => {
                return Err(BackupError::NoSnapshot(format!(
                    "there is no backup {id}: `mailrook backup list` shows them"
                )));
            }
            file => file?,
        };
        SnapshotFile::read(id, &file)
            .ok_or_else(|| self.damaged(&id.file(), "it is not what its name says"))
    }

    /// True if a snapshot's file can be read, and its contents are wrong. Fails if it cannot be read.
    pub(crate) fn is_corrupt(&self, id: &SnapshotId) -> Result<bool, BackupError> {
        let Some(file) = self.storage.read(&id.file())? else {
            return Ok(false);
        };
        let content = self.signed_content(&id.file(), file).ok();
        Ok(content.is_none_or(|content| SnapshotFile::read(id, &content).is_none()))
    }

    /// Snapshots, the oldest first, and what is wrong with others. Those in `read` are not read again.
    pub(crate) fn snapshots(
        &self,
        read: &HashMap<SnapshotId, SnapshotSummary>,
    ) -> Result<SnapshotListing, BackupError> {
        let (mut snapshots, mut damaged) = (Vec::new(), Vec::new());
        for file in self.storage.list("snapshots", "")? {
            let Ok(id) = file.name.parse::<SnapshotId>() else {
                continue;
            };
            match read
                .get(&id)
                .cloned()
                .map_or_else(|| self.snapshot(&id), Ok)
            {
                Ok(snapshot) => snapshots.push(snapshot),
                // Removed by another server in the meantime.
                Err(BackupError::NoSnapshot(_)) => {}
                Err(error @ BackupError::Damaged { .. }) => {
                    tracing::warn!(%error, "a backup is left out");
                    damaged.push((id, error));
                }
                Err(error) => return Err(error),
            }
        }
        snapshots.sort_by_key(|snapshot| snapshot.time_ms);
        Ok((snapshots, damaged))
    }

    /// Lists the files of a group's log.
    pub(crate) fn log(&self, group: u32) -> Result<GroupLog, BackupError> {
        let stored = self.storage.list(&archive::folder(group), "")?;
        Ok(GroupLog::new(&stored))
    }

    /// Reads which packs a snapshot needs.
    pub(crate) fn pack_uses(&self, snapshot: &SnapshotSummary) -> Result<PackUses, BackupError> {
        let name = PackUses::file(&snapshot.uses);
        let file = self.read_signed(&name)?;
        let whole = blake3::hash(&file) == snapshot.uses;
        let uses = PackUses::decode(&file).ok().filter(|_| whole);
        uses.ok_or_else(|| self.damaged(&name, "it is not the one that its backup names"))
    }

    /// Explains why `identity` does not decrypt a file.
    pub(crate) fn undecryptable(
        &self,
        name: &str,
        identity: &Identity,
        error: AgeError,
    ) -> BackupError {
        let wanted = self.format.other_keys(identity);
        if error != AgeError::WrongKey || wanted.is_empty() {
            return self.damaged(name, error.to_string());
        }
        BackupError::OtherKey {
            target: self.target.clone(),
            name: name.to_owned(),
            wanted: wanted.join(" or "),
            found: identity.fingerprints().join(", "),
        }
    }

    pub(crate) fn missing(&self, name: &str) -> BackupError {
        BackupError::Missing {
            target: self.target.clone(),
            name: name.to_owned(),
        }
    }

    pub(crate) fn damaged(&self, name: &str, reason: impl Into<String>) -> BackupError {
        BackupError::Damaged {
            target: self.target.clone(),
            name: name.to_owned(),
            reason: reason.into(),
        }
    }
}
