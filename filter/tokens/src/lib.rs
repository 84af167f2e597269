//! Tokens of a message.
//!
//! - *Header* (`header`): subject words and word pairs, the sender, relay hosts, and the mail
//!   client.
//! - *Text* (`word`): words as the reader sees them. In HTML, visible and apparently hidden text
//!   are kept separate (`html`).
//! - *Links* (`link`): host, domain and top-level domain.
//! - *Parts*: media types, and the names of attachments.
//!
//! Case and digits are normalized. Each kind of token has its own prefix, so "free" in the subject
//! differs from "free" in the body.
//!
//! Word pairs in the body are omitted. On SpamAssassin's public corpus they double the
//! number of tokens and catch less spam at the same false positive rate.
//!
//! Only fields written on the sender's side are tokenised; fields added by this server or another
//! filter must not be learnt.
//!
//! *Architecture Invariant:* this crate does not depend on the store, so that a command can send a
//! message's tokens instead of the message.

mod content;
mod header;
mod html;
pub mod limits;
mod link;
mod sketch;
mod token_hash;
mod word;

use std::collections::{HashMap, HashSet};

use mailrook_mime::{decode_header, decode_part_text, parse_structure};
use mailrook_types::{BodyPart, PartContent};
use thiserror::Error;

pub use content::{MessageContent, TextContent};
pub use sketch::TextSketch;
use sketch::{SketchBuilder, split_signature};
use token_hash::TextHash;
pub use token_hash::{BuildTokenHasher, TOKEN_SCHEME_VERSION, TokenHash, TokenHasher};

/// Number of hexadecimal digits in a token's text form.
const TOKEN_DIGITS: usize = 10;

/// Number of tokens that few messages exceed. Growing their set would insert each again.
const TOKENS_EXPECTED: usize = 400;

/// Error for tokens from an incompatible version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the tokens were produced by another version of Mailrook")]
pub struct TokenVersionError;

/// Sorted tokens of a message, without duplicates.
#[derive(Clone, Debug, Default, Eq)]
pub struct MessageTokens(Box<[TokenHash]>, Option<TextSketch>);

/// Compares only the tokens, because the text form has no sketch.
impl PartialEq for MessageTokens {
    fn eq(&self, other: &MessageTokens) -> bool {
        self.0 == other.0
    }
}

impl MessageTokens {
    /// Extracts the tokens of a message. Accepts any octets, returns at most [`limits::TOKENS_MAX`] tokens, and takes a
    /// bounded time.
    pub fn from_message(message: &[u8]) -> MessageTokens {
        MessageTokens::with_content(message).0
    }

    /// Like `from_message`, with the parsed message.
    pub fn with_content(message: &[u8]) -> (MessageTokens, Box<MessageContent>) {
        let mut collector = TokenCollector::default();
        let content = collector.read(message);
        (collector.finish(), Box::new(content))
    }

    /// Like `from_message`, with the text of each token for display.
    pub fn with_names(message: &[u8]) -> (MessageTokens, HashMap<TokenHash, String>) {
        let mut collector =
            TokenCollector { names: Some(HashMap::new()), ..TokenCollector::default() };
        collector.read(message);
        let names = collector.names.take().unwrap_or_default();
        (collector.finish(), names)
    }

    /// Serializes the tokens for another process: the scheme version, then the tokens in
    /// hexadecimal.
    pub fn to_text(&self) -> String {
        join_tokens(self.iter())
    }

    /// Text form of the tokens that are used for training.
    pub fn training_text(&self) -> String {
        join_tokens(self.training_tokens())
    }

