//! Local settings and warnings of the commands that read a backup.

use mailrook_admin_cli::Context;
use mailrook_backup::{BackupReader, BackupTarget, Identity};
use mailrook_types::Timestamp;

use crate::{error::RestoreError, repository::RepositorySource};

fn reader_beside_server(
    target: &BackupTarget,
    identity: &Identity,
    context: &Context,
) -> Result<BackupReader, RestoreError> {
    let reader = match context.config() {
        Ok(config) => {
            let copies = mailrook_backup_service::cache_dir(&config);
            BackupReader::open_with_copies(target, identity, &copies)
        }
        Err(_) => BackupReader::open(target, identity),
    };
    Ok(reader?)
}

impl RepositorySource {
    /// Opens the backup using the local server's index cache, if there is a local
    /// server.
    pub fn open_beside_server(
        target: &BackupTarget,
        identity: &Identity,
        until: Option<Timestamp>,
        context: &Context,
    ) -> Result<RepositorySource, RestoreError> {
        RepositorySource::read_by(reader_beside_server(target, identity, context)?, until)
    }

    /// Like [`RepositorySource::open_beside_server`], for a history that was abandoned at `end`.
    pub fn open_history(
        target: &BackupTarget,
        identity: &Identity,
        end: Timestamp,
        context: &Context,
    ) -> Result<RepositorySource, RestoreError> {
        RepositorySource::read_history(reader_beside_server(target, identity, context)?, end)
    }

    /// Warns about the damaged files encountered, even if they caused no loss.
    pub fn warn_of_damage(&self, context: &Context) {
        for warning in self.damage_warnings() {
            context.output.warn(&warning);
        }
    }

    /// Warns if the backup may be incomplete up to the target time, or if one group's log ends long
    /// before another's.
    pub(super) fn warn_if_short(&self, context: &Context) {
        if let Some(warning) = self.shortfall() {
            context.output.warn(&warning);
        }
    }

    /// Applies the configured backup rate limit to reads.
    pub(super) fn limit_rate(&self, context: &Context) {
        if let Ok(config) = context.config() {
            self.set_rate_limit(config.backup.rate_max.0);
        }
    }
}
