//! NOTIFY notifications (RFC 5465) for the selected mailbox and other watched mailboxes, sent
//! during IDLE and between commands.

use std::{collections::BTreeMap, num::NonZeroU32, sync::Arc, time::Duration};

use futures::FutureExt;
use mailrook_imap_proto::{
    command::{
        FetchCommand, FetchItem, NotifyEventSet, NotifySetCommand, SelectedMailboxEvents,
        SequenceBound, SequenceRange, SequenceSet,
    },
    response::{ImapResponseCode, ListAttributes, ListResponse, ResponseStatus, StatusValue},
};
use mailrook_store_api::{AccountWatch, shard::MailboxStatus};
use mailrook_types::{AccountId, MailboxId, ModSeq, UidSet};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    ExpungeReporting, WATCH_RETRY_PAUSE,
    watched_mailboxes::{NameUpdate, StatusUpdate, WatchedMailboxes},
};
use crate::{
    command::{fetch, status::saturating_u32},
    command_result::CommandError,
    session::{ImapSession, SelectedMailbox},
};

/// Delay between NOTIFY checks, per mailbox name. A check reads two or three records per mailbox
/// and one per subscription, taking a few microseconds, so checks use at most 1% of a core. In an
/// account with 100 subscribed mailboxes, changes are reported within 100 ms.
const PAUSE_PER_NAME: Duration = Duration::from_micros(500);

/// Maximum number of updates in one NOTIFY check. More than that indicates a bulk change to the
/// account, for which the client is better served by one LIST with STATUS.
const UPDATES_MAX: usize = 1_000;

/// Notifications that the client has requested.
pub(crate) struct Notifications {
    /// Events requested for the selected mailbox, if any.
    selected: Option<SelectedMailboxEvents>,
    /// New messages of the selected mailbox whose requested items were not sent yet.
    unfetched: UidSet,
    watch_state: Option<WatchState>,
}

/// State of the watched mailboxes.
struct WatchState {
    mailboxes: WatchedMailboxes,
    /// Watch on the account; `None` after its back end has failed.
    watch: Option<AccountWatch>,
    /// True if something may have changed since the last check.
    is_stale: bool,
    /// Earliest time at which the watched mailboxes are checked again.
    next_look: Instant,
}

impl Notifications {
    /// Returns the state after NOTIFY NONE.
    pub(crate) fn none() -> Notifications {
        Notifications { selected: None, unfetched: UidSet::new(), watch_state: None }
    }

    /// The client's known state of the watched mailboxes, which is updated with the client's own
    /// changes.
    pub(crate) fn watched(&mut self) -> Option<&mut WatchedMailboxes> {
        self.watch_state.as_mut().map(|others| &mut others.mailboxes)
    }

    /// Adds new messages of the selected mailbox.
    pub(super) fn add_new_messages(&mut self, uids: &UidSet) {
        let wants = |selected: &SelectedMailboxEvents| !selected.fetch.is_empty();
        if self.selected.as_ref().is_some_and(wants) {
            self.unfetched = self.unfetched.union(uids);
        }
    }

    /// Discards the pending new messages when the selected mailbox changes or is closed.
    pub(crate) fn clear_new_messages(&mut self) {
        self.unfetched = UidSet::new();
    }

    /// True if changes of flags in the selected mailbox are requested.
    pub(super) fn wants_flags(&self) -> bool {
        let selected = self.selected.as_ref();
        selected.is_some_and(|selected| selected.events.has_any(NotifyEventSet::FLAG_CHANGE))
    }

    fn wants_selected(&self) -> bool {
        let selected = self.selected.as_ref();
        selected.is_some_and(|selected| !selected.events.is_empty())
    }

    /// Returns whether expunges are reported between commands.
    fn expunge_reporting(&self) -> ExpungeReporting {
        match &self.selected {
            Some(selected) if !selected.delayed => ExpungeReporting::Immediate,
            _ => ExpungeReporting::Deferred,
        }
    }
}

impl WatchState {
    fn is_due(&mut self) -> bool {
        if let Some(watch) = &mut self.watch
            && let Some(changed) = watch.wait_for_change().now_or_never()
        {
            self.is_stale = true;
            if changed.is_err() {
                self.watch = None;
            }
        }
        (self.is_stale || self.watch.is_none()) && Instant::now() >= self.next_look
    }

