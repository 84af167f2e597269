//! Commands that change aliases, and the alias updates that follow when an account is renamed or
//! removed.

use std::collections::HashSet;

use mailrook_kv::{KvError, decrease_counter};
use mailrook_types::{Address, Feature, LocalPart};

use super::{CommandHandler, HandlerError, HandlerResult, limit};
use crate::{
    AliasRecord, MetaRefusal, MetaReply, PolicyKind, PolicySubject, key,
    resolve::{ExpandedAddresses, FallbackRules, expand, reaches_anyone, reserved_setting},
    tables::{Referrer, ReferrerKind, Tables, delete, put},
};

/// Maximum number of targets of an alias, enough for a department; larger lists use several levels.
pub const ALIAS_TARGETS_MAX: usize = 500;
/// Maximum length of a chain of aliases.
pub const ALIAS_DEPTH_MAX: usize = 16;
/// Maximum number of addresses that an alias expands to over all levels. A delivery must reach them
/// all before its `250` reply.
pub const ALIAS_EXPANSION_MAX: usize = 1000;
/// Maximum number of addresses examined for one command, which takes some 100 ms, so that it does not delay the log.
const CHECK_WORK_MAX: usize = 50_000;

const ALL_FALLBACKS: FallbackRules =
    FallbackRules { catch_all: true, settings: true, freed: false };

impl CommandHandler<'_, '_> {
    pub(super) fn add_alias(&mut self, address: Address, targets: Vec<Address>) -> HandlerResult {
        let mut row = self.require_primary_domain(&address.domain)?;
        let present = self.tables().alias(&address)?;
        let is_new = present.is_none();
        if is_new {
            self.refuse_taken(&address)?;
        }
        let mut alias = present.unwrap_or(AliasRecord { address, targets: Vec::new() });
        let replaces_default =
            !targets.is_empty() && self.tables().is_default_alias(&alias.address)?;
        let replaced = match replaces_default {
            true => std::mem::take(&mut alias.targets),
            false => Vec::new(),
        };
        let mut known: HashSet<_> = alias.targets.iter().map(key::folded).collect();
        let new: Vec<Address> =
            targets.into_iter().filter(|target| known.insert(key::folded(target))).collect();
        if is_new && new.is_empty() {
            return Err(limit("an alias needs a target".to_owned()));
        }
        if known.len() > ALIAS_TARGETS_MAX {
            return Err(limit(format!("an alias has at most {ALIAS_TARGETS_MAX} targets")));
        }
        self.check_targets(&alias.address, &new)?;

        if replaces_default {
            self.unlink_targets(&alias.address, &replaced);
            self.mark_default_alias(&alias.address, false)?;
        }
        for target in &new {
            self.link_target(&alias.address, target);
        }
        alias.targets.extend(new);
        put(self.view, key::alias(&alias.address), &alias);
        if is_new {
            row.aliases += 1;
            self.put_domain(&row);
        }
        Ok(MetaReply::Done)
    }

    pub(super) fn remove_alias(&mut self, address: Address, targets: &[Address]) -> HandlerResult {
        self.require_domain(&address.domain)?;
        let Some(mut alias) = self.tables().alias(&address)? else {
            return Err(if reserved_setting(&address.local).is_some() {
                MetaRefusal::Reserved(address.local).into()
            } else {
                MetaRefusal::NoSuchAlias(address).into()
            });
        };
        let named: HashSet<_> = targets.iter().map(key::folded).collect();
        let goes = |target: &Address| targets.is_empty() || named.contains(&key::folded(target));
        let (gone, kept): (Vec<_>, Vec<_>) = alias.targets.into_iter().partition(goes);
        alias.targets = kept;
        if targets.is_empty() {
            self.unlink_targets(&alias.address, &gone);
            self.delete_alias(&alias.address)?;
        } else {
            self.keep_alias(&alias, gone)?;
        }
        Ok(MetaReply::Done)
    }

