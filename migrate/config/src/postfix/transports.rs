//! Translates the parameters of Postfix's SMTP client, and of its clones in `master.cf`, into the
//! keys of routes.

use std::collections::HashMap;

use toml::Value;

use super::{
    main_cf::{MainCf, logical_lines},
    master_cf,
};
use crate::{config_dir::Setting, plan::Plan};

/// Keys of a route with their values.
pub(super) type RouteKeys = Vec<(&'static str, Value)>;

/// Adds the parameters that apply to all mail to the default route.
pub(super) fn translate_defaults(main: &mut MainCf<'_>, plan: &mut Plan) {
    for name in [
        "smtp_helo_name",
        "smtp_connection_reuse_count_limit",
        "default_destination_rate_delay",
        "smtp_destination_rate_delay",
    ] {
        let Some(setting) = main.take(name, plan) else {
            continue;
        };
        // Each node greets with its own name.
        let is_default = setting.value == main.expand("$myhostname");
        match route_key(&setting, plan).filter(|_| !is_default) {
            Some(key) => plan.extend_route(&setting, "*", vec![key]),
            None if is_default => plan.not_needed(&setting),
            None => {}
        }
    }
}

/// Returns the keys of each clone of the SMTP client that one of `entries` names as its transport.
pub(super) fn clones(
    main: &mut MainCf<'_>,
    entries: &[Setting],
    plan: &mut Plan,
) -> HashMap<String, RouteKeys> {
    let (overrides, mut found) = (master_cf::overrides(main), HashMap::new());
    for service in logical_lines(&main.dir.locate("master.cf")).unwrap_or_default() {
        let fields = Vec::from_iter(service.value.split_whitespace());
        let [name, "unix", _, _, _, _, _, "smtp", ..] = fields[..] else {
            continue;
        };
        let is_used = entries.iter().any(|entry| entry.value.split(':').next() == Some(name));
        if !is_used || name == "smtp" {
            continue;
        }
        let mut settings = overrides.clone();
        settings.retain(|option| option.location == service.location && !option.value.is_empty());
        for limit in ["concurrency_limit", "rate_delay"] {
            settings.extend(main.take(&format!("{name}_destination_{limit}"), plan));
        }
        let (mut keys, mut sources) = (RouteKeys::new(), Vec::new());
        for setting in settings {
            match setting.name.as_str() {
                "syslog_name" => {}
                "smtp_bind_address" | "smtp_bind_address6" => {
                    sources.push(setting.value.replace(['[', ']'], ""))
                }
                _ => keys.extend(route_key(&setting, plan)),
            }
        }
        if !sources.is_empty() {
            keys.push(("source_addresses", sources.into()));
        }
        found.insert(name.to_owned(), keys);
    }
    found
}

/// Converts one parameter, or else classifies it.
fn route_key(setting: &Setting, plan: &mut Plan) -> Option<(&'static str, Value)> {
    let (name, value) = (setting.name.as_str(), setting.value.as_str());
    if matches!(value, "0" | "0s") {
        plan.not_needed(setting);
        return None;
    }
    Some(match (name, value.parse::<u32>().map(i64::from)) {
        ("smtp_helo_name", _) => ("helo", value.into()),
        ("smtp_connection_reuse_count_limit", Ok(reuses)) => {
            ("messages_per_session", (reuses + 1).into())
        }
        (_, Ok(limit)) if name.ends_with("_concurrency_limit") => ("connections", limit.into()),
        (_, number) if name.ends_with("_rate_delay") => {
            let unit = if number.is_ok() { "s" } else { "" };
            ("rate", format!("1/{value}{unit}").into())
        }
        _ => {
            plan.note(setting, "not understood: see [[outgoing.route]]");
            return None;
        }
    })
}
