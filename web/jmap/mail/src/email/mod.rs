//! Emails: their properties, and the methods `Email/…` (RFC 8621 §4).

mod body_lists;
mod body_ranges;
mod by_mailbox;
mod changes;
mod copy;
mod create;
mod decoded_size;
mod fields;
mod get;
mod import;
mod message;
mod parse;
mod part;
mod place;
mod set;
mod training;

use mailrook_store_api::{ParsedMessageDetail, StoreError, shard::EmailDetail};
use mailrook_types::BodyPart;

use self::{body_lists::BodyLists, part::NumberedPart};
pub(crate) use self::{
    changes::{email_changes, thread_changes},
    copy::copy,
    get::get,
    import::{import, remove_file_prefix},
    parse::parse,
    set::{is_successor, set},
};
#[cfg(test)]
pub(crate) use self::{fields::EmailFields, message::Message};

/// `hasAttachment` of a message.
pub(crate) fn has_attachment(structure: &BodyPart) -> bool {
    BodyLists::new(NumberedPart::root(structure)).has_attachment
}

/// `partId` and name of the part with this IMAP part number, or of the attached message that contains it.
pub(crate) fn enclosing_part(structure: &BodyPart, section: &[u32]) -> (String, Option<String>) {
    let mut part = NumberedPart::root(structure);
    for number in section {
        match (1..).zip(part.children()).find(|(at, _): &(u32, _)| at == number) {
            Some((_, child)) => part = child,
            None => break,
        }
    }
    let name = part.name();
    (part.id, name)
}

/// Decodes the stored details of a message.
pub(crate) fn decode_detail(stored: &EmailDetail) -> Result<ParsedMessageDetail, StoreError> {
    ParsedMessageDetail::decode_copy(&stored.prefix, &stored.detail).map_err(|error| {
        let hash = stored.hash;
        StoreError::Internal(format!("the details of message {hash} cannot be read: {error}"))
    })
}
