//! Changes to the directory that a merge only lists.

use std::collections::BTreeMap;

use mailrook_store_api::meta::{PolicyKind, PolicySelection, PolicySubject, meta_list, meta_query};

use crate::settings::site_settings;
use mailrook_restore::{
    account_state::DirectoryState, error::RestoreError, policies::describe, revocations::GRANTS,
};

/// Policies that administrators set, besides those that grant or suspend access.
const SETTINGS: [PolicyKind; 12] = [
    PolicyKind::ALIAS_SENDERS,
    PolicyKind::AUTOEXPUNGE,
    PolicyKind::DEFAULT_QUOTA,
    PolicyKind::DISPLAY_NAME,
    PolicyKind::DKIM_ROTATION,
    PolicyKind::DOMAIN_LIMITS,
    PolicyKind::JOURNAL,
    PolicyKind::NAMESPACES,
    PolicyKind::REPORT_MAILBOX,
    PolicyKind::RULE,
    PolicyKind::SENDER_RELAY,
    PolicyKind::SENDING_LIMITS,
];

/// Change of a fact that a merge applies, and therefore does not list.
#[derive(Clone, Copy, PartialEq)]
enum Applied {
    Nothing,
    Addition,
    Removal,
}

/// Values by description.
type Facts = BTreeMap<String, (String, Applied)>;

/// Lists the changes, except for revocations and new legal holds. Each is "added", "changed" or
/// "removed", with the item's description.
pub(crate) fn between(
    before: &DirectoryState<'_>,
    after: &DirectoryState<'_>,
) -> Result<Vec<(&'static str, String)>, RestoreError> {
    // Both name accounts as at the end, so that a rename is one change.
    let (before, after) = (facts(before, after)?, facts(after, after)?);
    let changed = after.iter().filter_map(|(what, value)| match before.get(what) {
        _ if value.1 == Applied::Addition => None,
        None => Some(("added", what.clone())),
        Some(old) => (old != value).then(|| ("changed", what.clone())),
    });
    let gone = before
        .iter()
        .filter(|(what, (_, applied))| *applied != Applied::Removal && !after.contains_key(*what));
    Ok(changed.chain(gone.map(|(what, _)| ("removed", what.clone()))).collect())
}

fn facts(
    directory: &DirectoryState<'_>,
    names: &DirectoryState<'_>,
) -> Result<Facts, RestoreError> {
    let name = |subject: &PolicySubject| -> Result<Option<String>, RestoreError> {
        Ok(match subject {
            PolicySubject::Site => Some("the site".to_owned()),
            PolicySubject::Domain(domain) => Some(domain.to_string()),
            PolicySubject::Alias(alias) => Some(alias.to_string()),
            PolicySubject::Account(id) => {
                names.read(meta_query::account_by_id(*id))?.map(|of| of.address.to_string())
            }
        })
    };
    let mut facts = Facts::new();
    for domain in directory.list(meta_list::domains())? {
        facts
            .insert(format!("domain {}", domain.domain), (format!("{domain:?}"), Applied::Nothing));
    }
    for alias in directory.list(meta_list::aliases(None))? {
        facts.insert(
            format!("alias {}", alias.address),
            (format!("{:?}", alias.targets), Applied::Nothing),
        );
    }
    for (setting, value) in site_settings(directory)?.iter() {
        facts.insert(format!("setting {setting}"), (value.to_owned(), Applied::Nothing));
    }
    for account in directory.accounts()? {
        let Some(owner) = name(&PolicySubject::Account(account.id))? else {
            continue;
        };
        let quota = (account.quota_storage_bytes, account.quota_messages);
        let value = format!("{} {quota:?} {:?}", account.address, account.home);
        facts.insert(
            format!("account {owner} (address, quota or back end)"),
            (value, Applied::Nothing),
        );
        if let Some(factor) = directory.read(meta_query::second_factor(account.id))? {
            facts.insert(
                format!("second factor of {owner}"),
                (factor.created.0.to_string(), Applied::Nothing),
            );
        }
        for password in &account.credentials {
            facts.insert(
                format!("password {} of {owner}", password.name),
                (String::new(), Applied::Removal),
            );
        }
    }
    let kinds = (SETTINGS.map(|kind| (kind, Applied::Nothing)).into_iter())
        .chain(GRANTS.map(|kind| (kind, Applied::Removal)))
        .chain([(PolicyKind::LEGAL_HOLD, Applied::Addition)]);
    for (kind, applied) in kinds {
        for record in directory.list(meta_list::policies(PolicySelection::Kind(kind)))? {
            let subjects = record.key.subjects().map(&name);
            // The subjects of an SSO tombstone or a removed account mean nothing to a reader.
            let is_tombstone =
                kind == PolicyKind::SSO_SUBJECT && record.key.owner == PolicySubject::Site;
            if let Some(subjects) = subjects.collect::<Result<Option<Vec<String>>, _>>()?
                && !is_tombstone
            {
                let subjects = Vec::from_iter(subjects.iter().map(String::as_str));
                let what = describe(kind, &record.key.name, &record.value, &subjects);
                let value = String::from_utf8_lossy(&record.value).into_owned();
                facts.insert(what, (value, applied));
            }
        }
    }
    Ok(facts)
}
