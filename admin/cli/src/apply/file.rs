//! The file of `mailrook apply`, with the checks that need no server.

use std::path::Path;

use clap::ValueEnum;
use mailrook_admin_api::{
    Declaration, DeclaredAccount, DeclaredAlias, DeclaredDomain, DeclaredQuota, NewRule,
    RuleAction, RuleConditions, RuleOrigin, RuleScope, Secret,
};
use mailrook_sasl::{Password, is_password_hash};
use mailrook_types::Address;
use toml::de::DeTable;

use super::table::{Lines, Problem, Table};
use crate::{CliError, names::parse_domain, new_address, quota};

/// Maximum size of the file: several times what fits in a request, for comments and paths.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Parsed file.
pub(super) struct SiteFile {
    name: String,
    pub(super) entries: Vec<Entry>,
}

/// One table of the file.
pub(super) struct Entry {
    pub(super) declaration: Declaration,
    pub(super) password: Option<Secret>,
    line: usize,
    keys: Vec<(&'static str, Option<usize>)>,
}

impl SiteFile {
    /// Reads a file and the password files that it names.
    pub(super) fn read(path: &Path) -> Result<SiteFile, CliError> {
        let name = path.display().to_string();
        let text = mailrook_net::read_text_file(path, FILE_BYTES_MAX)
            .map_err(|why| CliError::Refused(format!("cannot read {name}: {why}")))?;
        let mut file = SiteFile { name, entries: Vec::new() };
        let directory = path.parent().unwrap_or(path);
        let problems = file.parse(&text, &|name| read_password(&directory.join(name)));
        file.refuse(problems)?;
        Ok(file)
    }

    /// Describes contents that are valid, but probably unintended.
    pub(super) fn warnings(&self) -> Vec<String> {
        let name = &self.name;
        if self.entries.is_empty() {
            return vec![format!("{name} declares nothing")];
        }
        let padded = |entry: &Entry| {
            let password = entry.password.as_ref()?.reveal();
            let line = entry.line_of(Some("password_file"));
            let text = "the password begins or ends with a space, which counts as part of it";
            (password.trim() != password).then(|| format!("{name}, line {line}: {text}"))
        };
        self.entries.iter().filter_map(padded).collect()
    }

    /// Returns the entry that a plan refers to.
    pub(super) fn entry(&self, index: usize) -> Result<&Entry, CliError> {
        let text = "the server's plan does not belong to this file";
        self.entries.get(index).ok_or_else(|| CliError::Refused(text.to_owned()))
    }

    /// Fails with all problems, if there are any.
    pub(super) fn refuse(&self, mut problems: Vec<Problem>) -> Result<(), CliError> {
        if problems.is_empty() {
            return Ok(());
        }
        problems.sort();
        let describe = |(line, text): Problem| format!("{}, line {line}: {text}", self.name);
        let lines = Vec::from_iter(problems.into_iter().map(describe));
        Err(CliError::Refused(lines.join("\n")))
    }

