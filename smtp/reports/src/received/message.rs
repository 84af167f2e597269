//! Recognises report mail by its stored envelope and structure, so that other mail is never read.

use mailrook_mime::decode_header;
use mailrook_types::{BodyPart, Envelope, PartContent};

use super::report::bounded_line;

/// Subject prefix that the RFCs prescribe, in lower case.
const SUBJECT: &str = "report domain:";
/// File name extensions of reports.
const EXTENSIONS: [&str; 6] = [".xml", ".json", ".gz", ".gzip", ".zip", ".tlsrpt"];

/// Likelihood that a message is a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resemblance {
    /// The message is ordinary mail.
    None,
    /// The message may be a report; it is not an error if it contains none.
    Possible,
    /// The subject, a file name or a media type says that the message is a report.
    Declared,
}

/// Classifies a message by how likely it is to contain a DMARC or TLS report.
pub(super) fn resemblance(envelope: &Envelope, structure: &BodyPart) -> Resemblance {
    let subject = subject(envelope).to_lowercase();
    let (mut has_file, mut is_named, mut is_packed_document) = (false, false, false);
    for part in leaf_parts(structure) {
        let name = file_name(part);
        let subtype = part.fields.media_subtype.to_ascii_lowercase();
        let has_extension = EXTENSIONS.iter().any(|end| name.ends_with(end));
        has_file |= has_extension
            || subtype == "xml"
            || part.fields.media_type.eq_ignore_ascii_case("application");
        // The prescribed name is receiver!domain!begin!end.
        is_named |=
            (has_extension && name.matches('!').count() >= 3) || subtype.starts_with("tlsrpt");
        is_packed_document |= name.contains(".xml.") || name.contains(".json.");
    }
    let has_topic = ["dmarc", "tls"].iter().any(|word| subject.contains(word));
    if is_named || subject.starts_with(SUBJECT) || (has_file && subject.contains(SUBJECT)) {
        Resemblance::Declared
    } else if has_file && (has_topic || is_packed_document) {
        Resemblance::Possible
    } else {
        Resemblance::None
    }
}

/// Lists the parts that can hold a report, including those of forwarded messages.
pub(super) fn leaf_parts(root: &BodyPart) -> Vec<&BodyPart> {
    let (mut leaves, mut pending) = (Vec::new(), vec![root]);
    while let Some(part) = pending.pop() {
        match &part.content {
            PartContent::Multipart(body) => {
                // The message in a bounce is one of our own reports.
                let is_notice = part.fields.media_subtype.eq_ignore_ascii_case("report");
                let is_wanted = |inner: &&BodyPart| {
                    !(is_notice && matches!(inner.content, PartContent::Message { .. }))
                };
                pending.extend(body.parts.iter().rev().filter(is_wanted));
            }
            PartContent::Message { body, .. } => pending.push(body),
            PartContent::Text(_) | PartContent::Basic => leaves.push(part),
        }
    }
    leaves
}

/// Returns the decoded subject.
pub(super) fn subject(envelope: &Envelope) -> String {
    let subject = decode_header(envelope.subject.as_deref().unwrap_or_default());
    bounded_line(&subject, 160)
}

/// Returns the first `From` address.
pub(super) fn author(envelope: &Envelope) -> String {
    let Some(from) = envelope.from.first() else {
        return String::new();
    };
    let [local, domain] = [&from.mailbox, &from.host]
        .map(|text| String::from_utf8_lossy(text.as_deref().unwrap_or_default()));
    bounded_line(&format!("{local}@{domain}"), 160)
}

/// Returns a part's file name in lower case; empty if it has none.
fn file_name(part: &BodyPart) -> String {
    let disposition = part.fields.disposition.iter().flat_map(|(_, all)| all);
    let mut parameters = disposition.chain(&part.fields.parameters);
    let found = parameters.find(|(key, _)| {
        let key = key.trim_end_matches('*');
        key.eq_ignore_ascii_case("filename") || key.eq_ignore_ascii_case("name")
    });
    found.map_or_else(String::new, |(_, name)| decode_header(name).to_lowercase())
}
