//! Replicated state of the sync, in the table `LDAP_SYNC`.
//!
//! | key | value |
//! |---|---|
//! | `s` | [`State`]: the lease, and a summary of the last sync |
//! | `r` | the last sync, with its changes and problems |
//!
//! Values are JSON, and fields are only added.

use std::time::Duration;

use futures::future::BoxFuture;
use mailrook_admin_types::{AccountSyncRun, AccountSyncStatus};
use mailrook_shared_state::{Codec, Table, table_ids::LDAP_SYNC};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, SharedTables, StoreError,
    meta::{PolicyKind, PolicySelection, PolicySubject, meta_query},
};
use mailrook_types::Timestamp;
use serde::{Deserialize, Serialize};

pub(super) const STATE_KEY: &[u8] = b"s";
const RUN_KEY: &[u8] = b"r";

pub(super) const STATES: Table<State> = Table::new(LDAP_SYNC, Codec::JSON).discarding_undecodable();
const RUNS: Table<AccountSyncRun> = Table::new(LDAP_SYNC, Codec::JSON).discarding_undecodable();

/// Maximum size of a stored sync result, well below the limit for a table entry.
const RUN_BYTES_MAX: usize = 256 << 10;

/// Time without a lease renewal after which the sync is no longer shown as running.
const SILENT_AFTER: Duration = Duration::from_secs(30);

/// Sync lease, and the summary of the last sync. Every write is a compare-and-swap, so only the
/// holder records a result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct State {
    /// Node that holds the lease; it may have stopped since.
    pub holder: Option<String>,
    /// Revision number of this state; increases with every write.
    pub revision: u64,
    pub written: Timestamp,
    /// Summary of the last sync: its list of changes is omitted, and only its first problem is
    /// kept.
    pub last_run: Option<AccountSyncRun>,
    pub last_success: Option<Success>,
}

/// Last completed sync.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Success {
    pub node: String,
    pub finished: Timestamp,
    pub stale_after_seconds: u64,
    /// Digest of the settings that the sync used.
    pub digest: String,
    /// Last time at which a node whose settings match `digest` held the lease.
    pub digest_used: Timestamp,
}

impl State {
    /// Decodes the stored state. The next sync replaces an unreadable one.
    pub fn decode(stored: Option<&[u8]>) -> State {
        let state = stored.and_then(|stored| serde_json::from_slice(stored).ok());
        state.unwrap_or_default()
    }

    pub fn into_status(self, now: Timestamp) -> AccountSyncStatus {
        let success = self.last_success.as_ref();
        let is_stale = |success: &Success| {
            now.saturating_since(success.finished).as_secs() > success.stale_after_seconds
        };
        let is_renewed = now.distance(self.written) < SILENT_AFTER;
        AccountSyncStatus {
            running_on: self.holder.filter(|_| is_renewed),
            last_success: success.map(|success| success.finished.rfc3339()),
            last_success_timestamp_seconds: success.map(|success| success.finished.as_secs()),
            is_stale: success.is_some_and(is_stale),
            last_run: self.last_run,
        }
    }
}

/// Reads the summary for `mailrook status`; `None` if this node has no `[ldap]` (`is_configured`)
/// and the cluster has no synced account.
pub fn fetch_status<'a>(
    directory: &'a dyn AccountDirectory,
    tables: &'a dyn SharedTables,
    is_configured: bool,
) -> BoxFuture<'a, Result<Option<AccountSyncStatus>, StoreError>> {
    Box::pin(async move {
        match is_configured || has_synced_accounts(directory).await? {
            true => read_status(tables).await.map(Some),
            false => Ok(None),
        }
    })
}

/// Reads the sync state, including the changes and problems of the last sync.
pub async fn fetch_last_result(tables: &dyn SharedTables) -> Result<AccountSyncStatus, StoreError> {
    let mut status = read_status(tables).await?;
    let run = RUNS.get(tables, RUN_KEY).await?;
    if let (Some(run), Some(summary)) = (run, &mut status.last_run)
        && run.id == summary.id
    {
        *summary = run;
    }
    Ok(status)
}

async fn read_status(tables: &dyn SharedTables) -> Result<AccountSyncStatus, StoreError> {
    let state = STATES.get(tables, STATE_KEY).await?;
    Ok(state.unwrap_or_default().into_status(Timestamp::now()))
}

/// True if an account is linked to an entry. Links of accounts sort before those of aliases.
pub async fn has_synced_accounts(directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
    let kind = PolicyKind::LDAP_LINK;
    if directory.setting(&kind.version_setting()).await?.is_none() {
        return Ok(false);
    }
    let first_page = meta_query::policies(PolicySelection::Kind(kind), None);
    let links = directory.read(first_page).await?;
    Ok((links.iter()).any(|link| matches!(link.key.owner, PolicySubject::Account(_))))
}

/// Stores a sync's result, with as many of its changes and problems as fit the size limit.
pub(super) async fn store_run(
    tables: &dyn SharedTables,
    mut run: AccountSyncRun,
) -> Result<(), StoreError> {
    let mut listed = run.report.changes.len().max(run.report.problems.len());
    listed = listed.max(run.report.applied.len());
    while RUNS.encode(&run).len() > RUN_BYTES_MAX && listed > 0 {
        listed /= 2;
        run.report.changes.truncate(listed);
        run.report.applied.truncate(listed);
        run.report.problems.truncate(listed);
    }
    RUNS.put(RUN_KEY, &run, None).apply(tables).await
}
