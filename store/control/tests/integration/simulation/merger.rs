//! Stand-in for the merge, which notes the messages that came after the fork.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
};

use mailrook_kv::ReadView;
use mailrook_mailbox::{execute_query, shard_query};
use mailrook_recovery::{HistoryMerger, MergeOutcome, ReturnedTables};
use mailrook_types::{AccountId, MailboxName, ShardId};
use parking_lot::Mutex;

use crate::simulation::holdings::inbox;

/// Merger of all nodes. Every other attempt fails.
#[derive(Default)]
pub struct NotingMerger {
    pub accounts: Mutex<Vec<AccountId>>,
    /// UIDs and numbers of the messages that it would have added.
    pub handed: Mutex<BTreeSet<(u32, usize)>>,
    has_failed: AtomicBool,
}

impl HistoryMerger for NotingMerger {
    fn merge(&self, tables: &ReturnedTables<'_>) -> Result<MergeOutcome, String> {
        if !self.has_failed.fetch_xor(true, Ordering::Relaxed) {
            return Err("the server is busy".to_owned());
        }
        let accounts = self.accounts.lock().clone();
        for (_, group) in tables.groups.range(ShardId(1)..) {
            for account in accounts.iter().copied() {
                let first = group.fork.and_then(|fork| uid_next(fork.view, account)).unwrap_or(0);
                let messages = inbox(group.end.view, account).unwrap_or_default();
                self.handed.lock().extend(messages.into_iter().filter(|(uid, _)| *uid >= first));
            }
        }
        Ok(MergeOutcome { left: vec!["a flag".to_owned()], ..MergeOutcome::default() })
    }
}

fn uid_next(view: &dyn ReadView, account: AccountId) -> Option<u32> {
    let call = shard_query::mailboxes(account);
    let list = call.decoder.decode(execute_query(view, 0, &call.request).unwrap()).ok()??;
    let inbox = list.mailboxes.iter().find(|known| known.name == MailboxName::inbox())?;
    Some(inbox.status.uid_next.get())
}
