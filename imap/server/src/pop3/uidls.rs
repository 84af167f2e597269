//! UIDLs that messages had on another server. A client that leaves mail on the server downloads
//! everything again if they change, and some rely on their order too.

use mailrook_store_api::{
    Mailstore, StoreError,
    shard::{StoredUidl, limits::UIDLS_PER_PAGE},
};
use mailrook_types::{AccountId, MailboxId, ModSeq, Uid};

/// Stored UIDLs of an INBOX.
#[derive(Debug, Default)]
pub(super) struct StoredUidls {
    /// MODSEQ of the last change to the UIDLs; zero if the account never had a stored UIDL.
    pub(super) mod_seq: ModSeq,
    /// The UIDLs, in ascending UID order.
    all: Vec<StoredUidl>,
}

impl StoredUidls {
    /// Reads all stored UIDLs; `None` if the mailbox does not exist any more.
    pub(super) async fn read(
        store: &dyn Mailstore,
        (account, mailbox): (AccountId, MailboxId),
        mod_seq: ModSeq,
    ) -> Result<Option<StoredUidls>, StoreError> {
        let mut all: Vec<StoredUidl> = Vec::new();
        loop {
            let after = all.last().map(|of| of.uid);
            let Some(page) = store.uidls(account, mailbox, after).await? else {
                return Ok(None);
            };
            let is_last = page.len() < UIDLS_PER_PAGE as usize;
            all.extend(page);
            if is_last {
                return Ok(Some(StoredUidls { mod_seq, all }));
            }
        }
    }

    pub(super) fn get(&self, uid: Uid) -> Option<&StoredUidl> {
        let at = self.all.binary_search_by_key(&uid, |of| of.uid).ok()?;
        self.all.get(at)
    }

    /// Returns the positions of ascending `uids` in the order in which POP3 lists them: those with
    /// a stored UIDL first. Empty if that equals UID order.
    pub(super) fn order(&self, uids: impl Iterator<Item = Uid>) -> Vec<u32> {
        if self.all.is_empty() {
            return Vec::new();
        }
        let rank = |uid| self.get(uid).map_or(u64::MAX, |of| of.order.into());
        let mut ranked: Vec<(u64, u32)> = uids.map(rank).zip(0..).collect();
        if ranked.is_sorted() {
            return Vec::new();
        }
        ranked.sort_unstable();
        ranked.into_iter().map(|(_, at)| at).collect()
    }

    /// Memory used by the UIDLs, in bytes.
    pub(super) fn len_bytes(&self) -> usize {
        let each = |of: &StoredUidl| size_of::<StoredUidl>() + of.uidl.as_str().len();
        self.all.iter().map(each).sum()
    }
}
