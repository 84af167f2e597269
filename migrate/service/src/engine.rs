//! Interface to `mailrook-migrate-sync`; tests replace it with a model.

use std::sync::Arc;

use futures::{FutureExt, future::BoxFuture};
use mailrook_auth::ProxiedProtocol;
use mailrook_bayes::JunkClassifier;
use mailrook_imap_client::{ClientError, ImapClient, Login, Pop3Client, SieveClient};
use mailrook_migrate_sync::{
    AccountSync, Connecting, Exceptions, NameSurvey, OldServer, OldServerEndpoints, RetainedMail,
    Survey, SyncError, SyncOptions, SyncReport, SyncStores,
};
use mailrook_store_api::{
    AccountDirectory, StoreFuture,
    meta::{BackendRecord, BackendSecret, ExternalHome, MetaRefusal},
};
use mailrook_types::{AccountId, Address};
use murder_proxy_connector::ConnectorCache;
use tokio::sync::Mutex;

/// Operation on an account; see the methods of [`AccountSync`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Sync,
    Verify,
    FinalDelta,
    Stragglers,
    SyncBack,
}

impl Step {
    /// True if the step makes the local account a copy of the one at the back end.
    pub fn is_mirroring(self) -> bool {
        matches!(self, Step::Sync | Step::Verify | Step::FinalDelta)
    }
}

/// An account at its back end.
pub(crate) struct Source {
    pub backend: BackendRecord,
    pub login: String,
    /// The user's own password; `None` to use the back end's master or OAuth credentials.
    pub password: Option<BackendSecret>,
    /// Exceptions for a dry run.
    pub exceptions: Exceptions,
}

impl Source {
    /// Looks up the back end, and checks that there is a way to log in.
    pub async fn find(
        directory: &dyn AccountDirectory,
        home: &ExternalHome,
        user: &Address,
        password: Option<BackendSecret>,
    ) -> Result<Source, SyncError> {
        let name = &home.backend;
        let why = match directory.backend(name).await? {
            None => MetaRefusal::NoSuchBackend(name.clone()).to_string(),
            Some(record) if record.backend.imap.is_none() => {
                format!("back end {name} has no IMAP server")
            }
            Some(record) if password.is_none() && record.backend.credentials.is_none() => format!(
                "back end {name} has no master or OAuth credentials; add them, or specify the \
                 account's password with --password-stdin or --file"
            ),
            Some(record) => {
                return Ok(Source {
                    login: home.login_name(&record.backend, user),
                    backend: *record,
                    password,
                    exceptions: Exceptions::default(),
                });
            }
        };
        Err(SyncError::Refused(why))
    }
}

/// Copies accounts.
pub(crate) trait Engine: Send + Sync + 'static {
    /// Prepares the work on one account. Does no I/O.
    fn open(
        &self,
        account: AccountId,
        source: &Source,
        options: SyncOptions,
    ) -> Result<Box<dyn AccountEngine>, SyncError>;

    /// Lists what would be copied.
    fn survey<'a>(
        &'a self,
        account: AccountId,
        source: &'a Source,
    ) -> BoxFuture<'a, Result<Survey, SyncError>>;

    /// Finds the folder names and scripts that a cutover would change.
    fn survey_names<'a>(
        &'a self,
        account: AccountId,
        source: &'a Source,
    ) -> BoxFuture<'a, Result<NameSurvey, SyncError>>;

    /// Lifts the exclusive fence, so that the user and deliveries can write. Does not need the
    /// back end.
    fn release(&self, account: AccountId, token: u64) -> BoxFuture<'_, Result<(), SyncError>>;

    /// Deletes the mail that was retained because it disappeared from the back end.
    fn purge_retained(&self, account: AccountId) -> BoxFuture<'_, Result<(), SyncError>>;

    /// Counts the retained mail. Does not need the back end.
    fn count_retained(&self, account: AccountId) -> BoxFuture<'_, Result<RetainedMail, SyncError>>;

    /// Trains the spam filter on the copied mail. Returns the number of messages trained.
    fn train_filter(&self, account: AccountId) -> StoreFuture<'_, usize>;

    /// Deletes the account's checkpoint, and withdraws the quota that it no longer needs.
    fn forget(&self, account: AccountId) -> BoxFuture<'_, Result<(), SyncError>>;
}

/// Copies one account, on a connection that stays open between steps.
pub(crate) trait AccountEngine: Send + Sync {
    fn run(&mut self, step: Step) -> BoxFuture<'_, Result<SyncReport, SyncError>>;

    fn disconnect(&mut self) -> BoxFuture<'_, ()>;
}

/// Production engine, based on `mailrook-migrate-sync`.
pub(crate) struct SyncEngine {
    pub stores: SyncStores,
    pub bayes: Arc<JunkClassifier>,
    /// Connectors to the back ends, which cache TLS sessions and OAuth tokens across accounts.
    pub connectors: Arc<ConnectorCache>,
}

