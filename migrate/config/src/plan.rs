//! Collects the settings, commands and notes of a translation.
//!
//! Each setting passes through the parser of the configuration file. A setting that the parser
//! rejects is omitted, and reported in a note with the parser's reason.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use mailrook_config::{Config, DEFAULT_PATH};
use mailrook_types::{Domain, RecipientDelimiters};
use toml::{Table, Value};

use crate::{Note, NoteKind, Site, Translation, alias_commands, config_dir::Setting};

/// Advice for Dovecot's LDAP databases and Postfix's LDAP tables.
pub(crate) const USE_LDAP: &str = "configure [ldap], which syncs accounts, aliases and groups, and checks passwords: see docs/guides/accounts/ldap.md";

/// Maximum number of alias domains of one domain: the directory's `DOMAIN_ALIASES_MAX`. A test in
/// `mailrook/tests/program/migrate_config.rs` compares the two.
const ALIAS_DOMAINS_MAX: usize = 50;

/// Settings without which no configuration is valid.
const MINIMAL_CONFIG: &str = r#"
hostname = "mail.example.org"
tls.certificate = [{ chain = "chain.pem", key = "key.pem" }]
"#;

/// Steps of the generated shell script, in the order of their dependencies.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Delimiters,
    Domains,
    AliasDomains,
    DkimKeys,
    Backends,
    Accounts,
    Homes,
    Namespaces,
    /// One command for each alias; only in the JSON output.
    Aliases,
    /// `migrate aliases`; only in the script.
    AliasImport,
}

/// Translation in progress.
#[derive(Default)]
pub(crate) struct Plan {
    settings: Table,
    commands: BTreeMap<Step, Vec<Vec<String>>>,
    notes: Vec<Note>,
    not_needed: BTreeSet<String>,
    pub(crate) site: Site,
}

impl Plan {
    /// Sets a key, such as `smtp.message_size_max`.
    pub(crate) fn set(&mut self, from: &Setting, key: &str, value: impl Into<Value>) {
        let value = value.into();
        if self.is_valid(from, key, value.clone()) {
            insert(&mut self.settings, key, value);
        }
    }

    /// Appends to an array of tables, such as `outgoing.route`, unless the array already contains
    /// that table.
    pub(crate) fn append(&mut self, from: &Setting, key: &str, fields: Vec<(&str, Value)>) {
        let fields = fields.into_iter();
        let entry = Value::Table(fields.map(|(k, value)| (k.to_owned(), value)).collect());
        if !self.is_valid(from, key, Value::Array(vec![entry.clone()])) {
            return;
        }
        let (table, name) = parent_table(&mut self.settings, key);
        let array = table.entry(name).or_insert(Value::Array(Vec::new()));
        if let Value::Array(entries) = array
            && !entries.contains(&entry)
        {
            entries.push(entry);
        }
    }

    /// Adds keys to the route for a domain pattern, which is created if necessary.
    pub(crate) fn extend_route(
        &mut self,
        from: &Setting,
        domain: &str,
        fields: Vec<(&str, Value)>,
    ) {
        let mut entry =
            Table::from_iter(fields.into_iter().map(|(key, value)| (key.to_owned(), value)));
        entry.insert("domain".to_owned(), domain.into());
        if !self.is_valid(from, "outgoing.route", Value::Array(vec![Value::Table(entry.clone())])) {
            return;
        }
        let (table, name) = parent_table(&mut self.settings, "outgoing.route");
        let Value::Array(routes) = table.entry(name).or_insert(Value::Array(Vec::new())) else {
            return;
        };
        let mut known = routes.iter_mut().filter_map(Value::as_table_mut);
        let keys = ["domain", "sender"];
        match known.find(|route| keys.iter().all(|key| route.get(*key) == entry.get(*key))) {
            Some(route) => route.extend(entry),
            None => routes.push(Value::Table(entry)),
        }
    }

