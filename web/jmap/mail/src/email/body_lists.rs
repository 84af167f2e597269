//! Classifies a message's parts into plain text body, HTML body and attachments (RFC 8621 §4.1.4).

use super::part::NumberedPart;

/// Flat lists of a message's parts.
#[derive(Clone, Debug, Default)]
pub(crate) struct BodyLists<'m> {
    /// Parts to display in sequence, preferring plain text.
    pub(crate) text: Vec<NumberedPart<'m>>,
    /// Parts to display in sequence, preferring HTML.
    pub(crate) html: Vec<NumberedPart<'m>>,
    /// All other parts, and media that appear in only one of the two body lists.
    pub(crate) attachments: Vec<NumberedPart<'m>>,
    /// True if a part is a file that a reader may want to save, even if it is shown inline.
    pub(crate) has_attachment: bool,
}

/// Context of the parts being classified.
#[derive(Clone, Copy)]
struct Surroundings<'t> {
    /// Subtype of the enclosing multipart.
    multipart: &'t str,
    /// True if any enclosing part is a `multipart/alternative`.
    in_alternative: bool,
    /// False if an alternative of the same text is already in the list.
    to_text: bool,
    to_html: bool,
}

impl<'m> BodyLists<'m> {
    /// Classifies the parts of a message with the algorithm that the RFC suggests.
    pub(crate) fn new(root: NumberedPart<'m>) -> BodyLists<'m> {
        let mut lists = BodyLists::default();
        let surroundings = Surroundings {
            multipart: "mixed",
            in_alternative: false,
            to_text: true,
            to_html: true,
        };
        lists.add_parts(vec![root], surroundings);
        lists
    }

    /// Adds parts recursively. The MIME parser bounds the depth.
    fn add_parts(&mut self, parts: Vec<NumberedPart<'m>>, mut around: Surroundings<'_>) {
        let (text_len, html_len) = (self.text.len(), self.html.len());
        for (index, part) in parts.into_iter().enumerate() {
            let mut media_type = part.media_type();
            // Markdown is readable as it is (RFC 7763 §1.1). As an alternative, it would repeat
            // the plain text.
            if media_type == "text/markdown"
                && around.multipart != "alternative"
                && part.name().is_none()
            {
                media_type = "text/plain".to_owned();
            }
            if let Some(subtype) = media_type.strip_prefix("multipart/")
                && part.is_multipart()
            {
                let within = Surroundings {
                    multipart: subtype,
                    in_alternative: around.in_alternative || subtype == "alternative",
                    ..around
                };
                self.add_parts(part.children_root_first(), within);
            } else if !is_inline(&part, &media_type, index, around.multipart) {
                self.add_attachment(part, &media_type, around.multipart);
            } else if around.multipart == "alternative" {
                match &*media_type {
                    "text/plain" if around.to_text => self.text.push(part),
                    "text/html" if around.to_html => self.html.push(part),
                    _ => self.add_attachment(part, &media_type, around.multipart),
                }
            } else {
                if around.in_alternative {
                    around.to_html &= media_type != "text/plain";
                    around.to_text &= media_type != "text/html";
                }
                self.has_attachment |=
                    is_inline_media(&media_type) && is_file(&part, &media_type, around.multipart);
                if is_inline_media(&media_type) && !(around.to_text && around.to_html) {
                    self.add_attachment(part.clone(), &media_type, around.multipart);
                }
                if around.to_text {
                    self.text.push(part.clone());
                }
                if around.to_html {
                    self.html.push(part);
                }
            }
        }
        if around.multipart == "alternative" && around.to_text && around.to_html {
            // If there is only one alternative, use it for both lists.
            match (self.text.len() > text_len, self.html.len() > html_len) {
                (false, true) => self.text.extend_from_slice(&self.html[html_len..]),
                (true, false) => self.html.extend_from_slice(&self.text[text_len..]),
                _ => {}
            }
        }
    }

    fn add_attachment(&mut self, part: NumberedPart<'m>, media_type: &str, multipart: &str) {
        self.has_attachment |= is_file(&part, media_type, multipart);
        self.attachments.push(part);
    }
}

/// True if a part is a file. False for inline images of an HTML body, alternative bodies, and
/// signatures, which the client verifies itself.
///
/// `Content-Disposition: inline` is not decisive, because phones and Apple Mail send photos and
/// PDFs that way.
fn is_file(part: &NumberedPart<'_>, media_type: &str, multipart: &str) -> bool {
    let may_be_picture =
        media_type.starts_with("image/") || media_type == "application/octet-stream";
    let is_embedded = multipart == "related" && part.part.fields.id.is_some() && may_be_picture;
    let is_other_form =
        multipart == "alternative" && part.disposition().is_some_and(|kind| kind == "inline");
    let is_signature = matches!(
        media_type,
        "application/pgp-signature"
            | "application/pkcs7-signature"
            | "application/x-pkcs7-signature"
    );
    !is_embedded && !is_other_form && !is_signature
}

/// True for a part that belongs to the body rather than the attachments.
fn is_inline(part: &NumberedPart<'_>, media_type: &str, index: usize, multipart: &str) -> bool {
    let is_readable =
        matches!(media_type, "text/plain" | "text/html") || is_inline_media(media_type);
    if !is_readable || part.disposition().is_some_and(|kind| kind == "attachment") {
        return false;
    }
    // In a `multipart/related`, only the root, which is first here, is displayed. A later text part
    // with a file name is an attachment.
    index == 0 || multipart != "related" && (is_inline_media(media_type) || part.name().is_none())
}

fn is_inline_media(media_type: &str) -> bool {
    ["image/", "audio/", "video/"].iter().any(|kind| media_type.starts_with(kind))
}

#[cfg(test)]
mod tests {
    use mailrook_mime::parse_structure;

