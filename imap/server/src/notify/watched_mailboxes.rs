//! Tracks the mailboxes that a client watches besides the selected one (RFC 5465), and computes the
//! changes to report relative to the state that the client knows. This module does no I/O.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Included, Unbounded},
};

use mailrook_imap_proto::command::{NotifyEventGroup, NotifyEventSet, NotifyMailboxFilter};
use mailrook_store_api::shard::{
    AccountChanges, AccountOperation, AccountOperationReply, Annotation, MailboxInfo, MailboxList,
    MailboxStatus, SERVER_MAILBOX_ID,
};
use mailrook_types::{MailboxId, MailboxName, ModSeq, SpecialUse};

use crate::mailbox_normalization::to_nfc;

/// Watched mailboxes and their state as known to the client.
pub(crate) struct WatchedMailboxes {
    wanted: WantedEvents,
    /// MODSEQ up to which all changes are known.
    pub(super) seen: ModSeq,
    names: [u8; 32],
    annotated: ModSeq,
    mailboxes: BTreeMap<MailboxId, KnownMailbox>,
    subscriptions: BTreeSet<MailboxName>,
    annotations: BTreeMap<(MailboxId, String), ModSeq>,
}

/// Requested NOTIFY events, merged across all event groups. A mailbox name needs one lookup per
/// hierarchy level, regardless of the number of event groups.
#[derive(Default)]
struct WantedEvents {
    /// Union of the events requested for any mailbox or for the server.
    anywhere: NotifyEventSet,
    /// Events requested for all mailboxes.
    of_all: NotifyEventSet,
    of_subscribed: NotifyEventSet,
    /// Events for individual mailboxes, by normalised mailbox name.
    of_named: BTreeMap<String, NotifyEventSet>,
    /// Events for a mailbox and its descendants, by normalised name.
    of_subtrees: BTreeMap<String, NotifyEventSet>,
}

/// State of a mailbox as known to the client.
struct KnownMailbox {
    name: MailboxName,
    special_use: Option<SpecialUse>,
    events: NotifyEventSet,
    numbers: MailboxCounters,
}

/// Counters of a mailbox. UIDVALIDITY is zero for a newly created mailbox.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct MailboxCounters {
    uid_validity: u32,
    uid_next: u32,
    messages: u64,
    /// Number of unseen messages; `None` after a change by this client, because the store's reply
    /// does not include it.
    unseen: Option<u64>,
    highest_modseq: ModSeq,
}

impl MailboxCounters {
    fn from_status(status: &MailboxStatus) -> MailboxCounters {
        MailboxCounters {
            uid_validity: status.uid_validity.get(),
            uid_next: status.uid_next.get(),
            messages: status.messages,
            unseen: Some(status.unseen),
            highest_modseq: status.highest_modseq,
        }
    }
}

/// Mailbox whose status is to be sent, and the counters that changed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct StatusUpdate {
    pub(super) name: MailboxName,
    pub(super) status: MailboxStatus,
    /// True if messages were added or removed.
    pub(super) messages: bool,
    /// True if the number of unseen messages has changed.
    pub(super) unseen: bool,
}

/// Mailbox name to report in an unsolicited LIST response.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NameUpdate {
    pub(super) name: MailboxName,
    /// Previous name, if the mailbox was renamed.
    pub(super) old_name: Option<MailboxName>,
    pub(super) exists: bool,
    pub(super) has_children: bool,
    pub(super) is_subscribed: bool,
    pub(super) special_use: Option<SpecialUse>,
}

impl WatchedMailboxes {
    /// Returns the state for the requested event groups; `None` if no event is requested.
    pub(crate) fn new(groups: &[NotifyEventGroup]) -> Option<WatchedMailboxes> {
        let wanted = WantedEvents::new(groups);
        (!wanted.anywhere.is_empty()).then(|| WatchedMailboxes {
            wanted,
            seen: ModSeq::MAX,
            names: [0; 32],
            annotated: ModSeq::ZERO,
            mailboxes: BTreeMap::new(),
            subscriptions: BTreeSet::new(),
            annotations: BTreeMap::new(),
        })
    }

    /// Number of mailbox names that a NOTIFY check reads: all mailboxes, watched or not, and all
    /// subscriptions.
    pub(super) fn names(&self) -> u32 {
        let names = self.mailboxes.len() + self.subscriptions.len();
        u32::try_from(names).unwrap_or(u32::MAX)
    }

