//! Backups in a setup: the options, the prompts and the key.

use std::{
    fmt::Write as _,
    path::{Path, PathBuf},
    process::Command,
};

use clap::Args;
use mailrook_admin_cli::{CliError, backup_public_key};
use mailrook_config::{BackupConfig, Config};
use mailrook_net::privileges::make_open_folder;

use crate::{
    PlannedConfiguration, Setup,
    answers::InvalidAnswer,
    configuration::{quoted, with_setting},
    missing, questions, temporary_server,
};

/// Stands for the public key until that exists, so that planning creates no file.
pub const PLANNED_KEY: &str = "age1xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx";

/// Options of `mailrook setup` for backups.
#[derive(Debug, Default, Args)]
pub struct BackupOptions {
    /// Back up to this directory or bucket, also in an existing configuration; none skips the
    /// question
    #[arg(long, value_name = "DIR|s3://…", value_parser = parse_repository, conflicts_with = "join")]
    backup: Option<String>,
    /// Public key for backups, or a key file, which is created if it is missing (default:
    /// backup.key beside the configuration)
    #[arg(long, value_name = "KEY|FILE", requires = "backup")]
    backup_key: Option<String>,
    /// URL of the S3 service (default: Amazon's)
    #[arg(long, value_name = "URL", requires = "backup")]
    s3_endpoint: Option<String>,
    /// Region of the bucket (default: us-east-1)
    #[arg(long, value_name = "NAME", requires = "backup")]
    s3_region: Option<String>,
    /// ID of the S3 access key; give its secret with --secret-file s3-secret=FILE
    #[arg(long, value_name = "ID", requires = "backup")]
    s3_access_key: Option<String>,
}

impl BackupOptions {
    /// True if the configuration already has these values, or has no backups yet.
    pub fn fit(&self, config: &Config) -> bool {
        let backup = &config.backup;
        let agrees =
            |given: &Option<String>, set: Option<&String>| given.is_none() || given.as_ref() == set;
        // The key's file may have been moved away since.
        let key = self.backup_key.as_deref().and_then(|given| backup_public_key(given).ok());
        let key = key.filter(|key| key.starts_with("age1"));
        backup.to.is_none()
            || (agrees(&self.backup, backup.to.as_ref())
                && agrees(&self.s3_endpoint, backup.s3_endpoint.as_ref())
                && agrees(&self.s3_region, Some(&backup.s3_region))
                && agrees(&self.s3_access_key, backup.s3_access_key.as_ref())
                && key.is_none_or(|key| backup.recipients.contains(&key)))
    }
}

fn parse_repository(text: &str) -> Result<String, String> {
    match text == "none" || text.starts_with('/') || text.starts_with("s3://") {
        true => Ok(text.to_owned()),
        false => {
            Err("expected an absolute path, such as /mnt/backup, or s3://BUCKET/PREFIX".into())
        }
    }
}

/// Returns the repository, if it is a directory.
pub fn directory(config: &Config) -> Option<&Path> {
    config.backup.to.as_deref().map(Path::new).filter(|to| to.is_absolute())
}

impl Setup<'_> {
    /// Adds `[backup]` to a configuration without backups, if the administrator wants that.
    pub(crate) fn add_backup(
        &self,
        planned: &mut PlannedConfiguration,
        may_offer: bool,
    ) -> Result<(), CliError> {
        const QUESTION: &str = "Backups need another disk, a network share or an S3 bucket; in a \
                                cluster, one that all nodes reach.\nBack up to (a directory, or \
                                s3://BUCKET/PREFIX)?";
        let options = &self.arguments.backups;
        let to = match &options.backup {
            _ if planned.config.backup.to.is_some() => None,
            None if may_offer => questions::offer(QUESTION, parse_repository),
            given => given.clone(),
        };
        let Some(to) = to.filter(|to| to != "none") else { return Ok(()) };
        let mut keys = format!("to = {}\n", quoted(&to));
        if to.starts_with("s3://") {
            keys += &self.plan_bucket(planned)?;
        }
        let file = self.backup_key_file();
        let recipient = match options.backup_key.as_deref() {
            // The configuration refuses a secret key without repeating it.
            Some(key) if key.starts_with("age1") || key.starts_with("AGE-") => key.to_owned(),
            _ if file.exists() => backup_public_key(&file.to_string_lossy())?,
            _ => {
                planned.new_backup_key = Some(file);
                PLANNED_KEY.to_owned()
            }
        };
        keys +=
            &format!("# Public key that encrypts backups.\nrecipients = [{}]\n", quoted(recipient));
        self.amend(planned, "[backup]", |text| with_setting(text, "[backup]", &keys))?;
        planned.new_backup_dir = directory(&planned.config).map(Path::to_owned);
        Ok(())
    }

    /// Returns the `s3_` keys, and plans the secret's file.
    fn plan_bucket(&self, planned: &mut PlannedConfiguration) -> Result<String, CliError> {
        let options = &self.arguments.backups;
        let is_asked = self.can_ask && options.s3_access_key.is_none();
        let one_word = |text: &str| match text.split_whitespace().count() {
            1 => Ok(text.to_owned()),
            _ => Err(InvalidAnswer::new("enter one word")),
        };
        let mut keys = String::new();
        for (key, given, question, default) in [
            ("s3_endpoint", &options.s3_endpoint, "URL of the S3 service", Some("Amazon")),
            ("s3_region", &options.s3_region, "Region", Some(BackupConfig::DEFAULT_S3_REGION)),
            ("s3_access_key", &options.s3_access_key, "ID of the access key", None),
        ] {
            let value = match (given, default) {
                (Some(value), _) => value.clone(),
                _ if is_asked => questions::ask(question, default.map(str::to_owned), one_word)?,
                (None, Some(_)) => continue,
                (None, None) => return Err(missing("--s3-access-key ID")),
            };
            if default != Some(&value) {
                let _ = writeln!(keys, "{key} = {}", quoted(value));
            }
        }
        let file = self.path.with_file_name("s3-secret");
        self.require_secret(planned, "backup.s3_secret_key_file", &file)?;
        Ok(format!("{keys}s3_secret_key_file = {}\n", quoted(file.display())))
    }

    /// Path at which setup keeps or creates the secret key.
    pub(crate) fn backup_key_file(&self) -> PathBuf {
        let given = self.arguments.backups.backup_key.as_ref().map(PathBuf::from);
        given.unwrap_or_else(|| self.path.with_file_name("backup.key"))
    }
}

/// Creates a key file with `mailrook backup key`.
pub fn make_key(program: &Path, file: &Path) -> Result<(), CliError> {
    let failed = |error| CliError::Refused(format!("cannot create {}: {error}", file.display()));
    let file = std::path::absolute(file).map_err(failed)?;
    file.parent().map_or(Ok(()), make_open_folder).map_err(failed)?;
    temporary_server::run(Command::new(program).args(["backup", "key"]).arg(file))
}

/// Tells the administrator to enable backups, or to take away a secret key that is still here.
pub fn instructions(config: &Config, program: &str, key: Option<&Path>) -> String {
    match (&config.backup.to, key) {
        (None, _) => {
            format!("\nBackups are off. To enable them:\n  {program} setup --backup DIR\n")
        }
        (Some(_), Some(key)) => format!(
            "\nThe secret key of the backups is in {}. WITHOUT IT NOTHING CAN BE RESTORED.\nMove it \
             off the server, to two places, such as a password manager and a safe.\n",
            key.display()
        ),
        (Some(_), None) => String::new(),
    }
}
