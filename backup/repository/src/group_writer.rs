//! Writing one Raft group's part of a snapshot to the repository.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use crossbeam_channel::{Receiver, Sender};
use mailrook_kv::{KeySpace, KvError};

use crate::{
    BackupError, GroupManifest, GroupPosition, GroupSummary,
    known::KnownPack,
    pack::{PackBuilder, PackId, PackIndex},
    records::{self, RecordTree, RunStore},
    secrets::ObjectId,
    upload::UploadJob,
    writer::WriterState,
};

/// Writes the state of one Raft group. If the writer is dropped unfinished, the next backup reuses
/// the packs already stored.
pub struct GroupWriter {
    objects: ObjectSink,
    position: GroupPosition,
    trees: [RecordTree; 3],
    last_key: Option<(KeySpace, Vec<u8>)>,
    records: u64,
    large_values: u64,
}

impl GroupWriter {
    pub(crate) fn new(
        writer: Arc<WriterState>,
        uploads: Sender<UploadJob>,
        group: u32,
        position: GroupPosition,
    ) -> GroupWriter {
        let (done, stored) = crossbeam_channel::unbounded();
        GroupWriter {
            objects: ObjectSink {
                writer,
                uploads,
                group,
                packs: [None, None],
                run_copies: 1,
                unstored: HashSet::new(),
                own: HashSet::new(),
                held: HashSet::new(),
                uses: HashMap::new(),
                reused: HashMap::new(),
                under_way: 0,
                done,
                stored,
                bytes: 0,
                new_bytes: 0,
            },
            position,
            trees: Default::default(),
            last_key: None,
            records: 0,
            large_values: 0,
        }
    }

    /// Stores each record in two packs, for redundancy. Meant for a small Raft group that the
    /// restore of all other groups depends on.
    pub fn store_records_twice(&mut self) {
        self.objects.run_copies = 2;
    }

    /// Adds a record. Keys must ascend within a key space.
    pub fn record(&mut self, space: KeySpace, key: &[u8], value: &[u8]) -> Result<(), BackupError> {
        match &mut self.last_key {
            Some((last_space, last)) if *last_space == space => {
                if last.as_slice() >= key {
                    return Err(BackupError::Unordered { group: self.objects.group });
                }
                last.clear();
                last.extend_from_slice(key);
            }
            last => *last = Some((space, key.to_vec())),
        }
        self.records += 1;
        self.objects.writer.rate.admit_blocking((key.len() + value.len()) as u64);
        self.objects.bytes += (key.len() + value.len()) as u64;
        self.trees[space_number(space)].push(key, value, &mut self.objects)
    }

    /// True if a large value is already stored or pending upload.
    pub fn has_large_value(&self, key: &[u8]) -> Result<bool, BackupError> {
        let writer = &self.objects.writer;
        let id = writer.names.large_value(self.objects.group, key);
        Ok(self.objects.unstored.contains(&id)
            || !writer.known.read().lasting_copies(id, &self.objects.held)?.is_empty())
    }

    /// Stores a large value ahead of key order, so that it lies next to values that are read
    /// together with it. [`GroupWriter::large_value`] must still be called for it.
    pub fn store_ahead(&mut self, key: &[u8], value: &[u8]) -> Result<(), BackupError> {
        if self.has_large_value(key)? {
            return Ok(());
        }
        let group = self.objects.group;
        let id = self.objects.writer.names.large_value(group, key);
        self.store_large(id, value)
    }

    fn store_large(&mut self, id: ObjectId, value: &[u8]) -> Result<(), BackupError> {
        self.objects.writer.rate.admit_blocking(value.len() as u64);
        self.objects.bytes += value.len() as u64;
        self.objects.store(0, id, [value, &[]])
    }

    /// Adds an immutable large value. The value is read only if it is not stored yet.
    pub fn large_value(
        &mut self,
        key: &[u8],
        value: &mut dyn FnMut() -> Result<Vec<u8>, KvError>,
    ) -> Result<(), BackupError> {
        self.large_values += 1;
        let id = self.objects.writer.names.large_value(self.objects.group, key);
        if self.objects.missing_copies(id, 1)? == 0 {
            return Ok(());
        }
        self.store_large(id, &value()?)
    }

