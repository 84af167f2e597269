//! `mailrook domain …`

use clap::Subcommand;
use mailrook_admin_api::{AdminReply, AdminRequest, DomainInfo, zone_text};
use mailrook_types::{Address, Domain};
use serde_json::json;

use super::{
    CliError, Context, account, alias, confirm, delimiter,
    dependents::{domain_settings, settings_removal},
    dkim, domain_alias, domain_hosting,
    if_missing::{IfMissing, with_changed},
    names::parse_domain,
    output::{fields, table},
    report,
};

/// Subcommands of `mailrook domain`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Add a domain and accept mail for it
    #[command(
        after_help = "Example:\n  mailrook domain add example.org\n\nMail to postmaster@ and abuse@ goes to \
         the site's postmaster, unless you add aliases for them.\nDKIM keys are created for \
         the domain; `mailrook domain dns` shows the records to publish."
    )]
    Add {
        /// Domain name, such as example.org
        #[arg(value_parser = Domain::parse)]
        domain: Domain,
        #[command(flatten)]
        if_missing: IfMissing,
    },
    /// List the domains
    #[command(after_help = "Example:\n  mailrook domain list --json")]
    List,
    /// Show a domain: its catch-all, alias domains, and number of accounts and aliases
    #[command(after_help = "Example:\n  mailrook domain show example.org")]
    Show {
        /// Domain name, such as example.org
        #[arg(value_parser = parse_domain)]
        domain: Domain,
    },
    /// Remove a domain; it must have no accounts or aliases left
    #[command(
        after_help = "Example:\n  mailrook domain remove example.org\n\nThe domain's DKIM keys are deleted \
         permanently. Asks for confirmation on a terminal."
    )]
    Remove {
        /// Domain name, such as example.org
        #[arg(value_parser = Domain::parse)]
        domain: Domain,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Manage alias domains, which have the same addresses as another domain
    #[command(subcommand)]
    Alias(domain_alias::Command),
    /// Rename a domain with its accounts, aliases and settings; the old name stays as an alias domain
    #[command(
        after_help = "Examples:\n  mailrook domain rename example.org example.com --dry-run\n  mailrook domain \
         rename example.org example.com\n\nRepeat the command to complete an interrupted rename. Remove the \
         old name later with `mailrook domain alias remove`."
    )]
    Rename(domain_alias::RenameArguments),
    /// Show a domain's accounts and storage beside its limits
    #[command(after_help = "Example:\n  mailrook domain usage example.org --json")]
    Usage {
        /// Domain name, such as example.org
        #[arg(value_parser = parse_domain)]
        domain: Domain,
    },
    /// Limit a domain's number of accounts, and the sum of their storage quotas
    #[command(
        after_help = "Examples:\n  mailrook domain limit example.org --accounts 25 --storage 100GB\n  \
         mailrook domain limit example.org --storage none\n\nA storage limit needs a quota for each \
         account: set a default first, with `mailrook quota set`."
    )]
    Limit(domain_hosting::LimitArguments),
    /// Stop the logins and outbound mail of a domain's accounts; they still receive mail
    #[command(after_help = "Example:\n  mailrook domain suspend example.org --reason unpaid")]
    Suspend {
        /// Domain name, such as example.org
        #[arg(value_parser = parse_domain)]
        domain: Domain,
        /// Note for administrators, including the domain's own
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// End the suspension of a domain
    #[command(after_help = "Example:\n  mailrook domain resume example.org")]
    Resume {
        /// Domain name, such as example.org
        #[arg(value_parser = parse_domain)]
        domain: Domain,
    },
    /// Show the DNS records to publish, in zone file format
    #[command(after_help = "Example:\n  mailrook domain dns example.org")]
    Dns {
        /// Domain name, such as example.org
        #[arg(value_parser = Domain::parse)]
        domain: Domain,
    },
    /// Set the catch-all address, which receives mail for unknown users
    #[command(
        after_help = "Examples:\n  mailrook domain catch-all example.org alice@example.org\n  mailrook domain catch-all example.org --none"
    )]
    CatchAll {
        /// Domain name, such as example.org
        #[arg(value_parser = Domain::parse)]
        domain: Domain,
        /// Address that receives mail for unknown users
        #[arg(value_parser = Address::parse, required_unless_present = "none", conflicts_with = "none")]
        target: Option<Address>,
        /// Remove the catch-all, and reject mail for unknown users
        #[arg(long)]
        none: bool,
    },
    /// Show or set the recipient delimiter of all domains: the + in alice+news@example.org
    #[command(
        after_help = "Examples:\n  mailrook domain delimiter\n  mailrook domain delimiter +-\n\nAn existing \
         account or alias always takes precedence over a subaddress."
    )]
    Delimiter(delimiter::Arguments),
    /// Manage DKIM signing keys
    #[command(subcommand)]
    Dkim(dkim::Command),
    /// Summarise the DMARC and TLS reports that other servers send
    #[command(subcommand)]
    Report(report::Command),
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::List => list(context),
        Command::Show { domain } => show(&domain, context),
        Command::Delimiter(arguments) => delimiter::run(&arguments, context),
        Command::Dkim(command) => dkim::run(command, context),
        Command::Report(command) => report::run(command, context),
        Command::Alias(command) => domain_alias::run(command, context),
        Command::Rename(arguments) => domain_alias::rename(&arguments, context),
        Command::Usage { domain } => domain_hosting::usage(domain, context),
        Command::Limit(arguments) => domain_hosting::limit(arguments, context),
        Command::Suspend { domain, reason } => domain_hosting::suspend(&domain, reason, context),
        Command::Resume { domain } => domain_hosting::resume(&domain, context),
        Command::Dns { domain } => dns(domain, context),
        Command::Add { domain, if_missing } => add(&domain, if_missing, context),
        Command::Remove { domain, yes } => remove(&domain, yes, context),
        Command::CatchAll { domain, target, .. } => set_catch_all(context, domain, target),
    }
}

