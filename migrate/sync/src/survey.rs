//! The dry run, which only reads the old server.

use mailrook_imap_client::FetchItems;
use mailrook_types::SpecialUse;

use crate::{
    Survey, SurveyedFolder, SyncError, SyncItem, SyncReport,
    error::Fault,
    mirror::NO_MESSAGES,
    pass::{local_flags, message_item},
    plan::{Plan, PlannedFolder, folder_item, readable},
    remote::{Access, Remote, imap},
    rollback::NO_UIDPLUS,
    scripts::NO_MANAGESIEVE,
    uid_ranges::{WINDOW, span, take_first},
};

pub(crate) async fn survey(remote: &mut Remote) -> Result<Survey, SyncError> {
    let mut survey =
        Survey { report: SyncReport::with_exceptions(&remote.exceptions), ..Survey::default() };
    let report = &mut survey.report;
    let plan = Plan::read(remote, report).await?;
    plan.check_reserved_name()?;
    for planned in &plan.folders {
        match survey_folder(remote, &plan, planned, report).await {
            Ok(folder) => {
                report.folders += 1;
                report.messages += folder.messages;
                survey.folders.push(folder);
            }
            Err(fault) => report.fail(folder_item(&planned.source), fault.into_reason()?),
        }
    }
    survey.folders.sort_by(|a, b| a.name.cmp(&b.name));
    if report.messages == 0 && report.is_complete() {
        report.note(SyncItem::FolderList, NO_MESSAGES);
    }
    let client = remote.client().await?;
    if !client.has_capability("UIDPLUS") && !client.has_capability("IMAP4rev2") {
        report.note(SyncItem::FolderList, NO_UIDPLUS);
    }
    match remote.scripts().await {
        Ok(Some(scripts)) => survey.scripts = scripts.texts.into_keys().collect(),
        Ok(None) => report.note(SyncItem::Sieve, NO_MANAGESIEVE),
        Err(fault) => report.fail(SyncItem::Sieve, fault.into_reason()?),
    }
    Ok(survey)
}

async fn survey_folder(
    remote: &mut Remote,
    plan: &Plan,
    planned: &PlannedFolder,
    report: &mut SyncReport,
) -> Result<SurveyedFolder, Fault> {
    let mut folder = SurveyedFolder {
        source: readable(&planned.source),
        name: planned.name.to_string(),
        special_use: planned.special_use.map(SpecialUse::attribute),
        messages: 0,
        bytes: 0,
    };
    let mut uids = remote.open(&planned.source, Access::Read).await?.uids;
    while let Some(window) = take_first(&mut uids, WINDOW) {
        let range = span(&window);
        for message in imap!(remote, client => client.fetch_all(&range, FetchItems::METADATA))? {
            if !planned.is_all_mail || !plan.has_folder(&message) {
                if message.size == Some(0) {
                    let item = message_item(folder.source.clone(), message.uid);
                    report.fail(item, "the message is empty");
                }
                folder.messages += 1;
                folder.bytes = folder.bytes.saturating_add(message.size.unwrap_or(0));
                local_flags(&message.flags.unwrap_or_default(), &planned.source, report);
            }
        }
    }
    Ok(folder)
}
