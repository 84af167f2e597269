//! `mailrook domain alias …` and `mailrook domain rename`

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AdminRequest, DnsRecord, DomainRecordCounts, DomainRenamePlan, DomainRenameProgress,
    LifecycleRequest, zone_text,
};
use mailrook_types::Domain;
use serde_json::json;

use super::{
    CliError, Context, confirm, domain,
    if_missing::IfMissing,
    names::parse_domain,
    output::{counted, table},
};

/// Subcommands of `mailrook domain alias`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add an alias domain, which mirrors all addresses of an existing domain
    #[command(
        after_help = "Example:\n  mailrook domain alias add example.net example.org\n\nMail for \
         alice@example.net then reaches alice@example.org, who may also send from that address and \
         log in\nwith it. The alias domain gets DKIM keys, and needs DNS records of its own."
    )]
    Add {
        /// Name of the alias domain
        #[arg(value_parser = parse_domain)]
        alias: Domain,
        /// Existing domain that the alias domain points to
        #[arg(value_parser = parse_domain)]
        domain: Domain,
        #[command(flatten)]
        _if_missing: IfMissing,
    },
    /// Remove an alias domain, and stop accepting mail for it
    #[command(
        after_help = "Example:\n  mailrook domain alias remove example.net\n\nThe alias domain's DKIM keys \
         are deleted permanently. Users' forwardings to it are moved to the primary domain."
    )]
    Remove {
        /// Name of the alias domain
        #[arg(value_parser = parse_domain)]
        alias: Domain,
        /// Proceed although rules, settings or shared Sieve scripts still name the domain
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// List the alias domains
    #[command(after_help = "Example:\n  mailrook domain alias list")]
    List,
}

/// Arguments of `mailrook domain rename`.
#[derive(Debug, Args)]
pub struct RenameArguments {
    /// Current name of the domain
    #[arg(value_parser = parse_domain)]
    old: Domain,
    /// New name: a new or empty domain, or an alias domain of OLD
    #[arg(value_parser = parse_domain)]
    new: Domain,
    /// Show what would move, and any conflicts, without changing anything
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs `mailrook domain alias`.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Add { alias, domain, .. } => add(alias, domain, context),
        Command::Remove { alias, force, yes } => remove(alias, force, yes, context),
        Command::List => list(context),
    }
}

fn add(alias: Domain, domain: Domain, context: &Context) -> Result<(), CliError> {
    let change = context.send(LifecycleRequest::domain_alias_add(alias, domain))?;
    let (alias, domain) = (&change.alias, &change.domain);
    warn(&change.warnings, context);
    context.output.print(&change, || match change.changed {
        true => format!(
            "Every address of {domain} now exists in {alias} too. DNS records to publish: mailrook \
             domain dns {alias}"
        ),
        false => format!("Nothing changed: {alias} is already an alias of {domain}."),
    });
    Ok(())
}

/// Removes an alias domain.
pub(super) fn remove(
    alias: Domain,
    force: bool,
    yes: bool,
    context: &Context,
) -> Result<(), CliError> {
    if !yes {
        confirm::confirm(&format!(
            "Stop accepting mail and logins for {alias}, and permanently delete its DKIM keys?"
        ))?;
    }
    let change = context.send(LifecycleRequest::domain_alias_remove(alias, force))?;
    warn(&change.warnings, context);
    context.output.print(&change, || {
        format!(
            "Mail for {} is no longer accepted. Its DKIM keys were deleted: remove their DNS records.",
            change.alias
        )
    });
    Ok(())
}

fn list(context: &Context) -> Result<(), CliError> {
    let mut domains = domain::all(context)?;
    domains.retain(|domain| domain.alias_of.is_some());
    context.output.print(&domains, || {
        let rows = domains.iter().filter_map(|domain| {
            let primary = domain.alias_of.as_ref()?;
            Some(vec![domain.domain.to_string(), primary.to_string()])
        });
        let rows = Vec::from_iter(rows);
        table(&["DOMAIN", "ALIAS OF"], &rows, "There are no alias domains.")
    });
    Ok(())
}

