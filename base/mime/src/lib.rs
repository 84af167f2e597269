//! Message parser: envelope, body structure and decoded text.
//!
//! [`parse_message`] extracts all the metadata that the store keeps with a message, so that a
//! listing, a partial `FETCH` or a `SEARCH` need not parse it again. Other functions extract one
//! item from the raw bytes: a section ([`find_part`], [`select_header_fields`]), a decoded part
//! ([`TransferDecoder`]), or the searchable text ([`read_headers`], [`read_bodies`]).
//!
//! This crate has its own parser because mail-parser gives names and parameters only decoded, and
//! splits malformed multiparts differently from Dovecot. Every limit ([`mod@limits`]) is enforced
//! during the parse. Parsing never fails: even a thoroughly malformed message gets a
//! structure, by the rules documented in each module.
//!
//! All functions run in time linear in the message size and return bounded results. Results are
//! deterministic within one version but may differ between versions, so they are stored and never
//! compared.
//!
//! *Architecture Invariant:* pure functions of bytes. This crate uses no storage, protocol session,
//! clock, randomness or async runtime, and no input makes it fail.

mod address;
mod base64_counter;
mod base_subject;
mod binary_parts;
mod case;
mod character_reference;
mod charset;
mod date;
mod encode;
mod encoded_word;
mod header;
mod html;
mod html_tokenizer;
pub mod limits;
mod line_endings;
mod parameter;
mod parsed_message;
mod part_header;
mod part_text;
mod preview;
mod raster;
mod section;
mod split;
mod structure;
mod text;
mod text_encoding;
mod threading_headers;
mod token;
mod transfer;

pub use address::parse_address_list;
pub use base_subject::{BaseSubject, extract_base_subject};
pub use base64_counter::Base64Counter;
pub use binary_parts::{encode_binary_parts, normalize_message};
pub use case::{fold_case, fold_char};
pub use character_reference::decode_character_reference;
pub use charset::{decode as decode_or_guess_charset, decode_charset};
pub use date::{SentDate, parse_date};
pub use encode::{
    ByteEdit, EncodingTarget, LINE_LEN_MAX, apply_edits, encode_quoted_printable, has_long_line,
    is_signed, plan_reencoding, requires_binary,
};
pub use encoded_word::decode_header;
pub use header::{
    HeaderField, HeaderFieldIter, parse_header_fields, select_header_fields, truncate_to_fields,
    unfold,
};
pub use html_tokenizer::{HtmlTag, HtmlToken, HtmlTokenizer};
pub use line_endings::{count_bare_lfs, to_crlf};
pub use parameter::{encode_extended_parameter, parse_content_type, parse_disposition};
pub use parsed_message::{ParsedMessage, parse_message, parse_structure};
pub use part_header::truncate_to_lines;
pub use part_text::{PartText, read_part_text, render_html};
pub use preview::{PREVIEW_BODY_BYTES_MAX, part_preview, preview_candidates};
pub use raster::raster_media_type;
pub use section::{PartRef, body_range, find_part, header_range, slice_range};
pub use split::{depends_on_previous, find_split, is_invisible, is_trailing_jamo};
pub use text::{
    SearchScope, TextSink, collect_searchable_text, decode_part_text, read_bodies, read_headers,
    total_header_bytes,
};
pub use text_encoding::header_text;
pub use threading_headers::{
    ThreadingHeaders, parse_message_ids, parse_references, parse_threading_headers,
};
pub use transfer::{TransferDecoder, UnknownTransferEncoding, decode_transfer, decoded_size};
