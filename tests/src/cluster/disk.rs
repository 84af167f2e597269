//! Disk of a few hundred megabytes for one node: ext4 in a file, mounted in the node's namespace
//! alone.
//!
//! The mount and its loop device vanish with the namespace.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::io::Errno;

use super::space::Space;

/// File that fills the disk.
const BALLAST: &str = "ballast";

/// Octets that a node may write while its disk is filled.
const FASTER_BY: u64 = 1 << 20;

/// A mounted disk.
pub struct SmallDisk {
    /// Mount point, as seen from other namespaces.
    seen_at: PathBuf,
}

impl SmallDisk {
    /// Makes the file system in `image` and mounts it on the folder `at`.
    pub fn mount(space: &Space, image: &Path, at: &Path, mebibytes: u64) -> io::Result<Self> {
        // Sparse: it uses the real disk only for data.
        File::create(image)?.set_len(mebibytes << 20)?;
        let (image, at_text) = (image.display().to_string(), at.display().to_string());
        // Without blocks reserved for root (-m 0), as the nodes may run as root.
        space.run(&["mkfs.ext4", "-q", "-F", "-m", "0", &image])?;
        space.run(&["mount", "-o", "loop", &image, &at_text]).map_err(|e| {
            let text = format!("{e} (the fault tests need loop devices and ext4)");
            io::Error::new(e.kind(), text)
        })?;
        Ok(Self { seen_at: space.path(at) })
    }

    /// Fills the disk until this much space is left, despite the node's own writes.
    pub fn fill_to(&self, left_bytes: u64) -> io::Result<()> {
        let mut left_bytes = left_bytes;
        loop {
            // This truncates the file of an earlier attempt.
            let ballast = File::create(self.seen_at.join(BALLAST))?;
            let take = self.free_bytes()?.saturating_sub(left_bytes);
            match fallocate(&ballast, FallocateFlags::empty(), 0, take.max(1)) {
                // The node wrote in between.
                Err(Errno::NOSPC) if take > 0 => left_bytes += FASTER_BY,
                done => return done.map_err(io::Error::from),
            }
        }
    }

    /// Removes the file that fills the disk.
    pub fn empty(&self) -> io::Result<()> {
        match fs::remove_file(self.seen_at.join(BALLAST)) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    /// Size of each folder, to explain a full disk.
    pub fn used(&self) -> io::Result<String> {
        let mut folders = Vec::new();
        sum_up(&self.seen_at, &self.seen_at, &mut folders)?;
        let large = folders.into_iter().filter(|(_, bytes)| *bytes >= 1 << 20);
        let text = large.map(|(name, bytes)| format!("{name} {} MiB", bytes >> 20));
        let free = self.free_bytes()? >> 20;
        Ok(format!("{}, free {free} MiB", text.collect::<Vec<_>>().join(", ")))
    }

    /// Free space.
    pub fn free_bytes(&self) -> io::Result<u64> {
        let room = statvfs(&self.seen_at)?;
        Ok(room.f_bavail * room.f_frsize)
    }
}

/// Sums up the files directly in each folder.
fn sum_up(root: &Path, folder: &Path, folders: &mut Vec<(String, u64)>) -> io::Result<()> {
    use std::os::unix::fs::MetadataExt;
    let mut bytes = 0;
    for entry in fs::read_dir(folder)? {
        // The node may remove files meanwhile.
        let Ok(entry) = entry else { continue };
        match entry.metadata() {
            Ok(of) if of.is_dir() => match sum_up(root, &entry.path(), folders) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
                _ => {}
            },
            Ok(of) => bytes += of.blocks() * 512,
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(e),
        }
    }
    let name = folder.strip_prefix(root).unwrap_or(folder).display();
    folders.push((name.to_string(), bytes));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    #[ignore = "needs --system"]
    fn small_disk_returns_enospc_when_filled_and_recovers_when_emptied() {
        let folder = tempfile::tempdir().unwrap();
        let (image, at) = (folder.path().join("image"), folder.path().join("disk"));
        fs::create_dir(&at).unwrap();
        let space = Space::new().unwrap();
        let disk = SmallDisk::mount(&space, &image, &at, 32).unwrap();
        let seen = space.path(&at);
        fs::write(seen.join("mail"), vec![b'x'; 1 << 20]).unwrap();
        disk.fill_to(100_000).unwrap();
        let full = File::create(seen.join("more")).unwrap().write_all(&vec![b'x'; 1 << 20]);
        assert_eq!(full.unwrap_err().kind(), io::ErrorKind::StorageFull);
        let used = disk.used().unwrap();
        assert!(used.starts_with(" ") && used.ends_with("free 0 MiB"), "{used}");
        disk.empty().unwrap();
        fs::write(seen.join("more"), vec![b'x'; 1 << 20]).unwrap();
        assert!(!at.join("mail").exists(), "the mount is the namespace's own");
        drop(space);
        assert!(image.exists() && disk.free_bytes().is_err());
    }
}
