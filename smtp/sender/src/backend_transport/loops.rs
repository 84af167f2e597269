//! Loop detection for mail that an external back end sends back to this cluster (RFC 5321 §6.3).
//!
//! A message for a back end gets a field that names its recipient. `Delivered-To` is unsuitable,
//! because the back end's own loop detection would bounce the message. If there are several
//! recipients, the field names none, so that they are not disclosed to each other. Should such a
//! message come back, it is sent to each recipient separately, so a loop is detected on the second
//! pass.

use mailrook_types::Address;

const ROUTED_FIELD: &str = "X-Mailrook-Routed-To";

/// Number of header octets searched. If a loop pushes the field beyond this limit, the hop count
/// ends the loop.
pub(super) const HEADER_LEN_MAX: usize = 64 << 10;

/// True if this message has already been sent to a back end for `address`.
pub fn was_routed_to(message: &[u8], address: &Address) -> bool {
    let address = address.to_string();
    routed_fields(message).any(|value| value.eq_ignore_ascii_case(address.as_bytes()))
}

/// True if this message has already been sent to a back end.
pub(super) fn was_routed(message: &[u8]) -> bool {
    routed_fields(message).next().is_some()
}

/// Formats the loop detection field, which names the recipient if the transaction has only one.
pub(super) fn routed_field(only: Option<&Address>) -> String {
    // The field must not make a message depend on SMTPUTF8.
    let only = only.map(Address::to_string).filter(|only| only.is_ascii());
    let value = only.as_deref().unwrap_or("undisclosed-recipients");
    format!("{ROUTED_FIELD}: {value}\r\n")
}

fn routed_fields(message: &[u8]) -> impl Iterator<Item = &[u8]> {
    mailrook_mime::parse_header_fields(&message[..message.len().min(HEADER_LEN_MAX)])
        .filter(|field| field.has_name(ROUTED_FIELD))
        .map(|field| field.value.trim_ascii())
}
