//! Recent copy of the ledger, in the file `unfreed-mail`.
//!
//! The file is disposable, and its contents expire. Older versions ignore it.

use std::{cmp::Reverse, collections::BTreeMap, fs, path::Path};

use mailrook_kv::{decode, encode};
use mailrook_types::ShardId;
use serde::{Deserialize, Serialize};

use super::{Floor, Period, UnfreedLedger, churn};
use crate::replace_file;

const FILE: &str = "unfreed-mail";

/// Number of accounts whose charges are saved, at up to 400 bytes each.
const ACCOUNTS_MAX: usize = 1_000;

/// Contents of the file, which ends with their CRC-32.
#[derive(Serialize, Deserialize)]
enum Versioned {
    V1 {
        indexes: BTreeMap<ShardId, u64>,
        accounts: Vec<((ShardId, u64), Vec<Period>)>,
        floors: BTreeMap<(ShardId, u64), Floor>,
    },
}

impl UnfreedLedger {
    /// Saves the floors and the largest charges in a data directory. A failure is only logged.
    pub(crate) fn save(&self, root: &Path) {
        let path = root.join(FILE);
        // Outdated even if the write fails.
        let _ = fs::remove_file(&path);
        let Some(contents) = self.contents() else {
            return;
        };
        let mut bytes = encode(&contents);
        let checksum = crc32fast::hash(&bytes);
        bytes.extend(checksum.to_le_bytes());
        if let Err(error) = replace_file(&path, &bytes) {
            tracing::warn!(%error, "cannot save the counts of expunged mail");
        }
    }

    /// Loads the file, if it is intact. `ends` has the last index of each replica. One that has
    /// lost saved changes starts empty. A replay skips them, except in a batch that also has later ones.
    pub(crate) fn load(&self, root: &Path, ends: &BTreeMap<ShardId, u64>) {
        let Some(Versioned::V1 { mut indexes, mut accounts, mut floors }) = read(root) else {
            return;
        };
        indexes.retain(|shard, index| ends.get(shard).is_some_and(|last| *last >= *index));
        accounts.retain(|(key, _)| indexes.contains_key(&key.0));
        floors.retain(|key, _| indexes.contains_key(&key.0));
        *self.indexes.lock() = indexes;
        *self.accounts.lock() = accounts.into_iter().collect();
        *self.floors.lock() = floors;
    }

    fn contents(&self) -> Option<Versioned> {
        let indexes = self.indexes.lock();
        let mut accounts: Vec<_> = self.accounts.lock().clone().into_iter().collect();
        accounts.retain(|(_, periods)| churn(periods) > 0);
        accounts.sort_by_key(|(_, periods)| Reverse(churn(periods)));
        accounts.truncate(ACCOUNTS_MAX);
        let floors = self.floors.lock().clone();
        if accounts.is_empty() && floors.is_empty() {
            return None;
        }
        Some(Versioned::V1 { indexes: indexes.clone(), accounts, floors })
    }
}

fn read(root: &Path) -> Option<Versioned> {
    let bytes = fs::read(root.join(FILE)).ok()?;
    let (contents, checksum) = bytes.split_last_chunk::<4>()?;
    if crc32fast::hash(contents) != u32::from_le_bytes(*checksum) {
        return None;
    }
    decode(contents).ok()
}

#[cfg(test)]
mod tests {
    use mailrook_kv::{SpaceChange, SpaceCharge};

    use super::*;

    const SHARD: ShardId = ShardId(1);
    const BYTES: u64 = 60_000_000;

    fn apply_entry_9(ledger: &UnfreedLedger) {
        let charge = SpaceCharge { account: 1, bytes: BYTES, expires_ms: 1_000 };
        let changes = [SpaceChange::Uploaded(charge), SpaceChange::Released(charge)];
        ledger.record_applied(SHARD, 9, &changes);
    }

    fn stopped() -> tempfile::TempDir {
        let (dir, ledger) = (tempfile::tempdir().unwrap(), UnfreedLedger::default());
        apply_entry_9(&ledger);
        assert!(ledger.list(SHARD, BYTES, 0)[0].is_limited);
        ledger.save(&dir.path().join("missing"));
        ledger.save(dir.path());
        dir
    }

    fn start(root: &Path, applied: u64) -> UnfreedLedger {
        let ledger = UnfreedLedger::default();
        ledger.load(root, &BTreeMap::from([(SHARD, applied)]));
        ledger
    }

    #[test]
    fn restart_keeps_charges_and_floors_and_replay_counts_once() {
        let dir = stopped();
        let ledger = start(dir.path(), 9);
        assert!(ledger.is_near_floor(SHARD, 0));
        assert_eq!(ledger.list(SHARD, BYTES, 0)[0].bytes, BYTES);
        assert_eq!(start(dir.path(), 8).list(SHARD, 0, 0), []);
        for applied in [8, 9] {
            let ledger = start(dir.path(), applied);
            apply_entry_9(&ledger);
            assert_eq!(ledger.list(SHARD, BYTES, 0)[0].bytes, BYTES);
        }
    }

    #[test]
    fn damaged_file_is_ignored() {
        let dir = stopped();
        let path = dir.path().join(FILE);
        let intact = fs::read(&path).unwrap();
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            for damaged in [&flipped[..], &intact[..at]] {
                fs::write(&path, damaged).unwrap();
                assert_eq!(start(dir.path(), 9).list(SHARD, 0, 0), []);
            }
        }
    }
}
