//! `mailrook share …`: shares of whole accounts and of single mailboxes.

use clap::{Args, Subcommand};
use mailrook_admin_api::{AdminRequest, DelegationRequest, MailboxShare, ShareGrantee};
use mailrook_types::{Address, Rights};

use super::{
    CliError, Context, delegation,
    if_missing::with_changed,
    names::{bare, parse_address},
    output::table,
};

/// Subcommands of `mailrook share`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Share an account or one of its mailboxes, or change the access to it
    #[command(
        after_help = "Examples:\n  mailrook share add alice@example.org bob@example.org full\n  \
         mailrook share add archive@example.org staff@example.org read\n  mailrook share add \
         info@example.org bob@example.org write --mailbox INBOX\n  mailrook share add \
         info@example.org anyone read --mailbox Archive\n\nBob's IMAP client shows the mailboxes \
         under `Other Users/alice@example.org`."
    )]
    Add {
        #[command(flatten)]
        share: ShareArguments,
        /// `read` or `full`; with --mailbox also `write`, or RFC 4314 letters such as `lrs`
        access: String,
    },
    /// Stop sharing an account or one of its mailboxes
    #[command(
        after_help = "Examples:\n  mailrook share remove alice@example.org bob@example.org\n  mailrook share \
         remove info@example.org bob@example.org --mailbox INBOX\n\nWithout --mailbox, the shares \
         of single mailboxes remain."
    )]
    Remove(ShareArguments),
    /// List the shares of whole accounts, or of an account's single mailboxes
    #[command(
        after_help = "Examples:\n  mailrook share list\n  mailrook share list --account bob@example.org \
         --json\n  mailrook share list --account info@example.org --mailboxes"
    )]
    List {
        /// Show only the shares that this account owns, or that are granted to it or its groups
        #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
        account: Option<Address>,
        /// List the single mailboxes that the account shares instead; not those shared with it
        #[arg(long, requires = "account")]
        mailboxes: bool,
        /// List the shares of this mailbox of the account instead
        #[arg(long, value_name = "NAME", requires = "account")]
        mailbox: Option<String>,
    },
}

/// Arguments that identify a share.
#[derive(Debug, Args)]
pub struct ShareArguments {
    /// Account that owns the mail
    #[arg(value_parser = parse_address)]
    owner: Address,
    /// Account, or an alias for all its members; with --mailbox also `anyone`, for all users of the
    /// owner's domain
    #[arg(value_parser = parse_grantee)]
    grantee: ShareGrantee,
    /// Apply to this mailbox, instead of all present and future mailboxes
    #[arg(long, value_name = "NAME")]
    mailbox: Option<String>,
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    match command {
        Command::Add { share, access } => set(share, Some(&access), context),
        Command::Remove(share) => set(share, None, context),
        Command::List { account: Some(owner), mailboxes, mailbox }
            if mailboxes || mailbox.is_some() =>
        {
            list_mailbox_shares(owner, mailbox, context)
        }
        Command::List { account, .. } => {
            let heads = ["ACCOUNT", "GRANTEE", "TYPE", "ACCESS"];
            let none = "There are no shares of whole accounts.";
            let call = DelegationRequest::shares(account.clone());
            delegation::list(call, heads, none, context)?;
            if let Some(owner) = account
                && !context.output.is_json()
                && !mailbox_shares(&owner, context).is_empty()
            {
                context.output.print(&owner, || {
                    format!(
                        "{owner} shares single mailboxes: see `mailrook share list --account {owner} \
                         --mailboxes`."
                    )
                });
            }
            Ok(())
        }
    }
}

/// Grants `access`, or revokes all access if it is `None`.
fn set(share: ShareArguments, access: Option<&str>, context: &Context) -> Result<(), CliError> {
    let ShareArguments { owner, grantee, mailbox } = share;
    if let Some(mailbox) = mailbox {
        let rights = access.map_or(Ok(Rights::NONE), parse_rights)?;
        let done = match rights.is_empty() {
            true => format!("{grantee} has no rights to {mailbox} of {owner}."),
            false => format!("{grantee} has the rights {rights} to {mailbox} of {owner}."),
        };
        let before = mailbox_shares(&owner, context);
        let call = AdminRequest::mailbox_share(owner.clone(), mailbox, grantee, rights.to_string());
        let (note, reply) = context.send_with_reply(call)?;
        let changed = mailbox_shares(&owner, context) != before;
        let result = with_changed(&reply.to_json_value().unwrap_or_default(), changed);
        context.output.print(&result, || note.unwrap_or(done));
        return Ok(());
    }
    let ShareGrantee::User(grantee) = grantee else {
        let text =
            "`anyone` needs --mailbox; to share a whole account with a group, name its alias";
        return Err(CliError::Usage(text.to_owned()));
    };
    let Some(access) = access else {
        return unshare_account(&owner, &grantee, context);
    };
    let call = DelegationRequest::share(owner, grantee, is_read_only(access)?);
    delegation::change(call, context)
}

