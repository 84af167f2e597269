//! Restore of a folder inside a server, on behalf of the admin API.
//!
//! This is `mailrook restore account --mailbox` without its output. Like that command, it writes
//! through the server's admin socket, and creates no files.

use std::cmp::Reverse;

use mailrook_admin_api::{AdminClient, FolderRestoreReport, RecoveryPoint, RestoredFolder};
use mailrook_admin_host::{AdminError, FolderRestoreHost, FolderRestoreTask, RestoreMonitor};
use mailrook_backup::{BackupCatalog, BackupReader, BackupTarget, Identity, find_site};
use mailrook_backup_service::{cache_dir, configured_access};
use mailrook_config::Config;
use mailrook_store_api::meta::{AccountRecord, meta_query};
use mailrook_types::Timestamp;

use super::{
    account::AccountRestore,
    account_report::MailboxResult,
    admin_connection::AdminConnection,
    error::{RestoreError, failed},
    live_directory::is_same_account,
    repository::RepositorySource,
    selection::Selection,
};

/// Restores folders from a server's configured backup repository.
pub struct FolderRestorer {
    repository: String,
    /// Repository of this site, which may be one of several in `repository`.
    own: Option<String>,
    config: Config,
}

impl FolderRestorer {
    /// Creates the restorer; returns `None` if no backup repository is configured. `own` is the
    /// repository of the server's last snapshot.
    pub fn new(config: &Config, own: Option<String>) -> Option<FolderRestorer> {
        Some(FolderRestorer { repository: config.backup.to.clone()?, own, config: config.clone() })
    }

    /// Finds the site whose backups cover a time.
    fn target(&self, at_ms: i64) -> Result<BackupTarget, RestoreError> {
        let access = configured_access(&self.config.backup).map_err(failed)?;
        let location =
            mailrook_backup_service::target(&self.repository, &access).map_err(failed)?;
        Ok(find_site(&location, || self.own.clone(), |of| of.recovery_point_ms() <= at_ms)?)
    }

    fn open(&self, task: &FolderRestoreTask) -> Result<RepositorySource, RestoreError> {
        let identity = Identity::parse(task.key.reveal()).map_err(failed)?;
        let target = self.target(task.at.0)?;
        let reader = BackupReader::open_with_copies(&target, &identity, &cache_dir(&self.config));
        RepositorySource::read_by(reader?, Some(task.at))
    }

    fn restore(
        &self,
        task: &FolderRestoreTask,
        monitor: &RestoreMonitor,
    ) -> Result<FolderRestoreReport, RestoreError> {
        let source = self.open(task)?;
        let server = &AdminConnection::new(AdminClient::new(&self.config.admin.socket));
        AccountRestore::with(&source, server, monitor, |defaults, losses| {
            let restore = AccountRestore {
                selection: &Selection {
                    folder: task.folder.as_ref().map(ToString::to_string),
                    ..Selection::default()
                },
                into_folder: task.into_folder.as_ref(),
                dry_run: task.dry_run,
                monitor: Some(monitor),
                ..defaults
            };
            let record = find_record(&restore, task)?;
            let report = restore.run(&record, Some(&task.account.user))?;
            let losses = losses.into_map().into_values().flatten();
            let mut warnings = source.damage_warnings();
            warnings.extend(source.shortfall());
            warnings.extend(report.share_notes);
            warnings.extend(report.skipped);
            Ok(FolderRestoreReport {
                folders: report.mailboxes.into_iter().map(folder).collect(),
                warnings,
                losses: losses.chain(report.losses).collect(),
                omitted: 0,
            })
        })
    }
}

impl FolderRestoreHost for FolderRestorer {
    fn node(&self) -> String {
        self.config.cluster.name.to_string()
    }

    fn snapshots(&self) -> Result<Vec<RecoveryPoint>, AdminError> {
        let target = self.target(i64::MAX).map_err(admin_refusal)?;
        let listed = BackupCatalog::open(&target).and_then(|catalog| catalog.snapshots());
        let snapshots = listed.map_err(admin_refusal)?;
        let mut points = Vec::from_iter(snapshots.iter().map(|snapshot| RecoveryPoint {
            id: snapshot.id.to_string(),
            at: Timestamp(snapshot.recovery_point_ms()),
        }));
        points.sort_by_key(|point| Reverse(point.at));
        Ok(points)
    }

    fn run(
        &self,
        task: FolderRestoreTask,
        monitor: &RestoreMonitor,
    ) -> Result<FolderRestoreReport, AdminError> {
        (self.restore(&task, monitor)).map_err(admin_refusal)
    }
}

fn admin_refusal(error: impl std::fmt::Display) -> AdminError {
    AdminError::Refused(error.to_string())
}

/// Finds the live account in the backup, even if it was renamed or restored since.
fn find_record(
    restore: &AccountRestore<'_>,
    task: &FolderRestoreTask,
) -> Result<Box<AccountRecord>, RestoreError> {
    let (directory, address) = (restore.directory, &task.account.user);
    if let Some(record) = directory.read(meta_query::account_by_id(task.account_id))?
        && is_same_account(&task.account, &record)
    {
        return Ok(record);
    }
    let time = restore.backup()?.target_time_text();
    let Some(record) = directory.account(address)? else {
        return Err(failed(format!(
            "the backup has no account {address} {time}: choose another time"
        )));
    };
    // Fails if the address had another owner then.
    restore.live.locate(&record, restore.server)?;
    Ok(record)
}

fn folder(result: MailboxResult) -> RestoredFolder {
    RestoredFolder {
        name: result.name,
        messages: result.had as u64,
        moved: result.moved as u64,
        restored: (result.missing - result.lost) as u64,
    }
}
