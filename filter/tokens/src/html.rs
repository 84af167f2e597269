//! Extracts visible text, hidden text and structural traits from HTML.
//!
//! This is not a full HTML parser: it strips tags, separates apparently hidden text, and tolerates
//! invalid markup. Every scan is bounded, so it runs in linear time.
//!
//! Spam tries to show the filter less than it shows the reader. Tags, comments and raw text
//! therefore end where a browser would end them (HTML §13.2.5), and hidden text is kept, because a
//! mail client may still display it.

use std::{fmt::Write as _, ops::Range};

use mailrook_mime::{HtmlTag, HtmlToken, HtmlTokenizer, decode_character_reference, is_invisible};

use super::word::lowercase;

/// Text and traits of an HTML document.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct HtmlText {
    /// Visible text, one line per block.
    pub(super) text: String,
    /// Text that seems hidden.
    pub(super) hidden: String,
    /// Values of `href`, `src` and `action`.
    pub(super) links: Vec<String>,
    /// Each `a` element, as its index in `links` and the range of its label in `text`.
    pub(super) anchors: Vec<(usize, Range<usize>)>,
    /// Structural traits that characterise the sender.
    pub(super) traits: Vec<&'static str>,
}

/// Elements with code instead of text.
const SCRIPT_ELEMENTS: [&str; 2] = ["script", "style"];

/// Elements whose content is raw text, in which tags and comments have no meaning.
const RAW_TEXT_ELEMENTS: [&str; 6] = ["iframe", "noembed", "noframes", "textarea", "title", "xmp"];

/// Elements that do not start a new line.
const INLINE_ELEMENTS: [&str; 16] = [
    "a", "abbr", "b", "big", "code", "em", "font", "i", "s", "small", "span", "strong", "sub",
    "sup", "tt", "u",
];

/// Elements without content (HTML §13.1.2).
const VOID: [&str; 13] = [
    "area", "base", "br", "col", "embed", "hr", "img", "input", "link", "meta", "source", "track",
    "wbr",
];

/// Elements whose use differs between newsletters, forgeries and personal mail.
const CHARACTERISTIC_ELEMENTS: [&str; 9] =
    ["font", "form", "iframe", "img", "input", "object", "script", "style", "table"];

/// CSS declarations, without spaces, that hide an element. `0` does not match `0.8`.
const HIDING_STYLES: [&str; 6] = [
    "display:none",
    "visibility:hidden",
    "font-size:0",
    "opacity:0",
    "max-height:0",
    "mso-hide:all",
];

/// Reads a lower-case document.
pub(super) fn read_html(markup: &str) -> HtmlText {
    let mut reader = HtmlReader::default();
    let mut tokens = HtmlTokenizer::new(markup);
    while let Some(token) = tokens.next() {
        match token {
            HtmlToken::Text(text) => reader.text(text),
            HtmlToken::Tag(tag) => reader.tag(&tag, &mut tokens),
        }
    }
    reader.close_anchor();
    reader.page
}

#[derive(Default)]
struct HtmlReader<'a> {
    page: HtmlText,
    /// Currently open hidden element, and the nesting depth of elements with its name.
    hidden: Option<(&'a str, u32)>,
    /// Currently open `a` element: its index in the links, and the start of its label.
    anchor: Option<(usize, usize)>,
}

impl<'a> HtmlReader<'a> {
    fn add_trait(&mut self, mark: &'static str) {
        if !self.page.traits.contains(&mark) {
            self.page.traits.push(mark);
        }
    }

    /// Reads a tag, and its element's content if that is raw text.
    fn tag(&mut self, tag: &HtmlTag<'a>, tokens: &mut HtmlTokenizer<'a>) {
        if !INLINE_ELEMENTS.contains(&tag.name) {
            self.current_text().push('\n');
        }
        if tag.name == "a" {
            self.close_anchor();
        }
        if tag.is_end {
            return self.close(tag.name);
        }
        self.open(tag.name, tag.attributes);
        if SCRIPT_ELEMENTS.contains(&tag.name) {
            tokens.take_raw_text(tag.name);
        } else if RAW_TEXT_ELEMENTS.contains(&tag.name) {
            self.text(tokens.take_raw_text(tag.name));
        }
    }

    fn open(&mut self, name: &'a str, attributes: &str) {
        if let Some(mark) = CHARACTERISTIC_ELEMENTS.into_iter().find(|telling| *telling == name) {
            self.add_trait(mark);
        }
        let mut hides = false;
        each_attribute(attributes, |attribute, value| match attribute {
            "href" if name == "a" && self.anchor.is_none() => {
                self.anchor = Some((self.page.links.len(), self.page.text.len()));
                self.page.links.push(unescape(value));
            }
            "href" | "src" | "action" => self.page.links.push(unescape(value)),
            "hidden" => hides = true,
            "style" => {
                let style: String = value.split_whitespace().collect();
                hides |= HIDING_STYLES.iter().any(|hiding| has_rule(&style, hiding));
            }
            _ => {}
        });
        match &mut self.hidden {
            Some((hidden, depth)) if *hidden == name => *depth += 1,
            None if hides && !VOID.contains(&name) => {
                self.hidden = Some((name, 1));
                self.add_trait("(hidden)");
            }
            _ => {}
        }
    }

    fn close_anchor(&mut self) {
        if let Some((link, start)) = self.anchor.take() {
            self.page.anchors.push((link, start..self.page.text.len()));
        }
    }

    fn close(&mut self, name: &str) {
        if let Some((hidden, depth)) = &mut self.hidden
            && *hidden == name
        {
            *depth -= 1;
            if *depth == 0 {
                self.hidden = None;
            }
        }
    }