    /// True if annotations are watched.
    pub(super) fn wants_annotations(&self) -> bool {
        self.wanted.anywhere.has_any(
            NotifyEventSet::MAILBOX_METADATA_CHANGE | NotifyEventSet::SERVER_METADATA_CHANGE,
        )
    }

    /// Sets the baseline from which changes are reported. The arguments must have been read in this
    /// order: `changes`, `names`, `annotations`.
    pub(super) fn begin(
        &mut self,
        changes: &AccountChanges,
        names: MailboxList,
        annotations: &[Annotation],
    ) {
        (self.seen, self.names, self.annotated) =
            (changes.modseq, changes.names_digest, changes.annotations_modseq);
        let numbers: Vec<_> = names
            .mailboxes
            .iter()
            .map(|info| (info.status.id, MailboxCounters::from_status(&info.status)))
            .collect();
        self.update_names(names);
        for (id, numbers) in numbers {
            if let Some(known) = self.mailboxes.get_mut(&id) {
                known.numbers = numbers;
            }
        }
        self.update_annotations(annotations);
    }

    /// Mailboxes whose messages are watched, with the requested events.
    pub(super) fn with_messages(&self) -> impl Iterator<Item = (MailboxId, NotifyEventSet)> {
        let watched = self
            .mailboxes
            .iter()
            .filter(|(_, known)| known.events.has_any(NotifyEventSet::MESSAGES));
        watched.map(|(id, known)| (*id, known.events))
    }

    /// True if the mailbox list has changed and must be read again.
    pub(super) fn has_other_names(&self, changes: &AccountChanges) -> bool {
        changes.names_digest != self.names
    }

    /// True if the annotations have changed, and must be read again.
    pub(super) fn has_other_annotations(&self, changes: &AccountChanges) -> bool {
        self.wants_annotations() && changes.annotations_modseq != self.annotated
    }

    /// Updates the mailbox counters and returns the changes to report. Excludes the selected
    /// mailbox, whose changes are reported separately.
    pub(super) fn update_counters(
        &mut self,
        changes: AccountChanges,
        selected: Option<MailboxId>,
        condstore: bool,
    ) -> Vec<StatusUpdate> {
        (self.seen, self.names, self.annotated) =
            (changes.modseq, changes.names_digest, changes.annotations_modseq);
        let mut updates = Vec::new();
        for status in changes.changed {
            // The mailbox has been created or deleted in the meantime.
            let Some(known) = self.mailboxes.get_mut(&status.id) else {
                continue;
            };
            let now = MailboxCounters::from_status(&status);
            let before = std::mem::replace(&mut known.numbers, now);
            if selected == Some(status.id) {
                continue;
            }
            updates.extend(known.status_update(before, status, condstore));
        }
        updates
    }

    /// Updates mailbox names and subscriptions, and returns the changes to report.
    pub(super) fn update_names(&mut self, list: MailboxList) -> Vec<NameUpdate> {
        let subscriptions: BTreeSet<_> = list.subscriptions.into_iter().collect();
        let subscribed_before = std::mem::replace(&mut self.subscriptions, subscriptions);
        let parents: BTreeSet<MailboxName> = self
            .mailboxes
            .values()
            .flat_map(|known| std::iter::successors(known.name.parent(), MailboxName::parent))
            .collect();
        let (renamed, mut affected) = self.replace_mailboxes(list.mailboxes);
        let names: BTreeMap<&str, Option<SpecialUse>> =
            self.mailboxes.values().map(|known| (known.name.as_str(), known.special_use)).collect();
        let has_children = |name: &MailboxName| {
            let below = format!("{name}{}", MailboxName::SEPARATOR);
            let mut from = names.range::<str, _>((Included(&*below), Unbounded));
            from.next().is_some_and(|(name, _)| name.starts_with(&below))
        };
        // RFC 5465 §5.4: creating or deleting a mailbox affects its parent if the parent gains its
        // first child or loses its last.
        let above: BTreeSet<_> = affected.iter().filter_map(MailboxName::parent).collect();
        let is_other = |name: &MailboxName| parents.contains(name) != has_children(name);
        affected.extend(above.into_iter().filter(is_other));
        let mut reported = self.reported_renames(&renamed);
        for name in affected {
            if self.wants(&name, NotifyEventSet::MAILBOX_NAME) {
                reported.entry(name).or_default();
            }
        }
        for name in subscribed_before.symmetric_difference(&self.subscriptions) {
            // The mailbox is or was subscribed.
            if self.wanted.events_for(name, true).has_any(NotifyEventSet::SUBSCRIPTION_CHANGE) {
                reported.entry(name.clone()).or_default();
            }
        }
        let update = |(name, old_name): (MailboxName, Option<MailboxName>)| NameUpdate {
            exists: names.contains_key(name.as_str()),
            has_children: has_children(&name),
            is_subscribed: self.subscriptions.contains(&name),
            special_use: names.get(name.as_str()).copied().flatten(),
            old_name,
            name,
        };
        reported.into_iter().map(update).collect()
    }

