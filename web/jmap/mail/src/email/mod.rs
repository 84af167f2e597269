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

/// File names of a message's parts, without those inside attached messages.
pub(crate) fn file_names(structure: &BodyPart) -> impl Iterator<Item = String> {
    let leaves = NumberedPart::root(structure).leaves();
    leaves.into_iter().filter_map(|part| part.name())
}

/// Text parts to display, preferring plain text.
pub(crate) fn readable_parts(structure: &BodyPart) -> Vec<&BodyPart> {
    let lists = BodyLists::new(NumberedPart::root(structure));
    let texts = lists.text.into_iter().chain(lists.html);
    texts
        .filter(NumberedPart::is_text)
        .map(|part| part.part)
        .collect()
}

/// Decodes the stored details of a message.
pub(crate) fn decode_detail(stored: &EmailDetail) -> Result<ParsedMessageDetail, StoreError> {
    ParsedMessageDetail::decode(&stored.detail).map_err(|error| {
        let hash = stored.hash;
        StoreError::Internal(format!(
            "the details of message {hash} cannot be read: {error}"
        ))
    })
}