    fn text(&mut self, text: &str) {
        if text.is_ascii() && !text.contains('&') {
            return self.current_text().push_str(text);
        }
        let text = unescape(text);
        if self.hidden.is_none() && text.contains(is_invisible) {
            self.add_trait("(invisible)");
        }
        self.current_text().push_str(&text);
    }

    /// Returns the buffer for the current content: visible or hidden.
    fn current_text(&mut self) -> &mut String {
        match self.hidden {
            Some(_) => &mut self.page.hidden,
            None => &mut self.page.text,
        }
    }
}

fn has_rule(style: &str, rule: &str) -> bool {
    let mut found = style.match_indices(rule);
    found.any(|(at, _)| {
        !style[at + rule.len()..].starts_with(['.', '1', '2', '3', '4', '5', '6', '7', '8', '9'])
    })
}

fn each_attribute<'a>(mut rest: &'a str, mut take: impl FnMut(&'a str, &'a str)) {
    loop {
        rest = rest.trim_start_matches(|c: char| c.is_whitespace() || c == '/' || c == '=');
        if rest.is_empty() {
            return;
        }
        let name_end = rest.find(|c: char| c.is_whitespace() || c == '=' || c == '/');
        let (name, after) = rest.split_at(name_end.unwrap_or(rest.len()));
        let Some(value) = after.trim_start().strip_prefix('=') else {
            take(name, "");
            rest = after;
            continue;
        };
        let value = value.trim_start();
        let quote = value.chars().next().filter(|c| matches!(c, '"' | '\''));
        let (value, after) = match quote.and_then(|quote| value[1..].split_once(quote)) {
            Some(quoted) => quoted,
            None => value.split_at(value.find(char::is_whitespace).unwrap_or(value.len())),
        };
        take(name, value);
        rest = after;
    }
}

/// Lowercases a document. Entity names are case-sensitive, so those with capitals become numeric references first.
pub(super) fn lowercase_markup(markup: &str) -> String {
    lowercase(&replace_references(markup, |reference, character, out| {
        if reference.bytes().any(|byte| byte.is_ascii_uppercase()) {
            let lower = character.to_lowercase().next().unwrap_or(character);
            // Writing to a string cannot fail.
            let _ = write!(out, "&#{};", u32::from(lower));
        } else {
            out.push_str(reference);
        }
    }))
}

/// Replaces entities by their characters.
fn unescape(text: &str) -> String {
    replace_references(text, |reference, character, out| {
        out.push(match reference {
            // Trained models have these words with an ASCII apostrophe.
            "&rsquo;" | "&lsquo;" => '\'',
            _ => character,
        });
    })
}

/// Copies `text`, but lets `replace` write each character reference.
fn replace_references(text: &str, replace: impl Fn(&str, char, &mut String)) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = memchr::memchr(b'&', rest.as_bytes()) {
        out.push_str(&rest[..start]);
        rest = &rest[start..];
        match decode_character_reference(rest) {
            Some((character, after)) => {
                replace(&rest[..rest.len() - after.len()], character, &mut out);
                rest = after;
            }
            None => {
                out.push('&');
                rest = &rest[1..];
            }
        }
    }
    out.push_str(rest);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(markup: &str) -> String {
        let text = read_html(markup).text;
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn what_is_shown_is_read_as_it_is_shown() {
        assert_eq!(
            text("<p>v<b>ia</b><!-- x -->gra<p>fr&eacute;e &#65;&#x42; &amp;&nbsp;&unknown; 1 < 2"),
            "viagra frée AB & &unknown; 1 < 2"
        );
        assert_eq!(text("<style>a { b }</style>x<script>if (a<b) c</script>y"), "x y");
        assert_eq!(text("a<a title=\"x > y\" href='z'>b</a>c"), "abc");
    }

    #[test]
    fn all_entities_are_decoded_in_any_case() {
        let markup = "<P>DVO&Rcaron;&Aacute;K &rarr; V&ZeroWidthSpace;IA &LT;b&GT; it&rsquo;s";
        assert_eq!(text(&lowercase_markup(markup)), "dvořák → v\u{200b}ia <b> it's");
    }

    #[test]
    fn what_is_hidden_is_marked() {
        let page = read_html(
            "a<div style=\"display: none\">b<div>c</div>d</div>e<i style='font-size:0.9em'>f</i>&#8203;<img src=x>",
        );
        assert_eq!(page.text.replace('\n', ""), "aef\u{200b}");
        assert_eq!(page.hidden, "b\nc\nd\n");
        assert_eq!(page.traits, ["(hidden)", "(invisible)", "img"]);
        assert_eq!(page.links, ["x"]);
    }

    /// Mail programs show all of this.
    #[test]
    fn nothing_keeps_text_from_being_read() {
        for markup in [
            "<!-->buy",
            "<!--->buy",
            "<!-- x --!>buy<!-- y -->",
            "<!x=\">buy<b y=\">",
            "<a b=c=\">buy<a b=c=\">",
            "<a =\">buy<a =\">",
            "<noscript>buy</noscript>",
            "<title><!--</title>buy",
            "<textarea>buy</textarea>",
            "<wbr hidden>buy",
        ] {
            assert!(text(markup).contains("buy"), "{markup}");
        }
        // Only seems hidden: the paragraph ends before the table.
        let page = read_html("<p hidden>x<table><tr><td>buy");
        assert!(page.hidden.contains("buy"));
    }

    #[test]
    fn what_has_no_end_ends() {
        for markup in
            ["<", "</", "<a", "<a b=\"c", "<!--", "<style>x", "<a b='>x", "&", "&#", "&#x110000;"]
        {
            read_html(markup);
            read_html(&markup.repeat(1000));
        }
        assert_eq!(text("<a b=\">x"), "x");
    }
}
