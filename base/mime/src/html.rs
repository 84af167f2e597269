//! Text of HTML as browsers show it, for phrases that markup breaks up: `<b>two</b> words`, `gr&uuml;n`.
//!
//! This is no browser's parser. It need not be exact, as the markup itself is searched, too.

use memchr::{memchr, memchr2, memmem};

use crate::character_reference::decode_character_reference;

/// Elements that do not end a word.
const INLINE_ELEMENTS: [&str; 19] = [
    "a", "abbr", "b", "big", "code", "del", "em", "font", "i", "ins", "mark", "s", "small", "span",
    "strong", "sub", "sup", "u", "wbr",
];

/// Elements with invisible content.
const HIDDEN_ELEMENTS: [&str; 2] = ["script", "style"];

/// Elements that a preview leaves out: the title is shown elsewhere.
const HIDDEN_ELEMENTS_FOR_READERS: [&str; 3] = ["script", "style", "title"];

/// Longest tag whose quotes are respected; a longer one ends at its first `>`. A tag with an inline picture may have
/// a megabyte, but no `>` in its quotes.
const QUOTED_TAG_BYTES_MAX: usize = 8 << 10;

/// Line of rendered text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RenderedLine {
    pub(crate) text: String,
    /// True if the line is in a quotation.
    pub(crate) is_quoted: bool,
}

/// Renders `markup` as a reader sees it, line by line.
pub(crate) fn rendered_lines(markup: &str) -> Vec<RenderedLine> {
    // Starts and ends of quotations.
    let mut marks = Vec::new();
    let text = render(
        markup,
        &HIDDEN_ELEMENTS_FOR_READERS,
        // Line breaks come from elements only.
        |run, text| text.extend(run.chars().map(|c| if c == '\n' { ' ' } else { c })),
        |tag, text| {
            if tag.name.eq_ignore_ascii_case("blockquote") {
                marks.push((text.len(), tag.is_end));
            }
        },
    );
    let (mut lines, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    for (end, is_end) in marks.into_iter().chain([(text.len(), true)]) {
        lines.extend(text[start..end].split('\n').map(|line| RenderedLine {
            text: line.to_owned(),
            is_quoted: depth > 0,
        }));
        start = end;
        depth = match is_end {
            true => depth.saturating_sub(1),
            false => depth + 1,
        };
    }
    lines
}

/// Renders `markup`, in pieces: the places where markup was removed, with so much text around them that everything
/// within `reach` folded bytes of such a place is in one piece. Text further away is found in the markup itself.
pub(crate) fn rendered_text_across_markup(markup: &str, reach: usize) -> (String, Vec<usize>) {
    let mut ends = Vec::new();
    let take = |run: &str, text: &mut String| {
        // Folding makes one byte of each of these, whatever stands beside them.
        let steady = || {
            let bytes = run.bytes().enumerate();
            bytes.filter(|(_, byte)| byte.is_ascii_graphic())
        };
        let head = match reach {
            0 => Some(0),
            _ => steady().nth(reach - 1).map(|(at, _)| at + 1),
        };
        let tail = match reach {
            0 => Some(run.len()),
            _ => steady().rev().nth(reach - 1).map(|(at, _)| at),
        };
        match (head, tail) {
            (Some(head), Some(tail)) if head <= tail => {
                text.push_str(&run[..head]);
                ends.push(text.len());
                text.push_str(&run[tail..]);
            }
            _ => text.push_str(run),
        }
    };
    let text = render(markup, &HIDDEN_ELEMENTS, take, |_, _| {});
    ends.push(text.len());
    (text, ends)
}

/// Start or end tag of an element.
struct Tag<'m> {
    name: &'m str,
    is_end: bool,
}

