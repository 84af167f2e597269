//! Request with which the help desk restores an account's deleted mail.

use mailrook_admin_api::{AdminReply, DeletedFolder, DeletedMailReport, DeletedMailSelection};
use mailrook_kept_mail::{KeptMail, KeptMailServices, RestoreCounts, Selection};
use mailrook_namespaces::NamespaceCache;
use mailrook_types::{MailboxName, MessageId, Timestamp};

use super::{
    request_handler::{AdminResult, RequestHandler},
    restore::mailbox_name,
};

impl RequestHandler {
    pub(super) async fn restore_deleted(
        &self,
        DeletedMailSelection { address, mailbox, since, until }: DeletedMailSelection,
        dry_run: bool,
        cursor: Option<u64>,
    ) -> AdminResult {
        let folder = mailbox.as_deref().map(mailbox_name).transpose()?;
        let selection = Selection { messages: None, folder, with_subfolders: true, since, until };
        let (owner, namespaces) = (self.known_account(&address).await?, NamespaceCache::default());
        let services = KeptMailServices {
            directory: &*self.directory,
            mailstore: &*self.mailstore,
            tables: &*self.tables,
            namespaces: &namespaces,
        };
        let kept = KeptMail::open(services, &owner, Timestamp::now()).await?;
        let page = kept.restore(&selection, cursor.map(MessageId), dry_run).await?;
        let deleted_mail = Box::new(DeletedMailReport {
            user: owner.address.clone(),
            keep_days: kept.period.as_secs() / 86_400,
            folders: page.items.into_iter().map(folder_report).collect(),
            next: page.next.map(|message| message.0),
        });
        Ok(AdminReply::DeletedMail { deleted_mail })
    }
}

fn folder_report((name, counts): (MailboxName, RestoreCounts)) -> DeletedFolder {
    let RestoreCounts { restored, present, diverted, over_quota, failed, failure } = counts;
    DeletedFolder { name: name.into(), restored, present, diverted, over_quota, failed, failure }
}
