//! Incoming message and recipient that a script is run for.

use mailrook_mime::{HeaderField, decode_header, parse_address_list, parse_header_fields};
use mailrook_types::{Address, Domain, HeaderAddress, ReversePath, Timestamp};

use crate::{Suppression, writer::one_line};

/// Fields that name the recipients of a message (RFC 5230 §4.5).
const RECIPIENT_FIELDS: [&str; 6] = ["To", "Cc", "Bcc", "Resent-To", "Resent-Cc", "Resent-Bcc"];

/// Maximum number of header recipients that are examined; ten times the minimum that RFC 5321
/// §4.5.3.1.8 demands for an envelope.
const RECIPIENTS_MAX: usize = 1_000;

/// Incoming message with its envelope and recipient.
#[derive(Clone, Copy, Debug)]
pub struct Trigger<'a> {
    /// Message as it was received. Only its header is read.
    pub message: &'a [u8],
    /// Envelope sender.
    pub sender: &'a ReversePath,
    /// Result of authenticating the envelope sender.
    pub sender_trust: SenderTrust,
    /// True if the filter classified the message as spam.
    pub is_spam: bool,
    /// Address of the account that owns the script.
    pub owner: &'a Address,
    /// Other addresses that are known to reach the account: the one in `RCPT TO`, and aliases. Only
    /// those among [`header_recipients`], the sender and the action's `:from` matter.
    pub aliases: &'a [Address],
    /// Name of this server, for the `Message-ID`.
    pub hostname: &'a Domain,
    /// Unique id of the delivery, from which each `Message-ID` is derived.
    pub id: &'a [u8],
    /// Date of the generated mail.
    pub now: Timestamp,
}

/// Evidence that the envelope sender really sent the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SenderTrust {
    /// The sender logged in, is a trusted host, or passed SPF or DKIM for its domain.
    Verified,
    /// The sender is unverified: the domain publishes no policy, or the message arrived by LMTP.
    Unknown,
    /// The message fails the SPF or DMARC policy of the sender's domain.
    Forged,
}

impl<'a> Trigger<'a> {
    /// True if `address` is the owner's, or one of the aliases.
    pub fn is_own(&self, address: &Address) -> bool {
        is_same(address, self.owner) || self.aliases.iter().any(|own| is_same(own, address))
    }

    /// Envelope sender, unless it is null.
    pub(crate) fn sender_address(&self) -> Result<&'a Address, Suppression> {
        match self.sender {
            ReversePath::Null => Err(Suppression::NullSender),
            ReversePath::Address(address) => Ok(address),
        }
    }

    /// Addresses in the first `From` field, up to a limit.
    pub(crate) fn authors(&self) -> impl Iterator<Item = Address> + use<'a> {
        let field = self.fields("From").take(1);
        let members = field.flat_map(|field| parse_address_list(field.value));
        let addresses = members.filter_map(|member| member_address(&member));
        addresses.take(RECIPIENTS_MAX)
    }

    /// Display name and address for `From`. An address that is not the owner's is replaced with
    /// `default`, because the mail is signed (RFC 5230 §4.3).
    pub(crate) fn author(&self, requested: Option<&str>, default: &Address) -> (String, Address) {
        match requested.and_then(parse_mailbox) {
            Some((name, address)) if self.is_own(&address) => (name, address),
            Some((name, _)) => (name, default.clone()),
            None => (String::new(), default.clone()),
        }
    }

    /// Fails if a program sent the message (RFC 3834 §2).
    pub(crate) fn check_not_auto_submitted(&self) -> Result<(), Suppression> {
        let mut keywords = self.fields("Auto-Submitted").map(|field| keyword(&field));
        match keywords.find(|keyword| keyword != "no") {
            Some(keyword) => Err(Suppression::AutoSubmitted(keyword)),
            None => Ok(()),
        }
    }

    pub(crate) fn fields(&self, name: &'a str) -> impl Iterator<Item = HeaderField<'a>> + use<'a> {
        parse_header_fields(self.message).filter(move |field| field.has_name(name))
    }

    /// Decoded first field of this name, on one line. `None` if it is missing or empty.
    pub(crate) fn text(&self, name: &'a str) -> Option<String> {
        let text = one_line(&decode_header(self.fields(name).next()?.value));
        (!text.is_empty()).then_some(text)
    }
}

/// Addresses in `To`, `Cc`, `Bcc` and their `Resent-` forms, up to a limit.
pub fn header_recipients(message: &[u8]) -> Vec<Address> {
    parse_header_fields(message)
        .filter(|field| RECIPIENT_FIELDS.iter().any(|name| field.has_name(name)))
        .flat_map(|field| parse_address_list(field.value))
        .filter_map(|member| member_address(&member))
        .take(RECIPIENTS_MAX)
        .collect()
}

/// Parses `Name <address>` or a bare address, as in `:from`. The name is empty if there is none.
pub fn parse_mailbox(text: &str) -> Option<(String, Address)> {
    let members = parse_address_list(text.as_bytes());
    members.iter().find_map(|member| {
        let name = decode_header(member.name.as_deref().unwrap_or_default());
        Some((one_line(&name), member_address(member)?))
    })
}

fn member_address(member: &HeaderAddress) -> Option<Address> {
    let local = std::str::from_utf8(member.mailbox.as_deref()?).ok()?;
    let host = std::str::from_utf8(member.host.as_deref()?).ok()?;
    if local == "MISSING_MAILBOX" || host == "MISSING_DOMAIN" {
        return None;
    }
    // The parser has removed the quotes.
    let local = local.replace('\\', "\\\\").replace('"', "\\\"");
    Address::parse_lenient(&format!("\"{local}\"@{host}")).ok()
}

/// Compares addresses case-insensitively, as the directory does.
pub(crate) fn is_same(one: &Address, other: &Address) -> bool {
    one.domain == other.domain && one.local.to_lowercase() == other.local.to_lowercase()
}

/// First word of a field in lower case, without comments and parameters.
pub(crate) fn keyword(field: &HeaderField<'_>) -> String {
    let mut depth = 0_usize;
    let outside_comments = field.value.iter().map(|byte| {
        match byte {
            b'(' => depth += 1,
            b')' => depth = depth.saturating_sub(1),
            byte if depth == 0 && byte.is_ascii_graphic() => return char::from(*byte),
            _ => {}
        }
        ' '
    });
    let word = outside_comments.skip_while(|c| *c == ' ').take_while(|c| !matches!(c, ' ' | ';'));
    word.take(64).collect::<String>().to_ascii_lowercase()
}