    /// Parses tokens serialized by [`MessageTokens::to_text`].
    ///
    /// # Errors
    /// Fails if the text is malformed, or from another version of Mailrook.
    pub fn from_text(text: &str) -> Result<MessageTokens, TokenVersionError> {
        let digits = text.strip_prefix(&format!("{TOKEN_SCHEME_VERSION}:"));
        let digits = digits
            .filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
            .ok_or(TokenVersionError)?;
        if digits.len() % TOKEN_DIGITS != 0 || digits.len() > limits::TOKENS_MAX * TOKEN_DIGITS {
            return Err(TokenVersionError);
        }
        let token = |at: usize| {
            let digits = &digits[at..at + TOKEN_DIGITS];
            let number = u64::from_str_radix(digits, 16).map_err(|_| TokenVersionError)?;
            TokenHash::from_number(number).ok_or(TokenVersionError)
        };
        let starts = (0..digits.len()).step_by(TOKEN_DIGITS);
        let mut tokens = starts.map(token).collect::<Result<Vec<_>, _>>()?;
        tokens.sort_unstable();
        tokens.dedup();
        Ok(MessageTokens(tokens.into(), None))
    }

    /// Sketch of the first text that is long enough to have one.
    pub fn sketch(&self) -> Option<TextSketch> {
        self.1
    }

    /// Tokens in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = TokenHash> + '_ {
        self.0.iter().copied()
    }

    /// Returns the tokens used for training, at most [`limits::TRAINING_TOKENS_MAX`]. Those with
    /// the lowest hashes are chosen, so that a token's position in the message does not matter.
    pub fn training_tokens(&self) -> impl ExactSizeIterator<Item = TokenHash> + '_ {
        self.iter().take(limits::TRAINING_TOKENS_MAX)
    }
}

fn join_tokens(tokens: impl Iterator<Item = TokenHash>) -> String {
    let mut text = format!("{TOKEN_SCHEME_VERSION}:");
    tokens.for_each(|token| text.push_str(&token.to_string()));
    text
}

/// Collects tokens up to the limits.
#[derive(Default)]
struct TokenCollector {
    found: HashSet<TokenHash, BuildTokenHasher>,
    names: Option<HashMap<TokenHash, String>>,
    /// Octets of text read so far.
    text_bytes: usize,
    is_in_text: bool,
    texts: Vec<TextContent>,
    sketch: Option<TextSketch>,
}

impl TokenCollector {
    fn read(&mut self, message: &[u8]) -> MessageContent {
        let message = &message[..message.len().min(limits::MESSAGE_BYTES_MAX)];
        self.found.reserve(TOKENS_EXPECTED);
        let (envelope, root) = parse_structure(message);
        header::read_header(self, message, &envelope, &root);
        self.add_part(message, &root);
        MessageContent { envelope, root, texts: std::mem::take(&mut self.texts) }
    }

    fn finish(&mut self) -> MessageTokens {
        let mut tokens: Box<[TokenHash]> = self.found.drain().collect();
        tokens.sort_unstable();
        MessageTokens(tokens, self.sketch)
    }

    /// Adds a token with the prefix `kind`.
    fn add(&mut self, kind: &'static str, text: &str) {
        self.insert(TextHash::EMPTY.with(kind).with(text), || format!("{kind}{text}"));
    }

    fn insert(&mut self, hash: TextHash, name: impl FnOnce() -> String) {
        let max = match self.is_in_text {
            true => limits::TOKENS_MAX,
            false => limits::NON_TEXT_TOKENS_MAX,
        };
        if self.found.len() >= max {
            return;
        }
        let token = hash.token();
        if self.found.insert(token)
            && let Some(names) = &mut self.names
        {
            names.insert(token, name());
        }
    }

    /// Adds the words of a text.
    fn add_words(&mut self, kind: &'static str, text: &str) {
        let start = TextHash::EMPTY.with(kind);
        word::for_each_word(text, |word| {
            self.insert(start.with(word), || format!("{kind}{word}"));
        });
    }

    /// Adds the words that the reader sees, and sketches them in the same pass.
    fn add_visible_words(&mut self, text: &str) {
        if self.sketch.is_some() {
            return self.add_words("", text);
        }
        let (text, signature) = split_signature(text);
        let mut sketch = SketchBuilder::new();
        word::for_each_word(text, |word| {
            let hash = TextHash::EMPTY.with(word);
            sketch.add(hash);
            self.insert(hash, || word.to_owned());
        });
        self.sketch = sketch.finish();
        self.add_words("", signature);
    }

