//! Reports changes in the selected mailbox: changes by other sessions, and the session's own
//! changes whose responses are derived from the mailbox state (RFC 9051 §7.5, §5.5).

mod flag_write;
mod mailbox_updates;
mod mod_seq;
mod notifications;
mod watched_mailboxes;

use std::time::Duration;

use futures::FutureExt;
use mailrook_imap_proto::writer::ImapResponseWriter;
use mailrook_store_api::call_context::SharedBarrier;
use mailrook_store_api::shard::{MailboxChanges, MailboxStatus, MessageIndexEntry};
use mailrook_types::{ModSeq, SystemFlags, Uid, UidSet};

pub(crate) use self::flag_write::FlagWrite;
use self::mailbox_updates::MailboxUpdates;
pub(crate) use self::notifications::{Notifications, wait_for_changes};
use crate::{
    account::LoggedInAccount,
    command_result::CommandError,
    session::{EnabledExtensions, ImapSession, SelectedMailbox},
};

/// Delay before reopening an account's change watch after its back end has failed. A leader
/// election takes a few hundred milliseconds.
const WATCH_RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Controls whether expunges may be reported. They must be deferred during FETCH, STORE and SEARCH,
/// because they would renumber the messages (RFC 9051 §7.5.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ExpungeReporting {
    Immediate,
    Deferred,
}

impl ImapSession {
    /// Sends changes of the selected mailbox, if there may be any.
    pub(crate) async fn send_changes_if_any(
        &mut self,
        expunges: ExpungeReporting,
    ) -> Result<(), CommandError> {
        let seen = self.selected.as_mut().and_then(|selected| selected.seen_write.take());
        if let Some(mut write) = seen
            && !self.skip_to_own_operation(write.result.modseq, true)
        {
            Box::pin(self.send_changes_after(&mut write, expunges)).await?;
        }
        let wants_selected = self.wants_selected_changes();
        let is_notified = self.is_notified();
        let Some(selected) = self.selected.as_deref_mut() else {
            return Ok(());
        };
        let own = self.account.as_mut().is_some_and(|account| account.take_changed());
        if !own && !wants_selected {
            return Ok(());
        }
        if own
            || selected.sent_mod_seq > selected.known_mod_seq
            || selected.has_unreported_changes
            || selected.is_stale(is_notified)
        {
            return self.send_changes(expunges).await;
        }
        self.send_expunges(expunges).await
    }

    /// Catches up with the selected mailbox without a read, if the reply to the session's own
    /// operation proves that nothing else has changed. Returns false if the changes must be read.
    ///
    /// `mod_seq` is the mailbox's highest MODSEQ after the operation. `has_changed` means that the
    /// operation assigned it, in which case the caller reports the change.
    pub(crate) fn skip_to_own_operation(&mut self, mod_seq: ModSeq, has_changed: bool) -> bool {
        let (Some(account), Some(selected)) = (&mut self.account, self.selected.as_deref_mut())
        else {
            return false;
        };
        let is_interrupted = selected.watch.is_none() || selected.announced.is_some();
        // Every change has its own MODSEQ, so none fits between two consecutive ones.
        let is_next = mod_seq.0 == selected.known_mod_seq.0 + u64::from(has_changed);
        if !is_next || is_interrupted || selected.has_unreported_changes {
            return false;
        }
        account.take_changed();
        selected.own_changes.retain(|own| *own > mod_seq);
        selected.known_mod_seq = mod_seq;
        true
    }

    /// Reads and sends changes of the selected mailbox.
    pub(crate) async fn send_changes(
        &mut self,
        expunges: ExpungeReporting,
    ) -> Result<(), CommandError> {
        self.send_changes_from(None, expunges).await
    }

    /// Like [`ImapSession::send_changes`], with the first page if a write has returned it.
    async fn send_changes_from(
        &mut self,
        first_page: Option<MailboxChanges>,
        expunges: ExpungeReporting,
    ) -> Result<(), CommandError> {
        let result = match self.send_mailbox_changes(first_page, expunges).await {
            Ok(()) => self.fetch_new_messages().await,
            failed => failed,
        };
        if let Some(selected) = &mut self.selected {
            // The write of a notification's FETCH would be outdated when the next command ends.
            selected.seen_write = None;
            if matches!(result, Err(CommandError::Store(_))) {
                // Drop the watch to force a re-read, because it has already signalled these changes.
                selected.watch = None;
            }
        }
        result
    }

