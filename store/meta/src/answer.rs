//! Queries on a snapshot of the directory.

use std::collections::HashSet;

use mailrook_kv::{KvError, ReadView};
use mailrook_types::{AccountId, Address, Timestamp};

use crate::{
    AccountAliases, AccountRecord, LoginAccount, MetaAnswer, MetaQuery, NodeRecord, PolicyKind,
    PolicySubject, key,
    resolve::{
        ExpansionError, FallbackRules, domain_backend_of, reaches_only, resolve, traversed_aliases,
    },
    revocations,
    tables::{NodeRow, ReferrerKind, Tables},
};

/// Maximum number of records in a response: about 1 MB with a few passwords each. Fewer are
/// returned if the records are long. The next query returns further records.
pub const LIST_MAX: u32 = 1000;

/// Maximum number of a login's own sender addresses, of aliases examined to find them, and of
/// sender addresses granted to it.
pub const SENDERS_MAX: usize = 200;

/// Returns the directory's revision, which increases with every change. From
/// [`Feature::ReadLeases`](mailrook_types::Feature::ReadLeases) on, it also increases across a
/// recovery.
pub fn directory_revision(view: &dyn ReadView) -> Result<u64, KvError> {
    Tables(view).counter(key::REVISION)
}

/// Answers `query` from `view` at the log time `now_ms`.
pub fn answer_query(
    view: &dyn ReadView,
    now_ms: i64,
    query: &MetaQuery,
) -> Result<MetaAnswer, KvError> {
    let tables = Tables(view);
    Ok(match query {
        MetaQuery::Resolve(address) => MetaAnswer::Resolution(resolve(tables, address)?),
        MetaQuery::Login(name) => login(tables, name)?,
        MetaQuery::Account(address) => {
            MetaAnswer::Account(tables.account_by_address(address)?.map(Box::new))
        }
        MetaQuery::AccountById(id) => MetaAnswer::Account(tables.account(*id)?.map(Box::new)),
        MetaQuery::Domains { after, limit } => {
            let rows = tables.domains(after.as_ref(), bounded(*limit))?;
            MetaAnswer::Domains(rows.into_iter().map(|row| row.record).collect())
        }
        MetaQuery::Accounts { domain, after, limit } => MetaAnswer::Accounts(tables.accounts(
            domain.as_ref(),
            after.as_ref(),
            bounded(*limit),
        )?),
        MetaQuery::Aliases { domain, after, limit } => {
            MetaAnswer::Aliases(tables.aliases(domain.as_ref(), after.as_ref(), bounded(*limit))?)
        }
        MetaQuery::Shards => MetaAnswer::Shards(tables.shards()?),
        MetaQuery::Setting(name) => MetaAnswer::Setting(tables.setting(name)?),
        MetaQuery::Removals { after, limit } => {
            MetaAnswer::Removals(tables.removals(*after, bounded(*limit))?)
        }
        MetaQuery::Nodes { after, limit } => {
            let rows = tables.nodes(*after, bounded(*limit))?;
            MetaAnswer::Nodes(rows.into_iter().map(|row| row.record).collect())
        }
        MetaQuery::Node(name) => MetaAnswer::Node(boxed(tables.node_by_name(name)?)),
        MetaQuery::NodeById(id) => MetaAnswer::Node(boxed(tables.node(*id)?)),
        MetaQuery::Placement { shard: None } => MetaAnswer::Placement(tables.shard_placements()?),
        MetaQuery::Placement { shard: Some(shard) } => {
            MetaAnswer::Placement(tables.shard_placement(*shard)?.into_iter().collect())
        }
        MetaQuery::ClusterSettings => MetaAnswer::ClusterSettings(tables.cluster_settings()?),
        MetaQuery::SlotMap => MetaAnswer::SlotMap(tables.slot_map()?.map(Box::new)),
        MetaQuery::SlotMove => MetaAnswer::SlotMove(tables.slot_move()?.map(Box::new)),
        MetaQuery::ClusterCa => MetaAnswer::ClusterCa(tables.cluster_ca()?.map(Box::new)),
        MetaQuery::ClusterTrust => MetaAnswer::ClusterTrust(tables.cluster_trust()?.map(Box::new)),
        MetaQuery::JoinTokens => {
            let tokens = tables.join_tokens()?.into_iter();
            let unused = tokens.filter(|token| !token.used);
            let mut expiries: Vec<_> = unused.map(|token| token.expires).collect();
            expiries.sort();
            MetaAnswer::JoinTokens(expiries)
        }
        MetaQuery::IsJoinTokenValid { secret_hash, node } => {
            let token = tables.join_token(secret_hash)?;
            let is_good = token.is_some_and(|token| token.is_valid(Timestamp(now_ms)));
            let row = tables.node(*node)?;
            let has = row.is_some_and(|row| row.joined_with == Some(*secret_hash));
            MetaAnswer::IsJoinTokenValid(is_good || has)
        }
        MetaQuery::AccountMoves { pending: false, after, limit } => {
            MetaAnswer::AccountMoves(tables.account_moves(*after, bounded(*limit))?)
        }
        MetaQuery::AccountMoves { pending: true, after, limit } => {
            MetaAnswer::AccountMoves(tables.pending_moves(*after, bounded(*limit))?)
        }
        MetaQuery::LastAccountMove(account) => {
            let known = tables.last_move(*account)?;
            let last = known.map(|last| tables.account_move(last.id)).transpose()?;
            MetaAnswer::LastAccountMove {
                moved: known.is_some_and(|last| last.has_moved),
                last: last.flatten().map(Box::new),
            }
        }
        MetaQuery::SecondFactor(account) => {
            MetaAnswer::SecondFactor(tables.second_factor(*account)?.map(Box::new))
        }
        MetaQuery::NeedsPlaintextPasswords => {
            MetaAnswer::NeedsPlaintextPasswords(tables.needs_plaintext_passwords()?)
        }
        MetaQuery::SharedScripts(domain) => {
            MetaAnswer::SharedScripts(tables.shared_scripts(domain.as_ref())?)
        }
        MetaQuery::Backend(name) => MetaAnswer::Backend(tables.backend(name)?.map(Box::new)),
        MetaQuery::Backends { after } => MetaAnswer::Backends(tables.backends(after.as_deref())?),
        MetaQuery::Policies { selection, after } => {
            MetaAnswer::Policies(tables.policies(selection, after.as_ref())?)
        }
        MetaQuery::Domain(name) => {
            MetaAnswer::Domains(Vec::from_iter(tables.domain(name)?.map(|row| row.record)))
        }
        MetaQuery::CanonicalAddress(of) => MetaAnswer::Address(tables.canonical_address(of)?),
        MetaQuery::TraversedAliases(of) => MetaAnswer::Addresses(traversed_aliases(tables, of)?),
        MetaQuery::PolicyChanges { kind, since } => {
            MetaAnswer::PolicyChanges(tables.policy_changes(*kind, since)?.map(Box::new))
        }
        MetaQuery::AccountAliases(id) => MetaAnswer::AccountAliases(account_aliases(tables, *id)?),
        MetaQuery::Revocations { after } => {
            MetaAnswer::Revocations(revocations::read(tables, *after)?)
        }
    })
}

