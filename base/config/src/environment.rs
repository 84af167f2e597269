//! Settings from the environment: `MAILROOK__CLUSTER__NAME` sets `cluster.name`.
//!
//! Variables are merged into the parsed file, so they pass the same parsers and checks. The value
//! of an unknown variable is never printed, because it may be a secret.

use std::{borrow::Cow, env, ffi::OsString, path::Path};

use toml::{
    Spanned,
    de::{DeArray, DeTable, DeValue},
};

use crate::{
    DEFAULT_PATH, Setting, SettingTable, TableKind,
    reader::{TomlValue, join_key, nearest_name},
    removed::describe_removed,
};

/// With one underscore, a Kubernetes service named `mailrook` would set `MAILROOK_PORT` and others.
const PREFIX: &str = "MAILROOK__";

/// Environment variables that set settings.
#[derive(Clone, Default)]
pub struct Environment {
    /// Sorted so that a table precedes its keys, and indexes ascend.
    pub(crate) variables: Vec<Variable>,
}

/// Variable with the prefix of settings.
#[derive(Clone)]
pub(crate) struct Variable {
    pub name: String,
    /// Lower-case keys and indexes.
    pub path: Vec<String>,
    pub value: OsString,
}

impl Environment {
    /// Reads the variables of this process.
    pub fn of_process() -> Environment {
        Environment::new(env::vars_os())
    }

    /// Empty variables count as unset, since Compose and Helm render missing values that way.
    pub fn new(all: impl Iterator<Item = (OsString, OsString)>) -> Environment {
        let mut variables = Vec::new();
        for (name, value) in all.filter(|(_, value)| !value.is_empty()) {
            let name = name.to_string_lossy().into_owned();
            if let Some(path) = name.strip_prefix(PREFIX) {
                let path = path.split("__").map(str::to_lowercase).collect();
                variables.push(Variable { name, path, value });
            }
        }
        variables.sort_by_cached_key(|variable| {
            let order = |part: &String| (part.parse::<usize>().ok(), part.clone());
            variable.path.iter().map(order).collect::<Vec<_>>()
        });
        Environment { variables }
    }

    /// True if the configuration file may be missing. Any path but the default could be a typo.
    pub(crate) fn replaces(&self, file: &Path) -> bool {
        !self.variables.is_empty() && file == Path::new(DEFAULT_PATH)
    }

    /// Returns the dotted name of each setting, with the name of the variable that sets it.
    pub fn origins(&self) -> Vec<(String, String)> {
        let origin = |variable: &Variable| (variable.path.join("."), variable.name.clone());
        self.variables.iter().map(origin).collect()
    }
}

/// Returns a warning if `name` would set a setting, had it double underscores.
pub(crate) fn underscore_warning(name: &str) -> Option<String> {
    if !name.starts_with("MAILROOK_") || name.starts_with(PREFIX) {
        return None;
    }
    let mut names = declared_paths().into_iter().map(|path| variable_name(&path));
    let meant = names.find(|known| known.replace("__", "_") == name.replace("__", "_"))?;
    Some(format!("{name} has no effect; did you mean {meant}?"))
}

