//! Export to a Maildir or to mbox files.

use std::{collections::VecDeque, io};

use mailrook_admin_cli::CliError;
use mailrook_migrate_formats::{self as formats, AccountData, Export, Message};
use mailrook_migrate_mailbox::{AccountMail, Folder, FolderList, MailError, StoredUidl, Uidl};
use mailrook_store_api::shard::KEPT_MAILBOX_ID;
use mailrook_types::{Address, SpecialUse, Uid, UidSet};

use super::{
    pages::{Pages, message_problem},
    selection::Selection,
    shares::exported_acl,
};
use crate::{
    location::Files,
    report::{Report, fatal},
};

/// Exports the folders of `account`: all their messages, or those of `selection`.
pub(super) async fn export(
    mail: &AccountMail,
    address: &Address,
    account: &FolderList,
    selection: Option<&Selection>,
    data: AccountData,
    to: &Files,
    report: &mut Report,
) -> Result<(), CliError> {
    let failed = |error: io::Error| {
        CliError::Refused(format!("cannot write {}: {error}", to.path.display()))
    };
    let mut export = Export::create(to.format, &to.path).map_err(failed)?;
    export.accounts.owner = Some(address.clone());
    export.data = data;
    for folder in &account.folders {
        let only = selection.and_then(|selection| selection.get(&folder.name));
        let result = export_folder(mail, folder, only, &mut export, report).await;
        report.isolate(&folder.name, result).map_err(|error| fatal(address, error))?;
    }
    export.finish(account.subscriptions.clone()).map_err(failed)
}

async fn export_folder(
    mail: &AccountMail,
    folder: &Folder,
    only: Option<&UidSet>,
    export: &mut Export,
    report: &mut Report,
) -> Result<(), MailError> {
    let failed = |error: io::Error| MailError::Refused(format!("cannot write the folder: {error}"));
    let metadata = formats::Folder {
        // Exported mail is no longer scheduled.
        special_use: (folder.special_use).filter(|of| *of != SpecialUse::Scheduled),
        uid_validity: Some(folder.uid_validity),
        uid_next: Some(folder.uid_next),
        acl: match folder.id == KEPT_MAILBOX_ID {
            true => Vec::new(),
            false => exported_acl(mail, folder, &mut export.accounts).await?,
        },
    };
    let mut writer = export.add_folder(&folder.name, &metadata).map_err(failed)?;
    report.folder(&folder.name);
    let (mut pages, mut uidls) = (Pages::new(mail, folder).await?, Uidls::default());
    if let Some(only) = only {
        pages.restrict_to(only);
    }
    while let Some(page) = pages.next().await? {
        for stored in page {
            let entry = stored.entry;
            if let Some(damage) = stored.damage {
                report.fail_message(&folder.name, message_problem(folder, entry.uid, &damage));
                continue;
            }
            let mut message = Message {
                uid: Some(entry.uid),
                flags: entry.flags.system,
                keywords: entry.flags.keywords.into_iter().map(String::from).collect(),
                date: Some(entry.internal_date),
                content: stored.content,
                ..Message::default()
            };
            // Another server would derive other UIDLs, so the derived ones are written too.
            if folder.name.is_inbox() {
                let stored = uidls.find(mail, folder, entry.uid).await?;
                message.pop3_order = stored.as_ref().and_then(|stored| stored.order.checked_add(1));
                let derived = || Uidl::derived(folder.uid_validity, entry.uid);
                message.uidl = Some(stored.map_or_else(derived, |stored| stored.uidl).to_string());
            }
            writer.write(&message).map_err(failed)?;
            report.folder(&folder.name).copied += 1;
        }
    }
    writer.finish().map_err(failed)
}

/// Cursor over the stored UIDLs.
#[derive(Default)]
struct Uidls {
    page: VecDeque<StoredUidl>,
    last: Option<Uid>,
    is_at_end: bool,
}

impl Uidls {
    /// Returns a message's stored UIDL. Must be called in ascending UID order.
    async fn find(
        &mut self,
        mail: &AccountMail,
        inbox: &Folder,
        uid: Uid,
    ) -> Result<Option<StoredUidl>, MailError> {
        while !self.is_at_end && self.last < Some(uid) {
            self.page = mail.uidls(inbox, self.last).await?.into();
            self.last = self.page.back().map(|stored| stored.uid);
            self.is_at_end = self.page.is_empty();
        }
        while self.page.pop_front_if(|stored| stored.uid < uid).is_some() {}
        Ok(self.page.pop_front_if(|stored| stored.uid == uid))
    }
}
