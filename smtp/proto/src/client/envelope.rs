//! Envelope of an outgoing message, and its commands MAIL (RFC 5321 §4.1.1.2) and RCPT (§4.1.1.3) with their
//! parameters.

use std::fmt::Write;

use mailrook_types::{Address, Domain, ReversePath};

use super::{ConnectionSecurity, MissingCapability, RemoteCapabilities};
use crate::{BodyType, ForwardPath, NotifyParameter, OriginalRecipient, RetParameter, limits};

/// Sender, recipients and transport requirements of one message.
#[derive(Clone, Debug)]
pub struct SmtpEnvelope {
    /// Envelope sender, which receives bounces.
    pub reverse_path: ReversePath,
    /// Recipients, at least one.
    pub recipients: Vec<EnvelopeRecipient>,
    /// Size of the message in octets, as an estimate (RFC 1870 §5).
    pub size: u64,
    /// Body type of the message. The caller provides it; the client does not inspect the data.
    pub body: BodyType,
    /// True if the header contains UTF-8 (RFC 6532). Addresses with UTF-8 are detected without this.
    pub smtputf8: bool,
    /// True if the sender requires TLS on every hop (RFC 8689). A DSN, which has a null sender, is
    /// sent without REQUIRETLS rather than not at all (§5).
    pub require_tls: bool,
    /// Part of the message to return in a DSN (RET).
    pub ret: Option<RetParameter>,
    /// Decoded envelope id from the sender (ENVID).
    pub envid: Option<String>,
}

/// One recipient of an outgoing message.
#[derive(Clone, Debug)]
pub struct EnvelopeRecipient {
    /// Address for RCPT.
    pub path: ForwardPath,
    /// DSNs that the sender requested (NOTIFY).
    pub notify: Option<NotifyParameter>,
    /// Original recipient address (ORCPT).
    pub original: Option<OriginalRecipient>,
}

impl SmtpEnvelope {
    /// Creates an envelope without optional parameters.
    pub fn new(
        reverse_path: ReversePath,
        recipients: Vec<EnvelopeRecipient>,
        size: u64,
    ) -> SmtpEnvelope {
        SmtpEnvelope {
            reverse_path,
            recipients,
            size,
            body: BodyType::SevenBit,
            smtputf8: false,
            require_tls: false,
            ret: None,
            envid: None,
        }
    }

    /// True if the message needs SMTPUTF8 regardless of its recipients.
    fn needs_smtputf8(&self) -> bool {
        let sender = match &self.reverse_path {
            ReversePath::Null => true,
            ReversePath::Address(address) => address.local.as_str().is_ascii(),
        };
        self.smtputf8 || !sender
    }

    /// True if MAIL carries the parameter SMTPUTF8.
    pub(super) fn uses_smtputf8(&self, offered: &RemoteCapabilities) -> bool {
        let any = self.recipients.iter().any(EnvelopeRecipient::needs_smtputf8);
        offered.smtputf8 && (any || self.needs_smtputf8())
    }

    /// Extension that this message needs and the remote does not offer, if any.
    pub(super) fn missing_capability(
        &self,
        offered: &RemoteCapabilities,
        tls: ConnectionSecurity,
    ) -> Option<MissingCapability> {
        if self.require_tls
            && !can_require_tls(offered, tls)
            && self.reverse_path != ReversePath::Null
        {
            return Some(MissingCapability::RequireTls);
        }
        if self.needs_smtputf8() && !offered.smtputf8 {
            return Some(MissingCapability::SmtpUtf8);
        }
        // An 8-bit message goes unchanged to a host without 8BITMIME, as with Exim and qmail. Hosts
        // that strip the eighth bit no longer exist, and downgrading, as in RFC 6152 §3 and Postfix,
        // breaks DKIM signatures (RFC 6376).
        if self.body == BodyType::BinaryMime && !(offered.binary_mime && offered.chunking) {
            return Some(MissingCapability::BinaryMime);
        }
        let size_max = offered.size_max.filter(|size_max| self.size > *size_max)?;
        Some(MissingCapability::Size { size_max })
    }