    /// Waits until the watched mailboxes are due to be checked. Cancel-safe.
    async fn changed(&mut self) {
        if !self.is_stale {
            match &mut self.watch {
                Some(watch) => {
                    if watch.wait_for_change().await.is_err() {
                        self.watch = None;
                    }
                }
                None => sleep(WATCH_RETRY_PAUSE).await,
            }
            self.is_stale = true;
        }
        sleep_until(self.next_look).await;
    }
}

impl ImapSession {
    /// True if the client wants other sessions' changes in the selected mailbox, which is the
    /// default without NOTIFY.
    pub(crate) fn wants_selected_changes(&self) -> bool {
        let notifications = self.notifications();
        notifications.is_none_or(Notifications::wants_selected)
    }

    /// True if changes are sent between commands as well.
    pub(crate) fn is_notified(&self) -> bool {
        self.notifications().is_some()
    }

    fn notifications(&self) -> Option<&Notifications> {
        self.account.as_ref()?.notifications.as_deref()
    }
}

/// Notifications about other mailboxes, and about new messages in the selected mailbox.
impl ImapSession {
    /// Sets the requested notifications; `None` turns them off.
    pub(crate) async fn set_notifications(
        &mut self,
        set: Option<&NotifySetCommand>,
    ) -> Result<(), CommandError> {
        let mut notifications = Notifications::none();
        if let Some(set) = set {
            notifications.selected = set.selected.clone();
            if let Some(mailboxes) = WatchedMailboxes::new(&set.groups) {
                notifications.watch_state = Some(self.begin_watching(mailboxes, set.status).await?);
            }
        }
        self.account()?.notifications = Some(Box::new(notifications));
        Ok(())
    }

    async fn begin_watching(
        &mut self,
        mut mailboxes: WatchedMailboxes,
        tells_status: bool,
    ) -> Result<WatchState, CommandError> {
        let account = self.account()?.id;
        let store = Arc::clone(&self.context.store);
        // Open the watch first, so that concurrent changes are reported later rather than missed.
        let watch = store.watch_account(account).await?;
        let changes = store.account_changes(account, ModSeq::MAX).await?;
        let changes = changes.unwrap_or_default();
        let list = store.mailboxes(account).await?.unwrap_or_default();
        let annotations = match mailboxes.wants_annotations() {
            true => store.annotations(account, None, false).await?,
            false => None,
        };
        let selected = self.selected_of(account);
        let by_id: BTreeMap<_, _> =
            list.mailboxes.iter().map(|info| (info.status.id, info.clone())).collect();
        mailboxes.begin(&changes, list, &annotations.unwrap_or_default());
        let watched = mailboxes.with_messages();
        let watched: Vec<_> = watched.filter(|(id, _)| Some(*id) != selected).collect();
        for (id, events) in watched.into_iter().filter(|_| tells_status) {
            if let Some(info) = by_id.get(&id) {
                // RFC 5465 §3.1
                let condstore = events.has_any(NotifyEventSet::FLAG_CHANGE);
                let values = numbers(&info.status, true, true, condstore);
                self.writer().mailbox_status(info.name.as_str(), &values);
                self.stream.flush_if_large().await?;
            }
        }
        let pause = PAUSE_PER_NAME * mailboxes.names();
        Ok(WatchState {
            mailboxes,
            watch: Some(watch),
            is_stale: false,
            next_look: Instant::now() + pause,
        })
    }

    /// Sends all changes, in IDLE or between commands.
    pub(crate) async fn send_all_changes(
        &mut self,
        expunges: ExpungeReporting,
    ) -> Result<(), CommandError> {
        if self.wants_selected_changes() {
            let result = self.send_changes(expunges).await;
            self.lower_mod_seq_if_ahead();
            result?;
        }
        self.send_watched_changes().await
    }

