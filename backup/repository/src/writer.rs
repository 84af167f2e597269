//! Server-side repository access: writes and prunes backups, but cannot read mail.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    path::Path,
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use crossbeam_channel::Sender;
use mailrook_pacing::BytePacer;
use parking_lot::{Mutex, RwLock};

use crate::{
    ArchivedEntry, BackupError, BackupTarget, GroupManifest, GroupPosition, GroupWriter, Recipient,
    RepositoryId, RepositorySecrets, SnapshotFacts, SnapshotId, SnapshotSummary, age, archive,
    archive::{LOG_END_FILE, LogEnd, LogFile},
    format::{FORMAT_COPY_FILE, FORMAT_FILE, Format},
    index_cache::IndexCache,
    known::KnownObjects,
    latest::LatestSnapshot,
    omissions::OmittedValue,
    pack::{PackBuffers, PackId},
    pack_owners::PackOwners,
    rate::new_pacer,
    removal,
    repository::{PackListing, Repository, SnapshotListing},
    secrets::{ObjectNames, Signer},
    signed,
    snapshot::{PackUses, SnapshotFile},
    storage::{self, Storage},
    upload::{self, UploadJob},
};

/// Time for which a listing of the stored objects is reused by the Raft groups of one snapshot.
/// Zero in this crate's tests, where days pass between two backups.
const KNOWN_FOR: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 60 });

/// Writes backups. Calls block, and may come from several threads.
pub struct BackupWriter {
    pub(crate) shared: Arc<WriterState>,
    uploads: Sender<UploadJob>,
}

/// State that a backup writer shares with its group writers and upload threads.
pub(crate) struct WriterState {
    pub(crate) repository: Repository,
    pub(crate) recipients: Vec<Recipient>,
    pub(crate) names: ObjectNames,
    pub(crate) signer: Signer,
    pub(crate) known: RwLock<KnownObjects>,
    pub(crate) rate: BytePacer,
    pub(crate) buffers: PackBuffers,
    pub(crate) after_upload: OnceLock<Box<dyn Fn() + Send + Sync>>,
    survey: Mutex<Option<Survey>>,
    /// Cache of snapshots, which are immutable.
    snapshots: Mutex<HashMap<SnapshotId, SnapshotSummary>>,
}

/// State of the repository from which a backup chooses the packs to reuse.
struct Survey {
    at: Instant,
    /// Packs that are due for removal.
    marked: HashSet<PackId>,
    packs: PackListing,
    /// Pack list of the newest snapshot.
    uses: HashMap<PackId, u32>,
    owners: PackOwners,
}

impl BackupWriter {
    /// Opens the existing repository at `target`.
    ///
    /// A missing repository may mean an unmounted disk, so only [`BackupWriter::create`] creates
    /// one.
    pub fn open(
        target: &BackupTarget,
        recipients: &[Recipient],
        secrets: &RepositorySecrets,
    ) -> Result<BackupWriter, BackupError> {
        check_recipients(recipients)?;
        let repository = Repository::open(storage::open(target)?, target)?;
        BackupWriter::start(repository, recipients, secrets)
    }

    /// Creates a repository at `target`, an empty or new directory, or opens the existing one.
    pub fn create(
        target: &BackupTarget,
        recipients: &[Recipient],
        secrets: &RepositorySecrets,
    ) -> Result<BackupWriter, BackupError> {
        BackupWriter::create_in(storage::open(target)?, target, recipients, secrets)
    }

    /// Creates or opens a repository in `storage`, the storage backend for `target`.
    pub(crate) fn create_in(
        storage: Arc<dyn Storage>,
        target: &BackupTarget,
        recipients: &[Recipient],
        secrets: &RepositorySecrets,
    ) -> Result<BackupWriter, BackupError> {
        check_recipients(recipients)?;
        let repository = match Repository::open(storage.clone(), target) {
            Err(BackupError::NoRepository { .. }) => {
                let mut format = Format::new(secrets)?;
                format.add_keys(recipients, &secrets.object_names(recipients));
                let text = format.to_text(secrets);
                Repository::create(storage, target, format, text)?
            }
            repository => repository?,
        };
        BackupWriter::start(repository, recipients, secrets)
    }

