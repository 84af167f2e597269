//! Keeps a sync from giving an address to a new owner while settings for the former one name it.

use std::collections::BTreeMap;

use mailrook_store_api::{
    StoreFuture,
    meta::{AliasTarget, DirectoryEdit},
};
use mailrook_types::{AccountId, Address};

use crate::{
    plan::{Plan, Step},
    state::DirectoryState,
};

/// Guard of the references that name an account or alias by its address.
pub trait AddressGuard: Send + Sync {
    /// Returns the claimed addresses that are held back, in lower case, each with the reason.
    fn holds(&self, claims: Vec<AddressClaim>) -> StoreFuture<'_, BTreeMap<Address, String>>;

    /// Binds the names of shared folders that an earlier release stored, before a rename.
    fn bind_names(&self) -> StoreFuture<'_, ()>;

    /// Records the owners of addresses that are about to be given up, and binds the masters.
    fn record_owners(&self, addresses: Vec<Address>) -> StoreFuture<'_, ()>;
}

/// Address that is about to get an owner.
#[derive(Clone, Debug)]
pub struct AddressClaim {
    /// The address.
    pub address: Address,
    /// Existing accounts that would get its mail.
    pub accounts: Vec<AccountId>,
    /// Addresses whose present recipients would get its mail.
    pub targets: Vec<Address>,
    /// True if the same change takes the address from its present owner.
    pub takes_over: bool,
    /// Present address of the account that would be renamed to this one.
    pub renames: Option<Address>,
}

impl AddressClaim {
    /// Creates the claim of a free address. A new account has no `targets`.
    pub fn new(address: &Address, targets: &[Address]) -> AddressClaim {
        AddressClaim {
            address: address.clone(),
            accounts: Vec::new(),
            targets: targets.to_vec(),
            takes_over: false,
            renames: None,
        }
    }
}

/// Lists the addresses that a plan gives out.
pub(crate) fn claims(plan: &Plan, state: &DirectoryState) -> Vec<AddressClaim> {
    let mut claims = Vec::new();
    for step in plan.accounts.iter().chain(&plan.groups) {
        for edit in &step.edits {
            let mut claim = match edit {
                DirectoryEdit::AddAccount { account, .. } => {
                    AddressClaim::new(&account.address, &[])
                }
                DirectoryEdit::RenameAccount { account, to } => AddressClaim {
                    accounts: vec![*account],
                    renames: state.accounts.get(account).map(|of| of.record.address.clone()),
                    ..AddressClaim::new(to, &[])
                },
                DirectoryEdit::RenameAlias { from, to } => {
                    AddressClaim::new(to, std::slice::from_ref(from))
                }
                DirectoryEdit::AddAlias { address, .. } => alias_claim(address, step, state),
                _ => continue,
            };
            let key = claim.address.to_lowercase();
            claim.takes_over =
                state.account_ids.contains_key(&key) || state.aliases.contains_key(&key);
            claims.push(claim);
        }
    }
    claims
}

/// Lists the addresses that a plan takes away.
pub(crate) fn vacated(plan: &Plan, state: &DirectoryState) -> Vec<Address> {
    let steps = plan.accounts.iter().chain(&plan.groups);
    let vacated = |edit: &DirectoryEdit| match edit {
        DirectoryEdit::RenameAccount { account, .. } => {
            Some(state.accounts.get(account)?.record.address.clone())
        }
        DirectoryEdit::RenameAlias { from: address, .. }
        | DirectoryEdit::RemoveAlias { address, .. } => Some(address.clone()),
        _ => None,
    };
    steps.flat_map(|step| &step.edits).filter_map(vacated).collect()
}

/// Builds the claim of an alias. All aliases of a step have the recipients of its entry.
fn alias_claim(address: &Address, step: &Step, state: &DirectoryState) -> AddressClaim {
    let mut claim = AddressClaim::new(address, &[]);
    for edit in &step.edits {
        let (DirectoryEdit::AddAlias { targets, .. } | DirectoryEdit::SetTargets { targets, .. }) =
            edit
        else {
            continue;
        };
        for target in targets {
            match target {
                AliasTarget::Account(id) => claim.accounts.push(*id),
                // A new main address may still lead to its former owner.
                AliasTarget::Address(main)
                    if state.entry_at(&main.to_lowercase()) != Some(step.entry.as_str()) => {}
                AliasTarget::Address(to) | AliasTarget::Remote(to) => {
                    claim.targets.push(to.clone())
                }
            }
        }
    }
    claim
}
