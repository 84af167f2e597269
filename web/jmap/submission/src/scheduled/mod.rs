//! Delayed messages that wait in the Scheduled mailbox, and are sent only if they stay there.
//!
//! The mailbox and the queue are on different shards, so a table row decides: one compare-and-put
//! releases or cancels the message for all its recipients. A delayed message without a row is sent.

mod filing;
mod notice;

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use mailrook_jmap::Id;
use mailrook_shared_state::{Codec, Swap, Table, table_ids::HELD_SUBMISSIONS};
use mailrook_store_api::{
    MailQueue, Mailstore, SharedTables, StoreError,
    shard::{DeliveryJobAction, EmailRecord},
};
use mailrook_types::{AccountId, MailboxId, MessageId, SpecialUse, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{
    held::{HeldSubmission, HeldSubmissions},
    held_jobs::HeldJobs,
};

/// Rows by account and log id.
const ROWS: Table<ScheduledEmail> = Table::new(HELD_SUBMISSIONS, Codec::VERSIONED);

/// Start and end of the rows' keys. No account id is large enough to collide with them.
const KEY_PREFIX: &[u8; 8] = b"waiting/";
const KEY_END: &[u8; 8] = b"waiting0";

/// Rows that a sweep reads at once, and rows that it checks concurrently.
const PAGE_LEN: u32 = 256;
const IN_FLIGHT_MAX: usize = 16;

/// Delay after which a sweep releases a due message that no runner has claimed, as during a backoff.
const RELEASE_GRACE: Duration = Duration::from_secs(60);

/// Retention of a closed row, for runners that had already claimed one of its jobs.
const CLOSED_RETENTION: Duration = Duration::from_secs(86_400);

/// Scheduled mail of all accounts.
pub struct ScheduledMail<'a> {
    /// Store of the emails.
    pub mailstore: &'a dyn Mailstore,
    /// Tables with the records of delayed messages.
    pub tables: &'a dyn SharedTables,
    /// Queue in which the messages wait.
    pub queue: &'a dyn MailQueue,
}

/// Link between a delayed submission and its email.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ScheduledEmail {
    account: AccountId,
    submission: Id,
    log_id: String,
    message: MessageId,
    /// Size of the email. A shard that is rebuilt from a damaged backup reassigns the ids.
    size: u32,
    mailbox: MailboxId,
    send_at: Timestamp,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum State {
    /// The email has not been seen in the mailbox yet, so its absence cancels nothing.
    Arriving,
    Waiting,
    /// The row is deleted once the email is in Sent.
    Released,
    /// The email must still become a draft.
    Canceled,
    /// The jobs must still be deleted.
    Drafted,
    Closed,
}

