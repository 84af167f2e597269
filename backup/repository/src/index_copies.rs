//! Redundancy of pack indexes. A pack does not list its objects, so its index is stored twice.
//!
//! Readers fall back to the copy. Each backup rewrites a missing or damaged file from the other one.

use crate::{
    BackupError,
    pack::{PackId, PackIndex},
    parallel,
    repository::{INDEX_READERS, Repository},
    signed,
};

/// Verified index file.
pub(crate) struct IndexFile {
    pub(crate) index: PackIndex,
    /// Contents of the file, with the signature.
    pub(crate) signed: Vec<u8>,
}

impl Repository {
    /// Reads one of a pack's [index files](PackId::index_files).
    pub(crate) fn read_index_file(
        &self,
        pack: PackId,
        name: &str,
    ) -> Result<IndexFile, BackupError> {
        let signed = self.storage.read(name)?.ok_or_else(|| self.missing(name))?;
        let (verifier, id) = (&self.format.verifier, self.format.repository);
        let content = signed::verified(verifier, id, &pack.index_file(), &signed)
            .ok_or_else(|| self.damaged(name, "invalid signature"))?;
        let index =
            PackIndex::decode(content).map_err(|error| self.damaged(name, error.to_string()))?;
        Ok(IndexFile { index, signed })
    }

    /// Reads a pack's index, or else its copy.
    pub(crate) fn read_either_index(&self, pack: PackId) -> Result<IndexFile, BackupError> {
        let [name, copy] = pack.index_files();
        match self.read_index_file(pack, &name) {
            Err(error) if error.is_damage() => {
                self.degraded_indexes.lock().insert(pack);
                let read = self.read_index_file(pack, &copy);
                read.map_err(|of_copy| if of_copy.is_damage() { error } else { of_copy })
            }
            read => read,
        }
    }

    /// Rewrites the index files that were found missing or damaged.
    pub(crate) fn repair_indexes(&self) -> Result<(), BackupError> {
        let packs = Vec::from_iter(self.degraded_indexes.lock().drain());
        parallel::for_each(INDEX_READERS, &packs, |pack| {
            let (mut intact, mut lost) = (None, None);
            for name in pack.index_files() {
                match self.read_index_file(*pack, &name) {
                    Ok(file) => intact = Some(file),
                    Err(error) if error.is_damage() => lost = Some(name),
                    Err(error) => return Err(error),
                }
            }
            match lost.zip(intact) {
                Some((name, file)) => self.storage.write(&name, file.signed.into()),
                None => Ok(()),
            }
        })
    }
}
