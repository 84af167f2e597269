//! Ordered map that spills to a temporary file when it gets large, so that an index with an entry
//! for each message of a folder takes bounded memory.

use std::{collections::BTreeMap, env, fmt};

use redb::{
    Database, ReadableTable, Table, TableDefinition, WriteTransaction, backends::FileBackend,
};
use serde::{Serialize, de::DeserializeOwned};

use crate::Problem;

/// Maximum number of entries in memory: about 10 MB of file names.
const MEMORY_ENTRIES_MAX: usize = if cfg!(test) { 2 } else { 50_000 };

/// Size of a file's page cache.
const CACHE_BYTES: usize = 8 << 20;

const TABLE: TableDefinition<'_, &[u8], &[u8]> = TableDefinition::new("entries");

/// Map from byte strings to values. Every call fails if the temporary file cannot be used.
pub struct SpillMap<V> {
    /// All entries, until the map spills to a file.
    memory: BTreeMap<Vec<u8>, V>,
    file: Option<SpillFile>,
    /// Reason why the file could not be created. The map then takes no more entries.
    failure: Option<Problem>,
}

/// Database in an unnamed temporary file. Its only transaction is never committed.
struct SpillFile {
    transaction: WriteTransaction,
    _database: Database,
}

impl<V> Default for SpillMap<V> {
    fn default() -> Self {
        SpillMap { memory: BTreeMap::new(), file: None, failure: None }
    }
}

impl<V> fmt::Debug for SpillMap<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SpillMap").finish_non_exhaustive()
    }
}

impl<V: Clone + Serialize + DeserializeOwned> SpillMap<V> {
    /// Returns the value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<V>, Problem> {
        let Some(file) = &self.file else {
            return Ok(self.memory.get(key).cloned());
        };
        let table = file.table()?;
        let found = table.get(key).map_err(failed)?;
        found.map(|value| decode(value.value())).transpose()
    }

    /// Sets the value of a key.
    pub fn insert(&mut self, key: &[u8], value: V) -> Result<(), Problem> {
        if let Some(file) = &self.file {
            return file.insert(key, &value);
        }
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        self.memory.insert(key.to_vec(), value);
        if self.memory.len() > MEMORY_ENTRIES_MAX {
            let file = SpillFile::create(&self.memory);
            self.file = Some(file.inspect_err(|problem| self.failure = Some(problem.clone()))?);
            self.memory.clear();
        }
        Ok(())
    }

    /// Removes the entry with the lowest key, and returns it.
    pub fn pop_first(&mut self) -> Result<Option<(Vec<u8>, V)>, Problem> {
        let Some(file) = &self.file else {
            return Ok(self.memory.pop_first());
        };
        let mut table = file.table()?;
        let first = table.pop_first().map_err(failed)?;
        let entry = first.map(|(key, value)| Ok((key.value().to_vec(), decode(value.value())?)));
        entry.transpose()
    }
}

impl SpillFile {
    fn create(entries: &BTreeMap<Vec<u8>, impl Serialize>) -> Result<SpillFile, Problem> {
        let file = tempfile::tempfile().map_err(failed)?;
        let mut builder = Database::builder();
        let database =
            builder.set_cache_size(CACHE_BYTES).create_with_backend(FileBackend::new(file));
        let database = database.map_err(failed)?;
        let file =
            SpillFile { transaction: database.begin_write().map_err(failed)?, _database: database };
        for (key, value) in entries {
            file.insert(key, value)?;
        }
        Ok(file)
    }

    fn table(&self) -> Result<Table<'_, &'static [u8], &'static [u8]>, Problem> {
        self.transaction.open_table(TABLE).map_err(failed)
    }

    fn insert(&self, key: &[u8], value: &impl Serialize) -> Result<(), Problem> {
        let value = postcard::to_vec(value).map_err(failed)?;
        let mut table = self.table()?;
        table.insert(key, &value[..]).map(drop).map_err(failed)
    }
}

fn decode<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, Problem> {
    postcard::from_bytes(bytes).map_err(failed)
}

fn failed(error: impl fmt::Display) -> Problem {
    let reason = format!(
        "cannot store the temporary index of a large folder in this directory: {error}; set \
         TMPDIR to another directory"
    );
    Problem::at(&env::temp_dir(), reason)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn behaves_like_a_map_in_memory(steps in prop::collection::vec((0..4, 0..12_u8, any::<u32>()), 0..60)) {
            let (mut map, mut model) = (SpillMap::default(), BTreeMap::new());
            for (step, key, value) in steps {
                let key = vec![key; usize::from(key % 3)];
                match step {
                    0 => prop_assert_eq!(map.pop_first().unwrap(), model.pop_first()),
                    1 => prop_assert_eq!(map.get(&key).unwrap(), model.get(&key).copied()),
                    _ => {
                        map.insert(&key, value).unwrap();
                        model.insert(key, value);
                    }
                }
                prop_assert!(map.memory.len() <= MEMORY_ENTRIES_MAX);
            }
        }
    }
}
