//! Local disk space for temporary files. They have no name, so the kernel frees them even if the
//! process is killed.

use std::{
    env,
    fs::File,
    io,
    path::{Path, PathBuf},
};

/// Space that a temporary file must leave free, because the Raft log may be on the same disk.
const RESERVE_BYTES: u64 = 256 * 1024 * 1024;

/// Directories for temporary files, in order of preference.
pub(crate) struct ScratchSpace(Vec<PathBuf>);

impl Default for ScratchSpace {
    /// Uses `TMPDIR`, or else `/var/tmp`: `/tmp` is often a tmpfs, which would save no memory.
    fn default() -> ScratchSpace {
        let configured = env::var_os("TMPDIR").filter(|path| !path.is_empty());
        ScratchSpace(vec![PathBuf::from(configured.unwrap_or_else(|| "/var/tmp".into()))])
    }
}

impl ScratchSpace {
    /// Uses `directory` if it is writable and has room, and otherwise the default.
    pub(crate) fn preferring(directory: &Path) -> ScratchSpace {
        let mut space = ScratchSpace::default();
        space.0.insert(0, directory.to_owned());
        space
    }

    /// Space in which no file can be created.
    #[cfg(test)]
    pub(crate) fn unusable() -> ScratchSpace {
        ScratchSpace(Vec::new())
    }

    /// Creates a file in the first directory that has room for `bytes`.
    pub(crate) fn create(&self, bytes: u64) -> io::Result<File> {
        let mut failures = Vec::new();
        for directory in &self.0 {
            match create_in(directory, bytes) {
                Ok(file) => return Ok(file),
                Err(error) => failures.push(format!("{}: {error}", directory.display())),
            }
        }
        Err(io::Error::other(failures.join("; ")))
    }
}

fn create_in(directory: &Path, bytes: u64) -> io::Result<File> {
    let disk = rustix::fs::statvfs(directory)?;
    let needed = bytes.saturating_add(RESERVE_BYTES);
    if disk.f_bavail.saturating_mul(disk.f_frsize) < needed {
        let text = format!("less than {} MiB free", needed.div_ceil(1 << 20));
        return Err(io::Error::other(text));
    }
    tempfile::tempfile_in(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unnamed_file_is_created_in_the_first_directory_with_room() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        let space = ScratchSpace(vec![path.join("absent"), path.to_owned()]);
        let _file = space.create(1).unwrap();
        assert_eq!(path.read_dir().unwrap().count(), 0);
        let error = space.create(u64::MAX).unwrap_err().to_string();
        assert!(error.contains("absent") && error.contains("MiB free"), "{error}");
    }
}
