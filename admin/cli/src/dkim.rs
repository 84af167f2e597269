//! `mailrook dkim …`

use clap::{Subcommand, ValueEnum};
use mailrook_admin_api::{AdminReply, AdminRequest, DkimKey, DkimKeyKind};
use mailrook_types::Domain;

use super::{CliError, Context, confirm, output::table, unexpected_reply};

/// Subcommands of `mailrook dkim`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a DKIM key
    #[command(
        after_help = "Examples:\n  mailrook dkim create example.org\n  mailrook dkim create example.org \
         --algorithm ed25519 --selector spring\n\nThe first key of an algorithm is active at \
         once. Later keys start as `next`: publish the DNS record, wait a day, then \
         run\n`mailrook dkim activate`. The private key never leaves the cluster, and no command \
         shows it."
    )]
    Create {
        /// Signing domain
        #[arg(value_parser = Domain::parse)]
        domain: Domain,
        /// Signing algorithm
        #[arg(long, value_enum, default_value = "both")]
        algorithm: AlgorithmChoice,
        /// DKIM selector; by default the algorithm and the date
        #[arg(long)]
        selector: Option<String>,
    },
    /// List a domain's DKIM keys
    #[command(after_help = "Example:\n  mailrook dkim list example.org")]
    List {
        /// Domain name
        #[arg(value_parser = Domain::parse)]
        domain: Domain,
    },
    /// Show a key's DNS record
    #[command(after_help = "Example:\n  mailrook dkim show example.org rsa-20260131")]
    Show(SelectorArguments),
    /// Start signing with a key, replacing the active key of the same algorithm
    #[command(
        after_help = "Example:\n  mailrook dkim activate example.org rsa-20260131\n\nPublish the key's DNS \
         record first. All front ends start signing with the key within a minute."
    )]
    Activate {
        #[command(flatten)]
        key: SelectorArguments,
        /// Activate the key even if its DNS record is not visible from this server
        #[arg(long)]
        unseen: bool,
    },
    /// Stop signing with a key
    #[command(
        after_help = "Example:\n  mailrook dkim retire example.org rsa-20260131\n\nKeep the DNS record for \
         another week: mail signed with the key may still be in transit."
    )]
    Retire(SelectorArguments),
    /// Delete a key that is no longer active
    #[command(
        after_help = "Example:\n  mailrook dkim remove example.org rsa-20260131\n\nAsks for confirmation on a \
         terminal: there is no other copy of the private key."
    )]
    Remove {
        #[command(flatten)]
        key: SelectorArguments,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
}

/// Arguments that identify one DKIM key.
#[derive(Debug, clap::Args)]
pub struct SelectorArguments {
    /// Domain name
    #[arg(value_parser = Domain::parse)]
    domain: Domain,
    /// Selector of the key, as shown by `list`
    selector: String,
}

/// Algorithms to create keys for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AlgorithmChoice {
    /// RSA with 2,048 bits, which all receivers verify
    Rsa,
    /// Ed25519: short and fast, but not all receivers verify it yet
    Ed25519,
    /// One key of each algorithm; mail is signed with both
    Both,
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Create {
            domain,
            algorithm,
            selector,
        } => {
            let algorithms = match algorithm {
                AlgorithmChoice::Rsa => vec![DkimKeyKind::Rsa],
                AlgorithmChoice::Ed25519 => vec![DkimKeyKind::Ed25519],
                AlgorithmChoice::Both => vec![DkimKeyKind::Rsa, DkimKeyKind::Ed25519],
            };
            let request = AdminRequest::DkimCreate {
                domain,
                algorithms,
                selector,
            };
            let made = keys(context, &request)?;
            context.output.print(&made, || {
                made.iter().map(made_text).collect::<Vec<_>>().join("\n")
            });
            Ok(())
        }
        Command::List { domain } => list(domain, context),
        Command::Show(SelectorArguments { domain, selector }) => {
            let all = keys(context, &AdminRequest::DkimList { domain })?;
            let found = all
                .into_iter()
                .find(|key| key.selector.eq_ignore_ascii_case(&selector));
            let key = found.ok_or_else(|| {
                CliError::Refused(format!("there is no key with the selector {selector}"))
            })?;
            context.output.print(&key, || record_text(&key));
            Ok(())
        }
        Command::Activate { key, unseen } => {
            let SelectorArguments { domain, selector } = key;
            let said =
                format!("Mail from {domain} will be signed with {selector} within a minute.");
            let request = AdminRequest::DkimActivate {
                domain,
                selector,
                unseen,
            };
            change(context, &request, said)
        }
        Command::Retire(SelectorArguments { domain, selector }) => {
            let said = format!("Mail from {domain} is no longer signed with {selector}.");
            change(
                context,
                &AdminRequest::DkimRetire { domain, selector },
                said,
            )
        }
        Command::Remove {
            key: SelectorArguments { domain, selector },
            yes,
        } => {
            if confirm::can_ask(yes) {
                confirm::ask(&format!(
                    "Permanently remove the key {selector} of {domain}? Its signatures fail to \
                     verify once its DNS record is removed."
                ))?;
            }
            let said = format!("Removed the key {selector} of {domain}.");
            change(
                context,
                &AdminRequest::DkimRemove { domain, selector },
                said,
            )
        }
    }
}

fn change(context: &Context, request: &AdminRequest, said: String) -> Result<(), CliError> {
    let reply = context.ask(request)?;
    context.output.print(&reply, || said);
    Ok(())
}

fn keys(context: &Context, request: &AdminRequest) -> Result<Vec<DkimKey>, CliError> {
    match context.ask(request)? {
        AdminReply::DkimKeys { dkim_keys } => Ok(dkim_keys),
        other => Err(unexpected_reply(&other)),
    }
}

fn list(domain: Domain, context: &Context) -> Result<(), CliError> {
    let nothing =
        format!("Mail from {domain} is not signed. Create keys: mailrook dkim create {domain}");
    let keys = keys(context, &AdminRequest::DkimList { domain })?;
    let row = |key: &DkimKey| {
        let kind = match key.algorithm {
            DkimKeyKind::Rsa => "rsa",
            DkimKeyKind::Ed25519 => "ed25519",
        };
        vec![
            key.selector.clone(),
            kind.to_owned(),
            key.state.clone(),
            key.since.clone(),
        ]
    };
    let text = || {
        let rows: Vec<_> = keys.iter().map(row).collect();
        table(&["SELECTOR", "KIND", "STATE", "SINCE"], &rows, &nothing)
    };
    context.output.print(&keys, text);
    Ok(())
}

fn made_text(key: &DkimKey) -> String {
    let then = match key.state.as_str() {
        "active" => "The key is active. Publish this record:".to_owned(),
        _ => format!(
            "Publish this record, wait a day, then run: mailrook dkim activate {} {}",
            key.domain, key.selector
        ),
    };
    format!("Created {}. {then}\n{}", key.selector, record_text(key))
}

fn record_text(key: &DkimKey) -> String {
    let record = mailrook_admin_api::DnsRecord {
        name: key.name.clone(),
        kind: "TXT".to_owned(),
        value: key.record.clone(),
        purpose: String::new(),
    };
    mailrook_admin_api::zone_text(&[record])
}
