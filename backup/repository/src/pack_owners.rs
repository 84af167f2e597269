//! The packs of each Raft group, by which a backup indexes only the packs that it can reuse.
//!
//! The file is a hint: an object in a pack that is not indexed is merely stored again. Each commit
//! writes one next to its pack list, and only that of the newest snapshot is read. Earlier releases
//! write none, and prune it like the pack list of a removed snapshot.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    BackupError, GroupManifest, SnapshotSummary, latest::unless_damaged, pack::PackId,
    repository::Repository, snapshot::PackUses,
};

/// The repository's packs at the commit of a snapshot, by group.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct PackOwners {
    /// Packs that each group has used, in this snapshot or an earlier one.
    groups: BTreeMap<u32, BTreeSet<PackId>>,
    /// All packs, including those that no group is known to use.
    stored: BTreeSet<PackId>,
}

mailrook_kv::wire_format!(PackOwners, "list of packs by group");

impl PackOwners {
    /// Name of the file that accompanies the pack list with this digest.
    pub(crate) fn file(uses: &[u8; 32]) -> String {
        format!("{}-by-group", PackUses::file(uses))
    }

    /// Adds the groups of a new snapshot, and forgets the packs that are no longer stored.
    pub(crate) fn update(&mut self, groups: &[GroupManifest], stored: BTreeSet<PackId>) {
        for group in groups {
            let packs = self.groups.entry(group.summary.group).or_default();
            packs.extend(group.packs.iter().map(|(pack, _)| *pack));
        }
        self.groups.values_mut().for_each(|packs| packs.retain(|pack| stored.contains(pack)));
        self.stored = stored;
    }

    /// True if `group` has used the pack, or if the pack is newer than the snapshot.
    pub(crate) fn may_serve(&self, pack: PackId, group: u32) -> bool {
        self.groups.get(&group).is_some_and(|packs| packs.contains(&pack))
            || !self.stored.contains(&pack)
    }
}

impl Repository {
    /// Reads the owners as of `snapshot`. If they are unknown, every pack may serve every group.
    pub(crate) fn pack_owners(
        &self,
        snapshot: Option<&SnapshotSummary>,
    ) -> Result<PackOwners, BackupError> {
        let Some(snapshot) = snapshot else {
            return Ok(PackOwners::default());
        };
        let name = PackOwners::file(&snapshot.uses);
        let read = self.read_optional(&name, |file| PackOwners::decode(file).ok());
        Ok(unless_damaged(read)?.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{
        GroupPosition,
        support::{DAY_MS, Site, State},
    };

    /// Backs up a group on a new node, without a commit. Returns the indexed objects and new bytes.
    fn back_up_alone(site: &Site, group: u32, state: &State) -> (u64, u64) {
        let node = site.open().unwrap();
        let mut writer = node.begin_group(group, GroupPosition::default()).unwrap();
        let indexed = node.shared.known.read().object_count();
        state.write(&mut writer).unwrap();
        (indexed, writer.finish().unwrap().summary.new_bytes)
    }

    #[test]
    fn node_indexes_its_own_and_uncommitted_packs_or_all_if_their_groups_are_unknown() {
        let (mut own, other) = (State::random(1, 100), State::random(2, 1_000));
        let site = Site::new();
        site.back_up(&site.create(), &[(1, &own)], DAY_MS);
        let (alone, _) = back_up_alone(&site, 1, &own);
        site.back_up(&site.create(), &[(1, &own), (2, &other)], 2 * DAY_MS);
        assert_eq!(back_up_alone(&site, 1, &own), (alone, 0));
        assert_eq!(back_up_alone(&site, 3, &State::default()), (0, 0), "a new group");

        own.change(3, 10);
        assert_ne!(back_up_alone(&site, 1, &own).1, 0);
        assert_eq!(back_up_alone(&site, 1, &own).1, 0, "an interrupted backup is resumed");

        // An earlier release has pruned the file, or it is damaged.
        let spoilers = [fs::remove_file, |path| fs::write(path, "torn")];
        for (day, spoil) in (3..).zip(spoilers) {
            let newest = site.create().snapshots().unwrap().pop().unwrap();
            spoil(site.folder().join(PackOwners::file(&newest.uses))).unwrap();
            let (indexed, new_bytes) = back_up_alone(&site, 1, &own);
            assert!(indexed > 9 * alone && new_bytes == 0, "{indexed} {new_bytes}");
            let id = site.back_up(&site.create(), &[(1, &own), (2, &other)], day * DAY_MS);
            assert_eq!(State::read(&site.reader(), &id, 1), own);
            assert!(back_up_alone(&site, 1, &own).0 < 2 * alone);
        }
    }
}
