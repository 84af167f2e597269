//! Addresses to which backed-up Sieve scripts send mail. A script knows no account IDs, so it must
//! not run if one of them has passed to someone else.

use std::collections::BTreeSet;

use mailrook_sieve::{CompileOptions, compile};
use mailrook_store_api::{meta::meta_list, shard::SieveSnapshot};
use mailrook_types::Address;

use super::{
    account::AccountRestore,
    counterparts::{Counterparts, Recipients},
    error::RestoreError,
};

/// Targets of `redirect` (RFC 5228 §4.2) and `notify` (RFC 5436).
#[derive(Default)]
pub(super) struct Redirects {
    targets: BTreeSet<Address>,
    /// Other words of scripts that compute targets. Each may be a local part.
    words: BTreeSet<String>,
}

impl Redirects {
    /// Finds the targets of one script. If it may compute them, each address in its text counts.
    pub(super) fn of_script(text: &[u8]) -> Redirects {
        let script = compile(text, &CompileOptions::default()).unwrap_or_default();
        let mut targets = Vec::from_iter(script.redirects().iter().map(|(_, to)| to.as_str()));
        let text = String::from_utf8_lossy(text).to_ascii_lowercase();
        let mut words = BTreeSet::new();
        if text.contains("mailto:") || text.contains("redirect") && text.contains("${") {
            let all = Vec::from_iter(
                text.split(|c: char| c.is_whitespace() || "\"\\<>,;:?=&".contains(c)),
            );
            targets.extend(all.iter().copied().filter(|word| word.contains('@')));
            if text.contains("${") {
                let parts = all
                    .into_iter()
                    .filter(|of| of.contains("${") || !of.contains('@'));
                words.extend(parts.flat_map(|of| of.split(['@', '+'])).map(str::to_owned));
            }
        }
        let parse = |target: &str| Address::parse_lenient(target).ok();
        let targets = targets.into_iter().filter_map(parse).collect();
        Redirects { targets, words }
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
        let mut all = Redirects::default();
        for (_, text) in &past.texts {
            let found = Redirects::of_script(text);
            all.targets.extend(found.targets);
            all.words.extend(found.words);
        }
        all
    }

    /// Returns a target that has a new recipient. A dry run checks only existing accounts and
    /// aliases, because the others may return.
    pub(super) fn changed_target(
        &self,
        restore: &AccountRestore<'_>,
    ) -> Result<Option<Address>, RestoreError> {
        let mut targets = self.targets.clone();
        if !self.words.is_empty() {
            let accounts = restore.directory.accounts()?.into_iter();
            let aliases = restore
                .directory
                .list(meta_list::aliases(None))?
                .into_iter();
            let names = accounts
                .map(|of| of.address)
                .chain(aliases.map(|of| of.address));
            targets.extend(
                names.filter(|of| self.words.contains(&of.local.as_str().to_ascii_lowercase())),
            );
        }
        if targets.is_empty() {
            return Ok(None);
        }
        let counterparts = Counterparts::load(restore)?;
        targets.retain(|to| !restore.dry_run || counterparts.live_name(to).is_some());
        for target in &targets {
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
            let found = Vec::from_iter(Redirects::of_script(text.as_bytes()).targets);
            assert_eq!(found, [Address::parse("bob@a.test").unwrap()], "{text}");
        }
    }
}
