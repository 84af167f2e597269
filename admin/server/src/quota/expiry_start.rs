//! Time since which a mailbox has been an account's Trash or Junk.
//!
//! Shards do not store it, so the sweep records when it first sees another mailbox in the role.
//! That is never earlier than the change, whichever protocol or version made it.

use std::time::Duration;

use mailrook_store_api::{
    SharedTables,
    meta::AccountRecord,
    shard::MailboxInfo,
    shared_state::{Codec, Table},
    table_ids::EXPIRY_STARTS,
};
use mailrook_types::{AccountId, MailboxId, SpecialUse, Timestamp};
use serde::{Deserialize, Serialize};

use super::usage::{ShardTask, run_on_shards};
use crate::request_handler::{AdminError, RequestHandler};

const STARTS: Table<ExpiryStarts> = Table::new(EXPIRY_STARTS, Codec::JSON);

/// Lifetime of a record, so that the records of removed accounts expire.
const RECORD_LIFETIME: Duration = Duration::from_secs(180 * 86_400);
/// Age at which a record is written again.
const RECORD_RENEWAL: Duration = Duration::from_secs(30 * 86_400);

/// Holders in an account without a record: the default mailboxes, numbered by name after INBOX.
const DEFAULTS: [Holder; 2] = [
    Holder {
        special_use: SpecialUse::Junk,
        mailbox: Some(MailboxId(4)),
        since: Timestamp(0),
    },
    Holder {
        special_use: SpecialUse::Trash,
        mailbox: Some(MailboxId(6)),
        since: Timestamp(0),
    },
];

/// Trash and Junk of one account.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ExpiryStarts {
    holders: [Holder; 2],
    written: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Holder {
    special_use: SpecialUse,
    mailbox: Option<MailboxId>,
    since: Timestamp,
}

impl RequestHandler {
    /// Keeps the records current while no mail expires, since a mailbox may lose its special use and
    /// regain it before expiry is enabled. Other checks report a shard that does not answer.
    pub(super) async fn observe_special_uses(
        &self,
        records: &[AccountRecord],
        now: Timestamp,
        timeout: Duration,
    ) {
        let mut tasks: Vec<ShardTask<'_, ()>> = Vec::new();
        for record in records {
            if record.home.is_here() {
                tasks.push((
                    record.shard,
                    Box::pin(self.observe_trash_and_junk(record.id, now)),
                ));
            }
        }
        run_on_shards(tasks, timeout).await;
    }

    async fn observe_trash_and_junk(
        &self,
        account: AccountId,
        now: Timestamp,
    ) -> Result<(), AdminError> {
        if let Some(list) = self.mailstore.mailboxes(account).await? {
            ExpiryStarts::observe(&*self.tables, account, &list.mailboxes, now).await?;
        }
        Ok(())
    }
}

impl ExpiryStarts {
    /// Reads the account's record, and brings it up to date with its mailboxes.
    pub(super) async fn observe(
        tables: &dyn SharedTables,
        account: AccountId,
        mailboxes: &[MailboxInfo],
        now: Timestamp,
    ) -> Result<ExpiryStarts, AdminError> {
        let key = account.0.to_be_bytes();
        let before = STARTS.get(tables, &key).await?.unwrap_or(ExpiryStarts {
            holders: DEFAULTS,
            written: now,
        });
        let mut starts = ExpiryStarts {
            written: now,
            ..before
        };
        for holder in &mut starts.holders {
            let current = mailboxes
                .iter()
                .find(|of| of.special_use == Some(holder.special_use));
            let current = current.map(|mailbox| mailbox.status.id);
            // A time in the future was recorded by a wrong clock.
            if holder.mailbox != current || holder.since > now {
                (holder.mailbox, holder.since) = (current, now);
            }
        }
        if starts.holders != before.holders || now.distance(before.written) > RECORD_RENEWAL {
            let expires = Some(now.saturating_add(RECORD_LIFETIME));
            STARTS.put(&key, &starts, expires).apply(tables).await?;
        }
        Ok(starts)
    }

    /// True if the mailbox got its special use before `cutoff`.
    pub(super) fn is_before(&self, mailbox: MailboxId, cutoff: Timestamp) -> bool {
        self.holders
            .iter()
            .any(|of| of.mailbox == Some(mailbox) && of.since < cutoff)
    }
}
