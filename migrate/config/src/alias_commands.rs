//! One command for each alias, catch-all and send-as right, for the JSON output. Unlike
//! `migrate aliases`, they run without the old server's files.

use std::collections::HashSet;

use mailrook_types::Address;

use crate::{
    Site,
    plan::{Plan, Step},
};

/// Adds the commands, ordered so that an alias's targets exist first.
pub(crate) fn add(site: &Site, plan: &mut Plan) {
    let aliases = &site.aliases;
    let mut seen = HashSet::new();
    let mut stack: Vec<(&Address, bool)> = aliases.keys().rev().map(|key| (key, false)).collect();
    while let Some((address, has_targets)) = stack.pop() {
        if has_targets {
            add_alias(address, site, plan);
        } else if seen.insert(address) {
            stack.push((address, true));
            let targets = aliases[address].iter();
            let nested = targets.filter_map(|target| aliases.get_key_value(&target.to_lowercase()));
            stack.extend(nested.map(|(key, _)| (key, false)));
        }
    }
    for (domain, target) in &site.catch_alls {
        let operands = [domain.to_string(), target.to_string()];
        plan.command(Step::Aliases, &["domain", "catch-all"], &operands);
    }
    // A grant to an alias would reach people whom the old server did not list.
    for grant in &site.send_as {
        if site.mailboxes.contains(&grant.grantee) || !aliases.contains_key(&grant.grantee) {
            let operands = [&grant.grantee, &grant.address];
            plan.command(Step::Aliases, &["account", "send-as", "add"], &operands);
        }
    }
}

/// An alias with an account's address becomes that account's forwarding.
fn add_alias(address: &Address, site: &Site, plan: &mut Plan) {
    let targets = &site.aliases[address];
    let others = targets.iter().filter(|to| to.to_lowercase() != *address);
    let operands: Vec<&Address> = [address].into_iter().chain(others).collect();
    let keeps_copy = operands.len() <= targets.len();
    // The commands may run after the account has been disabled.
    let suspend = "--suspend-if-disabled";
    let words: &[&str] = match (keeps_copy, site.mailboxes.contains(address)) {
        (true, _) => &["account", "forward", "set", suspend, "--keep-copy"],
        (false, true) => &["account", "forward", "set", suspend],
        (false, false) => &["alias", "add"],
    };
    plan.command(Step::Aliases, words, &operands);
}
