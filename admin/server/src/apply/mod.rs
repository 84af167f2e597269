//! Plans of `mailrook apply`.
//!
//! The planner finds an order of changes that the state machine accepts. The steps are ordinary
//! requests, and run through their handlers on a draft, which finds every refusal before anything
//! changes. The caller then sends them: each is authorized, audited and checked again.

mod accounts;
mod aliases;
mod domains;
mod planner;
mod rules;

use std::collections::{BTreeMap, HashSet};

use futures::{StreamExt, TryStreamExt, stream};
use mailrook_admin_api::{
    AdminReply, AdminRequest, ApplyProblem, ApplyStep, Declaration, Finding, RoleGrant, Severity,
    Subsystem,
};
use mailrook_sender::{mark_domains, unfinished_domains};
use mailrook_store_api::draft::read_contents;
use mailrook_store_api::{AccountDirectory, meta::DirectoryContents};
use mailrook_types::Domain;

use self::planner::Planner;
use crate::request_handler::{AdminError, AdminResult, DONE, RequestHandler};

/// Number of concurrent directory lookups; concurrent reads share a read barrier.
const LOOKUPS_AT_ONCE: usize = 64;

/// Reports the domains whose unknown recipients are deferred until `mailrook apply` completes, or
/// `mailrook migrate check` passes.
pub async fn unfinished_apply(directory: &dyn AccountDirectory) -> Option<Finding> {
    let domains = unfinished_domains(directory).await.ok()?;
    let first = domains.first()?;
    let names = Vec::from_iter(domains.iter().map(Domain::to_string)).join(", ");
    let found = format!(
        "Unknown recipients are deferred in {names}, because `mailrook apply` or the setup of a \
         migration is unfinished."
    );
    let advice = "Repeat `mailrook apply` with a file that declares these domains, or run `mailrook \
                  migrate check --postfix DIR` until it passes. Otherwise the deferral ends after five days.";
    let finding = Finding::new(Severity::Warning, "domain", first, found).with_advice(advice);
    Some(finding.in_subsystem(Subsystem::Configuration))
}

impl RequestHandler {
    pub(super) async fn plan_apply(&self, declarations: Vec<Declaration>) -> AdminResult {
        let contents = read_contents(&*self.directory).await?;
        let mut domains = Vec::new();
        for declaration in &declarations {
            if let Declaration::Domain(domain) = declaration {
                domains.push(domain.name.clone());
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
        let mut refused = Box::pin(self.held_declarations(&declarations)).await?;
        let original = contents.clone();
        let plan =
            move || Planner::new(contents, without_keys).map(|planner| planner.plan(&declarations));
        let planned = tokio::task::spawn_blocking(plan).await;
        let mut apply_plan = planned.map_err(|error| AdminError::Internal(error.to_string()))??;
        if refused.is_empty() && !apply_plan.steps.is_empty() {
            refused = self.rehearse_steps(original, &apply_plan.steps).await?;
        }
        if !refused.is_empty() {
            apply_plan.steps.clear();
            apply_plan.problems.extend(refused);
        }
        apply_plan.unfinished_domains = unfinished;
        Ok(AdminReply::ApplyPlan { apply_plan })
    }

    pub(super) async fn mark_domains(&self, domains: &[Domain], unfinished: bool) -> AdminResult {
        mark_domains(&*self.directory, domains, unfinished).await?;
        Ok(DONE)
    }

    /// Runs the steps through their handlers on a draft, and returns the refusals. Like the real
    /// run, it skips the steps that follow a refused one of the same declaration.
    async fn rehearse_steps(
        &self,
        contents: DirectoryContents,
        steps: &[ApplyStep],
    ) -> Result<Vec<ApplyProblem>, AdminError> {
        let draft = self.with_draft(contents).await?;
        let mut problems = BTreeMap::new();
        for step in steps {
            let (declaration, request) = (step.declaration, step.request.as_bytes());
            let request = AdminRequest::from_command(request);
            let request = request.map_err(|error| AdminError::Internal(error.to_string()))?;
            // Only the caller has the password.
            let has_password = matches!(request, AdminRequest::PasswordAdd { .. });
            if has_password || problems.contains_key(&declaration) {
                continue;
            }
            match draft.rehearse(None, &RoleGrant::SITE, request).await {
                Ok(_) => {}
                Err(
                    AdminError::Refused(message)
                    | AdminError::LegalHold(message)
                    | AdminError::Invalid(message),
                ) => {
                    problems.insert(declaration, ApplyProblem { declaration, key: None, message });
                }
                Err(error) => return Err(error),
            }
        }
        Ok(problems.into_values().collect())
    }

    async fn if_without_keys(&self, domain: Domain) -> Result<Option<Domain>, AdminError> {
        let keys = self.keys(&domain).await?;
        Ok(keys.keys().is_empty().then_some(domain))
    }
}
