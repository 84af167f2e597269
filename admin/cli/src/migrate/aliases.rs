//! `mailrook migrate aliases`

use std::path::PathBuf;

use clap::Args;

use crate::{CliError, Context, account_import};

/// Configuration directories whose addresses to import.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Directory with Postfix's main.cf, such as /etc/postfix
    #[arg(long, value_name = "DIR")]
    postfix: PathBuf,
    /// Directory with dovecot.conf, whose passwd-files name further users and domains
    #[arg(long, value_name = "DIR")]
    dovecot: Option<PathBuf>,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(arguments: &Arguments, context: &Context) -> Result<(), CliError> {
    let (postfix, dovecot) = (arguments.postfix.as_path(), arguments.dovecot.as_deref());
    let translation =
        mailrook_migrate_config::translate(Some(postfix), dovecot).map_err(CliError::Refused)?;
    account_import::site::import(&translation.site, arguments.dry_run, context)
}
