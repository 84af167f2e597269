//! `mailrook account send-as|share|unshare|shares|team …`

use clap::{Subcommand, ValueEnum};
use mailrook_admin_api::{
    AdminReply, AdminRequest, DelegationReply, DelegationRequest, Grant, GrantPermission,
};
use mailrook_types::Address;

use super::{
    CliError, Context, names::parse_address, new_address, output::table, unexpected_reply,
};

/// Subcommands of `mailrook account` that manage grants.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Let accounts and groups send from other addresses
    #[command(subcommand)]
    SendAs(SendAsCommand),
    /// Share all mailboxes of an account, including future ones, with an account or group
    #[command(
        after_help = "Examples:\n  mailrook account share alice@example.org bob@example.org full\n  \
         mailrook account share archive@example.org staff@example.org read\n\nBob's IMAP client \
         shows the mailboxes under `Other Users/alice@example.org`."
    )]
    Share {
        /// Account to share
        #[arg(value_parser = parse_address)]
        owner: Address,
        /// Account to grant access to, or an alias to grant access to all its members
        #[arg(value_parser = parse_address)]
        grantee: Address,
        /// Access to grant
        #[arg(ignore_case = true)]
        access: Access,
    },
    /// Stop sharing an account's mailboxes with an account or group
    #[command(
        after_help = "Example:\n  mailrook account unshare alice@example.org bob@example.org\n\n\
         Shares of single mailboxes remain; see `mailrook mailbox shares`."
    )]
    Unshare {
        /// Shared account
        #[arg(value_parser = parse_address)]
        owner: Address,
        /// Account or alias that loses access
        #[arg(value_parser = parse_address)]
        grantee: Address,
    },
    /// List the shares that cover all mailboxes of an account
    #[command(
        after_help = "Examples:\n  mailrook account shares\n  mailrook account shares bob@example.org --json"
    )]
    Shares {
        /// Show only the shares that this account owns, or that are granted to it or its groups
        #[arg(value_parser = parse_address)]
        address: Option<Address>,
    },
    /// Manage team mailboxes, which their members read and send from
    #[command(subcommand)]
    Team(TeamCommand),
}

/// Subcommands of `mailrook account send-as`.
#[derive(Debug, Subcommand)]
pub enum SendAsCommand {
    /// Let an account, or the members of a group, send from an address
    #[command(
        after_help = "Examples:\n  mailrook account send-as add bob@example.org alice@example.org\n  \
         mailrook account send-as add sales@example.org sales@example.org      every member of the alias"
    )]
    Add {
        /// Account that may send from the address, or an alias to allow all its members
        #[arg(value_parser = parse_address)]
        account: Address,
        /// Account or alias address to send from
        #[arg(value_parser = parse_address)]
        address: Address,
    },
    /// Revoke the permission to send from an address
    #[command(
        after_help = "Example:\n  mailrook account send-as remove bob@example.org alice@example.org"
    )]
    Remove {
        /// Account or alias that has the permission
        #[arg(value_parser = parse_address)]
        account: Address,
        /// Sender address to revoke the permission for
        #[arg(value_parser = parse_address)]
        address: Address,
    },
    /// List the permissions to send from other addresses
    #[command(
        after_help = "Examples:\n  mailrook account send-as list\n  mailrook account send-as list bob@example.org --json"
    )]
    List {
        /// Show only the permissions held by this account or its groups, or granted for its
        /// address
        #[arg(value_parser = parse_address)]
        account: Option<Address>,
    },
}

/// Subcommands of `mailrook account team`.
#[derive(Debug, Subcommand)]
pub enum TeamCommand {
    /// Add members to a team mailbox, creating it if needed
    #[command(
        after_help = "Examples:\n  mailrook account team add info@example.org alice@example.org bob@example.org\n  \
         mailrook account team add orders@example.org sales@example.org\n\nA team mailbox is an \
         account that cannot log in. Its members have full access to its mailboxes, and may send \
         as it.\n`mailrook account shares info@example.org` lists them."
    )]
    Add {
        /// Address of the team mailbox
        #[arg(value_parser = new_address::parse)]
        address: Address,
        /// Accounts, or aliases whose members join the team
        #[arg(value_parser = parse_address, required = true)]
        members: Vec<Address>,
    },
    /// Remove members from a team mailbox; its mail is kept
    #[command(
        after_help = "Example:\n  mailrook account team remove info@example.org bob@example.org\n\n\
         `mailrook account remove` removes the team mailbox itself."
    )]
    Remove {
        /// Address of the team mailbox
        #[arg(value_parser = parse_address)]
        address: Address,
        /// Accounts or aliases that leave the team
        #[arg(value_parser = parse_address, required = true)]
        members: Vec<Address>,
    },
}

