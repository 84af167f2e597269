//! Reads the keys of a TOML table, and collects every problem with its line.

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

/// Line number and message.
pub(super) type Problem = (usize, String);

/// Offsets of the line ends of a text.
pub(super) struct Lines(Vec<usize>);

/// Table that is being read.
pub(super) struct Table<'a> {
    values: &'a DeTable<'a>,
    lines: &'a Lines,
    /// Line of the header.
    pub(super) line: usize,
    /// Keys that were asked for, with the line of each that is present.
    pub(super) keys: Vec<(&'static str, Option<usize>)>,
    problems: Vec<Problem>,
}

impl Lines {
    pub(super) fn new(text: &str) -> Lines {
        Lines(text.match_indices('\n').map(|(at, _)| at).collect())
    }

    /// Returns the line, counted from 1, of a byte offset.
    pub(super) fn at(&self, offset: usize) -> usize {
        self.0.partition_point(|end| *end < offset) + 1
    }
}

impl<'a> Table<'a> {
    pub(super) fn new(values: &'a DeTable<'a>, lines: &'a Lines, offset: usize) -> Table<'a> {
        Table { values, lines, line: lines.at(offset), keys: Vec::new(), problems: Vec::new() }
    }

    /// Reports a key that is missing.
    pub(super) fn require(&mut self, key: &str) {
        if self.find(key).is_none() {
            self.problems.push((self.line, format!("`{key}` is missing")));
        }
    }

    /// Reads a string, or the text of a number or a boolean.
    pub(super) fn get<T>(
        &mut self,
        key: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Option<T> {
        let value = self.take(key)?;
        self.scalar(key, value, &parse)
    }

    /// Reads an array of strings, or a single one.
    pub(super) fn list<T>(
        &mut self,
        key: &'static str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Vec<T> {
        let items = self.items(key).iter();
        items.filter_map(|item| self.scalar(key, item, &parse)).collect()
    }

    /// Reads an array of tables, or a single one.
    pub(super) fn tables(&mut self, key: &'static str) -> Vec<Table<'a>> {
        let mut tables = Vec::new();
        for item in self.items(key) {
            match item.get_ref() {
                DeValue::Table(values) => {
                    tables.push(Table::new(values, self.lines, item.span().start))
                }
                _ => self.report(item, format!("expected a table, which starts with [[{key}]]")),
            }
        }
        tables
    }

    /// Returns the problems, including each key that was not asked for.
    pub(super) fn finish(mut self) -> Vec<Problem> {
        let known = Vec::from_iter(self.keys.iter().map(|(key, _)| *key));
        for key in self.values.keys() {
            let name: &str = key.get_ref();
            if !known.contains(&name) {
                let text = format!("unknown key `{name}`; expected one of {}", known.join(", "));
                self.problems.push((self.lines.at(key.span().start), text));
            }
        }
        self.problems
    }

    fn find(&self, key: &str) -> Option<&'a Spanned<DeValue<'a>>> {
        self.values.get(key)
    }

    fn take(&mut self, key: &'static str) -> Option<&'a Spanned<DeValue<'a>>> {
        let value = self.find(key);
        let line = value.map(|value| self.lines.at(value.span().start));
        self.keys.push((key, line));
        value
    }

    fn items(&mut self, key: &'static str) -> &'a [Spanned<DeValue<'a>>] {
        let Some(value) = self.take(key) else {
            return &[];
        };
        match value.get_ref() {
            DeValue::Array(items) => &items[..],
            _ => std::slice::from_ref(value),
        }
    }

    fn scalar<T>(
        &mut self,
        key: &str,
        value: &Spanned<DeValue<'_>>,
        parse: &dyn Fn(&str) -> Result<T, String>,
    ) -> Option<T> {
        let parsed = match value.get_ref() {
            DeValue::String(text) => parse(text),
            DeValue::Integer(number) => parse(&number.to_string()),
            DeValue::Boolean(flag) => parse(&flag.to_string()),
            other => Err(format!("expected a string, found {}", other.type_str())),
        };
        if let Err(why) = &parsed {
            self.report(value, format!("invalid `{key}`: {why}"));
        }
        parsed.ok()
    }

    fn report(&mut self, value: &Spanned<DeValue<'_>>, text: String) {
        self.problems.push((self.lines.at(value.span().start), text));
    }
}
