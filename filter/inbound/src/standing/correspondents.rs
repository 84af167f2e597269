//! Records the addresses that users write to, without delaying their submissions.

use std::{collections::HashMap, mem, sync::Arc, time::Duration};

use mailrook_store_api::SharedTables;
use mailrook_supervisor::catch_panic;
use mailrook_types::{AccountId, Address, Timestamp};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::warn;

use super::{
    author::address_key,
    history::SenderHistory,
    store::{HistoryCache, edit_history},
};

/// Maximum unwritten addresses per account. Further ones are not recorded.
const PENDING_MAX: usize = 500;

/// Minimum time between an account's batches.
const PAUSE_MIN: Duration = Duration::from_millis(50);

const ATTEMPTS_MAX: usize = 3;

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Writer of correspondents.
pub(crate) struct CorrespondentRecorder {
    tables: Arc<dyn SharedTables>,
    histories: Arc<HistoryCache>,
    /// Unwritten addresses. An account has an entry for as long as its task runs.
    pending: Mutex<HashMap<AccountId, Vec<u64>>>,
}

impl CorrespondentRecorder {
    pub(crate) fn new(
        tables: Arc<dyn SharedTables>,
        histories: Arc<HistoryCache>,
    ) -> Arc<CorrespondentRecorder> {
        let pending = Mutex::default();
        Arc::new(CorrespondentRecorder { tables, histories, pending })
    }

    pub(crate) fn record(self: &Arc<Self>, account: AccountId, addresses: &[Address]) {
        let mut pending = self.pending.lock();
        let is_running = pending.contains_key(&account);
        let keys = pending.entry(account).or_default();
        let room = PENDING_MAX - keys.len();
        keys.extend(addresses.iter().take(room).map(|to| address_key(account, to)));
        drop(pending);
        if !is_running {
            let recorder = Arc::clone(self);
            tokio::spawn(async move {
                while let Some(keys) = recorder.take_pending(account) {
                    catch_panic("correspondents", recorder.write(account, &keys)).await;
                }
            });
        }
    }

    fn take_pending(&self, account: AccountId) -> Option<Vec<u64>> {
        let mut pending = self.pending.lock();
        let keys = mem::take(pending.get_mut(&account)?);
        if keys.is_empty() {
            pending.remove(&account);
            return None;
        }
        Some(keys)
    }

    async fn write(&self, account: AccountId, keys: &[u64]) {
        // The cache checks the revision, so it knows of a report at another node.
        if let Ok(Some(history)) = self.histories.read(account).await
            && history.has_recorded(keys, Timestamp::now())
        {
            return sleep(PAUSE_MIN).await;
        }
        for _ in 0..ATTEMPTS_MAX {
            let add =
                |history: &mut SenderHistory| history.add_correspondents(keys, Timestamp::now());
            match edit_history(&*self.tables, account, add).await {
                // A pause in proportion to the row's size bounds what a bulk sender adds to the log.
                Ok(count) => return sleep(PAUSE_MIN + Duration::from_millis(count as u64)).await,
                Err(error) => warn!(%account, %error, "cannot record correspondents"),
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
