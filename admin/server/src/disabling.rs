//! Disabling and enabling accounts, with the rank of the disable and the suspension of forwarding.
//!
//! The [`Disablement`] is written before the account is disabled, and deleted after it is enabled,
//! so an interrupted command never leaves a disabled account forwarding. A transaction would do
//! both at once, but would abort a running LDAP sync.

use mailrook_account_sync::keep_disabled;
use mailrook_admin_api::DisablingAuthority;
use mailrook_directory::disablement::{DisabledBy, Disablement};
use mailrook_directory::domain_controls::is_suspended;
use mailrook_shared_state::policies;
use mailrook_store_api::meta::{AccountRecord, MetaCommand, MetaRefusal, PolicyChange};
use mailrook_types::{AccountId, Address};

use crate::{
    operator::Operator,
    request_handler::{AdminError, AdminResult, RequestHandler},
    restore::is_staged,
};

/// Maximum attempts to update a record that other commands are changing too.
const ATTEMPTS_MAX: usize = 4;

impl RequestHandler {
    /// Handles `account enable` and `account disable`.
    pub(crate) async fn set_enabled(
        &self,
        by: Operator<'_>,
        address: &Address,
        enabled: bool,
    ) -> AdminResult {
        match enabled {
            true => self.enable_account(by, address).await,
            false => self.disable_account(by, address).await,
        }
    }

    /// Refuses an account's logins and suspends its remote forwarding. The LDAP sync does not
    /// enable it again.
    pub(crate) async fn disable_account(&self, by: Operator<'_>, address: &Address) -> AdminResult {
        let record = self.known_account(address).await?;
        // First, so that no sync enables the account in between.
        if self.synced_account(address).await?.is_some() {
            keep_disabled(&*self.directory, record.id).await?;
        }
        let recorded = self.record_disabling(by, record.id).await;
        // Logins must stop even if the record cannot be stored.
        let reply = self.change(set_enabled(&record, false)).await?;
        recorded.map(|()| reply).map_err(|error| {
            AdminError::Unavailable(format!(
                "{address} is disabled, but may still forward mail; repeat the command: {error}"
            ))
        })
    }

