//! Addresses to which backed-up Sieve scripts send mail. A script knows no account IDs, so it must
//! not run if one of them has passed to someone else.

use std::collections::BTreeSet;

use mailrook_sieve::{CompileOptions, compile};
use mailrook_store_api::shard::SieveSnapshot;
use mailrook_types::Address;

use super::{
    account::AccountRestore,
    counterparts::{Counterparts, Recipients},
    error::RestoreError,
};

/// Targets of `redirect` (RFC 5228 §4.2) and `notify` (RFC 5436).
#[derive(Default)]
pub(super) struct Redirects(BTreeSet<Address>);

impl Redirects {
    /// Finds the targets of one script. If it may compute them, each address in its text counts.
    pub(super) fn of_script(text: &[u8]) -> Redirects {
        let script = compile(text, &CompileOptions::default()).unwrap_or_default();
        let mut targets = Vec::from_iter(script.redirects().iter().map(|(_, to)| to.as_str()));
        let text = String::from_utf8_lossy(text).to_ascii_lowercase();
        if text.contains("mailto:") || text.contains("redirect") && text.contains("${") {
            let words = text.split(|c: char| c.is_whitespace() || "\"\\<>,;:?=&".contains(c));
            targets.extend(words.filter(|word| word.contains('@')));
        }
        let parse = |target: &str| Address::parse_lenient(target).ok();
        Redirects(targets.into_iter().filter_map(parse).collect())
    }

    /// Finds the targets of the active script and, if it includes any, of all others.
    pub(super) fn of_active_script(past: &SieveSnapshot) -> Redirects {
        let Some(text) = past.sieve.active.and_then(|id| past.text(id)) else {
            return Redirects::default();
        };
        let script = compile(text, &CompileOptions::default()).unwrap_or_default();
        if script.includes().is_empty() {
            return Redirects::of_script(text);
        }
        let all = past
            .texts
            .iter()
            .flat_map(|(_, text)| Redirects::of_script(text).0);
        Redirects(all.collect())
    }

    /// Returns a target that has a new recipient. A dry run finds none, because the accounts and
    /// aliases that would return are still missing.
    pub(super) fn changed_target(
        &self,
        restore: &AccountRestore<'_>,
    ) -> Result<Option<Address>, RestoreError> {
        if self.0.is_empty() || restore.dry_run {
            return Ok(None);
        }
        let counterparts = Counterparts::load(restore)?;
        for target in &self.0 {
            if counterparts.recipients(target)? == Recipients::New {
                return Ok(Some(target.clone()));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_computed_and_notified_targets_are_found() {
        for text in [
            r#"if address "from" "ann@a.test" { redirect "bob@a.test"; }"#,
            r#"require "variables"; set "to" "bob@a.test"; redirect "${to}";"#,
            r#"require "enotify"; notify "mailto:bob@a.test?subject=new";"#,
        ] {
            let found = Vec::from_iter(Redirects::of_script(text.as_bytes()).0);
            assert_eq!(found, [Address::parse("bob@a.test").unwrap()], "{text}");
        }
    }
}
