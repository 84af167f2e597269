//! `mailrook namespace …`

use clap::{Args, Subcommand};
use mailrook_admin_api::{NamespaceInfo, NamespaceRequest, ScriptOwner};
use mailrook_types::Address;

use crate::{CliError, Context, names::parse_address, output::table, scope::Scope};

/// Subcommands of `mailrook namespace`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Replace the namespaces of the site, a domain or an account
    #[command(after_help = "Examples:\n  mailrook namespace set --separator . --personal INBOX. \
         --other-users Shared.%n.\n  mailrook namespace set --public Public/ --public-owner \
         office@example.org\n\nWithout --domain or --account, the namespaces apply to the whole \
         site.\nIMAP clients download a mailbox again if its name changes.")]
    Set(SetArguments),
    /// Return to the namespaces of the domain or the site, or to the default names
    #[command(after_help = "Example:\n  mailrook namespace remove --account alice@example.org")]
    Remove {
        #[command(flatten)]
        scope: Scope,
    },
    /// List the configured namespaces
    #[command(after_help = "Example:\n  mailrook namespace list")]
    List,
}

/// Arguments of `mailrook namespace set`.
#[derive(Debug, Args)]
pub struct SetArguments {
    #[command(flatten)]
    scope: Scope,
    /// Hierarchy separator
    #[arg(long, default_value = "/", value_parser = ["/", "."])]
    separator: String,
    /// Prefix of personal mailboxes, with its final separator
    #[arg(long, value_name = "PREFIX")]
    personal: Option<String>,
    /// Prefix of other users' mailboxes, ending in %n (the owner's local part) or %u (the address)
    #[arg(long, value_name = "PREFIX")]
    other_users: Option<String>,
    /// Show another user's INBOX as Shared/bob/INBOX instead of Shared/bob
    #[arg(long, requires = "other_users")]
    explicit_inbox: bool,
    /// Prefix of public folders, with its final separator
    #[arg(long, value_name = "PREFIX", requires = "public_owner")]
    public: Option<String>,
    /// Account that holds the public folders
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address, requires = "public")]
    public_owner: Option<Address>,
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let is_list = matches!(command, Command::List);
    let reply = context.send(match command {
        Command::Set(arguments) => NamespaceRequest::set(NamespaceInfo {
            scope: arguments.scope.selected().unwrap_or(ScriptOwner::Site),
            separator: arguments.separator,
            personal: arguments.personal.unwrap_or_default(),
            other_users: arguments.other_users,
            explicit_inbox: arguments.explicit_inbox,
            public: arguments.public,
            public_owner: arguments.public_owner,
        }),
        Command::Remove { scope } => {
            NamespaceRequest::remove(scope.selected().unwrap_or(ScriptOwner::Site))
        }
        Command::List => NamespaceRequest::list(),
    })?;
    context.output.print(&reply, || {
        if is_list {
            let rows: Vec<_> = reply.namespaces.iter().map(row).collect();
            let headings = ["SET FOR", "SEPARATOR", "PERSONAL", "OTHER USERS", "PUBLIC"];
            table(&headings, &rows, "All accounts use the default names.")
        } else if reply.changed {
            "Changed the namespaces. IMAP clients see the new names at their next login.".to_owned()
        } else {
            "Nothing changed.".to_owned()
        }
    });
    Ok(())
}

fn row(setting: &NamespaceInfo) -> Vec<String> {
    let others = setting.other_users.as_deref().unwrap_or_default();
    vec![
        setting.scope.to_string(),
        setting.separator.clone(),
        format!("{:?}", setting.personal),
        match setting.explicit_inbox {
            true => format!("{others:?}, explicit INBOX"),
            false => format!("{others:?}"),
        },
        match (&setting.public, &setting.public_owner) {
            (Some(prefix), Some(owner)) => format!("{prefix:?} in {owner}"),
            _ => "none".to_owned(),
        },
    ]
}
