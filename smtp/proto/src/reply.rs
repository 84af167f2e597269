//! Replies: code (RFC 5321 §4.2), enhanced status code (RFC 2034, RFC 3463) and text.

use std::{borrow::Cow, fmt};

use crate::limits::REPLY_LINE_MAX;

macro_rules! reply_codes {
    ($($(#[$doc:meta])* $name:ident = $code:literal,)*) => {
        /// A reply code of RFC 5321 §4.2.3, RFC 4954 §4 or RFC 3207 §4, named after its meaning.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[repr(u16)]
        pub enum ReplyCode {
            $($(#[$doc])* $name = $code,)*
        }
    };
}

reply_codes! {
    /// Help.
    Help214 = 214,
    /// The greeting, and the reply to STARTTLS.
    Ready220 = 220,
    /// The reply to QUIT.
    Closing221 = 221,
    /// Authentication succeeded (RFC 4954 §6).
    AuthSucceeded235 = 235,
    /// Requested action completed.
    Ok250 = 250,
    /// Reply to VRFY that does not reveal whether the address exists.
    CannotVerify252 = 252,
    /// Next step of a SASL exchange (RFC 4954 §4).
    AuthContinue334 = 334,
    /// Start mail input.
    StartMail354 = 354,
    /// The server closes the connection.
    ServiceNotAvailable421 = 421,
    /// RFC 4954 §6, X.7.12: a password transition is needed.
    PasswordTransition432 = 432,
    /// The mailbox is busy or temporarily blocked.
    MailboxBusy450 = 450,
    /// Local error in processing: try again later.
    LocalError451 = 451,
    /// Insufficient storage, or too many recipients.
    InsufficientStorage452 = 452,
    /// RFC 4954 §6: temporary authentication failure.
    TemporaryAuthFailure454 = 454,
    /// The server is temporarily unable to accommodate the parameters.
    CannotAccommodate455 = 455,
    /// Unknown or malformed command.
    SyntaxError500 = 500,
    /// Malformed parameters.
    ParameterError501 = 501,
    /// Command not implemented.
    NotImplemented502 = 502,
    /// Bad sequence of commands.
    BadSequence503 = 503,
    /// Parameter or mechanism not implemented.
    ParameterNotImplemented504 = 504,
    /// This host does not accept mail, or rejects this client permanently (RFC 7504).
    NoMail521 = 521,
    /// RFC 4954 §6: authentication is required.
    AuthRequired530 = 530,
    /// RFC 4954 §6: wrong credentials.
    AuthFailed535 = 535,
    /// RFC 4954 §6: the mechanism needs encryption.
    EncryptionRequired538 = 538,
    /// No such mailbox, or rejected by policy.
    MailboxUnavailable550 = 550,
    /// The user is not local.
    UserNotLocal551 = 551,
    /// The message is too large, or can never fit in the mailbox's quota.
    ExceededStorage552 = 552,
    /// The address is not allowed.
    MailboxNameNotAllowed553 = 553,
    /// The transaction failed.
    TransactionFailed554 = 554,
    /// Unknown parameters of MAIL or RCPT.
    ParametersNotRecognised555 = 555,
}

impl ReplyCode {
    /// Number on the wire.
    pub const fn number(self) -> u16 {
        self as u16
    }

    /// True for 4yz: the client may try again later.
    pub const fn is_temporary(self) -> bool {
        self.number() / 100 == 4
    }

    /// True for 4yz and 5yz.
    pub const fn is_failure(self) -> bool {
        self.number() >= 400
    }
}

/// Subject and detail of an enhanced status code (RFC 3463). Its class is the first digit of the reply code, so that
/// the two always agree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EnhancedCode {
    /// Category of the status (RFC 3463 §3).
    pub subject: u16,
    /// Status within the subject (RFC 3463 §3).
    pub detail: u16,
}

macro_rules! enhanced_codes {
    ($($(#[$doc:meta])* $name:ident = $subject:literal . $detail:literal;)*) => {
        impl EnhancedCode {
            $($(#[$doc])* pub const $name: EnhancedCode = EnhancedCode { subject: $subject, detail: $detail };)*
        }
    };
}

enhanced_codes! {
    /// X.0.0: no further information.
    OTHER = 0 . 0;
    /// X.1.0: other address status.
    ADDRESS = 1 . 0;
    /// X.1.1: no such mailbox.
    NO_SUCH_MAILBOX = 1 . 1;
    /// X.1.3: invalid address of a recipient.
    BAD_RECIPIENT_SYNTAX = 1 . 3;
    /// X.1.5: the recipient's address is valid.
    RECIPIENT_VALID = 1 . 5;
    /// X.1.7: invalid address of the sender.
    BAD_SENDER_SYNTAX = 1 . 7;
    /// X.1.8: the sender's domain cannot exist.
    BAD_SENDER_SYSTEM = 1 . 8;
    /// X.2.1: the mailbox is disabled and does not accept mail.
    MAILBOX_DISABLED = 2 . 1;
    /// X.2.2: the mailbox is full.
    MAILBOX_FULL = 2 . 2;
    /// X.2.4: the mailing list cannot be expanded.
    MAILING_LIST_EXPANSION = 2 . 4;
    /// X.3.0: other mail system status.
    SYSTEM = 3 . 0;
    /// X.3.1: the mail system is full.
    SYSTEM_FULL = 3 . 1;
    /// X.3.2: the system is not accepting messages.
    SYSTEM_SHUTTING_DOWN = 3 . 2;
    /// X.3.4: the message is too big for the system.
    MESSAGE_TOO_BIG = 3 . 4;
    /// X.4.2: the connection is bad, for example too slow.
    BAD_CONNECTION = 4 . 2;
    /// X.4.6: routing loop detected.
    ROUTING_LOOP = 4 . 6;
    /// X.5.0: other protocol status.
    PROTOCOL = 5 . 0;
    /// X.5.1: the command is invalid or out of sequence.
    INVALID_COMMAND = 5 . 1;
    /// X.5.2: syntax error.
    SYNTAX = 5 . 2;
    /// X.5.3: too many recipients.
    TOO_MANY_RECIPIENTS = 5 . 3;
    /// X.5.4: bad arguments.
    INVALID_ARGUMENTS = 5 . 4;
    /// X.5.6: an authentication line is too long (RFC 4954 §6).
    AUTH_LINE_TOO_LONG = 5 . 6;
    /// X.6.3: the message needs a conversion that is not supported.
    CONVERSION_UNSUPPORTED = 6 . 3;
    /// X.6.7: non-ASCII addresses are not permitted here (RFC 6531 §3.5).
    NON_ASCII_ADDRESS = 6 . 7;
    /// X.6.11: invalid characters in the message.
    INVALID_CHARACTERS = 6 . 11;
    /// X.7.0: other security status.
    SECURITY = 7 . 0;
    /// X.7.1: not authorised.
    NOT_AUTHORISED = 7 . 1;
    /// X.7.8: wrong credentials (RFC 4954 §6).
    BAD_CREDENTIALS = 7 . 8;
    /// X.7.11: the mechanism needs encryption (RFC 4954 §6).
    ENCRYPTION_REQUIRED = 7 . 11;
}

/// Reply to one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SmtpReply {
    /// Reply code.
    pub code: ReplyCode,
    /// Enhanced status code. `None` where RFC 2034 §4 excludes it: greeting, HELO and EHLO, and 3yz.
    pub enhanced: Option<EnhancedCode>,
    /// Human-readable text. Line feeds separate lines; characters other than printable ASCII are
    /// sent as `?`.
    pub text: Cow<'static, str>,
}

impl SmtpReply {
    /// Creates a reply with an enhanced status code.
    pub fn new(
        code: ReplyCode,
        enhanced: EnhancedCode,
        text: impl Into<Cow<'static, str>>,
    ) -> SmtpReply {
        SmtpReply { code, enhanced: Some(enhanced), text: text.into() }
    }

    /// Creates a reply without an enhanced status code.
    pub fn without_enhanced_code(code: ReplyCode, text: impl Into<Cow<'static, str>>) -> SmtpReply {
        SmtpReply { code, enhanced: None, text: text.into() }
    }

    /// Appends the reply in wire format, with `<CR><LF>`.
    pub fn write_to(&self, out: &mut Vec<u8>) {
        let mut lines = self.text.split('\n').peekable();
        while let Some(line) = lines.next() {
            let start = out.len();
            out.reserve(REPLY_LINE_MAX.min("250 2.0.0 \r\n".len() + line.len()));
            push_decimal(out, self.code.number());
            out.push(if lines.peek().is_some() { b'-' } else { b' ' });
            if let Some(EnhancedCode { subject, detail }) = self.enhanced {
                let class = self.code.number() / 100;
                for (number, separator) in [(class, b'.'), (subject, b'.'), (detail, b' ')] {
                    push_decimal(out, number);
                    out.push(separator);
                }
            }
            // RFC 5321 §4.5.3.1.5 includes the CRLF.
            let room = REPLY_LINE_MAX - 2 - (out.len() - start);
            let printable = |c: char| {
                if matches!(c, ' '..='~') { c as u8 } else { b'?' }
            };
            out.extend(line.chars().take(room).map(printable));
            out.extend_from_slice(b"\r\n");
        }
    }
}

/// Appends a number in decimal, without the allocation of `format!`.
fn push_decimal(out: &mut Vec<u8>, number: u16) {
    if number >= 10 {
        push_decimal(out, number / 10);
    }
    out.push(b'0' + (number % 10) as u8);
}

impl fmt::Display for SmtpReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut wire = Vec::new();
        self.write_to(&mut wire);
        f.write_str(String::from_utf8_lossy(&wire).trim_end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_one_and_several_lines() {
        let reply = SmtpReply::new(
            ReplyCode::MailboxUnavailable550,
            EnhancedCode::NO_SUCH_MAILBOX,
            "no such user",
        );
        assert_eq!(reply.to_string(), "550 5.1.1 no such user");
        let reply = SmtpReply::without_enhanced_code(ReplyCode::Ok250, "one\ntwo");
        assert_eq!(reply.to_string(), "250-one\r\n250 two");
        let (code, status) = (ReplyCode::EncryptionRequired538, EnhancedCode::ENCRYPTION_REQUIRED);
        let reply = SmtpReply::new(code, status, "one\ntwo");
        assert_eq!(reply.to_string(), "538-5.7.11 one\r\n538 5.7.11 two");
    }

    #[test]
    fn no_text_can_break_the_line() {
        let text = format!("a\rb\0c\u{e9}{}", "x".repeat(2000));
        let mut wire = Vec::new();
        SmtpReply::new(ReplyCode::LocalError451, EnhancedCode::SYSTEM, text).write_to(&mut wire);
        assert_eq!(wire.len(), REPLY_LINE_MAX);
        assert!(wire.starts_with(b"451 4.3.0 a?b?c?xxx") && wire.ends_with(b"x\r\n"));
    }
}
