//! Site settings: those that the cluster stores for all nodes. A node's file overrides them.

use std::{collections::BTreeMap, sync::LazyLock};

use mailrook_dns::{DnsName, dns_list::masked_zone};
use serde::{Deserialize, Serialize};
use toml::{Spanned, Table, Value, de::ValueDeserializer};

use crate::{
    SettingTable, TableKind,
    environment::{find_setting, parse_value},
    key_locations::is_setting,
    reader::{join_key, nearest_name},
    removed::{describe_removed, is_translated},
    syntax_errors::explain_syntax_error,
};

/// Tables that a node needs before it can read the directory.
const NODE_TABLES: [&str; 3] = ["acme", "backup", "listen"];

/// Keys of a route that name one machine.
const NODE_ROUTE_KEYS: [&str; 2] = ["helo", "source_addresses"];

/// Values by name, such as `smtp.recipients_max`. An array of tables is one value. Values are TOML
/// text, and this is the stored form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SiteSettings(BTreeMap<String, String>);

/// Difference in one setting, with secrets masked. `None` stands for unset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteSettingChange {
    /// Name of the setting.
    pub name: String,
    /// Value before.
    pub old: Option<String>,
    /// Value after.
    pub new: Option<String>,
}

impl SiteSettings {
    /// Returns the sorted names of all site settings of this version.
    pub fn names() -> &'static [String] {
        static NAMES: LazyLock<Vec<String>> = LazyLock::new(site_names);
        &NAMES
    }

    /// True if this version knows a site setting of that name.
    pub fn knows(name: &str) -> bool {
        SiteSettings::names().binary_search_by(|known| known.as_str().cmp(name)).is_ok()
    }

    /// Reads `NAME VALUE` as typed: TOML, a bare string or a comma-separated list. A table takes an
    /// inline table. Values are validated later, with the whole configuration.
    ///
    /// # Errors
    /// Fails if the cluster cannot store this.
    pub fn parse_assignment(name: &str, text: &str) -> Result<SiteSettings, String> {
        let name = name.trim().to_lowercase();
        SiteSettings::names_under(&name)?;
        let (table, key) = name.rsplit_once('.').unwrap_or(("", &name));
        let value = match find_setting(table, key) {
            Some(setting) => {
                let value = parse_value(setting, text.trim())?;
                let value = Value::deserialize(ValueDeserializer::from(Spanned::new(0..0, value)));
                value.map_err(|error| format!("{name}: {}", error.message()))?
            }
            None => text.trim().parse().map_err(|_| {
                format!(
                    "{name} takes inline TOML, such as '[{{ key = \"value\" }}]' for a list of \
                     tables; or give the tables in a file"
                )
            })?,
        };
        let nest = |value, key: &str| Value::Table(Table::from_iter([(key.to_owned(), value)]));
        SiteSettings::of_document(name.rsplit('.').fold(value, nest))
    }

    /// Reads settings in the layout of the configuration file.
    ///
    /// # Errors
    /// Fails if the text is not TOML, or the cluster cannot store one of its settings.
    pub fn parse_toml(text: &str) -> Result<SiteSettings, String> {
        let table = toml::from_str(text).map_err(|error| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let why = explain_syntax_error(text, error.span(), error.message());
            format!("line {}: {why}", 1 + before.matches('\n').count())
        })?;
        SiteSettings::of_document(Value::Table(table))
    }

    fn of_document(document: Value) -> Result<SiteSettings, String> {
        let mut settings = SiteSettings::default();
        for (name, mut value) in flatten(document) {
            if SiteSettings::names_under(&name)? != [name.as_str()] {
                return Err(format!("{name} is a table: give its keys"));
            }
            if value.is_table() {
                value = Value::Array(vec![value]);
            }
            if let Some(why) = why_local(&name, &value) {
                return Err(format!("{name} must stay in each node's file: {why}"));
            }
            settings.0.insert(name, value.to_string());
        }
        Ok(settings)
    }

    /// Returns the name of a site setting, or the names of all those in a table.
    ///
    /// # Errors
    /// Fails with the reason if there is none.
    pub fn names_under(name: &str) -> Result<Vec<String>, String> {
        let (name, all) = (name.trim().to_lowercase(), SiteSettings::names());
        let is_below = |inner: &str, outer: &str| {
            inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('.'))
        };
        let found = all.iter().filter(|known| **known == name || is_below(known, &name));
        let found = Vec::from_iter(found.cloned());
        if !found.is_empty() {
            return Ok(found);
        }
        if let Some(text) = describe_removed(&name) {
            return Err(text);
        }
        let is_array = |known: &&String| table_kind(known) == Some(TableKind::Array);
        if let Some(array) = all.iter().filter(is_array).find(|known| is_below(&name, known)) {
            return Err(format!("[[{array}]] is one value: set {array} as a whole"));
        }
        if is_setting(&name) || table_kind(&name).is_some() {
            return Err(format!(
                "{name} belongs to one node: set it in that node's configuration file"
            ));
        }
        let by_key = all.iter().find(|known| known.ends_with(&format!(".{name}")));
        let names = all.iter().map(String::as_str);
        Err(match by_key.map(String::as_str).or_else(|| nearest_name(&name, names)) {
            Some(meant) => format!("unknown setting {name:?}; did you mean {meant}?"),
            None => format!("unknown setting {name:?}; `mailrook config example` lists all"),
        })
    }

    /// Returns a value as TOML text, unmasked.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Iterates over names and unmasked values, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// True if nothing is set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets all that `other` sets.
    pub fn merge(&mut self, other: SiteSettings) {
        self.0.extend(other.0);
    }

    /// Keeps the settings whose names pass the test.
    pub fn retain(&mut self, mut keep: impl FnMut(&str) -> bool) {
        self.0.retain(|name, _| keep(name));
    }

    /// Returns the names that only a later version knows. Their values are ignored.
    pub fn unknown(&self) -> Vec<String> {
        let is_unknown = |name: &&String| !SiteSettings::knows(name) && !is_translated(name);
        self.0.keys().filter(is_unknown).cloned().collect()
    }

    /// Returns the settings as they may be shown or logged.
    pub fn masked(&self) -> SiteSettings {
        self.iter().map(|(name, value)| (name.to_owned(), masked(name, value))).collect()
    }

    /// Masks the zones of these settings in a text, such as an error.
    pub fn mask_text(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (zone, masked) in self.zones().iter().filter(|(zone, _)| zone.contains('.')) {
            text = text.replace(zone, masked).replace(&zone.to_lowercase(), masked);
        }
        text
    }

    /// Puts the keys of `stored` back into zones that were copied in their masked form.
    ///
    /// # Errors
    /// Fails unless exactly one stored zone has that form.
    pub fn unmask(&mut self, stored: &SiteSettings) -> Result<(), String> {
        let Some(text) = self.0.get_mut("filter.list") else { return Ok(()) };
        let Ok(mut lists) = text.parse::<Value>() else { return Ok(()) };
        for zone in zones_in(&mut lists) {
            let Some(given) = zone.as_str().filter(|zone| zone.contains("***")) else { continue };
            let mut known = stored.zones().into_iter().filter(|(_, masked)| masked == given);
            *zone = match known.next() {
                Some((first, _)) if known.all(|(other, _)| other == first) => first.into(),
                _ => return Err(format!("the zone {given} is masked: give it with its key")),
            };
        }
        *text = lists.to_string();
        Ok(())
    }

    /// Returns each list's zone, with its masked form.
    fn zones(&self) -> Vec<(String, String)> {
        let lists = self.get("filter.list").and_then(|text| text.parse::<Value>().ok());
        let pair = |zone: &mut Value| Some((zone.as_str()?.to_owned(), masked_value(zone)));
        lists.map(|mut lists| zones_in(&mut lists).filter_map(pair).collect()).unwrap_or_default()
    }

    /// Lists what differs in `new`.
    pub fn changes(&self, new: &SiteSettings) -> Vec<SiteSettingChange> {
        let added = new.0.keys().filter(|name| !self.0.contains_key(*name));
        let mut names = Vec::from_iter(self.0.keys().chain(added));
        names.retain(|name| self.get(name) != new.get(name));
        names.sort();
        let change = |name: &String| SiteSettingChange {
            name: name.clone(),
            old: self.get(name).map(|value| masked(name, value)),
            new: new.get(name).map(|value| masked(name, value)),
        };
        names.into_iter().map(change).collect()
    }

    /// Returns the paths that the settings name, as written, each with its key.
    pub fn files(&self) -> Vec<(String, String)> {
        let values =
            self.iter().filter_map(|(name, text)| Some((name, text.parse::<Value>().ok()?)));
        values.flat_map(|(name, value)| named_files(name, &value)).collect()
    }
}

