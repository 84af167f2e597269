//! `mailrook alias …`

use clap::Subcommand;
use mailrook_admin_api::{AdminRequest, AliasInfo, DependentSettings, Pages};
use mailrook_types::{Address, Domain, LocalPart};
use serde_json::json;

use super::{
    CliError, Context,
    dependents::{Dependents, address_settings, catch_all_note, settings_removal},
    domain,
    if_missing::IfMissing,
    new_address,
    output::{fields, table},
};

/// Subcommands of `mailrook alias`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add targets to an alias, creating the alias if needed
    #[command(
        after_help = "Examples:\n  mailrook alias add team@example.org alice@example.org bob@example.org\n  \
         mailrook alias add postmaster@example.org alice@example.org\n  mailrook alias add \
         @example.org alice@example.org        same as `mailrook domain catch-all`"
    )]
    Add {
        /// Alias address; must not belong to an account
        #[arg(value_parser = parse_new_alias)]
        alias: Address,
        /// Targets of the alias: accounts, other aliases or remote addresses
        #[arg(value_parser = new_address::parse, required = true)]
        targets: Vec<Address>,
        #[command(flatten)]
        _if_missing: IfMissing,
    },
    /// List the aliases
    #[command(
        after_help = "Examples:\n  mailrook alias list\n  mailrook alias list --domain example.org --json"
    )]
    List {
        /// Filter by domain
        #[arg(long, value_parser = Domain::parse)]
        domain: Option<Domain>,
    },
    /// Show an alias: its targets, and who may send mail to it
    #[command(after_help = "Example:\n  mailrook alias show team@example.org")]
    Show {
        /// Alias address
        #[arg(value_parser = parse_alias)]
        alias: Address,
    },
    /// Show or set who may send mail to an alias
    #[command(
        after_help = "Examples:\n  mailrook alias senders all@example.org @example.org\n  mailrook alias senders \
         board@example.org members auditor@firm.example\n  mailrook alias senders all@example.org \
         anyone\n\nLocal users must log in. SPF or DKIM must authenticate all other senders."
    )]
    Senders {
        /// Alias address
        #[arg(value_parser = Address::parse)]
        alias: Address,
        /// Allowed senders: anyone, or any of local (users of all local domains), members, addresses and @domains
        senders: Vec<String>,
    },
    /// Remove targets from an alias, or the whole alias
    #[command(
        after_help = "Examples:\n  mailrook alias remove team@example.org bob@example.org\n  mailrook alias remove team@example.org"
    )]
    Remove {
        /// Alias address
        #[arg(value_parser = parse_alias)]
        alias: Address,
        /// Targets to remove; if omitted, the alias itself is removed
        #[arg(value_parser = Address::parse)]
        targets: Vec<Address>,
    },
}

/// Wildcard local part (`*@example.org`), which other mail servers use for a catch-all.
const ANYBODY: &str = "*";

/// Parses an alias address; `@example.org` is the domain's catch-all, as in Postfix.
fn parse_alias(text: &str) -> Result<Address, String> {
    let whole = text.starts_with('@').then(|| format!("{ANYBODY}{text}"));
    Address::parse(whole.as_deref().unwrap_or(text)).map_err(|error| error.to_string())
}

fn parse_new_alias(text: &str) -> Result<Address, String> {
    match text.starts_with('@') {
        true => parse_alias(text),
        false => new_address::parse(text).map_err(|error| error.to_string()),
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::List { domain } => list(domain, context),
        Command::Show { alias } => show(&alias, context),
        Command::Senders { alias, senders } => super::rule::alias_senders(alias, senders, context),
        Command::Add { alias, targets, .. } if is_anybody(&alias) => {
            let [target] = targets.as_slice() else {
                return Err(CliError::Usage(format!(
                    "the catch-all of {0} must be a single address: create an alias for these {1} \
                     targets, then run `mailrook domain catch-all {0} ALIAS`",
                    alias.domain,
                    targets.len()
                )));
            };
            domain::set_catch_all(context, alias.domain, Some(target.clone()))
        }
        Command::Remove { alias, targets }
            if is_anybody(&alias) && targets_of(&alias, context)?.is_empty() =>
        {
            match targets.as_slice() {
                [] => domain::set_catch_all(context, alias.domain, None),
                _ => Err(CliError::Usage(format!(
                    "the catch-all of {0} is a single address: remove it with `mailrook domain \
                     catch-all {0} --none`",
                    alias.domain
                ))),
            }
        }
        Command::Add { alias, targets, .. } => add(&alias, targets, context),
        Command::Remove { alias, targets } => remove(&alias, targets, context),
    }
}