    /// Allows an account's logins and resumes its forwarding, unless the site has disabled it and
    /// the caller is limited to some domains.
    pub(crate) async fn enable_account(&self, by: Operator<'_>, address: &Address) -> AdminResult {
        let record = self.known_account(address).await?;
        let stored = Disablement::fetch(&*self.directory, record.id).await?;
        let state = stored.as_ref().map(|stored| stored.value);
        if !record.enabled && state.unwrap_or(Disablement::UNRECORDED).by > rank(by) {
            let cause = match state {
                Some(_) => "was disabled by the site",
                None => "was disabled before the upgrade, possibly by the site",
            };
            return Err(AdminError::Refused(format!(
                "{address} {cause}, so only a site-wide role can enable it"
            )));
        }
        let reply = self.change(set_enabled(&record, true)).await?;
        let delete = PolicyChange {
            version_before: Some(stored.map_or(0, |stored| stored.version)),
            ..policies::delete(Disablement::key(record.id))
        };
        match policies::change(&*self.directory, vec![delete]).await? {
            Ok(_) => Ok(reply),
            Err(MetaRefusal::EpochChanged { .. }) => {
                // Without a record, the other command has enabled the account too.
                let now = Disablement::fetch(&*self.directory, record.id).await?;
                if now.is_none() {
                    return Ok(reply);
                }
                self.change(set_enabled(&record, false)).await?;
                Err(AdminError::Unavailable(format!(
                    "{address} was changed concurrently, and is still disabled; repeat the command"
                )))
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// Returns the authority that disabled an account; `None` if it is enabled.
    pub(crate) async fn disabled_by(
        &self,
        record: &AccountRecord,
    ) -> Result<Option<DisablingAuthority>, AdminError> {
        let state = self.disablement(record).await?;
        Ok(state.map(|state| match state.by {
            DisabledBy::Ldap => DisablingAuthority::Ldap,
            DisabledBy::Domain => DisablingAuthority::Domain,
            DisabledBy::Site => DisablingAuthority::Site,
        }))
    }

    /// Reads the state of a disabled account; `None` if it is enabled.
    pub(crate) async fn disablement(
        &self,
        record: &AccountRecord,
    ) -> Result<Option<Disablement>, AdminError> {
        if record.enabled {
            return Ok(None);
        }
        Ok(Some(Disablement::in_force(&*self.directory, record.id).await?))
    }

    /// Records that `by` disables the account.
    pub(crate) async fn record_disabling(
        &self,
        by: Operator<'_>,
        account: AccountId,
    ) -> Result<(), AdminError> {
        let after = |record: &AccountRecord, stored| {
            Some(Disablement::after_disabling(record, stored, rank(by)))
        };
        self.update_disablement(account, &after).await.map(drop)
    }

    /// Suspends a disabled account's forwarding before it gets `targets`, if any of them is remote.
    pub(crate) async fn suspend_forwarding(
        &self,
        account: AccountId,
        targets: &[Address],
    ) -> Result<(), AdminError> {
        if self.first_remote(targets).await?.is_none() {
            return Ok(());
        }
        let after = |record: &AccountRecord, stored: Option<Disablement>| {
            let stored = stored.unwrap_or(Disablement::UNRECORDED);
            (!record.enabled).then_some(Disablement { suspends_forwarding: true, ..stored })
        };
        self.update_disablement(account, &after).await?;
        Ok(())
    }

    /// Lets a disabled account use the forwarding that an administrator has just set. Returns
    /// false if that changes nothing.
    pub(crate) async fn resume_forwarding(&self, account: AccountId) -> Result<bool, AdminError> {
        let after = |record: &AccountRecord, stored: Option<Disablement>| {
            let stored = (!record.enabled).then(|| stored.unwrap_or(Disablement::UNRECORDED))?;
            Some(Disablement { suspends_forwarding: false, ..stored })
        };
        self.update_disablement(account, &after).await
    }

    /// Lets a disabled account use the script that an administrator has just stored or activated.
    /// Returns false if that changes nothing.
    pub(crate) async fn resume_scripts(&self, account: AccountId) -> Result<bool, AdminError> {
        let after = |record: &AccountRecord, stored: Option<Disablement>| {
            let stored = (!record.enabled).then(|| stored.unwrap_or(Disablement::UNRECORDED))?;
            Some(Disablement { suspends_scripts: false, ..stored })
        };
        self.update_disablement(account, &after).await
    }

    /// Describes the suspension of an account's forwarding to `targets`, if any of them is affected.
    pub(crate) async fn forwarding_suspension(
        &self,
        account: AccountId,
        targets: &[Address],
    ) -> Result<Option<String>, AdminError> {
        let directory = &*self.directory;
        if self.first_remote(targets).await?.is_none() {
            return Ok(None);
        }
        let Some(record) = directory.account_by_id(account).await? else {
            return Ok(None);
        };
        let state = self.disablement(&record).await?;
        let cause = if is_suspended(directory, &record.address.domain).await? {
            "the domain is suspended"
        } else if state.is_some_and(|of| of.suspends_forwarding) {
            "the account is disabled"
        } else {
            return Ok(None);
        };
        Ok(Some(format!("remote targets get no mail while {cause}")))
    }

    /// Stores the record that `after` derives from the account and its present record, if any.
    /// Returns false if nothing was stored.
    async fn update_disablement(
        &self,
        account: AccountId,
        after: &(dyn Fn(&AccountRecord, Option<Disablement>) -> Option<Disablement> + Sync),
    ) -> Result<bool, AdminError> {
        let directory = &*self.directory;
        for _ in 0..ATTEMPTS_MAX {
            let stored = Disablement::fetch(directory, account).await?;
            let (before, version) = stored.map_or((None, 0), |of| (Some(of.value), of.version));
            let record = directory.account_by_id(account).await?;
            // An account that is being restored gets the record of the backup.
            let record = record.filter(|record| record.enabled || !is_staged(&record.address));
            let wanted = record.and_then(|record| after(&record, before));
            let Some(wanted) = wanted.filter(|wanted| Some(*wanted) != before) else {
                return Ok(false);
            };
            let change = PolicyChange {
                version_before: Some(version),
                ..policies::put(Disablement::key(account), &wanted)
            };
            match policies::change(directory, vec![change]).await? {
                Ok(_) => return Ok(true),
                Err(MetaRefusal::EpochChanged { .. }) => {}
                Err(refusal) => return Err(refusal.into()),
            }
        }
        let cause = "other commands are changing the account";
        Err(AdminError::Unavailable(cause.to_owned()))
    }
}

fn rank(by: Operator<'_>) -> DisabledBy {
    match by.scope.is_site() {
        true => DisabledBy::Site,
        false => DisabledBy::Domain,
    }
}

fn set_enabled(record: &AccountRecord, enabled: bool) -> MetaCommand {
    let address = record.address.clone();
    MetaCommand::SetEnabled { address, enabled }
}
