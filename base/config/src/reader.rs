//! Strict TOML reader. Reports each unknown key with its line and the closest valid name, and each
//! invalid value with the expected type. Errors are collected, so that one run shows them all.

use std::{cell::RefCell, fmt, path::Path};

use toml::de::{DeTable, DeValue};

use super::{
    SiteSettings,
    environment::{Environment, Variable, apply_site_setting},
    key_locations,
    removed::describe_removed,
    syntax_errors,
};

/// Maximum number of errors shown: about one screenful. An unrelated file would produce thousands.
const PROBLEMS_MAX: usize = 30;

/// Settings stored in the cluster that administrators may try to set in the file.
const CLUSTER_WIDE: [&str; 5] =
    ["auto_rebalance", "heal_after", "preferred_zone", "primary", "replicas"];

/// Error in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigProblem {
    /// Line number, starting at 1; `None` for a missing setting or a variable.
    pub line: Option<usize>,
    /// Origin of the value if that is not the file: a variable, or the site settings.
    pub variable: Option<String>,
    /// Description and suggested fix.
    pub message: String,
    /// True if a site setting could resolve the error.
    pub is_conflict: bool,
}

/// All errors of an invalid configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigProblems {
    /// Name of the file.
    pub file: String,
    /// Errors, sorted by line; never empty.
    pub problems: Vec<ConfigProblem>,
}

impl fmt::Display for ConfigProblems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (n, problem) in self.problems.iter().take(PROBLEMS_MAX).enumerate() {
            let newline = if n == 0 { "" } else { "\n" };
            let origin = problem.variable.as_ref().unwrap_or(&self.file);
            match problem.line {
                Some(line) => write!(f, "{newline}{origin}:{line}: {}", problem.message)?,
                None => write!(f, "{newline}{origin}: {}", problem.message)?,
            }
        }
        match self.problems.len().checked_sub(PROBLEMS_MAX + 1) {
            Some(more) => write!(f, "\n{}: and {} more problems", self.file, more + 1),
            None => Ok(()),
        }
    }
}

impl std::error::Error for ConfigProblems {}

/// Reads a TOML document and collects its errors.
pub struct ConfigReader<'t> {
    text: &'t str,
    /// Overrides of the text. Each counts as one more byte and one more line behind it.
    variables: &'t [Variable],
    /// Values for keys that are not set. Together, they count as one more variable.
    site: Option<&'t SiteSettings>,
    /// Byte offsets of the line ends.
    line_ends: Vec<usize>,
    /// Base directory for relative paths.
    pub folder: &'t Path,
    problems: RefCell<Vec<ConfigProblem>>,
    /// Valid keys read so far, with their tables; used to suggest corrections for misspelt keys.
    known: RefCell<Vec<(String, &'static str)>>,
    /// Unknown keys: table, name, offset.
    unknown: RefCell<Vec<(String, String, usize)>>,
}

/// Reads one table. A missing table is treated as empty.
pub struct TableReader<'r, 't> {
    pub reader: &'r ConfigReader<'t>,
    /// Table name, such as `smtp`; empty at the top level.
    pub path: String,
    table: Option<&'r DeTable<'t>>,
    requested_keys: RefCell<Vec<&'static str>>,
}

