//! Handlers for migration requests.

use mailrook_admin_api::AdminRequest;
use mailrook_migrate_mailbox::{AccountMail, FolderList, MailError, MigrationFence};
use mailrook_sender::mark_domains;
use mailrook_store_api::{DirectoryCalls, StoreError, meta::meta_query};
use mailrook_types::{AccountId, Domain};

use super::request_handler::{AdminError, AdminResult, RequestHandler};

/// Number of domains up to which a site may be one that `mailrook setup` has just created.
const NEW_SITE_DOMAINS_MAX: u32 = 5;

/// Number of accounts from which a domain counts as working, whatever their homes.
const WORKING_ACCOUNTS_MIN: u32 = 100;

impl RequestHandler {
    pub(super) async fn handle_migration(&self, request: AdminRequest) -> AdminResult {
        let missing = || AdminError::Unavailable("the store is closed".to_owned());
        let migrations = self.host.migrations().ok_or_else(missing)?;
        migrations.handle(request).await
    }

    /// Defers the unknown recipients of the domains whose migration begins, until `migrate check`
    /// finds that no mail would bounce. It has begun earlier if an account has ever been assigned.
    pub(super) async fn defer_until_checked(&self, domains: Vec<Domain>) -> Result<(), AdminError> {
        let mut beginning = Vec::new();
        for domain in domains {
            let accounts = self
                .directory
                .read(meta_query::accounts(Some(domain.clone()), None, WORKING_ACCOUNTS_MIN))
                .await?;
            if accounts.len() < WORKING_ACCOUNTS_MIN as usize
                && accounts.iter().all(|account| account.home_epoch == 0)
            {
                beginning.push(domain);
            }
        }
        if beginning.is_empty() {
            return Ok(());
        }
        match mark_domains(&*self.directory, &beginning, true).await {
            // The marks of very many domains do not fit, which must not stop their migration.
            Err(StoreError::Unacceptable(error)) => {
                tracing::warn!(%error, "cannot defer the unknown recipients of a migrating domain");
                Ok(())
            }
            result => Ok(result?),
        }
    }

    /// Defers unknown recipients in a site that has only what `mailrook setup` creates.
    pub(super) async fn defer_in_new_site(&self) -> Result<(), AdminError> {
        let records =
            self.directory.read(meta_query::domains(None, NEW_SITE_DOMAINS_MAX + 1)).await?;
        if records.len() > NEW_SITE_DOMAINS_MAX as usize
            || self.directory.read(meta_query::accounts(None, None, 2)).await?.len() > 1
        {
            return Ok(());
        }
        let domains = records.into_iter().filter(|record| record.backend.is_none());
        self.defer_until_checked(domains.map(|record| record.domain).collect()).await
    }

    /// Refuses to remove a back end that a migration still needs. After the cutover, the directory
    /// no longer refers to it.
    pub(super) async fn require_no_migration_from(&self, backend: &str) -> Result<(), AdminError> {
        let Some(migrations) = self.host.migrations() else {
            return Ok(());
        };
        match migrations.migrating_from(backend.to_owned()).await? {
            None => Ok(()),
            Some(user) => Err(AdminError::Refused(format!(
                "back end {backend} is in use by the migration of {user}; see `mailrook migrate \
                 status`, and finish or cancel its migrations first"
            ))),
        }
    }

    /// Fences an empty account that was assigned to an external back end, so that its shard defers
    /// deliveries already in flight. An account with mail is not fenced, because a migration treats
    /// everything behind an exclusive fence as a replaceable copy.
    pub(super) async fn fence_empty_account(&self, account: AccountId) -> Result<(), AdminError> {
        let failed = |error: MailError| {
            AdminError::Unavailable(format!(
                "the account was assigned to the back end, but its local mailboxes may still \
                 accept deliveries; repeat the command: {error}"
            ))
        };
        let mail = AccountMail::open(self.stores(), account);
        let is_empty = |list: FolderList| list.folders.iter().all(|folder| folder.messages == 0);
        let fence = mail.fence().await.map_err(failed)?;
        if fence.is_some_and(|fence| fence.is_exclusive)
            || !is_empty(mail.folders().await.map_err(failed)?)
        {
            return Ok(());
        }
        let fence =
            MigrationFence { token: fence.map_or(0, |fence| fence.token) + 1, is_exclusive: true };
        AccountMail::claim(self.stores(), account, fence).await.map_err(failed)?;
        match is_empty(mail.folders().await.map_err(failed)?) {
            true => Ok(()),
            false => self.lift_migration_fence(account).await,
        }
    }

    /// Lifts the migration fence of an account that is assigned to this cluster without a cutover.
    /// After a cancelled or rolled-back migration, its shard still defers deliveries.
    pub(super) async fn lift_migration_fence(&self, account: AccountId) -> Result<(), AdminError> {
        let lift = async {
            let fence = AccountMail::open(self.stores(), account).fence().await?;
            if let Some(fence) = fence.filter(|fence| fence.is_exclusive) {
                let lifted = MigrationFence { token: fence.token + 1, is_exclusive: false };
                AccountMail::claim(self.stores(), account, lifted).await?;
            }
            Ok(())
        };
        (lift.await).map_err(|error: MailError| AdminError::Unavailable(error.to_string()))
    }
}
