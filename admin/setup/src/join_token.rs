//! Join token from the command line or from standard input.

use std::io::{self, BufRead, Read, Write};

use mailrook_admin_cli::CliError;
use mailrook_transport::JoinToken;
use zeroize::Zeroizing;

/// Maximum length of the token line. A token is a few hundred bytes.
const TOKEN_LINE_BYTES_MAX: u64 = 4096;

/// Reads the token from standard input, because command arguments are visible to all local users.
fn typed_token() -> Result<Zeroizing<String>, CliError> {
    if crate::questions::can_ask() {
        let _ = write!(io::stderr(), "Join token: ");
    }
    let mut line = Zeroizing::new(String::new());
    let read = (&mut io::stdin().lock()).take(TOKEN_LINE_BYTES_MAX).read_line(&mut line);
    read.map_err(|error| CliError::Usage(format!("cannot read the token: {error}")))?;
    Ok(line)
}

/// Parses the token from the arguments, or from standard input if the argument is `-`.
pub fn read_token(argument: &str) -> Result<JoinToken, CliError> {
    let token = match argument {
        "-" => typed_token()?,
        given => Zeroizing::new(given.to_owned()),
    };
    JoinToken::parse(token.trim()).map_err(|error| CliError::Usage(error.to_string()))
}
