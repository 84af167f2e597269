//! Admin commands. They only write requests into migration records, so any node can handle them.

use std::{collections::BTreeMap, time::Duration};

use futures::{FutureExt, StreamExt, TryStreamExt, future::BoxFuture, stream};
use mailrook_admin_api::{
    AdminReply, AdminRequest, MIGRATION_BATCH_MAX, MIGRATION_CUTOVER_MAX, MIGRATION_PAGE_MAX,
    MIGRATION_PREVIEW_MAX, MigrationAccount, MigrationAction, MigrationExceptions, MigrationInfo,
    MigrationOutcome, MigrationPreview,
};
use mailrook_admin_host::{AdminError, MigrationHost};
use mailrook_limits::retention::RetentionPolicy;
use mailrook_migrate_sync::{Exceptions, Finding, StoredNote, SyncError};
use mailrook_store_api::{
    DirectoryCalls, StoreError,
    meta::{AccountHome, AccountRecord, BackendSecret, ExternalHome, MetaRefusal, meta_command},
};
use mailrook_types::{AccountId, Address};
use tokio::time::timeout;

use crate::{
    MigrationService,
    engine::Source,
    purge::PurgePlan,
    record::{Findings, Migration, Phase, Request},
    service::{SETTING_CHANGES, SETTING_RATE},
};

/// Number of accounts that a command handles concurrently.
pub(crate) const CONCURRENCY: usize = 32;

/// Timeout for one account's dry run; shorter than that of an admin request.
pub(crate) const PREVIEW_TIMEOUT: Duration = Duration::from_secs(50);

/// Reason why a command does nothing for one account.
#[derive(Debug)]
enum Refusal {
    /// The account is already in the requested state.
    Unneeded,
    /// The command does not apply to an account of this kind or in this state.
    Skipped(&'static str),
    Refused(String),
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Refusal {
        Refusal::Refused(error.to_string())
    }
}

impl From<SyncError> for Refusal {
    fn from(error: SyncError) -> Refusal {
        Refusal::Refused(error.to_string())
    }
}

fn refused<T>(why: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Refused(why.into()))
}

impl MigrationHost for MigrationService {
    fn handle(&self, request: AdminRequest) -> BoxFuture<'_, Result<AdminReply, AdminError>> {
        self.handle_request(request).boxed()
    }

    fn is_migrating(&self, account: AccountId) -> BoxFuture<'_, Result<bool, AdminError>> {
        async move { Ok(self.find(account).await?.is_some_and(|it| !it.has_ended())) }.boxed()
    }

    fn is_cut_over(&self, account: AccountId) -> BoxFuture<'_, Result<bool, AdminError>> {
        async move {
            let record = self.find(account).await?;
            Ok(record.is_some_and(|it| !it.has_ended() && it.phase.lives_here()))
        }
        .boxed()
    }

    fn migrating_from(
        &self,
        backend: String,
    ) -> BoxFuture<'_, Result<Option<Address>, AdminError>> {
        async move {
            if self.directory.setting(SETTING_CHANGES).await?.is_none() {
                return Ok(None);
            }
            let mut records = self.table.all().await?.into_iter();
            let open = records.find(|it| !it.has_ended() && it.home.backend == backend);
            Ok(open.map(|record| record.user))
        }
        .boxed()
    }

    fn forget(&self, account: AccountId) -> BoxFuture<'_, Result<(), AdminError>> {
        async move {
            if self.find(account).await?.is_some() {
                let failed = |error: SyncError| AdminError::Unavailable(error.to_string());
                self.erase(account).await.map_err(failed)?;
                self.announce_change().await?;
            }
            Ok(())
        }
        .boxed()
    }
}