fn show(address: &Address, context: &Context) -> Result<(), CliError> {
    let primary = domain::primary_of(&address.domain, context);
    let canonical = Address {
        local: address.local.clone(),
        domain: primary.unwrap_or_else(|| address.domain.clone()),
    };
    let Some(alias) = find(&canonical, context)? else {
        let domain = &address.domain;
        return Err(CliError::Refused(match is_anybody(address) {
            true => format!("`mailrook domain show {domain}` shows the catch-all of {domain}"),
            false => format!("there is no alias {address}"),
        }));
    };
    context.output.print(&alias, || {
        fields(&[
            ("alias", alias.alias.to_string()),
            ("targets", joined(&alias.targets)),
            ("senders", super::rule::senders_text(alias.senders.as_deref())),
        ])
    });
    Ok(())
}

fn add(alias: &Address, targets: Vec<Address>, context: &Context) -> Result<(), CliError> {
    let before = targets_of(alias, context)?;
    if let Some(note) = context.send(AdminRequest::alias_add(alias.clone(), targets))? {
        context.output.warn(&note);
    }
    let after = targets_of(alias, context)?;
    let added = missing_from(&before, &after);
    let replaced = missing_from(&after, &before);
    let change = match added.is_empty() {
        true => "Nothing changed.".to_owned(),
        false if replaced.is_empty() => format!("Added {}.", joined(&added)),
        false => {
            format!("Added {}, in place of the default {}.", joined(&added), joined(&replaced))
        }
    };
    let result =
        json!({"done": true, "changed": !added.is_empty(), "added": added, "targets": after});
    context.output.print(&result, || format!("{change}\n{alias} expands to {}.", joined(&after)));
    Ok(())
}

fn remove(alias: &Address, targets: Vec<Address>, context: &Context) -> Result<(), CliError> {
    let before = targets_of(alias, context)?;
    let unknown = missing_from(&before, &targets);
    let is_last = targets.is_empty() || missing_from(&targets, &before).is_empty();
    let settings = match is_last {
        true => address_settings(vec![alias.clone()], true, context)?,
        false => DependentSettings::default(),
    };
    context.ask(&AdminRequest::AliasRemove { address: alias.clone(), targets })?;
    let remaining = find(alias, context)?;
    let is_gone = remaining.is_none();
    let after = remaining.map_or_else(Vec::new, |found| found.targets);
    let settings = match is_gone {
        true => settings,
        false => DependentSettings::default(),
    };
    let removed = missing_from(&after, &before);
    if removed.is_empty() && !is_gone {
        return Err(CliError::Refused(format!(
            "nothing changed: {alias} does not include {}; it expands to {}",
            joined(&unknown),
            joined(&after)
        )));
    }
    if !unknown.is_empty() {
        context.output.warn(&format!("{alias} did not include {}", joined(&unknown)));
    }
    let (dependents, text) = match is_gone {
        false if after.is_empty() => (
            Dependents::default(),
            format!(
                "Removed {}.\n{alias} has no target, and keeps its sender restriction and grants. \
                 To remove it, run `mailrook alias remove {alias}`.",
                joined(&removed)
            ),
        ),
        true => {
            let dependents = Dependents::fetch(alias, context)?;
            let effects = dependents.alias_removal()
                + &catch_all_note(alias, &removed, &dependents.catch_alls, context)
                + &settings_removal(&settings);
            (
                dependents,
                format!(
                    "Removed the alias {alias}, which expanded to {}.{effects}",
                    joined(&removed)
                ),
            )
        }
        false => (
            Dependents::default(),
            format!("Removed {}.\n{alias} expands to {}.", joined(&removed), joined(&after)),
        ),
    };
    let result = json!({"done": true, "removed": removed, "targets": after,
        "dependents": dependents, "settings": settings});
    context.output.print(&result, || text);
    Ok(())
}

