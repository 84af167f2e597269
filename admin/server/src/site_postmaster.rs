//! Choice of the site's postmaster, and its check in `mailrook doctor`.

use mailrook_admin_api::{AdminRequest, AdministratorReply, Finding, LifecycleRequest, Severity};
use mailrook_store_api::{
    DirectoryCalls,
    meta::{RecipientResolution, meta_list},
    site_domain::{SiteDomain, SiteDomainOrigin},
};
use mailrook_types::{Domain, Feature};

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
        if changes_domains && self.mailstore.has_feature(Feature::SitePostmaster).await? {
            SiteDomain::record(&*self.directory).await?;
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
            self.mailstore.require(Feature::SitePostmaster).await??;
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

    /// Warns if the site's own mail may go to a customer.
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
        if let RecipientResolution::Local { accounts, .. } = directory.resolve(&postmaster).await?
            && let [only] = &accounts[..]
            && only.address.domain != directory.canonical_domain(domain).await?
            && directory.traversed_aliases(&postmaster).await?.is_empty()
        {
            let text = format!(
                "Mail for the site's postmaster goes to {}, because {domain} has no account.",
                only.address
            );
            let advice = format!("Run `mailrook alias add {postmaster} ADDRESS`.");
            return Ok(Some(warning(text).with_advice(advice)));
        }
        if site.origin != SiteDomainOrigin::Default {
            return Ok(None);
        }
        let domains = directory.list(meta_list::domains()).all().await?;
        let is_shared = (domains.iter()).any(|of| of.alias_of.is_none() && of.domain != *domain);
        Ok(is_shared.then(|| {
            let text = format!(
                "Mail for the site's postmaster goes to {postmaster}. Nobody chose that domain, and \
                 no local domain contains the hostname."
            );
            warning(text)
                .with_advice("Name the site's own domain: `mailrook admin postmaster DOMAIN`.")
        }))
    }
}
