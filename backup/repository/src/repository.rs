//! Repository access shared by readers and writers: files, and the objects in packs.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, OnceLock},
};

use parking_lot::{Mutex, RwLock};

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
    storage::{FOLDERS, Storage},
};

/// Number of indexes read concurrently. Indexes are small, so S3 request latency dominates.
pub(crate) const INDEX_READERS: usize = 16;

/// Readable snapshots, oldest first, and the errors of damaged ones.
pub(crate) type SnapshotListing = (Vec<SnapshotSummary>, Vec<(SnapshotId, BackupError)>);

/// The packs of a repository at one time.
pub(crate) struct PackListing {
    index_lengths: HashMap<PackId, u64>,
    pub(crate) pack_lengths: HashMap<PackId, u64>,
    damaged: HashSet<PackId>,
}

impl PackListing {
    fn is_damaged(&self, pack: PackId, file_len: u64) -> bool {
        // A pack that is not in the listing was uploaded after it was taken.
        let is_listed = self.index_lengths.contains_key(&pack);
        let is_cut = is_listed && self.pack_lengths.get(&pack) != Some(&file_len);
        is_cut || self.damaged.contains(&pack)
    }
}

/// Open repository.
pub(crate) struct Repository {
    pub(crate) storage: Arc<dyn Storage>,
    pub(crate) format: Format,
    /// Raw contents of the `format` file. If that file is damaged or missing, `format` is parsed
    /// from its copy.
    pub(crate) format_file: Option<Vec<u8>>,
    /// Location of the repository, for error messages.
    target: String,
    /// Local index cache, if enabled.
    pub(crate) cache: OnceLock<IndexCache>,
    /// Packs that may have only one intact index file.
    pub(crate) degraded_indexes: Mutex<HashSet<PackId>>,
}

