//! Pages of the kept mail that its owner may see. Everything else reads kept mail through them.

use std::collections::{BTreeMap, HashMap};

use mailrook_store_api::{
    MailstoreCalls, ParsedMessageDetail, StoreError,
    shard::{KEPT_MAILBOX_ID, KeptKind, KeptMessage, limits::KEPT_MESSAGES_MAX, retention_call},
};
use mailrook_types::{HeaderAddress, MailboxName, MessageId, Timestamp, Uid, UidSet};

use crate::{KeptMail, Page, Selection};

/// Number of messages that one page examines, which a restore moves in a few seconds.
const EXAMINED_MAX: usize = if cfg!(test) { 4 } else { 5_000 };

/// Number of messages per query.
const READ_MAX: u64 = if cfg!(test) { 3 } else { KEPT_MESSAGES_MAX as u64 };

/// Kept message in its owner's list.
#[derive(Clone, Debug)]
pub struct ListedMessage {
    /// ID that the message had.
    pub id: MessageId,
    /// Folder that it returns to.
    pub folder: MailboxName,
    /// INTERNALDATE.
    pub received: Timestamp,
    /// Time of its deletion.
    pub deleted: Timestamp,
    /// Authors.
    pub from: Vec<HeaderAddress>,
    /// Subject, not yet decoded.
    pub subject: Option<Box<[u8]>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

impl KeptMail<'_> {
    /// Counts the messages of one page by folder.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn count(
        &self,
        cursor: Option<MessageId>,
    ) -> Result<Page<BTreeMap<MailboxName, u64>>, StoreError> {
        let page = self.page(&Selection::default(), cursor, Order::OldestFirst, usize::MAX).await?;
        let mut items = BTreeMap::new();
        for (folder, _) in page.items {
            *items.entry(folder).or_default() += 1;
        }
        Ok(Page { items, next: page.next })
    }

    /// Lists at most `limit` messages, the last deleted first.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn list(
        &self,
        selection: &Selection,
        cursor: Option<MessageId>,
        limit: usize,
    ) -> Result<Page<Vec<ListedMessage>>, StoreError> {
        let page = self.page(selection, cursor, Order::NewestFirst, limit).await?;
        let mut left: UidSet = page.items.iter().map(|(_, kept)| kept.uid).collect();
        let (store, mut headers) = (self.services.mailstore, HashMap::new());
        while !left.is_empty() {
            let details = store.details(self.owner.id, KEPT_MAILBOX_ID, left.clone(), u32::MAX);
            let details = details.await?.unwrap_or_default();
            left = after(&left, details.last().map(|last| last.uid));
            for stored in details {
                // A message with damaged details can still be restored.
                if let Ok(parsed) = ParsedMessageDetail::decode_copy(&stored.prefix, &stored.detail)
                {
                    headers.insert(stored.uid, (parsed.envelope.from, parsed.envelope.subject));
                }
            }
        }
        let items = page.items.into_iter().map(|(folder, kept)| {
            let (from, subject) = headers.remove(&kept.uid).unwrap_or_default();
            let (received, deleted) = (kept.internal_date, kept.deleted);
            ListedMessage { id: kept.message, folder, received, deleted, from, subject }
        });
        Ok(Page { items: items.collect(), next: page.next })
    }

    /// Reads at most `limit` selected messages, each with the folder that it returns to.
    pub(crate) async fn page(
        &self,
        selection: &Selection,
        cursor: Option<MessageId>,
        order: Order,
        limit: usize,
    ) -> Result<Page<Vec<(MailboxName, KeptMessage)>>, StoreError> {
        let (mut items, mut examined) = (Vec::new(), 0);
        let mut left = self.candidates(selection, cursor, order).await?;
        while !left.is_empty() {
            let start = match order {
                Order::OldestFirst => 0,
                Order::NewestFirst => left.len().saturating_sub(READ_MAX),
            };
            let (first, last) = (left.nth(start), left.nth(start + READ_MAX - 1));
            let range = UidSet::from_range(first.unwrap_or(Uid::MIN)..=last.unwrap_or(Uid::MAX));
            let mut read = self.read(left.intersection(&range)).await?;
            left = left.difference(&range);
            if order == Order::NewestFirst {
                read.reverse();
            }
            for kept in read.into_iter().filter(|kept| self.is_visible(kept)) {
                if items.len() == limit || examined == EXAMINED_MAX {
                    return Ok(Page { items, next: Some(kept.message) });
                }
                examined += 1;
                let folder = self.destinations.of(&kept.folder);
                if selection.takes(&folder, kept.deleted) {
                    items.push((folder, kept));
                }
            }
        }
        Ok(Page { items, next: None })
    }

    fn is_visible(&self, kept: &KeptMessage) -> bool {
        kept.kind == KeptKind::Deleted && kept.deleted >= self.cutoff
    }

    /// Returns the UIDs that this page and the later ones examine.
    async fn candidates(
        &self,
        selection: &Selection,
        cursor: Option<MessageId>,
        order: Order,
    ) -> Result<UidSet, StoreError> {
        if self.period.is_zero() {
            return Ok(UidSet::new());
        }
        let uids = match &selection.messages {
            Some(messages) => self.uids_of(messages.clone()).await?,
            None => self.recent_uids().await?,
        };
        let Some(cursor) = cursor else {
            return Ok(uids);
        };
        let found = self.read(self.uids_of(vec![cursor]).await?).await?;
        let range = match (found.iter().find(|kept| self.is_visible(kept)), order) {
            (Some(kept), Order::OldestFirst) => kept.uid..=Uid::MAX,
            (Some(kept), Order::NewestFirst) => Uid::MIN..=kept.uid,
            (None, _) => Uid::MIN..=Uid::MAX,
        };
        Ok(uids.intersection(&UidSet::from_range(range)))
    }

    /// Bisects the kept mail at the cutoff, because a legal hold may have kept millions before it.
    async fn recent_uids(&self) -> Result<UidSet, StoreError> {
        let uids = self.services.mailstore.uids(self.owner.id, KEPT_MAILBOX_ID).await?;
        let uids = uids.unwrap_or_default();
        let (mut low, mut high) = (0, uids.len());
        while low < high {
            let middle = u64::midpoint(low, high);
            let probed = self.read(uids.nth(middle).into_iter().collect()).await?;
            match probed.iter().any(|kept| kept.deleted < self.cutoff) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        Ok(if low == 0 { uids } else { after(&uids, uids.nth(low - 1)) })
    }

    async fn uids_of(&self, messages: Vec<MessageId>) -> Result<UidSet, StoreError> {
        let call = retention_call::uids(self.owner.id, messages);
        Ok(self.services.mailstore.read_account(self.owner.id, call).await?.unwrap_or_default())
    }

    async fn read(&self, mut left: UidSet) -> Result<Vec<KeptMessage>, StoreError> {
        let (store, mut all) = (self.services.mailstore, Vec::new());
        while !left.is_empty() {
            let call = retention_call::messages(self.owner.id, left.clone(), u32::MAX);
            let page = store.read_account(self.owner.id, call).await?.unwrap_or_default();
            left = after(&left, page.last().map(|last| last.uid));
            all.extend(page);
        }
        Ok(all)
    }
}

impl Selection {
    fn takes(&self, folder: &MailboxName, deleted: Timestamp) -> bool {
        let is_within =
            |top: &MailboxName| folder == top || self.with_subfolders && folder.is_below(top);
        self.folder.as_ref().is_none_or(is_within)
            && self.since.is_none_or(|since| deleted >= since)
            && self.until.is_none_or(|until| deleted < until)
    }
}

/// Returns the UIDs that follow the last one of a page; none if the page was empty.
fn after(uids: &UidSet, last: Option<Uid>) -> UidSet {
    uids.difference(&UidSet::from_range(Uid::MIN..=last.unwrap_or(Uid::MAX)))
}
