//! `mailrook account send-as|team …`, and the output of all commands that manage grants.

use clap::Subcommand;
use mailrook_admin_api::{
    AdminCall, AdminRequest, DelegationReply, DelegationRequest, Grant, GrantPermission,
};
use mailrook_types::Address;

use super::{
    CliError, Context,
    if_missing::{IfMissing, with_changed},
    names::parse_address,
    new_address,
    output::table,
};

/// Subcommands of `mailrook account` that manage grants.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Let accounts and groups send from other addresses
    #[command(subcommand)]
    SendAs(SendAsCommand),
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
        #[command(flatten)]
        _if_missing: IfMissing,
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
         as it.\n`mailrook share list --account info@example.org` lists them."
    )]
    Add {
        /// Address of the team mailbox
        #[arg(value_parser = new_address::parse)]
        address: Address,
        /// Accounts, or aliases whose members join the team
        #[arg(value_parser = parse_address, required = true)]
        members: Vec<Address>,
        #[command(flatten)]
        _if_missing: IfMissing,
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

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::SendAs(SendAsCommand::Add { account, address, .. }) => {
            change(DelegationRequest::send_as_add(account, address), context)
        }
        Command::SendAs(SendAsCommand::Remove { account, address }) => {
            change(DelegationRequest::send_as_remove(account, address), context)
        }
        Command::SendAs(SendAsCommand::List { account }) => {
            let heads = ["ADDRESS", "GRANTEE", "TYPE", "PERMISSION"];
            let call = DelegationRequest::send_as_list(account);
            list(call, heads, "There are no send-as grants.", context)
        }
        Command::Team(TeamCommand::Add { address, members, .. }) => {
            let reply = context.send(DelegationRequest::team_add(address.clone(), members))?;
            context.output.print(&change_json(&reply), || match reply.account_created {
                true => format!(
                    "Created {address}. It receives mail, and cannot log in.\n{}",
                    describe(&reply)
                ),
                false => describe(&reply),
            });
            warn_of_passwords(&address, context);
            Ok(())
        }
        Command::Team(TeamCommand::Remove { address, members }) => {
            change(DelegationRequest::team_remove(address, members), context)
        }
    }
}

fn change_json(reply: &DelegationReply) -> serde_json::Value {
    let changed = reply.account_created || !reply.added.is_empty() || !reply.removed.is_empty();
    with_changed(reply, changed)
}

/// Sends a call that changes grants, and prints the changes.
pub(super) fn change(call: AdminCall<DelegationReply>, context: &Context) -> Result<(), CliError> {
    let reply = context.send(call)?;
    context.output.print(&change_json(&reply), || describe(&reply));
    Ok(())
}

/// Sends a call that lists grants, and prints them as a table, or `none`.
pub(super) fn list(
    call: AdminCall<DelegationReply>,
    heads: [&str; 4],
    none: &str,
    context: &Context,
) -> Result<(), CliError> {
    let grants = context.send(call)?.grants;
    context.output.print(&grants, || {
        let rows: Vec<_> = grants.iter().map(row).collect();
        table(&heads, &rows, none)
    });
    Ok(())
}

/// Lists the accounts and groups that may send as `address`; empty if the query is refused.
pub(super) fn senders_as(address: &Address, context: &Context) -> Result<Vec<Address>, CliError> {
    let call = DelegationRequest::send_as_list(Some(address.clone()));
    let mut grants = match context.send(call) {
        Ok(reply) => reply.grants,
        Err(CliError::Refused(_)) => Vec::new(),
        Err(error) => return Err(error),
    };
    grants.retain(|grant| grant.address.to_lowercase() == address.to_lowercase());
    Ok(grants.into_iter().map(|grant| grant.grantee).collect())
}

/// Warns if a former user's account has become a team mailbox but still has its passwords.
fn warn_of_passwords(team: &Address, context: &Context) {
    if let Ok(passwords) = context.send(AdminRequest::password_list(team.clone()))
        && !passwords.is_empty()
    {
        context.output.warn(&format!(
            "{team} still has a password, which works again after `mailrook account enable`; see \
             `mailrook account password list {team}`"
        ));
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
fn describe(reply: &DelegationReply) -> String {
    let mut lines = Vec::new();
    if reply.added.is_empty() && reply.removed.is_empty() {
        lines.push("Nothing changed.".to_owned());
    }
    for (label, grants) in
        [("Granted", &reply.added), ("Revoked", &reply.removed), ("Still in effect", &reply.grants)]
    {
        lines.extend(grants.iter().map(|grant| format!("{label}: {grant}.")));
    }
    lines.join("\n")
}