    use super::*;

    /// Builds a message out of lines: a type with its disposition, indented below its multipart. A `Content-ID` names
    /// each part.
    fn message(lines: &[&str]) -> String {
        fn add(lines: &[&str], depth: usize, number: &mut usize, out: &mut String) {
            let mut rest = lines;
            while let Some((line, later)) = rest.split_first() {
                let indent = |line: &str| line.len() - line.trim_start().len();
                let count = later.iter().take_while(|below| indent(below) > indent(line));
                let (within, after) = later.split_at(count.count());
                let (kind, name) = line.trim().split_once(" - ").unwrap_or((line.trim(), ""));
                let (kind, disposition) = kind.split_once(' ').unwrap_or((kind, ""));
                *number += 1;
                let boundary = format!("b{number}");
                if depth > 0 {
                    out.push_str("\r\n--");
                    out.push_str(&format!("b{depth}\r\n"));
                }
                out.push_str(&format!("Content-Type: {kind}; boundary={boundary}\r\n"));
                if !disposition.is_empty() {
                    out.push_str(&format!("Content-Disposition: {disposition}\r\n"));
                }
                if !name.is_empty() {
                    out.push_str(&format!("Content-Description: {name}\r\n"));
                }
                out.push_str("\r\n");
                if within.is_empty() {
                    out.push_str("Subject: x\r\n\r\nx");
                } else {
                    let own = *number;
                    add(within, own, number, out);
                    out.push_str(&format!("\r\n--b{own}--\r\n"));
                }
                rest = after;
            }
        }
        let mut out = String::new();
        add(lines, 0, &mut 0, &mut out);
        out
    }

    fn lists(lines: &[&str]) -> (String, String, String, bool) {
        let raw = message(lines);
        let (_, structure) = parse_structure(raw.as_bytes());
        let lists = BodyLists::new(NumberedPart::root(&structure));
        let names = |parts: &[NumberedPart<'_>]| {
            let name = |part: &NumberedPart<'_>| {
                let name = part.part.fields.description.as_deref().unwrap_or_default();
                String::from_utf8_lossy(name).into_owned()
            };
            parts.iter().map(name).collect::<String>()
        };
        (names(&lists.text), names(&lists.html), names(&lists.attachments), lists.has_attachment)
    }

    fn expect(lines: &[&str], text: &str, html: &str, attachments: &str, has_attachment: bool) {
        let expected = (text.to_owned(), html.to_owned(), attachments.to_owned(), has_attachment);
        assert_eq!(lists(lines), expected, "{lines:?}");
    }

