//! File system access that follows no symbolic link, and creates only private files.

use std::{
    ffi::OsString,
    fs::{self, DirBuilder, File, FileType, OpenOptions},
    io::{self, BufRead, BufReader, Read},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use mailrook_imap_proto::utf7;
use rustix::{
    fs::{CWD, Mode, OFlags, ResolveFlags},
    io::Errno,
};

use crate::{MESSAGE_BYTES_MAX, Problem, compression::decompress, mbox::LOOKAHEAD_BYTES};

/// Reason for not reading a symbolic link.
pub(crate) const SYMLINK: &str =
    "symbolic links are not followed; import the target itself, or replace the link with a copy";

/// Maximum length of a line of metadata. Real ones have a few hundred bytes.
const LINE_BYTES_MAX: u64 = 1 << 20;

/// Resolves the path that the administrator specified. A link in it must belong to root or to the
/// owner of its target: a user could replace `~/Maildir` by a link to another user's.
pub(crate) fn resolve_root(path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    for level in std::path::absolute(path)?.components() {
        let next = resolved.join(level);
        let owner = next.symlink_metadata()?.uid();
        resolved = fs::canonicalize(&next)?;
        if owner != 0 && owner != resolved.metadata()?.uid() {
            return Err(io::Error::other(format!(
                "{} is a user's symbolic link to {}, which has another owner; if that is \
                 intended, import the target itself",
                next.display(),
                resolved.display()
            )));
        }
    }
    Ok(resolved)
}

/// Opens a regular file for reading. No level of the path may be a symbolic link: the owner could
/// replace a directory after it was listed. A FIFO does not block.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let opened =
        match rustix::fs::openat2(CWD, path, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS) {
            // Kernels before 5.6 and some containers lack the call; only the last level is checked then.
            Err(Errno::NOSYS | Errno::PERM) => rustix::fs::open(path, flags, Mode::empty()),
            opened => opened,
        };
    let file = match opened {
        Err(Errno::LOOP) => return Err(io::Error::other(SYMLINK)),
        opened => File::from(opened?),
    };
    match file.metadata()?.is_file() {
        true => Ok(file),
        false => Err(io::Error::other("not a regular file")),
    }
}

/// Reads a whole file that is no larger than a message may be.
pub(crate) fn read(file: &File) -> io::Result<Vec<u8>> {
    let mut content = Vec::with_capacity(checked_len(file)?);
    file.take(MESSAGE_BYTES_MAX as u64).read_to_end(&mut content)?;
    Ok(content)
}

/// Reads enough of a possibly compressed file to recognise mail.
pub(crate) fn read_start(path: &Path) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    decompress(open(path)?)?.take(LOOKAHEAD_BYTES as u64).read_to_end(&mut start)?;
    Ok(start)
}

fn checked_len(file: &File) -> io::Result<usize> {
    match usize::try_from(file.metadata()?.len()) {
        Ok(len) if len <= MESSAGE_BYTES_MAX => Ok(len),
        _ => Err(io::Error::other("the file is larger than 1 GiB")),
    }
}

/// Reads a file of metadata, without a byte order mark; `None` if it does not exist.
pub(crate) fn read_optional(path: &Path) -> Result<Option<Vec<u8>>, Problem> {
    match open(path).and_then(|file| read(&file)) {
        Ok(content) => Ok(Some(match content.strip_prefix(b"\xef\xbb\xbf") {
            Some(rest) => rest.to_vec(),
            None => content,
        })),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Problem::at(path, error)),
    }
}

/// Like [`read_optional`], for text.
pub(crate) fn read_text(path: &Path) -> Result<Option<String>, Problem> {
    Ok(read_optional(path)?.map(|content| String::from_utf8_lossy(&content).into_owned()))
}

/// Like [`read_text`], line by line, for files that have a line for each message.
pub(crate) fn read_lines(
    path: &Path,
) -> Result<Option<impl Iterator<Item = Result<String, Problem>> + use<>>, Problem> {
    let mut reader = match open(path).and_then(|file| checked_len(&file).map(|_| file)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => BufReader::new(file.map_err(|error| Problem::at(path, error))?),
    };
    let path = path.to_owned();
    Ok(Some(std::iter::from_fn(move || {
        let mut line = Vec::new();
        match (&mut reader).take(LINE_BYTES_MAX).read_until(b'\n', &mut line) {
            Ok(0) => None,
            Ok(len) if len as u64 == LINE_BYTES_MAX => {
                let reason = "a line is longer than 1 MiB; correct or remove the file";
                Some(Err(Problem::at(&path, reason)))
            }
            Ok(_) => {
                let line = String::from_utf8_lossy(&line);
                let line = line.trim_start_matches('\u{feff}');
                Some(Ok(line.trim_end_matches(['\r', '\n']).to_owned()))
            }
            Err(error) => Some(Err(Problem::at(&path, error))),
        }
    })))
}

/// Lists a directory, ascending by name; empty if it does not exist.
pub(crate) fn list(directory: &Path) -> Result<Vec<(OsString, FileType)>, Problem> {
    let mut listed = Vec::new();
    visit(directory, |name, kind| {
        listed.push((name, kind));
        Ok(())
    })?;
    listed.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    Ok(listed)
}

/// Calls `each` with the entries of a directory, if it exists, in no particular order.
pub(crate) fn visit(
    directory: &Path,
    mut each: impl FnMut(OsString, FileType) -> Result<(), Problem>,
) -> Result<(), Problem> {
    if directory.is_symlink() {
        return Err(Problem::at(directory, SYMLINK));
    }
    let failed = |error| Problem::at(directory, error);
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(failed)?,
    };
    for entry in entries {
        let entry = entry.map_err(failed)?;
        match entry.file_type() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            kind => each(entry.file_name(), kind.map_err(failed)?)?,
        }
    }
    Ok(())
}

/// Decodes one level of a folder's name. Dovecot, Thunderbird's IMAP cache and Courier before
/// version 5 use modified UTF-7 (RFC 3501 §5.1.3); anything else is taken as it is.
pub(crate) fn decode_level(level: &[u8]) -> Vec<u8> {
    utf7::decode(level).map_or_else(|| level.to_vec(), String::into_bytes)
}

/// Shortens a file name that would not fit into the usual limit of 255 bytes with a suffix. The
/// digest keeps different names apart.
pub(crate) fn shorten(name: String) -> String {
    const LEN_MAX: usize = 240;
    if name.len() <= LEN_MAX {
        return name;
    }
    let digest = blake3::hash(name.as_bytes()).to_hex();
    let kept = &name[..name.floor_char_boundary(LEN_MAX - 17)];
    format!("{kept}-{}", &digest[..16])
}

/// Creates a file that only its owner can access. Fails if the name exists, even as a symbolic
/// link.
pub(crate) fn create(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600).open(path)
}

/// Creates a directory and its parents, accessible only to their owner.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}
