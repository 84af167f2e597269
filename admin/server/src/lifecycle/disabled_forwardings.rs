//! Disabled accounts with remote forwarding about which nobody has decided: those that were
//! disabled before release 0.3.0.

use std::time::Duration;

use mailrook_admin_api::{Finding, Severity};
use mailrook_directory::disablement::Disablement;
use mailrook_store_api::{
    DirectoryCalls,
    meta::{AccountRecord, RecipientResolution, meta_list},
};
use mailrook_types::{Address, Domain};
use tokio::time::timeout;

use crate::request_handler::{AdminError, RequestHandler};

/// Time limit of the search, well within the deadline of a `doctor` request.
const SEARCH_TIME: Duration = Duration::from_secs(5);

/// Maximum number of accounts that are reported.
const REPORTED_MAX: usize = 50;

const CHECK: &str = "forwarding";

impl RequestHandler {
    /// Reports the disabled accounts of a domain whose forwarding an upgrade has suspended.
    pub(crate) async fn examine_disabled_forwardings(&self, domain: &Domain) -> Vec<Finding> {
        let mut findings = Vec::new();
        let search = self.find_disabled_forwardings(domain, &mut findings);
        let cause = match timeout(SEARCH_TIME, search).await {
            Ok(Ok(true)) => return findings,
            Ok(Ok(false)) => format!("the search stops after {REPORTED_MAX} accounts"),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "the search timed out".to_owned(),
        };
        let found = format!("Not all disabled accounts were checked for forwarding: {cause}.");
        findings.push(Finding::new(Severity::Unknown, CHECK, domain, found));
        findings
    }

    /// Returns the first of these addresses whose mail leaves the site.
    pub(crate) async fn first_remote<'a>(
        &self,
        addresses: &'a [Address],
    ) -> Result<Option<&'a Address>, AdminError> {
        for address in addresses {
            let is_remote = match self.directory.resolve(address).await? {
                RecipientResolution::NotLocal => true,
                RecipientResolution::Local { elsewhere, .. } => !elsewhere.is_empty(),
                RecipientResolution::NoSuchUser | RecipientResolution::TooManyTargets => false,
            };
            if is_remote {
                return Ok(Some(address));
            }
        }
        Ok(None)
    }

    /// Returns false if it stopped at [`REPORTED_MAX`].
    async fn find_disabled_forwardings(
        &self,
        domain: &Domain,
        findings: &mut Vec<Finding>,
    ) -> Result<bool, AdminError> {
        let mut pages = self.directory.list(meta_list::accounts(Some(domain.clone())));
        while let Some(mut records) = pages.next_page().await? {
            records.retain(|record| !record.enabled);
            for record in &records {
                if findings.len() == REPORTED_MAX {
                    return Ok(false);
                }
                findings.extend(self.disabled_forwarding(record).await?);
            }
        }
        Ok(true)
    }

    async fn disabled_forwarding(
        &self,
        record: &AccountRecord,
    ) -> Result<Option<Finding>, AdminError> {
        let stored = Disablement::fetch(&*self.directory, record.id).await?;
        if stored.is_some() {
            return Ok(None);
        }
        let onward = self.onward_of(record.id).await?;
        let mut targets = onward.forwarding.targets;
        targets.extend(onward.redirects.into_iter().map(|(_, target)| target));
        let user = &record.address;
        Ok(self.first_remote(&targets).await?.map(|target| {
            let found = format!("{user} is disabled, so it no longer forwards to {target}.");
            let advice = format!(
                "Confirm the suspension with `mailrook account disable {user}`, or end it by \
                 setting the forwarding or activating the script again."
            );
            Finding::new(Severity::Warning, CHECK, &user.domain, found).with_advice(advice)
        }))
    }
}
