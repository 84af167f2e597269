//! `mailrook domain dkim import`

use std::path::PathBuf;

use mailrook_admin_api::{AdminRequest, Secret};
use mailrook_net::read_text_file;
use mailrook_types::Domain;

use super::{CliError, Context, dkim::key_table, names::parse_domain};

/// Maximum size of a key file: enough for a key after a certificate chain.
const FILE_BYTES_MAX: u64 = 32 << 10;

/// Arguments of `mailrook domain dkim import`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Signing domain
    #[arg(value_parser = parse_domain)]
    domain: Domain,
    /// Private key in PEM or Base64, or - for standard input
    file: PathBuf,
    /// Selector under which the key is published: the s= of its signatures
    #[arg(long)]
    selector: String,
    /// Import the key even if its DNS record is not visible from this server
    #[arg(long)]
    unseen: bool,
}

/// Runs the command.
pub fn run(arguments: Arguments, context: &Context) -> Result<(), CliError> {
    let Arguments { domain, file, selector, unseen } = arguments;
    let text = read_text_file(&file, FILE_BYTES_MAX)
        .map_err(|error| CliError::Refused(format!("cannot read {}: {error}", file.display())))?;
    let selector = selector.split("._domainkey").next().unwrap_or_default();
    let said = format!("Mail from {domain} will be signed with {selector} within a minute.");
    let key = Secret::new(text);
    let keys = context.send(AdminRequest::dkim_import(domain, selector.to_owned(), key, unseen))?;
    context.output.print(&keys, || format!("{said}\n\n{}", key_table(&keys, "")));
    Ok(())
}
