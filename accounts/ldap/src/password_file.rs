//! The service account's password.

use std::path::{Path, PathBuf};

use mailrook_net::{load_secret, read_secret};
use zeroize::Zeroizing;

/// File with a password, which may be replaced while the server runs.
pub(crate) struct PasswordFile(PathBuf);

impl PasswordFile {
    /// Reads the file, and fails unless it holds a password. With an empty one, a bind might
    /// succeed without the account's rights (RFC 4513 §5.1.2).
    pub fn open(path: &Path) -> Result<PasswordFile, String> {
        load_secret(path).map(Zeroizing::new).map_err(|why| {
            let path = path.display();
            format!("ldap.bind_password_file cannot be used: {path}: {why}")
        })?;
        Ok(PasswordFile(path.to_owned()))
    }

    /// Reads the file again, because binds with an outdated password can lock the account. While
    /// the file is missing or half written, returns the previous password.
    pub async fn current(&self) -> Zeroizing<String> {
        let path = self.0.clone();
        let _ = tokio::task::spawn_blocking(move || load_secret(&path).map(Zeroizing::new)).await;
        Zeroizing::new(read_secret(&self.0).expect("`open` has loaded the file"))
    }
}
