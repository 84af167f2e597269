//! Orders the rows of an import, because an alias needs its domain and its targets to exist.

use std::collections::HashMap;

use mailrook_types::Address;

use super::{Entry, Row, directory::Directory};

/// Returns the indices of the next rows to import, which do not depend on each other; none if all
/// rows have an outcome.
pub(super) fn next_batch(rows: &[Row], directory: &Directory) -> Vec<usize> {
    let mut pending = Vec::from_iter((0..rows.len()).filter(|at| rows[*at].outcome.is_none()));
    let Some(first_stage) = pending.iter().map(|at| stage(&rows[*at].entry)).min() else {
        return pending;
    };
    pending.retain(|at| stage(&rows[*at].entry) == first_stage);
    let (mut aliases, mut catch_alls) = (HashMap::new(), HashMap::new());
    for &at in &pending {
        match &rows[at].entry {
            Entry::Alias { address, .. }
                if !directory.accounts.contains(&address.to_lowercase()) =>
            {
                aliases.insert(address.to_lowercase(), at);
            }
            Entry::CatchAll { domain, .. } => {
                catch_alls.insert(domain, at);
            }
            _ => {}
        }
    }
    let provider = |target: &Address| {
        let [exact, user] = directory.lookup_keys(target);
        let catch_all = catch_alls.get(&exact.domain);
        let catch_all = catch_all.filter(|_| !directory.has_recipient(target));
        // A row may add a longer user than the one that exists now.
        let mut users = directory.delimiters.users(&exact);
        users.retain(|other| other.local.as_str().len() >= user.local.as_str().len());
        let alias = [&exact].into_iter().chain(&users).find_map(|name| aliases.get(name));
        alias.or(catch_all).copied()
    };
    let dependency = |at: usize| {
        let mut providers = targets(&rows[at].entry).iter().filter_map(provider);
        providers.find(|other| *other != at)
    };
    let mut at = pending[0];
    pending.retain(|at| dependency(*at).is_none());
    if !pending.is_empty() {
        return pending;
    }
    // Every row waits for another. Find a cycle, and begin it at a row that can succeed in part.
    let mut path = Vec::new();
    while !path.contains(&at) {
        path.push(at);
        at = dependency(at).unwrap_or(at);
    }
    let can_begin = |at: &usize| {
        let mut targets = targets(&rows[*at].entry).iter();
        targets.any(|target| directory.has_recipient(target))
    };
    let mut cycle = path.into_iter().skip_while(|other| *other != at);
    vec![cycle.find(can_begin).unwrap_or(at)]
}

fn stage(entry: &Entry) -> u8 {
    match entry {
        Entry::Domain { alias_of: None, .. } => 0,
        Entry::Domain { .. } => 1,
        Entry::SendAs { .. } => 3,
        _ => 2,
    }
}

fn targets(entry: &Entry) -> &[Address] {
    match entry {
        Entry::Alias { targets, .. } => targets,
        Entry::CatchAll { target, .. } => std::slice::from_ref(target),
        _ => &[],
    }
}
