//! Binds the names in the subscriptions and scripts of earlier releases, before a rename breaks them.

use std::{collections::HashSet, time::Duration};

use futures::future::BoxFuture;
use mailrook_directory::sweep::{READ_TIMEOUT, SweepError, visit_accounts};
use mailrook_namespaces::BindingWindow;
use mailrook_shared_state::{Codec, Setting};
use mailrook_sharing::subscriptions::SharedSubscriptions;
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls, SharedTables, StoreError,
    meta::{AccountRecord, PolicySubject, meta_list},
};

use crate::SieveStore;

/// Delay before a new leader of the directory starts the sweep.
pub const SUBSCRIPTION_SWEEP_TICK: Duration = Duration::from_secs(1);

/// Set after a sweep of more than a page of accounts. Each new leader sweeps a smaller site again.
/// False while names may be unbound, so that a rename must sweep first.
const IS_DONE: Setting<'static, bool> = Setting::new("subscription-sweep", Codec::JSON);

/// Highest feature level of release 0.3.0, the last that stored names without binding them.
const LEVEL_UNBOUND: u32 = 14;

/// Ensures that the sweep precedes any rename. Must be called before a site is raised from `level`,
/// which is the only sign of unbound names.
///
/// # Errors
/// Fails if the directory is unavailable.
pub async fn prepare_name_sweep(
    directory: &dyn AccountDirectory,
    level: u32,
) -> Result<(), StoreError> {
    if level > LEVEL_UNBOUND || IS_DONE.get(directory).await? == Some(true) {
        return Ok(());
    }
    // Only scripts of that release name the folders of others.
    if level == LEVEL_UNBOUND {
        BindingWindow::open(directory).await?;
    }
    IS_DONE.put(directory, Some(&false)).await
}

/// Dependencies of the sweep.
#[derive(Clone, Copy)]
pub struct NameSweep<'a> {
    /// Scripts, and the mailboxes with their subscriptions.
    pub sieve: &'a SieveStore,
    /// Directory that knows the current shard of each account.
    pub directory: &'a dyn AccountDirectory,
    /// Tables with the subscriptions to shared mailboxes.
    pub tables: &'a dyn SharedTables,
}

impl<'a> NameSweep<'a> {
    /// Runs the sweep if names may be unbound, before an account loses its address.
    ///
    /// # Errors
    /// Fails if the directory is unavailable.
    pub async fn run_if_unbound(self) -> Result<(), StoreError> {
        if IS_DONE.get(self.directory).await? == Some(false) {
            // An unrelated shard that is down must not prevent the request, so errors are ignored.
            // A timeout would leave the last accounts of a large site unbound.
            let _ = self.run().await;
        }
        Ok(())
    }

    /// Runs the sweep if it is due.
    ///
    /// # Errors
    /// Fails if an account could not be read; the next call then sweeps again.
    pub fn run(self) -> BoxFuture<'a, Result<(), SweepError>> {
        Box::pin(async move {
            let done = IS_DONE.get(self.directory).await?;
            if done == Some(true) {
                return Ok(());
            }
            let pages = self.bind_all_names().await?;
            BindingWindow::close(self.directory).await?;
            let marker = (pages > 1).then_some(true);
            if done != marker {
                IS_DONE.put(self.directory, marker.as_ref()).await?;
            }
            Ok(())
        })
    }

    /// Returns the number of pages of accounts. An account that fails does not stop the others.
    pub async fn bind_all_names(self) -> Result<usize, SweepError> {
        let (mut failure, mut pages) = (None, 0);
        let mut scopes = HashSet::from([PolicySubject::Site]);
        let mut accounts = self.directory.list(meta_list::accounts(None));
        while let Some(records) = accounts.next_page().await? {
            pages += 1;
            scopes
                .extend(records.iter().map(|of| PolicySubject::Domain(of.address.domain.clone())));
            let results =
                visit_accounts(&records, READ_TIMEOUT, |of| self.bind_subscriptions_of(of));
            failure = failure.or(results.await.into_iter().find_map(Result::err));
        }
        for scope in scopes {
            let recorded = self.sieve.record_earlier_names(scope).await;
            failure = failure.or(recorded.err().map(SweepError::from));
        }
        failure.map_or(Ok(pages), Err)
    }

    async fn bind_subscriptions_of(self, account: &AccountRecord) -> Result<(), SweepError> {
        let (user, address) = (account.id, &account.address);
        let recorded = self.sieve.record_earlier_names(PolicySubject::Account(user)).await;
        recorded.map_err(|error| match SweepError::from(error) {
            SweepError::Refused(why) => SweepError::Refused(format!(
                "cannot bind the folder names in the scripts of {address}: {why}"
            )),
            other => other,
        })?;
        let (directory, store, tables) = (self.directory, &*self.sieve.mailstore, self.tables);
        SharedSubscriptions { directory, store, tables, user }.list(None).await?;
        Ok(())
    }
}
