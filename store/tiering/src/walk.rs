//! Paced walk over all messages of a shard, which continues from round to round.

use mailrook_kv::{KvError, ReadView};
use mailrook_mailbox::stored_messages;
use mailrook_types::{AccountId, BatchSize, BlobHash};

use crate::{Interruption, round::Round};

/// Number of messages in one read of the replica.
const PAGE_MESSAGES: BatchSize = BatchSize::new(if cfg!(test) { 2 } else { 128 });

/// Maximum number of reads in one round.
const ROUND_PAGES_MAX: usize = if cfg!(test) { 4 } else { 64 };

/// Position of a walk.
#[derive(Clone)]
pub(crate) struct MessageWalk {
    /// Remaining accounts, the current one last.
    accounts: Vec<AccountId>,
    next_id: u64,
}

pub(crate) struct Message {
    pub(crate) account: AccountId,
    pub(crate) id: u64,
    pub(crate) hash: BlobHash,
    /// False while its account arrives, leaves or is deleted.
    pub(crate) is_served: bool,
}

impl MessageWalk {
    pub(crate) fn start(round: &Round<'_>) -> Result<MessageWalk, Interruption> {
        let mut accounts = round.read(stored_messages::accounts)?;
        accounts.reverse();
        Ok(MessageWalk { accounts, next_id: 0 })
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.accounts.is_empty()
    }

    /// Visits the next messages, and passes over damaged ones. After an error, some are visited again.
    pub(crate) fn advance(
        &mut self,
        round: &Round<'_>,
        mut each: impl FnMut(&dyn ReadView, &Message) -> Result<(), KvError>,
    ) -> Result<(), Interruption> {
        for _ in 0..ROUND_PAGES_MAX {
            let Some(&account) = self.accounts.last() else { break };
            let page = round.read(|view| {
                let is_served = matches!(stored_messages::counters(view, account), Ok(Some(_)));
                let page = stored_messages::page(view, account, self.next_id, PAGE_MESSAGES.get())?;
                for &(id, hash) in &page {
                    unless_damaged(each(view, &Message { account, id, hash, is_served }))?;
                }
                Ok(page)
            })?;
            self.next_id = page.get(PAGE_MESSAGES.get() - 1).map_or(0, |(id, _)| id + 1);
            if self.next_id == 0 {
                self.accounts.pop();
            }
            round.pause()?;
        }
        Ok(())
    }
}

/// Turns damage into `None`. The replica's own scrub reports and repairs it.
pub(crate) fn unless_damaged<T>(result: Result<T, KvError>) -> Result<Option<T>, KvError> {
    match result {
        Err(KvError::Damaged(_)) => Ok(None),
        result => result.map(Some),
    }
}
