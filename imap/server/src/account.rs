//! The account that a session is logged in to, and the operations on it.

use mailrook_auth::FrontEndLogin;
use mailrook_store_api::{
    AppendRequest, Mailstore, MessageLocation, OperationTracker, Readback, StoreError,
    meta::AccountRecord,
    shard::{
        AccountOperation, AccountOperationCall, AccountOperationReply, AppendResult,
        StoreFlagsResult,
    },
};
use mailrook_types::{AccountId, Domain, MailboxId, ModSeq, Timestamp};
use tokio::time::Instant;

use crate::{
    command::{copy::UnfinishedMove, replace::UnfinishedReplacement},
    command_result::CommandError,
    notify::Notifications,
};

/// Account that the session is logged in to.
pub(crate) struct LoggedInAccount {
    pub(crate) id: AccountId,
    domain: Domain,
    /// Login of a front end that may still name its client.
    pub(crate) front_end_login: Option<Box<FrontEndLogin>>,
    /// Operation sequence for this session's writes. Opened lazily, because most sessions never
    /// modify anything.
    operation_sequence: Option<OperationTracker>,
    /// Cross-account MOVE whose source messages have not been removed yet.
    pub(crate) unfinished_move: Option<Box<UnfinishedMove>>,
    /// REPLACE whose old message has not been removed yet.
    pub(crate) unfinished_replacement: Option<Box<UnfinishedReplacement>>,
    /// State of NOTIFY; `None` until the client uses it (RFC 5465).
    pub(crate) notifications: Option<Box<Notifications>>,
    /// Account, mailbox and MODSEQ of the last change by which this session added messages.
    last_own_append: Option<(AccountId, MailboxId, ModSeq)>,
    /// True if this session has made a change since changes were last sent to the client.
    has_changes: bool,
    /// Start time and internal date of an append with an unknown outcome. A retry must use the same
    /// date to be deduplicated.
    unconfirmed_append_date: Option<(Instant, Timestamp)>,
}

impl LoggedInAccount {
    pub(crate) fn new(record: &AccountRecord) -> LoggedInAccount {
        LoggedInAccount {
            id: record.id,
            domain: record.address.domain.clone(),
            front_end_login: None,
            operation_sequence: None,
            unfinished_move: None,
            unfinished_replacement: None,
            notifications: None,
            last_own_append: None,
            has_changes: false,
            unconfirmed_append_date: None,
        }
    }

    /// Domain of the account's address.
    pub(crate) fn domain(&self) -> &Domain {
        &self.domain
    }

    /// Default internal date for appended messages.
    pub(crate) fn append_date(&mut self) -> Timestamp {
        let is_fresh = |(since, _): &(Instant, Timestamp)| {
            since.elapsed() < OperationTracker::RESUME_WITHIN_MAX
        };
        let known = self.unconfirmed_append_date.filter(is_fresh);
        let (since, date) = known.unwrap_or_else(|| (Instant::now(), Timestamp::now()));
        self.unconfirmed_append_date = Some((since, date));
        date
    }

    /// Executes an operation on the account, exactly once.
    pub(crate) async fn apply_operation(
        &mut self,
        store: &dyn Mailstore,
        change: AccountOperation,
    ) -> Result<AccountOperationReply, CommandError> {
        self.has_changes = true;
        let sequence =
            LoggedInAccount::open_operation_sequence(&mut self.operation_sequence, store).await?;
        let Some(notifications) = &mut self.notifications else {
            return Ok(store.execute_operation(sequence, self.id, change).await??);
        };
        let reply = store.execute_operation(sequence, self.id, change.clone()).await??;
        if let AccountOperationReply::Copied(copied) = &reply {
            self.last_own_append = Some((self.id, copied.mailbox, copied.modseq));
        }
        if let Some(watched) = notifications.watched() {
            watched.note_own(&change, &reply);
        }
        Ok(reply)
    }

    /// Executes an operation on this or another account, exactly once.
    pub(crate) async fn apply_operation_to(
        &mut self,
        store: &dyn Mailstore,
        owner: AccountId,
        change: AccountOperation,
    ) -> Result<AccountOperationReply, CommandError> {
        if owner == self.id {
            return self.apply_operation(store, change).await;
        }
        self.has_changes = true;
        let sequence =
            LoggedInAccount::open_operation_sequence(&mut self.operation_sequence, store).await?;
        Ok(store.execute_operation(sequence, owner, change).await??)
    }

    /// Like [`LoggedInAccount::apply_operation_to`], for an operation whose result is needed.
    pub(crate) async fn call<T>(
        &mut self,
        store: &dyn Mailstore,
        owner: AccountId,
        call: AccountOperationCall<T>,
    ) -> Result<T, CommandError> {
        let reply = self.apply_operation_to(store, owner, call.request).await?;
        Ok(call.decoder.decode(reply).map_err(StoreError::from)?)
    }

    /// Changes flags in this or another account, exactly once.
    pub(crate) async fn store_flags(
        &mut self,
        store: &dyn Mailstore,
        owner: AccountId,
        call: AccountOperationCall<StoreFlagsResult>,
        readback: &mut Readback,
    ) -> Result<StoreFlagsResult, CommandError> {
        self.has_changes = true;
        let sequence =
            LoggedInAccount::open_operation_sequence(&mut self.operation_sequence, store).await?;
        let reply = store.execute_with_readback(sequence, owner, call.request, readback).await??;
        Ok(call.decoder.decode(reply).map_err(StoreError::from)?)
    }

    /// Appends messages to a mailbox of this or another account, and removes the `replaced` message
    /// of the same account, if there is one.
    pub(crate) async fn append_to(
        &mut self,
        store: &dyn Mailstore,
        owner: AccountId,
        replaced: Option<MessageLocation>,
        append: AppendRequest,
    ) -> Result<AppendResult, CommandError> {
        self.has_changes = true;
        let sequence =
            LoggedInAccount::open_operation_sequence(&mut self.operation_sequence, store).await?;
        let appended = match replaced {
            Some(replaced) => store.replace(sequence, owner, replaced, append).await,
            None => store.append(sequence, owner, append).await,
        };
        if appended.is_ok() {
            self.unconfirmed_append_date = None;
        }
        let appended = appended??;
        if let Some(notifications) = &mut self.notifications {
            self.last_own_append = Some((owner, appended.mailbox, appended.modseq));
            if let Some(watched) = notifications.watched().filter(|_| owner == self.id) {
                watched.note_arrived(appended.mailbox, appended.uids.len());
            }
        }
        Ok(appended)
    }

    /// True if this session made the append with this MODSEQ.
    pub(crate) fn is_own_append(
        &self,
        owner: AccountId,
        mailbox: MailboxId,
        modseq: ModSeq,
    ) -> bool {
        self.last_own_append == Some((owner, mailbox, modseq))
    }

    /// True if an operation was executed since the last call of [`LoggedInAccount::take_changed`].
    pub(crate) fn has_changed(&self) -> bool {
        self.has_changes
    }

    /// Returns whether an operation was executed since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changes)
    }

    async fn open_operation_sequence<'l>(
        sequence: &'l mut Option<OperationTracker>,
        store: &dyn Mailstore,
    ) -> Result<&'l mut OperationTracker, CommandError> {
        match sequence {
            Some(sequence) => Ok(sequence),
            empty => Ok(empty.insert(store.open_operation_sequence().await?)),
        }
    }
}
