//! Revocations of the rights of SMTP clients.
//!
//! The first table that matches applies, and a table may also restrict, so removing one can grant
//! rights. Only changes that cannot are repeated. Any other is a problem, for a person to judge.

use mailrook_config::ClientPattern;
use mailrook_net::IpNetwork;
use toml::Value;

use crate::{
    report::MergeReport,
    settings::{Lists, items},
};

/// Settings with tables of clients, in the order in which they are matched.
pub(crate) const TABLES: [&str; 2] = ["smtp_client", "relay"];

/// Keys that say to which clients a table applies.
const SELECTORS: [&str; 3] = ["networks", "logins", "local_users"];

/// Repeats the certain revocations in `live`, and describes them. Reports the other changes.
pub(crate) fn narrow(
    live: &mut Lists,
    before: &Lists,
    after: &Lists,
    report: &mut MergeReport,
) -> Vec<String> {
    let mut removed = remove_networks(live, before, after);
    removed.extend(end_relaying(live, before, after));
    for key in SELECTORS {
        for client in clients(before, key).chain(clients(after, key)) {
            let wanted = rights(after, key, client);
            if rights(before, key, client) != wanted && rights(live, key, client) != wanted {
                let wanted = wanted.map_or("no table".to_owned(), |table| table.to_string());
                report.problems.insert(format!(
                    "The SMTP client {client} was changed, perhaps to revoke a right. In the site \
                     settings smtp_client and relay, it last had: {wanted}"
                ));
            }
        }
    }
    removed
}

/// Removes the networks that the history has dropped, if no other entry would then match them.
fn remove_networks(live: &mut Lists, before: &Lists, after: &Lists) -> Vec<String> {
    let [had, left, present] = [before, after, &*live]
        .map(|lists| Vec::from_iter(clients(lists, "networks").filter_map(network)));
    let trusted = match live.get("filter.trusted") {
        Some(list) => Vec::from_iter(list.iter().filter_map(network)),
        None => IpNetwork::loopback().to_vec(),
    };
    let is_gone = |own: IpNetwork| {
        let mut others = present.iter().filter(|other| **other != own).chain(&left).chain(&trusted);
        had.contains(&own) && !others.any(|other| includes(own, *other) || includes(*other, own))
    };
    let mut removed = Vec::new();
    for name in TABLES {
        let Some(list) = live.get_mut(name) else { continue };
        list.retain_mut(|table| {
            let Some(Value::Array(networks)) = table.get_mut("networks") else {
                return true;
            };
            let count = networks.len();
            networks.retain(|item| {
                let goes = network(item).is_some_and(is_gone);
                removed.extend(goes.then(|| format!("{item} in {name}")));
                !goes
            });
            count == 0 || !networks.is_empty()
        });
    }
    removed
}

/// Forbids relaying in the tables in which the history has forbidden it.
fn end_relaying(live: &mut Lists, before: &Lists, after: &Lists) -> Vec<String> {
    let mut removed = Vec::new();
    for (name, switch) in TABLES.into_iter().zip(["relay", "allow_remote"]) {
        let is_off = |table: &Value| table.get(switch) == Some(&Value::Boolean(false));
        for table in live.get_mut(name).into_iter().flatten().filter(|table| !is_off(table)) {
            let has_lost = |key: &str, client: &Value| {
                rights(before, key, client).is_some_and(|old| !is_off(&old))
                    && rights(after, key, client).is_some_and(|new| is_off(&new))
            };
            let is_ended = SELECTORS
                .into_iter()
                .all(|key| items(table.get(key)).iter().all(|client| has_lost(key, client)));
            if is_ended {
                removed.push(format!("relaying for {table}"));
                if let Some(keys) = table.as_table_mut() {
                    keys.insert(switch.to_owned(), Value::Boolean(false));
                }
            }
        }
    }
    removed
}

fn tables(lists: &Lists) -> impl Iterator<Item = &Value> {
    TABLES.into_iter().filter_map(move |name| lists.get(name)).flatten()
}

fn clients<'a>(lists: &'a Lists, key: &'a str) -> impl Iterator<Item = &'a Value> {
    tables(lists).flat_map(move |table| items(table.get(key)))
}

/// Returns the first table that matches all of `client`, without its selectors.
fn rights(lists: &Lists, key: &str, client: &Value) -> Option<Value> {
    let pattern = |item: &Value| ClientPattern::parse(item.as_str()?).ok();
    let covers = |item: &Value| match key {
        "networks" => network(item).zip(network(client)).is_some_and(|(a, b)| includes(a, b)),
        "logins" => pattern(item).zip(pattern(client)).is_some_and(|(a, b)| a.includes(&b)),
        _ => item == client,
    };
    let table = tables(lists).find(|table| items(table.get(key)).iter().any(covers))?;
    let mut keys = table.as_table()?.clone();
    for selector in SELECTORS {
        keys.remove(selector);
    }
    Some(Value::Table(keys))
}

fn network(item: &Value) -> Option<IpNetwork> {
    item.as_str()?.parse().ok()
}

fn includes(wide: IpNetwork, narrow: IpNetwork) -> bool {
    wide.prefix_len() <= narrow.prefix_len() && wide.contains(narrow.base())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::lists;

    /// Checks the live tables after a merge, and returns the problems.
    fn merge([live, before, after, expected]: [&str; 4]) -> Vec<String> {
        let [mut live, before, after, expected] = [live, before, after, expected]
            .map(|tables| lists([("smtp_client", format!("[{tables}]").as_str())]));
        let mut report = MergeReport::default();
        narrow(&mut live, &before, &after, &mut report);
        assert_eq!(live["smtp_client"], expected["smtp_client"]);
        Vec::from_iter(report.problems)
    }

    #[test]
    fn dropped_networks_and_relaying_are_revoked() {
        let before = "{ networks = ['10.0.0.1', '10.0.0.2'] }, { networks = ['10.0.1.0/24'] }";
        let after = "{ networks = ['10.0.0.1'], relay = false }";
        assert!(merge([before, before, after, after]).is_empty());
    }

    #[test]
    fn change_that_may_grant_is_a_problem_until_it_is_repeated() {
        let (shop, all) = ("{ logins = ['shop@a.test'], relay = false }", "{ logins = ['*'] }");
        let wide = "{ networks = ['10.0.0.0/24'] }";
        let nested = format!("{{ networks = ['10.0.0.1'], relay = false }}, {wide}");
        let (first, last) = (format!("{shop}, {all}"), format!("{all}, {shop}"));
        for (before, after, client) in [
            (shop, "", "shop@a.test"),
            ("", shop, "shop@a.test"),
            (last.as_str(), first.as_str(), "shop@a.test"),
            (nested.as_str(), wide, "10.0.0.1"),
            (wide, "{ networks = ['10.0.0.0/24'], senders = ['a@a.test'] }", "10.0.0.0/24"),
        ] {
            let problems = merge([before, before, after, before]);
            assert!(problems.len() == 1 && problems[0].contains(client), "{problems:?}");
            assert!(merge([after, before, after, after]).is_empty());
        }
    }
}
