//! Time since which a mailbox has been an account's Trash or Junk, or has ceased to be.
//!
//! Shards do not store it, so the sweep records when it first sees a [`SpecialUseChange`], or another
//! mailbox in the role. That is never earlier than the change.

use std::time::Duration;

use mailrook_limits::special_use::SpecialUseChange;
use mailrook_shared_state::{Codec, Table, table_ids::EXPIRY_STARTS};
use mailrook_store_api::{SharedTables, StoreError, shard::MailboxInfo};
use mailrook_types::{AccountId, MailboxId, SpecialUse, Timestamp};
use serde::{Deserialize, Serialize};

const STARTS: Table<ExpiryStarts> = Table::new(EXPIRY_STARTS, Codec::JSON);

/// Age at which a record is written again.
const RECORD_RENEWAL: Duration = Duration::from_secs(30 * 86_400);

/// Holders in an account without a record: the default mailboxes, numbered by name after INBOX.
const DEFAULTS: [Holder; 2] = [
    Holder { special_use: SpecialUse::Junk, mailbox: Some(MailboxId(4)), since: Timestamp(0) },
    Holder { special_use: SpecialUse::Trash, mailbox: Some(MailboxId(6)), since: Timestamp(0) },
];

/// Trash and Junk of one account.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ExpiryStarts {
    holders: [Holder; 2],
    /// Mailboxes that were Trash or Junk, and the times at which that ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    former: Vec<(MailboxId, Timestamp)>,
    written: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Holder {
    special_use: SpecialUse,
    mailbox: Option<MailboxId>,
    since: Timestamp,
}

impl ExpiryStarts {
    /// Reads the account's record, and brings it up to date with its mailboxes.
    pub(crate) async fn observe(
        tables: &dyn SharedTables,
        account: AccountId,
        mailboxes: &[MailboxInfo],
        now: Timestamp,
    ) -> Result<ExpiryStarts, StoreError> {
        let key = account.0.to_be_bytes();
        let before = STARTS.get(tables, &key).await?.unwrap_or(ExpiryStarts {
            holders: DEFAULTS,
            former: Vec::new(),
            written: now,
        });
        let mut starts = ExpiryStarts { written: now, ..before.clone() };
        let mut marked = Vec::new();
        for holder in &mut starts.holders {
            let current = mailboxes.iter().find(|of| of.special_use == Some(holder.special_use));
            let current = current.map(|mailbox| mailbox.status.id);
            if let Some(mailbox) = current {
                let change = SpecialUseChange { account, mailbox };
                if change.is_marked(tables).await? {
                    holder.since = now;
                    marked.push(change);
                }
            }
            if let Some(former) = holder.mailbox.filter(|former| Some(*former) != current) {
                starts.former.retain(|(mailbox, _)| *mailbox != former);
                starts.former.push((former, now));
            }
            // A time in the future was recorded by a wrong clock.
            if holder.mailbox != current || holder.since > now {
                (holder.mailbox, holder.since) = (current, now);
            }
        }
        starts.former.retain_mut(|(former, since)| {
            *since = now.min(*since);
            mailboxes.iter().any(|mailbox| mailbox.status.id == *former)
        });
        let has_changed = starts.holders != before.holders || starts.former != before.former;
        if has_changed || now.distance(before.written) > RECORD_RENEWAL {
            let expires = Some(now.saturating_add(SpecialUseChange::LIFETIME));
            STARTS.put(&key, &starts, expires).apply(tables).await?;
        }
        for change in marked {
            change.unmark(tables).await?;
        }
        Ok(starts)
    }

    /// True unless the mailbox became or ceased to be Trash or Junk since `cutoff`.
    pub(crate) fn is_before(&self, mailbox: MailboxId, cutoff: Timestamp) -> bool {
        self.holders.iter().all(|of| of.mailbox != Some(mailbox) || of.since < cutoff)
            && self.former.iter().all(|(former, since)| *former != mailbox || *since < cutoff)
    }
}