    /// Replaces an account's address, and its subaddresses, in all aliases and catch-alls; without `to`, removes them.
    pub(super) fn replace_target(
        &mut self,
        from: &Address,
        to: Option<&Address>,
    ) -> Result<(), HandlerError> {
        for referrer in self.tables().referrers_in_all_domains(from, usize::MAX)? {
            let successor = match to {
                Some(to) => {
                    Some(replace_target_address(self.tables(), &referrer.target, from, to)?)
                }
                None => None,
            };
            match referrer.from {
                ReferrerKind::Alias(alias) => {
                    self.replace_in_alias(&alias, &referrer.target, successor)?
                }
                ReferrerKind::CatchAll(domain) => {
                    let mut row = self.require_domain(&domain)?;
                    self.put_catch_all(&mut row, successor);
                }
            }
        }
        Ok(())
    }

    /// Removes an account's address, and its subaddresses, from the aliases that have other targets.
    pub(super) fn leave_groups(&mut self, member: &Address) -> Result<(), HandlerError> {
        let referrers = self.tables().referrers_in_all_domains(member, usize::MAX)?;
        let own: HashSet<_> = referrers.iter().map(|of| key::folded(&of.target)).collect();
        let is_other = |target: &Address| !own.contains(&key::folded(target));
        for referrer in &referrers {
            let ReferrerKind::Alias(address) = &referrer.from else {
                continue;
            };
            let alias = self.tables().alias(address)?;
            if alias.is_some_and(|alias| alias.targets.iter().any(is_other)) {
                self.replace_in_alias(address, &referrer.target, None)?;
            }
        }
        Ok(())
    }

    fn replace_in_alias(
        &mut self,
        address: &Address,
        from: &Address,
        to: Option<Address>,
    ) -> Result<(), HandlerError> {
        let Some(mut alias) = self.tables().alias(address)? else {
            return Err(KvError::Damaged(format!(
                "{from} is listed as the target of an alias that does not exist"
            ))
            .into());
        };
        let old = key::folded(from);
        alias.targets.retain(|target| key::folded(target) != old);
        if let Some(to) = to {
            let new = key::folded(&to);
            if !alias.targets.iter().any(|target| key::folded(target) == new) {
                self.link_target(address, &to);
                alias.targets.push(to.clone());
            }
            // With another spelling of the same address, the reference stays.
            let gone = (new != old).then(|| from.clone());
            return self.keep_alias(&alias, gone.into_iter().collect());
        }
        self.keep_alias(&alias, vec![from.clone()])
    }

    /// Stores an alias with fewer targets. If none are left, it stays only for its settings.
    fn keep_alias(&mut self, alias: &AliasRecord, gone: Vec<Address>) -> Result<(), HandlerError> {
        self.unlink_targets(&alias.address, &gone);
        if alias.targets.is_empty() && !self.outlives_targets(&alias.address)? {
            return self.delete_alias(&alias.address);
        }
        put(self.view, key::alias(&alias.address), alias);
        Ok(())
    }

    /// True if the alias has a restriction or a grant, which a new alias would lack.
    fn outlives_targets(&self, alias: &Address) -> Result<bool, KvError> {
        let tables = self.tables();
        let records = tables.policies_referring_to(&PolicySubject::Alias(alias.clone()))?;
        let marks = [PolicyKind::LDAP_LINK, PolicyKind::DEFAULT_ALIAS];
        Ok(tables.has_feature(Feature::EmptyAliases)?
            && records.iter().any(|of| !marks.contains(&of.key.kind)))
    }

    fn unlink_targets(&mut self, alias: &Address, targets: &[Address]) {
        let referrer = key::folded(alias);
        for target in targets {
            delete(self.view, key::referrer(target, &referrer));
        }
    }

    fn delete_alias(&mut self, address: &Address) -> Result<(), HandlerError> {
        delete(self.view, key::alias(address));
        self.replace_policy_subject(&PolicySubject::Alias(address.clone()), None)?;
        let mut row = self.require_domain(&address.domain)?;
        row.aliases = decrease_counter(row.aliases, 1);
        self.put_domain(&row);
        Ok(())
    }

    /// Stores a new alias with the references to its targets.
    pub(super) fn insert_alias(&mut self, alias: &AliasRecord) {
        for target in &alias.targets {
            self.link_target(&alias.address, target);
        }
        put(self.view, key::alias(&alias.address), alias);
    }

