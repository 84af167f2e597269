//! Strict parser for the client's commands (RFC 5321 §4.1.1 and extensions).
//!
//! An invalid line yields the reply that explains the error. The session decides whether a command
//! is allowed in the current state and whether its parameters were advertised.

mod auth;
mod hello;
mod mail;
mod parameters;
mod path;
mod rcpt;
pub(crate) mod xtext;

pub use hello::{HelloName, HelloVerb};
pub use mail::{BodyType, MailCommand, RetParameter};
pub use path::ForwardPath;
pub use rcpt::{NotifyParameter, OriginalRecipient, RcptCommand};

pub(crate) use auth::decode_response;
pub(crate) use hello::parse_nameless_hello;
pub(crate) use path::first_address;

use crate::reply::{EnhancedCode, ReplyCode, SmtpReply};

/// Parsed command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ClientCommand {
    Hello(HelloVerb, HelloName),
    Mail(MailCommand),
    Rcpt(RcptCommand),
    Data,
    /// BDAT (RFC 3030 §2).
    Bdat {
        octets: u64,
        last: bool,
    },
    Rset,
    Noop,
    Quit,
    Vrfy,
    Expn,
    Help,
    StartTls,
    /// AUTH (RFC 4954 §4), with the initial response decoded.
    Auth {
        mechanism: String,
        initial: Option<Vec<u8>>,
    },
    /// HTTP request: a browser was tricked into sending mail. The session must end before the form
    /// data is parsed as commands.
    Http,
}

/// Error in a command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SmtpCommandError {
    /// Reply for the client.
    pub(crate) reply: SmtpReply,
    /// True if the session must end, because message data may follow that cannot be distinguished
    /// from commands.
    pub(crate) fatal: bool,
}

impl From<SmtpReply> for SmtpCommandError {
    fn from(reply: SmtpReply) -> SmtpCommandError {
        SmtpCommandError { reply, fatal: false }
    }
}

/// Parses a line without its `<CR><LF>`.
pub(crate) fn parse(line: &str) -> Result<ClientCommand, SmtpCommandError> {
    let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
    let arguments = rest.trim_start_matches(' ');
    let command = match verb.to_ascii_uppercase().as_str() {
        "EHLO" => ClientCommand::Hello(HelloVerb::Ehlo, HelloName::parse(arguments)?),
        "HELO" => ClientCommand::Hello(HelloVerb::Helo, HelloName::parse(arguments)?),
        "LHLO" => ClientCommand::Hello(HelloVerb::Lhlo, HelloName::parse(arguments)?),
        "MAIL" => ClientCommand::Mail(mail::parse(arguments)?),
        "RCPT" => ClientCommand::Rcpt(rcpt::parse(arguments)?),
        "DATA" => without_arguments(arguments, ClientCommand::Data)?,
        "BDAT" => {
            return parse_bdat(arguments).ok_or_else(|| SmtpCommandError {
                reply: syntax_error("BDAT <octets> [LAST]"),
                fatal: true,
            });
        }
        "RSET" => without_arguments(arguments, ClientCommand::Rset)?,
        // RFC 5321 §4.1.1.9: the argument is ignored.
        "NOOP" => ClientCommand::Noop,
        "QUIT" => without_arguments(arguments, ClientCommand::Quit)?,
        "VRFY" if arguments.is_empty() => return Err(syntax_error("VRFY <user>").into()),
        "VRFY" => ClientCommand::Vrfy,
        "EXPN" => ClientCommand::Expn,
        "HELP" => ClientCommand::Help,
        "STARTTLS" => without_arguments(arguments, ClientCommand::StartTls)?,
        "AUTH" => auth::parse(arguments)?,
        "GET" | "POST" | "PUT" | "HEAD" | "OPTIONS" | "CONNECT" | "HOST:" => ClientCommand::Http,
        _ => return Err(unknown_command().into()),
    };
    Ok(command)
}

fn parse_bdat(arguments: &str) -> Option<ClientCommand> {
    let mut words = arguments.split_ascii_whitespace();
    let octets = words.next().and_then(parse_number)?;
    let last = match words.next() {
        None => false,
        Some(word) if word.eq_ignore_ascii_case("LAST") => true,
        Some(_) => return None,
    };
    words.next().is_none().then_some(ClientCommand::Bdat { octets, last })
}

/// Parses a number of digits only: `str::parse` would accept a sign.
fn parse_number(text: &str) -> Option<u64> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok()).flatten()
}

fn without_arguments(arguments: &str, command: ClientCommand) -> Result<ClientCommand, SmtpReply> {
    if arguments.is_empty() {
        Ok(command)
    } else {
        Err(syntax_error("this command takes no arguments"))
    }
}

pub(crate) fn unknown_command() -> SmtpReply {
    SmtpReply::new(
        ReplyCode::SyntaxError500,
        EnhancedCode::INVALID_COMMAND,
        "command not recognized",
    )
}

/// Builds a 501 reply that shows the expected syntax.
fn syntax_error(expected: &'static str) -> SmtpReply {
    SmtpReply::new(
        ReplyCode::ParameterError501,
        EnhancedCode::INVALID_ARGUMENTS,
        format!("syntax error, expected: {expected}"),
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reads_verbs_in_any_case() {
        assert_eq!(parse("data"), Ok(ClientCommand::Data));
        assert_eq!(parse("NoOp whatever"), Ok(ClientCommand::Noop));
        assert_eq!(parse("BDAT 86 last"), Ok(ClientCommand::Bdat { octets: 86, last: true }));
        assert_eq!(parse("BDAT 0"), Ok(ClientCommand::Bdat { octets: 0, last: false }));
    }

    #[test]
    fn refuses_what_is_no_command() {
        for line in [
            "",
            " ",
            "DATA now",
            "QUIT x",
            "EHLO",
            "VRFY",
            "MAILFROM:<>",
            "NOOP\tx",
            "STARTTLS x",
            "\u{e9}",
        ] {
            assert!(parse(line).is_err(), "{line:?}");
        }
    }

    #[test]
    fn a_chunk_of_unknown_length_ends_the_session() {
        for line in [
            "BDAT",
            "BDAT x",
            "BDAT -1",
            "BDAT +1",
            "BDAT 1 x",
            "BDAT 1 LAST x",
            "BDAT 99999999999999999999",
        ] {
            assert!(parse(line).unwrap_err().fatal, "{line:?}");
        }
    }

    proptest! {
        #[test]
        fn never_panics(line in "\\PC{0,300}") {
            let _ = parse(&line);
        }

        #[test]
        fn never_panics_on_near_misses(
            verb in "(MAIL FROM:|RCPT TO:|AUTH |BDAT |EHLO )",
            rest in "[<>@:,\"\\\\a-c.%!+= \\[\\]é]{0,60}",
        ) {
            let _ = parse(&format!("{verb}{rest}"));
        }
    }
}
