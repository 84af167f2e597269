//! Writes text as HTML whose only markup is `<mark>`. All message text is escaped.

use std::ops::Range;

use mailrook_search_text::{KeywordMatcher, Passage};

/// Maximum octets in a preview (RFC 8621 §5).
const PREVIEW_BYTES_MAX: usize = 255;

/// Maximum columns in a preview before the first match. A row of a message list shows about 50.
const LEAD_COLUMNS_MAX: usize = 20;

/// Maximum occurrences of one word to highlight.
const PLACES_MAX: usize = 100;

const MARK: &str = "<mark>";
const END_MARK: &str = "</mark>";
const ELLIPSIS: &str = "…";

/// Ranges of all matches, sorted and disjoint.
pub(super) fn find_places(passage: &Passage, words: &[KeywordMatcher]) -> Vec<Range<usize>> {
    let places = words.iter().flat_map(|word| word.find(passage, PLACES_MAX));
    let mut places: Vec<Range<usize>> = places.collect();
    places.sort_by_key(|place| place.start);
    let mut apart: Vec<Range<usize>> = Vec::new();
    for place in places {
        match apart.last_mut() {
            Some(last) if place.start <= last.end => last.end = last.end.max(place.end),
            _ => apart.push(place),
        }
    }
    apart
}

/// The whole text with its matches marked; `None` if there are none.
pub(super) fn mark_all(text: &str, places: &[Range<usize>]) -> Option<String> {
    if places.is_empty() {
        return None;
    }
    let mut html = String::with_capacity(text.len() + places.len() * 16);
    let mut at = 0;
    for place in places {
        text[at..place.start].chars().for_each(|c| push_escaped(c, &mut html));
        html.push_str(MARK);
        text[place.clone()].chars().for_each(|c| push_escaped(c, &mut html));
        html.push_str(END_MARK);
        at = place.end;
    }
    text[at..].chars().for_each(|c| push_escaped(c, &mut html));
    Some(html)
}

/// Excerpt around the first match, with all matches in it highlighted; `None` if there is no match.
pub(super) fn excerpt(text: &str, places: &[Range<usize>]) -> Option<String> {
    let first = places.first()?;
    let start = excerpt_start(text, first.start);
    let mut html = String::new();
    if start > 0 {
        html.push_str(ELLIPSIS);
    }
    let mut places = places.iter().peekable();
    let mut is_marked = false;
    for (at, c) in text[start..].char_indices().map(|(at, c)| (start + at, c)) {
        if is_marked && places.next_if(|place| at >= place.end).is_some() {
            html.push_str(END_MARK);
            is_marked = false;
        }
        let begins = !is_marked && places.peek().is_some_and(|place| at >= place.start);
        let mut next = String::new();
        if begins {
            next.push_str(MARK);
        }
        match c.is_whitespace() {
            true if html.is_empty() || html.ends_with(' ') => {}
            true => next.push(' '),
            false => push_escaped(c, &mut next),
        }
        let closing = if is_marked || begins { END_MARK.len() } else { 0 };
        if html.len() + next.len() + closing + ELLIPSIS.len() > PREVIEW_BYTES_MAX {
            if is_marked {
                html.push_str(END_MARK);
            }
            html.push_str(ELLIPSIS);
            return Some(html);
        }
        is_marked |= begins;
        html.push_str(&next);
    }
    if is_marked {
        html.push_str(END_MARK);
    }
    Some(html.trim_end().to_owned())
}

/// Start of the excerpt before a match, at a word boundary if one is near.
fn excerpt_start(text: &str, first: usize) -> usize {
    let (mut len, mut start, mut word) = (0, first, None);
    for (at, c) in text[..first].char_indices().rev() {
        // East Asian characters and emoji take two columns.
        len += if c < '\u{2e80}' { 1 } else { 2 };
        if len > LEAD_COLUMNS_MAX {
            return word.unwrap_or(start);
        }
        if c.is_whitespace() {
            word = Some(at + c.len_utf8());
        }
        start = at;
    }
    start
}

