//! Plans the changes of aliases.
//!
//! An alias keeps a target after every step. Without one, its mail would be rejected.

use std::collections::{HashMap, HashSet};

use mailrook_admin_api::{AdminRequest, ApplyProblem, Declaration, DeclaredAlias};
use mailrook_store_api::meta::{ALIAS_TARGETS_MAX, MetaCommand, PolicySubject};
use mailrook_types::Address;

use super::planner::{Planner, Refusal};

impl Planner {
    pub(super) fn plan_alias(&mut self, alias: &DeclaredAlias) -> Result<(), Refusal> {
        self.key = Some("address");
        let address = &alias.address;
        self.claim(&address.to_lowercase().to_string())?;
        let domain = self.draft.domain(&address.domain)?;
        if domain.is_some_and(|of| of.alias_of.is_none()) && self.draft.account(address)?.is_none()
        {
            self.key = Some("targets");
        }
        if alias.targets.is_empty() {
            return Err("an alias needs a target; `mailrook alias remove` removes one".into());
        }
        let present = self.draft.alias(address)?.map_or_else(Vec::new, |of| of.targets);
        let mut missing = difference(&alias.targets, &present);
        let mut surplus = difference(&present, &alias.targets);
        if missing.is_empty() && surplus.is_empty() {
            return Ok(());
        }
        self.refuse_synced(PolicySubject::Alias(address.clone()), |_| true)?;
        if present.len() + missing.len() <= ALIAS_TARGETS_MAX {
            self.add_targets(address, &missing)?;
            return self.remove_targets(address, &surplus);
        }
        // The old targets must make room. If none stays, the last waits for the first new one.
        if !present.is_empty() && surplus.len() == present.len() {
            self.remove_targets(address, &surplus.split_off(1))?;
            self.add_targets(address, &[missing.remove(0)])?;
        }
        self.remove_targets(address, &surplus)?;
        self.add_targets(address, &missing)
    }

    fn add_targets(&mut self, address: &Address, targets: &[Address]) -> Result<(), Refusal> {
        if targets.is_empty() {
            return Ok(());
        }
        self.execute(MetaCommand::AddAlias {
            address: address.clone(),
            targets: targets.to_vec(),
        })?;
        let text = format!("add {} to the alias {address}", joined(targets));
        let call = AdminRequest::alias_add(address.clone(), targets.to_vec());
        self.add_step(text, &call.request)
    }

    fn remove_targets(&mut self, address: &Address, targets: &[Address]) -> Result<(), Refusal> {
        // Without targets, the command would remove the whole alias.
        if targets.is_empty() {
            return Ok(());
        }
        self.execute(MetaCommand::RemoveAlias {
            address: address.clone(),
            targets: targets.to_vec(),
        })?;
        let text = format!("remove {} from the alias {address}", joined(targets));
        let call = AdminRequest::alias_remove(address.clone(), targets.to_vec());
        self.add_step(text, &call.request)
    }
}

/// Rewords the problems of aliases that lead to each other. The directory has seen none of them, so
/// it reports their targets as missing.
pub(super) fn explain_loops(problems: &mut [ApplyProblem], declarations: &[Declaration]) {
    let mut targets: HashMap<Address, &[Address]> = HashMap::new();
    let mut refused = Vec::new();
    for problem in problems {
        if let Declaration::Alias(alias) = &declarations[problem.declaration]
            && problem.key.as_deref() == Some("targets")
        {
            targets.insert(alias.address.to_lowercase(), alias.targets.as_slice());
            refused.push((alias.address.to_lowercase(), problem));
        }
    }
    for (address, problem) in refused {
        let (mut reached, mut pending) = (HashSet::<Address>::new(), vec![address.clone()]);
        while let Some(next) = pending.pop() {
            let direct = targets.get(&next).copied().unwrap_or_default();
            let direct = direct.iter().map(Address::to_lowercase);
            pending.extend(direct.filter(|target| reached.insert(target.clone())));
        }
        if reached.contains(&address) {
            problem.message =
                format!("the targets of {address} lead back to it: aliases must not form a loop");
        }
    }
}

/// Returns the distinct addresses of `all` that are not in `except`, ignoring case.
fn difference(all: &[Address], except: &[Address]) -> Vec<Address> {
    let mut seen: HashSet<Address> = except.iter().map(Address::to_lowercase).collect();
    let new = all.iter().filter(|address| seen.insert(address.to_lowercase()));
    new.cloned().collect()
}

fn joined(addresses: &[Address]) -> String {
    Vec::from_iter(addresses.iter().map(Address::to_string)).join(", ")
}