/// Runs `mailrook domain rename`.
pub fn rename(arguments: &RenameArguments, context: &Context) -> Result<(), CliError> {
    let (old, new) = (&arguments.old, &arguments.new);
    let (from, to) = (old.clone(), new.clone());
    let plan = context.send(LifecycleRequest::domain_rename_plan(from, to))?;
    warn(&plan.warnings, context);
    if arguments.dry_run {
        context.output.print(&plan, || plan_text(&plan, old, new));
    }
    if !plan.conflicts.is_empty() {
        return Err(CliError::Refused(format!(
            "{old} cannot be renamed to {new}, and nothing was changed:\n  {}",
            plan.conflicts.join("\n  ")
        )));
    }
    if arguments.dry_run {
        return Ok(());
    }
    let question = format!("{} Proceed?", plan_text(&plan, old, new));
    if !arguments.yes && !plan.warnings.is_empty() {
        confirm::confirm(&question)?;
    } else if confirm::can_ask(arguments.yes) {
        confirm::ask(&question)?;
    }
    let done = rename_in_steps(old, new, context)?;
    warn(&done.warnings, context);
    let domain = new.clone();
    let records = (context.send(AdminRequest::domain_dns(domain))).unwrap_or_default();
    let changed = !plan.has_begun || done.moved != DomainRecordCounts::default();
    let result = json!({"from": old, "to": new, "changed": changed, "moved": done.moved,
        "records": records});
    context.output.print(&result, || match changed {
        true => renamed_text(done.moved, &records, old, new),
        false => format!("Nothing changed: {old} is already an alias of {new}."),
    });
    Ok(())
}

fn rename_in_steps(
    old: &Domain,
    new: &Domain,
    context: &Context,
) -> Result<DomainRenameProgress, CliError> {
    let mut total = DomainRenameProgress::default();
    while !total.complete {
        let (from, to) = (old.clone(), new.clone());
        let step = match context.send(LifecycleRequest::domain_rename(from, to)) {
            Ok(step) => step,
            Err(CliError::Unreachable(why)) => {
                return Err(CliError::Unreachable(format!(
                    "the rename may be incomplete; no mail is lost, and repeating the command \
                     completes it: {why}"
                )));
            }
            Err(error) => return Err(error),
        };
        total.moved += step.moved;
        (total.complete, total.warnings) = (step.complete, step.warnings);
    }
    Ok(total)
}

fn plan_text(plan: &DomainRenamePlan, old: &Domain, new: &Domain) -> String {
    if !plan.conflicts.is_empty() {
        return String::new();
    }
    format!(
        "{} and {} would move from {old} to {new}, with the domain's settings. {old} would stay as \
         an alias domain.",
        counted(plan.accounts, "account", "accounts"),
        counted(plan.aliases, "alias", "aliases"),
    )
}

fn renamed_text(
    moved: DomainRecordCounts,
    records: &[DnsRecord],
    old: &Domain,
    new: &Domain,
) -> String {
    let moved = [
        counted(moved.accounts, "account", "accounts"),
        counted(moved.aliases, "alias", "aliases"),
        counted(moved.targets, "alias target", "alias targets"),
        counted(moved.scripts, "Sieve script", "Sieve scripts"),
        counted(moved.policies, "rule or setting", "rules and settings"),
    ];
    format!(
        "Renamed {old} to {new}: {}.\n{old} stays as an alias domain, so its addresses and logins \
         keep working: keep its DNS records.\nPublish the DNS records of {new} (`mailrook domain dns \
         {new}`), then run `mailrook doctor {new}`.\n{}",
        moved.join(", "),
        zone_text(records)
    )
}

fn warn(warnings: &[String], context: &Context) {
    for warning in warnings {
        context.output.warn(warning);
    }
}
