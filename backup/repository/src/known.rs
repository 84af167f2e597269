//! In-memory index of the repository's objects. It uses 24 bytes per object, because there may be
//! ten million.

use std::collections::{HashMap, HashSet};

use crate::{
    pack::{PACK_BYTES, PackId, PackIndex},
    secrets::ObjectId,
};

/// Minimum number of recently added objects before they are merged into the sorted list. They must
/// also exceed an eighth of that list.
const RECENT_MIN: usize = 100_000;
/// A pack counts as small if its size is below the full pack size divided by this value. Small
/// packs are merged once their total size would fill a pack. Each backup leaves one partial pack
/// per group.
const SMALL_PART: u64 = 4;

/// Maps object ids to the packs that contain them.
#[derive(Default)]
pub(crate) struct KnownObjects {
    packs: Vec<KnownPack>,
    numbers: HashMap<PackId, u32>,
    sorted: Vec<(ObjectId, Location)>,
    recent: HashMap<ObjectId, Location>,
    /// Locations of additional copies of recently added objects, sorted.
    recent_copies: Vec<(ObjectId, Location)>,
}

/// One stored copy of an object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Location {
    /// Index into [`KnownObjects::packs`].
    pack: u32,
    len: u32,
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
    /// Adds the objects of a pack.
    pub(crate) fn add(&mut self, id: PackId, index: &PackIndex) {
        let number =
            u32::try_from(self.packs.len()).expect("a repository has fewer than 2^32 packs");
        if self.numbers.contains_key(&id) {
            return;
        }
        self.numbers.insert(id, number);
        self.packs.push(KnownPack {
            id,
            objects: u32::try_from(index.len()).unwrap_or(u32::MAX),
            bytes: index.plain_len,
            file_len: index.file_len(),
            is_damaged: false,
            lasting: true,
        });
        // An object that was stored again is in two packs, and both locations are kept.
        let mut earlier = Vec::new();
        for (id, place) in index.objects() {
            let location = Location {
                pack: number,
                len: (place.end - place.start) as u32,
            };
            if let Some(other) = self.recent.insert(id, location) {
                earlier.push((id, other));
            }
        }
        if !earlier.is_empty() {
            self.recent_copies.extend(earlier);
            self.recent_copies.sort_unstable();
        }
        if self.recent.len() > RECENT_MIN.max(self.sorted.len() / 8) {
            self.sort_recent();
        }
    }

    fn sort_recent(&mut self) {
        self.sorted
            .reserve_exact(self.recent.len() + self.recent_copies.len());
        self.sorted.append(&mut self.recent_copies);
        self.sorted.extend(self.recent.drain());
        self.sorted.sort_unstable();
    }

    /// Drops all packs that are not in `keep`.
    pub(crate) fn retain(&mut self, keep: &HashSet<PackId>) {
        if self.packs.iter().all(|pack| keep.contains(&pack.id)) {
            return;
        }
        self.sort_recent();
        let mut numbers = vec![None; self.packs.len()];
        let mut kept = Vec::with_capacity(keep.len());
        for (pack, number) in self.packs.iter().zip(&mut numbers) {
            if keep.contains(&pack.id) {
                *number = Some(kept.len() as u32);
                kept.push(*pack);
            }
        }
        self.sorted
            .retain_mut(|(_, location)| match numbers[location.pack as usize] {
                Some(new) => {
                    location.pack = new;
                    true
                }
                None => false,
            });
        self.numbers = kept.iter().map(|pack| pack.id).zip(0..).collect();
        self.packs = kept;
    }

    /// Replaces the set of packs that count as damaged.
    pub(crate) fn set_damaged(&mut self, is_damaged: impl Fn(&KnownPack) -> bool) {
        for pack in &mut self.packs {
            pack.is_damaged = is_damaged(pack);
        }
    }

    /// Chooses the packs that new backups may reference. Excludes those in `marked`, which are due
    /// for removal, and those that the newest backup uses only sparsely according to `uses`. Live
    /// objects in excluded packs are stored again, so that the packs can be removed with the older
    /// backups.
    pub(crate) fn choose_lasting(&mut self, marked: &HashSet<PackId>, uses: &HashMap<PackId, u32>) {
        let small = |pack: &KnownPack| {
            uses.contains_key(&pack.id) && pack.bytes < PACK_BYTES as u64 / SMALL_PART
        };
        let small_bytes: u64 = self
            .packs
            .iter()
            .filter(|pack| small(pack))
            .map(|pack| pack.bytes)
            .sum();
        let join_small = small_bytes >= PACK_BYTES as u64;
        for pack in &mut self.packs {
            let used = uses.get(&pack.id);
            let sparse = used.is_some_and(|used| u64::from(*used) * 2 < u64::from(pack.objects));
            let joined = join_small && small(pack);
            pack.lasting = !(marked.contains(&pack.id) || sparse || joined);
        }
    }

    /// True if the pack's index has been read.
    pub(crate) fn has_pack(&self, id: PackId) -> bool {
        self.numbers.contains_key(&id)
    }

    /// Intact, reusable packs that contain the object, each with the object's length.
    pub(crate) fn lasting_copies(&self, id: ObjectId) -> impl Iterator<Item = (&KnownPack, u32)> {
        self.copies(id)
            .filter(|(pack, _)| pack.lasting && !pack.is_damaged)
    }

    /// Returns every pack that contains the object.
    pub(crate) fn find(&self, id: ObjectId) -> impl Iterator<Item = &KnownPack> {
        self.copies(id).map(|(pack, _)| pack)
    }

    fn copies(&self, id: ObjectId) -> impl Iterator<Item = (&KnownPack, u32)> {
        let sorted = [&self.sorted, &self.recent_copies]
            .into_iter()
            .flat_map(move |list| {
                let begin = list.partition_point(|(other, _)| *other < id);
                list[begin..]
                    .iter()
                    .take_while(move |(other, _)| *other == id)
            });
        let locations = self
            .recent
            .get(&id)
            .into_iter()
            .chain(sorted.map(|(_, location)| location));
        locations.map(|location| (&self.packs[location.pack as usize], location.len))
    }
}
