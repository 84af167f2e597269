//! Previews: the beginning of a message's text, for message lists in mail clients (RFC 8970).
//!
//! A preview contains only the author's own words: it omits quotations in a reply and the header of
//! a forwarded message. HTML is rendered and preferred to its plain-text alternative, which is
//! often of poor quality. Encrypted parts have no preview.

use std::{borrow::Cow, ops::ControlFlow};

use mailrook_types::{BodyPart, PartContent};

use crate::{
    html::{RenderedLine, render_lines},
    part_header::find_parameter,
    section::{body_range, slice_range},
    text::decode_body_text,
};

/// Maximum preview length (RFC 8970 §3.3).
const PREVIEW_CHARS_MAX: usize = 200;

/// Maximum bytes read from a part. Newsletters can have 100 KB of styles before their first word.
pub const PREVIEW_BODY_BYTES_MAX: usize = 256 << 10;

/// Lengths of the body prefix to try in turn for a preview; the first is enough for most messages.
const BODY_BYTES_STEPS: [usize; 3] = [8 << 10, 64 << 10, PREVIEW_BODY_BYTES_MAX];

/// Maximum lines in a forwarded message's header or a PGP header; five are typical. A longer block
/// is treated as text.
const HEADER_LINES_MAX: usize = 16;

/// Maximum length in bytes of a quotation's attribution line. Two names, an address and a date need
/// less than half of this.
const ATTRIBUTION_LEN_MAX: usize = 500;

/// Maximum number of parts tried for a preview.
const PARTS_TRIED_MAX: usize = 4;

/// Preview of a message; empty if there is no readable text.
pub(crate) fn message_preview(raw: &[u8], root: &BodyPart) -> String {
    let mut parts = preview_candidates(root).into_iter();
    let preview = |part: &BodyPart| part_preview(slice_range(raw, body_range(part)), part);
    let found = parts.find_map(|part| Some(preview(part)).filter(|text| !text.is_empty()));
    found.unwrap_or_default()
}

/// Returns the candidate parts for the preview, best first.
pub fn preview_candidates(root: &BodyPart) -> Vec<&BodyPart> {
    let (mut parts, mut attached) = (Vec::new(), Vec::new());
    add_parts(root, &mut parts, &mut attached);
    parts.extend(attached);
    parts.truncate(PARTS_TRIED_MAX);
    parts
}

/// Returns the preview of one part. Only the first [`PREVIEW_BODY_BYTES_MAX`] bytes of its raw body
/// are needed.
pub fn part_preview(body: &[u8], part: &BodyPart) -> String {
    let is_html = part.fields.media_subtype.eq_ignore_ascii_case("html");
    let mut preview = String::new();
    for tried in BODY_BYTES_STEPS {
        let mut text = decode_body_text(slice_range(body, 0..tried), part, tried);
        if !is_html && deletes_space(part) {
            text = join_flowed(&text);
        }
        let mut reader = LineReader::new();
        let read = match is_html {
            true => render_lines(&text, |line| reader.push(line)),
            false => text.lines().try_for_each(|line| reader.push(plain_line(line))),
        };
        preview = match read {
            ControlFlow::Break(full) => return full,
            ControlFlow::Continue(()) => preview_of_lines(&reader.lines),
        };
        if body.len() <= tried || is_full(&preview) {
            break;
        }
    }
    preview
}

/// True if no further line would fit. A full preview is one character shorter if it would end in a
/// space.
fn is_full(preview: &str) -> bool {
    preview.chars().count() + 1 >= PREVIEW_CHARS_MAX
}

/// Collects the lines of a text until the rest cannot change its preview.
struct LineReader<'t> {
    lines: Vec<RenderedLine<'t>>,
    unquoted_bytes: usize,
    /// Value of `unquoted_bytes` at which the next preview is attempted. It doubles each time,
    /// which bounds the number of attempts.
    attempt_bytes: usize,
}

impl<'t> LineReader<'t> {
    fn new() -> Self {
        LineReader { lines: Vec::new(), unquoted_bytes: 0, attempt_bytes: PREVIEW_CHARS_MAX }
    }

    /// Adds a line. Returns `Break` with the preview once the preview is full and final.
    fn push(&mut self, line: RenderedLine<'t>) -> ControlFlow<String> {
        let mut is_due = false;
        if !line.is_quoted {
            let text = line.text.trim();
            self.unquoted_bytes += text.len();
            if parse_pgp_armour(text).is_some() {
                // Its header may extend over any kind of line.
                self.attempt_bytes = usize::MAX;
            }
            is_due = self.unquoted_bytes >= self.attempt_bytes && is_ordinary(text);
        }
        self.lines.push(line);
        if is_due {
            let own = collapse_whitespace(author_lines(&self.lines));
            if is_full(&own) {
                return ControlFlow::Break(own);
            }
            self.attempt_bytes = 2 * self.unquoted_bytes;
        }
        ControlFlow::Continue(())
    }
}

