//! `mailrook account sync --explain`: diagnoses a user, in LDAP, in the directory and by a real login.

use mailrook_admin_types::{
    AccountSyncChange, AccountSyncOptions, AccountSyncOutcome, AccountSyncReport, AccountSyncStep,
};
use mailrook_auth::TrialLogin;
use mailrook_directory::domain_controls::is_suspended;
use mailrook_ldap::{EntryId, User};
use mailrook_store_api::{StoreError, meta::AccountRecord};
use mailrook_types::Address;

use super::{SyncService, report::clipped};
use crate::preview_entry;

/// Result of a step, or the cause of its failure with the remedy.
type Verdict = Result<String, String>;

/// Action of the step that resolves the name as a login does.
const LOOK_UP: &str = "look up the login name";

/// Result for a user who matches `contact_filter` and has no local address.
const EXTERNAL_MEMBER: &str = "none is needed: the entry is an external member, who gets group mail \
                               at a remote address unless the entry is disabled or expired";

/// Findings of a trial login.
#[derive(Default)]
struct Trial {
    /// Account that the name stands for.
    account: Option<AccountRecord>,
    steps: Vec<AccountSyncStep>,
    /// True if the password needs no further bind, which LDAP would count as another failure.
    is_password_decided: bool,
}

impl SyncService {
    /// Traces a login name or address through LDAP, the directory and a login. A password has the
    /// effects that it has in any login: a wrong one counts towards the server's lockout.
    pub async fn explain(&self, login: &str, password: Option<&str>) -> Vec<AccountSyncStep> {
        let trial = self.try_login(login, password).await;
        let password = password.filter(|_| !trial.is_password_decided);
        // LDAP does not know the form `CORP\jdoe`.
        let short = login.split_once('\\').filter(|_| trial.account.is_some());
        let name = short.map_or(login, |(_, name)| name);
        let explanation = self.source.explain(name, password).await;
        let in_ldap = explanation.steps.into_iter();
        let mut steps = Vec::from_iter(in_ldap.map(|of| step(&of.action, of.outcome)));
        let mut is_external = false;
        if let Some(user) = explanation.user.as_ref().filter(|_| explanation.is_contact) {
            is_external = matches!(self.local_address(user).await, Ok(None));
        }
        let (id, account) = match explanation.user {
            Some(user) if is_external => (Some(user.id), Ok(Ok(EXTERNAL_MEMBER.to_owned()))),
            Some(user) => (Some(user.id.clone()), self.find_account(&user).await),
            None => match self.account_named(login, &trial).await {
                Ok(None) => return [steps, trial.steps].concat(),
                Ok(Some(record)) => (record.ldap_id().map(EntryId), Ok(describe(&record))),
                Err(error) => (None, Err(error)),
            },
        };
        let account = account.unwrap_or_else(|error| Err(error.to_string()));
        let has_account = account.is_ok() && !is_external;
        steps.push(step("find the account", account));
        if has_account && self.logins.is_some() {
            steps.push(step(LOOK_UP, compare(trial.account.as_ref(), id.as_ref())));
        }
        steps.extend(trial.steps);
        if let Some(id) = id {
            let options = self
                .options(&AccountSyncOptions { dry_run: true, ..AccountSyncOptions::default() });
            let (directory, source) = (&*self.directory, &*self.source);
            let report = preview_entry(directory, &self.renames, source, &options, &id).await;
            let verdicts = preview(&report.into()).into_iter();
            steps.extend(verdicts.map(|verdict| step("preview the next sync", verdict)));
        }
        steps
    }

    /// Resolves the name as a login does, and logs in if it stands for a synced account.
    async fn try_login(&self, name: &str, password: Option<&str>) -> Trial {
        let mut trial = Trial::default();
        let Some(logins) = &self.logins else {
            return trial;
        };
        let login = TrialLogin { logins, directory: &*self.directory, name };
        match login.account().await {
            Ok(account) => trial.account = account,
            Err(failure) => (trial.steps).push(step(LOOK_UP, Err(failure.text().to_owned()))),
        }
        let Some(record) = trial.account.as_ref().filter(|of| of.ldap_id().is_some()) else {
            return trial;
        };
        let limits = check_limits(&login, record).await;
        let limits = limits.unwrap_or_else(|error| Err(error.to_string()));
        trial.steps.push(step("check the limits on logins", limits));
        if let Some(password) = password {
            let outcome = login.run(password).await;
            trial.is_password_decided = !outcome.lacks_bind;
            let action = "log in as a mail client on a new network";
            trial.steps.push(step(action, outcome.result));
        }
        trial
    }

