//! Resolution of an address to its recipients.
//!
//! An address in an alias domain maps to the same local part in the primary domain. Then the first
//! match wins: an account or alias with exactly this address; the longest existing `user` for
//! `user+mailbox`, with any of the site's recipient delimiters, unless somebody else had that address
//! ([`FormerOwner`]); the domain's back end; `postmaster` and `abuse`, which exist in every domain (RFC 5321 §4.5.1,
//! RFC 2142); the domain's catch-all. Mail for a `postmaster` that is neither account nor alias
//! goes to the address in the setting [`SETTING_POSTMASTER`], else to the postmaster of the site
//! domain, if an administrator or the hostname names one. Without a recipient, it resolves to itself
//! as if it were remote, so that its mail waits in the queue.
//! Below [`Feature::PostmasterAliases`], the oldest account of the domain or of the cluster gets the
//! mail instead. `abuse` has a setting of its own, and otherwise goes to `postmaster`.
//!
//! Each address is visited once, so that loops of aliases and catch-alls end, and after [`VISITED_MAX`] addresses the
//! resolution fails.

use std::collections::{HashSet, VecDeque};

use mailrook_kv::KvError;
use mailrook_types::{AccountId, Address, Domain, Feature, LocalPart, MailboxName};

use crate::{
    AccountHome, AccountRecord, AliasRecord, DomainRecord, ExternalRecipient, FormerOwner,
    LocalRecipient, PolicyKey, RecipientResolution, key,
    tables::{Tables, in_domain, postmaster_of},
};

/// Setting with the recipient for every `postmaster` that is neither account nor alias.
pub const SETTING_POSTMASTER: &str = "postmaster";
/// Setting with the recipient for every `abuse` that is neither account nor alias.
pub const SETTING_ABUSE: &str = "abuse";
/// Setting that exists while the upgrade to [`Feature::PostmasterAliases`] has domains left. Each
/// further command that raises the level to that feature's continues it.
pub const SETTING_POSTMASTER_CURSOR: &str = "postmaster-cursor";

/// Maximum number of addresses that one address expands to. An alias may use a tenth of this limit
/// when it is stored ([`ALIAS_EXPANSION_MAX`](crate::ALIAS_EXPANSION_MAX)), which leaves the rest
/// for catch-alls that are set later. Catch-alls can exceed the limit, because the aliases that
/// resolve to them are unknown when they are set.
pub(crate) const VISITED_MAX: usize = 10_000;

/// Characters that make a local part route to another host: `user%host`, `host!user` and
/// `"user@host"`. A back end that trusts this cluster would relay such mail for anyone; compare
/// Postfix's `allow_untrusted_routing`.
const ROUTING_OPERATORS: [char; 3] = ['%', '!', '@'];

/// Result of resolving an address by one step, without following aliases.
enum AddressMeaning {
    Account(Box<AccountRecord>, Option<MailboxName>),
    Alias(AliasRecord, Option<MailboxName>),
    /// Catch-all, or recipient of `postmaster` or `abuse`.
    Fallback(Address),
    /// Unknown user of a domain with this back end.
    Backend(String),
    /// A postmaster that has no recipient.
    Vacant(Address),
    Unknown,
}

/// Fallbacks to apply to unknown users.
#[derive(Clone, Copy)]
pub(crate) struct FallbackRules {
    pub(crate) catch_all: bool,
    pub(crate) settings: bool,
    /// True if a freed address is no subaddress. Commands must not set it, because replicas of
    /// release 0.4.0 would apply them differently.
    pub(crate) freed: bool,
}

/// Result of fully expanding an address.
#[derive(Default)]
pub(crate) struct ExpandedAddresses {
    pub(crate) accounts: Vec<LocalRecipient>,
    pub(crate) elsewhere: Vec<Address>,
    pub(crate) external: Vec<ExternalRecipient>,
    /// Every visited address, as it was spelt but in its primary domain.
    pub(crate) visited: Vec<Address>,
    /// Every alias that was followed, as its record spells it.
    pub(crate) aliases: Vec<Address>,
    /// Length of the longest chain of aliases.
    pub(crate) depth: usize,
}

