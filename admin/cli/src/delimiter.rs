//! `mailrook domain delimiter`

use mailrook_admin_api::{AdminClient, AdminRequest};
use mailrook_types::RecipientDelimiters;
use serde_json::json;

use super::{CliError, Context};

/// Arguments of `mailrook domain delimiter`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Characters that each start a subaddress, such as +-
    #[arg(value_parser = RecipientDelimiters::parse, conflicts_with = "none")]
    characters: Option<RecipientDelimiters>,
    /// Turn subaddresses off
    #[arg(long)]
    none: bool,
}

/// Runs the command.
pub fn run(arguments: &Arguments, context: &Context) -> Result<(), CliError> {
    if arguments.none || arguments.characters.is_some() {
        let text = arguments.characters.map(|set| String::from_iter(set.chars()));
        context.send(AdminRequest::delimiter_set(text.unwrap_or_default()))?;
    }
    let now = context.send(AdminRequest::delimiter_show())?;
    let examples = Vec::from_iter(now.chars().map(|c| format!("user{c}detail")));
    context.output.print(&json!({"recipient_delimiters": now}), || match examples.is_empty() {
        true => "Subaddresses are off.".to_owned(),
        false => format!("Subaddresses have the form {}.", examples.join(" or ")),
    });
    Ok(())
}

/// Asks the server for its delimiters.
pub async fn fetch(client: AdminClient) -> Result<RecipientDelimiters, CliError> {
    let text = client.send(AdminRequest::delimiter_show()).await?;
    RecipientDelimiters::parse(&text).map_err(CliError::Refused)
}