    /// Translates `recipient_delimiter`, replacing an earlier translation.
    pub(crate) fn set_delimiters(&mut self, from: &Setting) {
        self.site.delimiters = match RecipientDelimiters::parse(&from.value) {
            Ok(delimiters) => delimiters,
            Err(reason) => return self.note(from, reason),
        };
        self.commands.remove(&Step::Delimiters);
        match from.value.as_str() {
            "+" => self.not_needed(from),
            "" => self.command(Step::Delimiters, &["domain", "delimiter", "--none"], &[""; 0]),
            text => self.command(Step::Delimiters, &["domain", "delimiter"], &[text]),
        }
    }

    /// Adds a certificate, with the paths that it has on the old server.
    pub(crate) fn add_certificate(&mut self, from: &Setting, chain: &str, key: &str) {
        let fields = vec![("chain", chain.into()), ("key", key.into())];
        self.append(from, "tls.certificate", fields);
    }

    /// Adds a command. Operands that look like options are preceded by `--`.
    pub(crate) fn command(&mut self, step: Step, words: &[&str], operands: &[impl ToString]) {
        let operands: Vec<String> = operands.iter().map(ToString::to_string).collect();
        let mut command: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        if operands.iter().any(|operand| operand.starts_with('-')) {
            command.push("--".to_owned());
        }
        command.extend(operands);
        self.commands.entry(step).or_default().push(command);
    }

    pub(crate) fn add_domain(&mut self, domain: &Domain) {
        if self.site.domains.insert(domain.clone()) {
            self.command(Step::Domains, &["domain", "add"], &[domain]);
        }
    }

    /// Adds a local domain as an alias domain of `primary`, instead of as a domain of its own.
    pub(crate) fn make_alias_domain(
        &mut self,
        alias: &Domain,
        primary: &Domain,
    ) -> Result<(), String> {
        let is_for = |command: &[String], domain: &Domain| {
            let last = command.last();
            last.is_some_and(|last| last.eq_ignore_ascii_case(domain.as_str()))
        };
        let count = |step: Step, domain: &Domain| {
            let commands = self.commands.get(&step).into_iter().flatten();
            commands.filter(|command| is_for(command, domain)).count()
        };
        if count(Step::Domains, alias) == 0 {
            return Err(format!("{alias} is already an alias domain"));
        }
        if count(Step::Homes, alias) > 0 {
            return Err("an alias domain cannot have its own back end".to_owned());
        }
        if count(Step::AliasDomains, primary) >= ALIAS_DOMAINS_MAX {
            return Err(format!(
                "a domain has at most {ALIAS_DOMAINS_MAX} alias domains: write a [[rewrite]]"
            ));
        }
        let domains = self.commands.entry(Step::Domains).or_default();
        domains.retain(|command| !is_for(command, alias));
        let words = ["domain", "alias", "add"];
        self.command(Step::AliasDomains, &words, &[alias, primary]);
        self.site.domains.remove(alias);
        self.site.alias_domains.insert(alias.clone(), primary.clone());
        Ok(())
    }

    pub(crate) fn has_domain(&self, domain: &Domain) -> bool {
        self.site.domains.contains(domain) || self.site.alias_domains.contains_key(domain)
    }

    pub(crate) fn note(&mut self, about: &Setting, reason: impl Into<String>) {
        self.note_as(NoteKind::Other, about, reason);
    }

    pub(crate) fn note_as(&mut self, kind: NoteKind, about: &Setting, reason: impl Into<String>) {
        self.notes.push(Note {
            kind,
            location: about.location.clone(),
            name: about.name.clone(),
            reason: reason.into(),
        });
    }

    /// Notes an entry whose mail may bounce, or miss a recipient.
    pub(crate) fn leave_out(&mut self, entry: &Setting, reason: impl Into<String>) {
        self.leave_out_as(NoteKind::Other, entry, reason);
    }

    pub(crate) fn leave_out_as(
        &mut self,
        kind: NoteKind,
        entry: &Setting,
        reason: impl Into<String>,
    ) {
        self.note_as(kind, entry, reason);
        self.site.left_out.extend(self.notes.last().cloned());
    }

