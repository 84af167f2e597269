//! The service account's password.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;
use zeroize::Zeroizing;

/// Maximum size of the password file; guards against a path that names the wrong file.
const FILE_BYTES_MAX: usize = 4_096;

/// Time for which the file may be unreadable, as it is while it is replaced, before that is an error.
const UNREADABLE_GRACE: Duration = Duration::from_secs(60);

/// File with a password, which may be replaced while the server runs.
pub(crate) struct PasswordFile {
    path: PathBuf,
    last_valid: Mutex<Zeroizing<String>>,
    readability: Mutex<Readability>,
}

enum Readability {
    Readable,
    FailingSince(Instant),
    /// Still failing; the error has been logged.
    Reported,
}

impl PasswordFile {
    /// Reads the file, and fails unless it holds a password.
    pub fn open(path: &Path) -> Result<PasswordFile, String> {
        Ok(PasswordFile {
            path: path.to_owned(),
            last_valid: Mutex::new(read(path)?),
            readability: Mutex::new(Readability::Readable),
        })
    }

    /// Reads the file again. While it is missing or half written, returns the previous password.
    pub async fn current(&self) -> Zeroizing<String> {
        let path = self.path.clone();
        // The task fails only if the runtime is stopping.
        if let Ok(result) = tokio::task::spawn_blocking(move || read(&path)).await
            && let Some(error) = self.record_read(result, Instant::now())
        {
            tracing::error!(
                "{error}; the previous password is in use, but the server cannot restart"
            );
        }
        self.last_valid.lock().clone()
    }

    /// Keeps the password that was read. Returns the error once reads have failed for
    /// [`UNREADABLE_GRACE`], and then not again until a read has succeeded.
    fn record_read(
        &self,
        result: Result<Zeroizing<String>, String>,
        now: Instant,
    ) -> Option<String> {
        let mut readability = self.readability.lock();
        match (result, &*readability) {
            (Ok(password), _) => {
                *self.last_valid.lock() = password;
                *readability = Readability::Readable;
            }
            (Err(_), Readability::Readable) => *readability = Readability::FailingSince(now),
            (Err(error), Readability::FailingSince(since)) if now - *since >= UNREADABLE_GRACE => {
                *readability = Readability::Reported;
                return Some(error);
            }
            (Err(_), Readability::FailingSince(_) | Readability::Reported) => {}
        }
        None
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

    #[tokio::test]
    async fn unreadable_file_keeps_the_password_and_is_reported_once_after_a_minute() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("password");
        std::fs::write(&path, "old").unwrap();
        let file = PasswordFile::open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert_eq!(file.current().await.as_str(), "old");

        let start = Instant::now();
        let report_at =
            |seconds| file.record_read(read(&path), start + Duration::from_secs(seconds));
        assert_eq!(report_at(0), None);
        assert!(report_at(61).unwrap().contains("ldap.bind_password_file"));
        assert_eq!(report_at(200), None);

        std::fs::write(&path, "new").unwrap();
        assert_eq!(report_at(300), None);
        std::fs::remove_file(&path).unwrap();
        assert_eq!(report_at(400), None);
        assert!(report_at(461).is_some());
        assert_eq!(file.current().await.as_str(), "new");
    }
}
