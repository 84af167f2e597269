//! Base subjects (RFC 5256 §2.1): the part of a subject that replies and forwards share with the
//! original.

use crate::encoded_word::decode_header;

/// Subject without reply prefixes and mailing list tags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BaseSubject {
    /// Remaining subject text, as written.
    pub text: String,
    /// True if a reply or forward marker was removed.
    pub is_reply: bool,
}

/// Strips `Re:`, `Fwd:`, `[list]`, `(fwd)` and similar markers from a `Subject` value.
pub fn extract_base_subject(subject: &[u8]) -> BaseSubject {
    // Step 1: decode, and collapse white space.
    let decoded = decode_header(subject);
    let mut text = String::with_capacity(decoded.len());
    for word in decoded.split_whitespace() {
        if !text.is_empty() {
            text.push(' ');
        }
        text.push_str(word);
    }
    let mut is_reply = false;
    let mut rest = &text[..];
    loop {
        rest = without_trailers(rest, &mut is_reply);
        rest = without_leaders(rest, &mut is_reply);
        // Step 6: `[Fwd: …]`.
        let inner = strip_prefix_ignore_case(rest, "[fwd:").and_then(|rest| rest.strip_suffix(']'));
        let Some(inner) = inner else { break };
        rest = inner;
        is_reply = true;
    }
    BaseSubject { text: rest.to_owned(), is_reply }
}

/// Removes `(fwd)` and white space at the end (step 2).
fn without_trailers<'t>(text: &'t str, is_reply: &mut bool) -> &'t str {
    const TRAILER: &str = "(fwd)";
    let mut rest = text.trim_end_matches(' ');
    while let Some(start) = rest.len().checked_sub(TRAILER.len())
        && let Some(tail) = rest.get(start..)
        && tail.eq_ignore_ascii_case(TRAILER)
    {
        rest = rest[..start].trim_end_matches(' ');
        *is_reply = true;
    }
    rest
}

/// Removes prefixes (steps 3 to 5). Examines each character at most twice, whatever the brackets
/// contain.
fn without_leaders<'t>(text: &'t str, is_reply: &mut bool) -> &'t str {
    let mut rest = text.trim_start_matches(' ');
    loop {
        // `[list] [tag] Re[2]: …`
        let (mut last, mut tail) = (rest, rest);
        while let Some(next) = without_brackets(tail) {
            (last, tail) = (tail, next);
        }
        if let Some(next) = without_reply_prefix(tail) {
            rest = next.trim_start_matches(' ');
            *is_reply = true;
        } else if tail.is_empty() {
            // Keep the last bracketed text if the subject would otherwise be empty.
            return last;
        } else {
            return tail;
        }
    }
}

/// Removes a `subj-blob`: bracketed text without nested brackets, and trailing space.
fn without_brackets(text: &str) -> Option<&str> {
    let inner = text.strip_prefix('[')?;
    let end = inner.find(['[', ']'])?;
    let tail = inner[end..].strip_prefix(']')?;
    Some(tail.trim_start_matches(' '))
}

/// Removes a `subj-refwd`: `Re:`, `Fwd:` or `Fw:`, with an optional blob.
fn without_reply_prefix(text: &str) -> Option<&str> {
    // Try "fwd" before its prefix "fw".
    let mark = ["re", "fwd", "fw"];
    let tail = mark.iter().find_map(|mark| strip_prefix_ignore_case(text, mark))?;
    let tail = tail.trim_start_matches(' ');
    let tail = without_brackets(tail).unwrap_or(tail);
    tail.strip_prefix(':')
}

/// Strips the prefix `start`, case-insensitively.
fn strip_prefix_ignore_case<'t>(text: &'t str, start: &str) -> Option<&'t str> {
    let head = text.get(..start.len())?;
    head.eq_ignore_ascii_case(start).then(|| &text[start.len()..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_replies_add_is_taken_off() {
        for (subject, text, is_reply) in [
            ("hello", "hello", false),
            ("", "", false),
            ("Re: hello", "hello", true),
            ("RE : hello", "hello", true),
            ("re:re: Fwd:FW:\thello", "hello", true),
            ("Re[2]: hello", "hello", true),
            ("Re [x] : hello", "hello", true),
            ("[list] hello", "hello", false),
            ("[list] Re: [list] hello  there", "hello there", true),
            ("[a][b] [c]", "[c]", false),
            ("[a]", "[a]", false),
            ("[a] Re:", "", true),
            ("hello (fwd) (FWD) ", "hello", true),
            ("[Fwd: Re: [x] hello (fwd)]", "hello", true),
            ("[fwd: hello]", "hello", true),
            ("[fwd: a] b", "b", false),
            ("Regarding: hello", "Regarding: hello", false),
            ("Re hello", "Re hello", false),
            ("fwd", "fwd", false),
            ("[a [b] Re: c", "[a [b] Re: c", false),
            ("=?utf-8?q?Re:_Gr=C3=BC=C3=9Fe?=\r\n =?utf-8?q?_aus?=", "Grüße aus", true),
            ("Ré: é(fwd)", "Ré: é", true),
            ("ä", "ä", false),
        ] {
            let expected = BaseSubject { text: text.to_owned(), is_reply };
            assert_eq!(extract_base_subject(subject.as_bytes()), expected, "{subject:?}");
        }
    }

    #[test]
    fn long_subjects_take_no_longer_than_they_are() {
        // Quadratic algorithms would take minutes for each.
        for part in ["[]", "[x] re:", "(fwd)", "[fwd:", "re [", "["] {
            let subject = format!("{}x", part.repeat(1 << 20));
            extract_base_subject(subject.as_bytes());
            let subject = format!("x{}", part.repeat(1 << 20));
            extract_base_subject(subject.as_bytes());
        }
        let nested = format!("{}x{}", "[fwd:".repeat(1 << 18), "]".repeat(1 << 18));
        assert_eq!(extract_base_subject(nested.as_bytes()).text, "x");
    }
}
