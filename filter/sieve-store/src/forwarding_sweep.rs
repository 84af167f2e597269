//! Binds the forwarding targets that are stored only as addresses to their accounts: those of
//! earlier releases, and those that were restored before their target was.
//!
//! The sweep reads every account, once after the upgrade and once after a restore. A setting
//! records that it is done.

use std::time::Duration;

use futures::future::BoxFuture;
use mailrook_directory::sweep::{READ_TIMEOUT, SweepError, visit_accounts};
use mailrook_shared_state::{Codec, Setting};
use mailrook_store_api::{AccountDirectory, DirectoryCalls, StoreError, meta::meta_list};
use mailrook_types::AccountId;

use crate::{SieveError, SieveStore};

/// Interval between checks whether a sweep is due. A check is one read of the directory.
pub const FORWARDING_SWEEP_TICK: Duration = Duration::from_secs(20);

/// [`STARTED`] or [`DONE`]; not set if a sweep is due.
const STATE: Setting<'static, Vec<u8>> = Setting::new("forwarding-sweep", Codec::BYTES);
const STARTED: &[u8] = b"started";
const DONE: &[u8] = b"done";

/// Makes a sweep due, because a restored account may be the target of a restored forwarding.
pub async fn request_forwarding_sweep(directory: &dyn AccountDirectory) -> Result<(), StoreError> {
    match STATE.get(directory).await? {
        Some(_) => STATE.put(directory, None).await,
        None => Ok(()),
    }
}

impl SieveStore {
    /// Runs the sweep if it is due. An account that fails does not stop the others.
    ///
    /// # Errors
    /// Fails if an account could not be read or changed; the next call then sweeps again.
    pub fn bind_forwardings<'a>(
        &'a self,
        directory: &'a dyn AccountDirectory,
    ) -> BoxFuture<'a, Result<(), SweepError>> {
        Box::pin(async move {
            match STATE.get(directory).await?.as_deref() {
                Some(DONE) => return Ok(()),
                Some(_) => {}
                None => STATE.put(directory, Some(&STARTED.to_vec())).await?,
            }
            let (mut pages, mut failure) = (directory.list(meta_list::accounts(None)), None);
            while let Some(records) = pages.next_page().await? {
                let results = visit_accounts(&records, READ_TIMEOUT, |of| self.bind_targets(of.id));
                failure = failure.or(results.await.into_iter().find_map(Result::err));
            }
            if let Some(error) = failure {
                return Err(error);
            }
            // A conflict means that another sweep was requested meanwhile.
            let (started, done) = (Some(STARTED.to_vec()), DONE.to_vec());
            let swapped = STATE.compare_and_put(directory, started, Some(&done));
            Ok(swapped.await.map(drop)?)
        })
    }

    async fn bind_targets(&self, account: AccountId) -> Result<(), SweepError> {
        match self.bind_forwarding(account).await {
            // A concurrent change has bound its own targets.
            Ok(()) | Err(SieveError::NoSuchAccount | SieveError::StateMismatch) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}