/// True for a line that can be part of neither an attribution nor a forwarded message's header.
/// Later lines do not change how [`author_lines`] treats this line and earlier ones.
fn is_ordinary(line: &str) -> bool {
    !(has_no_words(line)
        || is_rule(line)
        || is_field(line)
        || ends_with_colon(line)
        || tells_who(line))
}

/// Adds the parts within `part`. The parser bounds the depth.
fn add_parts<'p>(
    part: &'p BodyPart,
    parts: &mut Vec<&'p BodyPart>,
    attached: &mut Vec<&'p BodyPart>,
) {
    let is = |subtype: &str| part.fields.media_subtype.eq_ignore_ascii_case(subtype);
    let disposition = part.fields.disposition.as_ref();
    let is_attached = disposition.is_some_and(|(kind, _)| kind.eq_ignore_ascii_case("attachment"));
    match &part.content {
        PartContent::Multipart(_) if is("encrypted") => {}
        // RFC 2046 §5.1.4: the last alternative is preferred.
        PartContent::Multipart(multipart) if is("alternative") => {
            let alternatives = multipart.parts.iter().rev();
            alternatives.for_each(|part| add_parts(part, parts, attached));
        }
        PartContent::Multipart(multipart) => {
            let mixed = multipart.parts.iter();
            mixed.for_each(|part| add_parts(part, parts, attached));
        }
        PartContent::Message { body, .. } => {
            let (mut of_message, mut deeper) = (Vec::new(), Vec::new());
            add_parts(body, &mut of_message, &mut deeper);
            attached.extend(of_message.into_iter().chain(deeper));
        }
        PartContent::Text(_) if !is_attached && (is("html") || is("plain") || is("markdown")) => {
            parts.push(part);
        }
        PartContent::Text(_) | PartContent::Basic => {}
    }
}

/// True for `format=flowed; delsp=yes`, whose lines may break inside a word (RFC 3676 §4.2).
fn deletes_space(part: &BodyPart) -> bool {
    let has = |name: &str, wanted: &[u8]| {
        let value = find_parameter(&part.fields.parameters, name);
        value.is_some_and(|value| value.eq_ignore_ascii_case(wanted))
    };
    has("format", b"flowed") && has("delsp", b"yes")
}

/// Joins the unquoted flowed lines, without the space that marks each break.
fn join_flowed(text: &str) -> String {
    let (mut joined, mut is_open) = (String::new(), false);
    for line in text.lines() {
        let is_own = !line.starts_with('>') && line != "-- ";
        let content = line.strip_prefix(' ').unwrap_or(line);
        if is_open && is_own {
            joined.pop();
        } else {
            joined.push('\n');
        }
        joined.push_str(content);
        is_open = is_own && content.ends_with(' ');
    }
    joined
}

fn plain_line(line: &str) -> RenderedLine<'_> {
    let line = line.trim_start();
    RenderedLine {
        text: Cow::Borrowed(line.trim_start_matches(['>', ' '])),
        is_quoted: line.starts_with('>'),
    }
}