fn push_escaped(c: char, html: &mut String) {
    match c {
        '<' => html.push_str("&lt;"),
        '>' => html.push_str("&gt;"),
        '&' => html.push_str("&amp;"),
        '"' => html.push_str("&quot;"),
        '\'' => html.push_str("&#39;"),
        c if c.is_control() => html.push(' '),
        c => html.push(c),
    }
}

#[cfg(test)]
mod tests {
    use mailrook_search_text::{Field, Fields, Keyword};

    use super::*;

    fn places(text: &str, searched: &str) -> Vec<Range<usize>> {
        let words = Keyword::parse_all(searched, Fields::ALL);
        let words: Vec<_> = words.iter().map(KeywordMatcher::new).collect();
        let passage = Passage { field: Field::Body, part: None, text: text.to_owned() };
        find_places(&passage, &words)
    }

    fn preview(text: &str, searched: &str) -> Option<String> {
        excerpt(text, &places(text, searched))
    }

    #[test]
    fn matches_are_marked_and_all_else_is_escaped() {
        let mark = |text: &str, searched: &str| mark_all(text, &places(text, searched));
        let expected = "The <mark>Foosball</mark> competition";
        assert_eq!(mark("The Foosball competition", "foo*").as_deref(), Some(expected));
        assert_eq!(mark("none", "foo"), None);
        let hostile = "<script>foo</script> & \"foo\" <mark>";
        let expected = "&lt;script&gt;<mark>foo</mark>&lt;/script&gt; &amp; &quot;<mark>foo</mark>&quot; &lt;mark&gt;";
        assert_eq!(mark(hostile, "foo").as_deref(), Some(expected));
        assert_eq!(mark("a<b", "a<b").as_deref(), Some("<mark>a&lt;b</mark>"));
        assert_eq!(mark("a b c", "'a b' 'b c'").as_deref(), Some("<mark>a b c</mark>"));
    }

    #[test]
    fn match_is_near_the_start_of_the_excerpt() {
        for (filler, lead_max) in [("some words ", 20), ("会议", 10)] {
            let found = preview(&(filler.repeat(50) + "Invoices"), "invoice").unwrap();
            let lead = found.strip_suffix("<mark>Invoices</mark>").unwrap();
            assert!(lead.chars().count() <= 1 + lead_max, "{found}");
        }
    }

    #[test]
    fn excerpts_are_short_and_whole() {
        let long = format!(
            "{} the Foo/bar\r\n\r\nmethod returns <1 widget {}",
            "before ".repeat(50),
            "after ".repeat(100)
        );
        let found = preview(&long, "foo").unwrap();
        assert!(found.len() <= PREVIEW_BYTES_MAX, "{}", found.len());
        assert!(found.starts_with("…before ") && found.ends_with('…'), "{found}");
        assert!(found.contains("the <mark>Foo</mark>/bar method returns &lt;1 widget"), "{found}");
        assert_eq!(preview("foo", "foo").as_deref(), Some("<mark>foo</mark>"));
        assert_eq!(preview("x foo\n", "foo").as_deref(), Some("x <mark>foo</mark>"));
        assert_eq!(preview("none", "foo"), None);
        for text in [
            "&".repeat(1000) + "foo" + &"<".repeat(1000),
            "foo ".repeat(500),
            "ä".repeat(500) + "-foo",
        ] {
            for searched in [
                "foo",
                "\"foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo foo\" foo",
            ] {
                let found = preview(&text, searched).unwrap();
                assert!(found.len() <= PREVIEW_BYTES_MAX, "{}: {found}", found.len());
                let count = |tag: &str| found.matches(tag).count();
                assert!(count(MARK) > 0 && count(MARK) == count(END_MARK), "{found}");
            }
        }
    }
}
