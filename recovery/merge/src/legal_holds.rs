//! Legal holds that were set in an abandoned history. One that was lifted there stays in force.

use std::collections::{BTreeMap, HashMap};

use mailrook_admin_api::{LegalHoldRequest, LegalHoldScope};
use mailrook_limits::retention::{LegalHold, RetentionPolicy};
use mailrook_store_api::meta::{
    AccountRecord, PolicyKind, PolicySelection, PolicySubject, meta_list,
};
use mailrook_types::{AccountId, Address, Timestamp};

use crate::report::MergeReport;
use mailrook_restore::{
    account_state::DirectoryState,
    admin_connection::AdminConnection,
    current_names::CurrentNames,
    error::RestoreError,
    live_directory::{LiveDirectory, is_staging_address},
};

/// Legal holds that began after the fork.
#[derive(Default)]
pub(crate) struct NewLegalHolds {
    reasons: HashMap<PolicySubject, String>,
    /// Accounts that they cover, each with its reason.
    accounts: BTreeMap<AccountId, (AccountRecord, String)>,
}

/// Legal holds under the names of the running cluster.
#[derive(Default)]
pub(crate) struct LegalHoldPlan {
    pub(crate) scopes: Vec<(LegalHoldScope, String)>,
    /// Held accounts that the cluster lacks.
    pub(crate) missing: Vec<Address>,
}

impl NewLegalHolds {
    /// Reads the end of the history. Without a known fork, all its legal holds are new.
    pub(crate) fn read(
        at_end: &DirectoryState<'_>,
        fork_time: Option<Timestamp>,
    ) -> Result<NewLegalHolds, RestoreError> {
        let mut new = NewLegalHolds::default();
        let all =
            at_end.list(meta_list::policies(PolicySelection::Kind(PolicyKind::LEGAL_HOLD)))?;
        for record in all.into_iter().filter(|record| Some(record.modified) > fork_time) {
            let hold: LegalHold = serde_json::from_slice(&record.value).unwrap_or_default();
            new.reasons.insert(record.key.owner, hold.reason);
        }
        for record in at_end.accounts()?.into_iter().filter(|of| !is_staging_address(&of.address)) {
            let owners = RetentionPolicy::owners(&record);
            if let Some(reason) = owners.iter().find_map(|owner| new.reasons.get(owner)) {
                new.accounts.insert(record.id, (record, reason.clone()));
            }
        }
        Ok(new)
    }

    pub(crate) fn covers(&self, account: AccountId) -> bool {
        self.accounts.contains_key(&account)
    }

    /// Translates the legal holds. An account that has left a held domain gets one of its own.
    pub(crate) fn plan(
        &self,
        names: &CurrentNames,
        locate: &dyn Fn(&AccountRecord) -> Result<Option<Address>, RestoreError>,
    ) -> Result<LegalHoldPlan, RestoreError> {
        let mut plan = LegalHoldPlan::default();
        for (owner, reason) in &self.reasons {
            if let PolicySubject::Domain(domain) = names.subject(owner) {
                plan.scopes.push((LegalHoldScope::Domain(domain), reason.clone()));
            }
        }
        for (record, reason) in self.accounts.values() {
            let record = names.record(record.clone());
            let is_own = self.reasons.contains_key(&PolicySubject::Account(record.id));
            match locate(&record) {
                Ok(Some(now)) if !is_own && now.domain == record.address.domain => {}
                Ok(Some(now)) => plan.scopes.push((LegalHoldScope::Account(now), reason.clone())),
                Ok(None) | Err(RestoreError::Refused(_)) => plan.missing.push(record.address),
                Err(error) => return Err(error),
            }
        }
        Ok(plan)
    }

    /// Sets the legal holds, unless this is a dry run. Returns a problem for each that is missing.
    pub(crate) fn set(
        &self,
        server: &AdminConnection,
        at_end: &DirectoryState<'_>,
        report: &mut MergeReport,
    ) -> Result<Vec<String>, RestoreError> {
        if self.reasons.is_empty() {
            return Ok(Vec::new());
        }
        let live = LiveDirectory::load(server)?;
        let plan = self.plan(&CurrentNames::load(at_end, &live)?, &|record| {
            // A dry run only lists the accounts that it would recreate.
            let is_due = report.dry_run && report.recreated.contains(&record.address.to_string());
            Ok(live.locate(record, server)?.or(is_due.then(|| record.address.clone())))
        })?;
        let problem = |scope: String, why: &str| format!("Legal hold on {scope}: {why}");
        let why = "the account has been removed. Restore it with `mailrook restore account`";
        let mut problems =
            Vec::from_iter(plan.missing.iter().map(|of| problem(of.to_string(), why)));
        let in_force = server.send(LegalHoldRequest::list())?;
        for (scope, reason) in plan.scopes {
            // One that exists keeps its reason, but may not have reached every shard.
            let existing = in_force.iter().find(|hold| hold.scope == scope);
            let reason = existing.map_or(reason, |hold| hold.reason.clone());
            let set = LegalHoldRequest::set(scope.clone(), reason).request;
            let sent = if report.dry_run { Ok(()) } else { server.execute(&set) };
            match sent {
                Ok(()) => report.legal_holds.extend([scope.to_string()]),
                Err(RestoreError::Refused(why)) => problems.push(problem(scope.to_string(), &why)),
                Err(error) => return Err(error),
            }
        }
        Ok(problems)
    }
}
