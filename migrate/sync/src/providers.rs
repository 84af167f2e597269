//! Folders of Exchange that hold no mail, and mail that Gmail hides.

use std::collections::HashSet;

use mailrook_imap_client::{FetchItems, ListEntry};

use crate::{
    SyncError, SyncItem, SyncReport,
    error::Fault,
    exceptions::is_within,
    placeholders::is_placeholder,
    plan::{Plan, folder_item, readable},
    remote::{Access, Remote, imap},
    uid_ranges::{below, span, take_first},
};

/// Top-level folders of Exchange that usually hold other items than mail.
const EXCHANGE_NON_MAIL: [&str; 5] = ["Calendar", "Contacts", "Files", "Journal", "Tasks"];

/// Number of the newest items in which a routine pass looks for mail.
const SAMPLE: u64 = 20;

/// Number of headers that are fetched at once: a few megabytes.
const HEADERS_WINDOW: u64 = 500;

/// Values of Gmail's folder size limit
/// (<https://developers.google.com/gmail/api/reference/rest/v1/ImapSettings>).
const GMAIL_SIZE_LIMITS: [u32; 4] = [1_000, 2_000, 5_000, 10_000];

/// Extent of the search for mail in [`EXCHANGE_NON_MAIL`], which can have thousands of items.
#[derive(Default)]
pub(crate) struct MailSearch {
    /// Folders that need no search, because earlier passes have copied them.
    pub copied: HashSet<Vec<u8>>,
    /// True to look only at the newest items.
    pub is_sampled: bool,
}

/// Returns the folders of Exchange that must be skipped, and reports them.
pub(crate) async fn folders_without_mail(
    remote: &mut Remote,
    entries: &[ListEntry],
    report: &mut SyncReport,
) -> Result<Vec<Vec<u8>>, SyncError> {
    let mut names = Vec::new();
    for entry in entries {
        let name = readable(&entry.name);
        if EXCHANGE_NON_MAIL.iter().any(|top| is_within(&name, top, entry.delimiter))
            && !remote.mail_search.copied.contains(&entry.name)
        {
            names.push(&entry.name[..]);
        }
    }
    let statuses = remote.statuses(&names).await?;
    let mut skipped = Vec::new();
    for (at, status) in statuses.into_iter().enumerate() {
        let name = names[at];
        let found = match status.and_then(|status| status.messages) {
            Some(0) => Ok(false),
            _ => has_mail(remote, name).await,
        };
        match found {
            Ok(true) => continue,
            Ok(false) => report.note(folder_item(name), "skipped while it holds no mail"),
            Err(fault) => report.fail(folder_item(name), fault.into_reason()?),
        }
        skipped.push(name.to_vec());
    }
    remote.close().await?;
    Ok(skipped)
}

/// True if Exchange serves any item of the folder as something other than its placeholder.
async fn has_mail(remote: &mut Remote, name: &[u8]) -> Result<bool, Fault> {
    let mut uids = remote.open(name, Access::Read).await?.uids;
    if remote.mail_search.is_sampled
        && let Some(first) = uids.nth(uids.len().saturating_sub(SAMPLE))
    {
        uids = uids.difference(&below(first));
    }
    let items = FetchItems { header: true, ..FetchItems::UID };
    while let Some(window) = take_first(&mut uids, HEADERS_WINDOW) {
        let range = span(&window);
        let fetched = imap!(remote, client => client.fetch_all(&range, items))?;
        if fetched.iter().any(|item| !item.header.as_deref().is_some_and(is_placeholder)) {
            return Ok(true);
        }
        if (fetched.len() as u64) < window.len() {
            return Err(Fault::Item("the old server omits some of its items".to_owned()));
        }
    }
    Ok(false)
}

/// Reports the settings of a Gmail user that hide mail from IMAP.
pub(crate) async fn check_gmail_settings(
    remote: &mut Remote,
    plan: &Plan,
    report: &mut SyncReport,
) -> Result<(), SyncError> {
    let Some(all_mail) = plan.folders.iter().find(|folder| folder.is_all_mail) else {
        let reason = "Gmail hides All Mail, and with it the archived messages; enable \"Show in IMAP\" for it";
        report.fail(SyncItem::FolderList, reason);
        return Ok(());
    };
    // No label has more messages than All Mail.
    let statuses = remote.statuses(&[&all_mail.source[..]]).await?;
    if let Some(count) = statuses[0].and_then(|status| status.messages)
        && GMAIL_SIZE_LIMITS.contains(&count)
    {
        let reason = format!(
            "Gmail shows exactly {count} messages, so a folder size limit probably hides the rest; \
             turn it off in the user's IMAP settings"
        );
        report.fail(SyncItem::FolderList, reason);
    }
    Ok(())
}
