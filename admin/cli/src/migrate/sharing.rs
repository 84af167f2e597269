//! Groups of accounts that share folders, and so must be cut over together.

use std::collections::{BTreeMap, BTreeSet};

use mailrook_admin_api::MigrationCheck;
use mailrook_types::Address;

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
