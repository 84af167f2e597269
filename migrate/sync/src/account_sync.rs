//! The public operations on one account.

use std::sync::Arc;

use mailrook_migrate_mailbox::Stores;
use mailrook_namespaces::NamespaceCache;
use mailrook_pacing::BytePacer;
use mailrook_sieve_store::SieveStore;
use mailrook_store_api::{AccountDirectory, Mailstore, SharedTables};
use mailrook_types::AccountId;

use crate::{
    Exceptions, OldServer, ProgressHandle, Survey, SyncError, SyncItem, SyncReport,
    mirror::Depth,
    mirror_folder::GmailIndex,
    name_survey::{NameSurvey, survey_names},
    names::LocalUser,
    pass::{Claim, Pass, Purpose},
    providers::MailSearch,
    quota,
    remote::Remote,
    survey::survey,
};

/// Services of the cluster.
#[derive(Clone)]
pub struct SyncStores {
    /// Mail of the accounts.
    pub mailstore: Arc<dyn Mailstore>,
    /// Directory, for the users named in ACLs.
    pub directory: Arc<dyn AccountDirectory>,
    /// Cluster-wide tables, for the checkpoint and the index of shared mailboxes.
    pub tables: Arc<dyn SharedTables>,
    /// Sieve scripts.
    pub sieve: SieveStore,
}

impl SyncStores {
    pub(crate) fn for_mail(&self) -> Stores {
        Stores {
            mailstore: Arc::clone(&self.mailstore),
            directory: Arc::clone(&self.directory),
            tables: Arc::clone(&self.tables),
        }
    }
}

/// Parameters of an [`AccountSync`].
#[derive(Clone, Debug, Default)]
pub struct SyncOptions {
    /// Fencing token of the caller's lease. After the first call with a higher token, calls with a lower one
    /// fail with [`SyncError::Fenced`]. Tokens must increase until [`forget`](crate::forget) is called.
    pub fencing_token: u64,
    /// Login name on the old server, which identifies the owner in its ACLs.
    pub login: String,
    /// Limit for [`AccountSync::sync`] and [`AccountSync::fetch_stragglers`]. Cutover and rollback
    /// ignore it, because the user is waiting.
    pub rate_limit: Arc<BytePacer>,
    /// Progress counters that the synchronizer updates.
    pub progress: ProgressHandle,
    /// Folders to skip and failures to accept. A rollback accepts no failure.
    pub exceptions: Exceptions,
}

/// Synchronizer of one account. It connects on first use, keeps the connection between calls, and
/// reconnects when necessary.
pub struct AccountSync {
    worker: Worker,
    gmail: GmailIndex,
}

struct Worker {
    stores: SyncStores,
    account: AccountId,
    options: SyncOptions,
    remote: Remote,
    namespaces: NamespaceCache,
}

impl AccountSync {
    /// Creates a synchronizer. Does no I/O.
    pub fn new(
        stores: SyncStores,
        account: AccountId,
        old_server: Arc<dyn OldServer>,
        options: SyncOptions,
    ) -> AccountSync {
        let remote = Remote::new(old_server, options.exceptions.clone());
        AccountSync {
            worker: Worker {
                stores,
                account,
                options,
                remote,
                namespaces: NamespaceCache::default(),
            },
            gmail: GmailIndex::default(),
        }
    }

    /// Lists what would be copied. Writes nothing on either side; the local account need not
    /// exist.
    pub async fn survey(&mut self) -> Result<Survey, SyncError> {
        self.worker.read_local_user().await?;
        let mut found = survey(&mut self.worker.remote).await?;
        let limit = quota::read_limit(&self.worker.stores, self.worker.account).await?;
        if let Some(problem) = limit.and_then(|limit| quota::problem(limit, &found)) {
            found.report.fail(SyncItem::Quota, problem);
        }
        Ok(found)
    }

    /// Lists what would change in the user's folder names, rights and filing. Writes nothing.
    pub async fn survey_names(&mut self) -> Result<NameSurvey, SyncError> {
        self.worker.read_local_user().await?;
        survey_names(&mut self.worker.remote, &self.worker.stores, self.worker.account).await
    }

    /// Makes the local account a mirror of the old one, including ACLs, scripts and UIDLs. A later
    /// pass reads only the folders that have changed. Mail that only the local account has moves
    /// below [`RETAINED`](crate::RETAINED), and is never purged.
    pub async fn sync(&mut self) -> Result<SyncReport, SyncError> {
        let mut pass = self.worker.begin(Purpose::Mirror, Pace::Limited).await?;
        pass.mirror(Depth::Changes, &mut self.gmail).await?;
        pass.finish().await
    }

