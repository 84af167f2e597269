//! Console login of a throwaway server: an API token with the site role, which needs no
//! authenticator app. It is stored beside the data, so that it survives a restart.

use std::{
    fs,
    path::{Path, PathBuf},
};

use mailrook_admin_api::{AdministratorRequest, RoleGrant, Secret};
use mailrook_net::privileges::write_secret;
use serde::Serialize;

use super::accounts::RequestSender;

/// Name of the token in `mailrook admin token list` and in the audit log.
const TOKEN_NAME: &str = "dev";

/// Credentials for the console and the admin API.
#[derive(Debug, Serialize)]
pub struct Administrator {
    /// API token with the site role.
    pub token: Secret,
    /// File with the token, for `--admin-token-file`.
    pub token_file: PathBuf,
}

/// Returns the API token from an earlier run, or creates a new one. A failure is only logged,
/// because mail works without the console.
pub async fn obtain(sender: &RequestSender<'_>, folder: &Path) -> Option<Administrator> {
    let token_file = folder.join("console.token");
    match stored_or_new_token(sender, &token_file).await {
        Ok(token) => Some(Administrator { token, token_file }),
        Err(error) => {
            tracing::warn!(%error, "cannot create a token for the admin console");
            None
        }
    }
}

async fn stored_or_new_token(sender: &RequestSender<'_>, file: &Path) -> Result<Secret, String> {
    let listed = sender.send(AdministratorRequest::token_list()).await?;
    if listed.tokens.iter().any(|token| token.name == TOKEN_NAME) {
        if let Ok(text) = fs::read_to_string(file) {
            return Ok(Secret::new(text.trim().to_owned()));
        }
        let remove = AdministratorRequest::token_remove(TOKEN_NAME.to_owned());
        sender.send(remove).await?;
    }
    let add = AdministratorRequest::token_add(TOKEN_NAME.to_owned(), RoleGrant::SITE, None);
    let token = sender.send(add).await?.token;
    let token = token.ok_or("the response has no token")?;
    write_secret(file, format!("{}\n", token.reveal()).as_bytes(), None)
        .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    Ok(token)
}