    async fn account_named(
        &self,
        login: &str,
        trial: &Trial,
    ) -> Result<Option<Box<AccountRecord>>, StoreError> {
        if let Some(record) = &trial.account {
            return Ok(Some(Box::new(record.clone())));
        }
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

    async fn local_address<'u>(&self, user: &'u User) -> Result<Option<&'u Address>, StoreError> {
        for address in user.address.iter().chain(&user.aliases) {
            if self.directory.has_domain(&address.domain).await? {
                return Ok(Some(address));
            }
        }
        Ok(None)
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
        let Some(main) = user.address.as_ref().or(user.aliases.first()) else {
            let text = "the entry has no valid address: check ldap.address_attribute";
            return Ok(Err(text.to_owned()));
        };
        let local = self.local_address(user).await?;
        let address = local.unwrap_or(main);
        Ok(Err(match obstacle {
            Some(other) if other.ldap_id().is_none() => format!(
                "{0} is a local or offboarded account; link it with `mailrook account sync --adopt {0}`",
                other.address
            ),
            Some(other) => format!("{} is synced from another entry", other.address),
            None if local.is_some() => format!("there is no account {address} yet"),
            None => format!(
                "{0} is not a local domain. If its mail is hosted elsewhere, ldap.contact_filter \
                 makes the entry an external member of its groups. Only if this site is to receive \
                 all its mail, run `mailrook domain add {0}`",
                address.domain
            ),
        }))
    }
}

/// Looks for a state that stops a login although the password is right.
async fn check_limits(
    login: &TrialLogin<'_>,
    record: &AccountRecord,
) -> Result<Verdict, StoreError> {
    let (address, domain) = (&record.address, &record.address.domain);
    Ok(if is_suspended(login.directory, domain).await? {
        Err(format!("the domain is suspended; run `mailrook domain resume {domain}`"))
    } else if login.is_limited(record).await? {
        Err(format!(
            "after wrong passwords, ldap.failed_binds_max defers logins with a new password; wait \
             for ldap.failed_binds_window, or run `mailrook session kill --account {address}`"
        ))
    } else {
        Ok("none is reached".to_owned())
    })
}

/// Compares the account that a login name stands for with the entry that LDAP has found for it.
fn compare(account: Option<&AccountRecord>, entry: Option<&EntryId>) -> Verdict {
    let Some(record) = account else {
        let text = "the name stands for no account: it is new since the last completed sync, or \
                    several entries have it. The account's address always works";
        return Err(text.to_owned());
    };
    match record.ldap_id().map(EntryId).as_ref() == entry {
        true => Ok(format!("stands for {}", record.address)),
        false => Err(format!(
            "the name stands for {}, which is not this entry's account",
            record.address
        )),
    }
}

fn describe(record: &AccountRecord) -> Verdict {
    let address = &record.address;
    match (record.ldap_id(), record.enabled) {
        (Some(_), true) => Ok(format!("{address} is synced and enabled")),
        (None, true) => Ok(format!("{address} is local: LDAP does not check its password")),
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
        let text = format!("{kind} {subject} {}", change.detail);
        text.trim_end().to_owned()
    };
    let problems = report.problems.iter();
    let mut verdicts = Vec::from_iter(report.applied.iter().map(change).map(Ok));
    verdicts.extend(report.changes.iter().map(|one| match report.outcome {
        AccountSyncOutcome::Stopped => Err(format!("held back: {}", change(one))),
        _ => Ok(change(one)),
    }));
    verdicts.extend(problems.map(|of| Err(format!("{}: {}", of.subject, of.text))));
    verdicts.extend(report.error.clone().map(Err));
    if verdicts.is_empty() {
        verdicts.push(Ok("nothing would change".to_owned()));
    }
    verdicts
}

fn step(action: &str, verdict: Verdict) -> AccountSyncStep {
    let (Ok(result) | Err(result)) = &verdict;
    AccountSyncStep { action: clipped(action), ok: verdict.is_ok(), result: clipped(result) }
}
