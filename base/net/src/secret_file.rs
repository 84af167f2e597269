//! Secrets in files, which may be replaced while the server runs.
//!
//! The process remembers the last valid content of each file. Clients call [`load_secret`] when
//! they are set up and [`read_secret`] at each use; the server loads all files again periodically.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use mailrook_types::ProcessLocal;
use parking_lot::RwLock;
use zeroize::Zeroizing;

use crate::decode_text;

/// Maximum size of a file; guards against a wrong path.
const FILE_BYTES_MAX: usize = 4_096;

static SECRETS: ProcessLocal<RwLock<BTreeMap<PathBuf, Zeroizing<String>>>> =
    ProcessLocal::new(RwLock::default);

/// Returns the last valid secret of a file. Touches the disk, and can fail, only if the file has
/// never been loaded.
pub fn read_secret(path: &Path) -> io::Result<String> {
    let known = SECRETS.read().get(path).map(|it| it.as_str().to_owned());
    known.map_or_else(|| load_secret(path), Ok)
}

/// Reads and remembers the single line of a file. On failure, the previous secret stays in use.
pub fn load_secret(path: &Path) -> io::Result<String> {
    let invalid = |why: &str| {
        let text = format!("the file {why}; expected a single line containing only the secret");
        io::Error::new(io::ErrorKind::InvalidData, text)
    };
    let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES_MAX + 1));
    let mut file = File::open(path)?.take(FILE_BYTES_MAX as u64 + 1);
    file.read_to_end(&mut bytes)?;
    let text = Zeroizing::new(decode_text(&bytes, None).map_err(|_| invalid("is not UTF-8"))?);
    let secret = text.trim_end_matches(['\r', '\n']);
    if secret.trim().is_empty() {
        return Err(invalid("is empty"));
    }
    if bytes.len() > FILE_BYTES_MAX || secret.contains(['\r', '\n']) {
        return Err(invalid("has other content"));
    }
    let kept = Zeroizing::new(secret.to_owned());
    SECRETS.write().insert(path.to_owned(), kept);
    Ok(secret.to_owned())
}

/// Returns the files that have been loaded.
pub fn loaded_secret_files() -> Vec<PathBuf> {
    SECRETS.read().keys().cloned().collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn line_ends_and_a_byte_order_mark_are_not_part_of_the_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in [" p w ", " p w \n", " p w \r\n\r\n", "\u{feff} p w \r\n"] {
            fs::write(file.path(), text).unwrap();
            assert_eq!(load_secret(file.path()).unwrap(), " p w ");
        }
    }

    #[test]
    fn invalid_file_is_refused_and_keeps_the_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(read_secret(file.path()).is_err());
        fs::write(file.path(), "old").unwrap();
        assert_eq!(read_secret(file.path()).unwrap(), "old");
        for (bytes, cause) in [
            (&b""[..], "is empty"),
            (b"\xef\xbb\xbf\r\n", "is empty"),
            (b"one\ntwo\n", "other content"),
            (&[b'x'; FILE_BYTES_MAX + 1], "other content"),
            (b"gr\xfcn", "not UTF-8"),
        ] {
            fs::write(file.path(), bytes).unwrap();
            let error = load_secret(file.path()).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
            assert_eq!(read_secret(file.path()).unwrap(), "old");
        }
    }
}