    /// Replaces the known mailboxes. Returns the new and old names of renamed ones, and the names of
    /// those that were created or deleted.
    fn replace_mailboxes(
        &mut self,
        mailboxes: Vec<MailboxInfo>,
    ) -> (BTreeMap<MailboxName, MailboxName>, BTreeSet<MailboxName>) {
        let mut before = std::mem::take(&mut self.mailboxes);
        let mut renamed = BTreeMap::new();
        let mut affected = BTreeSet::new();
        for info in mailboxes {
            let MailboxInfo { name, special_use, status } = info;
            let numbers = match before.remove(&status.id) {
                Some(known) => {
                    if known.name != name {
                        renamed.insert(name.clone(), known.name);
                    }
                    known.numbers
                }
                None => {
                    affected.insert(name.clone());
                    MailboxCounters::default()
                }
            };
            let is_subscribed = self.subscriptions.contains(&name);
            let events = self.wanted.events_for(&name, is_subscribed);
            let known = KnownMailbox { name, special_use, events, numbers };
            self.mailboxes.insert(status.id, known);
        }
        affected.extend(before.into_values().map(|known| known.name));
        (renamed, affected)
    }

    /// Renames to report, as a map from new name to old name. A mailbox that has left the watched
    /// set is reported only by its old name, and the rename of a parent covers its children.
    fn reported_renames(
        &self,
        renamed: &BTreeMap<MailboxName, MailboxName>,
    ) -> BTreeMap<MailboxName, Option<MailboxName>> {
        let moved_with_parent = |(new, old): &(&MailboxName, &MailboxName)| {
            let parents = new.parent().zip(old.parent());
            parents.is_some_and(|(new, old)| renamed.get(&new) == Some(&old))
        };
        let mut reported = BTreeMap::new();
        for (new, old) in renamed.iter().filter(|pair| !moved_with_parent(pair)) {
            if self.wants(new, NotifyEventSet::MAILBOX_NAME) {
                reported.insert(new.clone(), Some(old.clone()));
            } else if self.wants(old, NotifyEventSet::MAILBOX_NAME) {
                reported.insert(old.clone(), None);
            }
        }
        reported
    }

    /// Updates the annotations and returns the changed entries to report, keyed by mailbox name
    /// (empty for the server).
    pub(super) fn update_annotations(
        &mut self,
        annotations: &[Annotation],
    ) -> BTreeMap<String, BTreeSet<String>> {
        let now: BTreeMap<_, _> =
            annotations.iter().map(|one| ((one.mailbox, one.entry.clone()), one.modseq)).collect();
        let before = std::mem::replace(&mut self.annotations, now);
        let now = &self.annotations;
        let changed = now.iter().filter(|(key, at)| before.get(*key) != Some(at));
        let removed = before.keys().filter(|key| !now.contains_key(*key));
        let mut updates: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (mailbox, entry) in changed.map(|(key, _)| key).chain(removed) {
            let (name, event, events) = match self.mailboxes.get(mailbox) {
                Some(known) => {
                    (known.name.as_str(), NotifyEventSet::MAILBOX_METADATA_CHANGE, known.events)
                }
                None if *mailbox == SERVER_MAILBOX_ID => {
                    ("", NotifyEventSet::SERVER_METADATA_CHANGE, self.wanted.anywhere)
                }
                None => continue,
            };
            if events.has_any(event) {
                let entries = updates.entry(name.to_owned()).or_default();
                entries.insert(entry.clone());
            }
        }
        updates
    }

