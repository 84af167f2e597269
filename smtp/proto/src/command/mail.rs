//! MAIL (RFC 5321 §4.1.1.2) with SIZE (RFC 1870), BODY (RFC 6152, RFC 3030), SMTPUTF8 (RFC 6531), RET and ENVID
//! (RFC 3461), AUTH (RFC 4954 §5) and REQUIRETLS (RFC 8689 §2).

use mailrook_types::{Address, LocalPart, ReversePath};

use super::{
    parameters, parse_number,
    path::{self, Mailbox},
    syntax_error, xtext,
};
use crate::{
    limits,
    reply::{EnhancedCode, ReplyCode, SmtpReply},
};

/// MAIL: the sender and the parameters of the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailCommand {
    /// Envelope sender, which receives bounces. Null until `local` has been qualified with a
    /// domain.
    pub reverse_path: ReversePath,
    /// Unqualified sender, as in `<root>`. The driver completes `reverse_path` or rejects the
    /// command.
    pub local: Option<LocalPart>,
    /// SIZE: the client's estimate of the message in octets.
    pub size: Option<u64>,
    /// BODY, if given.
    pub body: Option<BodyType>,
    /// SMTPUTF8: addresses and header fields may hold UTF-8.
    pub smtputf8: bool,
    /// RET, if given.
    pub ret: Option<RetParameter>,
    /// ENVID, if given, decoded.
    pub envid: Option<String>,
    /// AUTH: the original submitter according to the client. `None` if not given.
    pub auth: Option<ReversePath>,
    /// REQUIRETLS: every hop must use TLS with a verified server, or delivery fails.
    pub require_tls: bool,
    /// True if the path has non-ASCII characters, which require SMTPUTF8.
    pub(crate) non_ascii: bool,
}

/// Body type of a message (RFC 6152 §2, RFC 3030 §3).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BodyType {
    /// ASCII text in lines.
    #[default]
    SevenBit,
    /// Any octets in lines.
    EightBitMime,
    /// Any octets; only BDAT can carry them.
    BinaryMime,
}

/// Part of the message to return in a DSN: RET (RFC 3461 §4.3).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetParameter {
    /// The whole message.
    Full,
    /// The header.
    Headers,
}

/// Parses the arguments of MAIL.
pub(super) fn parse(arguments: &str) -> Result<MailCommand, SmtpReply> {
    const FORM: &str = "MAIL FROM:<address> [parameters]";
    let bad_address = |text| {
        SmtpReply::new(ReplyCode::MailboxNameNotAllowed553, EnhancedCode::BAD_SENDER_SYNTAX, text)
    };
    let prefix = arguments.get(..5).filter(|prefix| prefix.eq_ignore_ascii_case("FROM:"));
    let rest = prefix.map(|prefix| &arguments[prefix.len()..]).ok_or_else(|| syntax_error(FORM))?;
    let (inside, rest) = path::split_path(rest).ok_or_else(|| syntax_error(FORM))?;
    let (reverse_path, local) = match inside {
        "" => (ReversePath::Null, None),
        _ => match path::parse_mailbox(inside).map_err(|error| bad_address(error.to_string()))? {
            Mailbox::Address(address) => (ReversePath::Address(address), None),
            Mailbox::Local(local) => (ReversePath::Null, Some(local)),
        },
    };
    let mut command = MailCommand {
        reverse_path,
        local,
        size: None,
        body: None,
        smtputf8: false,
        ret: None,
        envid: None,
        auth: None,
        require_tls: false,
        non_ascii: !inside.is_ascii(),
    };
    parameters::for_each(rest, |keyword, value| command.set(keyword, value))?;
    Ok(command)
}

impl MailCommand {
    fn set(&mut self, keyword: &str, value: Option<&str>) -> Result<(), SmtpReply> {
        match (keyword, value) {
            ("SIZE", Some(value)) => {
                // RFC 1870 §6: up to 20 digits. A value that overflows 64 bits exceeds any size
                // limit.
                let digits = value.len() <= 20 && value.bytes().all(|byte| byte.is_ascii_digit());
                let size = digits.then(|| parse_number(value).unwrap_or(u64::MAX));
                self.size = Some(size.ok_or_else(|| syntax_error("SIZE=octets"))?);
            }
            ("BODY", Some(value)) => {
                self.body =
                    Some(BodyType::parse(value).ok_or_else(|| {
                        syntax_error("BODY=7BIT, BODY=8BITMIME or BODY=BINARYMIME")
                    })?);
            }
            ("SMTPUTF8", None) => self.smtputf8 = true,
            ("REQUIRETLS", None) => self.require_tls = true,
            ("RET", Some(value)) => {
                self.ret = Some(
                    RetParameter::parse(value)
                        .ok_or_else(|| syntax_error("RET=FULL or RET=HDRS"))?,
                )
            }
            ("ENVID", Some(value)) => {
                let envid =
                    xtext::decode(value).filter(|envid| envid.len() <= limits::ENVID_LEN_MAX);
                self.envid = Some(
                    envid.ok_or_else(|| syntax_error("ENVID=xtext of at most 100 characters"))?,
                );
            }
            ("AUTH", Some(value)) => {
                self.auth =
                    Some(parse_auth(value).ok_or_else(|| syntax_error("AUTH=<> or AUTH=xtext"))?);
            }
            ("SIZE" | "BODY" | "RET" | "ENVID" | "AUTH" | "SMTPUTF8" | "REQUIRETLS", _) => {
                return Err(syntax_error(
                    "a value for SIZE, BODY, RET, ENVID and AUTH, and no value for SMTPUTF8 and REQUIRETLS",
                ));
            }
            _ => return Err(parameters::unknown_parameter(keyword)),
        }
        Ok(())
    }
}