    /// Sends changes of the watched mailboxes, if a check is due.
    pub(crate) async fn send_watched_changes(&mut self) -> Result<(), CommandError> {
        let notifications =
            self.account.as_mut().and_then(|account| account.notifications.as_deref_mut());
        let Some(notifications) = notifications else {
            return Ok(());
        };
        // Take the state out during the check; a failed check is retried.
        let Some(mut others) = notifications.watch_state.take_if(WatchState::is_due) else {
            return Ok(());
        };
        let result = self.check_watched_mailboxes(&mut others).await;
        let pause = match &result {
            Ok(_) => PAUSE_PER_NAME * others.mailboxes.names(),
            Err(_) => WATCH_RETRY_PAUSE,
        };
        others.next_look = Instant::now() + pause;
        others.is_stale = result.is_err();
        let is_too_much = matches!(result, Ok(false));
        let account = self.account()?;
        if is_too_much {
            // RFC 5465 §5.8: the same as after NOTIFY NONE.
            account.notifications = Some(Box::new(Notifications::none()));
            let text = "too many changes: notifications disabled, as if by NOTIFY NONE";
            self.send_untagged(
                ResponseStatus::Ok,
                Some(ImapResponseCode::NotificationOverflow),
                text,
            );
        } else if let Some(notifications) = account.notifications.as_deref_mut() {
            notifications.watch_state = Some(others);
        }
        result.map(drop)
    }

    /// Sends changes of the watched mailboxes. Returns false if there are too many.
    async fn check_watched_mailboxes(
        &mut self,
        others: &mut WatchState,
    ) -> Result<bool, CommandError> {
        let account = self.account()?.id;
        let store = Arc::clone(&self.context.store);
        if others.watch.is_none() {
            others.watch = Some(store.watch_account(account).await?);
        }
        let mailboxes = &mut others.mailboxes;
        let Some(changes) = store.account_changes(account, mailboxes.seen).await? else {
            return Ok(true);
        };
        let names = match mailboxes.has_other_names(&changes) {
            true => store.mailboxes(account).await?,
            false => None,
        };
        let annotations = match mailboxes.has_other_annotations(&changes) {
            true => store.annotations(account, None, false).await?,
            false => None,
        };
        // From here on, only the connection can fail.
        let names = names.map_or_else(Vec::new, |list| mailboxes.update_names(list));
        let selected = self.selected_of(account);
        let condstore = self.enabled.condstore;
        let numbers = mailboxes.update_counters(changes, selected, condstore);
        let annotations = annotations.map(|all| mailboxes.update_annotations(&all));
        let annotations = annotations.unwrap_or_default();
        if names.len() + numbers.len() + annotations.len() > UPDATES_MAX {
            return Ok(false);
        }
        for update in &names {
            self.send_name_update(update);
        }
        for update in &numbers {
            self.send_status_update(update);
        }
        for (name, entries) in &annotations {
            let entries = entries.iter().map(String::as_str);
            self.writer().metadata_changed(name, entries);
        }
        self.stream.flush_if_large().await?;
        Ok(true)
    }

    /// Id of the selected mailbox, if it is in this account.
    fn selected_of(&self, account: AccountId) -> Option<MailboxId> {
        let selected = self.selected.as_ref();
        let own = selected.filter(|selected| selected.account == account);
        own.map(|selected| selected.id)
    }

    fn send_name_update(&mut self, update: &NameUpdate) {
        let mut attributes = match update.exists {
            true => ListAttributes::NONE,
            false => ListAttributes::NON_EXISTENT,
        };
        let is_root = update.name.is_inbox() && self.is_personal_root(update.name.as_str());
        attributes |= match update.has_children || is_root {
            true => ListAttributes::HAS_CHILDREN,
            false => ListAttributes::HAS_NO_CHILDREN,
        };
        if update.is_subscribed {
            attributes |= ListAttributes::SUBSCRIBED;
        }
        self.writer().list(&ListResponse {
            attributes,
            special_uses: update.special_use.as_slice(),
            name: update.name.as_str(),
            old_name: update.old_name.as_ref().map(|name| name.as_str()),
            ..ListResponse::default()
        });
    }

    fn send_status_update(&mut self, update: &StatusUpdate) {
        let condstore = self.enabled.condstore;
        let values = numbers(&update.status, update.messages, update.unseen, condstore);
        self.writer().mailbox_status(update.name.as_str(), &values);
    }

