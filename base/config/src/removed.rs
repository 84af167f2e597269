//! Settings that were removed or renamed. In a file or a variable, they are errors that name the
//! replacement. Stored values are data: they are translated when they are read, and stay in force
//! until they are unset.

use std::path::Path;

use mailrook_net::IpNetwork;
use mailrook_types::AddressPattern;
use toml::Value;

use crate::{
    ClientPattern, ClientPreset, Config, NetworkSetting, SiteSettings, SmtpClientConfig,
    SubmissionConfig,
    connections::networks,
    declaration::read_key,
    reader::{ConfigProblem, ConfigReader, TableReader},
    smtp_client::{overlap, reject_wide_network},
    value::{self, boolean, choice, number, string_list},
};

const TRUSTED: &str = "filter.trusted";

/// Stored settings that translate into entries of the client table.
const CLIENT_SETTINGS: [&str; 3] = ["relay", TRUSTED, "submission.authors"];

/// Stored settings that translate into default sending limits.
const LIMIT_SETTINGS: [&str; 2] =
    ["submission.messages_per_hour", "submission.recipients_per_hour"];

/// Values of `submission.authors`, each with true if it allows any author.
const AUTHORS: &[(&str, bool)] = &[("own", false), ("any", true)];

const ONE_BUDGET: &str = "memory.budget sizes all buffers";

/// Each removed name, with its replacement.
const REMOVED: [(&str, &str); 13] = [
    ("filter.judge", "use filter.enabled"),
    ("filter.junk_from", "use filter.spam_threshold"),
    ("filter.refuse_from", "use filter.reject_threshold"),
    ("filter.forward_junk", "use filter.forward_spam"),
    ("hook.judges", "use hook.applies_to"),
    ("relay", "list devices in [[smtp_client]], with preset = \"device\""),
    (TRUSTED, "only the clients in [[smtp_client]] can bypass the filter"),
    (
        "submission.authors",
        "for \"any\", add an [[smtp_client]] with preset = \"application\" and logins = [\"*\"]",
    ),
    ("submission.messages_per_hour", "run `mailrook sending limits --site --messages N`"),
    ("submission.recipients_per_hour", "run `mailrook sending limits --site --recipients N`"),
    ("smtp.memory_max", ONE_BUDGET),
    ("imap.memory_max", ONE_BUDGET),
    ("web.memory_max", ONE_BUDGET),
];

/// Returns the error for a removed setting, or for a key of a removed table.
pub(crate) fn describe_removed(name: &str) -> Option<String> {
    let table = name.split_once('.').map_or(name, |(table, _)| table);
    let (old, replacement) = REMOVED.iter().find(|(old, _)| *old == name || *old == table)?;
    Some(format!("{old} was removed: {replacement}"))
}

/// True for a removed setting whose stored value is translated.
pub(crate) fn is_translated(name: &str) -> bool {
    CLIENT_SETTINGS.contains(&name) || LIMIT_SETTINGS.contains(&name)
}

/// Meaning of the removed settings.
#[derive(Default)]
pub(crate) struct Translation {
    clients: Vec<SmtpClientConfig>,
    limits: SubmissionConfig,
    problems: Vec<ConfigProblem>,
}

impl Translation {
    /// Translates the removed settings among `site`.
    pub fn of(site: &SiteSettings) -> Translation {
        let mut removed = site.clone();
        removed.retain(is_translated);
        let reader = ConfigReader::new("", Path::new("/")).with_site_settings(&removed);
        let translation =
            reader.document().map(|document| Translation::read(&reader.root(&document)));
        Translation { problems: reader.into_problems(), ..translation.unwrap_or_default() }
    }

    fn read(root: &TableReader<'_, '_>) -> Translation {
        let trusted = root.table("filter").get("trusted", networks);
        // A listed client keeps the exemption that the former default gave it.
        let loopback = IpNetwork::loopback().map(NetworkSetting);
        let exempt = trusted.as_deref().unwrap_or(&loopback);
        let (submission, mut clients) = (root.table("submission"), Vec::new());
        for (relay, _) in root.tables("relay") {
            clients.extend(relay_entries(&relay, exempt));
        }
        clients.push(SmtpClientConfig::unfiltered(trusted.unwrap_or_default()));
        clients.retain(|entry| !entry.networks.is_empty());
        if read_key(&submission, "authors", &choice(AUTHORS)) == Some(true) {
            clients.push(SmtpClientConfig {
                preset: Some(ClientPreset::Application),
                logins: vec![ClientPattern::Any],
                ..SmtpClientConfig::default()
            });
        }
        let (messages_per_hour, recipients_per_hour) = hourly_limits(&submission);
        let default = SubmissionConfig::default();
        let limits = SubmissionConfig {
            messages_per_hour: messages_per_hour.unwrap_or(default.messages_per_hour),
            recipients_per_hour: recipients_per_hour.unwrap_or(default.recipients_per_hour),
        };
        Translation { clients, limits, problems: Vec::new() }
    }

    /// Sets the limits, and appends the entries that can match a client. Returns the invalid values.
    pub fn apply(self, config: &mut Config) -> Vec<ConfigProblem> {
        config.submission = self.limits;
        for mut entry in self.clients {
            entry.networks.retain(|network| {
                let mut earlier = config.smtp_client.iter().flat_map(|first| &first.networks);
                !earlier.any(|wide| overlap(*wide, *network) == Some(*network))
            });
            let is_empty = entry.networks.is_empty() && entry.logins.is_empty();
            if !is_empty && !config.smtp_client.contains(&entry) {
                config.smtp_client.push(entry);
            }
        }
        self.problems
    }
}

