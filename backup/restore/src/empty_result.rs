//! Diagnosis of a restore that found nothing missing, usually because of the wrong options.

use mailrook_admin_api::counted;
use mailrook_backup::exact_time;
use mailrook_store_api::meta::AccountRecord;
use mailrook_types::{Address, Timestamp};

use super::{
    account::AccountRestore,
    account_report::AccountReport,
    error::{RestoreError, failed},
    repository::RepositorySource,
    selection::Selection,
};

impl AccountRestore<'_> {
    /// Fails if the archived log has deletions of mail that is still missing, and names the latest.
    /// Searches backwards from snapshot to snapshot, up to the first gap.
    pub(super) fn check_no_deletions(
        &self,
        record: &AccountRecord,
        destination: &Address,
    ) -> Result<(), RestoreError> {
        let selection =
            Selection { deleted_since: Some(Timestamp(i64::MIN)), ..self.selection.clone() };
        let mut period: Option<RepositorySource> = None;
        loop {
            let source = period.as_ref().unwrap_or(self.backup()?);
            let search = AccountRestore {
                source: Some(source),
                selection: &selection,
                dry_run: true,
                ..*self
            };
            let deleted = match search.run(record, Some(destination)) {
                // An older period may be damaged, or encrypted for another key.
                Err(RestoreError::Damaged(_) | RestoreError::Failed(_)) if period.is_some() => {
                    return Ok(());
                }
                result => result?,
            };
            if let (count @ 1.., Some((first, last))) = (deleted.missing(), deleted.deletions) {
                return Err(failed(format!(
                    "nothing was restored, because the latest recovery point includes the \
                     deletion of {}, up to {}. To undo the deletion, add --deleted-since {}",
                    counted(count as u64, "message", "messages"),
                    last.rfc3339(),
                    exact_time(first.0)
                )));
            }
            match source.period_before()? {
                Some((_, older)) if deleted.losses.is_empty() => period = Some(older),
                _ => return Ok(()),
            }
        }
    }

    /// Fails if no message in the backup matched the selection.
    pub(super) fn check_selected(
        &self,
        record: &AccountRecord,
        report: &AccountReport,
    ) -> Result<(), RestoreError> {
        if report.selected > 0 {
            return Ok(());
        }
        let backup = self.backup()?;
        let (address, time) = (&record.address, backup.target_time_text());
        Err(failed(match (self.selection.deleted_since, backup.late_start()) {
            (_, Some(start)) => format!(
                "nothing was restored: {time}, {address} had deleted no matching message since \
                 this backup's start at {}. If you have an older backup, select it with --from",
                start.rfc3339()
            ),
            (Some(since), None) => format!(
                "nothing was restored: {time}, {address} had deleted no matching message since \
                 {}. Try an earlier --deleted-since",
                since.rfc3339()
            ),
            (None, None) => format!(
                "nothing was restored: {address} had no matching message {time}. Try another \
                 --at, or --deleted-since"
            ),
        }))
    }
}
