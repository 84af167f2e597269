//! Storage of role grants as policy records.
//!
//! A grant has one head record, and one record for each of its domains. That record's target is the
//! domain, so the directory renames or deletes it with the domain. All records are written in one
//! command, but may be read in several pages: a domain counts only if it has the head's revision.

use std::collections::HashMap;

use mailrook_admin_api::{Role, RoleGrant};
use mailrook_shared_state::policies::{self as policies, Policy, Stored};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{MetaRefusal, POLICY_CHANGES_MAX, PolicyChange, PolicyKey, PolicyKind, PolicySubject},
};
use mailrook_types::{Domain, Timestamp};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::AdminError;

/// Maximum number of domains in a grant, so that one command can replace all of them.
pub(super) const GRANT_DOMAINS_MAX: usize = (POLICY_CHANGES_MAX - 1) / 2;

/// Data about a grant's holder (an administrator or API token), stored in the grant's head record.
pub(crate) trait Holder: Serialize + DeserializeOwned + Send + Sync + 'static {
    const KIND: PolicyKind;
}

/// Value of one record of a grant.
#[derive(Serialize, Deserialize)]
pub(crate) struct GrantRecord<H> {
    /// Random number shared by all records of a grant that were written together.
    revision: u64,
    /// Contents of the grant's head record; `None` in its per-domain records.
    head: Option<Head<H>>,
}

#[derive(Serialize, Deserialize)]
struct Head<H> {
    role: Role,
    is_site_wide: bool,
    holder: H,
}

impl<H: Holder> Policy for GrantRecord<H> {
    const KIND: PolicyKind = H::KIND;
}

/// Role grant, assembled from its head record and its per-domain records.
pub(crate) struct StoredGrant<H> {
    /// Key of the head record.
    pub(crate) key: PolicyKey,
    pub(crate) grant: RoleGrant,
    pub(crate) holder: H,
    /// Log time at which the grant was made or last changed.
    pub(crate) modified: Timestamp,
    version: u64,
}

/// Joins each grant's head record with its per-domain records.
pub(crate) fn assemble<H>(records: Vec<Stored<GrantRecord<H>>>) -> Vec<StoredGrant<H>> {
    let mut domains: HashMap<u64, Vec<_>> = HashMap::new();
    for record in &records {
        if let Some(PolicySubject::Domain(domain)) = &record.key.target {
            domains.entry(record.value.revision).or_default().push(domain.clone());
        }
    }
    let join = |record: Stored<GrantRecord<H>>| {
        let head = record.value.head?;
        let mut domains = domains.remove(&record.value.revision).unwrap_or_default();
        domains.sort();
        Some(StoredGrant {
            key: record.key,
            grant: RoleGrant { role: head.role, domains: (!head.is_site_wide).then_some(domains) },
            holder: head.holder,
            modified: record.modified,
            version: record.version,
        })
    };
    records.into_iter().filter_map(join).collect()
}

/// Reads all grants of a kind, or those of one owner.
pub(super) async fn list<H: Holder>(
    directory: &dyn AccountDirectory,
    owner: Option<PolicySubject>,
) -> Result<Vec<StoredGrant<H>>, StoreError> {
    Ok(assemble(policies::list(directory, owner).await?))
}

/// Stores a grant atomically, provided that `old` is still the stored version.
pub(super) async fn put<H: Holder>(
    directory: &dyn AccountDirectory,
    key: PolicyKey,
    old: Option<&StoredGrant<H>>,
    grant: &RoleGrant,
    holder: H,
) -> Result<(), AdminError> {
    let revision = u64::from_le_bytes(random()?);
    let kept = domain_keys(&key, grant);
    let mut dropped = old.map_or_else(Vec::new, |old| domain_keys(&key, &old.grant));
    dropped.retain(|key| !kept.contains(key));

    let head = Some(Head { role: grant.role, is_site_wide: grant.domains.is_none(), holder });
    let mut changes = vec![PolicyChange {
        version_before: Some(old.map_or(0, |old| old.version)),
        ..policies::put(key, &GrantRecord { revision, head })
    }];
    let of_domain = GrantRecord::<H> { revision, head: None };
    changes.extend(kept.into_iter().map(|key| policies::put(key, &of_domain)));
    changes.extend(dropped.into_iter().map(policies::delete));
    apply(directory, changes).await
}

/// Deletes a grant atomically, provided that it has not changed since it was read.
pub(super) async fn delete<H: Holder>(
    directory: &dyn AccountDirectory,
    old: &StoredGrant<H>,
) -> Result<(), AdminError> {
    let mut changes = vec![PolicyChange {
        version_before: Some(old.version),
        ..policies::delete(old.key.clone())
    }];
    changes.extend(domain_keys(&old.key, &old.grant).into_iter().map(policies::delete));
    apply(directory, changes).await
}

pub(crate) fn random<const N: usize>() -> Result<[u8; N], AdminError> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)
        .map_err(|error| AdminError::Internal(format!("cannot generate random bytes: {error}")))?;
    Ok(bytes)
}

pub(super) fn domain_key(head: &PolicyKey, domain: &Domain) -> PolicyKey {
    PolicyKey { target: Some(PolicySubject::Domain(domain.clone())), ..head.clone() }
}

fn domain_keys(head: &PolicyKey, grant: &RoleGrant) -> Vec<PolicyKey> {
    let domains = grant.domains.iter().flatten();
    domains.map(|domain| domain_key(head, domain)).collect()
}

async fn apply(
    directory: &dyn AccountDirectory,
    changes: Vec<PolicyChange>,
) -> Result<(), AdminError> {
    match policies::change(directory, changes).await? {
        Ok(_) => Ok(()),
        Err(MetaRefusal::EpochChanged { .. }) => Err(AdminError::Refused(
            "the grant was changed concurrently: check it, and repeat the command".to_owned(),
        )),
        Err(refusal) => Err(refusal.into()),
    }
}
