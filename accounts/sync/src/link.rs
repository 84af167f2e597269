//! The policy record that ties an account or an alias to its LDAP entry.

use mailrook_shared_state::policies::{self as policies, Policy};
use mailrook_store_api::{
    AccountDirectory, StoreError,
    meta::{MetaRefusal, PolicyChange, PolicyKey, PolicyKind, PolicySubject},
};
use mailrook_types::AccountId;
use serde::{Deserialize, Serialize};

/// Maximum attempts to update a link while a sync is also changing it.
const ATTEMPTS_MAX: usize = 4;

/// Link of an account or an alias to an LDAP entry. An alias is synced if it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Link {
    /// Stable ID of the LDAP entry.
    pub id: String,
    /// Display name of the user, or name of the group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Login names of the user, for display and the guard. Authentication uses a separate index.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub logins: Vec<String>,
    /// True if the account's storage quota comes from the LDAP entry.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_quota: bool,
    /// True if the sync disabled the account, and may therefore re-enable it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
    /// True for the alias that lists a group's members; false for an entry's secondary addresses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_group: bool,
    /// True if the restriction on the group's senders comes from the LDAP entry.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_senders: bool,
}

impl Policy for Link {
    const KIND: PolicyKind = PolicyKind::LDAP_LINK;
}

impl Link {
    /// Returns the policy record key under which an account's or alias's link is stored.
    pub fn key(owner: PolicySubject) -> PolicyKey {
        PolicyKey::of(Link::KIND, owner)
    }

    pub(crate) fn to(id: &str) -> Link {
        Link { id: id.to_owned(), ..Link::default() }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a link has only string keys")
    }
}

/// Records that an administrator wants an account disabled, so that the sync never enables it. This
/// matters only if the sync had disabled it first.
///
/// # Errors
/// The directory is unreachable, or the link keeps changing.
pub async fn keep_disabled(
    directory: &dyn AccountDirectory,
    account: AccountId,
) -> Result<(), StoreError> {
    for _ in 0..ATTEMPTS_MAX {
        let key = Link::key(PolicySubject::Account(account));
        let stored = policies::get::<Link>(directory, key).await?;
        let Some(mut stored) = stored.filter(|stored| stored.value.disabled) else {
            return Ok(());
        };
        stored.value.disabled = false;
        let change = PolicyChange {
            version_before: Some(stored.version),
            ..policies::put(stored.key, &stored.value)
        };
        match policies::change(directory, vec![change]).await? {
            Ok(_) => return Ok(()),
            Err(MetaRefusal::EpochChanged { .. }) => {}
            Err(refusal) => return Err(StoreError::Unacceptable(refusal.to_string())),
        }
    }
    let cause = "the LDAP sync is changing the account";
    Err(StoreError::Unavailable(cause.to_owned()))
}
