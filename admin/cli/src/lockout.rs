//! `mailrook account lockout`

use clap::Args;
use mailrook_admin_api::{AccountLockout, AdminRequest};
use mailrook_types::Address;
use serde_json::{Value, json};

use super::{
    CliError, Context,
    confirm::confirm,
    output::{counted, table},
    password::{PasswordSource, quoted_names},
    session::undone,
};

/// Arguments of `mailrook account lockout`.
#[derive(Debug, Args)]
pub struct LockoutArguments {
    /// Address of the account
    #[arg(value_parser = Address::parse)]
    address: Address,
    /// Read the new password from standard input; otherwise one is generated and printed
    #[arg(long)]
    password_stdin: bool,
    /// Do not ask for confirmation; required without a terminal
    #[arg(long)]
    yes: bool,
}

/// Runs the command.
pub fn run(arguments: LockoutArguments, context: &Context) -> Result<(), CliError> {
    let LockoutArguments { address, password_stdin, yes } = arguments;
    if !yes {
        confirm_lockout(&address)?;
    }
    lock_out(address, password_stdin, json!({}), "", context)
}

pub(super) fn confirm_lockout(address: &Address) -> Result<(), CliError> {
    confirm(&format!(
        "Replace the password of {address}, remove its other passwords, its second factor and its API tokens, and turn off its forwarding, Sieve script and vacation reply?"
    ))
}

/// Runs the lockout, and prints its result after the `value` or `text` of earlier steps.
pub(super) fn lock_out(
    address: Address,
    password_stdin: bool,
    mut value: Value,
    text: &str,
    context: &Context,
) -> Result<(), CliError> {
    let source = PasswordSource { password_stdin, generate: !password_stdin };
    let chosen = source.obtain(&address, context)?;
    let password = chosen.secret.clone();
    let lockout = context.send(AdminRequest::account_lockout(address, password))?;
    let generated = chosen.generated().filter(|_| is_password_set(&lockout));
    value["lockout"] = json!(lockout);
    value["password"] = json!(generated);
    context.output.print(&value, || text.to_owned() + &report(&lockout, generated.as_deref()));
    let mut failures = lockout.failures;
    failures.extend(undone(&lockout.sessions));
    match failures.is_empty() {
        true => Ok(()),
        false => Err(CliError::Unreachable(failures.join("\n"))),
    }
}

/// True if the password in the request opens the account.
fn is_password_set(lockout: &AccountLockout) -> bool {
    let account = &lockout.account;
    account.passwords > 0 && account.ldap_id.is_none() && !lockout.password_randomized
}

fn report(lockout: &AccountLockout, generated: Option<&str>) -> String {
    let user = &lockout.account.user;
    let mut lines =
        vec![format!("Ended {}.", counted(lockout.sessions.ended, "session", "sessions"))];
    lines.push(match lockout.account.passwords {
        0 => "The account had no main password, so none was set. Revoke any tokens at the identity provider.".to_owned(),
        _ if lockout.account.ldap_id.is_some() => "The password is in LDAP, and was not replaced: change it there before you enable the account.".to_owned(),
        _ if lockout.password_randomized => "Replaced the password with a random one; a site administrator must set a new one.".to_owned(),
        _ => "Replaced the password.".to_owned(),
    });
    if !lockout.removed_passwords.is_empty() {
        let names = quoted_names(lockout.removed_passwords.iter());
        lines.push(format!("Removed the other passwords: {names}."));
    }
    if lockout.second_factor_removed {
        lines.push("Turned the second factor off.".to_owned());
    }
    if !lockout.revoked_tokens.is_empty() {
        let names = quoted_names(lockout.revoked_tokens.iter());
        lines.push(format!("Revoked its API tokens: {names}."));
    }
    for part in &lockout.turned_off {
        lines.push(format!("Turned off, for the user to review: {part}."));
    }
    if lockout.held_jobs > 0 {
        lines.push(format!(
            "Held {}; review with `mailrook queue list --account {user}`, then run `mailrook queue release --account {user} --ongoing`, with --delete to delete the mail.",
            counted(lockout.held_jobs, "queued job", "queued jobs")
        ));
    }
    if lockout.sending_jobs > 0 {
        let jobs = counted(lockout.sending_jobs, "job was", "jobs were");
        lines.push(format!("{jobs} being sent, and may arrive."));
    }
    if !lockout.shares.is_empty() {
        let shares = lockout.shares.iter();
        let rows: Vec<_> = shares
            .map(|share| vec![share.mailbox.clone(), share.with.to_string(), share.rights.clone()])
            .collect();
        lines.push(
            "These shares were kept; use `mailrook share remove --mailbox` to remove any that the intruder added:"
                .to_owned(),
        );
        lines.push(table(&["MAILBOX", "WITH", "RIGHTS"], &rows, "").trim_end().to_owned());
    }
    if !lockout.account.enabled {
        lines.push(format!(
            "The account is disabled until you run `mailrook account enable {user}`."
        ));
    }
    lines.extend(generated.map(|password| format!("Password: {password}")));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_password_is_not_reported_as_set() {
        let mut reply = json!({
            "account": {
                "user": "u@a.test", "id": "1", "shard": 0, "enabled": true, "passwords": 1,
                "created": "2026-01-01T00:00:00Z",
            },
            "removed_passwords": [], "second_factor_removed": false,
            "sessions": {"ended": 0, "ids": []},
            "held_jobs": 0, "sending_jobs": 0, "shares": [], "failures": [],
        });
        let ordinary: AccountLockout = serde_json::from_value(reply.clone()).unwrap();
        assert!(is_password_set(&ordinary));
        reply["password_randomized"] = json!(true);
        let protected: AccountLockout = serde_json::from_value(reply).unwrap();
        assert!(!is_password_set(&protected));
        assert!(report(&protected, None).contains("with a random one"));
    }
}