impl<'t> ConfigReader<'t> {
    /// Reader of `text`.
    pub fn new(text: &'t str, folder: &'t Path) -> ConfigReader<'t> {
        ConfigReader {
            text,
            variables: &[],
            site: None,
            line_ends: text.match_indices('\n').map(|(at, _)| at).collect(),
            folder,
            problems: RefCell::default(),
            known: RefCell::default(),
            unknown: RefCell::default(),
        }
    }

    /// Lets the environment override the text.
    pub fn with_environment(mut self, environment: &'t Environment) -> ConfigReader<'t> {
        self.variables = &environment.variables;
        self
    }

    /// Lets the site settings supply what neither the text nor the environment sets.
    pub fn with_site_settings(mut self, site: &'t SiteSettings) -> ConfigReader<'t> {
        self.site = Some(site);
        self
    }

    /// Parses the document and reports any syntax error.
    pub fn document(&self) -> Option<DeTable<'t>> {
        match DeTable::parse(self.text) {
            Ok(table) => Some(self.overridden(table.into_inner())),
            Err(error) => {
                let line = error.span().map(|span| self.line(span.start));
                let text =
                    syntax_errors::explain_syntax_error(self.text, error.span(), error.message());
                self.report(line, text);
                None
            }
        }
    }

    /// Parses as much as possible of a document with syntax errors.
    pub fn parse_recoverable(&self) -> DeTable<'t> {
        self.overridden(DeTable::parse_recoverable(self.text).0.into_inner())
    }

    fn overridden(&self, mut document: DeTable<'t>) -> DeTable<'t> {
        for (at, variable) in (self.text.len() + 1..).zip(self.variables) {
            if let Err(message) = variable.apply(&mut document, at) {
                self.report(Some(self.line(at)), message);
            }
        }
        let at = self.text.len() + 1 + self.variables.len();
        for setting in self.site.into_iter().flat_map(SiteSettings::iter) {
            if let Err(message) = apply_site_setting(&mut document, setting, at) {
                self.report(Some(self.line(at)), message);
            }
        }
        document
    }

    /// True if a line or a variable sets this key or a likely misspelling of it.
    pub fn sets_key(&self, name: &str) -> bool {
        let means = |key: &str| {
            key == name
                || (!key_locations::is_known(key)
                    && nearest_name(key, [name].into_iter()).is_some())
        };
        let overrides = self.variables.iter().filter_map(|it| it.path.last());
        self.text
            .lines()
            .filter_map(syntax_errors::key_of_line)
            .chain(overrides.map(String::as_str))
            .any(means)
    }

    /// Reader of the document's top level.
    pub fn root<'r>(&'r self, table: &'r DeTable<'t>) -> TableReader<'r, 't> {
        TableReader {
            reader: self,
            path: String::new(),
            table: Some(table),
            requested_keys: RefCell::default(),
        }
    }

    /// Returns the collected errors. Call this after all tables have been read.
    pub fn into_problems(self) -> Vec<ConfigProblem> {
        let known = self.known.take();
        for (path, name, at) in self.unknown.take() {
            self.report(Some(self.line(at)), describe_unknown_key(&known, &path, &name));
        }
        let first_variable = self.line(self.text.len() + 1);
        let mut problems = self.problems.take();
        problems.sort_by_key(|problem| problem.line.unwrap_or(usize::MAX));
        for problem in &mut problems {
            let index = problem.line.and_then(|line| line.checked_sub(first_variable));
            if let Some(variable) = index.map(|index| self.variables.get(index)) {
                problem.line = None;
                problem.variable = Some(variable.map_or("site settings", |it| &it.name).to_owned());
            }
        }
        problems
    }

    /// Records an error.
    pub fn report(&self, line: Option<usize>, message: impl Into<String>) {
        self.record(line, message.into(), false);
    }

    /// Records an error that involves a site setting which the file may leave to the cluster.
    pub fn report_conflict(&self, line: Option<usize>, message: impl Into<String>) {
        self.record(line, message.into(), true);
    }

    fn record(&self, line: Option<usize>, message: String, is_conflict: bool) {
        let problem = ConfigProblem { line, variable: None, message, is_conflict };
        self.problems.borrow_mut().push(problem);
    }

    fn line(&self, at: usize) -> usize {
        1 + self.line_ends.partition_point(|end| *end < at) + at.saturating_sub(self.text.len())
    }
}

impl<'r, 't> TableReader<'r, 't> {
    /// Reads a key. Returns `None` if it is absent or `parse` fails.
    pub fn get<T>(
        &self,
        name: &'static str,
        parse: impl FnOnce(&TomlValue<'_, 't>) -> Result<T, String>,
    ) -> Option<T> {
        self.requested_keys.borrow_mut().push(name);
        self.reader.known.borrow_mut().push((self.path.clone(), name));
        let value = self.table?.get(name)?;
        match parse(&TomlValue { value: value.get_ref(), folder: self.reader.folder }) {
            Ok(parsed) => Some(parsed),
            Err(message) => {
                let line = self.reader.line(value.span().start);
                self.reader.report(Some(line), format!("{}: {message}", self.full_key(name)));
                None
            }
        }
    }

    /// Returns a reader for a subtable.
    pub fn table(&self, name: &'static str) -> TableReader<'r, 't> {
        self.requested_keys.borrow_mut().push(name);
        self.reader.known.borrow_mut().push((self.path.clone(), name));
        let table = self.table.and_then(|table| table.get(name)).and_then(|value| {
            if value.get_ref().as_table().is_none() {
                let line = self.reader.line(value.span().start);
                let full = self.full_key(name);
                self.reader.report(Some(line), format!("{full} is a table: write [{full}]"));
            }
            value.get_ref().as_table()
        });
        TableReader {
            reader: self.reader,
            path: self.full_key(name),
            table,
            requested_keys: RefCell::default(),
        }
    }

