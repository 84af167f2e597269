//! Maps LDAP login names, such as `uid`, to synced accounts in the table [`LDAP_LOGIN_NAMES`].
//! An entry's addresses are login names too, under keys of their own, so that they never make
//! another entry's login attribute ambiguous.
//!
//! A row names both the account and its LDAP entry, and is ignored unless the two are still linked.
//! The password is always checked against the account's own entry, so an outdated row cannot give
//! one user access to another's account. Rows do not expire: each sync removes those that are
//! outdated.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::try_join_all;
use mailrook_ldap::{EntryId, User};
use mailrook_shared_state::{Change, Codec, Table, table_ids::LDAP_LOGIN_NAMES};
use mailrook_store_api::{AccountDirectory, SharedTables, StoreError, meta::AccountRecord};
use mailrook_types::{AccountId, Address, Domain};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Number of partitions in which the table is read; each key starts with its partition number.
const PARTS: u8 = 16;
/// Maximum number of updates in one request to the cluster-wide tables.
const BATCH_MAX: usize = 500;
/// Maximum length of an LDAP login name; the same limit as for any other login name.
const NAME_BYTES_MAX: usize = 512;
/// Time for which a node caches a login name.
const CACHE_LIFETIME: Duration = Duration::from_secs(30);
/// Maximum number of cached names: about 20 MB.
const CACHED_MAX: usize = 100_000;

const NAMES: Table<NameRow> =
    Table::new(LDAP_LOGIN_NAMES, Codec::POSTCARD).discarding_undecodable();

/// Stored row format. Append-only: the variant index is the format version.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
enum NameRow {
    V1 { account: AccountId, entry: String },
}

/// Names of an entry that a lookup matches.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NameKind {
    /// Values of its login attributes.
    Attribute,
    /// Those, and its addresses.
    Any,
}

/// Per-node cached lookup of LDAP login names.
pub(crate) struct LoginNames {
    pub(crate) tables: Arc<dyn SharedTables>,
    cache: Mutex<HashMap<String, CachedName>>,
}

/// Cached account for an LDAP login name. The entry is ignored once the account is renamed, disabled
/// or linked to another LDAP entry, because the name may then belong to someone else.
#[derive(Clone)]
struct CachedName {
    account: AccountId,
    address: Address,
    credentials_version: u64,
    read_at: Instant,
}

/// Updates the stored login names to match those of `users`, and returns the number of names that
/// were written or removed. `users` must include users without an account, because a name that two
/// entries claim matches nobody.
///
/// # Errors
/// Fails if the cluster-wide tables are unavailable. The next call completes the work.
pub async fn store_ldap_login_names(
    tables: &dyn SharedTables,
    users: &[User],
    account_of: impl Fn(&EntryId) -> Option<AccountId>,
) -> Result<usize, StoreError> {
    let mut wanted = wanted_rows(users, account_of);
    let mut changes = Vec::new();
    for part in 0..PARTS {
        let found = NAMES.scan(tables, &[part], u32::MAX).await?;
        let rows = found.rows.into_iter().map(|(key, row)| (key, Some(row)));
        let undecodable = found.undecodable.into_iter().map(|(key, _)| (key, None));
        for (key, row) in rows.chain(undecodable) {
            match wanted.get(&key) {
                Some(value) if row.as_ref() == Some(value) => drop(wanted.remove(&key)),
                Some(_) => {}
                None => changes.push(NAMES.delete(&key)),
            }
        }
    }
    changes.extend(wanted.iter().map(|(key, row)| NAMES.put(key, row, None)));
    let count = changes.len();
    let mut changes = changes.into_iter();
    while changes.len() > 0 {
        Change::apply_all(tables, changes.by_ref().take(BATCH_MAX).collect()).await?;
    }
    Ok(count)
}

fn wanted_rows(
    users: &[User],
    account_of: impl Fn(&EntryId) -> Option<AccountId>,
) -> HashMap<Vec<u8>, NameRow> {
    // `None` for a name that needs no row, or that several entries claim.
    let mut owners: HashMap<Vec<u8>, (&EntryId, Option<&User>)> = HashMap::new();
    for user in users {
        let addresses = user.address.iter().chain(&user.aliases);
        let addresses = Vec::from_iter(addresses.map(|own| own.to_string().to_lowercase()));
        let logins = user.logins.iter().map(|name| name.to_lowercase());
        let logins = logins.map(|name| (row_key(&name), name));
        let by_address = addresses.iter().map(|own| (address_key(own), own.clone()));
        for (key, name) in logins.chain(by_address) {
            // Of several addresses, any may be the account's: the main one need not be local.
            let is_only_address = matches!(&addresses[..], [only] if *only == name);
            let needs_row = !is_only_address && name.len() <= NAME_BYTES_MAX;
            let first = (&user.id, needs_row.then_some(user));
            let (claimant, owner) = owners.entry(key).or_insert(first);
            owner.take_if(|_| **claimant != user.id);
        }
    }
    let rows = owners.into_iter().filter_map(|(key, (_, owner))| {
        let user = owner?;
        let row = NameRow::V1 { account: account_of(&user.id)?, entry: user.id.0.clone() };
        Some((key, row))
    });
    rows.collect()
}

