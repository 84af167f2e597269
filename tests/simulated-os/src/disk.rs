//! Disks: real directories whose files are slow to sync, can fail, and lose unsynced writes.
//!
//! Changes to directories, and truncations, count as synced at once.

use std::{
    collections::BTreeMap,
    ffi::c_int,
    fs::{File, OpenOptions},
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

use libc::{EIO, ENOSPC};

use crate::{
    Process, calls,
    kernel::{Call, Outcome},
};

/// Simulated disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk(usize);

/// Behaviour of a disk.
#[derive(Clone, Debug)]
pub struct DiskCondition {
    /// Space that `statvfs` reports as free. At zero, writes fail.
    pub free_bytes: u64,
    /// Time that a sync takes.
    pub sync_time: Range<Duration>,
    /// True if opening, writing and syncing files fails with an I/O error.
    pub is_failing: bool,
}

impl DiskCondition {
    /// Size of every disk.
    pub const TOTAL_BYTES: u64 = 100 << 30;

    /// Half-empty SSD.
    pub const HEALTHY: DiskCondition = DiskCondition {
        free_bytes: Self::TOTAL_BYTES / 2,
        sync_time: Duration::from_micros(200)..Duration::from_millis(4),
        is_failing: false,
    };
}

struct DiskState {
    root: PathBuf,
    condition: DiskCondition,
    unsynced: Vec<UnsyncedFile>,
}

struct UnsyncedFile {
    inode: u64,
    file: File,
    writes: Vec<UnsyncedWrite>,
}

/// State of a file before a write.
struct UnsyncedWrite {
    at: Duration,
    offset: u64,
    overwritten: Vec<u8>,
    file_len: u64,
}

/// All disks, and the real descriptors that simulated processes have opened.
#[derive(Default)]
pub(crate) struct Disks {
    disks: Vec<DiskState>,
    files: BTreeMap<c_int, (Process, Option<Disk>)>,
}

impl Disk {
    /// Makes a healthy disk of all paths that begin with `root`.
    pub fn new(root: &Path) -> Disk {
        let disks = &mut Call::of_simulation().disks.disks;
        let (root, condition) = (root.to_owned(), DiskCondition::HEALTHY);
        disks.push(DiskState { root, condition, unsynced: Vec::new() });
        Disk(disks.len() - 1)
    }

    /// Changes the disk's behaviour.
    pub fn set(self, change: impl FnOnce(&mut DiskCondition)) {
        change(&mut Call::of_simulation().disks.disks[self.0].condition);
    }

    /// Undoes the writes to each file since its last sync, except for a random number of the first.
    /// Returns the number that was undone.
    pub fn lose_unsynced_writes(self) -> usize {
        let mut call = Call::of_simulation();
        let mut lost = 0;
        for UnsyncedFile { file, writes, .. } in
            std::mem::take(&mut call.disks.disks[self.0].unsynced)
        {
            for write in writes[call.chance.index(writes.len() + 1)..].iter().rev() {
                let restored = file.write_all_at(&write.overwritten, write.offset);
                restored.and_then(|()| file.set_len(write.file_len)).expect("the real disk works");
                lost += 1;
            }
        }
        lost
    }
}

impl Disks {
    fn of_path(&self, path: &Path) -> Option<Disk> {
        self.disks.iter().position(|disk| path.starts_with(&disk.root)).map(Disk)
    }

    pub fn condition(&self, path: &Path) -> Option<&DiskCondition> {
        self.of_path(path).map(|disk| &self.disks[disk.0].condition)
    }

    pub fn of_file(&self, descriptor: c_int) -> Option<Disk> {
        self.files.get(&descriptor)?.1
    }

    pub fn note_open(&mut self, descriptor: c_int, process: Process, path: &Path) {
        self.files.insert(descriptor, (process, self.of_path(path)));
    }

    pub fn note_close(&mut self, descriptor: c_int) {
        self.files.remove(&descriptor);
    }

    /// Closes the files of a process, which releases its locks.
    pub fn close_files_of(&mut self, process: Process) {
        for (descriptor, _) in self.files.extract_if(.., |_, (owner, _)| *owner == process) {
            calls::real_close(descriptor);
        }
    }
}

impl Call {
    /// Saves what a write of `len` bytes to `file` will replace.
    pub(crate) fn prepare_write(
        &mut self,
        disk: Disk,
        (file, descriptor): (&File, c_int),
        offset: u64,
        len: usize,
    ) -> Outcome<()> {
        let (at, disk) = (self.now, &mut self.disks.disks[disk.0]);
        match disk.condition {
            DiskCondition { is_failing: true, .. } => return Err(EIO),
            DiskCondition { free_bytes: 0, .. } => return Err(ENOSPC),
            _ => {}
        }
        let metadata = file.metadata().map_err(|_| EIO)?;
        let (inode, file_len) = (metadata.ino(), metadata.len());
        let index = match disk.unsynced.iter().position(|known| known.inode == inode) {
            Some(index) => index,
            None => {
                // The program's descriptor may be write-only, and is closed before the crash.
                let path = format!("/proc/self/fd/{descriptor}");
                let file = OpenOptions::new().read(true).write(true).open(path).map_err(|_| EIO)?;
                disk.unsynced.push(UnsyncedFile { inode, file, writes: Vec::new() });
                disk.unsynced.len() - 1
            }
        };
        let unsynced = &mut disk.unsynced[index];
        let mut overwritten = vec![0; file_len.saturating_sub(offset).min(len as u64) as usize];
        unsynced.file.read_exact_at(&mut overwritten, offset).map_err(|_| EIO)?;
        unsynced.writes.push(UnsyncedWrite { at, offset, overwritten, file_len });
        Ok(())
    }

    /// Makes the writes so far durable: those to one file, or all.
    pub(crate) fn sync(&mut self, disk: Disk, inode: Option<u64>) -> Outcome<()> {
        let (began, time) = (self.now, self.disks.disks[disk.0].condition.sync_time.clone());
        let time = self.chance.duration(time);
        self.sleep(time);
        let disk = &mut self.disks.disks[disk.0];
        if disk.condition.is_failing {
            return Err(EIO);
        }
        disk.unsynced.retain_mut(|file| {
            if inode.is_none_or(|inode| inode == file.inode) {
                file.writes.retain(|write| write.at > began);
            }
            !file.writes.is_empty()
        });
        Ok(())
    }
}