    fn start(
        mut repository: Repository,
        recipients: &[Recipient],
        secrets: &RepositorySecrets,
    ) -> Result<BackupWriter, BackupError> {
        let signer = secrets.signer();
        if repository.format.verifier != signer.verifier() {
            return Err(BackupError::Foreign {
                target: repository.target().to_owned(),
                reason: "it contains the backups of another cluster. Specify another directory or prefix"
                    .to_owned(),
            });
        }
        let names = secrets.object_names(recipients);
        repository.format.add_keys(recipients, &names);
        let text = repository.format.to_text(secrets);
        if repository.format_file.as_deref() != Some(text.as_bytes()) {
            repository.storage.write(FORMAT_FILE, text.clone().into())?;
        }
        let shared = Arc::new(WriterState {
            repository,
            recipients: recipients.to_vec(),
            names,
            signer,
            known: RwLock::default(),
            rate: new_pacer(),
            buffers: PackBuffers::default(),
            after_upload: OnceLock::new(),
            survey: Mutex::new(None),
            snapshots: Mutex::default(),
        });
        // Not fatal: it must be possible to open and prune a repository on a full disk.
        if let Err(error) = copy_format(&shared, text) {
            tracing::warn!(%error, "cannot update the copy of the backup's file \"format\"");
        }
        Ok(BackupWriter { uploads: upload::start(), shared })
    }

    /// Id of the repository.
    pub fn repository(&self) -> RepositoryId {
        self.shared.repository.format.repository
    }

    /// True if the target still holds the repository that was opened. False, for example, after the
    /// disk was replaced.
    pub fn is_current(&self) -> Result<bool, BackupError> {
        let repository = &self.shared.repository;
        let file = repository.storage.read(FORMAT_FILE)?;
        let format = file.and_then(|file| Format::parse(repository.target(), &file).ok());
        Ok(format.is_some_and(|format| format.repository == self.repository()))
    }

    /// Limits the average rate of backup reads and writes; `None` means unlimited.
    pub fn set_rate_limit(&self, bytes_per_second: Option<u64>) {
        self.shared.rate.set_rate(bytes_per_second);
    }

    /// Sets a function that each upload thread calls after each pack, for example to account for
    /// its CPU time. Only the first call sets it.
    pub fn after_each_upload(&self, call: impl Fn() + Send + Sync + 'static) {
        let _ = self.shared.after_upload.set(Box::new(call));
    }

    /// Caches pack indexes under the local directory `folder`, so that each backup need not fetch
    /// them from the repository. Caching is skipped if space or permission is lacking.
    /// Temporary files go there too.
    pub fn cache_indexes(&self, folder: &Path) {
        match IndexCache::open(folder, self.repository()) {
            Ok(cache) => {
                self.shared.known.write().set_scratch(cache.scratch());
                // Only the first call sets the cache.
                let _ = self.shared.repository.cache.set(cache);
            }
            Err(error) => {
                let folder = folder.display();
                tracing::warn!(%folder, %error, "cannot cache pack indexes locally; the backup reads all of them from the repository");
            }
        }
    }

    /// Starts writing `group`, with its state at `position`, for a new snapshot.
    pub fn begin_group(
        &self,
        group: u32,
        position: GroupPosition,
    ) -> Result<GroupWriter, BackupError> {
        self.shared.index_group(group)?;
        Ok(GroupWriter::new(self.shared.clone(), self.uploads.clone(), group, position))
    }

