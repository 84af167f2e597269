//! Record of a MOVE between accounts, by which its retry in any session removes the copies that a
//! failed attempt has left.
//!
//! A row is written before the first copy. It names the originals, and the lowest UID that a copy
//! can have. A retry copies everything again, and then removes one earlier, identical message for
//! each of its own copies. Of concurrent attempts, the one with the highest UIDs keeps its copies.
//!
//! A MOVE does not fail for its row: without one, a retry only leaves a duplicate.

use std::{collections::BTreeMap, time::Duration};

use mailrook_shared_state::{Codec, Edit, Table, table_ids::PENDING_MOVES};
use mailrook_store_api::{Mailstore, SharedTables, shard::CopyResult};
use mailrook_types::{AccountId, BlobHash, Flags, MailboxId, SystemFlags, Timestamp, Uid, UidSet};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::across_accounts::{MESSAGES_AT_ONCE, copies_of};
use crate::{
    command_result::{CommandError, MAILBOX_GONE},
    detail_pages::DetailPages,
};

/// Rows by source and destination mailbox.
const ROWS: Table<Row> = Table::new(PENDING_MOVES, Codec::VERSIONED).discarding_undecodable();

/// Lifetime of a row. A client may go offline after a failure, and retry days later.
const ROW_LIFETIME: Duration = Duration::from_secs(7 * 86_400);

/// Time to wait for the row's shard, which covers a failover.
const ROW_TIMEOUT: Duration = Duration::from_secs(2);

/// MOVE that has been recorded as begun.
pub(super) struct PendingMove<'t> {
    tables: Option<&'t dyn SharedTables>,
    key: Vec<u8>,
    to: (AccountId, MailboxId),
    /// Unfinished work of earlier attempts between these mailboxes.
    earlier: Option<Row>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Row {
    originals: UidSet,
    first_copy: Uid,
}

impl<'t> PendingMove<'t> {
    /// Records that `originals` are about to be copied to a mailbox whose next UID is `uid_next`.
    pub(super) async fn begin(
        tables: Option<&'t dyn SharedTables>,
        from: (AccountId, MailboxId),
        originals: &UidSet,
        to: (AccountId, MailboxId),
        uid_next: Uid,
    ) -> PendingMove<'t> {
        let ids = [from, to].map(|(account, mailbox)| [account.0, mailbox.0]);
        let key = ids.as_flattened().iter().flat_map(|id| id.to_be_bytes()).collect();
        let pending = PendingMove { tables, key, to, earlier: None };
        let add = |row: Option<Row>| {
            let row = row.unwrap_or(Row { originals: UidSet::new(), first_copy: uid_next });
            Some(Row { originals: row.originals.union(originals), ..row })
        };
        let earlier = pending.update(add).await;
        PendingMove { earlier, ..pending }
    }

    /// Finds the copies of earlier attempts that `copied` has made redundant. One whose flags
    /// somebody has changed, other than by reading it, is kept.
    pub(super) async fn redundant_copies(
        &self,
        store: &dyn Mailstore,
        copied: &CopyResult,
    ) -> Result<UidSet, CommandError> {
        let mut redundant = UidSet::new();
        let (Some(earlier), Some(first)) = (&self.earlier, copied.to.first()) else {
            return Ok(redundant);
        };
        let repeated = copies_of(copied, &earlier.originals);
        if repeated.is_empty() || copied.mailbox != self.to.1 || first <= earlier.first_copy {
            return Ok(redundant);
        }
        let existing = store.uids(self.to.0, self.to.1).await?.ok_or(MAILBOX_GONE)?;
        let between = UidSet::from_range(earlier.first_copy..=first).difference(&copied.to);
        let mut candidates = self.read(store, existing.intersection(&between)).await?;
        for (content, copies) in self.read(store, repeated).await? {
            let mut alike = candidates.remove(&content).unwrap_or_default();
            for (_, flags) in copies {
                if let Some(at) = alike.iter().position(|(_, other)| *other == flags) {
                    redundant.insert(alike.swap_remove(at).0);
                }
            }
        }
        Ok(redundant)
    }

    /// Records that these originals have been moved.
    pub(super) async fn complete(self, moved: &UidSet) {
        let remove = |row: Option<Row>| {
            let row = row?;
            let originals = row.originals.difference(moved);
            (!originals.is_empty()).then_some(Row { originals, ..row })
        };
        self.update(remove).await;
    }

    /// Replaces the row. Returns the previous one, if there was one and the table has answered.
    async fn update(&self, change: impl Fn(Option<Row>) -> Option<Row>) -> Option<Row> {
        let expires = Some(Timestamp::now().saturating_add(ROW_LIFETIME));
        let edit = move |row: Option<Row>| {
            (change(row.clone()).map_or(Edit::Delete, |new| Edit::Put(new, expires)), row)
        };
        match timeout(ROW_TIMEOUT, ROWS.update(self.tables?, &self.key, edit)).await {
            Ok(Ok(previous)) => previous,
            Ok(Err(_)) | Err(_) => {
                tracing::debug!("cannot record a move between accounts");
                None
            }
        }
    }

    /// Reads messages of the destination: their UIDs and flags, by content and date of receipt.
    async fn read(
        &self,
        store: &dyn Mailstore,
        uids: UidSet,
    ) -> Result<MessagesByContent, CommandError> {
        let (account, mailbox) = self.to;
        let mut found = MessagesByContent::new();
        let mut pages = DetailPages::new(account, mailbox, uids, MESSAGES_AT_ONCE);
        while let Some(details) = pages.next(store).await? {
            let page: UidSet = details.iter().map(|detail| detail.uid).collect();
            let entries = store.index(account, mailbox, page, MESSAGES_AT_ONCE);
            for mut entry in entries.await?.ok_or(MAILBOX_GONE)? {
                if let Ok(at) = details.binary_search_by_key(&entry.uid, |detail| detail.uid) {
                    entry.flags.system |= SystemFlags::SEEN;
                    let content = (details[at].hash, entry.size, entry.internal_date);
                    found.entry(content).or_default().push((entry.uid, entry.flags));
                }
            }
        }
        Ok(found)
    }
}

type MessagesByContent = BTreeMap<(BlobHash, u32, Timestamp), Vec<(Uid, Flags)>>;
