//! Kept mail as an administrator sees it. Mail that only a legal hold preserves is the site role's.

use mailrook_admin_api::{KeptMessageInfo, KeptMessageKind};
use mailrook_limits::retention::RetentionPolicy;
use mailrook_store_api::{
    MailstoreCalls, StoreError,
    meta::AccountRecord,
    shard::{KeptKind, KeptMessage, limits::KEPT_MESSAGES_MAX, retention_call},
};
use mailrook_types::{Timestamp, Uid, UidSet};

use crate::request_handler::RequestHandler;

impl RequestHandler {
    /// Reads the first kept messages among `uids`. Returns those that the caller may see, and the last
    /// UID that was read; `None` at the end.
    pub(super) async fn kept_page(
        &self,
        has_site_role: bool,
        record: &AccountRecord,
        uids: UidSet,
    ) -> Result<Option<(Vec<KeptMessage>, Uid)>, StoreError> {
        let call = retention_call::messages(record.id, uids, KEPT_MESSAGES_MAX as u32);
        let mut page = self.mailstore.read_account(record.id, call).await?.unwrap_or_default();
        let Some(last) = page.last().map(|message| message.uid) else {
            return Ok(None);
        };
        if !has_site_role {
            let policy = RetentionPolicy::read(&*self.directory, record).await?;
            let (period, now) = (policy.ages.keep_deleted(), Timestamp::now());
            page.retain(|message| {
                message.kind == KeptKind::Deleted && now.saturating_since(message.deleted) < period
            });
        }
        Ok(Some((page, last)))
    }
}

pub(super) fn kept_info(message: &KeptMessage) -> KeptMessageInfo {
    KeptMessageInfo {
        folder: message.folder.name.to_string(),
        deleted: message.deleted.rfc3339(),
        kind: match message.kind {
            KeptKind::Deleted => KeptMessageKind::Deleted,
            KeptKind::Draft => KeptMessageKind::Draft,
            KeptKind::Removed => KeptMessageKind::Removed,
        },
    }
}
