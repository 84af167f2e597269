//! By-products of tokenising, kept so that content rules need not parse the message again.

use std::ops::Range;

use mailrook_types::{BodyPart, Envelope};

/// Parsed message, within the [`limits`](crate::limits) of the tokeniser.
#[derive(Debug)]
pub struct MessageContent {
    /// Main header fields.
    pub envelope: Envelope,
    /// MIME structure.
    pub root: BodyPart,
    /// Text parts.
    pub texts: Vec<TextContent>,
}

/// Decoded text part, in lower case.
#[derive(Debug)]
pub struct TextContent {
    /// Visible text.
    pub text: String,
    /// Target of each HTML link, and the range of its label in `text`.
    pub anchors: Vec<(String, Range<usize>)>,
}