/// Failure to follow all aliases.
#[derive(Debug)]
pub(crate) enum ExpansionError {
    /// More than [`VISITED_MAX`] addresses. Valid records can cause this, so it is a regular
    /// result, not corruption.
    TooMany,
    /// The store failed.
    Failed(KvError),
}

impl From<KvError> for ExpansionError {
    fn from(error: KvError) -> ExpansionError {
        ExpansionError::Failed(error)
    }
}

/// Resolves `address` to its recipients.
pub(crate) fn resolve(
    tables: Tables<'_>,
    address: &Address,
) -> Result<RecipientResolution, KvError> {
    match find(tables, address) {
        Ok(resolution) => Ok(resolution),
        Err(ExpansionError::TooMany) => Ok(RecipientResolution::TooManyTargets),
        Err(ExpansionError::Failed(error)) => Err(error),
    }
}

/// Returns the domain's back end, if `address` is one of the unknown users who are routed to that
/// back end.
pub(crate) fn domain_backend_of(
    tables: Tables<'_>,
    address: &Address,
) -> Result<Option<String>, KvError> {
    let rules = FallbackRules { catch_all: false, settings: false, freed: false };
    let Some(domain) = tables.primary_domain(&address.domain)? else {
        return Ok(None);
    };
    let address = in_domain(address, &domain.domain);
    Ok(match address_meaning(tables, domain, &address, rules)? {
        AddressMeaning::Backend(backend) => Some(backend),
        _ => None,
    })
}

/// Returns the aliases through which mail for `address` is expanded, outermost first.
pub(crate) fn traversed_aliases(
    tables: Tables<'_>,
    address: &Address,
) -> Result<Vec<Address>, KvError> {
    match expand_for_delivery(tables, address) {
        Ok(found) => Ok(found.aliases),
        // No mail is accepted for such an address.
        Err(ExpansionError::TooMany) => Ok(Vec::new()),
        Err(ExpansionError::Failed(error)) => Err(error),
    }
}

fn find(tables: Tables<'_>, address: &Address) -> Result<RecipientResolution, ExpansionError> {
    if tables.domain(&address.domain)?.is_none() {
        return Ok(RecipientResolution::NotLocal);
    }
    let found = expand_for_delivery(tables, address)?;
    if found.is_empty() {
        return Ok(RecipientResolution::NoSuchUser);
    }
    Ok(RecipientResolution::Local {
        accounts: found.accounts,
        elsewhere: found.elsewhere,
        external: found.external,
    })
}

fn expand_for_delivery(
    tables: Tables<'_>,
    address: &Address,
) -> Result<ExpandedAddresses, ExpansionError> {
    let from = std::slice::from_ref(address);
    let mut rules = FallbackRules { catch_all: true, settings: true, freed: true };
    let found = expand(tables, from, rules)?;
    if !found.is_empty() || reserved_setting(&address.local).is_none() {
        return Ok(found);
    }
    // The account in the setting may be gone.
    rules.settings = false;
    let found = expand(tables, from, rules)?;
    match postmaster_fallback(tables, &address.domain)? {
        Some(site) if found.is_empty() => expand_past_dead_alias(tables, address, site, rules),
        _ => Ok(found),
    }
}

/// Finds recipients for a `postmaster` or `abuse` whose alias is empty, dangling or in a loop.
fn expand_past_dead_alias(
    tables: Tables<'_>,
    address: &Address,
    site: Address,
    rules: FallbackRules,
) -> Result<ExpandedAddresses, ExpansionError> {
    // The dead alias stays the outermost one, and its restriction applies.
    let with = |next: Address| expand(tables, &[address.clone(), next], rules);
    let mut found = with(postmaster_of(&address.domain))?;
    if found.is_empty() {
        found = with(site.clone())?;
    }
    if found.is_empty() {
        found.elsewhere.push(site);
    }
    Ok(found)
}

