//! Loop control and blocked senders for `redirect` (RFC 5228 §4.2).

use mailrook_mime::parse_header_fields;
use mailrook_types::Address;

use crate::parse_mailbox;

/// Field in which each delivery and redirect records the account's address (RFC 9228).
pub const MARK_FIELD: &str = "Delivered-To";

/// Maximum addresses that a message may have passed through. Local hops add no `Received`.
const HOPS_MAX: usize = 10;

/// True if the message has passed through `owner` or `target`, or through too many addresses.
/// `header` excludes the fields of this delivery.
pub fn is_redirect_loop(header: &[u8], owner: &Address, target: &Address) -> bool {
    let addresses = [owner, target].map(ToString::to_string);
    let marks = parse_header_fields(header).filter(|field| field.has_name(MARK_FIELD));
    marks.enumerate().any(|(hops, mark)| {
        let mark = mark.value.trim_ascii();
        let is_mark = |address: &String| mark.eq_ignore_ascii_case(address.as_bytes());
        hops + 1 >= HOPS_MAX || addresses.iter().any(is_mark)
    })
}

/// True if the author in `From` is one of `addresses`, which are in lower case.
pub fn is_from_any(header: &[u8], addresses: &[Address]) -> bool {
    !addresses.is_empty()
        && parse_header_fields(header)
            .find(|field| field.has_name("From"))
            .and_then(|field| parse_mailbox(&String::from_utf8_lossy(field.value)))
            .is_some_and(|(_, author)| addresses.contains(&author.to_lowercase()))
}
