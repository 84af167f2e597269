//! SMTP replies of hooks.

use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};

/// Maximum length of a reply's text: a few lines.
const TEXT_BYTES_MAX: usize = 2_000;

/// SMTP reply codes that are passed from a hook to the client. Any other code is replaced by the
/// generic code of its class.
const CODES: [ReplyCode; 9] = [
    ReplyCode::MailboxBusy450,
    ReplyCode::LocalError451,
    ReplyCode::InsufficientStorage452,
    ReplyCode::AuthRequired530,
    ReplyCode::MailboxUnavailable550,
    ReplyCode::UserNotLocal551,
    ReplyCode::ExceededStorage552,
    ReplyCode::MailboxNameNotAllowed553,
    ReplyCode::TransactionFailed554,
];

/// Reply if a hook rejects without a text.
pub(crate) fn rejected() -> SmtpReply {
    let text = "rejected by content filter";
    SmtpReply::new(ReplyCode::MailboxUnavailable550, EnhancedCode::NOT_AUTHORISED, text)
}

/// Reply if a hook asks to try again later.
pub(crate) fn try_again_later() -> SmtpReply {
    let text = "deferred by content filter, try again later";
    SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::NOT_AUTHORISED, text)
}

/// Reply when a hook is unavailable and its failure policy is to defer.
pub(crate) fn unavailable() -> SmtpReply {
    let text = "content filter unavailable, try again later";
    SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::SYSTEM, text)
}

/// Parses `550 5.7.1 text`, which may have several lines. `None` if it is not a rejection. 421 becomes 451, as the
/// session continues.
pub(crate) fn parse(text: &[u8]) -> Option<SmtpReply> {
    let text = &text[..text.len().min(TEXT_BYTES_MAX)];
    // Sendmail formats the text, so milters double each percent sign.
    let text = String::from_utf8_lossy(text).replace("%%", "%");
    let mut code = None;
    let mut enhanced = None;
    let mut said: Vec<String> = Vec::new();
    for line in text.trim_end().split('\n') {
        let line = line.trim_end_matches('\r');
        let number: u16 = line.get(..3)?.parse().ok()?;
        if !matches!(number, 400..=599) || *code.get_or_insert(number) / 100 != number / 100 {
            return None;
        }
        let rest = line.get(3..)?.trim_start_matches([' ', '-']);
        let rest = match enhanced_code(rest, number / 100) {
            Some((found, rest)) => {
                enhanced = Some(found);
                rest
            }
            None => rest,
        };
        said.push(rest.to_owned());
    }
    let code = code?;
    let known = CODES.into_iter().find(|known| known.number() == code);
    let code = known.unwrap_or(match code / 100 {
        4 => ReplyCode::LocalError451,
        _ => ReplyCode::TransactionFailed554,
    });
    let enhanced = enhanced.unwrap_or(EnhancedCode::NOT_AUTHORISED);
    Some(SmtpReply::new(code, enhanced, said.join("\n")))
}

/// Splits off an enhanced code of this class, as in `5.7.1 text`.
fn enhanced_code(text: &str, class: u16) -> Option<(EnhancedCode, &str)> {
    let (code, rest) = text.split_once(' ').unwrap_or((text, ""));
    let mut numbers = code.split('.');
    // RFC 3463 §2: subject and detail have one to three digits.
    let mut number = || numbers.next()?.parse().ok().filter(|n: &u16| *n < 1_000);
    let (its_class, subject, detail) = (number()?, number()?, number()?);
    let whole = its_class == class && numbers.next().is_none();
    whole.then_some((EnhancedCode { subject, detail }, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_read() {
        for (said, expected) in [
            ("550 5.7.1 no thanks", "550 5.7.1 no thanks"),
            ("451 later", "451 4.7.1 later"),
            ("554-5.7.1 first\r\n554 5.7.1 second", "554-5.7.1 first\r\n554 5.7.1 second"),
            ("421 4.3.2 go away", "451 4.3.2 go away"),
            ("571 5.7.1 x", "554 5.7.1 x"),
            // A code of another class belongs to the text.
            ("550 4.7.1 x", "550 5.7.1 4.7.1 x"),
            ("550 5.7.1 100%% spam\r\n", "550 5.7.1 100% spam"),
            ("550", "550 5.7.1"),
        ] {
            assert_eq!(parse(said.as_bytes()).unwrap().to_string(), expected, "{said}");
        }
        for said in ["", "250 ok", "55", "hello", "550 a\n450 b", "5\u{e9}0 x", "650 x"] {
            assert_eq!(parse(said.as_bytes()), None, "{said}");
        }
    }
}
