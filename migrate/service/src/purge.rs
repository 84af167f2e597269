//! Deletion of the retained mail at the end of a migration. It may be the last copy, so a large loss
//! stays in the account unless the administrator has accepted it. `--force` is no such consent.

use mailrook_admin_api::MigrationPreview;
use mailrook_migrate_sync::{RETAINED, RetainedMail, StoredNote, SyncError, SyncItem};

use crate::{
    MigrationService,
    job::{Job, JobError},
    record::Migration,
};

/// Effect that finishing a migration would have on its retained mail.
pub(crate) struct PurgePlan {
    retained: RetainedMail,
    needs_consent: bool,
}

impl PurgePlan {
    pub async fn read(
        service: &MigrationService,
        record: &Migration,
    ) -> Result<PurgePlan, SyncError> {
        let retained = service.engine.count_retained(record.account).await?;
        let exceptions = service.table.exceptions(record.account).await?;
        let needs_consent = retained.needs_consent(record.progress.messages, &exceptions);
        Ok(PurgePlan { retained, needs_consent })
    }

    /// Describes the retained mail for a dry run, if there is any.
    pub fn preview(&self) -> Option<MigrationPreview> {
        let verb = if self.needs_consent { "keep" } else { "delete" };
        let count = messages(self.retained.messages);
        (self.retained.messages > 0).then(|| MigrationPreview {
            folders: self.retained.folders,
            messages: self.retained.messages,
            bytes: self.retained.bytes,
            failures: Vec::new(),
            notes: vec![format!("would {verb} {count} in {RETAINED:?}")],
        })
    }
}

impl Job {
    /// Deletes the retained mail unless that needs consent, and notes the result.
    pub async fn purge(&mut self) -> Result<(), JobError> {
        let (service, record) = (&self.service, &self.record);
        let plan = PurgePlan::read(service, record).await?;
        if !plan.needs_consent {
            service.engine.purge_retained(record.account).await?;
        }
        if plan.retained.messages == 0 {
            return Ok(());
        }
        let kept = service.engine.count_retained(record.account).await?.messages;
        let deleted = messages(plan.retained.messages.saturating_sub(kept));
        let why = match plan.needs_consent {
            true => "; the old server lost much of the account, so this may be the last copy",
            false => "",
        };
        let item = SyncItem::Folder(RETAINED.to_owned()).to_string();
        let mut findings = service.table.findings(record).await?;
        findings.notes.retain(|note| StoredNote::decode(note) != StoredNote::Retained);
        findings.notes.push(format!("{item}: deleted {deleted}, kept {kept}{why}"));
        service.table.put_findings(record, &findings).await?;
        self.save(|record| record.has_findings = true).await
    }
}

fn messages(count: u64) -> String {
    let noun = if count == 1 { "message" } else { "messages" };
    format!("{count} {noun}")
}
