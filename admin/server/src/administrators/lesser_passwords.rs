//! Record that a lesser role has set a password of an account, which bars a promotion.
//!
//! Whoever knew one password may have added others, a second factor or a forwarding. The record
//! therefore outlasts every change of password, and only a lockout by the site role deletes it.

use futures::future::try_join_all;
use mailrook_admin_api::RoleGrant;
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_store_api::{
    AccountDirectory,
    meta::{AccountRecord, PolicyChange, PolicyKey, PolicyKind, PolicySubject},
};
use mailrook_types::{AccountId, Address};
use serde::{Deserialize, Serialize};

use crate::request_handler::{AdminError, RequestHandler};

/// Rights that all lesser roles which have set a password of an account had in common.
#[derive(Serialize, Deserialize)]
struct Setters(RoleGrant);

impl Policy for Setters {
    const KIND: PolicyKind = PolicyKind::PASSWORD_SETTERS;
}

impl RequestHandler {
    /// Records that the holder of `grant` knows a password of each of these accounts.
    pub(crate) async fn record_password_setter(
        &self,
        grant: &RoleGrant,
        addresses: Vec<Address>,
    ) -> Result<(), AdminError> {
        if addresses.is_empty() {
            return Ok(());
        }
        let (directory, mut changes) = (&*self.directory, Vec::<PolicyChange>::new());
        let reads = addresses.iter().map(|address| async move {
            let record = self.known_account(address).await?;
            let old = policies::get::<Setters>(directory, key(record.id)).await?;
            Ok::<_, AdminError>((record, old))
        });
        for (record, old) in try_join_all(Vec::from_iter(reads)).await? {
            // A grant may have hundreds of domains, too many to store for each account.
            let domains = grant.scope().map(|_| vec![record.address.domain.clone()]);
            let own = RoleGrant { role: grant.role, domains };
            let version_before = Some(old.as_ref().map_or(0, |old| old.version));
            let common = old.map(|old| old.value.0.intersection(&own)).unwrap_or(own);
            let put = policies::put(key(record.id), &Setters(common));
            changes.retain(|other| other.key != put.key);
            changes.push(PolicyChange { version_before, ..put });
        }
        policies::change(directory, changes).await??;
        Ok(())
    }

    /// Deletes the record of an account whose credentials the site role has replaced.
    pub(crate) async fn forget_password_setters(&self, id: AccountId) -> Result<(), AdminError> {
        policies::change(&*self.directory, vec![policies::delete(key(id))]).await??;
        Ok(())
    }
}

/// Refuses to give an account rights beyond those of a role that may know its password.
pub(crate) async fn check_promotion(
    directory: &dyn AccountDirectory,
    record: &AccountRecord,
    grant: &RoleGrant,
) -> Result<(), AdminError> {
    if directory.setting(&Setters::KIND.version_setting()).await?.is_some()
        && let Some(setters) = policies::get::<Setters>(directory, key(record.id)).await?
        && grant.intersection(&setters.value.0) != *grant
    {
        return Err(AdminError::Refused(format!(
            "an administrator with fewer rights has set a password of {0}, and would gain the new \
             ones: run `mailrook account lockout {0}` first, which replaces all its credentials",
            record.address
        )));
    }
    Ok(())
}

fn key(account: AccountId) -> PolicyKey {
    PolicyKey::of(Setters::KIND, PolicySubject::Account(account))
}