    /// Formats the MAIL command, including `<CR><LF>`. Parameters that the remote host does not
    /// support are omitted; [`Self::missing_capability`] has already rejected the message if one of
    /// them is required.
    pub(super) fn mail_command(&self, offered: &RemoteCapabilities) -> String {
        let mut line = format!("MAIL FROM:{}", self.reverse_path);
        if offered.size {
            push(&mut line, format_args!(" SIZE={}", self.size));
        }
        let smtputf8 = self.uses_smtputf8(offered);
        match self.body {
            BodyType::BinaryMime => line.push_str(" BODY=BINARYMIME"),
            // RFC 6531 §3.6: UTF-8 in the header also makes the message 8-bit.
            BodyType::SevenBit if !smtputf8 => {}
            _ if offered.eight_bit_mime => line.push_str(" BODY=8BITMIME"),
            _ => {}
        }
        if smtputf8 {
            line.push_str(" SMTPUTF8");
        }
        if self.require_tls {
            line.push_str(" REQUIRETLS");
        }
        if offered.dsn {
            match self.ret {
                Some(RetParameter::Full) => line.push_str(" RET=FULL"),
                Some(RetParameter::Headers) => line.push_str(" RET=HDRS"),
                None => {}
            }
            let envid = self.envid.as_deref().filter(|id| id.len() <= limits::ENVID_LEN_MAX);
            if let Some(envid) = envid {
                push(&mut line, format_args!(" ENVID={}", crate::encode_xtext(envid)));
            }
        }
        line.push_str("\r\n");
        line
    }
}

/// True if REQUIRETLS can be used: the remote offers it and is verified (RFC 8689 §4.2.1).
pub(super) fn can_require_tls(offered: &RemoteCapabilities, tls: ConnectionSecurity) -> bool {
    offered.require_tls && tls == ConnectionSecurity::Verified
}

impl EnvelopeRecipient {
    /// Creates a recipient without DSN parameters.
    pub fn new(path: ForwardPath) -> EnvelopeRecipient {
        EnvelopeRecipient { path, notify: None, original: None }
    }

    pub(super) fn needs_smtputf8(&self) -> bool {
        match &self.path {
            ForwardPath::Postmaster => false,
            ForwardPath::Address(Address { local, .. }) | ForwardPath::Local(local) => {
                !local.as_str().is_ascii()
            }
        }
    }

    pub(super) fn domain(&self) -> Option<&Domain> {
        match &self.path {
            ForwardPath::Postmaster | ForwardPath::Local(_) => None,
            ForwardPath::Address(address) => Some(&address.domain),
        }
    }

    /// Formats the RCPT command, including `<CR><LF>`.
    pub(super) fn rcpt_command(&self, offered: &RemoteCapabilities, smtputf8: bool) -> String {
        let mut line = match &self.path {
            ForwardPath::Postmaster => "RCPT TO:<postmaster>".to_owned(),
            ForwardPath::Address(address) => format!("RCPT TO:<{address}>"),
            ForwardPath::Local(local) => format!("RCPT TO:<{local}>"),
        };
        if offered.dsn {
            if let Some(notify) = self.notify {
                push(&mut line, format_args!(" NOTIFY={}", notify_value(notify)));
            }
            if let Some(original) = self.original.as_ref().and_then(|o| orcpt_value(o, smtputf8)) {
                push(&mut line, format_args!(" ORCPT={original}"));
            }
        }
        line.push_str("\r\n");
        line
    }
}

fn push(line: &mut String, arguments: std::fmt::Arguments<'_>) {
    line.write_fmt(arguments).expect("writing to a String cannot fail");
}

/// Value of NOTIFY (RFC 3461 §4.1).
fn notify_value(notify: NotifyParameter) -> String {
    let words = [(notify.success, "SUCCESS"), (notify.failure, "FAILURE"), (notify.delay, "DELAY")];
    let words: Vec<&str> = words.iter().filter(|(on, _)| *on).map(|(_, word)| *word).collect();
    match words.as_slice() {
        [] => "NEVER".to_owned(),
        words => words.join(","),
    }
}

