//! Dependencies between scripts through `include` (RFC 6609).

use std::collections::BTreeMap;

use mailrook_sieve::{Diagnostic, Script};
use mailrook_types::AccountId;

use crate::{AFTER, BEFORE, SieveError, SieveStore};

/// Maximum number of missing includes reported per script; more would not fit in a ManageSieve
/// response.
const MISSING_INCLUDES_MAX: usize = 10;

impl SieveStore {
    /// Returns the name of a script that includes the account's script `name`, and that is active
    /// or included by the active one.
    pub async fn includer(
        &self,
        account: AccountId,
        name: &str,
    ) -> Result<Option<String>, SieveError> {
        let snapshot = self.for_delivery(account).await?;
        let (mut roots, mut texts) = (Vec::new(), BTreeMap::new());
        for info in &snapshot.sieve.scripts {
            texts.extend(snapshot.text(info.id).map(|text| (info.name.as_str(), text)));
            if snapshot.sieve.active == Some(info.id) {
                roots.push(info.name.clone());
            }
        }
        self.find_includer(texts, roots, false, name).await
    }

    /// Like [`SieveStore::includer`] for a script of the site, starting from the site's [`BEFORE`]
    /// and [`AFTER`]. The scripts of domains and users are too many to search.
    pub async fn site_includer(&self, name: &str) -> Result<Option<String>, SieveError> {
        let scripts = self.shared_scripts(None).await?;
        let mut texts = BTreeMap::new();
        for script in &scripts {
            texts.insert(script.name.as_str(), script.text.as_slice());
        }
        let roots = vec![AFTER.to_owned(), BEFORE.to_owned()];
        self.find_includer(texts, roots, true, name).await
    }

    /// Warns of missing includes, which are not an error on upload (RFC 6609 §3.2). Without an
    /// account, only global ones are checked.
    pub(crate) async fn check_includes(
        &self,
        account: Option<AccountId>,
        script: &Script,
    ) -> Result<Vec<Diagnostic>, SieveError> {
        let mut missing = script.required_includes().to_vec();
        missing.retain(|(_, included)| included.global || account.is_some());
        if missing.iter().any(|(_, included)| included.global) {
            for stored in self.shared_scripts(None).await? {
                missing.retain(|(_, included)| !included.global || included.name != stored.name);
            }
        }
        if let Some(account) = account.filter(|_| !missing.is_empty()) {
            for stored in self.list(account).await?.scripts {
                missing.retain(|(_, included)| included.global || included.name != stored.name);
            }
        }
        let warnings = missing.into_iter().map(|(line, included)| Diagnostic {
            line,
            column: 1,
            message: format!(
                "the included script {:?} does not exist; this script will fail until that script is stored",
                included.name
            ),
        });
        Ok(warnings.take(MISSING_INCLUDES_MAX).collect())
    }

    /// Follows the includes of one location, compiling each script at most once.
    async fn find_includer(
        &self,
        mut unvisited: BTreeMap<&str, &[u8]>,
        mut pending: Vec<String>,
        is_global: bool,
        name: &str,
    ) -> Result<Option<String>, SieveError> {
        unvisited.remove(name);
        while let Some(current) = pending.pop() {
            let Some(text) = unvisited.remove(current.as_str()) else {
                continue;
            };
            let script = self.compile_stored(text).await?.unwrap_or_default();
            for included in script.includes().iter().filter(|of| of.global == is_global) {
                if included.name == name {
                    return Ok(Some(current));
                }
                pending.push(included.name.clone());
            }
        }
        Ok(None)
    }
}
