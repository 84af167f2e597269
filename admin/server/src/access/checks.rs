//! Checks the objects that a request names against the caller's grant (role and domains).

use std::collections::BTreeSet;

use mailrook_admin_api::{Permission, Target};
use mailrook_rules::MailboxPattern;
use mailrook_types::{Address, Domain};

use super::{ScopedHandler, permission::denial};
use crate::{browser_sessions::account_of_browser_id, request_handler::AdminError};

type CheckResult = Result<(), AdminError>;

impl ScopedHandler<'_> {
    /// Fails unless the caller may read the target or, with `is_change`, change it.
    pub(super) async fn check(&self, target: Target<'_>, is_change: bool) -> CheckResult {
        // This reads nothing, so such lookups still work while the directory is unavailable.
        if self.scope.is_site() && !is_change {
            return Ok(());
        }
        match target {
            Target::Site => Err(AdminError::Forbidden(
                "your role does not cover the whole site: specify one of your domains".to_owned(),
            )),
            Target::SharedScript => Err(denial(Permission::Site, "changing a shared script")),
            Target::Domain(domain) => self.check_domain(domain),
            Target::Grantee(address) => self.check_domain(&address.domain),
            Target::Subject(address) => self.check_subject(address, is_change).await,
            Target::Stopped(address) => self.check_stop(address, is_change).await,
            Target::User(address) => {
                self.check_stop(address, is_change).await?;
                self.handler.known_account(address).await.map(drop)
            }
            Target::Destination(address) => self.check_own_or_remote(&address.domain).await,
            Target::Senders(entry) => self.check_senders(entry).await,
            Target::Quota(address, limits) => self.check_quota(address, limits).await,
            Target::Session(id) => self.check_session(id, is_change).await,
            Target::Rules(ids) => self.check_rules(ids).await,
        }
    }

    fn check_domain(&self, domain: &Domain) -> CheckResult {
        match self.scope.contains(domain) {
            true => Ok(()),
            false => Err(outside_scope(domain)),
        }
    }

    /// Refuses addresses in local domains outside the caller's scope. The handler would reveal
    /// whether an address exists there, and an alias's targets may send from the alias and inherit
    /// its grants.
    async fn check_own_or_remote(&self, domain: &Domain) -> CheckResult {
        match self.scope.is_foreign(&*self.handler.directory, domain).await? {
            true => Err(outside_scope(domain)),
            false => Ok(()),
        }
    }

    async fn check_senders(&self, entry: &str) -> CheckResult {
        for word in entry.split(',') {
            let pattern = MailboxPattern::parse(&word.trim().to_lowercase()).ok();
            if let Some(address) = pattern.and_then(|pattern| pattern.address()) {
                self.check_own_or_remote(&address.domain).await?;
            }
        }
        Ok(())
    }

    async fn check_subject(&self, address: &Address, is_change: bool) -> CheckResult {
        self.check_domain(&address.domain)?;
        if is_change && let Some(reach) = self.protection(address).await? {
            return Err(reach.denial(address));
        }
        Ok(())
    }

    /// Like [`Self::check_subject`], for a change that gives no access to the account.
    async fn check_stop(&self, address: &Address, is_change: bool) -> CheckResult {
        self.check_domain(&address.domain)?;
        if is_change && let Some(reach) = self.protection_from_stop(address).await? {
            return Err(reach.denial(address));
        }
        Ok(())
    }

    async fn check_session(&self, id: &str, is_change: bool) -> CheckResult {
        match self.session_user(id).await? {
            Some(user) if self.scope.contains(&user.domain) => {
                self.check_stop(&user, is_change).await
            }
            _ => Err(not_in_scope("user session")),
        }
    }

    async fn session_user(&self, id: &str) -> Result<Option<Address>, AdminError> {
        if let Some(account) = account_of_browser_id(id) {
            let record = self.handler.directory.account_by_id(account).await?;
            return Ok(record.map(|record| record.address));
        }
        match self.handler.host.sessions().show(id.to_owned()).await {
            Ok(shown) => Ok((shown.session.user).and_then(|user| Address::parse(&user).ok())),
            Err(AdminError::Refused(_) | AdminError::Invalid(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn check_rules(&self, ids: &[String]) -> CheckResult {
        let rules = self.own_rules(None, usize::MAX).await?;
        for id in BTreeSet::from_iter(ids.iter().map(|id| id.trim().to_lowercase())) {
            let rule = rules.iter().find(|rule| rule.id == id);
            if let Some(account) = &rule.ok_or_else(|| not_in_scope("rule"))?.scope.account {
                self.check_subject(account, true).await?;
            }
        }
        Ok(())
    }
}

fn outside_scope(domain: &Domain) -> AdminError {
    AdminError::Forbidden(format!("your role does not cover {domain}: ask a site administrator"))
}

/// Error for an id that is unknown or in another domain; the two must be indistinguishable.
pub(super) fn not_in_scope(object: &str) -> AdminError {
    AdminError::Forbidden(format!("there is no such {object} in your domains"))
}
