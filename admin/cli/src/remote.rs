//! Options and environment variables that direct commands to a server on another machine.

use std::{
    env,
    ffi::OsString,
    fs::File,
    path::{Path, PathBuf},
};

use clap::Args;
use mailrook_admin_api::{AdminUrl, RemoteServer, Secret};
use mailrook_net::{Trust, read_text};

use crate::CliError;

const URL_VARIABLE: &str = "MAILROOK_ADMIN_URL";
const TOKEN_VARIABLE: &str = "MAILROOK_ADMIN_TOKEN";
const TOKEN_FILE_VARIABLE: &str = "MAILROOK_ADMIN_TOKEN_FILE";
const CA_FILE_VARIABLE: &str = "MAILROOK_ADMIN_CA_FILE";

/// Maximum size of a token or CA file. Debian's bundle of all public CAs has about 220 KB.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Global options for remote administration. The token itself is never an argument, because other
/// users can read the process list.
#[derive(Debug, Default, Args)]
pub struct RemoteArguments {
    /// Manage the server at this URL instead of the local one [env: MAILROOK_ADMIN_URL]
    #[arg(long, global = true, value_name = "URL", help_heading = HEADING)]
    admin_url: Option<String>,
    /// File with the API token [env: MAILROOK_ADMIN_TOKEN_FILE, or the token in
    /// MAILROOK_ADMIN_TOKEN]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    admin_token_file: Option<PathBuf>,
    /// CA of the server's certificate (default: the system's CAs) [env: MAILROOK_ADMIN_CA_FILE]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    admin_ca_file: Option<PathBuf>,
}

const HEADING: &str = "Remote administration";

impl RemoteArguments {
    /// True if an option or the environment selects a remote server.
    pub fn is_remote(&self) -> bool {
        self.admin_url.is_some() || variable(URL_VARIABLE).is_some()
    }

    /// Rejects credentials without a URL, because the command would run locally with the site role.
    pub(crate) fn check(&self) -> Result<(), CliError> {
        let has_files = self.admin_token_file.is_some() || self.admin_ca_file.is_some();
        match has_files && !self.is_remote() {
            true => Err(CliError::Usage(format!(
                "--admin-token-file and --admin-ca-file need --admin-url or {URL_VARIABLE}"
            ))),
            false => Ok(()),
        }
    }

    /// Parses the URL, and reads the token and the CAs.
    pub(crate) fn server(&self) -> Result<RemoteServer, String> {
        let (source, url) = match &self.admin_url {
            Some(url) => ("--admin-url", url.clone()),
            None => (URL_VARIABLE, env::var(URL_VARIABLE).unwrap_or_default()),
        };
        Ok(RemoteServer {
            url: AdminUrl::parse(&url).map_err(|why| format!("invalid {source}: {why}"))?,
            token: self.token()?,
            trust: self.trust()?,
        })
    }

    fn token(&self) -> Result<Secret, String> {
        // Errors omit the path, in case the token was given in its place.
        let from_file = |source: &str, path: &Path| {
            let token = read(path).and_then(|text| parse_token(&text));
            token.map_err(|why| format!("cannot use the file in {source}: {why}"))
        };
        if let Some(path) = &self.admin_token_file {
            return from_file("--admin-token-file", path);
        }
        match (variable(TOKEN_VARIABLE), variable(TOKEN_FILE_VARIABLE)) {
            (None, Some(path)) => from_file(TOKEN_FILE_VARIABLE, path.as_ref()),
            (Some(token), None) => parse_token(&token.to_string_lossy())
                .map_err(|why| format!("invalid {TOKEN_VARIABLE}: {why}")),
            (Some(_), Some(_)) => {
                Err(format!("both {TOKEN_VARIABLE} and {TOKEN_FILE_VARIABLE} are set; unset one"))
            }
            (None, None) => Err(format!(
                "a remote server needs an API token: use --admin-token-file or {TOKEN_VARIABLE}; \
                 `mailrook admin token add` on a node creates one"
            )),
        }
    }

    fn trust(&self) -> Result<Trust, String> {
        let from_environment = || variable(CA_FILE_VARIABLE).map(PathBuf::from);
        let Some(path) = self.admin_ca_file.clone().or_else(from_environment) else {
            return Ok(Trust::system());
        };
        let trust = read(&path).and_then(|pem| Trust::from_pem(pem.as_bytes()));
        trust.map_err(|why| format!("cannot use the CA file {}: {why}", path.display()))
    }
}

/// Rejects a token in the environment of a request to the local socket, which has the site role.
pub(crate) fn reject_unused_token() -> Result<(), CliError> {
    let mut names = [TOKEN_VARIABLE, TOKEN_FILE_VARIABLE].into_iter();
    match names.find(|name| variable(name).is_some()) {
        Some(name) => Err(CliError::Usage(format!(
            "{name} needs --admin-url or {URL_VARIABLE}; unset it to manage the local server \
             with the site role"
        ))),
        None => Ok(()),
    }
}

/// Returns the error for a command that cannot act on a remote server.
pub(crate) fn local_only() -> CliError {
    CliError::Usage(format!(
        "this command acts on the local machine, not on a remote server: run it on the node, \
         without --admin-url and {URL_VARIABLE}"
    ))
}

/// Reads an environment variable; an empty one counts as unset.
fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).filter(|value| !value.is_empty())
}

fn read(path: &Path) -> Result<String, String> {
    let text = File::open(path).and_then(|file| read_text(file, FILE_BYTES_MAX));
    text.map_err(|error| error.to_string())
}

fn parse_token(text: &str) -> Result<Secret, String> {
    let mut lines = Vec::from_iter(text.lines().map(str::trim));
    lines.retain(|line| !line.is_empty() && !line.starts_with('#'));
    let token = match lines.as_slice() {
        [line] => line.trim_matches(['"', '\'']),
        _ => "",
    };
    // RFC 6750 §2.1
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~+/".contains(c);
    match !token.is_empty() && token.trim_end_matches('=').chars().all(is_allowed) {
        true => Ok(Secret::new(token.to_owned())),
        false => Err("expected one line with only the token".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_read_as_editors_save_it() {
        for file in ["a_1", "a_1\r\n", "# laptop\n\n \"a_1\" \r\n"] {
            assert_eq!(parse_token(file).unwrap().reveal(), "a_1", "{file:?}");
        }
    }

    #[test]
    fn other_content_is_not_sent_as_a_token() {
        for file in ["", "one\ntwo", "TOKEN=one", "Bearer one", "{\"a\":1}"] {
            assert!(parse_token(file).is_err(), "{file}");
        }
    }
}
