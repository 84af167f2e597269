//! The rename of a domain, in steps of bounded size. See [`crate::domain_alias`].
//!
//! A step needs no cursor: it processes whatever still refers to the old domain.

use std::collections::HashSet;

use mailrook_kv::{KvError, decrease_counter};
use mailrook_types::{Address, Domain};

use super::{
    CommandHandler, HandlerError, HandlerResult,
    domain_aliases::{check_alias_count, refuse_rename_in_progress},
};
use crate::{
    AliasRecord, DomainAliasRefusal, DomainRenameStep, MetaReply, PolicyKind, PolicySelection,
    PolicySubject, RENAME_STEP_RECORDS, SETTING_ABUSE, SETTING_POSTMASTER, key,
    resolve::setting_address,
    tables::{ReferrerKind, delete, in_domain, put},
};

/// Number of records that are read at once.
const PAGE: usize = 100;

/// State of one step.
struct Rename {
    from: Domain,
    to: Domain,
    done: DomainRenameStep,
    /// Number of records written so far.
    written: usize,
}

impl Rename {
    fn has_room(&self) -> bool {
        self.written < RENAME_STEP_RECORDS
    }

    /// Moves a target to the new domain if it is in the old one.
    fn retarget(&mut self, target: &Address) -> Address {
        if target.domain != self.from {
            return target.clone();
        }
        self.done.targets += 1;
        in_domain(target, &self.to)
    }
}

impl CommandHandler<'_, '_> {
    pub(super) fn rename_domain(&mut self, from: Domain, to: Domain) -> HandlerResult {
        let has_begun = self.require_domain(&from)?.record.alias_of.as_ref() == Some(&to);
        let mut rename = Rename { from, to, done: DomainRenameStep::default(), written: 0 };
        if !has_begun {
            self.begin_rename(&mut rename)?;
        }
        while rename.has_room() && !rename.done.is_complete {
            let found = self.move_domain_policies(&mut rename)?
                || self.move_domain_accounts(&mut rename)?
                || self.move_domain_aliases(&mut rename)?
                || self.move_domain_targets(&mut rename)?;
            rename.done.is_complete = !found;
        }
        let mut new = self.require_domain(&rename.to)?;
        if rename.done.is_complete && new.record.renaming_from.as_ref() == Some(&rename.from) {
            new.record.renaming_from = None;
            self.put_domain(&new);
            self.remove_shared_scripts(&rename.from)?;
        }
        Ok(MetaReply::DomainRenamed(rename.done))
    }

    /// Makes the old domain and its aliases point to the new one, which takes over its settings.
    fn begin_rename(&mut self, rename: &mut Rename) -> Result<(), HandlerError> {
        let (from, to) = (rename.from.clone(), rename.to.clone());
        if from == to {
            return Err(DomainAliasRefusal::SameDomain(to).into());
        }
        let mut old = self.require_primary_domain(&from)?;
        refuse_rename_in_progress(&old.record)?;
        let mut new = match old.record.alias_domains.contains(&to) {
            true => self.require_domain(&to)?,
            false => self.unused_domain(&to)?,
        };
        self.check_limits_follow(&from, &to)?;
        // The records move before the accounts, which would be without their legal hold meanwhile.
        self.refuse_held_domain(&from)?;
        self.refuse_held_domain(&to)?;
        let mut inherited = std::mem::take(&mut old.record.alias_domains);
        inherited.retain(|alias| *alias != to);
        check_alias_count(new.record.alias_domains.len() + 1 + inherited.len())?;

        self.remove_leftover_aliases(&mut new)?;
        for alias in &inherited {
            let mut row = self.require_domain(alias)?;
            row.record.alias_of = Some(to.clone());
            self.put_domain(&row);
        }
        new.record.alias_domains.push(from.clone());
        new.record.alias_domains.extend(inherited);
        new.record.alias_of = None;
        new.record.renaming_from = Some(from.clone());
        new.record.backend = old.record.backend.take();
        old.record.alias_of = Some(to.clone());
        let catch_all = old.record.catch_all.clone();
        self.put_catch_all(&mut old, None);
        self.put_catch_all(&mut new, catch_all);
        // The old domain keeps its scripts until its last account has moved.
        for script in self.tables().shared_scripts(Some(&from))? {
            self.put_shared_script(Some(&to), script.name, Some(script.text))?;
            rename.done.scripts += 1;
        }
        for name in [SETTING_POSTMASTER, SETTING_ABUSE] {
            let value = self.tables().setting(name)?;
            let target = value.and_then(|value| setting_address(&value));
            if let Some(target) = target.filter(|target| target.domain == from) {
                let value = rename.retarget(&target).to_string().into_bytes();
                put(self.view, key::setting(name), &value);
            }
        }
        Ok(())
    }

