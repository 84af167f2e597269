//! Reduces a text part to what its reader sees.

use mailrook_mime::{
    HtmlTag, HtmlToken, HtmlTokenizer, body_range, decode_charset, decode_part_text,
    decode_transfer, limits::RENDERED_HTML_BYTES_MAX, read_part_text, render_html,
};
use mailrook_types::BodyPart;

use crate::{
    PART_TEXT_BYTES_MAX,
    parts::{ListedPart, TextFormat, parameter, text_format},
};

/// Bytes at the start of a part that show whether it is text.
const SNIFF_BYTES: usize = 1 << 10;

/// Start of a terminal's control sequence (ECMA-48 §5.4).
const CSI: &str = "\x1b[";

/// Elements without an end tag (HTML §13.1.2).
const VOID_ELEMENTS: &[&str] = &[
    "area", "base", "br", "col", "embed", "hr", "img", "input", "link", "meta", "source", "track",
    "wbr",
];

/// Properties of an event that a calendar shows (RFC 5545 §3.8).
const CALENDAR_PROPERTIES: &[&str] =
    &["SUMMARY", "DESCRIPTION", "LOCATION", "COMMENT", "ORGANIZER", "ATTENDEE"];

/// Returns the text of an HTML or calendar part without its markup; `None` for any other part, and
/// for one that is too long to render.
pub fn text_without_markup(raw: &[u8], part: &BodyPart) -> Option<String> {
    let markup = || decode_part_text(raw, part, usize::MAX).replace("\r\n", "\n");
    match text_format(part).filter(|_| body_range(part).len() <= RENDERED_HTML_BYTES_MAX)? {
        TextFormat::Html => Some(render_html(&remove_hidden_elements(&markup()))),
        TextFormat::Calendar => Some(calendar_text(&markup())),
        TextFormat::Plain | TextFormat::Message => None,
    }
}

/// Returns the visible text of a part; `None` for a mislabelled binary file.
pub(crate) fn visible_text(
    body: &[u8],
    listed: &ListedPart<'_>,
    format: TextFormat,
) -> Option<String> {
    let start = &body[..body.len().min(SNIFF_BYTES)];
    if !listed.is_body() && is_binary(&decode(start, listed.part)) {
        return None;
    }
    let text = decode(body, listed.part);
    let delsp = parameter(&listed.part.fields.parameters, "delsp");
    Some(match format {
        TextFormat::Html => render_html(&remove_hidden_elements(&text))
            .split_whitespace()
            .flat_map(|word| [word, " "])
            .collect(),
        TextFormat::Calendar => calendar_text(&text),
        // RFC 3676 §4.2: such a line may break inside a word.
        _ if delsp.is_some_and(|value| value.eq_ignore_ascii_case("yes")) => {
            text.replace(" \n", "")
        }
        _ if text.contains(CSI) => remove_control_sequences(&text),
        _ => text,
    })
}

fn decode(body: &[u8], part: &BodyPart) -> String {
    let bytes = |body| decode_transfer(&part.fields.encoding, body).unwrap_or_default();
    // Excel and Notepad write UTF-16, which mail clients attach without a charset.
    match bytes(&body[..body.len().min(SNIFF_BYTES)])[..] {
        [0xff, 0xfe, 1..=0xff, ..] | [0xfe, 0xff, ..] => {
            decode_charset("utf-16", &bytes(body)).unwrap_or_default()
        }
        _ => read_part_text(body, part, PART_TEXT_BYTES_MAX).text,
    }
}

/// Removes the colour codes of a log, whose final letter would join the next word.
fn remove_control_sequences(text: &str) -> String {
    let mut pieces = text.split(CSI);
    let mut kept = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let rest = piece.trim_start_matches(|c: char| matches!(c, '0'..='?'));
        kept.push_str(rest.strip_prefix(|c: char| c.is_ascii_alphabetic()).unwrap_or(piece));
    }
    kept
}

fn is_binary(start: &str) -> bool {
    // A database export may have a stray NUL. Compressed data has one control character in nine.
    let controls = start.matches(|c: char| c.is_ascii_control() && !c.is_whitespace());
    let has_many_controls = controls.count() * 32 > start.chars().count();
    (start.contains('\0') && has_many_controls)
        || start.starts_with("%PDF-")
        || start.starts_with("{\\rtf")
}

/// Removes attributes, and elements that are not displayed. One that is never closed stays, because
/// a browser may close it anywhere.
fn remove_hidden_elements(markup: &str) -> String {
    let mut kept = String::with_capacity(markup.len() / 2);
    // The open hidden element, its start in `kept`, and the depth of elements with its name.
    let mut hidden: Option<(&str, usize, usize)> = None;
    let mut tokens = HtmlTokenizer::new(markup);
    while let Some(token) = tokens.next() {
        let tag = match token {
            HtmlToken::Tag(tag) => tag,
            HtmlToken::Text(text) => {
                kept.push_str(if text == "<" { "&lt;" } else { text });
                continue;
            }
        };
        if hidden.is_none() && is_hidden(&tag) {
            hidden = Some((tag.name, kept.len(), 0));
        }
        if !is_one_of(tag.name, &["script", "style", "title"]) {
            kept.extend([if tag.is_end { "</" } else { "<" }, tag.name, ">"]);
        } else if !tag.is_end && !tag.attributes.ends_with('/') {
            tokens.take_raw_text(tag.name);
        }
        if let Some((name, start, depth)) = &mut hidden
            && name.eq_ignore_ascii_case(tag.name)
        {
            *depth = if tag.is_end { *depth - 1 } else { *depth + 1 };
            if *depth == 0 {
                kept.truncate(*start);
                hidden = None;
            }
        }
    }
    kept
}

fn is_hidden(tag: &HtmlTag<'_>) -> bool {
    if tag.is_end || is_one_of(tag.name, VOID_ELEMENTS) {
        return false;
    }
    let mut attributes = tag.attributes.to_ascii_lowercase();
    let has_attribute = attributes.contains("hidden")
        && (attributes.split(['"', '\'']).step_by(2))
            .flat_map(str::split_whitespace)
            .any(|name| name == "hidden" || name.starts_with("hidden="));
    attributes.retain(|c| !c.is_ascii_whitespace());
    // Not `backface-visibility`.
    let has_style = |style: &str| {
        attributes.split_once(style).is_some_and(|(before, _)| !before.ends_with('-'))
    };
    has_attribute
        || has_style("display:none")
        || has_style("visibility:hidden")
        || is_one_of(tag.name, &["template", "xml"])
}

fn calendar_text(calendar: &str) -> String {
    // RFC 5545 §3.1
    let unfolded = calendar.replace("\n ", "").replace("\n\t", "");
    let values = unfolded.lines().filter_map(|line| {
        let (name, value) = line.split_once(':')?;
        is_one_of(name.split(';').next()?, CALENDAR_PROPERTIES)
            .then_some([value.trim_start_matches("mailto:"), "\n"])
    });
    values.flatten().collect::<String>().replace("\\n", "\n").replace('\\', "")
}

fn is_one_of(name: &str, names: &[&str]) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}
