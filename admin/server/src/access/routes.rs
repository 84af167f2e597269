//! Checks of requests that would reroute mail without naming its recipient.

use std::collections::BTreeSet;

use mailrook_admin_api::{AdminRequest, LifecycleRequest, Target};
use mailrook_types::{Address, Domain};

use super::{ScopedHandler, reach::Reach};
use crate::{request_handler::AdminError, sieve::decode_script};

impl ScopedHandler<'_> {
    /// Fails if a request whose targets are in the scope would route mail across its border.
    pub(super) async fn check_routes(&self, request: &AdminRequest) -> Result<(), AdminError> {
        match request {
            AdminRequest::DomainCatchAll { domain, .. } => self.check_catch_all(domain).await,
            AdminRequest::Lifecycle(LifecycleRequest::AccountRename { from, to, .. }) => {
                self.check_seniority(from, to).await
            }
            AdminRequest::SievePut { script, .. } => self.check_redirects(script).await,
            _ => Ok(()),
        }
    }

    async fn check_catch_all(&self, domain: &Domain) -> Result<(), AdminError> {
        let domain = self.handler.directory.canonical_domain(domain).await?;
        let mail = self.privileged_mail().await?;
        let known = mail.catch_alls.get(&domain).copied().map(Reach::Mail);
        match known.or(mail.is_incomplete.then_some(Reach::TooFar)) {
            Some(reach) => Err(reach.denial(format!("the catch-all of {domain}"))),
            None => Ok(()),
        }
    }

    /// Refuses to move an account into a domain where it would be the oldest, if the oldest account
    /// gets privileged mail.
    async fn check_seniority(&self, from: &Address, to: &Address) -> Result<(), AdminError> {
        let (from, to) = (self.folded(from).await?, self.folded(to).await?);
        let Some(record) = self.handler.directory.account_by_address(&from).await? else {
            return Ok(());
        };
        let mail = self.privileged_mail().await?;
        match mail.gained_in(&to.domain, Some(record.id)) {
            Some(privilege) => Err(Reach::Mail(privilege).denial(to)),
            None => Ok(()),
        }
    }

    /// Holds the redirects of a script to the same rule as forwarding targets.
    async fn check_redirects(&self, script: &str) -> Result<(), AdminError> {
        let text = decode_script(script)?;
        let mut domains = BTreeSet::new();
        for target in self.handler.sieve.redirect_targets(&text).await? {
            if domains.insert(target.domain.clone()) {
                self.check(Target::Destination(&target), true).await?;
            }
        }
        Ok(())
    }
}
