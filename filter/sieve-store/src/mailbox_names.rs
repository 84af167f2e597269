//! Records which names in a script mean shared mailboxes; see [`ScriptNames`].

use std::collections::BTreeSet;

use mailrook_sieve::written_mailboxes;
use mailrook_store_api::{
    StoreError,
    guest_access::OTHER_USERS,
    meta::{PolicyKey, PolicyKind, PolicySubject},
    namespaces::ScriptNames,
    policies,
};

use crate::{Diagnostic, ScriptSelection, SieveError, SieveStore};

impl SieveStore {
    /// Records the meaning of the names in `text`, which `owner` is about to store. A name that one
    /// of the owner's scripts has already keeps its meaning. Returns a warning for each name that looks
    /// shared but is personal.
    pub async fn record_names(
        &self,
        owner: PolicySubject,
        text: &[u8],
    ) -> Result<Vec<Diagnostic>, SieveError> {
        let directory = &*self.directory;
        let layout = self.namespaces.layout(directory, &owner).await?;
        let recorded = self.namespaces.recorded_names(directory, &owner).await?;
        let before = match &recorded {
            Some(recorded) => recorded.clone(),
            None => self.namespaces.inherited_names(directory, &owner).await?,
        };
        if layout.is_none() && before.names.is_empty() {
            return Ok(Vec::new());
        }
        let old = names_in(self.texts_of(&owner).await?).await?;
        let new = names_in(vec![text.to_vec()]).await?;
        let mut personal = BTreeSet::new();
        if let PolicySubject::Account(account) = &owner {
            let list = self
                .mailstore
                .mailboxes(*account)
                .await?
                .unwrap_or_default();
            personal.extend(list.mailboxes.into_iter().map(|own| String::from(own.name)));
        }
        let (mut after, mut warnings) = (ScriptNames::default(), Vec::new());
        for name in old.union(&new) {
            let has_prefix = layout.as_ref().is_some_and(|it| it.has_shared_prefix(name));
            let was_shared = before.is_shared(name);
            if name.starts_with(OTHER_USERS) || !(has_prefix || was_shared) {
                continue;
            }
            let is_meant = if old.contains(name) {
                was_shared
            } else {
                has_prefix
            };
            let is_shared = is_meant && !personal.contains(name);
            if has_prefix && !is_shared && new.contains(name) {
                warnings.push(stays_personal(name));
            }
            after.names.insert(name.clone(), is_shared);
        }
        if after != recorded.unwrap_or_default() {
            let put = policies::put(PolicyKey::of(PolicyKind::SCRIPT_NAMES, owner), &after);
            let outcome = policies::change(directory, vec![put]).await?;
            outcome.map_err(|refusal| SieveError::Refused(refusal.to_string()))?;
        }
        Ok(warnings)
    }

    async fn texts_of(&self, owner: &PolicySubject) -> Result<Vec<Vec<u8>>, SieveError> {
        let domain = match owner {
            PolicySubject::Account(account) => {
                let snapshot = self.snapshot(*account, ScriptSelection::All).await?;
                return Ok(snapshot.texts.into_iter().map(|(_, text)| text).collect());
            }
            PolicySubject::Domain(domain) => Some(domain),
            PolicySubject::Site | PolicySubject::Alias(_) => None,
        };
        let scripts = self.shared_scripts(domain).await?;
        Ok(scripts.into_iter().map(|script| script.text).collect())
    }
}

/// Parses scripts on a blocking thread.
async fn names_in(texts: Vec<Vec<u8>>) -> Result<BTreeSet<String>, StoreError> {
    let parsing = tokio::task::spawn_blocking(move || {
        BTreeSet::from_iter(texts.iter().flat_map(|text| written_mailboxes(text)))
    });
    parsing
        .await
        .map_err(|error| StoreError::Internal(error.to_string()))
}

fn stays_personal(name: &str) -> Diagnostic {
    let shared = format!("{OTHER_USERS}ADDRESS/FOLDER");
    Diagnostic {
        line: 1,
        column: 1,
        message: format!("{name:?} stays a personal folder; for a shared one, write {shared:?}"),
    }
}