    /// For new messages in the selected mailbox, sends the fetch items that the client requested
    /// with `MessageNew`.
    pub(super) async fn fetch_new_messages(&mut self) -> Result<(), CommandError> {
        let notifications =
            self.account.as_mut().and_then(|account| account.notifications.as_deref_mut());
        let Some(notifications) = notifications.filter(|known| !known.unfetched.is_empty()) else {
            return Ok(());
        };
        let items = notifications.selected.as_ref().map(|selected| selected.fetch.clone());
        let fetch = fetch_of(&notifications.unfetched, items.unwrap_or_default());
        match Box::pin(fetch::send(self, &fetch, None)).await {
            // Do not retry because of an unreadable message.
            Ok(_) | Err(CommandError::Refused(_)) => {}
            Err(failure) => return Err(failure),
        }
        if let Some(notifications) = &mut self.account()?.notifications {
            notifications.unfetched = UidSet::new();
        }
        Ok(())
    }

    /// Waits up to `max_wait` for a command, sending the requested notifications in the meantime
    /// (RFC 5465 §3.1).
    pub(crate) async fn await_command(&mut self, max_wait: Duration) -> Result<(), CommandError> {
        let expunges = match self.notifications() {
            Some(notifications) => notifications.expunge_reporting(),
            None => return self.await_input(max_wait).await,
        };
        let deadline = Instant::now() + max_wait;
        // Changes that could not be sent at the end of the last command.
        let mut result = match self.wants_selected_changes() {
            true => self.send_changes_if_any(expunges).await,
            false => Ok(()),
        };
        self.lower_mod_seq_if_ahead();
        loop {
            // A store failure does not end the session: the watch will be reopened, and missed
            // changes are sent then.
            match result {
                Err(CommandError::Store(error)) => {
                    tracing::debug!(%error, "cannot read mailbox changes; retrying")
                }
                result => result?,
            }
            self.client_info.registration.report_stall_so_far();
            self.stream.flush().await?;
            let left = deadline.saturating_duration_since(Instant::now());
            if self.await_input_or_change(left).await? {
                return Ok(());
            }
            result = self.send_all_changes(expunges).await;
        }
    }

    /// Waits for input or a change. Returns whether there is input.
    async fn await_input_or_change(&mut self, max_wait: Duration) -> Result<bool, CommandError> {
        let ImapSession { client_info: client, stream, account, selected, .. } = self;
        let notifications =
            account.as_mut().and_then(|account| account.notifications.as_deref_mut());
        tokio::select! {
            biased;
            input = client.await_input(stream, max_wait, true) => input.map(|()| true).map_err(CommandError::from),
            () = wait_for_changes(selected.as_deref_mut(), notifications) => Ok(false),
        }
    }
}

/// Waits for a possible change in the selected mailbox or a watched one. Cancel-safe.
pub(crate) async fn wait_for_changes(
    selected: Option<&mut SelectedMailbox>,
    notifications: Option<&mut Notifications>,
) {
    let wants_selected =
        notifications.as_ref().is_none_or(|notifications| notifications.wants_selected());
    let selected = async {
        match selected.filter(|_| wants_selected) {
            Some(selected) => selected.wait_for_change().await,
            None => std::future::pending().await,
        }
    };
    let others = async {
        match notifications.and_then(|notifications| notifications.watch_state.as_mut()) {
            Some(others) => others.changed().await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = selected => {}
        () = others => {}
    }
}

/// Status items of a mailbox that are to be sent.
fn numbers(
    status: &MailboxStatus,
    messages: bool,
    unseen: bool,
    condstore: bool,
) -> Vec<StatusValue> {
    let mut values = Vec::with_capacity(5);
    if messages {
        values.push(StatusValue::Messages(saturating_u32(status.messages)));
        values.push(StatusValue::UidNext(status.uid_next.get()));
    }
    values.push(StatusValue::UidValidity(status.uid_validity.get()));
    if unseen {
        values.push(StatusValue::Unseen(saturating_u32(status.unseen)));
    }
    if condstore {
        let highest = status.highest_modseq.max(ModSeq(1));
        values.push(StatusValue::HighestModSeq(highest));
    }
    values
}

fn fetch_of(uids: &UidSet, items: Vec<FetchItem>) -> FetchCommand {
    let bound = |uid: u32| NonZeroU32::new(uid).map(SequenceBound::Number);
    let ranges = uids.ranges().filter_map(|range| {
        Some(SequenceRange { start: bound(range.start().get())?, end: bound(range.end().get())? })
    });
    FetchCommand {
        set: SequenceSet::Ranges(ranges.collect()),
        by_uid: true,
        items,
        changed_since: None,
        vanished: false,
        partial: None,
    }
}