impl Repository {
    /// Opens the repository in `storage`, the storage backend for `target`.
    pub(crate) fn open(
        storage: Arc<dyn Storage>,
        target: &BackupTarget,
    ) -> Result<Repository, BackupError> {
        let target = target.to_string();
        let parse = |file: &Option<Vec<u8>>| match file {
            Some(file) => Format::parse(&target, file),
            None => Err(BackupError::NoRepository { target: target.clone() }),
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
            degraded_indexes: Mutex::default(),
        })
    }

    /// Creates a repository with `format` in `storage`, which must not contain one.
    pub(crate) fn create(
        storage: Arc<dyn Storage>,
        target: &BackupTarget,
        format: Format,
        text: String,
    ) -> Result<Repository, BackupError> {
        let (prepared, snapshots) = (storage.prepare(&FOLDERS), storage.list("snapshots"));
        // Existing snapshots are signed with the repository id in the lost file, and would never
        // verify again.
        if snapshots.as_ref().is_ok_and(|files| !files.is_empty()) {
            return Err(BackupError::Foreign {
                target: target.to_string(),
                reason: "it contains backups, but their \"format\" file is missing. Restore that file, or \
                 specify an empty location".to_owned(),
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
            degraded_indexes: Mutex::default(),
        })
    }

    /// Returns the location of the repository.
    pub(crate) fn target(&self) -> &str {
        &self.target
    }

    /// Reads a file and verifies the cluster's signature on it.
    pub(crate) fn read_signed(&self, name: &str) -> Result<Vec<u8>, BackupError> {
        let file = self.storage.read(name)?.ok_or_else(|| self.missing(name))?;
        self.signed_content(name, file)
    }

    /// Verifies the cluster's signature, and returns the contents without it.
    fn signed_content(&self, name: &str, mut file: Vec<u8>) -> Result<Vec<u8>, BackupError> {
        let content = signed::verified(&self.format.verifier, self.format.repository, name, &file)
            .ok_or_else(|| self.damaged(name, "invalid signature"))?
            .len();
        file.truncate(content);
        Ok(file)
    }

    /// Reads the index of a pack.
    pub(crate) fn read_index(&self, pack: PackId) -> Result<PackIndex, BackupError> {
        Ok(self.read_either_index(pack)?.index)
    }

    /// Reads the index of a pack through the local cache.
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
        let file = self.read_either_index(pack)?;
        cache.write(pack, &file.signed);
        Ok(file.index)
    }

    /// Packs that have both a pack file and an index file.
    pub(crate) fn stored_packs(&self) -> Result<HashSet<PackId>, BackupError> {
        let indexed = self.file_lengths("indexes")?.into_keys();
        let packs = self.file_lengths("packs")?;
        Ok(indexed.filter(|pack| packs.contains_key(pack)).collect())
    }

    /// Lengths of the files in `packs` or in `indexes`. A pack is written before its index, so list the indexes first.
    pub(crate) fn file_lengths(&self, folder: &str) -> Result<HashMap<PackId, u64>, BackupError> {
        let files = self.storage.list(folder)?;
        let named = files.iter().filter_map(|file| Some((PackId::parse(&file.name)?, file.bytes)));
        Ok(named.collect())
    }

    /// Lists the packs, and updates the state of those in `known`.
    pub(crate) fn list_packs(
        &self,
        known: &RwLock<KnownObjects>,
    ) -> Result<PackListing, BackupError> {
        let mut lengths = self.file_lengths("indexes")?;
        let copy_lengths = self.file_lengths("index-copies")?;
        let pack_lengths = self.file_lengths("packs")?;
        let marks = DamageMarks::read(self)?;
        let (damaged, marked) = (marks.packs(), marks.by_file());
        // Earlier releases write no copy, and leave it behind when they prune its pack.
        for pack in pack_lengths.keys() {
            let is_marked = |name: &String| marked.contains_key(name.as_str());
            if lengths.get(pack) != copy_lengths.get(pack)
                || pack.index_files().iter().any(is_marked)
            {
                self.degraded_indexes.lock().insert(*pack);
            }
            if let Some(length) = copy_lengths.get(pack) {
                lengths.entry(*pack).or_insert(*length);
            }
        }
        let stored: HashSet<PackId> = lengths.keys().copied().collect();
        if let Some(cache) = self.cache.get() {
            cache.retain(&stored);
        }
        let listing = PackListing { index_lengths: lengths, pack_lengths, damaged };
        let mut known = known.write();
        known.retain(&stored);
        known.set_damaged(|pack| listing.is_damaged(pack.id, pack.file_len));
        Ok(listing)
    }

    /// Adds the wanted packs of `listing` to `known`. Skips indexes that fail verification.
    pub(crate) fn index_packs(
        &self,
        known: &RwLock<KnownObjects>,
        listing: &PackListing,
        is_wanted: impl Fn(PackId) -> bool,
    ) -> Result<(), BackupError> {
        let missing = listing.index_lengths.keys().copied();
        let missing = missing.filter(|pack| is_wanted(*pack) && !known.read().has_pack(*pack));
        parallel::for_each(INDEX_READERS, &Vec::from_iter(missing), |pack| {
            match self.read_cached_index(*pack, listing.index_lengths.get(pack).copied()) {
                Ok(index) => {
                    known.write().add(*pack, &index, listing.is_damaged(*pack, index.file_len()))?
                }
                // Removed by another server in the meantime.
                Err(BackupError::Missing { .. }) => {}
                Err(error @ BackupError::Damaged { .. }) => {
                    tracing::warn!(%error, "skipping a backup pack");
                }
                Err(error) => return Err(error),
            }
            Ok(())
        })?;
        known.write().compact()
    }

    /// Updates `known` with all packs of the repository.
    pub(crate) fn refresh(&self, known: &RwLock<KnownObjects>) -> Result<(), BackupError> {
        self.index_packs(known, &self.list_packs(known)?, |_| true)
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
            .ok_or_else(|| self.damaged(&id.file(), "its contents do not match its name"))
    }

    /// True if a snapshot file is readable but its contents are invalid. Fails if the file cannot
    /// be read.
    pub(crate) fn is_corrupt(&self, id: &SnapshotId) -> Result<bool, BackupError> {
        let Some(file) = self.storage.read(&id.file())? else {
            return Ok(false);
        };
        let content = self.signed_content(&id.file(), file).ok();
        Ok(content.is_none_or(|content| SnapshotFile::read(id, &content).is_none()))
    }

    /// Lists snapshots in creation order, and the errors of damaged ones. Snapshots cached in
    /// `read` are not read again.
    pub(crate) fn snapshots(
        &self,
        read: &HashMap<SnapshotId, SnapshotSummary>,
    ) -> Result<SnapshotListing, BackupError> {
        let (mut snapshots, mut damaged) = (Vec::new(), Vec::new());
        for file in self.storage.list("snapshots")? {
            let Ok(id) = file.name.parse::<SnapshotId>() else {
                continue;
            };
            match read.get(&id).cloned().map_or_else(|| self.snapshot(&id), Ok) {
                Ok(snapshot) => snapshots.push(snapshot),
                // Removed by another server in the meantime.
                Err(BackupError::NoSnapshot(_)) => {}
                Err(error @ BackupError::Damaged { .. }) => {
                    tracing::warn!(%error, "skipping a backup");
                    damaged.push((id, error));
                }
                Err(error) => return Err(error),
            }
        }
        crate::sequence::sort(&mut snapshots);
        Ok((snapshots, damaged))
    }

    /// Lists the files of a group's log.
    pub(crate) fn log(&self, group: u32) -> Result<GroupLog, BackupError> {
        let stored = self.storage.list(&archive::folder(group))?;
        Ok(GroupLog::new(&stored))
    }

    /// Reads the list of packs that a snapshot needs.
    pub(crate) fn pack_uses(&self, snapshot: &SnapshotSummary) -> Result<PackUses, BackupError> {
        let name = PackUses::file(&snapshot.uses);
        let file = self.read_signed(&name)?;
        let whole = blake3::hash(&file) == snapshot.uses;
        let uses = PackUses::decode(&file).ok().filter(|_| whole);
        uses.ok_or_else(|| self.damaged(&name, "it is not the file that its snapshot refers to"))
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
        BackupError::Missing { target: self.target.clone(), name: name.to_owned() }
    }

    pub(crate) fn damaged(&self, name: &str, reason: impl Into<String>) -> BackupError {
        BackupError::Damaged {
            target: self.target.clone(),
            name: name.to_owned(),
            reason: reason.into(),
        }
    }
}