/// Translates a `[[relay]]` table. Its clients that are also `trusted` get an entry of their own,
/// because only one entry applies to a client.
fn relay_entries(relay: &TableReader<'_, '_>, trusted: &[NetworkSetting]) -> [SmtpClientConfig; 2] {
    let senders = read_key(relay, "senders", &string_list(AddressPattern::parse));
    let mut switches = ["allow_remote", "elsewhere"].into_iter();
    let (messages_per_hour, recipients_per_hour) = hourly_limits(relay);
    let mut device = SmtpClientConfig {
        preset: Some(ClientPreset::Device),
        networks: read_key(relay, "networks", &string_list(site_network)).unwrap_or_default(),
        relay: switches.find_map(|key| read_key(relay, key, &boolean)),
        senders: senders.map(|all| all.into_iter().map(ClientPattern::Named).collect()),
        messages_per_hour,
        recipients_per_hour,
        ..SmtpClientConfig::default()
    };
    // Nodes of all versions count the hourly limits under this name.
    device.name = Some(format!("relay {}", device.name()));
    let mut both =
        SmtpClientConfig { networks: Vec::new(), spam_filter: Some(false), ..device.clone() };
    for network in &device.networks {
        both.networks.extend(trusted.iter().filter_map(|other| overlap(*network, *other)));
    }
    device.networks.retain(|network| !both.networks.contains(network));
    [both, device]
}

fn hourly_limits(table: &TableReader<'_, '_>) -> (Option<u64>, Option<u64>) {
    let limit = |key| read_key(table, key, &number(0, 1_000_000_000));
    (limit("messages_per_hour"), limit("recipients_per_hour"))
}

fn site_network(text: &str) -> Result<NetworkSetting, String> {
    reject_wide_network(value::network(text)?).map(NetworkSetting)
}

/// Describes the client table that replaces the removed client settings among a file's `values`.
/// `config` has the node's other entries.
pub(crate) fn describe_client_table(
    values: Vec<(String, Value)>,
    site: &SiteSettings,
    config: &Config,
) -> Vec<String> {
    let mut own = SiteSettings::from_iter(values.into_iter().map(|(k, v)| (k, v.to_string())));
    own.retain(|name| CLIENT_SETTINGS.contains(&name));
    let mut advice = Vec::new();
    for name in site.translated_clients().into_iter().filter(|name| own.get(name).is_some()) {
        advice.push(format!(
            "without {name} in this file, the stored {name} applies to this node; to avoid that, \
             first replace it with a stored smtp_client, and run `mailrook config unset {name}`"
        ));
    }
    if !own.translated_clients().is_empty() {
        let (mut all, mut config) = (site.clone(), config.clone());
        all.merge(own);
        Translation::of(&all).apply(&mut config);
        let tables = Vec::from_iter(config.smtp_client.iter().map(SmtpClientConfig::to_toml));
        let place = match site.get("smtp_client") {
            Some(_) => {
                "Either store them for all nodes with `mailrook config set --file`, and leave none \
                 in this file; or put them in this file, and add \"smtp_client\" to cluster.may_differ"
            }
            None => {
                "Put them in this file. If the cluster stores smtp_client, run `mailrook config \
                 check` while the server runs, so that they include its entries"
            }
        };
        advice.push(format!(
            "to keep all rights, this node needs exactly these [[smtp_client]] tables. {place}.\n\n{}",
            tables.join("\n").trim_end()
        ));
    }
    advice
}

impl SiteSettings {
    /// Returns the names of the removed settings whose values add entries to the client table.
    pub fn translated_clients(&self) -> Vec<&'static str> {
        let adds_entries = |name: &&str| {
            let mut one = self.clone();
            one.retain(|other| other == *name);
            !Translation::of(&one).clients.is_empty()
        };
        CLIENT_SETTINGS.into_iter().filter(adds_entries).collect()
    }

    /// Explains the entries of the client table that `smtp_client` does not control.
    pub fn translation_note(&self) -> Option<String> {
        let names = self.translated_clients();
        (!names.is_empty()).then(|| {
            format!(
                "the cluster also stores {}, whose entries follow those of smtp_client on every \
                 node until you run `mailrook config unset {}`",
                names.join(", "),
                names.join(" ")
            )
        })
    }

    /// Describes the removed settings that are in force.
    pub fn removed_in_force(&self) -> Vec<String> {
        let limits = LIMIT_SETTINGS.into_iter().filter_map(|name| {
            let value = self.get(name)?;
            Some(format!(
                "the cluster also stores {name} = {value}, which applies unless `mailrook sending \
                 limits` sets that limit, until you run `mailrook config unset {name}`"
            ))
        });
        self.translation_note().into_iter().chain(limits).collect()
    }

    /// Empties a `filter.trusted` that `old` stores, instead of unsetting it: without a value, a
    /// node of release 0.5.0 trusts loopback.
    pub fn replacing(&self, old: &SiteSettings) -> SiteSettings {
        let empty = old.get(TRUSTED).map(|_| (TRUSTED.to_owned(), "[]".to_owned()));
        let mut new = SiteSettings::from_iter(empty);
        new.merge(self.clone());
        new
    }

    /// Returns the settings of this version. The tables of a stored array keep the keys with which
    /// they were written, so those are renamed.
    pub(crate) fn current(&self) -> SiteSettings {
        let mut current = self.clone();
        current.retain(SiteSettings::knows);
        if let Some(Ok(Value::Array(mut hooks))) = self.get("hook").map(str::parse::<Value>) {
            for hook in hooks.iter_mut().filter_map(Value::as_table_mut) {
                if let Some(sources) = hook.remove("judges") {
                    hook.insert("applies_to".to_owned(), sources);
                }
            }
            let hooks = ("hook".to_owned(), Value::Array(hooks).to_string());
            current.merge(SiteSettings::from_iter([hooks]));
        }
        current
    }
}

#[cfg(test)]
mod tests;
