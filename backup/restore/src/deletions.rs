//! Collects the messages that an account deleted during the replayed period, including those that
//! also arrived in it.
//!
//! A partial replay frees no bodies, so they are still readable at its end.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use mailrook_kv::{KvWriteBatch, ReadView, WriteOverlay};
use mailrook_store_api::shard::{
    AccountCommand, AccountOperation, AclEntry, AdoptionChange, AdoptionOperation, MailboxInfo,
    effective_rights,
};
use mailrook_types::{BlobHash, MailboxId, MailboxName, MessageId, SpecialUse, Timestamp};

use super::{
    account_state::{AccountState, PastMailbox, PastMessage},
    error::RestoreError,
    offline_commands::commit,
};

/// Messages that were removed from a mailbox.
#[derive(Default)]
pub(super) struct Deletions {
    /// Last removal of each message, preferring mailboxes other than the trash.
    messages: HashMap<MessageId, Removal>,
    /// State of each mailbox in `messages` when a message was last removed from it.
    mailboxes: HashMap<MailboxId, MailboxInfo>,
    /// Rights that each mailbox granted at every removal. Its owner may have deleted messages in
    /// order to share it.
    acls: HashMap<MailboxId, Vec<AclEntry>>,
    /// Names that mailboxes had before they were moved into the trash.
    former_names: HashMap<MailboxId, MailboxName>,
    /// Time at which the first message was removed.
    pub(super) first: Option<Timestamp>,
    /// Time at which the last message was removed.
    pub(super) last: Option<Timestamp>,
}

/// Removal of a message from a mailbox.
struct Removal {
    mailbox: MailboxId,
    time: Timestamp,
    message: PastMessage,
}

fn is_trash(mailbox: &MailboxInfo) -> bool {
    mailbox.special_use == Some(SpecialUse::Trash)
}

impl Deletions {
    /// Records the messages that a command removes from mailboxes. `view` is the state before its `writes`.
    pub(super) fn record(
        &mut self,
        view: &dyn ReadView,
        command: &AccountCommand,
        writes: &KvWriteBatch,
        time: Timestamp,
    ) -> Result<(), RestoreError> {
        // REPLACE is excluded, because it would restore every revision of a draft.
        let may_remove = matches!(
            command.operation,
            AccountOperation::Expunge { .. }
                | AccountOperation::Remove { .. }
                | AccountOperation::CloseMaildrop { .. }
                | AccountOperation::DeleteMailbox(_)
                | AccountOperation::DestroyMailbox { .. }
                | AccountOperation::UpdateEmails(_)
                | AccountOperation::UpdateEmailsWithTrashRoom(_)
                | AccountOperation::Adopt(AdoptionOperation {
                    change: AdoptionChange::Expunge(..)
                        | AdoptionChange::DeleteMailbox(..)
                        | AdoptionChange::ResetMailbox(..),
                    ..
                })
                | AccountOperation::Copy { remove_originals: true, .. }
        );
        if !may_remove {
            return Ok(());
        }
        let mut changed = WriteOverlay::new(view);
        commit(&mut changed, writes.clone());
        let before = AccountState::of_view(view, command.account);
        let after = AccountState::of_view(&changed, command.account);
        let remaining = after.mailboxes()?.mailboxes;
        for info in before.mailboxes()?.mailboxes {
            let id = info.status.id;
            let gone = match remaining.iter().find(|later| later.status.id == id) {
                Some(later) if later.status == info.status => continue,
                Some(_) => before.uids(id)?.difference(&after.uids(id)?),
                None => before.uids(id)?,
            };
            if !gone.is_empty() {
                self.narrow_acl(id, &before.acl(id)?);
            }
            for message in before.messages_in(&info, gone)? {
                self.first.get_or_insert(time);
                self.last = Some(time);
                if !is_trash(&info) || !self.messages.contains_key(&message.entry.message) {
                    self.messages
                        .insert(message.entry.message, Removal { mailbox: id, time, message });
                }
            }
            self.mailboxes.insert(id, info);
        }
        Ok(())
    }

    /// Records the names of mailboxes that a command moves into the trash, which is how Thunderbird
    /// deletes a folder. `view` is the state before the command.
    pub(super) fn record_rename(
        &mut self,
        view: &dyn ReadView,
        command: &AccountCommand,
    ) -> Result<(), RestoreError> {
        let (AccountOperation::RenameMailbox { from, to }
        | AccountOperation::RenameMailboxWithUses { from, to }) = &command.operation
        else {
            return Ok(());
        };
        let mailboxes = AccountState::of_view(view, command.account).mailboxes()?.mailboxes;
        let is_in_trash = |name: &MailboxName| {
            let mut ancestors = mailboxes.iter().filter(|of| name.is_below(&of.name));
            ancestors.any(|of| is_trash(of) || of.name.is_usual_trash())
        };
        let (was_deleted, is_deleted) = (is_in_trash(from), is_in_trash(to));
        // RFC 9051 §6.3.6: INBOX and its children stay.
        let moving = mailboxes.iter().filter(|of| of.name == *from || of.name.is_below(from));
        for info in moving.filter(|_| !from.is_inbox()) {
            if !is_deleted {
                self.former_names.remove(&info.status.id);
            } else if !was_deleted {
                self.former_names.insert(info.status.id, info.name.clone());
            }
        }
        Ok(())
    }

