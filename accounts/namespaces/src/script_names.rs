//! Record of the names in Sieve scripts that mean shared mailboxes.
//!
//! `Public/News` is personal under one layout and public under another, so its meaning is recorded
//! when a script is saved. A name without a record is personal. The scripts of release 0.3.0 have no
//! records, and inherit the prefixes of the layouts that it left.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use mailrook_meta::{PolicyChange, PolicyKey, PolicyKind, PolicySubject};
use mailrook_shared_state::policies::{self as policies, Policy, Stored};
use mailrook_store_api::{AccountDirectory, StoreError};
use mailrook_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{NamespaceCache, scopes_of};

/// Start of a variable (RFC 5229 §3).
const VARIABLE: &str = "${";

/// Names with a shared prefix in the scripts of an account, a domain or the site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptNames {
    /// Each name as it is written, with true if it means a shared mailbox.
    pub names: BTreeMap<String, bool>,
    /// Account of each name that contains an owner's address, with its creation time.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<String, (AccountId, Timestamp)>,
    /// True in inherited names if release 0.3.0 took names without a prefix for public folders.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_bare_public: bool,
    /// Such names that may have reached a public folder, and are personal now.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unpinned: BTreeSet<String>,
    /// Leases of saves that may yet store a script, and so forbid the removal of entries. Each has
    /// the version of the record that its save replaced, and the time.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub leases: BTreeSet<(u64, Timestamp)>,
}

impl Policy for ScriptNames {
    const KIND: PolicyKind = PolicyKind::SCRIPT_NAMES;
}

impl ScriptNames {
    /// Returns the text before the first variable of a written name; `None` if it has no variable.
    pub fn before_variable(written: &str) -> Option<&str> {
        written.split_once(VARIABLE).map(|(head, _)| head)
    }

    /// Copies the entries and leases that this record lacks, except inherited prefixes, which would
    /// make any computed name shared.
    pub fn add_missing(&mut self, source: &ScriptNames) {
        for (name, is_shared) in source.names.iter().filter(|it| !it.0.ends_with(VARIABLE)) {
            self.names.entry(name.clone()).or_insert(*is_shared);
        }
        for (name, owner) in &source.owners {
            self.owners.entry(name.clone()).or_insert(*owner);
        }
        self.leases.extend(&source.leases);
    }

    /// True if the name means a shared mailbox.
    pub fn is_shared(&self, name: &str) -> bool {
        look_up(&self.names, name) == Some(true)
    }

    /// Returns the account that the address in a name meant, with its creation time.
    pub fn owner(&self, name: &str) -> Option<(AccountId, Timestamp)> {
        look_up(&self.owners, name)
    }
}

/// Finds a name's entry. One with variables stands for all names that begin with the text before them.
fn look_up<T: Copy>(entries: &BTreeMap<String, T>, name: &str) -> Option<T> {
    if let Some(value) = entries.get(name) {
        return Some(*value);
    }
    let matching = entries.iter().filter_map(|(written, value)| {
        let head = ScriptNames::before_variable(written)?;
        let matches = name.get(..head.len())?.eq_ignore_ascii_case(head);
        matches.then_some((head.len(), *value))
    });
    matching.max_by_key(|it| it.0).map(|it| it.1)
}

pub(super) type ScriptNameIndex = HashMap<PolicyKey, ScriptNames>;

pub(super) fn index(records: Vec<Stored<ScriptNames>>) -> ScriptNameIndex {
    records.into_iter().map(|record| (record.key, record.value)).collect()
}

impl NamespaceCache {
    /// Returns the names that were recorded for the scripts of `owner`.
    pub async fn recorded_names(
        &self,
        directory: &dyn AccountDirectory,
        owner: &PolicySubject,
    ) -> Result<Option<ScriptNames>, StoreError> {
        let index = self.script_names.get(directory).await?;
        Ok(index.get(&PolicyKey::of(ScriptNames::KIND, owner.clone())).cloned())
    }

    /// Returns the names for scripts without a record that run for `subject`.
    pub async fn inherited_names(
        &self,
        directory: &dyn AccountDirectory,
        subject: &PolicySubject,
    ) -> Result<ScriptNames, StoreError> {
        // In this order, because a new layout is stored after the record that overrides it.
        let namespaces = self.namespaces.get(directory).await?;
        let index = self.script_names.get(directory).await?;
        let mut inherited = ScriptNames::default();
        for scope in scopes_of(directory, subject).await? {
            if let Some(frozen) = index.get(&inherited_key(&scope)) {
                return Ok(frozen.clone());
            }
            if let Some(layout) = namespaces.layouts.get(&scope) {
                for prefix in layout.shared_prefixes() {
                    inherited.names.insert(format!("{prefix}{VARIABLE}"), true);
                }
                inherited.has_bare_public = layout.public.as_deref() == Some("");
                break;
            }
        }
        Ok(inherited)
    }

    /// Builds the change that must precede a change of the scope's layout, so that existing scripts
    /// do not inherit the new prefixes.
    pub async fn freeze_inherited_names(
        &self,
        directory: &dyn AccountDirectory,
        scope: &PolicySubject,
    ) -> Result<PolicyChange, StoreError> {
        let names = self.inherited_names(directory, scope).await?;
        Ok(policies::put(inherited_key(scope), &names))
    }
}

fn inherited_key(scope: &PolicySubject) -> PolicyKey {
    PolicyKey { name: "inherited".to_owned(), ..PolicyKey::of(ScriptNames::KIND, scope.clone()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_keeps_its_format_and_an_exact_name_wins() {
        let golden =
            r#"{"names":{"Public.${list}":true,"Public.Mine":false},"owners":{"x":[2,3]}}"#;
        let names: ScriptNames = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&names).unwrap(), golden);
        let shared = ["Public.News", "Public.Mine", "Shared.bob"].map(|name| names.is_shared(name));
        assert_eq!(shared, [true, false, false]);
    }

    #[test]
    fn leases_keep_their_format_and_are_merged_without_inherited_prefixes() {
        let golden = r#"{"names":{"Public.${":true,"Public.${list}":true},"leases":[[4,5000]]}"#;
        let names: ScriptNames = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&names).unwrap(), golden);
        let mut merged = ScriptNames::default();
        merged.add_missing(&names);
        assert_eq!(merged.leases, BTreeSet::from([(4, Timestamp(5_000))]));
        assert_eq!(Vec::from_iter(merged.names.keys()), ["Public.${list}"]);
    }
}