    #[test]
    fn example_of_the_rfc() {
        let lines = [
            "multipart/mixed",
            "  text/plain inline - A",
            "  multipart/mixed",
            "    multipart/alternative",
            "      multipart/mixed",
            "        text/plain inline - B",
            "        image/jpeg inline - C",
            "        text/plain inline - D",
            "      multipart/related",
            "        text/html - E",
            "        image/jpeg - F",
            "    image/jpeg attachment - G",
            "    application/x-excel - H",
            "    message/rfc822 - J",
            "  text/plain inline - K",
        ];
        expect(&lines, "ABCDK", "AEK", "CFGHJ", true);
    }

    #[test]
    fn usual_messages() {
        expect(&["text/plain - A"], "A", "A", "", false);
        expect(&["text/html - A"], "A", "A", "", false);
        expect(&["application/pdf - A"], "", "", "A", true);
        let only_html = ["multipart/alternative", " text/html - A", " text/calendar inline - B"];
        expect(&only_html, "A", "A", "B", false);
        let signed = ["multipart/signed", " text/plain - A", " application/pgp-signature - B"];
        expect(&signed, "A", "A", "B", false);
        let files =
            ["multipart/mixed", " text/plain - A", " text/plain attachment - B", " image/png - C"];
        expect(&files, "AC", "AC", "B", true);
    }

    #[test]
    fn inline_photos_and_documents_count_as_attachments() {
        let with = |part| ["multipart/mixed", " text/plain - A", part];
        expect(&with(" image/jpeg inline - B"), "AB", "AB", "", true);
        expect(&with(" application/pdf inline - B"), "A", "A", "B", true);
        expect(&with(" text/html inline - B"), "AB", "AB", "", false);
    }

    #[test]
    fn only_pictures_count_as_embedded() {
        for (media_type, has_attachment) in [("image/png", false), ("application/pdf", true)] {
            let raw = format!(
                "Content-Type: multipart/related; boundary=b\r\n\r\n\
                 --b\r\nContent-Type: text/html\r\n\r\nx\r\n\
                 --b\r\nContent-Type: {media_type}\r\nContent-ID: <a@x>\r\n\r\nx\r\n--b--\r\n"
            );
            let (_, structure) = parse_structure(raw.as_bytes());
            let lists = BodyLists::new(NumberedPart::root(&structure));
            assert_eq!(lists.has_attachment, has_attachment, "{media_type}");
        }
    }

    #[test]
    fn start_names_the_root_of_related_parts() {
        for (start, shown, listed) in
            [("<root@x>", "2", "1"), ("root@x", "2", "1"), ("<unknown@x>", "1", "2")]
        {
            let raw = format!(
                "Content-Type: multipart/related; boundary=b; start=\"{start}\"\r\n\r\n\
                 --b\r\nContent-Type: image/png\r\nContent-ID: <a@x>\r\n\r\nx\r\n\
                 --b\r\nContent-Type: text/html\r\nContent-ID: <root@x>\r\n\r\nx\r\n--b--\r\n"
            );
            let (_, structure) = parse_structure(raw.as_bytes());
            let lists = BodyLists::new(NumberedPart::root(&structure));
            let ids = [lists.text, lists.html, lists.attachments]
                .map(|parts| parts.into_iter().map(|part| part.id).collect::<String>());
            assert_eq!(ids, [shown, shown, listed], "{start}");
        }
    }

    #[test]
    fn parts_have_the_numbers_of_imap() {
        let raw = message(&[
            "multipart/mixed",
            " text/plain",
            " multipart/mixed",
            "  text/plain",
            "  image/png",
        ]);
        let (_, structure) = parse_structure(raw.as_bytes());
        let leaves = NumberedPart::root(&structure).leaves();
        let ids: Vec<&str> = leaves.iter().map(|part| &*part.id).collect();
        assert_eq!(ids, ["1", "2.1", "2.2"]);
    }

    #[test]
    fn type_names_the_root_of_related_parts() {
        let related = "multipart/related;type=\"Text/HTML\"";
        expect(&[related, " image/png - A", " text/html - B"], "B", "B", "A", true);
        let nested = [related, " multipart/alternative", "  text/html - A", " text/html - B"];
        expect(&nested, "A", "A", "B", true);
    }

    #[test]
    fn markdown_is_a_body_unless_it_is_a_file_or_an_alternative() {
        expect(&["text/markdown - A"], "A", "A", "", false);
        expect(&["text/markdown;name=a.md - A"], "", "", "A", true);
        let both = ["multipart/alternative", " text/plain - A", " text/markdown inline - B"];
        expect(&both, "A", "A", "B", false);
    }
}
