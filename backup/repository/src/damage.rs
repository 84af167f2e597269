//! Corrupt or missing files found by verification, recorded in the repository so that the next
//! backup repairs them.
//!
//! A mark is an empty file, `removed/damaged.TIME.NAME`. TIME is that of the newest snapshot when
//! the damage was found, and NAME is the damaged file's name with `/` replaced by `_`. Marks are
//! unsigned, because verification needs no key; a forged mark only causes an extra upload. They are
//! stored in `removed` because the server owns that directory, regardless of who runs the
//! verification.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;

use crate::{BackupError, pack::PackId, repository::Repository};

const PREFIX: &str = "damaged.";

/// Record of one damaged or missing file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DamageMark {
    /// Name of the damaged file. A mark for a pack also applies to the pack's index.
    pub(crate) file: String,
    /// Time of the newest snapshot when the damage was found. Later snapshots do not depend on the
    /// damaged file.
    pub(crate) snapshot_ms: i64,
}

impl DamageMark {
    fn parse(name: &str) -> Option<DamageMark> {
        let (time, file) = name.strip_prefix(PREFIX)?.split_once('.')?;
        Some(DamageMark { file: file.replace('_', "/"), snapshot_ms: time.parse().ok()? })
    }

    fn name(&self) -> String {
        let file = self.file.replace('/', "_");
        format!("removed/{PREFIX}{}.{file}", self.snapshot_ms)
    }

    /// The damaged pack, if the marked file is a pack.
    pub(crate) fn pack(&self) -> Option<PackId> {
        PackId::parse(self.file.strip_prefix("packs/")?)
    }

    pub(crate) fn write(&self, repository: &Repository) -> Result<(), BackupError> {
        repository.storage.write(&self.name(), Bytes::new())
    }

    pub(crate) fn remove(&self, repository: &Repository) -> Result<(), BackupError> {
        repository.storage.remove(&self.name())
    }
}

/// All damage marks in a repository.
pub(crate) struct DamageMarks(pub(crate) Vec<DamageMark>);

impl DamageMarks {
    pub(crate) fn read(repository: &Repository) -> Result<DamageMarks, BackupError> {
        let files = repository.storage.list("removed")?;
        let marks = files.iter().filter_map(|file| DamageMark::parse(&file.name));
        Ok(DamageMarks(marks.collect()))
    }

    /// Damaged packs, which new backups must not reference.
    pub(crate) fn packs(&self) -> HashSet<PackId> {
        self.0.iter().filter_map(DamageMark::pack).collect()
    }

    /// Each marked file, with the time of its latest mark.
    pub(crate) fn by_file(&self) -> BTreeMap<&str, i64> {
        let mut times = BTreeMap::new();
        for mark in &self.0 {
            let time = times.entry(mark.file.as_str()).or_insert(i64::MIN);
            *time = mark.snapshot_ms.max(*time);
        }
        times
    }
}
