//! `mailrook admin …`

mod token;

use clap::{Args, Subcommand};
use mailrook_admin_api::{
    AdministratorInfo, AdministratorReply, AdministratorRequest, LifecycleRequest, NewSecondFactor,
    Role, RoleGrant, Secret,
};
use mailrook_types::{Address, Domain};

use crate::{
    CliError, Context,
    confirm::confirm,
    names::{parse_address, parse_domain},
    output::table,
};

/// Subcommands of `mailrook admin`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the administrators and their roles
    #[command(after_help = "Examples:\n  mailrook admin list\n  mailrook admin list --json")]
    List,
    /// Give an account a role, or replace its role
    #[command(
        alias = "add",
        after_help = "Examples:\n  mailrook admin set alice@example.org --role site\n  \
         mailrook admin set bob@example.org --role domain --domain example.org\n\n\
         Administrators sign in to the console with a second factor or with single sign-on."
    )]
    Set {
        /// Existing account
        #[arg(value_parser = parse_address)]
        address: Address,
        #[command(flatten)]
        grant: GrantArguments,
    },
    /// Remove an account's role and revoke its API tokens; the account itself is kept
    #[command(after_help = "Example:\n  mailrook admin remove bob@example.org")]
    Remove {
        /// Account of the administrator
        #[arg(value_parser = parse_address)]
        address: Address,
    },
    /// Turn on an administrator's second factor, and print its key and recovery codes
    #[command(after_help = "Example:\n  mailrook admin second-factor alice@example.org\n\n\
         The account's mail clients then need app passwords.")]
    SecondFactor {
        /// Account of the administrator
        #[arg(value_parser = parse_address)]
        address: Address,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Show or set the domain that receives mail for the site's postmaster and for root
    #[command(after_help = "Examples:\n  mailrook admin postmaster\n  \
         mailrook admin postmaster example.org\n\n\
         To choose the recipient, add an alias for postmaster@ of that domain.")]
    Postmaster {
        /// The site's own domain
        #[arg(value_parser = parse_domain)]
        domain: Option<Domain>,
    },
    /// Pass an entry of login.masters or smtp_client.logins to its address's account
    #[command(after_help = "Example:\n  mailrook admin master migration@example.org")]
    Master {
        /// Address as listed in the setting
        #[arg(value_parser = parse_address)]
        address: Address,
    },
    /// Manage API tokens, for programs and remote administration
    #[command(subcommand)]
    Token(token::Command),
    /// Show your name and role on the server
    #[command(after_help = "Examples:\n  mailrook admin whoami\n  \
         mailrook admin whoami --admin-url https://mail.example.org:8443 --admin-token-file laptop.token\n\n\
         --json also lists the permitted API operations.")]
    Whoami,
}

/// A role and its domains.
#[derive(Debug, Args)]
pub struct GrantArguments {
    /// Role to grant
    #[arg(long, value_enum)]
    role: Role,
    /// Limit the role to this domain; may be repeated (default: the whole site)
    #[arg(long, value_parser = parse_domain, value_delimiter = ',', required_if_eq("role", "domain"))]
    domain: Vec<Domain>,
}

impl GrantArguments {
    fn into_grant(self) -> Result<RoleGrant, CliError> {
        let grant = RoleGrant {
            role: self.role,
            domains: (!self.domain.is_empty()).then_some(self.domain),
        };
        match grant.validate() {
            Ok(()) => Ok(grant),
            Err(error) => Err(CliError::Usage(error.to_string())),
        }
    }
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let (request, text): (_, fn(&AdministratorReply) -> String) = match command {
        Command::List => (AdministratorRequest::list(), list_text),
        Command::Set { address, grant } => {
            let grant = grant.into_grant()?;
            (AdministratorRequest::set(address, grant), set_text)
        }
        Command::Remove { address } => (AdministratorRequest::remove(address), remove_text),
        Command::SecondFactor { address, yes } => {
            if !yes {
                confirm(&format!(
                    "With a second factor, the mail clients of {address} need app passwords. \
                     Turn it on?"
                ))?;
            }
            (AdministratorRequest::second_factor(address), second_factor_text)
        }
        Command::Postmaster { domain } => {
            (AdministratorRequest::postmaster(domain), postmaster_text)
        }
        Command::Master { address } => {
            let note = context.send(LifecycleRequest::master_bind(address))?;
            context.output.print(&serde_json::json!({"done": true}), || note);
            return Ok(());
        }
        Command::Token(command) => return token::run(command, context),
        Command::Whoami => return whoami(context),
    };
    let reply = context.send(request)?;
    context.output.print(&reply, || text(&reply));
    Ok(())
}

fn whoami(context: &Context) -> Result<(), CliError> {
    let session = context.session()?;
    context.output.print(&session, || {
        format!("Name: {}\nRole: {}\nNode: {}", session.name, session.grant, session.node)
    });
    Ok(())
}

fn list_text(reply: &AdministratorReply) -> String {
    let row = |info: &AdministratorInfo| {
        let second_factor = if info.has_second_factor { "on" } else { "off" };
        vec![info.address.to_string(), info.grant.to_string(), second_factor.to_owned()]
    };
    let rows: Vec<_> = reply.administrators.iter().map(row).collect();
    let empty = "There are no administrators. Add one: mailrook admin set ADDRESS --role site";
    table(&["ACCOUNT", "ROLE", "SECOND FACTOR"], &rows, empty) + &sign_in_problems(reply)
}

fn set_text(reply: &AdministratorReply) -> String {
    let text = |info: &AdministratorInfo| match reply.changed {
        true => format!("{} now has the role {}.", info.address, info.grant),
        false => format!("Nothing changed: {} already has the role {}.", info.address, info.grant),
    };
    reply.administrators.iter().map(text).collect::<String>()
        + &token::consequences(reply)
        + &sign_in_problems(reply)
}

fn remove_text(reply: &AdministratorReply) -> String {
    match reply.administrators.first().filter(|_| reply.changed) {
        Some(info) => {
            format!("Removed the role {} from {}.", info.grant, info.address)
                + &token::consequences(reply)
        }
        None => "Nothing changed: the account has no role.".to_owned(),
    }
}

fn postmaster_text(reply: &AdministratorReply) -> String {
    match &reply.postmaster {
        Some(address) => format!("The site's postmaster is {address}."),
        None => "The site has no domain, and so no postmaster.".to_owned(),
    }
}

fn sign_in_problems(reply: &AdministratorReply) -> String {
    let infos = reply.administrators.iter();
    let problems = infos.flat_map(|info| [&info.password_warning, &info.sign_in_problem]);
    problems.flatten().flat_map(|problem| ["\n", problem.as_str()]).collect()
}

fn second_factor_text(reply: &AdministratorReply) -> String {
    let Some(NewSecondFactor { key, uri, recovery_codes }) = &reply.second_factor else {
        return "Nothing changed.".to_owned();
    };
    let codes: Vec<&str> = recovery_codes.iter().map(Secret::reveal).collect();
    format!(
        "The second factor is on. Its key and codes are not shown again.\n\n\
         Key for the authenticator app:\n  {}\n  {}\n\nRecovery codes, each valid once:\n  {}",
        key.reveal(),
        uri.reveal(),
        codes.join("\n  ")
    )
}
