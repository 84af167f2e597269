//! File system overlay that hides torn writes at the end of the log files. Changes that
//! `raft-engine` makes while opening the files are kept in memory or ignored.
//!
//! It shows what truncating the torn writes would lose, before anything is truncated. If needed
//! entries would be missing, the files are left unchanged for analysis.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use raft_engine::env::{FileSystem, Handle, Permission, WriteExt};

/// File system in which some files appear truncated.
pub(super) struct PreviewFileSystem {
    pub(super) ends: Vec<(PathBuf, u64)>,
}

/// A file that may appear truncated.
pub(crate) struct PreviewFile {
    /// The underlying file; `None` if it does not exist.
    file: Option<File>,
    len: AtomicUsize,
}

impl PreviewFile {
    fn len(&self) -> usize {
        self.len.load(Ordering::Acquire)
    }
}

impl Handle for PreviewFile {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        self.len.fetch_min(offset, Ordering::AcqRel);
        Ok(())
    }

    fn file_size(&self) -> io::Result<usize> {
        Ok(self.len())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Cursor that reads a file and discards writes, such as the repair of a missing header.
pub(crate) struct PreviewCursor {
    file: Arc<PreviewFile>,
    position: u64,
}

impl Read for PreviewCursor {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let remaining = (self.file.len() as u64).saturating_sub(self.position);
        let wanted = usize::try_from(remaining).unwrap_or(usize::MAX).min(bytes.len());
        let read = match &self.file.file {
            Some(file) => file.read_at(&mut bytes[..wanted], self.position)?,
            None => 0,
        };
        self.position += read as u64;
        Ok(read)
    }
}

impl Seek for PreviewCursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
            SeekFrom::End(offset) => (self.file.len() as u64).checked_add_signed(offset),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

impl Write for PreviewCursor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.position += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl WriteExt for PreviewCursor {
    fn truncate(&mut self, _offset: usize) -> io::Result<()> {
        Ok(())
    }

    fn allocate(&mut self, _offset: usize, _size: usize) -> io::Result<()> {
        Ok(())
    }
}

impl FileSystem for PreviewFileSystem {
    type Handle = PreviewFile;
    type Reader = PreviewCursor;
    type Writer = PreviewCursor;

    fn create<P: AsRef<Path>>(&self, _path: P) -> io::Result<PreviewFile> {
        Ok(PreviewFile { file: None, len: AtomicUsize::new(0) })
    }

    fn open<P: AsRef<Path>>(&self, path: P, _permission: Permission) -> io::Result<PreviewFile> {
        let path = path.as_ref();
        let file = File::open(path)?;
        let mut len = file.metadata()?.len();
        if let Some((_, end)) = self.ends.iter().find(|(torn_file, _)| torn_file == path) {
            len = len.min(*end);
        }
        let len = usize::try_from(len).map_err(io::Error::other)?;
        Ok(PreviewFile { file: Some(file), len: AtomicUsize::new(len) })
    }

    fn delete<P: AsRef<Path>>(&self, _path: P) -> io::Result<()> {
        Ok(())
    }

    fn rename<P: AsRef<Path>>(&self, _from: P, _to: P) -> io::Result<()> {
        Ok(())
    }

    fn new_reader(&self, handle: Arc<PreviewFile>) -> io::Result<PreviewCursor> {
        Ok(PreviewCursor { file: handle, position: 0 })
    }

    fn new_writer(&self, handle: Arc<PreviewFile>) -> io::Result<PreviewCursor> {
        Ok(PreviewCursor { file: handle, position: 0 })
    }
}