fn add(domain: &Domain, if_missing: IfMissing, context: &Context) -> Result<(), CliError> {
    let exists = all(context)?.iter().any(|known| known.domain == *domain);
    let mut said = format!(
        "Mail for {domain} is now accepted. DNS records to publish: mailrook domain dns {domain}"
    );
    let find = || Ok(exists.then(|| json!({"done": true})));
    let added = if_missing.add(domain.as_str(), context, find, || {
        // An existing domain gets DKIM keys if it has none.
        let changed = !exists || context.send(AdminRequest::dkim_list(domain.clone()))?.is_empty();
        let (note, reply) =
            context.send_with_reply(AdminRequest::domain_add(domain.clone(), false))?;
        let result = with_changed(&reply.to_json_value().unwrap_or_default(), changed);
        said.extend(note.map(|note| format!("\n{note}")));
        context.output.print(&result, || said);
        Ok(())
    });
    added.map(drop)
}

fn remove(domain: &Domain, yes: bool, context: &Context) -> Result<(), CliError> {
    if all(context)?.iter().any(|known| known.domain == *domain && known.alias_of.is_some()) {
        return domain_alias::remove(domain.clone(), false, yes, context);
    }
    let settings = domain_settings(domain.clone(), context)?;
    let effects = settings_removal(&settings);
    if confirm::can_ask(yes) {
        let proceed = if effects.is_empty() { "" } else { "\nProceed?" };
        confirm::ask(&format!(
            "Stop accepting mail for {domain}, and permanently delete its DKIM keys and Sieve scripts? If \
             you add the domain again, its new keys will not match the published DNS \
             records.{effects}{proceed}"
        ))?;
    }
    let request = AdminRequest::DomainRemove { domain: domain.clone() };
    let reply = context.ask(&request)?;
    let mut result = reply.to_json_value().unwrap_or_default();
    result["settings"] = json!(settings);
    context.output.print(&result, || {
        let note = match &reply {
            AdminReply::Noted { note, .. } => format!("\n{note}"),
            _ => String::new(),
        };
        format!(
            "Mail for {domain} is no longer accepted. Its DKIM keys were deleted: remove their DNS \
             records.{note}{effects}"
        )
    });
    Ok(())
}

/// Sets or removes a domain's catch-all address.
pub(super) fn set_catch_all(
    context: &Context,
    domain: Domain,
    target: Option<Address>,
) -> Result<(), CliError> {
    let said = match &target {
        Some(target) => format!("Mail for unknown users of {domain} goes to {target}."),
        None => format!("Mail for unknown users of {domain} is rejected."),
    };
    let is_set = |known: &DomainInfo| known.domain == domain && known.catch_all == target;
    let changed = !all(context)?.iter().any(is_set);
    context.send(AdminRequest::domain_catch_all(domain, target))?;
    context.output.print(&json!({"done": true, "changed": changed}), || said);
    Ok(())
}

fn dns(domain: Domain, context: &Context) -> Result<(), CliError> {
    let records = context.send(AdminRequest::domain_dns(domain))?;
    context.output.print(&records, || {
        zone_text(&records) + "; These records and MTA-STS are explained in docs/start/dns.md.\n"
    });
    if let Some(warning) = earlier_site_warning(context) {
        context.output.warn(&warning);
    }
    Ok(())
}

/// Advises against publishing DKIM keys that the recovery of an earlier site would replace.
fn earlier_site_warning(context: &Context) -> Option<String> {
    // A remote caller's role may not allow the request.
    if context.is_remote() {
        return None;
    }
    let backup = context.send(AdminRequest::overview()).ok()?.status.backup?;
    let verb = match (backup.awaits_recovery, backup.searching) {
        (true, _) => "holds",
        (false, true) => "has not answered, and may hold",
        (false, false) => return None,
    };
    Some(format!(
        "do not publish these records yet: {} {verb} an earlier site, whose recovery replaces the \
         DKIM keys. `mailrook status` shows what to do",
        backup.to
    ))
}