    /// Applies the client's own change to the known state, so that it is not reported back
    /// (RFC 5465 §5).
    pub(crate) fn note_own(&mut self, change: &AccountOperation, reply: &AccountOperationReply) {
        match (change, reply) {
            (AccountOperation::CreateMailboxWithUses(new), AccountOperationReply::Created(id)) => {
                let known = KnownMailbox {
                    name: new.name.clone(),
                    special_use: new.special_use,
                    events: self.wanted.events_for(&new.name, new.subscribed),
                    numbers: MailboxCounters::default(),
                };
                self.mailboxes.insert(*id, known);
            }
            (AccountOperation::DeleteMailbox(name), _) => {
                self.mailboxes.retain(|_, known| known.name != *name);
            }
            (AccountOperation::RenameMailboxWithUses { from, to }, _) if !from.is_inbox() => {
                for known in self.mailboxes.values_mut() {
                    let rest = known.name.as_str().strip_prefix(from.as_str());
                    let rest = rest.filter(|_| known.name == *from || known.name.is_below(from));
                    let new = rest.map(|rest| MailboxName::parse(&format!("{to}{rest}")));
                    if let Some(Ok(new)) = new {
                        known.name = new;
                    }
                }
            }
            (AccountOperation::Subscribe { name, subscribed }, _) => {
                match subscribed {
                    true => self.subscriptions.insert(name.clone()),
                    false => self.subscriptions.remove(name),
                };
            }
            (
                AccountOperation::Annotate { mailbox, annotations },
                AccountOperationReply::Annotated(modseq),
            ) => {
                for new in annotations {
                    let key = (*mailbox, new.entry.clone());
                    match new.value {
                        Some(_) => self.annotations.insert(key, *modseq),
                        None => self.annotations.remove(&key),
                    };
                }
            }
            (_, AccountOperationReply::Copied(copied)) => {
                self.note_arrived(copied.mailbox, copied.to.len())
            }
            _ => {}
        }
    }

    /// Updates the known state for messages that the client itself added to a mailbox.
    pub(crate) fn note_arrived(&mut self, mailbox: MailboxId, count: u64) {
        if let Some(known) = self.mailboxes.get_mut(&mailbox) {
            let numbers = &mut known.numbers;
            let count_32 = u32::try_from(count).unwrap_or(u32::MAX);
            numbers.uid_next = numbers.uid_next.saturating_add(count_32);
            numbers.messages += count;
            numbers.unseen = None;
        }
    }

    fn wants(&self, name: &MailboxName, event: NotifyEventSet) -> bool {
        let is_subscribed = self.subscriptions.contains(name);
        self.wanted.events_for(name, is_subscribed).has_any(event)
    }
}

impl KnownMailbox {
    /// Status update that a change of the mailbox requires, if any.
    fn status_update(
        &self,
        before: MailboxCounters,
        status: MailboxStatus,
        condstore: bool,
    ) -> Option<StatusUpdate> {
        let now = MailboxCounters::from_status(&status);
        // The client may have added messages since the mailbox was created.
        let is_new = before.uid_validity == 0;
        let arrived = match is_new {
            true => now.messages.saturating_sub(before.messages),
            false => u64::from(now.uid_next.saturating_sub(before.uid_next)),
        };
        let went = !is_new && before.messages + arrived != now.messages;
        let unseen = before.unseen != now.unseen;
        let has_flags = !is_new && arrived == 0 && !went && before.unseen.is_some();
        let is_reported = (arrived > 0 && self.events.has_any(NotifyEventSet::MESSAGE_NEW))
            || (went && self.events.has_any(NotifyEventSet::MESSAGE_EXPUNGE))
            // RFC 5465 §5.1: without an unseen count change or CONDSTORE, there is nothing to send.
            || (has_flags && (unseen || condstore) && self.events.has_any(NotifyEventSet::FLAG_CHANGE));
        is_reported.then(|| StatusUpdate {
            name: self.name.clone(),
            status,
            messages: arrived > 0 || went,
            unseen,
        })
    }
}

