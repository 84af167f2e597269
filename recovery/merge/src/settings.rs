//! Revocations in the site settings: masters, and the rights of SMTP clients.

use std::collections::BTreeMap;

use mailrook_admin_api::SettingsRequest;
use mailrook_admin_host::stored_settings::StoredSettings;
use mailrook_config::SiteSettings;
use mailrook_store_api::meta::meta_query;
use toml::Value;

use crate::{clients, report::MergeReport};
use mailrook_restore::{
    account_state::DirectoryState,
    admin_connection::AdminConnection,
    error::{RestoreError, damaged},
};

const MASTERS: [&str; 2] = ["login.masters", "login.smtp_masters"];

/// Settings whose values are lists, by name.
pub(crate) type Lists = BTreeMap<String, Vec<Value>>;

/// Narrows the live lists, given those at the fork and at the end. Returns what it has removed.
type Narrow = fn(&mut Lists, &Lists, &Lists, &mut MergeReport) -> Vec<String>;

/// Removes from the live settings what the history has removed since the fork.
pub(crate) fn revoke(
    server: &AdminConnection,
    at_fork: &DirectoryState<'_>,
    at_end: &DirectoryState<'_>,
    report: &mut MergeReport,
) -> Result<(), RestoreError> {
    let (before, after) = (site_settings(at_fork)?, site_settings(at_end)?);
    let (before, after) = (lists(before.iter()), lists(after.iter()));
    // Separate requests, so that the refusal of one does not hold back the other.
    let steps: [([&str; 2], Narrow); 2] =
        [(MASTERS, narrow_masters), (clients::TABLES, clients::narrow)];
    for (names, narrow) in steps {
        if names.iter().all(|name| before.get(*name) == after.get(*name)) {
            continue;
        }
        let export = server.send(SettingsRequest::export());
        let Some(export) = report.unless_lost("Cannot read the site settings", export)? else {
            continue;
        };
        let texts = || export.values.iter().map(|(name, text)| (name.as_str(), text.reveal()));
        let old = lists(texts());
        let mut live = old.clone();
        let removed = narrow(&mut live, &before, &after, report);
        if removed.is_empty() {
            continue;
        }
        let values = Vec::from_iter(texts().map(|(name, text)| match live.get(name) {
            Some(new) if old.get(name) != Some(new) => {
                (name, Value::Array(new.clone()).to_string())
            }
            _ => (name, text.to_owned()),
        }));
        let values = values.iter().map(|(name, text)| (*name, text.as_str())).collect();
        let replace = SettingsRequest::replace(export.revision, values, false);
        report.revoke(server, removed.join("; "), &replace.request)?;
    }
    Ok(())
}

pub(crate) fn site_settings(directory: &DirectoryState<'_>) -> Result<SiteSettings, RestoreError> {
    let stored = directory.read(meta_query::setting(StoredSettings::NAME.to_owned()))?;
    let stored = stored.map(|json| serde_json::from_slice::<StoredSettings>(&json));
    Ok(stored.transpose().map_err(damaged)?.unwrap_or_default().values)
}

/// Parses settings. A single value counts as a list of one.
pub(crate) fn lists<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> Lists {
    let parse = |(name, text): (&str, &str)| {
        Some((name.to_owned(), items(Some(&text.parse::<Value>().ok()?)).to_vec()))
    };
    settings.into_iter().filter_map(parse).collect()
}

pub(crate) fn items(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(items)) => items,
        Some(single) => std::slice::from_ref(single),
        None => &[],
    }
}

fn narrow_masters(
    live: &mut Lists,
    before: &Lists,
    after: &Lists,
    _: &mut MergeReport,
) -> Vec<String> {
    let is_gone = |name: &str, master: &Value| {
        let has = |lists: &Lists| lists.get(name).is_some_and(|list| list.contains(master));
        has(before) && !has(after)
    };
    let mut removed = Vec::new();
    for name in MASTERS {
        let Some(list) = live.get_mut(name) else { continue };
        list.retain(|master| {
            // An SMTP master must be a master too.
            let goes = is_gone(name, master) || is_gone(MASTERS[0], master);
            removed.extend(goes.then(|| format!("{master} in {name}")));
            !goes
        });
    }
    removed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_master_goes_and_no_master_is_added() {
        let of = |all, smtp| lists([(MASTERS[0], all), (MASTERS[1], smtp)]);
        let mut live = of("['a', 'b', 'live']", "['a', 'b']");
        let (before, after) = (of("['a', 'b']", "[]"), of("['b', 'new']", "['new']"));
        narrow_masters(&mut live, &before, &after, &mut MergeReport::default());
        assert_eq!(live, of("['b', 'live']", "['b']"));
    }
}