/// Returns the addresses of `candidates` that are not in `list`, ignoring case.
fn missing_from(list: &[Address], candidates: &[Address]) -> Vec<Address> {
    let list: Vec<Address> = list.iter().map(Address::to_lowercase).collect();
    let is_missing = |address: &&Address| !list.contains(&address.to_lowercase());
    candidates.iter().filter(is_missing).cloned().collect()
}

fn joined(addresses: &[Address]) -> String {
    let texts: Vec<String> = addresses.iter().map(Address::to_string).collect();
    match texts.is_empty() {
        true => "nobody".to_owned(),
        false => texts.join(", "),
    }
}

fn is_anybody(alias: &Address) -> bool {
    alias.local.as_str() == ANYBODY
}

/// Targets of an alias; empty if it does not exist.
fn targets_of(alias: &Address, context: &Context) -> Result<Vec<Address>, CliError> {
    Ok(find(alias, context)?.map_or_else(Vec::new, |found| found.targets))
}

pub(crate) fn find(alias: &Address, context: &Context) -> Result<Option<AliasInfo>, CliError> {
    let wanted = alias.to_lowercase();
    let (domain, after) = (Some(wanted.domain.clone()), address_before(&wanted));
    let mut pages = Pages::new(AdminRequest::alias_list(domain, after, None, None));
    while let Some(page) = context.next_page(&mut pages)? {
        let last = page.last().map(|last| last.alias.to_lowercase());
        let found = (page.into_iter()).find(|known| known.alias.to_lowercase() == wanted);
        if found.is_some() || last.is_some_and(|last| last.local.as_str() > wanted.local.as_str()) {
            return Ok(found);
        }
    }
    Ok(None)
}

/// Returns an address that sorts just before `address`, as a cursor that skips the domain's earlier
/// aliases.
fn address_before(address: &Address) -> Option<Address> {
    let text = address.local.as_str();
    let mut prefixes = text.char_indices().rev().map(|(end, _)| &text[..end]);
    let local = prefixes.find_map(|prefix| {
        LocalPart::parse(prefix).ok().filter(|local| local.as_str() == prefix)
    })?;
    let domain = address.domain.clone();
    Some(Address { local, domain })
}

/// Fetches the aliases of a given domain, or of all domains.
pub(super) fn all(domain: Option<Domain>, context: &Context) -> Result<Vec<AliasInfo>, CliError> {
    context.collect(AdminRequest::alias_list(domain, None, None, None))
}

/// Fetches the aliases that an import has to respect: all but the default ones, which it replaces.
pub(super) fn chosen(context: &Context) -> Result<Vec<AliasInfo>, CliError> {
    let mut aliases = all(None, context)?;
    aliases.retain(|alias| !alias.is_default);
    Ok(aliases)
}

fn list(only: Option<Domain>, context: &Context) -> Result<(), CliError> {
    let aliases = all(only.clone(), context)?;
    let row = |alias: &AliasInfo| {
        vec![
            alias.alias.to_string(),
            joined(&alias.targets),
            super::rule::senders_text(alias.senders.as_deref()),
        ]
    };
    let text = || {
        let rows: Vec<_> = aliases.iter().map(row).collect();
        let note = (only.as_ref())
            .filter(|_| aliases.is_empty())
            .and_then(|name| domain::alias_note(name, "alias list", context));
        let empty = note.as_deref().unwrap_or("There are no aliases.");
        table(&["ALIAS", "TARGETS", "SENDERS"], &rows, empty)
    };
    context.output.print(&aliases, text);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lookup_starts_just_before_the_alias() {
        for (alias, expected) in [
            ("sales@a.test", Some("sale@a.test")),
            ("ann.b@a.test", Some("ann@a.test")),
            ("a@a.test", None),
        ] {
            let before = address_before(&Address::parse(alias).unwrap());
            assert_eq!(before.map(|one| one.to_string()).as_deref(), expected);
        }
    }
}
