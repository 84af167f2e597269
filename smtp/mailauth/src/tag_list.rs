//! Tag lists, `tag=value; tag=value`, of signatures, keys and policies (RFC 6376 §3.2).

use std::ops::Range;

/// Parsed tag list without duplicates.
#[derive(Debug)]
pub(crate) struct TagList<'a> {
    text: &'a str,
    tags: Vec<(&'a str, Range<usize>)>,
}

/// Maximum number of tags per tag list. Real lists have a dozen.
const TAGS_MAX: usize = 64;

impl<'a> TagList<'a> {
    /// Parses a list; `None` if it is malformed.
    pub(crate) fn parse(text: &'a [u8]) -> Option<TagList<'a>> {
        let text = std::str::from_utf8(text).ok()?;
        let mut tags: Vec<(&str, Range<usize>)> = Vec::new();
        let mut at = 0;
        for part in text.split(';') {
            let end = at + part.len();
            let is_last = end == text.len();
            if part.trim_ascii().is_empty() {
                // Only allowed after the last semicolon.
                if !is_last || tags.is_empty() {
                    return None;
                }
                break;
            }
            let (name, value) = part.split_once('=')?;
            let name = name.trim_ascii();
            let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic())
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            let is_new = tags.iter().all(|(known, _)| *known != name);
            if !is_name || !is_new || tags.len() == TAGS_MAX {
                return None;
            }
            tags.push((name, end - value.len()..end));
            at = end + 1;
        }
        Some(TagList { text, tags })
    }

    /// Name and value of the first tag.
    pub(crate) fn first(&self) -> Option<(&'a str, &'a str)> {
        let (name, range) = self.tags.first()?;
        Some((name, self.text[range.clone()].trim_ascii()))
    }

    /// Value without white space around it.
    pub(crate) fn get(&self, name: &str) -> Option<&'a str> {
        self.value_range(name).map(|range| self.text[range].trim_ascii())
    }

    /// Value without any white space, for values that may be folded anywhere.
    pub(crate) fn get_without_whitespace(&self, name: &str) -> Option<String> {
        let value = self.get(name)?;
        Some(value.split_ascii_whitespace().collect())
    }

    /// Position of a value in the text, with the white space around it.
    pub(crate) fn value_range(&self, name: &str) -> Option<Range<usize>> {
        let found = self.tags.iter().find(|(known, _)| *known == name)?;
        Some(found.1.clone())
    }
}

/// Members of a colon-separated list, without white space.
pub(crate) fn split_colon_list(list: &str) -> impl Iterator<Item = &str> {
    list.split(':').map(str::trim_ascii)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists() {
        let tags = TagList::parse(b" v=1; b = ab\r\n c= ;x=;\r\n").unwrap();
        assert_eq!(tags.first(), Some(("v", "1")));
        assert_eq!(tags.get("b"), Some("ab\r\n c="));
        assert_eq!(tags.get_without_whitespace("b").as_deref(), Some("abc="));
        assert_eq!(tags.get("x"), Some(""));
        assert_eq!(tags.get("y"), None);
        for bad in ["", ";", "a", "a=1;;b=2", "a=1;a=2", "=1", "1a=2", "a=1; ;b=2"] {
            assert!(TagList::parse(bad.as_bytes()).is_none(), "{bad:?}");
        }
        assert!(TagList::parse(b"a=\xff").is_none());
    }
}