    fn narrow_acl(&mut self, mailbox: MailboxId, acl: &[AclEntry]) {
        let common = self.acls.entry(mailbox).or_insert_with(|| acl.to_vec());
        common.retain_mut(|entry| {
            let rights = effective_rights(acl, &[entry.grantee]);
            entry.rights = entry.rights.intersection(rights);
            !entry.rights.is_empty()
        });
    }

    /// Returns the messages present at the `end` of the replay that only happen to be identical to
    /// a deleted one, such as a repeated alert. Restored copies are excluded: they have the
    /// original's date, and were saved after the deletion.
    pub(super) fn lookalikes(&self, end: &[PastMailbox]) -> HashSet<(MessageId, BlobHash)> {
        let deleted = self.contents(end);
        let mut ids = HashSet::new();
        let mut dates: HashMap<_, HashSet<i64>> = HashMap::new();
        for message in deleted.iter().flat_map(|mailbox| &mailbox.messages) {
            ids.insert(message.entry.message);
            let dates = dates.entry(message.detail.hash).or_default();
            dates.insert(message.entry.internal_date.0);
        }
        let is_lookalike = |message: &&PastMessage| {
            let entry = &message.entry;
            dates.get(&message.detail.hash).is_some_and(|dates| {
                let is_restored =
                    dates.contains(&entry.internal_date.0) && Some(entry.saved) >= self.first;
                !is_restored && !ids.contains(&entry.message)
            })
        };
        let messages = end.iter().flat_map(|mailbox| &mailbox.messages);
        messages.filter(is_lookalike).map(|of| (of.entry.message, of.detail.hash)).collect()
    }

    /// Returns the messages that are deleted or in the trash at the `end` of the replay, grouped by
    /// the mailbox that they were removed from.
    pub(super) fn contents(&self, end: &[PastMailbox]) -> Vec<PastMailbox> {
        let filed = end.iter().filter(|mailbox| !is_trash(&mailbox.info));
        let filed = filed.flat_map(|mailbox| &mailbox.messages);
        let filed: HashSet<MessageId> = filed.map(|message| message.entry.message).collect();
        let mut by_mailbox: BTreeMap<MailboxId, Vec<PastMessage>> = BTreeMap::new();
        for (id, Removal { mailbox, message, .. }) in &self.messages {
            if !filed.contains(id) {
                by_mailbox.entry(*mailbox).or_default().push(message.clone());
            }
        }
        let mut contents = Vec::new();
        for (id, mut messages) in by_mailbox {
            messages.sort_by_key(|message| message.entry.uid);
            // The mailbox may have been renamed since.
            let present = end.iter().find(|mailbox| mailbox.info.status.id == id);
            let info = present.map(|mailbox| &mailbox.info).or(self.mailboxes.get(&id));
            contents.extend(info.map(|info| PastMailbox {
                info: MailboxInfo {
                    name: self.former_names.get(&id).unwrap_or(&info.name).clone(),
                    ..info.clone()
                },
                acl: self.acls.get(&id).cloned().unwrap_or_default(),
                subscribed: present.is_none_or(|mailbox| mailbox.subscribed),
                messages,
            }));
        }
        let superseded = self.superseded(&contents);
        contents.retain_mut(|mailbox| {
            mailbox.messages.retain(|message| !superseded.contains(&message.entry.message));
            !mailbox.messages.is_empty()
        });
        contents.sort_by(|a, b| a.info.name.cmp(&b.info.name));
        contents
    }

    /// Returns the `deleted` messages whose restored copy is among them too: an identical message
    /// that was saved in the same mailbox after the removal. Each copy supersedes one message.
    fn superseded(&self, deleted: &[PastMailbox]) -> HashSet<MessageId> {
        let mut removals = Vec::new();
        for PastMailbox { info, messages, .. } in deleted {
            removals.extend(
                messages.iter().map(|it| (self.messages[&it.entry.message].time, info, it)),
            );
        }
        removals.sort_by_key(|(time, _, message)| (*time, message.entry.uid));
        let mut earlier: HashMap<_, VecDeque<(Timestamp, MessageId)>> = HashMap::new();
        let mut superseded = HashSet::new();
        for (time, info, PastMessage { entry, detail }) in removals {
            let key = (&info.name, detail.hash, &detail.prefix, entry.internal_date.0);
            let identical = earlier.entry(key).or_default();
            let original = identical.pop_front_if(|(removed, _)| *removed < entry.saved);
            superseded.extend(original.map(|(_, id)| id));
            identical.push_back((time, entry.message));
        }
        superseded
    }
}
