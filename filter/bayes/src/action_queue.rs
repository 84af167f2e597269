//! Bounded queue of users' actions. Accounts take turns, and only one worker at a time has an
//! account, so that its actions apply in order. An account without urgent actions *lingers* before
//! its turn, without a worker, so that a busy client causes few batches.

use std::{
    collections::{BTreeSet, HashMap, VecDeque},
    time::Duration,
};

use mailrook_types::{AccountId, MailboxId};
use tokio::time::Instant;

use crate::{
    mailbox_role::{MailboxRole, MailboxRoles},
    stored_message::Location,
    user_action::Intent,
};

/// Capacity, in messages of 40 bytes.
const QUEUE_MAX: usize = 200_000;

/// Capacity per account, so that one user's cleanup leaves room for the others.
const QUEUED_PER_ACCOUNT_MAX: usize = 20_000;

/// Messages per turn. They share their round trips to the store.
const MESSAGES_PER_TURN: usize = 100;

/// Times for which [`Urgency::Upload`] and [`Urgency::Routine`] wait for more actions.
const UPLOAD_LINGER: Duration = Duration::from_millis(200);
const ROUTINE_LINGER: Duration = Duration::from_secs(1);

/// Priority of an action, from the highest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// A possible verdict, which does not linger.
    Urgent,
    /// Rarely a verdict, but only the store can tell.
    Upload,
    /// At most a guess.
    Routine,
}

/// Action on one message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueuedAction {
    /// Location after the action.
    pub(crate) location: Location,
    pub(crate) kind: ActionKind,
    pub(crate) urgency: Urgency,
}

