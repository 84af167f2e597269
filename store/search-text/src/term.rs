//! Terms of a text.
//!
//! An encoded term is its [`TermKind`], its text, a zero, and one byte with the field (low three
//! bits) and the language of its passage. The forms of a word are thus neighbours in a dictionary.

use std::{borrow::Cow, collections::VecDeque, ops::Range};

use crate::{
    Field, Fields, Passage,
    address::{address_range, fold_address},
    compound::{is_long_word, may_be_compound},
    folding::fold,
    language::Language,
    token::{Gap, Token, for_each_token},
};

/// Version of the terms. Increase it with any change to the terms of a message, so that indexes are rebuilt.
pub const TERMS_VERSION: u32 = 3;

/// Number of characters in an n-gram. With two, 東京都 would match a text about 東京 and 京都.
pub(crate) const GRAM_LEN: usize = 3;

/// Maximum length of a term's text. A longer one is hashed.
const TEXT_BYTES_MAX: usize = 120;

/// Length above which a word with digits is hashed. Most are tracking codes or Base64.
const CODE_BYTES_MAX: usize = 24;

/// Bytes that a hashed text keeps, for prefix searches.
const HASHED_PREFIX_BYTES: usize = 10;

/// Maximum number of words in a [`Chain`]; a UUID has five.
const CHAIN_WORDS_MAX: usize = 5;

/// Minimum length of the letters or digits of `INV4711` that are found on their own.
const HALF_BYTES_MIN: usize = 3;

/// Section of the dictionary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum TermKind {
    /// `ann@example.org`, and `@example.org`.
    Address = b'a',
    /// Word that may have parts. Only these are scanned for a part.
    Compound = b'c',
    /// Extension of a file name.
    Extension = b'e',
    /// Up to [`GRAM_LEN`] characters of a script without spaces, from each position.
    Gram = b'g',
    /// Emoji, currency sign, or a name such as `c++`.
    Symbol = b's',
    /// Other spelling, which quoted keywords ignore: `email` for "e-mail".
    Variant = b'v',
    /// Any other word.
    Word = b'w',
}

/// Receiver of terms, with their positions in the text.
type TermSink<'s> = dyn FnMut(TermKind, &str, Range<usize>) + 's;

/// Decoded term.
pub(crate) struct Term<'t> {
    pub(crate) kind: u8,
    pub(crate) text: &'t [u8],
    pub(crate) field: u8,
    pub(crate) language: Language,
}

impl Term<'_> {
    pub(crate) fn decode(encoded: &[u8]) -> Option<Term<'_>> {
        let [kind, text @ .., 0, origin] = encoded else {
            return None;
        };
        Some(Term { kind: *kind, text, field: origin & 7, language: Language(origin >> 3) })
    }
}

/// Passes each encoded term of a passage to `each`, with its position.
pub(crate) fn for_each_term(passage: &Passage, each: &mut dyn FnMut(&[u8], Range<usize>)) {
    let (text, field) = (passage.text.as_str(), passage.field);
    let is_prose = !Fields::ADDRESSES.contains(field);
    let language = if is_prose { Language::detect(text) } else { Language::ENGLISH };
    let mut encoded = Vec::new();
    let sink: &mut TermSink<'_> = &mut |kind, text, range| {
        encoded.clear();
        encoded.push(kind as u8);
        encoded.extend_from_slice(shorten(kind, text).as_bytes());
        encoded.extend_from_slice(&[0, (language.0 << 3) | field as u8]);
        each(&encoded, range);
    };
    let (mut chain, mut grams) = (Chain::default(), Grams::default());
    for_each_token(text, &mut |token| {
        grams.push(token, sink);
        if !chain.extend(token) {
            chain.emit(sink);
            chain.restart(token);
        }
        if !token.is_unspaced {
            emit_word(text, token, language, sink);
        }
    });
    chain.emit(sink);
    grams.drain_to(0, sink);
    emit_addresses(text, false, sink);
    if is_prose {
        emit_addresses(text, true, sink);
    }
    for (at, symbol) in text.match_indices(is_symbol) {
        sink(TermKind::Symbol, symbol, at..at + symbol.len());
    }
    if field == Field::FileName
        && let Some((name, extension)) = text.rsplit_once('.')
    {
        sink(TermKind::Extension, &fold(extension.trim()), name.len()..text.len());
    }
}

/// Returns the kind of term that a word has.
pub(crate) fn word_kind(word: &str) -> TermKind {
    match word.len() <= TEXT_BYTES_MAX && may_be_compound(word) {
        true => TermKind::Compound,
        false => TermKind::Word,
    }
}

/// Replaces the end of an overlong text by a hash (FNV-1a).
pub(crate) fn shorten(kind: TermKind, text: &str) -> Cow<'_, str> {
    let is_code =
        text.len() > CODE_BYTES_MAX && kind != TermKind::Address && text.contains(is_digit);
    if !is_code && text.len() <= TEXT_BYTES_MAX {
        return Cow::Borrowed(text);
    }
    let hash = text
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    Cow::Owned(format!("{}{hash:x}", hashed_start(text)))
}

/// Returns the part of a hashed text that precedes the hash.
pub(crate) fn hashed_start(text: &str) -> String {
    format!("{}#", &text[..text.floor_char_boundary(HASHED_PREFIX_BYTES)])
}

/// True for currency signs and emoji.
pub(crate) fn is_symbol(c: char) -> bool {
    matches!(c, '$' | '£' | '¥' | '§' | '\u{20a0}'..='\u{20cf}' | '\u{2600}'..='\u{27bf}' | '\u{2b00}'..='\u{2bff}' | '\u{1f000}'..='\u{1faff}')
}

