//! Loop detection (RFC 5321 §6.3): rejects a message that has passed through too many hosts, or
//! through this host too often.

use mailrook_smtp_proto::{EnhancedCode, ReplyCode, SmtpReply};
use mailrook_types::{Address, Domain};

/// Maximum number of `Received` fields. RFC 5321 §6.3 requires at least 100; the per-host limit
/// detects most loops earlier.
const HOPS_MAX: usize = 100;

/// Maximum number of `Received` fields added by this host. A message may return legitimately
/// (through a mailing list, or by being resent), but not ten times.
const OWN_HOPS_MAX: usize = 10;

/// Field with the address that a message was forwarded from, as in Postfix and qmail.
pub(crate) const FORWARDED_FIELD: &str = "Delivered-To";

/// Number of header octets searched: far more than a hundred fields of a kilobyte each.
const HEADER_LEN_MAX: usize = 256 * 1024;

/// Checks a received message for a mail loop.
pub(crate) fn check(octets: &[u8], hostname: &Domain) -> Result<(), SmtpReply> {
    let header = &octets[..octets.len().min(HEADER_LEN_MAX)];
    let (mut hops, mut own) = (0, 0);
    for field in
        mailrook_mime::parse_header_fields(header).filter(|field| field.has_name("Received"))
    {
        hops += 1;
        own += usize::from(is_received_by(field.value, hostname.as_str()));
        if hops > HOPS_MAX || own > OWN_HOPS_MAX {
            let text = "mail loop detected: too many hops";
            return Err(SmtpReply::new(
                ReplyCode::TransactionFailed554,
                EnhancedCode::ROUTING_LOOP,
                text,
            ));
        }
    }
    Ok(())
}

/// Checks whether a message may be forwarded from `address`. Forwarding adds a field with that
/// address, so each address forwards a message only once. Otherwise a message to two groups that
/// contain each other would double in every round.
pub(crate) fn check_forward(octets: &[u8], address: &Address) -> Result<(), SmtpReply> {
    let header = &octets[..octets.len().min(HEADER_LEN_MAX)];
    let address = address.to_string();
    let is_there = |value: &[u8]| value.trim_ascii().eq_ignore_ascii_case(address.as_bytes());
    let mut passed =
        mailrook_mime::parse_header_fields(header).filter(|field| field.has_name(FORWARDED_FIELD));
    if passed.any(|field| is_there(field.value)) {
        let text = format!("mail loop detected: already forwarded from {address}");
        return Err(SmtpReply::new(
            ReplyCode::TransactionFailed554,
            EnhancedCode::ROUTING_LOOP,
            text,
        ));
    }
    Ok(())
}

/// Checks whether a message may be sent to the back end of `address`, which may have sent it back.
pub(crate) fn check_backend(octets: &[u8], address: &Address) -> Result<(), SmtpReply> {
    if mailrook_sender::was_routed_to(octets, address) {
        return Err(SmtpReply::new(
            ReplyCode::TransactionFailed554,
            EnhancedCode::ROUTING_LOOP,
            "mail loop detected: the recipient's server sent the message back",
        ));
    }
    Ok(())
}

/// True if the value of a `Received` field has the clause `by hostname`.
fn is_received_by(value: &[u8], hostname: &str) -> bool {
    let mut words = value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    if !words.any(|word| word.eq_ignore_ascii_case(b"by")) {
        return false;
    }
    let name = words.next().unwrap_or_default();
    name.strip_suffix(b";").unwrap_or(name).eq_ignore_ascii_case(hostname.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(header: &str) -> bool {
        check(header.as_bytes(), &Domain::parse("mx.example.test").unwrap()).is_err()
    }

    #[test]
    fn counts_hops() {
        let hop = "Received: from a.test\r\n\tby b.test with ESMTP; x\r\n";
        assert!(!refused(&hop.repeat(100)));
        assert!(refused(&hop.repeat(101)));
        assert!(!refused(&format!("Subject: x\r\n\r\n{}", hop.repeat(110))));
        let own = "received: from a.test\r\n by MX.example.test; x\r\n";
        assert!(!refused(&own.repeat(10)));
        assert!(refused(&own.repeat(11)));
    }

    #[test]
    fn nothing_is_forwarded_twice_from_an_address() {
        let header =
            b"Delivered-To: All@example.test\r\nSubject: x\r\n\r\ndelivered-to: b@example.test\r\n";
        let refused = |text| check_forward(header, &Address::parse(text).unwrap()).is_err();
        assert!(refused("all@example.test"));
        assert!(!refused("b@example.test"));
    }
}
