//! Origin of an account's disabled state, and the suspension of its remote forwarding.
//!
//! The record counts only while its account is disabled. A disabled account without one counts as
//! disabled by the site, with its forwarding suspended.
//!
//! This module does not decide who is disabled. The admin handler and the
//! LDAP sync do.

use mailrook_meta::{AccountRecord, DirectoryEdit, PolicyKey, PolicyKind, PolicySubject};
use mailrook_shared_state::policies::{self as policies, Policy, Stored};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};

/// Authority that disabled an account, in ascending rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DisabledBy {
    /// The LDAP sync.
    Ldap,
    /// A role that is limited to some domains.
    Domain,
    /// A site-wide role.
    Site,
}

/// State of a disabled account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disablement {
    /// Highest authority that has disabled the account. A lower one cannot enable it.
    pub by: DisabledBy,
    /// True if the forwarding setting sends nothing to remote addresses.
    pub suspends_forwarding: bool,
    /// True if the account's scripts neither redirect to nor notify remote addresses.
    pub suspends_scripts: bool,
}

impl Policy for Disablement {
    const KIND: PolicyKind = PolicyKind::DISABLEMENT;
}

impl Disablement {
    /// Effective state of a disabled account without a record.
    pub const UNRECORDED: Disablement =
        Disablement { by: DisabledBy::Site, suspends_forwarding: true, suspends_scripts: true };

    /// Returns the state of an enabled account once `by` has disabled it.
    pub fn new(by: DisabledBy) -> Disablement {
        Disablement { by, suspends_forwarding: true, suspends_scripts: true }
    }

    /// Returns the state of an account once `by` has disabled it, given its `stored` record.
    /// Disabling it again never lowers the rank, and keeps what an administrator has set since.
    pub fn after_disabling(
        account: &AccountRecord,
        stored: Option<Disablement>,
        by: DisabledBy,
    ) -> Disablement {
        match (account.enabled, stored) {
            (true, _) => Disablement::new(by),
            (false, None) => Disablement::UNRECORDED,
            (false, Some(stored)) => Disablement { by: stored.by.max(by), ..stored },
        }
    }

    /// Returns the key of an account's record.
    pub fn key(account: AccountId) -> PolicyKey {
        PolicyKey::of(Disablement::KIND, PolicySubject::Account(account))
    }

    /// Reads an account's record.
    pub async fn fetch(
        directory: &dyn AccountDirectory,
        account: AccountId,
    ) -> Result<Option<Stored<Disablement>>, StoreError> {
        let setting = Disablement::KIND.version_setting();
        match directory.setting(&setting).await? {
            Some(_) => policies::get(directory, Disablement::key(account)).await,
            None => Ok(None),
        }
    }

    /// Reads the state of a disabled account.
    pub async fn in_force(
        directory: &dyn AccountDirectory,
        account: AccountId,
    ) -> Result<Disablement, StoreError> {
        let stored = Disablement::fetch(directory, account).await?;
        Ok(stored.map_or(Disablement::UNRECORDED, |stored| stored.value))
    }

    /// Returns the kind and value for the `policies` of [`DirectoryEdit::AddAccount`].
    pub fn initial_policy(by: DisabledBy) -> (PolicyKind, Vec<u8>) {
        let value = serde_json::to_vec(&Disablement::new(by));
        let value = value.expect("a disablement has only string keys");
        (Disablement::KIND, value)
    }
}

/// Builds the edits that disable an enabled account.
pub fn disable_edits(account: AccountId, by: DisabledBy) -> Vec<DirectoryEdit> {
    let record = policies::put(Disablement::key(account), &Disablement::new(by));
    vec![DirectoryEdit::SetEnabled { account, enabled: false }, DirectoryEdit::ChangePolicy(record)]
}

/// Builds the edits that enable an account and resume its forwarding.
pub fn enable_edits(account: AccountId) -> Vec<DirectoryEdit> {
    let record = policies::delete(Disablement::key(account));
    vec![DirectoryEdit::SetEnabled { account, enabled: true }, DirectoryEdit::ChangePolicy(record)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disablement_keeps_its_format() {
        let golden = r#"{"by":"ldap","suspends_forwarding":true,"suspends_scripts":true}"#;
        let (kind, value) = Disablement::initial_policy(DisabledBy::Ldap);
        assert_eq!((kind, &value[..]), (PolicyKind(18), golden.as_bytes()));
        let ranks: Vec<DisabledBy> = serde_json::from_str(r#"["ldap","domain","site"]"#).unwrap();
        assert!(ranks.is_sorted());
    }
}
