//! `mailrook domain dkim …`

use clap::{Subcommand, ValueEnum};
use mailrook_admin_api::{
    AdminRequest, DkimKey, DkimKeyKind, DkimRotationReply, DkimRotationRequest, DkimRotationStep,
};
use mailrook_config::TimeSpan;
use mailrook_types::Domain;

use super::{
    CliError, Context, confirm, dkim_import, if_missing::IfMissing, names::parse_domain,
    output::table,
};

/// Subcommands of `mailrook domain dkim`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create a DKIM key
    #[command(
        after_help = "Examples:\n  mailrook domain dkim create example.org\n  mailrook domain dkim create example.org \
         --algorithm ed25519 --selector spring\n\nThe first key of an algorithm is active at \
         once. Later keys start as `next`: publish the DNS record, wait a day, then \
         run\n`mailrook domain dkim activate`. The private key never leaves the cluster, and no command \
         shows it."
    )]
    Create {
        /// Signing domain
        #[arg(value_parser = parse_domain)]
        domain: Domain,
        /// Signing algorithm
        #[arg(long, value_enum, default_value = "both")]
        algorithm: AlgorithmChoice,
        /// DKIM selector; by default the algorithm and the date
        #[arg(long)]
        selector: Option<String>,
        #[command(flatten)]
        if_missing: IfMissing,
    },
    /// Sign with a key of OpenDKIM, rspamd or another signer, so that its DNS record stays valid
    #[command(
        after_help = "Example:\n  mailrook domain dkim import example.org /etc/dkimkeys/mail.private --selector \
         mail\n\nThe key must match its DNS record. It replaces the active key of its algorithm, and any whose \
         record is missing."
    )]
    Import(dkim_import::Arguments),
    /// List a domain's DKIM keys
    #[command(after_help = "Example:\n  mailrook domain dkim list example.org")]
    List {
        /// Domain name
        #[arg(value_parser = parse_domain)]
        domain: Domain,
    },
    /// Show a key's DNS record
    #[command(after_help = "Example:\n  mailrook domain dkim show example.org rsa-20260131")]
    Show(SelectorArguments),
    /// Start signing with a key, replacing the active key of the same algorithm
    #[command(
        after_help = "Example:\n  mailrook domain dkim activate example.org rsa-20260131\n\nPublish the key's DNS \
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
        after_help = "Example:\n  mailrook domain dkim retire example.org rsa-20260131\n\nKeep the DNS record for \
         another week: mail signed with the key may still be in transit."
    )]
    Retire(SelectorArguments),
    /// Delete a key that is no longer active
    #[command(
        after_help = "Example:\n  mailrook domain dkim remove example.org rsa-20260131\n\nAsks for confirmation on a \
         terminal: there is no other copy of the private key."
    )]
    Remove {
        #[command(flatten)]
        key: SelectorArguments,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Replace a domain's keys automatically, activating each new key once it is visible in DNS
    #[command(
        after_help = "Examples:\n  mailrook domain dkim rotate example.org --every 180d\n  mailrook domain dkim rotate \
         example.org --now\n  mailrook domain dkim rotate example.org --off\n\nA new key starts signing a day \
         after its record is visible in DNS; until then the old key signs.\n`mailrook domain dkim list` shows \
         the next step of each key."
    )]
    Rotate(RotateArguments),
}

/// Arguments of `mailrook domain dkim rotate`.
#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("change").required(true).multiple(true)))]
pub struct RotateArguments {
    /// Signing domain
    #[arg(value_parser = parse_domain)]
    domain: Domain,
    /// Rotate each key after it has been active for this long
    #[arg(long, group = "change", value_name = "TIME", value_parser = crate::point_in_time::parse_span)]
    every: Option<TimeSpan>,
    /// Start rotating the active keys now
    #[arg(long, group = "change")]
    now: bool,
    /// Turn off scheduled rotation, and cancel any rotation in progress
    #[arg(long, group = "change", conflicts_with_all = ["every", "now"])]
    off: bool,
}

/// Arguments that identify one DKIM key.
#[derive(Debug, clap::Args)]
pub struct SelectorArguments {
    /// Domain name
    #[arg(value_parser = parse_domain)]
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
        Command::Create { domain, algorithm, selector, if_missing } => {
            let algorithms = match algorithm {
                AlgorithmChoice::Rsa => vec![DkimKeyKind::Rsa],
                AlgorithmChoice::Ed25519 => vec![DkimKeyKind::Ed25519],
                AlgorithmChoice::Both => vec![DkimKeyKind::Rsa, DkimKeyKind::Ed25519],
            };
            if if_missing.is_given {
                return create_missing(domain, algorithms, selector, context);
            }
            let made = context.send(AdminRequest::dkim_create(domain, algorithms, selector))?;
            context
                .output
                .print(&made, || made.iter().map(made_text).collect::<Vec<_>>().join("\n"));
            Ok(())
        }
        Command::Import(arguments) => dkim_import::run(arguments, context),
        Command::List { domain } => list(domain, context),
        Command::Rotate(arguments) => rotate(arguments, context),
        Command::Show(SelectorArguments { domain, selector }) => {
            let all = context.send(AdminRequest::dkim_list(domain))?;
            let found = all.into_iter().find(|key| key.selector.eq_ignore_ascii_case(&selector));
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
            let request = AdminRequest::DkimActivate { domain, selector, unseen };
            change(context, &request, said)
        }
        Command::Retire(SelectorArguments { domain, selector }) => {
            let said = format!("Mail from {domain} is no longer signed with {selector}.");
            change(context, &AdminRequest::DkimRetire { domain, selector }, said)
        }
        Command::Remove { key: SelectorArguments { domain, selector }, yes } => {
            if confirm::can_ask(yes) {
                confirm::ask(&format!(
                    "Permanently remove the key {selector} of {domain}? Its signatures fail to \
                     verify once its DNS record is removed."
                ))?;
            }
            let said = format!("Removed the key {selector} of {domain}.");
            change(context, &AdminRequest::DkimRemove { domain, selector }, said)
        }
    }
}

