//! Objects that the repository has, in memory: 24 bytes for each, as there may be ten million.

use std::collections::{HashMap, HashSet};

use crate::{
    pack::{PACK_BYTES, PackId, PackIndex},
    secrets::ObjectId,
};

/// Recent objects are sorted in once there are this many, or as many as an eighth of the others.
const RECENT_MIN: usize = 100_000;
/// Packs below this part of a full one are joined once they would fill one. Each backup ends with one
/// for each group.
const SMALL_PART: u64 = 4;

/// Names of all objects, with the packs that have them.
#[derive(Default)]
pub(crate) struct KnownObjects {
    packs: Vec<KnownPack>,
    numbers: HashMap<PackId, u32>,
    sorted: Vec<(ObjectId, Location)>,
    recent: HashMap<ObjectId, Location>,
    /// Further copies of recent objects, sorted.
    recent_copies: Vec<(ObjectId, Location)>,
}

/// One stored copy of an object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Location {
    /// Index into [`KnownObjects::packs`].
    pack: u32,
    len: u32,
}

/// Pack whose objects are known.
#[derive(Clone, Copy)]
pub(crate) struct KnownPack {
    pub(crate) id: PackId,
    /// Number of objects.
    pub(crate) objects: u32,
    /// Length of all objects together.
    pub(crate) bytes: u64,
    /// Length that its file should have.
    pub(crate) file_len: u64,
    /// True if its file is missing, has another length, or failed verification.
    pub(crate) is_damaged: bool,
    /// False if new backups shall not rely on it, since it is to be removed.
    pub(crate) lasting: bool,
}

impl KnownPack {
    /// Expresses `bytes` of the pack as a number of objects of its mean size, the unit of a snapshot's list of packs.
    pub(crate) fn weight(&self, bytes: u64) -> u32 {
        let weight = (bytes.min(self.bytes) * u64::from(self.objects) + self.bytes / 2)
            .checked_div(self.bytes);
        weight.map_or(self.objects, |weight| weight as u32)
    }
}

impl KnownObjects {
    /// Adds the objects of a pack.
    pub(crate) fn add(&mut self, id: PackId, index: &PackIndex) {
        let number = u32::try_from(self.packs.len()).expect("four billion packs fill no disk yet");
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
        // An object that was written anew is in two packs, and stays findable in both.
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

    /// Forgets all packs but those that `keep` has.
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

    /// Sets which packs are damaged.
    pub(crate) fn set_damaged(&mut self, is_damaged: impl Fn(&KnownPack) -> bool) {
        for pack in &mut self.packs {
            pack.is_damaged = is_damaged(pack);
        }
    }

    /// Chooses the packs that new backups rely on: not those in `marked`, which are to be removed, and
    /// none that the newest backup, which has `uses`, uses badly. What it needs of these is stored
    /// again, so that they can go when the older backups do.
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

    /// Intact packs that have the object and will last, each with the object's length.
    pub(crate) fn lasting_copies(&self, id: ObjectId) -> impl Iterator<Item = (&KnownPack, u32)> {
        self.copies(id)
            .filter(|(pack, _)| pack.lasting && !pack.is_damaged)
    }

    /// Every pack that has the object.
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
