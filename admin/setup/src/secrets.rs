//! Secrets and other files that settings name. They come from a prompt or from `--secret-file`,
//! never from the command line itself.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use mailrook_admin_cli::CliError;
use zeroize::Zeroizing;

use crate::{PlannedConfiguration, Setup, questions};

/// Maximum size of a file; a bundle of all public CAs has a quarter of this.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Endings of the keys whose files have one line, which can be typed.
const ONE_LINE_KEYS: [&str; 4] =
    ["password_file", "secret_file", "secret_key_file", "eab_key_file"];

/// A file to create.
pub struct Secret {
    pub path: PathBuf,
    pub content: Zeroizing<Vec<u8>>,
}

/// Value of `--secret-file`.
#[derive(Clone, Debug)]
pub struct SecretSource {
    /// Name or path of the file to create.
    name: PathBuf,
    file: PathBuf,
}

impl SecretSource {
    /// Parses `NAME=FILE`.
    pub fn parse(text: &str) -> Result<SecretSource, String> {
        let parts = text.split_once('=').filter(|(name, _)| !name.is_empty());
        let (name, file) = parts.ok_or("expected NAME=FILE, such as ldap-password=/root/secret")?;
        Ok(SecretSource { name: name.into(), file: file.into() })
    }

    /// The error omits the path, in case the secret itself was given instead.
    fn read(&self) -> Result<Zeroizing<Vec<u8>>, CliError> {
        let mut content = Zeroizing::new(Vec::new());
        let file = File::open(&self.file);
        let why = match file.and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut content)) {
            Ok(bytes) if (1..FILE_BYTES_MAX).contains(&(bytes as u64)) => return Ok(content),
            Ok(_) => "it is empty or too large".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(CliError::Usage(format!("cannot use the file for {}: {why}", self.name.display())))
    }
}

impl Setup<'_> {
    /// Plans the file that `key` names, unless it exists. Returns false if it will be missing.
    pub(crate) fn plan_secret(
        &self,
        planned: &mut PlannedConfiguration,
        key: &str,
        path: &Path,
        may_ask: bool,
    ) -> Result<bool, CliError> {
        if path.exists() || planned.secrets.iter().any(|secret| secret.path == path) {
            return Ok(true);
        }
        let source = self.arguments.secret_file.iter().find(|source| path.ends_with(&source.name));
        let can_type = may_ask && ONE_LINE_KEYS.iter().any(|end| key.ends_with(end));
        let content = match source {
            Some(source) => source.read()?,
            None if !can_type => return Ok(false),
            None if self.arguments.dry_run => Zeroizing::default(),
            None => match questions::hidden(&format!("Secret for {} ({key}): ", path.display()))? {
                typed if typed.is_empty() => return Ok(false),
                typed => Zeroizing::new(typed.as_bytes().to_vec()),
            },
        };
        planned.secrets.push(Secret { path: path.to_owned(), content });
        Ok(true)
    }

    /// Plans a file without which the server would not work.
    pub(crate) fn require_secret(
        &self,
        planned: &mut PlannedConfiguration,
        key: &str,
        path: &Path,
    ) -> Result<(), CliError> {
        if self.plan_secret(planned, key, path, self.can_ask)? {
            return Ok(());
        }
        Err(CliError::Refused(format!(
            "{key} needs {}; create that file, or pass --secret-file {}=FILE",
            path.display(),
            path.file_name().unwrap_or_default().display()
        )))
    }
}