/// Returns the site's postmaster if it can stand in for that of `domain`, and otherwise the domain's
/// own. `None` below the feature level, and before the first account.
fn postmaster_fallback(tables: Tables<'_>, domain: &Domain) -> Result<Option<Address>, KvError> {
    if !tables.has_feature(Feature::PostmasterAliases)? || tables.counter(key::NEXT_ACCOUNT)? == 0 {
        return Ok(None);
    }
    // A site domain that nobody named is merely the oldest, and may be a customer's.
    if let Some(site) = tables.named_site_domain()? {
        let postmaster = postmaster_of(&site.domain);
        if site.backend.is_some() || site.renaming_from.is_some() || tables.is_taken(&postmaster)? {
            return Ok(Some(postmaster));
        }
    }
    Ok(Some(postmaster_of(domain)))
}

impl ExpandedAddresses {
    pub(crate) fn is_empty(&self) -> bool {
        self.accounts.is_empty() && self.elsewhere.is_empty() && self.external.is_empty()
    }

    /// True if this account is the only recipient.
    pub(crate) fn reaches_only(&self, id: AccountId) -> bool {
        match (&self.accounts[..], &self.external[..], &self.elsewhere[..]) {
            ([only], [], []) => only.account == id,
            ([], [only], []) => only.account == Some(id),
            _ => false,
        }
    }

    fn add_account(
        &mut self,
        record: AccountRecord,
        mailbox: Option<MailboxName>,
        delimiter: Option<char>,
    ) {
        match record.home.external() {
            None => self.accounts.push(LocalRecipient {
                account: record.id,
                shard: record.shard,
                address: record.address,
                mailbox,
            }),
            Some(home) => self.external.push(ExternalRecipient {
                address: with_subaddress(record.address, mailbox, delimiter),
                account: Some(record.id),
                backend: home.backend.clone(),
                is_switching: matches!(record.home, AccountHome::Switching(_)),
            }),
        }
    }
}

/// Expands the addresses recursively through all aliases.
pub(crate) fn expand(
    tables: Tables<'_>,
    from: &[Address],
    rules: FallbackRules,
) -> Result<ExpandedAddresses, ExpansionError> {
    expand_until(tables, from, rules, |_| false)
}

/// True if the address has any recipient; stops at the first.
pub(crate) fn reaches_anyone(
    tables: Tables<'_>,
    from: &Address,
    rules: FallbackRules,
) -> Result<bool, ExpansionError> {
    let someone = |found: &ExpandedAddresses| !found.is_empty();
    let found = expand_until(tables, std::slice::from_ref(from), rules, someone)?;
    Ok(!found.is_empty())
}

/// True if the account is the only recipient of the address; stops at the first other one.
pub(crate) fn reaches_only(
    tables: Tables<'_>,
    from: &Address,
    rules: FallbackRules,
    id: AccountId,
) -> Result<bool, ExpansionError> {
    let another = |found: &ExpandedAddresses| !found.is_empty() && !found.reaches_only(id);
    let found = expand_until(tables, std::slice::from_ref(from), rules, another)?;
    Ok(found.reaches_only(id))
}