    /// Moves a page of policy records. Like the next three functions, returns false if there are none.
    fn move_domain_policies(&mut self, rename: &mut Rename) -> Result<bool, KvError> {
        let from = PolicySubject::Domain(rename.from.clone());
        let selection = PolicySelection::Referring(from.clone());
        let mut records = self.tables().policies(&selection, None)?;
        // Each domain keeps its own DKIM keys.
        records.retain(|record| record.key.kind != PolicyKind::DKIM_ROTATION);
        let count = records.len();
        let to = PolicySubject::Domain(rename.to.clone());
        self.move_policies(records, &from, Some(&to))?;
        rename.done.policies += count as u64;
        rename.written += count;
        Ok(count > 0)
    }

    fn move_domain_accounts(&mut self, rename: &mut Rename) -> Result<bool, HandlerError> {
        let accounts = self.tables().accounts(Some(&rename.from), None, PAGE)?;
        let count = accounts.len();
        for mut record in accounts {
            let address = in_domain(&record.address, &rename.to);
            self.readdress_account(&mut record, address)?;
        }
        rename.done.accounts += count as u64;
        rename.written += count;
        Ok(count > 0)
    }

    fn move_domain_aliases(&mut self, rename: &mut Rename) -> Result<bool, HandlerError> {
        let aliases = self.tables().aliases(Some(&rename.from), None, PAGE)?;
        let found = !aliases.is_empty();
        for alias in aliases {
            if !rename.has_room() {
                break;
            }
            let address = in_domain(&alias.address, &rename.to);
            let from = PolicySubject::Alias(alias.address.clone());
            let records = self.tables().policies_referring_to(&from)?;
            rename.done.policies += records.len() as u64;
            rename.written += records.len();
            let to = PolicySubject::Alias(address.clone());
            self.move_policies(records, &from, Some(&to))?;
            self.rewrite_alias(alias, address, rename);
            let mut old = self.require_domain(&rename.from)?;
            let mut new = self.require_domain(&rename.to)?;
            old.aliases = decrease_counter(old.aliases, 1);
            new.aliases += 1;
            self.put_domain(&old);
            self.put_domain(&new);
            rename.done.aliases += 1;
        }
        Ok(found)
    }

    fn move_domain_targets(&mut self, rename: &mut Rename) -> Result<bool, HandlerError> {
        let referrers = self.tables().referrers_into(&rename.from, PAGE)?;
        let found = !referrers.is_empty();
        let mut rewritten = HashSet::new();
        for referrer in referrers {
            if !rename.has_room() {
                break;
            }
            rename.written += 1;
            match referrer.from {
                ReferrerKind::Alias(address) if rewritten.insert(key::folded(&address)) => {
                    let missing = || KvError::Damaged(format!("the alias {address} is missing"));
                    let alias = self.tables().alias(&address)?.ok_or_else(missing)?;
                    let address = alias.address.clone();
                    self.rewrite_alias(alias, address, rename);
                }
                ReferrerKind::Alias(_) => {}
                ReferrerKind::CatchAll(domain) => {
                    let mut row = self.require_domain(&domain)?;
                    self.put_catch_all(&mut row, Some(rename.retarget(&referrer.target)));
                }
            }
        }
        Ok(found)
    }

    /// Stores an alias under `address`, with its targets moved out of the old domain.
    fn rewrite_alias(&mut self, alias: AliasRecord, address: Address, rename: &mut Rename) {
        let referrer = key::folded(&alias.address);
        for target in &alias.targets {
            delete(self.view, key::referrer(target, &referrer));
        }
        delete(self.view, key::alias(&alias.address));
        rename.written += 1 + alias.targets.len();
        let mut known = HashSet::new();
        let targets = alias.targets.iter().map(|target| rename.retarget(target));
        let targets = targets.filter(|target| known.insert(key::folded(target)));
        let targets = targets.collect();
        self.insert_alias(&AliasRecord { address, targets });
    }
}
