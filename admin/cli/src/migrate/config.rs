//! `mailrook migrate config`

use std::path::PathBuf;

use clap::{ArgGroup, Args};

use crate::{CliError, Context, counted};

/// Postfix and Dovecot configuration directories to translate.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("source").args(["postfix", "dovecot"]).required(true).multiple(true)))]
pub struct Arguments {
    /// Directory with Postfix's main.cf, such as /etc/postfix
    #[arg(long, value_name = "DIR")]
    postfix: Option<PathBuf>,
    /// Directory with dovecot.conf, such as /etc/dovecot
    #[arg(long, value_name = "DIR")]
    dovecot: Option<PathBuf>,
    /// Assign the accounts to this back end, for a live migration
    #[arg(long, value_name = "NAME")]
    backend: Option<String>,
}

/// Prints the equivalent Mailrook configuration. Does not need a running server.
pub(super) fn run(arguments: &Arguments, context: &Context) -> Result<(), CliError> {
    let (postfix, dovecot) = (arguments.postfix.as_deref(), arguments.dovecot.as_deref());
    let mut translation =
        mailrook_migrate_config::translate(postfix, dovecot).map_err(CliError::Refused)?;
    if let Some(backend) = &arguments.backend {
        translation.assign_accounts(backend);
    }
    let output = &context.output;
    output.print(&translation, || translation.to_script());
    let left = translation.not_translated.len() as u64;
    if left > 0 && !output.is_json() {
        let settings = counted(left, "setting", "settings");
        output.warn(&format!("not translated: {settings}; see the end of the script"));
    }
    Ok(())
}