    /// Archives consecutive entries of a group's log. Idempotent.
    pub fn archive(&self, group: u32, entries: &[ArchivedEntry]) -> Result<(), BackupError> {
        let Some(file) = LogFile::of(entries) else {
            return Ok(());
        };
        let name = file.path(group);
        let sealed = age::encrypt(&self.shared.recipients, &archive::encode(entries));
        self.shared.rate.admit_blocking(sealed.len() as u64);
        self.shared.write_signed(&name, sealed)
    }

    /// Records that the logs of all groups are archived up to this time, in Unix milliseconds, and
    /// up to these indexes.
    pub fn record_all_archived(
        &self,
        time_ms: i64,
        last_entries: BTreeMap<u32, u64>,
    ) -> Result<(), BackupError> {
        let end = LogEnd { time_ms, last_entries };
        self.shared.write_signed(LOG_END_FILE, end.encode())?;
        self.shared.add_to_inventory(LOG_END_FILE)
    }

    /// Position of the last archived entry of a group.
    pub fn archived_to(&self, group: u32) -> Result<Option<GroupPosition>, BackupError> {
        Ok(self.shared.repository.log(group)?.last())
    }

    /// Position from which archiving resumes for a group: its last archived entry, or the newest
    /// snapshot's position if pruning has removed all entries, as happens for an idle group.
    pub fn resume_position(&self, group: u32) -> Result<Option<GroupPosition>, BackupError> {
        if let Some(last) = self.archived_to(group)? {
            return Ok(Some(last));
        }
        self.snapshot_position(group)
    }

    /// Position of a group in the newest snapshot.
    pub fn snapshot_position(&self, group: u32) -> Result<Option<GroupPosition>, BackupError> {
        let groups = self.snapshots()?.pop().map(|newest| newest.groups);
        let found = groups.into_iter().flatten().find(|of| of.group == group);
        Ok(found.map(|found| found.position))
    }

    /// Returns the last index up to which a Raft group's log is archived without gaps after
    /// `index` on `timeline`; `index` itself if the next entry is missing.
    pub fn archived_after(
        &self,
        group: u32,
        timeline: u64,
        index: u64,
    ) -> Result<u64, BackupError> {
        let position = crate::timeline::position_on(timeline, index);
        Ok(self.shared.repository.log(group)?.end(position).index)
    }

    /// Commits a snapshot of `groups`, which may have been written by any nodes. The snapshot
    /// becomes visible only once it is committed. `omitted` lists the large values that its records
    /// refer to, but that could not be read.
    pub fn commit(
        &self,
        groups: Vec<GroupManifest>,
        facts: SnapshotFacts,
        omitted: &[OmittedValue],
    ) -> Result<SnapshotId, BackupError> {
        let shared = &self.shared;
        let uses = PackUses::merge(facts.time_ms, &groups);
        let stored = removal::check_lasting(&shared.repository, &uses)?;
        let mut last_entries = BTreeMap::new();
        for group in groups.iter().map(GroupManifest::summary) {
            let end = shared.repository.log(group.group)?.end(group.position);
            last_entries.insert(group.group, end.index);
        }
        let uses_file = uses.encode();
        let digest = *blake3::hash(&uses_file).as_bytes();
        shared.write_signed(&PackUses::file(&digest), uses_file)?;
        let snapshots = self.snapshots()?;
        let mut owners = shared.repository.pack_owners(snapshots.last())?;
        owners.update(&groups, stored.into_iter().collect());
        shared.write_signed(&PackOwners::file(&digest), owners.encode())?;
        // Choose by date, because the ordering of snapshots relies on that.
        let previous = snapshots.into_iter().max_by_key(|one| one.time_ms);
        let snapshot = SnapshotFile {
            time_ms: facts.time_ms,
            program: facts.program,
            previous: previous.map(|snapshot| snapshot.id),
            groups: groups.into_iter().map(|group| group.summary).collect(),
            uses: digest,
            private: age::encrypt(&shared.recipients, &facts.private),
        };
        let (id, file) = snapshot.to_file();
        shared.write_omissions(&id, omitted)?;
        shared.write_signed(&id.file(), file)?;
        // Check again: this process may have been suspended for days since the first check.
        let stored = removal::usable_packs(&shared.repository)?;
        if uses.packs.iter().any(|(pack, _)| !stored.contains(pack)) {
            shared.repository.remove_snapshot(&id)?;
            return Err(BackupError::TooSlow);
        }
        let latest = LatestSnapshot { id: id.clone(), time_ms: snapshot.time_ms, last_entries };
        shared.write_inventory(Some(latest))?;
        Ok(id)
    }

