//! `mailrook account sync --explain`: diagnoses a user, first in LDAP and then in the directory.

use std::iter::once;

use mailrook_admin_types::{
    AccountSyncChange, AccountSyncOptions, AccountSyncReport, AccountSyncStep,
};
use mailrook_ldap::{EntryId, User};
use mailrook_store_api::{StoreError, meta::AccountRecord};
use mailrook_types::Address;

use super::{SyncService, report::clipped};
use crate::preview_entry;

/// Result of a step, or the cause of its failure with the remedy.
type Verdict = Result<String, String>;

impl SyncService {
    /// Traces a login name or address through LDAP and the directory. Changes nothing, but a wrong
    /// password counts towards the server's lockout.
    pub async fn explain(&self, login: &str, password: Option<&str>) -> Vec<AccountSyncStep> {
        let explanation = self.source.explain(login, password).await;
        let in_ldap = explanation.steps.into_iter();
        let mut steps = Vec::from_iter(in_ldap.map(|of| step(&of.action, of.outcome)));
        let (id, account) = match explanation.user {
            Some(user) => (Some(user.id.clone()), self.find_account(&user).await),
            None => match self.account_named(login).await {
                Ok(None) => return steps,
                Ok(Some(record)) => (record.ldap_id().map(EntryId), Ok(describe(&record))),
                Err(error) => (None, Err(error)),
            },
        };
        let account = account.unwrap_or_else(|error| Err(error.to_string()));
        steps.push(step("find the account", account));
        if let Some(id) = id {
            let options = self.options(&AccountSyncOptions {
                dry_run: true,
                ..AccountSyncOptions::default()
            });
            let (directory, source) = (&*self.directory, &*self.source);
            let report = preview_entry(directory, &self.renames, source, &options, &id).await;
            let verdicts = preview(&report.into()).into_iter();
            steps.extend(verdicts.map(|verdict| step("preview the next sync", verdict)));
        }
        steps
    }

    async fn account_named(&self, login: &str) -> Result<Option<Box<AccountRecord>>, StoreError> {
        match Address::parse_lenient(login) {
            Ok(address) => self.account_at(&address).await,
            Err(_) => Ok(None),
        }
    }

    async fn account_at(
        &self,
        address: &Address,
    ) -> Result<Option<Box<AccountRecord>>, StoreError> {
        let address = self.directory.canonical_address(address).await?;
        self.directory.account_by_address(&address).await
    }

    /// Looks for the entry's account under each of its addresses.
    async fn find_account(&self, user: &User) -> Result<Verdict, StoreError> {
        let mut obstacle = None;
        for address in user.address.iter().chain(&user.aliases) {
            match self.account_at(address).await? {
                Some(record) if record.ldap_id().as_ref() == Some(&user.id.0) => {
                    return Ok(describe(&record));
                }
                Some(record) => obstacle = obstacle.or(Some(record)),
                None => {}
            }
        }
        let Some(main) = &user.address else {
            let text = "the entry has no valid address: check ldap.address_attribute";
            return Ok(Err(text.to_owned()));
        };
        let mut local = None;
        for address in once(main).chain(&user.aliases) {
            if self.directory.has_domain(&address.domain).await? {
                local = Some(address);
                break;
            }
        }
        let address = local.unwrap_or(main);
        Ok(Err(match obstacle {
            Some(other) if other.ldap_id().is_none() => format!(
                "{0} is a local or offboarded account; link it with `mailrook account sync --adopt {0}`",
                other.address
            ),
            Some(other) => format!("{} is synced from another entry", other.address),
            None if local.is_some() => format!("there is no account {address} yet"),
            None => format!(
                "{0} is not a local domain; add it with `mailrook domain add {0}`",
                address.domain
            ),
        }))
    }
}

fn describe(record: &AccountRecord) -> Verdict {
    let address = &record.address;
    match (record.ldap_id(), record.enabled) {
        (Some(_), true) => Ok(format!("{address} is synced and enabled")),
        (None, true) => Ok(format!(
            "{address} is local: LDAP does not check its password"
        )),
        (_, false) => Err(format!(
            "{address} is disabled; unless its entry is disabled or gone, run `mailrook account \
             enable {address}`"
        )),
    }
}

/// Describes the changes that a sync would make for one LDAP entry.
fn preview(report: &AccountSyncReport) -> Vec<Verdict> {
    let change = |change: &AccountSyncChange| {
        let (kind, subject) = (change.kind.replace('_', " "), &change.subject);
        Ok(format!("{kind} {subject} {}", change.detail)
            .trim_end()
            .to_owned())
    };
    let problems = report.problems.iter();
    let mut verdicts = Vec::from_iter(report.changes.iter().map(change));
    verdicts.extend(problems.map(|of| Err(format!("{}: {}", of.subject, of.text))));
    verdicts.extend(report.error.clone().map(Err));
    if verdicts.is_empty() {
        verdicts.push(Ok("nothing would change".to_owned()));
    }
    verdicts
}

fn step(action: &str, verdict: Verdict) -> AccountSyncStep {
    let (Ok(result) | Err(result)) = &verdict;
    AccountSyncStep {
        action: clipped(action),
        ok: verdict.is_ok(),
        result: clipped(result),
    }
}