impl Variable {
    /// Sets the value in `document`. All that it adds gets the offset `at`.
    pub fn apply<'t>(&'t self, document: &mut DeTable<'t>, at: usize) -> Result<(), String> {
        let keys = self.path.iter().map(String::as_str);
        let keys: Vec<&str> = keys.filter(|key| key.parse::<usize>().is_err()).collect();
        let name = keys.join(".");
        let (table, key) = name.rsplit_once('.').unwrap_or(("", name.as_str()));
        // Before anything is added, because the mere presence of a table can enable a feature.
        if find_setting(table, key).is_none() && table_kind(&name).is_none() {
            return Err(describe_removed(&name).unwrap_or_else(|| self.describe_unknown()));
        }
        self.set(document, "", &self.path, at)
    }

    /// Sets `path` within `table`, whose dotted name is `parent`.
    fn set<'t>(
        &'t self,
        table: &mut DeTable<'t>,
        parent: &str,
        path: &[String],
        at: usize,
    ) -> Result<(), String> {
        let text = self.value.to_str().ok_or("the value is not UTF-8")?.trim();
        let (key, mut rest) = path.split_first().ok_or_else(|| self.describe_unknown())?;
        if let Some(setting) = find_setting(parent, key).filter(|_| rest.is_empty()) {
            let value = located(parse_value(setting, text)?, at);
            table.insert(located_key(setting.key, at), value);
            return Ok(());
        }
        let name = join_key(parent, key);
        let kind = table_kind(&name).ok_or_else(|| self.describe_unknown())?;
        let empty_table = || located(DeValue::Table(DeTable::new()), at);
        let mut slot = table.entry(located_key(key, at)).or_insert(match kind {
            TableKind::Array => located(DeValue::Array(DeArray::new()), at),
            TableKind::Plain | TableKind::Optional => empty_table(),
        });
        if let (TableKind::Array, Some((index, behind))) = (kind, rest.split_first()) {
            let DeValue::Array(entries) = slot.get_mut() else {
                return Err(format!("{name} is a list of tables: write [[{name}]]"));
            };
            let count = entries.len();
            let Some(index) = index.parse::<usize>().ok().filter(|index| *index <= count) else {
                return Err(format!(
                    "entries of [[{name}]] are numbered from 0, without gaps; the next is {}__{count}",
                    variable_name(&name)
                ));
            };
            if index == count {
                entries.push(empty_table());
            }
            slot = entries.get_mut(index).expect("the entry was just added if missing");
            rest = behind;
        }
        if rest.is_empty() {
            let value = DeValue::parse(text).map_err(|_| {
                format!("expected inline TOML, or one variable per key: {}__…", self.name)
            })?;
            *slot = located(value.into_inner(), at);
            return Ok(());
        }
        match slot.get_mut() {
            DeValue::Table(inner) => self.set(inner, &name, rest, at),
            _ => Err(format!("{name} must be a table")),
        }
    }

    fn describe_unknown(&self) -> String {
        let (written, known) = (self.path.join("."), declared_paths());
        let in_file = format!("{written}_file");
        let meant = match known.contains(&in_file) {
            true => Some(in_file.as_str()),
            false => nearest_name(&written, known.iter().map(String::as_str)),
        };
        match meant {
            Some(meant) => format!("unknown setting; did you mean {}?", variable_name(meant)),
            None => "unknown setting; `mailrook config example` lists all".to_owned(),
        }
    }
}

/// Sets a site setting in `document`, unless the node sets it. All that it adds gets the offset `at`.
pub(crate) fn apply_site_setting<'t>(
    document: &mut DeTable<'t>,
    (name, text): (&str, &'t str),
    at: usize,
) -> Result<(), String> {
    let (parent, key) = name.rsplit_once('.').unwrap_or(("", name));
    let mut table = document;
    for part in parent.split_terminator('.') {
        let empty = located(DeValue::Table(DeTable::new()), at);
        // Any other value is reported when the table is read.
        let DeValue::Table(inner) = table.entry(located_key(part, at)).or_insert(empty).get_mut()
        else {
            return Ok(());
        };
        table = inner;
    }
    if !table.contains_key(key) {
        let value = DeValue::parse(text).map_err(|_| format!("{name}: the value is not TOML"))?;
        table.insert(located_key(key, at), located(value.into_inner(), at));
    }
    Ok(())
}

fn variable_name(path: &str) -> String {
    format!("{PREFIX}{}", path.replace('.', "__").to_uppercase())
}

