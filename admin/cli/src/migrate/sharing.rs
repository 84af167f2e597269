//! Groups of accounts that share folders, and so must be cut over together.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_admin_api::{
    AdminClient, AdminClientError, AdminRequest, MIGRATION_BATCH_MAX, MIGRATION_PREVIEW_MAX,
    MigrationAccount, MigrationAction, MigrationCheck, MigrationExceptions, MigrationOutcome,
    MigrationState,
};
use mailrook_types::Address;

use super::status::fetch;
use crate::CliError;

/// Returns the sets of accounts that shared folders connect, directly or through other accounts.
pub(super) fn groups(checks: &[MigrationCheck]) -> Vec<BTreeSet<&Address>> {
    let mut links: BTreeMap<&Address, Vec<&Address>> = BTreeMap::new();
    for check in checks {
        for colleague in check.colleagues.iter().filter(|it| **it != check.user) {
            links.entry(&check.user).or_default().push(colleague);
            links.entry(colleague).or_default().push(&check.user);
        }
    }
    let mut groups = Vec::new();
    while let Some((first, mut pending)) = links.pop_first() {
        let mut group = BTreeSet::from([first]);
        while let Some(user) = pending.pop() {
            group.insert(user);
            pending.extend(links.remove(user).unwrap_or_default());
        }
        groups.push(group);
    }
    groups
}

/// Removes from `users` each group with a member that is not ready for the cutover, and returns
/// the refusals.
pub(super) async fn hold_back(
    client: &AdminClient,
    users: &mut Vec<Address>,
    cutover: MigrationAction,
) -> Result<Vec<MigrationOutcome>, CliError> {
    let mut unready = BTreeSet::new();
    for batch in users.chunks(MIGRATION_BATCH_MAX) {
        let dry_run = AdminRequest::migration_change(batch.to_vec(), cutover, true);
        for outcome in client.send(dry_run).await? {
            if outcome.error.is_some() && !outcome.skipped {
                unready.insert(outcome.user.to_lowercase());
            }
        }
    }
    for info in fetch(client, users).await? {
        if info.state == MigrationState::Following && (info.error.is_some() || info.failed > 0) {
            unready.insert(info.user.to_lowercase());
        }
    }
    if unready.is_empty() {
        return Ok(Vec::new());
    }
    let account = |user| MigrationAccount {
        user,
        login: None,
        password: None,
        exceptions: MigrationExceptions::default(),
    };
    let mut checks = Vec::new();
    for batch in users.chunks(MIGRATION_PREVIEW_MAX) {
        let accounts = Vec::from_iter(batch.iter().cloned().map(account));
        match client.send(AdminRequest::migration_check(accounts)).await {
            // An older server does not know this operation.
            Err(AdminClientError::Refused(_)) if checks.is_empty() => break,
            reply => checks.extend(reply?),
        }
    }
    let refused = refusals(&checks, &unready);
    let held = BTreeSet::from_iter(refused.iter().map(|outcome| outcome.user.clone()));
    users.retain(|user| !held.contains(&user.to_lowercase()));
    Ok(refused)
}

/// Refuses the unready member too: if its retry succeeded, it would move alone.
fn refusals(checks: &[MigrationCheck], unready: &BTreeSet<Address>) -> Vec<MigrationOutcome> {
    let selected = BTreeSet::from_iter(checks.iter().map(|check| &check.user));
    let mut outcomes = Vec::new();
    for group in groups(checks) {
        let members = &group & &selected;
        if members.len() > 1
            && let Some(cause) = unready.iter().find(|user| members.contains(user))
        {
            outcomes.extend(members.into_iter().map(|user| MigrationOutcome {
                user: user.clone(),
                error: Some(format!(
                    "accounts that share folders move together, and {cause} is not ready; run \
                     `mailrook migrate start {cause}`, or leave that account out"
                )),
                skipped: false,
                preview: None,
            }));
        }
    }
    outcomes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unready_account_holds_back_only_its_own_group() {
        let user = |name: &str| Address::parse(&format!("{name}@a.test")).unwrap();
        let shares = [
            ("a", "b"),
            ("b", "c"),
            ("c", "x"),
            ("d", "e"),
            ("e", "d"),
            ("f", "y"),
        ];
        let checks = shares.map(|(name, owner)| MigrationCheck {
            user: user(name),
            error: None,
            differences: Vec::new(),
            colleagues: vec![user(owner)],
            public_folders: Vec::new(),
            owns_public_folders: false,
        });
        let refused = refusals(&checks, &BTreeSet::from(["c", "f"].map(user)));
        let held = Vec::from_iter(refused.into_iter().map(|outcome| outcome.user));
        assert_eq!(held, ["a", "b", "c"].map(user));
    }
}
