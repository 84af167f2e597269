//! Index of the repository's objects. The list of packs is in memory, and the objects are in an
//! [`ObjectTable`], because there may be billions.

use std::{
    collections::{HashMap, HashSet},
    io,
    ops::Range,
};

use crate::{
    BackupError,
    object_table::ObjectTable,
    pack::{PACK_BYTES, PackId, PackIndex},
    scratch::ScratchSpace,
    secrets::ObjectId,
    sorted_file::{Entry, ID_BYTES},
};

/// A pack counts as small if its size is below the full pack size divided by this value. Small
/// packs are merged once their total size would fill a pack. Each backup leaves one partial pack
/// per group.
pub(crate) const SMALL_PART: u64 = 4;

/// Maps object ids to the packs that contain them.
#[derive(Default)]
pub(crate) struct KnownObjects {
    /// Packs by number; `None` for a removed pack, whose entries stay in `objects`. A number is
    /// therefore never reused.
    packs: Vec<Option<KnownPack>>,
    /// Ids of `packs`.
    ids: HashSet<PackId>,
    /// Id, pack number and range of each stored copy of an object.
    objects: ObjectTable,
}

/// A pack whose index has been loaded.
#[derive(Clone, Copy)]
pub(crate) struct KnownPack {
    pub(crate) id: PackId,
    /// Number of objects in the pack.
    pub(crate) objects: u32,
    /// Total length of the pack's objects.
    pub(crate) bytes: u64,
    /// Expected length of the pack file.
    pub(crate) file_len: u64,
    /// True if the pack file is missing, has the wrong length, or failed verification.
    pub(crate) is_damaged: bool,
    /// False if new backups must not reference the pack, because it is due for removal.
    pub(crate) lasting: bool,
    /// True if the pack is marked for removal. Other packs that are not lasting only waste space.
    pub(crate) is_marked: bool,
    /// True if the newest backup uses less than half of the pack.
    pub(crate) is_sparse: bool,
}

impl KnownPack {
    /// Converts `bytes` into a number of objects of the pack's mean size, the unit used in a
    /// snapshot's pack list.
    pub(crate) fn weight(&self, bytes: u64) -> u32 {
        let weight = (bytes.min(self.bytes) * u64::from(self.objects) + self.bytes / 2)
            .checked_div(self.bytes);
        weight.map_or(self.objects, |weight| weight as u32)
    }
}

impl KnownObjects {
    /// Sets the location of new temporary files.
    pub(crate) fn set_scratch(&mut self, scratch: ScratchSpace) {
        self.objects.scratch = scratch;
    }

    /// Adds the objects of a pack.
    pub(crate) fn add(
        &mut self,
        id: PackId,
        index: &PackIndex,
        is_damaged: bool,
    ) -> Result<(), BackupError> {
        let number =
            u32::try_from(self.packs.len()).expect("a repository has fewer than 2^32 packs");
        if !self.ids.insert(id) {
            return Ok(());
        }
        self.packs.push(Some(KnownPack {
            id,
            objects: u32::try_from(index.len()).unwrap_or(u32::MAX),
            bytes: index.plain_len,
            file_len: index.file_len(),
            is_damaged,
            lasting: true,
            is_marked: false,
            is_sparse: false,
        }));
        let entries = index.objects().map(|(id, place)| encode(id, number, place));
        self.objects.insert(entries.collect()).map_err(scratch_error)
    }

    /// Speeds up lookups after packs were added.
    pub(crate) fn compact(&mut self) -> Result<(), BackupError> {
        self.objects.compact().map_err(scratch_error)
    }

    /// Drops all packs that are not in `keep`.
    pub(crate) fn retain(&mut self, keep: &HashSet<PackId>) {
        self.ids.retain(|id| keep.contains(id));
        for slot in &mut self.packs {
            *slot = slot.filter(|pack| keep.contains(&pack.id));
        }
    }

    /// Replaces the set of packs that count as damaged.
    pub(crate) fn set_damaged(&mut self, is_damaged: impl Fn(&KnownPack) -> bool) {
        for pack in self.packs.iter_mut().flatten() {
            pack.is_damaged = is_damaged(pack);
        }
    }

    /// Chooses the packs that new backups may reference. Excludes those in `marked`, which are due
    /// for removal, and those that the newest backup uses only sparsely according to `uses`. Live
    /// objects in excluded packs are stored again, so that the packs can be removed with the older
    /// backups. `lengths` covers all packs, because the small ones of all groups count together.
    pub(crate) fn choose_lasting(
        &mut self,
        marked: &HashSet<PackId>,
        uses: &HashMap<PackId, u32>,
        lengths: &HashMap<PackId, u64>,
    ) {
        let is_small = |bytes: &u64| *bytes < PACK_BYTES as u64 / SMALL_PART;
        let small = |pack: &KnownPack| uses.contains_key(&pack.id) && is_small(&pack.file_len);
        let used_lengths = uses.keys().filter_map(|pack| lengths.get(pack).copied());
        let small_bytes: u64 = used_lengths.filter(is_small).sum();
        let join_small = small_bytes >= PACK_BYTES as u64;
        for pack in self.packs.iter_mut().flatten() {
            let used = uses.get(&pack.id);
            let sparse = used.is_some_and(|used| u64::from(*used) * 2 < u64::from(pack.objects));
            let joined = join_small && small(pack);
            (pack.is_marked, pack.is_sparse) = (marked.contains(&pack.id), sparse);
            pack.lasting = !(pack.is_marked || sparse || joined);
        }
    }

