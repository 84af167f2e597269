//! `i;unicode-casemap` (RFC 5051): the canonical form of a string, and `:matches` on that form.

use std::ops::Range;

use unicode_normalization::char::{canonical_combining_class, decompose_compatible};

use crate::budget::{Budget, Fallible, OPERATION_STEPS, PARSED_BYTE_STEPS};
use crate::limits::CAPTURES_MAX;

/// Appends the titlecased canonical form of `text` (§2). Bytes that are not UTF-8 are copied, so
/// that one of them does not make the rest of a body case-sensitive.
pub(super) fn fold_into(text: &[u8], folded: &mut Vec<u8>, budget: &Budget) -> Fallible<()> {
    budget.charge(text.len() * 2)?;
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_ascii() {
                folded.push(character.to_ascii_uppercase() as u8);
                continue;
            }
            // The output is charged, because a character can grow elevenfold.
            let before = folded.len();
            fold_character(character, folded);
            budget.charge((folded.len() - before) * PARSED_BYTE_STEPS)?;
        }
        folded.extend_from_slice(chunk.invalid());
    }
    Ok(())
}

/// Returns the canonical form of a key, whose length the size of a script bounds.
pub(super) fn fold_key(key: &[u8]) -> Vec<u8> {
    let mut folded = Vec::new();
    for chunk in key.utf8_chunks() {
        for character in chunk.valid().chars() {
            fold_character(character, &mut folded);
        }
        folded.extend_from_slice(chunk.invalid());
    }
    folded
}

fn fold_character(character: char, folded: &mut Vec<u8>) {
    let mut push = |part: char| folded.extend_from_slice(part.encode_utf8(&mut [0; 4]).as_bytes());
    match character {
        // §2 uses UnicodeData.txt, which lists no decomposition for Hangul syllables.
        '\u{ac00}'..='\u{d7a3}' => push(character),
        _ => decompose_compatible(titlecase(character), push),
    }
}

/// Simple titlecase mapping of UnicodeData.txt, derived from the full uppercase mapping.
fn titlecase(character: char) -> char {
    let code = u32::from(character);
    let title = match code {
        // Digraphs such as ǆ.
        0x1c4..=0x1cc => 0x1c5 + (code - 0x1c4) / 3 * 3,
        0x1f1..=0x1f3 => 0x1f2,
        // Georgian has capitals, but no title case.
        0x10d0..=0x10ff => code,
        // Greek with an iota subscript, which upper case writes as two letters.
        0x1f80..=0x1faf => code | 8,
        0x1fb3 | 0x1fc3 | 0x1ff3 => code + 9,
        _ => {
            let mut upper = character.to_uppercase();
            match (upper.next(), upper.next()) {
                (Some(single), None) => single.into(),
                _ => code,
            }
        }
    };
    char::from_u32(title).unwrap_or(character)
}

/// Key of `:matches`. A `?` matches a character with its combining marks, so unlike in
/// [`Wildcard`](super::Wildcard), the segments between the stars have no fixed length.
#[derive(Clone, Debug)]
pub(super) struct UnicodeWildcard {
    /// Canonical form of the key, with [`STAR`] and [`ANY`] for its wildcards.
    units: Vec<u16>,
}

const STAR: u16 = 0x100;
const ANY: u16 = 0x101;

impl UnicodeWildcard {
    /// Finds the wildcards before it folds the literals, in which `？` becomes `?`.
    pub fn new(pattern: &[u8]) -> Self {
        let (mut units, mut literal) = (Vec::new(), Vec::new());
        let mut rest = pattern.iter().copied();
        while let Some(byte) = rest.next() {
            match byte {
                b'*' | b'?' => {
                    units.extend(fold_key(&literal).into_iter().map(u16::from));
                    units.push(if byte == b'*' { STAR } else { ANY });
                    literal.clear();
                }
                b'\\' => literal.push(rest.next().unwrap_or(byte)),
                _ => literal.push(byte),
            }
        }
        units.extend(fold_key(&literal).into_iter().map(u16::from));
        Self { units }
    }

    /// Matches a whole folded value. Returns the ranges of the value and of its first wildcards.
    pub fn find(&self, value: &[u8], budget: &Budget) -> Fallible<Option<Vec<Range<usize>>>> {
        budget.charge(self.units.len() + OPERATION_STEPS)?;
        let mut segments = self.units.split(|&unit| unit == STAR).peekable();
        let mut captures = Vec::from_iter(std::iter::once(0..value.len()));
        let (mut position, mut follows_star) = (0, false);
        let mut singles = Vec::new();
        while let Some(segment) = segments.next() {
            let is_last = segments.peek().is_none();
            let mut start = match is_last && follows_star && segment.is_empty() {
                true => value.len(),
                false => position,
            };
            // Every `*` matches as little as it can (RFC 5229 §3.2).
            let end = loop {
                let found = match_at(segment, value, start, &mut singles, budget)?;
                match found.filter(|&end| !is_last || end == value.len()) {
                    Some(end) => break end,
                    None if !follows_star || start == value.len() => return Ok(None),
                    None => start += first_character(&value[start..]).1,
                }
            };
            captures.extend(follows_star.then_some(position..start));
            captures.append(&mut singles);
            captures.truncate(CAPTURES_MAX);
            (position, follows_star) = (end, true);
        }
        Ok(Some(captures))
    }
}

/// Returns the end of `segment` if it matches at `position`, and the range of each `?` in `singles`.
fn match_at(
    segment: &[u16],
    value: &[u8],
    mut position: usize,
    singles: &mut Vec<Range<usize>>,
    budget: &Budget,
) -> Fallible<Option<usize>> {
    singles.clear();
    budget.charge(PARSED_BYTE_STEPS)?;
    for &unit in segment {
        let start = position;
        match value.get(position) {
            Some(_) if unit == ANY => {
                position += first_character(&value[position..]).1;
                while let (Some(mark), len) = first_character(&value[position..])
                    && canonical_combining_class(mark) != 0
                {
                    position += len;
                }
                budget.charge((position - start) * PARSED_BYTE_STEPS)?;
                singles.push(start..position);
            }
            Some(&byte) if unit == u16::from(byte) => {
                budget.charge(2)?;
                position += 1;
            }
            _ => return Ok(None),
        }
    }
    Ok(Some(position))
}

/// Returns the first character and its length; `None` and 1 if there is no valid one.
fn first_character(text: &[u8]) -> (Option<char>, usize) {
    let chunk = text[..text.len().min(4)].utf8_chunks().next();
    let character = chunk.and_then(|chunk| chunk.valid().chars().next());
    (character, character.map_or(1, char::len_utf8))
}

/// Converts ranges of the canonical form of `value` into ranges of `value`, because match variables
/// hold the original text. An offset inside a character's expansion moves to its end.
pub(super) fn unfold_ranges(
    value: &[u8],
    ranges: &mut [Range<usize>],
    budget: &Budget,
) -> Fallible<()> {
    budget.charge_parsing(value.len() * 2)?;
    let ends = ranges.iter_mut().flat_map(|range| [&mut range.start, &mut range.end]);
    let mut offsets: Vec<&mut usize> = ends.collect();
    offsets.sort_unstable();
    let (mut position, mut folded) = (0, Vec::new());
    for offset in offsets {
        while folded.len() < *offset {
            let (character, len) = first_character(&value[position..]);
            match character {
                Some(character) => fold_character(character, &mut folded),
                None => folded.push(value[position]),
            }
            position += len;
        }
        *offset = position;
    }
    Ok(())
}
