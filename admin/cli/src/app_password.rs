//! `mailrook account password … --app`

use mailrook_admin_api::{AdminRequest, AppPasswordInfo, PasswordScope};
use mailrook_types::Address;
use serde_json::json;

use super::{CliError, Context, output::table, password::scopes_text, session::undone};

/// Has the server generate an app password, and prints it.
pub(super) fn add(
    address: Address,
    name: String,
    scopes: Vec<PasswordScope>,
    context: &Context,
) -> Result<(), CliError> {
    let secret = context.send(AdminRequest::app_password_add(address, name, scopes))?;
    let password = secret.reveal();
    let text = || format!("App password: {password}");
    (context.output).print(&json!({"app_password": password, "changed": true}), text);
    Ok(())
}

pub(super) fn list(address: Address, context: &Context) -> Result<(), CliError> {
    let passwords = context.send(AdminRequest::app_password_list(address))?;
    let text = || {
        let rows: Vec<_> = passwords.iter().map(row).collect();
        let heads = ["NAME", "SCOPE", "SINCE", "LAST USE", "BY", "FROM"];
        table(&heads, &rows, "There are no app passwords.")
    };
    context.output.print(&passwords, text);
    Ok(())
}

fn row(password: &AppPasswordInfo) -> Vec<String> {
    let none = || "-".to_owned();
    let last = password.last_use.as_ref();
    vec![
        password.name.clone(),
        scopes_text(&password.scopes),
        password.created.clone(),
        last.map_or_else(none, |last| last.at.clone()),
        last.map_or_else(none, |last| scopes_text(&[last.protocol])),
        last.and_then(|last| last.network.clone()).unwrap_or_else(none),
    ]
}

pub(super) fn remove(address: Address, name: String, context: &Context) -> Result<(), CliError> {
    let said = format!("Removed the app password {name:?}");
    let ended = context.send(AdminRequest::app_password_remove(address, name))?;
    context.output.print(&ended, || match ended.ended {
        0 => format!("{said}."),
        1 => format!("{said}; closing its session."),
        count => format!("{said}; closing its {count} sessions."),
    });
    undone(&ended).map_or(Ok(()), |text| Err(CliError::Unreachable(text)))
}
