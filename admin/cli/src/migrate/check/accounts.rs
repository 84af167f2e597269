//! Combines the checks of single accounts into findings about the site.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_admin_api::MigrationCheck;
use mailrook_types::Address;

use super::findings::{Findings, Topic};

pub(super) fn summarize(checks: &[MigrationCheck], findings: &mut Findings) {
    if checks.is_empty() {
        let text = "no selected account is at a back end; run `mailrook account import --backend`";
        findings.add(Topic::NotChecked, "folders and scripts", text);
    }
    let owners = Vec::from_iter(checks.iter().filter(|check| check.owns_public_folders));
    let copied = BTreeSet::from_iter(owners.iter().flat_map(|owner| &owner.public_folders));
    for check in checks {
        if let Some(error) = &check.error {
            findings.add(Topic::Errors, &check.user, error);
        }
        for difference in &check.differences {
            findings.add(Topic::Folders, &check.user, difference);
        }
        for folder in &check.public_folders {
            if !owners.is_empty() && !copied.contains(folder) {
                let text = "would not be copied; give the owner of the public folders all rights";
                findings.add(Topic::Folders, folder, text);
            }
        }
    }
    for (index, group) in groups(checks).into_iter().enumerate() {
        for user in group {
            findings.add(
                Topic::Groups,
                user,
                format!(
                    "group {}; a shared folder gets its owner's \\Seen flags",
                    index + 1
                ),
            );
        }
    }
}

/// Returns the sets of accounts that shared folders connect, directly or through other accounts.
fn groups(checks: &[MigrationCheck]) -> Vec<BTreeSet<&Address>> {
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
