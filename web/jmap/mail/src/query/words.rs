//! Words and phrases of a substring search, in header fields and contacts (RFC 8621 §4.4.1).

/// Splits a search string at white space, keeping quoted phrases together. All words must occur.
///
/// A quote starts a phrase only at the start of a word, and only if it is closed: `don't` is a
/// word.
pub fn parse_words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let phrase = match first {
            '"' | '\'' => parse_phrase(&rest[1..], first),
            _ => None,
        };
        let (word, after) = phrase.unwrap_or_else(|| {
            let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
            // Words match as substrings, so the prefix search `invoice*` needs no wildcard.
            let stem = rest[..end].trim_end_matches('*');
            let word = if stem.is_empty() { &rest[..end] } else { stem };
            (word.to_owned(), &rest[end..])
        });
        if !word.trim().is_empty() {
            words.push(word);
        }
        rest = after.trim_start();
    }
    words
}

/// Reads up to the closing quote, and returns the rest.
fn parse_phrase(text: &str, quote: char) -> Option<(String, &str)> {
    let mut phrase = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some((_, escaped @ ('"' | '\'' | '\\'))) => phrase.push(escaped),
                Some((_, other)) => phrase.extend(['\\', other]),
                None => return None,
            },
            c if c == quote => {
                let rest = &text[at + 1..];
                let ends_word = rest.chars().next().is_none_or(char::is_whitespace);
                return ends_word.then_some((phrase, rest));
            }
            c => phrase.push(c),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_phrases() {
        for (text, words) in [
            ("", &[][..]),
            ("  one\ttwo ", &["one", "two"]),
            ("\"one  two\" 'three four'", &["one  two", "three four"]),
            ("invoice* * 'a*'", &["invoice", "*", "a*"]),
            ("don't 'stop", &["don't", "'stop"]),
            (r#""a \"b\" \\ \c" d"#, &[r#"a "b" \ \c"#, "d"]),
            ("\"\" x", &["x"]),
            ("'a'b c", &["'a'b", "c"]),
        ] {
            assert_eq!(parse_words(text), words, "{text}");
        }
    }
}