/// Revokes the share of a whole account. A refusal names a mailbox that the grantee still has.
fn unshare_account(owner: &Address, grantee: &Address, context: &Context) -> Result<(), CliError> {
    let call = DelegationRequest::unshare(owner.clone(), grantee.clone());
    let mut refusal = match delegation::change(call, context) {
        Err(CliError::Refused(refusal)) => refusal,
        other => return other,
    };
    let is_granted = |share: &MailboxShare| matches!(&share.with, ShareGrantee::User(user) if user.to_lowercase() == grantee.to_lowercase());
    if let Some(share) = mailbox_shares(owner, context).into_iter().find(is_granted) {
        refusal +=
            &format!("; to stop sharing a single mailbox, add --mailbox {:?}", share.mailbox);
    }
    Err(CliError::Refused(refusal))
}

/// Fetches the shares of an account's single mailboxes; empty if the query fails.
fn mailbox_shares(owner: &Address, context: &Context) -> Vec<MailboxShare> {
    let call = AdminRequest::mailbox_shares(owner.clone(), None);
    let mut shares = context.send(call).unwrap_or_default();
    shares.retain(|share| !share.is_whole_account());
    shares
}

fn list_mailbox_shares(
    owner: Address,
    mailbox: Option<String>,
    context: &Context,
) -> Result<(), CliError> {
    let none = match &mailbox {
        Some(mailbox) => format!("{owner} does not share {mailbox}."),
        None => format!("{owner} shares no mailboxes."),
    };
    let shares = context.send(AdminRequest::mailbox_shares(owner, mailbox))?;
    let row = |share: &MailboxShare| {
        vec![share.mailbox.clone(), share.with.to_string(), share.rights.clone()]
    };
    context.output.print(&shares, || {
        let rows: Vec<_> = shares.iter().map(row).collect();
        table(&["MAILBOX", "WITH", "RIGHTS"], &rows, &none)
    });
    Ok(())
}

fn parse_grantee(text: &str) -> Result<ShareGrantee, String> {
    ShareGrantee::parse(bare(text))
}

/// Parses the access to a whole account.
fn is_read_only(access: &str) -> Result<bool, CliError> {
    match access.to_ascii_lowercase().as_str() {
        "read" | "read-only" => Ok(true),
        "full" | "all" => Ok(false),
        _ => Err(CliError::Usage(format!(
            "invalid access {access:?}: use read or full; other rights need --mailbox"
        ))),
    }
}

/// Parses RFC 4314 rights or a shorthand: `read` (read and set `\Seen`), `write` (manage messages
/// like the owner) or `full`.
fn parse_rights(access: &str) -> Result<Rights, CliError> {
    let rights = match access {
        "read" | "read-only" => Rights::parse("lrs"),
        "write" => Rights::parse("lrswite"),
        "full" | "all" => Ok(Rights::ALL),
        letters => Rights::parse(letters),
    };
    match rights {
        Ok(rights) if rights.is_empty() => Err(CliError::Usage(
            "specify at least one right; use `mailrook share remove` to revoke all rights"
                .to_owned(),
        )),
        Ok(rights) => Ok(rights),
        Err(error) => Err(CliError::Usage(format!("invalid access {access:?}: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_and_full_apply_to_accounts_and_mailboxes() {
        assert!(is_read_only("read").unwrap());
        assert!(!is_read_only("FULL").unwrap());
        assert_eq!(parse_rights("read").unwrap(), parse_rights("lrs").unwrap());
        assert_eq!(parse_rights("full").unwrap(), Rights::ALL);
    }

    #[test]
    fn invalid_access_is_a_usage_error() {
        assert!(matches!(is_read_only("write"), Err(CliError::Usage(_))));
        assert!(matches!(parse_rights("z"), Err(CliError::Usage(_))));
        assert!(matches!(parse_rights(""), Err(CliError::Usage(_))));
    }
}
