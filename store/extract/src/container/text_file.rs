//! Plain text, HTML, calendars and messages in a container, read as they would be if attached.

use mailrook_mime::parse_structure;
use mailrook_search_text::SearchedText;

use crate::{
    SNIFF_BYTES,
    output::{ReadResult, TextOutput},
};

/// Tags that show markup to be HTML.
const HTML_TAGS: [&str; 4] = ["<html", "<body", "<div", "<meta "];

/// Header fields that show a text to be a message.
const MESSAGE_FIELDS: [&str; 4] = ["received:", "return-path:", "message-id:", "mime-version:"];

/// Writes the text of a file that is no document. A binary file has none. `code_page` is that of
/// the container.
pub(super) fn read(
    name: &str,
    bytes: &[u8],
    code_page: Option<u32>,
    output: &mut TextOutput<'_>,
) -> ReadResult {
    let header = part_header(name, bytes, code_page);
    let message = [header.as_bytes(), bytes].concat();
    let text = SearchedText::from_message(&message, &parse_structure(&message).1);
    text.passages
        .iter()
        .flat_map(|passage| passage.text.lines())
        .try_for_each(|line| output.line(line))
}

/// Returns a header that makes the file an attachment of its type; none if it is a message.
fn part_header(name: &str, bytes: &[u8], code_page: Option<u32>) -> String {
    let start = String::from_utf8_lossy(&bytes[..bytes.len().min(SNIFF_BYTES)]).to_lowercase();
    let start = start.trim_start_matches('\u{feff}').trim_start();
    let mut header =
        start.lines().take_while(|line| line.contains(':') || line.starts_with([' ', '\t']));
    let is_message = header.any(|line| MESSAGE_FIELDS.iter().any(|field| line.starts_with(field)));
    let subtype = match &*name.rsplit('.').next().unwrap_or_default().to_ascii_lowercase() {
        "eml" | "mht" | "mhtml" => return String::new(),
        "htm" | "html" | "xhtml" => "html",
        _ if start.starts_with('<') && HTML_TAGS.iter().any(|tag| start.contains(tag)) => "html",
        _ if start.starts_with("begin:vcalendar") => "calendar",
        _ if is_message => return String::new(),
        _ => "plain",
    };
    // UTF-16 has NUL bytes, and the other types name their own charset.
    let is_8bit = str::from_utf8(bytes).is_err_and(|error| error.error_len().is_some());
    let code_page = code_page.filter(|_| subtype == "plain" && is_8bit && !start.contains('\0'));
    let charset = code_page.map(|number| format!("; charset=cp{number}")).unwrap_or_default();
    format!("Content-Type: text/{subtype}{charset}\r\nContent-Disposition: attachment\r\n\r\n")
}