impl MigrationService {
    async fn handle_request(&self, request: AdminRequest) -> Result<AdminReply, AdminError> {
        let (outcomes, dry_run) = match request {
            AdminRequest::MigrationStart { accounts, dry_run, .. } => {
                let limit = match dry_run {
                    true => MIGRATION_PREVIEW_MAX,
                    false => MIGRATION_BATCH_MAX,
                };
                check_batch(accounts.len(), limit)?;
                let start = |account: MigrationAccount| async move {
                    let result = self.start(&account, dry_run).await;
                    outcome(account.user, result)
                };
                let outcomes = stream::iter(accounts).map(start).buffered(CONCURRENCY);
                (outcomes.collect::<Vec<_>>().await, dry_run)
            }
            AdminRequest::MigrationChange { users, action, dry_run } => {
                (self.change_all(users, action, dry_run).await?, dry_run)
            }
            AdminRequest::MigrationList { users, after, limit } => {
                check_batch(users.len(), MIGRATION_BATCH_MAX)?;
                let (migrations, next) = if after.is_none() && limit.is_none() {
                    (self.list(users).await?, None)
                } else if users.is_empty() {
                    self.list_page(after, limit).await?
                } else {
                    let text = "users cannot be combined with after or limit";
                    return Err(AdminError::Invalid(text.to_owned()));
                };
                return Ok(AdminReply::Migrations {
                    migrations,
                    rate_bytes_per_second: self.rate().await?,
                    next,
                });
            }
            AdminRequest::MigrationCheck { accounts } => {
                check_batch(accounts.len(), MIGRATION_PREVIEW_MAX)?;
                let migration_checks = self.check_accounts(&accounts).await;
                return Ok(AdminReply::MigrationChecks { migration_checks });
            }
            AdminRequest::MigrationRate { bytes_per_second } => {
                if bytes_per_second == Some(0) {
                    return Err(AdminError::Invalid("the rate must be above 0".to_owned()));
                }
                let value = bytes_per_second.map(|rate| rate.to_string().into_bytes());
                self.put_setting(SETTING_RATE, value).await?;
                if self.directory.setting(SETTING_CHANGES).await?.is_some() {
                    self.announce_change().await?;
                }
                return Ok(AdminReply::Done { done: true });
            }
            other => {
                let text = format!("no handler for {}", other.name());
                return Err(AdminError::Internal(text));
            }
        };
        if !dry_run && outcomes.iter().any(|outcome| outcome.error.is_none()) {
            self.announce_change().await?;
        }
        Ok(AdminReply::MigrationOutcomes { outcomes })
    }

    /// Reads a migration record. Skips the store request if the cluster has never had a migration.
    async fn find(&self, account: AccountId) -> Result<Option<Migration>, StoreError> {
        match self.directory.setting(SETTING_CHANGES).await? {
            Some(_) => self.table.get(account).await,
            None => Ok(None),
        }
    }

    async fn account(&self, user: &Address) -> Result<Box<AccountRecord>, Refusal> {
        match self.directory.account_by_address(user).await? {
            Some(account) => Ok(account),
            None => refused(MetaRefusal::NoSuchAccount(user.clone()).to_string()),
        }
    }