    async fn send_mailbox_changes(
        &mut self,
        first_page: Option<MailboxChanges>,
        expunges: ExpungeReporting,
    ) -> Result<(), CommandError> {
        let (Some(account), Some(selected)) = (&mut self.account, self.selected.as_deref_mut())
        else {
            return Ok(());
        };
        let store = &*self.context.store;
        account.take_changed();
        let mut recent = None;
        // The read below covers every change that the watch has signalled so far.
        if first_page.is_none() && selected.take_notice() > Some(selected.known_mod_seq) {
            recent = selected.look_up_recent();
        }
        selected.refresh_rights(store).await?;
        if selected.watch.is_none() {
            selected.watch = Some(store.watch_account(selected.account).await?);
        }
        let updates = MailboxUpdates::read(store, selected, first_page).await?;
        selected.add_recent(&updates.arrived, recent).await;
        if !updates.expunged.is_empty() {
            selected.mod_seq_before_expunges.get_or_insert(selected.known_mod_seq);
            selected.unreported_expunges = selected.unreported_expunges.union(&updates.expunged);
        }
        self.send_expunges(expunges).await?;
        self.send_messages_and_flags(updates).await
    }

    /// Sends the expunges that the session knows of, unless they are deferred.
    async fn send_expunges(&mut self, expunges: ExpungeReporting) -> Result<(), CommandError> {
        let selected = self.selected()?;
        if expunges == ExpungeReporting::Immediate && !selected.unreported_expunges.is_empty() {
            let expunged = std::mem::take(&mut selected.unreported_expunges);
            selected.mod_seq_before_expunges = None;
            let sequences = selected.sequence_map.sequence_numbers(&expunged);
            selected.sequence_map.remove(&expunged);
            if self.enabled.uses_vanished() {
                self.writer().vanished(false, &expunged);
            } else {
                // Send in descending order, so that no sequence number shifts before it is sent.
                for sequence in sequences.iter().rev() {
                    self.writer().expunge(sequence.get());
                    self.stream.flush_if_large().await?;
                }
            }
        }
        Ok(())
    }

    /// Sends new messages, then flags.
    async fn send_messages_and_flags(
        &mut self,
        mut updates: MailboxUpdates,
    ) -> Result<(), CommandError> {
        let enabled = self.enabled;
        let Some(selected) = self.selected.as_deref_mut() else {
            return Ok(());
        };
        let mut writer = ImapResponseWriter::new(self.stream.output(), enabled.uses_utf8());
        selected.forget_reclaimed_keywords(&updates.status.keywords);
        selected.send_new_keywords(&mut writer, &updates.status.keywords);
        selected.uid_next = selected.uid_next.max(updates.status.uid_next);
        if !updates.arrived.is_empty() {
            selected.announce(&updates.arrived, updates.status.highest_modseq);
            writer.exists(selected.sequence_map.len());
            if !enabled.imap4rev2 {
                writer.recent(selected.recent_count());
            }
        }
        let store = &*self.context.store;
        let account = self.account.as_mut();
        let mut own_arrived = UidSet::new();
        let notifications = account.as_ref().and_then(|account| account.notifications.as_deref());
        let wants_flags = notifications.is_none_or(Notifications::wants_flags);
        // RFC 9051 §7.5.2, RFC 7162 §3.2.4, RFC 5465 §5.1
        let tells_uid = enabled.imap4rev2 || enabled.condstore || notifications.is_some();
        while let Some(changed) = updates.next_page(store).await? {
            for entry in &changed {
                if updates.arrived.contains(entry.uid) || selected.is_announced(entry) {
                    let is_own = |account: &&mut LoggedInAccount| {
                        account.is_own_append(selected.account, selected.id, entry.modseq)
                    };
                    if account.as_ref().is_some_and(is_own) {
                        own_arrived.extend([entry.uid]);
                    }
                    continue;
                }
                let known = selected.own_changes.binary_search(&entry.modseq).is_ok();
                if !known && !wants_flags {
                    selected.mod_seq_before_muted_flags.get_or_insert(selected.known_mod_seq);
                } else if !known {
                    let mut writer =
                        ImapResponseWriter::new(self.stream.output(), enabled.uses_utf8());
                    let items = FlagResponseItems { uid: tells_uid, flags: true };
                    send_flags(&mut writer, selected, entry, items, enabled);
                    self.stream.flush_if_large().await?;
                }
            }
        }
        let (announced, _) = selected.announced.take().unwrap_or_default();
        if let Some(notifications) = account.and_then(|account| account.notifications.as_mut()) {
            notifications.add_new_messages(&announced.difference(&own_arrived));
        }
        // Update the state last, so that the changes are resent if sending was interrupted.
        selected.own_changes = Vec::new();
        selected.has_unreported_changes = false;
        selected.known_mod_seq = selected.known_mod_seq.max(updates.status.highest_modseq);
        Ok(())
    }
}

/// Optional items of a response to a change of flags.
#[derive(Clone, Copy)]
pub(crate) struct FlagResponseItems {
    pub(crate) uid: bool,
    pub(crate) flags: bool,
}