    /// Compares the UIDs, flags and dates of every message on both sides, and repairs differences.
    /// Takes time proportional to the account's size, so call it in place of the last
    /// [`AccountSync::sync`] before the account is switching.
    pub async fn verify(&mut self) -> Result<SyncReport, SyncError> {
        let mut pass = self.worker.begin(Purpose::Mirror, Pace::Limited).await?;
        pass.remote.mail_search.is_sampled = false;
        pass.mirror(Depth::Everything, &mut self.gmail).await?;
        pass.finish().await
    }

    /// Copies the last changes on the open connections, verifies each folder's UIDVALIDITY, UIDNEXT and
    /// message count on both sides, and records the cutover point. If the report is complete, the caller may
    /// switch the account to this cluster. If it does not, [`AccountSync::sync`] continues as before.
    pub async fn final_delta(&mut self) -> Result<SyncReport, SyncError> {
        let mut pass = self.worker.begin(Purpose::Mirror, Pace::Urgent).await?;
        pass.cut_over(&mut self.gmail).await?;
        pass.finish().await
    }

    /// Adds the messages that reached the old server after the cutover, or failed before it. Each
    /// is added once, with a new UID.
    pub async fn fetch_stragglers(&mut self) -> Result<SyncReport, SyncError> {
        let mut pass = self.worker.begin(Purpose::Stragglers, Pace::Limited).await?;
        pass.fetch_stragglers().await?;
        pass.finish().await
    }

    /// Applies the changes since the cutover to the old server. Nothing else may write to the local account
    /// meanwhile. If the report is complete, the caller may switch the account back to the old server; then
    /// call [`forget`](crate::forget). Otherwise the account can return to service in this cluster, and a
    /// later call continues.
    pub async fn sync_back(&mut self) -> Result<SyncReport, SyncError> {
        let mut pass = self.worker.begin(Purpose::Rollback, Pace::Urgent).await?;
        pass.sync_back().await?;
        pass.finish().await
    }

    /// Lifts the exclusive fence that the other calls put on the account's shard, so that the user
    /// and deliveries can write. Call it whenever this cluster starts to serve the account: after a cutover
    /// or an incomplete rollback. [`AccountSync::fetch_stragglers`] implies it. The caller must
    /// not claim the shard's fence itself: this crate derives those tokens.
    pub async fn release(&mut self) -> Result<(), SyncError> {
        let worker = &mut self.worker;
        let token = worker.options.fencing_token;
        Claim::take(&worker.stores, worker.account, token, Purpose::Release).await.map(drop)
    }

    /// Logs out. The next call connects again.
    pub async fn disconnect(&mut self) {
        self.worker.remote.disconnect().await;
    }
}

enum Pace {
    Limited,
    /// No rate limit, because the user is waiting.
    Urgent,
}

impl Worker {
    async fn read_local_user(&mut self) -> Result<(), SyncError> {
        let directory = &*self.stores.directory;
        let view = self.namespaces.view(directory, self.account).await?;
        let record = directory.account_by_id(self.account).await?;
        self.remote.local_user = record.map(|record| LocalUser { address: record.address, view });
        Ok(())
    }

    async fn begin(&mut self, purpose: Purpose, pace: Pace) -> Result<Pass<'_>, SyncError> {
        self.read_local_user().await?;
        let claim =
            Claim::take(&self.stores, self.account, self.options.fencing_token, purpose).await?;
        self.remote.copied_names =
            (claim.checkpoint.links.iter()).filter_map(|link| link.name.clone()).collect();
        self.remote.mail_search = MailSearch {
            copied: claim.checkpoint.links.iter().map(|link| link.source.clone()).collect(),
            is_sampled: true,
        };
        Ok(Pass {
            remote: &mut self.remote,
            stores: &self.stores,
            account: self.account,
            login: &self.options.login,
            rate: match pace {
                Pace::Limited => Arc::clone(&self.options.rate_limit),
                Pace::Urgent => Arc::default(),
            },
            progress: &self.options.progress,
            mail: claim.mail,
            checkpoint: claim.checkpoint,
            entry: claim.entry,
            report: SyncReport::with_exceptions(&self.options.exceptions),
            failed_diversion: None,
            diversions: Vec::new(),
            account_digests: None,
            has_retained: false,
        })
    }
}