fn rotate(arguments: RotateArguments, context: &Context) -> Result<(), CliError> {
    let RotateArguments { domain, every, now, off } = arguments;
    let request = match off {
        true => DkimRotationRequest::off(domain.clone()),
        false => {
            DkimRotationRequest::start(domain.clone(), every.map(|every| every.0.as_secs()), now)
        }
    };
    let dkim_rotation = context.send(request)?;
    context.output.print(&dkim_rotation, || rotation_text(&domain, &dkim_rotation));
    Ok(())
}

fn rotation_text(domain: &Domain, reply: &DkimRotationReply) -> String {
    let mut text = if reply.changed { "" } else { "Nothing changed. " }.to_owned();
    let is_rotating = |key: &DkimKey| key.rotation == Some(DkimRotationStep::AwaitSuccessor);
    text += &match reply.every_seconds {
        Some(seconds) => {
            format!("The DKIM keys of {domain} rotate every {} days.", seconds / 86_400)
        }
        None if reply.keys.iter().any(is_rotating) => {
            format!("The DKIM keys of {domain} rotate once.")
        }
        None => format!("The DKIM keys of {domain} do not rotate automatically."),
    };
    text += &format!("\n\n{}", key_table(&reply.keys, ""));
    for key in &reply.keys {
        if let Some(DkimRotationStep::Publish { .. }) = key.rotation {
            let selector = &key.selector;
            let record = record_text(key);
            text +=
                &format!("\nPublish this record; {selector} starts signing a day later:\n{record}");
        }
    }
    text
}

fn step_text(step: &DkimRotationStep) -> String {
    match step {
        DkimRotationStep::Rotate { at, every_seconds } => {
            format!("gets a successor at {at} (every {} days)", every_seconds / 86_400)
        }
        DkimRotationStep::AwaitSuccessor => "signs until its successor is active".to_owned(),
        DkimRotationStep::Publish { overdue: false } => "publish its record".to_owned(),
        DkimRotationStep::Publish { overdue: true } => "publish its record (overdue)".to_owned(),
        DkimRotationStep::Activate { at } => format!("published; signs from {at}"),
        DkimRotationStep::KeepRecord { until } => format!("keep its record until {until}"),
        DkimRotationStep::DeleteRecord => "delete its record".to_owned(),
    }
}

fn change(context: &Context, request: &AdminRequest, said: String) -> Result<(), CliError> {
    let reply = context.ask(request)?;
    context.output.print(&reply, || said);
    Ok(())
}

fn list(domain: Domain, context: &Context) -> Result<(), CliError> {
    let nothing = format!(
        "Mail from {domain} is not signed. Create keys: mailrook domain dkim create {domain}"
    );
    let keys = context.send(AdminRequest::dkim_list(domain))?;
    context.output.print(&keys, || key_table(&keys, &nothing));
    Ok(())
}

pub(super) fn key_table(keys: &[DkimKey], nothing: &str) -> String {
    let row = |key: &DkimKey| {
        let kind = match key.algorithm {
            DkimKeyKind::Rsa => "rsa",
            DkimKeyKind::Ed25519 => "ed25519",
        };
        let mut cells =
            vec![key.selector.clone(), kind.to_owned(), key.state.clone(), key.since.clone()];
        cells.extend(key.rotation.as_ref().map(step_text));
        cells
    };
    let mut heads = vec!["SELECTOR", "KIND", "STATE", "SINCE"];
    if keys.iter().any(|key| key.rotation.is_some()) {
        heads.push("ROTATION");
    }
    table(&heads, &keys.iter().map(row).collect::<Vec<_>>(), nothing)
}

/// Creates keys for the algorithms that have none in use; with a selector, unless that is taken.
fn create_missing(
    domain: Domain,
    mut algorithms: Vec<DkimKeyKind>,
    selector: Option<String>,
    context: &Context,
) -> Result<(), CliError> {
    for key in context.send(AdminRequest::dkim_list(domain.clone()))? {
        // The keys of a pair have their algorithm as a suffix.
        let stem = key.selector.trim_end_matches("-rsa").trim_end_matches("-ed25519");
        let is_wanted = selector.as_ref().map_or(key.state != "retired", |name| {
            name.eq_ignore_ascii_case(stem) || name.eq_ignore_ascii_case(&key.selector)
        });
        algorithms.retain(|kind| !is_wanted || *kind != key.algorithm);
    }
    let made = match algorithms.is_empty() {
        true => Vec::new(),
        false => context.send(AdminRequest::dkim_create(domain, algorithms, selector))?,
    };
    let result = serde_json::json!({"changed": !made.is_empty(), "dkim_keys": made});
    context.output.print(&result, || match made.is_empty() {
        true => "Nothing changed: the keys already exist.".to_owned(),
        false => made.iter().map(made_text).collect::<Vec<_>>().join("\n"),
    });
    Ok(())
}

fn made_text(key: &DkimKey) -> String {
    let then = match key.state.as_str() {
        "active" => "The key is active. Publish this record:".to_owned(),
        _ => format!(
            "Publish this record, wait a day, then run: mailrook domain dkim activate {} {}",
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