/// Returns the signs that make a letter a name, as in `C++` and `F#`.
pub(crate) fn name_suffix(text: &str, token: &Token) -> Option<&'static str> {
    let follows =
        |signs: &&str| token.text.len() == 1 && text[token.range.end..].starts_with(signs);
    ["++", "#"].into_iter().find(follows)
}

pub(crate) fn is_digit(c: char) -> bool {
    c.is_ascii_digit()
}

fn emit_word(text: &str, token: &Token, language: Language, sink: &mut TermSink<'_>) {
    let word = token.text.as_str();
    sink(word_kind(word), word, token.range.clone());
    // "Kundenportal" ends like an English adjective.
    if language.has_compounds() && is_long_word(word) && !may_be_compound(word) {
        sink(TermKind::Compound, word, token.range.clone());
    }
    if let Some(signs) = name_suffix(text, token) {
        sink(
            TermKind::Symbol,
            &format!("{word}{signs}"),
            token.range.start..token.range.end + signs.len(),
        );
    }
    // "INV000789" is invoice 789.
    let number = word.trim_start_matches(char::is_alphabetic);
    let unpadded = number.trim_start_matches('0');
    if number.starts_with('0') && unpadded.len() >= HALF_BYTES_MIN && unpadded.chars().all(is_digit)
    {
        sink(TermKind::Variant, unpadded, token.range.clone());
    }
    let starts_with_digit = word.starts_with(is_digit);
    if let Some(at) = word.find(|c| is_digit(c) != starts_with_digit)
        && !word[at..].contains(|c| is_digit(c) == starts_with_digit)
    {
        for half in [&word[..at], &word[at..]] {
            if half.len() >= HALF_BYTES_MIN {
                sink(TermKind::Variant, half, token.range.clone());
            }
        }
    }
}

fn emit_addresses(text: &str, is_prose: bool, sink: &mut TermSink<'_>) {
    for (at, _) in text.match_indices('@') {
        let Range { start, end } = address_range(text, at, is_prose);
        for range in [start..end, at..end] {
            sink(TermKind::Address, &fold_address(&text[range.clone()]), range);
        }
    }
}

/// Words that punctuation joins into one: `O'Brien`, `2025-2026`, `example.org`.
#[derive(Default)]
pub(crate) struct Chain {
    text: String,
    range: Range<usize>,
    words: usize,
}

impl Chain {
    /// Returns the term of `tokens` if they form one chain.
    pub(crate) fn join(tokens: &[Token]) -> Option<String> {
        let (first, rest) = tokens.split_first()?;
        let mut chain = Chain::default();
        chain.restart(first);
        rest.iter().all(|token| chain.extend(token)).then_some(chain.text)
    }

    fn restart(&mut self, token: &Token) {
        self.text.clone_from(&token.text);
        self.range = token.range.clone();
        self.words = usize::from(!token.is_unspaced);
    }

    /// Appends a token that continues the chain, without punctuation that writers may omit.
    fn extend(&mut self, token: &Token) -> bool {
        let Gap::Punctuation(joiner) = token.gap else {
            return false;
        };
        let is_number = self.text.ends_with(is_digit) && token.text.starts_with(is_digit);
        match joiner {
            _ if self.words == 0 || token.is_unspaced => return false,
            // A thousands separator.
            ',' | '.' | '\'' if is_number && token.text.len() == 3 => {}
            ',' | '/' | ':' | '-' if is_number => self.text.push(joiner),
            '-' => {}
            // "O'Brien" is also written "OBrien", but "I'll" is not "ill".
            '\'' if self.text.len() == 1 && token.text.len() > 2 => {}
            '\'' | '.' | '_' | '&' => self.text.push(joiner),
            _ => return false,
        }
        self.text.push_str(&token.text);
        self.range.end = token.range.end;
        self.words += 1;
        true
    }

    fn emit(&self, sink: &mut TermSink<'_>) {
        if (2..=CHAIN_WORDS_MAX).contains(&self.words) {
            sink(TermKind::Variant, &self.text, self.range.clone());
            if let Some(number) = self.bare_number() {
                sink(TermKind::Variant, number, self.range.clone());
            }
        }
    }

    /// Returns `1.2.3` for "v1.2.3", and `1234` for "1,234.50".
    fn bare_number(&self) -> Option<&str> {
        if let Some(version) = self.text.strip_prefix('v') {
            return version.starts_with(is_digit).then_some(version);
        }
        let (whole, fraction) = self.text.split_once(['.', ','])?;
        (self.words > 2 && fraction.len() <= 2 && whole.chars().all(is_digit)).then_some(whole)
    }
}

/// Sliding window over a run of unspaced characters.
#[derive(Default)]
struct Grams {
    text: String,
    /// Length in `text`, and position, of each character.
    characters: VecDeque<(usize, Range<usize>)>,
}

impl Grams {
    fn push(&mut self, token: &Token, sink: &mut TermSink<'_>) {
        self.drain_to(if token.continues_run() { GRAM_LEN - 1 } else { 0 }, sink);
        if token.is_unspaced {
            self.text.push_str(&token.text);
            self.characters.push_back((token.text.len(), token.range.clone()));
        }
    }

    fn drain_to(&mut self, kept: usize, sink: &mut TermSink<'_>) {
        while self.characters.len() > kept
            && let Some((len, range)) = self.characters.pop_front()
        {
            sink(TermKind::Gram, &self.text, range);
            self.text.drain(..len);
        }
    }
}