    /// Adds each pair of adjacent words.
    fn add_word_pairs(&mut self, kind: &'static str, text: &str) {
        let start = TextHash::EMPTY.with(kind);
        let mut before = String::new();
        word::for_each_word(text, |word| {
            if !before.is_empty() {
                let pair = start.with(&before).with(" ").with(word);
                self.insert(pair, || format!("{kind}{before} {word}"));
                before.clear();
            }
            before.push_str(word);
        });
    }

    fn add_part(&mut self, message: &[u8], part: &BodyPart) {
        let media_type = format!(
            "{}/{}",
            part.fields.media_type.to_ascii_lowercase(),
            part.fields.media_subtype.to_ascii_lowercase()
        );
        self.add("type:", &media_type);
        self.add_parameters(part);
        match &part.content {
            PartContent::Text(_) => {
                self.is_in_text = true;
                self.add_text(message, part, media_type == "text/html");
                self.is_in_text = false;
            }
            // The last alternative is shown (RFC 2046 §5.1.4). It is read first, so that the others cannot use up the
            // limits.
            PartContent::Multipart(multipart) if media_type == "multipart/alternative" => {
                for part in multipart.parts.iter().rev() {
                    self.add_part(message, part);
                }
            }
            PartContent::Multipart(multipart) => {
                for part in &multipart.parts {
                    self.add_part(message, part);
                }
            }
            PartContent::Message { body, .. } => self.add_part(message, body),
            PartContent::Basic => {}
        }
    }

    /// Adds tokens for a MIME part's charset and file names.
    fn add_parameters(&mut self, part: &BodyPart) {
        let disposition = part.fields.disposition.iter();
        let of_disposition = disposition.flat_map(|(_, parameters)| parameters);
        for (name, value) in part.fields.parameters.iter().chain(of_disposition) {
            let name = name.trim_end_matches('*');
            let value = || word::normalize(&decode_header(value));
            if name.eq_ignore_ascii_case("charset") {
                self.add("charset:", &value());
            } else if name.eq_ignore_ascii_case("name") || name.eq_ignore_ascii_case("filename") {
                let value = value();
                if let Some((_, extension)) = value.rsplit_once('.') {
                    self.add("file:.", extension);
                }
                self.add_words("file:", &value);
            }
        }
    }

    fn add_text(&mut self, message: &[u8], part: &BodyPart, is_html: bool) {
        let room = limits::TEXT_BYTES_MAX.saturating_sub(self.text_bytes);
        if room == 0 {
            return;
        }
        let text = decode_part_text(message, part, room);
        self.text_bytes += text.len();
        if text.len() >= room {
            // Very long text, possibly intended to hide what follows.
            self.add("text", "(cut)");
        }
        let mut text = match is_html {
            true => html::lowercase_markup(&text),
            false => word::lowercase(&text),
        };
        let mut hidden = String::new();
        let mut anchors = Vec::new();
        if is_html {
            let page = html::read_html(&text);
            for mark in page.traits {
                self.add("html:", mark);
            }
            let mut urls: Vec<String> =
                page.links.iter().map(|link| link::normalize_url(link)).collect();
            let links = word::normalize_numbers(&urls.join("\n"));
            for (link, label) in page.anchors {
                anchors.push((std::mem::take(&mut urls[link]), label));
            }
            link::find_links(&links, |link| self.add_link(link));
            (text, hidden) = (page.text, page.hidden);
        }
        let content = TextContent { text, anchors };
        let text = word::normalize_numbers(&content.text);
        self.texts.push(content);
        link::find_links(&text, |link| self.add_link(link));
        self.add_visible_words(&text);
        self.add_words("hidden:", &word::normalize_numbers(&hidden));
    }

    fn add_link(&mut self, link: link::Link<'_>) {
        for mark in link.suspicious_traits() {
            self.add("link:", mark);
        }
        self.add_host("link:", link.host);
    }

    /// Adds tokens for a host name, its domain and its top-level domain, or for the network of an
    /// IP address.
    fn add_host(&mut self, kind: &'static str, host: &str) {
        for part in link::host_parts(host) {
            self.add(kind, part);
        }
    }
}

#[cfg(test)]
mod tests;
