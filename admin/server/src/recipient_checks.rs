//! Checks of `mailrook doctor` for addresses of a local domain that reject mail unexpectedly.

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{Finding, Severity};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{RecipientResolution, meta_list},
};
use mailrook_types::{Address, Domain};

use super::request_handler::{AdminError, RequestHandler};

/// Number of concurrent directory lookups; concurrent reads share a read barrier.
const LOOKUPS_AT_ONCE: usize = 64;

/// Maximum number of dangling alias targets listed individually.
const LISTED_MAX: usize = 20;

impl RequestHandler {
    /// Finds aliases with targets that no longer exist, and a route that can never apply.
    pub(super) async fn examine_recipients(
        &self,
        domain: &Domain,
    ) -> Result<Vec<Finding>, AdminError> {
        let mut findings = Vec::new();
        if !self.directory.has_domain(domain).await? {
            return Ok(findings);
        }
        if self.host.has_route_for(domain) {
            let found = format!(
                "The [[outgoing.route]] for {domain} is never used: it is a local domain, so mail to addresses without an account is rejected."
            );
            let finding = Finding::new(Severity::Warning, "domain", domain, found);
            findings.push(
                finding.with_advice("Remove the route, or forward those addresses by aliases."),
            );
        }
        let dangling = self.dangling_targets(domain).await?;
        for (alias, target) in dangling.iter().take(LISTED_MAX) {
            let found = format!("The alias {alias} points to {target}, which does not exist.");
            let finding = Finding::new(Severity::Warning, "alias", domain, found);
            findings.push(finding.with_advice(format!("mailrook alias remove {alias} {target}")));
        }
        if dangling.len() > LISTED_MAX {
            let found = format!("{} more alias targets do not exist.", dangling.len() - LISTED_MAX);
            findings.push(Finding::new(Severity::Warning, "alias", domain, found));
        }
        Ok(findings)
    }

    /// Finds the aliases with a local target that is neither an account nor an alias, as (alias,
    /// target) pairs.
    async fn dangling_targets(
        &self,
        domain: &Domain,
    ) -> Result<Vec<(Address, Address)>, AdminError> {
        let mut dangling = Vec::new();
        let mut aliases = self.directory.list(meta_list::aliases(Some(domain.clone())));
        while let Some(page) = aliases.next_page().await? {
            let mut links = Vec::new();
            for alias in page {
                links.extend(
                    alias.targets.into_iter().map(|target| (alias.address.clone(), target)),
                );
            }
            let lookups = stream::iter(links).map(|link| self.if_dangling(link));
            let found: Vec<_> = lookups.buffered(LOOKUPS_AT_ONCE).try_collect().await?;
            dangling.extend(found.into_iter().flatten());
        }
        Ok(dangling)
    }

    async fn if_dangling(
        &self,
        link: (Address, Address),
    ) -> Result<Option<(Address, Address)>, AdminError> {
        let resolution = self.directory.resolve(&link.1).await?;
        Ok((resolution == RecipientResolution::NoSuchUser).then_some(link))
    }
}
