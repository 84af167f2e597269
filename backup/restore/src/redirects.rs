//! Addresses to which backed-up Sieve scripts send mail. A script knows no account IDs, so it must
//! not run if one of them has passed to someone else.

use std::collections::BTreeSet;

use mailrook_sharing::guest_access::parse_shared_name;
use mailrook_sieve::{CompileOptions, compile, written_mailboxes};
use mailrook_store_api::shard::SieveSnapshot;
use mailrook_types::Address;

use super::{
    account::AccountRestore,
    counterparts::{Counterparts, Recipients},
    error::RestoreError,
};

/// Targets of `redirect` (RFC 5228 §4.2) and `notify` (RFC 5436).
#[derive(Default)]
pub struct Redirects {
    targets: BTreeSet<Address>,
    /// True if a target is known only at delivery, and so could be anyone.
    is_computed: bool,
}

impl Redirects {
    /// Finds the targets of one script.
    pub fn of_script(text: &[u8]) -> Redirects {
        let script = compile(text, &CompileOptions::default()).unwrap_or_default();
        let targets = script.targets();
        let parse = |target: &str| Address::parse_lenient(target).ok();
        Redirects {
            is_computed: targets.is_none(),
            targets: targets.into_iter().flatten().filter_map(parse).collect(),
        }
    }

    /// Includes the owners of shared folders, because a domain's script is restored by saving it.
    pub(super) fn of_domain_script(text: &[u8]) -> Redirects {
        let mut found = Redirects::of_script(text);
        for name in written_mailboxes(text) {
            let owner = parse_shared_name(&name).map(|it| it.0);
            found.targets.extend(owner);
        }
        found
    }

    /// Finds the targets of the active script and, if it includes any, of all others.
    pub fn of_active_script(past: &SieveSnapshot) -> Redirects {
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
            all.is_computed |= found.is_computed;
        }
        all
    }

    /// Lists the targets that `other` lacks.
    pub fn beyond<'a>(&'a self, other: &'a Redirects) -> impl Iterator<Item = &'a Address> {
        self.targets.difference(&other.targets)
    }

    /// Returns the reason why the script must not run without a review. A dry run checks only
    /// existing accounts and aliases, because the others may return.
    pub(super) fn review_reason(
        &self,
        restore: &AccountRestore<'_>,
    ) -> Result<Option<String>, RestoreError> {
        if self.is_computed {
            return Ok(Some("a redirect or notify target has a variable".to_owned()));
        }
        let mut targets = self.targets.clone();
        if targets.is_empty() {
            return Ok(None);
        }
        let counterparts = Counterparts::load(restore)?;
        targets.retain(|to| !restore.dry_run || counterparts.live_name(to).is_some());
        for target in &targets {
            if counterparts.recipients(target)? == Recipients::New {
                return Ok(Some(format!("{target} has new recipients")));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_targets_are_found() {
        for text in [
            r#"if address "from" "ann@a.test" { redirect "bob@a.test"; }"#,
            r#"require "variables"; set "a" "${b}"; redirect "bob@a.test";"#,
            r#"require "enotify"; notify "mailto:bob@a.test?subject=new";"#,
            r#"require "enotify"; notify "mailto:%62ob@a.test";"#,
            r#"require "notify"; notify :method "mailto" :options "bob@a.test";"#,
        ] {
            let found = Redirects::of_script(text.as_bytes());
            assert!(!found.is_computed, "{text}");
            let targets = Vec::from_iter(found.targets);
            assert_eq!(targets, [Address::parse("bob@a.test").unwrap()], "{text}");
        }
    }

    #[test]
    fn folder_owner_is_a_target_of_a_domain_script() {
        let text = br#"require "fileinto"; fileinto "Other Users/bob@a.test/A";"#;
        let targets = Vec::from_iter(Redirects::of_domain_script(text).targets);
        assert_eq!(targets, [Address::parse("bob@a.test").unwrap()]);
    }

    #[test]
    fn computed_targets_are_recognised() {
        for text in [
            r#"set "a" "b"; redirect "${a}ob@a.test";"#,
            r#"if header :matches "subject" "*" { redirect "${1}"; }"#,
            r#"require "enotify"; notify "${uri}";"#,
            r#"require "notify"; notify :method "mailto" :options "${to}";"#,
        ] {
            let text = format!(r#"require "variables"; {text}"#);
            assert!(Redirects::of_script(text.as_bytes()).is_computed, "{text}");
        }
    }
}
