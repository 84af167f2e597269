//! Handles the state that depends on an account's address but is stored outside the directory.

use std::sync::Arc;

use futures::future::try_join_all;
use mailrook_sharing::RevokedDomainAccess;
use mailrook_store_api::{Mailstore, StoreError, StoreFuture};
use mailrook_types::AccountId;

use crate::AddressGuard;

/// Number of accounts whose shares are revoked concurrently.
const CONCURRENCY: usize = 16;

type MigrationList = dyn Fn() -> StoreFuture<'static, Vec<AccountId>> + Send + Sync;

/// Services that the sync needs to rename an account as safely as `mailrook account rename` does.
#[derive(Clone)]
pub struct RenameServices {
    mailstore: Arc<dyn Mailstore>,
    migrating: Arc<MigrationList>,
    pub(crate) guard: Option<Arc<dyn AddressGuard>>,
}

impl RenameServices {
    /// Creates the services. `migrating` lists the accounts whose migration has not ended.
    pub fn new(
        mailstore: Arc<dyn Mailstore>,
        migrating: impl Fn() -> StoreFuture<'static, Vec<AccountId>> + Send + Sync + 'static,
    ) -> RenameServices {
        RenameServices { mailstore, migrating: Arc::new(migrating), guard: None }
    }

    /// Creates the services for a cluster with no migrations in progress.
    pub fn without_migrations(mailstore: Arc<dyn Mailstore>) -> RenameServices {
        RenameServices::new(mailstore, || Box::pin(async { Ok(Vec::new()) }))
    }

    /// Adds the guard against the reuse of addresses.
    #[must_use]
    pub fn with_guard(self, guard: Arc<dyn AddressGuard>) -> RenameServices {
        RenameServices { guard: Some(guard), ..self }
    }

    pub(crate) async fn migrating(&self) -> Result<Vec<AccountId>, StoreError> {
        (self.migrating)().await
    }

    /// Revokes mailbox shares granted to `anyone`, which would otherwise pass to the users of the
    /// account's new domain.
    pub(crate) async fn revoke_domain_shares(
        &self,
        accounts: &[AccountId],
    ) -> Result<(), StoreError> {
        for chunk in accounts.chunks(CONCURRENCY) {
            let mut revocations = Vec::new();
            for account in chunk {
                revocations.push(RevokedDomainAccess::revoke(&*self.mailstore, *account));
            }
            try_join_all(revocations).await?;
        }
        Ok(())
    }
}
