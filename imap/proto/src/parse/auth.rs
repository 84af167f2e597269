//! AUTHENTICATE, LOGIN, ENABLE, ID and COMPRESS.

use base64::{Engine as _, engine::general_purpose::STANDARD};

use super::input::{Input, ParseResult, into_text};
use crate::{
    command::{ImapCommand, SecretBytes},
    error::ParseError,
};

/// Maximum number of capabilities in one ENABLE; more than are defined.
const ENABLE_MAX: usize = 64;
/// Maximum number of fields in ID. RFC 2971 §3.3: at most 30 pairs, names of at most 30 bytes,
/// values of at most 1,024.
const ID_FIELDS_MAX: usize = 30;
const ID_VALUE_LEN_MAX: usize = 1024;

// RFC 9051 §6.2.2
pub(super) fn authenticate(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_space("a mechanism")?;
    let mechanism = input.atom("a mechanism")?.to_ascii_uppercase();
    let mut initial_response = Ok(None);
    if !input.is_at_end() {
        input.expect_space("an initial response")?;
        initial_response = initial_response_of(input)?.map(Some);
    }
    Ok(ImapCommand::Authenticate { mechanism, initial_response })
}

/// Parses and decodes an initial response, which may be syntactically valid but not valid base64.
fn initial_response_of(input: &mut Input<'_>) -> ParseResult<Result<SecretBytes, ParseError>> {
    // RFC 4959 §3: a single `=` is the empty response.
    Ok(match input.atom("an initial response in base64")? {
        "=" => Ok(SecretBytes::new([])),
        encoded => {
            STANDARD.decode(encoded).map(SecretBytes::new).map_err(|_| ParseError::BadBase64)
        }
    })
}

// RFC 9051 §6.2.3
pub(super) fn login(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_space("a user's name")?;
    let user = input.login_name()?;
    input.expect_space("a password")?;
    let password = SecretBytes::new(input.astring("a password")?.into_owned());
    Ok(ImapCommand::Login { user, password })
}

// RFC 9051 §6.3.1
pub(super) fn enable(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    let mut names = Vec::new();
    while !input.is_at_end() || names.is_empty() {
        input.expect_space("a capability")?;
        if names.len() == ENABLE_MAX {
            return Err(ParseError::TooMany { what: "capabilities", max: ENABLE_MAX });
        }
        names.push(input.atom("a capability")?.to_ascii_uppercase());
    }
    Ok(ImapCommand::Enable(names))
}

// RFC 2971 §3.1
pub(super) fn id(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_space("NIL or a list of fields")?;
    if input.eat_word("NIL") {
        return Ok(ImapCommand::Id(None));
    }
    let mut count = 0;
    let fields = input.list("NIL or a list of fields", true, |input| {
        count += 1;
        if count > ID_FIELDS_MAX {
            return Err(ParseError::TooMany { what: "fields", max: ID_FIELDS_MAX });
        }
        let name = input.text("a field name")?;
        // The grammar has no commas, but some clients send them.
        input.eat(b',');
        input.expect_space("a field's value")?;
        let value = input.nstring("a field's value")?.map(into_text).transpose()?;
        input.eat(b',');
        if name.len().max(value.as_ref().map_or(0, String::len)) > ID_VALUE_LEN_MAX {
            return Err(ParseError::OutOfRange("field length"));
        }
        Ok((name, value))
    })?;
    Ok(ImapCommand::Id(Some(fields)))
}

// RFC 4978 §3
pub(super) fn compress(input: &mut Input<'_>) -> ParseResult<ImapCommand> {
    input.expect_space("a compression mechanism")?;
    match input.word("a compression mechanism")?.as_str() {
        "DEFLATE" => Ok(ImapCommand::CompressDeflate),
        _ => Err(ParseError::UnsupportedCompression),
    }
}
