//! Reads `dovecot.conf` and the files that it includes into a flat list of settings.
//!
//! A setting's name is prefixed with its section path: `service imap-login/inet_listener imap/port`.
//! In 2.3, some sections may repeat without a name, so they are numbered: `passdb 1/driver`. Of the
//! spellings that 2.4 allows for a setting, the list has the one that is closest to 2.3.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::{
    config_dir::{ConfigDir, Setting, read_text},
    plan::{Plan, matches_pattern},
};

/// Maximum number of files read, which stops an include loop. Debian has about 25.
const FILES_MAX: usize = 200;

/// Maximum length of a value into which `$name` is expanded.
const EXPANDED_LEN_MAX: usize = 4096;

/// Protocols with listeners that Dovecot 2.3 enables by default. Debian's build enables none, and
/// adds each installed one in a `.protocol` file.
pub(super) const DEFAULT_PROTOCOLS: &str = "imap pop3";

/// Lists that 2.4 can also change item by item, as in `protocols { imap = yes }`.
const BOOLEAN_LISTS: [&str; 5] = [
    "auth_mechanisms",
    "imap_client_workarounds",
    "mail_plugins",
    "pop3_client_workarounds",
    "protocols",
];

struct Parser<'a> {
    dir: &'a ConfigDir,
    plan: &'a mut Plan,
    settings: Vec<Setting>,
    sections: Vec<String>,
    /// Kinds of the unnamed sections so far.
    unnamed: Vec<String>,
    files: usize,
}

/// Returns the last definition of each setting.
pub(super) fn read(dir: &ConfigDir, plan: &mut Plan) -> Result<Vec<Setting>, String> {
    let mut parser = Parser {
        dir,
        plan,
        settings: Vec::new(),
        sections: Vec::new(),
        unnamed: Vec::new(),
        files: 0,
    };
    parser.read_file(&dir.locate("dovecot.conf"))?;
    Ok(parser.settings)
}