impl SyncEngine {
    fn account_sync(
        &self,
        account: AccountId,
        source: &Source,
        options: SyncOptions,
    ) -> Result<AccountSync, SyncError> {
        let connector = self.connectors.get(&source.backend);
        let connector = connector.map_err(SyncError::Refused)?;
        let login = match &source.password {
            Some(password) => Some(Login::password(&source.login, password.reveal())),
            None => connector.master_login(&source.login),
        };
        let endpoint = |protocol| connector.endpoint(protocol, None);
        let (imap, login) = (endpoint(ProxiedProtocol::Imap).zip(login))
            .expect("a source has an IMAP server, and a password or the back end's credentials");
        let server = Arc::new(OldServerEndpoints {
            imap,
            pop3: endpoint(ProxiedProtocol::Pop3),
            managesieve: endpoint(ProxiedProtocol::ManageSieve),
            login,
        });
        Ok(AccountSync::new(self.stores.clone(), account, server, options))
    }
}

fn survey_options(source: &Source) -> SyncOptions {
    let (login, exceptions) = (source.login.clone(), source.exceptions.clone());
    SyncOptions { login, exceptions, ..SyncOptions::default() }
}

impl Engine for SyncEngine {
    fn open(
        &self,
        account: AccountId,
        source: &Source,
        options: SyncOptions,
    ) -> Result<Box<dyn AccountEngine>, SyncError> {
        let sync = self.account_sync(account, source, options)?;
        Ok(Box::new(Mutex::new(sync)))
    }

    fn survey<'a>(
        &'a self,
        account: AccountId,
        source: &'a Source,
    ) -> BoxFuture<'a, Result<Survey, SyncError>> {
        async move {
            let mut sync = self.account_sync(account, source, survey_options(source))?;
            let survey = sync.survey().await;
            sync.disconnect().await;
            survey
        }
        .boxed()
    }

    fn survey_names<'a>(
        &'a self,
        account: AccountId,
        source: &'a Source,
    ) -> BoxFuture<'a, Result<NameSurvey, SyncError>> {
        async move {
            let mut sync = self.account_sync(account, source, survey_options(source))?;
            let survey = sync.survey_names().await;
            sync.disconnect().await;
            survey
        }
        .boxed()
    }

    fn release(&self, account: AccountId, token: u64) -> BoxFuture<'_, Result<(), SyncError>> {
        let options = SyncOptions { fencing_token: token, ..SyncOptions::default() };
        let no_server = Arc::new(NoServer);
        let mut sync = AccountSync::new(self.stores.clone(), account, no_server, options);
        async move { sync.release().await }.boxed()
    }

    fn purge_retained(&self, account: AccountId) -> BoxFuture<'_, Result<(), SyncError>> {
        mailrook_migrate_sync::purge_retained(&self.stores, account).boxed()
    }

    fn count_retained(&self, account: AccountId) -> BoxFuture<'_, Result<RetainedMail, SyncError>> {
        RetainedMail::count(&self.stores, account).boxed()
    }

    fn train_filter(&self, account: AccountId) -> StoreFuture<'_, usize> {
        self.bayes.seed(&*self.stores.mailstore, account)
    }

    fn forget(&self, account: AccountId) -> BoxFuture<'_, Result<(), SyncError>> {
        async move {
            mailrook_migrate_sync::settle_allowance(&self.stores, account).await?;
            mailrook_migrate_sync::forget(&*self.stores.tables, account).await
        }
        .boxed()
    }
}

/// The mutex is never locked. It only makes the connections `Sync`.
impl AccountEngine for Mutex<AccountSync> {
    fn run(&mut self, step: Step) -> BoxFuture<'_, Result<SyncReport, SyncError>> {
        let sync = self.get_mut();
        match step {
            Step::Sync => sync.sync().boxed(),
            Step::Verify => sync.verify().boxed(),
            Step::FinalDelta => sync.final_delta().boxed(),
            Step::Stragglers => sync.fetch_stragglers().boxed(),
            Step::SyncBack => sync.sync_back().boxed(),
        }
    }

    fn disconnect(&mut self) -> BoxFuture<'_, ()> {
        self.get_mut().disconnect().boxed()
    }
}

/// Stands in for the back end in calls that only write to the local store.
struct NoServer;

impl OldServer for NoServer {
    fn imap(&self) -> Connecting<'_, ImapClient> {
        async { Err(ClientError::Temporary("no back end".to_owned())) }.boxed()
    }

    fn pop3(&self) -> Connecting<'_, Option<Pop3Client>> {
        async { Ok(None) }.boxed()
    }

    fn managesieve(&self) -> Connecting<'_, Option<SieveClient>> {
        async { Ok(None) }.boxed()
    }
}