    async fn list(&self, users: Vec<Address>) -> Result<Vec<MigrationInfo>, StoreError> {
        if users.is_empty() {
            let mut records = self.table.all().await?;
            records.sort_by_cached_key(|it| (it.user.domain.to_string(), it.user.to_string()));
            let info = |record: &Migration| record.info(Findings::default());
            return Ok(records.iter().map(info).collect());
        }
        let found = stream::iter(users).map(|user| self.describe(user));
        let found: Vec<_> = found.buffered(CONCURRENCY).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Lists a page of all migrations, and returns the cursor of the next one.
    async fn list_page(
        &self,
        after: Option<String>,
        limit: Option<u32>,
    ) -> Result<(Vec<MigrationInfo>, Option<String>), AdminError> {
        let invalid = |text: &str| AdminError::Invalid(text.to_owned());
        if limit == Some(0) {
            return Err(invalid("limit must be at least 1"));
        }
        let after = after.map(hex::decode).transpose();
        let after = after.map_err(|_| invalid("after must be the next of an earlier reply"))?;
        let limit = limit.unwrap_or(MIGRATION_PAGE_MAX).min(MIGRATION_PAGE_MAX);
        let (records, next) = self.table.page(after, limit).await?;
        let info = |record: &Migration| record.info(Findings::default());
        Ok((records.iter().map(info).collect(), next.map(hex::encode)))
    }

    /// Describes a migration, using the address that the request specified.
    async fn describe(&self, user: Address) -> Result<Option<MigrationInfo>, StoreError> {
        let Some(account) = self.directory.account_by_address(&user).await? else {
            return Ok(None);
        };
        let Some(record) = self.table.get(account.id).await? else {
            return Ok(None);
        };
        let mut info = record.info(self.table.findings(&record).await?);
        for note in std::mem::take(&mut info.notes) {
            info.notes.extend(self.refresh_note(note, record.phase).await?);
        }
        Ok(Some(MigrationInfo { user, ..info }))
    }

    /// Reduces a note about separated colleagues to those who are still separated, if any.
    async fn refresh_note(&self, note: String, phase: Phase) -> Result<Option<String>, StoreError> {
        let StoredNote::Separation(names) = StoredNote::decode(&note) else {
            return Ok(Some(note));
        };
        let mut left = Vec::new();
        for name in names {
            // A long list is truncated, so an unknown name may stand for further accounts.
            let account = match Address::parse(name) {
                Ok(user) => self.directory.account_by_address(&user).await?,
                Err(_) => None,
            };
            if phase.lives_here() && account.is_none_or(|account| !account.home.is_here()) {
                left.push(name.to_owned());
            }
        }
        Ok((!left.is_empty()).then(|| Finding::separation(&left).to_string()))
    }

    /// Starts a migration. If it is already running, replaces its password, adds the exceptions,
    /// and requests a sync pass.
    async fn start(
        &self,
        wanted: &MigrationAccount,
        dry_run: bool,
    ) -> Result<Option<MigrationPreview>, Refusal> {
        let account = self.account(&wanted.user).await?;
        let known = self.table.get(account.id).await?;
        let known = known.filter(|record| !record.has_ended());
        let mut home = match (&known, &account.home) {
            (Some(record), _) if record.is_changing() => return busy(record),
            (_, AccountHome::Backend(home)) => home.clone(),
            (Some(record), _) => record.home.clone(),
            (None, AccountHome::Here) => {
                return Err(Refusal::Skipped(
                    "the account is already hosted in this cluster; to copy it from a back end, \
                     first run `mailrook backend assign`",
                ));
            }
            (None, AccountHome::Switching(_)) => {
                return refused(
                    "the account is stuck in a cutover or rollback; repair it with `mailrook \
                     backend assign`",
                );
            }
        };
        let is_new_login = wanted.login.is_some() && wanted.login != home.login;
        if is_new_login {
            home.login.clone_from(&wanted.login);
        }
        let is_new = known.is_none();
        let extend = move |stored: Exceptions| extended(stored, &wanted.exceptions, is_new);
        let password = (wanted.password.as_ref()).map(|it| BackendSecret::new(it.reveal()));
        let password = password.or(known.and_then(|record| record.password));
        let mut source = Source::find(&*self.directory, &home, &account.address, password).await?;
        if dry_run {
            source.exceptions = extend(self.table.exceptions(account.id).await?)?;
            return self.preview(account.id, &source).await.map(Some);
        }
        self.table.update_exceptions(account.id, extend).await?;
        if is_new_login {
            self.set_login(&account, &home).await?;
        }
        let start = |record| self.started(record, &account, &home, &source);
        self.table.update(account.id, start).await?;
        Ok(None)
    }

    /// Stores the back end login name in the account's directory record, where the proxy also reads
    /// it.
    async fn set_login(&self, account: &AccountRecord, home: &ExternalHome) -> Result<(), Refusal> {
        if !matches!(account.home, AccountHome::Backend(_)) {
            return refused("the login name cannot be changed after the cutover");
        }
        let home = AccountHome::Backend(home.clone());
        let call = meta_command::set_home(account.id, account.home_epoch, home);
        match self.directory.write(call).await? {
            Ok(_) => Ok(()),
            Err(refusal) => refused(refusal.to_string()),
        }
    }

    fn started(
        &self,
        record: Option<Migration>,
        account: &AccountRecord,
        home: &ExternalHome,
        source: &Source,
    ) -> Result<Migration, Refusal> {
        let new = Migration::new(account.id, account.address.clone(), home.clone(), self.now());
        let mut record = match record {
            None => new,
            // Keep the counters, so that no job of the earlier migration matches the new record.
            Some(ended) if ended.has_ended() => {
                Migration { request_number: ended.request_number, token: ended.token, ..new }
            }
            Some(running) if running.is_changing() => return busy(&running),
            Some(running) => running,
        };
        record.password.clone_from(&source.password);
        record.submit(Request::Sync);
        Ok(record)
    }

    async fn preview(
        &self,
        account: AccountId,
        source: &Source,
    ) -> Result<MigrationPreview, Refusal> {
        let survey = timeout(PREVIEW_TIMEOUT, self.engine.survey(account, source));
        let Ok(survey) = survey.await else {
            let seconds = PREVIEW_TIMEOUT.as_secs();
            return refused(format!("the back end took more than {seconds} seconds"));
        };
        let survey = survey?;
        let (folders, report) = (&survey.folders, &survey.report);
        Ok(MigrationPreview {
            folders: folders.len() as u64,
            messages: folders.iter().map(|folder| folder.messages).sum(),
            bytes: (folders.iter()).fold(0, |sum: u64, folder| sum.saturating_add(folder.bytes)),
            failures: report.failures.iter().map(ToString::to_string).collect(),
            notes: report.notes.iter().map(ToString::to_string).collect(),
        })
    }

    async fn change_all(
        &self,
        users: Vec<Address>,
        action: MigrationAction,
        dry_run: bool,
    ) -> Result<Vec<MigrationOutcome>, AdminError> {
        let limit = match action {
            MigrationAction::Cutover { .. } => MIGRATION_CUTOVER_MAX,
            _ => MIGRATION_BATCH_MAX,
        };
        check_batch(users.len(), limit)?;
        let held_back = match action {
            MigrationAction::Cutover { force: false, .. } => self.held_back(&users).await?,
            _ => BTreeMap::new(),
        };
        let (is_batch, held_back) = (users.len() > 1, &held_back);
        let change = |user: Address| async move {
            let result = self.change(&user, action, dry_run, is_batch, held_back).await;
            outcome(user, result)
        };
        let outcomes = stream::iter(users).map(change).buffered(CONCURRENCY);
        Ok(outcomes.collect::<Vec<_>>().await)
    }

    async fn change(
        &self,
        user: &Address,
        action: MigrationAction,
        dry_run: bool,
        is_batch: bool,
        held_back: &BTreeMap<AccountId, String>,
    ) -> Result<Option<MigrationPreview>, Refusal> {
        let account = self.account(user).await?;
        if matches!(action, MigrationAction::Rollback { .. })
            && RetentionPolicy::read(&*self.directory, &account).await?.has_legal_hold
        {
            return refused("the account is under a legal hold; see `mailrook legal-hold list`");
        }
        let change = |record: Option<Migration>| {
            let mut record = match record {
                Some(record) => record,
                None if account.home.is_here() => {
                    return Err(Refusal::Skipped("the account has no migration"));
                }
                None => {
                    return refused("the account has no migration; run `mailrook migrate start`");
                }
            };
            let request = match action {
                MigrationAction::Finish { force }
                    if record.has_ended() && record.has_leftovers() =>
                {
                    // A command for a whole domain must not dismiss the warning about unsaved mail.
                    if !force || is_batch {
                        return Err(Refusal::Skipped(
                            "a forced rollback left items that may exist only in this cluster; \
                             save them, then run `mailrook migrate finish --force` for this \
                             account alone",
                        ));
                    }
                    // The phase stays. The job makes the findings expire with the record.
                    record.failed = 0;
                    Request::Finish { force }
                }
                MigrationAction::Cutover { .. }
                    if record.has_ended()
                        && !record.phase.lives_here()
                        && account.home.is_here() =>
                {
                    return Err(Refusal::Skipped("the account is already hosted in this cluster"));
                }
                _ => self.request_for(&record, action)?,
            };
            if let Some(why) = held_back.get(&account.id) {
                return refused(why.as_str());
            }
            record.submit(request);
            Ok(record)
        };
        if !dry_run {
            return self.table.update(account.id, change).await.map(|_| None);
        }
        let record = change(self.table.get(account.id).await?)?;
        match (action, record.phase) {
            (MigrationAction::Finish { .. }, Phase::CutOver { .. }) => {
                Ok(PurgePlan::read(self, &record).await?.preview())
            }
            _ => Ok(None),
        }
    }

    /// Checks that an action is valid in the migration's current phase.
    fn request_for(&self, record: &Migration, action: MigrationAction) -> Result<Request, Refusal> {
        let request = match action {
            MigrationAction::Cutover { rollback_seconds, force } => {
                Request::Cutover { period: Duration::from_secs(rollback_seconds), force }
            }
            MigrationAction::Rollback { force } => Request::Rollback { force },
            MigrationAction::Cancel => Request::Cancel,
            MigrationAction::Finish { force } => Request::Finish { force },
        };
        use Phase::{Cancelled, Copying, CutOver, Finished, Following, RolledBack};
        match (request, record.phase) {
            _ if record.request == Some(request) => Err(Refusal::Unneeded),
            (Request::Cutover { .. }, CutOver { .. } | Finished)
            | (Request::Rollback { .. }, RolledBack)
            | (Request::Cancel, Cancelled)
            | (Request::Finish { .. }, Finished) => Err(Refusal::Unneeded),
            (Request::Cutover { .. }, Following)
            | (Request::Cancel, Copying | Following)
            | (Request::Finish { .. }, CutOver { .. }) => Ok(request),
            (Request::Rollback { .. }, CutOver { until, .. }) if self.now() < until => Ok(request),
            (Request::Rollback { .. }, CutOver { .. } | Finished) => {
                refused("the rollback period has ended; use `mailrook export` to move the mail")
            }
            (Request::Cutover { .. }, Copying) => refused("the first copy has not finished"),
            (Request::Cutover { .. }, _) => {
                refused("the migration has ended; run `mailrook migrate start` again")
            }
            (Request::Cancel, CutOver { .. }) => Err(Refusal::Skipped(
                "the account has been cut over; use `mailrook migrate rollback` or `finish`",
            )),
            (_, Copying | Following) => Err(Refusal::Skipped(
                "the account has not been cut over; `mailrook migrate cancel` ends its migration",
            )),
            _ => Err(Refusal::Skipped("the migration has ended")),
        }
    }
}

/// Adds the exceptions of a request to the stored ones. A new migration inherits none.
fn extended(
    stored: Exceptions,
    more: &MigrationExceptions,
    is_new: bool,
) -> Result<Exceptions, Refusal> {
    let skips_training = more.no_training || (stored.skips_training && !is_new);
    let mut exceptions = match is_new || more.clear {
        true => Exceptions::default(),
        false => stored,
    };
    exceptions.skips_training = skips_training;
    for folder in &more.exclude {
        exceptions.exclude(folder).map_err(Refusal::Refused)?;
    }
    for item in &more.accept {
        exceptions.accept(item).map_err(Refusal::Refused)?;
    }
    Ok(exceptions)
}

fn busy<T>(record: &Migration) -> Result<T, Refusal> {
    let state = record.state().name();
    refused(format!(
        "an earlier command is still running ({state}); try again when it has finished"
    ))
}

fn check_batch(accounts: usize, limit: usize) -> Result<(), AdminError> {
    match accounts <= limit {
        true => Ok(()),
        false => {
            Err(AdminError::Invalid(format!("this request can specify at most {limit} accounts")))
        }
    }
}

fn outcome(user: Address, result: Result<Option<MigrationPreview>, Refusal>) -> MigrationOutcome {
    let skipped = matches!(result, Err(Refusal::Skipped(_)));
    let (preview, error) = match result {
        Ok(preview) => (preview, None),
        Err(Refusal::Unneeded) => (None, None),
        Err(Refusal::Skipped(why)) => (None, Some(why.to_owned())),
        Err(Refusal::Refused(why)) => (None, Some(why)),
    };
    MigrationOutcome { user, error, skipped, preview }
}