fn boxed(row: Option<NodeRow>) -> Option<Box<NodeRecord>> {
    row.map(|row| Box::new(row.record))
}

fn bounded(limit: u32) -> usize {
    limit.min(LIST_MAX) as usize
}

fn login(tables: Tables<'_>, name: &str) -> Result<MetaAnswer, KvError> {
    let Ok(address) = Address::parse(name) else {
        return Ok(MetaAnswer::Login(None));
    };
    let address = tables.canonical_address(&address)?;
    let Some(record) = tables.account_by_address(&address)? else {
        // A back end may take an alias or a subaddress for its account, which may be disabled or
        // have moved here.
        return Ok(match domain_backend_of(tables, &address)? {
            Some(backend) => MetaAnswer::BackendLogin { address, backend },
            None => MetaAnswer::Login(None),
        });
    };
    let mut senders = senders(tables, &record)?;
    add_delegated_senders(tables, &record, &mut senders)?;
    let senders = tables.with_alias_domains(senders)?;
    Ok(MetaAnswer::Login(Some(Box::new(LoginAccount { record, senders }))))
}

/// Returns the sender addresses of an account: its own address, and aliases that resolve to this
/// account only.
fn senders(tables: Tables<'_>, record: &AccountRecord) -> Result<Vec<Address>, KvError> {
    let mut senders = vec![record.address.clone()];
    let mut seen = HashSet::from([key::folded(&record.address)]);
    let mut next = 0;
    while let Some(target) = senders.get(next).cloned() {
        next += 1;
        for referrer in tables.referrers_in_all_domains(&target, SENDERS_MAX)? {
            let ReferrerKind::Alias(alias) = referrer.from else {
                continue;
            };
            if seen.len() >= SENDERS_MAX || !seen.insert(key::folded(&alias)) {
                continue;
            }
            // Nobody has granted the right to send as a default alias.
            if !tables.is_default_alias(&alias)? && is_own_alias(tables, &alias, record.id)? {
                senders.push(alias);
            }
        }
    }
    Ok(senders)
}

fn account_aliases(
    tables: Tables<'_>,
    id: AccountId,
) -> Result<Option<Box<AccountAliases>>, KvError> {
    let Some(record) = tables.account(id)? else {
        return Ok(None);
    };
    let mut found = AccountAliases::default();
    for alias in tables.groups_of(record.address)? {
        match is_own_alias(tables, &alias, id)? {
            true if tables.is_default_alias(&alias)? => {}
            true => found.own.push(alias),
            false => found.groups.push(alias),
        }
    }
    Ok(Some(Box::new(found)))
}

/// True if the account is the only recipient of the alias.
fn is_own_alias(tables: Tables<'_>, alias: &Address, id: AccountId) -> Result<bool, KvError> {
    let rules = FallbackRules { catch_all: true, settings: true, freed: false };
    match reaches_only(tables, alias, rules, id) {
        Ok(is_only) => Ok(is_only),
        // With too many recipients to count, the account is not the only one.
        Err(ExpansionError::TooMany) => Ok(false),
        Err(ExpansionError::Failed(error)) => Err(error),
    }
}

/// Adds the addresses that were granted to the account or its groups. A grant covers one address,
/// and not the aliases or grants of that address.
fn add_delegated_senders(
    tables: Tables<'_>,
    record: &AccountRecord,
    senders: &mut Vec<Address>,
) -> Result<(), KvError> {
    let grants = tables.grants_to(PolicyKind::SEND_AS, &PolicySubject::Account(record.id))?;
    if grants.is_empty() {
        return Ok(());
    }
    let mut seen: HashSet<_> = senders.iter().map(key::folded).collect();
    let full = senders.len() + SENDERS_MAX;
    for grant in grants {
        if senders.len() == full {
            break;
        }
        let address = tables.subject_address(&grant.owner)?;
        senders.extend(address.filter(|address| seen.insert(key::folded(address))));
    }
    Ok(())
}