    /// Like [`GroupWriter::has_large_value`], but also accepts a small or sparse pack, which is then
    /// not rewritten. A sparse pack must fit into `spare_bytes`, and is deducted from it.
    pub fn hold_large_value(
        &mut self,
        key: &[u8],
        spare_bytes: &mut u64,
    ) -> Result<bool, BackupError> {
        if self.has_large_value(key)? {
            return Ok(true);
        }
        let id = self.objects.writer.names.large_value(self.objects.group, key);
        let copies = self.objects.writer.known.read().copies(id)?;
        for (pack, _) in copies {
            let cost = if pack.is_sparse { pack.bytes } else { 0 };
            if !pack.is_marked && !pack.is_damaged && cost <= *spare_bytes {
                *spare_bytes -= cost;
                self.objects.held.insert(pack.id);
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Adds a large value that is already stored, in however sparse a pack. Returns false if the
    /// repository has no such copy.
    pub fn keep_large_value(&mut self, key: &[u8]) -> Result<bool, BackupError> {
        let id = self.objects.writer.names.large_value(self.objects.group, key);
        let mut unlimited = u64::MAX;
        let is_stored = self.objects.missing_copies(id, 1)? == 0
            || (self.hold_large_value(key, &mut unlimited)?
                && self.objects.missing_copies(id, 1)? == 0);
        self.large_values += u64::from(is_stored);
        Ok(is_stored)
    }

    /// Flushes the remaining data, and waits for all uploads.
    pub fn finish(mut self) -> Result<GroupManifest, BackupError> {
        let mut roots = [None; 3];
        for (tree, root) in self.trees.into_iter().zip(&mut roots) {
            *root = tree.finish(&mut self.objects)?;
        }
        self.objects.finish()?;
        let ObjectSink { group, mut uses, reused, bytes, new_bytes, .. } = self.objects;
        uses.extend(reused.into_values().map(|(pack, bytes)| (pack.id, pack.weight(bytes))));
        let mut packs: Vec<(PackId, u32)> = uses.into_iter().collect();
        packs.sort_unstable();
        Ok(GroupManifest {
            summary: GroupSummary {
                group,
                position: self.position,
                records: self.records,
                large_values: self.large_values,
                bytes,
                new_bytes,
                roots,
            },
            packs,
        })
    }
}

/// Index of a key space's root in a [`GroupSummary`].
pub(crate) fn space_number(space: KeySpace) -> usize {
    match space {
        KeySpace::Index => 0,
        KeySpace::Detail => 1,
        KeySpace::Body => 2,
    }
}

/// Adds objects to packs, skipping those already stored.
struct ObjectSink {
    writer: Arc<WriterState>,
    uploads: Sender<UploadJob>,
    group: u32,
    /// Packs being filled: one for primary copies, one for redundant copies.
    packs: [Option<PackBuilder>; 2],
    /// Number of copies to store of each run of records, each in a different pack.
    run_copies: usize,
    /// Objects in packs that have not been uploaded yet.
    unstored: HashSet<ObjectId>,
    /// Packs created by this sink. The snapshot references all their objects, which are counted in
    /// `uses` after the upload.
    own: HashSet<PackId>,
    /// Small or sparse packs that are not rewritten, because they hold a value that is not local.
    held: HashSet<PackId>,
    /// Number of objects in each uploaded pack of this sink.
    uses: HashMap<PackId, u32>,
    /// Existing packs that are reused, with the bytes used from each.
    reused: HashMap<PackId, (KnownPack, u64)>,
    /// Number of uploads in flight.
    under_way: usize,
    done: Sender<Result<(PackId, PackIndex), BackupError>>,
    stored: Receiver<Result<(PackId, PackIndex), BackupError>>,
    bytes: u64,
    new_bytes: u64,
}

impl ObjectSink {
    /// Records that `wanted` copies of an object are needed. Returns how many must still be stored.
    fn missing_copies(&mut self, id: ObjectId, wanted: usize) -> Result<usize, BackupError> {
        let mut missing = wanted;
        let copies = self.writer.known.read().lasting_copies(id, &self.held)?;
        for (pack, place) in copies.into_iter().take(wanted) {
            missing -= 1;
            if !self.own.contains(&pack.id) {
                self.reused.entry(pack.id).or_insert((pack, 0)).1 += place.end - place.start;
            }
        }
        if missing > 0 && self.unstored.contains(&id) { Ok(0) } else { Ok(missing) }
    }

    fn store(&mut self, copy: usize, id: ObjectId, parts: [&[u8]; 2]) -> Result<(), BackupError> {
        let pack = match &mut self.packs[copy] {
            Some(pack) => pack,
            none => {
                none.insert(PackBuilder::new(&self.writer.recipients, self.writer.buffers.take())?)
            }
        };
        pack.push(id, parts);
        self.new_bytes += (parts[0].len() + parts[1].len()) as u64;
        self.unstored.insert(id);
        if pack.is_full() {
            self.upload(copy)?;
        }
        Ok(())
    }

    /// Queues the pack for upload, and blocks if too many uploads are in flight.
    fn upload(&mut self, copy: usize) -> Result<(), BackupError> {
        if let Some(pack) = self.packs[copy].take() {
            self.own.insert(pack.id());
            let job = UploadJob { writer: self.writer.clone(), pack, done: self.done.clone() };
            self.uploads.send(job).expect("the workers exit only after all senders are dropped");
            self.under_way += 1;
        }
        while let Ok(stored) = self.stored.try_recv() {
            self.note_stored(stored)?;
        }
        Ok(())
    }

    fn note_stored(
        &mut self,
        stored: Result<(PackId, PackIndex), BackupError>,
    ) -> Result<(), BackupError> {
        self.under_way -= 1;
        let (pack, index) = stored?;
        for (id, _) in index.objects() {
            self.unstored.remove(&id);
        }
        *self.uses.entry(pack).or_default() += u32::try_from(index.len()).unwrap_or(u32::MAX);
        Ok(())
    }

    fn finish(&mut self) -> Result<(), BackupError> {
        self.upload(0)?;
        self.upload(1)?;
        while self.under_way > 0 {
            let stored =
                self.stored.recv().expect("the writer holds a sender, so the channel is open");
            self.note_stored(stored)?;
        }
        Ok(())
    }
}

impl RunStore for ObjectSink {
    fn store_run(&mut self, run: &[u8]) -> Result<ObjectId, BackupError> {
        let id = self.writer.names.run(run);
        for copy in 0..self.missing_copies(id, self.run_copies)? {
            let (form, shorter) = records::compress(run);
            self.store(copy, id, [&[form], shorter.as_deref().unwrap_or(run)])?;
        }
        Ok(id)
    }
}
