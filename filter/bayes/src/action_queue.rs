//! Bounded queue of users' actions. Accounts take turns, and only one worker at a time has an
//! account, so that its actions apply in order.

use std::collections::{HashMap, VecDeque};

use mailrook_types::{AccountId, MailboxId};

use crate::{stored_message::Location, user_action::Intent};

/// Capacity, in messages of 40 bytes.
const QUEUE_MAX: usize = 200_000;

/// Capacity per account, so that one user's cleanup leaves room for the others.
const QUEUED_PER_ACCOUNT_MAX: usize = 20_000;

/// Messages per turn. They share their round trips to the store.
const MESSAGES_PER_TURN: usize = 100;

/// Action on one message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QueuedAction {
    /// Location after the action.
    pub(crate) location: Location,
    pub(crate) kind: ActionKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ActionKind {
    Appended,
    Copied {
        from: Location,
        /// True if the user moved too many messages at once to have looked at this one.
        is_bulk: bool,
    },
    Marked(Intent),
}

impl ActionKind {
    /// True for the frequent actions, which are rarely verdicts. They may wait for a fuller batch,
    /// and get only half of the queue.
    pub(crate) fn is_routine(self) -> bool {
        matches!(
            self,
            ActionKind::Appended | ActionKind::Marked(Intent::Keep)
        )
    }
}

#[derive(Debug, Default)]
pub(crate) struct ActionQueue {
    /// Accounts that wait for a turn, or have one.
    accounts: HashMap<AccountId, VecDeque<QueuedAction>>,
    waiting: VecDeque<AccountId>,
    /// Batches that are being applied.
    taken: HashMap<AccountId, Vec<QueuedAction>>,
    len: usize,
}

impl ActionQueue {
    /// Returns false if there is no room.
    pub(crate) fn push(&mut self, account: AccountId, action: QueuedAction) -> bool {
        let divisor = if action.kind.is_routine() { 2 } else { 1 };
        let own = self.accounts.get(&account).map(VecDeque::len);
        if self.len >= QUEUE_MAX / divisor || own >= Some(QUEUED_PER_ACCOUNT_MAX / divisor) {
            return false;
        }
        if own.is_none() {
            self.waiting.push_back(account);
        }
        self.accounts.entry(account).or_default().push_back(action);
        self.len += 1;
        true
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn begin_turn(&mut self) -> Option<AccountId> {
        self.waiting.pop_front()
    }

    /// True if waiting for more actions of the account would delay nothing urgent.
    pub(crate) fn may_linger(&self, account: AccountId) -> bool {
        self.waiting.is_empty()
            && self.actions(account).nth(MESSAGES_PER_TURN).is_none()
            && self.actions(account).all(|action| action.kind.is_routine())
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
        taken.chain(self.actions(account)).any(|action| {
            !action.kind.is_routine() && mailbox.is_none_or(|id| id == action.location.0)
        })
    }

    pub(crate) fn end_turn(&mut self, account: AccountId) {
        self.taken.remove(&account);
        if self.actions(account).next().is_some() {
            self.waiting.push_back(account);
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