/// Fetches all domains.
pub fn all(context: &Context) -> Result<Vec<DomainInfo>, CliError> {
    context.collect(AdminRequest::domain_list(None, None))
}

/// Returns the primary domain of an alias domain; `None` for any other name, or if the domains
/// cannot be listed.
pub(super) fn primary_of(name: &Domain, context: &Context) -> Option<Domain> {
    let mut domains = all(context).ok()?.into_iter();
    domains.find(|known| known.domain == *name)?.alias_of
}

/// Points from an alias domain to `command` for its primary domain; `None` for any other name.
pub(super) fn alias_note(name: &Domain, command: &str, context: &Context) -> Option<String> {
    let primary = primary_of(name, context)?;
    Some(format!("{name} is an alias of {primary}: see `mailrook {command} --domain {primary}`."))
}

/// Explains why a domain is not listed. A remote caller sees only the domains of its role.
pub(super) fn not_found_text(name: &Domain, context: &Context) -> String {
    match context.is_remote() {
        true => format!("{name} is not a local domain, or is outside your role"),
        false => format!("{name} is not a local domain"),
    }
}

fn show(name: &Domain, context: &Context) -> Result<(), CliError> {
    let domains = all(context)?;
    let Some(domain) = domains.iter().find(|known| known.domain == *name) else {
        return Err(CliError::Refused(not_found_text(name, context)));
    };
    let mirrors = (domains.iter()).filter(|known| known.alias_of.as_ref() == Some(name));
    let alias_domains = Vec::from_iter(mirrors.map(|known| known.domain.to_string()));
    // An alias domain has the addresses of its primary domain.
    let primary = domain.alias_of.as_ref().unwrap_or(name);
    let accounts = account::all(Some(primary.clone()), context)?.len();
    let aliases = alias::all(Some(primary.clone()), context)?.len();
    let catch_all = (domains.iter())
        .find(|known| known.domain == *primary)
        .and_then(|known| known.catch_all.as_ref());
    let result = json!({"domain": domain, "alias_domains": alias_domains, "catch_all": catch_all,
        "accounts": accounts, "aliases": aliases});
    context.output.print(&result, || {
        let mut rows = vec![("domain", name.to_string())];
        rows.extend((domain.alias_of.iter()).map(|primary| ("alias of", primary.to_string())));
        rows.push(("accounts", accounts.to_string()));
        rows.push(("aliases", aliases.to_string()));
        rows.push(("catch-all", catch_all.map_or("-".to_owned(), Address::to_string)));
        if !alias_domains.is_empty() {
            rows.push(("alias domains", alias_domains.join(", ")));
        }
        rows.extend((domain.backend.iter()).map(|backend| ("back end", backend.clone())));
        let suspension = domain.suspension.as_ref();
        rows.extend(suspension.map(|of| ("suspended", domain_hosting::suspension_text(of))));
        rows.push(("since", domain.created.clone()));
        fields(&rows) + &format!("\n\nDNS records: mailrook domain dns {name}")
    });
    warn_of_incomplete_rename(domain, context);
    Ok(())
}

fn list(context: &Context) -> Result<(), CliError> {
    let domains = all(context)?;
    let row = |domain: &DomainInfo| {
        let catch_all = domain.catch_all.as_ref().map_or("-".to_owned(), Address::to_string);
        vec![domain.domain.to_string(), catch_all, domain.created.clone()]
    };
    let text = || {
        let mut rows: Vec<_> = domains.iter().map(row).collect();
        let mut heads = vec!["DOMAIN", "CATCH-ALL", "SINCE"];
        if domains.iter().any(|domain| domain.backend.is_some()) {
            heads.push("BACK END");
            for (row, domain) in rows.iter_mut().zip(&domains) {
                row.push(domain.backend.as_deref().unwrap_or("-").to_owned());
            }
        }
        if domains.iter().any(|domain| domain.alias_of.is_some()) {
            heads.push("ALIAS OF");
            for (row, domain) in rows.iter_mut().zip(&domains) {
                let primary = domain.alias_of.as_ref();
                row.push(primary.map_or("-".to_owned(), Domain::to_string));
            }
        }
        if domains.iter().any(|domain| domain.suspension.is_some()) {
            heads.push("SUSPENDED");
            for (row, domain) in rows.iter_mut().zip(&domains) {
                let suspension = domain.suspension.as_ref();
                row.push(suspension.map_or("-".to_owned(), domain_hosting::suspension_text));
            }
        }
        table(&heads, &rows, "There are no domains yet. Add one: mailrook domain add example.org")
    };
    context.output.print(&domains, text);
    for domain in &domains {
        warn_of_incomplete_rename(domain, context);
    }
    Ok(())
}

fn warn_of_incomplete_rename(domain: &DomainInfo, context: &Context) {
    if let Some(old) = &domain.renaming_from {
        context.output.warn(&format!(
            "the rename of {old} is incomplete: run `mailrook domain rename {old} {}`",
            domain.domain
        ));
    }
}
