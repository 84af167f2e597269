//! Turns synced accounts and aliases into local ones.

use std::collections::{BTreeSet, HashMap};

use mailrook_directory::display_name::DisplayName;
use mailrook_shared_state::policies;
use mailrook_store_api::{
    AccountDirectory, SharedTables,
    meta::{DirectoryEdit, PolicySubject},
};
use mailrook_types::Address;

use crate::{
    ChangeKind, Link, Outcome, Problem, Progress, Selection, SyncReport,
    apply::Applier,
    plan::Step,
    state::{Account, Alias, DirectoryState, read_epoch},
};

/// Unlinks accounts and groups from LDAP, together with their secondary addresses. An account is
/// left without a main password, keeps its name, and stays enabled or disabled.
pub async fn unlink(
    directory: &dyn AccountDirectory,
    tables: &dyn SharedTables,
    selection: &Selection,
    dry_run: bool,
) -> SyncReport {
    let mut report = SyncReport::default();
    let result: Result<(), Outcome> = async {
        let epoch = read_epoch(directory).await?;
        let state = DirectoryState::read(directory).await?;
        let steps = match selection {
            Selection::None => Vec::new(),
            Selection::All => unlink_all(&state),
            Selection::Only(addresses) => unlink_named(&state, addresses, &mut report),
        };
        if dry_run {
            for step in steps {
                report.add_changes(step.changes);
            }
            return Ok(());
        }
        let progress = Progress::default();
        let mut applier = Applier {
            directory,
            tables: Some(tables),
            progress: &progress,
            report: &mut report,
            epoch,
            account_ids: HashMap::new(),
            hang_after_first_write: false,
        };
        applier.apply(steps).await
    }
    .await;
    report.ended(result)
}

fn unlink_all(state: &DirectoryState) -> Vec<Step> {
    let accounts = state.accounts.values().filter(|one| one.entry_id().is_some());
    let aliases = state.aliases.values().filter(|one| one.link.is_some());
    accounts.map(unlink_account).chain(aliases.map(unlink_alias)).collect()
}

fn unlink_named(
    state: &DirectoryState,
    addresses: &[Address],
    report: &mut SyncReport,
) -> Vec<Step> {
    let mut steps = Vec::new();
    for key in BTreeSet::from_iter(addresses.iter().map(|address| state.key(address))) {
        let account = state.account_at(&key);
        let account = account.and_then(|one| Some((one.entry_id()?, unlink_account(one))));
        let alias = state.aliases.get(&key);
        let link = alias.and_then(|alias| alias.link.as_ref());
        let (id, mut step) = match (account, alias, link) {
            (Some(found), ..) => found,
            (_, Some(list), Some(link)) if link.value.is_group => {
                (link.value.id.as_str(), unlink_alias(list))
            }
            (.., link) => {
                let text = match link {
                    Some(_) => "is a secondary address; unlink its account or group",
                    None => "is not synced from LDAP",
                };
                report.add_problem(Problem::new(key, text));
                continue;
            }
        };
        for alias in state.aliases.values() {
            let is_own = (alias.link.as_ref()).is_some_and(|link| link.value.id == id);
            if is_own && state.points_only_to(alias, &key) {
                let further = unlink_alias(alias);
                step.edits.extend(further.edits);
                step.changes.extend(further.changes);
            }
        }
        steps.push(step);
    }
    steps
}

fn unlink_account(account: &Account) -> Step {
    let record = &account.record;
    let mut step = remove_link(PolicySubject::Account(record.id), &record.address);
    let link = account.link.as_ref();
    let name = link.and_then(|link| DisplayName::sanitize(link.value.name.as_deref()?));
    if name.is_some() {
        let change = DisplayName::change(record.id, name.as_ref());
        step.edits.push(DirectoryEdit::ChangePolicy(change));
    }
    for password in &record.credentials {
        if password.ldap_id().is_some() {
            step.edits.push(DirectoryEdit::RemoveCredential {
                account: record.id,
                name: password.name.clone(),
            });
        }
    }
    step.locks_out = Some(record.id);
    step.note(ChangeKind::Unlinked, &record.address, "account");
    step
}

fn unlink_alias(alias: &Alias) -> Step {
    let mut step = remove_link(PolicySubject::Alias(alias.address.clone()), &alias.address);
    step.note(ChangeKind::Unlinked, &alias.address, "alias");
    step
}

fn remove_link(owner: PolicySubject, address: &Address) -> Step {
    let change = policies::delete(Link::key(owner));
    Step {
        subject: address.to_string(),
        edits: vec![DirectoryEdit::ChangePolicy(change)],
        ..Step::default()
    }
}
