//! The cluster's copy of each repository's [`Generation`], which shows a rollback even after the
//! Raft logs were compacted.

use std::{cmp::Ordering, collections::BTreeMap};

use mailrook_backup::{Generation, lacks_recovery};
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, StoreError};

use crate::{error::ServiceError, log_comparison::Continuity};

/// Generation numbers by repository id. They are not among the other backup records, because
/// earlier releases drop unknown fields when they update those.
const NUMBERS: Setting<BTreeMap<String, u64>> = Setting::new("backup-generations", Codec::JSON);

/// Generation of one repository in the account directory.
pub struct GenerationCounter<'a> {
    pub directory: &'a dyn AccountDirectory,
    /// Timeline of the meta group.
    pub timeline: u64,
    /// Repository id.
    pub repository: String,
}

impl GenerationCounter<'_> {
    /// Compares the repository's generation, which must be read before this call, with the
    /// cluster's. Reads of the directory are linearizable, so a lagging replica cannot answer.
    ///
    /// # Errors
    /// Fails if the account directory is unreachable.
    pub async fn compare(&self, stored: Generation) -> Result<Continuity, ServiceError> {
        let numbers = NUMBERS.get(self.directory).await?.unwrap_or_default();
        let number = numbers.get(&self.repository).copied().unwrap_or(0);
        Ok(match stored.timeline.cmp(&self.timeline) {
            Ordering::Greater if lacks_recovery(self.timeline, stored.timeline) => {
                Continuity::Superseded
            }
            Ordering::Equal | Ordering::Greater if stored.number > number => Continuity::Diverged,
            _ => Continuity::Continuous,
        })
    }

    /// Raises the cluster's generation, and returns it.
    ///
    /// # Errors
    /// Fails if the account directory cannot be written.
    pub async fn raise(&self) -> Result<Generation, ServiceError> {
        let (timeline, mut number) = (self.timeline, 0);
        let raise = |numbers: Option<BTreeMap<String, u64>>| {
            let mut numbers = numbers.unwrap_or_default();
            number = numbers.get(&self.repository).map_or(1, |last| last + 1);
            numbers.insert(self.repository.clone(), number);
            Ok::<_, StoreError>(Some(numbers))
        };
        NUMBERS.update(self.directory, raise).await?;
        Ok(Generation { timeline, number })
    }
}

#[cfg(test)]
mod tests {
    use mailrook_store_memory::MemoryCluster;

    use super::*;

    #[tokio::test]
    async fn generation_shows_a_rollback_without_the_log() {
        let store = MemoryCluster::new();
        let counter = |repository: &str, recoveries: u64| GenerationCounter {
            directory: &store,
            timeline: mailrook_backup::timeline_of(recoveries << 32),
            repository: repository.to_owned(),
        };
        let own = counter("a", 1);
        let first = own.raise().await.unwrap();
        let copy = NUMBERS.get(&store).await.unwrap();
        let second = own.raise().await.unwrap();
        for stored in [first, second] {
            assert_eq!(own.compare(stored).await.unwrap(), Continuity::Continuous);
        }

        NUMBERS.put(&store, copy.as_ref()).await.unwrap();
        // Backups to another repository do not hide the rollback.
        counter("b", 1).raise().await.unwrap();
        for (timeline, expected) in
            [(0, Continuity::Superseded), (1, Continuity::Diverged), (2, Continuity::Continuous)]
        {
            assert_eq!(counter("a", timeline).compare(second).await.unwrap(), expected);
        }
    }
}
