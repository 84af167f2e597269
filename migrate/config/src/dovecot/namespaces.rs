//! Translates the `namespace` sections into a `mailrook namespace set` command.

use super::Settings;
use crate::{
    config_dir::Setting,
    plan::{Plan, Step},
};

/// Variables for the owner in a shared prefix, in 2.3 and 2.4, each with Mailrook's equivalent.
const OWNER_VARIABLES: [(&str, &str); 6] = [
    ("%%n@%%d", "%u"),
    ("%%n", "%n"),
    ("%%u", "%u"),
    ("$username@$domain", "%u"),
    ("$username", "%n"),
    ("$user", "%u"),
];

pub(super) fn translate(settings: &mut Settings, plan: &mut Plan) {
    let mut separator = default_separator(settings).to_owned();
    let (mut personal, mut shared) = (String::new(), None);
    for section in settings.sections("namespace") {
        let [kind, prefix, own_separator, inbox, disabled] =
            ["type", "prefix", "separator", "inbox", "disabled"]
                .map(|name| settings.take(&format!("{section}/{name}")));
        if value(&disabled) == "yes" {
            continue;
        }
        if value(&inbox) == "yes" {
            personal = value(&prefix).to_owned();
            separator = (own_separator.map(|own| own.value))
                .filter(|own| !own.is_empty())
                .unwrap_or(separator);
            continue;
        }
        let Some(about) = prefix.as_ref().or(kind.as_ref()).or(own_separator.as_ref()) else {
            continue;
        };
        let prefix = value(&prefix);
        match (value(&kind), shared_prefix(prefix)) {
            ("shared", Some(translated)) if shared.is_none() => shared = Some(translated),
            ("public", _) => {
                let reason = format!(
                    "public folders need an owner: add --public '{prefix}' --public-owner ADDRESS \
                     to `mailrook namespace set`"
                );
                plan.note(about, reason);
            }
            _ => {
                let reason = format!(
                    "no equivalent of the namespace {prefix:?}: see docs/guides/accounts/namespaces.md"
                );
                plan.note(about, reason);
            }
        }
    }
    let explicit_inbox = settings.take("mail_shared_explicit_inbox");
    let mut words = vec!["namespace", "set", "--separator", separator.as_str()];
    if !personal.is_empty() {
        words.extend(["--personal", personal.as_str()]);
    }
    if let Some(prefix) = &shared {
        words.extend(["--other-users", prefix.as_str()]);
        words.extend((value(&explicit_inbox) == "yes").then_some("--explicit-inbox"));
    }
    if separator != "/" || !personal.is_empty() || shared.is_some() {
        plan.command(Step::Namespaces, &words, &[""; 0]);
    }
}

fn value(setting: &Option<Setting>) -> &str {
    setting.as_ref().map_or("", |setting| &setting.value)
}

/// Returns the separator of the storage layout, which applies if the namespace sets none.
fn default_separator(settings: &Settings) -> &'static str {
    let get = |name: &str| {
        let found = settings.0.iter().find(|setting| setting.name == name);
        found.map(|setting| setting.value.as_str())
    };
    let location = get("mail_location").or(get("mail_driver"));
    let location = location.unwrap_or_default();
    let layout = location.split_once(":LAYOUT=").map(|(_, layout)| layout);
    let layout = layout.or(get("mailbox_list_layout")).unwrap_or(location);
    match layout.to_lowercase().starts_with("maildir") {
        true => ".",
        false => "/",
    }
}

/// Translates the prefix of a shared namespace; `None` if its variables have no equivalent.
fn shared_prefix(prefix: &str) -> Option<String> {
    let mut variables = OWNER_VARIABLES.into_iter();
    let (theirs, ours) = variables.find(|(theirs, _)| prefix.contains(theirs))?;
    let translated = prefix.replace(theirs, ours);
    (translated.matches(['%', '$']).count() == 1).then_some(translated)
}
