//! Reads `main.cf` and the lookup tables that it names: see postconf(5) and postmap(1).

use std::{collections::HashMap, path::Path};

use crate::{
    Note, NoteKind,
    config_dir::{ConfigDir, Setting, read_text},
    plan::Plan,
};

/// Maximum number of `$name` references that are expanded in one value. Parameters may refer to
/// each other in a cycle.
const EXPANSIONS_MAX: usize = 100;

/// Table types that postmap builds from a text file of the same name.
const TEXT_TABLES: [&str; 7] = ["hash", "btree", "lmdb", "cdb", "dbm", "sdbm", "texthash"];

/// Defaults that make Postfix accept mail, from `postconf -d`. That of `alias_maps` also names a NIS
/// map, which is empty without NIS.
const ADDRESS_DEFAULTS: [(&str, &str); 3] = [
    ("alias_maps", "hash:/etc/aliases"),
    ("mydestination", "$myhostname, localhost.$mydomain, localhost"),
    ("virtual_alias_maps", "$virtual_maps"),
];

/// Parameters of `main.cf`.
pub(super) struct MainCf<'a> {
    pub(super) dir: &'a ConfigDir,
    /// Parameter values by name, for expanding `$name` references.
    values: HashMap<String, String>,
    /// Parameters that have not been translated yet, in file order.
    pub(super) remaining: Vec<Setting>,
}

