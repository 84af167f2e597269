//! Counterparts in the running cluster of a backup's accounts and groups. The next owner of an
//! address is not one.

use std::{
    cell::OnceCell,
    collections::{HashMap, HashSet},
};

use mailrook_admin_api::restore_calls;
use mailrook_store_api::{
    meta::{AccountRecord, PolicySubject, RecipientResolution, meta_list, meta_query},
    shard::TargetBinding,
};
use mailrook_types::{AccountId, Address, RecipientDelimiters};

use super::{account::AccountRestore, current_names::CurrentNames, error::RestoreError};

/// Current recipients of an address, compared with those in the backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Recipients {
    /// All of them got its mail before.
    Known,
    /// It has lost all of them.
    Gone,
    /// It has a new one.
    New,
}

/// Lookup of counterparts in the directory of a restore.
pub struct Counterparts<'a> {
    restore: &'a AccountRestore<'a>,
    pub(super) names: CurrentNames,
    /// Recipient delimiters at the time of the backup.
    delimiters: RecipientDelimiters,
    /// Backed-up targets of each alias, by its current lowercase address.
    aliases: OnceCell<HashMap<Address, Vec<Address>>>,
}

impl<'a> Counterparts<'a> {
    /// Prepares the lookup.
    pub fn load(restore: &'a AccountRestore<'a>) -> Result<Counterparts<'a>, RestoreError> {
        Ok(Counterparts {
            restore,
            names: CurrentNames::load(restore.directory, restore.live)?,
            delimiters: restore.directory.delimiters()?,
            aliases: OnceCell::new(),
        })
    }

    /// Current address of a backed-up account; `None` if it is gone.
    pub fn account(&self, id: AccountId) -> Result<Option<Address>, RestoreError> {
        let AccountRestore { directory, live, server, .. } = *self.restore;
        let Some(record) = directory.read(meta_query::account_by_id(id))? else {
            return Ok(None);
        };
        match live.locate(&self.names.record(*record), server) {
            Err(RestoreError::Refused(_)) => Ok(None),
            found => found,
        }
    }

    /// Current address of a forwarding target; `None` if its account is gone.
    pub(super) fn bound_target(
        &self,
        binding: &TargetBinding,
    ) -> Result<Option<Address>, RestoreError> {
        let entered = self.names.address(&binding.target).to_lowercase();
        let current = self.account(binding.account)?.map(|address| binding.address_of(address));
        // The owner's spelling stays for as long as it is right.
        let is_local = self.restore.live.has_domain(&binding.target.domain);
        Ok(current.map(|current| match is_local && entered == current.to_lowercase() {
            true => binding.target.clone(),
            false => current,
        }))
    }

    /// Like [`Counterparts::bound_target`], for a target that the backup knows only by address.
    /// Remote addresses stay as they are, and so does an alias unless an account has replaced it.
    pub fn target(&self, target: &Address) -> Result<Option<Address>, RestoreError> {
        let address = self.names.address(target);
        let splits = self.delimiters.splits(&address).into_iter();
        let splits = splits.map(|(user, detail)| (user, Some(detail.to_owned())));
        for (user, subaddress) in [(address.clone(), None)].into_iter().chain(splits) {
            if let Some(record) = self.past_account(user.clone())? {
                return self.bound_target(&TargetBinding {
                    target: target.clone(),
                    account: record.id,
                    subaddress,
                });
            }
            if !self.past_targets(&user)?.is_empty() {
                break;
            }
        }
        let is_replaced =
            self.restore.live.account(target).is_some() && !self.past_targets(target)?.is_empty();
        Ok((!is_replaced).then(|| target.clone()))
    }

    /// Compares the final recipients of an address, through all aliases and catch-alls.
    pub(super) fn recipients(&self, address: &Address) -> Result<Recipients, RestoreError> {
        let mut known = Vec::new();
        match self.restore.directory.read(meta_query::resolve(address.clone()))? {
            RecipientResolution::NotLocal => return Ok(Recipients::Known),
            RecipientResolution::NoSuchUser | RecipientResolution::TooManyTargets => {}
            RecipientResolution::Local { accounts, elsewhere, external } => {
                known.extend(elsewhere.into_iter().map(Some));
                for to in accounts {
                    known.push(self.account(to.account)?);
                }
                for to in external {
                    known.push(match to.account {
                        Some(id) => self.account(id)?,
                        None => Some(to.address),
                    });
                }
            }
        }
        let had_any = !known.is_empty();
        let known: HashSet<Address> =
            known.iter().flatten().map(|of| self.normalized(of)).collect();
        let call = restore_calls::recipients(address.clone(), address.clone());
        Ok(match self.restore.server.send(call)? {
            now if now.is_empty() && had_any => Recipients::Gone,
            now if now.iter().all(|to| known.contains(&self.normalized(to))) => Recipients::Known,
            _ => Recipients::New,
        })
    }

    /// True if the alias exists, and neither it nor a nested one has a member that it lacked in the
    /// backup. An alias has no ID, so nothing else tells it from a successor.
    pub(super) fn is_same_group(&self, alias: &Address) -> Result<bool, RestoreError> {
        let (mut pending, mut seen) = (vec![self.normalized(alias)], HashSet::new());
        while let Some(alias) = pending.pop() {
            if self.new_members(&alias)?.is_none_or(|new| !new.is_empty()) {
                return Ok(false);
            }
            let members = self.restore.live.alias(&alias).unwrap_or_default();
            let nested = members.iter().filter_map(|of| self.live_alias(of));
            pending.extend(nested.filter(|of| seen.insert(of.clone())));
        }
        Ok(true)
    }

    /// True if an address that had no account in the backup has one now, or is an alias with none of
    /// its members of that time.
    pub(super) fn is_reassigned(&self, address: &Address) -> Result<bool, RestoreError> {
        let (live, address) = (self.restore.live, self.normalized(address));
        if live.account(&address).is_some() {
            return Ok(self.past_account(address)?.is_none());
        }
        let members = live.alias(&address).unwrap_or_default();
        if members.is_empty() || live.is_default_alias(&address) {
            return Ok(false);
        }
        let new = self.new_members(&address)?.unwrap_or_default();
        Ok(members.iter().all(|member| new.contains(&member.to_lowercase())))
    }

    /// Existing alias that an address names, with or without a subaddress.
    pub(super) fn live_alias(&self, address: &Address) -> Option<Address> {
        self.live_name(address).filter(|name| self.restore.live.alias(name).is_some())
    }

    /// Like [`Counterparts::live_alias`], but also finds accounts.
    pub(super) fn live_name(&self, address: &Address) -> Option<Address> {
        let (live, address) = (self.restore.live, self.normalized(address));
        let users = self.delimiters.users(&address);
        let mut names = [address].into_iter().chain(users);
        names.find(|name| live.account(name).is_some() || live.alias(name).is_some())
    }

    /// Like [`Counterparts::is_same_group`], but also matches members by address, as
    /// `restore domain --by-address` does.
    pub(super) fn has_only_past_targets(&self, alias: &Address) -> Result<bool, RestoreError> {
        let past = self.past_targets(alias)?;
        let is_past = |member: &Address| past.iter().any(|of| self.normalized(of) == *member);
        Ok(self.new_members(alias)?.is_some_and(|new| new.iter().all(is_past)))
    }

    fn new_members(&self, alias: &Address) -> Result<Option<HashSet<Address>>, RestoreError> {
        let Some(members) = self.restore.live.alias(&self.normalized(alias)) else {
            return Ok(None);
        };
        let mut new: HashSet<Address> = members.iter().map(Address::to_lowercase).collect();
        for past in self.past_targets(alias)? {
            if let Some(member) = self.target(past)? {
                new.remove(&self.normalized(&member));
            }
        }
        Ok(Some(new))
    }

    fn past_targets(&self, alias: &Address) -> Result<&[Address], RestoreError> {
        let aliases = match self.aliases.get() {
            Some(aliases) => aliases,
            None => {
                let all = self.restore.directory.list(meta_list::aliases(None))?;
                let all = all.into_iter().map(|of| (self.normalized(&of.address), of.targets));
                self.aliases.get_or_init(|| all.collect())
            }
        };
        Ok(aliases.get(&self.normalized(alias)).map(Vec::as_slice).unwrap_or_default())
    }

    fn past_account(&self, address: Address) -> Result<Option<Box<AccountRecord>>, RestoreError> {
        for name in self.names.past_subjects(&PolicySubject::Alias(address)) {
            if let PolicySubject::Alias(past) = name
                && let Some(record) = self.restore.directory.account(&past)?
            {
                return Ok(Some(record));
            }
        }
        Ok(None)
    }

    fn normalized(&self, address: &Address) -> Address {
        self.names.address(address).to_lowercase()
    }
}