    /// Lists snapshots, oldest first.
    pub fn snapshots(&self) -> Result<Vec<SnapshotSummary>, BackupError> {
        Ok(self.shared.snapshots()?.0)
    }
}

fn copy_format(writer: &WriterState, text: String) -> Result<(), BackupError> {
    let storage = &writer.repository.storage;
    match storage.read(FORMAT_COPY_FILE)? {
        Some(copy) if copy == text.as_bytes() => return Ok(()),
        Some(_) => {}
        None => writer.write_inventory(None)?,
    }
    storage.write(FORMAT_COPY_FILE, text.into())?;
    writer.add_to_inventory(FORMAT_COPY_FILE)
}

fn check_recipients(recipients: &[Recipient]) -> Result<(), BackupError> {
    if recipients.is_empty() {
        return Err(BackupError::Target(
            "no encryption key is configured for backups: create one with `mailrook backup key`"
                .to_owned(),
        ));
    }
    Ok(())
}

impl WriterState {
    /// Indexes the stored objects that a backup of `group` can reuse.
    fn index_group(&self, group: u32) -> Result<(), BackupError> {
        let mut kept = self.survey.lock();
        let survey = match kept.take().filter(|survey| survey.at.elapsed() < KNOWN_FOR) {
            Some(fresh) => fresh,
            None => self.take_survey()?,
        };
        let Survey { marked, packs, uses, owners, .. } = kept.insert(survey);
        let is_wanted = |pack| !marked.contains(&pack) && owners.may_serve(pack, group);
        let indexed = self.repository.index_packs(&self.known, packs, is_wanted);
        self.known.write().choose_lasting(marked, uses, &packs.pack_lengths);
        indexed?;
        self.repository.repair_indexes()
    }

    fn take_survey(&self) -> Result<Survey, BackupError> {
        // Read the marks first, because a pack's mark is removed last.
        let marked = removal::marked_packs(&self.repository)?;
        let packs = self.repository.list_packs(&self.known)?;
        let newest = self.snapshots()?.0.pop();
        let owners = self.repository.pack_owners(newest.as_ref())?;
        // A damaged pack list must not block the backup; verification reports it.
        let uses = newest.and_then(|newest| self.repository.pack_uses(&newest).ok());
        let uses = uses.into_iter().flat_map(|uses| uses.packs).collect();
        Ok(Survey { at: Instant::now(), marked, packs, uses, owners })
    }

    /// Lists readable snapshots, oldest first, and the errors of damaged ones.
    pub(crate) fn snapshots(&self) -> Result<SnapshotListing, BackupError> {
        let mut read = self.snapshots.lock();
        let (snapshots, damaged) = self.repository.snapshots(&read)?;
        *read = snapshots.iter().map(|snapshot| (snapshot.id.clone(), snapshot.clone())).collect();
        Ok((snapshots, damaged))
    }

    /// Signs a file and writes it.
    pub(crate) fn write_signed(&self, name: &str, content: Vec<u8>) -> Result<(), BackupError> {
        self.repository.storage.write(name, self.sign(name, content).into())
    }

    /// Signs a file.
    pub(crate) fn sign(&self, name: &str, content: Vec<u8>) -> Vec<u8> {
        signed::sign(&self.signer, self.repository.format.repository, name, content)
    }
}