/// Access to a whole account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Access {
    /// Read messages, without marking them as read
    #[value(alias = "read-only")]
    Read,
    /// Read, change and remove messages, and manage mailboxes
    #[value(alias = "all")]
    Full,
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let request = request(command);
    let reply = match context.ask(&AdminRequest::Delegation(request.clone()))? {
        AdminReply::Delegation { delegation_reply } => *delegation_reply,
        other => return Err(unexpected_reply(&other)),
    };
    let (heads, none) = match &request {
        DelegationRequest::SendAsList { .. } => (
            ["ADDRESS", "GRANTEE", "TYPE", "PERMISSION"],
            "There are no send-as grants.",
        ),
        DelegationRequest::Shares { .. } => (
            ["ACCOUNT", "GRANTEE", "TYPE", "ACCESS"],
            "There are no shares of whole accounts.",
        ),
        _ => {
            context.output.print(&reply, || describe(&request, &reply));
            if let DelegationRequest::TeamAdd { address, .. } = &request {
                warn_of_passwords(address, context);
            }
            return Ok(());
        }
    };
    context.output.print(&reply.grants, || {
        let rows: Vec<_> = reply.grants.iter().map(row).collect();
        table(&heads, &rows, none)
    });
    Ok(())
}

/// Lists the accounts and groups that may send as `address`; empty if the query is refused.
pub(super) fn senders_as(address: &Address, context: &Context) -> Result<Vec<Address>, CliError> {
    let request = DelegationRequest::SendAsList {
        address: Some(address.clone()),
    };
    let mut grants = match context.ask(&AdminRequest::Delegation(request)) {
        Ok(AdminReply::Delegation { delegation_reply }) => delegation_reply.grants,
        Ok(other) => return Err(unexpected_reply(&other)),
        Err(CliError::Refused(_)) => Vec::new(),
        Err(error) => return Err(error),
    };
    grants.retain(|grant| grant.address.to_lowercase() == address.to_lowercase());
    Ok(grants.into_iter().map(|grant| grant.grantee).collect())
}

/// Warns if a former user's account has become a team mailbox but still has its passwords.
fn warn_of_passwords(team: &Address, context: &Context) {
    let address = team.clone();
    if let Ok(AdminReply::Passwords { passwords }) =
        context.ask(&AdminRequest::PasswordList { address })
        && !passwords.is_empty()
    {
        context.output.warn(&format!(
            "{team} still has a password, which works again after `mailrook account enable`; see \
             `mailrook account password list {team}`"
        ));
    }
}

fn request(command: Command) -> DelegationRequest {
    match command {
        Command::SendAs(SendAsCommand::Add { account, address }) => DelegationRequest::SendAsAdd {
            grantee: account,
            address,
        },
        Command::SendAs(SendAsCommand::Remove { account, address }) => {
            DelegationRequest::SendAsRemove {
                grantee: account,
                address,
            }
        }
        Command::SendAs(SendAsCommand::List { account }) => {
            DelegationRequest::SendAsList { address: account }
        }
        Command::Share {
            owner,
            grantee,
            access,
        } => DelegationRequest::Share {
            owner,
            grantee,
            read_only: access == Access::Read,
        },
        Command::Unshare { owner, grantee } => DelegationRequest::Unshare { owner, grantee },
        Command::Shares { address } => DelegationRequest::Shares { address },
        Command::Team(TeamCommand::Add { address, members }) => {
            DelegationRequest::TeamAdd { address, members }
        }
        Command::Team(TeamCommand::Remove { address, members }) => {
            DelegationRequest::TeamRemove { address, members }
        }
    }
}

fn row(grant: &Grant) -> Vec<String> {
    let permission = match grant.permission {
        GrantPermission::SendAs => "send-as",
        GrantPermission::Read => "read",
        GrantPermission::Full => "full",
    };
    vec![
        grant.address.to_string(),
        grant.grantee.to_string(),
        if grant.is_group { "group" } else { "account" }.to_owned(),
        permission.to_owned(),
    ]
}

/// Describes a change, one grant per line.
fn describe(request: &DelegationRequest, reply: &DelegationReply) -> String {
    let mut lines = Vec::new();
    if let (DelegationRequest::TeamAdd { address, .. }, true) = (request, reply.account_created) {
        lines.push(format!(
            "Created {address}. It receives mail, and cannot log in."
        ));
    }
    if reply.added.is_empty() && reply.removed.is_empty() {
        lines.push("Nothing changed.".to_owned());
    }
    for (label, grants) in [
        ("Granted", &reply.added),
        ("Revoked", &reply.removed),
        ("Still in effect", &reply.grants),
    ] {
        lines.extend(grants.iter().map(|grant| format!("{label}: {grant}.")));
    }
    lines.join("\n")
}
