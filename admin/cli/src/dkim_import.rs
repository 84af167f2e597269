//! `mailrook domain dkim import`

use std::{
    fs::File,
    io::{self, Read},
    path::{Path, PathBuf},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use mailrook_admin_api::{AdminRequest, Secret};
use mailrook_types::Domain;

use super::{CliError, Context, dkim::key_table, names::parse_domain};

/// Number of bytes that are read of a key file: enough for a key after a certificate chain.
const FILE_BYTES_MAX: u64 = 32 << 10;

/// Arguments of `mailrook domain dkim import`.
#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Signing domain
    #[arg(value_parser = parse_domain)]
    domain: Domain,
    /// Private key in PEM, DER or Base64, or - for standard input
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
    let bytes = read(&file)
        .map_err(|error| CliError::Refused(format!("cannot read {}: {error}", file.display())))?;
    let selector = selector.split("._domainkey").next().unwrap_or_default();
    let said = format!("Mail from {domain} will be signed with {selector} within a minute.");
    let key = Secret::new(as_text(&bytes));
    let keys = context.send(AdminRequest::dkim_import(domain, selector.to_owned(), key, unseen))?;
    context.output.print(&keys, || format!("{said}\n\n{}", key_table(&keys, "")));
    Ok(())
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match path == Path::new("-") {
        true => io::stdin().take(FILE_BYTES_MAX).read_to_end(&mut bytes)?,
        false => File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?,
    };
    Ok(bytes)
}

/// Converts a key file to text. PowerShell saves UTF-16, and a binary key becomes Base64.
fn as_text(bytes: &[u8]) -> String {
    if let [0xff, 0xfe, rest @ ..] | [0xfe, 0xff, rest @ ..] = bytes {
        return String::from_utf8_lossy(rest).replace('\0', "");
    }
    let text = String::from_utf8_lossy(bytes);
    match str::from_utf8(bytes).is_ok() || text.contains("-----BEGIN") {
        true => text.into_owned(),
        false => STANDARD.encode(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf16_and_binary_key_files_become_text() {
        for bytes in [&b"MIIE"[..], b"\xff\xfeM\0I\0I\0E\0", b"\x30\x82\x04"] {
            assert_eq!(as_text(bytes), "MIIE");
        }
    }
}