    fn parse(
        &mut self,
        text: &str,
        load_password: &dyn Fn(&str) -> Result<Secret, String>,
    ) -> Vec<Problem> {
        let lines = Lines::new(text);
        let document = match DeTable::parse(text) {
            Ok(document) => document.into_inner(),
            Err(error) => {
                let offset = error.span().map_or(0, |span| span.start);
                return vec![(lines.at(offset), error.message().to_owned())];
            }
        };
        let (mut root, mut problems) = (Table::new(&document, &lines, 0), Vec::new());
        for kind in ["site", "domain", "account", "alias", "rule"] {
            for mut table in root.tables(kind) {
                let mut password = None;
                let declaration = match kind {
                    "site" => read_quota(&mut table).map(Declaration::Site),
                    "domain" => read_domain(&mut table),
                    "account" => {
                        password = table.get("password_file", load_password);
                        read_account(&mut table, password.is_some())
                    }
                    "alias" => read_alias(&mut table),
                    _ => read_rule(&mut table),
                };
                self.entries.extend(declaration.map(|declaration| Entry {
                    declaration,
                    password,
                    line: table.line,
                    keys: table.keys.clone(),
                }));
                problems.extend(table.finish());
            }
        }
        problems.extend(root.finish());
        problems
    }
}

impl Entry {
    /// Returns the line of a key, or else that of the header.
    pub(super) fn line_of(&self, key: Option<&str>) -> usize {
        let found = self.keys.iter().find(|(name, _)| Some(*name) == key);
        found.and_then(|(_, line)| *line).unwrap_or(self.line)
    }
}

/// Entry point for `mailrook-fuzz`, which opens no password file. Returns the number of domains,
/// accounts, aliases and rules, and the line of each problem.
pub fn check_site_file(text: &str) -> (usize, Vec<usize>) {
    let mut file = SiteFile { name: String::new(), entries: Vec::new() };
    let problems = file.parse(text, &|name| Ok(Secret::new(name.to_owned())));
    file.entries.retain(|entry| !matches!(entry.declaration, Declaration::Site(_)));
    let lines = problems.into_iter().map(|(line, _)| line);
    (file.entries.len(), lines.collect())
}

fn read_password(path: &Path) -> Result<Secret, String> {
    let problem = |why: String| format!("{}: {why}", path.display());
    let text = mailrook_net::load_secret(path).map_err(|why| problem(why.to_string()))?;
    let secret = Secret::new(text);
    if is_password_hash(secret.reveal()) {
        let text =
            "this is a password hash: provide the password, or use `mailrook account import`";
        return Err(problem(text.to_owned()));
    }
    Password::prepare(secret.reveal().as_bytes()).map_err(|why| problem(why.to_string()))?;
    Ok(secret)
}

// The following functions read every key before they give up, or it would count as unknown.

fn read_quota(table: &mut Table<'_>) -> Option<DeclaredQuota> {
    let bytes = table.get("quota", quota::parse_size);
    let messages = table.get("quota_messages", quota::parse_count);
    bytes.or(messages).map(|_| DeclaredQuota { bytes, messages })
}

fn read_domain(table: &mut Table<'_>) -> Option<Declaration> {
    table.require("name");
    let name = table.get("name", parse_domain);
    let catch_all =
        table.get("catch_all", |text| match text.is_empty() || text.eq_ignore_ascii_case("none") {
            true => Ok(None),
            false => parse_address(text).map(Some),
        });
    Some(Declaration::Domain(DeclaredDomain {
        alias_of: table.get("alias_of", parse_domain),
        without_catch_all: catch_all == Some(None),
        catch_all: catch_all.flatten(),
        without_keys: table.get("dkim", parse_flag) == Some(false),
        quota: read_quota(table),
        name: name?,
    }))
}

fn read_account(table: &mut Table<'_>, has_password: bool) -> Option<Declaration> {
    table.require("address");
    Some(Declaration::Account(DeclaredAccount {
        has_password,
        name: table.get("name", parse_text),
        quota: read_quota(table),
        address: table.get("address", parse_address)?,
    }))
}

fn read_alias(table: &mut Table<'_>) -> Option<Declaration> {
    table.require("address");
    table.require("targets");
    Some(Declaration::Alias(DeclaredAlias {
        targets: table.list("targets", parse_address),
        address: table.get("address", parse_address)?,
    }))
}

fn read_rule(table: &mut Table<'_>) -> Option<Declaration> {
    table.require("action");
    Some(Declaration::Rule(Box::new(NewRule {
        conditions: RuleConditions {
            sender: table.get("sender", parse_text),
            client: table.get("client", parse_text),
            recipient: table.get("recipient", parse_text),
            header: table.get("header", parse_text),
            origin: table.get("origin", parse_choice::<RuleOrigin>).unwrap_or_default(),
        },
        scope: RuleScope {
            domain: table.get("domain", parse_domain),
            account: table.get("account", parse_address),
        },
        expires_in_seconds: None,
        comment: table.get("comment", parse_text),
        message: table.get("message", parse_text),
        enforced: table.get("enforced", parse_flag) == Some(true),
        action: table.get("action", parse_choice::<RuleAction>)?,
    })))
}

fn parse_address(text: &str) -> Result<Address, String> {
    if text.trim_start_matches(['*', ' ']).starts_with('@') {
        return Err("for all addresses of a domain, set `catch_all` in its [[domain]]".to_owned());
    }
    new_address::parse(text).map_err(|why| why.to_string())
}

fn parse_text(text: &str) -> Result<String, String> {
    Ok(text.to_owned())
}

fn parse_flag(text: &str) -> Result<bool, String> {
    text.parse().map_err(|_| "expected true or false".to_owned())
}

fn parse_choice<T: ValueEnum>(text: &str) -> Result<T, String> {
    T::from_str(text, true).map_err(|_| {
        let values = T::value_variants().iter().filter_map(T::to_possible_value);
        let names = Vec::from_iter(values.map(|value| value.get_name().to_owned()));
        format!("expected one of {}", names.join(", "))
    })
}
