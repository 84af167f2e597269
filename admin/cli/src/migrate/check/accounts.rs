//! Combines the checks of single accounts into findings about the site.

use std::collections::BTreeSet;

use mailrook_admin_api::MigrationCheck;

use super::findings::{Findings, Topic};
use crate::migrate::sharing::groups;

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
                format!("group {}; a shared folder gets its owner's \\Seen flags", index + 1),
            );
        }
    }
}
