//! Suspension of the mail that leaves the site from a disabled account or a suspended domain.
//!
//! Only actions with a remote recipient come here, so an ordinary delivery reads nothing.

use mailrook_directory::disablement::Disablement;
use mailrook_directory::domain_controls::is_suspended;
use mailrook_sieve::Action;
use mailrook_sieve_mail::Setting;
use mailrook_store_api::{StoreError, meta::RecipientResolution};
use mailrook_types::Address;

use super::{Planner, targets::may_be_srs};

impl Planner<'_> {
    /// Returns the reason why the action may not pass the message on to remote addresses.
    pub(super) async fn forwarding_suspension(
        &self,
        action: &Action,
    ) -> Result<Option<&'static str>, StoreError> {
        let of_domain = self.domain_suspension(action).await?;
        if of_domain.is_some() || !self.is_users(action) {
            return Ok(of_domain);
        }
        let directory = &*self.attempt.service.dependencies.directory;
        let account = self.attempt.copy.account;
        let record = directory.account_by_id(account).await?;
        if record.is_none_or(|record| record.enabled) {
            return Ok(None);
        }
        let state = Disablement::in_force(directory, account).await?;
        let script = self.chain.scripts.get(action.chain_index);
        let suspends = match script.and_then(|script| script.setting) {
            Some(Setting::Forwarding) => state.suspends_forwarding,
            _ => state.suspends_scripts,
        };
        Ok(suspends.then_some("the account is disabled"))
    }

    /// Like [`Planner::forwarding_suspension`], for a notification to these recipients.
    pub(super) async fn notification_suspension(
        &self,
        action: &Action,
        recipients: &[Address],
    ) -> Result<Option<&'static str>, StoreError> {
        let directory = &self.attempt.service.dependencies.directory;
        for to in recipients {
            let is_remote = match directory.resolve(to).await? {
                RecipientResolution::NotLocal => true,
                RecipientResolution::Local { elsewhere, .. } => !elsewhere.is_empty(),
                RecipientResolution::NoSuchUser | RecipientResolution::TooManyTargets => false,
            };
            // The local transport relays mail from the null sender to the owner of an SRS address.
            if is_remote || may_be_srs(to) {
                return self.forwarding_suspension(action).await;
            }
        }
        Ok(None)
    }

    /// Returns a reason if the account's domain is suspended, which stops all but the site's scripts.
    pub(super) async fn domain_suspension(
        &self,
        action: &Action,
    ) -> Result<Option<&'static str>, StoreError> {
        let directory = &*self.attempt.service.dependencies.directory;
        let is_stopped = is_suspended(directory, &self.attempt.recipient.owner.domain).await?
            && !self.chain.is_sites(action.chain_index);
        Ok(is_stopped.then_some("the domain is suspended"))
    }
}