/// Returns the paths in the value of a setting or table, as written, each with its key.
pub fn named_files(name: &str, value: &Value) -> Vec<(String, String)> {
    match value {
        Value::Table(table) => {
            table.iter().flat_map(|(key, value)| named_files(&join_key(name, key), value)).collect()
        }
        Value::Array(rows) => rows.iter().flat_map(|row| named_files(name, row)).collect(),
        Value::String(file) if name.ends_with("_file") => vec![(name.to_owned(), file.clone())],
        _ => Vec::new(),
    }
}

impl FromIterator<(String, String)> for SiteSettings {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(values: I) -> SiteSettings {
        SiteSettings(values.into_iter().collect())
    }
}

/// A table that is not plain does not work without its addresses and credentials, so it is stored
/// with all its keys.
fn site_names() -> Vec<String> {
    let mut names = Vec::new();
    for table in SettingTable::all().iter().filter(|table| !NODE_TABLES.contains(&table.name)) {
        let is_whole = table.kind != TableKind::Plain
            && table.settings.iter().any(|setting| setting.must_agree.is_some());
        let shared = table.settings.iter().filter(|it| is_whole || it.must_agree.is_some());
        names.extend(shared.map(|setting| table.name_of(setting)));
    }
    names.sort();
    names.dedup();
    names
}

