//! Helpers for small files that are replaced atomically: a crash leaves either the old or the new
//! contents.

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use thiserror::Error;

/// Error from accessing one of the node's files.
#[derive(Debug, Error)]
pub enum FileError {
    /// The operating system reported an error.
    #[error("{doing} {path}: {source}")]
    Io {
        /// The operation that failed, such as "reading".
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file is missing, damaged or invalid.
    #[error("{path} is damaged: {what}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Description of the problem.
        what: String,
    },
}

pub(crate) fn damaged(path: &Path, what: impl ToString) -> FileError {
    FileError::Damaged { path: path.to_owned(), what: what.to_string() }
}

fn io_error(doing: &'static str, path: &Path) -> impl Fn(io::Error) -> FileError {
    move |source| FileError::Io { doing, path: path.to_owned(), source }
}

/// Creates a directory that only its owner can read, including any parents.
pub(crate) fn make_folder(path: &Path) -> Result<(), FileError> {
    let mut builder = fs::DirBuilder::new();
    builder.recursive(true).mode(0o700);
    builder.create(path).map_err(io_error("making", path))
}

/// Reads a file; `None` if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<Vec<u8>>, FileError> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(io_error("reading", path)(source)),
    }
}

/// Reads a text file; `None` if it does not exist.
pub(crate) fn read_text(path: &Path) -> Result<Option<String>, FileError> {
    let text =
        |bytes| String::from_utf8(bytes).map_err(|_| damaged(path, "the file is not valid UTF-8"));
    read(path)?.map(text).transpose()
}

/// Atomically and durably replaces a file, which is readable only by its owner.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    mailrook_cluster::replace_file(path, bytes).map_err(io_error("writing", path))
}

/// Removes a file, if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), FileError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(io_error("removing", path)(error))
        }
        _ => Ok(()),
    }
}