    pub(super) fn link_target(&mut self, alias: &Address, target: &Address) {
        let referrer =
            Referrer { target: target.clone(), from: ReferrerKind::Alias(alias.clone()) };
        put(self.view, key::referrer(target, &key::folded(alias)), &referrer);
    }

    /// Refuses targets that resolve to no recipient, loop back to `alias`, or exceed the limits.
    fn check_targets(&self, alias: &Address, new: &[Address]) -> Result<(), HandlerError> {
        let tables = self.tables();
        for target in new {
            if tables.domain(&target.domain)?.is_some()
                && !reaches_anyone(tables, target, ALL_FALLBACKS)?
                && !leads_to(tables, std::slice::from_ref(target), alias)?
            {
                return Err(MetaRefusal::NoSuchAccount(target.clone()).into());
            }
        }
        let down = expand(tables, new, ALL_FALLBACKS)?;
        if leads_to(tables, &down.visited, alias)? {
            return Err(MetaRefusal::AliasLoop(alias.clone()).into());
        }
        self.check_sizes(alias, &down)
    }

    /// Checks the limits for the alias and for all aliases that resolve to it.
    fn check_sizes(&self, alias: &Address, down: &ExpandedAddresses) -> Result<(), HandlerError> {
        let tables = self.tables();
        let too_many =
            || limit(format!("more than {ALIAS_EXPANSION_MAX} addresses stand behind one alias"));
        let (mut level, mut above) = (vec![alias.clone()], 0);
        let mut seen = HashSet::from([key::folded(alias)]);
        let mut work = 0;
        while !level.is_empty() {
            if above + 1 + down.depth > ALIAS_DEPTH_MAX {
                return Err(limit(format!(
                    "more than {ALIAS_DEPTH_MAX} aliases follow one another"
                )));
            }
            let mut next = Vec::new();
            for address in &level {
                let present =
                    expand(tables, std::slice::from_ref(address), ALL_FALLBACKS)?.visited.len();
                if present + down.visited.len() > ALIAS_EXPANSION_MAX {
                    return Err(too_many());
                }
                for referrer in tables.referrers_in_all_domains(address, CHECK_WORK_MAX)? {
                    work += 1;
                    if let ReferrerKind::Alias(from) = referrer.from
                        && seen.insert(key::folded(&from))
                    {
                        next.push(from);
                    }
                }
                work += present;
                if work > CHECK_WORK_MAX {
                    return Err(limit("too many aliases lead to this one".to_owned()));
                }
            }
            level = next;
            above += 1;
        }
        Ok(())
    }
}

/// True if mail for one of `visited` would go to a new alias `address`.
fn leads_to(tables: Tables<'_>, visited: &[Address], address: &Address) -> Result<bool, KvError> {
    let wanted = key::folded(address);
    for other in visited {
        let other = &tables.primary_address(other)?;
        if key::folded(other) == wanted {
            return Ok(true);
        }
        if other.domain == address.domain
            && tables.detail_for(other, address)?.is_some()
            && !tables.is_taken(other)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Replaces `from` in `target`, which is the same address or a subaddress of it, possibly in an alias domain. A
/// subaddress that would become too long, or another user's address, is dropped.
fn replace_target_address(
    tables: Tables<'_>,
    target: &Address,
    from: &Address,
    to: &Address,
) -> Result<Address, KvError> {
    let old = from.local.to_lowercase();
    if target.local.to_lowercase().as_str() == old.as_str() {
        return Ok(to.clone());
    }
    let splits = tables.delimiters()?.splits(target);
    let own = splits.iter().find(|(user, _)| user.local.to_lowercase().as_str() == old.as_str());
    let Some((user, _)) = own.or(splits.first()) else {
        return Ok(to.clone());
    };
    let suffix = &target.local.as_str()[user.local.as_str().len()..];
    let Ok(local) = LocalPart::try_from(format!("{}{suffix}", to.local.as_str())) else {
        return Ok(to.clone());
    };
    let domain = to.domain.clone();
    let successor = Address { local, domain };
    let is_own = suffix.starts_with('+')
        || (!tables.is_taken(&successor)? && tables.detail_for(&successor, to)?.is_some());
    Ok(if is_own { successor } else { to.clone() })
}
