//! `mailrook cluster secret`: generates the file with which nodes found and join a cluster.

use std::{fs, path::PathBuf};

use clap::Args;
use mailrook_admin_cli::{CliError, Context};
use mailrook_formation::{check_secret_file, generate_secret};
use mailrook_net::privileges::{UnixIdentity, write_secret};
use serde_json::json;

/// Arguments of `mailrook cluster secret`.
#[derive(Debug, Args)]
pub struct SecretArguments {
    /// File to write; the default is cluster.secret_file, which is given to the server's user
    file: Option<PathBuf>,
    /// Replace an existing secret
    #[arg(long)]
    renew: bool,
}

/// Runs the command.
pub fn run(arguments: SecretArguments, context: &Context) -> Result<(), CliError> {
    let (path, owner) = match arguments.file {
        Some(path) => (path, None),
        None => configured_file(context)?,
    };
    let name = path.display().to_string();
    let existing = fs::metadata(&path).ok();
    if existing.as_ref().is_some_and(|file| !file.is_file()) {
        return Err(CliError::Refused(format!("{name} is not a regular file")));
    }
    let changed = arguments.renew || existing.is_none_or(|file| file.len() == 0);
    if changed {
        let owner = owner
            .or_else(|| UnixIdentity::owner(&path).filter(|_| mailrook_net::privileges::is_root()));
        write_secret(&path, generate_secret().as_bytes(), owner.as_ref())
            .map_err(|error| CliError::Refused(format!("cannot write {name}: {error}")))?;
    }
    check_secret_file(&path).map_err(|error| CliError::Refused(error.to_string()))?;
    let reply = json!({ "path": name, "changed": changed });
    context.output.print(&reply, || match changed {
        true => format!("Wrote a new secret to {name}. Copy it to all nodes, readable only by the server's user."),
        false => format!("{name} already holds a secret; --renew replaces it."),
    });
    Ok(())
}

/// Returns `cluster.secret_file`, and the user who must own it.
fn configured_file(context: &Context) -> Result<(PathBuf, Option<UnixIdentity>), CliError> {
    let config = context.config()?;
    let Some(path) = config.cluster.secret_file.clone() else {
        let text = "cluster.secret_file is not configured: set it, or name a file";
        return Err(CliError::Refused(text.to_owned()));
    };
    let owner = match config.user.as_deref() {
        Some(user) => UnixIdentity::find(Some(user)).map_err(CliError::Refused)?,
        None => {
            UnixIdentity::owner(&config.data_dir).filter(|_| mailrook_net::privileges::is_root())
        }
    };
    Ok((path, owner))
}
