//! `mailrook config set` and `unset`: shows the difference, asks, and reports each node.

use mailrook_admin_api::{
    NodeSettingsInfo, NodeSettingsResult, SettingChange, SettingsExport, SettingsOutcome,
    SettingsRequest,
};
use mailrook_config::SiteSettings;

use super::{Consent, values_of};
use crate::{CliError, Context, confirm::confirm};

pub(super) fn set(
    mut given: SiteSettings,
    consent: &Consent,
    context: &Context,
) -> Result<(), CliError> {
    let export = context.send(SettingsRequest::export())?;
    let mut new = values_of(&export);
    given.unmask(&new).map_err(CliError::Refused)?;
    let names = Vec::from_iter(given.iter().map(|(name, _)| name.to_owned()));
    new.merge(given);
    warn_of_translated(&new, &names, context);
    let outcome = store(&export, &new, consent, context)?;
    report(&outcome, overrides(&outcome.nodes, &names), context)
}

pub(super) fn unset(
    given: &[String],
    consent: &Consent,
    context: &Context,
) -> Result<(), CliError> {
    let export = context.send(SettingsRequest::export())?;
    let (old, mut names) = (values_of(&export), Vec::new());
    for name in given {
        match old.get(name) {
            // It may be known only to a later version.
            Some(_) => names.push(name.clone()),
            None => names.extend(SiteSettings::names_under(name).map_err(CliError::Refused)?),
        }
    }
    // Nodes report only overrides of stored settings.
    let mut overriding = overrides(&replace(&export, &old, true, context)?.nodes, &names);
    let source = context.source_with(&export)?;
    let intended = source.local_config().map(|(config, _)| config.cluster.may_differ);
    let intended = intended.unwrap_or_default();
    for (name, origin) in source.origins() {
        if names.contains(&name) && old.get(&name).is_none() && !intended.contains(&name) {
            overriding.push(format!("this node overrides {name} in {origin}"));
        }
    }
    let mut new = old;
    new.retain(|name| !names.iter().any(|unset| unset == name));
    warn_of_translated(&new, &names, context);
    report(&store(&export, &new, consent, context)?, overriding, context)
}

/// Warns if the client table is changed, but other stored settings still add to it.
fn warn_of_translated(new: &SiteSettings, names: &[String], context: &Context) {
    if names.iter().any(|name| name == "smtp_client")
        && let Some(note) = new.translation_note()
    {
        context.output.warn(&note);
    }
}

/// Tries the change, and makes it after confirmation.
fn store(
    export: &SettingsExport,
    new: &SiteSettings,
    consent: &Consent,
    context: &Context,
) -> Result<SettingsOutcome, CliError> {
    let mut warnings = Vec::new();
    if *new != values_of(export) || consent.dry_run {
        let trial = replace(export, new, true, context)?;
        review(&trial, "Change the site settings?", consent, context)?;
        if consent.dry_run {
            return Ok(trial);
        }
        warnings = trial.warnings;
    }
    Ok(SettingsOutcome { warnings, ..replace(export, new, false, context)? })
}

pub(super) fn replace(
    export: &SettingsExport,
    new: &SiteSettings,
    dry_run: bool,
    context: &Context,
) -> Result<SettingsOutcome, CliError> {
    context.send(SettingsRequest::replace(export.revision, new.iter().collect(), dry_run))
}

/// Shows a dry run, and asks.
pub(super) fn review(
    trial: &SettingsOutcome,
    question: &str,
    consent: &Consent,
    context: &Context,
) -> Result<(), CliError> {
    let mut difference: String = trial.changes.iter().map(difference).collect();
    if !context.output.is_json() {
        context.output.print(&(), || std::mem::take(&mut difference));
    }
    for warning in &trial.warnings {
        context.output.warn(warning);
    }
    match consent.yes || consent.dry_run {
        true => Ok(()),
        false => confirm(&format!("{difference}{question}")),
    }
}

/// Formats a change. An array of tables gets a line for each entry.
pub(super) fn difference(SettingChange { name, old, new }: &SettingChange) -> String {
    let rows = |value: &Option<String>| match value.as_deref().map(str::parse) {
        Some(Ok(toml::Value::Array(rows))) if rows.iter().all(toml::Value::is_table) => rows,
        _ => Vec::new(),
    };
    let (before, after) = (rows(old), rows(new));
    if before.is_empty() && after.is_empty() {
        let [old, new] = [old, new].map(|value| value.as_deref().unwrap_or("unset"));
        return format!("{name}: {old} -> {new}\n");
    }
    let removed = before.iter().filter(|row| !after.contains(row)).map(|row| format!("- {row}\n"));
    let kept = |row| format!("{} {row}\n", if before.contains(row) { ' ' } else { '+' });
    let rows: String = removed.chain(after.iter().map(kept)).collect();
    format!("{name}:{}\n{rows}", if before == after { " a masked key differs" } else { "" })
}

/// Describes the unintended overrides of these settings.
pub(super) fn overrides(nodes: &[NodeSettingsInfo], names: &[String]) -> Vec<String> {
    let mut lines = Vec::new();
    for NodeSettingsInfo { node, overrides, .. } in nodes {
        let unintended = overrides.iter().filter(|it| !it.may_differ && names.contains(&it.name));
        lines.extend(unintended.map(|it| format!("{node} overrides {} in {}", it.name, it.origin)));
    }
    lines
}

fn report(
    outcome: &SettingsOutcome,
    mut failures: Vec<String>,
    context: &Context,
) -> Result<(), CliError> {
    context.output.print(outcome, || summary(outcome));
    if !failures.is_empty() {
        let remedy = "Remove the override, or list the setting in that node's cluster.may_differ. Then \
                      reload the node; a variable needs a restart.";
        failures.push(remedy.to_owned());
    }
    failures.extend(refusal(outcome));
    match failures.is_empty() {
        true => Ok(()),
        false => Err(CliError::Refused(failures.join("\n"))),
    }
}

pub(super) fn refusal(outcome: &SettingsOutcome) -> Option<String> {
    let refusing = outcome.nodes.iter().find(|node| node.result == NodeSettingsResult::Refused)?;
    Some(format!("{} keeps its old settings: {}", refusing.node, refusing.detail))
}

pub(super) fn summary(outcome: &SettingsOutcome) -> String {
    let mut text = match (outcome.dry_run, outcome.changes.is_empty()) {
        (true, _) => "Dry run: nothing was changed.\n",
        (false, true) => "The site settings are unchanged.\n",
        (false, false) => "Stored.\n",
    }
    .to_owned();
    for NodeSettingsInfo { node, result, detail, overrides } in &outcome.nodes {
        let is_changed = |name: &&str| outcome.changes.iter().any(|change| change.name == *name);
        let own = Vec::from_iter(overrides.iter().map(|it| it.name.as_str()).filter(is_changed));
        let result = match result {
            NodeSettingsResult::Applied if outcome.dry_run => "valid".to_owned(),
            NodeSettingsResult::Applied => "applied".to_owned(),
            NodeSettingsResult::NeedsRestart => format!("needs a restart for {detail}"),
            NodeSettingsResult::Refused => format!("refused: {detail}"),
            NodeSettingsResult::Unreachable => format!("unreachable, and will catch up: {detail}"),
        };
        text += &match own.is_empty() {
            true => format!("{node}: {result}\n"),
            false => format!("{node}: {result}, but overrides {}\n", own.join(", ")),
        };
    }
    text
}