impl BodyType {
    fn parse(value: &str) -> Option<BodyType> {
        match value.to_ascii_uppercase().as_str() {
            "7BIT" => Some(BodyType::SevenBit),
            "8BITMIME" => Some(BodyType::EightBitMime),
            "BINARYMIME" => Some(BodyType::BinaryMime),
            _ => None,
        }
    }
}

impl RetParameter {
    fn parse(value: &str) -> Option<RetParameter> {
        match value.to_ascii_uppercase().as_str() {
            "FULL" => Some(RetParameter::Full),
            "HDRS" => Some(RetParameter::Headers),
            _ => None,
        }
    }
}

/// Parses the value of AUTH (RFC 4954 §5).
fn parse_auth(value: &str) -> Option<ReversePath> {
    match xtext::decode(value)?.as_str() {
        "<>" => Some(ReversePath::Null),
        address => Address::parse_lenient(address).ok().map(ReversePath::Address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_all_parameters() {
        let command = parse(
            "FROM:<a@b.test> SIZE=100 body=8bitmime SMTPUTF8 RET=HDRS ENVID=QQ+2B1 AUTH=e+3Dmc2@example.test \
             requiretls",
        )
        .unwrap();
        assert_eq!(command.reverse_path.to_string(), "<a@b.test>");
        assert_eq!((command.size, command.body), (Some(100), Some(BodyType::EightBitMime)));
        assert!(command.smtputf8 && command.require_tls);
        assert_eq!(
            (command.ret, command.envid.as_deref()),
            (Some(RetParameter::Headers), Some("QQ+1"))
        );
        assert_eq!(command.auth.unwrap().to_string(), "<e=mc2@example.test>");
    }

    #[test]
    fn the_null_sender_is_a_sender() {
        assert_eq!(parse("from: <>").unwrap().reverse_path, ReversePath::Null);
        assert_eq!(parse("FROM:<> AUTH=<>").unwrap().auth, Some(ReversePath::Null));
    }

    #[test]
    fn senders_are_taken_as_others_write_them() {
        let sender = |text: &str| parse(text).unwrap().reverse_path.to_string();
        assert_eq!(sender("FROM:a@b.test SIZE=1"), "<a@b.test>");
        assert_eq!(sender("FROM: a@mail_out.b.test"), "<a@mail_out.b.test>");
        assert_eq!(sender("FROM:<a..b@phone.test>"), "<\"a..b\"@phone.test>");
        let root = parse("FROM:<root>").unwrap();
        assert_eq!(root.reverse_path, ReversePath::Null);
        assert_eq!(root.local.unwrap().as_str(), "root");
        assert_eq!(parse("FROM:<>").unwrap().local, None);
    }

    #[test]
    fn an_enormous_size_is_a_size() {
        assert_eq!(parse("FROM:<> SIZE=99999999999999999999").unwrap().size, Some(u64::MAX));
    }

    #[test]
    fn refuses_the_rest() {
        for (arguments, code) in [
            ("", 501),
            ("FROM", 501),
            ("FROM:a", 501),
            ("FROM:a@b.test>", 501),
            ("FROM:<a@b.test>SIZE=1", 501),
            ("FROM:<a@b.test> SIZE", 501),
            ("FROM:<a@b.test> SIZE=", 501),
            ("FROM:<a@b.test> SIZE=-1", 501),
            ("FROM:<a@b.test> SIZE=1 SIZE=1", 501),
            ("FROM:<a@b.test> BODY=9BIT", 501),
            ("FROM:<a@b.test> SMTPUTF8=1", 501),
            ("FROM:<a@b.test> REQUIRETLS=1", 501),
            ("FROM:<a@b.test> RET=ALL", 501),
            ("FROM:<a@b.test> ENVID=+0A", 501),
            ("FROM:<a@b.test> AUTH=x", 501),
            ("FROM:<a@b.test> FOO=1", 555),
            ("FROM:<a b>", 553),
            ("FROM:<a@b@c.test>", 553),
            ("TO:<a@b.test>", 501),
        ] {
            assert_eq!(parse(arguments).unwrap_err().code.number(), code, "{arguments}");
        }
    }
}
