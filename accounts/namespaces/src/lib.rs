//! Configurable IMAP namespaces (RFC 2342), which let users keep the mailbox names of another server.
//!
//! The store, subscriptions and JMAP always use *internal names*, such as `Lists/rust` and
//! `Other Users/bob@example.org/Orders`. A [`NamespaceView`] translates them to and from one user's
//! *client names*, such as `INBOX.Lists.rust` and `Shared.bob.Orders`. It grants no access.
//!
//! *Architecture Invariant:* this crate translates and checks names. It reads no mail.

mod binding_window;
mod new_names;
mod parse;
mod script_names;
mod usable_names;
mod view;

use std::collections::HashMap;

use mailrook_meta::{PolicyKind, PolicySubject};
use mailrook_shared_state::policies::{Policy, PolicyCache, Stored};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{AccountId, Address};
use serde::{Deserialize, Serialize};

use self::script_names::ScriptNameIndex;
pub use self::{
    binding_window::BindingWindow,
    new_names::{NewNameError, check_new_name, check_new_parent, parse_new_parent},
    script_names::ScriptNames,
    view::{NamespaceView, PUBLIC_FOLDERS},
};

/// Prefixes and hierarchy separator. Each prefix is empty or ends with the separator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamespaceLayout {
    /// Hierarchy separator of all namespaces.
    pub separator: char,
    /// Prefix of the user's own mailboxes, other than INBOX.
    pub personal: String,
    /// Prefix of other users' mailboxes. The next level names the owner.
    pub other_users: String,
    /// True if owners in the user's domain are named without it.
    pub short_owners: bool,
    /// True if another user's INBOX is below the owner's level; otherwise it is that level.
    pub explicit_inbox: bool,
    /// Prefix of the public folders.
    pub public: Option<String>,
}

impl NamespaceLayout {
    /// Formats the other users' prefix with the variable for the owner, as in `Shared.%n.`.
    pub fn other_users_template(&self) -> String {
        let owner = if self.short_owners { "%n" } else { "%u" };
        format!("{}{owner}{}", self.other_users, self.separator)
    }
}

/// Policy record of the site, a domain or an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NamespacePolicy {
    /// Layout for the record's owner.
    Layout(NamespaceLayout),
    /// The record's target holds the public folders. It is a separate record, so that the layout
    /// survives the removal of that account.
    PublicOwner,
}

impl Policy for NamespacePolicy {
    const KIND: PolicyKind = PolicyKind::NAMESPACES;
}

/// Namespace records by scope.
#[derive(Debug, Default)]
pub struct NamespaceIndex {
    /// Layout of each scope that has one.
    pub layouts: HashMap<PolicySubject, NamespaceLayout>,
    public_owners: HashMap<PolicySubject, AccountId>,
}

impl NamespaceIndex {
    /// Indexes records.
    pub fn new(records: Vec<Stored<NamespacePolicy>>) -> NamespaceIndex {
        let mut index = NamespaceIndex::default();
        for Stored { key, value, .. } in records {
            if let NamespacePolicy::Layout(layout) = value {
                index.layouts.insert(key.owner, layout);
            } else if let Some(PolicySubject::Account(account)) = key.target {
                index.public_owners.insert(key.owner, account);
            }
        }
        index
    }

    /// Reads the address of the account that holds the public folders of a scope.
    pub async fn public_owner(
        &self,
        directory: &dyn AccountDirectory,
        scope: &PolicySubject,
    ) -> Result<Option<Address>, StoreError> {
        let Some(account) = self.public_owners.get(scope) else {
            return Ok(None);
        };
        let record = directory.account_by_id(*account).await?;
        Ok(record.map(|record| record.address))
    }
}

/// Cache of the namespace records.
pub struct NamespaceCache {
    namespaces: PolicyCache<NamespacePolicy, NamespaceIndex>,
    script_names: PolicyCache<ScriptNames, ScriptNameIndex>,
}

impl Default for NamespaceCache {
    fn default() -> NamespaceCache {
        NamespaceCache {
            namespaces: PolicyCache::new(NamespaceIndex::new),
            script_names: PolicyCache::new(script_names::index),
        }
    }
}

impl NamespaceCache {
    /// Returns the namespaces of an account, or else those of its domain or the site; `None` if the
    /// account uses internal names.
    pub async fn view(
        &self,
        directory: &dyn AccountDirectory,
        account: AccountId,
    ) -> Result<Option<NamespaceView>, StoreError> {
        let found = self.view_with_owner(directory, account).await?;
        Ok(found.map(|(view, _)| view))
    }

    /// Returns the layout that applies to an account, a domain or the site.
    pub async fn layout(
        &self,
        directory: &dyn AccountDirectory,
        subject: &PolicySubject,
    ) -> Result<Option<NamespaceLayout>, StoreError> {
        let index = self.namespaces.get(directory).await?;
        if index.layouts.is_empty() {
            return Ok(None);
        }
        let scopes = scopes_of(directory, subject).await?;
        Ok(scopes.iter().find_map(|scope| index.layouts.get(scope)).cloned())
    }

    /// Like [`NamespaceCache::view`], with the ID of the account that holds the public folders.
    pub async fn view_with_owner(
        &self,
        directory: &dyn AccountDirectory,
        account: AccountId,
    ) -> Result<Option<(NamespaceView, Option<AccountId>)>, StoreError> {
        let index = self.namespaces.get(directory).await?;
        if index.layouts.is_empty() {
            return Ok(None);
        }
        let Some(record) = directory.account_by_id(account).await? else {
            return Ok(None);
        };
        let user = record.address;
        let domain = PolicySubject::Domain(user.domain.clone());
        for scope in [PolicySubject::Account(account), domain, PolicySubject::Site] {
            if let Some(layout) = index.layouts.get(&scope) {
                let public_owner = index.public_owner(directory, &scope).await?;
                let view = NamespaceView { layout: layout.clone(), user, public_owner };
                return Ok(Some((view, index.public_owners.get(&scope).copied())));
            }
        }
        Ok(None)
    }
}

/// Lists the scopes whose settings apply to a subject, the narrowest first.
async fn scopes_of(
    directory: &dyn AccountDirectory,
    subject: &PolicySubject,
) -> Result<Vec<PolicySubject>, StoreError> {
    let mut scopes = vec![subject.clone()];
    if let PolicySubject::Account(account) = subject
        && let Some(record) = directory.account_by_id(*account).await?
    {
        scopes.push(PolicySubject::Domain(record.address.domain));
    }
    scopes.push(PolicySubject::Site);
    Ok(scopes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_keep_their_format() {
        for golden in [
            r#"{"layout":{"separator":".","personal":"INBOX.","other_users":"user.","short_owners":true,"explicit_inbox":false,"public":""}}"#,
            r#""public_owner""#,
        ] {
            let policy: NamespacePolicy = serde_json::from_str(golden).unwrap();
            assert_eq!(serde_json::to_string(&policy).unwrap(), golden);
        }
    }
}