/// Value of ORCPT (RFC 3461 §4.2; RFC 6533 §3 for `utf-8`). `None` if it cannot be expressed: the type is not an atom,
/// or the value is too long.
fn orcpt_value(original: &OriginalRecipient, smtputf8: bool) -> Option<String> {
    let kind = original.address_type.as_str();
    let atom = |b: u8| b.is_ascii_alphanumeric() || b == b'-';
    if kind.is_empty() || !kind.bytes().all(atom) {
        return None;
    }
    let address = match kind {
        "utf-8" => unitext(&original.address, smtputf8),
        _ => crate::encode_xtext(&original.address),
    };
    let value = format!("{kind};{address}");
    (value.len() <= limits::ORCPT_LEN_MAX && !address.is_empty()).then_some(value)
}

/// Encodes an address of type `utf-8` (RFC 6533 §3). Existing escapes are kept. Whitespace and
/// control characters are always escaped, and non-ASCII characters are escaped unless SMTPUTF8 is
/// in use.
fn unitext(text: &str, smtputf8: bool) -> String {
    let mut encoded = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '!'..='~' => encoded.push(c),
            c if smtputf8 && !c.is_ascii() && !c.is_control() && !c.is_whitespace() => {
                encoded.push(c)
            }
            c => push(&mut encoded, format_args!("\\x{{{:X}}}", u32::from(c))),
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command;

    fn everything() -> RemoteCapabilities {
        RemoteCapabilities {
            size: true,
            eight_bit_mime: true,
            smtputf8: true,
            dsn: true,
            require_tls: true,
            binary_mime: true,
            chunking: true,
            ..RemoteCapabilities::default()
        }
    }

    fn envelope(from: &str) -> SmtpEnvelope {
        let reverse_path = match from {
            "" => ReversePath::Null,
            from => ReversePath::Address(from.parse_address()),
        };
        SmtpEnvelope::new(reverse_path, vec![recipient("c@d.test")], 100)
    }

    fn recipient(to: &str) -> EnvelopeRecipient {
        EnvelopeRecipient::new(ForwardPath::Address(to.parse_address()))
    }

    trait ParseAddress {
        fn parse_address(&self) -> Address;
    }

    impl ParseAddress for str {
        fn parse_address(&self) -> Address {
            Address::parse(self).unwrap()
        }
    }

    #[test]
    fn writes_mail_with_what_is_offered() {
        let full = SmtpEnvelope {
            body: BodyType::EightBitMime,
            require_tls: true,
            ret: Some(RetParameter::Headers),
            envid: Some("a+b=c d".into()),
            ..envelope("j\u{fc}@b.test")
        };
        assert_eq!(
            full.mail_command(&everything()),
            "MAIL FROM:<j\u{fc}@b.test> SIZE=100 BODY=8BITMIME SMTPUTF8 REQUIRETLS RET=HDRS ENVID=a+2Bb+3Dc+20d\r\n"
        );
        assert_eq!(envelope("").mail_command(&RemoteCapabilities::default()), "MAIL FROM:<>\r\n");
        let binary = SmtpEnvelope { body: BodyType::BinaryMime, ..envelope("a@b.test") };
        assert_eq!(
            binary.mail_command(&everything()),
            "MAIL FROM:<a@b.test> SIZE=100 BODY=BINARYMIME\r\n"
        );
    }

    #[test]
    fn writes_rcpt_with_what_is_offered() {
        let mut to = recipient("\"a b\"@d.test");
        assert_eq!(to.rcpt_command(&everything(), false), "RCPT TO:<\"a b\"@d.test>\r\n");
        to.notify = Some(NotifyParameter { success: true, failure: false, delay: true });
        to.original =
            Some(OriginalRecipient { address_type: "rfc822".into(), address: "x+y@d.test".into() });
        assert_eq!(
            to.rcpt_command(&everything(), false),
            "RCPT TO:<\"a b\"@d.test> NOTIFY=SUCCESS,DELAY ORCPT=rfc822;x+2By@d.test\r\n"
        );
        assert_eq!(
            to.rcpt_command(&RemoteCapabilities::default(), false),
            "RCPT TO:<\"a b\"@d.test>\r\n"
        );
        to.notify = Some(NotifyParameter::default());
        to.original = Some(OriginalRecipient {
            address_type: "utf-8".into(),
            address: "j\u{fc}\\x{20}@d.test".into(),
        });
        assert!(
            to.rcpt_command(&everything(), true)
                .ends_with(" NOTIFY=NEVER ORCPT=utf-8;j\u{fc}\\x{20}@d.test\r\n")
        );
        assert!(
            to.rcpt_command(&everything(), false)
                .ends_with(" ORCPT=utf-8;j\\x{FC}\\x{20}@d.test\r\n")
        );
    }

    #[test]
    fn no_parameter_breaks_the_line() {
        let evil = "a\r\nRSET\r\n \0+=\u{85}";
        let mut mail = envelope("a@b.test");
        mail.envid = Some(evil.into());
        let mut to = recipient("c@d.test");
        for kind in ["rfc822", "utf-8", "x\r\n", ""] {
            to.original =
                Some(OriginalRecipient { address_type: kind.into(), address: evil.into() });
            for line in [mail.mail_command(&everything()), to.rcpt_command(&everything(), true)] {
                let inside = line.strip_suffix("\r\n").unwrap();
                assert!(!inside.contains(char::is_control), "{line:?}");
            }
        }
        to.original =
            Some(OriginalRecipient { address_type: "rfc822".into(), address: "x".repeat(500) });
        assert_eq!(to.rcpt_command(&everything(), false), "RCPT TO:<c@d.test>\r\n");
    }

    #[test]
    fn our_own_server_reads_it() {
        let mail = SmtpEnvelope { envid: Some("q+1 =".into()), ..envelope("a@b.test") };
        let read = command::parse(mail.mail_command(&everything()).trim_end()).unwrap();
        let command::ClientCommand::Mail(read) = read else { panic!("{read:?}") };
        assert_eq!((read.envid, read.size), (mail.envid, Some(100)));
        let mut to = recipient("\"a>\\\\b\"@d.test");
        to.original = Some(OriginalRecipient {
            address_type: "rfc822".into(),
            address: "a >+=b@d.test".into(),
        });
        let read = command::parse(to.rcpt_command(&everything(), false).trim_end()).unwrap();
        let command::ClientCommand::Rcpt(read) = read else { panic!("{read:?}") };
        assert_eq!((read.path, read.original), (to.path, to.original));
    }

    #[test]
    fn says_what_is_lacking() {
        let none = RemoteCapabilities::default();
        let lacks = |envelope: &SmtpEnvelope, offered: &RemoteCapabilities, tls| {
            envelope.missing_capability(offered, tls)
        };
        assert_eq!(lacks(&envelope("a@b.test"), &none, ConnectionSecurity::Off), None);
        let header = SmtpEnvelope { smtputf8: true, ..envelope("") };
        for mail in [&header, &envelope("j\u{fc}@b.test")] {
            assert_eq!(
                lacks(mail, &none, ConnectionSecurity::Off),
                Some(MissingCapability::SmtpUtf8)
            );
            assert_eq!(lacks(mail, &everything(), ConnectionSecurity::Off), None);
        }
        let secret = SmtpEnvelope { require_tls: true, ..envelope("a@b.test") };
        for (offered, tls) in [
            (&none, ConnectionSecurity::Verified),
            (&everything(), ConnectionSecurity::Unverified),
            (&everything(), ConnectionSecurity::Off),
        ] {
            assert_eq!(lacks(&secret, offered, tls), Some(MissingCapability::RequireTls));
        }
        assert_eq!(lacks(&secret, &everything(), ConnectionSecurity::Verified), None);
        let binary = SmtpEnvelope { body: BodyType::BinaryMime, ..envelope("") };
        let dots = RemoteCapabilities { chunking: false, ..everything() };
        assert_eq!(
            lacks(&binary, &dots, ConnectionSecurity::Off),
            Some(MissingCapability::BinaryMime)
        );
        let eight = SmtpEnvelope { body: BodyType::EightBitMime, ..envelope("") };
        assert_eq!(lacks(&eight, &none, ConnectionSecurity::Off), None);
        assert_eq!(eight.mail_command(&none), "MAIL FROM:<>\r\n");
        let small = RemoteCapabilities { size: true, size_max: Some(99), ..none };
        assert_eq!(
            lacks(&envelope(""), &small, ConnectionSecurity::Off),
            Some(MissingCapability::Size { size_max: 99 })
        );
    }
}
