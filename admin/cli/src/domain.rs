//! `mailrook domain …`

use clap::Subcommand;
use mailrook_admin_api::{AdminReply, AdminRequest, DomainInfo, zone_text};
use mailrook_types::{Address, Domain};

use super::{CliError, Context, confirm, output::table, unexpected_reply};

/// Domains that mail is taken for.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Take mail for a domain
    #[command(
        after_help = "Example:\n  mailrook domain add example.org\n\npostmaster@ and abuse@ exist from then on; their mail goes to the domain's oldest account, until there is an alias.\nThe domain gets keys that sign its mail; `mailrook domain dns` shows what to publish."
    )]
    Add {
        /// As in example.org
        #[arg(value_parser = Domain::parse)]
        domain: Domain,
    },
    /// List the domains
    #[command(after_help = "Example:\n  mailrook domain list --json")]
    List,
    /// Take no more mail for a domain, which must have no accounts and aliases left
    #[command(
        after_help = "Example:\n  mailrook domain remove example.org\n\nThe keys that sign its mail go with it, for good: at a terminal it asks first."
    )]
    Remove {
        /// As in example.org
        #[arg(value_parser = Domain::parse)]
        domain: Domain,
        /// Do not ask
        #[arg(long)]
        yes: bool,
    },
    /// Show what to publish in the DNS, as a piece of a zone file
    #[command(after_help = "Example:\n  mailrook domain dns example.org")]
    Dns {
        /// As in example.org
        #[arg(value_parser = Domain::parse)]
        domain: Domain,
    },
    /// Say who gets the mail of users that do not exist
    #[command(
        after_help = "Examples:\n  mailrook domain catch-all example.org alice@example.org\n  mailrook domain catch-all example.org --none"
    )]
    CatchAll {
        /// As in example.org
        #[arg(value_parser = Domain::parse)]
        domain: Domain,
        /// Recipient of that mail
        #[arg(value_parser = Address::parse, required_unless_present = "none", conflicts_with = "none")]
        target: Option<Address>,
        /// Nobody: such mail is refused
        #[arg(long)]
        none: bool,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let (request, said) = match command {
        Command::List => return list(context),
        Command::Dns { domain } => return dns(domain, context),
        Command::Add { domain } => (
            AdminRequest::DomainAdd {
                domain: domain.clone(),
                without_keys: false,
            },
            format!("Mail for {domain} is taken. What to publish: mailrook domain dns {domain}"),
        ),
        Command::Remove { domain, yes } => {
            if confirm::can_ask(yes) {
                confirm::ask(&format!(
                    "Take no more mail for {domain}, and remove the keys that sign its mail for good? Added again it gets others, \
                     which the records in the DNS do not fit."
                ))?;
            }
            (
                AdminRequest::DomainRemove {
                    domain: domain.clone(),
                },
                format!(
                    "Mail for {domain} is no longer taken. Its DKIM keys are gone, too: take their records out of the DNS."
                ),
            )
        }
        Command::CatchAll { domain, target, .. } => return set_catch_all(context, domain, target),
    };
    let reply = context.ask(&request)?;
    context.output.print(&reply, || match &reply {
        AdminReply::Noted { note, .. } => format!("{said}\n{note}"),
        _ => said,
    });
    Ok(())
}

/// Says who gets the mail of users that do not exist.
pub(super) fn set_catch_all(
    context: &Context,
    domain: Domain,
    target: Option<Address>,
) -> Result<(), CliError> {
    let said = match &target {
        Some(target) => format!("Mail for unknown users of {domain} goes to {target}."),
        None => format!("Mail for unknown users of {domain} is refused."),
    };
    let reply = context.ask(&AdminRequest::DomainCatchAll { domain, target })?;
    context.output.print(&reply, || said);
    Ok(())
}

fn dns(domain: Domain, context: &Context) -> Result<(), CliError> {
    match context.ask(&AdminRequest::DomainDns { domain })? {
        AdminReply::Records { records } => {
            context.output.print(&records, || {
                zone_text(&records)
                    + "; If you have a web server for it, an MTA-STS policy keeps others from sending mail here without TLS (RFC 8461).\n"
            });
            Ok(())
        }
        other => Err(unexpected_reply(&other)),
    }
}

/// Fetches all domains.
pub fn all(context: &Context) -> Result<Vec<DomainInfo>, CliError> {
    context.ask_all(|client| async move {
        let mut all: Vec<DomainInfo> = Vec::new();
        loop {
            let after = all.last().map(|last| last.domain.clone());
            match client.call(&AdminRequest::DomainList { after }).await? {
                AdminReply::Domains { domains } => {
                    let is_last = domains.is_empty();
                    all.extend(domains);
                    if is_last {
                        return Ok(all);
                    }
                }
                other => return Err(unexpected_reply(&other)),
            }
        }
    })
}

fn list(context: &Context) -> Result<(), CliError> {
    let domains = all(context)?;
    let row = |domain: &DomainInfo| {
        let catch_all = domain
            .catch_all
            .as_ref()
            .map_or("-".to_owned(), Address::to_string);
        vec![domain.domain.to_string(), catch_all, domain.created.clone()]
    };
    let text = || {
        let rows: Vec<_> = domains.iter().map(row).collect();
        table(
            &["DOMAIN", "CATCH-ALL", "SINCE"],
            &rows,
            "There are no domains yet: mailrook domain add example.org",
        )
    };
    context.output.print(&domains, text);
    Ok(())
}
