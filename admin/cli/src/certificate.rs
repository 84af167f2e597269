//! `mailrook certificate …`

use clap::Subcommand;
use mailrook_admin_api::AdminRequest;
use mailrook_types::Domain;

use super::{CliError, Context};

/// Subcommands of `mailrook certificate`, for certificates configured in `[acme]`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Renew certificates now, from this node's ACME CA
    #[command(
        after_help = "Examples:\n  mailrook certificate renew\n  mailrook certificate renew mail.example.org --new-key\n\nThe order runs in the background; `mailrook status` shows the new expiry date, or the failure."
    )]
    Renew {
        /// Host name in the certificate; by default all certificates of this node
        #[arg(value_parser = Domain::parse)]
        name: Option<Domain>,
        /// Replace the private key; with DANE, once its TLSA record is published
        #[arg(long)]
        new_key: bool,
    },
}

pub fn run(command: Command, context: &Context) -> Result<(), CliError> {
    let Command::Renew { name, new_key } = command;
    let (note, reply) = context.send_with_reply(AdminRequest::certificate_renew(name, new_key))?;
    context.output.print(&reply, || note);
    Ok(())
}
