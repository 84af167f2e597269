//! Records that keep a rolled-back cluster from mixing two histories in one repository.
//!
//! Both files are in `removed`, where all releases ignore names that they do not know.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{BackupError, BackupWriter, latest::unless_damaged, repository::Repository};

/// Mark of a diverged repository. It is empty, so that it fits on a full disk.
const DIVERGED_FILE: &str = "removed/diverged";

/// Name of the file that stores the [`Generation`].
const GENERATION_FILE: &str = "removed/generation";

/// Counter that a cluster raises in its own state first, and then in the repository. The
/// repository's copy is therefore higher only after a rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generation {
    /// Timeline of the group that stores the counter. A quorum recovery can lower the counter.
    pub timeline: u64,
    /// Value of the counter.
    pub number: u64,
}

mailrook_kv::wire_format!(Generation, "generation of the repository");

impl Repository {
    /// Fails with [`BackupError::Diverged`] if the repository has the mark.
    pub(crate) fn check_not_diverged(&self) -> Result<(), BackupError> {
        match self.storage.read(DIVERGED_FILE)? {
            Some(_) => Err(self.diverged()),
            None => Ok(()),
        }
    }

    fn diverged(&self) -> BackupError {
        let target = self.target().to_owned();
        BackupError::Diverged { target }
    }
}

impl BackupWriter {
    /// Marks the repository as diverged, so that it can be opened only for reading. Returns the
    /// error to report, even if the mark cannot be written.
    pub fn mark_diverged(&self) -> BackupError {
        let repository = &self.shared.repository;
        if let Err(error) = repository.storage.write(DIVERGED_FILE, Bytes::new()) {
            tracing::warn!(%error, "cannot mark the backup repository as diverged; will retry");
        }
        repository.diverged()
    }

    /// Fails with [`BackupError::Diverged`] if the repository was marked since it was opened.
    pub fn check_not_diverged(&self) -> Result<(), BackupError> {
        self.shared.repository.check_not_diverged()
    }

    /// Last recorded generation; `None` if the record is missing or damaged.
    pub fn generation(&self) -> Result<Option<Generation>, BackupError> {
        let decode = |file: &[u8]| Generation::decode(file).ok();
        unless_damaged(
            self.shared
                .repository
                .read_optional(GENERATION_FILE, decode),
        )
    }

    /// Records a generation that the cluster has already stored in its own state.
    pub fn record_generation(&self, generation: Generation) -> Result<(), BackupError> {
        self.shared
            .write_signed(GENERATION_FILE, generation.encode())
    }

    /// Indexes that any writer last passed to [`BackupWriter::record_all_archived`]; `None` if the
    /// record is missing or damaged.
    pub fn all_archived(&self) -> Result<Option<BTreeMap<u32, u64>>, BackupError> {
        let end = unless_damaged(self.shared.repository.log_end())?;
        Ok(end.map(|end| end.last_entries))
    }
}
