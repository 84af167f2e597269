//! RCPT (RFC 5321 §4.1.1.3) with NOTIFY and ORCPT (RFC 3461).

use super::{
    parameters,
    path::{self, ForwardPath},
    syntax_error, xtext,
};
use crate::{
    limits,
    reply::{EnhancedCode, ReplyCode, SmtpReply},
};

/// RCPT: a recipient with its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RcptCommand {
    /// Recipient's address.
    pub path: ForwardPath,
    /// NOTIFY, if given.
    pub notify: Option<NotifyParameter>,
    /// ORCPT, if given.
    pub original: Option<OriginalRecipient>,
    /// True if the path has non-ASCII characters, which require SMTPUTF8.
    pub(crate) non_ascii: bool,
}

/// DSNs that the sender requests: NOTIFY (RFC 3461 §4.1). All false means `NEVER`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NotifyParameter {
    /// Send a DSN on successful delivery.
    pub success: bool,
    /// Send a DSN on failure.
    pub failure: bool,
    /// Send a DSN on delay.
    pub delay: bool,
}

/// Original recipient address: ORCPT (RFC 3461 §4.2).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OriginalRecipient {
    /// Registered type of the address in lower case, such as `rfc822`, `utf-8` or `x400`.
    pub address_type: String,
    /// Address, decoded from xtext. For type `utf-8` it is kept as received (RFC 6533 §3).
    pub address: String,
}

/// Parses the arguments of RCPT.
pub(super) fn parse(arguments: &str) -> Result<RcptCommand, SmtpReply> {
    const FORM: &str = "RCPT TO:<address> [parameters]";
    let bad_address = |text| {
        SmtpReply::new(
            ReplyCode::MailboxNameNotAllowed553,
            EnhancedCode::BAD_RECIPIENT_SYNTAX,
            text,
        )
    };
    let prefix = arguments.get(..3).filter(|prefix| prefix.eq_ignore_ascii_case("TO:"));
    let rest = prefix.map(|prefix| &arguments[prefix.len()..]).ok_or_else(|| syntax_error(FORM))?;
    let (inside, rest) = path::split_path(rest).ok_or_else(|| syntax_error(FORM))?;
    if inside.is_empty() {
        return Err(bad_address("the null path <> is not a valid recipient".to_owned()));
    }
    let path = ForwardPath::parse(inside).map_err(|error| bad_address(error.to_string()))?;
    let mut command =
        RcptCommand { path, notify: None, original: None, non_ascii: !inside.is_ascii() };
    parameters::for_each(rest, |keyword, value| command.set(keyword, value))?;
    Ok(command)
}

impl RcptCommand {
    fn set(&mut self, keyword: &str, value: Option<&str>) -> Result<(), SmtpReply> {
        match keyword {
            "NOTIFY" => {
                let notify = value.and_then(NotifyParameter::parse);
                let form = "NOTIFY=NEVER, or a comma-separated list of SUCCESS, FAILURE and DELAY";
                self.notify = Some(notify.ok_or_else(|| syntax_error(form))?);
            }
            "ORCPT" => {
                let original = value.and_then(OriginalRecipient::parse);
                self.original = Some(original.ok_or_else(|| syntax_error("ORCPT=type;xtext"))?);
            }
            _ => return Err(parameters::unknown_parameter(keyword)),
        }
        Ok(())
    }
}

impl NotifyParameter {
    /// Parses the value: `NEVER`, or a list of `SUCCESS`, `FAILURE` and `DELAY`.
    pub fn parse(value: &str) -> Option<NotifyParameter> {
        let mut notify = NotifyParameter::default();
        if value.eq_ignore_ascii_case("NEVER") {
            return Some(notify);
        }
        for word in value.split(',') {
            match word.to_ascii_uppercase().as_str() {
                "SUCCESS" => notify.success = true,
                "FAILURE" => notify.failure = true,
                "DELAY" => notify.delay = true,
                _ => return None,
            }
        }
        Some(notify)
    }
}

impl OriginalRecipient {
    fn parse(value: &str) -> Option<OriginalRecipient> {
        let (address_type, address) = value.split_once(';')?;
        let address_type = address_type.to_ascii_lowercase();
        let is_atom = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if value.len() > limits::ORCPT_LEN_MAX
            || address.is_empty()
            || address_type.is_empty()
            || !address_type.bytes().all(is_atom)
        {
            return None;
        }
        let address = match address_type.as_str() {
            "utf-8" if address.contains(char::is_whitespace) => return None,
            "utf-8" => address.to_owned(),
            _ => xtext::decode(address)?,
        };
        Some(OriginalRecipient { address_type, address })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_recipients() {
        assert_eq!(parse("TO:<Postmaster>").unwrap().path, ForwardPath::Postmaster);
        let command =
            parse("to:<@r.test:u@b.test> NOTIFY=success,DELAY ORCPT=rfc822;a+2Bb@c.test").unwrap();
        assert!(
            matches!(&command.path, ForwardPath::Address(address) if address.to_string() == "u@b.test")
        );
        assert_eq!(
            command.notify,
            Some(NotifyParameter { success: true, failure: false, delay: true })
        );
        let original = command.original.unwrap();
        assert_eq!(
            (original.address_type.as_str(), original.address.as_str()),
            ("rfc822", "a+b@c.test")
        );
        // RFC 3461 §4.2 allows any registered type.
        let original = parse("TO:u@b.test ORCPT=X400;/g+3Da/").unwrap().original;
        let original = original.unwrap();
        assert_eq!((original.address_type.as_str(), original.address.as_str()), ("x400", "/g=a/"));
        assert!(matches!(parse("TO:<root>").unwrap().path, ForwardPath::Local(_)));
        assert_eq!(
            parse("TO:<u@b.test> NOTIFY=NEVER").unwrap().notify,
            Some(NotifyParameter::default())
        );
    }

    #[test]
    fn refuses_the_rest() {
        for (arguments, code) in [
            ("", 501),
            ("TO:u", 501),
            ("FROM:<u@b.test>", 501),
            ("TO:<>", 553),
            ("TO:<u v>", 553),
            ("TO:<u@b..test>", 553),
            ("TO:<u@b.test> NOTIFY", 501),
            ("TO:<u@b.test> NOTIFY=NEVER,SUCCESS", 501),
            ("TO:<u@b.test> ORCPT=x/4;a", 501),
            ("TO:<u@b.test> ORCPT=;a", 501),
            ("TO:<u@b.test> ORCPT=rfc822;", 501),
            ("TO:<u@b.test> SIZE=1", 555),
        ] {
            assert_eq!(parse(arguments).unwrap_err().code.number(), code, "{arguments}");
        }
    }
}