/// Sends the FETCH response for a change of flags, unless the message is unannounced.
pub(crate) fn send_flags(
    writer: &mut ImapResponseWriter<'_>,
    selected: &mut SelectedMailbox,
    entry: &MessageIndexEntry,
    items: FlagResponseItems,
    enabled: EnabledExtensions,
) {
    let Some(sequence) = selected.sequence_map.sequence_number(entry.uid) else {
        return;
    };
    if items.flags {
        selected.send_new_keywords(writer, &entry.flags.keywords);
    }
    let mut fetch = writer.fetch_by_number_or_uid(sequence, entry.uid, enabled.uid_only);
    if items.uid && !enabled.uid_only {
        fetch.uid(entry.uid);
    }
    if enabled.condstore {
        fetch.mod_seq(entry.modseq);
        selected.note_sent_mod_seq(entry.modseq);
    }
    if items.flags {
        let keywords = entry.flags.keywords.iter().map(|keyword| keyword.as_str());
        fetch.flags(entry.flags.system, selected.is_recent(entry.uid), keywords);
    }
    fetch.finish();
}

/// UIDs of messages that arrive after `status` was read. A session must not add them to its
/// sequence map before the next update: their flags would be reported as changed, and some clients
/// mistake that FETCH response for the response to their own command.
pub(crate) fn later_uids(status: &MailboxStatus) -> UidSet {
    UidSet::from_range(status.uid_next..=Uid::MAX)
}

/// System flags that every mailbox has.
pub(crate) fn all_system_flags() -> SystemFlags {
    SystemFlags::ALL.iter().fold(SystemFlags::NONE, |all, (flag, _)| all | *flag)
}

impl SelectedMailbox {
    /// Makes the command end with a read of the changes if the leader has reported new messages, or
    /// has not been asked. The change watch is not enough, because a follower's lags.
    pub(crate) fn check_for_new_messages(&mut self) {
        let Some(barrier) = SharedBarrier::current() else {
            return;
        };
        let may_have_new = barrier.last_read().is_none_or(|last| {
            let has_new = last.mailbox.is_some_and(|version| {
                (version.account, version.mailbox) == (self.account, self.id)
                    && version.uid_next > self.uid_next
            });
            has_new || !barrier.covers(last.leadership)
        });
        self.has_unreported_changes |= may_have_new;
    }

    /// Records the new messages announced by an update up to `modseq`, in case that update is
    /// interrupted.
    fn announce(&mut self, arrived: &UidSet, modseq: ModSeq) {
        self.sequence_map.add(arrived);
        let (announced, _) = self.announced.get_or_insert((UidSet::new(), modseq));
        *announced = announced.union(arrived);
    }

    /// True if the message is new, has already been announced to the client, and has not changed
    /// since.
    fn is_announced(&self, entry: &MessageIndexEntry) -> bool {
        let announced = self.announced.as_ref();
        announced.is_some_and(|(uids, until)| entry.modseq <= *until && uids.contains(entry.uid))
    }

    /// True if the account's change watch has signalled a change that may be unreported, or is
    /// closed. `is_notified` means that the session waits on the watch between commands.
    fn is_stale(&mut self, is_notified: bool) -> bool {
        match self.take_notice() {
            None => false,
            // An account move signals the current MODSEQ again, and only a read takes the watch to
            // the new shard. Without NOTIFY, a read precedes every wait.
            Some(mod_seq) => is_notified || mod_seq > self.known_mod_seq,
        }
    }

    /// Takes the watch's pending notice, if any: the account's MODSEQ, or the maximum MODSEQ if the
    /// account's is unknown.
    fn take_notice(&mut self) -> Option<ModSeq> {
        let Some(watch) = &mut self.watch else {
            return Some(ModSeq::MAX);
        };
        let notice = watch.wait_for_change().now_or_never()?;
        if notice.is_err() {
            self.watch = None;
        }
        Some(notice.ok().flatten().unwrap_or(ModSeq::MAX))
    }

    /// Waits for a possible change. Cancel-safe.
    pub(crate) async fn wait_for_change(&mut self) {
        let Some(watch) = &mut self.watch else {
            return tokio::time::sleep(WATCH_RETRY_PAUSE).await;
        };
        let changed = match &self.guest {
            None => watch.wait_for_change().await,
            Some(guest) => {
                // Boxed, so that sessions in their own mailboxes stay small.
                let grants =
                    Box::pin(guest.wait_for_changed_grants(&*self.directory, self.account));
                tokio::select! {
                    changed = watch.wait_for_change() => changed,
                    () = grants => return,
                }
            }
        };
        if changed.is_err() {
            self.watch = None;
        }
    }
}