/// Renders markup. `take` appends runs of text without markup, `see` is told of tags.
fn render(
    markup: &str,
    hidden: &[&str],
    mut take: impl FnMut(&str, &mut String),
    mut see: impl FnMut(&Tag<'_>, &String),
) -> String {
    let mut text = String::with_capacity(markup.len() / 2);
    let mut rest = markup;
    while let Some(at) = memchr2(b'<', b'&', rest.as_bytes()) {
        take(&rest[..at], &mut text);
        rest = &rest[at..];
        let after = match rest.starts_with('&') {
            true => decode_character_reference(rest).map(|(character, after)| {
                text.push(character);
                after
            }),
            false => parse_tag(rest, hidden, &mut text, &mut see),
        };
        rest = after.unwrap_or_else(|| {
            text.push_str(&rest[..1]);
            &rest[1..]
        });
    }
    take(rest, &mut text);
    text
}

/// Parses the tag or comment that `markup` starts with, and returns the rest; `None` if it is neither.
fn parse_tag<'m>(
    markup: &'m str,
    hidden: &[&str],
    text: &mut String,
    see: &mut impl FnMut(&Tag<'_>, &String),
) -> Option<&'m str> {
    let inner = &markup[1..];
    if inner.starts_with("!--") {
        // `<!-->` is a whole comment. One without an end hides everything behind it, in a browser, too.
        let end = memmem::find(&inner.as_bytes()[1..], b"-->");
        return Some(end.map_or("", |at| &inner[at + 4..]));
    }
    let name = inner.strip_prefix('/').unwrap_or(inner);
    if !name.starts_with(|c: char| c.is_ascii_alphabetic() || matches!(c, '!' | '?')) {
        return None;
    }
    let name_end = name.bytes().position(|byte| !byte.is_ascii_alphanumeric());
    let name = &name[..name_end.unwrap_or(name.len())];
    let is = |known: &&str| known.eq_ignore_ascii_case(name);
    if !INLINE_ELEMENTS.iter().any(is) {
        text.push('\n');
    }
    let is_end = inner.starts_with('/');
    see(&Tag { name, is_end }, text);
    // A tag without an end is cut off, and nothing of it is shown.
    let rest = find_tag_end(inner).map_or("", |end| &inner[end..]);
    if is_end || !hidden.iter().any(is) {
        return Some(rest);
    }
    let ends = memmem::find_iter(rest.as_bytes(), b"</");
    let end = ends.map(|at| at + 2).find(|&at| {
        let found = rest.as_bytes().get(at..at + name.len());
        found.is_some_and(|found| found.eq_ignore_ascii_case(name.as_bytes()))
    });
    Some(end.map_or("", |at| &rest[at - 2..]))
}

/// Finds the place behind a tag's `>`; one within quotes does not count.
fn find_tag_end(tag: &str) -> Option<usize> {
    let tag = tag.as_bytes();
    let first = memchr(b'>', tag)?;
    let (mut start, mut end) = (0, first);
    while end <= QUOTED_TAG_BYTES_MAX {
        let quotes = memchr::memchr_iter(b'"', &tag[start..end]).count();
        if quotes.is_multiple_of(2) {
            return Some(end + 1);
        }
        let within = &tag[..tag.len().min(QUOTED_TAG_BYTES_MAX)];
        let Some(closing) = memchr(b'"', &within[end..]) else {
            break;
        };
        start = end + closing + 1;
        let Some(next) = memchr(b'>', &within[start..]) else {
            break;
        };
        end = start + next;
    }
    Some(first + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(markup: &str) -> String {
        let (text, _) = rendered_text_across_markup(markup, usize::MAX);
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn markup_breaks_up_no_phrase() {
        for (markup, text) in [
            (
                "Mit <b>freundlichen</b>\r\n<i>Gr</i>&uuml;&szlig;en",
                "Mit freundlichen Grüßen",
            ),
            ("<p>one</p><p>two<br>three", "one two three"),
            ("&Uuml; &#220; &#xDC; &omega;&Omega; &euro;", "Ü Ü Ü ωΩ €"),
            ("Dvo&rcaron;&aacute;k &rarr; &hearts;", "Dvořák → ♥"),
            ("<a title=\"x > y\" href='z'>b</a>c", "bc"),
            (
                "a<!-- b --><!-->c<STYLE>d { e }</Style>f<script>g</script",
                "ac f",
            ),
            (
                "1 < 2 & 3 &unknown; &; <> </ >",
                "1 < 2 & 3 &unknown; &; <> </ >",
            ),
            ("a <b title=\">c", "a c"),
        ] {
            assert_eq!(shown(markup), text, "{markup}");
        }
    }

    #[test]
    fn seams_have_all_that_the_markup_has_not() {
        let (text, ends) = rendered_text_across_markup(
            "<p>A long story about <b>two</b> words, and&nbsp;more of it</p>",
            3,
        );
        let starts = [0].into_iter().chain(ends.iter().copied());
        let pieces: Vec<&str> = starts
            .zip(&ends)
            .map(|(start, &end)| &text[start..end])
            .collect();
        assert_eq!(pieces, ["\nA lo", "out two wor", "and\u{a0}mor", "f it\n"]);
    }

    #[test]
    fn what_has_no_end_ends() {
        for markup in [
            "<", "</", "<a", "<a b=\"c", "<!--", "<!-->", "<style>", "<a \">", "&", "&#", "&a",
            "&ä;", "<ä",
        ] {
            shown(markup);
            shown(&markup.repeat(1_000));
        }
    }
}
