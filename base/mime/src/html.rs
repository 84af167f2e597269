//! Extracts the visible text of HTML, so that searches find phrases interrupted by markup:
//! `<b>two</b> words`, `gr&uuml;n`.
//!
//! This is not a full HTML parser. It need not be exact, because the raw markup is searched too.

use std::{borrow::Cow, convert::Infallible, ops::ControlFlow};

use memchr::memchr;

use crate::{HtmlTag, HtmlToken, HtmlTokenizer, decode_character_reference};

/// Inline HTML elements, whose tags do not separate words.
const INLINE_ELEMENTS: [&str; 19] = [
    "a", "abbr", "b", "big", "code", "del", "em", "font", "i", "ins", "mark", "s", "small", "span",
    "strong", "sub", "sup", "u", "wbr",
];

/// Elements with invisible content.
const HIDDEN_ELEMENTS: [&str; 2] = ["script", "style"];

/// Elements omitted from previews. The title is not part of the displayed body.
const HIDDEN_ELEMENTS_FOR_READERS: [&str; 3] = ["script", "style", "title"];

/// Line of rendered text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RenderedLine<'t> {
    pub(crate) text: Cow<'t, str>,
    /// True if the line is in a quotation.
    pub(crate) is_quoted: bool,
}

/// Renders `markup` as a reader sees it, and passes each line to `give` until `give` returns
/// `Break`.
pub(crate) fn render_lines<B>(
    markup: &str,
    mut give: impl FnMut(RenderedLine<'static>) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let mut give_lines = |lines: &str, depth: usize| {
        lines.split('\n').try_for_each(|line| {
            give(RenderedLine { text: Cow::Owned(line.to_owned()), is_quoted: depth > 0 })
        })
    };
    let (mut text, mut depth) = (String::new(), 0);
    render(
        markup,
        &HIDDEN_ELEMENTS_FOR_READERS,
        &mut text,
        // Line breaks come from elements only.
        |mut run, text| {
            while let Some(at) = memchr(b'\n', run.as_bytes()) {
                text.extend([&run[..at], " "]);
                run = &run[at + 1..];
            }
            text.push_str(run);
        },
        |tag, text| {
            if tag.name.eq_ignore_ascii_case("blockquote") {
                give_lines(text, depth)?;
                text.clear();
                depth = match tag.is_end {
                    true => depth.saturating_sub(1),
                    false => depth + 1,
                };
            } else if let Some(lines) = text.strip_suffix('\n') {
                give_lines(lines, depth)?;
                text.clear();
            }
            ControlFlow::Continue(())
        },
    )?;
    give_lines(&text, depth)
}

/// Renders only the regions around removed markup, with enough context that everything within
/// `reach` folded bytes of the markup is in one piece. Text further away is found by searching the
/// raw markup.
pub(crate) fn rendered_text_across_markup(markup: &str, reach: usize) -> (String, Vec<usize>) {
    let mut ends = Vec::new();
    let take = |run: &str, text: &mut String| {
        // Each of these characters folds to exactly one byte, regardless of its neighbours.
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
    let mut text = String::with_capacity(markup.len() / 2);
    let ControlFlow::<Infallible>::Continue(()) =
        render(markup, &HIDDEN_ELEMENTS, &mut text, take, |_, _| ControlFlow::Continue(()));
    ends.push(text.len());
    (text, ends)
}

/// Renders markup into `text`. `take` appends each run of text, and `see` is called for each tag.
fn render<B>(
    markup: &str,
    hidden: &[&str],
    text: &mut String,
    mut take: impl FnMut(&str, &mut String),
    mut see: impl FnMut(&HtmlTag<'_>, &mut String) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let mut tokens = HtmlTokenizer::new(markup);
    while let Some(token) = tokens.next() {
        match token {
            HtmlToken::Text(mut rest) => {
                while let Some(at) = memchr(b'&', rest.as_bytes()) {
                    take(&rest[..at], text);
                    let decoded = decode_character_reference(&rest[at..]);
                    let (character, after) = decoded.unwrap_or(('&', &rest[at + 1..]));
                    text.push(character);
                    rest = after;
                }
                take(rest, text);
            }
            HtmlToken::Tag(tag) => {
                let is = |known: &&str| known.eq_ignore_ascii_case(tag.name);
                if !INLINE_ELEMENTS.iter().any(is) {
                    text.push('\n');
                }
                see(&tag, text)?;
                if !tag.is_end && hidden.iter().any(is) {
                    tokens.take_raw_text(tag.name);
                }
            }
        }
    }
    ControlFlow::Continue(())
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
            ("Mit <b>freundlichen</b>\r\n<i>Gr</i>&uuml;&szlig;en", "Mit freundlichen Grüßen"),
            ("<p>one</p><p>two<br>three", "one two three"),
            ("&Uuml; &#220; &#xDC; &omega;&Omega; &euro;", "Ü Ü Ü ωΩ €"),
            ("Dvo&rcaron;&aacute;k &rarr; &hearts;", "Dvořák → ♥"),
            ("<a title=\"x > y\" href='z'>b</a>c", "bc"),
            ("a<!-- b --><!-->c<STYLE>d { e }</Style>f<script>g</script", "ac f"),
            ("1 < 2 & 3 &unknown; &; <> </ >", "1 < 2 & 3 &unknown; &; <> </ >"),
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
        let pieces: Vec<&str> = starts.zip(&ends).map(|(start, &end)| &text[start..end]).collect();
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
