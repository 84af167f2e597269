//! Reading an account in bounded pages.

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_limits::retention::complete_purge;
use mailrook_namespaces::{NamespaceCache, NamespaceLayout};
use mailrook_restore_plan::Message;
use mailrook_store_api::{
    BODY_READ_MAX, MailstoreCalls, StoreError,
    meta::PolicySubject,
    shard::{
        ContactsPage, ContactsQuery, KEPT_MAILBOX_ID, MailboxInfo, MessageDetail,
        MessageIndexEntry, MessageOrigin, MigrationFence, StoredUidl, adoption_query,
        limits::CARD_CHANGES_MAX,
    },
};
use mailrook_types::{BatchSize, MailboxId, SystemFlags, Uid, UidSet};

use super::LocalAccount;
use crate::{BATCH_BYTES, BATCH_MESSAGES, Folder, FolderList, MailError, StoredMessage};

/// Number of index entries or origins in a page: a few hundred KB.
const PAGE: u32 = 4_096;

/// Number of messages whose details one request reads.
const COPIES_PAGE: BatchSize = BatchSize::new(1_000);

/// Number of bodies that are read concurrently, so that a page does not take a round trip per
/// message.
const BODIES_AT_ONCE: usize = 32;

impl LocalAccount {
    pub(super) async fn fence(&self) -> Result<Option<MigrationFence>, MailError> {
        let fence = adoption_query::fence(self.id);
        let fence = self.store().read_account(self.id, fence).await?;
        fence.ok_or(MailError::NoSuchAccount)
    }

    pub(super) async fn folders(&self) -> Result<FolderList, MailError> {
        let list = self.store().mailboxes(self.id).await?;
        let list = list.ok_or(MailError::NoSuchAccount)?;
        let subscriptions = Box::pin(self.subscriptions().resolve(&list, None)).await?;
        let folder = |info: MailboxInfo| Folder::new(info.name, info.special_use, &info.status);
        Ok(FolderList { folders: list.mailboxes.into_iter().map(folder).collect(), subscriptions })
    }

    pub(super) async fn contacts(&self, since: u64) -> Result<ContactsPage, MailError> {
        let query = ContactsQuery::Changes { since, limit: CARD_CHANGES_MAX, with_content: true };
        self.store().contacts(self.id, query).await?.ok_or(MailError::NoSuchAccount)
    }

    pub(super) async fn layout(&self) -> Result<Option<NamespaceLayout>, MailError> {
        let (cache, account) = (NamespaceCache::default(), PolicySubject::Account(self.id));
        Ok(cache.layout(&*self.stores.directory, &account).await?)
    }

    pub(super) async fn uids(&self, id: MailboxId) -> Result<UidSet, MailError> {
        let uids = self.store().uids(self.id, id).await?;
        uids.ok_or(MailError::NoSuchFolder)
    }

    pub(super) async fn index(
        &self,
        id: MailboxId,
        uids: UidSet,
    ) -> Result<Vec<MessageIndexEntry>, MailError> {
        let entries = self.store().index(self.id, id, uids, PAGE).await?;
        entries.ok_or(MailError::NoSuchFolder)
    }

    /// Returns a page of messages, and the UID at which the next begins.
    pub(super) async fn copies(
        &self,
        id: MailboxId,
        first: Uid,
    ) -> Result<(Vec<Message>, Option<Uid>), MailError> {
        if id == KEPT_MAILBOX_ID && first == Uid::MIN {
            complete_purge(self.store(), self.id).await?;
        }
        let (uids, limit) = (UidSet::from_range(first..=Uid::MAX), COPIES_PAGE.get_u32());
        // A folder that has just been deleted has no messages.
        let details = self.store().details(self.id, id, uids, limit).await?.unwrap_or_default();
        let uids = details.iter().map(|detail| detail.uid).collect();
        let entries = self.store().index(self.id, id, uids, limit).await?.unwrap_or_default();
        let page = entries.into_iter().filter_map(|entry| {
            let at = details.binary_search_by_key(&entry.uid, |detail| detail.uid).ok()?;
            Some(Message {
                id: entry.message,
                body: details[at].hash,
                date: entry.internal_date,
                is_marked_deleted: entry.flags.system.contains(SystemFlags::DELETED),
            })
        });
        Ok((page.collect(), details.last().and_then(|last| last.uid.next())))
    }

    pub(super) async fn origins(
        &self,
        id: MailboxId,
        origins: &[MessageOrigin],
    ) -> Result<Vec<Option<Uid>>, MailError> {
        let mut all = Vec::with_capacity(origins.len());
        for page in origins.chunks(PAGE as usize) {
            let origins = adoption_query::origins(self.id, id, page.to_vec());
            all.extend(self.query(origins).await?);
        }
        Ok(all)
    }

    pub(super) async fn uidls(
        &self,
        id: MailboxId,
        after: Option<Uid>,
    ) -> Result<Vec<StoredUidl>, MailError> {
        let uidls = self.store().uidls(self.id, id, after).await?;
        uidls.ok_or(MailError::NoSuchFolder)
    }

    pub(super) async fn read(
        &self,
        id: MailboxId,
        uids: UidSet,
    ) -> Result<Vec<StoredMessage>, MailError> {
        // An empty page means the end, so try again if all its messages were expunged meanwhile.
        loop {
            let entries = self.store().index(self.id, id, uids.clone(), BATCH_MESSAGES as u32);
            let mut entries = entries.await?.ok_or(MailError::NoSuchFolder)?;
            if entries.is_empty() {
                return Ok(Vec::new());
            }
            let mut bytes = 0;
            entries.retain(|entry| {
                let is_first = bytes == 0;
                bytes += entry.size as usize;
                is_first || bytes <= BATCH_BYTES
            });
            let page = entries.iter().map(|entry| entry.uid).collect();
            let details = self.store().details(self.id, id, page, BATCH_MESSAGES as u32);
            let mut reads = Vec::with_capacity(entries.len());
            for detail in details.await?.ok_or(MailError::NoSuchFolder)? {
                if let Ok(at) = entries.binary_search_by_key(&detail.uid, |entry| entry.uid) {
                    reads.push(self.read_message(entries[at].clone(), detail));
                }
            }
            if !reads.is_empty() {
                let messages = stream::iter(reads).buffered(BODIES_AT_ONCE);
                return messages.try_collect().await;
            }
        }
    }

    async fn read_message(
        &self,
        entry: MessageIndexEntry,
        detail: MessageDetail,
    ) -> Result<StoredMessage, MailError> {
        let (content, damage) = match self.read_content(detail).await {
            Ok(content) => (content, None),
            Err(error @ (StoreError::Damaged(_) | StoreError::Internal(_))) => {
                (Vec::new(), Some(error.to_string()))
            }
            Err(error) => return Err(error.into()),
        };
        Ok(StoredMessage { entry, content, damage })
    }

    async fn read_content(&self, detail: MessageDetail) -> Result<Vec<u8>, StoreError> {
        let mut content = detail.prefix;
        content.reserve_exact(detail.body_size as usize);
        let mut start = 0;
        while start < detail.body_size {
            let end = detail.body_size.min(start.saturating_add(BODY_READ_MAX));
            let part = self.store().read_body(self.id, detail.hash, start, end).await?;
            if part.len() != (end - start) as usize {
                return Err(StoreError::Damaged("the body is incomplete".to_owned()));
            }
            content.extend_from_slice(&part);
            start = end;
        }
        Ok(content)
    }
}