    /// Counts the existing notes about these parameters as left out.
    pub(crate) fn leave_out_noted(&mut self, names: &[&str]) {
        let notes = self.notes.iter();
        let notes = notes.filter(|note| names.contains(&note.name.as_str()));
        self.site.left_out.extend(notes.cloned());
    }

    /// Notes an entry that has no effect, or only concerns the old machine.
    pub(crate) fn skip(&mut self, entry: &Setting, reason: &str) {
        self.note(entry, reason);
        self.site.skipped.extend(self.notes.last().cloned());
    }

    pub(crate) fn not_needed(&mut self, setting: &Setting) {
        self.not_needed.insert(setting.name.clone());
    }

    /// Classifies a setting that no rule has translated. The names in `not_needed` and `advice` are
    /// separated by spaces, and may contain one `*`.
    pub(crate) fn classify(
        &mut self,
        setting: &Setting,
        not_needed: &str,
        advice: &[(&str, &str)],
    ) {
        let is_in = |patterns: &str| {
            let mut patterns = patterns.split_whitespace();
            patterns.any(|pattern| matches_pattern(pattern, &setting.name))
        };
        match advice.iter().find(|(patterns, _)| is_in(patterns)) {
            Some((_, advice)) => self.note(setting, *advice),
            None if is_in(not_needed) => self.not_needed(setting),
            None => self.note(setting, "not understood"),
        }
    }

    pub(crate) fn finish(mut self) -> Translation {
        // Settings that are valid one by one may conflict, or lack a host name or certificate.
        for reason in parse(&self.settings).map_or_else(|errors| errors, |config| config.warnings())
        {
            self.notes.push(Note {
                kind: NoteKind::Generated,
                location: DEFAULT_PATH.to_owned(),
                name: "to complete".to_owned(),
                reason,
            });
        }
        let site = std::mem::take(&mut self.site);
        alias_commands::add(&site, &mut self);
        let commands_without = |omitted: Step| -> Vec<Vec<String>> {
            let steps = self.commands.iter().filter(|(step, _)| **step != omitted);
            steps.flat_map(|(_, commands)| commands.clone()).collect()
        };
        Translation {
            settings: self.settings.to_string(),
            commands: commands_without(Step::AliasImport),
            script_commands: commands_without(Step::Aliases),
            not_translated: self.notes,
            not_needed: self.not_needed.into_iter().collect(),
            site,
        }
    }

    fn is_valid(&mut self, from: &Setting, key: &str, value: Value) -> bool {
        let mut config: Table = MINIMAL_CONFIG.parse().expect("the constant is valid TOML");
        let reason = match has_control_character(&value) {
            true => Some("the value contains a control character".to_owned()),
            false => {
                insert(&mut config, key, value);
                parse(&config).err().and_then(|errors| errors.into_iter().next())
            }
        };
        reason.map(|reason| self.note(from, reason)).is_none()
    }
}

/// True if `name` matches `pattern`, in which the first `*` stands for any text.
pub(crate) fn matches_pattern(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == name,
    }
}

fn has_control_character(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains(char::is_control),
        Value::Array(values) => values.iter().any(has_control_character),
        Value::Table(table) => table.values().any(has_control_character),
        _ => false,
    }
}

fn parse(config: &Table) -> Result<Config, Vec<String>> {
    let parsed = Config::parse(&config.to_string(), Path::new(DEFAULT_PATH));
    parsed.map_err(|refused| refused.problems.into_iter().map(|one| one.message).collect())
}

fn insert(root: &mut Table, key: &str, value: Value) {
    let (table, name) = parent_table(root, key);
    table.insert(name.to_owned(), value);
}

/// Returns the table that holds a key, and the key's name in it.
fn parent_table<'t, 'k>(root: &'t mut Table, key: &'k str) -> (&'t mut Table, &'k str) {
    let Some((section, name)) = key.split_once('.') else {
        return (root, key);
    };
    let section = root.entry(section).or_insert(Value::Table(Table::new()));
    let table = section.as_table_mut();
    (table.expect("no key has the name of a section"), name)
}
