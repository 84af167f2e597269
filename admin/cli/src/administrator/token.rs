//! `mailrook admin token …`

use std::io::{self, IsTerminal};

use clap::Subcommand;
use mailrook_admin_api::{AdminTokenInfo, AdministratorReply, AdministratorRequest};
use mailrook_config::TimeSpan;
use serde_json::json;

use super::GrantArguments;
use crate::{
    CliError, Context, if_missing::IfMissing, output::table, password::quoted_names,
    point_in_time::parse_span,
};

/// Subcommands of `mailrook admin token`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create an API token, and print it once
    #[command(
        after_help = "Examples:\n  mailrook admin token add laptop --role site --expires 90d\n  \
         (umask 077; mailrook admin token add monitor --role read-only > monitor.token)\n\n\
         A file or pipe gets only the token."
    )]
    Add {
        /// Token name for listings and the audit log: letters, digits and ._-
        name: String,
        #[command(flatten)]
        grant: GrantArguments,
        /// Lifetime, such as 90d (default: until the token is removed)
        #[arg(long, value_parser = parse_span, value_name = "TIME")]
        expires: Option<TimeSpan>,
        #[command(flatten)]
        if_missing: IfMissing,
    },
    /// List the API tokens
    #[command(
        after_help = "Examples:\n  mailrook admin token list\n  mailrook admin token list --json"
    )]
    List,
    /// Revoke an API token
    #[command(alias = "revoke", after_help = "Example:\n  mailrook admin token remove laptop")]
    Remove {
        /// Name of the token
        name: String,
    },
}

/// Runs the command.
pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let (request, text): (_, fn(&AdministratorReply) -> String) = match command {
        Command::Add { name, grant, expires, if_missing } => {
            let request = AdministratorRequest::token_add(
                name.clone(),
                grant.into_grant()?,
                expires.map(|TimeSpan(time)| time.as_secs()),
            );
            let find = || -> Result<_, CliError> {
                let mut reply = context.send(AdministratorRequest::token_list())?;
                // An expired token is no success, so the server's refusal stands.
                reply.tokens.retain(|info| info.name == name && !info.expired);
                Ok((!reply.tokens.is_empty()).then(|| json!(reply)))
            };
            let token = format!("the token {name}");
            if let Some(reply) = if_missing.add(&token, context, find, || context.send(request))? {
                context.output.print(&reply, || add_text(&reply));
            }
            return Ok(());
        }
        Command::List => (AdministratorRequest::token_list(), list_text),
        Command::Remove { name } => (AdministratorRequest::token_remove(name), remove_text),
    };
    let reply = context.send(request)?;
    context.output.print(&reply, || text(&reply));
    Ok(())
}

/// Describes an account's tokens after a change of its role, each line preceded by a line break.
pub(super) fn consequences(reply: &AdministratorReply) -> String {
    let mut lines = vec![String::new()];
    if !reply.revoked_tokens.is_empty() {
        let names = quoted_names(reply.revoked_tokens.iter());
        lines.push(format!("Revoked its API tokens: {names}."));
    }
    for info in reply.tokens.iter().filter(|info| !info.expired) {
        let (name, role) = (&info.name, role_text(info));
        lines.push(format!("Its API token {name:?} has the role {role}."));
    }
    lines.join("\n")
}

fn role_text(info: &AdminTokenInfo) -> String {
    match &info.original_grant {
        Some(original) => format!("{}, reduced from {original}", info.grant),
        None => info.grant.to_string(),
    }
}

fn add_text(reply: &AdministratorReply) -> String {
    let token = reply.token.as_ref().map_or("", |token| token.reveal());
    match reply.tokens.first() {
        Some(info) if io::stdout().is_terminal() => format!(
            "Created the token {} with the role {}, valid until {}.\nIt is not shown again:\n\n{token}",
            info.name,
            info.grant,
            info.expires.as_deref().unwrap_or("it is removed")
        ),
        _ => token.to_owned(),
    }
}

fn list_text(reply: &AdministratorReply) -> String {
    let row = |info: &AdminTokenInfo| {
        let expires = match info.expired {
            true => "expired",
            false => info.expires.as_deref().unwrap_or("never"),
        };
        let owner = match (&info.owner, info.suspended) {
            (Some(owner), true) if info.owner_has_no_role => {
                format!("{owner} (no role: the token is refused)")
            }
            (Some(owner), true) => format!("{owner} (suspended or disabled: the token is refused)"),
            (Some(owner), false) => owner.to_string(),
            (None, true) => "(removed: the token is refused)".to_owned(),
            (None, false) => "-".to_owned(),
        };
        vec![info.name.clone(), role_text(info), info.created.clone(), expires.to_owned(), owner]
    };
    let rows: Vec<_> = reply.tokens.iter().map(row).collect();
    table(&["NAME", "ROLE", "CREATED", "EXPIRES", "OWNER"], &rows, "There are no API tokens.")
}

fn remove_text(reply: &AdministratorReply) -> String {
    match reply.tokens.first().filter(|_| reply.changed) {
        Some(info) => format!("Revoked the token {}.", info.name),
        None => "Nothing changed: there is no such token.".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revoked_reduced_and_refused_tokens_are_reported() {
        assert_eq!(consequences(&AdministratorReply::default()), "");
        let reply = json!({
            "changed": true, "administrators": [], "revoked_tokens": ["old"],
            "tokens": [{
                "name": "ci", "grant": {"role": "read-only"}, "original_grant": {"role": "site"},
                "created": "2026-01-01T00:00:00Z", "expired": false, "owner": "ann@a.test",
            }],
        });
        let mut reply: AdministratorReply = serde_json::from_value(reply).unwrap();
        assert_eq!(
            consequences(&reply),
            "\nRevoked its API tokens: \"old\".\n\
             Its API token \"ci\" has the role read-only, reduced from site."
        );
        reply.tokens[0].suspended = true;
        reply.tokens[0].owner_has_no_role = true;
        assert!(list_text(&reply).contains("ann@a.test (no role"));
    }
}
