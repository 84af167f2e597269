//! Limits on how much of a message is tokenised. The rest is ignored.

/// Maximum message bytes read. Text comes before attachments, and the store returns this much in
/// one read.
pub const MESSAGE_BYTES_MAX: usize = 1 << 20;

/// Maximum bytes of decoded text, including markup: ten times a typical message.
pub const TEXT_BYTES_MAX: usize = 128 << 10;

/// Maximum header bytes read.
pub const HEADER_BYTES_MAX: usize = 64 << 10;

/// Maximum tokens per message. [`TEXT_BYTES_MAX`] of text yields at most 44,000 (three bytes each,
/// as in Chinese), so spam cannot displace its real words with leading invisible ones.
pub const TOKENS_MAX: usize = 50_000;

/// Maximum number of non-text tokens, which reserves room for text tokens.
pub const NON_TEXT_TOKENS_MAX: usize = 5_000;

/// Maximum tokens used for training. A typical message has 150, a long one 300. More add little,
/// and each costs five bytes in the Raft log.
pub const TRAINING_TOKENS_MAX: usize = 1_500;

/// Maximum word length. Longer words are code or keys, and all map to one token.
pub const WORD_CHARS_MAX: usize = 24;

/// Minimum word length, as in "no" or two ideographs.
pub const WORD_CHARS_MIN: usize = 2;

/// Maximum links per text. A newsletter has about fifty.
pub const LINKS_MAX: usize = 100;
