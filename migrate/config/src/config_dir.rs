//! Access to the files of a configuration directory, and the settings found in them.

use std::path::{Path, PathBuf};

/// Maximum size of a file: enough for a table of a million aliases.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Files that Postfix keeps next to its directory. A new server has its own, which must not be
/// mistaken for those of a copied configuration.
const SIBLING_FILES: [&str; 2] = ["aliases", "mailname"];

/// Configuration directory, which may be a copy from another machine.
pub(crate) struct ConfigDir {
    dir: PathBuf,
    /// Standard path of the directory, such as `/etc/postfix`, which its files use to refer to
    /// each other.
    original: &'static str,
}

/// Setting or table entry.
#[derive(Clone, Debug)]
pub(crate) struct Setting {
    pub(crate) name: String,
    pub(crate) value: String,
    /// File and line, as in `/etc/postfix/main.cf:12`.
    pub(crate) location: String,
}

impl ConfigDir {
    pub(crate) fn new(dir: &Path, original: &'static str) -> ConfigDir {
        ConfigDir { dir: std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned()), original }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.dir
    }

    /// Resolves a path from the configuration. Relative paths, and paths under the standard
    /// location, resolve into this directory.
    pub(crate) fn locate(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        let mut siblings = SIBLING_FILES.into_iter();
        if let Some(name) = siblings.find(|name| path == Path::new("/etc").join(name)) {
            return self.dir.with_file_name(name);
        }
        self.dir.join(path.strip_prefix(self.original).unwrap_or(path))
    }
}

/// Reads a text file.
pub(crate) fn read_text(path: &Path) -> Result<String, String> {
    let failed = |why: &dyn std::fmt::Display| format!("cannot read {}: {why}", path.display());
    // Opening a FIFO would block.
    if !path.metadata().map_err(|error| failed(&error))?.is_file() {
        return Err(failed(&"not a regular file"));
    }
    mailrook_net::read_text_file(path, FILE_BYTES_MAX).map_err(|error| failed(&error))
}

impl Setting {
    /// Items of a list that is separated by commas or white space.
    pub(crate) fn items(&self) -> impl Iterator<Item = &str> {
        let items = self.value.split(|c: char| c == ',' || c.is_whitespace());
        items.filter(|item| !item.is_empty())
    }
}