/// Follows aliases until none are left, or `enough` returns true.
fn expand_until(
    tables: Tables<'_>,
    from: &[Address],
    rules: FallbackRules,
    enough: impl Fn(&ExpandedAddresses) -> bool,
) -> Result<ExpandedAddresses, ExpansionError> {
    let mut found = ExpandedAddresses::default();
    let mut seen: HashSet<Vec<u8>> = HashSet::new();
    let mut accounts = HashSet::new();
    let mut waiting: VecDeque<_> = from
        .iter()
        .filter(|address| seen.insert(key::folded(address)))
        .map(|address| (address.clone(), None, 0))
        .collect();
    while let Some((mut address, detail, depth)) = waiting.pop_front() {
        if enough(&found) {
            break;
        }
        if seen.len() > VISITED_MAX {
            return Err(ExpansionError::TooMany);
        }
        let Some(domain) = tables.primary_domain(&address.domain)? else {
            found.visited.push(address.clone());
            found.elsewhere.push(address);
            continue;
        };
        if domain.domain != address.domain {
            address.domain = domain.domain.clone();
            if !seen.insert(key::folded(&address)) {
                continue;
            }
        }
        found.visited.push(address.clone());
        let (targets, detail) = match address_meaning(tables, domain, &address, rules)? {
            AddressMeaning::Account(record, own_detail) => {
                if accounts.insert(record.id) {
                    let mailbox = own_detail.or(detail);
                    let delimiter = match mailbox.as_ref().filter(|_| !record.home.is_here()) {
                        Some(name) => onward_delimiter(tables, &address, name)?,
                        None => None,
                    };
                    found.add_account(*record, mailbox, delimiter);
                }
                continue;
            }
            AddressMeaning::Alias(alias, own_detail) => {
                found.aliases.push(alias.address);
                (alias.targets, own_detail.or(detail))
            }
            AddressMeaning::Fallback(target) => (vec![target], detail),
            AddressMeaning::Backend(backend) => {
                found.external.push(ExternalRecipient {
                    address,
                    account: None,
                    backend,
                    is_switching: false,
                });
                continue;
            }
            AddressMeaning::Vacant(postmaster) => {
                found.elsewhere.push(postmaster);
                continue;
            }
            AddressMeaning::Unknown => continue,
        };
        found.depth = found.depth.max(depth + 1);
        waiting.extend(
            targets
                .into_iter()
                .filter(|target| seen.insert(key::folded(target)))
                .map(|target| (target, detail.clone(), depth + 1)),
        );
    }
    Ok(found)
}

/// Delimiter with which a back end gets a subaddress: the sender's, unless an alias lies in between.
fn onward_delimiter(
    tables: Tables<'_>,
    address: &Address,
    detail: &MailboxName,
) -> Result<Option<char>, KvError> {
    let delimiters = tables.delimiters()?;
    let used = address.local.delimiter_before(detail.as_str());
    Ok(used.filter(|c| delimiters.contains(*c)).or(delimiters.preferred()))
}

/// Resolves an address of the primary domain `domain` by one step.
fn address_meaning(
    tables: Tables<'_>,
    domain: DomainRecord,
    address: &Address,
    rules: FallbackRules,
) -> Result<AddressMeaning, KvError> {
    if let Some(step) = exact(tables, &domain, address, None)? {
        return Ok(step);
    }
    let mut user = address.clone();
    let delimiters = tables.delimiters()?.in_domain(domain.backend.is_some());
    for (base, detail) in delimiters.splits(address) {
        // Invalid names mean INBOX, and so do names that older versions could not decode from a
        // shard's Raft log.
        let mailbox = MailboxName::parse(detail).ok();
        let mailbox = mailbox.filter(|name| !name.has_wildcards());
        user = base;
        let Some(step) = exact(tables, &domain, &user, mailbox)? else {
            continue;
        };
        let keys = || FormerOwner::keys_before(address, &user, delimiters, &domain);
        if !rules.freed || !is_freed(tables, &keys(), &step)? {
            return Ok(step);
        }
        user = address.clone();
        break;
    }
    if let Some(backend) = domain.backend {
        return Ok(match address.local.as_str().contains(ROUTING_OPERATORS) {
            true => AddressMeaning::Unknown,
            false => AddressMeaning::Backend(backend),
        });
    }
    if let Some(setting) = reserved_setting(&user.local) {
        return reserved_meaning(tables, &domain, &user, setting, rules);
    }
    Ok(match domain.catch_all {
        Some(target) if rules.catch_all => AddressMeaning::Fallback(target),
        _ => AddressMeaning::Unknown,
    })
}

