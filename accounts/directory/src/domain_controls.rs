//! Controls that the site has over a hosted domain: limits and suspension.
//!
//! Both are policy records of a primary domain. The directory enforces the limits itself.

pub use mailrook_meta::DomainLimits;
use mailrook_meta::{PolicyKey, PolicyKind, PolicySubject};
use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{Domain, Timestamp};
use serde::{Deserialize, Serialize};

/// Suspension of a domain: its accounts cannot log in or send, but still receive mail.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DomainSuspension {
    /// Start of the suspension.
    pub since: Timestamp,
    /// Note for administrators, including the domain's own.
    pub reason: Option<String>,
}

impl Policy for DomainSuspension {
    const KIND: PolicyKind = PolicyKind::DOMAIN_SUSPENSION;
}

impl DomainSuspension {
    /// Returns the key of a primary domain's record.
    pub fn key(domain: &Domain) -> PolicyKey {
        PolicyKey::of(Self::KIND, PolicySubject::Domain(domain.clone()))
    }
}

/// Reads the limits of a primary domain.
pub async fn domain_limits(
    directory: &dyn AccountDirectory,
    domain: &Domain,
) -> Result<DomainLimits, StoreError> {
    let key = PolicyKey::of(DomainLimits::KIND, PolicySubject::Domain(domain.clone()));
    let stored = policies::get::<DomainLimits>(directory, key).await?;
    Ok(stored.map(|stored| stored.value).unwrap_or_default())
}

/// Reads the suspension of a domain, or of the primary domain of an alias domain.
pub async fn domain_suspension(
    directory: &dyn AccountDirectory,
    domain: &Domain,
) -> Result<Option<DomainSuspension>, StoreError> {
    // A rename moves the record to the new name before it moves the accounts.
    let key = DomainSuspension::key(&directory.canonical_domain(domain).await?);
    let stored = policies::get::<DomainSuspension>(directory, key).await?;
    Ok(stored.map(|stored| stored.value))
}

/// True if the domain is suspended, or is an alias of a suspended domain.
///
/// This reflects every completed change. If no domain has ever been suspended, it costs one lookup
/// of a setting, which is local under a directory lease.
pub async fn is_suspended(
    directory: &dyn AccountDirectory,
    domain: &Domain,
) -> Result<bool, StoreError> {
    if !has_suspensions(directory).await? {
        return Ok(false);
    }
    let suspension = Box::pin(domain_suspension(directory, domain));
    Ok(suspension.await?.is_some())
}

/// False if no domain has ever been suspended.
pub async fn has_suspensions(directory: &dyn AccountDirectory) -> Result<bool, StoreError> {
    let version = DomainSuspension::KIND.version_setting();
    Ok(directory.setting(&version).await?.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_and_suspensions_keep_their_format() {
        let limits = DomainLimits { accounts: Some(5), storage_bytes: None };
        let golden = r#"{"accounts":5,"storage_bytes":null}"#;
        assert_eq!(serde_json::to_string(&limits).unwrap(), golden);
        let suspension =
            DomainSuspension { since: Timestamp(7), reason: Some("unpaid".to_owned()) };
        let golden = r#"{"since":7,"reason":"unpaid"}"#;
        assert_eq!(serde_json::to_string(&suspension).unwrap(), golden);
    }
}