fn preview_of_lines(lines: &[RenderedLine<'_>]) -> String {
    let own = collapse_whitespace(author_lines(lines));
    if !own.is_empty() || lines.iter().any(|line| is_encrypted(&line.text)) {
        return own;
    }
    // The text consists only of quotations.
    collapse_whitespace(lines.iter().map(|line| &*line.text))
}

/// Returns the lines that the author wrote, without quotations and the signature.
fn author_lines<'l>(lines: &'l [RenderedLine<'_>]) -> Vec<&'l str> {
    let mut own: Vec<&str> = Vec::new();
    let mut rest = lines;
    while let Some((line, following)) = rest.split_first() {
        let text = line.text.trim();
        rest = following;
        if line.is_quoted {
            remove_attribution(&mut own);
            let quoted = rest.iter().position(|line| !line.is_quoted);
            rest = &rest[quoted.unwrap_or(rest.len())..];
            continue;
        }
        // Leading blank lines are ignored.
        let says_something = !own.is_empty();
        let header_lines = match parse_pgp_armour(text) {
            Some(PgpArmour::Signed) => {
                following.iter().take(HEADER_LINES_MAX).position(|line| line.text.trim().is_empty())
            }
            Some(PgpArmour::Other) => break,
            // RFC 3676 §4.3
            None if text == "--" && says_something => break,
            None => Some(forwarded_header_len(text, following)).filter(|lines| *lines > 0),
        };
        match header_lines {
            // Another message follows.
            Some(_) if says_something => break,
            Some(lines) => rest = &rest[lines..],
            None if text.is_empty() => {
                if own.last().is_some_and(|last| !last.is_empty()) {
                    own.push(text);
                }
            }
            None if has_no_words(text) => {}
            None => own.push(text),
        }
    }
    own
}

/// Removes an attribution such as "On Monday, 5 May 2025 at 10:00 Ann wrote:", which may span two
/// lines.
fn remove_attribution(own: &mut Vec<&str>) {
    own.pop_if(|last| last.is_empty());
    let lines = match own[..] {
        [.., last] if !ends_with_colon(last) => 0,
        [.., last] if tells_who(last) => 1,
        [.., before, _] if tells_who(before) => 2,
        _ => 0,
    };
    own.truncate(own.len() - lines);
}

fn ends_with_colon(line: &str) -> bool {
    line.ends_with([':', '：'])
}

/// True for a line with an address, a time or a year, as in an attribution.
fn tells_who(line: &str) -> bool {
    let has_year = || line.contains("20") && line.contains(|c: char| c.is_alphabetic());
    // Without this limit, consecutive quotations would rescan the same long line repeatedly.
    line.len() <= ATTRIBUTION_LEN_MAX && (line.contains('@') || has_time(line) || has_year())
}

/// Kinds of PGP armour (RFC 9580 §6.2).
enum PgpArmour {
    Signed,
    /// Encrypted data, or a signature.
    Other,
}

fn parse_pgp_armour(line: &str) -> Option<PgpArmour> {
    let title = line.strip_prefix("-----BEGIN PGP ")?;
    Some(match title.starts_with("SIGNED") {
        true => PgpArmour::Signed,
        false => PgpArmour::Other,
    })
}

fn is_encrypted(line: &str) -> bool {
    line.starts_with("-----BEGIN PGP MESSAGE")
}

/// True for a line without letters or digits, such as `=====`.
fn has_no_words(line: &str) -> bool {
    line.bytes().all(|byte| byte.is_ascii_punctuation() || byte == b' ')
}

/// Returns the number of lines after `first` that belong to an inline forwarded-message header; 0
/// if `first` does not start one.
fn forwarded_header_len(first: &str, following: &[RenderedLine<'_>]) -> usize {
    let has_rule = is_rule(first);
    if !has_rule && !is_field(first) {
        return 0;
    }
    let blank = following
        .iter()
        .take(HEADER_LINES_MAX)
        .take_while(|line| has_rule && line.text.trim().is_empty())
        .count();
    let fields = following[blank..].iter().map(|line| line.text.trim());
    let fields = fields.take(HEADER_LINES_MAX);
    let fields: Vec<&str> = fields.take_while(|line| is_field(line)).collect();
    let all = || fields.iter().copied().chain([first]);
    let has_address = all().any(|line| line.contains('@'));
    let has_time = all().any(has_time);
    let is_header = match has_rule {
        true => fields.len() >= 2 && (has_address || has_time),
        false => fields.len() >= 2 && has_address && has_time,
    };
    if is_header { blank + fields.len() } else { 0 }
}

fn is_rule(line: &str) -> bool {
    line.starts_with("-----") || line.starts_with("_____")
}

/// True if the line looks like a header field, `Name: value`, in any language.
fn is_field(line: &str) -> bool {
    const NAME_CHARS_MAX: usize = 24;
    let is_of_name = |c: char| c.is_alphabetic() || matches!(c, ' ' | '\u{a0}' | '-' | '*');
    let mut start = line.chars().take(NAME_CHARS_MAX + 1).enumerate();
    matches!(start.find(|(_, c)| !is_of_name(*c)), Some((1.., ':' | '：')))
}

/// True if the line has a time such as `10:30`.
fn has_time(line: &str) -> bool {
    let is_time = |bytes: &[u8]| {
        bytes[1] == b':' && [0, 2, 3].iter().all(|at: &usize| bytes[*at].is_ascii_digit())
    };
    line.as_bytes().windows(4).any(is_time)
}

/// Joins lines and removes invisible characters, which newsletters use to pad their previews.
fn collapse_whitespace<'t>(lines: impl IntoIterator<Item = &'t str>) -> String {
    let mut text = String::with_capacity(PREVIEW_CHARS_MAX);
    let (mut count, mut is_parted, mut joiner) = (0, false, None);
    for c in lines.into_iter().flat_map(|line| line.chars().chain([' '])) {
        match c {
            _ if c.is_whitespace() || c.is_control() => {
                (is_parted, joiner) = (count > 0, None);
                continue;
            }
            // Keep these where they join letters or emoji; drop them elsewhere.
            '\u{200c}'..='\u{200f}' => {
                joiner = (count > 0 && !is_parted).then_some(c);
                continue;
            }
            '\u{ad}' | '\u{34f}' | '\u{200b}' | '\u{2060}'..='\u{2064}' | '\u{feff}' => continue,
            _ => {}
        }
        let before = is_parted.then_some(' ').or(joiner.take());
        count += 1 + usize::from(before.is_some());
        if count > PREVIEW_CHARS_MAX {
            break;
        }
        text.extend(before);
        text.push(c);
        is_parted = false;
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;
    use crate::parse_message;

    fn of(message: &str) -> String {
        parse_message(message.replace('\n', "\r\n").as_bytes()).preview
    }

    fn plain(text: &str) -> String {
        of(&format!("Subject: x\n\n{text}"))
    }

    fn html(markup: &str) -> String {
        of(&format!("Content-Type: text/html; charset=utf-8\n\n{markup}"))
    }

    #[test]
    fn is_what_is_written_and_not_what_is_quoted() {
        for (text, preview) in [
            ("Hello,\n\nhow  are\tyou?\n", "Hello, how are you?"),
            (
                "Fine.\n\nOn Mon, 5 May 2025 at 10:00 Ann <ann@example.test>\nwrote:\n\n> How are you?\n> --\n> Ann\n\nAnd you?",
                "Fine. And you?",
            ),
            ("See:\n> the plan\nDone", "See: Done"),
            ("> only\n> this\n", "only this"),
            (
                "FYI\n\n-----Original Message-----\nFrom: Ann\nSent: Monday, 5 May 2025 10:00\nTo: Bob\n\nHello",
                "FYI",
            ),
            (
                "---------- Forwarded message ---------\nFrom: Ann <ann@example.test>\nDate: Mon, 5 May 2025\nSubject: Plan\n\nHello",
                "Hello",
            ),
            (
                "Party!\nDate: 5 May\nTime: 10:00\nPlace: here",
                "Party! Date: 5 May Time: 10:00 Place: here",
            ),
            ("Thanks\n-- \nAnn\nExample Inc.", "Thanks"),
            ("======\n NEWS \n======\nIt rains", "NEWS It rains"),
            ("???\n", "???"),
            ("", ""),
            ("-----BEGIN PGP MESSAGE-----\n\nhQEM\n", ""),
            (
                "-----BEGIN PGP SIGNED MESSAGE-----\nHash: SHA512\n\nHello\n-----BEGIN PGP SIGNATURE-----\n\niQEz\n",
                "Hello",
            ),
        ] {
            assert_eq!(plain(text), preview, "{text}");
        }
    }

    proptest! {
        #[test]
        fn stopping_early_changes_no_preview(lines in vec(select(&LINES[..]), 0..40)) {
            let mut reader = LineReader::new();
            let lines: Vec<_> = lines.into_iter().map(plain_line).collect();
            if let ControlFlow::Break(early) = lines.iter().try_for_each(|line| reader.push(line.clone())) {
                prop_assert_eq!(early, preview_of_lines(&lines));
            }
        }
    }

    const LINES: [&str; 10] = [
        "",
        "> quoted",
        "Ordinary words of the author, enough of them to fill a good part of the preview",
        "On 5 May 2025 somebody with a name that fills a good part of the preview",
        "and whose title is long enough to fill a good part of the preview wrote:",
        "From: Somebody with a name that fills a good part of the preview <a@example.test>",
        "Sent: on a day with a name that fills a good part of the preview, at 10:00",
        "-----Original Message-----",
        "-----BEGIN PGP SIGNED MESSAGE-----",
        "=====",
    ];

    #[test]
    fn reading_stops_when_the_preview_is_full() {
        let mut reader = LineReader::new();
        let read = (0..100).try_for_each(|_| reader.push(plain_line(LINES[2])));
        assert!(read.is_break());
        assert_eq!(reader.lines.len(), 3);
    }

    /// Checks a text that would take minutes if the long line was read again before each quotation.
    #[test]
    fn many_quotations_behind_a_long_line_cost_little() {
        let line = format!("20{}:", " ".repeat(128 << 10));
        let text = format!("{line}\n{}", "\n>\n".repeat(40_000));
        assert_eq!(plain(&text), "20 :");
    }

    #[test]
    fn html_is_as_it_is_shown() {
        for (markup, preview) in [
            (
                "<html><head><title>Mail</title><style>p { color: red }</style></head><body><p>Gr&uuml;&szlig;e <b>aus</b>\nder&nbsp;Ferne</p></body></html>",
                "Grüße aus der Ferne",
            ),
            (
                "<div>Yes</div><div class=gmail_quote><div>On 5 May 2025, Ann wrote:<br></div><blockquote>May I?<blockquote>a</blockquote>b</blockquote></div><div>c</div>",
                "Yes c",
            ),
            (
                "<div style='display:none'>Sale!&#847; &zwnj; &nbsp; &#847; &zwnj; &nbsp;</div><p>Dear 👩\u{200d}🚀</p>",
                "Sale! Dear 👩\u{200d}🚀",
            ),
            ("<blockquote>only this</blockquote>", "only this"),
        ] {
            assert_eq!(html(markup), preview, "{markup}");
        }
        let styles = format!("<style>{}</style>Hello", "p { color: red }\n".repeat(6_000));
        assert_eq!(html(&styles), "Hello");
    }

    #[test]
    fn the_part_that_people_read_comes_first() {
        let mixed = |parts: &[&str], kind: &str| {
            let parts: String = parts.iter().map(|part| format!("--b\n{part}\n")).collect();
            format!("Content-Type: multipart/{kind}; boundary=b\n\n{parts}--b--\n")
        };
        let shown = "Content-Type: text/html\n\n<p>shown</p>";
        let list =
            "Content-Type: text/plain\nContent-Disposition: attachment; filename=a.txt\n\na list";
        let attached = "Content-Type: message/rfc822\n\nSubject: x\n\nforwarded";
        for (message, preview) in [
            (mixed(&["\nsee the HTML", shown], "alternative"), "shown"),
            (mixed(&["\nplain", "Content-Type: text/html\n\n<img src=x>"], "alternative"), "plain"),
            (mixed(&[list, "\nbody"], "mixed"), "body"),
            (mixed(&[attached, "\nbody"], "mixed"), "body"),
            (mixed(&["\n", attached], "mixed"), "forwarded"),
            (mixed(&["Content-Type: application/pgp-encrypted\n\nVersion: 1", "\nx"], "encrypted"), ""),
            ("Content-Type: image/png\n\nx".to_owned(), ""),
            (
                "Content-Type: text/plain; charset=iso-8859-1\nContent-Transfer-Encoding: quoted-printable\n\ngr=FCn".to_owned(),
                "grün",
            ),
        ] {
            assert_eq!(of(&message), preview, "{message}");
        }
    }

    /// Checks texts for which a quadratic algorithm would take seconds.
    #[test]
    fn odd_texts_take_no_longer() {
        let begun = std::time::Instant::now();
        for line in [
            "=\n",
            "=\n>\n",
            "a:b\n",
            "-----\n\n",
            "-----BEGIN PGP SIGNED\n",
            "On 2025:\n> x\n",
            "\n",
        ] {
            plain(&line.repeat(PREVIEW_BODY_BYTES_MAX / line.len()));
        }
        let markup = "<blockquote>a</blockquote><p>";
        html(&markup.repeat(PREVIEW_BODY_BYTES_MAX / markup.len()));
        assert!(begun.elapsed().as_secs() < 10, "{:?}", begun.elapsed());
    }

    #[test]
    fn delsp_joins_broken_words() {
        let text = "Tele \ngram  \nsent \n  today \n> quoted \nBye \n-- \nAnn";
        let with =
            |parameters: &str| of(&format!("Content-Type: text/plain; {parameters}\n\n{text}"));
        assert_eq!(with("format=flowed; DelSp=Yes"), "Telegram sent today Bye");
        assert_eq!(with("format=flowed"), "Tele gram sent today Bye");
        assert_eq!(with("delsp=yes"), "Tele gram sent today Bye");
    }

    #[test]
    fn has_200_characters_at_most() {
        let preview = plain(&"ü".repeat(300));
        assert_eq!(preview.chars().count(), 200);
        for text in ["grün ", "a\u{200d}", "ab "] {
            let preview = plain(&text.repeat(300));
            let count = preview.chars().count();
            assert!((199..=200).contains(&count), "{count}");
            assert!(!preview.ends_with(' '));
        }
    }
}
