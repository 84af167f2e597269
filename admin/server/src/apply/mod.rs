//! Plans of `mailrook apply`.
//!
//! Each change is tried on a draft of the directory, so the state machine's own checks find every
//! refusal before anything changes. The steps of a plan are ordinary requests, which the caller
//! sends: each is authorized, audited and checked again.

mod accounts;
mod aliases;
mod domains;
mod planner;
mod rules;

use std::collections::HashSet;

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{AdminReply, Declaration, Finding, Severity, Subsystem};
use mailrook_policies as policies;
use mailrook_sender::{mark_domains, unfinished_domains};
use mailrook_store_api::{
    AccountDirectory, DirectoryCalls,
    meta::{
        DirectoryContents, PolicyKind, PolicySelection, PolicySubject, SETTING_ABUSE,
        SETTING_POSTMASTER, meta_list, meta_query,
    },
};
use mailrook_types::{Domain, RecipientDelimiters};

use self::planner::Planner;
use crate::request_handler::{AdminError, AdminResult, DONE, RequestHandler};

/// Kinds of policy records that a plan changes, or that can forbid a change.
const POLICY_KINDS: [PolicyKind; 8] = [
    PolicyKind::RULE,
    PolicyKind::DISPLAY_NAME,
    PolicyKind::DEFAULT_QUOTA,
    PolicyKind::DOMAIN_LIMITS,
    PolicyKind::LDAP_LINK,
    PolicyKind::DEFAULT_ALIAS,
    PolicyKind::SITE_POSTMASTER,
    PolicyKind::MASTER,
];

/// Number of concurrent directory lookups; concurrent reads share a read barrier.
const LOOKUPS_AT_ONCE: usize = 64;

/// Reports the domains whose unknown recipients are deferred until `mailrook apply` completes.
pub async fn unfinished_apply(directory: &dyn AccountDirectory) -> Option<Finding> {
    let domains = unfinished_domains(directory).await.ok()?;
    let first = domains.first()?;
    let names = Vec::from_iter(domains.iter().map(Domain::to_string)).join(", ");
    let found = format!(
        "`mailrook apply` is still running, or was interrupted, so unknown recipients are deferred \
         in {names}."
    );
    let advice = "If it was interrupted, run it again with a file that declares these domains. \
                  Otherwise the deferral ends after five days.";
    let finding = Finding::new(Severity::Warning, "domain", first, found).with_advice(advice);
    Some(finding.in_subsystem(Subsystem::Configuration))
}

impl RequestHandler {
    pub(super) async fn plan_apply(&self, declarations: Vec<Declaration>) -> AdminResult {
        let mut contents = self.directory_contents().await?;
        let mut domains = Vec::new();
        for declaration in &declarations {
            let Declaration::Domain(domain) = declaration else {
                continue;
            };
            domains.push(domain.name.clone());
            // Any policy record keeps a primary domain from becoming an alias domain.
            let is_converted = domain.alias_of.is_some()
                && (contents.domains.iter())
                    .any(|of| of.domain == domain.name && of.alias_of.is_none());
            if is_converted {
                let own = PolicySelection::Referring(PolicySubject::Domain(domain.name.clone()));
                let records = policies::records(&*self.directory, own).await?;
                contents.policies.extend(records);
            }
        }
        let marked = unfinished_domains(&*self.directory).await?;
        let mut unfinished = domains.clone();
        unfinished.retain(|name| {
            marked.contains(name) || !contents.domains.iter().any(|of| of.domain == *name)
        });
        let lookups = stream::iter(domains).map(|domain| self.if_without_keys(domain));
        let found: Vec<_> = lookups.buffered(LOOKUPS_AT_ONCE).try_collect().await?;
        let without_keys: HashSet<Domain> = found.into_iter().flatten().collect();
        let held = Box::pin(self.held_declarations(&declarations)).await?;
        let plan =
            move || Planner::new(contents, without_keys).map(|planner| planner.plan(&declarations));
        let planned = tokio::task::spawn_blocking(plan).await;
        let mut apply_plan = planned.map_err(|error| AdminError::Internal(error.to_string()))??;
        if !held.is_empty() {
            apply_plan.steps.clear();
            apply_plan.problems.extend(held);
        }
        apply_plan.unfinished_domains = unfinished;
        Ok(AdminReply::ApplyPlan { apply_plan })
    }

    pub(super) async fn mark_domains(&self, domains: &[Domain], unfinished: bool) -> AdminResult {
        mark_domains(&*self.directory, domains, unfinished).await?;
        Ok(DONE)
    }

    /// Reads records before those that they refer to, so that concurrent additions leave no
    /// reference dangling.
    async fn directory_contents(&self) -> Result<DirectoryContents, AdminError> {
        let directory = &*self.directory;
        let mut contents = DirectoryContents::default();
        for kind in POLICY_KINDS {
            // Nodes of an older version cannot be asked for policy records.
            if directory.setting(&kind.version_setting()).await?.is_some() {
                let records = policies::records(directory, PolicySelection::Kind(kind)).await?;
                contents.policies.extend(records);
            }
        }
        for name in [SETTING_POSTMASTER, SETTING_ABUSE, RecipientDelimiters::SETTING] {
            if let Some(value) = directory.setting(name).await? {
                contents.settings.push((name, value));
            }
        }
        contents.aliases = directory.list(meta_list::aliases(None)).all().await?;
        contents.accounts = directory.list(meta_list::accounts(None)).all().await?;
        contents.domains = directory.list(meta_list::domains()).all().await?;
        let cluster = directory.read(meta_query::cluster_settings()).await?;
        contents.feature_level = cluster.feature_level;
        Ok(contents)
    }

    async fn if_without_keys(&self, domain: Domain) -> Result<Option<Domain>, AdminError> {
        let keys = self.keys(&domain).await?;
        Ok(keys.keys().is_empty().then_some(domain))
    }
}