impl<'a> MainCf<'a> {
    pub(super) fn read(dir: &'a ConfigDir, plan: &mut Plan) -> Result<MainCf<'a>, String> {
        let (mut remaining, mut values) = (Vec::<Setting>::new(), HashMap::new());
        for mut line in logical_lines(&dir.locate("main.cf"))? {
            let Some((name, value)) = line.value.split_once('=') else {
                plan.note(&line, "expected name = value");
                continue;
            };
            (line.name, line.value) = (name.trim().to_owned(), value.trim().to_owned());
            // The last definition counts.
            if values.insert(line.name.clone(), line.value.clone()).is_some() {
                remaining.retain(|earlier| earlier.name != line.name);
            }
            remaining.push(line);
        }
        let parent = |name: &String| Some(name.split_once('.')?.1.to_owned());
        let domain = values.get("myhostname").and_then(parent);
        for (name, default) in [
            ("mydomain", domain.as_deref().unwrap_or("localdomain")),
            ("myorigin", "$myhostname"),
            ("config_directory", "/etc/postfix"),
            ("virtual_maps", ""),
            ("default_database_type", "hash"),
        ] {
            let value = values.entry(name.to_owned());
            value.or_insert_with(|| default.to_owned());
        }
        let mut main = MainCf { dir, values, remaining };
        for (name, default) in ADDRESS_DEFAULTS {
            if main.is_set(name) {
                continue;
            }
            main.values.insert(name.to_owned(), default.to_owned());
            if !main.expand(default).is_empty() {
                main.remaining.push(Setting {
                    name: name.to_owned(),
                    value: default.to_owned(),
                    location: "Postfix's defaults".to_owned(),
                });
            }
        }
        Ok(main)
    }

    /// Takes a parameter for translation, with its references expanded. `None` if it is unset or
    /// empty.
    pub(super) fn take(&mut self, name: &str, plan: &mut Plan) -> Option<Setting> {
        let at = self.remaining.iter().position(|one| one.name == name)?;
        let mut setting = self.remaining.remove(at);
        setting.value = self.expand(&setting.value);
        if setting.value.is_empty() {
            plan.not_needed(&setting);
            return None;
        }
        Some(setting)
    }

    pub(super) fn is_set(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    /// Expands `$name`, `${name}` and `$(name)`. Unknown names and conditional expressions stay as
    /// they are, so that the value is refused later and gets a note.
    pub(super) fn expand(&self, text: &str) -> String {
        let (mut text, mut done) = (text.to_owned(), 0);
        for _ in 0..EXPANSIONS_MAX {
            let Some(start) = text[done..].find('$').map(|at| done + at) else {
                break;
            };
            let (name, len) = reference(&text[start + 1..]);
            match self.values.get(name) {
                Some(value) => text.replace_range(start..=start + len, value),
                None => done = start + 1,
            }
        }
        text
    }

    /// Reads the entries of all tables in a list. For duplicate keys, the first entry wins.
    pub(super) fn tables(&self, list: &Setting, plan: &mut Plan) -> Vec<Setting> {
        let mut entries = Vec::new();
        for table in table_items(list) {
            entries.extend(self.table(list, table, plan));
        }
        let has_aliases = list.name.ends_with("alias_maps");
        let mut firsts: HashMap<String, Setting> = HashMap::new();
        entries.retain(|entry| {
            let Some(first) = firsts.get(&entry.name.to_lowercase()) else {
                firsts.insert(entry.name.to_lowercase(), entry.clone());
                return true;
            };
            let reason = format!("Postfix uses only the earlier entry at {}", first.location);
            match has_aliases {
                true => plan.skip(entry, &reason),
                false if first.value != entry.value => plan.note(entry, reason),
                false => {}
            }
            false
        });
        entries
    }

    /// Reads a list of names, which may include files and the keys of tables.
    pub(super) fn names(&self, list: &Setting, plan: &mut Plan) -> Vec<String> {
        let mut names = Vec::new();
        for item in table_items(list) {
            if item.starts_with('/') {
                let lines = self.lines(list, item, plan);
                names.extend(lines.iter().flat_map(Setting::items).map(str::to_owned));
            } else if item.contains(':') && !item.starts_with('[') {
                let entries = self.table(list, item, plan);
                names.extend(entries.into_iter().map(|entry| entry.name));
            } else {
                names.push(item.to_owned());
            }
        }
        names
    }

    fn table(&self, list: &Setting, table: &str, plan: &mut Plan) -> Vec<Setting> {
        let table = table.strip_prefix("proxy:").unwrap_or(table);
        // The rest of an inline or static table may be a password.
        let (kind, path) = table.split_once(':').unwrap_or(("unknown", ""));
        if matches!(kind, "ldap" | "ldaps" | "ldapi") {
            plan.note(list, crate::plan::USE_LDAP);
            return Vec::new();
        }
        if matches!(kind, "regexp" | "pcre") {
            let reason = "patterns are not translated: list each entry in a text file, and specify \
                          that file as hash:FILE";
            plan.note(list, reason);
            return Vec::new();
        }
        if !TEXT_TABLES.contains(&kind) || !path.starts_with('/') {
            let kind = kind.split(|c: char| !c.is_ascii_alphabetic()).next();
            let reason = format!(
                "cannot read a table of type {}: export it to a text file, and specify that file as \
                 hash:FILE",
                kind.unwrap_or_default()
            );
            plan.note(list, reason);
            return Vec::new();
        }
        let mut entries = self.lines(list, path, plan);
        if let Some(sign) = staleness(&self.dir.locate(path), kind, entries.is_empty()) {
            plan.site.suspect_tables.push(Note {
                kind: NoteKind::Other,
                location: list.location.clone(),
                name: format!("{kind}:{path}"),
                reason: format!("{sign}; compare it with `postmap -s` on the old server"),
            });
        }
        for entry in &mut entries {
            // The key of an aliases file ends with a colon, and need not be followed by a space.
            let mut is_quoted = false;
            let is_end = |c: char| {
                is_quoted ^= c == '"';
                !is_quoted && (c.is_whitespace() || (c == ':' && list.name == "alias_maps"))
            };
            let (key, value) = entry.value.split_once(is_end).unwrap_or((&entry.value, ""));
            let value = match list.name.as_str() {
                "alias_maps" if !value.trim().starts_with(":include:") => {
                    value.trim().trim_start_matches(':')
                }
                _ => value,
            };
            (entry.name, entry.value) = (key.to_owned(), value.trim().to_owned());
        }
        entries
    }

    fn lines(&self, list: &Setting, path: &str, plan: &mut Plan) -> Vec<Setting> {
        logical_lines(&self.dir.locate(path)).unwrap_or_else(|reason| {
            plan.note(list, reason);
            Vec::new()
        })
    }
}

/// Returns a sign that a table's text file is not what Postfix uses.
fn staleness(source: &Path, kind: &str, is_empty: bool) -> Option<&'static str> {
    let modified = |path: &Path| path.metadata().and_then(|file| file.modified()).ok();
    let edited = modified(source)?;
    if is_empty {
        return Some("the file has no entries");
    }
    let mut index = source.as_os_str().to_owned();
    index.push(match kind {
        "hash" | "btree" => ".db",
        "dbm" | "sdbm" => ".pag",
        "lmdb" => ".lmdb",
        "cdb" => ".cdb",
        _ => return None,
    });
    (edited > modified(Path::new(&index))?).then_some("the file is newer than its database")
}

/// Splits a list of tables, but not within braces, as in `inline:{ a=b, c=d }`.
fn table_items(list: &Setting) -> impl Iterator<Item = &str> {
    let mut depth = 0;
    let items = list.value.split(move |c: char| {
        depth += i32::from(c == '{') - i32::from(c == '}');
        depth <= 0 && (c == ',' || c.is_whitespace())
    });
    items.filter(|item| !item.is_empty())
}

/// Returns the name of the reference that follows a `$`, and the length of that reference.
fn reference(text: &str) -> (&str, usize) {
    for (open, close) in [('{', '}'), ('(', ')')] {
        if let Some((name, _)) = text.strip_prefix(open).and_then(|t| t.split_once(close)) {
            return (name, name.len() + 2);
        }
    }
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let name = &text[..end.unwrap_or(text.len())];
    (name, name.len())
}

/// Reads the logical lines of a file, as values. Comments and empty lines are skipped, and a line
/// that starts with white space continues the previous one.
pub(super) fn logical_lines(path: &Path) -> Result<Vec<Setting>, String> {
    let mut lines: Vec<Setting> = Vec::new();
    for (index, line) in read_text(path)?.lines().enumerate() {
        let text = line.trim();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        match lines.last_mut() {
            Some(last) if line.starts_with(char::is_whitespace) => {
                last.value.push(' ');
                last.value.push_str(text);
            }
            _ => lines.push(Setting {
                name: "line".to_owned(),
                value: text.to_owned(),
                location: format!("{}:{}", path.display(), index + 1),
            }),
        }
    }
    Ok(lines)
}