/// Returns the dotted path of a setting, within the first entry if its table is an array.
fn path_of(table: &SettingTable, setting: &Setting) -> String {
    match table.kind {
        TableKind::Array => format!("{}.0.{}", table.name, setting.key),
        TableKind::Plain | TableKind::Optional => table.name_of(setting),
    }
}

fn declared_paths() -> Vec<String> {
    let mut paths = Vec::new();
    for table in SettingTable::all() {
        paths.extend(table.settings.iter().map(|setting| path_of(table, setting)));
    }
    paths
}

/// Finds a setting by its table and key.
pub(crate) fn find_setting(table: &str, key: &str) -> Option<&'static Setting> {
    let tables = SettingTable::all().iter().filter(|it| it.name == table);
    let mut settings = tables.flat_map(|it| it.settings.iter());
    settings.find(|setting| setting.key == key)
}

/// Returns the kind of a declared table, or of one that only holds others, such as `tls`.
fn table_kind(name: &str) -> Option<TableKind> {
    let (tables, below) = (SettingTable::all(), format!("{name}."));
    let is_parent = tables.iter().any(|table| table.name.starts_with(&below));
    match tables.iter().find(|table| table.name == name) {
        Some(table) if !name.is_empty() => Some(table.kind),
        _ => is_parent.then_some(TableKind::Plain),
    }
}

/// Reads `text` as TOML, a bare string or a comma-separated list: the first that the setting
/// accepts. If it accepts none, returns the one that gives the most helpful error.
pub(crate) fn parse_value<'t>(setting: &Setting, text: &'t str) -> Result<DeValue<'t>, String> {
    let (typed, text) = match DeValue::parse(text).map(Spanned::into_inner) {
        Ok(value @ (DeValue::Array(_) | DeValue::Table(_))) => return Ok(value),
        Ok(DeValue::String(unquoted)) => (None, unquoted.into_owned()),
        Ok(value) => (Some(value), text.to_owned()),
        Err(_) if text.starts_with('[') && text.contains(['"', '\'']) => {
            return Err("invalid list; write a,b or [\"a\", \"b\"]".to_owned());
        }
        // Ansible renders booleans as `True` and `False`.
        Err(_) => {
            let flag = text.to_lowercase().parse::<bool>().ok();
            (flag.map(DeValue::Boolean), text.to_owned())
        }
    };
    let items = text.split(',').map(|item| item.trim().trim_matches('"'));
    let items = items.filter(|item| !item.is_empty());
    let items = items.map(|item| Spanned::new(0..0, DeValue::String(Cow::Owned(item.to_owned()))));
    let list = DeValue::Array(items.collect());
    let string = DeValue::String(Cow::Owned(text));
    for value in typed.iter().chain([&string, &list]) {
        let folder = Path::new("/");
        if (setting.accepts).is_some_and(|accepts| accepts(&TomlValue { value, folder })) {
            return Ok(value.clone());
        }
    }
    let sample = setting.example.as_ref().or(setting.default.as_ref());
    Ok(match sample.and_then(|sample| sample.chars().next()) {
        Some('[') => list,
        Some('"') => string,
        _ => typed.unwrap_or(string),
    })
}

/// Moves a value with all its parts to the offset `at`.
fn located(value: DeValue<'_>, at: usize) -> Spanned<DeValue<'_>> {
    let value = match value {
        DeValue::Array(items) => {
            let items = items.into_iter().map(|item| located(item.into_inner(), at));
            DeValue::Array(items.collect())
        }
        DeValue::Table(entries) => {
            let mut table = DeTable::new();
            for (key, value) in entries {
                table.insert(located_key(key.get_ref(), at), located(value.into_inner(), at));
            }
            DeValue::Table(table)
        }
        scalar => scalar,
    };
    Spanned::new(at..at, value)
}

fn located_key<'t>(key: &str, at: usize) -> Spanned<Cow<'t, str>> {
    Spanned::new(at..at, Cow::Owned(key.to_owned()))
}

#[cfg(test)]
mod tests;
