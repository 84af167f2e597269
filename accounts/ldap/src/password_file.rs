//! The service account's password.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use zeroize::Zeroizing;

/// Maximum size of the password file; guards against a path that names the wrong file.
const FILE_BYTES_MAX: usize = 4_096;

/// File with a password, which may be replaced while the server runs.
pub(crate) struct PasswordFile {
    path: PathBuf,
    last_valid: Mutex<Zeroizing<String>>,
}

impl PasswordFile {
    /// Reads the file, and fails unless it holds a password.
    pub fn open(path: &Path) -> Result<PasswordFile, String> {
        Ok(PasswordFile {
            path: path.to_owned(),
            last_valid: Mutex::new(read(path)?),
        })
    }

    /// Reads the file again. While it is missing or half written, returns the previous password.
    pub async fn current(&self) -> Zeroizing<String> {
        let path = self.path.clone();
        if let Ok(Ok(password)) = tokio::task::spawn_blocking(move || read(&path)).await {
            *self.last_valid.lock() = password;
        }
        self.last_valid.lock().clone()
    }
}

fn read(path: &Path) -> Result<Zeroizing<String>, String> {
    let wrong = |why: &str| {
        let path = path.display();
        format!("ldap.bind_password_file cannot be used: {path}: {why}")
    };
    let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES_MAX + 1));
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|error| wrong(&error.to_string()))?;
    let text = std::str::from_utf8(&bytes).ok();
    let text = text.ok_or_else(|| wrong("the file is not UTF-8; save it as UTF-8"))?;
    let password = text.trim_start_matches('\u{feff}');
    let password = password.trim_end_matches(['\r', '\n']);
    if password.is_empty() {
        // RFC 4513 §5.1.2: the bind might succeed, without the account's rights.
        return Err(wrong("the file is empty; write the password into it"));
    }
    if bytes.len() > FILE_BYTES_MAX || password.contains(['\r', '\n', '\0']) {
        return Err(wrong("expected only the password, on a single line"));
    }
    Ok(Zeroizing::new(password.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_bytes(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        read(file.path()).map(|password| password.as_str().to_owned())
    }

    #[test]
    fn line_ends_and_a_byte_order_mark_are_not_part_of_the_password() {
        for text in [" p w ", " p w \n", " p w \r\n\r\n", "\u{feff} p w \r\n"] {
            assert_eq!(read_bytes(text.as_bytes()).unwrap(), " p w ");
        }
    }

    #[test]
    fn a_file_without_exactly_one_password_is_refused() {
        for (bytes, cause) in [
            (&b""[..], "is empty"),
            (b"\xef\xbb\xbf\r\n", "is empty"),
            (b"one\ntwo\n", "single line"),
            (&[b'x'; FILE_BYTES_MAX + 1], "single line"),
            (b"\xff\xfep\0w\0", "not UTF-8"),
        ] {
            let error = read_bytes(bytes).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
