//! Reader of messages: envelope, body structure, search signature, decoded text.
//!
//! [`parse_message`] reads a raw message and returns all that the store keeps beside it, so that a listing, a `FETCH`
//! of a part or a `SEARCH` need not read it again. Other functions read one thing out of the raw bytes: a section
//! ([`find_part`], [`select_header_fields`]), a decoded part ([`TransferDecoder`]), the occurrence of a text
//! ([`TextMatcher`]).
//!
//! The parser is our own, and not mail-parser: that one decodes and normalises as it reads, whereas IMAP wants
//! envelope strings undecoded and ranges exact to the byte, and every bound ([`mod@limits`]) has to hold inside the
//! walk. Nothing is refused: a message that breaks every rule has a structure, too, by the rules that the modules
//! state.
//!
//! All times are linear in the message's size, all results bounded. The same bytes give the same result in the same
//! version; another version may read them differently, so that the result is stored and never compared.
//!
//! *Architecture Invariant:* pure functions of bytes. This crate knows no storage, no protocol's session, no clock,
//! no randomness and no async runtime, and no input makes it fail.

mod address;
mod base_subject;
mod case;
mod character_reference;
mod charset;
mod date;
mod encode;
mod encoded_word;
mod header;
mod html;
pub mod limits;
mod parameter;
mod parsed_message;
mod part_header;
mod part_text;
mod preview;
mod search;
mod search_folding;
mod search_signature;
mod section;
mod structure;
mod text;
mod text_test;
mod threading_headers;
mod token;
mod transfer;

pub use address::parse_address_list;
pub use base_subject::{BaseSubject, extract_base_subject};
pub use case::fold_case;
pub use character_reference::decode_character_reference;
pub use charset::decode_charset;
pub use date::{SentDate, parse_date};
pub use encode::{
    ByteEdit, EncodingTarget, LINE_LEN_MAX, apply_edits, has_long_line, is_signed, plan_reencoding,
    requires_binary,
};
pub use encoded_word::decode_header;
pub use header::{HeaderField, HeaderFieldIter, parse_header_fields, select_header_fields, unfold};
pub use parameter::encode_extended_parameter;
pub use parsed_message::{ParsedMessage, parse_message, parse_structure};
pub use part_text::{PartText, read_part_text, render_html};
pub use preview::{PREVIEW_BODY_BYTES_MAX, part_preview, preview_candidates};
pub use search::TextMatcher;
pub use search_folding::fold_for_search;
pub use search_signature::{SearchNgrams, SearchScope, SearchSignature};
pub use section::{PartRef, body_range, find_part, header_range, slice_range};
pub use text::{collect_searchable_text, decode_part_text};
pub use text_test::{
    EnvelopeField, EnvelopeMatcher, SearchedParts, SearchedRange, TextTest, TextTestResult,
};
pub use threading_headers::{
    ThreadingHeaders, parse_message_ids, parse_references, parse_threading_headers,
};
pub use transfer::{TransferDecoder, UnknownTransferEncoding, decode_transfer, decoded_size};
