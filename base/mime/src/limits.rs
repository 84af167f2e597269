//! Limits of this crate and their rationale. Content beyond a limit is omitted. This is never an
//! error, because a message is stored regardless of its structure.

/// Maximum parts per message, including nested ones. Dovecot defaults to 10,000 and recommends
/// 1,000; a newsletter has five, and a digest of a busy list a few hundred. The rest of the message
/// becomes one opaque part.
pub const PARTS_MAX: usize = 1_000;

/// Maximum nesting depth of multiparts and messages. Mail repeatedly forwarded as an attachment
/// reaches ten. Bounds the recursion in this crate and in consumers of its results.
pub const DEPTH_MAX: usize = 50;

/// Maximum bytes parsed per header section: ten times Postfix's `header_size_limit` of 100 KiB.
/// Later fields can still be fetched and searched, but are not reflected in the structure.
pub const HEADER_BYTES_MAX: usize = 1 << 20;

/// Maximum header bytes parsed per message, including part headers. A tiny field costs about 100
/// ns, so this keeps the worst case below a second.
pub const HEADER_BYTES_TOTAL_MAX: usize = 4 << 20;

/// Maximum header bytes searched per message; enough for 600,000 recipients. The worst case, with
/// only tiny fields, takes half a second.
pub const SEARCHED_HEADER_BYTES_MAX: usize = 16 << 20;

/// Maximum addresses across all envelopes of a message.
pub const ADDRESSES_MAX: usize = 10_000;

/// Maximum parameters per field; each RFC 2231 section counts as one.
pub const PARAMETERS_MAX: usize = 256;

/// Maximum tags per `Content-Language` field.
pub const LANGUAGES_MAX: usize = 64;

/// Maximum length of a media type, subtype, disposition or encoding (RFC 6838 §4.2 allows 127).
pub const TOKEN_BYTES_MAX: usize = 127;

/// Maximum boundary length. RFC 2046 §5.1.1 allows 70, but a line can hold 998 (RFC 5322 §2.1.1).
pub const BOUNDARY_BYTES_MAX: usize = 998;

/// Maximum stored size of envelope and structure together. Listing 100,000 messages reads these for
/// each one.
pub const STRUCTURE_BYTES_MAX: usize = 256 << 10;

/// Maximum message ids taken from `References`; the first and the most recent are kept.
pub const REFERENCES_MAX: usize = 50;

/// Maximum length of a message id: one line (RFC 5322 §2.1.1). Longer ids are skipped.
pub const MESSAGE_ID_BYTES_MAX: usize = 998;

/// Chunk size for decoding a part during search. Large enough to amortise the calls, and small
/// enough to stay in cache.
pub const CHUNK_BYTES: usize = 64 << 10;

/// Maximum bytes of an HTML part that are rendered for search; newsletters have about 100 KB.
/// Beyond this limit only the raw markup is searched, so phrases that span tags are not found.
pub const RENDERED_HTML_BYTES_MAX: usize = 8 << 20;