impl ScheduledMail<'_> {
    /// Decides if a delayed message that is due is sent. If not, its jobs are held until the next
    /// sweep deletes them.
    ///
    /// # Errors
    /// The store cannot tell. The caller defers the message.
    pub fn release<'a>(
        &'a self,
        account: AccountId,
        log_id: &'a str,
    ) -> BoxFuture<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            let key = row_key(account, log_id);
            let Some(row) = ROWS.get(self.tables, &key).await? else {
                return Ok(true);
            };
            let Some(row) = self.decide(row, true).await? else {
                return Ok(true);
            };
            if row.state != State::Released {
                let jobs = HeldJobs::find(self.queue, account, log_id).await?;
                jobs.change(DeliveryJobAction::Hold).await?;
                return Ok(false);
            }
            if let Err(error) = self.complete_release(&row).await {
                tracing::debug!(%error, "cannot move a scheduled message to Sent: will retry");
            }
            Ok(true)
        })
    }

    /// True if the account has canceled this delayed message. The record ends a day after its date.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn is_canceled(&self, account: AccountId, log_id: &str) -> Result<bool, StoreError> {
        let all = self.submissions(account).list().await?;
        Ok(all.values().any(|held| held.is_canceled && held.log_id == log_id))
    }

    /// Cancels the messages that have left their mailbox, and completes interrupted releases.
    ///
    /// # Errors
    /// Returns the last failure. The other messages are still checked.
    pub fn sweep(&self, now: Timestamp) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async move {
            let (mut unread_end, mut result) = (Some(KEY_END.to_vec()), Ok(()));
            while let Some(end) = unread_end {
                let page = ROWS.scan_descending(self.tables, KEY_PREFIX.to_vec()..end, PAGE_LEN);
                let (page, rest) = page.await?;
                unread_end = rest;
                for rows in page.rows.chunks(IN_FLIGHT_MAX) {
                    let mut checks = Vec::new();
                    for (_, row) in rows {
                        checks.push(self.check(row.clone(), now));
                    }
                    for checked in join_all(checks).await {
                        result = checked.and(result);
                    }
                }
            }
            result
        })
    }

    /// Returns the row for a new submission, if it is delayed and `patch` adds its email to the
    /// Scheduled mailbox.
    pub(crate) async fn plan(
        &self,
        account: AccountId,
        (submission, email): (&Id, &Id),
        patch: &Map<String, Value>,
    ) -> Result<Option<ScheduledEmail>, StoreError> {
        let mailboxes = self.mailboxes(account).await?;
        let mailbox = filing::with_use(&mailboxes, SpecialUse::Scheduled);
        let mailbox = mailbox.filter(|mailbox| adds_to(patch, *mailbox));
        let (Some(mailbox), Some(message)) = (mailbox, MessageId::parse(email.as_str())) else {
            return Ok(None);
        };
        let held = self.submissions(account).get(submission).await?;
        let emails = self.mailstore.emails(account, vec![message], false).await?;
        let email = emails.unwrap_or_default().pop();
        Ok(held.zip(email).map(|(held, email)| ScheduledEmail {
            account,
            submission: submission.clone(),
            log_id: held.log_id,
            message,
            size: email.size,
            mailbox,
            send_at: held.send_at,
            state: State::Arriving,
        }))
    }

    /// Stores planned rows that do not exist, and notes the arrival of their emails.
    pub(crate) async fn track(&self, rows: &[ScheduledEmail]) -> Result<(), StoreError> {
        for row in rows {
            let put = ROWS.compare_and_put(&row.key(), None, row, None);
            let stored = match put.apply(self.tables).await? {
                Swap::Written => Some(row.clone()),
                Swap::Conflict(found) => ROWS.decode(found.as_deref())?,
            };
            if let Some(stored) = stored {
                // A message that is due may have been sent before it had a row.
                self.decide(stored, row.send_at <= Timestamp::now()).await?;
            }
        }
        Ok(())
    }

    async fn check(&self, row: ScheduledEmail, now: Timestamp) -> Result<(), StoreError> {
        let is_due = row.send_at.saturating_add(RELEASE_GRACE) <= now;
        // A runner changes the state before it sends, so these jobs were deleted or lost.
        let is_lost = is_due && row.state == State::Waiting && {
            let jobs = HeldJobs::find(self.queue, row.account, &row.log_id).await?;
            jobs.by_shard.is_empty()
        };
        let decided = match is_lost {
            true => self.advance(&row, State::Canceled).await?,
            false => self.decide(row, is_due).await?,
        };
        let Some(row) = decided else {
            return Ok(());
        };
        match row.state {
            State::Released => self.complete_release(&row).await,
            State::Canceled | State::Drafted => self.complete_cancellation(row).await,
            State::Arriving | State::Waiting | State::Closed => Ok(()),
        }
    }

    /// Brings a row up to date with its email. Returns `None` if another node has completed its
    /// release. The loop ends, because a state never returns.
    async fn decide(
        &self,
        mut row: ScheduledEmail,
        is_due: bool,
    ) -> Result<Option<ScheduledEmail>, StoreError> {
        while row.is_undecided() {
            let held = self.submissions(row.account).get(&row.submission).await?;
            let email = self.email(&row).await?;
            let is_there = email.is_some_and(|email| filing::is_in(&email, row.mailbox));
            let has_left = !is_there && row.state == State::Waiting;
            let state = if has_left || held.is_some_and(|held| held.is_canceled) {
                State::Canceled
            } else if is_due {
                State::Released
            } else if is_there && row.state == State::Arriving {
                State::Waiting
            } else {
                break;
            };
            match self.advance(&row, state).await? {
                Some(current) => row = current,
                None => return Ok(None),
            }
        }
        Ok(Some(row))
    }

    /// Changes the state, unless another node has done so. Returns the current row.
    async fn advance(
        &self,
        row: &ScheduledEmail,
        state: State,
    ) -> Result<Option<ScheduledEmail>, StoreError> {
        let next = ScheduledEmail { state, ..row.clone() };
        let is_closed = state == State::Closed;
        let expires = is_closed.then(|| Timestamp::now().saturating_add(CLOSED_RETENTION));
        let put = ROWS.compare_and_put(&row.key(), Some(ROWS.encode(row)), &next, expires);
        match put.apply(self.tables).await? {
            Swap::Written => Ok(Some(next)),
            Swap::Conflict(found) => ROWS.decode(found.as_deref()),
        }
    }

    async fn complete_release(&self, row: &ScheduledEmail) -> Result<(), StoreError> {
        // The move would cancel any other submission of the same email.
        let prefix = row_key(row.account, "");
        let others = ROWS.scan(self.tables, &prefix, PAGE_LEN).await?.rows;
        let is_needed =
            others.iter().any(|(_, other)| other.message == row.message && other.is_undecided());
        if !is_needed {
            self.file_as_sent(row).await?;
        }
        let delete = ROWS.delete(&row.key());
        delete.apply(self.tables).await
    }

    /// The jobs are deleted last, because they may have the only copy of the message.
    async fn complete_cancellation(&self, mut row: ScheduledEmail) -> Result<(), StoreError> {
        let submissions = self.submissions(row.account);
        let held = submissions.get(&row.submission).await?;
        let jobs = HeldJobs::find(self.queue, row.account, &row.log_id).await?;
        let is_explicit = held.as_ref().is_some_and(|held| held.is_canceled);
        let envelope = held.as_ref().and_then(HeldSubmission::envelope);
        if row.state == State::Canceled {
            // An expunged email needs its draft, whatever else was submitted.
            if self.email(&row).await?.is_none() || !self.is_submitted_again(&row).await? {
                self.leave_draft(&row, &jobs, envelope.as_ref(), is_explicit).await?;
            }
            self.advance(&row, State::Drafted).await?;
            row.state = State::Drafted;
        }
        if !is_explicit && !self.mailboxes(row.account).await?.is_empty() {
            self.notify(&row, &jobs, envelope.as_ref()).await?;
        }
        if let Some(held) = held {
            submissions.mark_canceled(&row.submission, held).await?;
        }
        jobs.change(DeliveryJobAction::Delete).await?;
        self.advance(&row, State::Closed).await.map(drop)
    }

    async fn is_submitted_again(&self, row: &ScheduledEmail) -> Result<bool, StoreError> {
        let mut others = self.submissions(row.account).list().await?;
        others.remove(&row.submission);
        let email = row.message.to_string();
        Ok(others.values().any(|held| !held.is_canceled && held.to_object()["emailId"] == email))
    }

    async fn email(&self, row: &ScheduledEmail) -> Result<Option<EmailRecord>, StoreError> {
        let emails = self.mailstore.emails(row.account, vec![row.message], false);
        let email = emails.await?.unwrap_or_default().pop();
        Ok(email.filter(|email| email.size == row.size))
    }

    fn submissions(&self, account: AccountId) -> HeldSubmissions<'_> {
        HeldSubmissions { tables: self.tables, queue: self.queue, account }
    }
}

impl ScheduledEmail {
    fn is_undecided(&self) -> bool {
        matches!(self.state, State::Arriving | State::Waiting)
    }

    fn key(&self) -> Vec<u8> {
        row_key(self.account, &self.log_id)
    }
}

fn row_key(account: AccountId, log_id: &str) -> Vec<u8> {
    [&KEY_PREFIX[..], &account.0.to_be_bytes(), log_id.as_bytes()].concat()
}

/// True if a patch of an email (RFC 8620 §5.3) puts it into the mailbox.
fn adds_to(patch: &Map<String, Value>, mailbox: MailboxId) -> bool {
    let member = match patch.get("mailboxIds") {
        Some(all) => all.get(mailbox.to_string()),
        None => patch.get(&format!("mailboxIds/{mailbox}")),
    };
    member == Some(&Value::Bool(true))
}