impl LoginNames {
    pub(super) fn new(tables: Arc<dyn SharedTables>) -> LoginNames {
        LoginNames { tables, cache: Mutex::default() }
    }

    /// Finds the account of a login name to which the default domain may have been appended.
    pub(crate) async fn account(
        &self,
        name: &str,
        default_domain: Option<&Domain>,
        directory: &dyn AccountDirectory,
    ) -> Result<Option<Box<AccountRecord>>, StoreError> {
        // Windows writes the name of its domain first: `CORP\jdoe`.
        let name = name.split_once('\\').map_or(name, |(_, name)| name);
        let name = name.to_lowercase();
        let cached = self.cache.lock().get(&name).cloned();
        if let Some(cached) = cached.filter(|cached| cached.read_at.elapsed() < CACHE_LIFETIME)
            && let Some(record) = directory.account_by_id(cached.account).await?
            && record.address == cached.address
            && record.credentials_version == cached.credentials_version
        {
            return Ok(Some(record));
        }
        let row = read_name(&*self.tables, &name, default_domain, NameKind::Any).await?;
        let record = linked_account(row, directory).await?;
        if let Some(record) = &record {
            let mut cache = self.cache.lock();
            if cache.len() >= CACHED_MAX {
                cache.clear();
            }
            let cached = CachedName {
                account: record.id,
                address: record.address.clone(),
                credentials_version: record.credentials_version,
                read_at: Instant::now(),
            };
            cache.insert(name, cached);
        }
        Ok(record)
    }
}

/// Finds the account that an entry of `login.masters` names by its LDAP login name; `None` if an
/// account has that address. Nothing is cached, so that logins and role checks agree on the account.
///
/// # Errors
/// Fails if the directory or the cluster-wide tables are unavailable.
pub async fn account_of_ldap_master(
    listed: &Address,
    default_domain: Option<&Domain>,
    tables: &dyn SharedTables,
    directory: &dyn AccountDirectory,
) -> Result<Option<Box<AccountRecord>>, StoreError> {
    let name = listed.to_string().to_lowercase();
    if directory.login_account(&name).await?.is_some() {
        return Ok(None);
    }
    // An alias is given out for its mail, and must not make its owner a master.
    let row = read_name(tables, &name, default_domain, NameKind::Attribute).await?;
    linked_account(row, directory).await
}

/// Finds the account of a row, if it is still linked to the row's entry.
async fn linked_account(
    row: Option<NameRow>,
    directory: &dyn AccountDirectory,
) -> Result<Option<Box<AccountRecord>>, StoreError> {
    let Some(NameRow::V1 { account, entry }) = row else {
        return Ok(None);
    };
    let record = directory.account_by_id(account).await?;
    Ok(record.filter(|record| record.ldap_id().as_ref() == Some(&entry)))
}

async fn read_name(
    tables: &dyn SharedTables,
    name: &str,
    default_domain: Option<&Domain>,
    kind: NameKind,
) -> Result<Option<NameRow>, StoreError> {
    let suffix = default_domain.map(|domain| format!("@{domain}").to_lowercase());
    let bare = suffix.and_then(|suffix| name.strip_suffix(suffix.as_str()));
    let reads: Vec<_> = (bare.into_iter().chain([name]))
        .map(row_key)
        .chain([address_key(name)])
        .map(|key| async move { NAMES.read(tables, &key).await })
        .collect();
    let mut rows = try_join_all(reads).await?;
    let by_address = rows.pop().filter(|_| kind == NameKind::Any);
    // Two different rows make the name ambiguous, even if one is undecodable.
    rows.retain(|row| row.stored.is_some());
    rows.dedup_by(|one, other| one.stored == other.stored);
    let row = rows.pop().or(by_address).filter(|_| rows.is_empty());
    Ok(row.and_then(|row| row.value))
}

/// Key of an entry's address. No login attribute has a control character.
fn address_key(address: &str) -> Vec<u8> {
    row_key(&format!("\n{address}"))
}

fn row_key(name: &str) -> Vec<u8> {
    let part = blake3::hash(name.as_bytes()).as_bytes()[0] % PARTS;
    [[part].as_slice(), name.as_bytes()].concat()
}
