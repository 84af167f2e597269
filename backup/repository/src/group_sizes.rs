//! Estimate of the space that each group of a snapshot takes when it is restored.

use std::collections::{BTreeMap, HashMap};

use crate::{BackupError, BackupReader, GroupSummary, SnapshotId};

impl BackupReader {
    /// Estimates the size of each group in bytes.
    ///
    /// A group's summary omits the large values that an earlier snapshot had stored. The pack list
    /// gives their total size, which is divided by the groups' numbers of large values.
    pub fn group_sizes(&self, id: &SnapshotId) -> Result<BTreeMap<u32, u64>, BackupError> {
        let snapshot = self.repository().snapshot(id)?;
        let uses: HashMap<_, _> = match self.repository().pack_uses(&snapshot) {
            Ok(uses) => uses.packs.into_iter().collect(),
            Err(error @ BackupError::Unreachable { .. }) => return Err(error),
            // A restore needs the list for nothing else.
            Err(_) => HashMap::new(),
        };
        let total = self.objects.known.read().used_bytes(&uses);
        let counted: u64 = snapshot.groups.iter().map(|group| group.bytes).sum();
        let values: u64 = snapshot.groups.iter().map(|group| group.large_values).sum();
        let reused_per_value = total.saturating_sub(counted) / values.max(1);
        let size = |of: &GroupSummary| (of.group, of.bytes + of.large_values * reused_per_value);
        Ok(snapshot.groups.iter().map(size).collect())
    }
}