impl WantedEvents {
    fn new(groups: &[NotifyEventGroup]) -> WantedEvents {
        let mut wanted = WantedEvents::default();
        for NotifyEventGroup { mailboxes, events } in groups {
            wanted.anywhere |= *events;
            match mailboxes {
                // Mail can be delivered to any mailbox, by subaddresses (RFC 5465 §6.3).
                NotifyMailboxFilter::Inboxes | NotifyMailboxFilter::Personal => {
                    wanted.of_all |= *events
                }
                NotifyMailboxFilter::Subscribed => wanted.of_subscribed |= *events,
                NotifyMailboxFilter::Subtree(names) if names.iter().any(String::is_empty) => {
                    wanted.of_all |= *events;
                }
                NotifyMailboxFilter::Subtree(names) => add(&mut wanted.of_subtrees, names, *events),
                NotifyMailboxFilter::Mailboxes(names) => add(&mut wanted.of_named, names, *events),
            }
        }
        wanted
    }

    /// Events requested for a mailbox.
    fn events_for(&self, name: &MailboxName, is_subscribed: bool) -> NotifyEventSet {
        let mut events = self.of_all;
        if is_subscribed {
            events |= self.of_subscribed;
        }
        if self.of_named.is_empty() && self.of_subtrees.is_empty() {
            return events;
        }
        let name = to_nfc(name.as_str());
        let named = self.of_named.get(&*name);
        let levels = ancestor_names(&name).chain([&*name]);
        let subtrees = levels
            .take_while(|_| !self.of_subtrees.is_empty())
            .filter_map(|level| self.of_subtrees.get(level));
        named.into_iter().chain(subtrees).fold(events, |all, own| all | *own)
    }
}

fn add(wanted: &mut BTreeMap<String, NotifyEventSet>, names: &[String], events: NotifyEventSet) {
    // Invalid names match no mailbox (RFC 5465 §3.1).
    let names = names.iter().filter_map(|name| MailboxName::parse(name).ok());
    for name in names {
        let name = to_nfc(name.as_str()).into_owned();
        *wanted.entry(name).or_default() |= events;
    }
}

/// Ancestors of a mailbox name.
fn ancestor_names(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices(MailboxName::SEPARATOR).map(|(at, _)| &name[..at])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> MailboxName {
        MailboxName::parse(text).unwrap()
    }

    fn group(mailboxes: NotifyMailboxFilter, events: NotifyEventSet) -> NotifyEventGroup {
        NotifyEventGroup { mailboxes, events }
    }

    #[test]
    fn what_is_wanted_by_several_groups_is_added_up() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let (new, expunged, flags) = (
            NotifyEventSet::MESSAGE_NEW,
            NotifyEventSet::MESSAGE_EXPUNGE,
            NotifyEventSet::FLAG_CHANGE,
        );
        let wanted = WantedEvents::new(&[
            group(NotifyMailboxFilter::Subtree(names(&["a", "b"])), new),
            group(NotifyMailboxFilter::Subtree(names(&["a/b"])), expunged),
            group(NotifyMailboxFilter::Mailboxes(names(&["a/b", "", "c"])), flags),
            group(NotifyMailboxFilter::Subscribed, NotifyEventSet::MAILBOX_NAME),
        ]);
        let of = |text| wanted.events_for(&name(text), false);
        assert_eq!(of("a"), new);
        assert_eq!(of("a/b"), new | expunged | flags);
        assert_eq!(of("a/b/c/d"), new | expunged);
        assert_eq!(of("ab"), NotifyEventSet::NONE);
        assert_eq!(of("c"), flags);
        assert_eq!(of("c/d"), NotifyEventSet::NONE);
        assert_eq!(wanted.events_for(&name("d"), true), NotifyEventSet::MAILBOX_NAME);
        let all = group(NotifyMailboxFilter::Subtree(names(&["x", ""])), new);
        assert_eq!(WantedEvents::new(&[all]).events_for(&name("a"), false), new);
    }

    #[test]
    fn subscriptions_count_for_the_pause() {
        let groups = [group(NotifyMailboxFilter::Personal, NotifyEventSet::MESSAGE_NEW)];
        let mut watched = WatchedMailboxes::new(&groups).unwrap();
        let list = MailboxList {
            subscriptions: (0..100).map(|n| name(&format!("gone{n}"))).collect(),
            ..MailboxList::default()
        };
        watched.begin(&AccountChanges::default(), list, &[]);
        assert_eq!(watched.names(), 100);
    }
}