    /// Readers of an array of tables, `[[name]]`, each with its line.
    pub fn tables(&self, name: &'static str) -> Vec<(TableReader<'r, 't>, usize)> {
        self.requested_keys.borrow_mut().push(name);
        self.reader.known.borrow_mut().push((self.path.clone(), name));
        let Some(value) = self.table.and_then(|table| table.get(name)) else {
            return Vec::new();
        };
        let full = self.full_key(name);
        let wrong = |at: usize| {
            let text = format!("{full} is a list of tables: write [[{full}]]");
            self.reader.report(Some(self.reader.line(at)), text);
        };
        let Some(array) = value.get_ref().as_array() else {
            wrong(value.span().start);
            return Vec::new();
        };
        let mut tables = Vec::new();
        for item in array {
            let at = item.span().start;
            match item.get_ref().as_table() {
                Some(table) => {
                    let section = TableReader {
                        reader: self.reader,
                        path: full.clone(),
                        table: Some(table),
                        requested_keys: RefCell::default(),
                    };
                    tables.push((section, self.reader.line(at)));
                }
                None => wrong(at),
            }
        }
        tables
    }

    /// True if the document has this table.
    pub fn exists(&self) -> bool {
        self.table.is_some()
    }

    /// Returns the line of a key, for errors that involve several values.
    pub fn line_of(&self, name: &str) -> Option<usize> {
        let value = self.table?.get(name)?;
        Some(self.reader.line(value.span().start))
    }

    /// Reports all keys that were not read.
    pub fn report_unknown_keys(&self) {
        let Some(table) = self.table else { return };
        for key in table.keys() {
            let name = key.get_ref().as_ref();
            if !self.requested_keys.borrow().contains(&name) {
                let unknown = (self.path.clone(), name.to_owned(), key.span().start);
                self.reader.unknown.borrow_mut().push(unknown);
            }
        }
    }

    /// Full name of a key, with its table.
    pub fn full_key(&self, name: &str) -> String {
        join_key(&self.path, name)
    }
}

/// Value that is being read.
pub struct TomlValue<'v, 't> {
    /// Value as parsed.
    pub value: &'v DeValue<'t>,
    /// Base directory for relative paths.
    pub folder: &'v Path,
}

impl TomlValue<'_, '_> {
    /// Describes the value's type, for "expected a string, found …".
    pub fn kind_name(&self) -> &'static str {
        match self.value {
            DeValue::String(_) => "a string",
            DeValue::Integer(_) => "a number",
            DeValue::Float(_) => "a decimal number",
            DeValue::Boolean(_) => "a boolean",
            DeValue::Datetime(_) => "a date",
            DeValue::Array(_) => "a list",
            DeValue::Table(_) => "a table",
        }
    }
}

/// Appends a key to the dotted name of its table.
pub fn join_key(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

fn describe_unknown_key(known: &[(String, &'static str)], path: &str, name: &str) -> String {
    if let Some(text) = describe_removed(&join_key(path, name)) {
        return text;
    }
    let place =
        if path.is_empty() { "at the top level".to_owned() } else { format!("in [{path}]") };
    let text = format!("unknown key {name:?} {place}");
    if path == "cluster" && CLUSTER_WIDE.contains(&name) {
        let option = name.replace('_', "-");
        return format!("{text}; it applies to all nodes: run `mailrook cluster set --{option}`");
    }
    let here = known.iter().filter(|(other, _)| other == path).map(|(_, name)| *name);
    if let Some(near) = nearest_name(name, here) {
        return format!("{text}; did you mean {near:?}?");
    }
    // The name may belong to another table.
    match key_locations::describe_location(name, path) {
        Some(place) => format!("{text}; {name:?} belongs {place}"),
        None => text,
    }
}

/// Returns the candidate closest to `name`, if it is close enough to suggest.
pub fn nearest_name<'c>(name: &str, candidates: impl Iterator<Item = &'c str>) -> Option<&'c str> {
    // Allow about one edit per three letters. The length is capped, because edit distance is
    // quadratic.
    let reach = name.chars().take(64).count().div_ceil(3);
    if name.len() > 64 {
        return None;
    }
    let distance = |candidate: &str| strsim::damerau_levenshtein(&name.to_lowercase(), candidate);
    candidates
        .map(|candidate| (distance(candidate), candidate))
        .filter(|(distance, _)| *distance <= reach)
        .min()
        .map(|(_, candidate)| candidate)
}