/// Returns the kind of the declared table with this name.
pub(crate) fn table_kind(name: &str) -> Option<TableKind> {
    let mut tables = SettingTable::all().iter();
    tables.find(|table| table.name == name && !name.is_empty()).map(|table| table.kind)
}

/// Lists the values of a document under their dotted names.
pub(crate) fn flatten(document: Value) -> Vec<(String, Value)> {
    let (mut found, mut open) = (Vec::new(), vec![(String::new(), document)]);
    while let Some((name, value)) = open.pop() {
        match value {
            Value::Table(table) if table_kind(&name) != Some(TableKind::Array) => {
                open.extend(table.into_iter().map(|(key, value)| (join_key(&name, &key), value)));
            }
            value => found.push((name, value)),
        }
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    found
}

/// Gives the reason why the cluster cannot store this value of a site setting.
pub(crate) fn why_local(name: &str, value: &Value) -> Option<String> {
    let mut rows = value.as_array().into_iter().flatten();
    let of_node = |row: &Value| NODE_ROUTE_KEYS.into_iter().find(|key| row.get(key).is_some());
    if let Some(key) = rows.find_map(of_node).filter(|_| name == "outgoing.route") {
        return Some(format!("a route's {key} names one machine"));
    }
    has_url_secret(value).then(|| "a URL with a user or a query may hold a secret".to_owned())
}

/// True for a URL with user information or a query (RFC 3986 §3.2.1, §3.4).
pub(crate) fn has_url_secret(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains("://") && text.contains(['@', '?']),
        Value::Array(values) => values.iter().any(has_url_secret),
        Value::Table(table) => table.values().any(has_url_secret),
        _ => false,
    }
}

fn masked(name: &str, text: &str) -> String {
    if name != "filter.list" {
        return text.to_owned();
    }
    let Ok(mut lists) = text.parse::<Value>() else { return "***".to_owned() };
    for zone in zones_in(&mut lists) {
        *zone = masked_value(zone).into();
    }
    lists.to_string()
}

fn zones_in(lists: &mut Value) -> impl Iterator<Item = &mut Value> {
    lists.as_array_mut().into_iter().flatten().filter_map(|row| row.get_mut("zone"))
}

fn masked_value(zone: &Value) -> String {
    let parsed = zone.as_str().and_then(|zone| DnsName::parse(zone).ok());
    parsed.map_or("***".to_owned(), |zone| masked_zone(&zone).to_string())
}

#[cfg(test)]
mod tests;