    /// Total size of the objects in a snapshot's pack list.
    pub(crate) fn used_bytes(&self, uses: &HashMap<PackId, u32>) -> u64 {
        let used = |pack: &KnownPack| {
            let weight = pack.objects.min(*uses.get(&pack.id)?);
            (pack.bytes * u64::from(weight)).checked_div(u64::from(pack.objects))
        };
        self.packs.iter().flatten().filter_map(used).sum()
    }

    #[cfg(test)]
    pub(crate) fn object_count(&self) -> u64 {
        self.packs.iter().flatten().map(|pack| u64::from(pack.objects)).sum()
    }

    /// True if the pack's index has been read.
    pub(crate) fn has_pack(&self, id: PackId) -> bool {
        self.ids.contains(&id)
    }

    /// Intact, reusable packs that contain the object, each with the object's range. Those in
    /// `held` are reusable even if they waste space.
    pub(crate) fn lasting_copies(
        &self,
        id: ObjectId,
        held: &HashSet<PackId>,
    ) -> Result<Vec<(KnownPack, Range<u64>)>, BackupError> {
        let mut copies = self.copies(id)?;
        copies.retain(|(pack, _)| {
            !pack.is_damaged && !pack.is_marked && (pack.lasting || held.contains(&pack.id))
        });
        Ok(copies)
    }

    /// Packs that contain the object, each with the object's range; the one added last comes first.
    pub(crate) fn copies(&self, id: ObjectId) -> Result<Vec<(KnownPack, Range<u64>)>, BackupError> {
        let entries = self.objects.find(&id.0).map_err(scratch_error)?;
        let copies = entries.into_iter().rev().filter_map(|entry| {
            let (number, place) = decode(entry);
            Some((self.packs[number as usize]?, place))
        });
        Ok(copies.collect())
    }
}

fn encode(id: ObjectId, pack: u32, place: Range<u64>) -> Entry {
    // An object begins before `PACK_BYTES`, and a pack index stores its length in 32 bits.
    let fields = [pack, place.start as u32, (place.end - place.start) as u32];
    let mut entry = Entry::default();
    entry[..ID_BYTES].copy_from_slice(&id.0);
    entry[ID_BYTES..].copy_from_slice(fields.map(u32::to_be_bytes).as_flattened());
    entry
}

/// Returns the pack number and the range.
fn decode(entry: Entry) -> (u32, Range<u64>) {
    let (fields, _) = entry[ID_BYTES..].as_chunks::<4>();
    let [pack, begin, len] = [fields[0], fields[1], fields[2]].map(u32::from_be_bytes);
    (pack, u64::from(begin)..u64::from(begin) + u64::from(len))
}

fn scratch_error(error: io::Error) -> BackupError {
    BackupError::Scratch(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        object_table::MEMORY_ENTRIES_MAX,
        support::{Site, synthetic::Synthetic},
    };

    const SYNTHETIC: Synthetic = Synthetic { packs: 40, objects_per_pack: 100 };

    #[test]
    fn no_operation_keeps_all_objects_in_memory() {
        let site = Site::new();
        let [first, next, maintenance] = [site.create(), site.create(), site.create()];
        SYNTHETIC.fill(&first).unwrap();
        SYNTHETIC.back_up(&next);
        SYNTHETIC.prune(&maintenance);
        SYNTHETIC.verify(&maintenance);
        let reader = site.reader();
        SYNTHETIC.restore(&reader);
        assert_eq!(maintenance.shared.known.read().objects.peak_entries(), 0);
        for known in [&first.shared.known, &next.shared.known, &reader.objects.known] {
            let peak = known.read().objects.peak_entries();
            assert!(peak <= 3 * MEMORY_ENTRIES_MAX, "{peak} entries");
        }
    }

    #[test]
    fn backup_fails_without_temporary_files_and_then_resumes() {
        let site = Site::new();
        let writer = site.create();
        writer.shared.known.write().set_scratch(ScratchSpace::unusable());
        let error = SYNTHETIC.fill(&writer).unwrap_err();
        assert!(matches!(error, BackupError::Scratch(_)), "{error}");

        writer.shared.known.write().set_scratch(ScratchSpace::default());
        SYNTHETIC.fill(&writer).unwrap();
        SYNTHETIC.back_up(&writer);
        SYNTHETIC.prune(&writer);
        SYNTHETIC.verify(&writer);
    }

    #[test]
    fn restore_of_many_packs_reloads_no_index() {
        let synthetic = Synthetic { packs: 260, objects_per_pack: 2 };
        let site = Site::new();
        let writer = site.create();
        synthetic.fill(&writer).unwrap();
        synthetic.back_up(&writer);
        let reader = site.reader();
        synthetic.restore(&reader);
        for folder in ["indexes", "index-copies"] {
            std::fs::remove_dir_all(site.folder().join(folder)).unwrap();
        }
        synthetic.restore(&reader);
    }

    #[test]
    fn dropped_pack_has_no_objects_until_it_is_listed_again() {
        let site = Site::new();
        let writer = site.create();
        SYNTHETIC.fill(&writer).unwrap();
        let shared = &writer.shared;
        let id = shared.names.large_value(1, &0u64.to_be_bytes());
        let copies = || shared.known.read().copies(id).unwrap().len();
        shared.known.write().retain(&HashSet::new());
        assert_eq!(copies(), 0);
        shared.repository.refresh(&shared.known).unwrap();
        assert_eq!(copies(), 1);
    }
}