/// True if one of these records keeps a subaddress from its user.
fn is_freed(
    tables: Tables<'_>,
    keys: &[PolicyKey],
    user: &AddressMeaning,
) -> Result<bool, KvError> {
    let account = match user {
        AddressMeaning::Account(record, _) => Some(record.id),
        _ => None,
    };
    for key in keys {
        if let Some(record) = tables.policy(key)?
            && serde_json::from_slice::<FormerOwner>(&record.value)
                .is_ok_and(|former| former.excludes(account))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Appends a mailbox name as a subaddress, if the result is a valid address that routes nowhere else.
pub fn with_subaddress(
    address: Address,
    mailbox: Option<MailboxName>,
    delimiter: Option<char>,
) -> Address {
    let user = address.local.as_str();
    let mailbox = mailbox.filter(|name| !name.as_str().contains(ROUTING_OPERATORS));
    let local =
        delimiter.zip(mailbox).map(|(delimiter, mailbox)| format!("{user}{delimiter}{mailbox}"));
    match local.and_then(|local| LocalPart::parse(&local).ok()) {
        Some(local) => Address { local, ..address },
        None => address,
    }
}

fn exact(
    tables: Tables<'_>,
    domain: &DomainRecord,
    address: &Address,
    mailbox: Option<MailboxName>,
) -> Result<Option<AddressMeaning>, KvError> {
    let stored;
    let address = match domain.renaming_from {
        Some(_) => {
            stored = tables.canonical_address(address)?;
            &stored
        }
        None => address,
    };
    if let Some(record) = tables.account_by_address(address)? {
        return Ok(Some(AddressMeaning::Account(Box::new(record), mailbox)));
    }
    let alias = tables.alias(address)?;
    Ok(alias.map(|alias| AddressMeaning::Alias(alias, mailbox)))
}

/// Name of the setting for a local part that exists in every domain.
pub(crate) fn reserved_setting(local: &LocalPart) -> Option<&'static str> {
    let local = local.as_str();
    [SETTING_POSTMASTER, SETTING_ABUSE].into_iter().find(|name| local.eq_ignore_ascii_case(name))
}

fn reserved_meaning(
    tables: Tables<'_>,
    domain: &DomainRecord,
    address: &Address,
    setting: &str,
    rules: FallbackRules,
) -> Result<AddressMeaning, KvError> {
    if rules.settings
        && let Some(target) = tables.setting(setting)?.and_then(|value| setting_address(&value))
        && key::folded(&tables.primary_address(&target)?) != key::folded(address)
    {
        return Ok(AddressMeaning::Fallback(target));
    }
    if setting == SETTING_ABUSE {
        return Ok(AddressMeaning::Fallback(postmaster_of(&address.domain)));
    }
    let site = postmaster_fallback(tables, &domain.domain)?;
    let is_pending = (tables.postmaster_cursor()?)
        .is_some_and(|last| key::domain(&last) < key::domain(&domain.domain));
    let own = match site.is_none() || is_pending {
        true => tables.oldest_account_in(domain)?,
        false => None,
    };
    let oldest = match (own, site) {
        (Some(record), _) => Some(record),
        (None, None) => tables.oldest_account()?,
        (None, Some(site)) if site.domain == domain.domain => {
            return Ok(AddressMeaning::Vacant(site));
        }
        (None, Some(site)) => return Ok(AddressMeaning::Fallback(site)),
    };
    Ok(oldest
        .map_or(AddressMeaning::Unknown, |record| AddressMeaning::Account(Box::new(record), None)))
}

/// Parses a setting's value as an address.
pub(crate) fn setting_address(value: &[u8]) -> Option<Address> {
    Address::parse(std::str::from_utf8(value).ok()?).ok()
}
