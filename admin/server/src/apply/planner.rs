//! Finds an order of changes that the directory accepts.

use std::{
    collections::{HashMap, HashSet},
    fmt::Display,
};

use mailrook_account_sync::Link;
use mailrook_admin_api::{AdminRequest, ApplyPlan, ApplyProblem, ApplyStep, Declaration};
use mailrook_shared_state::policies::{Policy, Stored};
use mailrook_store_api::meta::{
    DirectoryContents, DirectoryDraft, MetaCommand, PolicyChange, PolicyKey, PolicySubject,
    meta_command,
};
use mailrook_types::Domain;

use super::aliases::explain_loops;
use crate::AdminError;

/// Draft of the directory, and the steps that led to it.
pub(super) struct Planner {
    pub(super) draft: DirectoryDraft,
    /// Declared domains that have no DKIM keys.
    pub(super) without_keys: HashSet<Domain>,
    /// Key that is being planned, at which a refusal is reported.
    pub(super) key: Option<&'static str>,
    /// True once nothing else makes progress. Changed earlier, a catch-all would take the mail of
    /// addresses that are yet to be added, or its removal would have that mail rejected.
    pub(super) plans_catch_alls: bool,
    /// Index of the declaration that is being planned.
    current: usize,
    /// Index of the declaration of each object.
    claims: HashMap<String, usize>,
    steps: Vec<ApplyStep>,
}

/// Reason why the draft cannot be made to match a declaration.
pub(super) struct Refusal(String);

impl<E: Display> From<E> for Refusal {
    fn from(error: E) -> Refusal {
        Refusal(error.to_string())
    }
}

impl Planner {
    pub(super) fn new(
        contents: DirectoryContents,
        without_keys: HashSet<Domain>,
    ) -> Result<Planner, AdminError> {
        let draft = DirectoryDraft::new(contents);
        Ok(Planner {
            draft: draft.map_err(|error| AdminError::Internal(error.to_string()))?,
            without_keys,
            key: None,
            plans_catch_alls: false,
            current: 0,
            claims: HashMap::new(),
            steps: Vec::new(),
        })
    }

    /// Retries refused declarations for as long as others make progress: an alias may need a later
    /// one, and a quota the room that another frees. This ends because each object has one declaration.
    pub(super) fn plan(mut self, declarations: &[Declaration]) -> ApplyPlan {
        let mut pending = Vec::from_iter(0..declarations.len());
        pending.sort_by_key(|at| match &declarations[*at] {
            Declaration::Site(_) => 0,
            Declaration::Domain(domain) if domain.alias_of.is_none() => 1,
            Declaration::Domain(_) => 2,
            Declaration::Account(_) => 3,
            Declaration::Alias(_) => 4,
            Declaration::Rule(_) => 5,
        });
        // Until its domain exists, a misspelt target would pass as a remote address.
        for &at in &pending {
            if let Declaration::Domain(domain) = &declarations[at] {
                self.current = at;
                // A refusal recurs below.
                let _ = self.add_domain(domain);
            }
        }
        loop {
            let planned = self.steps.len();
            let attempt = |at: usize| self.attempt(at, &declarations[at]).err();
            let mut problems = Vec::from_iter(pending.into_iter().filter_map(attempt));
            if problems.is_empty() {
                return ApplyPlan { steps: self.steps, ..ApplyPlan::default() };
            }
            let is_stalled = self.steps.len() == planned;
            if is_stalled && self.plans_catch_alls {
                explain_loops(&mut problems, declarations);
                return ApplyPlan { problems, ..ApplyPlan::default() };
            }
            self.plans_catch_alls |= is_stalled;
            pending = problems.iter().map(|problem| problem.declaration).collect();
        }
    }

    /// Refuses a second declaration of an object.
    pub(super) fn claim(&mut self, object: &str) -> Result<(), Refusal> {
        let first = self.claims.entry(object.to_owned()).or_insert(self.current);
        match *first == self.current {
            true => Ok(()),
            false => Err(format!("{object} is declared twice").into()),
        }
    }

    /// Applies to the draft the command that a step will cause.
    pub(super) fn execute(&mut self, command: MetaCommand) -> Result<(), Refusal> {
        Ok(self.draft.execute(command)??)
    }

    pub(super) fn change_policy(&mut self, change: PolicyChange) -> Result<(), Refusal> {
        self.execute(meta_command::change_policies(vec![change]).request)
    }

    pub(super) fn add_step(
        &mut self,
        description: String,
        request: &AdminRequest,
    ) -> Result<(), Refusal> {
        crate::request_checks::check_request(request)?;
        self.steps.push(ApplyStep::new(self.current, description, request)?);
        Ok(())
    }

    pub(super) fn policy<P: Policy>(&self, key: &PolicyKey) -> Result<Option<P>, Refusal> {
        let stored = self.draft.policy(key)?.map(Stored::<P>::try_from);
        Ok(stored.transpose()?.map(|stored| stored.value))
    }

    /// Refuses a change that the next sync from LDAP would undo.
    pub(super) fn refuse_synced(
        &self,
        owner: PolicySubject,
        is_synced: fn(Link) -> bool,
    ) -> Result<(), Refusal> {
        let text = "this is synced from LDAP: change it there, or run `mailrook account unlink`";
        match self.policy::<Link>(&Link::key(owner))?.is_some_and(is_synced) {
            true => Err(text.into()),
            false => Ok(()),
        }
    }

    fn attempt(&mut self, at: usize, declaration: &Declaration) -> Result<(), ApplyProblem> {
        (self.current, self.key) = (at, None);
        let outcome = match declaration {
            Declaration::Site(quota) => {
                self.claim("the site").and_then(|()| self.plan_default_quota(None, *quota))
            }
            Declaration::Domain(domain) => self.plan_domain(domain),
            Declaration::Account(account) => self.plan_account(account),
            Declaration::Alias(alias) => self.plan_alias(alias),
            Declaration::Rule(rule) => self.plan_rule(rule),
        };
        outcome.map_err(|Refusal(message)| ApplyProblem {
            declaration: at,
            key: self.key.map(str::to_owned),
            message,
        })
    }
}