impl QueuedAction {
    /// Location before the action.
    pub(crate) fn origin(&self) -> Location {
        match self.kind {
            ActionKind::Copied { from, .. } => from,
            _ => self.location,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ActionKind {
    Appended,
    /// The message got `\Deleted`.
    Deleted,
    Copied {
        from: Location,
        /// True if the user moved too many messages at once to have looked at this one.
        is_bulk: bool,
    },
    Marked(Intent),
}

impl ActionKind {
    /// Meaning of the action on a message that is in `mailbox` now.
    pub(crate) fn intent(self, mailbox: MailboxId, roles: &MailboxRoles) -> Option<Intent> {
        let role = *roles.get(&mailbox)?;
        match self {
            ActionKind::Appended if role == MailboxRole::Ordinary => Some(Intent::Reupload),
            ActionKind::Appended => (role == MailboxRole::Junk).then_some(Intent::Report),
            ActionKind::Deleted => (role == MailboxRole::Junk).then_some(Intent::Discard),
            ActionKind::Marked(intent) => intent.in_mailbox(role),
            ActionKind::Copied { from, is_bulk } => {
                // The source may have been deleted once it was empty.
                let from = roles.get(&from.0).copied().unwrap_or(MailboxRole::Trash);
                Intent::of_move(from, role).filter(|intent| !is_bulk || *intent != Intent::Keep)
            }
        }
    }

    /// Classifies the action by the cached roles. A move between unknown mailboxes is urgent.
    pub(crate) fn urgency(self, mailbox: MailboxId, roles: Option<&MailboxRoles>) -> Urgency {
        use MailboxRole::{Junk, Ordinary};
        let role = |id: MailboxId| roles.and_then(|roles| roles.get(&id).copied());
        match self {
            ActionKind::Marked(Intent::Keep) | ActionKind::Deleted => Urgency::Routine,
            ActionKind::Marked(_) => Urgency::Urgent,
            ActionKind::Appended => match role(mailbox) {
                Some(Junk) => Urgency::Urgent,
                Some(Ordinary) | None => Urgency::Upload,
                Some(_) => Urgency::Routine,
            },
            ActionKind::Copied { from, .. } => match role(from.0).zip(role(mailbox)) {
                // An upload to Junk may still be queued, and must find its message.
                None | Some((Junk, _)) => Urgency::Urgent,
                Some((from, to)) => match Intent::of_move(from, to) {
                    None | Some(Intent::Keep) => Urgency::Routine,
                    Some(_) => Urgency::Urgent,
                },
            },
        }
    }

    /// True for actions that get only half of the queue. Verdicts need moves to find their messages.
    fn is_expendable(self) -> bool {
        matches!(
            self,
            ActionKind::Appended | ActionKind::Deleted | ActionKind::Marked(Intent::Keep)
        )
    }
}

#[derive(Debug, Default)]
pub(crate) struct ActionQueue {
    /// Accounts that linger, wait for a turn, or have one.
    accounts: HashMap<AccountId, VecDeque<QueuedAction>>,
    waiting: VecDeque<AccountId>,
    /// Deadlines of the lingering accounts: by account, and in order.
    lingering: HashMap<AccountId, Instant>,
    deadlines: BTreeSet<(Instant, AccountId)>,
    /// Batches that are being applied.
    taken: HashMap<AccountId, Vec<QueuedAction>>,
    len: usize,
}

impl ActionQueue {
    /// Returns false if there is no room.
    pub(crate) fn push(&mut self, account: AccountId, action: QueuedAction) -> bool {
        let divisor = if action.kind.is_expendable() { 2 } else { 1 };
        let own = self.accounts.get(&account).map(VecDeque::len);
        if self.len >= QUEUE_MAX / divisor || own >= Some(QUEUED_PER_ACCOUNT_MAX / divisor) {
            return false;
        }
        self.accounts.entry(account).or_default().push_back(action);
        self.len += 1;
        if own.is_none() || self.lingering.contains_key(&account) {
            self.schedule(account, action.urgency);
        }
        true
    }

    /// Sets or advances the next turn of an account that neither waits for one nor has one.
    fn schedule(&mut self, account: AccountId, urgency: Urgency) {
        let earlier = self.lingering.remove(&account);
        if let Some(earlier) = earlier {
            self.deadlines.remove(&(earlier, account));
        }
        let has_room = self.accounts.get(&account).map_or(0, VecDeque::len) < MESSAGES_PER_TURN;
        let deadline = match urgency {
            Urgency::Upload if has_room => Instant::now() + UPLOAD_LINGER,
            Urgency::Routine if has_room => Instant::now() + ROUTINE_LINGER,
            _ => return self.waiting.push_back(account),
        };
        let deadline = earlier.unwrap_or(deadline).min(deadline);
        self.lingering.insert(account, deadline);
        self.deadlines.insert((deadline, account));
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|first| first.0)
    }

    pub(crate) fn end_lingering(&mut self) {
        self.release(Instant::now() + ROUTINE_LINGER);
    }

    fn release(&mut self, until: Instant) {
        while let Some(&(_, account)) = self.deadlines.first().filter(|first| first.0 <= until) {
            self.schedule(account, Urgency::Urgent);
        }
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn begin_turn(&mut self) -> Option<AccountId> {
        self.release(Instant::now());
        self.waiting.pop_front()
    }

    pub(crate) fn take_batch(&mut self, account: AccountId) -> Vec<QueuedAction> {
        let Some(actions) = self.accounts.get_mut(&account) else {
            return Vec::new();
        };
        let count = actions.len().min(MESSAGES_PER_TURN);
        self.len -= count;
        let batch = Vec::from_iter(actions.drain(..count));
        self.taken.insert(account, batch.clone());
        batch
    }

    /// True if a possible verdict has yet to read a message in `mailbox`, or without one, in any.
    pub(crate) fn needs_messages(&self, account: AccountId, mailbox: Option<MailboxId>) -> bool {
        let taken = self.taken.get(&account).into_iter().flatten();
        let is_urgent = |action: &QueuedAction| action.urgency == Urgency::Urgent;
        // A later move may have taken the verdict's message along.
        taken
            .chain(self.actions(account))
            .skip_while(|action| !is_urgent(action))
            .filter(|action| is_urgent(action) || matches!(action.kind, ActionKind::Copied { .. }))
            .any(|action| mailbox.is_none_or(|id| id == action.location.0))
    }

    /// Lets expunges pass the actions being applied, except those that still need their messages.
    pub(crate) fn narrow_taken(
        &mut self,
        account: AccountId,
        needs_message: impl Fn(&QueuedAction) -> bool,
    ) {
        for action in self.taken.get_mut(&account).into_iter().flatten() {
            if !needs_message(action) {
                action.urgency = Urgency::Routine;
            }
        }
    }

    pub(crate) fn end_turn(&mut self, account: AccountId) {
        self.taken.remove(&account);
        let next_batch = self.actions(account).take(MESSAGES_PER_TURN);
        let urgency = next_batch.map(|action| action.urgency).min();
        if let Some(urgency) = urgency {
            self.schedule(account, urgency);
        } else {
            self.accounts.remove(&account);
        }
    }

    pub(crate) fn actions(&self, account: AccountId) -> impl Iterator<Item = &QueuedAction> {
        self.accounts.get(&account).into_iter().flatten()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.accounts.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use mailrook_types::Uid;

    use super::*;

    #[test]
    fn one_user_does_not_fill_the_queue() {
        let mut queue = ActionQueue::default();
        let (busy, other) = (AccountId(7), AccountId(8));
        let action = |intent| QueuedAction {
            location: (MailboxId(1), Uid::MIN),
            kind: ActionKind::Marked(intent),
            urgency: ActionKind::Marked(intent).urgency(MailboxId(1), None),
        };
        while queue.push(busy, action(Intent::Keep)) {}
        assert_eq!(queue.len, QUEUED_PER_ACCOUNT_MAX / 2);
        while queue.push(busy, action(Intent::Report)) {}
        assert_eq!(queue.len, QUEUED_PER_ACCOUNT_MAX);
        assert!(queue.push(other, action(Intent::Report)));
        for (account, count) in [(busy, 100), (other, 1), (busy, 100), (busy, 100)] {
            assert_eq!(queue.begin_turn(), Some(account));
            assert_eq!(queue.take_batch(account).len(), count);
            queue.end_turn(account);
        }
        assert_eq!([queue.begin_turn(), queue.begin_turn()], [Some(busy), None]);
    }
}