impl Parser<'_> {
    fn read_file(&mut self, path: &Path) -> Result<(), String> {
        self.files += 1;
        if self.files > FILES_MAX {
            return Err(format!("more than {FILES_MAX} files are included"));
        }
        let mut pending = String::new();
        for (index, line) in read_text(path)?.lines().enumerate() {
            let line = without_comment(line).trim();
            pending.push_str(line.strip_suffix('\\').unwrap_or(line));
            if !line.ends_with('\\') && !pending.is_empty() {
                let line = Setting {
                    name: "line".to_owned(),
                    value: std::mem::take(&mut pending),
                    location: format!("{}:{}", path.display(), index + 1),
                };
                self.read_line(path, line);
            }
        }
        Ok(())
    }

    fn read_line(&mut self, file: &Path, mut line: Setting) {
        let text = std::mem::take(&mut line.value);
        let (first, rest) = text.split_once(char::is_whitespace).unwrap_or((&text, ""));
        if matches!(first, "!include" | "!include_try") {
            line.name = text.clone();
            self.include(file, &line, rest.trim(), first == "!include");
        } else if let Some((name, value)) = text.split_once('=') {
            let mut value = value.trim().to_owned();
            if self.get("protocols").is_none() && !is_protocol_file(file) {
                value = value.replace("$protocols", DEFAULT_PROTOCOLS);
            }
            line.name = self.full_name(name.trim());
            line.value = self.expand(&value);
            self.set(line);
        } else if let Some(section) = text.strip_suffix('{') {
            self.open_section(section, line);
        } else if text != "}" || self.sections.pop().is_none() {
            let reason = "expected name = value, or a section";
            self.plan.note(&line, reason);
        }
    }

    fn get(&self, name: &str) -> Option<&str> {
        let found = self.settings.iter().find(|known| known.name == name);
        found.map(|known| known.value.as_str())
    }

    /// True from 2.4 on, whose configuration must begin with its version.
    fn has_new_syntax(&self) -> bool {
        self.get("dovecot_config_version").is_some()
    }

    fn full_name(&self, name: &str) -> String {
        // Within `passdb`, 2.4 takes both `driver` and `passdb_driver`.
        let section = self.sections.last().filter(|_| self.has_new_syntax());
        let kind = section.and_then(|section| section.split(' ').next());
        let short = kind.and_then(|kind| name.strip_prefix(kind)?.strip_prefix('_'));
        let sections = self.sections.iter().map(String::as_str);
        let path = Vec::from_iter(sections.chain([short.unwrap_or(name)]));
        path.join("/").replace("ssl_server/", "ssl_server_")
    }

    fn set(&mut self, mut setting: Setting) {
        if let Some((list, item)) = setting.name.rsplit_once('/')
            && BOOLEAN_LISTS.contains(&list.rsplit('/').next().unwrap_or(list))
        {
            let others = self.get(list).unwrap_or_default().split([' ', ',']);
            let mut items = Vec::from_iter(others.filter(|other| *other != item));
            items.extend((setting.value == "yes").then_some(item));
            (setting.name, setting.value) = (list.to_owned(), items.join(" "));
        }
        self.settings.retain(|earlier| earlier.name != setting.name);
        self.settings.push(setting);
    }

    fn open_section(&mut self, text: &str, mut line: Setting) {
        let words = Vec::from_iter(text.split_whitespace());
        let mut section = words.join(" ").replace('"', "");
        if matches!(section.as_str(), "passdb" | "userdb" | "namespace") {
            self.unnamed.push(section.clone());
            let number = self.unnamed.iter().filter(|kind| **kind == section).count();
            section = format!("{section} {number}");
        }
        self.sections.push(section);
        // In 2.4, the name of a database is the default for its driver.
        if let ["passdb" | "userdb", name] = words[..] {
            (line.name, line.value) = (self.full_name("driver"), name.replace('"', ""));
            if self.has_new_syntax() && self.get(&line.name).is_none() {
                self.set(line);
            }
        }
    }

    fn include(&mut self, file: &Path, line: &Setting, pattern: &str, is_required: bool) {
        let pattern = self.dir.locate(file.with_file_name(pattern));
        // An optional file outside the directory may be missing only because it was not copied.
        let must_exist = is_required || !pattern.starts_with(self.dir.path());
        let paths = match pattern.file_name().map(|name| name.to_string_lossy()) {
            Some(name) if name.contains('*') => matching_files(&pattern, &name),
            _ if must_exist || pattern.exists() => Ok(vec![pattern.clone()]),
            _ => Ok(Vec::new()),
        };
        match paths {
            Ok(paths) => {
                for path in paths {
                    if let Err(reason) = self.read_file(&path) {
                        self.plan.note(line, reason);
                    }
                }
            }
            Err(reason) if is_protocol_file(&pattern) => {
                let advice =
                    "IMAP, POP3 and ManageSieve are assumed to be installed: check [listen]";
                self.plan.note(line, format!("{reason}; {advice}"));
                self.set(Setting {
                    name: "protocols".to_owned(),
                    value: format!("{DEFAULT_PROTOCOLS} sieve"),
                    location: line.location.clone(),
                });
            }
            Err(reason) if must_exist => self.plan.note(line, reason),
            Err(_) => {}
        }
    }

    /// Strips the quotes from a quoted value, or expands `$name` references in an unquoted one.
    /// In 2.4, a reference is `$SET:name`.
    fn expand(&self, value: &str) -> String {
        if let Some(quoted) = value.strip_prefix('"').and_then(|v| v.strip_suffix('"')) {
            return quoted.to_owned();
        }
        let mark = if self.has_new_syntax() { "$SET:" } else { "$" };
        let words = value.split_whitespace().map(|word| {
            // This machine's `.protocol` files may be older than a copied configuration.
            let protocols = (word == "$protocols").then_some("protocols");
            let Some(name) = word.strip_prefix(mark).or(protocols) else {
                return word;
            };
            let known = self.get(name).filter(|known| known.len() <= EXPANDED_LEN_MAX);
            known.unwrap_or_default()
        });
        words.collect::<Vec<_>>().join(" ").trim().to_owned()
    }
}

fn is_protocol_file(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "protocol")
}

fn matching_files(pattern: &Path, name: &str) -> Result<Vec<PathBuf>, String> {
    let dir = pattern.parent().unwrap_or(pattern);
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = entries.map_err(|error| format!("cannot read {}: {error}", dir.display()))?;
    let mut paths: Vec<PathBuf> = (entries.iter())
        .filter(|entry| matches_pattern(name, &entry.file_name().to_string_lossy()))
        .map(fs::DirEntry::path)
        .collect();
    paths.sort();
    Ok(paths)
}

fn without_comment(line: &str) -> &str {
    let mut is_quoted = false;
    let start = line.find(|c| {
        is_quoted ^= c == '"';
        c == '#' && !is_quoted
    });
    &line[..start.unwrap_or(line.len())]
}
