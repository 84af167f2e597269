//! Choice of the site's postmaster, and its check in `mailrook doctor`.

use mailrook_admin_api::{AdminRequest, AdministratorReply, Finding, LifecycleRequest, Severity};
use mailrook_directory::site_domain::{SiteDomain, SiteDomainOrigin, default_aliases};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{RecipientResolution, meta_list},
};
use mailrook_types::{Address, Domain};

use crate::request_handler::{AdminError, RequestHandler};

impl RequestHandler {
    /// Records the site domain before a request that changes the list of domains.
    pub(crate) async fn keep_site_domain(&self, request: &AdminRequest) -> Result<(), AdminError> {
        let changes_domains = matches!(
            request,
            AdminRequest::DomainAdd { .. }
                | AdminRequest::DomainRemove { .. }
                | AdminRequest::Lifecycle(
                    LifecycleRequest::DomainAliasAdd { .. }
                        | LifecycleRequest::DomainAliasRemove { .. }
                        | LifecycleRequest::DomainRename { .. }
                )
        );
        if changes_domains {
            SiteDomain::record(&*self.directory).await?;
        }
        Ok(())
    }

    /// Prepares the removal of a domain. Fails if it is the site domain and another one, perhaps a
    /// customer's, would take over.
    pub(crate) async fn release_site_domain(&self, domain: &Domain) -> Result<(), AdminError> {
        let directory = &*self.directory;
        let mut is_site_domain = false;
        for node in self.addresses_of_nodes().await? {
            let site = SiteDomain::find(directory, &node.hostname).await?;
            is_site_domain |= site.is_some_and(|site| site.domain == *domain);
        }
        if !is_site_domain {
            return Ok(());
        }
        // An alias domain is the site domain if it contains a hostname. Its mail stays where it goes.
        let primary = directory.canonical_domain(domain).await?;
        if primary != *domain {
            SiteDomain::choose(directory, &primary).await??;
        } else if self.has_other_domain(domain).await? {
            return Err(AdminError::Refused(format!(
                "{domain} gets the mail for the site's postmaster and root: choose another domain \
                 first, with `mailrook admin postmaster DOMAIN`"
            )));
        }
        Ok(())
    }

    /// Returns the site's postmaster, after making it that of `domain` if one is given.
    pub(crate) async fn site_postmaster(
        &self,
        domain: Option<Domain>,
    ) -> Result<AdministratorReply, AdminError> {
        let mut changed = false;
        if let Some(domain) = domain {
            changed = SiteDomain::choose(&*self.directory, &domain).await??;
        }
        let hostname = self.host.site_addresses().hostname;
        let site = SiteDomain::find(&*self.directory, &hostname).await?;
        Ok(AdministratorReply {
            changed,
            postmaster: site.map(|site| site.postmaster()),
            ..AdministratorReply::default()
        })
    }

    /// Warns if the site's own mail reaches nobody, or may go to a customer.
    pub(crate) async fn examine_postmaster(
        &self,
        hostname: &Domain,
    ) -> Result<Option<Finding>, AdminError> {
        let directory = &*self.directory;
        let Some(site) = SiteDomain::find(directory, hostname).await? else {
            return Ok(None);
        };
        let (postmaster, domain) = (site.postmaster(), &site.domain);
        let warning = |text: String| Finding::new(Severity::Warning, "postmaster", hostname, text);
        if let Some(fault) = self.postmaster_fault(&postmaster).await? {
            let text = format!("Mail for the site's postmaster {fault}.");
            let advice = format!("Run `mailrook alias add {postmaster} ADDRESS`.");
            return Ok(Some(warning(text).with_advice(advice)));
        }
        if site.origin != SiteDomainOrigin::Default {
            return Ok(None);
        }
        Ok(self.has_other_domain(domain).await?.then(|| {
            let text = format!(
                "Mail for the site's postmaster goes to {postmaster}. Nobody chose that domain, and \
                 no local domain contains the hostname, so mail for other domains without a \
                 postmaster waits in the queue."
            );
            warning(text)
                .with_advice("Name the site's own domain: `mailrook admin postmaster DOMAIN`.")
        }))
    }

    /// True if the site has a primary domain besides this one.
    async fn has_other_domain(&self, domain: &Domain) -> Result<bool, AdminError> {
        let directory = &*self.directory;
        let domains = directory.list(meta_list::domains()).all().await?;
        Ok(domains.iter().any(|of| of.alias_of.is_none() && of.domain != *domain))
    }

    /// Describes what becomes of the mail of the site's postmaster, if that needs attention.
    async fn postmaster_fault(&self, postmaster: &Address) -> Result<Option<String>, AdminError> {
        let directory = &*self.directory;
        let postmaster = &directory.canonical_address(postmaster).await?;
        let RecipientResolution::Local { accounts, elsewhere, .. } =
            directory.resolve(postmaster).await?
        else {
            return Ok(None);
        };
        if elsewhere.contains(postmaster) {
            return Ok(Some("has no recipient, and waits in the queue".to_owned()));
        }
        let [only] = &accounts[..] else {
            return Ok(None);
        };
        let is_chosen = !directory.traversed_aliases(postmaster).await?.is_empty()
            && !default_aliases(directory).await?.contains(postmaster);
        let record = directory.account_by_id(only.account).await?;
        let reason = match record {
            _ if is_chosen => return Ok(None),
            _ if only.address.domain != postmaster.domain => "in another domain",
            Some(record) if !record.enabled => "disabled",
            _ => return Ok(None),
        };
        Ok(Some(format!("goes to {}, which is {reason}", only.address)))
    }
}
