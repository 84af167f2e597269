//! `mailrook mailbox …`

use clap::Subcommand;
use mailrook_admin_api::{AdminRequest, MailboxInfo};
use mailrook_types::{Address, SpecialUse};

use super::{
    CliError, Context,
    output::{human_bytes, table},
};

/// Subcommands of `mailrook mailbox`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List an account's mailboxes
    #[command(after_help = "Example:\n  mailrook mailbox list alice@example.org")]
    List {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Show the shard and nodes that hold an account
    #[command(after_help = "Example:\n  mailrook mailbox where alice@example.org --json")]
    Where {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
    },
    /// Make a mailbox the account's Sent, Drafts, Trash, Junk or Archive folder
    #[command(
        after_help = "Examples:\n  mailrook mailbox special-use alice@example.org Papierkorb trash\n  mailrook \
         mailbox special-use alice@example.org Archive none\n\nThe mailbox that had the \
         attribute before loses it, but keeps its messages."
    )]
    SpecialUse {
        /// Address of the account
        #[arg(value_parser = Address::parse)]
        address: Address,
        /// Name of the mailbox
        mailbox: String,
        /// Special use: `sent`, `drafts`, `trash`, `junk`, `archive`, or `none`
        #[arg(value_name = "USE", value_parser = parse_special_use)]
        special_use: SpecialUseArgument,
    },
}

/// Special-use attribute given on the command line; `None` for `none`.
#[derive(Clone, Copy, Debug)]
pub struct SpecialUseArgument(Option<SpecialUse>);

fn parse_special_use(text: &str) -> Result<SpecialUseArgument, &'static str> {
    let attribute = format!("\\{}", text.trim_start_matches('\\'));
    match SpecialUse::parse(&attribute) {
        None if !text.eq_ignore_ascii_case("none") => {
            Err("expected sent, drafts, trash, junk, archive or none")
        }
        special_use => Ok(SpecialUseArgument(special_use)),
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::List { address } => {
            let (user, mailboxes) = context.send(AdminRequest::mailbox_list(address))?;
            let row = |mailbox: &MailboxInfo| {
                vec![
                    mailbox.name.clone(),
                    mailbox.messages.to_string(),
                    mailbox.unseen.to_string(),
                    human_bytes(mailbox.bytes),
                    mailbox.special_use.clone().unwrap_or("-".to_owned()),
                    if mailbox.subscribed { "yes" } else { "no" }.to_owned(),
                    mailbox.id.clone(),
                ]
            };
            let text = || {
                let rows: Vec<_> = mailboxes.iter().map(row).collect();
                let heads = ["MAILBOX", "MESSAGES", "UNSEEN", "SIZE", "USE", "SUBSCRIBED", "ID"];
                table(&heads, &rows, &format!("{user} has no mailboxes yet."))
            };
            context.output.print(&mailboxes, text);
        }
        Command::Where { address } => {
            let found = context.send(AdminRequest::mailbox_where(address))?;
            context.output.print(&found, || {
                format!(
                    "{} is on shard {}, led by {}, with replicas on {}.",
                    found.user,
                    found.shard,
                    found.leader.as_deref().unwrap_or("no node at present"),
                    found.replicas.join(", ")
                )
            });
        }
        Command::SpecialUse { address, mailbox, special_use } => {
            let attribute = special_use.0.map(SpecialUse::attribute);
            let done = match attribute {
                Some(attribute) => format!("{mailbox} of {address} is now {attribute}."),
                None => format!("{mailbox} of {address} has no special use."),
            };
            let (_, mailboxes) = context.send(AdminRequest::mailbox_list(address.clone()))?;
            let mut lines = vec![done];
            lines.extend(lost_special_uses(&mailboxes, &mailbox, attribute));
            let call =
                AdminRequest::mailbox_special_use(address, mailbox, attribute.map(str::to_owned));
            let ((), reply) = context.send_with_reply(call)?;
            context.output.print(&reply, || lines.join("\n"));
        }
    }
    Ok(())
}

/// Describes the special-use attributes that mailboxes lose when `target` gets `attribute`.
fn lost_special_uses(before: &[MailboxInfo], target: &str, attribute: Option<&str>) -> Vec<String> {
    let describe = |mailbox: &MailboxInfo| {
        let (name, old) = (&mailbox.name, mailbox.special_use.as_deref()?);
        match (name == target, Some(old) == attribute) {
            (false, true) => Some(format!("{name} is no longer {old}.")),
            (true, false) => Some(format!("The account now has no {old} mailbox.")),
            _ => None,
        }
    };
    before.iter().filter_map(describe).collect()
}
