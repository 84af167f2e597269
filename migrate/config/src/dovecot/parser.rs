//! Reads `dovecot.conf` and the files that it includes into a flat list of settings.
//!
//! A setting's name is prefixed with its section path: `service imap-login/inet_listener imap/port`.
//! `passdb` and `userdb` sections may repeat without a name, so they are numbered: `passdb 1/driver`.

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

struct Parser<'a> {
    dir: &'a ConfigDir,
    plan: &'a mut Plan,
    settings: Vec<Setting>,
    sections: Vec<String>,
    databases: usize,
    files: usize,
}

/// Returns the last definition of each setting.
pub(super) fn read(dir: &ConfigDir, plan: &mut Plan) -> Result<Vec<Setting>, String> {
    let mut parser = Parser {
        dir,
        plan,
        settings: Vec::new(),
        sections: Vec::new(),
        databases: 0,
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
            let sections = self.sections.iter().map(String::as_str);
            line.name = sections.chain([name.trim()]).collect::<Vec<_>>().join("/");
            line.value = self.expand(value.trim());
            self.settings.retain(|earlier| earlier.name != line.name);
            self.settings.push(line);
        } else if let Some(section) = text.strip_suffix('{') {
            let mut section = section.split_whitespace().collect::<Vec<_>>().join(" ");
            if matches!(section.as_str(), "passdb" | "userdb") {
                self.databases += 1;
                section = format!("{section} {}", self.databases);
            }
            self.sections.push(section.replace('"', ""));
        } else if text != "}" || self.sections.pop().is_none() {
            let reason = "expected name = value, or a section";
            self.plan.note(&line, reason);
        }
    }

    fn include(&mut self, file: &Path, line: &Setting, pattern: &str, is_required: bool) {
        let pattern = self.dir.locate(file.with_file_name(pattern));
        let paths = match pattern.file_name().map(|name| name.to_string_lossy()) {
            Some(name) if name.contains('*') => matching_files(&pattern, &name),
            _ if is_required || pattern.exists() => Ok(vec![pattern.clone()]),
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
            Err(reason) if is_required => self.plan.note(line, reason),
            Err(_) => {}
        }
    }

    /// Strips the quotes from a quoted value, or expands `$name` references in an unquoted one.
    fn expand(&self, value: &str) -> String {
        if let Some(quoted) = value.strip_prefix('"').and_then(|v| v.strip_suffix('"')) {
            return quoted.to_owned();
        }
        let words = value.split_whitespace().map(|word| {
            let Some(name) = word.strip_prefix('$') else {
                return word;
            };
            let known = self.settings.iter().find(|known| known.name == name);
            let known = known.filter(|known| known.value.len() <= EXPANDED_LEN_MAX);
            known.map_or("", |known| &known.value)
        });
        words.collect::<Vec<_>>().join(" ").trim().to_owned()
    }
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
