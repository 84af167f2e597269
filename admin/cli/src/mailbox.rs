//! `mailrook mailbox …`

use clap::Subcommand;
use mailrook_admin_api::{AdminReply, AdminRequest, MailboxInfo, MailboxShare, ShareGrantee};
use mailrook_types::{Address, Rights, SpecialUse, UnknownRight};

use super::{
    CliError, Context, moves,
    output::{human_bytes, table},
    unexpected_reply,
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
    /// Share a mailbox with a user or group, or change their rights
    #[command(
        after_help = "Examples:\n  mailrook mailbox share info@example.org INBOX bob@example.org write\n  \
         mailrook mailbox share info@example.org Archive anyone read\n\nBob sees the mailbox as \
         `Other Users/info@example.org/INBOX`."
    )]
    Share {
        /// Owner of the mailbox
        #[arg(value_parser = Address::parse)]
        owner: Address,
        /// Name of the mailbox
        mailbox: String,
        /// Account to share with, an alias to share with all its members, or `anyone` for all users
        /// of the owner's domain
        #[arg(value_parser = ShareGrantee::parse)]
        user: ShareGrantee,
        /// Rights to grant: `read`, `write`, `all`, or RFC 4314 letters such as `lrs`
        #[arg(value_parser = parse_rights)]
        rights: Rights,
    },
    /// Revoke a user's rights to a mailbox
    #[command(
        after_help = "Example:\n  mailrook mailbox unshare info@example.org INBOX bob@example.org"
    )]
    Unshare {
        /// Owner of the mailbox
        #[arg(value_parser = Address::parse)]
        owner: Address,
        /// Name of the mailbox
        mailbox: String,
        /// Account or alias whose rights to revoke, or `anyone`
        #[arg(value_parser = ShareGrantee::parse)]
        user: ShareGrantee,
    },
    /// List an account's shared mailboxes and their users
    #[command(after_help = "Example:\n  mailrook mailbox shares info@example.org")]
    Shares {
        /// Owner of the mailboxes
        #[arg(value_parser = Address::parse)]
        owner: Address,
        /// Show only this mailbox
        mailbox: Option<String>,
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
    /// Move accounts to another shard while they stay online
    #[command(
        args_conflicts_with_subcommands = true,
        subcommand_negates_reqs = true,
        after_help = "Examples:\n  mailrook mailbox move alice@example.org --to shard:3\n  mailrook mailbox move --domain example.org --to node2 --dry-run\n  mailrook mailbox move --file users.txt --to shard:3 --rate 20MB\n  mailrook mailbox move list\n  mailrook mailbox move cancel 17"
    )]
    Move(moves::AccountMoveArguments),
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

/// Parses RFC 4314 rights or a shorthand: `read` (read and set `\Seen`), `write` (manage messages
/// like the owner) or `all`.
fn parse_rights(text: &str) -> Result<Rights, UnknownRight> {
    match text {
        "read" => Rights::parse("lrs"),
        "write" => Rights::parse("lrswite"),
        "all" => Ok(Rights::ALL),
        letters => Rights::parse(letters),
    }
}

fn set_share(
    context: &Context,
    (owner, mailbox, with): (Address, String, ShareGrantee),
    rights: Rights,
    done: String,
) -> Result<(), CliError> {
    let share = AdminRequest::MailboxShare {
        owner,
        mailbox,
        with,
        rights: rights.to_string(),
    };
    match context.ask(&share)? {
        reply @ AdminReply::Done { .. } => {
            context.output.print(&reply, || done);
            Ok(())
        }
        ref reply @ AdminReply::Noted { ref note, .. } => {
            context.output.print(reply, || note.clone());
            Ok(())
        }
        other => Err(unexpected_reply(&other)),
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::List { address } => {
            let AdminReply::Mailboxes { user, mailboxes } =
                context.ask(&AdminRequest::MailboxList { address })?
            else {
                return Err(CliError::Refused(
                    "unexpected response from the server".to_owned(),
                ));
            };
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
                let heads = [
                    "MAILBOX",
                    "MESSAGES",
                    "UNSEEN",
                    "SIZE",
                    "USE",
                    "SUBSCRIBED",
                    "ID",
                ];
                table(&heads, &rows, &format!("{user} has no mailboxes yet."))
            };
            context.output.print(&mailboxes, text);
        }
        Command::Where { address } => match context.ask(&AdminRequest::MailboxWhere { address })? {
            AdminReply::Where(found) => context.output.print(&found, || {
                format!(
                    "{} is on shard {}, led by {}, with replicas on {}.",
                    found.user,
                    found.shard,
                    found.leader.as_deref().unwrap_or("no node at present"),
                    found.replicas.join(", ")
                )
            }),
            other => return Err(unexpected_reply(&other)),
        },
        Command::Share {
            owner,
            mailbox,
            user,
            rights,
        } => {
            if rights.is_empty() {
                let text = "specify at least one right; use `mailrook mailbox unshare` to revoke all rights";
                return Err(CliError::Usage(text.to_owned()));
            }
            let done = format!("{user} has the rights {rights} to {mailbox} of {owner}.");
            return set_share(context, (owner, mailbox, user), rights, done);
        }
        Command::Unshare {
            owner,
            mailbox,
            user,
        } => {
            let done = format!("{user} has no rights to {mailbox} of {owner}.");
            return set_share(context, (owner, mailbox, user), Rights::NONE, done);
        }
        Command::Shares { owner, mailbox } => {
            let none = match &mailbox {
                Some(mailbox) => format!("{owner} does not share {mailbox}."),
                None => format!("{owner} shares no mailboxes."),
            };
            match context.ask(&AdminRequest::MailboxShares { owner, mailbox })? {
                AdminReply::Shares { shares } => {
                    let row = |share: &MailboxShare| {
                        vec![
                            share.mailbox.clone(),
                            share.with.to_string(),
                            share.rights.clone(),
                        ]
                    };
                    let text = || {
                        let rows: Vec<_> = shares.iter().map(row).collect();
                        table(&["MAILBOX", "WITH", "RIGHTS"], &rows, &none)
                    };
                    context.output.print(&shares, text);
                }
                other => return Err(unexpected_reply(&other)),
            }
        }
        Command::SpecialUse {
            address,
            mailbox,
            special_use,
        } => {
            let attribute = special_use.0.map(SpecialUse::attribute);
            let done = match attribute {
                Some(attribute) => format!("{mailbox} of {address} is now {attribute}."),
                None => format!("{mailbox} of {address} has no special use."),
            };
            let list = AdminRequest::MailboxList {
                address: address.clone(),
            };
            let mut lines = vec![done];
            match context.ask(&list)? {
                AdminReply::Mailboxes { mailboxes, .. } => {
                    lines.extend(lost_special_uses(&mailboxes, &mailbox, attribute));
                }
                other => return Err(unexpected_reply(&other)),
            }
            let request = AdminRequest::MailboxSpecialUse {
                address,
                mailbox,
                special_use: attribute.map(str::to_owned),
            };
            match context.ask(&request)? {
                reply @ AdminReply::Done { .. } => {
                    context.output.print(&reply, || lines.join("\n"))
                }
                other => return Err(unexpected_reply(&other)),
            }
        }
        Command::Move(arguments) => return moves::run(arguments, context),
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
